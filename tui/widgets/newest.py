"""The newest lines of the journal, below a page. Equal messages of several peers are one line."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice

from rich.text import Text
from textual.widgets import Static

from tui.journal import Entry, Journal

SAME_S = 30.0
"""Another peer's equal message is folded into the first one if it comes within this time."""
LOOKED_MOST = 300
SEVERAL = {
    "peer_suspect": "are suspect",
    "peer_dead": "are dead",
    "peer_left": "have stopped",
    "peer_alive": "are alive again",
    "peer_restarted": "were restarted",
}
"""By code, the words for several peers of one machine."""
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
        self.show_entries(journal.newest(LOOKED_MOST), machine_of or {})

    def show_entries(self, entries: Sequence[Entry], machine_of: Mapping[str, str]) -> None:
        """Fold the entries, and draw as many lines as fit. `machine_of` maps a peer's name to its machine."""
        self._lines = by_machine(folded(entries, LOOKED_MOST), machine_of)
        self.on_resize()

    def on_resize(self) -> None:
        if self._lines:
            self.update(entry_lines(self._lines[-max(self.size.height, 1) :]), layout=False)


def folded(entries: Sequence[Entry], count: int) -> list[FoldedEntry]:
    """Fold journal entries into lines, and return the last `count`, oldest first. An entry joins an earlier line if it
    has the same kind, code and message, comes from another peer, and is at most SAME_S later."""
    lines: list[FoldedEntry] = []
    same: dict[tuple[str, str, str], FoldedEntry] = {}
    for entry in entries:
        words = (entry.kind, entry.code, entry.message)
        line = same.get(words)
        close = line is not None and (entry.at - line.entry.at).total_seconds() <= SAME_S
        if line is not None and close and entry.node not in line.nodes:
            line.nodes.add(entry.node)
            continue
        same[words] = line = FoldedEntry(entry, {entry.node})
        lines.append(line)
    return list(islice(lines, max(0, len(lines) - count), None))


def by_machine(lines: Sequence[FoldedEntry], machine_of: Mapping[str, str]) -> list[FoldedEntry]:
    """The lines, with one for what happened to several peers of a machine within SAME_S."""
    found: list[FoldedEntry] = []
    begun: dict[tuple[str, str], tuple[FoldedEntry, set[str]]] = {}
    for line in lines:
        peer = line.entry.about
        code, machine = key = line.entry.code, machine_of.get(peer, "")
        first, peers = begun.get(key, (line, {peer}))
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
            begun[key] = line, {peer}
            found.append(line)
    return found


def entry_lines(lines: Sequence[FoldedEntry]) -> Text:
    """The lines as text, each with time, peer and message. The peer is left out if the message names it. If several
    peers reported the message, their number follows it instead."""
    text = Text(no_wrap=True, overflow="crop")
    for number, line in enumerate(lines):
        entry = line.entry
        text.append("\n" if number else "")
        text.append(f"{entry.clock} ", style="bright_black")
        if len(line.nodes) == 1 and entry.node and not _names(entry.message, entry.node):
            text.append(f"{entry.node}: ", style="bold")
        text.append(entry.message, style=entry.colour)
        if len(line.nodes) > 1:
            text.append(f" ({len(line.nodes)} peers say so)", style="bright_black")
    return text


def _names(message: str, peer: str) -> bool:
    """Whether the message contains the peer's name as a whole word: "peer-10" does not name "peer-1"."""
    return re.search(rf"(?<![\w-]){re.escape(peer)}(?![\w-])", message) is not None
