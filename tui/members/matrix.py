"""The widget that draws the matrix of views: a row for each observer, a column for each observed peer. Only the visible part
is drawn; the matrix scrolls both ways. Each row begins with the observer's own state (`changes.COLUMNS`).

A cell is the glyph of a state, reversed where it differs from what most observers believe. "!" above a column and beside a
row marks a difference in it, so that nothing depends on colour.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

from rich.cells import set_cell_size
from rich.segment import Segment
from rich.style import Style
from textual import events
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.message import Message
from textual.scroll_view import ScrollView
from textual.strip import Strip

from peer.base.reports.beliefs import belief
from tui.clean import clean
from tui.members.changes import COLUMNS, Observed
from tui.model import DASH, LABELS, LOOKS, labels_of
from tui.widgets.rows import Cell, Column, fitting

if TYPE_CHECKING:
    from peer.base.reports.records import View, Views

MAX_NAME_WIDTH = 16
MIN_GRID_WIDTH = 18
CAPTION = "its view of peer"
ITSELF = "\\"


@dataclass(frozen=True, slots=True)
class Differing:
    """`odd` has (observer, observed) where an opinion differs from the usual one. `disputed` has those observed peers."""

    odd: frozenset[tuple[str, str]] = frozenset()
    disputed: frozenset[str] = frozenset()


def differing(record: Views) -> Differing:
    views, usual = record["views"], record["opinion"]["usual"]
    doubted = usual.keys() & {member for view in views for member in view["believes"] or ()}
    odd = frozenset(
        (view["id"], peer_id)
        for peer_id in doubted
        for view in views
        if belief(view, peer_id) not in (None, usual[peer_id])
    )
    return Differing(odd, frozenset(member for _, member in odd))


@dataclass(frozen=True, slots=True)
class Shown:
    """The matrix's contents. `rows` and `columns` are indices of `views`; `observed` and `labels` are by peer id."""

    views: Sequence[View]
    differences: Differing
    rows: Sequence[int]
    columns: Sequence[int]
    observed: Mapping[str, Observed]
    labels: Mapping[str, str]
    """The numbers that the peers have on the other pages."""


def _labels(views: Sequence[View], known: Mapping[str, str]) -> list[str]:
    """One character for each member if those suffice, else numbers from 1, of equal width."""
    if (count := len(views)) < len(LABELS):
        guessed = labels_of([view["name"] for view in views])
        return [known.get(view["id"], label) for view, label in zip(views, guessed, strict=True)]
    return [str(number).rjust(len(str(count))) for number in range(1, count + 1)]


def only_differences(views: Sequence[View], differences: Differing) -> tuple[list[int], list[int]]:
    """The rows of observers that deviate or whose view is unknown, and the columns of disputed members."""
    odd = {observer for observer, _ in differences.odd}
    rows = [n for n, view in enumerate(views) if view["id"] in odd or view["believes"] is None]
    return rows, [n for n, view in enumerate(views) if view["id"] in differences.disputed]


class Matrix(ScrollView, can_focus=True):
    """What each observer (row) believes of each peer (column), with a cursor."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("left,h", "move(-1, 0)", show=False),
        Binding("right,l", "move(1, 0)", show=False),
        Binding("up,k", "move(0, -1)", show=False),
        Binding("down,j", "move(0, 1)", show=False),
        Binding("pageup", "page(-1)", show=False),
        Binding("pagedown", "page(1)", show=False),
        Binding("ctrl+left", "sideways(-1)", show=False),
        Binding("ctrl+right", "sideways(1)", show=False),
        Binding("home,g", "end(-1)", show=False),
        Binding("end,G", "end(1)", show=False),
    ]

    class Moved(Message):
        """The cursor has moved to another cell."""

    def __init__(self, *, id: str | None = None) -> None:
        super().__init__(id=id)
        self.unicode = True
        self._shown: Shown | None = None
        self._labels: list[str] = []
        self._cursor = (0, 0)  # row and column of the cursor, among those shown
        self._dim = False

    # --- contents

    def show(self, shown: Shown, *, dim: bool) -> None:
        """Replace the contents. The cursor stays on its pair of peers if both are still shown. Does not post `Moved`."""
        pair = self.pair
        self._shown, self._dim = shown, dim
        self._labels = _labels(shown.views, shown.labels)
        row, column = self._cursor
        if pair is not None:
            ids = [view["id"] for view in shown.views]
            row = next((n for n, index in enumerate(shown.rows) if ids[index] == pair[0]["id"]), row)
            column = next((n for n, index in enumerate(shown.columns) if ids[index] == pair[1]), column)
        self._cursor = max(0, min(row, len(shown.rows) - 1)), max(0, min(column, len(shown.columns) - 1))
        self._update_virtual_size()
        self.refresh()

    @property
    def pair(self) -> tuple[View, str] | None:
        """The observer under the cursor and the id of the observed peer; None if the matrix is empty."""
        shown, (row, column) = self._shown, self._cursor
        if shown is None or row >= len(shown.rows) or column >= len(shown.columns):
            return None
        return shown.views[shown.rows[row]], shown.views[shown.columns[column]]["id"]

    # --- geometry

    @property
    def _room(self) -> Size:
        """The size without the scrollbars."""
        return self.scrollable_content_region.size

    @property
    def _caption_lines(self) -> int:
        return 0 if self.screen.has_class("-low") else 1

    @property
    def _heading_lines(self) -> int:
        """Lines above the first row: the caption, the labels, written downwards, and the marks."""
        return self._caption_lines + (len(self._labels[0]) if self._labels else 1) + 1

    @property
    def _grid_left(self) -> int:
        """The width left of the first cell."""
        return self._name_width + sum(width + 1 for _, width in self._facts) + 1

    @property
    def _facts(self) -> list[tuple[Column[Observed], int]]:
        """The columns that fit between the names and the cells, with their widths."""
        return fitting(COLUMNS, self._room.width - self._name_width - MIN_GRID_WIDTH)

    @property
    def _name_width(self) -> int:
        longest = max((len(view["name"]) for view in self._shown.views), default=0) if self._shown else 0
        return 2 + (len(self._labels[0]) if self._labels else 1) + 1 + min(longest, MAX_NAME_WIDTH) + 1

    @property
    def _step(self) -> int:
        """Columns from one cell to the next: 2, with a blank between them, if all cells fit like that, else 1."""
        columns = len(self._shown.columns) if self._shown else 0
        return 2 if self._grid_left + 2 * columns - 1 <= self._room.width else 1

    def _update_virtual_size(self) -> None:
        if self._shown is not None:
            width = self._grid_left + self._step * (len(self._shown.columns) - 1) + 1
            size = Size(width, self._heading_lines + len(self._shown.rows))
            if size != self.virtual_size:
                self.virtual_size = size

    def on_resize(self) -> None:
        """The spacing of the cells depends on the width."""
        self._update_virtual_size()

    # --- drawing

    def render_line(self, y: int) -> Strip:
        """The headings stay at the top while the rows scroll."""
        width, shown = self.size.width, self._shown
        if shown is None:
            return Strip.blank(width, self.rich_style)
        number = y - self._heading_lines + self.scroll_offset.y
        if y < self._heading_lines:
            cells = self._heading(shown, y)
        elif 0 <= number < len(shown.rows):
            cells = self._row(shown, number)
        else:
            return Strip.blank(width, self.rich_style)
        surface = self.rich_style + Style(dim=self._dim or None)
        segments = [Segment(words, surface + Style.parse(style)) for words, style in cells]
        return Strip(segments).adjust_cell_length(width, surface)

    def _visible_columns(self, shown: Shown) -> range:
        """The columns that are visible now, as indices into `shown.columns`."""
        first = max(0, self.scroll_offset.x // self._step)
        count = max(0, (self._room.width - self._grid_left - 1) // self._step + 1)
        return range(first, min(first + count, len(shown.columns)))

    def _heading(self, shown: Shown, y: int) -> list[tuple[str, str]]:
        """Line `y` of the heading, as (text, style): the caption, the columns' labels, or the marks of differences."""
        if y < self._caption_lines:
            return [(" " * self._grid_left + CAPTION, "bold")]
        marks, step = y == self._heading_lines - 1, self._step
        if marks:
            titles = self._fact_cells(lambda fact: (fact.title, "bold"))
            cells = [(set_cell_size("    peer", self._name_width), "bold"), *titles]
        else:
            cells = [(" " * self._grid_left, "")]
        for column in self._visible_columns(shown):
            member = shown.columns[column]
            disputed = shown.views[member]["id"] in shown.differences.disputed
            words = ("!" if disputed else " ") if marks else self._labels[member][y - self._caption_lines]
            is_current = column == self._cursor[1] and self.has_focus
            style = " ".join(
                filter(None, ("bold", "yellow" if disputed else "", "underline" if is_current else ""))
            )
            cells.append((words.ljust(step), style))
        return cells

    def _row(self, shown: Shown, number: int) -> list[tuple[str, str]]:
        """A row as (text, style): the observer, its own state, and then its opinions or why they are unknown."""
        member = shown.rows[number]
        view = shown.views[member]
        odd = any((view["id"], other) in shown.differences.odd for other in shown.differences.disputed)
        name = set_cell_size(
            clean(view["name"], unicode=self.unicode), self._name_width - 4 - len(self._labels[member])
        )
        is_current = number == self._cursor[0] and self.has_focus
        style = " ".join(
            filter(None, ("bold" if is_current else "", "yellow" if odd or view["believes"] is None else ""))
        )
        cells = [(f"{'!' if odd else ' '} {self._labels[member]} {name} ", style)]
        peer = shown.observed.get(view["id"])
        cells += self._fact_cells(lambda fact: fact.cell(peer) if peer else (DASH, ""))
        if view["believes"] is None:
            at = " " if not is_current else "_"
            return [
                *cells,
                (f"does not answer{at}", "yellow reverse" if is_current else "yellow"),
            ]
        step = self._step
        for column in self._visible_columns(shown):
            glyph, colour = self._cell(view, shown.views[shown.columns[column]]["id"])
            is_cursor = is_current and column == self._cursor[1]
            differs = (view["id"], shown.views[shown.columns[column]]["id"]) in shown.differences.odd
            cells.append(
                (glyph, f"{colour} {'bold ' if differs else ''}{'reverse' if is_cursor or differs else ''}")
            )
            if step > 1:
                cells.append((" ", ""))
        return cells

    def _fact_cells(self, cell_of: Callable[[Column[Observed]], Cell]) -> list[Cell]:
        cells = []
        for fact, width in self._facts:
            words, style = cell_of(fact)
            cells.append((set_cell_size(words.rjust(width) if fact.right else words, width) + " ", style))
        return [*cells, (" ", "")]

    def _cell(self, view: View, member: str) -> tuple[str, str]:
        if view["id"] == member:
            return ITSELF, "bright_black"
        look = LOOKS[belief(view, member) or "unknown"]
        return look.sign(self.unicode), look.colour

    # --- keys and mouse

    def action_move(self, across: int, down: int) -> None:
        self._move_to(self._cursor[0] + down, self._cursor[1] + across)

    def action_page(self, by: int) -> None:
        self._move_to(
            self._cursor[0] + by * max(1, self._room.height - self._heading_lines - 1), self._cursor[1]
        )

    def action_sideways(self, by: int) -> None:
        """Move the cursor by whole screen widths."""
        self._move_to(
            self._cursor[0],
            self._cursor[1] + by * max(1, (self._room.width - self._grid_left) // self._step - 1),
        )

    def action_end(self, direction: int) -> None:
        far = 1 << 30
        self._move_to(0 if direction < 0 else far, 0 if direction < 0 else far)

    def on_click(self, event: events.Click) -> None:
        """A click on a row's label keeps the column."""
        row = event.y - self._heading_lines + self.scroll_offset.y
        if event.y >= self._heading_lines and self._shown is not None and row < len(self._shown.rows):
            across = (event.x - self._grid_left) // self._step + self.scroll_offset.x // self._step
            self._move_to(row, across if event.x >= self._grid_left else self._cursor[1])

    def _move_to(self, row: int, column: int) -> None:
        if self._shown is None or not self._shown.rows or not self._shown.columns:
            return
        row = max(0, min(row, len(self._shown.rows) - 1))
        column = max(0, min(column, len(self._shown.columns) - 1))
        moved, self._cursor = (row, column) != self._cursor, (row, column)
        self._scroll_to_cell(row, column)
        self.refresh()
        if moved:
            self.post_message(self.Moved())

    def _scroll_to_cell(self, row: int, column: int) -> None:
        top, left, step = self.scroll_offset.y, self.scroll_offset.x // self._step, self._step
        high, wide = (
            max(1, self._room.height - self._heading_lines),
            max(1, (self._room.width - self._grid_left) // step),
        )
        y = row if row < top else row - high + 1 if row >= top + high else top
        x = column if column < left else column - wide + 1 if column >= left + wide else left
        if (x * step, y) != tuple(self.scroll_offset):
            self.scroll_to(x=x * step, y=y, animate=False, immediate=True)
