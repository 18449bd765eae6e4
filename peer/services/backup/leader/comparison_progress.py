"""Estimates how far a comparison is, and notices when it does not advance."""

from typing import Final

from peer.base.reports.backups import ComparisonReport
from peer.replication.env import Env

JOB_WORK: Final = 50
"""Copying a small key takes about as long as listing this many."""
BYTES_PER_WORK: Final = 10_000
MAX_PART: Final = 0.99
MAX_STALL_S: Final = 3600.0


class ComparisonProgress:
    """The unit of `work` is one key in one listing. `steps` counts activity of any kind; a retry sets it back."""

    def __init__(self, env: Env, report: ComparisonReport) -> None:
        self._env = env
        self._report = report
        self.steps = self._most_steps = 0
        self.work = self._earlier_work = self._expected_work = 0
        self.stepped_s = self._estimated_s = env.now()

    def expect(self, remaining_work: int) -> None:
        """Begin a new estimate; 0 for none."""
        self._earlier_work, self._expected_work = self.work, remaining_work
        self._estimated_s = self._env.now()
        self._report.pop("part", None)
        self._report.pop("left_s", None)

    def step(self) -> None:
        self.steps += 1
        self.stepped_s = self._env.now()

    def update_report(self) -> None:
        if self.steps > self._most_steps:
            self._most_steps, self._report["advanced_us"] = self.steps, self._env.wall_us()
        if self._expected_work:
            self._report["part"] = min(MAX_PART, self.work / (self._earlier_work + self._expected_work))
        done = self.work - self._earlier_work
        if self._expected_work / 100 < done < self._expected_work:
            self._report["left_s"] = (self._env.now() - self._estimated_s) * (self._expected_work / done - 1)
        else:
            self._report.pop("left_s", None)

    def is_worth_waiting(self, began_s: float) -> bool:
        """Whether an error has lasted less long than it would take to repeat the work since `began_s`."""
        return self._env.now() - self.stepped_s < min(MAX_STALL_S, self.stepped_s - began_s)
