"""The overview page shows the cluster's health, what is wrong, what is being repaired, and what the operator can do."""

import math
import re
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from textual.geometry import Size
from textual.pilot import Pilot

from atoll.client import Event
from peer.base.remedies import BY_ITSELF
from peer.health.status.faults.codes import REMEDIES
from peer.health.status.workers import with_states
from tests.support.documents import health_codes
from tests.support.status.sent import as_sent
from tests.support.terminal.canned import PEERS, cluster, degraded, healthy_events, node, play, screen, tell
from tui import reading
from tui.app import TopApp
from tui.background.mechanisms import mechanism_lines
from tui.dashboard.answers import answer_rows
from tui.dashboard.circle import Arc, draw
from tui.dashboard.facts import fact_lines
from tui.dashboard.reasons import reason_lines
from tui.dashboard.traffic import traffic_lines
from tui.model import cluster_of, partition_words, refreshed
from tui.state import State
from tui.widgets.spark import bar, sparkline

WHOLE = {"whole": True, "lacking": 0, "message": "Every object has its 3 copies."}


def repair(*states: str, worker: str = "hints", **changes: Any) -> dict[str, Any]:
    """The answer of GET /v1/cluster/workers with one worker for each of `states`."""
    one = {"worker": worker, "node": {"id": "1", "name": "peer-1"}, "queue": 0, "left_s": None}
    return with_states([one | {"state": state} | changes for state in states], [])


def rates(**values: Any) -> Event:
    return Event(
        "requests", {"all": 0, "errors": 0, "bytes_in": 0, "bytes_out": 0, "backlog": 0, "nodes": []} | values
    )


def state_of(*events: Event) -> State:
    """The state of the UI after these events."""
    state = State()
    for event in events:
        state.apply(event, 0.0)
    return state


def because_of(reasons: list[dict[str, str]]) -> State:
    """The state of a degraded cluster that has these reasons, and no warning."""
    return state_of(
        Event("cluster", as_sent(degraded() | {"reasons": reasons, "warnings": [], "tolerates": 1}))
    )


def told(state: State, width: int = 78, **options: Any) -> list[str]:
    return [words for words, _ in reason_lines(state, width, unicode=True, **options)]


# --- what is wrong, and what to do


def test_the_facts_name_the_worst_backup() -> None:
    backups = [
        {"name": "usb", "look": "act", "behind_s": 1, "message": "failing: its target is full"},
        {"name": "offsite", "look": "fine", "behind_s": 3, "message": "complete up to 3 s ago"},
    ]
    lines = fact_lines(state_of(Event("cluster", cluster() | {"backups": backups})), 60, unicode=False)
    assert lines["backup"].plain == "backup     usb: failing: its target is full"
    assert "backup" not in fact_lines(state_of(Event("cluster", cluster())), 60, unicode=False)


def test_a_healthy_cluster_shows_full_redundancy_and_no_advice() -> None:
    """Goal: a healthy cluster shows that every object has its copies, and no advice."""
    assert told(state_of(Event("cluster", cluster(redundancy=WHOLE)))) == ["Every object has its 3 copies."]


def test_the_answers_of_the_summary_wrap_to_the_width_and_its_remedies_are_shown() -> None:
    """Goal: the answers are in one row if they fit, else in two columns or one below the other. Remedies that the peers send
    are shown."""
    words = [("Can people work?", "Yes"), ("Is anything lost?", "No"), ("May another fail?", "Not now")]
    answers = [{"question": q, "answer": a, "because": "", "look": "fine"} for q, a in words]
    summary = {"title": "Working", "answers": answers, "advice": ["Start peer-2."]}
    seen = cluster_of(degraded() | {"summary": summary})
    assert seen.summary["advice"] == ["Start peer-2."]
    rows = {
        width: [row.plain for row in answer_rows(seen.summary["answers"], width)] for width in (80, 60, 30)
    }
    assert rows[80] == ["Can people work? Yes   Is anything lost? No   May another fail? Not now"]
    assert rows[60] == ["Can people work? Yes        Is anything lost? No", "May another fail? Not now   "]
    assert rows[30] == ["Can people work? Yes", "Is anything lost? No", "May another fail? Not now   "]
    assert answer_rows(cluster_of(degraded()).summary["answers"], 80) == []


def test_each_reason_shows_its_code_with_the_remedy_below() -> None:
    """Goal: each reason shows its code, with the remedy below."""
    reasons = [
        {"code": "catching_up", "message": "peer-3 fetches"},
        {"code": "disk_full", "message": "peer-2 is short of space"},
    ]
    lines = told(because_of(reasons))
    assert lines == [
        "  peer-3 fetches (catching_up)",
        "  peer-2 is short of space (disk_full)",
        "→ Free space on that peer (old versions too), add a disk, or raise --capacity.",
    ]


def test_every_code_has_a_remedy_or_heals_by_itself() -> None:
    """Goal: every documented health code has a remedy, except for those that heal by themselves."""
    codes = {code for code, _ in health_codes()}
    assert codes - REMEDIES.keys() == {
        "catching_up", "changes_missed", "hints_dropped", "ring_changing", "chunks_moving", "chunks_damaged", "rows_damaged",
        "fragments_moving",
    }  # fmt: skip
    assert not REMEDIES.keys() - codes


def test_a_condition_is_said_to_heal_by_itself_unless_healing_is_paused() -> None:
    """Goal: for a condition that heals by itself the page says so, unless healing is paused."""
    document = degraded() | {"reasons": [{"code": "catching_up", "message": "peer-3 fetches"}]}
    document |= {"warnings": [], "tolerates": 1}
    state = state_of(Event("cluster", as_sent(document)))
    assert told(state)[1:] == [f"→ {BY_ITSELF}"]
    state.apply(Event("cluster", as_sent(document, paused=True)), 0.0)
    assert told(state)[1:] == ["→ Repair is paused: atoll repair resume"]
    assert told(state_of(Event("cluster", cluster()))) == []


def test_many_and_long_reasons_are_bounded() -> None:
    """Goal: only the first of many reasons are shown, with the number of hidden ones and the remedy."""
    reasons = [{"code": "peer_down", "message": f"peer-{n} is dead " + "and so on " * 30} for n in range(9)]
    lines = told(because_of(reasons))
    assert len(lines) <= 12 and all(len(line) <= 78 for line in lines)
    assert lines[lines.index("  and 8 more: atoll status") + 1].startswith("→ Start that peer again")
    assert len(told(because_of(reasons), room=0)) <= 6


@pytest.mark.parametrize("room", [0, 5, 7, 12])
def test_reasons_are_shown_whole_or_counted(room: int) -> None:
    """Goal: with little room there are fewer sentences, and none is cut. The remedy always stays."""
    reasons = [{"code": "peer_down", "message": f"peer-{n} is dead" + ", and so on" * 8} for n in range(3)]
    lines = told(because_of(reasons), room=room)
    text = " ".join(line.strip() for line in lines)
    whole = sum(f"{reason['message']} (peer_down)" in text for reason in reasons)
    assert text.count("is dead") == whole and "..." not in text
    assert whole == 3 or f"and {3 - whole} more: atoll status" in text
    assert text.endswith("in docs/troubleshoot.md.") and len(lines) <= max(room, 3)


# --- numbers


@pytest.mark.parametrize(
    ("values", "unicode", "expected"),
    [
        ([0, 1, 7], True, "   ▁▂▇"),
        ([0, 1, None, 4], True, "  ▁▃ ▇"),
        ([0, 0], True, "    ▁▁"),
        ([0, 1, 2, 3, 4], False, " _.:|#"),
        ([9.0] * 9, False, "######"),
    ],
)
def test_a_sparkline_scales_to_its_peak_and_leaves_gaps_for_unknown_values(
    values: list[float | None], unicode: bool, expected: str
) -> None:
    """Goal: the peak has full height, zero differs from small values, unknown values are gaps, and the newest value is at
    the right."""
    assert sparkline(values, 6, unicode=unicode) == expected


@given(st.lists(st.none() | st.floats(0, 1e15)), st.integers(-3, 40), st.booleans())
def test_a_sparkline_always_has_the_requested_width(
    values: list[float | None], width: int, unicode: bool
) -> None:
    """Goal: a sparkline always has the requested width, and is ASCII if requested."""
    line = sparkline(values, width, unicode=unicode)
    assert len(line) == max(width, 0) and (unicode or line.isascii())


def test_a_nonzero_value_fills_at_least_one_cell_of_a_bar_and_at_most_all() -> None:
    """Goal: a small value fills at least one cell of a bar, and a large one at most all."""
    assert bar(0, 4, unicode=False) == "...."
    assert bar(0.001, 4, unicode=False) == "#..."
    assert bar(7, 4, unicode=False) == "####"


def test_capacity_names_the_fullest_peer_and_counts_peers_that_did_not_report() -> None:
    """Goal: the page shows the cluster's used and total space, its fullest peer, and how many peers did not report."""
    nodes = [
        node(1, used_bytes=10 << 30, capacity_bytes=100 << 30),
        node(2, used_bytes=9 << 30, capacity_bytes=10 << 30),
        node(3, used_bytes=None),
    ]
    lines = fact_lines(state_of(Event("cluster", cluster(nodes=nodes))), 60, unicode=False)
    assert lines["stored"].plain.endswith(" 19 GiB/110 GiB, 17 %, 1 unknown")
    assert lines["fullest"].plain == "fullest    peer-2 90 %, 1.0 GiB free"


def test_requests_events_update_last_heard_and_used_bytes_of_peers() -> None:
    """Goal: `requests` events update when peers were heard and how much they use. Missing values stay as they were."""
    news = {"nodes": [{"id": f"{2:016x}", "last_heard_s": 7.5, "used_bytes": 5}, {"id": f"{3:016x}"}, "x"]}
    seen = state_of(Event("cluster", cluster()), Event("requests", news)).cluster
    assert seen is not None
    assert [peer.node["last_heard_s"] for peer in seen.peers] == [0.4, 7.5, 0.4]
    assert [peer.node["used_bytes"] for peer in seen.peers] == [10**9, 5, 3 * 10**9]
    assert refreshed(seen, reading.requests({"nodes": None})) is seen


def test_rates_show_the_newest_value_and_the_peak() -> None:
    """Goal: rates show the newest value and the peak. A value that was not reported is a dash."""
    state = state_of(rates(all=5, bytes_in=1024, bytes_out=1024), rates(all=2, bytes_in=0, bytes_out=0))
    requests, transferred, _ = (line.plain for line in traffic_lines(state, Size(50, 3), unicode=True))
    assert re.fullmatch(r"requests/s +2  peak 5 +▇▄", requests)
    assert re.fullmatch(r"bytes/s +0 B  peak 2.0 KiB +▇▁", transferred)
    state.apply(Event("requests", {}), 0.0)
    assert " -  peak 5" in traffic_lines(state, Size(50, 3), unicode=True)[0].plain


JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-(10**12), 10**12) | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=10,
)


@given(
    st.sampled_from(["cluster", "repair", "requests"]),
    st.dictionaries(
        st.sampled_from(
            ["redundancy", "reasons", "warnings", "workers", "nodes", "all", "bytes_in", "self_healing"]
        ),
        JSON,
    ),
)
@settings(max_examples=60, deadline=None)
def test_arbitrary_json_in_an_event_raises_no_error(kind: str, document: dict[str, Any]) -> None:
    """Goal: no JSON that a peer sends makes the page fail."""
    state = state_of(Event("cluster", cluster()), Event(kind, document))
    assert fact_lines(state, 50, unicode=True) and traffic_lines(state, Size(50, 9), unicode=True)
    assert mechanism_lines(state, Size(50, 4), unicode=True)
    told(state)


def test_a_ring_of_300_peers_is_drawn_as_a_closed_band_without_labels() -> None:
    """Goal: with hundreds of peers the drawing of the ring is a closed band without labels."""
    arcs = [Arc("+", "", 1 / 300) for _ in range(300)]
    cells = draw(38, 19, arcs, ["full"] * 240, [], braille=True)
    text = "".join(cell.char for row in cells for cell in row)
    assert "+" not in text and text.count("⣿") > 60


# --- the page


SIZES = [(45, 14), (80, 24), (100, 30), (120, 24), (120, 40), (200, 60)]


def busy_events() -> list[Event]:
    """Events of a cluster with a dead peer, a full disk, busy clients and a backlog."""
    facts = degraded() | {
        "redundancy": {
            "whole": False,
            "message": "About 1,200 of 3,000 objects lack a copy until peer-2 is back.",
        },
        "reasons": [
            {"code": "peer_down", "message": "peer-2 is dead"},
            {"code": "disk_full", "message": "peer-3 is short of space: 1 GiB is left"},
        ],
    }
    document = as_sent(facts)
    document["summary"] |= {"title": "", "told": "", "answers": []}
    waves = [
        rates(all=round(100 + 99 * math.sin(n / 9)), bytes_in=5 << 20, backlog=200 - n) for n in range(200)
    ]
    logs = [
        Event(
            "log", {"id": str(n), "time": f"2026-11-21T11:5{n}:00Z", "level": "info", "message": f"event {n}"}
        )
        for n in range(9)
    ]
    return [*healthy_events(document), Event("repair", repair("busy", left_s=40)), *waves, *logs]


@pytest.mark.parametrize("unicode", [True, pytest.param(False, marks=pytest.mark.slow)])
@pytest.mark.parametrize("size", SIZES)
def test_every_size_shows_verdict_reasons_remedy_peers_and_the_newest_event(
    size: tuple[int, int], unicode: bool
) -> None:
    """Goal: at every size the page shows verdict, first reason, remedy, peers and the newest event. Larger ones add
    redundancy, the other reasons, drawings and numbers."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = screen(app)
        others = ("About 1,200", "peer-3 is short") if size[0] >= 80 else ("1 more: atoll status",)
        for words in ("DEGRADED", "peer-2 is dead", "Start that peer", "event 8", *others):
            assert words in text, text
        assert all(re.search(rf"^ {n} peer-{n}", text, re.M) or f" {n} peer-{n} " in text for n in (1, 2, 3))
        if size[0] >= 80:
            assert "2 of 3" in text and "hinted handoff" in text
        if size[1] >= 30:
            assert "requests/s" in text and "peak" in text and "4,096 degraded" in text
        if not unicode:
            assert text.isascii()

    play(busy_events(), story, size=size, unicode=unicode)


@pytest.mark.parametrize("size", [(80, 24), (120, 40)])
def test_with_300_peers_the_dead_one_and_the_figures_stay_visible(size: tuple[int, int]) -> None:
    """Goal: with 300 peers the table is limited, peers with problems come first, and the numbers stay visible."""
    nodes = [node(number, "dead" if number == 217 else "alive", share=1 / 300) for number in range(1, 301)]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = screen(app)
        assert "✗ dead" in text and "read repair" in text and "peer-299" not in text and "q quit" in text
        await tell(app, pilot, Event("cluster", cluster(nodes=nodes[:3])))
        await tell(app, pilot)
        assert "2 of 3" not in screen(app) and "3 of 3" in screen(app)

    play(healthy_events(degraded(nodes=nodes)), story, size=size)


def test_c_copies_verdict_reasons_figures_peers_and_events() -> None:
    """Goal: `c` copies verdict, reasons, numbers, peers and events as text."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("c")
        for words in ("DEGRADED", "peer-2 is dead (peer_down)", "peer-3\t● alive", "event 8", "fullest"):
            assert words in app.clipboard, words

    play(busy_events(), story)


def test_connection_failures_replace_the_reasons_when_no_peer_answers() -> None:
    """Goal: if no peer answers, the page shows the failed requests instead of the last reasons."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await tell(
            app, pilot, Event("unreachable", {"failures": [[url, "connection refused"] for url in PEERS]})
        )
        text = screen(app)
        assert "connection refused" in text and "peer_down" not in text and "peer-2" in text

    play(busy_events(), story)


@pytest.mark.parametrize(("redundancy", "word"), [({"moving": True}, "moving"), ({}, "degraded")])
def test_partitions_of_a_planned_change_are_called_moving(redundancy: dict[str, bool], word: str) -> None:
    told = {"partitions": {"full": 1, "degraded": 3, "unavailable": 0}, "redundancy": redundancy}
    told |= {"verdict": "degraded", "reasons": [{"code": "chunks_moving"}], "losses": {"checking": False}}
    assert [words for words, _ in partition_words(Mock(record=told))] == ["1 healthy", f"3 {word}"]
