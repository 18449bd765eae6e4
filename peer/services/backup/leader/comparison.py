"""Compares all keys of the cluster with the files at the target, and has the differences copied.

If a key differs although it has not changed, the target has lost a file, and the leader withdraws its claim. The steps are:

1. List and record both sides of each area. Each version's digest is added to (cluster) or subtracted from (target) one of
   a fixed number of checksums, chosen by the key's folder. So the listings need no common order.
2. During that listing, prune expired files, and pick the folders to read back.
3. Replay the areas that differ. Where a shared checksum is not zero, sort and compare its keys. For each key
   that differs, put an `Order` to copy it into the leader's backlog, where it becomes a job.
4. Make sure that the target lists the keys that were copied. Some S3 stores accept names that they then hide.
5. Write a new inventory from the same recording.

While the backup is held (BACKUP-3), differences are expected.
"""

import asyncio
import logging
from array import array
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from enum import Enum, auto
from functools import cache, partial
from typing import Any, Final, NamedTuple, Protocol, cast
from zlib import crc32

from atoll.errors import AtollError, Invalid, Unavailable
from peer.base.reports.backups import CheckReport, ComparisonReport
from peer.base.times import SECOND_US
from peer.objects.heads import Bucket
from peer.objects.names import check_bucket_name
from peer.replication.keys import OBJECT, Space, partition_in
from peer.replication.replica import Replica
from peer.services.backup.copier import MAY_BE_LOST, Damage, lacks_an_earlier_state
from peer.services.backup.instance import BackupInstance
from peer.services.backup.leader.comparison_listing import CHECKSUM_MASK, FolderSummary, TargetListing
from peer.services.backup.leader.comparison_merge import KeySummary, merged
from peer.services.backup.leader.comparison_progress import BYTES_PER_WORK, JOB_WORK, ComparisonProgress
from peer.services.backup.leader.inventory_writer import InventoryWriter
from peer.services.backup.leader.listing_check import ListingCheck, UnlistedKeys
from peer.services.backup.leader.pruner import Pruner, PruningLeader, has_prunable_files, target_full_failure
from peer.services.backup.options import Options
from peer.services.backup.records import LISTING_KEY, Backup, Progress
from peer.services.backup.target.control import ROOT
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.listings import MAX_FILES, Listing
from peer.services.backup.target.names import BUCKETS, Content, Names, key_of, parse_name
from peer.services.backup.target.pruning import Pruning
from peer.services.backup.target.recordings import BufferedScratch, Recording
from peer.services.backup.target.store import TargetError, retried
from peer.services.backup.worker import Order, lane_of

log = logging.getLogger("peer.backup.leader.comparison")

MAX_OPEN_JOBS: Final = 5000
MAX_REMEMBERED_FOLDERS: Final = 50_000
BATCH_SIZE: Final = 200
DIFFERENCES_AT_ONCE: Final = 1000
"""Unless a gap is being filled, each such batch waits for a round."""
CONCURRENCY: Final = 4
TIME_SLICE_S: Final = 0.02
CHANGED_FILTER_SIZE: Final = 1 << 20
MAX_FINDINGS: Final = 20
REPORTED_KEY: Final = "reported"
"""The name under which the leader remembers the damaged files that checks have reported and cannot repair."""
MAX_REPORTED: Final = 1000
INTERVAL_PER_LISTING: Final = 20
MAX_INTERVAL_FACTOR: Final = 7
PASSING_CAUSES: Final = ("unreachable", "unavailable", "slow", "throttled")


class ComparisonPlan(NamedTuple):
    why: str
    """One of "first", "gap", "daily" and "check"."""
    areas: frozenset[str] = frozenset()
    """Empty means all areas."""
    asked_us: int = 0
    """When a user last requested a check. Once this comparison ends, requests up to that time count as answered."""
    reads_all: bool = False
    """Whether a check reads back every file, rather than a sample."""

    @property
    def fills_gap(self) -> bool:
        """If so, differences are expected, and do not mean that the target has lost files."""
        return self.why in ("first", "gap")


def interval_s(options: Options, stored: Progress) -> float:
    """Routine comparisons are daily, unless listing would then take over a twentieth of the time; but at least weekly."""
    wanted_s = max(options.compare_s, INTERVAL_PER_LISTING * stored.listing[0])
    return min(wanted_s, MAX_INTERVAL_FACTOR * options.compare_s)


def plan_due(options: Options, backup: Backup, stored: Progress, now_us: int) -> ComparisonPlan | None:
    """Return the check or daily comparison that should begin now, if any."""
    last_check = cast(CheckReport | None, stored.checked)
    answered_us = last_check["asked_us"] if last_check else 0
    if stored.asked_us > answered_us:
        return ComparisonPlan("check", asked_us=stored.asked_us, reads_all=stored.asked_all)
    checked_us = last_check["ended_us"] if last_check else backup.created_us
    if abs(now_us - checked_us) >= options.check_s * SECOND_US:
        return ComparisonPlan("check", asked_us=answered_us)
    if abs(now_us - stored.compared_us) >= interval_s(options, stored) * SECOND_US:
        return ComparisonPlan("daily", asked_us=answered_us)
    return None


class LeaderView(PruningLeader, Protocol):
    @property
    def round_number(self) -> int: ...

    @property
    def is_repairing(self) -> bool:
        """Whether the target has lost files since the last claim."""

    async def wait_for_journals(self) -> None:
        """Wait until all changes so far have been read from the journals, or are known to be missed."""

    async def wait_while_paused(self) -> None: ...

    async def store_unverified(self, inventory_us: int) -> None:
        """Call this before the inventory is replaced, with its time, or with 0 if it proves nothing (EXCHANGE-1)."""

    async def back_off(self, activity: str, error: AtollError, previous_s: float) -> None:
        """Show the error for a pause that is longer than `previous_s`. Then raise unless the target is present and ours."""

    def take_pruning_turn(self) -> bool:
        """Whether the target, which is full, is to be pruned now."""

    async def withdraw(self, folder: str = "", damaged: Sequence[str] = ()) -> None:
        """Withdraw the claim. If the reason is damage, the arguments name the files."""


class _Repairs(Enum):
    """What a job repairs, for the report of a check."""

    NOTHING = auto()
    """The job does not count as a repair: it copies an ordinary change, or can repair only part of the damage."""
    SUSPECTED_LOSS = auto()
    """The key has not changed, and was not compared individually. If the job has to write, a file was lost."""
    KNOWN_LOSS = auto()


_Batch = list[tuple[Order, int | None]]
"""Orders, each with the size of its key, or with None if the key was seen only at the target."""


def display_name(order: Order, names: Names) -> str:
    key = order.key
    if order.by_folder:
        _, key, _ = names.key_of(order.folders(names)[0])
    return f"{order.area}/{key.decode(errors='backslashreplace')}"


class Comparison:
    """One comparison. If it fills a gap, or once it has found a loss, it blocks new claims until `close`."""

    def __init__(
        self,
        replica: Replica,
        options: Options,
        target: BackupInstance,
        leader: LeaderView,
        plan: ComparisonPlan,
        remembered: Mapping[str, Any] | None = None,
    ) -> None:
        """`remembered` has the stored results of earlier comparisons."""
        remembered = remembered or {}
        self._replica, self._env = replica, replica.env
        self._options = options
        self._target = target
        """Despite its name, this reads both sides: `store` is the target, and `area(name)` and `catalog` are the cluster."""
        self._names = target.copier.names
        self._leader = leader
        self.plan = plan
        now_us = self._env.wall_us()
        self.report = ComparisonReport(
            why=plan.why,
            began_us=now_us,
            keys=0,
            bytes=0,
            listed=False,
            done_keys=0,
            done_bytes=0,
            advanced_us=now_us,
        )
        self._progress = ComparisonProgress(self._env, self.report)
        self._last_listing: list[int] = list(remembered.get(LISTING_KEY, (0, 0, 0)))
        self._other_s = 0.0
        """Time that was not spent on listing: pauses, outages, pruning and reading back."""
        self._folder_count = self._missing_keys = 0
        self.scratch = BufferedScratch(target.copier.lister.scratch_file())
        """Has the recordings. The caller clears it in the end."""
        self._listing = TargetListing(target, self.scratch, self._yield_to_others, self._wait_out)
        self._prunable_later: Recording[str] | None = None
        """Collects the folders to prune, if the inventory must be renewed first (INVENTORY-4)."""
        self.check = CheckReport(
            all=plan.reads_all,
            asked_us=plan.asked_us,
            began_us=now_us,
            ended_us=0,
            keys=0,
            read_keys=0,
            read_bytes=0,
            found=0,  # keys with lost or damaged files
            mended=0,  # those of them that were repaired
            uncopied=0,  # keys whose jobs keep failing
            unread=0,  # keys in an archive storage class
            known=0,  # keys with damage that an earlier check has reported
            findings=[],
        )
        self._is_gap_everywhere = plan.fills_gap
        self._gap_areas: set[str] = set()
        """The areas in which the journals have missed changes, so that differences are expected."""
        self._blocked_round: int | None = None
        """The first round for which this comparison prevents a claim."""
        self._changed_filter = bytearray(0 if plan.fills_gap else CHANGED_FILTER_SIZE)
        """Flags, indexed by a hash of the folder, for the keys that have changed during this comparison."""
        self._open_jobs = 0
        self._job_ended = asyncio.Event()
        self._slice_began_s = self._began_s = self._env.now()
        self._buckets: dict[str, Bucket] = {}
        self._sample: list[str] = []
        self._sample_candidates = 0
        self._unrecorded: list[str] = []
        """Folders with a content file that lacks its metadata file (COPIER-5). The checksums do not reveal them."""
        self._audits = plan.fills_gap and not plan.areas and leader.is_repairing
        """Whether the target may lack any file. Then all losses are reported, also known ones and earlier contents."""
        self._inventory = InventoryWriter(
            self._env,
            options,
            target,
            self._yield_to_others,
            self._report_loss,
            before_replacing=leader.store_unverified,
            repeats_losses=self._audits,
        )
        self.pruner = Pruner(options, target, leader, self._inventory, remembered)
        self._folders_with_loss: set[str] = set()
        # Damaged files that cannot be copied again, as hashes of their names: from earlier checks, and from this one.
        self._reported_before: set[int] = set(remembered.get(REPORTED_KEY, ()))
        self._unrepairable: set[int] = set()
        self._steps_to_compare: int | None = None
        """Set once only the inventory is left."""
        self._listing_check = ListingCheck(target, now_us)
        if plan.fills_gap:
            self._block_claims()
        else:
            for order in leader.backlog.orders():
                self.mark_changed(order)

    def mark_changed(self, order: Order) -> None:
        """Record that a key has changed, so that a difference is not reported as a loss."""
        self._listing.touch(order)
        if self._changed_filter:
            for folder in order.folders(self._names):
                self._changed_filter[crc32(folder.encode()) % CHANGED_FILTER_SIZE] = 1

    def expect_differences(self, areas: frozenset[str]) -> None:
        """Record that the journals have missed changes in these areas. Empty means all."""
        self._gap_areas |= areas
        if not areas:
            self._is_gap_everywhere = True
            self._inventory.forget_listing()  # the target may have been away

    @property
    def can_be_dropped(self) -> bool:
        """Whether this is a routine comparison that has found nothing, and waits for copies that a full target refuses."""
        is_waiting = (
            self.report["listed"] and self._open_jobs > 0 and target_full_failure(self._leader.backlog)
        )
        has_found_loss = self.check["found"] or self._blocked_round is not None
        return self.plan.why == "daily" and not has_found_loss and bool(is_waiting)

    def close(self) -> None:
        if self._blocked_round is not None:
            self._leader.backlog.release(self._blocked_round)
            self._blocked_round = None

    def _block_claims(self) -> None:
        if self._blocked_round is None:
            self._blocked_round = self._leader.round_number
            self._leader.backlog.hold(self._blocked_round)

    def progress_fields(self, stored: Progress) -> dict[str, Any]:
        """Return what the leader stores in its `Progress` record after the comparison has ended."""
        now_us = self._env.wall_us()
        fields: dict[str, Any] = {} if self.plan.areas else {"compared_us": now_us}
        last = stored.checked or {}
        damaged_us = last["began_us"] if last.get("found") or last.get("known") else now_us
        was_damage_elsewhere = any(damaged_us < left_us for _, left_us, _ in stored.former_targets)
        is_outdated = self._audits and (was_damage_elsewhere or self.check["known"])
        if self.plan.why == "check" or self.check["found"] or is_outdated:
            fields["checked"] = {**self.check, "ended_us": now_us}
        return fields

    def to_remember(self) -> dict[str, list[int]]:
        """Return the entries for `remembered`. One keeps later checks from reporting the same damage again.

        A check that has read all files drops the earlier damage that it did not see, since those files are gone."""
        unseen = set() if self.plan.reads_all else self._reported_before - self._unrepairable
        reported = [*sorted(self._unrepairable), *sorted(unseen)][:MAX_REPORTED]
        return {LISTING_KEY: self._last_listing} | (
            {REPORTED_KEY: reported} if self.plan.why == "check" else {}
        )

    async def run(self) -> None:
        """Run all steps, and wait until each differing key is copied or keeps failing. Call it again after an error."""
        self._progress.steps = self._steps_to_compare or 0
        if self._steps_to_compare is None:
            await self._compare()
            self._steps_to_compare = self._progress.steps
        if not self.plan.areas:
            await self._inventory.write()
            self.check["known"] = max(self.check["known"], self._inventory.keys_lost_earlier)

    async def abort_uploads(self, is_only_comparison: Callable[[], bool]) -> None:
        """Abort the multipart uploads that killed peers have left. It is no failure if the target does not permit that."""

        @cache
        def busy_folders() -> set[str]:
            return {
                folder for order in self._leader.backlog.orders() for folder in order.folders(self._names)
            }

        def is_abandoned(name: str) -> bool:
            if isinstance(file := parse_name(name), Content):
                return file.folder not in busy_folders()
            is_control_file = name.startswith(ROOT)
            # Another comparison could be uploading an inventory.
            return is_control_file and is_only_comparison()

        name = self._target.backup.name
        await self._target.require_writable(self._options.guard_s)
        try:
            if aborted := await self._target.store.abort_uploads(is_abandoned):
                log.info("backup %s: aborted %d unfinished uploads at its target", name, aborted)
        except TargetError as error:
            log.info("backup %s: unfinished uploads may stay at its target: %s", name, error)

    async def _compare(self) -> None:
        """Run steps 1 to 4."""
        target = self._target
        await self._reset()
        marks = await target.read_marks()
        # Pruning needs a time on which the machines agree. That is 0 until this peer has compared its clock.
        agreed_time_us = self._env.clocks.cautious_us()
        pruning = None
        if agreed_time_us and not target.held and not self.plan.areas and self.plan.why != "first":
            pruning = await self.pruner.begin(marks, agreed_time_us)
        checksums = array("Q", [0]) * self._options.groups
        differing = await self._scan_areas(checksums, pruning)
        if pruning is not None:
            self.pruner.end_listing(pruning)
            await self._renew_inventory_and_prune(pruning)
        self.report["listed"], self.check["keys"] = True, self.report["keys"]
        if not target.held and not self.plan.areas:
            await retried(partial(self.pruner.restore_reserve, pruning), self._wait_out)
        await self._read_sample()

        self._expect_jobs(max(self._missing_keys, len(checksums) - checksums.count(0)))
        for area, keys in differing.items():
            await self._copy_differences(area, keys, checksums)
        # If such a metadata file was lost, step 3 may report that. So these jobs, which replace it, come afterwards.
        for folder_name in self._unrecorded:
            await self._add_job(
                _order_for_folder(folder_name, self._names), size=None, repairs=_Repairs.NOTHING
            )
        if pruning is not None:
            await retried(partial(self.pruner.finish, marks, pruning), self._wait_out)
        await self._wait_for_jobs(max_open=0)
        for area in differing if self._audits else ():  # a key may have been deleted before its repair
            async for folder in self._listing.list_touched(area):
                await self._audit(folder)
                # Listing a whole area resets its touched folders, so `find_unlisted` would not see this one.
                await self._listing_check.note(folder)
        if unlisted := await self._listing_check.find_unlisted(self._listing.list_touched):
            await self._withdraw_claim()
            raise UnlistedKeys(display_name(unlisted[0], self._names), other_count=len(unlisted) - 1)

    async def _reset(self) -> None:
        """Forget what an earlier attempt has listed."""
        await self.scratch.clear()
        self._began_s, self._other_s = self._env.now(), 0.0
        self.report.update({"keys": 0, "bytes": 0, "listed": False, "done_keys": 0, "done_bytes": 0})
        self.check.update({"read_keys": 0, "read_bytes": 0, "uncopied": 0, "unread": 0, "known": 0})
        self._sample, self._sample_candidates, self._unrecorded, self._prunable_later = [], 0, [], None
        self._listing_check = ListingCheck(self._target, self._env.wall_us())
        self._listing = TargetListing(self._target, self.scratch, self._yield_to_others, self._wait_out)
        self._folder_count = self._missing_keys = self._progress.work = 0
        _, folders, keys = self._last_listing
        # The folders are gone through twice: for the checksums, and for the inventory.
        self._progress.expect(0 if self.plan.areas else 2 * folders + keys)

    def _expect_jobs(self, count: int) -> None:
        mean_bytes = self.report["bytes"] // max(1, self.report["keys"])
        inventory_work = 0 if self.plan.areas else self._folder_count + self._missing_keys
        self._progress.expect(count * (JOB_WORK + mean_bytes // BYTES_PER_WORK) + inventory_work)

    async def _wait_out(self, error: AtollError) -> None:
        """Return when the failed step may be repeated. If this raises, the comparison begins anew."""
        began_s = self._env.now()
        while _is_passing(error) and self._progress.is_worth_waiting(self._began_s):
            stalled_s = self._env.now() - self._progress.stepped_s
            try:
                await self._leader.back_off(f"{self.plan.why} comparison", error, stalled_s / 4)
            except AtollError as later_error:
                error = later_error
            else:
                self._other_s += self._env.now() - began_s
                return
        raise error

    # --- listing both sides

    async def _list_areas(self) -> list[str]:
        """Return the areas to compare. These include deleted buckets that are still at the target."""
        target = self._target
        if self.plan.areas:
            return sorted(self.plan.areas)
        at_target = [
            folder.removesuffix("/")
            for folder in await target.store.folders("")
            if not folder.startswith(".")
        ]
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

    async def _list_cluster(self, area: str) -> AsyncIterator[KeySummary]:
        summary: KeySummary | None = None
        async for key, item in self._target.area(area).scan(retry=self._wait_out):
            if summary is None or summary.key != key:
                if summary is not None:
                    yield summary
                summary = KeySummary(self._names.folder_of(area, key), 0, key)
            checksum = (summary.checksum + self._target.copier.summand(area, key, item)) & CHECKSUM_MASK
            summary = KeySummary(
                summary.folder, checksum, key, summary.size + (item.size or 0), summary.versions + 1
            )
            await self._yield_to_others()
        if summary is not None:
            yield summary

    def _is_compared(self, area: str, folder_name: str) -> bool:
        return area != BUCKETS or self._is_backed_up(_bucket_of_settings(folder_name))

    async def _list_for_inventory(self) -> AsyncIterator[FolderSummary]:
        async for summary in self._listing.current():
            self._progress.work += 1
            yield summary

    async def _yield_to_others(self) -> None:
        """Let clients go first after each time slice (WORK-1, WORK-4). Also wait while the backup is paused."""
        self._progress.step()
        if self._env.now() - self._slice_began_s >= TIME_SLICE_S:
            self._progress.update_report()
            paused_s = self._env.now()
            await self._env.sleep(0)
            await self._replica.throttle.give_way(TIME_SLICE_S)
            await self._leader.wait_while_paused()
            self._slice_began_s = self._env.now()
            self._other_s += self._slice_began_s - paused_s

    def _checksum_index(self, folder: str) -> int:
        return crc32(folder.encode()) % self._options.groups

    async def _scan_areas(
        self, checksums: array[int], pruning: Pruning | None
    ) -> dict[str, Recording[KeySummary]]:
        """Run steps 1 and 2. Return the cluster's keys of each area whose two sides differ."""
        if not self.plan.areas:
            await self._inventory.use_listing(self._list_for_inventory)
        areas, differing = await self._list_areas(), {}
        if pruning is not None and await self._inventory.is_due_before(pruning.horizon):
            self._prunable_later = Recording(
                self.scratch, list[str], partial(self._list_prunable, areas, pruning)
            )
        for area in areas:
            folders_before, bytes_before = self._folder_count, self.report["bytes"]
            keys = Recording(self.scratch, list[KeySummary], partial(self._list_cluster, area))
            at_target = await self._scan_target(area, checksums, pruning)
            if (await self._scan_cluster(area, checksums, keys) - at_target) & CHECKSUM_MASK:
                differing[area] = keys
                self._missing_keys += max(0, keys.count - (self._folder_count - folders_before))
            else:
                self._count_done(keys.count, self.report["bytes"] - bytes_before)
        if not self.plan.areas:
            listing_s = int(self._env.now() - self._began_s - self._other_s)
            self._last_listing = [listing_s, self._folder_count + self._missing_keys, self.report["keys"]]
        return differing

    async def _scan_target(self, area: str, checksums: array[int], pruning: Pruning | None) -> int:
        total = batch_files = 0
        batch: list[Listing] = []
        async for folder, checksum in self._listing.record(area):
            if not self._is_compared(area, folder.name):
                continue
            index = self._checksum_index(folder.name)
            checksums[index] = (checksums[index] - checksum) & CHECKSUM_MASK
            total += checksum
            self._folder_count += 1
            self._progress.work += 1
            if await self._examine(folder, pruning):
                batch.append(folder)
                batch_files += folder.files
            if len(batch) >= BATCH_SIZE or batch_files > MAX_FILES:
                await self._verify_and_prune(batch, pruning)
                batch, batch_files = [], 0
        await self._verify_and_prune(batch, pruning)
        # The mount point of an absent disk looks like an empty area.
        await retried(partial(self._target.require_writable, self._options.guard_s), self._wait_out)
        return total

    async def _examine(self, folder: Listing, pruning: Pruning | None) -> bool:
        """Return whether the folder is to be read back or pruned."""
        await self._audit(folder)
        if pruning is not None:
            await self.pruner.note_uncovered(folder, pruning)
        if await self._must_read(folder):
            return True
        await self._offer_to_sample(folder)
        if pruning is not None and await has_prunable_files(folder, pruning):
            return True
        await self._note_unrecorded(folder)
        return False

    async def _scan_cluster(self, area: str, checksums: array[int], keys: Recording[KeySummary]) -> int:
        total = 0
        async for summary in self._list_cluster(area):
            index = self._checksum_index(summary.folder)
            checksums[index] = (checksums[index] + summary.checksum) & CHECKSUM_MASK
            total += summary.checksum
            self.report["keys"] += 1
            self.report["bytes"] += summary.size
            self._progress.work += 1
            await keys.add(summary)
        await keys.end()
        return total

    def _count_done(self, keys: int, size: int) -> None:
        self.report["done_keys"] = min(self.report["keys"], self.report["done_keys"] + keys)
        self.report["done_bytes"] = min(self.report["bytes"], self.report["done_bytes"] + size)

    async def _verify_and_prune(self, batch: list[Listing], pruning: Pruning | None) -> None:
        began_s, other_s = self._env.now(), self._other_s
        to_read = [folder for folder in batch if await self._must_read(folder)]
        await self._replica.throttle.each(to_read, self._read_back, CONCURRENCY)
        to_prune = []
        for folder in batch:
            if pruning is None or not await has_prunable_files(folder, pruning):
                await self._note_unrecorded(folder)
            elif self._prunable_later is None:
                to_prune.append(folder)
            else:
                await self._prunable_later.add(folder.name)
        if pruning is not None:
            await self._prune(to_prune, pruning)
        self._other_s = other_s + self._env.now() - began_s

    async def _prune(self, folders: list[Listing], pruning: Pruning) -> None:
        async def prune(folder: Listing) -> None:
            if not self._target.held:
                await self._note_unrecorded(
                    await retried(partial(self.pruner.prune, folder, pruning), self._wait_out)
                )
                self._progress.step()

        if pruning.at_once == 1:
            await self._replica.throttle.each(folders, prune, CONCURRENCY)
        elif folders and not self._target.held:
            await retried(partial(self._target.require_writable, self._options.guard_s), self._wait_out)
            await pruning.each(folders, prune)

    async def _renew_inventory_and_prune(self, pruning: Pruning) -> None:
        if self._prunable_later is None or not self._prunable_later.count:
            return
        await self._prunable_later.end()
        await retried(self._inventory.write, self._wait_out)
        batch: list[Listing] = []
        async for name in self._prunable_later.replay():
            batch.append(await self._target.copier.lister.read(name, self._wait_out))
            if len(batch) >= BATCH_SIZE or sum(folder.files for folder in batch) > MAX_FILES:
                await self._prune(batch, pruning)
                batch = []
            await self._yield_to_others()
        await self._prune(batch, pruning)

    async def _list_prunable(self, areas: list[str], pruning: Pruning) -> AsyncIterator[str]:
        for area in areas:
            async for folder, _ in self._listing.listings(area):
                if self._is_compared(area, folder.name) and await has_prunable_files(folder, pruning):
                    yield folder.name

    async def _note_unrecorded(self, folder: Listing) -> None:
        if len(self._unrecorded) < MAX_OPEN_JOBS and not self._target.held and await folder.unrecorded():
            self._unrecorded.append(folder.name)

    # --- copying the differences

    async def _copy_differences(self, area: str, keys: Recording[KeySummary], checksums: array[int]) -> None:
        """Run step 3 for one area."""

        async def candidates() -> AsyncIterator[KeySummary]:
            async for name, _, checksum in self._listing.replay(area):
                if checksum and checksums[self._checksum_index(name)] and self._is_compared(area, name):
                    yield KeySummary(name, -checksum & CHECKSUM_MASK)
                await self._yield_to_others()
            async for summary in keys.replay():
                if checksums[self._checksum_index(summary.folder)]:
                    yield summary
                else:
                    self._count_done(keys=1, size=summary.size)
                await self._yield_to_others()

        batch: list[KeySummary] = []
        is_exact = True
        async for summary, differs in merged(candidates, self.scratch, self._names):
            is_exact = differs is not None
            if differs is False:
                self._count_done(keys=1, size=summary.size)
            else:
                batch.append(summary)
            if len(batch) >= DIFFERENCES_AT_ONCE:
                await self._flush(self._orders_for(area, batch), known_to_differ=is_exact)
                batch = []
            await self._yield_to_others()
        await self._flush(self._orders_for(area, batch), known_to_differ=is_exact)

    def _orders_for(self, area: str, summaries: list[KeySummary]) -> _Batch:
        batch: _Batch = []
        shortened = []
        for summary in summaries:
            if summary.key is not None:
                lane = lane_of(self._options, summary.size, summary.versions)
                batch.append((Order(area, summary.key, lane=lane), summary.size))
            elif (order := _order_for_folder(summary.folder, self._names)).by_folder:
                shortened.append(summary.folder)
            else:
                batch.append((order, None))
        # A folder's name has only the start of a long key, so finding that key takes a scan of the cluster. Such
        # shortened folders share one order, and so one scan.
        for start in range(0, len(shortened), BATCH_SIZE):
            folder_names = "\n".join(shortened[start : start + BATCH_SIZE])
            batch.append((Order(area, folder_names.encode(), by_folder=True), None))
        return batch

    async def _flush(self, batch: _Batch, *, known_to_differ: bool) -> None:
        """Move the batch into the backlog. Report a loss for each key that differs although it has not changed."""
        if batch and not self._is_gap_everywhere:
            await self._leader.wait_for_journals()  # a recent change may explain a difference
        has_withdrawn = False
        for order, size in batch:
            if not self._is_unchanged(order):
                repairs = _Repairs.NOTHING
            elif known_to_differ:
                repairs = _Repairs.KNOWN_LOSS
                self._add_finding(f"{display_name(order, self._names)}: the target has lost a file of it")
                if not has_withdrawn:
                    await self._withdraw_claim()
                    has_withdrawn = True
            else:
                repairs = _Repairs.SUSPECTED_LOSS
            await self._add_job(order, size, repairs)

    def _is_unchanged(self, order: Order) -> bool:
        """Whether the key is known not to have changed in the cluster, so that the target should match it."""
        if self._is_gap_everywhere or order.area in self._gap_areas or self._target.held:
            return False
        return not any(
            self._changed_filter[crc32(folder.encode()) % CHANGED_FILTER_SIZE]
            for folder in order.folders(self._names)
        )

    async def _add_job(self, order: Order, size: int | None, repairs: _Repairs) -> None:
        await self._wait_for_jobs(min(MAX_OPEN_JOBS, self._options.backlog // 2))
        bucket, partition = self._buckets.get(order.area), None
        if bucket is not None and not order.by_folder:
            # The backlog prefers the peers that own the key's partition.
            space = Space(OBJECT, bucket.id, bucket.shards, self._replica.epoch.partition_power)
            partition = partition_in(space.row_key(order.key))
        self._open_jobs += 1
        watcher = partial(self._on_job_ended, order, size, repairs)
        if repairs is _Repairs.SUSPECTED_LOSS or self._leader.is_repairing:
            # `distrusted` holds names of bad files, and can hold this flag. It makes the new files keep the times of the
            # lost ones that they replace (COPIER-7).
            order = order._replace(distrusted=(*order.distrusted, MAY_BE_LOST))
        round = self._blocked_round or self._leader.round_number
        self._leader.backlog.add(order, partition, round, watcher=watcher)

    def _on_job_ended(self, order: Order, size: int | None, repairs: _Repairs, wrote: bool | None) -> None:
        """`wrote` is None if the job keeps failing."""
        self._open_jobs -= 1
        self._job_ended.set()
        self._listing.touch(order)
        if wrote is None:
            self.check["uncopied"] += 1
            return
        self._progress.work += JOB_WORK + (size or 0) // BYTES_PER_WORK
        self._progress.step()
        self._progress.update_report()
        if repairs is _Repairs.KNOWN_LOSS:
            self.check["mended"] += 1
        elif repairs is _Repairs.SUSPECTED_LOSS and wrote and self._is_unchanged(order):
            self._add_finding(f"{display_name(order, self._names)}: the target has lost a file of it")
            self.check["mended"] += 1
        if size is not None:
            self._count_done(keys=1, size=size)
            self._listing_check.add(order)

    async def _wait_for_jobs(self, max_open: int) -> None:
        while self._open_jobs > max_open:
            self._restart_if_full()
            self._job_ended.clear()
            timer = self._env.call_later(self._options.round_s, self._job_ended.set)
            try:
                await self._job_ended.wait()
            finally:
                timer.cancel()

    def _restart_if_full(self) -> None:
        """Raise if the target is full and pruning is due again, so that the leader restarts this comparison.

        The jobs may be waiting for the space that pruning would free, and no other comparison can begin."""
        failure = target_full_failure(self._leader.backlog)
        is_overdue = self._env.now() - self._began_s >= self._options.compare_s
        if failure and (is_overdue or self._leader.take_pruning_turn()):
            if self.plan.fills_gap:
                # A comparison prunes only if it has all areas and is not the "first". So change the plan.
                self.plan = ComparisonPlan("gap")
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
                description = (
                    f"{display_name(_order_for_folder(folder, self._names), self._names)}: {description}"
                )
            self._add_finding(description)

    async def _audit(self, folder: Listing) -> None:
        if self._audits and await folder.total(lacks_an_earlier_state):
            # The first listing may have been taken while the folder was written or pruned.
            fresh = await self._target.copier.lister.read(folder.name, self._wait_out)
            if await fresh.total(lacks_an_earlier_state):
                self._report_loss(folder.name, "an earlier state of it is missing or cut short at the target")

    async def _withdraw_claim(self, folder: str = "", damaged: Sequence[str] = ()) -> None:
        self._block_claims()
        await self._leader.withdraw(folder, damaged)

    # --- reading files back

    async def _must_read(self, folder: Listing) -> bool:
        """Whether the folder is read back even if it is not in the sample.

        The checksums reveal only losses in a key's current contents. So every check also reads the folders whose listing
        shows that a file with older contents is missing. Reported damage is read again, so that status keeps naming it."""
        is_check = self.plan.why == "check"
        if self._reported_before and (is_check or self._audits) and await folder.total(self._was_reported):
            return True
        return self.plan.reads_all or (is_check and await folder.total(lacks_an_earlier_state) > 0)

    def _was_reported(self, folder: Folder) -> bool:
        return any(crc32(file.name.encode()) in self._reported_before for file in folder.entries)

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
                await self._read_back(await self._target.copier.lister.read(name, self._wait_out))

        await self._replica.throttle.each(self._sample, read, CONCURRENCY)

    async def _read_back(self, folder: Listing) -> None:
        """Verify a key's files and report damage. Files of its current state are copied again."""
        await self._leader.wait_while_paused()
        try:
            verified = await retried(partial(self._target.copier.verify, folder), self._wait_out)
        except TargetError as error:
            if error.cause != "archived":
                raise
            self.check["unread"] += 1
            return
        self._progress.step()
        self.check["read_keys"] += 1
        self.check["read_bytes"] += verified.size
        if not (damaged := self._filter_new_damage(verified.damaged)):
            return
        repairable = tuple(file.name for file in damaged if file.current)
        area, _, _ = self._names.key_of(folder.name)
        # The job treats the `distrusted` files as missing, and so writes them again.
        order = Order(area, folder.name.encode(), by_folder=True, distrusted=repairable)
        example = next((file for file in damaged if file.current), damaged[0])
        lasting_loss = (
            "" if len(repairable) == len(damaged) else "; an earlier state of it cannot be restored"
        )
        self.mark_changed(order)  # so that step 3 does not report it again
        self._add_finding(f"{display_name(order, self._names)}: {example.why}{lasting_loss}")
        if repairable:
            await self._withdraw_claim(folder.name, repairable)
            repairs = _Repairs.NOTHING if lasting_loss else _Repairs.KNOWN_LOSS
            await self._add_job(order, size=None, repairs=repairs)

    def _filter_new_damage(self, damaged: list[Damage]) -> list[Damage]:
        """Drop the damage that an earlier check has reported and could not repair, because it is in an earlier state."""
        unrepairable = {file: crc32(file.name.encode()) for file in damaged if not file.current}
        self._unrepairable.update(list(unrepairable.values())[: MAX_REPORTED - len(self._unrepairable)])
        new = [file for file in damaged if unrepairable.get(file) not in self._reported_before]
        if len(new) < len(damaged):
            self.check["known"] += 1
        return new


def _is_passing(error: AtollError) -> bool:
    return error.cause in PASSING_CAUSES if isinstance(error, TargetError) else isinstance(error, Unavailable)


def _bucket_of_settings(folder_name: str) -> str:
    """In the area of bucket settings, each key is the name of a bucket."""
    _, key, _ = key_of(folder_name)
    return key.decode(errors="replace")


def _order_for_folder(folder_name: str, names: Names) -> Order:
    """Return an order for the folder's key. If the folder's name has only the start of a long key, it names the folder."""
    area, key, is_full_key = names.key_of(folder_name)
    return Order(area, key) if is_full_key else Order(area, folder_name.encode(), by_folder=True)
