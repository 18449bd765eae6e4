"""A table of any length. Only the visible lines are drawn, so 300 peers cost no more than 20.

In a narrow terminal the least important columns are left out first. The cursor stays on its row when the rows change.
`Rows.Moved` and `Rows.Chosen` (Enter, or a click) report what the user does.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar

from rich.cells import cell_len, set_cell_size
from rich.segment import Segment
from rich.style import Style
from rich.text import Text
from textual import events
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.message import Message
from textual.scroll_view import ScrollView
from textual.strip import Strip

from tui.clean import clean

Cell = tuple[str, str]
"""Text and its style ("" is the terminal's own)."""


def lines_text(lines: Iterable[Cell]) -> Text:
    return Text("\n").join(Text.assemble(line) for line in lines)


@dataclass(frozen=True, slots=True)
class Column[T]:
    """If not all columns fit, those with the highest `keep` are left out first; 0 always stays. A column that `grows`
    takes a part of the spare width. One that `fits` widens to its widest cell; a table may have only one such column."""

    title: str
    width: int
    keep: int
    cell: Callable[[T], Cell]
    right: bool = False
    grows: bool = False
    fits: bool = False


def fitting[T](columns: Sequence[Column[T]], width: int) -> list[tuple[Column[T], int]]:
    """The columns that fit into `width` cells with a blank between them, and the width of each."""
    chosen = list(columns)
    while sum(column.width + 1 for column in chosen) - 1 > width:
        worst = max(chosen, key=lambda column: column.keep)
        if worst.keep == 0:
            break
        chosen.remove(worst)
    spare = max(0, width - sum(column.width + 1 for column in chosen) + 1)
    growing = [column for column in chosen if column.grows]
    extra = {id(column): spare // len(growing) for column in growing}
    if growing:
        extra[id(growing[-1])] += spare % len(growing)
    return [(column, column.width + extra.get(id(column), 0)) for column in chosen]


class Rows[T](ScrollView, can_focus=True):
    """`key` identifies a row. `empty` is shown while there are no rows."""

    COMPONENT_CLASSES: ClassVar[set[str]] = {"rows--cursor"}
    DEFAULT_CSS = """
    Rows { height: 1fr; scrollbar-size: 0 1; }
    Rows > .rows--cursor { background: $primary 30%; }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("up,k", "move(-1)", show=False),
        Binding("down,j", "move(1)", show=False),
        Binding("pageup", "page(-1)", show=False),
        Binding("pagedown", "page(1)", show=False),
        Binding("home,g", "end(-1)", show=False),
        Binding("end,G", "end(1)", show=False),
        Binding("enter", "choose", show=False),
    ]

    class Moved(Message):
        """The cursor has moved to another row."""

    class Chosen(Message):
        """Enter, or a click on the row under the cursor."""

    def __init__(
        self,
        columns: Sequence[Column[T]],
        key: Callable[[T], str],
        *,
        empty: str = "",
        id: str | None = None,
    ) -> None:
        super().__init__(id=id)
        self._columns = tuple(columns)
        self._key = key
        self._empty = empty
        self._rows: Sequence[T] = ()
        self._cursor = 0
        self._dim = False
        self._widest = 0

    # --- contents

    def show(self, rows: Sequence[T], *, dim: bool = False) -> None:
        """Replace the rows. The cursor stays on its key, or else at its position. Does not post `Moved`."""
        before, position = self.current, self._cursor
        self._rows, self._dim = rows, dim
        self._widest = max(
            (len(column.cell(row)[0]) for column in self._columns if column.fits for row in rows), default=0
        )
        if before is not None:
            wanted = self._key(before)
            self._cursor = next(
                (number for number, row in enumerate(rows) if self._key(row) == wanted), self._cursor
            )
        self._cursor = max(0, min(self._cursor, len(rows) - 1))
        self._update_virtual_size()
        if self._cursor != position:
            self._scroll_to_cursor()
        self.refresh()

    def replace_columns(self, columns: Sequence[Column[T]]) -> None:
        self._columns = tuple(columns)
        self.refresh()

    @property
    def current(self) -> T | None:
        return self._rows[self._cursor] if 0 <= self._cursor < len(self._rows) else None

    @property
    def rows(self) -> Sequence[T]:
        return self._rows

    def choose(self, key: str) -> bool:
        """Move the cursor to the row with this key, without posting `Chosen`. Return False if there is none."""
        for number, row in enumerate(self._rows):
            if self._key(row) == key:
                self._move_to(number)
                return True
        return False

    def plain(self) -> str:
        """The whole table as tab-separated text for the clipboard. Unlike on the screen, the cells are not escaped."""
        lines = ["\t".join(column.title for column in self._columns)]
        lines += ["\t".join(column.cell(row)[0] for column in self._columns) for row in self._rows]
        return "\n".join(lines)

    # --- drawing

    def render_line(self, y: int) -> Strip:
        """Line 0 is the heading, which does not scroll."""
        width = self.scrollable_content_region.width
        if y == 0:
            return self._line([(column.title, "bold") for column, _ in self._fit()], Style(), width)
        number = y - 1 + self.scroll_offset.y
        if not self._rows and y == 1 and self._empty:
            return Strip([Segment(set_cell_size(self._empty, width), Style(dim=True))])
        if not 0 <= number < len(self._rows):
            return Strip.blank(width, self.rich_style)
        row = self._rows[number]
        base = Style(dim=self._dim)
        if number == self._cursor and self.has_focus:
            base += self._cursor_style()
        return self._line([column.cell(row) for column, _ in self._fit()], base, width)

    def _cursor_style(self) -> Style:
        """A tint keeps the colours of the cells. It cannot be seen without colours, or with only 16."""
        if self.app.no_color or self.app.console.color_system in ("standard", "windows"):
            return Style(reverse=True)
        return Style(bgcolor=self.get_component_rich_style("rows--cursor").bgcolor, bold=True)

    def _fit(self) -> list[tuple[Column[T], int]]:
        columns = [
            replace(column, width=max(column.width, self._widest)) if column.fits else column
            for column in self._columns
        ]
        return fitting(columns, self.scrollable_content_region.width)

    def _line(self, cells: Sequence[Cell], base: Style, width: int) -> Strip:
        segments: list[Segment] = []
        surface = self.rich_style + base
        for (column, room), (words, style) in zip(self._fit(), cells, strict=True):
            if segments:
                segments.append(Segment(" ", surface))
            words = clean(words, unicode=self._unicode)
            text = words.rjust(room) if column.right and len(words) <= room else self._cut(words, room)
            segments.append(Segment(text, surface + Style.parse(style) if style else surface))
        return Strip(segments).adjust_cell_length(width, surface)

    @property
    def _unicode(self) -> bool:
        return bool(getattr(self.app, "unicode", True))

    def _cut(self, text: str, room: int) -> str:
        if cell_len(text) <= room:
            return set_cell_size(text, room)
        return set_cell_size(text, room - 1) + ("…" if self._unicode else "~")

    def on_resize(self) -> None:
        self._update_virtual_size()
        self._scroll_to_cursor()

    def _update_virtual_size(self) -> None:
        size = Size(self.scrollable_content_region.width, len(self._rows) + 1)
        if size != self.virtual_size:
            self.virtual_size = size

    # --- keys and mouse

    def action_move(self, by: int) -> None:
        self._move_to(self._cursor + by)

    def action_page(self, by: int) -> None:
        self._move_to(self._cursor + by * max(1, self.size.height - 2))

    def action_end(self, direction: int) -> None:
        self._move_to(0 if direction < 0 else len(self._rows) - 1)

    def action_choose(self) -> None:
        if self.current is not None:
            self.post_message(self.Chosen())

    def on_click(self, event: events.Click) -> None:
        number = event.y - 1 + self.scroll_offset.y
        if event.y >= 1 and number < len(self._rows):
            chosen = number == self._cursor
            self._move_to(number)
            if chosen:
                self.action_choose()

    def _move_to(self, number: int) -> None:
        number = max(0, min(number, len(self._rows) - 1))
        moved, self._cursor = number != self._cursor, number
        self._scroll_to_cursor()
        self.refresh()
        if moved:
            self.post_message(self.Moved())

    def _scroll_to_cursor(self) -> None:
        top, visible = self.scroll_offset.y, max(1, self.size.height - 1)
        if not top <= self._cursor < top + visible:
            y = self._cursor if self._cursor < top else self._cursor - visible + 1
            # Forced, because the scrollbar may not be there yet.
            self.scroll_to(y=y, animate=False, immediate=True, force=True)
