"""Decides when a backup's full target is pruned out of turn. Does no I/O.

Pruning lists the whole target, so it is repeated only if something can have become prunable. A run therefore notes what it
has to keep, and why: either the retention has not ended, or the deletion is later than the covered time (BACKUP-7).
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from peer.backup.options import Options
from peer.backup.target.folders import Folder, Horizon
from peer.base.backoff import Backoff
from peer.base.times import SECOND_US


@dataclass
class Kept:
    """For each reason to keep old files, the time of the earliest deletion or replacement; infinite if there is none."""

    retained_us: float = math.inf
    uncovered_us: float = math.inf

    def add(self, folder: Folder, retention: Horizon, covered_us: int) -> None:
        """`retention` is the horizon as it would be without the covered time."""
        for named_us, listed_us in folder.superseding_times():
            if named_us > retention.named_us or listed_us > retention.listed_us:
                self.retained_us = min(self.retained_us, max(named_us, listed_us))
            elif named_us > covered_us:
                self.uncovered_us = min(self.uncovered_us, named_us)


class PruningSchedule:
    def __init__(self, options: Options, created_us: int) -> None:
        self._options = options
        self._kept = Kept(retained_us=created_us)  # until the first run, anything may have been deleted
        self._written_us = math.inf
        """The time of the first copy since the last run began. It may have replaced or deleted something."""
        self._pause_s, self._began_s = 0.0, -math.inf

    def record_write(self, now_us: int) -> None:
        self._written_us = min(self._written_us, now_us)

    def begin_run(self) -> None:
        self._kept.retained_us = min(self._kept.retained_us, self._written_us)  # in case the run fails
        self._written_us = math.inf

    def end_run(self, kept: Kept) -> None:
        self._kept = kept

    def is_blocked_by(self, covered_us: int) -> bool:
        """Whether the target has files that only this covered time keeps from being pruned."""
        return covered_us < self._kept.uncovered_us < math.inf

    def reset_pause(self) -> None:
        self._pause_s = 0.0

    def take_turn(self, now_s: float, now_us: int, keep_s: int, covered_us: int) -> bool:
        """Whether a run is to begin now at a full target. The pauses between such runs double until `reset_pause`."""
        has_expired = min(self._kept.retained_us, self._written_us) <= now_us - keep_s * SECOND_US
        is_covered_now = self._kept.uncovered_us <= covered_us
        pause_s = Backoff(self._options.round_s, self._options.compare_s).after(self._pause_s)
        if not (has_expired or is_covered_now) or now_s < self._began_s + pause_s:
            return False
        self._pause_s, self._began_s = pause_s, now_s
        return True
