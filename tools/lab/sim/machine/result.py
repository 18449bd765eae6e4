"""The result of one simulated run."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class Result:
    """The result of one run. `problems` is empty if every promise held."""

    seed: int
    problems: list[str]
    operations: int
    virtual_s: float
    digest: str
    faults: Counter[str]
    safeguards: Counter[str]
    outcomes: Counter[str]
    lines: list[str]
    reached: Counter[str] = field(default_factory=Counter, kw_only=True)
    """How often each tiny limit was reached."""

    @property
    def ok(self) -> bool:
        """Whether the run found no problem."""
        return not self.problems
