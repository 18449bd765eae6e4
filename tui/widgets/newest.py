"""The newest lines of the journal, below a page. Equal messages of several peers are one line."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice

from rich.text import Text
from textual.widgets import Static

from tui.journal import Entry, Journal

SAME_S = 60.0
"""Another peer's equal message is folded into the first one if it comes within this time, as in the web UI."""
MAX_ENTRIES = 300
SEVERAL = {
    "peer_suspect": "are suspect",
    "peer_dead": "are dead",
    "peer_left": "have stopped",
    "peer_alive": "are alive again",
    "peer_restarted": "were restarted",
}
"""By code, the predicate for several peers of one machine."""
_SEVERAL = SEVERAL | {"peer_joins": "join the cluster", "peer_leaves": "leave the cluster"}
"""With the codes that the Gossip page derives from changes of the ring. No peer sends these."""


@dataclass(slots=True)
class FoldedEntry:
    """One line: the first entry, and the names of all peers that reported the same."""

    entry: Entry
    nodes: set[str] = field(default_factory=set)


class Newest(Static):
    """Shows as many of the newest lines as it has rows."""

    _lines: Sequence[FoldedEntry] = ()

    def show(self, journal: Journal, machine_of: Mapping[str, str] | None = None) -> None:
        self.show_entries(journal.newest(MAX_ENTRIES), machine_of or {})

    def show_entries(self, entries: Sequence[Entry], machine_of: Mapping[str, str]) -> None:
        """Fold the entries, and draw as many lines as fit. `machine_of` maps a peer's name to its machine."""
        self._lines = by_machine(folded(entries, MAX_ENTRIES), machine_of)
        self.on_resize()

    def on_resize(self) -> None:
        if self._lines:
            self.update(entry_lines(self._lines[-max(self.size.height, 1) :]), layout=False)


def folded(entries: Sequence[Entry], count: int) -> list[FoldedEntry]:
    """Merge equal entries that different peers wrote within SAME_S, and return the last `count` lines, oldest first."""
    lines: list[FoldedEntry] = []
    latest: dict[tuple[str, str, str], FoldedEntry] = {}
    for entry in entries:
        key = (entry.kind, entry.code, entry.message)
        line = latest.get(key)
        is_recent = line is not None and (entry.at - line.entry.at).total_seconds() <= SAME_S
        if line is not None and is_recent and entry.node not in line.nodes:
            line.nodes.add(entry.node)
            continue
        latest[key] = line = FoldedEntry(entry, {entry.node})
        lines.append(line)
    return list(islice(lines, max(0, len(lines) - count), None))


def by_machine(lines: Sequence[FoldedEntry], machine_of: Mapping[str, str]) -> list[FoldedEntry]:
    """Merge the lines about the same thing happening to several peers of a machine within SAME_S."""
    merged: list[FoldedEntry] = []
    first_lines: dict[tuple[str, str], tuple[FoldedEntry, set[str]]] = {}
    for line in lines:
        peer = line.entry.about
        code, machine = key = line.entry.code, machine_of.get(peer, "")
        first, peers = first_lines.get(key, (line, {peer}))
        if (
            machine
            and code in _SEVERAL
            and peer not in peers
            and (line.entry.at - first.entry.at).total_seconds() <= SAME_S
        ):
            peers.add(peer)
            first.nodes |= line.nodes
            first.entry = replace(first.entry, message=f"{len(peers)} peers of {machine} {_SEVERAL[code]}")
        else:
            first_lines[key] = line, {peer}
            merged.append(line)
    return merged


def entry_lines(lines: Sequence[FoldedEntry]) -> Text:
    """Format the lines. The reporting peer is left out if the message names it; several are only counted."""
    text = Text(no_wrap=True, overflow="crop")
    for number, line in enumerate(lines):
        entry = line.entry
        text.append("\n" if number else "")
        text.append(f"{entry.clock} ", style="dim")
        if len(line.nodes) == 1 and entry.node and not _mentions(entry.message, entry.node):
            text.append(f"{entry.node}: ", style="bold")
        text.append(entry.plain_message, style=entry.colour)
        if len(line.nodes) > 1:
            text.append(f" ({len(line.nodes)} peers say so)", style="dim")
    return text


def _mentions(message: str, peer: str) -> bool:
    """Whether the message contains the peer's name as a whole word: "peer-10" does not name "peer-1"."""
    return re.search(rf"(?<![\w-]){re.escape(peer)}(?![\w-])", message) is not None
