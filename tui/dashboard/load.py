"""The overview's table of peers: each one's disk, its load, and the hints that wait for it. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Literal

from peer.base.words import used_text
from tui.members.peers import PEER_COLUMNS, PeerRow, machine_columns
from tui.model import Peer, age_words, colour_of, figure_words
from tui.state import PEER_HISTORY, State
from tui.widgets.rows import Cell, Column
from tui.widgets.spark import bar, sparkline

if TYPE_CHECKING:
    from peer.reports.records import NodeRates

NAMING = ("#", "machine, disk", "peer", "state")
"""The titles of the columns that this table shares with that of the Peers page."""
MAX_NAME_WIDTH = 20
SPACIOUS_WIDTH = 120
"""From this width on, the figures stand further apart."""


def load_columns(
    state: State, peers: Sequence[Peer], width: int, *, by_machine: bool
) -> list[Column[PeerRow]]:
    """The columns for a table of this width. Figures that were not reported stay blank."""
    usual = {column.title: column for column in (machine_columns(peers) if by_machine else PEER_COLUMNS)}
    if not by_machine:
        name_width = min(MAX_NAME_WIDTH, max((len(peer.name) + 2 for peer in peers), default=4))
        usual["peer"] = replace(usual["peer"], width=name_width, grows=False)
    rates = {node["id"]: node for node in state.requests["nodes"]} if state.requests else {}
    bar_width = max(6, width // 10)
    spark_width = min(PEER_HISTORY, max(8, width // 6))

    def figure(cell: Callable[[Sequence[NodeRates]], Cell]) -> Callable[[PeerRow], Cell]:
        """A machine's figure comes from those of its peers."""
        return lambda row: cell(
            [rates[peer.id] for peer in row.peer.members or [row.peer] if peer.id in rates]
        )

    def history(row: PeerRow) -> Cell:
        values = list(state.peer_history.get(row.peer.id, ()))
        return sparkline(values, spark_width, unicode=row.unicode), "cyan" if any(values) else "bright_black"

    columns = [usual[title] for title in NAMING if title in usual]
    columns += [
        Column("disk", bar_width, 4, lambda row: _disk_bar(row, bar_width)),
        Column("used", 8, 2, lambda row: (used_text(row.peer.node.get("used_bytes"), ""), ""), right=True),
        replace(usual["share"], keep=5),
        Column("", spark_width, 6, history),
        Column("req/s", 6, 1, figure(_requests), right=True),
        Column("latency", 7, 3, figure(_latency), right=True),
        Column("hints", 7, 0, figure(_hints), right=True),
    ]
    spacing = width // SPACIOUS_WIDTH
    columns = [
        replace(column, width=column.width + 2 * spacing) if column.right else column for column in columns
    ]
    if "notes" in usual:
        notes = usual["notes"].cell
        columns.append(Column("notes", 20, 7, lambda row: _silence(row) or notes(row), grows=True))
    return columns


def _disk_bar(row: PeerRow, width: int) -> Cell:
    if (part := row.peer.used_part) is None:
        return "", ""
    return bar(part, width, unicode=row.unicode), colour_of(row.peer.standing["space"] or "fine")


def _reported(nodes: Sequence[NodeRates], field: Literal["all", "latency_ms", "hints"]) -> list[float]:
    return [value for node in nodes if (value := node.get(field)) is not None]


def _requests(nodes: Sequence[NodeRates]) -> Cell:
    rates = _reported(nodes, "all")
    return figure_words(sum(rates)) if rates else "", ""


def _latency(nodes: Sequence[NodeRates]) -> Cell:
    """Of a machine, that of its slowest peer."""
    if (median_ms := max(_reported(nodes, "latency_ms"), default=None)) is None:
        return "", ""
    return f"{figure_words(median_ms)} ms" if median_ms < 1000 else age_words(median_ms / 1000), ""


def _hints(nodes: Sequence[NodeRates]) -> Cell:
    hints = sum(_reported(nodes, "hints"))
    return f"{hints:,.0f}" if hints else "", "bold yellow"


def _silence(row: PeerRow) -> Cell | None:
    heard_s = row.peer.node["last_heard_s"]
    if not row.peer.standing["down"] or heard_s is None:
        return None
    return f"last seen {age_words(heard_s + row.since_s)} ago", "dim"
