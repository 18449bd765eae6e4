"""Values over time, and parts of a whole, as characters. Pure."""

from collections.abc import Sequence
from math import ceil

BLOCKS = "▁▂▃▄▅▆▇"
PLAIN = "_.:|#"
"""The first character means exactly zero in both. There is no full block, which would touch the row above."""
COLUMN = " ▁▂▃▄▅▆▇█"
PLAIN_COLUMN = " _:#"
"""A cell of a graph, from empty to full."""


def sparkline(values: Sequence[float | None], width: int, *, unicode: bool) -> str:
    """The last `width` values, the newest at the right, scaled to the largest of them. Unknown values are gaps."""
    steps = BLOCKS if unicode else PLAIN
    shown = values[-width:] if width > 0 else ()
    top = peak(shown)
    line = "".join(_step(value, top, steps) for value in shown)
    return line.rjust(max(width, 0))


def graph(values: Sequence[float | None], width: int, height: int, *, unicode: bool) -> list[str]:
    """Like `sparkline`, but `height` rows high. The top row comes first."""
    steps = COLUMN if unicode else PLAIN_COLUMN
    shown = values[-width:] if width > 0 else ()
    top, per_row = peak(shown), len(steps) - 1
    levels = [_level(value, top, height * per_row) for value in shown]
    return [
        "".join(steps[max(0, min(level - row * per_row, per_row))] for level in levels).rjust(width)
        for row in reversed(range(height))
    ]


def _level(value: float | None, top: float, highest: int) -> int:
    """0 for an unknown value, 1 for zero, and at least 2 for any other."""
    if value is None:
        return 0
    return 1 if value <= 0 else max(2, round(value / top * highest))


def peak(values: Sequence[float | None]) -> float:
    return max((value for value in values if value is not None), default=0.0)


def _step(value: float | None, top: float, steps: str) -> str:
    if value is None:
        return " "
    if value <= 0 or top <= 0:
        return steps[0]
    return steps[max(1, min(ceil(value / top * (len(steps) - 1)), len(steps) - 1))]


def bar(part: float, width: int, *, unicode: bool) -> str:
    """A part of a whole (0 to 1) as a bar. A part above 0 always fills at least one cell."""
    full, empty = ("■", "·") if unicode else ("#", ".")
    cells = round(max(0.0, min(part, 1.0)) * width)
    if part > 0:
        cells = max(1, cells)
    return full * cells + empty * (width - cells)
