"""The page of beliefs shows which peers consider which others alive, and never claims more agreement than was reported."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from textual.pilot import Pilot
from textual.widgets import Static

from atoll.client import Event
from peer.base.words import names
from peer.health.status.opinions import with_opinion
from tests.support.terminal.canned import (
    JSON,
    PEERS,
    TERMINALS,
    cluster,
    healthy_events,
    node,
    play,
    screen,
    tell,
)
from tui import reading
from tui.app import TopApp
from tui.journal import entry_of
from tui.members.matrix import Matrix, _labels, differing, only_differences


def member(number: int) -> str:
    return f"{number:016x}"


def views(count: int, believes: dict[int, dict[int, str] | None], **heard: Any) -> dict[str, Any]:
    """The document of all views. `believes`: for each peer, the states of the peers that it does not consider alive; None
    if the peer does not answer."""
    told = []
    for number in range(1, count + 1):
        held = believes.get(number, {})
        told.append(
            {
                "id": member(number),
                "name": f"peer-{number}",
                "answers": held is not None,
                "believes": None if held is None else {member(other): s for other, s in held.items()},
                "heard_s": heard.get(f"peer_{number}", {}),
            }
        )
    return with_opinion([{"id": one["id"], "name": one["name"]} for one in told], told)


def said(told: dict[str, Any]) -> tuple[bool | None, str]:
    """Whether all peers agree, and the summary in words."""
    found = reading.views(told)["opinion"]
    return found["agree"], ". ".join(found["sentences"])


DEAD_4 = {1: {4: "dead"}, 2: {4: "dead"}, 3: {4: "dead"}, 4: None, 5: {4: "dead"}}


@pytest.mark.parametrize(
    ("believes", "agree", "words"),
    [
        ({}, True, "all 5 peers agree: 5 alive"),
        (DEAD_4, True, "all 4 peers that report agree: 4 alive, 1 dead (peer-4)"),
        ({n: {4: "left"} for n in (1, 2, 3, 5)} | {4: None}, True, "4 alive, 1 stopped (peer-4)"),
        ({3: {1: "left"}}, False, "peer-3 considers peer-1 stopped, the other 3 alive"),
        ({2: None}, True, "no answer from peer-2, but most do not consider it gone yet"),
        ({3: {1: "dead"}}, False, "peer-3 considers peer-1 dead, the other 3 alive; peer-1 considers peer-3 alive: a"),
        ({3: {1: "dead"}, 1: {3: "dead"}}, False, "peer-3 and peer-1 consider each other gone, the others do not: is"),
        ({3: {1: "dead", 2: "dead", 4: "dead"}}, False, "peer-3 considers 3 of 4 others gone, but most peers do not"),
        ({3: {1: "suspect"}}, False, "peer-3 considers peer-1 suspect, the other 3 alive: a suspicion"),
        (DEAD_4 | {2: {}}, False, "peer-2 considers peer-4 alive, the other 3 dead: only it still hears of peer-4"),
        (DEAD_4 | {2: {4: "suspect"}}, False, "peer-2 considers peer-4 suspect, the other 3 dead: the news"),
        (dict.fromkeys(range(1, 6)), None, "no peer has reported its view yet"),
        (dict.fromkeys(range(2, 6)), True, "only peer-1 reports: 5 alive"),
        ({1: {3: "dead", 4: "dead", 5: "dead"}, 2: {3: "dead", 4: "dead", 5: "dead"}, 3: None, 4: None, 5: None},
         True, "only 2 of 5 report: perhaps these are cut off"),
        ({n: {4: "dead"} for n in (1, 2, 3, 5)}, True, "peer-4 answered just now, though considered gone"),
    ],
)  # fmt: skip
def test_each_kind_of_disagreement_or_silence_has_its_own_sentence(
    believes: dict[int, Any], agree: bool | None, words: str
) -> None:
    """Goal: each kind of difference, and missing answers, have their own sentence."""
    found = said(views(5, believes))
    assert found[0] is agree and words in found[1], found
    assert ("agree" in found[1]) == (agree is True and len([b for b in believes.values() if b is None]) < 4)


def test_the_count_for_an_isolated_peer_includes_only_peers_it_considers_gone() -> None:
    """Goal: the number in that sentence leaves out a peer that it only suspects, and one that it alone considers alive."""
    believes: dict[int, Any] = {n: {9: "dead"} for n in range(1, 9)}
    believes |= {1: dict.fromkeys(range(2, 7), "dead") | {7: "suspect"}, 9: None}
    assert "peer-1 considers 5 of 8 others gone, but most peers do not" in said(views(9, believes))[1]


def test_many_differences_are_bounded() -> None:
    """Goal: with hundreds of differences only a few sentences are shown, with the number of the others."""
    found = said(views(300, {n: {n % 300 + 1: "dead"} for n in range(1, 301)}))
    assert found[0] is False and "and 297 more differences" in found[1] and found[1].count(". ") == 3


STATES = st.sampled_from(["alive", "suspect", "dead", "left", "unknown"])
BELIEVES = st.dictionaries(
    st.integers(1, 6), st.none() | st.dictionaries(st.integers(1, 6), STATES, max_size=6), max_size=6
)


@given(BELIEVES)
def test_agreement_is_never_claimed_while_two_answers_differ(believes: dict[int, Any]) -> None:
    """Goal: the summary says "agree" only if all reports agree on every peer. Each difference is marked at the peer that
    deviates."""
    told = views(6, believes)
    agree, words = said(told)
    opinions: dict[int, set[str]] = {}
    for one in range(1, 7):
        held = believes.get(one, {})
        for other in range(1, 7):
            if held is not None and other != one:
                opinions.setdefault(other, set()).add(held.get(other, "alive"))
    differ = any(len(some) > 1 for some in opinions.values())
    assert agree is (None if not opinions else not differ)
    assert not (differ and "agree" in words) and words
    beliefs = reading.views(told)
    found = differing(beliefs)
    assert found.disputed == {member(other) for other, some in opinions.items() if len(some) > 1}
    assert {observed for _, observed in found.odd} == found.disputed
    rows, columns = only_differences(beliefs["views"], found)
    assert len(columns) == len(found.disputed) and bool(found.odd) <= bool(rows)


@given(JSON, JSON)
def test_arbitrary_json_still_gives_a_summary(told: Any, inner: Any) -> None:
    """Goal: no JSON that a peer sends makes the page fail."""
    one = {"id": "a", "answers": True, "believes": inner, "heard_s": told}
    for document in (
        told,
        {"members": told, "views": inner},
        {"members": [{"id": "a"}], "views": [one, told]},
    ):
        if isinstance(document, dict):
            assert said(document)[1]


def test_long_lists_of_names_are_shortened_and_labels_have_equal_width() -> None:
    """Goal: long lists of names are shortened, and labels have equal width."""
    assert [names(some) for some in ("", "a", "ab", "abcd", "abcdef")] == [
        "", "a", "a and b", "a, b, c and d", "a, b, c and 3 others",
    ]  # fmt: skip
    peers = views(62, {})["views"]
    assert _labels(peers[1:4], {}) == ["2", "3", "4"] and _labels(peers, {})[8:10] == [" 9", "10"]
    assert _labels(peers[:2], {member(1): "2", member(2): "1"}) == ["2", "1"], "as on the other pages"


def row(app: TopApp, start: str) -> str:
    """The line of the screen that begins with these words, with single blanks."""
    lines = [" ".join(line.split()) for line in screen(app).splitlines()]
    return next((line for line in lines if line.startswith(f"{start} ")), f"no {start} in {lines}")


def events(told: dict[str, Any]) -> list[Event]:
    return [*healthy_events(), Event("views", told)]


@pytest.mark.parametrize(
    ("size", "unicode"),
    [*TERMINALS, ((120, 40), True), pytest.param((120, 40), False, marks=pytest.mark.slow)],
)
def test_every_size_shows_summary_matrix_and_the_selected_pair(size: tuple[int, int], unicode: bool) -> None:
    """Goal: at every size the page shows summary, matrix and the selected pair, also without Unicode."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("4")
        await tell(app, pilot)
        text = screen(app)
        alive, dead = ("●", "✗") if unicode else ("*", "x")
        assert row(app, "! 3 peer-3").endswith(f"{dead} {alive} \\ {alive} {alive}"), text
        assert row(app, "1 peer-1").endswith(f"\\ {alive} {alive} {alive} {alive}")
        assert "does not answer" in row(app, "2 peer-2") and f"{dead} dead" in text
        assert "peer-3 considers peer-1 dead" in text and "\\ itself" in text
        assert text.isascii() or unicode
        if size[1] >= 24:
            lines = text.splitlines()
            above = next(number for number, line in enumerate(lines) if "its view" in line)
            assert lines[above].index("its view of peer") == lines[above + 1].index("1 2 3 4 5")
        await pilot.press("down", "down")
        await tell(app, pilot)
        assert "peer-3 considers peer-1 dead, and last saw it 70 s" in " ".join(screen(app).split())

    told = views(5, {3: {1: "dead"}, 2: None}, peer_3={member(1): 70.0})
    play(events(told), story, size=size, unicode=unicode)


def test_d_shows_only_differences_and_slash_filters_the_observers() -> None:
    """Goal: `d` shows only rows and columns with differences, `/` filters observers by name, and a copy has all pairs."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("4", "d")
        await tell(app, pilot)
        text = screen(app)
        assert row(app, "! 3 peer-3").endswith("✗") and "does not answer" in row(app, "2 peer-2")
        assert "1 peer-1" not in text and "differences only" in text
        await pilot.press("d", "slash", *"er-5", "enter")
        await tell(app, pilot)
        assert "5 peer-5" in screen(app) and "1 peer-1" not in screen(app)
        await pilot.press("escape", "c")
        await tell(app, pilot)
        assert "1 peer-1" in screen(app)
        assert "peer-3\tpeer-1\tdead" in app.clipboard and "peer-2\tnot known" in app.clipboard

    play(events(views(5, {3: {1: "dead"}, 2: None})), story)


def test_reports_are_shown_at_once_and_stay_if_no_peer_answers() -> None:
    """Goal: before any report the page claims nothing. New reports are shown at once, and stay if no peer answers."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("4", "down", "d", "d")
        await tell(app, pilot)
        assert "no peer has reported its view yet" in screen(app) and "agree" not in screen(app)
        await tell(app, pilot, Event("views", views(3, {})))
        assert "all 3 peers agree: 3 alive" in screen(app)
        await tell(app, pilot, Event("views", views(3, {1: {2: "dead"}, 2: None, 3: {2: "dead"}})))
        assert "all 2 peers that report agree: 2 alive, 1 dead (peer-2)" in screen(app)
        await tell(app, pilot, Event("unreachable", {"failures": [[PEERS[0], "refused"]]}))
        assert "NO PEER ANSWERS" in screen(app) and "peer-3" in screen(app)

    play(healthy_events(), story)


def test_300_peers_scroll_both_ways() -> None:
    """Goal: with 300 peers the keys reach every pair, and new reports do not move the selection."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("4")
        await tell(app, pilot)
        assert "peer-300" not in screen(app) and "peer-1 " in screen(app)
        await pilot.press("end")
        await tell(app, pilot)
        text = screen(app)
        assert "300 peer-300" in text and "\\" in row(app, "300 peer-300")
        await pilot.press("up", "left", "left")
        await tell(app, pilot)
        assert "peer-299 considers peer-298 alive; peer-298 considers peer-299 alive" in " ".join(
            screen(app).split()
        )
        await tell(app, pilot, Event("views", views(300, {7: {298: "dead"}})))
        pair = app.query_one(Matrix).pair
        assert pair is not None and (pair[0]["name"], pair[1]) == ("peer-299", member(298))
        await pilot.press("pageup", "ctrl+left", "home", "d")
        await tell(app, pilot)
        text = screen(app)
        assert "7 peer-7" in text and "peer-7 considers peer-298 dead" in text
        matrix = app.query_one(Matrix)
        assert matrix.size.height > 4 and str(app.query_one("#views-summary", Static).content)

    play(events(views(300, {})), story)


def test_the_page_shows_the_round_trips_between_machines() -> None:
    message = "Round trips between machines: 40 ms from m1 to m2."

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("4")
        await tell(app, pilot, Event("views", views(3, {})))
        assert message in screen(app)

    play(healthy_events({**cluster(), "round_trips": {"each": [], "far": True, "message": message}}), story)


def logged(second: int, observer: int, code: str, words: str) -> Event:
    """A journal entry about peer-12."""
    is_ring = code.startswith("ring")
    entry = {
        "id": f"{observer}-{second}",
        "time": f"2026-11-21T11:59:{second:02}Z",
        "node": {"name": f"peer-{observer}"},
        "kind": "ring" if is_ring else "membership",
        "code": code,
        "message": f"peer-12 ([::1]:2) {words}",
        "about": ["3 replicas instead of 2", "peer-12 joins"] if is_ring else ["peer-12"],
    }
    return Event("log", entry)


@pytest.mark.parametrize("size", [(80, 24), (160, 48)])
def test_a_join_a_kill_and_a_return_of_the_twelfth_peer_can_be_followed(size: tuple[int, int]) -> None:
    """Goal: the peer's row and the newest change are both in view, and "since" is never that of another state."""
    steps = [
        ("alive", "ring_joint", "joins the cluster"),
        ("suspect", "peer_suspect", "is suspect: it did not answer a ping"),
        ("dead", "peer_dead", "is dead: it stayed silent for too long"),
        ("alive", "peer_alive", "is alive again: it was restarted"),
    ]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("4")
        for second, (state, code, words) in enumerate(steps):
            await tell(
                app, pilot, Event("cluster", cluster(nodes=[*map(node, range(1, 12)), node(12, state)]))
            )
            assert f"{state} - " in row(app, "c peer-12")
            own, other = logged(second, 1, code, words), logged(second + 1, 2, code, words)
            await tell(app, pilot, own, other)
            clock = entry_of(own.data).clock
            assert f"{state} {clock} " in row(app, "c peer-12") and " 0.4 s 12 " in row(app, "c peer-12")
            assert row(app, clock) == f"{clock} peer-12 {words} (2 peers say so)"
        assert size[0] == 80 or "joined → suspect → dead → alive" in screen(app)
        assert "SWIM: peers ping each other" in screen(app)

    play(events(views(12, {})), story, size=size)


def test_without_colours_the_word_dead_stays_bright(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_COLOR", "1")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("4")
        await tell(app, pilot, Event("views", views(3, {})))
        lines = app.screen._compositor.render_strips()
        (style,) = [segment.style for line in lines for segment in line if "✗ dead" in segment.text]
        assert style and style.color and min(style.color.get_truecolor()) > 128

    play(healthy_events(cluster(nodes=[node(1), node(2, "dead"), node(3)])), story)
