"""Compares all keys of the cluster with the files at the backup's target, and has the differences copied.

The backup's leader normally learns of changes from the peers' journals. It runs a comparison to fill a gap, where those
have missed changes. It also runs one daily, and for a check, which additionally reads files back. If a key differs although
it has not changed, the target has lost a file, and the leader withdraws its claim that the backup is complete.

At the target, each key has a folder of files, inside an area: a bucket, `.buckets` or `.accounts`. The steps are:

1. List both sides of each area. Each version's digest is added to (cluster) or subtracted from (target) one of a fixed
   number of checksums, chosen by the key's folder. So memory use is constant, and the listings need no common order.
2. During that listing, prune expired files, and pick the folders to read back.
3. List again only the areas that differ, and copy the differing keys among those whose checksum is not zero.
4. Write a new inventory, the list of the files that the target should have.
"""

from __future__ import annotations

import asyncio
import logging
from array import array
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final, NamedTuple, Protocol, cast
from zlib import crc32

from peer.backup.copier import MAY_BE_LOST, Damage, lacks_an_earlier_state
from peer.backup.instance import BackupInstance
from peer.backup.leader.backlog import Backlog, Failure
from peer.backup.leader.inventory_writer import InventoryWriter
from peer.backup.leader.listing_check import ListingCheck, UnlistedKeys
from peer.backup.options import Options
from peer.backup.records import Backup, Progress
from peer.backup.target.folders import Folder
from peer.backup.target.interruptions import prune_interruptions
from peer.backup.target.listings import MAX_FILES, Listing
from peer.backup.target.marks import (
    RESERVE,
    ROOT,
    Cover,
    Marks,
    Pruning,
    delete_all,
    ensure_reserve,
    thin_claims,
)
from peer.backup.target.names import BUCKETS, Content, folder_of, key_of, parse_name
from peer.backup.target.store import TargetError
from peer.backup.worker import Order, lane_of
from peer.base.times import SECOND_US
from peer.errors import Invalid
from peer.objects.heads import Bucket
from peer.objects.names import check_bucket_name
from peer.replication.keys import OBJECT, Space, partition_in
from peer.replication.replica import Replica
from peer.reports.backups import CheckReport, ComparisonReport

log = logging.getLogger(__name__)

CHECKSUM_MASK: Final = (1 << 64) - 1
MAX_OPEN_JOBS: Final = 5000
MAX_REMEMBERED_FOLDERS: Final = 50_000
"""Beyond this number, folders with a nonzero checksum are synced without being compared individually."""
BATCH_SIZE: Final = 200
CONCURRENCY: Final = 4
TIME_SLICE_S: Final = 0.02
CHANGED_FILTER_SIZE: Final = 1 << 20
MAX_FINDINGS: Final = 20
REPORTED, PRUNE_TIMES = "reported", "ran_us"
"""Keys in `Progress.more`. REPORTED holds hashes of the names of damaged files that were reported and cannot be repaired.
PRUNE_TIMES holds the times at which a local-folder target was pruned."""
MAX_REPORTED: Final = 1000
MAX_PRUNE_TIMES: Final = 16
"""The times are an eighth of the retention period apart, so 16 span it twice."""


class ComparisonPlan(NamedTuple):
    why: str
    """One of "first", "gap", "daily" and "check"."""
    areas: frozenset[str] = frozenset()
    """Empty means all areas."""
    asked_us: int = 0
    """The time of the latest request for a check that is answered once this comparison ends."""
    reads_all: bool = False
    """Whether a check reads back every file, rather than a sample."""

    @property
    def fills_gap(self) -> bool:
        """If so, differences are expected, and do not mean that the target has lost files."""
        return self.why in ("first", "gap")


def plan_due(options: Options, backup: Backup, stored: Progress, now_us: int) -> ComparisonPlan | None:
    """Return the check or daily comparison that should begin now, if any."""
    last_check = cast(CheckReport | None, stored.checked)
    answered_us = last_check["asked_us"] if last_check else 0
    if stored.asked_us > answered_us:
        return ComparisonPlan("check", asked_us=stored.asked_us, reads_all=stored.asked_all)
    checked_us = last_check["ended_us"] if last_check else backup.created_us
    if abs(now_us - checked_us) >= options.check_s * SECOND_US:
        return ComparisonPlan("check", asked_us=answered_us)
    if abs(now_us - stored.compared_us) >= options.compare_s * SECOND_US:
        return ComparisonPlan("daily", asked_us=answered_us)
    return None


class LeaderView(Protocol):
    """What a comparison needs from the leader. A round is one pass of the leader over all journals."""

    backlog: Backlog

    @property
    def round_number(self) -> int: ...

    @property
    def is_repairing(self) -> bool:
        """Whether the target has lost files since the last claim."""

    async def wait_for_journals(self) -> None:
        """Wait until all changes so far have been read from the journals, or are known to be missed."""

    async def wait_while_paused(self) -> None: ...

    async def cover(self) -> Cover:
        """Return up to when deletions are known not to be halves of renames that are still being copied."""

    def witnesses(self) -> list[str]:
        """Return the files that must not be pruned, because their absence would be taken for a rollback."""

    async def withdraw(self, folder: str = "", damaged: Sequence[str] = ()) -> None: ...

    async def remember(self, more: Mapping[str, list[int]]) -> None:
        """Store these entries in `Progress.more`, for later comparisons."""


class _KeySummary(NamedTuple):
    """Totals over all versions of a key in the cluster."""

    key: bytes
    folder: str
    checksum: int
    size: int
    versions: int


def display_name(order: Order) -> str:
    key = key_of(order.key.decode().partition("\n")[0])[1] if order.by_folder else order.key
    return f"{order.area}/{key.decode(errors='backslashreplace')}"


class Comparison:
    """One comparison. It blocks new claims until `close`: from its start if it fills a gap, else from the first loss."""

    def __init__(
        self,
        replica: Replica,
        options: Options,
        target: BackupInstance,
        leader: LeaderView,
        plan: ComparisonPlan,
        remembered: Mapping[str, Any] | None = None,
    ) -> None:
        """`remembered` is the stored `Progress.more`."""
        self._replica, self._env = replica, replica.env
        self._options = options
        self._target = target
        self._leader = leader
        self.plan = plan
        now_us = self._env.wall_us()
        self.report = ComparisonReport(
            why=plan.why, began_us=now_us, keys=0, bytes=0, listed=False, done_keys=0, done_bytes=0
        )
        self.check = CheckReport(
            all=plan.reads_all,
            asked_us=plan.asked_us,
            began_us=now_us,
            ended_us=0,
            keys=0,
            read_keys=0,
            read_bytes=0,
            found=0,
            mended=0,
            uncopied=0,
            unread=0,
            known=0,
            findings=[],
        )
        self.pruning_refused = ""
        self._gap_areas: set[str] | None = None if plan.fills_gap else set()
        """The areas in which the journals have missed changes, so that differences are expected. None means all."""
        self._held_round: int | None = None
        self._changed_filter = bytearray(0 if plan.fills_gap else CHANGED_FILTER_SIZE)
        """Flags, indexed by a hash of the folder, for the keys that have changed during this comparison."""
        self._open_jobs = 0
        self._job_ended = asyncio.Event()
        self._slice_began_s = self._began_s = self._env.now()
        self._buckets: dict[str, Bucket] = {}
        self._sample: list[str] = []
        self._sample_candidates = 0
        self._unrecorded: list[str] = []
        """Folders with a content file but no metadata record for it (COPIER-5). The checksums do not reveal them."""
        self._inventory = InventoryWriter(
            self._env, options, target, self._yield_to_others, self._report_loss
        )
        self._folders_with_loss: set[str] = set()
        self._reported_before: set[int] = set((remembered or {}).get(REPORTED, ()))
        self._unrepairable: set[int] = set()
        """Hashes of the names of the damaged files that this comparison has seen and cannot copy again."""
        self._prune_times_us: list[int] = list((remembered or {}).get(PRUNE_TIMES, ()))
        self._has_compared = False
        self._listing_check = ListingCheck(target, now_us)
        if plan.fills_gap:
            self._block_claims()
        else:
            for order in leader.backlog.orders():
                self.mark_changed(order)

    def mark_changed(self, order: Order) -> None:
        """Record that a key has changed, so that a difference is not reported as a loss."""
        if self._changed_filter:
            for folder in order.folders():
                self._changed_filter[crc32(folder.encode()) % CHANGED_FILTER_SIZE] = 1

    def expect_differences(self, areas: frozenset[str]) -> None:
        """Record that the journals have missed changes in these areas. Empty means all."""
        self._gap_areas = {*self._gap_areas, *areas} if areas and self._gap_areas is not None else None

    def close(self) -> None:
        if self._held_round is not None:
            self._leader.backlog.release(self._held_round)
            self._held_round = None

    def _block_claims(self) -> None:
        if self._held_round is None:
            self._held_round = self._leader.round_number
            self._leader.backlog.hold(self._held_round)

    def progress_fields(self) -> dict[str, Any]:
        """Return the fields of `Progress` to store after the comparison has ended."""
        now_us = self._env.wall_us()
        fields: dict[str, Any] = {} if self.plan.areas else {"compared_us": now_us}
        if self.plan.why == "check" or self.check["found"]:
            fields["checked"] = {**self.check, "ended_us": now_us}
        return fields

    def to_remember(self) -> dict[str, list[int]]:
        """Return the damage that later checks should not report again. A full check forgets what it has not seen."""
        unseen = set() if self.plan.reads_all else self._reported_before - self._unrepairable
        reported = [*sorted(self._unrepairable), *sorted(unseen)][:MAX_REPORTED]
        return {REPORTED: reported} if self.plan.why == "check" else {}

    async def run(self) -> None:
        """Return when each differing key is copied or keeps failing. May be called again after an error."""
        if not self._has_compared:
            await self._compare()
            self._has_compared = True
        if not self.plan.areas:
            await self._inventory.write()

    async def abort_uploads(self, is_only_comparison: Callable[[], bool]) -> None:
        """Abort the multipart uploads that killed peers have left. It is no failure if the target does not permit that."""

        @cache
        def busy_folders() -> set[str]:
            return {folder for order in self._leader.backlog.orders() for folder in order.folders()}

        def is_abandoned(name: str) -> bool:
            if isinstance(file := parse_name(name), Content):
                return file.folder not in busy_folders()
            return name.startswith(ROOT) and is_only_comparison()  # another could be uploading an inventory

        name = self._target.backup.name
        await self._target.require_writable(self._options.guard_s)
        try:
            if aborted := await self._target.store.abort_uploads(is_abandoned):
                log.info("backup %s: aborted %d unfinished uploads at its target", name, aborted)
        except TargetError as error:
            log.info("backup %s: unfinished uploads may stay at its target: %s", name, error)

    async def _compare(self) -> None:
        target, report, self._began_s = self._target, self.report, self._env.now()
        report.update({"keys": 0, "bytes": 0, "listed": False, "done_keys": 0, "done_bytes": 0})
        self.check.update({"read_keys": 0, "read_bytes": 0, "uncopied": 0, "unread": 0, "known": 0})
        self._sample, self._sample_candidates, self._unrecorded = [], 0, []
        self._listing_check = ListingCheck(target, self._env.wall_us())

        marks = await target.read_marks()
        pruning = await self._begin_pruning(marks)
        checksums = array("Q", bytes(8 * self._options.groups))
        differing = [
            area for area in await self._list_areas() if await self._scan_area(area, checksums, pruning)
        ]
        report["listed"], self.check["keys"] = True, report["keys"]
        await self._restore_reserve(pruning)
        await self._read_sample()

        for area in differing:
            await self._sync_differences(area, checksums)
        for name in self._unrecorded:  # last, or a lost record would be repaired before it is noticed
            await self._add_job(_order_for_folders(key_of(name)[0], [name]), None, repairs_loss=False)
        if pruning is not None:
            await thin_claims(target.store, marks.pruned_us, self._leader.witnesses)
            await prune_interruptions(target.store, marks.pruned_us)
            if pruning.refused:
                self.pruning_refused = f"the target refused to delete {pruning.refused:,} old files"
        await self._wait_for_jobs(0)
        if unlisted := await self._listing_check.find_unlisted(self._list_target):
            await self._withdraw_claim()
            raise UnlistedKeys(display_name(unlisted[0]), len(unlisted) - 1)

    # --- pruning

    async def _begin_pruning(self, marks: Marks) -> Pruning | None:
        """Return None if this comparison must not prune. A held backup waits for an operator's confirmation (BACKUP-3)."""
        target, cautious_us = self._target, self._env.clocks.cautious_us()
        if not cautious_us or target.held or self.plan.areas or self.plan.why == "first":
            return None
        store, keep_s, is_local_folder = target.store, target.backup.keep_s, bool(target.backup.machine)
        # A local folder has no clock of its own to check ours against, so the times of earlier runs are stored instead.
        pruning = await marks.begin_pruning(
            store, cautious_us, keep_s, shares_clock=is_local_folder, ran_us=self._prune_times_us
        )
        if is_local_folder and all(
            abs(cautious_us - last_us) >= keep_s * SECOND_US // 8 for last_us in self._prune_times_us[-1:]
        ):
            self._prune_times_us = [*self._prune_times_us, cautious_us][-MAX_PRUNE_TIMES:]
            await self._leader.remember({PRUNE_TIMES: self._prune_times_us})
        pruning.spared = self._leader.witnesses
        # Pruning must write a marker before it deletes. At a full target, these free the space for it.
        pruning.room_makers = (
            partial(delete_all, store, [RESERVE]),
            partial(thin_claims, store, marks.pruned_us, self._leader.witnesses),
            self._inventory.delete_previous,
        )
        await self._spare_possible_renames(pruning)
        await self._inventory.renew_before_pruning(pruning.horizon)
        return pruning

    async def _restore_reserve(self, pruning: Pruning | None) -> None:
        """Recreate the file that reserves space for pruning. Copies that wait for space go first, unless this pruning
        has needed to free some."""
        is_needed = pruning is not None and pruning.has_made_room
        if not (self._target.held or self.plan.areas) and (is_needed or not self._target_full_failure()):
            await self._target.require_writable(self._options.guard_s)
            await ensure_reserve(self._target.store)

    def _target_full_failure(self) -> Failure | None:
        failing = self._leader.backlog.oldest_failure()
        return failing[1] if failing and failing[1].cause == "full" else None

    async def _spare_possible_renames(self, pruning: Pruning) -> None:
        """Do not prune a deleted file that may have been renamed to a key that is not copied yet (BACKUP-7)."""
        covered_us = (await self._leader.cover()).covered_us
        if covered_us < pruning.horizon.named_us:
            pruning.horizon = pruning.horizon._replace(named_us=covered_us)
            if order := self._leader.backlog.oldest_order():
                self.pruning_refused = (
                    f"deleted files may only have been renamed, and {display_name(order)} is not copied yet"
                )

    # --- listing both sides

    async def _list_areas(self) -> list[str]:
        """Return the areas to compare. These include deleted buckets that are still at the target."""
        target = self._target
        if self.plan.areas:
            return sorted(self.plan.areas)
        at_target = [folder[:-1] for folder in await target.store.folders("") if not folder.startswith(".")]
        self._buckets = {bucket.name: bucket async for bucket in target.catalog.buckets()}
        bucket_names = sorted(name for name in {*at_target, *self._buckets} if self._is_backed_up(name))
        return [*target.catalog.areas, *bucket_names]

    def _is_backed_up(self, bucket_name: str) -> bool:
        bucket = self._buckets.get(bucket_name)
        if bucket is not None:
            return self._target.catalog.covers(bucket)
        try:
            check_bucket_name(bucket_name)
        except Invalid:
            return False  # somebody else's folder
        return self._target.catalog.wants(bucket_name)

    async def _list_cluster(self, area: str) -> AsyncIterator[_KeySummary]:
        summary: _KeySummary | None = None
        async for key, item in self._target.area(area).scan():
            checksum = self._target.copier.summand(area, key, item)
            if summary is not None and summary.key == key:
                summary = _KeySummary(
                    key,
                    summary.folder,
                    summary.checksum + checksum,
                    summary.size + (item.size or 0),
                    summary.versions + 1,
                )
            else:
                if summary is not None:
                    yield summary
                summary = _KeySummary(key, folder_of(area, key), checksum, item.size or 0, 1)
            await self._yield_to_others()
        if summary is not None:
            yield summary

    async def _list_target(self, area: str) -> AsyncIterator[Listing]:
        async for folder in self._target.copier.lister.listings_in(self._target.store.list(f"{area}/")):
            if area != BUCKETS or self._is_backed_up(key_of(folder.name)[1].decode(errors="replace")):
                yield folder
            await self._yield_to_others()

    async def _yield_to_others(self) -> None:
        """Let clients go first after each time slice (WORK-1, WORK-4). Time spent waiting does not count as work."""
        if self._env.now() - self._slice_began_s >= TIME_SLICE_S:
            await self._env.sleep(0)
            await self._replica.throttle.give_way(TIME_SLICE_S)
            await self._leader.wait_while_paused()
            self._slice_began_s = self._env.now()

    def _checksum_index(self, folder: str) -> int:
        return crc32(folder.encode()) % self._options.groups

    async def _scan_area(self, area: str, checksums: array[int], pruning: Pruning | None) -> bool:
        """Run steps 1 and 2 for one area. Return whether its two sides differ."""
        difference = keys = size = batch_files = 0
        batch: list[Listing] = []
        async for folder in self._list_target(area):
            checksum, index = await folder.total(Folder.summand), self._checksum_index(folder.name)
            checksums[index] = (checksums[index] - checksum) & CHECKSUM_MASK
            difference -= checksum
            if not (must_read := await self._must_read(folder)):
                await self._offer_to_sample(folder)
            if must_read or (pruning is not None and await _has_prunable_files(folder, pruning)):
                batch.append(folder)
                batch_files += folder.files
            else:
                await self._note_unrecorded(folder)
            if len(batch) >= BATCH_SIZE or batch_files > MAX_FILES:
                await self._verify_and_prune(batch, pruning)
                batch_files = 0
        await self._verify_and_prune(batch, pruning)
        async for summary in self._list_cluster(area):
            index = self._checksum_index(summary.folder)
            checksums[index] = (checksums[index] + summary.checksum) & CHECKSUM_MASK
            difference, keys, size = difference + summary.checksum, keys + 1, size + summary.size
            self.report["keys"] += 1
            self.report["bytes"] += summary.size
        if not difference:
            self._count_done(keys, size)
        return bool(difference)

    def _count_done(self, keys: int, size: int) -> None:
        self.report["done_keys"] = min(self.report["keys"], self.report["done_keys"] + keys)
        self.report["done_bytes"] = min(self.report["bytes"], self.report["done_bytes"] + size)

    async def _verify_and_prune(self, batch: list[Listing], pruning: Pruning | None) -> None:
        """Process and empty the batch."""

        async def process(folder: Listing) -> None:
            if await self._must_read(folder):
                await self._read_back(folder)
            if pruning is not None and not self._target.held and await _has_prunable_files(folder, pruning):
                await self._target.require_writable(self._options.guard_s)
                if await self._target.copier.prune(folder, pruning) and await folder.has_unused():
                    # A content file without a record may have outlasted its removal marker. Prune once more.
                    folder = await self._target.copier.lister.read(folder.name)
                    await self._target.copier.prune(folder, pruning)
            await self._note_unrecorded(folder)

        await self._replica.throttle.each(batch, process, CONCURRENCY)
        batch.clear()

    async def _note_unrecorded(self, folder: Listing) -> None:
        if len(self._unrecorded) < MAX_OPEN_JOBS and not self._target.held and await folder.unrecorded():
            self._unrecorded.append(folder.name)

    # --- copying the differences

    async def _sync_differences(self, area: str, checksums: array[int]) -> None:
        """Run step 3 for one area."""
        target_checksums: dict[str, int] = {}
        batch: list[
            tuple[Order, int | None]
        ] = []  # with the key's size, or None if the cluster may lack the key
        async for folder in self._list_target(area):
            if checksums[self._checksum_index(folder.name)] and (
                checksum := await folder.total(Folder.summand)
            ):
                if len(target_checksums) < MAX_REMEMBERED_FOLDERS:
                    target_checksums[folder.name] = checksum
                else:
                    batch.append((_order_for_folders(area, [folder.name]), None))
                    await self._flush(batch, BATCH_SIZE, is_certain=False)
        await self._flush(batch, 0, is_certain=False)
        is_certain = len(target_checksums) < MAX_REMEMBERED_FOLDERS

        async for summary in self._list_cluster(area):
            if (
                not checksums[self._checksum_index(summary.folder)]
                or target_checksums.pop(summary.folder, 0) == summary.checksum
            ):
                self._count_done(1, summary.size)
                continue
            lane = lane_of(self._options, summary.size, summary.versions)
            batch.append((Order(area, summary.key, lane=lane), summary.size))
            await self._flush(batch, BATCH_SIZE, is_certain=is_certain)

        # The remaining folders exist only at the target. A long key cannot be read from its shortened folder name, and
        # takes a scan to find, so such folders share one order.
        shortened = [name for name in target_checksums if not key_of(name)[2]]
        for name in target_checksums:
            if key_of(name)[2]:
                batch.append((_order_for_folders(area, [name]), None))
                await self._flush(batch, BATCH_SIZE, is_certain=is_certain)
        for start in range(0, len(shortened), BATCH_SIZE):
            batch.append((_order_for_folders(area, shortened[start : start + BATCH_SIZE]), None))
        await self._flush(batch, 0, is_certain=is_certain)

    async def _flush(self, batch: list[tuple[Order, int | None]], min_size: int, *, is_certain: bool) -> None:
        """Move the batch into the backlog if it has `min_size` orders.

        `is_certain` means that the keys are known to differ. Otherwise a key counts as lost only if its job writes."""
        if not batch or len(batch) < min_size:
            return
        if self._gap_areas is not None:
            await self._leader.wait_for_journals()  # a recent change may explain a difference
        for order, size in batch:
            is_loss = self._is_unchanged(order)
            if is_loss and is_certain:
                self._add_finding(f"{display_name(order)}: the target has lost a file of it")
                await self._withdraw_claim()
            await self._add_job(
                order, size, repairs_loss=is_loss and is_certain, suspects_loss=is_loss and not is_certain
            )
        batch.clear()

    def _is_unchanged(self, order: Order) -> bool:
        """Whether the key is known not to have changed in the cluster, so that the target should match it."""
        if self._gap_areas is None or order.area in self._gap_areas or self._target.held:
            return False
        return not any(
            self._changed_filter[crc32(folder.encode()) % CHANGED_FILTER_SIZE] for folder in order.folders()
        )

    async def _add_job(
        self, order: Order, size: int | None, *, repairs_loss: bool, suspects_loss: bool = False
    ) -> None:
        await self._wait_for_jobs(min(MAX_OPEN_JOBS, self._options.backlog // 2))
        bucket, partition = self._buckets.get(order.area), None
        if bucket is not None and not order.by_folder:
            space = Space(OBJECT, bucket.id, bucket.shards, self._replica.epoch.partition_power)
            partition = partition_in(space.row_key(order.key))
        self._open_jobs += 1
        watcher = partial(self._on_job_ended, order, size, repairs_loss, suspects_loss)
        if suspects_loss or self._leader.is_repairing:
            order = order._replace(distrusted=(*order.distrusted, MAY_BE_LOST))
        self._leader.backlog.add(
            order, partition, self._held_round or self._leader.round_number, None, watcher
        )

    def _on_job_ended(
        self, order: Order, size: int | None, repairs_loss: bool, suspects_loss: bool, wrote: bool | None
    ) -> None:
        """`wrote` is None if the job keeps failing."""
        self._open_jobs -= 1
        self._job_ended.set()
        if suspects_loss and wrote and self._is_unchanged(order):
            self._add_finding(f"{display_name(order)}: the target has lost a file of it")
            repairs_loss = True
        if wrote is None:
            self.check["uncopied"] += 1
        else:
            self.check["mended"] += repairs_loss
            self._count_done(size is not None, size or 0)
            if size is not None:
                self._listing_check.add(order)

    async def _wait_for_jobs(self, max_open: int) -> None:
        while self._open_jobs > max_open:
            self._restart_if_full()
            self._job_ended.clear()
            timer = self._env.call_later(self._options.max_retry_s, self._job_ended.set)
            try:
                await self._job_ended.wait()
            finally:
                timer.cancel()

    def _restart_if_full(self) -> None:
        """Raise if the target is full and pruning is due again, so that the leader restarts this comparison.

        The jobs may be waiting for the space that pruning would free, and no other comparison can begin."""
        if self._env.now() - self._began_s < min(self._options.compare_s, self._target.backup.keep_s):
            return
        if failure := self._target_full_failure():
            # Only a comparison of all areas prunes.
            self.plan = ComparisonPlan("gap") if self.plan.fills_gap else self.plan
            raise TargetError(failure.message, "full")

    # --- reporting losses

    def _add_finding(self, finding: str) -> None:
        self.check["found"] += 1
        if len(self.check["findings"]) < MAX_FINDINGS:
            self.check["findings"].append(finding)
            log.warning("backup %s: %r", self._target.backup.name, finding)

    def _report_loss(self, folder: str, description: str) -> None:
        """Report a key only once, even if it has lost many files or the inventory is written twice."""
        if folder not in self._folders_with_loss:
            if len(self._folders_with_loss) < MAX_REMEMBERED_FOLDERS:
                self._folders_with_loss.add(folder)
            if folder:
                order = _order_for_folders(key_of(folder)[0], [folder])
                description = f"{display_name(order)}: {description}"
            self._add_finding(description)

    async def _withdraw_claim(self, folder: str = "", damaged: Sequence[str] = ()) -> None:
        self._block_claims()
        await self._leader.withdraw(folder, damaged)

    # --- reading files back

    async def _must_read(self, folder: Listing) -> bool:
        """A check always reads a folder that lacks a file of an earlier state. The checksums cover only the latest
        states, and the sample could miss the folder."""
        return self.plan.reads_all or (
            self.plan.why == "check" and await folder.total(lacks_an_earlier_state) > 0
        )

    async def _offer_to_sample(self, folder: Listing) -> None:
        """Keep a uniform sample of the folders that are not too large, by reservoir sampling."""
        if self.plan.why != "check":
            return
        if await folder.size() > self._options.sample_bytes:
            return
        self._sample_candidates += 1
        if len(self._sample) < self._options.sample:
            self._sample.append(folder.name)
        elif (index := int(self._env.rng.random() * self._sample_candidates)) < len(self._sample):
            self._sample[index] = folder.name

    async def _read_sample(self) -> None:
        async def read(name: str) -> None:
            if self.check["read_bytes"] < self._options.sample_bytes:
                await self._read_back(await self._target.copier.lister.read(name))

        await self._replica.throttle.each(self._sample, read, CONCURRENCY)

    async def _read_back(self, folder: Listing) -> None:
        """Verify a key's files and report damage. Files of its current state are copied again."""
        await self._leader.wait_while_paused()
        try:
            verified = await self._target.copier.verify(folder)
        except TargetError as error:
            if error.cause != "archived":
                raise
            self.check["unread"] += 1
            return
        self.check["read_keys"] += 1
        self.check["read_bytes"] += verified.size
        if not (damaged := self._filter_new_damage(verified.damaged)):
            return
        repairable = tuple(file.name for file in damaged if file.current)
        order = Order(key_of(folder.name)[0], folder.name.encode(), by_folder=True, distrusted=repairable)
        example = next((file for file in damaged if file.current), damaged[0])
        lasting_loss = (
            "" if len(repairable) == len(damaged) else "; an earlier state of it cannot be restored"
        )
        self.mark_changed(order)  # so that step 3 does not report it again
        self._add_finding(f"{display_name(order)}: {example.why}{lasting_loss}")
        if repairable:
            await self._withdraw_claim(folder.name, repairable)
            await self._add_job(order, None, repairs_loss=not lasting_loss)

    def _filter_new_damage(self, damaged: list[Damage]) -> list[Damage]:
        """An earlier state cannot be copied again, so its damage is reported once, and after that only counted."""
        unrepairable = {file: crc32(file.name.encode()) for file in damaged if not file.current}
        self._unrepairable.update(list(unrepairable.values())[: MAX_REPORTED - len(self._unrepairable)])
        new = [file for file in damaged if unrepairable.get(file) not in self._reported_before]
        self.check["known"] += len(new) < len(damaged)
        return new


async def _has_prunable_files(folder: Listing, pruning: Pruning) -> bool:
    return pruning.can_continue and bool(
        await folder.total(lambda window: len(window.prunable(pruning.horizon)))
        or await folder.orphans(pruning.horizon)
    )


def _order_for_folders(area: str, folders: list[str]) -> Order:
    """Return an order for the key of the first folder, or for all folders by name if their names are shortened."""
    _, key, is_full_key = key_of(folders[0])
    return Order(area, key) if is_full_key else Order(area, "\n".join(folders).encode(), by_folder=True)
