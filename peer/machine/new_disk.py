"""The directory of a disk that is to enter a cluster. It is written without starting a peer."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from peer.errors import Corrupt, Full, StartupError
from peer.replication import meta
from peer.replication.agreement.epochs import incompatibility, store, stored_in
from peer.replication.env import Env, Write, durable
from peer.runtime import cluster_file, identity_files
from peer.runtime.join import FOUNDER_KEY, member_of
from peer.runtime.rejoin import MEMBER_KEY, MERGED_KEY
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import KEY_FILE, DataDir
from peer.storage.sqlite import SqliteRows
from ring.epoch import Epoch

ACCEPTED_KEY = b"accepted"


class NewDisk:
    """An open, locked directory without peer.json. After a crash at any point it has the same member id again."""

    def __init__(self, env: Env, config: PeerConfig) -> None:
        """Raises StartupError if the directory cannot be used."""
        self.config = config
        self._env = env
        self.directory = DataDir.open(config.data)
        try:
            self._rows = SqliteRows(self.directory.rows_path, asyncio.get_running_loop())
            me = (meta.load(self._rows, MEMBER_KEY) or b"").decode() or secrets.token_hex(8)
            accepted = meta.load(self._rows, ACCEPTED_KEY)
            self.epoch = stored_in(self._rows)
            """The ring that an interrupted entry has stored."""
        except Corrupt as error:
            self.directory.close()
            raise StartupError(
                f"{config.data} holds a damaged database and no peer ({error}); empty it"
            ) from None
        self.member = member_of(config, me, self.directory.total_bytes)
        self.accepted = Epoch.decode(accepted) if accepted else None

    def refuse_other(self, keys: Sequence[bytes]) -> None:
        """Raise StartupError if the directory has a ring, but not this cluster key, as when peer.json was removed."""
        if self.epoch is not None and set(keys).isdisjoint(self.directory.cluster_keys()):
            raise StartupError(
                f"{self.config.data} has been in cluster {self.epoch.cluster_id}, and its {KEY_FILE} is missing or is not"
                " this machine's; copy the file from a peer of that cluster, or leave the directory out"
            )

    async def keep_id(self) -> None:
        """Make the member id durable. Call it before another machine can learn the id."""
        await self._commit([meta.write(MEMBER_KEY, self.member.id.encode())])

    async def accept(self, epoch: Epoch) -> None:
        """Store the first epoch that this machine has accepted (FOUND-5)."""
        await self._commit([meta.write(ACCEPTED_KEY, epoch.encode())])
        self.accepted = epoch

    async def install(self, keys: Sequence[bytes], epoch: Epoch, *, encrypts: bool) -> None:
        """Make this the directory of a member of `epoch`. With `encrypts`, its peer first turns on encryption for new
        buckets."""
        if error := incompatibility(None, epoch):
            raise StartupError(f"{self.config.data} cannot enter the cluster: {error}")
        writes = [meta.write(MERGED_KEY, epoch.generation.to_bytes(8, "big")), meta.remove(ACCEPTED_KEY)]
        writes += [meta.write(FOUNDER_KEY, b"")] if encrypts else []
        try:
            self.directory.write_cluster_keys(keys)
            if self.epoch is None:
                await durable(self._env, partial(store, self._rows, epoch, writes))
            cluster_file.note_cluster(self.directory, self.member.id, epoch)
            identity_files.write_root_key(self.directory, epoch)
            name = (epoch.member(self.member.id) or self.member).name
            config = self.config if name == self.member.name else replace(self.config, name=name)
            identity_files.write_options(self.directory, config, self.member.id)
        except (OSError, Full) as error:
            raise StartupError(
                f"{self.config.data} cannot store the ring ({error}); the cluster counts it as a member already. Mend"
                " that, and start again"
            ) from error

    async def _commit(self, writes: Sequence[Write]) -> None:
        await durable(self._env, partial(self._rows.commit, writes))

    def close(self) -> None:
        """Close the database and unlock the directory."""
        self._rows.close()
        self.directory.close()
