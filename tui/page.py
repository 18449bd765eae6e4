"""The base of every page: a container that shows a `State` and can be filtered and copied."""

from collections.abc import Iterable
from typing import ClassVar, cast

from textual.app import SystemCommand
from textual.containers import Container

from peer.base.words import plain
from tui.state import State
from tui.top import Top
from tui.troubles import ReportsWorkerErrors


class Page(Container, ReportsWorkerErrors):
    """One of the pages behind the keys 1 to 7. `show` is called when the page is opened, and at least once a second
    while it is open and the view is not paused."""

    TITLE: ClassVar[str] = "?"
    PROMPT: ClassVar[str] = "filter"
    """The placeholder of the filter field, which "/" opens; "" if the page has no filter."""

    MEANING: ClassVar[str] = ""
    """What the page's drawings mean, shown by "?"."""

    filter = ""

    @property
    def top(self) -> Top:
        return cast("Top", self.app)

    @property
    def unicode(self) -> bool:
        return self.top.unicode

    @property
    def shows_journal(self) -> bool:
        """Whether the page shows the newest journal entries itself. If not, the app shows them below it."""
        return False

    def show(self, state: State) -> None:
        raise NotImplementedError

    def set_filter(self, words: str) -> None:
        """Called whenever the text in the filter field changes."""
        self.filter = words
        self.top.redraw_page()

    def submit_filter(self, words: str) -> None:
        """Called when the user presses Enter in the filter field."""

    def take_focus(self) -> None:
        """Called when the page is opened. By default, focus the first widget that can take the focus."""
        for widget in self.query("*"):
            if widget.focusable:
                widget.focus()
                return

    def commands(self) -> Iterable[SystemCommand]:
        """The commands that this page adds to the palette while it is open; none by default."""
        return ()

    def copied(self) -> str:
        """The text that `c` copies to the clipboard."""
        return ""


def matches(words: str, *texts: str) -> bool:
    """Whether each of the `words` occurs in at least one of the texts, ignoring case and accents."""
    lower = [plain(text) for text in texts]
    return all(any(word in text for text in lower) for word in plain(words).split())
