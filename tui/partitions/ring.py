"""Page 3: the map of all partitions: which peer owns what, what moves, what lacks copies, and where a key is stored."""

from collections.abc import Iterable
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.containers import Container
from textual.widgets import Static

from peer.base.reports.cluster_status import is_only_moving
from tui.clean import clean, clean_name
from tui.model import Peer, age_words
from tui.page import Page
from tui.partitions.bands import Groups, groups_of
from tui.partitions.found import LOOKUP_COLUMNS, rows_of, spots_of, summary
from tui.partitions.heatmap import CHUNK, KEY, SPOTS, Tile
from tui.partitions.lookup import Lookup
from tui.partitions.mapview import MapView, Marks
from tui.partitions.owners import (
    Moves,
    as_up,
    caption,
    catching_up,
    moves_of,
    shares_legend,
    tiles_of,
    transfers,
)
from tui.partitions.ranks import (
    MOVING,
    Ownership,
    Ranking,
    Standing,
    class_of,
    corrected_counts,
    counts_of,
    ranks_of,
    standing_of,
    with_pending,
)
from tui.partitions.ringwords import describe_partition, epoch_note, legend, progress
from tui.state import State
from tui.widgets.rows import Rows

MEANING = (
    "A hash puts all data into partitions, and a few peers keep a copy or fragment of each. The map has a band for each"
    " copy, sorted by peer, not by hash or seat. If bands would not be legible, each peer gets a bar. Faint copies are"
    " moving, shaded ones are catching up, and those of a peer that is down are struck out.\n\n"
    "- may lack a copy   ! too few peers are up   ? owners not known\n\n"
    "A cell of several partitions shows the worst of them. Arrows move the cursor; comma and full stop move it by one"
    " partition."
)


class Ring(Page):
    """The map. Below it are the peers' shares, the partition under the cursor, and the result of a lookup."""

    TITLE: ClassVar[str] = "Ring"
    PROMPT: ClassVar[str] = "bucket/key, or a bucket alone"
    MEANING: ClassVar[str] = MEANING
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("o", "whose(1)", "select peer", key_display="o"),
        Binding("slash", "app.filter", "find object", key_display="/"),
        Binding("n", "trouble", "next trouble"),
        Binding("O", "whose(-1)", show=False),
        Binding("d", "digits", "live copies"),
        Binding("m", "further", "more chunks"),
        Binding("escape", "forget", show=False),
    ]

    def __init__(self, *, id: str | None = None) -> None:
        super().__init__(id=id)
        self._lookup = Lookup(self, self._lookup_answered)
        self._ranking = Ranking()
        self._seen: tuple[object, ...] = ()
        self._peers: dict[str, Peer] = {}
        self._selected: str | None = None
        self._table: Ownership | None = None
        self._moves: Moves = {}
        self._groups: Groups = {}
        self._tiles: dict[tuple[str, str | None], Tile] = {}
        self._transfers = ""
        self._drawn_ranks = self._described_ranks = b""
        self._peak_pending = 0
        self._epoch: object = None

    def compose(self) -> ComposeResult:
        yield Static(id="ring-legend")
        yield Static(id="ring-progress")
        yield Static(id="ring-caption")
        yield MapView(id="ring-map")
        with Container(id="ring-body"):
            yield Static(id="ring-shares")
            with Container(id="ring-beside"):
                yield Static(id="ring-about")
                yield Static(id="ring-found")
                yield Rows(LOOKUP_COLUMNS, key=lambda row: row.key, id="ring-rows")

    def on_mount(self) -> None:
        view = self.query_one(MapView)
        view.unicode, view.colour = self.unicode, not self.app.no_color
        for hidden in ("#ring-progress", "#ring-found", "#ring-rows"):
            self.query_one(hidden).display = False

    # --- state

    def show(self, state: State) -> None:
        self._lookup.refresh_if_old()
        seen = (state.changed.get("ring"), state.changed.get("cluster"), state.stale, self._selected)
        if seen != self._seen:
            self._seen = seen
            self._update_map_data(state)
        self._draw(state)

    def _update_map_data(self, state: State) -> None:
        """Compute ranks and owners. Keep the epoch's peak of pending partitions, for the progress bar."""
        former_ids = list(self._peers)
        # A new peer comes last, whatever its name, so that the others keep their bars and their places in the legend.
        place = {peer_id: index for index, peer_id in enumerate(former_ids)}
        peers = sorted(state.peers, key=lambda peer: place.get(peer.id, len(place)))
        self._peers, self._ranking = {peer.id: peer for peer in peers}, state.ranking()
        epoch, pending = state.ring and state.ring["epoch"], len(self._ranking.pending)
        self._peak_pending = max(self._peak_pending, pending) if pending and epoch == self._epoch else pending
        self._epoch = epoch
        if (table := self._ranking.table) is None:
            return
        if table is not self._table or former_ids != list(self._peers):
            self._table, self._moves = table, moves_of(table)
            self._groups = groups_of(table, self._moves, list(self._peers))
            self.set_class(bool(self._moves), "moving")
        if self._selected not in table.now.held:
            self._selected = None
        standing = standing_of(peer.node for peer in state.peers)
        self._drawn_ranks = self._ranking.ranks
        if state.cluster and (behind := catching_up(self._moves, standing, state.cluster)):
            standing = Standing(standing.voting, standing.whole | behind)
            self._drawn_ranks = with_pending(ranks_of(table, standing), self._ranking.pending)
        is_planned = state.cluster is not None and is_only_moving(state.cluster.record)
        if is_planned:
            # Nobody has failed, so a peer that counts as down is joining and was not heard yet.
            self._peers = {peer.id: as_up(peer) for peer in peers}
            standing = Standing(frozenset(self._peers), frozenset(self._peers))
            unfinished = [part for part, rank in enumerate(self._drawn_ranks) if class_of(rank) >= MOVING]
            self._drawn_ranks = with_pending(ranks_of(table, standing), unfinished)
        self._described_ranks = self._drawn_ranks if is_planned else self._ranking.ranks
        self._tiles = tiles_of(self._peers, self._moves, standing.whole, unicode=self.unicode)
        self._transfers = clean(transfers(table, self._moves, self._selected), unicode=self.unicode)

    # --- drawing

    def _draw(self, state: State) -> None:
        view = self.query_one(MapView)
        view.show(self._ranking.ranks if view.digits else self._drawn_ranks, self._marks(), dim=state.stale)
        self._write("#ring-legend", self._legend(state, view))
        self._write("#ring-progress", self._progress(state))
        self._draw_about()
        self._draw_lookup(state)
        if self._table is not None:
            self._draw_owners(self._table, view)

    def _draw_owners(self, table: Ownership, view: MapView) -> None:
        words = "" if view.digits else caption(table, self._selected, has_bands=view.has_bands)
        if self._marks().spots:
            key, chunk = (SPOTS[kind][not self.unicode] for kind in (KEY, CHUNK))
            spots = f"{key} the name hashes to this partition  {chunk} its chunks hash to these"
            words = f"{words}  {spots}" if len(words + spots) + 4 <= self.size.width else spots
        self._write("#ring-caption", Text(clean(words, unicode=self.unicode)))
        shares = self.query_one("#ring-shares", Static)
        peers, size = self._peers.values(), (shares.size.width, max(1, shares.size.height))
        text = shares_legend(table, peers, self._selected, size, unicode=self.unicode)
        if shares.content != text:
            shares.update(text, layout=False)

    def _write(self, selector: str, text: Text) -> None:
        widget = self.query_one(selector, Static)
        if widget.content != text:
            widget.display = bool(text)
            widget.update(text)

    def _marks(self) -> Marks:
        """A selected peer hides the spots of the looked-up key."""
        result = self._lookup.result
        spots = {} if result is None or self._selected else spots_of(result)
        is_coded = self._table is not None and self._table.seats is not None
        return Marks(self._groups, self._ranking.pending, self._tiles, self._selected, is_coded, spots)

    def _legend(self, state: State, view: MapView) -> Text:
        """The number of partitions in each class, and a note if the ring's epoch is not the cluster's."""
        if (table := self._ranking.table) is None or not self._ranking.ranks or state.cluster is None:
            return Text("the ring is not known yet")
        counts, fewer = corrected_counts(counts_of(self._ranking.ranks), state.cluster.record["partitions"])
        differs = self._drawn_ranks != self._ranking.ranks
        if is_only_moving(state.cluster.record) and not view.digits:
            counts, fewer, differs = counts_of(self._drawn_ranks), 0, False
        text = legend(counts, fewer, digits=view.digits, catching_up=differs)
        if note := epoch_note(table, state.cluster.epoch):
            text.append(f"\n{note}", style="yellow")
        return text

    def _progress(self, state: State) -> Text:
        """The progress of a ring change, or of the copying that goes on after it; empty if there is neither."""
        if (table := self._ranking.table) is None or state.ring is None:
            return Text()
        joint = table.before is not None or table.epoch["kind"] == "joint"
        if not joint and not self._ranking.pending:
            return Text()
        total = len(self._ranking.pending.union(self._moves))
        if not self._moves or table.seats is not None:  # not all moves are known
            total = max(total, self._peak_pending)
        text = progress(total, len(self._ranking.pending), joint=joint, unicode=self.unicode)
        return text.append(f"\n{self._transfers}".rstrip())

    def _draw_about(self) -> None:
        view = self.query_one(MapView)
        if (partition := view.cursor) is None or partition >= len(self._ranking.ranks):
            return
        lines = self.query_one("#ring-about", Static)
        text = describe_partition(
            self._ranking,
            partition,
            self._described_ranks[partition],
            self._peers,
            lines.size.width,
            unicode=self.unicode,
        )
        if lines.content != text:
            lines.update(text, layout=False)

    def _draw_lookup(self, state: State) -> None:
        result, rows = self._lookup.result, self.query_one(Rows)
        text = Text()
        if self._lookup.asked:
            if result is not None:
                words, colour = summary(result, unicode=self.unicode)
                text.append(words, style=colour)
                if self._lookup.problem:
                    text.append(f"  as of {age_words(self._lookup.age_s)} ago", style="yellow")
            if self._lookup.problem:
                text.append("\n" if text else "")
                text.append(clean(self._lookup.problem, unicode=self.unicode), style="red")
            elif result is None:
                asked = clean_name(self._lookup.asked, unicode=self.unicode)
                text.append(f"asking where {asked} is ...")
        self._write("#ring-found", text)
        rows.display = result is not None
        self.set_class(bool(self._lookup.asked), "finding")
        if result is not None:
            rows.show(rows_of(result, self._peers, unicode=self.unicode), dim=state.stale)

    # --- keys

    def on_map_view_moved(self) -> None:
        """Also redraws the shares, because the map posts `Moved` after a resize."""
        self._draw_about()
        if self._table is not None:
            self._draw_owners(self._table, self.query_one(MapView))

    def set_filter(self, words: str) -> None:
        """Keep the typed text; only `submit_filter` looks it up. An empty text ends the lookup and removes its result."""
        self.filter = words
        if not words:
            self._lookup.forget()
            self.refresh_bindings()
            self.top.redraw_page()

    def submit_filter(self, words: str) -> None:
        if words:
            self._selected = None
            self._lookup.ask(words)
            self.top.redraw_page()

    def _lookup_answered(self, *, first: bool) -> None:
        """Called when the lookup has an answer or has failed. The `first` answer moves the cursor to its partition."""
        result = self._lookup.result
        if first and result is not None and "partition" in result:
            self.query_one(MapView).go(result["partition"])
        self.refresh_bindings()
        self.top.redraw_page()

    def action_forget(self) -> None:
        """Deselect the peer, or else end the lookup."""
        if self._selected is not None:
            self._selected = None
            self.top.redraw_page()
        else:
            self.top.action_escape()

    def action_whose(self, by: int) -> None:
        """Select the next peer (`by` 1) or the previous one (-1). Between the last and the first, none is selected."""
        if self._ranking.table is None:
            return
        order: list[str | None] = [
            None,
            *(peer for peer in self._peers if peer in self._ranking.table.now.held),
        ]
        index = order.index(self._selected) if self._selected in order else 0
        self._selected = order[(index + by) % len(order)]
        self.top.redraw_page()

    def action_trouble(self) -> None:
        if self._ranking.ranks and not self.query_one(MapView).go_to_trouble():
            self.top.say("every partition has all its live replicas")

    def action_digits(self) -> None:
        view = self.query_one(MapView)
        view.digits = not view.digits
        view.lay_out()
        self.top.redraw_page()

    def action_further(self) -> None:
        self._lookup.further()

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        return self._lookup.has_further if action == "further" else True

    def commands(self) -> Iterable[SystemCommand]:
        yield SystemCommand(
            "Where is a key", "owners of bucket/key and its chunks (/)", self.top.action_filter
        )
        yield SystemCommand("Next trouble", "the next partition that is not healthy (n)", self.action_trouble)

    def copied(self) -> str:
        parts: Iterable[str] = (
            str(self.query_one(selector, Static).content)
            for selector in ("#ring-legend", "#ring-progress", "#ring-shares", "#ring-about", "#ring-found")
        )
        rows = [self.query_one(Rows).plain()] if self._lookup.result is not None else []
        return "\n".join(part for part in (*parts, *rows) if part)
