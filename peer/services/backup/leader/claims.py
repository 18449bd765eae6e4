"""Decides up to when a backup is complete (BACKUP-1).

`ClaimTracker` is a state machine without I/O. The leader passes it events, and performs the actions that it returns. A
round's time T is claimed when three conditions hold:

CLAIM-1  Its round **counts**: the journals have missed no change before T, or a comparison has begun that will find what
    they missed. `GapTracker` decides this.
CLAIM-2  Its round is finished: the keys of this round and of all earlier rounds are copied, including the keys of
    that comparison. The leader reports this with KeysCopied.
CLAIM-3  No file has been found missing at the target since the round was counted.

After a withdrawal there is no claim until a new round meets all three.

CLAIM-4  A new claim is first written to the target, for restores (LINEAGE-1). Then it is stored in the cluster, for
    the next leader. Only then is it **announced**: it becomes the current claim, which the backup's status shows. To save
    requests, a claim that replaces a current one may skip the write, or both the write and the store.
CLAIM-5  A user can wait until a written claim has passed the present time. After the clock has been set back, earlier
    claims are hidden from that user, because their times would seem to include newer changes.

    IDLE --KeysCopied--> WRITING --ClaimWritten--> STORING --ClaimStored--> IDLE, with the new claim
    any phase --TargetGone, TargetRolledBack, FileLost--> IDLE, with the claim withdrawn

If a write or store fails, the next KeysCopied tries again. Two leaders at once do no harm, because each claim is true by
itself. tests/unit/services/backup/test_backup_claims.py tests these rules on random schedules.
"""

from collections import deque
from enum import Enum, auto
from typing import Final, assert_never

from peer.services.backup.leader import events
from peer.services.backup.leader.claim_schedule import ClaimSchedule
from peer.services.backup.leader.events import EVERYTHING, Action, Event, Round
from peer.services.backup.leader.gaps import GapTracker
from peer.services.backup.options import Options
from peer.services.backup.records import Progress

MAX_COUNTED_ROUNDS: Final = 64
MAX_DAMAGED_FOLDERS: Final = 20


class ClaimPhase(Enum):
    IDLE = auto()
    WRITING = auto()
    STORING = auto()


class ClaimTracker:
    """A claim is represented by its time. A time of 0 means that there is no such claim."""

    def __init__(self, options: Options, stored: Progress, reported_us: int) -> None:
        """Continue from what the previous leader has `stored`.

        `reported_us` is the last claim that the previous leader sent to this peer. It is later than the stored claim if
        it skipped the store. If no claim is stored, the reported one may have been withdrawn, and is ignored."""
        self.phase = ClaimPhase.IDLE
        self.complete_us = max(stored.complete_us, reported_us) if stored.complete_us else 0
        """The current claim."""
        self.was_complete_us = stored.was_complete_us
        """For the status: the claim that was withdrawn only because the target disappeared, as when a disk is unplugged."""
        self.announced_us = self.complete_us or self.was_complete_us
        """The latest claim that this leader knows of; a withdrawal does not reset it. The leader has newly copied changes
        dated after it, so that a restore to a claimed time always gives the same result."""
        self.is_repairing = stored.is_repairing
        """Whether the target has lost files since the last claim."""
        self.damaged = stored.real_damage
        """[folder, file names] for the files at the target that were found damaged since the last claim."""
        self.round = 0
        self.gaps = GapTracker(options, stored)
        self.journals = self.gaps.journals
        self.schedule = ClaimSchedule(options, stored)
        self._counted: deque[Round] = deque()
        """The rounds that count and are not claimed yet."""
        self._last_round_us = 0
        self._clock_setback_round = 0
        """The last round in which the clock was seen to have gone back."""

    def on(self, event: Event) -> list[Action]:
        match event:
            case events.RoundBegan():
                self.round += 1
            case events.JournalRead(member, cursor):
                previous = self.journals.cursors.get(member, cursor)
                self.journals.cursors[member] = cursor
                if previous.journal != cursor.journal:
                    return [events.WriteSerial()]
            case events.JournalBroke(member, cursor, now_s):  # it has lost unread entries, as in a crash
                self.journals.record_break(member, cursor, now_s)
            case events.RoundEnded():
                return self._end_round(event)
            case events.ChangesMissed(areas):  # the affected parts of the backup, such as buckets
                return self.gaps.widen(areas)
            case events.GapFilled():
                self.gaps.on_gap_filled()
            case events.KeysCopied():
                return self._begin_claim(event)
            case events.ClaimWritten(round, now_s):
                self.schedule.record_write(round, now_s)
                if self.phase is ClaimPhase.WRITING:  # no withdrawal came in between
                    return self._store(round)
            case events.ClaimStored(round):
                self.schedule.record_store(round)
                if self.phase is ClaimPhase.STORING:
                    self._announce(round)
            case events.TargetGone():  # it may come back with other contents, so everything must be compared
                last_claim_us = self.complete_us or self.was_complete_us
                return self.gaps.widen(EVERYTHING) + self._withdraw(was_complete_us=last_claim_us)
            case events.TargetRolledBack():
                self.is_repairing = True
                return self.gaps.widen(EVERYTHING) + self._withdraw(was_complete_us=0)
            case events.FileLost(folder, damaged):  # no gap: the comparison that found the loss repairs it
                self.is_repairing = True
                if damaged and len(self.damaged) < MAX_DAMAGED_FOLDERS:
                    self.damaged += ([folder, list(damaged)],)
                return self._withdraw(was_complete_us=0)
            case _:
                assert_never(event)
        return []

    # --- CLAIM-1 and CLAIM-2: which rounds can be claimed

    def _end_round(self, ended: events.RoundEnded) -> list[Action]:
        self._detect_clock_setback(ended.time_us)
        self._last_round_us = ended.time_us
        result = self.gaps.end_round(ended)
        if result.counts:
            if len(self._counted) >= MAX_COUNTED_ROUNDS:
                # Drop the second newest. The oldest rounds finish first, and the newest gives the latest claim.
                del self._counted[-2]
            journal_positions = self.journals.progress_fields()  # to be stored with the round's claim
            self._counted.append(Round(self.round, ended.time_us, journal_positions))
        return result.actions

    def unclaimed_rounds(self) -> list[Round]:
        return list(self._counted)

    def finished_rounds(self, open_round: int | None) -> list[Round]:
        """Return the unclaimed rounds before `open_round`, the first round with uncopied keys (None if there is none)."""
        return [round for round in self._counted if open_round is None or round.number < open_round]

    # --- CLAIM-4: writing, storing and announcing a claim

    def _begin_claim(self, copied: events.KeysCopied) -> list[Action]:
        self.phase = ClaimPhase.IDLE
        finished = self.finished_rounds(copied.open_round)
        if not finished:
            return []
        latest = finished[-1]
        has_no_claim = not self.complete_us
        must_test_target = copied.is_failing  # a write shows whether a failing target works again
        if has_no_claim or must_test_target or self.schedule.is_write_due(latest, copied.now_s):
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
        self.complete_us = self.announced_us = round.time_us
        self.was_complete_us = 0
        self.is_repairing = False
        self.damaged = ()
        while self._counted and self._counted[0].number <= round.number:
            self._counted.popleft()

    # --- CLAIM-3: withdrawing a claim

    def _withdraw(self, was_complete_us: int) -> list[Action]:
        self.phase = ClaimPhase.IDLE
        self.complete_us, self.was_complete_us = 0, was_complete_us
        self._counted.clear()
        return [events.StoreWithdrawal()]

    # --- CLAIM-5: the claim for a user who waits

    def at_target_us(self, now_us: int) -> int:
        """Return the last written claim, or 0. This also records a setback of the clock, if `now_us` reveals one."""
        self._detect_clock_setback(now_us)
        is_from_before_setback = self.schedule.written_round <= self._clock_setback_round
        if is_from_before_setback:
            return 0
        # The written claim may have been withdrawn, or may not be announced yet. So the current claim is the limit.
        return min(self.schedule.written_us, self.complete_us)

    def _detect_clock_setback(self, now_us: int) -> None:
        if now_us < self._last_round_us:
            self._clock_setback_round = self.round
