"""The overview's panels, and self-healing on it and on the Repair page."""

import re
from typing import Any

import pytest
from textual.pilot import Pilot

from atoll.client import Event
from peer.health.status.self_healing import mechanisms
from tests.support.status.machines import Machines
from tests.support.terminal import canned
from tests.support.terminal.canned import (
    cluster,
    healing_events,
    healthy_events,
    node,
    play,
    requests,
    screen,
    tell,
)
from tests.support.terminal.snapshots import told
from tui.app import DevApp, TopApp
from tui.background.mechanisms import TITLES

PANELS = ("Health", "Ring", "Peers", "Self-healing", "Storage", "Traffic", "Events")
ADDRESSES = [*((f"line {number}", "x" * 60) for number in range(7)), ("paste this", "atoll ls")]


@pytest.mark.parametrize(("size", "panel"), [((80, 24), ()), ((80, 24), ADDRESSES), ((200, 60), ())])
def test_load_hints_and_read_repairs_are_on_the_overview(size: tuple[int, int], panel: Any) -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = screen(app)
        assert "● hinted handoff  110 hints wait for peer-2" in text
        assert re.search("read repair .*5 stale copies, the last 30 s ago", text)
        for row in (r"peer-1 < .* 41 +2.1 ms", r"peer-2 +✗ dead .* 110", r"peer-3 .* 38 +1.5 s"):
            assert re.search(row, text), text
        assert "2 of 3" in text and ("paste this" in text) == bool(panel)
        if not panel:
            assert all(re.search(f"─ ?{title} ?─", text) for title in PANELS), text

    play(healing_events(), story, size=size, panel=panel)


def workload_events() -> list[Event]:
    nodes = cluster()["nodes"]
    figures = {
        "all": 42, "per_second": {"PUT": 12, "GET": 30}, "cpu_percent": 37.2, "rss_bytes": 90 << 20,
        "disk_read": 1 << 20, "disk_written": 2 << 20, "syncs": 8,
    }  # fmt: skip
    return [*healthy_events(), requests(nodes, **{name: [value] * 3 for name, value in figures.items()})]


@pytest.mark.parametrize("size", [(80, 24), (200, 60)])
def test_the_workload_is_on_the_peers_page_and_on_the_overview_where_there_is_room(
    size: tuple[int, int],
) -> None:
    row = r"peer-2 .* 37 % +90 MiB +3.0 MiB"

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "operations GET 90, PUT 36" in screen(app)
        assert size == (80, 24) or re.search(row, screen(app)), screen(app)
        await pilot.press("2")
        await tell(app, pilot)
        text = screen(app)
        assert re.search(row, text), text
        assert "GET 30, PUT 12" in text and "1.0 MiB/s read, 2.0 MiB/s written, 8 syncs/s" in text

    play(workload_events(), story, size=size)


@pytest.mark.parametrize("peers", [4, 7])
def test_under_dev_the_peers_come_before_the_addresses(peers: int) -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert len(re.findall(r"peer-\d.* ● alive", screen(app))) == peers, screen(app)
        assert "paste this" in screen(app)

    nodes = [node(number + 1) for number in range(peers)]
    panel = [*ADDRESSES[:4], ADDRESSES[-1], *ADDRESSES[:5]]
    play(healthy_events(cluster(nodes=nodes)), story, panel=panel)


def test_a_mechanism_at_rest_makes_one_statement() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "read repair     5 stale copies, the last 30 s ago" in screen(app)

    play(healing_events(), story, size=(200, 60))


def test_a_large_ring_names_its_peers() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        left = "".join(line[:68] for line in screen(app).splitlines()[10:40])
        assert all(f"peer-{number}" in left for number in (1, 2, 3))

    play(healthy_events(), story, size=(200, 60))


def test_the_figures_that_no_peer_has_reported_stay_blank() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = screen(app)
        assert all(re.search(f"{title} *$", text, re.MULTILINE) for title in TITLES)
        assert " ms" not in text
        await pilot.press("2")
        await tell(app, pilot)
        assert "req/s" in screen(app) and "cpu" not in screen(app)

    assert tuple(mechanism["title"] for mechanism in mechanisms([], {}, 0)) == TITLES
    play(told("killed", 12), story)


def test_a_machine_has_the_sums_of_its_peers_and_the_latency_of_the_slowest() -> None:
    document = Machines(2, 2, 2).told()
    event = requests(document["nodes"], all=[10, 20] * 3, latency_ms=[2, 7] * 3, hints=[3, 4] * 3)

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert re.search(r" m1 +● alive .* 30 +7 ms +7 ", screen(app)), screen(app)

    play([Event("cluster", document), event], story, size=(110, 34))


def test_back_on_the_overview_its_figures_are_there_at_once() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        before = screen(app)
        await pilot.press("2")
        await tell(app, pilot)
        await pilot.press("1")
        await pilot.pause()
        assert screen(app) == before and "requests/s" in before

    play(healing_events(), story, size=(100, 32))


def test_a_resize_places_the_panels_anew() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.resize_terminal(120, 40)
        await pilot.pause()
        assert screen(app).splitlines()[-2] == f"╰{'─' * 118}╯"

    play(healing_events(), story)


def test_the_repair_page_begins_with_each_mechanism_its_purpose_and_its_total() -> None:
    events = healing_events()
    repaired = {"id": "1", "kind": "repair", "message": "reads repaired 5 stale copies (read repair)"}

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("5")
        await tell(app, pilot, Event("log", repaired))
        first = screen(app).partition("Workers")[0]
        assert all(mechanism["purpose"] in first for mechanism in events[-1].data["self_healing"])
        assert "110 hints wait for peer-2" in first and "5 stale copies" in first
        await pilot.resize_terminal(200, 60)
        await tell(app, pilot)
        assert re.search(r"Latest repairs.*\n│.* reads repaired 5", screen(app))

    play(events, story, size=(80, 30))


def test_under_dev_q_is_labelled_for_what_it_does(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "q stop the cluster" in screen(app) and "quit" not in screen(app)
        await pilot.press("q")

    monkeypatch.setattr(canned, "TopApp", DevApp)
    assert play(healthy_events(), story)._exit


def test_the_footer_offers_a_filter_only_where_there_is_one() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        for key, has_filter in (("1", False), ("2", True), ("1", False)):
            await pilot.press(key)
            await tell(app, pilot)
            assert ("/ filter" in screen(app)) == has_filter

    play(healthy_events(), story, size=(120, 30))
