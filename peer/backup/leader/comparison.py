"""Compares the cluster with the target. It fills gaps, prunes, renews the inventory, and is the first half of a check.

Each side is listed once, and each version adds a digest to one of a fixed number of sums, chosen by its key's folder. So
memory is flat, and the two listings need no common order. Only an area whose sums differ is listed again, and only keys
of the differing sums are looked at.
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

MASK: Final = (1 << 64) - 1
OPEN_MOST: Final = 5000
"""The most jobs of a comparison that wait at a time."""
REMEMBERED_MOST: Final = 50_000
"""Folders of differing sums beyond this number are synced without a closer look."""
BATCH: Final = 200
AT_ONCE: Final = 4
SLICE_S: Final = 0.02
"""A listing lets others run after this long."""
TOUCHED: Final = 1 << 20
FINDINGS_MOST: Final = 20
REPORTED, PRUNE_TIMES = "reported", "ran_us"
"""In `Progress.more`: hashes of the names of damaged files that checks have reported and cannot copy again, and times
at which the pruning of a folder began."""
MAX_REPORTED: Final = 1000
MAX_RAN: Final = 16
"""These times are an eighth of the keep apart, so they span it twice."""


class ComparisonPlan(NamedTuple):
    why: str
    areas: frozenset[str] = frozenset()
    """Empty: all."""
    asked_us: int = 0
    reads_all: bool = False

    @property
    def fills_gap(self) -> bool:
        """Whether it is to fill a gap. Then a difference is expected, and no loss."""
        return self.why in ("first", "gap")


def plan_due(options: Options, backup: Backup, stored: Progress, now_us: int) -> ComparisonPlan | None:
    """The check or the daily comparison that should begin now."""
    checked = cast(CheckReport | None, stored.checked)
    answered_us = checked["asked_us"] if checked else 0
    if stored.asked_us > answered_us:
        return ComparisonPlan("check", asked_us=stored.asked_us, reads_all=stored.asked_all)
    checked_us = checked["ended_us"] if checked else backup.created_us
    if abs(now_us - checked_us) >= options.check_s * SECOND_US:
        return ComparisonPlan("check", asked_us=answered_us)
    if abs(now_us - stored.compared_us) >= options.compare_s * SECOND_US:
        return ComparisonPlan("daily", asked_us=answered_us)
    return None


class LeaderView(Protocol):
    """What a comparison needs of the leader."""

    backlog: Backlog

    @property
    def round_number(self) -> int:
        """That of the present round."""

    @property
    def is_repairing(self) -> bool:
        """As in `Progress`."""

    async def next_round(self) -> None:
        """Wait until the journals have told all that has happened so far, or have a gap."""

    async def may_read(self) -> None:
        """Wait while the worker is paused."""

    async def cover(self) -> Cover: ...

    def witnesses(self) -> list[str]:
        """Files that this leader or the next one will look for."""

    async def withdraw(self, folder: str = "", damaged: Sequence[str] = ()) -> None: ...

    async def remember(self, more: Mapping[str, list[int]]) -> None:
        """Store these fields of `Progress.more`."""


class _Key(NamedTuple):
    key: bytes
    folder: str
    summand: int
    size: int
    versions: int


def display_name(order: Order) -> str:
    """A key for people."""
    key = key_of(order.key.decode().partition("\n")[0])[1] if order.by_folder else order.key
    return f"{order.area}/{key.decode(errors='backslashreplace')}"


class Comparison:
    """One that fills a gap keeps the round in which it began from being claimed, until `close`. So does any other from
    its first finding on."""

    def __init__(
        self, replica: Replica, options: Options, target: BackupInstance, lead: LeaderView, plan: ComparisonPlan,
        remembered: Mapping[str, Any] | None = None,
    ) -> None:  # fmt: skip
        """`remembered`: `Progress.more`."""
        self._replica, self._env = replica, replica.env
        self._options = options
        self._target = target
        self._lead = lead
        self.plan = plan
        now_us = self._env.wall_us()
        self.report = ComparisonReport(
            why=plan.why, began_us=now_us, keys=0, bytes=0, listed=False, done_keys=0, done_bytes=0
        )
        self.check = CheckReport(
            all=plan.reads_all, asked_us=plan.asked_us, began_us=now_us, ended_us=0, keys=0, read_keys=0, read_bytes=0,
            found=0, mended=0, uncopied=0, unread=0, known=0, findings=[],
        )  # fmt: skip
        self.pruning_refused = ""
        self._missed: set[str] | None = None if plan.fills_gap else set()
        """The areas that the journals have missed changes of since it began; None for all."""
        self._held: int | None = None
        self._touched = bytearray(0 if plan.fills_gap else TOUCHED)
        self._open = 0
        self._ended = asyncio.Event()
        self._sliced_s = self._began_s = self._env.now()
        self._buckets: dict[str, Bucket] = {}
        self._sample: list[str] = []
        self._folders = 0
        self._unrecorded: list[str] = []
        """Folders with a content that has no record (COPIER-5). The sums do not show them."""
        self._stock = InventoryWriter(self._env, options, target, self._give_way, self._note_loss)
        self._lost: set[str] = set()
        self._reported: set[int] = set((remembered or {}).get(REPORTED, ()))
        self._unmendable: set[int] = set()
        """The damaged files of earlier states that this comparison has met, as in REPORTED."""
        self._ran_us: list[int] = list((remembered or {}).get(PRUNE_TIMES, ()))
        self._compared = False
        self._copied = ListingCheck(target, now_us)
        if plan.fills_gap:
            self._hold()
        else:
            for order in lead.backlog.orders():
                self.touch(order)

    def touch(self, order: Order) -> None:
        """Note that a key has changed, so that a difference is no loss."""
        if self._touched:
            for folder in order.folders():
                self._touched[crc32(folder.encode()) % TOUCHED] = 1

    def expect_differences(self, areas: frozenset[str]) -> None:
        """The journals have missed changes in these areas; empty: in all."""
        self._missed = {*self._missed, *areas} if areas and self._missed is not None else None

    def close(self) -> None:
        if self._held is not None:
            self._lead.backlog.release(self._held)
            self._held = None

    def _hold(self) -> None:
        if self._held is None:
            self._held = self._lead.round_number
            self._lead.backlog.hold(self._held)

    def stored(self) -> dict[str, Any]:
        """What `Progress` keeps of a comparison that has ended."""
        now_us = self._env.wall_us()
        fields: dict[str, Any] = {} if self.plan.areas else {"compared_us": now_us}
        if self.plan.why == "check" or self.check["found"]:
            fields["checked"] = {**self.check, "ended_us": now_us}
        return fields

    def to_remember(self) -> dict[str, list[int]]:
        """What `Progress.more` keeps of a check that has ended. One of everything forgets the damage that is gone."""
        unseen = set() if self.plan.reads_all else self._reported - self._unmendable
        reported = [*sorted(self._unmendable), *sorted(unseen)][:MAX_REPORTED]
        return {REPORTED: reported} if self.plan.why == "check" else {}

    async def run(self) -> None:
        """Return when all that differed is copied, or keeps failing. After an error it may be called again."""
        if not self._compared:
            await self._compare()
            self._compared = True
        if not self.plan.areas:
            await self._stock.write()

    async def abort_uploads(self, alone: Callable[[], bool]) -> None:
        """Those of killed peers. A store that cannot list them, or a key that may not, is no failure. `alone()`: no other
        comparison runs, which could be writing an inventory."""

        @cache
        def busy() -> set[str]:
            return {folder for order in self._lead.backlog.orders() for folder in order.folders()}

        def is_dead(name: str) -> bool:
            if isinstance(file := parse_name(name), Content):
                return file.folder not in busy()
            return name.startswith(ROOT) and alone()

        name = self._target.backup.name
        await self._target.require_writable(self._options.guard_s)
        try:
            if aborted := await self._target.store.abort_uploads(is_dead):
                log.info("backup %s: aborted %d unfinished uploads at its target", name, aborted)
        except TargetError as error:
            log.info("backup %s: unfinished uploads may stay at its target: %s", name, error)

    async def _compare(self) -> None:
        target, report, self._began_s = self._target, self.report, self._env.now()
        report.update({"keys": 0, "bytes": 0, "listed": False, "done_keys": 0, "done_bytes": 0})
        self.check.update({"read_keys": 0, "read_bytes": 0, "uncopied": 0, "unread": 0, "known": 0})
        self._sample, self._folders, self._unrecorded = [], 0, []
        self._copied = ListingCheck(target, self._env.wall_us())
        marks = await target.read_marks()
        pruning = await self._begin_pruning(marks)
        sums = array("Q", bytes(8 * self._options.groups))
        differing = [area for area in await self._areas() if await self._differs(area, sums, pruning)]
        report["listed"], self.check["keys"] = True, report["keys"]
        await self._keep_reserve(pruning)
        await self._read_sample()
        for area in differing:
            await self._mend(area, sums)
        for name in self._unrecorded:  # last, or a lost record would be mended before it is noticed
            await self._add(_order_of(key_of(name)[0], [name]), None, found=False)
        if pruning is not None:
            await thin_claims(target.store, marks.pruned_us, self._lead.witnesses)
            await prune_interruptions(target.store, marks.pruned_us)
            if pruning.refused:
                self.pruning_refused = f"the target refused to delete {pruning.refused:,} old files"
        await self._settle(0)
        if unlisted := await self._copied.find_unlisted(self._at_target):
            await self._withdraw()
            raise UnlistedKeys(display_name(unlisted[0]), len(unlisted) - 1)

    async def _begin_pruning(self, marks: Marks) -> Pruning | None:
        target, cautious_us = self._target, self._env.clocks.cautious_us()
        if not cautious_us or target.held or self.plan.areas or self.plan.why == "first":
            return None
        store, keep_s, is_folder = target.store, target.backup.keep_s, bool(target.backup.machine)
        pruning = await marks.begin_pruning(
            store, cautious_us, keep_s, shares_clock=is_folder, ran_us=self._ran_us
        )
        if is_folder and all(abs(cautious_us - at) >= keep_s * SECOND_US // 8 for at in self._ran_us[-1:]):
            self._ran_us = [*self._ran_us, cautious_us][-MAX_RAN:]
            await self._lead.remember({PRUNE_TIMES: self._ran_us})
        pruning.spared = self._lead.witnesses
        pruning.room_makers = (
            partial(delete_all, store, [RESERVE]),
            partial(thin_claims, store, marks.pruned_us, self._lead.witnesses),
            self._stock.drop_previous,
        )
        await self._spare_uncovered(pruning)
        await self._stock.renew_before_pruning(pruning.horizon)
        return pruning

    async def _keep_reserve(self, pruning: Pruning | None) -> None:
        """Copies that wait for room go first, unless the target has shown that it needs the reserve."""
        is_needed = pruning is not None and pruning.has_made_room
        if not (self._target.held or self.plan.areas) and (is_needed or not self._lack_of_room()):
            await self._target.require_writable(self._options.guard_s)
            await ensure_reserve(self._target.store)

    def _lack_of_room(self) -> Failure | None:
        failing = self._lead.backlog.oldest_failure()
        return failing[1] if failing and failing[1].cause == "full" else None

    async def _spare_uncovered(self, pruning: Pruning) -> None:
        """BACKUP-7."""
        covered_us = (await self._lead.cover()).covered_us
        if covered_us < pruning.horizon.named_us:
            pruning.horizon = pruning.horizon._replace(named_us=covered_us)
            if order := self._lead.backlog.oldest_order():
                self.pruning_refused = (
                    f"deleted files may only have been renamed, and {display_name(order)} is not copied yet"
                )

    async def _areas(self) -> list[str]:
        """The catalog, the buckets that are covered, and those at the target that are wanted and gone."""
        target = self._target
        if self.plan.areas:
            return sorted(self.plan.areas)
        there = [folder[:-1] for folder in await target.store.folders("") if not folder.startswith(".")]
        self._buckets = {bucket.name: bucket async for bucket in target.catalog.buckets()}
        names = sorted(name for name in {*there, *self._buckets} if self._covers(name))
        return [*target.catalog.areas, *names]

    def _covers(self, name: str) -> bool:
        bucket = self._buckets.get(name)
        if bucket is not None:
            return self._target.catalog.covers(bucket)
        try:
            check_bucket_name(name)
        except Invalid:
            return False  # somebody else's folder
        return self._target.catalog.wants(name)

    # --- the listings

    async def _keys(self, area: str) -> AsyncIterator[_Key]:
        last: _Key | None = None
        async for key, item in self._target.area(area).scan():
            summand = self._target.copier.summand(area, key, item)
            if last is not None and last.key == key:
                last = _Key(
                    key, last.folder, last.summand + summand, last.size + (item.size or 0), last.versions + 1
                )
            else:
                if last is not None:
                    yield last
                last = _Key(key, folder_of(area, key), summand, item.size or 0, 1)
            await self._give_way()
        if last is not None:
            yield last

    async def _at_target(self, area: str) -> AsyncIterator[Listing]:
        async for folder in self._target.copier.lister.listings_in(self._target.store.list(f"{area}/")):
            if area != BUCKETS or self._covers(key_of(folder.name)[1].decode(errors="replace")):
                yield folder
            await self._give_way()

    async def _give_way(self) -> None:
        """WORK-1 and WORK-4. Time that was spent waiting does not count as work."""
        if self._env.now() - self._sliced_s >= SLICE_S:
            await self._env.sleep(0)
            await self._replica.throttle.give_way(SLICE_S)
            await self._lead.may_read()
            self._sliced_s = self._env.now()

    def _group(self, folder: str) -> int:
        return crc32(folder.encode()) % self._options.groups

    async def _differs(self, area: str, sums: array[int], pruning: Pruning | None) -> bool:
        """Add an area's keys to the sums, and subtract its folders, which are pruned and read back on the way."""
        total = keys = size = files = 0
        batch: list[Listing] = []
        async for folder in self._at_target(area):
            summand, group = await folder.total(Folder.summand), self._group(folder.name)
            sums[group] = (sums[group] - summand) & MASK
            total -= summand
            if not (reads := await self._must_read(folder)):
                await self._draw(folder)
            if reads or (pruning is not None and await _may_prune(folder, pruning)):
                batch.append(folder)
                files += folder.files
            else:
                await self._note_unrecorded(folder)
            if len(batch) >= BATCH or files > MAX_FILES:
                await self._tend(batch, pruning)
                files = 0
        await self._tend(batch, pruning)
        async for one in self._keys(area):
            group = self._group(one.folder)
            sums[group] = (sums[group] + one.summand) & MASK
            total, keys, size = total + one.summand, keys + 1, size + one.size
            self.report["keys"] += 1
            self.report["bytes"] += one.size
        if not total:
            self._count(keys, size)
        return bool(total)

    def _count(self, keys: int, size: int) -> None:
        self.report["done_keys"] = min(self.report["keys"], self.report["done_keys"] + keys)
        self.report["done_bytes"] = min(self.report["bytes"], self.report["done_bytes"] + size)

    async def _tend(self, batch: list[Listing], pruning: Pruning | None) -> None:
        async def tend(folder: Listing) -> None:
            if await self._must_read(folder):
                await self._read_back(folder)
            if pruning is not None and not self._target.held and await _may_prune(folder, pruning):
                await self._target.require_writable(self._options.guard_s)
                if await self._target.copier.prune(folder, pruning) and await folder.has_unused():
                    folder = await self._target.copier.lister.read(
                        folder.name
                    )  # it has outlasted its removal
                    await self._target.copier.prune(folder, pruning)
            await self._note_unrecorded(folder)

        await self._replica.throttle.each(batch, tend, AT_ONCE)
        batch.clear()

    async def _note_unrecorded(self, folder: Listing) -> None:
        if len(self._unrecorded) < OPEN_MOST and not self._target.held and await folder.unrecorded():
            self._unrecorded.append(folder.name)

    async def _mend(self, area: str, sums: array[int]) -> None:
        """List both sides again, and order the keys that differ."""
        there: dict[str, int] = {}
        batch: list[tuple[Order, int | None]] = []
        """With the key's size; None if the cluster may lack it."""
        async for folder in self._at_target(area):
            if sums[self._group(folder.name)] and (summand := await folder.total(Folder.summand)):
                if len(there) < REMEMBERED_MOST:
                    there[folder.name] = summand
                else:
                    batch.append((_order_of(area, [folder.name]), None))
                    await self._order(batch, BATCH, sure=False)
        await self._order(batch, 0, sure=False)
        sure = len(there) < REMEMBERED_MOST
        async for one in self._keys(area):
            if not sums[self._group(one.folder)] or there.pop(one.folder, 0) == one.summand:
                self._count(1, one.size)
                continue
            batch.append(
                (Order(area, one.key, False, lane_of(self._options, one.size, one.versions)), one.size)
            )
            await self._order(batch, BATCH, sure=sure)
        shortened = [name for name in there if not key_of(name)[2]]
        for name in there:
            if key_of(name)[2]:
                batch.append((_order_of(area, [name]), None))
                await self._order(batch, BATCH, sure=sure)
        for at in range(0, len(shortened), BATCH):  # they share the scan that looks for their keys
            batch.append((_order_of(area, shortened[at : at + BATCH]), None))
        await self._order(batch, 0, sure=sure)

    # --- jobs

    async def _order(self, batch: list[tuple[Order, int | None]], least: int, *, sure: bool) -> None:
        """Empty a batch of at least `least` into the backlog. `sure`: its keys are known to differ; otherwise one counts as
        lost only if its job writes something."""
        if not batch or len(batch) < least:
            return
        if self._missed is not None:
            await self._lead.next_round()
        for order, size in batch:
            lost = self._is_unchanged(order)
            if lost and sure:
                self._note(f"{display_name(order)}: the target has lost a file of it")
                await self._withdraw()
            await self._add(order, size, found=lost and sure, doubted=lost and not sure)
        batch.clear()

    def _is_unchanged(self, order: Order) -> bool:
        if self._missed is None or order.area in self._missed or self._target.held:
            return False
        return not any(self._touched[crc32(folder.encode()) % TOUCHED] for folder in order.folders())

    async def _add(self, order: Order, size: int | None, *, found: bool, doubted: bool = False) -> None:
        await self._settle(min(OPEN_MOST, self._options.backlog // 2))
        bucket, partition = self._buckets.get(order.area), None
        if bucket is not None and not order.by_folder:
            space = Space(OBJECT, bucket.id, bucket.shards, self._replica.epoch.partition_power)
            partition = partition_in(space.row_key(order.key))
        self._open += 1
        watcher = partial(self._job_ended, order, size, found, doubted)
        if doubted or self._lead.is_repairing:
            order = order._replace(distrusted=(*order.distrusted, MAY_BE_LOST))
        self._lead.backlog.add(order, partition, self._held or self._lead.round_number, None, watcher)

    def _job_ended(
        self, order: Order, size: int | None, found: bool, doubted: bool, wrote: bool | None
    ) -> None:
        self._open -= 1
        self._ended.set()
        if doubted and wrote and self._is_unchanged(order):
            self._note(f"{display_name(order)}: the target has lost a file of it")
            found = True
        if wrote is None:
            self.check["uncopied"] += 1
        else:
            self.check["mended"] += found
            self._count(size is not None, size or 0)
            if size is not None:
                self._copied.add(order)

    async def _settle(self, most: int) -> None:
        while self._open > most:
            self._restart_if_full()
            self._ended.clear()
            timer = self._env.call_later(self._options.max_retry_s, self._ended.set)
            try:
                await self._ended.wait()
            finally:
                timer.cancel()

    def _restart_if_full(self) -> None:
        """Raise once pruning is due again: the jobs may be waiting for just that, and no other comparison can begin."""
        if self._env.now() - self._began_s < min(self._options.compare_s, self._target.backup.keep_s):
            return
        if failure := self._lack_of_room():
            self.plan = (
                ComparisonPlan("gap") if self.plan.fills_gap else self.plan
            )  # of all areas, so that it prunes
            raise TargetError(failure.message, "full")

    def _note(self, finding: str) -> None:
        self.check["found"] += 1
        if len(self.check["findings"]) < FINDINGS_MOST:
            self.check["findings"].append(finding)
            log.warning("backup %s: %r", self._target.backup.name, finding)

    def _note_loss(self, folder: str, what: str) -> None:
        """Once for a key, though it may have lost many files, and the inventory may be taken again."""
        if folder not in self._lost:
            if len(self._lost) < REMEMBERED_MOST:
                self._lost.add(folder)
            self._note(f"{display_name(_order_of(key_of(folder)[0], [folder]))}: {what}" if folder else what)

    async def _withdraw(self, folder: str = "", damaged: Sequence[str] = ()) -> None:
        self._hold()
        await self._lead.withdraw(folder, damaged)

    # --- reading back

    async def _must_read(self, folder: Listing) -> bool:
        """The sums cover only the latest states, and the sample may miss what a listing shows of earlier ones."""
        return self.plan.reads_all or (
            self.plan.why == "check" and await folder.total(lacks_an_earlier_state) > 0
        )

    async def _draw(self, folder: Listing) -> None:
        """Keep an even sample of the folders that are not too large for it."""
        if self.plan.why != "check":
            return
        if await folder.size() > self._options.sample_bytes:
            return
        self._folders += 1
        if len(self._sample) < self._options.sample:
            self._sample.append(folder.name)
        elif (at := int(self._env.rng.random() * self._folders)) < len(self._sample):
            self._sample[at] = folder.name

    async def _read_sample(self) -> None:
        async def read(name: str) -> None:
            if self.check["read_bytes"] < self._options.sample_bytes:
                await self._read_back(await self._target.copier.lister.read(name))

        await self._replica.throttle.each(self._sample, read, AT_ONCE)

    async def _read_back(self, folder: Listing) -> None:
        await self._lead.may_read()
        try:
            verified = await self._target.copier.verify(folder)
        except TargetError as error:
            if error.cause != "archived":
                raise
            self.check["unread"] += 1
            return
        self.check["read_keys"] += 1
        self.check["read_bytes"] += verified.size
        if not (damaged := self._unreported(verified.damaged)):
            return
        current = tuple(one.name for one in damaged if one.current)
        order = Order(key_of(folder.name)[0], folder.name.encode(), True, 0, current)
        damage = next((one for one in damaged if one.current), damaged[0])
        lost = "" if len(current) == len(damaged) else "; an earlier state of it cannot be restored"
        self.touch(order)  # so it is not reported once more
        self._note(f"{display_name(order)}: {damage.why}{lost}")
        if current:
            await self._withdraw(folder.name, current)
            await self._add(order, None, found=not lost)

    def _unreported(self, damaged: list[Damage]) -> list[Damage]:
        """No copy mends an earlier state, so its damage is reported once, and then only counted."""
        earlier = {one: crc32(one.name.encode()) for one in damaged if not one.current}
        self._unmendable.update(list(earlier.values())[: MAX_REPORTED - len(self._unmendable)])
        new = [one for one in damaged if earlier.get(one) not in self._reported]
        self.check["known"] += len(new) < len(damaged)
        return new


async def _may_prune(folder: Listing, pruning: Pruning) -> bool:
    return pruning.can_continue and bool(
        await folder.total(lambda window: len(window.prunable(pruning.horizon)))
        or await folder.orphans(pruning.horizon)
    )


def _order_of(area: str, folders: list[str]) -> Order:
    _, key, whole = key_of(folders[0])
    return Order(area, key) if whole else Order(area, "\n".join(folders).encode(), True)
