"""Runs `ClaimTracker` on a peer: tells it what happens, and carries out its actions.
It has a task for rounds, one for claims, and
one for each comparison. Each tries again after a failure."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Self, assert_never

from peer.backup.instance import BackupInstance
from peer.backup.leader import events
from peer.backup.leader.backlog import Backlog, Job
from peer.backup.leader.changes import Change, ChangeResolver
from peer.backup.leader.claims import ClaimPhase, ClaimTracker
from peer.backup.leader.comparison import Comparison, ComparisonPlan, plan_due
from peer.backup.leader.coverage import ALL_BUCKETS, Coverage
from peer.backup.leader.failures import FailureTracker
from peer.backup.leader.interruptions import Interruptions
from peer.backup.leader.listing_check import UnlistedKeys
from peer.backup.leader.register import LeadershipLost, ProgressRegister, begin_term
from peer.backup.leader.rounds import JournalReader, LeaderHost, lacking
from peer.backup.leader.target_monitor import TargetMonitor
from peer.backup.records import Progress
from peer.backup.target import marks
from peer.backup.target.names import ACCOUNTS, BUCKETS, key_of
from peer.backup.worker import GLOBAL_CAUSES, Order, OrderDone, paused_text
from peer.base.backoff import Backoff
from peer.errors import AtollError
from peer.replication.ballot import counter_of
from peer.replication.keys import partition_in

log = logging.getLogger(__name__)

THIN_S: Final = 3600.0
HURRY_S: Final = 5.0
"""Whoever waits for a failing backup ends its pauses, but at most this often."""
UNLISTED_S: Final = 3600.0
"""The longest pause between comparisons that find keys which the target does not list. Each lists everything."""


class Leader:
    """After `take`, `run` leads until it is cancelled or another peer has taken the lead."""

    def __init__(
        self,
        host: LeaderHost,
        target: BackupInstance,
        changes: ChangeResolver,
        stored: Progress,
        told_us: int,
    ) -> None:
        self._host = host
        self._replica, self._env, self._options = host.replica, host.replica.env, host.options
        self._target = target
        self.changes = changes
        self.claims = ClaimTracker(host.options, stored, told_us)
        self.register = ProgressRegister(host, stored, self._hurry)
        self.backlog = Backlog(
            host.replica,
            host.options,
            target.backup.name,
            target.settings_digest,
            self._peers_for,
            self._terms,
            self._synced,
            target.batched,
            self._copied,
        )
        self._coverage = Coverage(host.options)
        self._has_cover = False
        self._round_us = 0
        self.failures = FailureTracker(self._env, self.backlog, stored.failing)
        self._reader = JournalReader(host, target.scope, self.claims, changes, self._dispatch, self._order)
        self._watch = TargetMonitor(host.replica, host.options, target, stored.witnesses, self._dispatch)
        self._interruptions = Interruptions(target, self.claims, host.options.guard_s)
        self.comparisons: dict[Comparison, asyncio.Task[None]] = {}
        """At most one that fills a gap, and one other."""
        self.pruning_refused = ""
        self._thinned_s = self._hurried_s = -math.inf
        self._pauses: list[asyncio.Event] = []
        self._nudged, self._caught_up = asyncio.Event(), asyncio.Event()
        self._caught_up_in = 0
        for folder, names in stored.damaged:
            self.backlog.add(Order(key_of(folder)[0], folder.encode(), True, 0, tuple(names)), None, 0)

    @classmethod
    async def take_lead(cls, host: LeaderHost, target: BackupInstance, told_us: int) -> Self:
        """`told_us`: the last claim that this peer has heard."""
        changes = ChangeResolver(target.catalog)
        await changes.list_buckets()
        stored = await begin_term(host, target)
        log.info("backup %s: this peer leads it", target.backup.name)
        return cls(host, target, changes, stored, told_us)

    async def run(self) -> None:
        claims = self._env.spawn(self._repeat("claim", self._claim, self._nudged), "backup claims")
        rounds = self._env.spawn(self._repeat("round", self._round, None), "backup rounds")
        try:
            await self.register.deposed.wait()
        finally:
            self.backlog.close()
            for one in (claims, rounds, *self.comparisons.values()):
                one.cancel()

    def want_claim(self) -> None:
        """Have the next round claimed at the target, even if nothing changes."""
        self.claims.schedule.request(self.claims.round + 1)
        self._hurry()

    async def _dispatch(self, event: events.Event) -> None:
        """Only the actions that write or store can wait."""
        for action in self.claims.on(event):
            match action:
                case events.FillGap(areas):
                    self._begin(
                        ComparisonPlan(
                            "gap" if self.register.progress.compared_us or areas else "first", areas
                        )
                    )
                case events.CompareIfDue(time_us):
                    plan = plan_due(self._options, self._target.backup, self.register.progress, time_us)
                    if plan is not None and not self.comparisons:
                        self._begin(plan)
                case events.CaughtUp():
                    self._caught_up_in = self.round_number
                    self._caught_up.set()
                case events.ExpectDifferences(areas):
                    for comparison in self.comparisons:
                        comparison.expect_differences(areas)
                    self._caught_up.set()
                case events.WriteClaim(round):
                    await self._write_claim(round)
                case events.StoreClaim(round):
                    await self._store_claim(round)
                case events.StoreWithdrawal():
                    self._has_cover = False
                    with suppress(AtollError):  # `_claim` tries again
                        await self._store_setbacks()
                case _:
                    assert_never(action)

    # --- rounds, and the keys that they order

    async def _round(self) -> None:
        self._nudged.set()
        if self._host.paused():
            self.failures.show("pause", "paused", paused_text(self._replica))
            return
        self.failures.ended("pause")
        self._round_us = self._env.wall_us()
        self._coverage.begin_round(self.round_number + 1, self._round_us, self.claims.claimable(None))
        if ended := await self._reader.read_round():
            if why := lacking(ended):
                self.failures.show("peers", "peers", why)
            else:
                self.failures.ended("peers")
            await self._dispatch(ended)
        self._nudged.set()

    def _order(self, change: Change) -> bool:
        for comparison in self.comparisons:
            comparison.touch(change.order)
        self._coverage.record_change(self.round_number, counter_of(change.ballot))
        return self.backlog.add(
            change.order, partition_in(change.row), self.round_number, {change.row: change.ballot}
        )

    def _peers_for(self, partition: int | None) -> Sequence[str]:
        able = [member for member in self._reader.able if self._replica.may_be_alive(member)]
        if machine := self._target.backup.machine:
            here = self._replica.members_on(machine)
            able = [member for member in able if member in here]
        able = able or [self._replica.me]
        if partition is None:
            return able
        owners = [member for member in self._replica.owners_of(partition).everyone if member in able]
        first = partition % len(able)
        return owners + [member for member in (*able[first:], *able[:first]) if member not in owners]

    def _terms(self) -> tuple[int, int]:
        return self._share(), self.claims.announced_us

    def _share(self) -> int:
        """The limit is divided among the peers that have work."""
        reads = any(one.plan.why == "check" for one in self.comparisons)
        busy = len(self.backlog.busy() | ({self._replica.me} if reads else set()))
        limit = self._target.backup.bytes_per_s
        return limit and max(1, limit // max(1, busy))

    def _copied(self, job: Job, done: OrderDone) -> None:
        area, changed_us = job.order.area, done.changed_us or self._env.wall_us()
        if area != ACCOUNTS:
            bucket = key_of(job.order.folders()[0])[1].decode(errors="replace") if area == BUCKETS else area
            self._coverage.record_copy(bucket, job.round, job.first_change_us, changed_us)
        if done.wrote and area in (ACCOUNTS, BUCKETS):
            self.claims.schedule.catalog_us = max(self.claims.schedule.catalog_us, changed_us)
        if done.wrote and changed_us > self._round_us:
            self.claims.schedule.owe(self.round_number + 1)

    def _synced(self, wrote: bool, witnesses: Sequence[str]) -> None:
        self._watch.note(witnesses)
        if wrote:
            self.failures.wrote()
        if wrote or witnesses:
            self.claims.schedule.copied_round = self.claims.schedule.changed_round = self.round_number
        if not self.backlog:
            self._nudged.set()

    # --- claims

    async def _claim(self) -> None:
        if self._host.paused():
            self._interruptions.has_stopped = True
            return
        failures = self.failures
        failures.note_keys()
        await self._store_setbacks()
        failure = failures.current()
        if failures.lasting or self._target.held:
            self._interruptions.has_stopped = True
        await self._watch.look(failure.cause if failure else "")
        if failures.needs_trial():
            await self._target.require_writable(self._options.guard_s)
            await marks.try_writing(self._target.store)
            failures.wrote()
        if not self._target.held:  # BACKUP-3
            await self._claim_copied()

    async def _claim_copied(self) -> None:
        claims, coverage = self.claims, self._coverage
        if claims.claimable(self.backlog.first_open_round()):
            await self.cover()
        await self._interruptions.mark(self.backlog.first_open_round())
        open_round = self.backlog.first_open_round()
        done = claims.claimable(open_round)
        if (
            done
            and claims.schedule.is_wanted
            and coverage.should_wait_for_later_round(done[-1], self._env.now())
        ):
            return
        coverage.advance(done, self._env.wall_us())
        claims.schedule.covered_us = coverage.cover.covered_us
        await self._dispatch(events.KeysCopied(open_round, self._env.now(), bool(self.failures.lasting)))

    async def _write_claim(self, round: events.Round) -> None:
        cover = self._coverage.cover
        if not await self._watch.write_claim(round.time_us, self.changes.left_out, cover):
            return
        if cover.covered_us < round.time_us:
            self.claims.schedule.owe(round.number + 1)
        self.failures.wrote()
        await self._dispatch(events.ClaimWritten(round, now_s := self._env.now()))
        if now_s - self._thinned_s >= THIN_S:
            await marks.thin_claims(self._target.store, spared=self.witnesses)
            self._thinned_s = now_s

    async def _store_claim(self, round: events.Round) -> None:
        async with self.register.lock:
            if self.claims.phase is ClaimPhase.STORING:
                await self.register.store(
                    complete_us=round.time_us, left_out=tuple(self.changes.left_out), damaged=(), more=self._more(0),
                    **round.journals,
                )  # fmt: skip
                await self._dispatch(events.ClaimStored(round))

    async def _store_setbacks(self) -> None:
        """Store a withdrawal, and the beginning or end of a failure."""
        register = self.register
        async with register.lock:
            more = self._more(self.claims.was_complete_us, self.is_repairing)
            if register.lacks_withdrawal(self.claims):
                await register.store(complete_us=0, cursors=(), damaged=self.claims.damaged, more=more)
            elif bool(register.progress.failing) != bool(self.failures.lasting):
                await register.store(more=more)

    def _more(self, was_complete_us: int, mending: bool = False) -> dict[str, Any] | None:
        witnesses, failing = self._watch.witnesses.names(), self.failures.stored()
        return self.register.progress.more_with(
            was_complete_us, witnesses=witnesses, failing=failing, mending=mending
        )

    # --- comparisons; the public methods are their `LeaderView`

    @property
    def round_number(self) -> int:
        return self.claims.round

    @property
    def is_repairing(self) -> bool:
        return self.claims.mending

    async def cover(self) -> marks.Cover:
        """It is read from the target at first, and after a withdrawal."""
        if not self._has_cover:
            self._coverage.cover = await marks.read_cover(self._target.store, self._env.wall_us())
            self._has_cover = True
        return self._coverage.cover

    def witnesses(self) -> list[str]:
        return self._watch.witnesses.names() + self.register.progress.witnesses

    async def withdraw(self, folder: str = "", damaged: Sequence[str] = ()) -> None:
        await self._dispatch(events.FileLost(folder, damaged))

    async def remember(self, more: Mapping[str, list[int]], **fields: Any) -> None:
        async with self.register.lock:
            stored = self.register.progress
            await self.register.store(more=stored.more_with(stored.was_complete_us, **more), **fields)

    async def next_round(self) -> None:
        number = self.round_number
        while self.claims.gap != events.EVERYTHING and self._caught_up_in <= number:
            self._caught_up.clear()
            await self._caught_up.wait()

    async def may_read(self) -> None:
        while self._host.paused():
            await self._env.sleep(self._options.round_s)
        self._target.bytes_per_s = self._share()

    def _begin(self, plan: ComparisonPlan) -> None:
        areas = ", ".join(sorted(plan.areas)) or "everything"
        log.info("backup %s: comparing %s with its target (%s)", self._target.backup.name, areas, plan.why)
        more = self.register.progress.more
        comparison = Comparison(self._replica, self._options, self._target, self, plan, more)
        self.comparisons[comparison] = self._env.spawn(
            self._compare(comparison, self.round_number), "backup comparison"
        )

    async def _compare(self, comparison: Comparison, began_in: int) -> None:
        """Run a comparison to its end; after a failure, from its start."""
        what, pause_s = comparison.plan.why, 0.0
        while True:
            try:
                await self._target.require_writable(0)
                if not pause_s or self.failures.of[what].cause in (*GLOBAL_CAUSES, "peers"):
                    self.failures.ended(what)
                if self.claims.was_complete_us:  # an older disk may have come back
                    await self._watch.has_witnesses()
                await comparison.run()
                if comparison.plan.fills_gap:
                    if comparison.plan.areas != {ACCOUNTS}:  # COVER-1
                        self._coverage.record_copy(ALL_BUCKETS, began_in, 0, self._env.wall_us())
                    # The claim is to lie after the deletions without a tombstone, which bear the present time.
                    await self.next_round()
                await comparison.abort_uploads(alone=lambda: len(self.comparisons) == 1)
                await self.remember(comparison.to_remember(), **comparison.stored())
                break
            except LeadershipLost:
                return
            except Exception as error:  # noqa: BLE001 - WORK-2
                self.failures.failed(what, error)
                most_s = UNLISTED_S if isinstance(error, UnlistedKeys) else self._options.max_retry_s
            pause_s = await self._pause(pause_s, most_s)
        self.failures.ended(what)
        if not comparison.plan.areas:
            self.pruning_refused = comparison.pruning_refused
        comparison.close()
        del self.comparisons[comparison]
        if comparison.plan.fills_gap:
            await self._dispatch(events.GapFilled())
        self._nudged.set()

    # --- trying again

    async def _repeat(
        self, what: str, act: Callable[[], Awaitable[None]], nudged: asyncio.Event | None
    ) -> None:
        """Act whenever `nudged`, or else once a round, until another peer leads."""
        pause_s, most_s = 0.0, self._options.max_retry_s if nudged else self._options.round_s
        while True:
            try:
                await act()
            except LeadershipLost:
                return
            except Exception as error:  # noqa: BLE001 - WORK-2
                self.failures.failed(what, error)
                log.debug("backup %s: %s", self._target.backup.name, error)
                pause_s = await self._pause(pause_s, most_s)
                continue
            self.failures.ended(what)
            pause_s = 0.0
            if nudged is None:
                await self._env.sleep(self._env.until_tick_s(self._options.round_s))
            else:
                await nudged.wait()
                nudged.clear()

    async def _pause(self, last_s: float, most_s: float) -> float:
        """Wait longer than the last time, unless `_hurry` ends it. Return the length of this pause."""
        pause_s, ended = Backoff(self._options.retry_s, most_s).after(last_s), asyncio.Event()
        timer = self._env.call_later(pause_s, ended.set)
        self._pauses.append(ended)
        try:
            await ended.wait()
        finally:
            timer.cancel()
            self._pauses.remove(ended)
        return pause_s

    def _hurry(self) -> None:
        """Try a failed target again now. A disk may just have been plugged in."""
        if self._env.now() - self._hurried_s >= HURRY_S:
            self._hurried_s = self._env.now()
            self.backlog.retry_now()
            for ended in self._pauses:
                ended.set()
