"""Compares one key in the cluster with a listing of its files in a backup, and has the missing files written.

COPIER-2  A record is written after its complete content, and a removal after all records from the same read of the cluster.
COPIER-4  A record or removal whose put has failed may still arrive. Call it a **late** file. The next sync gets its name in
    `job.distrusted`, and writes a file with a later time into its slot. So the late file cannot bring back an old state.
COPIER-5  If a version is deleted after its content was written but before its record, the content is marked as abandoned.
    Otherwise a restore would find a content without a record, and would have to report the record as lost.
COPIER-6  The content of a key's newest version has a later time in its name than the other contents, even if clocks were
    wrong. People who choose among a key's contents without Atoll rely on that order.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

from atoll.errors import AtollError, Corrupt, Unavailable
from peer.replication.env import Env
from peer.services.backup.file_writer import FileWriter
from peer.services.backup.items import NOTHING_NOTED, Area, Item, Page, VersionChanged
from peer.services.backup.sync_job import SyncJob
from peer.services.backup.target.batches import CURRENT_WRITER
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.listings import Listing
from peer.services.backup.target.names import Record, Removal, parse_name, slot_of, unrecorded_slot_of

MAX_UNREADABLE: Final = 5
"""A pass gives up on a key's older versions after this many versions could not be read."""
MAX_BATCHED: Final = 16
"""On a local disk, each put waits for a batch of puts from other keys, with which it shares one fsync. A key with more
versions and files than this does not join batches: it would wait again for each of its files, and hold its memory."""
_NO_TIME: Final = -1
"""Sorts before all real times."""


class EncryptedBucket(Exception):
    """An unencrypted backup has read a version from an encrypted bucket, which it must not copy.

    The backup normally skips such a bucket earlier, but it may not know yet that encryption was turned on."""


class _KeySummary:
    """Facts about all versions of a key, which are needed before the first one is copied. Version ids sort by age."""

    def __init__(self) -> None:
        self.newest: Item | None = None
        self.newest_with_content: Item | None = None
        self.older_contents_us = _NO_TIME
        """The latest modification time among the versions with content, apart from `newest_with_content`."""
        self.null_modified_us = _NO_TIME
        """The modification time of the null version."""

    @property
    def is_key_deleted(self) -> bool:
        """Whether the key has no version, or its newest is a delete marker: an object's version without content."""
        return self.newest is None or (_is_object(self.newest) and self.newest.size is None)

    def add(self, items: Iterable[Item]) -> None:
        for item in items:
            if self.newest is None or item.version > self.newest.version:
                self.newest = item
            if item.null:
                self.null_modified_us = item.modified_us
            if item.size is not None:
                self._add_content(item)

    def _add_content(self, item: Item) -> None:
        if self.newest_with_content is None:
            self.newest_with_content = item
        elif item.version > self.newest_with_content.version:
            self.older_contents_us = max(self.older_contents_us, self.newest_with_content.modified_us)
            self.newest_with_content = item
        else:
            self.older_contents_us = max(self.older_contents_us, item.modified_us)


class SyncPass:
    """One attempt to bring a key's files up to date.

    `listing` must have been read before the key. Otherwise it could show a newer version, which would seem deleted
    (COPIER-1)."""

    def __init__(self, env: Env, writer: FileWriter, job: SyncJob, listing: Listing) -> None:
        self._env = env
        self._writer = writer
        self._job = job
        self._listing = listing
        self._late_slots: Counter[str] = Counter()
        """By slot, how many of its last files are late ones."""
        self._min_content_us: dict[str, int] = {}
        """By version id, the earliest time for the name of a new content. Only the newest has such a limit (COPIER-6)."""
        self._read_errors: list[AtollError] = []

    async def write_missing(self, key: bytes, page: Page, noted: Mapping[bytes, bytes]) -> int:
        """Write the files that the listing lacks. Return a checksum of the versions, by which the caller notices a change.

        `page` is the key's first page."""
        area = self._job.area  # the key's bucket, or the accounts, or the buckets' settings
        if self._listing.files + len(page.items) > MAX_BATCHED:
            CURRENT_WRITER.set(None)  # the puts of this task no longer wait for a batch
        summary = await _summarize(area, key, page)
        await self._expect_late_files()
        if (newest := summary.newest_with_content) is not None:
            # The newest content must follow those of the other versions: both the listed ones and those still to come.
            listed_us = await self._listing.last_content_us(newest.version, newest.modified_us)
            self._min_content_us[newest.version] = max(listed_us, summary.older_contents_us) + 1

        digest_sum = await self._write_page(key, page)
        while page.next is not None:
            page = await area.page(key, noted, page.next)
            digest_sum += await self._write_page(key, page)
        if self._read_errors:
            raise self._read_errors[0]

        may_have_files = self._listing.files > 0 or bool(self._late_slots)
        if self._job.may_write_removals and may_have_files:  # removals come last (COPIER-2)
            await self._remove_unseen_versions(key, is_key_deleted=summary.is_key_deleted)
            await self._abandon_unrecorded_contents(summary.null_modified_us)
        return digest_sum

    async def remove_all_versions(self) -> bool:
        """Write the removals for a key that no longer exists. Return whether any was needed."""
        files_before = self._job.written_files
        async for window in self._listing.windows():
            current_records = window.at()
            for record in current_records:
                await self._writer.write_removal(
                    self._job, window, record.slot, self._env.wall_us(), is_key_deleted=True
                )
        await self._abandon_unrecorded_contents(null_modified_us=_NO_TIME)
        return self._job.written_files > files_before

    async def _expect_late_files(self) -> None:
        """Add the late files to the listing, so that the new files of their slots get later times (COPIER-4)."""
        if not self._job.distrusted:
            return
        files = [file for file in map(parse_name, self._job.distrusted) if isinstance(file, Record | Removal)]
        window = await self._listing.window((file.slot for file in files), latest=True)
        late = [
            file
            for file in sorted(files, key=lambda file: file.time_us)
            if file.folder == window.name and file not in window.entries and _would_be_last(file, window)
        ]
        for file in late:
            await self._listing.add_expected(file)
        self._late_slots = Counter(file.slot for file in late)

    async def _write_page(self, key: bytes, page: Page) -> int:
        """Copy a page's missing versions, newest first. Return the sum of the digests of all its versions."""
        if not self._writer.is_encrypted and any(map(_is_from_encrypted_bucket, page.items)):
            raise EncryptedBucket
        items_by_slot = {slot_of(item.version, item.null): item for item in reversed(page.items)}
        window = await self._listing.window(items_by_slot, latest=True)
        digest_sum = 0
        for slot, item in items_by_slot.items():
            digest = self._writer.digest(self._job.area.name, key, item)
            digest_sum += int(digest, 16)
            last = self._last_record(window, slot)
            if last is not None and last.digest == digest and self._is_reliable(last, window):
                continue  # the backup has this version already
            min_content_us = self._min_content_us.get(item.version, 0)
            try:
                await self._writer.write_version(self._job, key, window, item, digest, last, min_content_us)
            except (Corrupt, Unavailable) as error:
                # An unreadable version must not keep the others from being copied, so its error is raised at the end.
                # VersionChanged, a kind of Unavailable, is raised at once: the caller must read the key again.
                self._read_errors.append(error)
                if isinstance(error, VersionChanged) or len(self._read_errors) == MAX_UNREADABLE:
                    raise
        await self._listing.mark_seen(items_by_slot, {item.modified_us for item in page.items})
        return digest_sum

    async def _remove_unseen_versions(self, key: bytes, *, is_key_deleted: bool) -> None:
        """Write a removal for each listed version that `_write_page` has not seen in the cluster."""
        area, after = self._job.area, ""
        while slots := await self._listing.unseen_slots(after):
            after = slots[-1]
            window = await self._listing.window(slots, latest=True)
            records = [record for slot in slots if (record := self._last_record(window, slot))]
            for record in sorted(records, key=lambda record: record.version):
                removed_us = await area.gone_us(key, record.version, record.null)
                if record.null and any(item.null for item in (await area.page(key)).items):
                    # A new null version was put since the read. It shares this slot, so the removal could hide it.
                    raise VersionChanged
                await self._writer.write_removal(
                    self._job, window, record.slot, removed_us, is_key_deleted=is_key_deleted
                )

    async def _abandon_unrecorded_contents(self, null_modified_us: int) -> None:
        """Mark each content as abandoned that has no record, and whose version was not seen in the cluster (COPIER-5).

        A content's name has no version id. So the mark is a removal in a made-up slot, derived from that name."""
        after = None
        while contents := await self._listing.unrecorded(after):
            after = contents[-1]
            for content in contents:
                if content.modified_us < null_modified_us:
                    continue  # a restore assumes that the newer null version has replaced it, and expects no record
                slot, no_files = unrecorded_slot_of(content), Folder(self._listing.name)
                await self._writer.write_removal(
                    self._job, no_files, slot, self._env.wall_us(), is_key_deleted=False
                )

    def _last_record(self, window: Folder, slot: str) -> Record | None:
        """Return the record that is, or may become, the last file of a slot; None if there is no such record."""
        files = window.slots.get(slot, [])
        # Any of the late files may arrive or not, so each may end the slot, and so may the listed file before them. Prefer
        # that one, which is known to exist.
        candidates = files[-1 - self._late_slots[slot] :]
        return next((file for file in candidates if isinstance(file, Record)), None)

    def _is_reliable(self, record: Record, window: Folder) -> bool:
        """Whether a slot's last record and its content are undamaged, and no late file can supersede the record."""
        if record.slot in self._late_slots:
            return False
        if distrusted := self._job.distrusted:
            is_content_distrusted = record.content is not None and record.content.name in distrusted
            if record.name in distrusted or is_content_distrusted:
                return False
        return window.is_intact(record)  # both are listed with the right sizes


async def _summarize(area: Area, key: bytes, page: Page) -> _KeySummary:
    summary = _KeySummary()
    summary.add(page.items)
    while page.next is not None:
        page = await area.page(key, NOTHING_NOTED, page.next)
        summary.add(page.items)
    return summary


def _would_be_last(file: Record | Removal, window: Folder) -> bool:
    """Whether no listed file of its slot has a later time. Otherwise a late file is harmless."""
    listed = window.slots.get(file.slot)
    return not listed or file.time_us >= listed[-1].time_us


def _is_object(item: Item) -> bool:
    """Accounts and bucket settings are backed up as items, too, but have no version id."""
    return item.version != ""


def _is_from_encrypted_bucket(item: Item) -> bool:
    return _is_object(item) and bool(item.state.get("encrypted"))
