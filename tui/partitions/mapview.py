"""The widget that draws the map of all partitions, fitted to its size, with a cursor.

Rows are stretched to the widget's width. The map is drawn again only when its contents or its size change.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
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

from peer.status.placement.partitions import DEGRADED, MOVING, class_of
from tui.partitions.heatmap import (
    INK,
    SPOTS,
    Badge,
    Fit,
    Tile,
    cells_of,
    colour_of,
    fit,
    next_trouble,
    run_text,
    sign_of,
    spots_of,
    tile_of,
    worst_in,
)

AXIS = 6
"""Columns for the number of the first partition of a row."""
AXIS_FROM = 36


@dataclass(frozen=True, slots=True)
class Marks:
    """What the map shows beside health: an owner for each partition, and the `spots` of a key and its chunks."""

    owners: Sequence[Badge | None] = ()
    spots: Mapping[int, str] = field(default_factory=dict)


@lru_cache(maxsize=512)
def _style(tile: Tile, colour: bool, dim: bool) -> Style:
    if not (colour and tile.colour):
        return Style(reverse=tile.solid, bold=tile.solid, dim=dim and not tile.solid)
    return Style(color=INK, bgcolor=tile.colour) if tile.solid else Style(color=tile.colour, dim=dim)


class MapView(Widget, can_focus=True):
    """The map of all partitions, with a cursor.

    The page sets three attributes. `unicode` and `colour` say what the terminal can show. `digits` draws the numbers of
    live replicas instead of the owners.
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
        self._marks = Marks()
        self._tiles: list[Tile] = []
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
        self.fit = fit(len(self._ranks), self._across, self.size.height)
        cells, marks = cells_of(self._ranks, self.fit), self._marks
        # The peers' colours recede if something else must stand out.
        worst = class_of(max(cells, default=0))
        is_calm = worst < DEGRADED and (worst == MOVING or not marks.spots) and not self._dim
        self._tiles = []
        for cell, rank in enumerate(cells):
            owners = marks.owners[cell * self.fit.per_cell : (cell + 1) * self.fit.per_cell]
            if self.digits:
                self._tiles.append(Tile(sign_of(rank), colour_of(rank)))
            else:
                self._tiles.append(tile_of(rank, owners, solid=is_calm and self.colour, unicode=self.unicode))
        for cell, kind in spots_of(marks.spots, self.fit).items():
            self._tiles[cell] = Tile(" ", "", solid=True, label=SPOTS[kind][not self.unicode])
        self.refresh()

    @property
    def _across(self) -> int:
        return self.size.width - self._axis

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
        """Draw line `y`: the number of its first partition if there is room, then its cells."""
        surface, dim = self.rich_style, self._dim or bool(self._marks.spots)
        cells = [cell for x in range(self._across) if (cell := self._cell_at(x, y)) is not None]
        is_top = y % self.fit.zoom_y == 0
        segments = []
        if cells and self._axis:
            label = f"{cells[0] * self.fit.per_cell} " if is_top else ""
            segments.append(Segment(label.rjust(AXIS), surface + Style(dim=True)))
        for tile, run in groupby(cells, key=self._tile):
            text = run_text(tile if is_top else tile._replace(label=""), len(list(run)))
            segments.append(Segment(text, surface + _style(tile, self.colour, dim)))
        return Strip(segments).adjust_cell_length(self.size.width, surface)

    def _cell_at(self, x: int, y: int) -> int | None:
        return self.fit.cell_at(x * self.fit.columns * self.fit.zoom_x // self._across, y)

    def _tile(self, cell: int) -> Tile:
        tile = self._tiles[cell]
        is_cursor = self.has_focus and cell == self.fit.cell_of(self._cursor)
        # A spot has no colour, and keeps its sign under the cursor.
        return Tile(" ", "", solid=True, label=">") if is_cursor and tile.colour else tile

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
        cell = self._cell_at(event.x - self._axis, event.y)
        if event.x >= self._axis and cell is not None:
            self.go(self.fit.within(cell).start, exact=False)
