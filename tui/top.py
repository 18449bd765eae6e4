"""What pages, dialogs and the command palette may ask of the app that shows them (`tui.app.TopApp`)."""

from collections.abc import Callable, Sequence

from textual.app import App

from tui.source import Source
from tui.state import State


class Top(App[None]):
    """The part of the app that the widgets on it use."""

    source: Source
    state: State
    unicode: bool
    """False draws everything in ASCII."""
    readonly: bool
    """Hide every action that changes the cluster."""
    clock: Callable[[], float]
    """Monotonic seconds."""
    panel: Sequence[tuple[str, str]]
    """What `atoll dev` adds to the overview: headings and texts."""

    def say(self, message: str, level: str = "info") -> None:
        """Add a line of this program's own to the journal. `level`: info, good, warning or error."""
        raise NotImplementedError

    def redraw_page(self) -> None:
        """Draw the current page at once with the newest state, even while paused."""
        raise NotImplementedError

    async def open_peer(self, peer_id: str, *, back_to: int = 0) -> None:
        """Show the page of one peer. Escape leads back to page `back_to`, or to the table of peers if it is 0."""
        raise NotImplementedError

    async def action_page(self, number: int) -> None:
        """Switch to page `number` (from 1)."""
        raise NotImplementedError

    def action_filter(self) -> None:
        """Open the filter field."""
        raise NotImplementedError

    def action_escape(self) -> None:
        """Close the filter field and clear the filter."""
        raise NotImplementedError
