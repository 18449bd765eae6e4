"""Runs the comparisons of a backup's leader, each in a task that retries until it succeeds.

A comparison lists EVERYTHING, or some areas. `plan.why` is one of:

"first"  the backup is new
"gap"    the journals have missed changes. This comparison and the first one fill a gap.
"daily"  a routine comparison, which finds the files that the target has lost. A full target gets more, to prune it.
"check"  the same, but it also reads files back

A comparison that fills a gap, or has found a loss, blocks new claims until it is closed.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from atoll.base.backoff import Backoff
from atoll.errors import AtollError
from peer.base.times import SECOND_US
from peer.services.backup.instance import BackupInstance
from peer.services.backup.leader import events
from peer.services.backup.leader.backlog import Backlog
from peer.services.backup.leader.claim_task import ClaimTask
from peer.services.backup.leader.claims import ClaimTracker
from peer.services.backup.leader.comparison import Comparison, ComparisonPlan, plan_due
from peer.services.backup.leader.events import EVERYTHING, Areas
from peer.services.backup.leader.failures import FailureTracker
from peer.services.backup.leader.listing_check import UnlistedKeys
from peer.services.backup.leader.pruner import target_full_failure
from peer.services.backup.leader.register import LeadershipLost, ProgressRegister
from peer.services.backup.leader.retries import Retries
from peer.services.backup.leader.rounds import LeaderHost
from peer.services.backup.target.claims import Cover
from peer.services.backup.target.names import ACCOUNTS
from peer.services.backup.worker import GLOBAL_CAUSES

log = logging.getLogger("peer.backup.leader.driver")  # the name appears in logs, so it must not change

MAX_UNLISTED_BACKOFF_S: Final = 3600.0
"""Applies when the target does not list files that it has accepted. It is long because each retry lists everything."""
FIRST_PRUNING_PAUSE_S: Final = 60.0
"""Applies to a full target, unless its retention period is shorter."""
_OUTAGE_CAUSES: Final = GLOBAL_CAUSES | {"peers"}
"""Causes of failure that concern the whole target or the cluster, rather than particular keys."""


@dataclass(kw_only=True, eq=False)
class ComparisonTasks:
    host: LeaderHost
    target: BackupInstance
    claims: ClaimTracker
    dispatch: Callable[[events.Event], Awaitable[None]]
    claim_task: ClaimTask
    register: ProgressRegister
    backlog: Backlog
    failures: FailureTracker
    retries: Retries
    bandwidth_per_peer: Callable[[], int]

    def __post_init__(self) -> None:
        self.running: dict[Comparison, asyncio.Task[None]] = {}
        """Holds at most one comparison that fills a gap, and one other."""
        self.pruning_refused = ""
        """A comparison of everything also prunes old files. This tells the user of deletions that the target refused."""
        self._env, self._options = self.host.replica.env, self.host.options
        self.blocking_cover_us: int | None = None
        self._pruning_pause_s, self._pruning_began_s = 0.0, -math.inf
        self._caught_up_round = 0
        """The last round after which no change was left unread in the journals."""
        self._wake_journal_waiters = asyncio.Event()

    # --- actions of the state machine

    def fill_gap(self, areas: Areas) -> None:
        is_first = areas == EVERYTHING and not self.register.progress.compared_us
        # If it finds a loss, its report replaces the last check's. That request must stay answered.
        last_check = self.register.progress.checked
        asked_us = last_check["asked_us"] if last_check else 0
        self._start(ComparisonPlan("first" if is_first else "gap", areas, asked_us))

    def start_if_due(self, now_us: int) -> None:
        """Start the daily comparison, a check or the pruning of a full target, if due and no comparison is running."""
        plan = plan_due(self._options, self.target.backup, self.register.progress, now_us)
        if not self.is_target_full:
            self._pruning_pause_s = 0.0
        elif plan is None and not self.running and self.take_pruning_turn():
            plan = ComparisonPlan("daily", asked_us=self.register.progress.asked_us)
        if plan is not None and plan.why == "check":  # it must not wait until a full target has room
            for comparison in [one for one in self.running if one.can_be_dropped]:
                self.running.pop(comparison).cancel()
                self.failures.clear(comparison.plan.why)
        if plan is not None and not self.running:
            self._start(plan)

    @property
    def is_target_full(self) -> bool:
        failure = target_full_failure(self.backlog) or self.failures.current()
        return failure is not None and failure.cause == "full"

    def take_pruning_turn(self) -> bool:
        """Whether to prune the full target now. That lists all of it, so the pauses double while it stays full."""
        backup, now_s = self.target.backup, self._env.now()
        if self._env.wall_us() - backup.created_us < backup.keep_s * SECOND_US:
            return False  # nothing can have expired
        first_s = max(self._options.round_s, min(FIRST_PRUNING_PAUSE_S, backup.keep_s))
        pauses = Backoff(first_s, self._options.compare_s)
        if now_s < self._pruning_began_s + max(first_s, self._pruning_pause_s):
            return False
        self._pruning_pause_s, self._pruning_began_s = pauses.after(self._pruning_pause_s), now_s
        return True

    def on_caught_up(self) -> None:
        self._caught_up_round = self.round_number
        self._wake_journal_waiters.set()

    def expect_differences(self, areas: Areas) -> None:
        """Report a new gap to the running comparisons, so that they do not take the differences there for lost files."""
        for comparison in self.running:
            comparison.expect_differences(areas)
        self._wake_journal_waiters.set()

    # --- running a comparison

    def _start(self, plan: ComparisonPlan) -> None:
        areas = "everything" if plan.areas == EVERYTHING else ", ".join(sorted(plan.areas))
        log.info("backup %s: comparing %s with its target (%s)", self.target.backup.name, areas, plan.why)
        remembered = self.register.progress.more  # what earlier comparisons have passed to `remember`
        comparison = Comparison(self.host.replica, self._options, self.target, self, plan, remembered)
        self.running[comparison] = self._env.spawn(
            self._run(comparison, first_round=self.round_number), "backup comparison"
        )

    async def _run(self, comparison: Comparison, first_round: int) -> None:
        try:
            await self._repeat_until_done(comparison, first_round)
        finally:
            await comparison.scratch.clear()

    async def _repeat_until_done(self, comparison: Comparison, first_round: int) -> None:
        activity, backoff_s = comparison.plan.why, 0.0
        while True:
            try:
                await self.target.require_writable(max_age_s=0)
                # The target answers, so the status drops an outage, or any error from before this comparison. An error
                # about particular keys stays until the comparison succeeds.
                is_first_attempt = backoff_s == 0
                if is_first_attempt or self.failures.by_activity[activity].cause in _OUTAGE_CAUSES:
                    self.failures.clear(activity)
                await self._attempt(comparison, first_round)
                break
            except LeadershipLost:
                return
            except Exception as error:  # noqa: BLE001 - background work must outlive any error (WORK-2)
                self.failures.record_error(activity, error)
                max_backoff_s = (
                    MAX_UNLISTED_BACKOFF_S if isinstance(error, UnlistedKeys) else self._options.max_retry_s
                )
            backoff_s = await self.retries.back_off(backoff_s, max_backoff_s)
        self.failures.clear(activity)
        if comparison.plan.areas == EVERYTHING:
            self.pruning_refused = comparison.pruner.refusal
        comparison.close()
        del self.running[comparison]
        if comparison.plan.fills_gap:
            await self.dispatch(events.GapFilled())
        self.claim_task.wake.set()

    async def _attempt(self, comparison: Comparison, first_round: int) -> None:
        # The result will count only for this copy of the target.
        await self.claim_task.monitor.check_identity()
        has_target_been_away = bool(self.claims.was_complete_us)
        if has_target_been_away:
            # It may have come back as an older copy. If a witness is missing, this reports the rollback to `claims`.
            await self.claim_task.monitor.check_witnesses()
        await comparison.run()
        if comparison.plan.fills_gap:
            concerns_buckets = comparison.plan.areas != {ACCOUNTS}
            if concerns_buckets:
                # Until now, the missed changes were still being copied. So no round since `first_round` has left a true
                # snapshot of the buckets. Tell `coverage`, which computes the result of `cover` from such snapshots.
                self.claim_task.coverage.record_missed_changes(first_round, self._env.wall_us())
            # A deletion whose real time is unknown gets the time of its copy. A restore to the next claim's time must
            # include such deletions. So wait for a round that is later than the copies, before claims are unblocked.
            await self.wait_for_journals()
        # Clean up the unfinished multipart uploads that killed peers have left at the target.
        await comparison.abort_uploads(is_only_comparison=lambda: len(self.running) == 1)
        await self.remember(comparison.to_remember(), **comparison.progress_fields(self.register.progress))

    # --- what a running comparison calls (the `LeaderView` protocol)

    @property
    def round_number(self) -> int:
        return self.claims.round

    @property
    def is_repairing(self) -> bool:
        return self.claims.is_repairing

    async def cover(self) -> Cover:
        return await self.claim_task.load_cover()

    def witnesses(self) -> list[str]:
        return self.claim_task.witnesses()

    async def store_unverified(self, inventory_us: int) -> None:
        await self.claim_task.monitor.determine_unverified(inventory_us)
        await self.claim_task.store_setbacks()

    async def withdraw(self, folder: str = "", damaged: Sequence[str] = ()) -> None:
        await self.dispatch(events.FileLost(folder, damaged))

    async def remember(self, entries: Mapping[str, list[int]], **fields: Any) -> None:
        """Store results in `progress`: `fields` as regular fields, and `entries` in `more`, its dictionary of extras."""
        async with self.register.lock:
            stored = self.register.progress
            # `was_complete_us` is an entry of `more` too. `more_with` requires it, so pass it on unchanged.
            await self.register.store(more=stored.more_with(stored.was_complete_us, **entries), **fields)

    async def wait_for_journals(self) -> None:
        """Wait until a later round has read all changes so far from the journals.

        A gap in all areas ends the wait too: the journals have lost changes, and only another comparison can find them."""
        current_round = self.round_number
        while self.claims.gaps.gap != EVERYTHING and self._caught_up_round <= current_round:
            self._wake_journal_waiters.clear()
            await self._wake_journal_waiters.wait()

    async def back_off(self, activity: str, error: AtollError, previous_s: float) -> None:
        self.failures.record_error(activity, error)
        try:
            await self.retries.back_off(previous_s, self._options.max_retry_s)
            await self.target.require_writable(max_age_s=0)
            await self.claim_task.monitor.check_witnesses()  # a rollback opens a gap, for the next comparison
        finally:
            self.failures.clear(activity)

    async def wait_while_paused(self) -> None:
        """Wait while backups are paused. Then refresh this peer's bandwidth limit, since the caller is about to read."""
        while self.host.is_paused():
            await self._env.sleep(self._options.round_s)
        self.target.bytes_per_s = self.bandwidth_per_peer()
