"""Decides, for a backup's leader, whether changes may have been missed, and when a comparison must find them. Does no I/O.

A write is committed by a majority of its key's owners, so a few unread journals do no harm. But a power cut, for example,
breaks them all. One gap is filled at a time, and it can be limited to some areas.

A round **counts** if every change before it has been read from a journal, or will be found by a comparison that has begun.
Only the time of such a round can be claimed (CLAIM-1).
"""

from typing import Final, NamedTuple

from peer.services.backup.leader import events
from peer.services.backup.leader.continuity import Continuity, unobserved_partitions
from peer.services.backup.leader.events import EVERYTHING, Action, Areas, RoundEnded
from peer.services.backup.options import Options
from peer.services.backup.records import Progress
from ring.epoch import Epoch

MAX_WAIT_S: Final = 300.0


class RoundResult(NamedTuple):
    counts: bool
    actions: list[Action]


class GapTracker:
    def __init__(self, options: Options, stored: Progress) -> None:
        """`stored` is the previous leader's progress. Its `cursors` say how far each journal was read."""
        self.journals = Continuity(stored)
        """Knows which journals are **trusted**: they have been read without a break since the last checkpoint. A
        checkpoint is a round up to which no journal needs to be read again. `journals.advance` sets one."""
        self.gap: Areas | None = None if stored.cursors else EVERYTHING
        """The gap for which no comparison has begun yet: some areas, EVERYTHING, or None if there is no such gap."""
        self._is_filling = False
        self._max_wait_s = max(options.absent_s, min(MAX_WAIT_S, stored.listing[0]))
        """The longer a comparison takes, the longer it pays to wait for a peer that starts late."""
        self._waiting_since_s: float | None = None

    def widen(self, areas: Areas) -> list[Action]:
        """Record that changes in these areas were missed."""
        if self.gap is None:
            self.gap = areas
        elif EVERYTHING in (self.gap, areas):
            # EVERYTHING is encoded as the empty set, so a union would lose it.
            self.gap = EVERYTHING
        else:
            self.gap |= areas
        return [events.ExpectDifferences(areas)]

    def on_gap_filled(self) -> None:
        self._is_filling = False

    def end_round(self, ended: RoundEnded) -> RoundResult:
        if not _see_every_write(ended.answered, ended.epoch):
            return RoundResult(counts=False, actions=[])  # too few peers have answered; a later round decides
        trusted_and_read = ended.answered & self.journals.trusted()
        if self.journals.has_all_changes(ended.epoch, trusted_and_read):
            return self._end_round_with_all_changes(ended)
        return self._end_round_with_too_few_journals(ended)

    def _end_round_with_all_changes(self, ended: RoundEnded) -> RoundResult:
        """Handle the usual case: the trusted journals that were read have every change since the last checkpoint."""
        self._waiting_since_s = None
        self.journals.advance(ended.epoch, ended.began_s)
        if self.gap is None:
            return RoundResult(counts=True, actions=[events.CaughtUp(), events.CompareIfDue(ended.time_us)])
        # There is a gap for another reason. For example, the queue of keys to copy was full.
        if self._is_filling:  # the new gap must wait until the earlier one is filled
            return RoundResult(counts=False, actions=[events.CaughtUp()])
        return RoundResult(counts=True, actions=self._begin_filling(self.gap))

    def _end_round_with_too_few_journals(self, ended: RoundEnded) -> RoundResult:
        """Handle a round that may have missed a change to any key. Wait for more journals, or compare everything."""
        if self._waiting_since_s is None:
            self._waiting_since_s = ended.began_s
        waited_s = ended.began_s - self._waiting_since_s
        # Say that of three peers, A has crashed and B did not answer. If B answers soon, B and C have every change.
        silent_peers_would_suffice = self.journals.has_all_changes(ended.epoch, self.journals.trusted())
        keeps_waiting = silent_peers_would_suffice and waited_s < self._max_wait_s
        actions = [] if keeps_waiting else self.widen(EVERYTHING)

        if self.gap == EVERYTHING and not self._is_filling and self._will_see_later_changes(ended):
            # The comparison finds every change up to this round, so the round can be a checkpoint.
            self.journals.advance(ended.epoch, ended.began_s)
            return RoundResult(counts=True, actions=actions + self._begin_filling(EVERYTHING))
        return RoundResult(counts=False, actions=actions)

    def _will_see_later_changes(self, ended: RoundEnded) -> bool:
        """Whether the journals will have every change that a comparison would miss if it began now.

        That is not so just after a break. A write that was only in the broken journal may still be under way, and take
        effect after the comparison has passed its key. So a journal is usable only some seconds later (JOURNAL-2)."""
        usable_from_now = self.journals.trustworthy_from(ended.began_s)
        return _see_every_write(ended.answered & usable_from_now, ended.epoch)

    def _begin_filling(self, areas: Areas) -> list[Action]:
        self.gap = None
        self._is_filling = True
        self._waiting_since_s = None
        return [events.CaughtUp(), events.FillGap(areas)]


def _see_every_write(peers: set[str], epoch: Epoch) -> bool:
    """Whether these peers include a member of every possible majority of every key's owners."""
    return not unobserved_partitions(epoch, peers)
