"""Turns the empty directory of a new disk into that of a cluster member, without starting a peer.

The steps are: store a member id; store the accepted proposal, if machines are creating a cluster together; and install the
cluster key and the epoch. DIR/peer.json is written last, so after a crash the disk is still new, and continues with the same
id.
"""

import asyncio
import secrets
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from atoll.errors import Corrupt, Full, StartupError
from peer.replication import meta
from peer.replication.agreement.epochs import incompatibility, store, stored_in
from peer.replication.env import Env, Write, durable
from peer.runtime import cluster_file, identity_files
from peer.runtime.join import FOUNDER_KEY, member_of
from peer.runtime.rejoin import MEMBER_KEY, MERGED_KEY
from peer.runtime.settings import PeerConfig
from peer.services.clusterkey import sealed
from peer.storage.datadir import KEY_FILE, DataDir
from peer.storage.sqlite import SqliteRows
from ring.epoch import Epoch
from ring.levels import SEALED_LEVEL

ACCEPTED_KEY = b"accepted"


class NewDisk:
    """An open, locked directory that has no peer.json yet."""

    def __init__(self, env: Env, config: PeerConfig) -> None:
        self.config = config
        self._env = env
        self.directory = DataDir.open(config.data)
        try:
            self._rows = SqliteRows(self.directory.rows_path, asyncio.get_running_loop())
            member_id = (meta.load(self._rows, MEMBER_KEY) or b"").decode() or secrets.token_hex(8)
            accepted = meta.load(self._rows, ACCEPTED_KEY)
            self.epoch = stored_in(self._rows)
            """The epoch that an interrupted `install` has stored, if any."""
        except Corrupt as error:
            self.directory.close()
            raise StartupError(
                f"{config.data} holds a damaged database and no peer ({error}); empty it"
            ) from None
        self.member = member_of(config, member_id, self.directory.total_bytes)
        self.accepted = Epoch.decode(accepted) if accepted else None

    def check_cluster_key(self, keys: Sequence[bytes]) -> None:
        """Refuse a directory that has a ring but none of these keys. That can happen if its peer.json was removed."""
        kept = sealed.fingerprints(self.directory.cluster_keys())
        if self.epoch is not None and set(kept).isdisjoint(sealed.fingerprints(keys)):
            raise StartupError(
                f"{self.config.data} has been in cluster {self.epoch.cluster_id}, and its {KEY_FILE} is missing or is not"
                " this machine's; copy the file from a peer of that cluster, or leave the directory out"
            )

    async def store_id(self) -> None:
        """Call this before another machine can learn the id."""
        await self._commit([meta.write(MEMBER_KEY, self.member.id.encode())])

    async def store_accepted(self, epoch: Epoch) -> None:
        """Store the proposed first epoch that this machine has accepted (FOUND-5)."""
        await self._commit([meta.write(ACCEPTED_KEY, epoch.encode())])
        self.accepted = epoch

    async def install(
        self, keys: Sequence[bytes], epoch: Epoch, recipients: Collection[bytes], *, encrypts: bool
    ) -> None:
        """Make the disk a member of `epoch`. With `encrypts`, its peer will first turn on encryption for new buckets.
        Its secrets are sealed for `recipients`, if the epoch's level allows."""
        if error := incompatibility(current=None, epoch=epoch):  # its format may be too new for this version
            raise StartupError(f"{self.config.data} cannot enter the cluster: {error}")
        # A peer merges the others' data after each forced recovery (a new generation). A new disk has none to catch up on.
        has_nothing_to_merge = meta.write(MERGED_KEY, epoch.generation.to_bytes(8, "big"))
        writes = [has_nothing_to_merge, meta.remove(ACCEPTED_KEY)]
        if encrypts:
            must_turn_on_encryption = meta.write(FOUNDER_KEY, b"")
            writes.append(must_turn_on_encryption)
        if epoch.format_level < SEALED_LEVEL:
            recipients = ()
        key = (sealed.named_by(epoch, keys) or keys[-1]) if recipients else None
        try:
            self.directory.write_cluster_keys(sealed.lines_for(keys, recipients))
            if self.epoch is None:
                await durable(self._env, partial(store, self._rows, epoch, writes))
            cluster_file.note_cluster(self.directory, self.member.id, epoch)
            identity_files.write_root_key(self.directory, sealed.with_plain_root(epoch, keys), key)
            # The ring has another name for the member if the requested one was taken.
            name = (epoch.member(self.member.id) or self.member).name
            config = self.config if name == self.member.name else replace(self.config, name=name)
            identity_files.write_options(self.directory, config, self.member.id, key)  # DIR/peer.json
        except (OSError, Full) as error:
            raise StartupError(
                f"{self.config.data} cannot store the ring ({error}); the cluster counts it as a member already. Mend"
                " that, and start again"
            ) from error

    async def _commit(self, writes: Sequence[Write]) -> None:
        await durable(self._env, partial(self._rows.commit, writes))

    def close(self) -> None:
        self._rows.close()
        self.directory.close()
