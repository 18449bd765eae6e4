"""Counts completed repairs, and remembers when the last one was made."""

from peer.base.reports.report import TallyReport
from peer.replication.env import Env


class Tally:
    def __init__(self, env: Env) -> None:
        self._env = env
        self.count = 0
        self.last_us = 0

    def add(self, count: int) -> None:
        if count:
            self.count += count
            self.last_us = self._env.wall_us()


def report_of(*tallies: Tally) -> TallyReport:
    """The sum of these tallies."""
    return {
        "count": sum(tally.count for tally in tallies),
        "last_us": max(tally.last_us for tally in tallies),
    }
