"""How often tests repeat themselves: a few times in `make test`, and in full in `make test-full`, which sets TEST_FULL."""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Any

import pytest

FULL = bool(os.environ.get("TEST_FULL"))


def few(quick: int, full: int) -> int:
    """A number of repetitions, or a size."""
    return full if FULL else quick


def examples(full: int) -> int:
    """Hypothesis's `max_examples`."""
    return few(min(full, max(10, full // 4)), full)


def only(quick: Iterable[Any], full: Iterable[Any]) -> list[Any]:
    """The values of a test's parameter. The cases of `full` repeat those of `quick` with other values."""
    spread = (one if isinstance(one, tuple) else (one,) for one in full)
    return [*quick, *(pytest.param(*one, marks=pytest.mark.full) for one in spread)]
