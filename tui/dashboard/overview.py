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
MIN_RING_ROWS = 5
"""With fewer rows a ring cannot be recognised."""
BESIDE_COLUMNS = 76
"""The width that a small ring and the table need side by side."""
REASONS_PART = 4
"""The reasons may take one row in this many before they are shortened."""
MAX_FACT_ROWS = 10
MIN_TABLE_ROWS = 7
"""The table of peers gets this many rows at the expense of the ring."""
COPY_WIDTH = 100
"""The width of the copied text."""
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
        yield Answers(id="answers")
        yield Reasons(id="reasons")
        with Container(id="body"):
            yield RingView(id="ring")
            yield Facts(id="facts")
            yield Rows(PEER_COLUMNS, key=lambda peer: peer.id, id="overview-peers")
        yield Static(id="panel")
        yield Newest(id="latest")

    def on_mount(self) -> None:
        self.query_one(RingView).unicode = self.unicode
        self.panel(self.top.panel)

    @property
    def shows_journal(self) -> bool:
        return not self.low

    @property
    def low(self) -> bool:
        """Whether the terminal has few rows. Then the answers and the latest events are hidden, and reasons shortened."""
        return self.app.size.height < (LOW_WITH_PANEL if self.top.panel else LOW)

    def show(self, state: State) -> None:
        self.set_class(self.low, "-short")
        room = 0 if self.low else self.app.size.height // REASONS_PART
        answers = () if self.low or state.stale or state.cluster is None else state.cluster.summary["answers"]
        self.query_one(Answers).show(answers)
        self.query_one(Reasons).show(state, unicode=self.unicode, room=room)
        self._show_peers(state)
        self.query_one(RingView).show(state)
        self.query_one(Facts).show(state, unicode=self.unicode)
        if self.shows_journal:
            peers = state.peers if state.cluster is not None and "machines" in state.cluster.record else ()
            self.query_one(Newest).show(state.journal, {peer.name: peer.node["zone"] for peer in peers})

    def _show_peers(self, state: State) -> None:
        """Fill the table of peers, and divide the height between it and the ring.

        The table gets at most half, or MIN_TABLE_ROWS rows if that is more. If the peers need more rows, those in
        trouble come first, and a healthy machine takes one row.
        In a wide terminal the table also gets the rows that the facts leave. In any other the ring moves beside the
        table if fewer than RING_ROWS rows are left above it.
        """
        cluster = state.cluster
        peers: Sequence[Peer] = state.peers
        body, rows = self.query_one("#body"), self.query_one("#overview-peers", Rows)
        height, wide = body.size.height, self.screen.has_class("-wide")
        # hundreds of peers must not hide what is above them
        max_rows = max(MIN_TABLE_ROWS, height - MAX_FACT_ROWS if wide else 0, height // 2)
        by_machine = cluster is not None and "machines" in cluster.record
        if cluster is not None and by_machine:
            peers = grouped(cluster)
            peers = peers if len(peers) < max_rows else grouped(cluster, brief=True)
        rows.replace_columns(machine_columns(peers) if by_machine else PEER_COLUMNS)
        wanted = min(len(peers) + 1, max_rows if by_machine else max(MIN_TABLE_ROWS, height // 2))
        above = height - wanted
        layout = f"{max(1, min(above, MAX_FACT_ROWS))} 1fr" if wide else f"1fr {wanted}"
        if layout != self._layout:
            self._layout = body.styles.grid_rows = layout
        is_cramped = above < RING_ROWS and not wide
        fits_beside = height >= MIN_RING_ROWS and body.size.width >= BESIDE_COLUMNS
        self.set_class(is_cramped and fits_beside, "-cramped")
        self.set_class(is_cramped and not fits_beside, "-ringless")
        # Compare with `wanted`, because the table gets its new height only later.
        if height and len(peers) >= wanted and not by_machine:
            peers = tuple(ordered(peers, "state"))
        rows.show(peer_rows(self.top, peers), dim=state.stale)

    @property
    def target(self) -> Peer | None:
        row = self.query_one("#overview-peers", Rows).current
        return row.peer if isinstance(row, PeerRow) else None

    async def on_rows_chosen(self, message: Rows.Chosen) -> None:
        message.stop()
        if (peer := self.target) is not None:
            await (self.top.open_peer(peer.id, back_to=1) if peer.kind == "peer" else self.top.action_page(2))

    def panel(self, lines: Lines) -> None:
        """Show the (heading, text) lines of `atoll dev` below the peers."""
        panel = self.query_one("#panel", Static)
        panel.set_class(bool(lines), "shown")
        rows = (Text.assemble((f"{heading:<12} ", "bold"), words) for heading, words in lines)
        panel.update(Text("\n", overflow="fold").join(rows))

    def copied(self) -> str:
        state = self.top.state
        parts = []
        if state.cluster is not None:
            parts.append(headline(state.cluster))
            parts += [
                "{question} {answer}: {because}".format_map(answer)
                for answer in state.cluster.summary["answers"]
            ]
        parts += [line for line, _ in reason_lines(state, COPY_WIDTH, unicode=self.unicode)]
        parts += [line.plain for line in fact_lines(state, COPY_WIDTH, unicode=self.unicode).values()]
        parts += [self.query_one("#overview-peers", Rows).plain()]
        return "\n".join(parts + [entry.text for entry in state.journal.newest(50)])
