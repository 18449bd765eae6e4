"""Negative controls: remove one safeguard at a time, and check that the judges notice.

A checker that has never failed proves nothing. The product has no switches for this: while a seed runs, a control
replaces the method or function that is the safeguard. The same seed must pass with the safeguard in place.

A replacement looks its target up when it is made. So after a target was renamed, its list of controls cannot be imported.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import NamedTuple
from unittest.mock import patch

from tools.lab.sim.machine.result import Result


@dataclass(frozen=True)
class Replaced:
    """`by` takes the place of the attribute `name` of a class or module. Raises AttributeError if there is none."""

    owner: object
    name: str
    by: object

    def __post_init__(self) -> None:
        getattr(self.owner, self.name)


def replacing(replaced: Sequence[Replaced]) -> ExitStack:
    """Make these replacements, until the end of the `with` block."""
    undo = ExitStack()
    for one in replaced:
        undo.enter_context(patch.object(one.owner, one.name, one.by))
    return undo


def wrapped(owner: object, name: str, around: Callable[..., object]) -> Replaced:
    """Replace a function or method by `around`, which gets the real one before the arguments."""
    real = getattr(owner, name)
    return Replaced(owner, name, lambda *arguments, **named: around(real, *arguments, **named))


def built_with(kind: type, **forced: object) -> Replaced:
    """Have every instance of a class built with these keyword arguments."""
    return wrapped(kind, "__init__", lambda real, *arguments, **named: real(*arguments, **named | forced))


def answering(value: object) -> Callable[..., Awaitable[object]]:
    """A coroutine function that does nothing, and returns `value`."""

    async def answer(*_: object) -> object:
        return value

    return answer


class Caught(NamedTuple):
    """The first seed that noticed a missing safeguard, and the problem that it reported."""

    seed: int
    problem: str


@dataclass(frozen=True)
class Control:
    """One safeguard to remove, and the simulation that shows its absence soonest."""

    name: str
    breaks: str
    replaced: Sequence[Replaced]
    simulate: Callable[..., Result]
    """(seed, story=...)"""
    seeds: int
    """If so many seeds do not notice, the control has failed."""
    shows: tuple[str, ...] = ("",)
    """How the problems begin that count. An undecided check never does."""

    def removed(self) -> ExitStack:
        """Remove the safeguard, until the end of the `with` block."""
        return replacing(self.replaced)

    def run(self, seed: int, unsafe: bool, story: bool = False, **more: bool) -> Result:
        """Run one seed: without the safeguard if `unsafe`, otherwise with it."""
        with self.removed() if unsafe else ExitStack():
            return self.simulate(seed, story=story, **more)

    def hunt(self, first: int = 0, seeds: int = 0) -> Caught | None:
        """Run seeds from `first` on without the safeguard, until one notices. `seeds` may raise their number."""
        for seed in range(first, first + max(seeds, self.seeds)):
            for problem in self.run(seed, unsafe=True).problems:
                if problem.startswith(self.shows) and not problem.startswith("undecided"):
                    return Caught(seed, problem)
        return None


def by_name(*controls: Control) -> dict[str, Control]:
    return {control.name: control for control in controls}
