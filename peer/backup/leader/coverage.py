"""Decides up to when the deletions in a backup are safe to act on (BACKUP-7). Does no I/O.

A backup that is "complete up to T" has each key as it was at T or later. That is not a snapshot: a rename is a deletion plus
an addition, and a file that is renamed twice during the copy can be absent under all three names. So restores and pruning
ignore deletions after the **covered** time. This module computes it from the leader's **rounds**. In each, the leader notes
the time, reads the peers' journals of changes, and queues the changed keys. A round is finished when they are copied.

COVER-1  A round is **exact** for a bucket if the backup got each key as it was at the round's time, so that it holds a true
    snapshot. It is inexact if a key was still queued at that time, and changed again before it was copied.
COVER-2  A round that is exact for all buckets covers the deletions before it: a file that was only renamed is in the backup
    under the name that it had then. A change that a later round reads is not covered, even if a slow clock dated it earlier.
COVER-3  A key that changes constantly makes all rounds inexact, which would stop pruning. So a deletion is also taken as
    covered after enough **catch-ups**. A catch-up is the finish of an inexact round that began well after the previous one.

The result is a `Cover`, which is written to the backup. Restores offer its exact times to users who need a snapshot:

    covered_us  the covered time. If it is later than `exact_us`, it rests on COVER-3, and a restore warns of that.
    exact_us    the time of the last round that was exact for all buckets
    busy        the buckets for which the latest round was inexact, each with the time of its own last exact round
    others_us   the time of the last exact round for all other buckets
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from peer.backup.leader.events import Round
from peer.backup.options import Options
from peer.backup.target.marks import MAX_BUSY_BUCKETS, Cover
from peer.base.times import SECOND_US
from peer.jobs.clocks import AGREE_S

ALL_BUCKETS: Final = ""
"""In place of a bucket's name. The leader uses it while the journals have missed changes, so that any key may be behind."""
MAX_WAIT_FOR_EXACT_S: Final = 15.0
MAX_SKEW_US: Final = 2 * AGREE_S * SECOND_US
"""How far the clocks of two peers can differ."""


@dataclass(slots=True)
class _RoundState:
    time_us: int
    inexact_buckets: set[str] = field(default_factory=set)
    backdated_us: int | None = None
    """The time of the earliest change that was read after this round, but is dated before it."""


class Coverage:
    def __init__(self, options: Options) -> None:
        self.cover = Cover()
        self._catch_up_interval_us = round(options.cover_wait_s * SECOND_US)
        self._rounds: dict[int, _RoundState] = {}
        self._catch_ups_us: deque[int] = deque(maxlen=options.cover_waits)
        """The times of the latest catch-ups since the last exact round. Its capacity is the number that COVER-3 needs."""
        self._wait_deadline_s = math.inf

    def begin_round(self, number: int, time_us: int, still_needed: Sequence[Round]) -> None:
        self._rounds = {round.number: self._rounds[round.number] for round in still_needed}
        self._rounds[number] = _RoundState(time_us)

    def record_change(self, read_in_round: int, changed_us: int) -> None:
        """Note a change from a journal in the earlier rounds that did not see it although it predates them (COVER-2).

        An entry that predates a round by more than any clock error is no new change, but the repair of an old replica."""
        for number, round in self._rounds.items():
            if number < read_in_round and 0 <= round.time_us - changed_us < MAX_SKEW_US:
                round.backdated_us = min(changed_us, round.backdated_us or changed_us)

    def record_copy(self, bucket: str, first_round: int, first_change_us: int, copied_change_us: int) -> None:
        """Mark the rounds that the copy of a key has made inexact (COVER-1).

        The key was queued in `first_round`, for a change at `first_change_us` (0 if unknown). What was copied is its state
        after a change at `copied_change_us`. If that is a later change, the backup never got the state in between."""
        for number, round in self._rounds.items():
            was_queued = number >= first_round and first_change_us <= round.time_us
            if was_queued and round.time_us < copied_change_us:
                round.inexact_buckets.add(bucket)
                if len(round.inexact_buckets) > MAX_BUSY_BUCKETS:
                    round.inexact_buckets = {ALL_BUCKETS}

    def should_wait_for_later_round(self, latest: Round, now_s: float) -> bool:
        """Whether a user who waits for the backup should wait on, because `latest` does not cover all its deletions.

        The first True starts a timer of MAX_WAIT_FOR_EXACT_S. After that the answer is False, which resets the timer."""
        round = self._rounds[latest.number]
        if (round.inexact_buckets or round.backdated_us) and now_s < self._wait_deadline_s:
            self._wait_deadline_s = min(self._wait_deadline_s, now_s + MAX_WAIT_FOR_EXACT_S)
            return True
        self._wait_deadline_s = math.inf
        return False

    def advance(self, finished: Sequence[Round], now_us: int) -> None:
        """Update `cover` with the rounds that have finished."""
        for number, time_us, _ in finished:
            round = self._rounds[number]
            if round.inexact_buckets:
                self._advance_other_buckets(round.inexact_buckets, time_us)
                self._count_catch_up(time_us, now_us)
            else:
                self._advance_all_buckets(time_us, round.backdated_us)

    def _advance_all_buckets(self, round_us: int, backdated_us: int | None) -> None:
        """Apply COVER-2 to an exact round."""
        covered_us = round_us if backdated_us is None else backdated_us - 1
        # The covered time never decreases, except to the round's time after the clock was set back.
        previous_us = min(self.cover.covered_us, round_us)
        self.cover = Cover(covered_us=max(covered_us, previous_us), exact_us=round_us, others_us=round_us)
        self._catch_ups_us.clear()

    def _advance_other_buckets(self, inexact_buckets: set[str], round_us: int) -> None:
        """Let the inexact buckets keep their previous exact times, and give the round's time to all others."""
        if ALL_BUCKETS not in inexact_buckets:
            busy = tuple((bucket, self.cover.exact_for(bucket)) for bucket in sorted(inexact_buckets))
            self.cover = self.cover._replace(others_us=round_us, busy=busy)

    def _count_catch_up(self, round_us: int, now_us: int) -> None:
        """Apply COVER-3 to an inexact round."""
        catch_ups_us = self._catch_ups_us
        if catch_ups_us and round_us < catch_ups_us[-1] + self._catch_up_interval_us:
            return  # it began too soon after the previous catch-up
        if len(catch_ups_us) == catch_ups_us.maxlen:  # enough catch-ups have followed the oldest one
            # A restore reads an exact time of 0 as unknown, and would not warn. So 1 stands for "never".
            self.cover = self.cover._replace(covered_us=catch_ups_us[0], exact_us=self.cover.exact_us or 1)
        catch_ups_us.append(now_us)
