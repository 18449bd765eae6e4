"""Decides up to when the deletions in a backup are safe to act on (BACKUP-7). Does no I/O.

A backup that is "complete up to T" has each key as it was at T or later. That is not a snapshot: a rename is a deletion plus
an addition, and a file that is renamed twice during the copy can be absent under all three names. So restores and pruning
ignore deletions after the **covered** time. This module computes that time from the leader's rounds, its periodic passes
over the peers' journals of changes. The result is a `Cover`, which is written to the backup together with T.

COVER-1  A round is **exact** for a bucket if the backup got each key as it was at the round's time. It is inexact if a key
    was uncopied at that time, and changed again before it was read. While a full comparison searches for missed changes,
    the uncopied keys are unknown, and no round is exact.
COVER-2  A round that is exact for all buckets covers the deletions before it: a file that was only renamed is in the backup
    under the name that it had then. A change that a later round reads is not covered, even if a slow clock dated it earlier.
COVER-3  A key that changes constantly would stop all pruning. So a deletion also counts as covered once the backup has
    caught up `Options.cover_waits` times since. A restore warns of that, as the exact time is then before the covered one.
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
MAX_WAIT_FOR_EXACT_S: Final = 15.0
MAX_SKEW_US: Final = 2 * AGREE_S * SECOND_US
"""A journal entry that is older than this comes from a repair, not from a slow clock."""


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
        """The times at which the backup has caught up since the last exact round (COVER-3)."""
        self._wait_deadline_s = math.inf

    def begin_round(self, number: int, time_us: int, still_needed: Sequence[Round]) -> None:
        self._rounds = {round.number: self._rounds[round.number] for round in still_needed}
        self._rounds[number] = _RoundState(time_us)

    def record_change(self, read_in_round: int, changed_us: int) -> None:
        """Check whether a change from a journal is dated before a round that did not see it (COVER-2)."""
        for number, round in self._rounds.items():
            if number < read_in_round and 0 <= round.time_us - changed_us < MAX_SKEW_US:
                round.backdated_us = min(changed_us, round.backdated_us or changed_us)

    def record_copy(self, bucket: str, first_round: int, first_change_us: int, copied_change_us: int) -> None:
        """Record that a key was copied. It had been waiting since `first_round`, for a change at `first_change_us`.

        The copied state dates from `copied_change_us`, so the rounds between the two times are inexact (COVER-1)."""
        for number, round in self._rounds.items():
            if number >= first_round and first_change_us <= round.time_us < copied_change_us:
                round.inexact_buckets.add(bucket)
                if len(round.inexact_buckets) > MAX_BUSY_BUCKETS:
                    round.inexact_buckets = {ALL_BUCKETS}

    def should_wait_for_later_round(self, latest: Round, now_s: float) -> bool:
        """Whether a user who waits for the backup should wait a little longer, for a round that covers all deletions."""
        round = self._rounds[latest.number]
        if (round.inexact_buckets or round.backdated_us) and now_s < self._wait_deadline_s:
            self._wait_deadline_s = min(self._wait_deadline_s, now_s + MAX_WAIT_FOR_EXACT_S)
            return True
        self._wait_deadline_s = math.inf
        return False

    def advance(self, finished: Sequence[Round], now_us: int) -> None:
        """Update `cover` with rounds whose keys are all copied."""
        for number, time_us, _ in finished:
            round, cover = self._rounds[number], self.cover
            if not round.inexact_buckets:
                covered_us = time_us if round.backdated_us is None else round.backdated_us - 1
                # The covered time never decreases, unless the clock was set back.
                self.cover = Cover(max(covered_us, min(cover.covered_us, time_us)), time_us, time_us)
                self._catch_ups_us.clear()
                continue
            if ALL_BUCKETS not in round.inexact_buckets:
                # The inexact buckets keep their previous exact times, and all others advance.
                busy = tuple((bucket, cover.exact_for(bucket)) for bucket in sorted(round.inexact_buckets))
                self.cover = cover._replace(others_us=time_us, busy=busy)
            self._count_catch_up(time_us, now_us)

    def _count_catch_up(self, round_us: int, now_us: int) -> None:
        """Apply COVER-3. A round counts only if it began at least the interval after the previous catch-up."""
        catch_ups_us = self._catch_ups_us
        if not catch_ups_us or round_us >= catch_ups_us[-1] + self._catch_up_interval_us:
            if len(catch_ups_us) == catch_ups_us.maxlen:
                # A restore warns only if the exact time is not 0, so 1 stands for "never".
                self.cover = self.cover._replace(
                    covered_us=catch_ups_us[0], exact_us=self.cover.exact_us or 1
                )
            catch_ups_us.append(now_us)
