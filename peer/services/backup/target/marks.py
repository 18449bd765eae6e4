"""Reads and writes a backup's control files, its **marks**. They are in `.atoll/` at the target.

backup.json  the marker, which identifies the backup and its encryption key
writers/     which cluster may write the backup
salts/       the secret salt for the hashes of metadata that appear in file names, and for hidden names
keep/        the keep period: for how long replaced and deleted data is retained, before pruning deletes it
complete/    the claims (BACKUP-1); see `claims`
pruned/      the time before which pruning may have deleted old data; see `pruning`

Marks are stored at the target, and not in the cluster, so that an intruder in the cluster cannot reset them by removing
the backup and adding it again, for example to shorten the keep period (BACKUP-2, BACKUP-3). Like all files at the target,
marks are never modified; a change adds a new file.
"""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec
from blake3 import blake3

from atoll.errors import Conflict
from peer.base.times import SECOND_US
from peer.services.backup.target.ciphers import Cipher
from peer.services.backup.target.control import MAX_MARK_BYTES, ROOT, decode_mark, list_matching, list_timed
from peer.services.backup.target.folders import Horizon, folders_in
from peer.services.backup.target.names import Record, time_to_name
from peer.services.backup.target.pruning import Pruning, read_pruned_us, suspect_time_us
from peer.services.backup.target.records import HIDDEN_FORMAT, HasFormat
from peer.services.backup.target.store import Store, TargetError

MARKER: Final = f"{ROOT}backup.json"
WRITERS, _KEEP, SALTS = f"{ROOT}writers/", f"{ROOT}keep/", f"{ROOT}salts/"
SALT_BYTES: Final = 32


class Marker(msgspec.Struct, frozen=True, omit_defaults=True):
    format: int
    id: str
    fingerprint: str
    """Identifies the public key to which the backup is encrypted, or is "plain"."""
    created: str
    folder_bytes: int = 0
    """If the names of objects are hidden, the length of the longest folder. Else 0."""
    salt_check: str = ""
    """If they are hidden, the checksum of the only salt that the backup ever has."""

    def __post_init__(self) -> None:
        # Without these fields, hidden names would be taken for the objects' own.
        if self.format == HIDDEN_FORMAT and not (self.folder_bytes and self.salt_check):
            raise ValueError(f"format {HIDDEN_FORMAT} needs the fields `folder_bytes` and `salt_check`")


class WriterMark(NamedTuple):
    """Names the cluster that may write the target. The mark with the highest `number` is in force."""

    number: int
    cluster: str
    generation: int


class KeepMark(NamedTuple):
    """Sets the keep period from `since_us` on, the time in the file's name. `listed_us` is when the target stored it."""

    since_us: int
    listed_us: int
    keep_s: int


class SaltJson(HasFormat):
    """A salt's file, or a record of a backup with hidden names."""

    salt: str


class Marks(NamedTuple):
    """A target's marks, except for the claims, as they were when they were read."""

    marker: Marker
    writer: WriterMark | None
    keeps: list[KeepMark]
    """Oldest first."""
    salts: list[str]
    """File names, oldest first."""
    pruned_us: int
    """States before this time may be missing; 0 if nothing was ever pruned."""

    @staticmethod
    async def find(store: Store) -> Marks | None:
        """Read the marks. Return None if the target holds no backup."""
        marker = await read_marker(store)
        if marker is None:
            return None
        pruned_us = await read_pruned_us(store)
        return Marks(
            marker, await read_writer(store), await read_keeps(store), await list_salts(store), pruned_us
        )

    @staticmethod
    async def read(store: Store) -> Marks:
        marks = await Marks.find(store)
        if marks is None:
            raise TargetError(
                f"the target holds no backup: {MARKER} is not there. Is the address right, and the disk mounted?",
                "missing",
                code="NoBackupThere",
            )
        return marks

    def require_writer(self, backup_id: str, cluster: str, generation: int) -> None:
        """Raise unless the target holds this backup, and this cluster may write it (BACKUP-3).

        A later generation of the writing cluster passes, but may only add files. It may have lost data, so the caller must
        not record deletions or prune before `take_over`.
        """
        if self.marker.id != backup_id:
            raise Conflict(
                "the target holds another backup than the one that was added; is the right disk mounted?",
                code="OtherBackup",
                status=409,
            )
        if self.writer is None:
            problem = f"the target names no cluster that writes it: {WRITERS} is empty"
        elif self.writer.cluster != cluster:
            problem = f"the target is written by another cluster, {self.writer.cluster}"
        elif self.writer.generation > generation:
            problem = "the target is written by those peers of this cluster that went on after `atoll recover epoch`"
        else:
            return
        raise Conflict(f"{problem}; this cluster writes nothing there", code="OtherWriter", status=409)

    def require_cipher(self, cipher: Cipher) -> None:
        if cipher.fingerprint != self.marker.fingerprint:
            if not cipher.suffix:
                kind = "encrypted"
            elif self.marker.fingerprint == "plain":
                kind = "plain"
            else:
                kind = "encrypted to another recipient"
            raise Conflict(
                f"the backup at the target is {kind}, and that never changes; use an empty place for a new one",
                code="OtherRecipient",
                status=409,
            )

    def has_salt(self, salt: bytes) -> bool:
        """Whether this is the target's current salt."""
        if self.marker.salt_check:
            return salt_checksum(salt) == self.marker.salt_check
        return bool(self.salts) and f"_{salt_checksum(salt)}." in self.salts[-1]

    async def read_salt(self, store: Store, cipher: Cipher) -> bytes | None:
        """Return the current salt, or None if it is lost or damaged. With hidden names, any record has it (HIDDEN-2)."""
        unreadable = None
        async with aclosing(self._files_with_salt(store)) as names:
            async for name in names:
                try:
                    if salt := await self._read_salt_in(store, cipher, name):
                        return salt
                except TargetError as error:
                    if error.cause != "other":  # a bad sector gives this cause, and spares other files
                        raise
                    unreadable = unreadable or error
        if unreadable:
            raise unreadable
        return None

    async def _files_with_salt(self, store: Store) -> AsyncGenerator[str]:
        if self.salts:
            yield self.salts[-1]
        if self.marker.folder_bytes:
            for area in await store.folders(""):
                async with aclosing(folders_in(store, area)) as folders:
                    async for folder in folders:
                        for file in folder.entries:
                            if isinstance(file, Record):
                                yield file.name

    async def _read_salt_in(self, store: Store, cipher: Cipher, name: str) -> bytes | None:
        try:
            data = cipher.open(await store.read(name, MAX_MARK_BYTES))
            salt = bytes.fromhex(decode_mark(data, SaltJson, "the salt").salt)
        except TargetError as error:
            if error.cause in ("missing", "damaged"):
                return None
            raise
        except ValueError:
            return None
        return salt if len(salt) == SALT_BYTES and self.has_salt(salt) else None

    def keep_in_force(self, now_us: int) -> tuple[int, int]:
        """Return the keep period in seconds that applies at `now_us`, and when the newest mark will replace it.

        A mark that shortens the period does not apply at once. The old period stays for its own length, so that nothing
        is deleted earlier than was promised (BACKUP-2). The time is 0 if the newest mark already applies.
        """
        newest_s = self.keeps[-1].keep_s if self.keeps else 0
        keep_s, newest_from_us = newest_s, 0
        for keep, following in pairwise(self.keeps):
            replaced_us = max(following.since_us, following.listed_us)
            until_us = replaced_us + keep.keep_s * SECOND_US
            if until_us > now_us and keep.keep_s > newest_s:
                keep_s, newest_from_us = max(keep_s, keep.keep_s), max(newest_from_us, until_us)
        return keep_s, newest_from_us

    async def set_keep(self, store: Store, keep_s: int) -> int:
        """Store a new keep period. Return the time from which it applies, or 0 if it applies at once."""
        await write_keep_if_changed(store, self.keeps, keep_s)
        updated = self._replace(keeps=await read_keeps(store))
        _, applies_from_us = updated.keep_in_force(await store.now_us())
        return applies_from_us

    async def begin_pruning(
        self,
        store: Store,
        wall_us: int,
        keep_s: int,
        *,
        shares_clock: bool = False,
        ran_us: Sequence[int] = (),
    ) -> Pruning:
        """Start a pruning run, and work out its horizon.

        `wall_us` is this peer's clock. A clock that is ahead would prune too early, so it is checked against the
        target's. Set `shares_clock` if the two may be the same clock, as for a local folder. `ran_us` then has the times
        of earlier pruning runs, which help to detect a jump of that clock.
        """
        target_now_us = await store.now_us()
        if shares_clock:
            target_now_us = min(target_now_us, wall_us)
        marked_keep_s, _ = self.keep_in_force(target_now_us)
        keep_us = max(keep_s, marked_keep_s) * SECOND_US
        if shares_clock:
            keep_us += await suspect_time_us(store, target_now_us, keep_us, ran_us)
        if not self.keeps:  # the keep marks are lost, so no file counts as old
            return Pruning(store, Horizon(named_us=-1, listed_us=-1), self.pruned_us)
        # A file must be old by two times: the one that the cluster put in its name, and the one that the target lists.
        horizon = Horizon(named_us=min(wall_us, target_now_us) - keep_us, listed_us=target_now_us - keep_us)
        return Pruning(store, horizon, self.pruned_us)


async def read_writer(store: Store) -> WriterMark | None:
    marks = list_matching(store, WRITERS, r"(\d{8})_([0-9A-Za-z-]+)_(\d{1,20})")
    return max([WriterMark(int(match[1]), match[2], int(match[3])) async for match, _ in marks], default=None)


async def read_marker(store: Store) -> Marker | None:
    try:
        data = await store.read(MARKER, MAX_MARK_BYTES)
    except TargetError as error:
        if error.cause == "missing":
            return None
        raise
    return decode_mark(data, Marker, MARKER)


async def write_keep_if_changed(store: Store, keeps: list[KeepMark], keep_s: int) -> None:
    if not keeps or keeps[-1].keep_s != keep_s:
        since_us = max(await store.now_us(), keeps[-1].since_us + 1 if keeps else 0)
        await store.put(f"{_KEEP}{time_to_name(since_us)}_{keep_s}", b"")


async def read_keeps(store: Store) -> list[KeepMark]:
    marks = list_timed(store, _KEEP, r"_(\d{1,18})")
    keeps = [KeepMark(time_us, entry.modified_us, int(match[2])) async for time_us, match, entry in marks]
    return sorted(keeps, key=lambda keep: (keep.since_us, keep.keep_s))


async def list_salts(store: Store) -> list[str]:
    marks = list_matching(store, SALTS, r"\d{8}_[0-9a-f]{16}\.json(\.age)?")
    return sorted([entry.name async for _, entry in marks])


def salt_checksum(salt: bytes) -> str:
    """Return the checksum by which a file name identifies a salt without revealing it."""
    return blake3(b"salt", key=salt).hexdigest(8)
