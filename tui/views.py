"""Page 4: which peers consider each other alive, as a matrix, and its differences in words."""

from __future__ import annotations

from collections.abc import Iterable
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.widgets import Static

from tui.beliefs import Beliefs, Differing, Observer, beliefs_of, differing, names, summary
from tui.clean import clean
from tui.matrix import Matrix, Shown, only_differences
from tui.model import LOOKS, age_words
from tui.page import Page, matches
from tui.state import State

MEANING = """\
Each row is the view of one peer, each column one peer as the others see it.
"!" marks a row or a column with a view that deviates from most.
Views may differ for some seconds, until gossip has spread. If they differ for
longer, the network between two peers is broken, or a process stands still."""


class Views(Page):
    """A summary in words, the matrix, and the pair of peers under the cursor. The filter selects observers by name."""

    TITLE: ClassVar[str] = "Views"
    MEANING: ClassVar[str] = MEANING
    PROMPT: ClassVar[str] = "observers by name"
    BINDINGS: ClassVar[list[BindingType]] = [Binding("d", "differences", "differences only")]

    def __init__(self, *, id: str | None = None) -> None:
        """Begin with no views known, and with "differences only" off."""
        super().__init__(id=id)
        self._beliefs = Beliefs((), ())
        self._found: Differing = differing(self._beliefs)
        self._seen: tuple[object, ...] = ()
        self._only = False

    def compose(self) -> ComposeResult:
        """Yield the summary, the legend, the matrix and the details of the pair under the cursor."""
        yield Static(id="views-summary")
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
        seen = (state.changed.get("views"), state.stale, self._only, self.filter)
        if seen == self._seen:
            return
        if state.views is not None and seen[0] != (self._seen[0] if self._seen else None):
            self._beliefs = beliefs_of(state.views)
            self._found = differing(self._beliefs)
        self._seen = seen
        differences = summary(self._beliefs, self._found)
        colour = {True: "green", False: "bold yellow", None: "bright_black"}[differences.agree]
        text = Text()
        for number, sentence in enumerate(differences.sentences):
            text.append("\n" if number else "")
            text.append(clean(sentence, unicode=self.unicode), style=colour if number == 0 else "yellow")
        if self._only:
            text.append("\ndifferences only (d shows all)", style="bold")
        self.query_one("#views-summary", Static).update(text)
        self.query_one(Matrix).show(self._shown(), dim=state.stale)
        self._draw_pair()

    def _shown(self) -> Shown:
        """The rows and columns that the filter and "differences only" leave."""
        everybody = range(len(self._beliefs.members))
        rows, columns = only_differences(self._beliefs, self._found) if self._only else (everybody, everybody)
        kept = [row for row in rows if matches(self.filter, self._beliefs.members[row][1])]
        return Shown(self._beliefs, self._found, kept, columns)

    def _legend(self) -> Text:
        """The glyph and the word of each state, and the mark of a difference."""
        text = Text()
        for state in ("alive", "suspect", "dead", "left", "unknown"):
            look = LOOKS[state]
            text.append(f"{look.glyph if self.unicode else look.plain}", style=look.colour)
            text.append(f" {look.word}  ")
        return text.append("! differs", style="bold yellow")

    def _draw_pair(self) -> None:
        """Show the details of the pair of peers under the matrix's cursor."""
        pair = self.query_one(Matrix).pair
        text = self._pair(*pair) if pair is not None else Text()
        self.query_one("#views-pair", Static).update(text, layout=False)

    def _pair(self, one: Observer, member: str) -> Text:
        """Describe what the observer `one` and the peer with the id `member` believe of each other, and what the others
        believe of `member`. If reported, also say when `one` last heard from it. Only a short note if the two are the
        same peer, or the observer's view is unknown."""
        known = dict(self._beliefs.members)
        name = clean(known.get(member, "?"), unicode=self.unicode)
        mine = clean(one.name, unicode=self.unicode)
        if one.id == member:
            return Text(f"{mine} itself")
        if one.believes is None:
            why = "does not report its view" if one.answers else "does not answer"
            return Text(f"{mine} {why}: its view of {name} is not known", style="yellow")
        state = one.opinion_of(member) or "unknown"
        text = Text(f"{mine} considers {name} ")
        text.append(state, style=f"bold {LOOKS[state].colour}")
        if member in one.heard_s:
            text.append(f", and last heard from it {age_words(one.heard_s[member])} before this report")
        back = next(
            (other.opinion_of(one.id) for other in self._beliefs.observers if other.id == member), None
        )
        text.append(
            f"; {name} considers {mine} {back}" if back is not None else f"; the view of {name} is not known"
        )
        others = {
            other_state: [other.name for other in ones if other.id != one.id]
            for other_state, ones in self._beliefs.opinions(member).items()
        }
        words = [f"{names(ones)}: {other_state}" for other_state, ones in others.items() if ones]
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
        lines = list(summary(self._beliefs, self._found).sentences)
        known = dict(self._beliefs.members)
        for one in self._beliefs.observers:
            if one.believes is None:
                lines.append(f"{one.name}\tnot known")
            else:
                lines += [f"{one.name}\t{known.get(m, m)}\t{state}" for m, state in one.believes.items()]
        return "\n".join(lines)
