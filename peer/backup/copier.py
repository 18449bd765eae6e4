"""Syncs one key to a backup's target: it writes whatever the target lacks. It also prunes and verifies the key's files.

A key is read from an `Area`, which is a bucket or a pseudo-bucket of accounts or settings. Each of its versions is an
`Item`. A key of a pseudo-bucket has just one null version, and only such a version has an empty id.

Each key has one folder at the target. Files there never change, and are **dated**: their names begin with a time. A restore
to a point in time ignores the files that are dated later. There are three kinds:

- A `Content` holds the bytes of a version.
- A `Record` holds a version's metadata (its state) from that time on. Its name has a digest of the state, and names the
  content, so a listing shows what has been copied.
- A `Removal` is an empty file that marks a version as removed from that time on.

The records and removals of one version form a **slot**, in which the latest file counts. All null versions of a key share
one slot. A **claim** is the statement that the backup is complete up to a time.

COPIER-1  The folder is listed before the cluster is read. So a removal is written only for a version that existed before a
    read that did not find it.
COPIER-2  A record is written after its complete content, and a removal after all records from the same read.
COPIER-3  A new file is dated after all listed files of its slot. A slow writer could thereby hide a newer state, so each
    writer reads the cluster again afterwards, and starts over if the key has changed.
COPIER-4  A record or removal whose put has failed may still arrive. The next sync gets its name, and writes a later file
    into that slot.
COPIER-5  If a version is deleted after its content was written but before its record, a removal is written for the content
    (`unrecorded_slot_of`). Otherwise a restore would have to assume that the record is lost.
COPIER-6  The content of a key's newest version sorts after its other contents, even if clocks were wrong. People who fetch
    a file without Atoll rely on that.
COPIER-7  A restore to a time that was claimed must always give the same result. So a change that is found after a claim is
    dated after that claim, even if it happened before. Only the replacement of a lost file keeps its time.

Memory does not grow with the number of versions: they are read in pages, and a folder's `Listing` is read in windows. A
window is a `Folder` that holds only some of the slots.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from peer.backup.items import NOTHING_NOTED, Area, Item, Page, VersionChanged, items_of
from peer.backup.renames import RenamedContents
from peer.backup.target.batches import CURRENT_WRITER
from peer.backup.target.ciphers import Cipher
from peer.backup.target.folders import Folder, summand_of
from peer.backup.target.listings import Lister, Listing
from peer.backup.target.marks import Pruning
from peer.backup.target.names import (
    LAST_US,
    Content,
    Record,
    Removal,
    SizeAndHash,
    folder_of,
    key_of,
    parse_name,
    slot_of,
    unrecorded_slot_of,
)
from peer.backup.target.records import (
    StreamHasher,
    VersionDescription,
    close_stream,
    fetch_content,
    fetch_record,
    seal_record,
    state_digest,
)
from peer.backup.target.store import Store, TargetError
from peer.base.times import SECOND_US
from peer.errors import AtollError, Corrupt, Unavailable
from peer.replication.env import Env

MAX_PASSES: Final = 4
"""How often one sync tries a key that keeps changing."""
MAX_ABORTED_UPLOADS: Final = 2
"""A sync gives up after this many uploads were cut off because the version's bytes had been deleted."""
MAX_UNREADABLE: Final = 5
"""A sync gives up on a key's older versions after this many versions could not be read."""
MAX_BATCHED: Final = 16
"""A key with more versions and files than this does not share fsyncs with other keys. It would keep them all in memory
while it waits, and would wait twice per version."""
MAX_WITNESS_AGE_US: Final = 600 * SECOND_US
"""Witnesses are files that the backup's leader reads again later, to detect a rollback of the target. They must be recent,
because the target may have moved older files to archive storage."""
MAY_BE_LOST: Final = "lost"
"""A flag that callers pass along with the file names in `distrusted`. It says that the target may have lost files of this
key, so that what is missing there is not a new change."""

Pace = Callable[[int], Awaitable[None]]
"""Waits until the given number of bytes may be transferred."""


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
    """Whether the file belongs to the latest state of an existing version. If so, a sync that distrusts it repairs it."""


class VerifyResult(NamedTuple):
    files: int
    size: int
    damaged: list[Damage]


class PutOutcomeUnknown(TargetError):
    """The put of the file `name` has failed, but the file may still arrive (COPIER-4)."""

    def __init__(self, error: TargetError, name: str) -> None:
        super().__init__(str(error), error.cause, code=error.code, status=error.status)
        self.name = name


class ReplacedTooFast(VersionChanged):
    """The object keeps being replaced, and its old bytes are garbage-collected before a copy can finish."""

    def __init__(self) -> None:
        Unavailable.__init__(
            self,
            "it is replaced faster than it can be copied; turn on versioning for its bucket, or raise `--garbage-after`"
            " above the time of one copy",
            code="Outrun",
        )


class _SyncJob:
    """The arguments and the counters of one call of `sync` or `sync_folders`."""

    def __init__(self, area: Area, deletions: bool, after_us: int, distrusted: Collection[str]) -> None:
        self.area = area
        self.deletions = deletions
        self.after_us = after_us
        self.distrusted = distrusted
        self.replaces_lost_files = MAY_BE_LOST in distrusted
        self.files = self.size = self.listed = self.aborted_uploads = 0
        self.witnesses: tuple[str, ...] = ()
        self.changed_us: int | None = None

    def count_written(self, name: str, size: int) -> None:
        self.witnesses = (self.witnesses[0], name) if self.files else (name,)
        self.files += 1
        self.size += size


class _KeySummary:
    """Facts about all versions of a key, which are needed before the first one is copied."""

    def __init__(self) -> None:
        self.newest: Item | None = None
        self.newest_with_content: Item | None = None
        self.other_contents_us = -1
        """The latest modification time among the other versions that have content."""
        self.null_modified_us = -1
        """The modification time of the null version. Both times are -1 if there is no such version."""

    def add(self, items: Iterable[Item]) -> None:
        for item in items:
            if self.newest is None or item.version > self.newest.version:
                self.newest = item
            if item.null:
                self.null_modified_us = item.modified_us
            if item.size is not None:
                older: Item | None = item
                if self.newest_with_content is None or item.version > self.newest_with_content.version:
                    older, self.newest_with_content = self.newest_with_content, item
                self.other_contents_us = max(self.other_contents_us, older.modified_us if older else -1)


class _EncryptedBucket(Exception):
    """An unencrypted backup has read a version of an encrypted bucket, which it must not copy."""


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
    ) -> None:
        """
        salt              32 bytes; the key of the digests in file names
        since_us          when this peer learned of the backup, usually when it started
        max_clock_lag_us  how far this peer's clock may be behind; a claim that is further ahead came from a wrong clock
        spool             a directory for long listings
        is_damaged        whether the target is known to be damaged; existing contents are then verified before reuse
        """
        self.lister = Lister(store, spool)
        self._renamed = RenamedContents(store, self._read_back, is_damaged)
        self._max_clock_lag_us = max_clock_lag_us
        self._since_us = since_us
        self._env = env
        self._store = store
        self._cipher = cipher
        self._is_encrypted = bool(cipher.suffix)
        self._salt = salt
        self._pace = pace

    def summand(self, area: str, key: bytes, item: Item) -> int:
        """Return a hash of a version. A comparison adds these up, and compares the total with that of the key's folder.

        If the totals are equal, the folder has all current states."""
        return summand_of(folder_of(area, key), self._digest(area, key, item))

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

        noted       row key -> ballot of recent writes to the key whose consensus may still be open. The read of the key
                    forces a decision on them, so that none takes effect afterwards without being copied
        deletions   whether removals may be written
        after_us    the last claim (COPIER-7)
        distrusted  names of files that the listing cannot be trusted about: listed files that are damaged, and unlisted
                    files that may still arrive (COPIER-4). It may also contain the flag MAY_BE_LOST
        """
        job = _SyncJob(area, deletions, after_us, distrusted)
        settled = await self._sync_key(job, key, noted)
        return SyncResult(job.files, job.size, settled, job.listed, job.witnesses, job.changed_us)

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
        job = _SyncJob(area, deletions, after_us, distrusted)
        keys, shortened = [], {}
        for name in folders:
            _, key, is_full_key = key_of(name)
            if is_full_key:
                keys.append(key)
            else:
                shortened[name] = await self.lister.read(name)  # COPIER-1
        keys += await self._pop_existing_keys(area, shortened)
        if deletions:
            # The scan has not found the keys of the remaining folders.
            marked_deleted = {
                name: listing
                for name, listing in shortened.items()
                if await self._remove_all_versions(job, listing)
            }
            # Such a key may have been created again in the meantime (COPIER-3).
            keys += await self._pop_existing_keys(area, marked_deleted)
        settled = [await self._sync_key(job, key, NOTHING_NOTED) for key in keys]
        return SyncResult(job.files, job.size, all(settled), listed=0, witnesses=job.witnesses)

    async def prune(self, folder: Folder | Listing, pruning: Pruning) -> int:
        """Delete the files that were superseded before `pruning.horizon`, the start of the retention period.

        Also delete old orphans, which are contents without a record. Return the number of deleted files."""
        listing = Listing(folder) if isinstance(folder, Folder) else folder
        # A pruning run cannot continue once the target has refused many deletions in a row.
        orphans = await listing.orphans(pruning.horizon) if pruning.can_continue else []
        # The listing may be old, and an orphan may have got its record since. So a fresh listing must confirm each orphan.
        fresh = await self.lister.read(listing.name) if orphans else listing
        deleted = 0
        async for window in listing.windows():
            for names_in_slot in window.prunable(pruning.horizon):
                deleted += await pruning.delete(names_in_slot)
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
        if damaged:
            fresh = await self.lister.read(listing.name)
            old_slots = (record.slot for record, damage in damaged if not damage.current)
            still_listed = (await fresh.window(old_slots)).entries
            damaged = [
                (record, damage) for record, damage in damaged if damage.current or record in still_listed
            ]
        return VerifyResult(files, size, [damage for _, damage in damaged])

    # --- the steps of a sync

    async def _sync_key(self, job: _SyncJob, key: bytes, noted: Mapping[bytes, bytes]) -> bool:
        """Copy a key until the target is up to date. Return False if the key was still changing after the last pass."""
        folder_name, has_copied = folder_of(job.area.name, key), False
        job.aborted_uploads = 0
        for _ in range(MAX_PASSES):
            listing = await self.lister.read(folder_name)  # COPIER-1
            files_before = job.files
            job.listed = listing.files
            try:
                page = await job.area.page(key, noted)
                copied_sum = await self._write_missing(job, key, listing, page, noted)
                if not has_copied:
                    job.changed_us = page.changed_us or max(
                        (item.changed_us for item in page.items), default=None
                    )
                has_copied = True
                if job.files == files_before:  # the target lacked nothing
                    job.witnesses = job.witnesses or await self._recent_witness(listing)
                    return True
                is_unchanged = await self._read_digest_sum(job.area, key) == copied_sum  # COPIER-3
                if is_unchanged:
                    return True
            except _EncryptedBucket:
                return True
            except VersionChanged:
                pass  # the next pass reads the key again
            finally:
                listing.close()
            if job.aborted_uploads == MAX_ABORTED_UPLOADS:
                break
        if not has_copied:
            raise ReplacedTooFast if job.aborted_uploads == MAX_ABORTED_UPLOADS else VersionChanged
        return False

    async def _read_digest_sum(self, area: Area, key: bytes) -> int:
        digest_sum = 0
        async for item in items_of(area, key):
            digest_sum += int(self._digest(area.name, key, item), 16)
        return digest_sum

    async def _recent_witness(self, listing: Listing) -> tuple[str, ...]:
        newest = await listing.newest()
        return (
            (newest.name,) if newest and self._env.wall_us() - newest.modified_us < MAX_WITNESS_AGE_US else ()
        )

    async def _write_missing(
        self, job: _SyncJob, key: bytes, listing: Listing, page: Page, noted: Mapping[bytes, bytes]
    ) -> int:
        """Write the files that the listing lacks, for `page` and all following pages. Return the sum of their digests."""
        if job.listed + len(page.items) > MAX_BATCHED:
            CURRENT_WRITER.set(None)  # turns batching off for this task
        summary = await _summarize(job.area, key, page)
        # A slot is late if it has a file whose put failed, but which may still arrive (COPIER-4).
        late_slots = await _expect_late_files(job, listing)
        min_content_us = await _min_content_times(summary, listing)
        read_errors: list[AtollError] = []
        digest_sum = 0
        while True:
            digest_sum += await self._write_page(
                job, key, listing, page, late_slots, min_content_us, read_errors
            )
            if page.next is None:
                break
            page = await job.area.page(key, noted, page.next)
        if read_errors:
            raise read_errors[0]
        if job.deletions and (listing.files or late_slots):  # COPIER-2
            await self._remove_unseen_versions(job, key, listing, late_slots, summary.newest)
            await self._remove_unrecorded_contents(job, listing, summary.null_modified_us)
        return digest_sum

    async def _write_page(
        self,
        job: _SyncJob,
        key: bytes,
        listing: Listing,
        page: Page,
        late_slots: Collection[str],
        min_content_us: Mapping[str, int],
        read_errors: list[AtollError],
    ) -> int:
        """Copy a page's missing versions, newest first, and return the sum of all its digests.

        An unreadable version is added to `read_errors`, so that it does not stop the others from being copied."""
        if not self._is_encrypted and any(map(_is_from_encrypted_bucket, page.items)):
            raise _EncryptedBucket
        items = {slot_of(item.version, item.null): item for item in reversed(page.items)}
        folder = await listing.window(items, latest=True)
        digest_sum = 0
        for slot, item in items.items():
            digest, last = self._digest(job.area.name, key, item), _last_record(folder, slot, late_slots)
            digest_sum += int(digest, 16)
            if last and last.digest == digest and slot not in late_slots and _is_trusted(job, folder, last):
                continue  # the target has this state already
            try:
                await self._copy_version(
                    job, key, folder, item, digest, last, min_content_us.get(item.version, 0)
                )
            except (Corrupt, Unavailable) as error:
                read_errors.append(error)
                if isinstance(error, VersionChanged) or len(read_errors) == MAX_UNREADABLE:
                    raise
        await listing.mark_seen(items, {item.modified_us for item in page.items})
        return digest_sum

    async def _remove_unseen_versions(
        self, job: _SyncJob, key: bytes, listing: Listing, late_slots: Collection[str], newest: Item | None
    ) -> None:
        """Write a removal for each listed version that the read of the cluster did not find."""
        has_delete_marker = newest is not None and newest.size is None and newest.version != ""
        is_deleted = newest is None or has_delete_marker
        after = ""
        while slots := await listing.unseen_slots(after):
            folder, after = await listing.window(slots, latest=True), slots[-1]
            records = [record for slot in slots if (record := _last_record(folder, slot, late_slots))]
            for record in sorted(records, key=lambda record: record.version):
                gone_us = await job.area.gone_us(key, record.version, record.null)
                if record.null and any(item.null for item in (await job.area.page(key)).items):
                    # A new null version was put since the read. It shares this slot, so the removal could hide it.
                    raise VersionChanged
                await self._write_removal(job, folder, record, gone_us, deleted=is_deleted)

    async def _remove_all_versions(self, job: _SyncJob, listing: Listing) -> bool:
        """Write the removals for a key that no longer exists. Return whether any was needed."""
        files_before = job.files
        async for window in listing.windows():
            for record in window.at():
                await self._write_removal(job, window, record, self._env.wall_us(), deleted=True)
        await self._remove_unrecorded_contents(job, listing, null_modified_us=-1)
        return job.files > files_before

    async def _remove_unrecorded_contents(
        self, job: _SyncJob, listing: Listing, null_modified_us: int
    ) -> None:
        """Write a removal for each content that has no record, and whose version the cluster no longer has (COPIER-5).

        Call this after all versions that the cluster has are marked as seen in the listing."""
        after = None
        while contents := await listing.unrecorded(after):
            after = contents[-1]
            for content in contents:
                if content.modified_us < null_modified_us:
                    continue  # a restore assumes that the newer null version has replaced it, and expects no record
                slot = unrecorded_slot_of(content)
                time_us = await self._choose_time(job, Folder(listing.name), slot, self._env.wall_us())
                await self._put_slot_file(job, Removal(listing.name, time_us, slot).name, b"")

    async def _copy_version(
        self,
        job: _SyncJob,
        key: bytes,
        folder: Folder,
        item: Item,
        digest: str,
        last: Record | None,
        min_content_us: int,
    ) -> None:
        """Write a version's content, if necessary, and then its record. `last` is the latest record in its slot."""
        slot = slot_of(item.version, item.null)
        if last is not None and last.digest == digest:
            # The new record repairs `last`, so it must apply from nearly the same time.
            time_us = _next_time_in(folder, slot)
        elif item.version and slot not in folder.slots:
            # The first copy of a version is dated when the version appeared in this cluster.
            time_us = await self._choose_time(job, folder, slot, max(item.modified_us, item.restored_us))
        else:
            time_us = await self._choose_time(job, folder, slot, item.changed_us)
        content = size_and_hash = plain_hash = None
        if item.size is not None:
            if last is not None and _can_share_content(job, folder, last, item):
                content, size_and_hash = last.content, last.content_sent
            elif reused := await self._reuse_renamed(job, folder.name, item, last, min_content_us):
                content, size_and_hash = reused
            else:
                content, size_and_hash, plain_hash = await self._send(job, folder.name, item, min_content_us)
        description = VersionDescription(
            job.area.name, key, item.version, item.null, item.state, hash=plain_hash, size=item.size
        )
        draft = Record(
            folder=folder.name,
            time_us=time_us,
            version=item.version,
            null=item.null,
            digest=digest,
            content=content,
            content_sent=size_and_hash,
            sent=SizeAndHash(0, ""),  # of the record's own file; `seal_record` fills it in
            suffix=self._cipher.suffix,
        )
        record, data = seal_record(self._cipher, draft, description)
        await self._wait_for_limit(len(data))
        await self._put_slot_file(job, record.name, data)  # COPIER-2

    async def _put_slot_file(self, job: _SyncJob, name: str, data: bytes) -> None:
        try:
            await self._store.put(name, data)
        except TargetError as error:
            raise PutOutcomeUnknown(error, name) from None
        job.count_written(name, len(data))

    def _new_content(self, folder: str, item: Item, min_time_us: int) -> Content:
        nonce = f"{self._env.rng.getrandbits(64):016x}"
        return Content(folder, min(max(item.modified_us, min_time_us), LAST_US), nonce, self._cipher.suffix)

    async def _reuse_renamed(
        self, job: _SyncJob, folder: str, item: Item, last: Record | None, min_time_us: int
    ) -> tuple[Content, SizeAndHash] | None:
        """For a renamed object, have the target duplicate the content that it has under the former name.

        Return None if the content must be uploaded."""
        is_repair = job.replaces_lost_files or (last is not None and last.version == item.version)
        if is_repair:
            return None  # the file under the former name may be the same damaged one (RENAMED-2)
        if (source := await self._renamed.find_source(item)) is None:
            return None
        await self._wait_for_limit(0)  # waits only while the backup is paused
        content = self._new_content(folder, item, min_time_us)
        if (size_and_hash := await self._renamed.duplicate(source, content)) is None:
            return None
        job.count_written(content.name, size=0)
        return content, size_and_hash

    async def _send(
        self, job: _SyncJob, folder: str, item: Item, min_time_us: int
    ) -> tuple[Content, SizeAndHash, str]:
        """Upload an item's content. Return the file, its size and hash as stored, and the hash of the plain bytes."""
        assert item.size is not None
        content = self._new_content(folder, item, min_time_us)
        plain_hasher = sent_hasher = StreamHasher()
        blocks = plain_blocks = plain_hasher.wrap(self._read_paced(item))
        if self._is_encrypted:
            sent_hasher = StreamHasher()
            blocks = sent_hasher.wrap(self._cipher.seal_stream(plain_blocks))
        try:
            await self._store.put_stream(content.name, blocks, item.size)
        except VersionChanged:
            if plain_hasher.size > 0:
                job.aborted_uploads += 1
            raise
        finally:
            await close_stream(blocks)
            await close_stream(plain_blocks)
        job.count_written(content.name, sent_hasher.size)
        return content, sent_hasher.sent, plain_hasher.hash

    async def _read_paced(self, item: Item) -> AsyncIterator[bytes]:
        assert item.content is not None
        size, blocks = 0, item.content()
        try:
            async for block in blocks:
                size += len(block)
                await self._wait_for_limit(len(block))
                yield block
        finally:
            await close_stream(blocks)
        if size != item.size:
            raise Corrupt(f"an object of {item.size:,} bytes was read with {size:,}; it was not copied")

    async def _write_removal(
        self, job: _SyncJob, folder: Folder, record: Record, gone_us: int, *, deleted: bool
    ) -> None:
        time_us = await self._choose_time(job, folder, record.slot, gone_us)
        await self._put_slot_file(job, Removal(folder.name, time_us, record.slot, deleted).name, b"")

    async def _choose_time(self, job: _SyncJob, folder: Folder, slot: str, changed_us: int) -> int:
        """Return the time for a new record or removal. Normally that is `changed_us`, when the change happened."""
        after_claim_us, after_slot_us = job.after_us + 1, _next_time_in(folder, slot)
        time_us = changed_us
        would_alter_claim = changed_us < after_claim_us and not job.replaces_lost_files
        if would_alter_claim or changed_us < after_slot_us:
            # The change must be dated after the last claim (COPIER-7). A restart may have lost a still later claim, which
            # users had seen but which was not stored yet. That one would be from before this peer learned of the backup.
            learned_us = min(self._since_us, self._env.wall_us())
            time_us = max(after_claim_us, learned_us)
        now_us = self._env.wall_us()
        if time_us > now_us + SECOND_US:
            # A time in the future would hide the change from restores. This peer's clock may be slow, so ask the target too.
            latest_clock_us = max(now_us, await self._store.now_us())
            time_us = min(time_us, latest_clock_us + SECOND_US)
            # Stay after the claim all the same, unless it is so far ahead that it must have come from a wrong clock.
            is_claim_plausible = job.after_us < now_us + self._max_clock_lag_us()
            if is_claim_plausible:
                time_us = max(time_us, after_claim_us)
        return max(time_us, after_slot_us)  # COPIER-3

    async def _pop_existing_keys(self, area: Area, shortened: dict[str, Listing]) -> list[bytes]:
        """Scan the cluster for the keys of shortened folders. Return those that exist, and pop them from `shortened`."""
        keys: list[bytes] = []
        scanned_prefix = None
        for prefix in sorted({key_of(name)[1] for name in shortened}):
            if scanned_prefix is not None and prefix.startswith(scanned_prefix):
                continue
            scanned_prefix = prefix
            async for key, _ in area.scan(prefix):
                if shortened.pop(folder_of(area.name, key), None) is not None:
                    keys.append(key)
        return keys

    async def _read_back(self, record: Record, name: str) -> int:
        """Download and verify the file `name`, which is the record or its content. Return the number of bytes."""
        if name == record.name:
            await self._wait_for_limit(record.sent.size)
            return len(await fetch_record(self._store, record))
        size, blocks = 0, fetch_content(self._store, record)
        try:
            async for block in blocks:
                size += len(block)
                await self._wait_for_limit(len(block))
        finally:
            await close_stream(blocks)
        return size

    async def _wait_for_limit(self, size: int) -> None:
        if self._pace is not None:
            await self._pace(size)

    def _digest(self, area: str, key: bytes, item: Item) -> str:
        return state_digest(
            self._salt, VersionDescription(area, key, item.version, item.null, item.state, size=item.size)
        )


def _next_time_in(folder: Folder, slot: str) -> int:
    """Return the earliest time that sorts after all files of the slot."""
    files = folder.slots.get(slot)
    return files[-1].time_us + 1 if files else 0


async def _summarize(area: Area, key: bytes, page: Page) -> _KeySummary:
    summary = _KeySummary()
    summary.add(page.items)
    while page.next is not None:
        page = await area.page(key, NOTHING_NOTED, page.next)
        summary.add(page.items)
    return summary


async def _min_content_times(summary: _KeySummary, listing: Listing) -> dict[str, int]:
    """Return, by version, the earliest time for a new content. Only the newest content has such a limit (COPIER-6)."""
    if (newest := summary.newest_with_content) is None:
        return {}
    listed_us = await listing.last_content_us(newest.version, newest.modified_us)
    return {newest.version: max(summary.other_contents_us, listed_us) + 1}


def _is_from_encrypted_bucket(item: Item) -> bool:
    """An unencrypted backup normally skips such a bucket earlier, but it may not know yet that encryption was turned on."""
    return bool(item.version and item.state.get("encrypted"))


async def _expect_late_files(job: _SyncJob, listing: Listing) -> Collection[str]:
    """Add to the listing the files that may still arrive and would then be last in their slots. Return those slots.

    A new file in such a slot is then dated after the late one, so the late one cannot hide it (COPIER-4)."""
    if not job.distrusted:
        return ()
    files = [file for file in map(parse_name, job.distrusted) if isinstance(file, Record | Removal)]
    folder = await listing.window((file.slot for file in files), latest=True)
    late_files = {
        file.slot: file
        for file in sorted(files, key=lambda file: file.time_us)
        if file.folder == folder.name
        and file not in folder.entries
        and file.time_us + 1 >= _next_time_in(folder, file.slot)
    }
    for file in late_files.values():
        await listing.add_expected(file)
    return late_files


def _last_record(folder: Folder, slot: str, late_slots: Collection[str]) -> Record | None:
    """Return the record that is, or may become, the last file of a slot; None if there is no such record."""
    files = folder.slots.get(slot, [])
    # A late slot ends with the file that may still arrive. If it never does, the file before it stays the last.
    candidates = files[-2:] if slot in late_slots else files[-1:]
    return next((file for file in candidates if isinstance(file, Record)), None)


def _is_trusted(job: _SyncJob, folder: Folder, record: Record) -> bool:
    if job.distrusted and (
        record.name in job.distrusted or (record.content and record.content.name in job.distrusted)
    ):
        return False
    return folder.is_intact(record)


def _can_share_content(job: _SyncJob, folder: Folder, last: Record, item: Item) -> bool:
    """Whether a new record can name the content of `last`, the slot's latest record, because only metadata has changed.

    Earlier records do not qualify, since their contents could be pruned at any time."""
    return (
        last.content is not None
        and item.version != ""
        and last.version == item.version
        and last.content.modified_us >= item.modified_us
        and last.content.name not in job.distrusted
        and folder.is_content_intact(last)
    )


def lacks_an_earlier_state(folder: Folder) -> bool:
    """Whether the listing shows a superseded record that is truncated, or whose content is missing or truncated."""
    if all(len(files) == 1 for files in folder.slots.values()):
        return False
    return any(
        record is not folder.slots[record.slot][-1] and not folder.is_intact(record)
        for record in _distinct_records(folder)
    )


def _files_to_verify(folder: Folder, current: Collection[Record]) -> dict[str, Record]:
    """Map each file name to the record that has its size and hash. A shared content gets a current record if possible."""
    files: dict[str, Record] = {}
    for record in sorted(_distinct_records(folder), key=lambda record: record not in current):
        files[record.name] = record
        if record.content:
            files.setdefault(record.content.name, record)
    return files


def _distinct_records(folder: Folder) -> Iterable[Record]:
    """Yield all records, except those that a repair has replaced: the next file in the slot has the same state."""
    for files in folder.slots.values():
        for file, following in zip(files, [*files[1:], None], strict=True):
            if isinstance(file, Record) and not (
                isinstance(following, Record) and following.digest == file.digest
            ):
                yield file
