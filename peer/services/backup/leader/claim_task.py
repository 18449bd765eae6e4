"""The leader's task that reports finished rounds to `ClaimTracker`, and writes, stores or withdraws claims as it decides."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from atoll.errors import AtollError
from peer.services.backup.instance import BackupInstance
from peer.services.backup.leader import events
from peer.services.backup.leader.backlog import Backlog
from peer.services.backup.leader.changes import ChangeResolver
from peer.services.backup.leader.claims import ClaimPhase, ClaimTracker
from peer.services.backup.leader.coverage import Coverage
from peer.services.backup.leader.failures import FailureTracker
from peer.services.backup.leader.interruptions import InterruptionRecorder
from peer.services.backup.leader.register import ProgressRegister
from peer.services.backup.leader.rounds import LeaderHost
from peer.services.backup.leader.target_monitor import TargetMonitor
from peer.services.backup.target.claims import Cover, read_cover, thin_claims
from peer.services.backup.target.control import try_writing
from peer.services.backup.target.interruptions import Interruption

CLAIM_CLEANUP_INTERVAL_S: Final = 3600.0


@dataclass(kw_only=True, eq=False)
class ClaimTask:
    host: LeaderHost
    target: BackupInstance
    claims: ClaimTracker
    dispatch: Callable[[events.Event], Awaitable[None]]
    register: ProgressRegister
    backlog: Backlog
    changes: ChangeResolver
    coverage: Coverage
    failures: FailureTracker
    monitor: TargetMonitor

    def __post_init__(self) -> None:
        self.wake = asyncio.Event()
        """Set this to have `step` run again."""
        self._env = self.host.replica.env
        self._interruptions = InterruptionRecorder(self.target, self.claims, self.host.options.guard_s)
        self._has_loaded_cover = False
        self._claims_cleaned_s = -math.inf

    async def step(self) -> None:
        if self.host.is_paused():
            self._interruptions.was_interrupted = True
            return
        failures = self.failures
        failures.update_from_backlog()
        await self.store_setbacks()
        failure = failures.current()
        if failures.persistent or self._waits_for_operator:
            self._interruptions.was_interrupted = True
        await self.monitor.poll(failure_cause=failure.cause if failure else "")
        if failures.is_probe_due():  # a test write shows whether the persistent failure has ended
            await self.target.require_writable(max_age_s=self.host.options.guard_s)
            await try_writing(self.target.store)
            failures.on_write_succeeded()
        if not self._waits_for_operator:
            await self._claim_finished_rounds()

    @property
    def _waits_for_operator(self) -> bool:
        """Whether deletions are held back until an operator confirms them, so that the backup is incomplete (BACKUP-3)."""
        return bool(self.target.held)

    async def _claim_finished_rounds(self) -> None:
        """Update the cover with the finished rounds, and let the state machine claim the latest of them."""
        claims, coverage = self.claims, self.coverage
        # The first unfinished round is looked up again after each `await`, because keys are copied in the meantime.
        if claims.finished_rounds(self.backlog.first_open_round()):
            await self.load_cover()  # `coverage.advance` builds on it
            if claims.is_repairing and any(span := self.monitor.unverified):
                await self._interruptions.record_once(Interruption(*span))
                coverage.cover = Cover(coverage.cover.covered_us)  # restores trust an exact time
        # If the backup was interrupted since the last claim, a marker file for that time span must precede the next claim.
        # A restore to a time within the span then warns that changes may be missing.
        if await self._interruptions.record_before_claim(self.backlog.first_open_round()):
            self.monitor.has_new_interruptions = True
        open_round = self.backlog.first_open_round()
        finished = claims.finished_rounds(open_round)
        is_user_waiting = claims.schedule.is_requested  # for the backup to be complete
        if (
            finished
            and is_user_waiting
            and coverage.should_wait_for_later_round(finished[-1], self._env.now())
        ):
            return  # the covered time would lag behind this round; wait some seconds for a better one
        coverage.advance(finished, self._env.wall_us())
        # The schedule decides which claims are worth writing, and an advance of the covered time can be a reason.
        claims.schedule.covered_us = coverage.cover.covered_us
        await self.dispatch(
            events.KeysCopied(open_round, self._env.now(), is_failing=bool(self.failures.persistent))
        )

    # --- at the target

    async def load_cover(self) -> Cover:
        """Return the cover. It is read from the target on the first call, and again after a withdrawal."""
        if not self._has_loaded_cover:
            self.coverage.cover = await read_cover(self.target.store, self._env.wall_us())
            self._has_loaded_cover = True
        return self.coverage.cover

    async def write_claim(self, round: events.Round) -> None:
        cover = self.coverage.cover
        if not await self.monitor.write_claim(round.time_us, self.changes.left_out, cover):
            return  # the target was exchanged or rolled back, and the monitor has reported that
        if cover.covered_us < round.time_us:
            # Have another claim written even if nothing changes, so that the covered time can catch up.
            self.claims.schedule.require_eventually(round.number + 1)
        self.failures.on_write_succeeded()
        now_s = self._env.now()
        await self.dispatch(events.ClaimWritten(round, now_s))
        if now_s - self._claims_cleaned_s >= CLAIM_CLEANUP_INTERVAL_S:
            # Delete most files of older claims, except those that are witnesses.
            await thin_claims(self.target.store, spared=self.witnesses)
            self._claims_cleaned_s = now_s

    def witnesses(self) -> list[str]:
        """Return this leader's witnesses, and the stored ones, which the next leader would check."""
        return self.monitor.witnesses.names() + self.register.progress.witnesses

    # --- in the cluster

    async def store_claim(self, round: events.Round) -> None:
        async with self.register.lock:
            if self.claims.phase is not ClaimPhase.STORING:
                return  # the claim was withdrawn during the wait for the lock
            await self.register.store(
                complete_us=round.time_us,
                left_out=tuple(self.changes.left_out),
                damaged=(),  # all damage is repaired
                more=self._optional_fields(was_complete_us=0, is_repairing=False),
                **round.journals,  # how far the round has read each peer's journal of changes
            )
            await self.dispatch(events.ClaimStored(round))

    async def store_withdrawal(self) -> None:
        self._has_loaded_cover = False  # the target may have another cover now
        with suppress(AtollError):  # `step` retries
            await self.store_setbacks()

    async def store_setbacks(self) -> None:
        """Store a withdrawal, an unverified span, or the start or end of a persistent failure, if the record lacks it."""
        register, claims = self.register, self.claims
        async with register.lock:
            more = self._optional_fields(claims.was_complete_us, claims.is_repairing)
            has_failure_changed = bool(register.progress.failing) != bool(self.failures.persistent)
            if register.lacks_withdrawal(claims):
                # Without the positions in the journals (`cursors`), the next leader will compare all keys with the target.
                await register.store(complete_us=0, cursors=(), damaged=claims.damaged, more=more)
            elif has_failure_changed or register.progress.unverified != self.monitor.unverified:
                await register.store(more=more)

    def _optional_fields(self, was_complete_us: int, is_repairing: bool) -> dict[str, Any] | None:
        """Return the new value of `Progress.more`, the dictionary of the record's optional fields.

        `was_complete_us` is a claim that was withdrawn only because the target disappeared, or 0. `is_repairing` means
        that the target has lost files since the last claim, and is stored as "mending"."""
        witnesses, failing = self.monitor.witnesses.names(), self.failures.to_stored()
        return self.register.progress.more_with(
            was_complete_us,
            witnesses=witnesses,
            failing=failing,
            mending=is_repairing,
            identity=self.monitor.identity,
            unverified=list(self.monitor.unverified),
            former_targets=self.monitor.former_targets,
            interruptions=self.monitor.interruptions,
        )
