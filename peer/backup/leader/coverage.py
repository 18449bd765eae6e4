"""Decides what a claim says besides its time: up to when removals are covered, and the last exact times (BACKUP-7). Pure.

A claim allows each key a later state, and so a file that is renamed twice can be absent under all three names.

COVER-1  A round is **exact** for a bucket unless one of its keys was uncopied at the round's time, and changed before it
    was read. While a comparison fills a gap, nobody knows which keys are uncopied, and no round is exact.
COVER-2  A round that is exact for all buckets **covers** the removals before it: whatever was only moved is at the target
    under the name that it had then. A change that is noted later is not covered, whichever clock has dated it.
COVER-3  A key that never holds still would stop all pruning. So a removal also counts as covered once the backup has caught
    up `Options.cover_waits` times since. A restore says so, as the exact time then lies before the covered one.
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
AWAIT_S: Final = 15.0
MAX_SKEW_US: Final = 2 * AGREE_S * SECOND_US
"""An older entry of a journal comes from a repair."""


@dataclass(slots=True)
class _Open:
    time_us: int
    inexact: set[str] = field(default_factory=set)
    backdated_us: int | None = None
    """The earliest change that was noted after the round, and dated before it."""


class Coverage:
    def __init__(self, options: Options) -> None:
        self.cover = Cover()
        self._wait_us = round(options.cover_wait_s * SECOND_US)
        self._rounds: dict[int, _Open] = {}
        self._waits_us: deque[int] = deque(maxlen=options.cover_waits)
        self._awaits_until_s = math.inf

    def begin_round(self, number: int, time_us: int, counted: Sequence[Round]) -> None:
        """Note a new round, and forget all earlier ones but `counted`."""
        self._rounds = {round.number: self._rounds[round.number] for round in counted}
        self._rounds[number] = _Open(time_us)

    def record_change(self, number: int, changed_us: int) -> None:
        """The round with this number has read a change in a journal."""
        for earlier, round in self._rounds.items():
            if earlier < number and 0 <= round.time_us - changed_us < MAX_SKEW_US:
                round.backdated_us = min(changed_us, round.backdated_us or changed_us)

    def record_copy(self, bucket: str, number: int, first_us: int, last_us: int) -> None:
        """A key was uncopied from this round on, by a change at `first_us`. Its state since `last_us` was copied."""
        for later, round in self._rounds.items():
            if later >= number and first_us <= round.time_us < last_us:
                round.inexact.add(bucket)
                if len(round.inexact) > MAX_BUSY_BUCKETS:
                    round.inexact = {ALL_BUCKETS}

    def should_wait_for_later_round(self, last: Round, now_s: float) -> bool:
        """Whether a claim that somebody waits for should rather be of a later round, which may cover all its removals."""
        round = self._rounds[last.number]
        if (round.inexact or round.backdated_us) and now_s < self._awaits_until_s:
            self._awaits_until_s = min(self._awaits_until_s, now_s + AWAIT_S)
            return True
        self._awaits_until_s = math.inf
        return False

    def advance(self, done: Sequence[Round], now_us: int) -> None:
        """All keys of these rounds are copied."""
        for number, time_us, _ in done:
            round, cover = self._rounds[number], self.cover
            if not round.inexact:
                covered_us = time_us if round.backdated_us is None else round.backdated_us - 1
                self.cover = Cover(max(covered_us, min(cover.covered_us, time_us)), time_us, time_us)
                self._waits_us.clear()
                continue
            if ALL_BUCKETS not in round.inexact:
                busy = tuple((bucket, cover.exact_for(bucket)) for bucket in sorted(round.inexact))
                self.cover = cover._replace(others_us=time_us, busy=busy)
            self._count_wait(time_us, now_us)

    def _count_wait(self, time_us: int, now_us: int) -> None:
        waits_us = self._waits_us
        if not waits_us or time_us >= waits_us[-1] + self._wait_us:
            if len(waits_us) == waits_us.maxlen:  # COVER-3
                self.cover = self.cover._replace(covered_us=waits_us[0], exact_us=self.cover.exact_us or 1)
            waits_us.append(now_us)
