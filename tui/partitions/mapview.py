"""The widget that draws the map of all partitions, fitted to its size, with a cursor.

The map is drawn again only when its contents or its size change.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import groupby
from typing import ClassVar

from rich.segment import Segment
from rich.style import Style
from textual import events
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.message import Message
from textual.strip import Strip
from textual.widget import Widget

from tui.partitions.bands import NOBODY, Copy, Groups, Run, bands_of, bars_of, cells_of, runs_of
from tui.partitions.heatmap import (
    COLOURS,
    FILLS,
    INK,
    SPOTS,
    Tile,
    colour_of,
    copy_tile,
    health_tile,
    next_trouble,
    run_text,
    sign_of,
    with_health,
    worst_in,
)
from tui.partitions.ranks import UNKNOWN

AXIS = 9
"""Columns for the names of the bands."""
MAX_LANE_LINES = 12


@dataclass(frozen=True, slots=True)
class Marks:
    """What the map shows beside health. `tiles` is by a copy's (member, giver). `spots` marks a key and its chunks."""

    groups: Groups = field(default_factory=dict)
    pending: frozenset[int] = frozenset()
    tiles: Mapping[tuple[str, str | None], Tile] = field(default_factory=dict)
    selected: str | None = None
    is_coded: bool = False
    spots: Mapping[int, str] = field(default_factory=dict)


@lru_cache(maxsize=512)
def _style(tile: Tile, colour: bool, dim: bool) -> Style:
    if not (colour and tile.colour):
        return Style(reverse=tile.solid, bold=tile.solid, dim=dim and not tile.solid)
    if tile.solid:
        return Style(color=INK, bgcolor=COLOURS[UNKNOWN] if dim else tile.colour, bold=True)
    return Style(color=tile.colour, dim=dim)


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
        super().__init__(id=id)
        self.unicode = self.colour = True
        self.digits = False
        self.has_bands = True
        self._ranks = b""
        self._marks = Marks()
        self._runs: list[Run] = []
        self._cells: list[list[list[Copy]]] = []
        self._tiles: list[list[Tile]] = []
        self._spots: dict[tuple[int, int], str] = {}
        self._dim = False
        self._room = Size()
        self._lane = self._x = 0
        self._cursor, self.exact = 0, False

    # --- what is shown

    def show(self, ranks: bytes, marks: Marks, *, dim: bool) -> None:
        """`ranks` has each partition's rank (`tui.partitions.ranks`)."""
        if ranks == self._ranks and marks == self._marks and dim == self._dim:
            return
        self._ranks, self._marks, self._dim = ranks, marks, dim
        self._cursor = max(0, min(self._cursor, len(ranks) - 1))
        self.lay_out()

    def lay_out(self) -> None:
        # A page that is just being shown has no size yet, and draws one frame before it has.
        self._room = self.size or self._room or self.screen.size
        marks, ranks, (width, height) = self._marks, self._ranks, self._room
        self._runs = runs_of(marks.groups, self._runs, width - AXIS, height)
        self.has_bands = bool(self._runs)
        if self.has_bands:
            lanes = bands_of(self._runs, ranks, marks.pending)
        else:
            lanes = bars_of(marks.groups, ranks, marks.pending, [member for member, _ in marks.tiles], height)
        self._cells = cells_of(lanes, max(1, width - self._axis))
        self._tiles = [[self._tile(cell) for cell in lane] for lane in self._cells]
        if self.has_bands:
            self._tiles.append(
                [health_tile(self._rank(cell), unicode=self.unicode) for cell in self._cells[0]]
            )
        # KEY sorts after CHUNK, so the key's mark wins where both are in one cell.
        self._spots = {
            (lane, x): SPOTS[kind][not self.unicode]
            for lane, cells in enumerate(self._cells if marks.spots else ())
            for x, cell in enumerate(cells)
            if (kind := max(marks.spots.get(copy.partition, "") for copy in cell))
        }
        self._place_cursor()

    def _rank(self, cell: list[Copy]) -> int:
        return max(self._ranks[copy.partition] for copy in cell)

    def _tile(self, cell: list[Copy]) -> Tile:
        marks, rank = self._marks, self._rank(cell)
        if self.digits:
            return Tile(sign_of(rank), colour_of(rank))
        vacant = copy_tile(None, is_behind=False, unicode=self.unicode)
        # A bar names no givers: their runs would be too short for any label.
        tiles = [
            marks.tiles.get(
                (copy.member, NOBODY if copy.giver and not self.has_bands else copy.giver), vacant
            )
            for copy in cell
            if marks.selected is None or marks.selected in (copy.member, copy.giver)
        ] or [Tile(FILLS["other"][not self.unicode], COLOURS[UNKNOWN])]
        tile = next((tile for tile in tiles if tile.fill in FILLS["down"]), tiles[len(tiles) // 2])
        return tile if self.has_bands else with_health(tile, rank)

    @property
    def _axis(self) -> int:
        return AXIS if self.has_bands else 0

    @property
    def _lane_lines(self) -> int:
        """The height of a lane, with the gap below it."""
        # Bands end with the line of health. The last bar needs no gap.
        height = self.size.height + (-1 if self.has_bands else 1)
        return max(1, min(MAX_LANE_LINES, height // max(1, len(self._cells))))

    @property
    def cursor(self) -> int | None:
        """The partition under the cursor: the one given to `go` while `exact`, else the worst of its cell."""
        if not self._ranks:
            return None
        return self._cursor if self.exact else worst_in(self._ranks, self.cell_partitions)

    @property
    def cell_partitions(self) -> set[int]:
        """All partitions of the cell under the cursor."""
        return (
            {copy.partition for copy in self._cells[self._lane][self._x]} if self._cells else {self._cursor}
        )

    def go(self, partition: int) -> None:
        self._cursor, self.exact = max(0, min(partition, len(self._ranks) - 1)), True
        self._place_cursor()
        self.post_message(self.Moved())

    def _go_to_cell(self, lane: int, x: int) -> None:
        self._lane, self._x, self.exact = lane, x, False
        self._place_cursor()
        self.post_message(self.Moved())

    def _place_cursor(self) -> None:
        """Draw the cursor on the nearest cell, or, if it is `exact`, on the first copy of its partition."""
        if self.exact:
            places = (
                (index, column)
                for index, cells in enumerate(self._cells)
                for column, cell in enumerate(cells)
                if any(copy.partition == self._cursor for copy in cell)
            )
            self._lane, self._x = next(places, (self._lane, self._x))
        if self._cells:
            self._lane = max(0, min(self._lane, len(self._cells) - 1))
            self._x = max(0, min(self._x, len(self._cells[self._lane]) - 1))
        self.refresh()

    def go_to_trouble(self) -> bool:
        """Put the cursor on the next partition that is not healthy. Return False if there is none."""
        partition = next_trouble(self._ranks, self.cursor or 0)
        if partition is not None:
            self.go(partition)
        return partition is not None

    # --- drawing

    def on_resize(self) -> None:
        self.lay_out()
        self.post_message(self.Moved())

    def render_line(self, y: int) -> Strip:
        surface, (lane, line) = self.rich_style, divmod(y, self._lane_lines)
        is_health = lane == len(self._cells)
        lines = 1 if is_health else max(1, self._lane_lines - 1)
        if lane >= len(self._tiles) or line >= lines:
            return self._with_signs(Strip.blank(self.size.width, surface), lane, line)
        is_middle = line == lines // 2
        name = "health" if is_health else "fragment" if self._marks.is_coded else f"copy {lane + 1}"
        axis = (name if is_middle else "").ljust(AXIS)[: self._axis]
        segments = [Segment(axis, surface + Style(dim=True))]
        edge = " " if self.colour and self.has_bands else FILLS["edge"][not self.unicode]
        for tile, run in groupby(self._tiles[lane]):
            text = run_text(tile, len(list(run)), edge, labelled=is_middle)
            segments.append(Segment(text, surface + _style(tile, self.colour, self._dim)))
        strip = Strip(segments).adjust_cell_length(self.size.width, surface)
        return self._with_signs(strip, lane, line)

    def _with_signs(self, strip: Strip, lane: int, line: int) -> Strip:
        """Add the cursor and the marks of a lookup. If a lane has one line, the marks go below it, to hide no name."""
        spots = self._spots if line == (1 if self._lane_lines == 2 else 0) else {}
        cursor = {(self._lane, self._x): ">"} if self.has_focus and self._cells and line == 0 else {}
        for (index, x), sign in (cursor | spots).items():
            if index == lane:
                mark = Strip([Segment(sign, self.rich_style + Style(bold=True))])
                strip = Strip.join([strip.crop(0, self._axis + x), mark, strip.crop(self._axis + x + 1)])
        return strip

    # --- keys and mouse

    def action_move(self, across: int, down: int) -> None:
        self._go_to_cell(self._lane + down, self._x + across)

    def action_end(self, direction: int) -> None:
        self.action_move(direction * self.size.width, 0)

    def action_step(self, by: int) -> None:
        """Move the cursor by so many partitions, in the order of their hashes."""
        self.go((self.cursor or 0) + by)

    def on_click(self, event: events.Click) -> None:
        self._go_to_cell(event.y // self._lane_lines, event.x - self._axis)
