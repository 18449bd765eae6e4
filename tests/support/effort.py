"""How large tests are: small, unless TEST_FULL is set. TEST_SEEDS and TEST_MINUTES set the length of soak tests."""

import os
from collections.abc import Iterable
from typing import Any

import pytest

FULL = bool(os.environ.get("TEST_FULL"))
SEED = int(os.environ.get("TEST_SEED") or 0)
"""Added to the seeds of soak tests. `make test-soak` draws it."""


def few(small: int, full: int) -> int:
    """A number of repetitions, or a size."""
    return full if FULL else small


def examples(full: int) -> int:
    """Hypothesis's `max_examples`."""
    return few(min(full, max(10, full // 4)), full)


def seeds(small: int, full: int, first: int = 0) -> range:
    """The seeds of a soak test."""
    return range(SEED + first, SEED + first + int(os.environ.get("TEST_SEEDS") or few(small, full)))


def seconds(small: int, full: int) -> float:
    """How long a soak test causes faults; in a simulator, in virtual time."""
    minutes = os.environ.get("TEST_MINUTES")
    return 60 * float(minutes) if minutes else float(few(small, full))


def only(quick: Iterable[Any], repeats: Iterable[Any]) -> list[Any]:
    """The values of a test's parameter. Those of `repeats` are marked `slow`."""
    spread = (one if isinstance(one, tuple) else (one,) for one in repeats)
    return [*quick, *(pytest.param(*one, marks=pytest.mark.slow) for one in spread)]
