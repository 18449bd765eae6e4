"""Counts and prints the problems that come up while a restore sends a backup to a cluster.

There are three levels:

- A **failure** means that something was not restored. It is printed at once, unless it was announced or printed before.
- A **warning** means that something may be missing. It is printed at once, and makes the exit code 7 (partial success).
- A **remark** only informs. Remarks are collected, so that each text is printed once, however often it came up.
"""

from collections import Counter
from collections.abc import Callable

from atoll.errors import AtollError, Unavailable
from tools.clikit.parallel import Tally
from tools.restoring.reading.source import Damaged

MAX_DISTINCT_TEXTS = 100
MAX_NAMED = 20
"""How many objects are named one by one in messages of the same kind."""


class TooManyFailures(Unavailable):
    """The cluster or the backup's storage has failed to answer many times in a row."""


class RestoreReport:
    def __init__(self, jobs: int, print_line: Callable[[str], None]) -> None:
        """`jobs` is the number of parallel uploads. The more there are, the more failures in a row are tolerated."""
        self.print_line = print_line
        self.tally = Tally(jobs, print_line)
        """Counts the versions of objects that succeeded, and in `tally.failed` the failures of any kind."""
        self.damaged = 0
        self.rejected = 0
        self.warnings = 0
        self.rejected_accounts = 0
        """How many of the warnings are about accounts that the cluster does not accept."""
        self.is_repeated = False
        """Whether an earlier run began to restore the entire backup here, so that people may have used the cluster since."""
        self._remarks = Counter[str]()
        self._maybe_deleted_count = self._unnamed_count = 0

    @property
    def transient_failures(self) -> int:
        """The number of failures that another run may not have, such as timeouts."""
        return self.tally.failed - self.damaged - self.rejected

    def fail(self, name: str, error: AtollError) -> None:
        if isinstance(error, Damaged):
            self.damaged += 1
        may_go_on = self.tally.count(name, error)  # this also prints the error
        if not may_go_on:
            raise TooManyFailures(str(error))

    def warn(self, text: str) -> None:
        self.warnings += 1
        self.print_line(f"atoll: {text}")

    def remark(self, text: str) -> None:
        """An empty text is ignored."""
        if text and (text in self._remarks or len(self._remarks) < MAX_DISTINCT_TEXTS):
            self._remarks[text] += 1

    def remark_if_maybe_deleted_on_purpose(self, name: str) -> None:
        """In a repeated run, name the object, bucket or account that was just restored.

        The earlier run may have missed it. But that run may also have restored it, and somebody has deleted it since."""
        self._maybe_deleted_count += 1
        if not self.is_repeated:
            return
        if self._maybe_deleted_count <= MAX_NAMED:
            self.remark(
                f"{name} is restored now; if somebody had deleted it here on purpose, delete it again"
            )
        else:
            self._unnamed_count += 1

    def pop_remarks(self) -> list[str]:
        """Return the remarks that were collected since the last call, as lines to print."""
        remarks, self._remarks = self._remarks, Counter()
        if unnamed := self._unnamed_count:
            advice = "if somebody had deleted any here on purpose, delete them again"
            remarks[f"this run has also restored {unnamed:,} more that were missing; {advice}"] = 1
            self._unnamed_count = 0
        return [
            f"note: {text}" + (f" ({count:,} times)" if count > 1 else "") for text, count in remarks.items()
        ]
