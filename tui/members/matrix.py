"""The widget that draws the matrix of views: a row for each observer, a column for each observed peer. Only the visible part
is drawn; the matrix scrolls both ways. Each row begins with the observer's own state (`changes.COLUMNS`).

A cell is the glyph of a state, reversed where it differs from what most observers believe. "!" above a column and beside a
row marks a difference in it, so that nothing depends on colour.
"""

from __future__ import annotations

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

from peer.status.verdict.opinions import belief
from tui.clean import clean
from tui.members.changes import COLUMNS, Observed
from tui.model import DASH, LABELS, LOOKS, labels_of
from tui.widgets.rows import Cell, Column, fitting

if TYPE_CHECKING:
    from peer.reports.records import View, Views

NAME_MOST = 16
MIN_GRID_WIDTH = 18
CAPTION = "what it thinks of peer  "
ITSELF = "\\"
NO_VIEW = {False: "does not answer", True: "reports no view"}


@dataclass(frozen=True, slots=True)
class Differing:
    """`odd`: (observer, observed) where the opinion is not the usual one. `disputed`: the observed of these."""

    odd: frozenset[tuple[str, str]] = frozenset()
    disputed: frozenset[str] = frozenset()


def differing(told: Views) -> Differing:
    views, usual = told["views"], told["opinion"]["usual"]
    doubted = usual.keys() & {member for view in views for member in view["believes"] or ()}
    odd = frozenset(
        (view["id"], one) for one in doubted for view in views if belief(view, one) not in (None, usual[one])
    )
    return Differing(odd, frozenset(member for _, member in odd))


@dataclass(frozen=True, slots=True)
class Shown:
    """What is in the matrix. `rows` and `columns` are indices of `views`, in the order of the table."""

    views: Sequence[View]
    found: Differing
    rows: Sequence[int]
    columns: Sequence[int]
    observed: Mapping[str, Observed]
    """By id."""
    labels: Mapping[str, str]
    """By id, the numbers that the peers have on the other pages."""


def _labels(views: Sequence[View], known: Mapping[str, str]) -> list[str]:
    """One character for each member if those suffice, else numbers from 1, of equal width."""
    if (count := len(views)) < len(LABELS):
        guessed = labels_of([view["name"] for view in views])
        return [known.get(view["id"], label) for view, label in zip(views, guessed, strict=True)]
    return [str(number).rjust(len(str(count))) for number in range(1, count + 1)]


def only_differences(views: Sequence[View], found: Differing) -> tuple[list[int], list[int]]:
    """The indices (rows, columns) to show. Rows: observers that deviate, or whose view is unknown. Columns: members
    about which opinions differ."""
    odd = {observer for observer, _ in found.odd}
    rows = [n for n, one in enumerate(views) if one["id"] in odd or one["believes"] is None]
    return rows, [n for n, one in enumerate(views) if one["id"] in found.disputed]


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
        """Begin with an empty matrix, for a terminal with Unicode."""
        super().__init__(id=id)
        self.unicode = True
        self._shown: Shown | None = None
        self._labels: list[str] = []
        self._at = (0, 0)  # row and column of the cursor, among those shown
        self._dim = False

    # --- what is in it

    def show(self, shown: Shown, *, dim: bool) -> None:
        """Replace the contents, dimmed if `dim`. The cursor stays on its pair of peers if both are still shown. Does
        not post `Moved`."""
        pair = self.pair
        self._shown, self._dim = shown, dim
        self._labels = _labels(shown.views, shown.labels)
        row, column = self._at
        if pair is not None:
            ids = [view["id"] for view in shown.views]
            row = next((n for n, one in enumerate(shown.rows) if ids[one] == pair[0]["id"]), row)
            column = next((n for n, one in enumerate(shown.columns) if ids[one] == pair[1]), column)
        self._at = max(0, min(row, len(shown.rows) - 1)), max(0, min(column, len(shown.columns) - 1))
        self._resize()
        self.refresh()

    @property
    def pair(self) -> tuple[View, str] | None:
        """The observer under the cursor, and the id of the peer that it observes. None if there is nothing under the
        cursor."""
        shown, (row, column) = self._shown, self._at
        if shown is None or row >= len(shown.rows) or column >= len(shown.columns):
            return None
        return shown.views[shown.rows[row]], shown.views[shown.columns[column]]["id"]

    # --- geometry

    @property
    def _room(self) -> Size:
        """The size without the scrollbars."""
        return self.scrollable_content_region.size

    @property
    def _head(self) -> int:
        """Lines above the first row: the labels, written downwards, and the marks."""
        return (len(self._labels[0]) if self._labels else 1) + 1

    @property
    def _side(self) -> int:
        """The width left of the first cell."""
        return self._name_width + sum(width + 1 for _, width in self._facts) + 1

    @property
    def _facts(self) -> list[tuple[Column[Observed], int]]:
        """The columns that fit between the names and the cells, with their widths."""
        return fitting(COLUMNS, self._room.width - self._name_width - MIN_GRID_WIDTH)

    @property
    def _name_width(self) -> int:
        """The width of mark, label and name."""
        longest = max((len(view["name"]) for view in self._shown.views), default=0) if self._shown else 0
        return 2 + (len(self._labels[0]) if self._labels else 1) + 1 + min(longest, NAME_MOST) + 1

    @property
    def _step(self) -> int:
        """Columns from one cell to the next: 2, with a blank between them, if all cells fit like that, else 1."""
        columns = len(self._shown.columns) if self._shown else 0
        return 2 if self._side + 2 * columns - 1 <= self._room.width else 1

    def _resize(self) -> None:
        """Tell the scroll view how large the whole matrix is."""
        if self._shown is not None:
            width = self._side + self._step * (len(self._shown.columns) - 1) + 1
            size = Size(width, self._head + len(self._shown.rows))
            if size != self.virtual_size:
                self.virtual_size = size

    def on_resize(self) -> None:
        """Compute the size of the whole matrix again, as the spacing of its cells depends on the width."""
        self._resize()

    # --- drawing

    def render_line(self, y: int) -> Strip:
        """Draw line `y` of the visible area. The headings stay at the top while the rows scroll."""
        width, shown = self.size.width, self._shown
        if shown is None:
            return Strip.blank(width, self.rich_style)
        number = y - self._head + self.scroll_offset.y
        if y < self._head:
            cells = self._heading(shown, y)
        elif 0 <= number < len(shown.rows):
            cells = self._row(shown, number)
        else:
            return Strip.blank(width, self.rich_style)
        surface = self.rich_style + Style(dim=self._dim or None)
        segments = [Segment(words, surface + Style.parse(style)) for words, style in cells]
        return Strip(segments).adjust_cell_length(width, surface)

    def _seen(self, shown: Shown) -> range:
        """The columns that are visible now, as indices into `shown.columns`."""
        first = max(0, self.scroll_offset.x // self._step)
        most = max(0, (self._room.width - self._side - 1) // self._step + 1)
        return range(first, min(first + most, len(shown.columns)))

    def _heading(self, shown: Shown, y: int) -> list[tuple[str, str]]:
        """Line `y` above the rows, as (words, style): labels of the columns, or the marks of differences."""
        marks, step = y == self._head - 1, self._step
        if marks:
            titles = self._fact_cells(lambda fact: (fact.title, "bold"))
            cells = [(set_cell_size("    peer", self._name_width), "bold"), *titles]
        else:
            caption = CAPTION if y == 0 and len(CAPTION) <= self._side else ""
            cells = [(caption.rjust(self._side), "dim")]
        for column in self._seen(shown):
            member = shown.columns[column]
            disputed = shown.views[member]["id"] in shown.found.disputed
            words = ("!" if disputed else " ") if marks else self._labels[member][y]
            here = column == self._at[1] and self.has_focus
            style = " ".join(
                filter(None, ("bold", "yellow" if disputed else "", "underline" if here else ""))
            )
            cells.append((words.ljust(step), style))
        return cells

    def _row(self, shown: Shown, number: int) -> list[tuple[str, str]]:
        """Row `number` of `shown.rows`, as (words, style): mark, label and name of the observer, then its opinions in
        the visible columns, or why they are not known."""
        member = shown.rows[number]
        one = shown.views[member]
        odd = any((one["id"], other) in shown.found.odd for other in shown.found.disputed)
        name = set_cell_size(
            clean(one["name"], unicode=self.unicode), self._name_width - 4 - len(self._labels[member])
        )
        here = number == self._at[0] and self.has_focus
        style = " ".join(
            filter(None, ("bold" if here else "", "yellow" if odd or one["believes"] is None else ""))
        )
        cells = [(f"{'!' if odd else ' '} {self._labels[member]} {name} ", style)]
        peer = shown.observed.get(one["id"])
        cells += self._fact_cells(lambda fact: fact.cell(peer) if peer else (DASH, ""))
        if one["believes"] is None:
            at = " " if not here else "_"
            return [
                *cells,
                (f"{NO_VIEW[one.get('answers', False)]}{at}", "yellow reverse" if here else "yellow"),
            ]
        step = self._step
        for column in self._seen(shown):
            glyph, colour = self._cell(one, shown.views[shown.columns[column]]["id"])
            under = here and column == self._at[1]
            differs = (one["id"], shown.views[shown.columns[column]]["id"]) in shown.found.odd
            cells.append(
                (glyph, f"{colour} {'bold ' if differs else ''}{'reverse' if under or differs else ''}")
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

    def _cell(self, one: View, member: str) -> tuple[str, str]:
        """The glyph and colour of the observer's opinion of a member."""
        if one["id"] == member:
            return ITSELF, "bright_black"
        look = LOOKS[belief(one, member) or "unknown"]
        return look.sign(self.unicode), look.colour

    # --- keys and mouse

    def action_move(self, across: int, down: int) -> None:
        """Move the cursor by `across` columns and `down` rows, at most to the edge."""
        self._go(self._at[0] + down, self._at[1] + across)

    def action_page(self, by: int) -> None:
        """Move the cursor down `by` pages; up if negative."""
        self._go(self._at[0] + by * max(1, self._room.height - self._head - 1), self._at[1])

    def action_sideways(self, by: int) -> None:
        """Move the cursor by so many screen widths to the right; negative: to the left."""
        self._go(self._at[0], self._at[1] + by * max(1, (self._room.width - self._side) // self._step - 1))

    def action_end(self, which: int) -> None:
        """Move the cursor to the top left cell if `which` is negative, else to the bottom right one."""
        far = 1 << 30
        self._go(0 if which < 0 else far, 0 if which < 0 else far)

    def on_click(self, event: events.Click) -> None:
        """Move the cursor to the clicked cell. A click on a row's label keeps the column."""
        row = event.y - self._head + self.scroll_offset.y
        if event.y >= self._head and self._shown is not None and row < len(self._shown.rows):
            across = (event.x - self._side) // self._step + self.scroll_offset.x // self._step
            self._go(row, across if event.x >= self._side else self._at[1])

    def _go(self, row: int, column: int) -> None:
        """Move the cursor, within the matrix, and scroll it into view. Posts `Moved` if it moved."""
        if self._shown is None or not self._shown.rows or not self._shown.columns:
            return
        row = max(0, min(row, len(self._shown.rows) - 1))
        column = max(0, min(column, len(self._shown.columns) - 1))
        moved, self._at = (row, column) != self._at, (row, column)
        self._into_view(row, column)
        self.refresh()
        if moved:
            self.post_message(self.Moved())

    def _into_view(self, row: int, column: int) -> None:
        """Scroll so far that the cell is visible."""
        top, left, step = self.scroll_offset.y, self.scroll_offset.x // self._step, self._step
        high, wide = max(1, self._room.height - self._head), max(1, (self._room.width - self._side) // step)
        y = row if row < top else row - high + 1 if row >= top + high else top
        x = column if column < left else column - wide + 1 if column >= left + wide else left
        if (x * step, y) != tuple(self.scroll_offset):
            self.scroll_to(x=x * step, y=y, animate=False, immediate=True)
