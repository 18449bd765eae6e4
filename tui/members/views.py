"""Page 4: the state of each peer in gossip, what the peers think of each other, and the latest changes."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, ClassVar

from rich.text import Text
from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.widgets import Static

from peer.base.reports.beliefs import belief, sides
from peer.base.words import names
from tui import reading
from tui.clean import clean
from tui.journal import Entry
from tui.members.changes import Observed, changes_in, histories, state_word
from tui.members.matrix import ITSELF, Differing, Matrix, Shown, differing, only_differences
from tui.members.peers import peer_rows
from tui.model import LOOKS, age_words
from tui.page import Page, matches
from tui.state import State
from tui.widgets.newest import Newest

if TYPE_CHECKING:
    from peer.base.reports.records import View

SWIM = "SWIM: peers ping each other. One that stays silent is suspect, and then dead."
MEANING = (
    'State, "since" and "last seen" are the view of the peer in the top line; "since" is a dash if the journal does not'
    " reach back that far. A peer raises its incarnation to refute a suspicion, or to spread other news about itself. A"
    " restart resets it.\n\n"
    'In the grid, each row is the view of one peer, and each column one peer as the others see it. "!" marks a view that'
    " deviates from most. "
    "Views may differ for some seconds, until gossip has spread. If they differ for longer, the network between two peers"
    " is broken, or a process stands still."
)


class Gossip(Page):
    """The matrix, the pair under its cursor, a summary, and the latest changes. The filter selects observers by name."""

    TITLE: ClassVar[str] = "Gossip"
    MEANING: ClassVar[str] = MEANING
    PROMPT: ClassVar[str] = "observers by name"
    BINDINGS: ClassVar[list[BindingType]] = [Binding("d", "differences", "differences only")]

    def __init__(self, *, id: str | None = None) -> None:
        super().__init__(id=id)
        self._views = reading.views({})
        self._differences = Differing()
        self._seen: tuple[object, ...] = ()
        self._only_differences = False
        self._journal_seen: object = None
        self._changes: list[Entry] = []
        self._histories: dict[str, list[Entry]] = {}

    @property
    def shows_journal(self) -> bool:
        return True

    def compose(self) -> ComposeResult:
        """Widgets of varying height are below the matrix, so that its rows do not move."""
        yield Static(SWIM, id="views-swim")
        yield Matrix(id="views-matrix")
        yield Static(id="views-pair")
        yield Static(id="views-summary")
        yield Static(id="views-round-trips")
        yield Newest(id="views-changes")

    def on_mount(self) -> None:
        self.query_one(Matrix).unicode = self.unicode
        self.query_one(Newest).border_title = "Latest changes "

    # --- drawing

    def show(self, state: State) -> None:
        if (seen := (state.journal.added, state.answering)) != self._journal_seen:
            self._journal_seen = seen
            self._changes = list(changes_in(state.journal))
            self._histories = histories(list(state.journal), state.answering)
        self._draw_summary(state)
        self.set_class(len(state.peers) + 13 <= self.size.height, "roomy")
        self.query_one(Matrix).show(self._shown(state), dim=state.stale)
        self._draw_pair()
        has_machines = state.cluster is not None and "machines" in state.cluster.record
        machine_of = {peer.name: peer.node["zone"] for peer in state.peers if has_machines}
        if self._changes:
            self.query_one(Newest).show_entries(self._changes, machine_of)
        else:
            self.query_one(Newest).update("No recent join, failure or return is known.", layout=False)

    def _draw_summary(self, state: State) -> None:
        round_trips = state.cluster.record.get("round_trips") if state.cluster is not None else None
        times = clean(round_trips["message"], unicode=self.unicode) if round_trips else ""
        seen = (state.changed.get("views"), self._only_differences, times)
        if seen == self._seen:
            return
        if state.views is not None and seen[0] != (self._seen[0] if self._seen else None):
            self._views, self._differences = state.views, differing(state.views)
        self._seen = seen
        opinion = self._views["opinion"]
        colour = {True: "green", False: "bold yellow", None: "bright_black"}[opinion["agree"]]
        if opinion["agree"] and set(opinion["usual"].values()) - {"alive"}:
            colour = "bold"  # agreement on a death is no good news
        text = Text()
        for number, sentence in enumerate(opinion["sentences"]):
            text.append("\n" if number else "")
            text.append(clean(sentence, unicode=self.unicode), style=colour if number == 0 else "yellow")
        if self._only_differences:
            text.append("\ndifferences only (d shows all)", style="bold")
        self.query_one("#views-summary", Static).update(text)
        line = self.query_one("#views-round-trips", Static)
        line.update(Text(times))
        line.display = bool(times)

    def _shown(self, state: State) -> Shown:
        """The rows and columns that the filter and "differences only" leave."""
        views = self._views["views"]
        everybody = range(len(views))
        rows, columns = (
            only_differences(views, self._differences) if self._only_differences else (everybody, everybody)
        )
        kept = [row for row in rows if matches(self.filter, views[row]["name"])]
        observed = {
            row.id: Observed(row, self._histories.get(row.peer.name, ()), state.wall())
            for row in peer_rows(self.top, state.peers)
        }
        labels = {peer.id: peer.label for peer in state.peers}
        return Shown(views, self._differences, kept, columns, observed, labels)

    def _legend(self) -> Text:
        text = Text()
        for look in LOOKS.values():
            text.append(look.sign(self.unicode), style=look.colour)
            text.append(f" {state_word(look.word)}  ")
        return text.append("! differs", style="bold yellow")

    def _draw_pair(self) -> None:
        pair = self.query_one(Matrix).pair
        text = self._pair(*pair) if pair is not None else Text()
        if (line := self.query_one("#views-pair", Static)).content != text:
            line.update(text)
        self.call_after_refresh(self._share_height)

    def _share_height(self) -> None:
        """Give the latest changes the lines that the matrix does not need."""
        matrix, changes = self.query_one(Matrix), self.query_one(Newest)
        texts = sum(
            child.outer_size.height for child in self.displayed_children if child not in (matrix, changes)
        )
        needed = matrix.virtual_size.height + matrix.scrollbar_size_horizontal
        changes.styles.height = max(1, self.size.height - texts - needed)

    def _pair(self, observer: View, member: str) -> Text:
        """What two peers believe of each other, and what the rest believe of `member`. On the diagonal: the legend."""
        views = self._views["views"]
        other = next(view for view in views if view["id"] == member)
        name = clean(other["name"], unicode=self.unicode)
        observer_name = clean(observer["name"], unicode=self.unicode)
        if observer["id"] == member:
            return Text.assemble(self._legend(), f"  {ITSELF} itself")
        if observer["believes"] is None:
            return Text(f"{observer_name} does not answer: its view of {name} is not known", style="yellow")
        state = belief(observer, member) or "unknown"
        text = Text(f"{observer_name} considers {name} ")
        text.append(state_word(state), style=f"bold {LOOKS[state].colour}")
        if (heard_s := (observer["heard_s"] or {}).get(member)) is not None:
            text.append(f", and last saw it {age_words(heard_s)} before this report")
        converse = belief(other, observer["id"])
        text.append(
            f"; {name} considers {observer_name} {state_word(converse)}"
            if converse is not None
            else f"; the view of {name} is not known"
        )
        others = sides([view for view in views if view is not observer], member)
        words = [
            f"{names([view['name'] for view in group])}: {state_word(state)}"
            for state, group in reversed(others)
        ]
        if words:
            text.append("\nothers  " + clean("; ".join(words), unicode=self.unicode))
        return text

    # --- keys

    def on_matrix_moved(self) -> None:
        self._draw_pair()

    def action_differences(self) -> None:
        self._only_differences = not self._only_differences
        self.top.redraw_page()

    def commands(self) -> Iterable[SystemCommand]:
        yield SystemCommand(
            "Differences only", "only views that deviate from most, or all (d)", self.action_differences
        )

    def copied(self) -> str:
        """The summary, every opinion other than "alive", and the observers with an unknown view. Ignores the filter."""
        lines = list(self._views["opinion"]["sentences"])
        name_of = {view["id"]: view["name"] for view in self._views["views"]}
        for view in self._views["views"]:
            if view["believes"] is None:
                lines.append(f"{view['name']}\tnot known")
            else:
                lines += [
                    f"{view['name']}\t{name_of.get(member, member)}\t{state}"
                    for member, state in view["believes"].items()
                ]
        return "\n".join(lines)
