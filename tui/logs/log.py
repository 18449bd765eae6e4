"""Page 6: the journals of all peers as one, and messages of this program itself."""

from bisect import bisect_right
from collections.abc import Iterable
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.containers import Container
from textual.message import Message
from textual.widgets import Static

from tui.journal import KEPT, Entry
from tui.logs.logrows import LEVEL_CHOICES, LogRow, detail_words, log_columns, log_rows, matching
from tui.page import Page
from tui.state import State
from tui.widgets.newest import folded
from tui.widgets.rows import Rows

MEANING = (
    "An event that several peers saw is one line, and the details below the table name them.\n\n"
    "The newest line is the last. The view follows it until you scroll up; f or End follows again. The filter takes words"
    " and level:, kind:, peer: or code: with values, say: level:error,warning peer:peer-2 disk."
)


class LogRows(Rows[LogRow]):
    """A table that reports when the user scrolls away from its end, and when the user returns there."""

    follows = True

    class Left(Message):
        """The user scrolled up with the mouse."""

    class Ended(Message):
        """The user asked for the end of the table."""

    def on_resize(self) -> None:
        super().on_resize()
        if self.follows:
            self.call_after_refresh(self.to_end)

    def on_mouse_scroll_up(self) -> None:
        self.post_message(self.Left())

    def action_end(self, which: int) -> None:
        super().action_end(which)
        if which > 0:
            self.post_message(self.Ended())

    def to_end(self) -> None:
        super().action_end(1)
        self.scroll_to(y=max(0, len(self.rows) + 1 - self.size.height), animate=False, immediate=True)


class Log(Page):
    """One row for each event, however many peers saw it. The selected one is shown in full below the table."""

    TITLE: ClassVar[str] = "Log"
    PROMPT: ClassVar[str] = "words, level:error, kind:repair, peer:peer-2, code:..."
    MEANING: ClassVar[str] = MEANING
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("f", "follow", "follow"),
        Binding("l", "level", "level"),
    ]

    def __init__(self, id: str | None = None) -> None:
        super().__init__(id=id)
        self._level_choice = 0
        self._last: Entry | None = None
        """The last entry at the time when the user scrolled away from the end."""
        self._drawn: object = None
        self._dated = False
        self._event_count = 0

    def compose(self) -> ComposeResult:
        with Container(id="log-list"):
            yield Static(id="log-state")
            yield LogRows(
                log_columns(dated=False), key=lambda row: row.entry.id, empty="nothing found", id="log"
            )
        yield Static(id="entry")

    def on_mount(self) -> None:
        self.query_one("#log-list").border_title = "Events"
        self.query_one("#entry").border_title = "Details"

    @property
    def shows_journal(self) -> bool:
        return True

    def show(self, state: State) -> None:
        today = state.wall().astimezone().date()
        drawn = (state.journal.added, self.filter, self._level_choice, state.stale, today)
        rows = self.query_one(LogRows)
        if drawn != self._drawn:
            self._drawn = drawn
            events = folded(list(state.journal), KEPT)
            self._event_count = len(events)
            events = matching(events, self.filter, LEVEL_CHOICES[self._level_choice][1])
            shown = log_rows(events, state.wall(), unicode=self.unicode)
            if self._dated != any(row.dated for row in shown):
                self._dated = not self._dated
                rows.replace_columns(log_columns(dated=self._dated))
            rows.show(shown, dim=state.stale)
            if rows.follows:
                rows.to_end()
            self._show_entry()
        self._show_state()

    def _show_state(self) -> None:
        table = self.query_one(LogRows)
        rows = table.rows
        text = Text(no_wrap=True, overflow="crop")
        if table.follows:
            text.append("following", style="green")
        else:
            below = (
                len(rows) - bisect_right(rows, self._last, key=lambda row: row.entry)
                if self._last
                else len(rows)
            )
            text.append(f"{below:,} new below" if below else "nothing new below", style="bold yellow")
            text.append(" (f follows)")
        text.append(f"   {len(rows):,} of {self._event_count:,} lines")
        if len(self.top.state.journal) >= KEPT:
            text.append(", older ones are forgotten")
        text.append(f"   {LEVEL_CHOICES[self._level_choice][0]}", style="bold" if self._level_choice else "")
        if self.filter:
            text.append(f"   filter: {self.filter}", style="bold")
        self.query_one("#log-state", Static).update(text, layout=False)

    def _show_entry(self) -> None:
        text = Text.assemble(*detail_words(self.query_one(LogRows).current))
        self.query_one("#entry", Static).update(text)

    # --- following

    def on_rows_moved(self) -> None:
        rows = self.query_one(LogRows)
        self._follow(rows.current is not None and rows.current == rows.rows[-1])
        self._show_entry()

    def on_log_rows_left(self) -> None:
        self._follow(False)

    def on_log_rows_ended(self) -> None:
        self.action_follow()

    def action_follow(self) -> None:
        self._follow(True)
        self.query_one(LogRows).to_end()
        self._show_entry()

    def _follow(self, follows: bool) -> None:
        """When following stops, remember the last entry, to count the new ones from there."""
        table = self.query_one(LogRows)
        if table.follows and not follows:
            self._last = table.rows[-1].entry if table.rows else None
        table.follows = follows
        self._show_state()

    # --- commands

    def action_level(self) -> None:
        self._level_choice = (self._level_choice + 1) % len(LEVEL_CHOICES)
        self.top.redraw_page()

    def commands(self) -> Iterable[SystemCommand]:
        yield SystemCommand("Follow", "go to the newest line and stay there (f)", self.action_follow)
        yield SystemCommand("Level", "all, warnings and errors, errors only (l)", self.action_level)

    def copied(self) -> str:
        return "\n".join(row.text for row in self.query_one(LogRows).rows)
