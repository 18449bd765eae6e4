"""The overview's table of peers: each one's disk, its load, and the hints that wait for it. Pure."""

from collections.abc import Sequence
from dataclasses import replace

from peer.base.words import used_text
from tui.members.peers import PEER_COLUMNS, PeerRow, figure, machine_columns, resource_columns
from tui.members.rates import latency_text, requests_text, total
from tui.model import Peer, age_words, colour_of
from tui.state import PEER_HISTORY, State
from tui.widgets.rows import Cell, Column
from tui.widgets.spark import bar, sparkline

NAMING = ("#", "machine, disk", "peer", "state")
"""The titles of the columns that this table shares with that of the Peers page."""
MAX_NAME_WIDTH = 20
SPACIOUS_WIDTH = 160
"""From this width on, the figures stand further apart."""


def load_columns(
    state: State, peers: Sequence[Peer], width: int, *, by_machine: bool
) -> list[Column[PeerRow]]:
    """The columns for a table of this width. Figures that were not reported stay blank."""
    usual = {column.title: column for column in (machine_columns(peers) if by_machine else PEER_COLUMNS)}
    if not by_machine:
        name_width = min(MAX_NAME_WIDTH, max((len(peer.name) + 2 for peer in peers), default=4))
        usual["peer"] = replace(usual["peer"], width=name_width, grows=False)
    bar_width = max(6, width // 16)
    spark_width = min(PEER_HISTORY, max(8, width // 10))

    def history(row: PeerRow) -> Cell:
        values = list(state.peer_history.get(row.peer.id, ()))
        return sparkline(values, spark_width, unicode=row.unicode), "cyan" if any(values) else "bright_black"

    columns = [usual[title] for title in NAMING if title in usual]
    columns += [
        Column("disk", bar_width, 4, lambda row: _disk_bar(row, bar_width)),
        Column("used", 8, 2, lambda row: (used_text(row.peer.node.get("used_bytes"), ""), ""), right=True),
        replace(usual["share"], keep=8),
        Column("", spark_width, 6, history),
        figure("req/s", 6, 1, requests_text),
        figure("latency", 7, 3, latency_text),
        *resource_columns(state.node_rates, keep=5),
        Column("hints", 7, 0, _hints, right=True),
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


def _hints(row: PeerRow) -> Cell:
    hints = total(row.rates, "hints")
    return (f"{hints:,.0f}", "bold yellow") if hints else ("", "")


def _silence(row: PeerRow) -> Cell | None:
    heard_s = row.peer.node["last_heard_s"]
    if not row.peer.standing["down"] or heard_s is None:
        return None
    return f"last seen {age_words(heard_s + row.since_s)} ago", "dim"
