"""The widget that draws the map of all partitions, fitted to its size, with a cursor.

With colour and Unicode two rows of cells share a line of half blocks. Otherwise, and while something is marked, a cell is
the number of its live replicas, or a sign. The map is drawn again only when its contents or its size change.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import lru_cache
from itertools import groupby
from typing import ClassVar

from rich.segment import Segment
from rich.style import Style
from textual import events
from textual.binding import Binding, BindingType
from textual.message import Message
from textual.strip import Strip
from textual.widget import Widget

from peer.status.placement.partitions import UNAVAILABLE, class_of
from tui.partitions.heatmap import (
    SPOTS,
    Fit,
    cells_of,
    colour_of,
    fit,
    next_trouble,
    shade,
    shares_of,
    sign_of,
    spots_of,
    worst_in,
)

AXIS = 6
"""Columns for the number of the first partition of a row."""
AXIS_FROM = 36
NOTHING = -1


@dataclass(frozen=True, slots=True)
class Marks:
    """What is marked on the map: the partitions of one peer (`held`), or those of a key and its chunks (`spots`)."""

    held: Collection[int] | None = None
    spots: Mapping[int, str] | None = None

    def __bool__(self) -> bool:
        """Whether `held` or `spots` is given, even if it is empty."""
        return self.held is not None or self.spots is not None


@lru_cache(maxsize=512)
def _style(colour: str, behind: str, dim: bool, reverse: bool) -> Style:
    """The style with `colour` on the background `behind`; "" leaves either as it is."""
    return Style(color=colour or None, bgcolor=behind or None, dim=dim or None, reverse=reverse or None)


class MapView(Widget, can_focus=True):
    """The map of all partitions, with a cursor.

    The page sets three attributes. `unicode` and `colour` say what the terminal can show. `digits` draws the numbers of
    live replicas even where coloured blocks are possible.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("left,h", "move(-1, 0)", show=False),
        Binding("right,l", "move(1, 0)", show=False),
        Binding("up,k", "move(0, -1)", show=False),
        Binding("down,j", "move(0, 1)", show=False),
        Binding("pageup", "move(0, -8)", show=False),
        Binding("pagedown", "move(0, 8)", show=False),
        Binding("home,g", "end(-1)", show=False),
        Binding("end,G", "end(1)", show=False),
        Binding("comma", "step(-1)", show=False),
        Binding("full_stop", "step(1)", show=False),
    ]

    class Moved(Message):
        """The cursor has moved to another partition."""

    def __init__(self, *, id: str | None = None) -> None:
        """Begin with an empty map, for a terminal with Unicode and colour."""
        super().__init__(id=id)
        self.unicode = self.colour = True
        self.digits = False
        self.fit = Fit()
        self._ranks = b""
        self._cells = b""
        self._marks = Marks()
        self._shares: list[int] = []
        self._spots: dict[int, str] = {}
        self._dim = False
        self._cursor, self.exact = 0, False

    # --- what is shown

    def show(self, ranks: bytes, marks: Marks, *, dim: bool) -> None:
        """Replace the contents; `ranks` has each partition's rank (`peer.status.placement.partitions`). Draws nothing
        if they are the same as before."""
        if ranks == self._ranks and marks == self._marks and dim == self._dim:
            return
        self._ranks, self._marks, self._dim = ranks, marks, dim
        self._cursor = max(0, min(self._cursor, len(ranks) - 1))
        self.relay()

    def relay(self) -> None:
        """Fit the map to the current size and draw it."""
        across = self.size.width - self._axis
        self.fit = fit(len(self._ranks), across, self.size.height * (2 if self.blocks else 1))
        self._cells = cells_of(self._ranks, self.fit)
        held, spots = self._marks.held, self._marks.spots
        self._shares = shares_of(held, self.fit) if held is not None else []
        self._spots = spots_of(spots, self.fit) if spots is not None else {}
        self.refresh()

    @property
    def blocks(self) -> bool:
        """Whether the map is drawn as coloured half blocks, two rows of cells a line. That needs Unicode and colour,
        and neither `digits` nor marks."""
        return self.unicode and self.colour and not self.digits and not self._marks

    @property
    def _axis(self) -> int:
        """The width of the row labels in columns; 0 if the widget is too narrow for them."""
        return AXIS if self.size.width >= AXIS_FROM else 0

    @property
    def cursor(self) -> int | None:
        """The partition under the cursor: the one given to the last `go` if that was `exact`, else the worst of its
        cell. None while the map is empty."""
        if not self._ranks:
            return None
        return self._cursor if self.exact else worst_in(self._ranks, self.under)

    @property
    def under(self) -> range:
        """All partitions of the cell under the cursor."""
        return self.fit.within(self.fit.cell_of(self._cursor)) or range(self._cursor, self._cursor + 1)

    def go(self, partition: int, *, exact: bool) -> None:
        """Put the cursor on a partition if `exact`, else on the worst partition of its cell. Posts `Moved`, even if it
        was there already. Does nothing while the map is empty."""
        if not self._ranks:
            return
        self._cursor, self.exact = max(0, min(partition, len(self._ranks) - 1)), exact
        self.refresh()
        self.post_message(self.Moved())

    def go_to_trouble(self) -> bool:
        """Put the cursor on the next partition whose health class is not FULL, wrapping around. Returns False if there
        is none."""
        found = next_trouble(self._ranks, self.cursor or 0)
        if found is not None:
            self.go(found, exact=True)
        return found is not None

    # --- drawing

    def on_resize(self) -> None:
        """Lay the map out again, and post `Moved`."""
        self.relay()
        self.post_message(self.Moved())

    def render_line(self, y: int) -> Strip:
        """Draw line `y`: its label if there is room for labels, then its cells as half blocks or glyphs."""
        columns = self._blocks(y) if self.blocks else self._glyphs(y)
        surface = self.rich_style
        segments = [Segment(self._label(y), surface + Style(dim=True))] if self._axis else []
        for style, run in groupby(columns, key=lambda column: column[1]):
            segments.append(Segment("".join(words for words, _ in run), surface + style))
        return Strip(segments).adjust_cell_length(self.size.width, surface)

    def _label(self, y: int) -> str:
        """The number of the first partition of the row at the top of line `y`; blanks if the line above has that label,
        or if there is no such row."""
        lines = 2 if self.blocks else 1
        row = y * lines // self.fit.zoom_y
        began = y > 0 and (y - 1) * lines // self.fit.zoom_y == row
        first = row * self.fit.columns * self.fit.per_cell
        if began or row >= self.fit.rows:
            return " " * AXIS
        return f"{first:>{AXIS - 1}} "

    def _row(self, row: int) -> range:
        """The cells of a row of the map."""
        first = row * self.fit.columns
        return (
            range(first, min(first + self.fit.columns, self.fit.cells)) if row < self.fit.rows else range(0)
        )

    def _blocks(self, y: int) -> list[tuple[str, Style]]:
        """Line `y` of the map as half blocks: the upper half is one row of cells, the lower half the next one, or the
        same where cells are zoomed."""
        upper, lower = self._row(2 * y // self.fit.zoom_y), self._row((2 * y + 1) // self.fit.zoom_y)
        at = self.fit.cell_of(self._cursor) if self.has_focus else None
        drawn = []
        for column in range(max(len(upper), len(lower))):
            top = upper[column] if column < len(upper) else NOTHING
            bottom = lower[column] if column < len(lower) else NOTHING
            if at in (top, bottom):
                glyph = "◆" if top == bottom else "▲" if at == top else "▼"
                drawn.append((glyph * self.fit.zoom_x, _style("", "", False, True)))
                continue
            behind = colour_of(self._cells[bottom]) if bottom != NOTHING else ""
            drawn.append(
                ("▀" * self.fit.zoom_x, _style(colour_of(self._cells[top]), behind, self._dim, False))
            )
        return drawn

    def _glyphs(self, y: int) -> list[tuple[str, Style]]:
        """Line `y` of the map with one glyph for each cell."""
        at = self.fit.cell_of(self._cursor) if self.has_focus else None
        first_line = y % self.fit.zoom_y == 0
        drawn = []
        for cell in self._row(y // self.fit.zoom_y):
            glyph, bright = self._glyph(cell)
            colour = colour_of(self._cells[cell])
            words = (glyph if first_line else " ").ljust(self.fit.zoom_x)
            drawn.append((words, _style(colour, "", self._dim or not bright, cell == at)))
        return drawn

    def _glyph(self, cell: int) -> tuple[str, bool]:
        """The glyph of a cell, and whether it is drawn bright. Marks of ownership never hide a cell that is unavailable or
        unknown."""
        rank = self._cells[cell]
        if cell in self._spots:
            fancy, plain = SPOTS[self._spots[cell]]
            return fancy if self.unicode else plain, True
        if self._marks.held is not None and class_of(rank) < UNAVAILABLE:
            share = self._shares[cell] if cell < len(self._shares) else 0
            return shade(share, len(self.fit.within(cell)), unicode=self.unicode), share > 0
        return sign_of(rank), not self._marks

    # --- keys and mouse

    def action_move(self, across: int, down: int) -> None:
        """Move the cursor by `across` cells and `down` rows. A move past the end of a row continues in the adjacent
        row. A move beyond the first or the last cell does nothing."""
        cell = self.fit.cell_of(self._cursor) + across + down * self.fit.columns
        if 0 <= cell < self.fit.cells:
            self.go(self.fit.within(cell).start, exact=False)

    def action_end(self, which: int) -> None:
        """Move the cursor to the first cell if `which` is negative, else to the last."""
        self.go(0 if which < 0 else len(self._ranks) - 1, exact=False)

    def action_step(self, by: int) -> None:
        """Move the cursor by so many partitions, not cells."""
        self.go((self.cursor or 0) + by, exact=True)

    def on_click(self, event: events.Click) -> None:
        """Move the cursor to the clicked cell, if there is one."""
        cell = self.fit.cell_at(event.x - self._axis, event.y * (2 if self.blocks else 1))
        if event.x >= self._axis and cell is not None:
            self.go(self.fit.within(cell).start, exact=False)
