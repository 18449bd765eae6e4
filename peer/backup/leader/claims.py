"""Decides when a backup is complete. A pure state machine: `ClaimTracker.on(event)` returns the actions for its driver.

The **claim** "complete up to T" says that the target has every key as it was at T, or later (BACKUP-1). The leader works
in **rounds**: it notes the time T, reads every peer's journal of changes, and has the changed keys copied. T is claimed when

CLAIM-1  its round **counts**: the journals have missed no change before T (`continuity`), or a comparison of cluster and
    target has begun that will find what they missed;
CLAIM-2  the keys of this round and of all earlier ones are copied, those of that comparison included (the driver asks
    `Backlog.first_open_round`, and tells KeysCopied); and
CLAIM-3  the target has not been found to lack anything since the round was counted.

CLAIM-4  A claim goes to the target (LINEAGE-1), then into the register, and only then to users. `pace` may leave out the
    first two steps, but not for the first claim, nor for the first after a withdrawal.
CLAIM-5  Once the clock has gone back, earlier claims end nobody's wait: their times seem to cover newer changes.

    IDLE --KeysCopied--> WRITING --ClaimWritten--> STORING --ClaimStored--> IDLE, with the new claim
    any state --TargetGone, TargetRolledBack, FileLost--> IDLE, without any claim

If a step fails, the next KeysCopied begins anew. Two leaders do no harm, because each claim is true by itself.
tests/unit/backup/test_backup_claims.py tries these rules on random schedules.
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
DAMAGED_MOST: Final = 20


class ClaimPhase(Enum):
    """How far the next claim is."""

    IDLE = auto()
    WRITING = auto()
    STORING = auto()


class ClaimTracker:
    def __init__(self, options: Options, stored: Progress, told_us: int) -> None:
        """Go on from an earlier leader. `told_us`: its last claim, which it did not store if nothing had changed."""
        self.phase = ClaimPhase.IDLE
        self.complete_us = stored.complete_us and max(stored.complete_us, told_us)
        """The claim; 0: none."""
        self.was_complete_us = stored.was_complete_us
        self.damaged = stored.damaged
        self.mending = stored.is_repairing
        """These three as in `Progress`."""
        self.announced_us = self.complete_us or self.was_complete_us
        """The last claim, even if it was withdrawn."""
        self.round = 0
        self.gap: Areas | None = None if stored.cursors else EVERYTHING
        """Where the journals have missed changes for which no comparison has begun yet. None: nowhere; the empty set is
        EVERYTHING."""
        self.journals = Continuity(stored)
        self.schedule = ClaimSchedule(options, stored)
        self._absent_s = options.absent_s
        self._silent_since_s: float | None = None
        self._filling = False
        self._counted: deque[Round] = deque()
        self._last_round_us = self._set_back_in = 0

    def at_target_us(self, now_us: int) -> int:
        """The claim for whoever waits for the backup; 0: none."""
        self._note_clock(now_us)
        if self.schedule.written_in <= self._set_back_in:  # CLAIM-5
            return 0
        return min(self.schedule.written_us, self.complete_us)

    def _note_clock(self, now_us: int) -> None:
        if now_us < self._last_round_us:
            self._set_back_in = self.round

    def on(self, event: Event) -> list[Action]:
        match event:
            case events.RoundBegan():
                self.round += 1
            case events.JournalRead(member, cursor):
                self.journals.cursors[member] = cursor
            case events.JournalBroke(member, cursor, now_s):
                self.journals.record_break(member, cursor, now_s)
            case events.RoundEnded():
                self._note_clock(event.time_us)
                self._last_round_us = event.time_us
                return self._end_round(event)
            case events.ChangesMissed(areas):
                return self._miss(areas)
            case events.GapFilled():
                self._filling = False
            case events.KeysCopied():
                return self._begin_claim(event)
            case events.ClaimWritten(round, now_s):
                self.schedule.written(round, now_s)
                if self.phase is ClaimPhase.WRITING:
                    return self._store(round)
            case events.ClaimStored(round):
                self.schedule.stored(round)
                if self.phase is ClaimPhase.STORING:
                    self._announce(round)
            case events.TargetGone():
                return self._miss(EVERYTHING) + self._withdraw(self.complete_us or self.was_complete_us)
            case events.TargetRolledBack():
                self.mending = True
                return self._miss(EVERYTHING) + self._withdraw(0)
            case events.FileLost(folder, damaged):
                self.mending = True
                if damaged and len(self.damaged) < DAMAGED_MOST:
                    self.damaged += ([folder, list(damaged)],)
                return self._withdraw(0)
            case _:
                assert_never(event)
        return []

    # --- CLAIM-1: which rounds count

    def _end_round(self, ended: events.RoundEnded) -> list[Action]:
        epoch, journals = ended.epoch, self.journals
        if unobserved_partitions(epoch, ended.answered):
            return []
        continuous = journals.has_all_changes(epoch, ended.answered & journals.trusted())
        if continuous:
            self._silent_since_s = None
        actions = [] if continuous or self._awaits_journals(ended) else self._miss(EVERYTHING)
        fills = self.gap is not None and not self._filling and (continuous or self._may_start_anew(ended))
        if continuous or fills:
            journals.advance(epoch, ended.began_s)
            actions.append(events.CaughtUp())
        if self.gap is None and continuous:
            self._count(ended)
            actions.append(events.CompareIfDue(ended.time_us))
        elif self.gap is not None and fills:
            self._count(ended)
            actions.append(events.FillGap(self.gap))
            self.gap, self._filling, self._silent_since_s = None, True, None
        return actions

    def _awaits_journals(self, ended: events.RoundEnded) -> bool:
        """Whether peers that did not answer may still bring what is missing. They get `absent_s` for that."""
        if self._silent_since_s is None:
            self._silent_since_s = ended.began_s
        may_return = self.journals.has_all_changes(ended.epoch, self.journals.trusted())
        return may_return and ended.began_s - self._silent_since_s < self._absent_s

    def _may_start_anew(self, ended: events.RoundEnded) -> bool:
        """Whether a comparison of everything finds all up to now, and the journals all from now on (JOURNAL-2)."""
        grown = ended.answered & self.journals.grown(ended.began_s)
        return self.gap == EVERYTHING and not unobserved_partitions(ended.epoch, grown)

    def _miss(self, areas: Areas) -> list[Action]:
        self.gap = EVERYTHING if EVERYTHING in (areas, self.gap) else areas.union(self.gap or ())
        return [events.ExpectDifferences(areas)]

    def _count(self, ended: events.RoundEnded) -> None:
        if len(self._counted) >= MAX_COUNTED_ROUNDS:
            del self._counted[-2]
        self._counted.append(Round(self.round, ended.time_us, self.journals.progress_fields()))

    # --- CLAIM-2 and CLAIM-4: the way of a claim

    def claimable(self, open_round: int | None) -> list[Round]:
        """The counted rounds before the first one whose keys are not all copied."""
        return [one for one in self._counted if open_round is None or one.number < open_round]

    def _begin_claim(self, copied: events.KeysCopied) -> list[Action]:
        self.phase = ClaimPhase.IDLE
        done = self.claimable(copied.open_round)
        if not done:
            return []
        last = done[-1]
        if not self.complete_us or copied.failing or self.schedule.wants_written(last, copied.now_s):
            self.phase = ClaimPhase.WRITING
            return [events.WriteClaim(last)]
        if self.schedule.wants_stored(last):
            return self._store(last)
        self._announce(last)
        return []

    def _store(self, round: Round) -> list[Action]:
        self.phase = ClaimPhase.STORING
        return [events.StoreClaim(round)]

    def _announce(self, round: Round) -> None:
        self.phase = ClaimPhase.IDLE
        self.complete_us, self.was_complete_us, self.damaged = round.time_us, 0, ()
        self.announced_us, self.mending = round.time_us, False
        while self._counted and self._counted[0].number <= round.number:
            self._counted.popleft()

    # --- CLAIM-3

    def _withdraw(self, was_complete_us: int) -> list[Action]:
        self.phase = ClaimPhase.IDLE
        self.complete_us, self.was_complete_us = 0, was_complete_us
        self._counted.clear()
        return [events.StoreWithdrawal()]
