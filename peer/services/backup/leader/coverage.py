"""Decides which deletions in a backup are safe to act on, because they cannot be half of a rename (BACKUP-7). Does no I/O.

Each key is copied as it is at the moment of its copy. A rename is a deletion plus an addition, so a finished round can lack
a file:

1. The file `a` is renamed to `b`. A round queues both keys.
2. Before they are copied, `b` is renamed to `c`. Only a later round will queue `c`.
3. The copies find `a` and `b` deleted. The round is finished, and the backup has the file under none of its names.

So restores and pruning ignore all deletions after the covered time, and in this example keep `a`.

COVER-1  A round is **exact** for a bucket if the backup got each key as it was at the round's time: a true snapshot. It is
    **inexact** if a queued key changed again between that time and its copy, as `b` did.
COVER-2  When a round that is exact for all buckets finishes, its time becomes the covered time. A file that was only
    renamed is then in the backup, under the name that it had at that time. The exception is a **backdated** change: one
    that a later round has read, but that a slow clock has dated before this round. The covered time stays before it.
COVER-3  A key that changes constantly makes all rounds inexact, which would stop pruning for ever. So the leader also
    counts **catch-ups**: moments at which an inexact round finishes. Once 30 more have followed (by default), the time of a
    catch-up becomes the covered time. This is a bet: a file is still missing only if it was renamed again before each copy.
"""

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from peer.base.jobs.clocks import AGREE_S
from peer.base.times import SECOND_US
from peer.services.backup.leader.events import Round
from peer.services.backup.options import Options
from peer.services.backup.target.claims import MAX_BUSY_BUCKETS, Cover

ALL_BUCKETS: Final = ""
"""Stands in place of a bucket's name if a round is inexact for unknown buckets, or for too many to list."""
MAX_WAIT_FOR_EXACT_S: Final = 15.0
MAX_SKEW_US: Final = 2 * AGREE_S * SECOND_US
"""How far the clocks of two peers can differ, if one is AGREE_S fast and the other is AGREE_S slow."""


@dataclass(slots=True)
class _RoundState:
    time_us: int
    inexact_buckets: set[str] = field(default_factory=set)
    backdated_us: int | None = None
    """The time of the earliest backdated change (COVER-2)."""


class Coverage:
    def __init__(self, options: Options) -> None:
        self.cover = Cover()
        """The result. If `covered_us` is later than `exact_us`, it rests on the bet (COVER-3), and a restore warns of
        that."""
        self._rounds: dict[int, _RoundState] = {}
        self._catch_ups_needed = options.cover_waits
        self._catch_up_interval_us = round(options.cover_wait_s * SECOND_US)
        self._catch_ups_us: deque[int] = deque(maxlen=self._catch_ups_needed)
        """The times of the latest catch-ups since the last exact round."""
        self._wait_deadline_s = math.inf

    # --- what happens before a round finishes

    def begin_round(self, number: int, time_us: int, still_needed: Sequence[Round]) -> None:
        """Begin to track a new round, and forget all earlier ones except those in `still_needed`."""
        self._rounds = {round.number: self._rounds[round.number] for round in still_needed}
        self._rounds[number] = _RoundState(time_us)

    def record_change(self, read_in_round: int, changed_us: int) -> None:
        """Take a change that was just read from a journal. Mark the earlier rounds for which it is backdated (COVER-2)."""
        for number, round in self._rounds.items():
            # Journals also list old values that a peer has received in a repair. Those are no new changes, and are
            # recognized by being older than a slow clock can explain.
            is_dated_just_before = 0 <= round.time_us - changed_us < MAX_SKEW_US
            if number < read_in_round and is_dated_just_before:
                round.backdated_us = min(changed_us, round.backdated_us or changed_us)

    def record_copy(self, bucket: str, first_round: int, first_change_us: int, copied_change_us: int) -> None:
        """Take the copy of one key, and mark the rounds that it has made inexact (COVER-1).

        Say that the key changed at 10:00 (`first_change_us`, or 0 if unknown), and was queued in `first_round`. It changed
        again at 10:05 (`copied_change_us`), and was copied only then. The rounds between 10:00 and 10:05 are inexact,
        because the backup never got the key as it was at their times."""
        for number, round in self._rounds.items():
            was_queued = number >= first_round and first_change_us <= round.time_us
            changed_again_after_round = round.time_us < copied_change_us
            if was_queued and changed_again_after_round:
                round.inexact_buckets.add(bucket)
                if len(round.inexact_buckets) > MAX_BUSY_BUCKETS:
                    round.inexact_buckets = {ALL_BUCKETS}

    def record_missed_changes(self, first_round: int, now_us: int) -> None:
        """Mark all rounds from `first_round` until now as inexact, because unknown keys were waiting for their copies."""
        self.record_copy(ALL_BUCKETS, first_round, first_change_us=0, copied_change_us=now_us)

    # --- finished rounds

    def should_wait_for_later_round(self, latest: Round, now_s: float) -> bool:
        """Whether to hold back the finished round `latest` from a user who is waiting for the backup to be complete.

        The user is better served by a round that covers all its deletions. But such a round may never come, so the wait
        ends after MAX_WAIT_FOR_EXACT_S. An answer of True starts or continues the wait, and False ends it."""
        round = self._rounds[latest.number]
        covers_all_deletions = not round.inexact_buckets and not round.backdated_us
        if covers_all_deletions or now_s >= self._wait_deadline_s:
            self._wait_deadline_s = math.inf
            return False
        self._wait_deadline_s = min(self._wait_deadline_s, now_s + MAX_WAIT_FOR_EXACT_S)
        return True

    def advance(self, finished: Sequence[Round], now_us: int) -> None:
        """Update `cover` with the rounds that have finished."""
        for round in finished:
            state = self._rounds[round.number]
            if state.inexact_buckets:
                self._advance_other_buckets(state.inexact_buckets, round.time_us)
                self._count_catch_up(round.time_us, now_us)
            else:
                self._advance_all_buckets(round.time_us, state.backdated_us)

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
        """Apply COVER-3 to an inexact round that began at `round_us`, and is finished at `now_us`."""
        catch_ups_us = self._catch_ups_us
        # A catch-up counts only if its round began some time (by default a minute) after the previous catch-up. Otherwise
        # a short burst of renames could span all of them.
        if catch_ups_us and round_us < catch_ups_us[-1] + self._catch_up_interval_us:
            return
        if len(catch_ups_us) == self._catch_ups_needed:  # with this one, enough have followed the oldest
            # A restore reads an exact time of 0 as unknown, and would not warn of the bet. So 1 stands for "never".
            self.cover = self.cover._replace(covered_us=catch_ups_us[0], exact_us=self.cover.exact_us or 1)
        catch_ups_us.append(now_us)  # a full deque drops the oldest
