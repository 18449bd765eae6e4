"""Runs the leader of one backup: feeds events to the `ClaimTracker` state machine, and performs the actions that it returns.

A **claim** is the statement that the backup is complete up to a time. The leader **writes** it to the target, where the
backup is kept, then **stores** it in the cluster's `Progress` record, for the next leader. It **withdraws** the claim if
the target disappears or loses files. There are three kinds of tasks, and each retries after any failure (WORK-2):

- The round task reads the peers' journals of changes every few seconds, and puts the changed keys into the backlog. Each
  such pass is a **round**, which is finished when its keys and those of all earlier rounds are copied.
- The claim task claims the time of the latest finished round. `claims.schedule` limits how often that is written.
- A comparison task compares cluster and target in full: daily, for a check, or to fill a **gap**, where the journals have
  missed changes. It works by area: a bucket, the bucket settings (BUCKETS), or the accounts (ACCOUNTS).

Each claim is written with a **cover**, the time up to which restores and pruning may trust deletions. That can be earlier
than the claim: a rename is a deletion plus an addition, and the deletion may be copied first. `Coverage` computes it.

**Witnesses** are a sample of recently written files. If the target lacks one of them, it has been rolled back.
"""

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
from peer.backup.leader.changes import ChangeResolver, KeyChange
from peer.backup.leader.claims import ClaimPhase, ClaimTracker
from peer.backup.leader.comparison import Comparison, ComparisonPlan, plan_due
from peer.backup.leader.coverage import ALL_BUCKETS, Coverage
from peer.backup.leader.failures import FailureTracker
from peer.backup.leader.interruptions import InterruptionRecorder
from peer.backup.leader.listing_check import UnlistedKeys
from peer.backup.leader.register import LeadershipLost, ProgressRegister, begin_term
from peer.backup.leader.rounds import JournalReader, LeaderHost, describe_missing_peers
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

CLAIM_CLEANUP_INTERVAL_S: Final = 3600.0
MIN_FORCED_RETRY_INTERVAL_S: Final = 5.0
MAX_UNLISTED_BACKOFF_S: Final = 3600.0
"""Applies when the target does not list files that it has accepted. It is long because each retry lists everything."""
_OUTAGE_CAUSES: Final = GLOBAL_CAUSES | {"peers"}
"""Causes of failure that concern the whole target or the cluster, rather than particular keys."""


class Leader:
    """Create one with `take_lead`. Then `run` leads until it is cancelled, or another peer takes over."""

    def __init__(
        self,
        host: LeaderHost,
        target: BackupInstance,
        changes: ChangeResolver,
        stored: Progress,
        reported_us: int,
    ) -> None:
        self._host = host
        self._replica, self._env, self._options = host.replica, host.replica.env, host.options
        self._target = target
        self.changes = changes
        self.claims = ClaimTracker(host.options, stored, reported_us)
        self.register = ProgressRegister(host, stored, self._retry_now)
        self.backlog = Backlog(
            host.replica,
            host.options,
            target.backup.name,
            target.settings_digest,
            peers_for=self._peers_for,
            limit_and_claim=lambda: (self._bandwidth_per_peer(), self.claims.announced_us),
            on_done=self._on_job_done,
            batch_size=target.batched,
            on_copied=self._on_copied,
        )
        self._coverage = Coverage(host.options)
        self._has_loaded_cover = False
        self._round_began_us = 0
        self.failures = FailureTracker(self._env, self.backlog, stored.failing)
        self._reader = JournalReader(
            host, target.scope, self.claims, changes, self._dispatch, self._enqueue_change
        )
        self._monitor = TargetMonitor(host.replica, host.options, target, stored.witnesses, self._dispatch)
        self._interruptions = InterruptionRecorder(target, self.claims, host.options.guard_s)
        self.comparisons: dict[Comparison, asyncio.Task[None]] = {}
        """Holds at most one that fills a gap, and one other."""
        self.pruning_refused = ""
        """Explains to the user why the last comparison of all areas did not prune some old files."""
        self._claims_cleaned_s = self._forced_retry_s = -math.inf
        self._backoffs: list[asyncio.Event] = []
        self._wake_claim_task, self._wake_journal_waiters = asyncio.Event(), asyncio.Event()
        self._caught_up_round = 0
        """The last round after which no change was left unread in the journals."""
        for folder, names in stored.damaged:  # the previous leader may not have repaired these files
            area, _, _ = key_of(folder)
            order = Order(area, folder.encode(), by_folder=True, distrusted=tuple(names))
            self.backlog.add(order, partition=None, round=0)

    @classmethod
    async def take_lead(cls, host: LeaderHost, target: BackupInstance, reported_us: int) -> Self:
        """`reported_us` is the last claim that this peer has received from the previous leader."""
        changes = ChangeResolver(target.catalog)
        await changes.list_buckets()
        stored = await begin_term(host, target)
        log.info("backup %s: this peer leads it", target.backup.name)
        return cls(host, target, changes, stored, reported_us)

    async def run(self) -> None:
        claim_task = self._env.spawn(
            self._repeat("claim", self._claim_step, self._wake_claim_task), "backup claims"
        )
        round_task = self._env.spawn(self._repeat("round", self._run_round, wake=None), "backup rounds")
        try:
            await self.register.leadership_lost.wait()
        finally:
            self.backlog.close()
            for task in (claim_task, round_task, *self.comparisons.values()):
                task.cancel()

    def want_claim(self) -> None:
        """Have a claim for the next round written to the target, even if nothing changes."""
        self.claims.schedule.request(self.claims.round + 1)
        self._retry_now()

    async def _dispatch(self, event: events.Event) -> None:
        """Pass an event to the state machine, and perform its actions. Only those that write or store can suspend."""
        for action in self.claims.on(event):
            match action:
                case events.FillGap(areas):
                    is_first = areas == events.EVERYTHING and not self.register.progress.compared_us
                    self._start_comparison(ComparisonPlan("first" if is_first else "gap", areas))
                case events.CompareIfDue(time_us):
                    plan = plan_due(self._options, self._target.backup, self.register.progress, time_us)
                    if plan is not None and not self.comparisons:
                        self._start_comparison(plan)
                case events.CaughtUp():
                    self._caught_up_round = self.round_number
                    self._wake_journal_waiters.set()
                case events.ExpectDifferences(areas):
                    for comparison in self.comparisons:
                        comparison.expect_differences(areas)
                    self._wake_journal_waiters.set()  # they stop waiting if the gap now includes everything
                case events.WriteClaim(round):
                    await self._write_claim(round)
                case events.StoreClaim(round):
                    await self._store_claim(round)
                case events.StoreWithdrawal():
                    self._has_loaded_cover = False  # the target may have another one now
                    with suppress(AtollError):  # `_claim_step` retries
                        await self._store_withdrawal_or_failure()
                case _:
                    assert_never(action)

    # --- the round task, and the callbacks of the backlog

    async def _run_round(self) -> None:
        self._wake_claim_task.set()
        if self._host.is_paused():
            self.failures.record("pause", "paused", paused_text(self._replica))
            return
        self.failures.clear("pause")
        self._round_began_us = self._env.wall_us()
        unclaimed_rounds = self.claims.unclaimed_rounds()
        self._coverage.begin_round(self.round_number + 1, self._round_began_us, unclaimed_rounds)
        if ended := await self._reader.read_round():
            if message := describe_missing_peers(ended):
                self.failures.record("peers", "peers", message)
            else:
                self.failures.clear("peers")
            await self._dispatch(ended)
        self._wake_claim_task.set()

    def _enqueue_change(self, change: KeyChange) -> bool:
        for comparison in self.comparisons:
            comparison.mark_changed(change.order)
        changed_us = counter_of(change.ballot)  # a consensus ballot's counter is a timestamp
        self._coverage.record_change(self.round_number, changed_us)
        return self.backlog.add(
            change.order, partition_in(change.row), self.round_number, {change.row: change.ballot}
        )

    def _peers_for(self, partition: int | None) -> Sequence[str]:
        """Return the peers that can copy keys. The partition's owners come first, because they store its rows."""
        capable = [member for member in self._reader.responsive_members if self._replica.may_be_alive(member)]
        if machine := self._target.backup.machine:  # the target is a folder on that machine
            on_machine = self._replica.members_on(machine)
            capable = [member for member in capable if member in on_machine]
        capable = capable or [self._replica.me]
        if partition is None:
            return capable
        owners = [member for member in self._replica.owners_of(partition).everyone if member in capable]
        start = partition % len(capable)
        return owners + [member for member in (*capable[start:], *capable[:start]) if member not in owners]

    def _bandwidth_per_peer(self) -> int:
        """Divide the backup's limit among the peers that have work. 0 means no limit."""
        busy_peers = self.backlog.busy_members()
        if any(comparison.plan.why == "check" for comparison in self.comparisons):
            busy_peers.add(self._replica.me)  # a check reads files back on this peer
        limit = self._target.backup.bytes_per_s
        return max(1, limit // max(1, len(busy_peers))) if limit else 0

    def _on_copied(self, job: Job, done: OrderDone) -> None:
        """Report to the coverage and the schedule from when the copied state of a key dates."""
        area, changed_us = job.order.area, done.changed_us or self._env.wall_us()
        if area != ACCOUNTS:  # the cover concerns only buckets
            self._coverage.record_copy(_bucket_of(job.order), job.round, job.first_change_us, changed_us)
        if done.wrote and area in (ACCOUNTS, BUCKETS):
            self.claims.schedule.record_catalog_change(changed_us)
        if done.wrote and changed_us > self._round_began_us:
            # The copied state is newer than the current round, so a later round's claim must be written too.
            self.claims.schedule.require_eventually(self.round_number + 1)

    def _on_job_done(self, wrote: bool, witnesses: Sequence[str]) -> None:
        self._monitor.add_witnesses(witnesses)
        if wrote:
            self.failures.on_write_succeeded()
        if wrote or witnesses:
            self.claims.schedule.record_copy(self.round_number)
        if not self.backlog:
            self._wake_claim_task.set()

    # --- the claim task

    async def _claim_step(self) -> None:
        """Update the failure state, check the target, and claim the finished rounds."""
        if self._host.is_paused():
            self._interruptions.was_interrupted = True
            return
        failures = self.failures
        failures.update_from_backlog()
        await self._store_withdrawal_or_failure()
        failure = failures.current()
        if failures.persistent or self._target.held:
            self._interruptions.was_interrupted = True
        await self._monitor.poll(failure.cause if failure else "")
        if failures.is_probe_due():  # a test write shows whether a failure of the target has ended
            await self._target.require_writable(self._options.guard_s)
            await marks.try_writing(self._target.store)
            failures.on_write_succeeded()
        if not self._target.held:  # a held backup waits for an operator's confirmation (BACKUP-3)
            await self._claim_copied()

    async def _claim_copied(self) -> None:
        """Update the cover with the finished rounds, and let the state machine claim the latest of them."""
        claims, coverage = self.claims, self._coverage
        # The first unfinished round is looked up again after each `await`, because keys are copied in the meantime.
        if claims.finished_rounds(self.backlog.first_open_round()):
            await self.cover()  # load it before `advance` builds on it
        # If the backup was interrupted since the last claim, the target must show that before the next one.
        await self._interruptions.record_before_claim(self.backlog.first_open_round())
        open_round = self.backlog.first_open_round()
        finished = claims.finished_rounds(open_round)
        is_user_waiting = claims.schedule.is_requested
        if (
            finished
            and is_user_waiting
            and coverage.should_wait_for_later_round(finished[-1], self._env.now())
        ):
            return  # give the user a claim whose deletions are all covered, if one comes within seconds
        coverage.advance(finished, self._env.wall_us())
        claims.schedule.covered_us = coverage.cover.covered_us
        await self._dispatch(
            events.KeysCopied(open_round, self._env.now(), is_failing=bool(self.failures.persistent))
        )

    async def _write_claim(self, round: events.Round) -> None:
        cover = self._coverage.cover
        if not await self._monitor.write_claim(round.time_us, self.changes.left_out, cover):
            return  # the target was rolled back
        if cover.covered_us < round.time_us:
            # The cover lags. Write another claim even if nothing changes, so that it can catch up.
            self.claims.schedule.require_eventually(round.number + 1)
        self.failures.on_write_succeeded()
        await self._dispatch(events.ClaimWritten(round, now_s := self._env.now()))
        if now_s - self._claims_cleaned_s >= CLAIM_CLEANUP_INTERVAL_S:
            await marks.thin_claims(self._target.store, spared=self.witnesses)
            self._claims_cleaned_s = now_s

    async def _store_claim(self, round: events.Round) -> None:
        async with self.register.lock:
            if self.claims.phase is not ClaimPhase.STORING:
                return  # the claim was withdrawn during the wait for the lock
            await self.register.store(
                complete_us=round.time_us,
                left_out=tuple(self.changes.left_out),
                damaged=(),
                more=self._optional_fields(was_complete_us=0, is_repairing=False),
                **round.journals,  # how far each journal was read
            )
            await self._dispatch(events.ClaimStored(round))

    async def _store_withdrawal_or_failure(self) -> None:
        """Store that the claim is withdrawn, or that a failure has begun or ended, unless that is stored already."""
        register = self.register
        async with register.lock:
            more = self._optional_fields(self.claims.was_complete_us, self.is_repairing)
            if register.lacks_withdrawal(self.claims):
                # Without the journal positions (`cursors`), the next leader will compare everything.
                await register.store(complete_us=0, cursors=(), damaged=self.claims.damaged, more=more)
            elif bool(register.progress.failing) != bool(self.failures.persistent):
                await register.store(more=more)

    def _optional_fields(self, was_complete_us: int, is_repairing: bool) -> dict[str, Any] | None:
        """Return the new value of `Progress.more`, the dictionary of the record's optional fields.

        `was_complete_us` is a claim that was withdrawn only because the target disappeared, or 0. `is_repairing` means
        that the target has lost files since the last claim, and is stored as "mending"."""
        witnesses, failing = self._monitor.witnesses.names(), self.failures.to_stored()
        return self.register.progress.more_with(
            was_complete_us, witnesses=witnesses, failing=failing, mending=is_repairing
        )

    # --- the `LeaderView` protocol, through which comparisons use the leader

    @property
    def round_number(self) -> int:
        return self.claims.round

    @property
    def is_repairing(self) -> bool:
        return self.claims.is_repairing

    async def cover(self) -> marks.Cover:
        """Return the cover. It is read from the target on the first call, and again after a withdrawal."""
        if not self._has_loaded_cover:
            self._coverage.cover = await marks.read_cover(self._target.store, self._env.wall_us())
            self._has_loaded_cover = True
        return self._coverage.cover

    def witnesses(self) -> list[str]:
        """Return this leader's witnesses, and the stored ones, which the next leader would check."""
        return self._monitor.witnesses.names() + self.register.progress.witnesses

    async def withdraw(self, folder: str = "", damaged: Sequence[str] = ()) -> None:
        await self._dispatch(events.FileLost(folder, damaged))

    async def remember(self, entries: Mapping[str, list[int]], **fields: Any) -> None:
        """Store a comparison's results: `entries` among the optional fields of `Progress`, and `fields` as regular ones."""
        async with self.register.lock:
            stored = self.register.progress
            await self.register.store(more=stored.more_with(stored.was_complete_us, **entries), **fields)

    async def wait_for_journals(self) -> None:
        """Wait until a later round has read all changes so far, or the journals are known to have a gap in all areas."""
        current_round = self.round_number
        while self.claims.gap != events.EVERYTHING and self._caught_up_round <= current_round:
            self._wake_journal_waiters.clear()
            await self._wake_journal_waiters.wait()

    async def wait_while_paused(self) -> None:
        """Also refresh this peer's share of the bandwidth limit, since the caller is about to read."""
        while self._host.is_paused():
            await self._env.sleep(self._options.round_s)
        self._target.bytes_per_s = self._bandwidth_per_peer()

    # --- the comparison tasks

    def _start_comparison(self, plan: ComparisonPlan) -> None:
        areas = ", ".join(sorted(plan.areas)) or "everything"
        log.info("backup %s: comparing %s with its target (%s)", self._target.backup.name, areas, plan.why)
        remembered = self.register.progress.more
        comparison = Comparison(self._replica, self._options, self._target, self, plan, remembered)
        self.comparisons[comparison] = self._env.spawn(
            self._run_comparison(comparison, self.round_number), "backup comparison"
        )

    async def _run_comparison(self, comparison: Comparison, first_round: int) -> None:
        """Run a comparison until it succeeds, restarting it after each failure."""
        activity, backoff_s = comparison.plan.why, 0.0
        while True:
            try:
                await self._target.require_writable(max_age_s=0)
                # The target answers, so an outage is over. Other failures stay in the status until this run succeeds.
                is_first_attempt = backoff_s == 0
                if is_first_attempt or self.failures.by_activity[activity].cause in _OUTAGE_CAUSES:
                    self.failures.clear(activity)
                await self._compare_once(comparison, first_round)
                break
            except LeadershipLost:
                return
            except Exception as error:  # noqa: BLE001 - WORK-2
                self.failures.record_error(activity, error)
                max_backoff_s = (
                    MAX_UNLISTED_BACKOFF_S if isinstance(error, UnlistedKeys) else self._options.max_retry_s
                )
            backoff_s = await self._back_off(backoff_s, max_backoff_s)
        self.failures.clear(activity)
        if comparison.plan.areas == events.EVERYTHING:
            self.pruning_refused = comparison.pruner.refusal
        comparison.close()
        del self.comparisons[comparison]
        if comparison.plan.fills_gap:
            await self._dispatch(events.GapFilled())
        self._wake_claim_task.set()

    async def _compare_once(self, comparison: Comparison, first_round: int) -> None:
        if self.claims.was_complete_us:
            # The claim was withdrawn because the target disappeared. What came back may be an older disk.
            await self._monitor.check_witnesses()
        await comparison.run()
        if comparison.plan.fills_gap:
            if comparison.plan.areas != {ACCOUNTS}:
                # During the comparison, any key of any bucket may have been waiting for its copy since an unknown time.
                # So the rounds since it began must not count as snapshots that advance the cover (COVER-1).
                self._coverage.record_copy(
                    ALL_BUCKETS, first_round, first_change_us=0, copied_change_us=self._env.wall_us()
                )
            # Deletions without a tombstone were dated with the current time. The next claim must be later.
            await self.wait_for_journals()
        await comparison.abort_uploads(is_only_comparison=lambda: len(self.comparisons) == 1)
        await self.remember(comparison.to_remember(), **comparison.progress_fields())

    # --- retries

    async def _repeat(
        self, activity: str, step: Callable[[], Awaitable[None]], wake: asyncio.Event | None
    ) -> None:
        """Run `step` whenever `wake` is set, or periodically if it is None, until another peer takes over."""
        backoff_s = 0.0
        max_backoff_s = self._options.max_retry_s if wake else self._options.round_s
        while True:
            try:
                await step()
            except LeadershipLost:
                return
            except Exception as error:  # noqa: BLE001 - WORK-2
                self.failures.record_error(activity, error)
                log.debug("backup %s: %s", self._target.backup.name, error)
                backoff_s = await self._back_off(backoff_s, max_backoff_s)
                continue
            self.failures.clear(activity)
            backoff_s = 0.0
            if wake is None:
                await self._env.sleep(self._env.until_tick_s(self._options.round_s))
            else:
                await wake.wait()
                wake.clear()

    async def _back_off(self, previous_s: float, max_s: float) -> float:
        """Sleep for longer than last time, unless `_retry_now` interrupts. Return the planned length."""
        backoff_s, ended = Backoff(self._options.retry_s, max_s).after(previous_s), asyncio.Event()
        timer = self._env.call_later(backoff_s, ended.set)
        self._backoffs.append(ended)
        try:
            await ended.wait()
        finally:
            timer.cancel()
            self._backoffs.remove(ended)
        return backoff_s

    def _retry_now(self) -> None:
        """End all backoffs, because a user is waiting and may just have plugged the disk in."""
        if self._env.now() - self._forced_retry_s >= MIN_FORCED_RETRY_INTERVAL_S:
            self._forced_retry_s = self._env.now()
            self.backlog.retry_now()
            for ended in self._backoffs:
                ended.set()


def _bucket_of(order: Order) -> str:
    """Return the bucket whose object or settings the order copies."""
    if order.area != BUCKETS:
        return order.area
    _, bucket_name, _ = key_of(order.folders()[0])
    return bucket_name.decode(errors="replace")
