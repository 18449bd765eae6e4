"""What the parts of one seeded run share, and how a run ends."""

import asyncio
import random
from collections import Counter
from collections.abc import Coroutine
from typing import Any

from tools.lab.sim.machine.loop import Crashed, Deadlock, Stuck, VirtualLoop
from tools.lab.sim.machine.result import Result
from tools.lab.sim.machine.story import Story


class Run:
    """The base of every world on virtual time. `story` and `details` are `keep` and `details` of `Story`."""

    def __init__(self, seed: int, loop: VirtualLoop, story: bool = False, details: bool = False) -> None:
        self.seed = seed
        self.loop = loop
        self.story = Story(loop.time, story, details)
        self.problems: list[str] = []
        self.reached: Counter[str] = Counter()

    def stream(self, name: str) -> random.Random:
        """Random numbers for one part of the run, so that its draws do not change those of the others."""
        return random.Random(f"{name} {self.seed}")

    def simulate(self, main: Coroutine[Any, Any, None]) -> None:
        """Run `main` to its end. Crashed, Deadlock, Stuck and failed assertions become problems; other errors are raised."""
        try:
            self.loop.run(main)
        except (Crashed, Deadlock, Stuck, AssertionError) as error:
            cause = f"; {error.__cause__!r}" if error.__cause__ else ""
            self.problems.append(f"the run broke: {type(error).__name__}: {error}{cause}")

    def result(self, operations: int, outcomes: Counter[str], *counts: Counter[str]) -> Result:
        """The result of the run so far. `counts` are added to the story's safeguards."""
        story = self.story
        return Result(
            self.seed, self.problems, operations, self.loop.now, story.digest(), story.faults,
            sum(counts, story.safeguards), outcomes, story.lines, reached=self.reached,
        )  # fmt: skip


def end_watchers(watchers: list[asyncio.Task[None]]) -> None:
    """Cancel tasks that should have run until now. Raises the error of one that has not."""
    for watcher in watchers:
        if watcher.done():
            watcher.result()
        watcher.cancel()
