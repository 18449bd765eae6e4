"""The rates of requests, bytes and errors, as graphs that fill their panel. Pure."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from rich.text import Text
from textual.geometry import Size

from tui.members.rates import operations_text
from tui.model import DASH, figure_words, size_words
from tui.state import State
from tui.widgets.spark import graph, peak, sparkline

LABEL_WIDTH = 11
NUMBERS_WIDTH = 24
"""Columns for the newest value and the peak."""
MIN_SPARKLINE_WIDTH = 6
GRID_ROWS = 2
MIN_SECONDS = 60
"""A wide graph shows about this long a time in wider columns, so that it is full soon after the start."""


@dataclass(frozen=True, slots=True)
class Series:
    """The sum of some of `state.RATES`."""

    label: str
    rates: Sequence[str]
    words: Callable[[float | None], str]
    colour: str


REQUESTS = Series("requests/s", ("all",), figure_words, "cyan")
BYTES = Series(
    "bytes/s",
    ("bytes_in", "bytes_out"),
    lambda value: size_words(None if value is None else int(value)),
    "blue",
)
ERRORS = Series("errors/s", ("errors",), figure_words, "red")


def traffic_lines(state: State, size: Size, *, unicode: bool) -> list[Text]:
    """A line for each series. Spare rows go to the requests by operation, and then to graphs of requests and bytes."""
    spare = max(0, size.height - 4)
    graph_rows = {REQUESTS: spare - spare // 2, BYTES: spare // 2, ERRORS: 0}
    lines = []
    for series, rows in graph_rows.items():
        if rows:
            lines += _with_graph(state, series, Size(size.width, rows), unicode=unicode)
        else:
            lines.append(_with_sparkline(state, series, size.width, unicode=unicode))
        if series is REQUESTS and size.height > len(graph_rows):
            operations = operations_text(state.node_rates)
            lines.append(Text.assemble(("operations".ljust(LABEL_WIDTH), "bold"), operations or DASH))
    return lines


def _with_graph(state: State, series: Series, size: Size, *, unicode: bool) -> list[Text]:
    columns = max(1, size.width // MIN_SECONDS)
    values = _values(state, series, size.width // columns)
    widened = [value for value in values for _ in range(columns)]
    rows = graph(widened, size.width, size.height, unicode=unicode)
    dots = ("· " if unicode else ". ") * size.width
    lines = [_figures(series, values)]
    for number, row in enumerate(rows):
        has_grid = (len(rows) - number) % GRID_ROWS == 1
        cells = zip(row, dots, strict=False)
        line = Text("".join(dot if has_grid and cell == " " else cell for cell, dot in cells), series.colour)
        line.highlight_regex(r"[·. ]+", "bright_black")
        lines.append(line)
    return lines


def _with_sparkline(state: State, series: Series, width: int, *, unicode: bool) -> Text:
    room = width - LABEL_WIDTH - NUMBERS_WIDTH
    if room < MIN_SPARKLINE_WIDTH:
        return _figures(series, _values(state, series, MIN_SECONDS))
    values = _values(state, series, room)
    line = _figures(series, values)
    line.pad_right(width - room - line.cell_len)
    colour = series.colour if peak(values) else "bright_black"
    return line.append(sparkline(values, room, unicode=unicode), style=colour)


def _figures(series: Series, values: Sequence[float | None]) -> Text:
    newest = values[-1] if values else None
    return Text.assemble(
        (series.label.ljust(LABEL_WIDTH), "bold"),
        (f"{series.words(newest):>8}  ", "bold red" if series is ERRORS and newest else ""),
        (f"peak {series.words(peak(values) if values else None)}", "dim"),
    )


def _values(state: State, series: Series, seconds: int) -> list[float | None]:
    """One value a second, oldest first; None where a part of the sum was not reported."""
    each_second = zip(*(state.recent(rate, seconds) for rate in series.rates), strict=True)
    return [None if None in parts else sum(part or 0 for part in parts) for parts in each_second]
