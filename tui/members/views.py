"""Page 4: which peers consider each other alive, as a matrix, and its differences in words."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, ClassVar

from rich.text import Text
from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.widgets import Static

from peer.base.words import names
from peer.status.verdict.opinions import belief, sides
from tui import reading
from tui.clean import clean
from tui.members.matrix import Differing, Matrix, Shown, differing, only_differences
from tui.model import LOOKS, age_words
from tui.page import Page, matches
from tui.state import State

if TYPE_CHECKING:
    from peer.reports.records import View

MEANING = (
    'Each row is the view of one peer, each column one peer as the others see it. "!" marks a row or a column with a view'
    " that deviates from most.\n\n"
    "Views may differ for some seconds, until gossip has spread. If they differ for longer, the network between two peers"
    " is broken, or a process stands still."
)


class Gossip(Page):
    """A summary in words, the matrix, and the pair of peers under the cursor. The filter selects observers by name."""

    TITLE: ClassVar[str] = "Gossip"
    MEANING: ClassVar[str] = MEANING
    PROMPT: ClassVar[str] = "observers by name"
    BINDINGS: ClassVar[list[BindingType]] = [Binding("d", "differences", "differences only")]

    def __init__(self, *, id: str | None = None) -> None:
        """Begin with no views known, and with "differences only" off."""
        super().__init__(id=id)
        self._told = reading.views({})
        self._found = Differing()
        self._seen: tuple[object, ...] = ()
        self._only = False

    def compose(self) -> ComposeResult:
        """Yield the summary, the round trips, the legend, the matrix and the details of the pair under the cursor."""
        yield Static(id="views-summary")
        yield Static(id="views-round-trips")
        yield Static(id="views-legend")
        yield Matrix(id="views-matrix")
        yield Static(id="views-pair")

    def on_mount(self) -> None:
        """Tell the matrix whether it may use Unicode, and draw the legend."""
        self.query_one(Matrix).unicode = self.unicode
        self.query_one("#views-legend", Static).update(self._legend())

    # --- drawing

    def show(self, state: State) -> None:
        """Draw what the peers believe of each other and where they differ, unless nothing has changed."""
        round_trips = state.cluster.told.get("round_trips") if state.cluster is not None else None
        times = clean(round_trips["message"], unicode=self.unicode) if round_trips else ""
        seen = (state.changed.get("views"), state.stale, self._only, self.filter, times)
        if seen == self._seen:
            return
        if state.views is not None and seen[0] != (self._seen[0] if self._seen else None):
            self._told, self._found = state.views, differing(state.views)
        self._seen = seen
        opinion = self._told["opinion"]
        colour = {True: "green", False: "bold yellow", None: "bright_black"}[opinion["agree"]]
        text = Text()
        for number, sentence in enumerate(opinion["sentences"]):
            text.append("\n" if number else "")
            text.append(clean(sentence, unicode=self.unicode), style=colour if number == 0 else "yellow")
        if self._only:
            text.append("\ndifferences only (d shows all)", style="bold")
        self.query_one("#views-summary", Static).update(text)
        line = self.query_one("#views-round-trips", Static)
        line.update(Text(times))
        line.display = bool(times)
        self.query_one(Matrix).show(self._shown(), dim=state.stale)
        self._draw_pair()

    def _shown(self) -> Shown:
        """The rows and columns that the filter and "differences only" leave."""
        views = self._told["views"]
        everybody = range(len(views))
        rows, columns = only_differences(views, self._found) if self._only else (everybody, everybody)
        kept = [row for row in rows if matches(self.filter, views[row]["name"])]
        return Shown(views, self._found, kept, columns)

    def _legend(self) -> Text:
        """The glyph and the word of each state, and the mark of a difference."""
        text = Text()
        for look in LOOKS.values():
            text.append(look.sign(self.unicode), style=look.colour)
            text.append(f" {look.word}  ")
        return text.append("! differs", style="bold yellow")

    def _draw_pair(self) -> None:
        """Show the details of the pair of peers under the matrix's cursor."""
        pair = self.query_one(Matrix).pair
        text = self._pair(*pair) if pair is not None else Text()
        self.query_one("#views-pair", Static).update(text, layout=False)

    def _pair(self, one: View, member: str) -> Text:
        """Describe what the observer `one` and the peer with the id `member` believe of each other, and what the others
        believe of `member`. If reported, also say when `one` last heard from it. Only a short note if the two are the
        same peer, or the observer's view is unknown."""
        views = self._told["views"]
        other = next(view for view in views if view["id"] == member)
        name = clean(other["name"], unicode=self.unicode)
        mine = clean(one["name"], unicode=self.unicode)
        if one["id"] == member:
            return Text(f"{mine} itself")
        if one["believes"] is None:
            why = "does not report its view" if one.get("answers") else "does not answer"
            return Text(f"{mine} {why}: its view of {name} is not known", style="yellow")
        state = belief(one, member) or "unknown"
        text = Text(f"{mine} considers {name} ")
        text.append(state, style=f"bold {LOOKS[state].colour}")
        if (heard_s := (one["heard_s"] or {}).get(member)) is not None:
            text.append(f", and last heard from it {age_words(heard_s)} before this report")
        back = belief(other, one["id"])
        text.append(
            f"; {name} considers {mine} {back}" if back is not None else f"; the view of {name} is not known"
        )
        others = sides([view for view in views if view is not one], member)
        words = [f"{names([view['name'] for view in ones])}: {state}" for state, ones in reversed(others)]
        if words:
            text.append("\nothers  " + clean("; ".join(words), unicode=self.unicode))
        return text

    # --- keys

    def on_matrix_moved(self) -> None:
        """Show the details of the pair of peers under the matrix's cursor."""
        self._draw_pair()

    def action_differences(self) -> None:
        """Switch between the whole matrix and only its differences."""
        self._only = not self._only
        self.top.redraw_page()

    def commands(self) -> Iterable[SystemCommand]:
        """Yield this page's command for the palette. It switches between the whole matrix and only the views that
        differ from most."""
        yield SystemCommand(
            "Differences only", "only views that deviate from most, or all (d)", self.action_differences
        )

    def copied(self) -> str:
        """The text for the clipboard: the summary, every opinion that is not "alive", and the observers whose view is
        unknown. The filter does not apply."""
        lines = list(self._told["opinion"]["sentences"])
        known = {one["id"]: one["name"] for one in self._told["views"]}
        for one in self._told["views"]:
            if one["believes"] is None:
                lines.append(f"{one['name']}\tnot known")
            else:
                lines += [
                    f"{one['name']}\t{known.get(m, m)}\t{state}" for m, state in one["believes"].items()
                ]
        return "\n".join(lines)


# The former name, kept for programs that import it.
Views = Gossip
