"""What `atoll top` and `atoll dev` show: a header with the verdict, and the pages behind the keys 1 to 7.

The app receives events from its source, applies them to a `State` and redraws the current page once a second, and
sooner after an event that is `URGENT`. It sends no requests by itself: what the user does goes through
`source.client()`.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import aclosing
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from rich.terminal_theme import TerminalTheme
from rich.text import Text
from textual.app import App, ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.color import Color
from textual.command import CommandPalette
from textual.filter import LineFilter
from textual.screen import Screen
from textual.theme import ThemeProvider
from textual.widgets import ContentSwitcher, Input, Static

from tui.clean import NoControls
from tui.commands import palette
from tui.commands.acting import act
from tui.commands.actions import ACTIONS, title
from tui.dashboard.overview import Lines
from tui.members.peers import Peers
from tui.page import Page
from tui.pages import PAGES
from tui.source import Source
from tui.state import State
from tui.top import Top
from tui.troubles import ReportsWorkerErrors
from tui.widgets.footer import Keys
from tui.widgets.header import page_line, top_line, verdict_line
from tui.widgets.help import HelpScreen
from tui.widgets.newest import Newest

if TYPE_CHECKING:
    from atoll.client import Event

REDRAW_S = 1.0
URGENT_DELAY_S = 0.1
"""Delay of the redraw after an urgent event, so that a burst of events is drawn once."""
LIGHT_COLOURS = TerminalTheme(
    background=(255, 255, 255),
    foreground=(0, 0, 0),
    normal=[
        Color.parse(colour).rgb
        for colour in ("#606060", "#b02020", "#1e6e1e", "#965500", "#325abe", "#7a3e9d", "#006e96", "#000000")
    ],
)
"""Textual's own yellow and green are hard to read on a light background."""
URGENT = frozenset({"connected", "unreachable", "cluster", "membership", "epoch", "ring"})


class TopApp(Top, ReportsWorkerErrors):
    """The live view of a cluster.

    Args:
        source: where events come from.
        title: first words of the top line.
        unicode: False draws everything in ASCII.
        readonly: hide every action that changes the cluster.
        panel: lines shown on the overview, as `(heading, text)` (`atoll dev` adds them).
        clock: monotonic seconds.
        redraw_s: seconds between two drawings; 0: draw only when `redraw` is called (tests).
        state: the state to begin with; None: an empty one.
    """

    CSS_PATH = "top.tcss"
    QUITTING: ClassVar[str] = "leave"
    COMMANDS = App.COMMANDS | {palette.PeerCommands}
    # Textual declares these two as instance variables, so they cannot be annotated as ClassVar.
    HORIZONTAL_BREAKPOINTS = [(0, "-tiny"), (50, "-narrow"), (112, "-wide")]  # noqa: RUF012
    VERTICAL_BREAKPOINTS = [(0, "-low"), (20, "-high")]  # noqa: RUF012
    BINDINGS: ClassVar[list[BindingType]] = [
        *(Binding(str(number), f"page({number})", show=False) for number in PAGES),
        Binding("q", "quit", "quit"),
        Binding("ctrl+c", "quit", show=False, priority=True),  # q is a letter in an input field
        Binding("p", "pause", "pause"),
        Binding("slash", "filter", "filter", key_display="/"),
        Binding("c", "copy", "copy"),
        Binding("colon,ctrl+p", "command_palette", "commands", key_display=":"),
        Binding("question_mark", "help", "help", key_display="?"),
        Binding("escape", "escape", show=False),
    ]

    def __init__(
        self,
        source: Source,
        *,
        title: str = "atoll top",
        unicode: bool = True,
        readonly: bool = False,
        panel: Lines = (),
        clock: Callable[[], float] = time.monotonic,
        redraw_s: float = REDRAW_S,
        state: State | None = None,
    ) -> None:
        super().__init__()
        self.ansi_theme_light = LIGHT_COLOURS
        if self.no_color:  # Textual would turn red, and so every alarm, into a grey that is almost black
            self.ansi_theme_dark = TerminalTheme(
                (0, 0, 0), (255, 255, 255), [(150, 150, 150), *[(255, 255, 255)] * 7]
            )
        self.source = source
        self.top_title = title
        self.unicode = unicode
        self.readonly = readonly
        self.panel = panel
        self.clock = clock
        self.redraw_s = redraw_s
        self.state = state if state is not None else State()
        self._filter = NoControls()
        self.shown = asyncio.Event()
        self.paused = False
        self._drawn_at: float | None = None
        """When the data on the screen was reported, by `clock`. It keeps getting older while the drawing is paused."""
        self._pages: dict[int, Page] = {}
        self._page_number = 1
        self._redraw_timer: asyncio.TimerHandle | None = None

    def compose(self) -> ComposeResult:
        yield Static(id="header")
        with ContentSwitcher(id="pages", initial="page-1"):
            yield self._create_page(1)
        yield Input(id="filter")
        yield Newest(id="newest")
        yield Keys()

    def on_mount(self) -> None:
        self.set_class(not self.unicode, "-ascii")
        self.query_one("#filter", Input).display = False
        if self.redraw_s:
            self.set_interval(self.redraw_s, self.redraw)
        self.call_after_refresh(self._begin)

    def _begin(self) -> None:
        """Runs after the first frame, so that connecting does not delay it."""
        self.shown.set()
        self.redraw()
        self.page.take_focus()
        self.run_worker(self._listen(), name="events", exit_on_error=False)

    # --- events

    async def _listen(self) -> None:
        """Apply the source's events until it ends. An error becomes the reason why the view is no longer updated."""
        try:
            async with aclosing(self.source.events()) as events:  # type: ignore[type-var]
                async for event in events:
                    self.apply_event(event)
        except Exception as error:  # noqa: BLE001 (the screen must say why nothing changes any more, and stay open)
            self.state.refused = str(error) or repr(error)
            self.state.say(f"the view is no longer updated: {self.state.refused}", "error")
            self._redraw_soon()

    def apply_event(self, event: Event) -> None:
        self.state.apply(event, self.clock())
        if event.kind in URGENT:
            self._redraw_soon()

    def say(self, message: str, level: str = "info") -> None:
        self.state.say(message, level)
        self._redraw_soon()

    # --- drawing

    @property
    def page(self) -> Page:
        return self._pages[self._page_number]

    def _redraw_soon(self) -> None:
        if self.redraw_s and self._redraw_timer is None and self.is_running:
            self._redraw_timer = asyncio.get_running_loop().call_later(URGENT_DELAY_S, self._redraw_now)

    def _redraw_now(self) -> None:
        self._redraw_timer = None
        self.redraw()

    def redraw(self) -> None:
        """While paused, only the header is drawn, so that the age of the data keeps growing."""
        if not self.is_running or not self.screen_stack:
            return
        base = self.screen_stack[0]
        header, state, now = base.query_one("#header", Static), self.state, self.clock()
        width = max(20, self.size.width - 2)
        reported_at = self._drawn_at if self.paused else state.reported_at
        age_s = 0.0 if reported_at is None else now - reported_at
        verdict = verdict_line(state, now, unicode=self.unicode)
        lines = [
            top_line(self.top_title, verdict, state, age_s=age_s, paused=self.paused, width=width),
            page_line({number: page.title for number, page in PAGES.items()}, self._page_number, width=width),
        ]
        header.update(Text("\n", no_wrap=True, overflow="crop").join(lines), layout=False)
        if not self.paused:
            self.redraw_page()
            newest = base.query_one("#newest", Newest)
            newest.display = not self.page.shows_journal
            newest.show(self.state.journal)

    def get_line_filters(self) -> Sequence[LineFilter]:
        return [*super().get_line_filters(), self._filter]

    def redraw_page(self) -> None:
        self._drawn_at = self.state.reported_at
        self.page.show(self.state)

    def show_panel(self, lines: Lines) -> None:
        self.panel = lines
        self.redraw()

    # --- pages

    def _create_page(self, number: int) -> Page:
        """The caller mounts the page."""
        page = self._pages[number] = PAGES[number].load()(id=f"page-{number}")
        return page

    async def action_page(self, number: int) -> None:
        """Pages are created on first use, and drawn even while paused."""
        switcher = self.query_one("#pages", ContentSwitcher)
        if number not in self._pages:
            await switcher.add_content(self._create_page(number))
        self._close_filter()
        self._page_number = number
        switcher.current = f"page-{number}"
        self.redraw_page()
        self.redraw()
        self.page.take_focus()
        self.refresh_bindings()

    async def open_peer(self, peer_id: str, *, back_to: int = 0) -> None:
        await self.action_page(2)
        if isinstance(self.page, Peers):
            self.page.open(peer_id, back_to=back_to)

    def get_system_commands(self, screen: Screen[object]) -> Iterable[SystemCommand]:
        yield from self.page.commands()
        for number, page in PAGES.items():
            opens = partial(self.call_later, self.action_page, number)
            yield SystemCommand(f"Page {page.title}", f"show it (key {number})", opens)
        if not self.readonly:
            for action in ACTIONS.values():
                if not action.ring:
                    callback = partial(act, self, action.name, None)
                    yield SystemCommand(title(action, None), action.description, callback)
        yield SystemCommand("Pause", "stop updating the view, or continue (p)", self.action_pause)
        yield SystemCommand("Copy", "what the page shows, as text (c)", self.action_copy)
        yield SystemCommand("Theme", "light, dark and others", self.action_change_theme)
        yield SystemCommand("Help", "keys and what the drawings mean (?)", self.action_help)
        yield SystemCommand("Quit", f"{self.QUITTING} (q)", self.action_quit)

    def action_command_palette(self) -> None:
        if not isinstance(self.screen, CommandPalette):
            self.push_screen(CommandPalette(placeholder="type to find a command"))

    def search_themes(self) -> None:
        self.push_screen(CommandPalette(providers=[ThemeProvider], placeholder="type to find a theme"))

    # --- keys

    def action_pause(self) -> None:
        """Only the drawing pauses. Events are still applied, so switching pages or filtering shows the newest data."""
        self.paused = not self.paused
        self.redraw()

    def action_copy(self) -> None:
        """A terminal may silently ignore the request to copy."""
        text = self.page.copied()
        self.copy_to_clipboard(text)
        self.say(f"copied {len(text.splitlines())} lines of {self.page.TITLE}")

    def action_help(self) -> None:
        """The help lists the enabled keys that are meant for the footer or have a tooltip."""
        page_keys: dict[str, str] = {}
        app_keys = {"pages": f"1 to {max(PAGES)}"}
        for active in self.screen.active_bindings.values():
            binding, node = active.binding, active.node
            # bindings of this package that the footer has no room for have a tooltip
            is_listed = binding.show or (binding.tooltip and node is not self)
            if active.enabled and is_listed and not isinstance(node, Screen):
                keys = app_keys if node is self else page_keys
                keys.setdefault(binding.description, self.get_key_display(binding))
        self.push_screen(
            HelpScreen(
                self.page.TITLE,
                page_keys,
                app_keys,
                self.page.MEANING,
                columns=1 if self.size.width < 78 else 2,
            )
        )

    def get_key_display(self, binding: Binding) -> str:
        """The key's name in ASCII, as not every font has arrows and the like."""
        shown = super().get_key_display(binding)
        return shown if shown.isascii() else binding.key

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        return action != "filter" or not self._pages or bool(self.page.PROMPT)

    def action_filter(self) -> None:
        line = self.query_one("#filter", Input)
        line.placeholder = self.page.PROMPT
        line.value = self.page.filter
        line.display = True
        line.focus()

    def action_escape(self) -> None:
        if self.query_one("#filter", Input).display or self.page.filter:
            self.page.set_filter("")
            self._close_filter()
            self.page.take_focus()

    def on_input_changed(self, event: Input.Changed) -> None:
        if event.input.id == "filter" and event.input.display:
            self.page.set_filter(event.value)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        if event.input.id == "filter":
            self.page.submit_filter(event.value)
            self._close_filter()
            self.page.take_focus()

    def _close_filter(self) -> None:
        """The filter stays in effect."""
        self.query_one("#filter", Input).display = False


class DevApp(TopApp):
    """The live view of `atoll dev`, whose peers end with it."""

    QUITTING: ClassVar[str] = "stop the cluster"
    BINDINGS: ClassVar[list[BindingType]] = [Binding("q", "quit", QUITTING)]
