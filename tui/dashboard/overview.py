"""Page 1: whether the cluster is healthy, what is wrong, how far repair is, and what the user can do about it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult
from textual.containers import Container
from textual.widgets import Static

from tui.commands.acting import ActsOnPeers
from tui.dashboard.answers import Answers
from tui.dashboard.facts import Facts, fact_lines
from tui.dashboard.reasons import Reasons, reason_lines
from tui.dashboard.ringview import RingView
from tui.members.machines import grouped
from tui.members.peers import PEER_COLUMNS, PeerRow, machine_columns, ordered, peer_rows
from tui.model import Peer, headline
from tui.state import State
from tui.widgets.newest import Newest
from tui.widgets.rows import Rows

Lines = Sequence[tuple[str, str]]

LOW, LOW_WITH_PANEL = 20, 30
RING_ROWS = 7
RING_LEAST = 5
"""With fewer rows a ring cannot be recognised."""
BESIDE_COLUMNS = 76
"""The width that a small ring and the table need side by side."""
REASONS_PART = 4
"""The reasons may take one row in this many before they are shortened."""
FACTS_MOST = 10
FEW = 7
"""The table of peers gets this many rows at the expense of the ring."""
COPIED = 100
"""Width of the copied text, in columns."""
MEANING = (
    "The band of the ring shows how much each peer owns, with its number in the table: a solid part answers, a chequered one"
    " is suspected, a hollow one is dead. The thin circle shows the partitions: solid where every copy is there, dotted"
    " where one is missing or on its way, open where no majority answers.\n\n"
    "Sparklines: a character a second, the newest at the right, full height for the peak of those shown. Backlog: what waits"
    " in all queues of repair. An arrow marks what you can do."
)


class Overview(ActsOnPeers):
    """The ring with its figures, the peers, the lines of `atoll dev`, and the latest events."""

    TITLE: ClassVar[str] = "Overview"
    PROMPT: ClassVar[str] = ""
    MEANING: ClassVar[str] = MEANING

    _layout = ""

    def compose(self) -> ComposeResult:
        """Yield the answers, reasons, ring, facts, table of peers, lines of `atoll dev` and newest journal lines."""
        yield Answers(id="answers")
        yield Reasons(id="reasons")
        with Container(id="body"):
            yield RingView(id="ring")
            yield Facts(id="facts")
            yield Rows(PEER_COLUMNS, key=lambda peer: peer.id, id="overview-peers")
        yield Static(id="panel")
        yield Newest(id="latest")

    def on_mount(self) -> None:
        """Tell the ring whether it may use Unicode, and show the lines of `atoll dev`."""
        self.query_one(RingView).unicode = self.unicode
        self.panel(self.top.panel)

    @property
    def has_news(self) -> bool:
        """Whether this page shows the newest journal lines itself. It does unless the terminal has too few rows."""
        return not self.low

    @property
    def low(self) -> bool:
        """Whether the terminal has few rows. The four answers are hidden then, reasons are shortened, and the latest
        events appear only in the line below the page."""
        return self.app.size.height < (LOW_WITH_PANEL if self.top.panel else LOW)

    def show(self, state: State) -> None:
        """Draw the state. The four answers are hidden if the terminal is `low` or the data is stale."""
        self.set_class(self.low, "-short")
        room = 0 if self.low else self.app.size.height // REASONS_PART
        answers = () if self.low or state.stale or state.cluster is None else state.cluster.summary["answers"]
        self.query_one(Answers).show(answers)
        self.query_one(Reasons).show(state, unicode=self.unicode, room=room)
        self._peers(state)
        self.query_one(RingView).show(state)
        self.query_one(Facts).show(state, unicode=self.unicode)
        if self.has_news:
            peers = state.peers if state.cluster is not None and "machines" in state.cluster.told else ()
            self.query_one(Newest).show(state.journal, {peer.name: peer.node["zone"] for peer in peers})

    def _peers(self, state: State) -> None:
        """Fill the table of peers, and divide the height between it and the ring.

        The table gets at most half, or FEW rows if that is more. If the peers need more rows, those in trouble come
        first, and a machine that is well takes one row.
        In a wide terminal the table also gets the rows that the facts leave. In any other the ring moves beside the
        table if fewer than RING_ROWS rows are left above it.
        """
        cluster = state.cluster
        peers: Sequence[Peer] = state.peers
        body, rows = self.query_one("#body"), self.query_one("#overview-peers", Rows)
        height, wide = body.size.height, self.screen.has_class("-wide")
        # hundreds of peers must not hide what is above them
        most = max(FEW, height - FACTS_MOST if wide else 0, height // 2)
        by_machine = cluster is not None and "machines" in cluster.told
        if cluster is not None and by_machine:
            peers = grouped(cluster)
            peers = peers if len(peers) < most else grouped(cluster, brief=True)
        rows.replace_columns(machine_columns(peers) if by_machine else PEER_COLUMNS)
        wanted = min(len(peers) + 1, most if by_machine else max(FEW, height // 2))
        above = height - wanted
        layout = f"{max(1, min(above, FACTS_MOST))} 1fr" if wide else f"1fr {wanted}"
        if layout != self._layout:
            self._layout = body.styles.grid_rows = layout
        is_cramped = above < RING_ROWS and not wide
        fits_beside = height >= RING_LEAST and body.size.width >= BESIDE_COLUMNS
        self.set_class(is_cramped and fits_beside, "-cramped")
        self.set_class(is_cramped and not fits_beside, "-ringless")
        if (
            height and len(peers) >= wanted and not by_machine
        ):  # the table's own height changes only after this
            peers = tuple(ordered(peers, "state"))
        rows.show(peer_rows(self.top, peers), dim=state.stale)

    @property
    def target(self) -> Peer | None:
        """The peer under the cursor, to which actions apply; None if there is none."""
        row = self.query_one("#overview-peers", Rows).current
        return row.peer if isinstance(row, PeerRow) else None

    async def on_rows_chosen(self, message: Rows.Chosen) -> None:
        """Open the chosen peer's details, from which going back returns to the overview. For a machine, open the table
        of all peers."""
        message.stop()
        if (peer := self.target) is not None:
            await (self.top.open_peer(peer.id, back_to=1) if peer.kind == "peer" else self.top.action_page(2))

    def panel(self, lines: Lines) -> None:
        """Show these (heading, text) lines of `atoll dev` below the peers; hide the panel if there are none."""
        panel = self.query_one("#panel", Static)
        panel.set_class(bool(lines), "shown")
        rows = (Text.assemble((f"{heading:<12} ", "bold"), words) for heading, words in lines)
        panel.update(Text("\n", overflow="fold").join(rows))

    def copied(self) -> str:
        """The text for the clipboard: verdict, answers, the first reasons (`reason_lines`), facts, peers and the last
        50 journal entries."""
        state = self.top.state
        parts = []
        if state.cluster is not None:
            parts.append(headline(state.cluster))
            parts += [
                "{question} {answer}: {because}".format_map(one) for one in state.cluster.summary["answers"]
            ]
        parts += [words for words, _ in reason_lines(state, COPIED, unicode=self.unicode)]
        parts += [words.plain for words in fact_lines(state, COPIED, unicode=self.unicode).values()]
        parts += [self.query_one("#overview-peers", Rows).plain()]
        return "\n".join(parts + [entry.text for entry in state.journal.newest(50)])
