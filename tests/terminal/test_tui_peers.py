"""The page of peers: all of them in any order, and the details of one peer, also if it does not answer."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from textual.pilot import Pilot

from atoll.client import Event
from atoll.client.model import NodeInfo
from atoll.errors import NotFound, Unavailable
from peer.health.status.workers import with_states
from tests.support.status.machines import Machines
from tests.support.terminal.canned import (
    JSON,
    Clock,
    cluster,
    degraded,
    healthy_events,
    node,
    play,
    screen,
    tell,
    until,
)
from tests.support.terminal.snapshots import told as recording
from tui import reading
from tui.app import TopApp
from tui.members.peerfacts import flattened, page_of
from tui.members.peers import SORTS, ordered
from tui.model import cluster_of
from tui.widgets.rows import Rows


class Telling:
    """A client that returns `answers` one after the other, and repeats the last one."""

    def __init__(self, *answers: dict[str, Any] | Exception) -> None:
        self.answers = list(answers)
        self.asked: list[str] = []

    async def node(self, name: str) -> NodeInfo:
        """The next of the prepared answers. The last one is repeated."""
        self.asked.append(name)
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, Exception):
            raise answer
        return NodeInfo.from_json(answer)


def full(**changes: Any) -> dict[str, Any]:
    """A short answer of GET /v1/cluster/nodes/peer-2."""
    told = {
        "process": {"pid": 4711, "cpu_s": 3.5, "rss_bytes": 80 << 20, "uptime_s": 120.0, "open_files": 31},
        "storage": {"live_bytes": 5 << 30, "reads": 12345},
        "buffers": {"client": {"name": "client", "waiting": 3}},
        "condition": {"slow": None, "read_only": ""},
        "tls": {"expires_s": 86400 * 30},
        "whole": True,
        "clock_skew_s": -7.5,
    }
    return node(2) | told | changes


def log_of(name: str, message: str) -> Event:
    entry = {
        "id": message,
        "time": "2026-11-21T11:59:00Z",
        "node": {"name": name},
        "level": "info",
        "message": message,
    }
    return Event("log", entry)


REPAIR = Event(
    "repair",
    with_states(
        [
            {
                "worker": "hints",
                "node": {"id": f"{2:016x}"},
                "state": "busy",
                "queue": 7,
                "rate": 3.5,
                "left_s": 2.0,
            },
            {"worker": "scrub", "node": {"id": f"{1:016x}"}, "state": "idle", "queue": 99},
        ],
        [],
    ),
)


@pytest.mark.parametrize("size", [(80, 24), pytest.param((120, 40), marks=pytest.mark.slow)])
def test_enter_opens_a_peer_and_escape_leads_back(size: tuple[int, int]) -> None:
    """Goal: Enter shows all that a peer reports, its workers and its events. Escape returns to the table with the same row
    selected."""
    client = Telling(full())

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "down", "enter")
        await until(pilot, lambda: "has all copies  yes" in screen(app))
        text = screen(app)
        for words in (
            "peer-2  ● alive",
            "has all copies  yes",
            "clock ahead by  -7.5 s",
        ):
            assert words in text, words
        assert client.asked == [f"{2:016x}"]
        await pilot.press("c")
        for words in (
            "pid                       4,711",
            "80 MiB",
            "reads                     12,345",
            "client waiting",
            "hints           busy             7",
            "it woke up",
        ):
            assert words in app.clipboard, words
        assert "99" not in app.clipboard and "another" not in app.clipboard
        await pilot.press("escape")
        await tell(app, pilot)
        assert "peer-3" in screen(app) and app.page.target.name == "peer-2"

    events = [*healthy_events(), REPAIR, log_of("peer-2", "it woke up"), log_of("peer-1", "another")]
    play(events, story, size=size, client=client)


@pytest.mark.parametrize(("size", "unicode"), [((80, 24), True), ((200, 60), False)])
def test_framed_details_fill_the_page_and_follow_the_cursor_without_a_request(
    size: tuple[int, int], unicode: bool
) -> None:
    """Goal: below the table are the selected peer's addresses, space, requests, who suspects it, and its events."""
    client = Telling(full())

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2")
        await tell(app, pilot)
        text = screen(app)
        for words in ("API 127.0.0.1:16601", "6.3 MiB used", "9/s, 0 errors/s", "no peer suspects it"):
            assert words in text, text
        assert "is suspect" not in text, "its reports about others are not its events"
        assert all(line[0] != " " and line[-1] != " " for line in text.splitlines()[3:-2]), text
        assert text.isascii() or unicode
        await pilot.press("down", "down")
        await pilot.pause()
        text = screen(app)
        assert "peer-1, peer-2, peer-4 and peer-5 consider it dead" in text and "is suspect (4 peers" in text
        assert "errors/s" not in text, "a dead peer has no rates, not rates of zero"
        assert not client.asked
        await pilot.press("enter", "c")
        assert "addresses" in app.clipboard
        assert "epoch" not in app.clipboard and "incarnation" not in app.clipboard

    play(recording("killed", 12), story, size=size, unicode=unicode, client=client)


def test_a_machine_has_its_sums_its_problems_and_the_events_of_its_peers() -> None:
    world = Machines(2, 2, 2)
    world.fail("m1-2")
    world.disk("m1", "/mnt/disk3", "not_mounted")
    rates = [{"id": peer.id, "all": 2.0} for name in ("m1", "m2") for peer in world.view.find_all(name)]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2")
        await tell(app, pilot, log_of("m1-2", "it woke up"), log_of("m2-1", "zzz"))
        await pilot.press("enter")
        details = screen(app).partition("machine m1")[2].rpartition("╰")[0]
        for words in (
            "/mnt/disk2: it is failed",
            "4/s",
            "93 GiB used",
            "✗ /mnt/disk2 disk failed",
            "it woke up",
        ):
            assert words in details, details
        assert "zzz" not in details
        await pilot.press("down", "down", "down")
        await tell(app, pilot)
        assert "this disk is not part of the ring" in screen(app)

    play([Event("cluster", world.told()), Event("requests", {"nodes": rates})], story, size=(100, 36))


def test_a_name_in_a_title_is_not_taken_as_markup() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2")
        await tell(app, pilot)
        assert "[b]a[/]  ● alive ─" in screen(app)

    play(healthy_events(cluster(nodes=[node(1, name="[b]a[/]")])), story)


def test_a_tiny_negative_time_has_no_sign() -> None:
    assert list(flattened({"skew_s": -0.01})) == [("skew", "0.0 s")]


def test_a_low_terminal_has_no_frames_and_shows_the_table_or_one_peer() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "down")
        await tell(app, pilot)
        assert "peer-3" in screen(app) and "addresses" not in screen(app) and "│" not in screen(app)
        await pilot.press("enter")
        await tell(app, pilot)
        assert "peer-2  ● alive" in screen(app) and "addresses" in screen(app) and "│" not in screen(app)

    play(healthy_events(), story, size=(45, 14))


def test_details_refresh_every_two_seconds_and_stay_with_their_age_if_that_fails() -> None:
    """Goal: a peer's details are requested every two seconds. If a request fails, the page keeps the last ones and shows
    their age."""
    clock = Clock()
    client = Telling(full(), Unavailable("no peer answered in time"))

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "down", "enter")
        await until(pilot, lambda: "4,711" in screen(app))
        clock.now += 1
        await tell(app, pilot)
        assert len(client.asked) == 1 and "s old" not in screen(app)
        clock.now += 1
        await tell(app, pilot)
        await until(pilot, lambda: "no peer answered in time" in screen(app))
        clock.now += 2
        await tell(app, pilot)
        assert "Its own figures are 4.0 s old" in screen(app) and "4,711" in screen(app)

    play(healthy_events(), story, clock=clock, client=client, size=(120, 40))


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (full(process=None, storage=None), "It does not answer. This is what the other peers know about it."),
        (NotFound("there is no peer 'peer-2'"), "there is no peer 'peer-2'"),
    ],
)
def test_a_silent_peer_is_shown_with_the_error_and_what_others_know_of_it(answer: Any, words: str) -> None:
    """Goal: for a peer that does not answer the page shows what the others know of it, and the reason."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "down", "enter")
        await until(pilot, lambda: words in screen(app))
        assert "peer-2  ✗ dead" in screen(app) and "rack-2" in screen(app)

    play(healthy_events(degraded()), story, client=Telling(answer))


@pytest.mark.slow
def test_escape_returns_to_the_overview_if_the_peer_was_opened_there() -> None:
    """Goal: Enter on the overview opens a peer, and Escape returns there. In a recording the page says that no peer can be
    asked."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("down", "down", "enter")
        await tell(app, pilot)
        assert "peer-3  ● alive" in screen(app) and "This is a recording" in screen(app)
        await pilot.press("escape")
        await tell(app, pilot)
        assert app.page.TITLE == "Overview" and "partitions" in screen(app)
        await pilot.press("2")
        await tell(app, pilot)
        assert "peer-1" in screen(app) and "peer-2" in screen(app)

    play(healthy_events(), story)


def test_the_page_of_a_removed_peer_says_that_it_is_no_member() -> None:
    """Goal: if a peer leaves the ring its page says so."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "down", "enter")
        await until(pilot, lambda: "has all copies  yes" in screen(app))
        await tell(app, pilot, Event("cluster", cluster(nodes=[node(1), node(3)])))
        assert "not a member any more" in screen(app)

    play(healthy_events(), story, client=Telling(full()))


def test_s_changes_the_sort_column_and_r_reverses_the_order() -> None:
    """Goal: `s` selects the next column to sort by, `r` reverses the order, and the column is marked."""
    nodes = [node(1, used_bytes=1), node(2, "dead"), node(3, used_bytes=400 * 10**9)]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        def order() -> list[str]:
            return [row.peer.name for row in app.query_one("#peers", Rows).rows]

        await pilot.press("2", "s")
        await tell(app, pilot)
        assert order() == ["peer-2", "peer-1", "peer-3"] and "statev" in screen(app) and screen(app).isascii()
        await pilot.press("s", "s")
        assert order() == ["peer-3", "peer-2", "peer-1"]
        await pilot.press("r")
        await tell(app, pilot)
        assert order() == ["peer-1", "peer-2", "peer-3"] and "used/free^" in screen(app)
        await pilot.press(*"sssss")
        assert order()[0] == "peer-2"

    play(healthy_events(cluster(nodes=nodes)), story, unicode=False)


@pytest.mark.parametrize("by", list(SORTS))
def test_peers_with_missing_values_can_be_sorted_by_every_column(by: str) -> None:
    """Goal: peers can be sorted by every column, also if values are missing."""
    peers = cluster_of(cluster() | {"nodes": [node(1), {"name": "bare"}, node(3)]}).peers
    assert len(ordered(peers, by)) == 3
    assert ordered(peers, by, backwards=True) == ordered(peers, by)[::-1]


def test_a_wide_table_shows_clock_skew_and_whether_a_peer_has_all_its_data() -> None:
    """Goal: a wide table shows whether a peer has all its data, and its clock skew."""
    nodes = [node(1, whole=True, clock_skew_s=0.01), node(2, whole=False, clock_skew_s=-7.5), node(3)]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2")
        await tell(app, pilot)
        row = next(line for line in screen(app).splitlines() if "peer-2" in line)
        assert "clock 7.5 s behind, may lack copies" in row
        assert screen(app).count("clock 7.5 s") == 1 and "s ahead" not in screen(app)

    play(healthy_events(cluster(nodes=nodes)), story, size=(150, 24))


@given(st.dictionaries(st.text(max_size=8), JSON, max_size=6), st.integers(20, 200))
@settings(max_examples=60, deadline=None)
def test_an_arbitrary_answer_of_a_peer_is_shown_without_control_characters(
    told: dict[str, Any], width: int
) -> None:
    """Goal: any answer of a peer can be shown, without control characters."""
    for line in page_of(told, reading.workers({"workers": [told, told | {"worker": "x"}]})["workers"], width):
        assert "\n" not in line.plain and "\x1b" not in line.plain
    assert all(isinstance(value, str) for _, value in flattened(told))
