"""Page 2: the table of peers, and below it the selected one. Enter gives the whole page to that peer."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import Any, ClassVar

from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.containers import Container

from peer.base.reports.node_status import free_bytes
from peer.base.words import used_text
from tui.commands.acting import ActsOnPeers
from tui.members.machines import grouped
from tui.members.peerview import PeerView
from tui.members.rates import (
    Rates,
    cpu_text,
    disk_text,
    memory_text,
    operations_text,
    rates_of,
    requests_text,
)
from tui.model import DASH, Peer, age_words, colour_of, share_words, size_words
from tui.page import matches
from tui.state import State
from tui.top import Top
from tui.widgets.rows import Cell, Column, Rows

MAX_PLACE_WIDTH = 28
"""The widest column of paths or names in the table by machine."""


@dataclass(frozen=True, slots=True)
class PeerRow:
    """`since_s` is the age of the data in `peer`."""

    peer: Peer
    unicode: bool
    since_s: float
    rates: Rates = ()

    @property
    def id(self) -> str:
        return self.peer.id


def peer_rows(top: Top, peers: Iterable[Peer]) -> list[PeerRow]:
    since_s = top.state.age_s(top.clock()) or 0.0
    return [PeerRow(peer, top.unicode, since_s, rates_of(peer, top.state.node_rates)) for peer in peers]


def _state(row: PeerRow) -> Cell:
    look = row.peer.look
    return f"{look.sign(row.unicode)} {look.word}", look.colour


def _name(row: PeerRow) -> Cell:
    return (f"{row.peer.name} <", "bold") if row.peer.node.get("self") else (row.peer.name, "")


def last_seen(row: PeerRow) -> Cell:
    """How long ago the reporting peer last heard from this one, including the age of the report."""
    if row.peer.node.get("self"):
        return "itself", ""
    heard_s = row.peer.node["last_heard_s"]
    return age_words(None if heard_s is None else heard_s + row.since_s), ""


def _plain(
    text_of: Callable[[Peer], str], style: Callable[[Peer], str] = lambda _: ""
) -> Callable[[PeerRow], Cell]:
    return lambda row: (text_of(row.peer), style(row.peer))


def figure(title: str, width: int, keep: int, text_of: Callable[[Rates], str]) -> Column[PeerRow]:
    return Column(title, width, keep, lambda row: (text_of(row.rates), ""), right=True)


def resource_columns(rates: Rates, keep: int) -> list[Column[PeerRow]]:
    """Empty while no peer has reported these figures."""
    if not memory_text(rates):
        return []
    return [
        figure("cpu", 5, keep, cpu_text),
        figure("memory", 8, keep, memory_text),
        figure("disk/s", 8, keep, disk_text),
    ]


def _with_workload(columns: Sequence[Column[PeerRow]], rates: Rates) -> list[Column[PeerRow]]:
    """Insert the columns of the workload before the notes, if it was reported."""
    workload = resource_columns(rates, keep=1)
    if requests_text(rates):
        workload.append(figure("req/s", 6, 2, requests_text))
        workload.append(
            Column(" by operation", 28, 8, lambda row: (f" {operations_text(row.rates)}", ""), grows=True)
        )
    notes = [column for column in columns if column.title == "notes"]
    return [*(column for column in columns if column not in notes), *workload, *notes]


def _used(peer: Peer) -> str:
    return f"{used_text(peer.node.get('used_bytes'), DASH)}/{size_words(free_bytes(peer.node))}"


def _notes(row: PeerRow) -> Cell:
    """What is unusual about the peer, beyond its state."""
    peer, clock = row.peer, row.peer.standing["clock"]
    notes, colour = list(peer.node["flags"]), "yellow"
    if clock not in (None, "fine") and (skew_s := peer.node["clock_skew_s"]):
        notes.insert(0, f"clock {age_words(abs(skew_s))} {'ahead' if skew_s > 0 else 'behind'}")
        colour = colour_of(clock)
    if not peer.node.get("whole", True) and not peer.standing["down"]:
        notes.append("may lack copies")
    if peer.behind:
        notes.append("old ring")
    return ", ".join(notes), colour if notes else ""


PEER_COLUMNS: Sequence[Column[PeerRow]] = (
    Column("#", 1, 0, _plain(lambda peer: peer.label, lambda peer: f"bold {peer.colour}")),
    Column("peer", 9, 0, _name, grows=True),
    Column("state", 10, 0, _state, fits=True),
    Column("zone", 8, 4, _plain(lambda peer: peer.node["zone"] or DASH), grows=True),
    Column("used/free", 16, 1, _plain(_used), right=True),
    Column("share", 6, 2, _plain(lambda peer: share_words(peer.node.get("share"))), right=True),
    Column("last seen", 10, 1, last_seen, right=True),
    Column("version", 7, 3, _plain(lambda peer: peer.node["version"] or DASH)),
    Column("notes", 20, 5, _notes, grows=True),
)


def _place(row: PeerRow) -> Cell:
    """A machine, a disk below its machine, or a machine with its only disk."""
    peer = row.peer
    if peer.inside:
        return f"  {peer.path or DASH}", ""
    return f"{peer.node['zone']} {peer.path}".rstrip(), "bold"


def _for_peers_only(column: Column[PeerRow], *also: str) -> Column[PeerRow]:
    """The column, left empty in all rows but those of peers and of the kinds in `also`."""
    return replace(
        column, cell=lambda row: column.cell(row) if row.peer.kind in ("peer", *also) else ("", "")
    )


def machine_columns(peers: Iterable[Peer]) -> list[Column[PeerRow]]:
    """The columns for the entries of `grouped`."""
    rows = [PeerRow(peer, unicode=True, since_s=0.0) for peer in peers]
    place = Column(
        "machine, disk", min(MAX_PLACE_WIDTH, max([13, *(len(_place(row)[0]) for row in rows)])), 0, _place
    )
    label, name, state, _, used, share, *rest = PEER_COLUMNS
    name = replace(
        name,
        keep=1,
        width=min(
            MAX_PLACE_WIDTH, max([4, *(len(_name(row)[0]) for row in rows if row.peer.kind == "peer")])
        ),
        grows=False,
    )
    sums = [_for_peers_only(column, "machine") for column in (used, replace(share, width=len("100.0 %")))]
    later = [_for_peers_only(replace(column, keep=column.keep + 2)) for column in rest]
    if all(row.peer.kind == "machine" for row in rows):
        return [label, place, state, *sums]
    return [label, place, _for_peers_only(name), state, *sums, *later]


SORTS: Mapping[str, Callable[[Peer], Any]] = {
    "peer": lambda peer: 0,  # they are sorted by name already
    "state": lambda peer: ({"act": 0, "fine": 2}.get(peer.standing["look"], 1), peer.look.word == "alive"),
    "zone": lambda peer: peer.node["zone"],
    "used/free": lambda peer: -(peer.used_part or 0.0),
    "share": lambda peer: -peer.node.get("share", 0.0),
    "last seen": lambda peer: -(inf if (heard_s := peer.node["last_heard_s"]) is None else heard_s),
    "version": lambda peer: peer.node["version"] or "",
}
"""Sort keys by column title. The peers in trouble, the fullest, and those not heard from for longest come first."""


def _filter_texts(peer: Peer) -> list[str]:
    node = peer.node
    return [node["state"], node["zone"], peer.path, node["version"] or "", *node["flags"]]


def ordered(peers: Sequence[Peer], by: str, *, backwards: bool = False) -> list[Peer]:
    """Sort by a key of SORTS. Equal peers keep their order; `backwards` reverses the whole result."""
    result = sorted(peers, key=SORTS[by])
    return result[::-1] if backwards else result


def with_sort_arrow(by: str, *, backwards: bool, unicode: bool) -> list[Column[PeerRow]]:
    arrow = ("\N{DOWNWARDS ARROW}\N{UPWARDS ARROW}" if unicode else "v^")[backwards]
    return [
        replace(column, title=f"{column.title}{arrow}"[-column.width :]) if column.title == by else column
        for column in PEER_COLUMNS
    ]


MEANING = (
    'Enter shows all about a peer. "<" marks the peer whose view this is, and "last seen" is its last contact with'
    ' the other. "share" is the part of all copies that a peer owns. On the row of a machine, the actions apply to all'
    ' its peers.\n\n"cpu" is the use of one core. "disk/s" is the data that a peer reads and writes each second, also'
    " for repair. Small objects are in the database, and count only as syncs."
)


class Peers(ActsOnPeers):
    """The table of peers, and the selected one. The table is grouped by machine unless it is sorted or filtered."""

    TITLE: ClassVar[str] = "Peers"
    MEANING: ClassVar[str] = MEANING
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("s", "sort", "sort"),
        Binding("r", "backwards", "reverse", show=False, tooltip="the other way round"),
        Binding("escape", "back", "back", key_display="esc"),
    ]

    def __init__(self, id: str | None = None) -> None:
        super().__init__(id=id)
        self._sort_column = "peer"
        self._backwards = False
        self._columns = PEER_COLUMNS
        self._opened = ""
        self._back_to = 0

    def compose(self) -> ComposeResult:
        with Container(id="peer-list"):
            yield Rows(PEER_COLUMNS, key=lambda row: row.id, empty="no peer is known yet", id="peers")
        yield PeerView(id="peer")

    def on_mount(self) -> None:
        self.query_one("#peer-list").border_title = "Peers"

    def show(self, state: State) -> None:
        self.set_class(bool(self._opened), "opened")
        if not self._opened:
            self._show_table(state)
        self.query_one(PeerView).show(state, self.target)

    def _show_table(self, state: State) -> None:
        table = self.query_one(Rows)
        peers = [
            peer
            for peer in state.peers
            if matches(self.filter, peer.name, peer.look.word, *_filter_texts(peer))
        ]
        peers, columns = ordered(peers, self._sort_column, backwards=self._backwards), self._columns
        is_default = not self.filter and self._sort_column == "peer" and not self._backwards
        if is_default and state.cluster is not None and "machines" in state.cluster.record:
            peers = grouped(state.cluster)
            columns = machine_columns(peers)
        table.replace_columns(_with_workload(columns, state.node_rates))
        table.show(peer_rows(self.top, peers), dim=state.stale)
        # The frame and the heading take three lines. The style sheet limits the height.
        self.query_one("#peer-list").styles.height = max(1, len(peers)) + 3

    @property
    def target(self) -> Peer | None:
        if self._opened:
            return next((peer for peer in self.top.state.peers if peer.id == self._opened), None)
        current = self.query_one(Rows).current
        return current.peer if isinstance(current, PeerRow) else None

    # --- one peer

    def open(self, peer_id: str, *, back_to: int = 0) -> None:
        self._opened, self._back_to = peer_id, back_to
        self.query_one(PeerView).open(peer_id)
        self.top.redraw_page()
        self.take_focus()
        self.refresh_bindings()

    def on_rows_moved(self) -> None:
        self.query_one(PeerView).show(self.top.state, self.target)

    def on_rows_chosen(self, message: Rows.Chosen) -> None:
        message.stop()
        if (peer := self.target) is not None and peer.kind == "peer":
            self.open(peer.id)

    async def action_back(self) -> None:
        opened, back_to = self._opened, self._back_to
        self._opened, self._back_to = "", 0
        self.query_one(PeerView).open("")
        if back_to:
            await self.top.action_page(back_to)
            return
        self.top.redraw_page()
        self.query_one(Rows).choose(opened)
        self.take_focus()
        self.refresh_bindings()

    def take_focus(self) -> None:
        self.query_one("#peer-body" if self._opened else "#peers").focus()

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        if action in ("sort", "backwards"):
            return not self._opened
        if action == "back":
            return bool(self._opened)
        return super().check_action(action, parameters)

    # --- sorting

    def action_sort(self) -> None:
        by = list(SORTS)
        self._sort_by(by[(by.index(self._sort_column) + 1) % len(by)], backwards=False)

    def action_backwards(self) -> None:
        self._sort_by(self._sort_column, backwards=not self._backwards)

    def _sort_by(self, by: str, *, backwards: bool) -> None:
        self._sort_column, self._backwards = by, backwards
        self._columns = with_sort_arrow(by, backwards=backwards, unicode=self.unicode)
        self.top.redraw_page()

    def commands(self) -> Iterable[SystemCommand]:
        yield from super().commands()
        for by in SORTS:
            yield SystemCommand(f"Sort by {by}", "peers (s, r)", partial(self._sort_by, by, backwards=False))

    def copied(self) -> str:
        return self.query_one(PeerView).copied() if self._opened else self.query_one(Rows).plain()
