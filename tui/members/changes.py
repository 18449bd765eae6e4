"""What gossip has noticed about each peer, from the journal: sentences, and the columns beside the matrix. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from peer.base.reports.node_status import DOWN_WORDS
from tui.journal import LOCAL, Entry
from tui.members.peers import PeerRow, last_seen
from tui.model import DASH, LOOKS
from tui.widgets.rows import Cell, Column

STATE_AFTER = {
    "started": "alive",
    "peer_joins": "alive",
    "peer_suspect": "suspect",
    "peer_dead": "dead",
    "peer_left": "left",
    "peer_alive": "alive",
    "peer_restarted": "alive",
}
"""A peer's state after a journal entry, by the entry's code."""
EXPLAINED = {
    "peer_suspect": "is suspect: it did not answer a ping",
    "peer_dead": "is dead: it stayed silent for too long",
    "peer_left": "has stopped, and told the others",
}
MAX_HISTORY = 4


def changes_in(journal: Iterable[Entry]) -> Iterator[Entry]:
    """The entries about peers that come and go, reworded and without addresses, and this program's own messages."""
    for entry in journal:
        if entry.kind == "membership":
            happened = EXPLAINED.get(entry.code) or entry.message.partition(") ")[2]
            message = f"{entry.about} {happened}" if entry.about and happened else entry.message
            level = "good" if STATE_AFTER.get(entry.code) == "alive" else entry.level
            yield replace(entry, message=message, level=level)
        elif entry.node == LOCAL:
            yield entry
        for change in entry.ring_changes:
            name, _, verb = change.rpartition(" ")
            if verb in ("joins", "leaves"):
                yield replace(entry, code=f"peer_{verb}", message=f"{change} the cluster", about=name)


def histories(journal: Sequence[Entry], observer: str) -> dict[str, list[Entry]]:
    """By peer name, the state changes that `observer` saw, oldest first. A peer without any gets its start instead."""
    seen: dict[str, list[Entry]] = {}
    own = [entry for entry in journal if entry.node == observer]
    # What it saw before its last start is outdated: it has missed the changes while it was down.
    start = max((at for at, entry in enumerate(own) if entry.code == "started"), default=0)
    for entry in changes_in(own[start:]):
        if entry.code in STATE_AFTER:
            seen.setdefault(entry.about, []).append(entry)
    return {entry.node: [entry] for entry in journal if entry.code == "started"} | seen


def state_word(state: str) -> str:
    return DOWN_WORDS.get(state, state)


@dataclass(frozen=True, slots=True)
class Observed:
    """A peer, as the peer that answers sees it."""

    row: PeerRow
    history: Sequence[Entry]
    now: datetime


def _state(peer: Observed) -> Cell:
    look = LOOKS.get(peer.row.peer.node["state"], LOOKS["unknown"])
    return f"{look.sign(peer.row.unicode)} {state_word(look.word)}", look.colour


def _since(peer: Observed) -> Cell:
    # The journal may lag behind the state, or no longer reach back to its beginning.
    if not peer.history or STATE_AFTER[peer.history[-1].code] != peer.row.peer.node["state"]:
        return DASH, ""
    last = peer.history[-1]
    return (f"{last.at.astimezone():%b %d}" if (peer.now - last.at).days > 0 else last.clock), ""


def _history(peer: Observed) -> Cell:
    events = {"started": "started", "peer_joins": "joined", "peer_restarted": "restarted"}
    steps = [events.get(entry.code) or state_word(STATE_AFTER[entry.code]) for entry in peer.history]
    return (" → " if peer.row.unicode else " > ").join(steps[-MAX_HISTORY:]), ""


def _incarnation(peer: Observed) -> Cell:
    node = peer.row.peer.node
    return (DASH if node["state"] == "unknown" else str(node.get("incarnation", DASH))), ""


COLUMNS: Sequence[Column[Observed]] = (
    Column("state", 9, 0, _state),
    Column("since", 8, 1, _since),
    Column("history", 45, 4, _history),
    Column("last seen", 9, 2, lambda peer: last_seen(peer.row), right=True),
    Column("incarnation", 11, 3, _incarnation, right=True),
)
