"""Runs the leader of one backup.

This module creates the leader's parts, passes events and actions between them and `ClaimTracker`, and runs a round every few
seconds. The leader's other tasks are `ClaimTask` and `ComparisonTasks`.
"""

import asyncio
import logging
import math
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final, Self, assert_never

from atoll.errors import AtollError
from peer.replication.ballot import counter_of
from peer.replication.keys import partition_in
from peer.services.backup.instance import BackupInstance
from peer.services.backup.leader import events
from peer.services.backup.leader.backlog import Backlog, Job
from peer.services.backup.leader.changes import ChangeResolver, KeyChange
from peer.services.backup.leader.claim_task import ClaimTask
from peer.services.backup.leader.claims import ClaimTracker
from peer.services.backup.leader.comparison import Comparison, display_name
from peer.services.backup.leader.comparison_tasks import ComparisonTasks
from peer.services.backup.leader.coverage import Coverage
from peer.services.backup.leader.failures import FailureTracker
from peer.services.backup.leader.pruner import explain_uncovered
from peer.services.backup.leader.register import ProgressRegister, begin_term
from peer.services.backup.leader.retries import Retries
from peer.services.backup.leader.rounds import JournalReader, LeaderHost, describe_missing_peers
from peer.services.backup.leader.target_monitor import TargetMonitor
from peer.services.backup.records import Progress
from peer.services.backup.target.names import ACCOUNTS, BUCKETS, VISIBLE, key_of
from peer.services.backup.worker import Order, OrderDone, paused_text

log = logging.getLogger("peer.backup.leader.driver")

LOOK_TIMEOUT_S: Final = 3.0  # the whole status must be ready before a client gives up, after 7 s
HANG_S: Final = 20.0  # a sleeping disk, also one behind an S3 store or NFS, has spun up by then
S3_LOOK_INTERVAL_S: Final = 1.0


class Leader:
    """Create one with `take_lead`. Then `run` leads until it is cancelled, or another peer takes over."""

    @classmethod
    async def take_lead(cls, host: LeaderHost, target: BackupInstance, reported_us: int) -> Self:
        """`reported_us` is the last claim that this peer has received from the previous leader."""
        changes = ChangeResolver(target.catalog)  # turns journal entries into orders
        await changes.list_buckets()
        stored = await begin_term(host, target)  # fences off the previous leader, and returns its progress
        log.info("backup %s: this peer leads it", target.backup.name)
        return cls(host, target, changes, stored, reported_us)

    def __init__(
        self,
        host: LeaderHost,
        target: BackupInstance,
        changes: ChangeResolver,
        stored: Progress,
        reported_us: int,
    ) -> None:
        self._host = host
        self._replica, self._env = host.replica, host.replica.env
        self._target = target
        self._round_began_us = 0
        self._look: asyncio.Task[None] | None = None
        self._look_began_s = -math.inf
        self.changes = changes
        self.claims = ClaimTracker(host.options, stored, reported_us)
        self._schedule = self.claims.schedule
        self.monitor = TargetMonitor(host.replica, host.options, target, stored, self._dispatch)
        self.backlog = Backlog(
            host.replica,
            host.options,
            target.backup.name,
            target.settings_digest,
            peers_for=self._peers_for,
            # The copying peers get their bandwidth limit and the last claim. They give new files a time after that claim.
            limit_and_claim=lambda: (self._bandwidth_per_peer(), self.claims.announced_us),
            on_done=self._on_job_done,
            batch_size=target.batched,
            on_copied=self._on_copied,
            prepare_target=self.monitor.require_serial,
        )
        self.failures = FailureTracker(self._env, self.backlog, stored.failing, target.copier.names)
        self._retries = Retries(self._env, host.options, target.backup.name, self.failures, self.backlog)
        self.register = ProgressRegister(host, stored, on_check_requested=self._retries.retry_now)
        self._coverage = Coverage(host.options)
        self._reader = JournalReader(
            host, target.scope, self.claims, changes, self._dispatch, self._enqueue_change
        )
        self._claim_task = ClaimTask(
            host=host,
            target=target,
            claims=self.claims,
            dispatch=self._dispatch,
            register=self.register,
            backlog=self.backlog,
            changes=changes,
            coverage=self._coverage,
            failures=self.failures,
            monitor=self.monitor,
        )
        self._comparison_tasks = ComparisonTasks(
            host=host,
            target=target,
            claims=self.claims,
            dispatch=self._dispatch,
            claim_task=self._claim_task,
            register=self.register,
            backlog=self.backlog,
            failures=self.failures,
            retries=self._retries,
            bandwidth_per_peer=self._bandwidth_per_peer,
        )
        self._resume_repairs()

    def _resume_repairs(self) -> None:
        """Queue the repair of the damaged files that the previous leader has found, as it may not have finished that."""
        for folder, file_names in self.claims.damaged:  # at the target, each key has a folder of files
            area, _, _ = key_of(folder)
            # The copying peer writes `distrusted` files again. Round 0 precedes all others, so every claim waits for this.
            order = Order(area, folder.encode(), by_folder=True, distrusted=tuple(file_names))
            self.backlog.add(order, partition=None, round=0)

    async def run(self) -> None:
        repeat, claim_task = self._retries.repeat, self._claim_task
        claiming = self._env.spawn(repeat("claim", claim_task.step, claim_task.wake), "backup claims")
        reading = self._env.spawn(repeat("round", self._run_round, wake=None), "backup rounds")
        try:
            await self.register.leadership_lost.wait()
        finally:
            self.backlog.close()
            for task in (claiming, reading, *self._comparison_tasks.running.values()):
                task.cancel()

    @property
    def comparisons(self) -> Collection[Comparison]:
        return self._comparison_tasks.running.keys()

    @property
    def pruning_refused(self) -> str:
        """Explains to the user why some old files at the target were not deleted, or is empty."""
        tasks = self._comparison_tasks
        if tasks.pruning_refused or tasks.blocking_cover_us != self._coverage.cover.covered_us:
            return tasks.pruning_refused
        oldest = self.backlog.oldest_order()
        waiting_key = display_name(oldest, self._target.copier.names) if oldest else ""
        return explain_uncovered(self._target.backup.name, waiting_key, is_full=tasks.is_target_full)

    def want_claim(self) -> None:
        """Have the next round's claim written to the target without delay, because a user is waiting for it."""
        self._schedule.request(self.claims.round + 1)
        self._retries.retry_now()

    async def look_at_target(self) -> None:
        """Check for an exchange or a hang, if the status that a user is asking for would show a valid claim.

        Requests to a target that hangs fail only after minutes, so a look counts as a failure after HANG_S."""
        if not self.claims.complete_us or self.failures.current():
            return
        next_look_s = self._look_began_s + (0 if self._target.backup.machine else S3_LOOK_INTERVAL_S)
        if self._look is None or (self._look.done() and self._env.now() >= next_look_s):
            self._look_began_s = self._env.now()
            self._look = self._env.spawn(self._check_identity(), "backup identity")
        _, pending = await asyncio.wait([self._look], timeout=LOOK_TIMEOUT_S)
        if not pending:
            return
        self.monitor.has_seen_target = False
        if self._env.now() - self._look_began_s >= HANG_S:
            self.failures.record(activity="look", cause="slow", message="the target does not answer")

    async def _check_identity(self) -> None:
        try:
            if self.monitor.has_seen_target:
                await self.monitor.check_identity()
            else:  # the first check is left to the monitor's poll, which also finds a target that is newer
                with suppress(AtollError):
                    await self._target.read_identity()
        except AtollError as error:
            self.failures.record_error("claim", error)  # the claim task clears it
        finally:
            self.failures.clear(activity="look")

    async def _dispatch(self, event: events.Event) -> None:
        for action in self.claims.on(event):
            match action:
                case events.FillGap(areas):
                    self._comparison_tasks.fill_gap(areas)
                case events.CompareIfDue(time_us):
                    self._comparison_tasks.start_if_due(time_us)
                case events.CaughtUp():  # the journals are read to their ends; comparisons may be waiting for that
                    self._comparison_tasks.on_caught_up()
                case events.ExpectDifferences(areas):  # these areas have a new gap
                    self._comparison_tasks.expect_differences(areas)
                case events.WriteSerial():
                    self.monitor.is_serial_due = True
                case events.WriteClaim(round):  # to the target
                    await self._claim_task.write_claim(round)
                case events.StoreClaim(round):  # in the cluster
                    await self._claim_task.store_claim(round)
                case events.StoreWithdrawal():  # the claim is void, as the target has disappeared or lost files
                    await self._claim_task.store_withdrawal()
                case _:
                    assert_never(action)

    # --- the round task

    async def _run_round(self) -> None:
        self._claim_task.wake.set()  # it also watches the target, so it must run even if this round fails
        if self._host.is_paused():
            self.failures.record(activity="pause", cause="paused", message=paused_text(self._replica))
            return
        self.failures.clear(activity="pause")
        self._round_began_us = self._env.wall_us()
        new_round = self.claims.round + 1
        self._coverage.begin_round(new_round, self._round_began_us, self.claims.unclaimed_rounds())
        round_ended = await self._reader.read_round()  # calls `_enqueue_change` for each change
        if round_ended is not None:  # None means that the owners of keys changed during the round
            if message := describe_missing_peers(round_ended):
                self.failures.record(activity="peers", cause="peers", message=message)
            else:
                self.failures.clear(activity="peers")
            await self._dispatch(round_ended)
        self._claim_task.wake.set()

    def _enqueue_change(self, change: KeyChange) -> bool:
        """Queue the key of a database row that has changed. Return False if the backlog is full."""
        for comparison in self.comparisons:
            comparison.mark_changed(change.order)  # so that it does not take the difference for a lost file
        # A ballot is the row's version, and its counter is a timestamp.
        changed_us = counter_of(change.ballot)
        self._coverage.record_change(self.claims.round, changed_us)
        return self.backlog.add(
            change.order, partition_in(change.row), self.claims.round, {change.row: change.ballot}
        )

    # --- the callbacks of the backlog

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
        start = partition % len(capable)  # spreads the work among the other peers
        return owners + [member for member in (*capable[start:], *capable[:start]) if member not in owners]

    def _bandwidth_per_peer(self) -> int:
        """Divide the backup's limit among the peers that have work. 0 means no limit."""
        busy_peers = self.backlog.busy_members()
        if any(comparison.plan.why == "check" for comparison in self.comparisons):
            busy_peers.add(self._replica.me)  # a check is a comparison that reads files back, on this peer
        limit = self._target.backup.bytes_per_s
        return max(1, limit // max(1, len(busy_peers))) if limit else 0

    def _on_copied(self, job: Job, done: OrderDone) -> None:
        """Handle a successful copy. The key may have changed again while it was queued, and was copied in that state."""
        area = job.order.area
        last_change_us = done.changed_us or self._env.wall_us()  # if the time is unknown, assume the latest
        if area != ACCOUNTS:  # the coverage concerns only buckets
            self._coverage.record_copy(
                _bucket_of(job.order),
                first_round=job.round,
                first_change_us=job.first_change_us,  # the change for which the key was queued
                copied_change_us=last_change_us,
            )
        if done.wrote and area in (ACCOUNTS, BUCKETS):
            # Restores withhold permissions that are newer than the claim, so this change gets its claim at once.
            self._schedule.record_catalog_change(job.round, last_change_us)
        if done.wrote and last_change_us > self._round_began_us:
            # The change is newer than the current round's claim. So have a later claim written too, without hurry.
            self._schedule.require_eventually(self.claims.round + 1)

    def _on_job_done(self, wrote: bool, witnesses: Sequence[str]) -> None:
        """Finish the handling of a successful copy. The backlog calls this after `_on_copied`, once it has updated itself.

        A job that wrote nothing can still name a witness: a recent file that an earlier, interrupted copy has written."""
        self.monitor.add_witnesses(witnesses)
        if wrote:
            self.failures.on_write_succeeded()
        target_has_new_files = wrote or bool(witnesses)
        if target_has_new_files:  # they are a reason to write the next claim
            self._schedule.record_copy(self.claims.round)
        if not self.backlog:  # all keys are copied, so there may be a round to claim
            self._claim_task.wake.set()


def _bucket_of(order: Order) -> str:
    if order.area != BUCKETS:
        return order.area
    _, bucket_name, _ = key_of(order.folders(VISIBLE)[0])  # in this area, the key is a bucket's name
    return bucket_name.decode(errors="replace")
