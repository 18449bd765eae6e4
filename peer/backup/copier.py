"""Brings the folder of one key at a target into line with the cluster, prunes it, and reads it back.

COPIER-1  The folder is listed before the cluster is read. So a `Removal` is written only for a version that existed before a
    reading that did not find it.
COPIER-2  A record is written after its whole content, and a `Removal` after all records of that reading.
COPIER-3  A new file's time is above all listed ones of its slot. A slower writer can thereby hide a newer state, so a
    writer reads the cluster again afterwards, and begins anew if the key has changed.
COPIER-4  A record or `Removal` whose put has failed may still arrive. The next sync is told its name, and writes a later
    file into that slot.
COPIER-5  If a version goes after its content was written and before its record, a `Removal` says so (`unrecorded_slot_of`).
    Otherwise a restore would have to take the record for lost.
COPIER-6  The content of a key's newest version sorts after its other contents, whatever the clocks said. People who fetch
    a file without Atoll rely on that.
COPIER-7  A change that is found after a claim is dated after it. If it bears an earlier time, or one before the last file of
    its slot, it is also dated after this peer took the backup up: users may have been told later claims than were stored.
    Only the replacement of a lost file keeps its time.

A reading of a key comes in pages, and a listing in windows, so memory does not grow with the number of versions.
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

PASSES: Final = 4
"""How often one sync begins anew for a key that keeps changing."""
BROKEN_MOST: Final = 2
"""So many contents may break off, because their bytes are gone, before a sync gives up."""
UNREAD_MOST: Final = 5
"""So many versions of a key may be unreadable before a sync gives up on the older ones."""
MAX_BATCHED: Final = 16
"""A key with more versions and files waits for no batch: it would keep them in memory, and wait twice for each version."""
RECENT_US: Final = 600 * SECOND_US
"""An older file is no witness: the target may have moved it to where it cannot be read at once."""
MAY_BE_LOST: Final = "lost"
"""Among the distrusted names: the target may have had what it lacks of this key (COPIER-7)."""

Pace = Callable[[int], Awaitable[None]]
"""Waits until so many more bytes may be transferred."""


class SyncResult(NamedTuple):
    files: int = 0
    """How many were written; `size` has their bytes."""
    size: int = 0
    settled: bool = True
    """False if the key kept changing. A state from after the call began is at the target, but the key must be synced
    again (COPIER-3)."""
    listed: int = 0
    """How many files the key's folder had; 0 from `sync_folders`."""
    witnesses: tuple[str, ...] = ()
    """The first and the last file that were written. Without any, the folder's newest if it is recent: its writer may
    have died, or got no answer."""
    changed_us: int | None = None
    """When the key got the first state that this call has copied or found copied; None if that is not known."""


class Damage(NamedTuple):
    name: str
    why: str
    current: bool
    """Whether it is of a version that the cluster had last, so that a sync with `distrusted` copies it anew."""


class VerifyResult(NamedTuple):
    files: int
    size: int
    damaged: list[Damage]


class PutOutcomeUnknown(TargetError):
    """The put of `name` has failed (COPIER-4)."""

    def __init__(self, error: TargetError, name: str) -> None:
        super().__init__(str(error), error.cause, code=error.code, status=error.status)
        self.name = name


class ReplacedTooFast(VersionChanged):
    """The bytes of a replaced version stay only for a while, and copying takes longer."""

    def __init__(self) -> None:
        Unavailable.__init__(
            self,
            "it is replaced faster than it can be copied; turn on versioning for its bucket, or raise `--garbage-after`"
            " above the time of one copy",
            code="Outrun",
        )


class _Job:
    """The terms of one call of `sync` or `sync_folders`, and what it has written."""

    def __init__(self, area: Area, deletions: bool, after_us: int, distrusted: Collection[str]) -> None:
        self.area = area
        self.deletions = deletions
        self.after_us = after_us
        self.distrusted = distrusted
        self.files = self.size = self.listed = self.broken = 0
        self.witnesses: tuple[str, ...] = ()
        self.changed_us: int | None = None

    def wrote(self, name: str, size: int) -> None:
        self.witnesses = (self.witnesses[0], name) if self.files else (name,)
        self.files += 1
        self.size += size


class _Survey:
    """What must be known of all versions of a key before one is copied."""

    def __init__(self) -> None:
        self.newest: Item | None = None
        self.top: Item | None = None
        """The newest with a content."""
        self.others_us = -1
        """When the last of the others with a content was modified."""
        self.null_us = -1

    def add(self, items: Iterable[Item]) -> None:
        for item in items:
            if self.newest is None or item.version > self.newest.version:
                self.newest = item
            if item.null:
                self.null_us = item.modified_us
            if item.size is not None:
                other: Item | None = item
                if self.top is None or item.version > self.top.version:
                    other, self.top = self.top, item
                self.others_us = max(self.others_us, other.modified_us if other else -1)


class _Secret(Exception):
    """A plain backup has met a version of an encrypted bucket."""


class Copier:
    """It keeps no state, and any number of them may work on the same key."""

    def __init__(
        self,
        env: Env,
        store: Store,
        cipher: Cipher,
        salt: bytes,
        pace: Pace | None = None,
        since_us: int = 0,
        doubt_us: Callable[[], int] = int,
        spool: Path | None = None,
        is_damaged: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        """`salt` has 32 bytes. `since_us`: when this peer took the backup up. `doubt_us()`: how far its clock may be
        behind; a claim that is further ahead was made by a wrong clock. `spool`: as for `Lister`. `is_damaged()`:
        whether a check has found damage at the target (RENAMED-1)."""
        self.lister = Lister(store, spool)
        self._renamed = RenamedContents(store, self._read_back, is_damaged)
        self._doubt_us = doubt_us
        self._since_us = since_us
        self._env = env
        self._store = store
        self._cipher = cipher
        self._salt = salt
        self._pace = pace

    def summand(self, area: str, key: bytes, item: Item) -> int:
        """Added up over a key's items, this equals `Folder.summand` exactly if a sync would write nothing but
        for COPIER-5."""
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
        """Write what the target lacks of a key. Raises Changed if it never held still long enough to be copied.

        Without `deletions` no removal is recorded. `after_us`: the last claim. A change that is found only now was made
        after it, whatever time it bears, and so it cannot alter what a restore to an earlier time brings back.
        `distrusted`: names of files that count as missing, or that may still arrive (COPIER-4)."""
        job = _Job(area, deletions, after_us, distrusted)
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
        """As `sync`, by the names of folders. Shortened ones cost a scan of the keys that begin so, which they
        share."""
        job = _Job(area, deletions, after_us, distrusted)
        keys, shortened = [], {}
        for name in folders:
            _, key, whole = key_of(name)
            if whole:
                keys.append(key)
            else:
                shortened[name] = await self.lister.read(name)  # COPIER-1
        keys += await self._keys_of(area, shortened)
        orphaned = {}
        for name, listing in shortened.items() if deletions else ():
            files = job.files
            async for folder in listing.windows():
                for record in folder.at():
                    await self._remove(job, folder, record, self._env.wall_us(), deleted=True)
            await self._give_up(job, listing, -1)
            if job.files > files:
                orphaned[name] = listing
        keys += await self._keys_of(area, orphaned)  # COPIER-3
        settled = [await self._sync_key(job, key, NOTHING_NOTED) for key in keys]
        return SyncResult(job.files, job.size, all(settled), 0, job.witnesses)

    async def prune(self, folder: Folder | Listing, pruning: Pruning) -> int:
        """Delete what has been superseded for long enough, and return how many files. `folder` may be an old listing."""
        listing, count = Listing(folder) if isinstance(folder, Folder) else folder, 0
        orphans = await listing.orphans(pruning.horizon) if pruning.can_continue else []
        again = await self.lister.read(listing.name) if orphans else listing
        async for window in listing.windows():
            count += sum([await pruning.delete(run) for run in window.prunable(pruning.horizon)])
        after = ""
        while orphans and (still := await again.orphans(pruning.horizon, after)):
            count += sum([await pruning.delete([name]) for name in sorted({*orphans} & {*still})])
            after = min(orphans[-1], still[-1])
            orphans = await listing.orphans(pruning.horizon, after)
        return count

    async def verify(self, folder: Folder | Listing) -> VerifyResult:
        """Read a folder's records and contents back, and compare them with what was sent. Damage that a later record
        has made good, and files that were pruned meanwhile, are not reported."""
        listing = Listing(folder) if isinstance(folder, Folder) else folder
        found: list[tuple[Record, Damage]] = []
        files = size = 0
        async for window in listing.windows():
            current = set(window.at())
            for name, record in _to_read(window, current).items():
                files += 1
                try:
                    size += await self._read_back(record, name)
                except TargetError as error:
                    if error.cause not in ("missing", "damaged"):
                        raise
                    found.append((record, Damage(name, str(error), record in current)))
        if found:
            again = await self.lister.read(listing.name)
            listed = (await again.window(record.slot for record, one in found if not one.current)).entries
            found = [(record, one) for record, one in found if one.current or record in listed]
        return VerifyResult(files, size, [one for _, one in found])

    async def _sync_key(self, job: _Job, key: bytes, noted: Mapping[bytes, bytes]) -> bool:
        """Return whether the key has settled."""
        name, copied = folder_of(job.area.name, key), False
        job.broken = 0
        for _ in range(PASSES):
            listing = await self.lister.read(name)  # COPIER-1
            files, job.listed = job.files, listing.files
            try:
                page = await job.area.page(key, noted)
                written = await self._write_missing(job, key, listing, page, noted)
                if not copied:
                    job.changed_us = page.changed_us or max(
                        (item.changed_us for item in page.items), default=None
                    )
                copied = True
                if job.files == files:
                    job.witnesses = job.witnesses or await self._recent(listing)
                    return True
                if await self._sum(job.area, key) == written:  # COPIER-3
                    return True
            except _Secret:
                return True
            except VersionChanged:
                pass
            finally:
                listing.close()
            if job.broken == BROKEN_MOST:
                break
        if not copied:
            raise ReplacedTooFast if job.broken == BROKEN_MOST else VersionChanged
        return False

    async def _sum(self, area: Area, key: bytes) -> int:
        total = 0
        async for item in items_of(area, key):
            total += int(self._digest(area.name, key, item), 16)
        return total

    async def _recent(self, listing: Listing) -> tuple[str, ...]:
        newest = await listing.newest()
        return (newest.name,) if newest and self._env.wall_us() - newest.modified_us < RECENT_US else ()

    async def _write_missing(
        self, job: _Job, key: bytes, listing: Listing, page: Page, noted: Mapping[bytes, bytes]
    ) -> int:
        """Write what the listing lacks of the reading that begins with `page`. Return the sum of its digests."""
        if job.listed + len(page.items) > MAX_BATCHED:
            CURRENT_WRITER.set(None)
        survey, late = await _survey(job.area, key, page), await _late(job, listing)
        floors_us = {}
        if top := survey.top:  # COPIER-6
            last_us = await listing.last_content_us(top.version, top.modified_us)
            floors_us[top.version] = max(survey.others_us, last_us) + 1
        unread: list[AtollError] = []
        total = 0
        while True:
            if not self._cipher.suffix and any(map(_is_secret, page.items)):
                raise _Secret
            items = {slot_of(item.version, item.null): item for item in reversed(page.items)}
            folder = await listing.window(items, latest=True)
            for slot, item in items.items():
                digest, last = self._digest(job.area.name, key, item), _latest(folder, slot, late)
                total += int(digest, 16)
                if last and last.digest == digest and slot not in late and _is_sound(job, folder, last):
                    continue
                try:
                    await self._copy(job, key, folder, item, digest, last, floors_us.get(item.version, 0))
                except (Corrupt, Unavailable) as error:
                    unread.append(error)
                    if isinstance(error, VersionChanged) or len(unread) == UNREAD_MOST:
                        raise
            await listing.mark_seen(items, {item.modified_us for item in page.items})
            if page.next is None:
                break
            page = await job.area.page(key, noted, page.next)
        if unread:
            raise unread[0]
        if job.deletions and (listing.files or late):  # COPIER-2
            await self._remove_unstruck(job, key, listing, late, survey.newest)
            await self._give_up(job, listing, survey.null_us)
        return total

    async def _remove_unstruck(
        self, job: _Job, key: bytes, listing: Listing, late: Collection[str], newest: Item | None
    ) -> None:
        deleted, after = newest is None or (newest.size is None and bool(newest.version)), ""
        while slots := await listing.unseen_slots(after):
            folder, after = await listing.window(slots, latest=True), slots[-1]
            records = [record for slot in slots if (record := _latest(folder, slot, late))]
            for record in sorted(records, key=lambda record: record.version):
                gone_us = await job.area.gone_us(key, record.version, record.null)
                if record.null and any(item.null for item in (await job.area.page(key)).items):
                    raise VersionChanged  # the slot is taken again, and `gone_us` may lie after that
                await self._remove(job, folder, record, gone_us, deleted=deleted)

    async def _give_up(self, job: _Job, listing: Listing, null_us: int) -> None:
        """COPIER-5, once all that a reading has found is struck. `null_us`: when its null version was modified."""
        after = None
        while contents := await listing.unrecorded(after):
            after = contents[-1]
            for slot in [
                unrecorded_slot_of(content) for content in contents if content.modified_us >= null_us
            ]:
                time_us = await self._time(job, Folder(listing.name), slot, self._env.wall_us())
                await self._commit(job, Removal(listing.name, time_us, slot).name, b"")

    async def _copy(
        self,
        job: _Job,
        key: bytes,
        folder: Folder,
        item: Item,
        digest: str,
        last: Record | None,
        floor_us: int,
    ) -> None:
        """Write the record of an item. `last`: the latest record of its slot. `floor_us`: the least time of its content."""
        slot = slot_of(item.version, item.null)
        if last is not None and last.digest == digest:
            time_us = _above(folder, slot)  # it stands in for a damaged one, from the start
        elif slot in folder.slots or not item.version:
            time_us = await self._time(job, folder, slot, item.changed_us)
        else:
            time_us = await self._time(job, folder, slot, max(item.modified_us, item.restored_us))
        described = VersionDescription(
            job.area.name, key, item.version, item.null, item.state, None, item.size
        )
        content = sent = None
        if item.size is not None:
            if last is not None and _shares_content(job, folder, last, item):
                content, sent, plain = last.content, last.content_sent, None
            elif reused := await self._reuse(job, folder.name, item, last, floor_us):
                (content, sent), plain = reused, None
            else:
                content, sent, plain = await self._send(job, folder.name, item, floor_us)
            described = described._replace(hash=plain)
        suffix = self._cipher.suffix
        record = Record(
            folder.name, time_us, item.version, item.null, digest, content, sent, SizeAndHash(0, ""), suffix
        )
        record, data = seal_record(self._cipher, record, described)
        await self._wait_for(len(data))
        await self._commit(job, record.name, data)  # COPIER-2

    async def _commit(self, job: _Job, name: str, data: bytes) -> None:
        try:
            await self._store.put(name, data)
        except TargetError as error:
            raise PutOutcomeUnknown(error, name) from None
        job.wrote(name, len(data))

    def _new_content(self, folder: str, item: Item, floor_us: int) -> Content:
        nonce = f"{self._env.rng.getrandbits(64):016x}"
        return Content(folder, min(max(item.modified_us, floor_us), LAST_US), nonce, self._cipher.suffix)

    async def _reuse(
        self, job: _Job, folder: str, item: Item, last: Record | None, floor_us: int
    ) -> tuple[Content, SizeAndHash] | None:
        """Write the content of a renamed item without sending it, if that is possible."""
        is_repair = MAY_BE_LOST in job.distrusted or (last is not None and last.version == item.version)
        if is_repair or (source := await self._renamed.source_of(item)) is None:  # RENAMED-2
            return None
        await self._wait_for(0)  # while the backup is paused
        content = self._new_content(folder, item, floor_us)
        if (sent := await self._renamed.duplicate(source, content)) is None:
            return None
        job.wrote(content.name, 0)
        return content, sent

    async def _send(
        self, job: _Job, folder: str, item: Item, floor_us: int
    ) -> tuple[Content, SizeAndHash, str]:
        """Write an item's content. Return its name, what was sent, and the hash of the plain bytes."""
        assert item.size is not None
        content = self._new_content(folder, item, floor_us)
        plain = sent = StreamHasher()
        blocks = read = plain.wrap(self._paced(item))
        if self._cipher.suffix:
            sent = StreamHasher()
            blocks = sent.wrap(self._cipher.seal_stream(read))
        try:
            await self._store.put_stream(content.name, blocks, item.size)
        except VersionChanged:
            job.broken += plain.size > 0
            raise
        finally:
            await close_stream(blocks)
            await close_stream(read)
        job.wrote(content.name, sent.size)
        return content, sent.sent, plain.hash

    async def _paced(self, item: Item) -> AsyncIterator[bytes]:
        assert item.content is not None
        size, blocks = 0, item.content()
        try:
            async for block in blocks:
                size += len(block)
                await self._wait_for(len(block))
                yield block
        finally:
            await close_stream(blocks)
        if size != item.size:
            raise Corrupt(f"an object of {item.size:,} bytes was read with {size:,}; it was not copied")

    async def _remove(
        self, job: _Job, folder: Folder, record: Record, gone_us: int, *, deleted: bool
    ) -> None:
        time_us = await self._time(job, folder, record.slot, gone_us)
        await self._commit(job, Removal(folder.name, time_us, record.slot, deleted).name, b"")

    async def _time(self, job: _Job, folder: Folder, slot: str, changed_us: int) -> int:
        """The time for a new file (COPIER-3, COPIER-7). One that lies in the future, by this peer's clock and by the
        target's, would hide the change from every restore to a time."""
        time_us, is_claimed = changed_us, changed_us <= job.after_us and MAY_BE_LOST not in job.distrusted
        if is_claimed or changed_us < _above(folder, slot):
            time_us = max(job.after_us + 1, min(self._since_us, self._env.wall_us()))
        if time_us > (now_us := self._env.wall_us()) + SECOND_US:
            time_us = min(time_us, max(now_us, await self._store.now_us()) + SECOND_US)
            if job.after_us < now_us + self._doubt_us():
                time_us = max(time_us, job.after_us + 1)
        return max(time_us, _above(folder, slot))

    async def _keys_of(self, area: Area, folders: dict[str, Listing]) -> list[bytes]:
        """Find the keys of shortened folders, and take those folders out of the dictionary."""
        keys: list[bytes] = []
        scanned = None
        for beginning in sorted({key_of(name)[1] for name in folders}):
            if scanned is not None and beginning.startswith(scanned):
                continue
            scanned = beginning
            async for key, _ in area.scan(beginning):
                if folders.pop(folder_of(area.name, key), None) is not None:
                    keys.append(key)
        return keys

    async def _read_back(self, record: Record, name: str) -> int:
        if name == record.name:
            await self._wait_for(record.sent.size)
            return len(await fetch_record(self._store, record))
        size, blocks = 0, fetch_content(self._store, record)
        try:
            async for block in blocks:
                size += len(block)
                await self._wait_for(len(block))
        finally:
            await close_stream(blocks)
        return size

    async def _wait_for(self, size: int) -> None:
        if self._pace is not None:
            await self._pace(size)

    def _digest(self, area: str, key: bytes, item: Item) -> str:
        return state_digest(
            self._salt, VersionDescription(area, key, item.version, item.null, item.state, None, item.size)
        )


def _above(folder: Folder, slot: str) -> int:
    files = folder.slots.get(slot)
    return files[-1].time_us + 1 if files else 0


async def _survey(area: Area, key: bytes, page: Page) -> _Survey:
    survey = _Survey()
    survey.add(page.items)
    while page.next is not None:
        page = await area.page(key, NOTHING_NOTED, page.next)
        survey.add(page.items)
    return survey


def _latest(folder: Folder, slot: str, late: Collection[str]) -> Record | None:
    """The slot's last listed file if that is a record, or else its late one."""
    for file in folder.slots.get(slot, [])[-2 if slot in late else -1 :]:
        if isinstance(file, Record):
            return file
    return None


def _is_secret(item: Item) -> bool:
    """Whether it is of an encrypted bucket. A plain backup leaves that out, but may not know of the change yet."""
    return bool(item.version and item.state.get("encrypted"))


async def _late(job: _Job, listing: Listing) -> Collection[str]:
    """The slots with a file that is not listed and would be the last one if it arrived (COPIER-4). The listing then
    expects these files, so new ones get later times."""
    if not job.distrusted:
        return ()
    files = [file for file in map(parse_name, job.distrusted) if isinstance(file, Record | Removal)]
    folder = await listing.window((file.slot for file in files), latest=True)
    late = {
        file.slot: file
        for file in sorted(files, key=lambda file: file.time_us)
        if file.folder == folder.name
        and file not in folder.entries
        and file.time_us + 1 >= _above(folder, file.slot)
    }
    for file in late.values():
        await listing.add_expected(file)
    return late


def _is_sound(job: _Job, folder: Folder, record: Record) -> bool:
    if job.distrusted and (
        record.name in job.distrusted or (record.content and record.content.name in job.distrusted)
    ):
        return False
    return folder.is_intact(record)


def _shares_content(job: _Job, folder: Folder, last: Record, item: Item) -> bool:
    """Whether an item's content is at the target already. Only that of the latest record is safe from pruning."""
    return (
        last.content is not None
        and last.version == item.version != ""
        and last.content.modified_us >= item.modified_us
        and last.content.name not in job.distrusted
        and folder.is_content_intact(last)
    )


def lacks_an_earlier_state(folder: Folder) -> bool:
    """Whether the listing shows a superseded record that is cut short, or whose content is missing or cut short."""
    if all(len(files) == 1 for files in folder.slots.values()):
        return False
    return any(
        record is not folder.slots[record.slot][-1] and not folder.is_intact(record)
        for record in _unrepeated(folder)
    )


def _to_read(folder: Folder, current: Collection[Record]) -> dict[str, Record]:
    """The files that a check reads, each with a record that names it: a current one if there is one."""
    names: dict[str, Record] = {}
    for record in sorted(_unrepeated(folder), key=lambda one: one not in current):
        names[record.name] = record
        if record.content:
            names.setdefault(record.content.name, record)
    return names


def _unrepeated(folder: Folder) -> Iterable[Record]:
    """All records but those that are followed by one of the same state."""
    for files in folder.slots.values():
        for file, following in zip(files, [*files[1:], None], strict=True):
            if isinstance(file, Record) and not (
                isinstance(following, Record) and following.digest == file.digest
            ):
                yield file
