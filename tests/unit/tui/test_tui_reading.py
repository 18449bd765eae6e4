"""No field of an event, if it is missing or of another type, makes the terminal UI fail."""

from collections.abc import Iterator
from typing import Any

import pytest

from atoll.client import Event
from tests.support.terminal.obeying import MOVES
from tests.support.terminal.snapshots import told
from tui import reading
from tui.background.workers import IDLE, WORKER_COLUMNS, detail_lines, lines_of, summary
from tui.commands.actions import ACTIONS, impact
from tui.dashboard.answers import answer_rows
from tui.dashboard.facts import fact_lines
from tui.dashboard.reasons import reason_lines
from tui.members.matrix import differing
from tui.members.peers import PEER_COLUMNS, SORTS, PeerRow, ordered
from tui.model import headline
from tui.partitions.ranks import standing_of
from tui.state import State


def spoiled(value: Any) -> Iterator[Any]:
    """The value with one part of it missing or wrong. Of a list, only the first item is spoiled."""
    yield "wrong" if not isinstance(value, str) else 7
    if isinstance(value, dict):
        for name, inner in value.items():
            yield {key: one for key, one in value.items() if key != name}
            yield from (value | {name: one} for one in spoiled(inner))
    elif isinstance(value, list) and value:
        yield from ([one, *value[1:]] for one in spoiled(value[0]))


def draw(state: State) -> None:
    assert state.cluster is not None and state.repair is not None and state.views is not None
    peers = state.cluster.peers
    assert headline(state.cluster) and fact_lines(state, 60, unicode=True) and summary(state.repair)
    assert impact(ACTIONS["drain"], peers[-1] if peers else None, state.cluster, state.repair, MOVES)
    reason_lines(state, 60, unicode=True), answer_rows(state.cluster.summary["answers"], 60)
    standing_of(state.cluster.record["nodes"]), differing(state.views)
    assert all(len(ordered(peers, by)) == len(peers) for by in SORTS)
    rows = [PeerRow(peer, True, 0.0) for peer in peers]
    assert all(isinstance(column.cell(row)[0], str) for row in rows for column in PEER_COLUMNS)
    for line in lines_of(state.repair, {IDLE}, "", unicode=True)[:2]:
        assert detail_lines(line) and all(isinstance(column.cell(line)[0], str) for column in WORKER_COLUMNS)


@pytest.mark.parametrize("kind", ["cluster", "repair", "views", "requests"])
def test_an_event_with_any_one_field_spoiled_is_drawn(kind: str) -> None:
    events = {event.kind: event for event in told("killed", 10)}
    state = State()
    for event in events.values():
        state.apply(event, 0.0)
    judged = getattr(reading, "workers" if kind == "repair" else kind)(events[kind].data)
    for data in spoiled(judged):
        if isinstance(data, dict):
            state.apply(Event(kind, data), 0.0)
            draw(state)
