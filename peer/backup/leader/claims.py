"""Decides when a backup is complete. `ClaimTracker` is a pure state machine: it takes events, and returns actions.

A **claim** is the statement that the backup is complete up to time T: the target, where the backup is stored, has every key
as it was at T or later (BACKUP-1). The leader works in **rounds**. In each, it notes the time T, reads every peer's journal
of changes, and has the changed keys copied. If the journals have missed changes, there is a **gap**, which a full comparison
of cluster and target must fill. T is claimed when three conditions hold:

CLAIM-1  Its round **counts**: the journals have missed no change before T (see `continuity`), or a comparison has begun
    that will find what they missed.
CLAIM-2  The keys of this round and of all earlier rounds are copied, including the keys of that comparison. The driver
    reports this with KeysCopied.
CLAIM-3  No file has been found missing at the target since the round was counted.

If the target disappears or loses files, the claim is **withdrawn**.

CLAIM-4  A claim is first **written** to the target (LINEAGE-1), then **stored** in the cluster, and only then **announced**
    to users. To save requests, `ClaimSchedule` may skip the write, or both the write and the store. But it cannot do so
    while there is no claim, that is, at first and after a withdrawal.
CLAIM-5  After the clock has been set back, earlier claims are not reported to users who wait for the backup. Their
    times would seem to include newer changes.

    IDLE --KeysCopied--> WRITING --ClaimWritten--> STORING --ClaimStored--> IDLE, with the new claim
    any phase --TargetGone, TargetRolledBack, FileLost--> IDLE, with the claim withdrawn

If a step fails, the next KeysCopied starts over. Two leaders at once do no harm, because each claim is true by itself.
tests/unit/backup/test_backup_claims.py tests these rules on random schedules.
"""

from __future__ import annotations

from collections import deque
from enum import Enum, auto
from typing import Final, assert_never

from peer.backup.leader import events
from peer.backup.leader.claim_schedule import ClaimSchedule
from peer.backup.leader.continuity import Continuity, unobserved_partitions
from peer.backup.leader.events import EVERYTHING, Action, Areas, Event, Round
from peer.backup.options import Options
from peer.backup.records import Progress

MAX_COUNTED_ROUNDS: Final = 64
MAX_DAMAGED_FOLDERS: Final = 20


class ClaimPhase(Enum):
    IDLE = auto()
    WRITING = auto()
    STORING = auto()


class ClaimTracker:
    def __init__(self, options: Options, stored: Progress, reported_us: int) -> None:
        """Continue from the previous leader. Its last claim, `reported_us`, may be later than the one that it stored."""
        self.phase = ClaimPhase.IDLE
        self.complete_us = max(stored.complete_us, reported_us) if stored.complete_us else 0
        """The current claim, or 0. If none is stored, `reported_us` is ignored, as it may have been withdrawn."""
        self.was_complete_us = stored.was_complete_us
        """The claim that was withdrawn only because the target was unavailable, or 0."""
        self.damaged = stored.damaged
        """(folder, file names) for the damage that checks have found since the last claim."""
        self.is_repairing = stored.is_repairing
        """Whether the target has lost files since the last claim."""
        self.announced_us = self.complete_us or self.was_complete_us
        """The last claim, even if it was withdrawn."""
        self.round = 0
        self.gap: Areas | None = None if stored.cursors else EVERYTHING
        """The areas (buckets, bucket settings, accounts) with missed changes for which no comparison has begun yet: None,
        some names, or EVERYTHING. Without stored journal positions (`cursors`), any change may have been missed."""
        self.journals = Continuity(stored)
        self.schedule = ClaimSchedule(options, stored)
        self._max_wait_s = options.absent_s
        self._waiting_since_s: float | None = None
        self._is_filling_gap = False
        self._counted: deque[Round] = deque()
        """The rounds that count and are not claimed yet."""
        self._last_round_us = self._clock_setback_round = 0

    def at_target_us(self, now_us: int) -> int:
        """Return the claim that has been written to the target, or 0. Users who wait for the backup need this one."""
        self._detect_clock_setback(now_us)
        if self.schedule.written_round <= self._clock_setback_round:  # CLAIM-5
            return 0
        return min(self.schedule.written_us, self.complete_us)

    def _detect_clock_setback(self, now_us: int) -> None:
        if now_us < self._last_round_us:
            self._clock_setback_round = self.round

    def on(self, event: Event) -> list[Action]:
        match event:
            case events.RoundBegan():
                self.round += 1
            case events.JournalRead(member, cursor):
                self.journals.cursors[member] = cursor
            case events.JournalBroke(member, cursor, now_s):
                self.journals.record_break(member, cursor, now_s)
            case events.RoundEnded():
                self._detect_clock_setback(event.time_us)
                self._last_round_us = event.time_us
                return self._end_round(event)
            case events.ChangesMissed(areas):
                return self._widen_gap(areas)
            case events.GapFilled():
                self._is_filling_gap = False
            case events.KeysCopied():
                return self._begin_claim(event)
            case events.ClaimWritten(round, now_s):
                self.schedule.record_write(round, now_s)
                if self.phase is ClaimPhase.WRITING:
                    return self._store(round)
            case events.ClaimStored(round):
                self.schedule.record_store(round)
                if self.phase is ClaimPhase.STORING:
                    self._announce(round)
            case events.TargetGone():
                last_claim_us = self.complete_us or self.was_complete_us
                return self._widen_gap(EVERYTHING) + self._withdraw(was_complete_us=last_claim_us)
            case events.TargetRolledBack():
                self.is_repairing = True
                return self._widen_gap(EVERYTHING) + self._withdraw(was_complete_us=0)
            case events.FileLost(folder, damaged):
                self.is_repairing = True
                if damaged and len(self.damaged) < MAX_DAMAGED_FOLDERS:
                    self.damaged += ([folder, list(damaged)],)
                return self._withdraw(was_complete_us=0)
            case _:
                assert_never(event)
        return []

    # --- CLAIM-1: which rounds count

    def _end_round(self, ended: events.RoundEnded) -> list[Action]:
        """Count the round if nothing was missed, or if a comparison can start now. Otherwise a later round decides."""
        epoch, journals = ended.epoch, self.journals
        if unobserved_partitions(epoch, ended.answered):  # too few peers have answered
            return []
        is_continuous = journals.has_all_changes(epoch, ended.answered & journals.trusted())
        actions: list[Action] = []
        if is_continuous:
            self._waiting_since_s = None
        elif not self._may_wait_for_journals(ended):
            actions += self._widen_gap(EVERYTHING)
        gap = self.gap

        if gap is not None and not self._is_filling_gap and (is_continuous or self._can_start_over(ended)):
            # A comparison starts now, and will find what was missed.
            journals.advance(epoch, ended.began_s)
            self._count_round(ended)
            self.gap, self._is_filling_gap, self._waiting_since_s = None, True, None
            return [*actions, events.CaughtUp(), events.FillGap(gap)]
        if not is_continuous:
            return actions
        journals.advance(epoch, ended.began_s)
        if gap is not None:  # this gap must wait until the running comparison has ended
            return [events.CaughtUp()]
        self._count_round(ended)
        return [events.CaughtUp(), events.CompareIfDue(ended.time_us)]

    def _may_wait_for_journals(self, ended: events.RoundEnded) -> bool:
        """Whether to keep waiting for silent peers, because their journals would make a comparison unnecessary."""
        if self._waiting_since_s is None:
            self._waiting_since_s = ended.began_s
        would_suffice = self.journals.has_all_changes(ended.epoch, self.journals.trusted())
        return would_suffice and ended.began_s - self._waiting_since_s < self._max_wait_s

    def _can_start_over(self, ended: events.RoundEnded) -> bool:
        """Whether a full comparison will find all changes up to now, and the journals all later ones (JOURNAL-2)."""
        trustworthy = ended.answered & self.journals.trustworthy_from(ended.began_s)
        return self.gap == EVERYTHING and not unobserved_partitions(ended.epoch, trustworthy)

    def _widen_gap(self, areas: Areas) -> list[Action]:
        if self.gap is None:
            self.gap = areas
        elif EVERYTHING in (self.gap, areas):  # it is the empty set, so a union would lose it
            self.gap = EVERYTHING
        else:
            self.gap |= areas
        return [events.ExpectDifferences(areas)]

    def _count_round(self, ended: events.RoundEnded) -> None:
        if len(self._counted) >= MAX_COUNTED_ROUNDS:
            del self._counted[-2]  # keep the oldest rounds, which become claimable first
        self._counted.append(Round(self.round, ended.time_us, self.journals.progress_fields()))

    # --- CLAIM-2 and CLAIM-4: writing, storing and announcing a claim

    def unclaimed_rounds(self) -> list[Round]:
        return list(self._counted)

    def finished_rounds(self, open_round: int | None) -> list[Round]:
        """Return the unclaimed rounds before `open_round`, the first round with uncopied keys (None if there is none)."""
        return [round for round in self._counted if open_round is None or round.number < open_round]

    def _begin_claim(self, copied: events.KeysCopied) -> list[Action]:
        self.phase = ClaimPhase.IDLE
        finished = self.finished_rounds(copied.open_round)
        if not finished:
            return []
        latest = finished[-1]
        # After a failure, a write shows whether the target works again.
        if not self.complete_us or copied.is_failing or self.schedule.is_write_due(latest, copied.now_s):
            self.phase = ClaimPhase.WRITING
            return [events.WriteClaim(latest)]
        if self.schedule.is_store_due(latest):
            return self._store(latest)
        self._announce(latest)
        return []

    def _store(self, round: Round) -> list[Action]:
        self.phase = ClaimPhase.STORING
        return [events.StoreClaim(round)]

    def _announce(self, round: Round) -> None:
        self.phase = ClaimPhase.IDLE
        self.complete_us, self.was_complete_us, self.damaged = round.time_us, 0, ()
        self.announced_us, self.is_repairing = round.time_us, False
        while self._counted and self._counted[0].number <= round.number:
            self._counted.popleft()

    # --- CLAIM-3: withdrawing a claim

    def _withdraw(self, was_complete_us: int) -> list[Action]:
        self.phase = ClaimPhase.IDLE
        self.complete_us, self.was_complete_us = 0, was_complete_us
        self._counted.clear()
        return [events.StoreWithdrawal()]
