"""Page 1: a dashboard of the cluster's health, ring, peers, self-healing, storage, traffic and events."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult
from textual.geometry import Region, Size
from textual.widget import Widget
from textual.widgets import Static

from tui.background.mechanisms import mechanism_lines
from tui.commands.acting import ActsOnPeers
from tui.dashboard.answers import explained_rows
from tui.dashboard.facts import fact_lines, most_important
from tui.dashboard.health import health_lines
from tui.dashboard.load import load_columns
from tui.dashboard.reasons import reason_lines
from tui.dashboard.ringview import RingView
from tui.dashboard.tiling import Frame, Needs, frame_for, inside, is_large, tile
from tui.dashboard.traffic import traffic_lines
from tui.members.machines import grouped
from tui.members.peers import PeerRow, ordered, peer_rows
from tui.model import Peer, headline
from tui.state import State
from tui.widgets.newest import Newest
from tui.widgets.rows import Rows

Lines = Sequence[tuple[str, str]]

HEADER_AND_FOOTER_ROWS = 3
MIN_HEALTH_ROOM = 8
HEADING_WIDTH = 13
COPY_WIDTH = 100
"""The width of the copied text."""
TITLES = {
    "health": "Health",
    "ring": "Ring",
    "peers": "Peers",
    "healing": "Self-healing",
    "storage": "Storage",
    "traffic": "Traffic",
    "addresses": "Addresses",
    "events": "Events",
}
MEANING = (
    "The band of the ring shows how much each peer owns, with its number in the table: a solid part answers, a chequered one"
    " is suspected, a hollow one is dead. The thin circle shows the partitions: solid where every copy is there, dotted"
    " where one is missing or on its way, open where no majority answers.\n\n"
    'Graphs have the newest second at the right. "latency" is the median. "hints" are notes of what a peer has'
    " missed: one for an object, and one for each chunk of a large one. Page 5 explains self-healing."
)


class Overview(ActsOnPeers):
    """Places its panels itself, so that it knows their sizes before Textual has laid them out."""

    TITLE: ClassVar[str] = "Overview"
    PROMPT: ClassVar[str] = ""
    MEANING: ClassVar[str] = MEANING

    def __init__(self, id: str | None = None) -> None:
        super().__init__(id=id)
        self._table: Rows[PeerRow] = Rows((), key=lambda row: row.id, id="overview-peers")
        self._ring = RingView()
        self._events = Newest()
        self._texts = {name: Static() for name in ("health", "healing", "storage", "traffic", "addresses")}
        self._panels: dict[str, Widget] = {
            **self._texts,
            "ring": self._ring,
            "peers": self._table,
            "events": self._events,
        }

    def compose(self) -> ComposeResult:
        self._ring.unicode = self.unicode
        for name, panel in self._panels.items():
            panel.border_title = TITLES[name]
            yield panel.add_class("tile", name)

    def on_resize(self) -> None:
        if self.display:
            self.top.redraw_page()

    @property
    def shows_journal(self) -> bool:
        return True

    def show(self, state: State) -> None:
        size = Size(self.app.size.width, max(1, self.app.size.height - HEADER_AND_FOOTER_ROWS))
        peers = _listed(state, max_rows=size.height // 2)
        frame = frame_for(size, peers=len(peers), address_rows=len(self._addresses(size, Frame.NONE)))
        addresses = self._addresses(size, frame)
        facts = fact_lines(state, size.width, unicode=self.unicode)
        needs = Needs(max(MIN_HEALTH_ROOM, size.height // 3), len(peers) + 1, len(facts), len(addresses))
        # Health is worded for the most room that it could get. Then the others get the rows that it leaves.
        health_room = inside(tile(size, frame, needs).get("health", Region()).size, frame)
        health = health_lines(state, health_room, unicode=self.unicode, is_large=is_large(size))
        regions = tile(size, frame, replace(needs, health=max(1, len(health))))
        self._place(regions, frame)

        room = {name: inside(regions.get(name, Region()).size, frame) for name in TITLES}
        facts = fact_lines(state, room["storage"].width, unicode=self.unicode)
        self._write("health", health)
        self._write("healing", mechanism_lines(state, room["healing"], unicode=self.unicode), dim=state.stale)
        self._write("storage", most_important(facts, room["storage"].height), dim=state.stale)
        self._write("traffic", traffic_lines(state, room["traffic"], unicode=self.unicode), dim=state.stale)
        self._write("addresses", addresses)
        self._ring.show(state)
        self._show_peers(state, room["peers"])
        machine_of = {peer.name: peer.node["zone"] for peer in state.peers} if _has_machines(state) else {}
        self._events.show(state.journal, machine_of)

    def _addresses(self, size: Size, frame: Frame) -> list[Text]:
        """The lines of `atoll dev`, wrapped."""
        width = max(1, inside(size, frame).width)
        lines = (
            Text.assemble((heading.ljust(HEADING_WIDTH), "bold"), words) for heading, words in self.top.panel
        )
        return [row for line in lines for row in line.wrap(self.app.console, width, overflow="fold")]

    def _place(self, regions: Mapping[str, Region], frame: Frame) -> None:
        for kind in Frame:
            self.set_class(kind is frame, f"-{kind.name.lower()}")
        for name, panel in self._panels.items():
            panel.display = name in regions
            if region := regions.get(name):
                panel.styles.offset = region.offset
                panel.styles.width, panel.styles.height = region.size

    def _write(self, name: str, lines: Iterable[Text], *, dim: bool = False) -> None:
        self._texts[name].update(Text("\n", style="dim" if dim else "").join(lines), layout=False)

    def _show_peers(self, state: State, room: Size) -> None:
        peers = _listed(state, max_rows=room.height)
        scrollbar_width = 1 if len(peers) >= room.height else 0
        columns = load_columns(state, peers, room.width - scrollbar_width, by_machine=_has_machines(state))
        self._table.replace_columns(columns)
        self._table.show(peer_rows(self.top, peers), dim=state.stale)

    def take_focus(self) -> None:
        self._table.focus()

    @property
    def target(self) -> Peer | None:
        return row.peer if (row := self._table.current) else None

    async def on_rows_chosen(self, message: Rows.Chosen) -> None:
        message.stop()
        if (peer := self.target) is not None:
            await (self.top.open_peer(peer.id, back_to=1) if peer.kind == "peer" else self.top.action_page(2))

    def copied(self) -> str:
        state = self.top.state
        lines = [
            *explained_rows(state.cluster.summary["answers"] if state.cluster is not None else ()),
            *(Text(line) for line, _ in reason_lines(state, COPY_WIDTH, unicode=self.unicode)),
            *mechanism_lines(state, Size(COPY_WIDTH, 4), unicode=self.unicode),
            *fact_lines(state, COPY_WIDTH, unicode=self.unicode).values(),
            *traffic_lines(state, Size(COPY_WIDTH, 4), unicode=self.unicode),
        ]
        parts = [headline(state.cluster)] if state.cluster is not None else []
        parts += [*(line.plain for line in lines), self._table.plain()]
        return "\n".join(parts + [entry.text for entry in state.journal.newest(50)])


def _has_machines(state: State) -> bool:
    return state.cluster is not None and "machines" in state.cluster.record


def _listed(state: State, *, max_rows: int) -> Sequence[Peer]:
    """The table's entries. If they do not fit below the heading, the worst come first, and a healthy machine is one."""
    if state.cluster is not None and _has_machines(state):
        entries = grouped(state.cluster)
        return entries if len(entries) < max_rows else grouped(state.cluster, brief=True)
    return state.peers if len(state.peers) < max_rows else ordered(state.peers, "state")
