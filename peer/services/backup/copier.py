"""Syncs, prunes and verifies the files of one key at the target.

Several peers may sync the same key at once, without a lock. Two rules make that safe:

COPIER-1  The folder is listed before the cluster is read. In the other order, a peer could list a version that was put and
    copied after its read, and would take that version for deleted.
COPIER-3  A new file gets a later time than all listed files of its slot. So a slow peer's old state may supersede the
    newer one of a quicker peer. Each peer therefore reads the cluster again afterwards, and starts over if the key changed.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from atoll.errors import Unavailable
from peer.base.times import SECOND_US
from peer.replication.env import Env
from peer.services.backup.file_times import FileDater
from peer.services.backup.file_writer import FileWriter, Pace
from peer.services.backup.items import NOTHING_NOTED, Area, Item, Page, VersionChanged, items_of
from peer.services.backup.renames import RenamedContents
from peer.services.backup.sync_job import SyncJob
from peer.services.backup.sync_pass import EncryptedBucket, SyncPass
from peer.services.backup.target.ciphers import Cipher
from peer.services.backup.target.folders import Folder, summand_of
from peer.services.backup.target.listings import Lister, Listing
from peer.services.backup.target.names import VISIBLE, Names, Record
from peer.services.backup.target.pruning import Pruning
from peer.services.backup.target.records import close_stream, fetch_content, fetch_record
from peer.services.backup.target.store import Store, TargetError

MAX_PASSES: Final = 4
"""A **pass** lists the folder, reads the key, and writes what is missing. A sync makes at most this many for one key."""
MAX_ABORTED_UPLOADS: Final = 2
"""A sync gives up after this many uploads were cut off because the version's bytes had been deleted."""
MAX_WITNESS_AGE_US: Final = 600 * SECOND_US
"""A witness (WITNESS-1) must be recent, because the target may have moved older files to archive storage."""
MAY_BE_LOST: Final = "lost"
"""A flag: the target may have lost files of this key. What it lacks is then written under its old time, not as a new change.
Peers send the flag to each other as an extra entry in a list of file names, `distrusted`."""


class SyncResult(NamedTuple):
    files: int = 0
    size: int = 0
    """`files` and `size` count what was written."""
    settled: bool = True
    """False if the key kept changing. The target has a state from after the call began, but the key must be synced again
    (COPIER-3)."""
    listed: int = 0
    """How many files the key's folder had; 0 from `sync_folders`."""
    witnesses: tuple[str, ...] = ()
    """The first and the last file written. If the sync wrote nothing, this is the folder's newest file, if that is recent:
    an earlier sync may have written it and then died without reporting it."""
    changed_us: int | None = None
    """When the key had last changed, as of the first pass that succeeded; None if that is unknown."""


class Damage(NamedTuple):
    name: str
    why: str
    current: bool
    """Whether the file is not superseded. The cluster then has its data, and a sync with it in `distrusted` repairs it."""


class VerifyResult(NamedTuple):
    files: int
    size: int
    damaged: list[Damage]


class ReplacedTooFast(VersionChanged):
    """The object keeps being replaced, and its old bytes are garbage-collected before a copy can finish."""

    def __init__(self) -> None:
        # This skips the constructor of VersionChanged, which has a fixed message.
        Unavailable.__init__(
            self,
            "it is replaced faster than it can be copied; turn on versioning for its bucket, or raise `--garbage-after`"
            " above the time of one copy",
            code="Outrun",
        )


class Copier:
    """A copier keeps no state about keys, so any number of copiers may work on the same key."""

    def __init__(
        self,
        env: Env,
        store: Store,
        cipher: Cipher,
        salt: bytes,
        pace: Pace | None = None,
        since_us: int = 0,
        max_clock_lag_us: Callable[[], int] = lambda: 0,
        spool: Path | None = None,
        is_damaged: Callable[[], Awaitable[bool]] | None = None,
        names: Names = VISIBLE,
    ) -> None:
        """
        salt              32 bytes; the secret key of the metadata digests in the names of records
        pace              waits until the rate limit allows a number of bytes
        since_us          when this peer learned of the backup, usually when it started
        max_clock_lag_us  returns how far this peer's clock may be behind
        is_damaged        whether the target is known to be damaged; existing contents are then verified before reuse
        """
        self.lister = Lister(store, spool)
        self.names = names
        self._env = env
        self._store = store
        self._pace = _no_rate_limit if pace is None else pace
        dater = FileDater(env, store, since_us, max_clock_lag_us)
        renamed = RenamedContents(store, names, self._read_back, is_damaged)
        self._writer = FileWriter(env, store, cipher, salt, self._pace, dater, renamed, names.is_hidden)

    def summand(self, area: str, key: bytes, item: Item) -> int:
        """Return a version's share of a checksum over many keys.

        A caller adds these up for the cluster, and `Folder.summand` for the target. Equal sums mean that nothing differs,
        except that a content without a record may still have to be marked as abandoned (COPIER-5)."""
        return summand_of(self.names.folder_of(area, key), self._writer.digest(area, key, item))

    async def sync(
        self,
        area: Area,
        key: bytes,
        noted: Mapping[bytes, bytes] = NOTHING_NOTED,
        *,
        deletions: bool,
        after_us: int = 0,
        distrusted: Collection[str] = (),
    ) -> SyncResult:
        """Write what the target lacks of a key. Raise VersionChanged if the key changed during every attempt to copy it.

        deletions   whether removals may be written
        after_us    the last claim; new changes get later times
        distrusted  the names of files that are listed but damaged, or whose put failed but may still arrive. It may also
                    contain MAY_BE_LOST
        """
        job = SyncJob(area, deletions, after_us, distrusted, may_be_lost=MAY_BE_LOST in distrusted)
        settled = await self._sync_key(job, key, noted)
        return SyncResult(
            job.written_files, job.written_bytes, settled, job.listed_files, job.witnesses, job.changed_us
        )

    async def sync_folders(
        self,
        area: Area,
        folders: Iterable[str],
        *,
        deletions: bool,
        after_us: int = 0,
        distrusted: Collection[str] = (),
    ) -> SyncResult:
        """Like `sync`, for keys that are known only by the names of their folders.

        The folder name of a long key is shortened to a prefix and a hash. Such keys are found by scanning the cluster."""
        job = SyncJob(area, deletions, after_us, distrusted, may_be_lost=MAY_BE_LOST in distrusted)
        keys, shortened = [], {}
        for name in folders:
            _, key, is_full_key = self.names.key_of(name)
            if is_full_key:
                keys.append(key)
            else:
                shortened[name] = await self.lister.read(name)  # COPIER-1
        keys += await self._pop_existing_keys(area, shortened)
        if deletions:
            # The keys of the folders that are left in `shortened` no longer exist.
            marked_deleted = {
                name: listing
                for name, listing in shortened.items()
                if await SyncPass(self._env, self._writer, job, listing).remove_all_versions()
            }
            # Such a key may have been created again in the meantime (COPIER-3).
            keys += await self._pop_existing_keys(area, marked_deleted)
        settled = [await self._sync_key(job, key, NOTHING_NOTED) for key in keys]
        return SyncResult(
            job.written_files, job.written_bytes, all(settled), listed=0, witnesses=job.witnesses
        )

    async def prune(self, folder: Folder | Listing, pruning: Pruning) -> int:
        """Delete the files that were superseded before `pruning.horizon`, and old orphans. Return how many were deleted."""
        listing = Listing(folder) if isinstance(folder, Folder) else folder
        # `pruning` gives up once the target has refused many deletions in a row. Then a search for orphans is pointless.
        orphans = await listing.orphans(pruning.horizon) if pruning.can_continue else []
        # The listing may be old, and an orphan may have got its record since. So a fresh listing must confirm each orphan.
        fresh = await self.lister.read(listing.name) if orphans else listing
        deleted = 0
        async for window in listing.windows():
            deleted += await pruning.each(window.prunable(pruning.horizon), pruning.delete)
        # Both listings return their orphans in sorted pages. Continue after the page that ends first, to skip no name.
        after = ""
        while orphans and (fresh_orphans := await fresh.orphans(pruning.horizon, after)):
            for name in sorted(set(orphans) & set(fresh_orphans)):
                deleted += await pruning.delete([name])
            after = min(orphans[-1], fresh_orphans[-1])
            orphans = await listing.orphans(pruning.horizon, after)
        return deleted

    async def verify(self, folder: Folder | Listing) -> VerifyResult:
        """Read a folder's records and contents back, and compare them with the sizes and hashes in their names.

        Damage that a later record has repaired is not reported, nor are files that were pruned during the call."""
        listing = Listing(folder) if isinstance(folder, Folder) else folder
        damaged: list[tuple[Record, Damage]] = []
        files = size = 0
        async for window in listing.windows():
            current = set(window.at())  # the records of the versions that exist now
            for name, record in _files_to_verify(window, current).items():
                files += 1
                try:
                    size += await self._read_back(record, name)
                except TargetError as error:
                    if error.cause not in ("missing", "damaged"):
                        raise
                    damaged.append((record, Damage(name, str(error), record in current)))
        if damaged:  # a superseded file that is missing may simply have been pruned, so list the folder again
            fresh = await self.lister.read(listing.name)
            old_slots = (record.slot for record, damage in damaged if not damage.current)
            still_listed = (await fresh.window(old_slots)).entries
            damaged = [
                (record, damage) for record, damage in damaged if damage.current or record in still_listed
            ]
        return VerifyResult(files, size, [damage for _, damage in damaged])

    async def _sync_key(self, job: SyncJob, key: bytes, noted: Mapping[bytes, bytes]) -> bool:
        """Copy a key until the target is up to date. Return False if the key was still changing after the last pass."""
        folder_name, has_copied = self.names.folder_of(job.area.name, key), False
        job.aborted_uploads = 0
        for _ in range(MAX_PASSES):
            listing = await self.lister.read(folder_name)  # COPIER-1
            files_before = job.written_files
            job.listed_files = listing.files
            sync_pass = SyncPass(self._env, self._writer, job, listing)
            try:
                page = await job.area.page(key, noted)
                copied_checksum = await sync_pass.write_missing(key, page, noted)
                if not has_copied:
                    job.changed_us = _last_change_us(page)
                has_copied = True
                if job.written_files == files_before:  # the target lacked nothing
                    job.witnesses = job.witnesses or await self._recent_witness(listing)
                    return True
                is_unchanged = await self._read_checksum(job.area, key) == copied_checksum  # COPIER-3
                if is_unchanged:
                    return True
            except EncryptedBucket:
                return True  # an unencrypted backup must not copy this key
            except VersionChanged:
                pass  # the next pass reads the key again
            finally:
                listing.close()
            if job.aborted_uploads == MAX_ABORTED_UPLOADS:
                break
        if not has_copied:
            raise ReplacedTooFast if job.aborted_uploads == MAX_ABORTED_UPLOADS else VersionChanged
        return False

    async def _read_checksum(self, area: Area, key: bytes) -> int:
        """Read a key from the cluster, and add up the digests of its versions, as `write_missing` does."""
        digest_sum = 0
        async for item in items_of(area, key):
            digest_sum += int(self._writer.digest(area.name, key, item), 16)
        return digest_sum

    async def _recent_witness(self, listing: Listing) -> tuple[str, ...]:
        newest = await listing.newest()
        if newest and self._env.wall_us() - newest.modified_us < MAX_WITNESS_AGE_US:
            return (newest.name,)
        return ()

    async def _pop_existing_keys(self, area: Area, shortened: dict[str, Listing]) -> list[bytes]:
        """Scan the cluster for the keys of shortened folders. Return those that exist, and pop them from `shortened`."""
        keys: list[bytes] = []
        prefixes = {prefix for _, prefix, _ in map(self.names.key_of, shortened)}
        scanned_prefix = None
        for prefix in sorted(prefixes):
            if scanned_prefix is not None and prefix.startswith(scanned_prefix):
                continue  # the previous scan has covered it
            scanned_prefix = prefix
            async for key, _ in area.scan(prefix):
                if shortened.pop(self.names.folder_of(area.name, key), None) is not None:
                    keys.append(key)
        return keys

    async def _read_back(self, record: Record, name: str) -> int:
        """Download and verify the file `name`, which is the record or its content. Return the number of bytes."""
        if name == record.name:
            await self._pace(record.sent.size)
            return len(await fetch_record(self._store, record))
        size, blocks = 0, fetch_content(self._store, record)
        try:
            async for block in blocks:
                size += len(block)
                await self._pace(len(block))
        finally:
            await close_stream(blocks)
        return size


async def _no_rate_limit(size: int) -> None:
    pass


def _last_change_us(page: Page) -> int | None:
    if page.changed_us:  # 0 if only the times of the single versions are known
        return page.changed_us
    return max((item.changed_us for item in page.items), default=None)


def lacks_an_earlier_state(folder: Folder) -> bool:
    """Whether some past state of the key cannot be restored, as far as the listing shows.

    That is so if a superseded record is truncated, or if its content is truncated or missing."""
    if all(len(files) == 1 for files in folder.slots.values()):
        return False  # a shortcut: nothing is superseded
    return any(
        record is not folder.slots[record.slot][-1] and not folder.is_intact(record)
        for record in _distinct_records(folder)
    )


def _files_to_verify(folder: Folder, current: Collection[Record]) -> dict[str, Record]:
    """Map each file name to the record that has its size and hash. A shared content gets a current record if possible."""
    files: dict[str, Record] = {}
    current_first = sorted(_distinct_records(folder), key=lambda record: record not in current)
    for record in current_first:
        files[record.name] = record
        if record.content:
            files.setdefault(record.content.name, record)
    return files


def _distinct_records(folder: Folder) -> Iterable[Record]:
    """Yield all records, except those that a repair has replaced: the next file in the slot has the same metadata."""
    for files in folder.slots.values():
        for file, following in zip(files, [*files[1:], None], strict=True):
            if isinstance(file, Record):
                is_repaired = isinstance(following, Record) and following.digest == file.digest
                if not is_repaired:
                    yield file
