"""The app as a whole: layout at several sizes, keys, pages, and what it shows when peers fail. With canned events and a
stopped clock."""

from collections.abc import Iterable
from typing import ClassVar
from unittest import mock

import pytest
from textual.app import SystemCommand
from textual.binding import Binding, BindingType
from textual.pilot import Pilot

from atoll.client import Event
from atoll.errors import Denied
from tests.support.effort import only
from tests.support.terminal.canned import (
    PEERS,
    Clock,
    Quiet,
    cluster,
    degraded,
    healthy_events,
    node,
    play,
    screen,
    tell,
    until,
)
from tui.app import TopApp
from tui.dashboard.overview import Overview
from tui.page import Page
from tui.pages import PAGES, PageLoader
from tui.state import State
from tui.widgets.help import HelpScreen
from tui.widgets.rows import Rows


@pytest.mark.parametrize("size", [(80, 24), (120, 40), (200, 60)])
def test_every_usual_size_shows_verdict_reason_ring_peers_and_keys(size: tuple[int, int]) -> None:
    """Goal: at every usual size the screen shows verdict, reason, ring, peers and keys."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = screen(app)
        for words in (
            "DEGRADED  tolerates no further failure now",
            "peer-2 is dead: 4,096 partitions lack a copy (PeerDead)",
            "2 of 3",
            "● alive",
            "✗ dead",
            "954 MiB",
            "q quit",
            "1 Overview",
            "2 Peers",
        ):
            assert words in text, words
        assert " old" not in text and "epoch" not in text
        assert size[0] < 120 or "0 healthy, 4,096 degraded" in text
        assert size[0] < 200 or ("33.3 %" in text and "last seen 75 s ago" in text)
        assert any("⠀" < char <= "⣿" for char in text)
        assert max(len(line) for line in text.splitlines()) <= size[0]

    play(healthy_events(degraded()), story, size=size)


def test_small_terminal_keeps_verdict_and_table() -> None:
    """Goal: a small terminal shows the verdict and the table without the drawing."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = screen(app)
        assert "HEALTHY" in text and "peer-3" in text and "● alive" in text
        assert not any("⠀" < char <= "⣿" for char in text)

    play(healthy_events(), story, size=(45, 14))


def test_without_unicode_the_screen_is_ascii_and_states_still_differ() -> None:
    """Goal: without Unicode the whole screen is ASCII, and states still look different."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert screen(app).isascii()
        assert "x dead" in screen(app) and "* alive" in screen(app)
        await pilot.press("question_mark")
        await pilot.pause()
        assert screen(app).isascii() and "Keys" in screen(app)
        await pilot.press("x", "colon", *"quit")
        await until(pilot, lambda: "leave (q)" in screen(app))
        assert screen(app).isascii()

    play(healthy_events(degraded()), story, unicode=False, panel=[("API", PEERS[0])])


def test_with_no_color_words_and_symbols_show_the_states(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: with NO_COLOR there are no colours, and words and symbols show the states."""
    monkeypatch.setenv("NO_COLOR", "1")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert app.no_color  # Textual then takes every colour out
        text = screen(app)
        assert "◐ DEGRADED" in text and "✗ dead" in text and "● alive" in text

    play(healthy_events(degraded()), story)


def test_a_switch_to_another_peer_is_reported_with_its_reason() -> None:
    """Goal: if the connected peer dies the view switches to another one, and says which and why."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        moved = Event("connected", {"url": PEERS[1], "before": PEERS[0], "why": "connection refused"})
        await tell(app, pilot, moved, Event("cluster", cluster(peer={"name": "peer-2"})))
        said = "moved to 127.0.0.1:7411: 127.0.0.1:7401 no longer answers (connection refused)"
        assert said in screen(app) and f"view of peer-2 ({PEERS[1]})" in screen(app)

    play(healthy_events(), story, size=(120, 40))


def test_old_data_stays_with_its_age_until_a_peer_answers_again() -> None:
    """Goal: if no peer answers, the old data stays with its age, and the view recovers when a peer is back."""
    clock = Clock()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        failures = [[url, "connection refused"] for url in PEERS]
        await tell(app, pilot, Event("unreachable", {"failures": failures}))
        clock.now += 12
        await tell(app, pilot, Event("unreachable", {"failures": failures}))
        text = screen(app)
        assert "NO PEER ANSWERS for 12 s, still trying; what is below is old" in text
        assert "12 s old" in text and "peer-3" in text and f"{PEERS[1]}: connection refused" in text
        back = Event("connected", {"url": PEERS[0], "before": PEERS[0], "why": "x"})
        await tell(app, pilot, back, Event("cluster", cluster()))
        assert "HEALTHY" in screen(app) and "127.0.0.1:7401 answers again" in screen(app)

    play(healthy_events(), story, clock=clock, size=(100, 30))


def test_silence_at_the_start_is_an_alarm_only_after_ten_seconds() -> None:
    """Goal: while a cluster starts the screen says that it waits. After ten seconds it reports that no peer answers."""
    clock = Clock()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "waiting for a peer to answer" in screen(app)
        clock.now += 11
        await tell(app, pilot)
        assert "NO PEER ANSWERS" in screen(app) and "starting" in screen(app)

    play([Event("unreachable", {"failures": [[PEERS[0], "starting"]]})], story, clock=clock)


def test_refused_credentials_are_shown_and_the_view_is_marked_as_stopped() -> None:
    """Goal: if the event stream ends with an error, the screen shows it and says that the view is no longer updated."""

    class Refusing(Quiet):
        async def events(self):  # type: ignore[no-untyped-def]
            raise Denied("these credentials are not valid here")
            yield

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        app.source = Refusing()
        await app._listen()
        await tell(app, pilot)
        assert "THE VIEW IS NO LONGER UPDATED" in screen(app)
        assert "these credentials are not valid here" in screen(app)

    play([], story)


def test_keys_pause_the_display_open_the_help_and_quit() -> None:
    """Goal: `p` pauses the display while its age grows, `?` shows help, and `q` quits."""
    clock = Clock()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("p")
        clock.now += 20
        await tell(app, pilot, Event("cluster", degraded()))  # newer than the display, and not shown
        assert "PAUSED" in screen(app) and "✗ dead" not in screen(app) and "20 s old" in screen(app)
        await pilot.press("2")  # a page is drawn when it is opened
        await tell(app, pilot)
        assert "PAUSED" in screen(app) and "✗ dead" in screen(app) and " old" not in screen(app)
        clock.now += 12
        await tell(app, pilot, Event("requests", {"nodes": []}))
        assert "12 s old" in screen(app)
        await pilot.press("1")
        await pilot.press("p")
        await pilot.press("p")
        await pilot.press("p")
        await tell(app, pilot)
        assert "✗ dead" in screen(app)
        await pilot.press("question_mark")
        assert isinstance(app.screen, HelpScreen)
        await tell(app, pilot)  # the page below the help is still updated
        await pilot.press("x")
        assert not isinstance(app.screen, HelpScreen)
        await pilot.press("q")
        await pilot.pause()

    app = play(healthy_events(), story, clock=clock)
    assert app._exit


@pytest.mark.parametrize("key", only(["colon"], ["ctrl+p"]))
def test_the_palette_finds_commands_by_name_including_those_of_the_current_page(key: str) -> None:
    """Goal: both keys open the palette, which finds commands by name, also those of the current page."""
    done: list[str] = []

    class Saying(Overview):
        def commands(self) -> Iterable[SystemCommand]:
            yield SystemCommand("Say hello", "a page's own", lambda: done.append("hello"))

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press(key, *"hello")
        await until(pilot, lambda: "a page's own" in screen(app))
        await pilot.press("enter")
        await until(pilot, lambda: done == ["hello"])
        await pilot.press(key, *"peers")
        await until(pilot, lambda: "show it (key 2)" in screen(app))
        await pilot.press("enter")
        await until(pilot, lambda: app.page.TITLE == "Peers")

    with mock.patch.dict(PAGES, {1: PageLoader("Saying", lambda: Saying)}):
        play(healthy_events(), story)


@pytest.mark.parametrize("size", [(80, 24), pytest.param((45, 14), marks=pytest.mark.slow)])
def test_the_help_lists_the_keys_of_the_current_page(size: tuple[int, int]) -> None:
    """Goal: `?` lists the keys of the current page. Arrows scroll the help, and other keys close it."""

    class Knowing(Page):
        TITLE = "Knowing"
        can_focus = True
        BINDINGS: ClassVar[list[BindingType]] = [Binding("y", "yes", "agree")]

        def show(self, state: State) -> None:
            pass

        def take_focus(self) -> None:
            self.focus()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("question_mark")
        assert "Keys of Overview" in screen(app) and "1 to" in screen(app) and "Scroll" not in screen(app)
        await pilot.press("x", "2", "question_mark")
        await pilot.pause()
        assert "Keys of Knowing" in screen(app) and "y  agree" in screen(app) and "q  quit" in screen(app)
        await pilot.press("end")
        await pilot.pause()
        assert "Any key closes this." in screen(app)
        await pilot.press("y")
        assert not isinstance(app.screen, HelpScreen)

    with mock.patch.dict(PAGES, {2: PageLoader("Knowing", lambda: Knowing)}):
        play(healthy_events(), story, size=size)


def test_number_keys_switch_pages_and_slash_filters_until_escape() -> None:
    """Goal: number keys switch pages, `/` filters while one types, and Escape removes the filter."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2")
        await tell(app, pilot)
        assert "Self-healing" not in screen(app) and "peer-3" in screen(app)
        await pilot.press("slash", *"dead")
        await tell(app, pilot)
        assert "peer-2" in screen(app) and "peer-3" not in screen(app)
        await pilot.press("enter")
        await tell(app, pilot)
        assert "peer-3" not in screen(app)
        await pilot.press("escape")
        await tell(app, pilot)
        assert "peer-3" in screen(app)
        await pilot.press("1")
        await tell(app, pilot)
        assert "Self-healing" in screen(app)

    play(healthy_events(degraded()), story)


def test_c_copies_the_page_as_text() -> None:
    """Goal: `c` copies the page as text and says so."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "c")
        await tell(app, pilot)
        assert "peer-2\t✗ dead\track-2" in app.clipboard
        assert "copied 4 lines of Peers" in screen(app)

    play(healthy_events(degraded()), story)


def test_the_panel_of_dev_is_shown_with_the_peers_until_it_is_emptied() -> None:
    """Goal: the panel of `atoll dev` is shown together with the peers, and disappears when it has no lines."""
    lines = [("API", "  ".join(PEERS)), ("paste this", "/home/me/atoll/.venv/bin/atoll status")]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        text = screen(app)
        assert "paste this   /home/me/atoll/.venv/bin/atoll status" in text and PEERS[2] in text
        assert "peer-3" in text
        app.show_panel([])
        await pilot.pause()
        assert "paste this" not in screen(app)

    play(healthy_events(), story, panel=lines)


@pytest.mark.parametrize(
    "size",
    [
        pytest.param((80, 20), marks=pytest.mark.slow),
        (80, 24),
        pytest.param((100, 30), marks=pytest.mark.slow),
        pytest.param((120, 24), marks=pytest.mark.slow),
        pytest.param((120, 40), marks=pytest.mark.slow),
        (60, 15),
    ],
)
def test_all_peers_of_dev_stay_visible_beside_the_reasons_and_the_panel(size: tuple[int, int]) -> None:
    """Goal: at every size all peers stay visible beside the reasons and the panel."""
    lines = [
        ("peer-2", "killed by SIGKILL: atoll dev start peer-2"),
        ("API", "http://127.0.0.1:7401 :7411"),
        ("credentials", "root.json"),
        ("paste this", "one"),
        ("", "two"),
    ]
    reasons = [{"message": "peer peer-2 is dead"}, {"message": "8 copies missed an owner"}]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        app.say("peer-2 is dead, was alive")
        await tell(app, pilot)
        text = screen(app)
        for words in ("1 peer-1 <", "2 peer-2", "✗ dead", "3 peer-3", "dev start peer-2", "8 copies"):
            assert words in text, (words, text)

    play(healthy_events(degraded() | {"reasons": reasons}), story, size=size, panel=lines)


def test_a_long_table_scrolls_and_keeps_its_selected_peer_across_updates() -> None:
    """Goal: a long table scrolls, and updates keep the same peer selected."""
    nodes = [node(number, share=1 / 300) for number in range(1, 301)]

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2")
        await tell(app, pilot)
        assert "peer-300" not in screen(app)
        await pilot.press("end")
        await tell(app, pilot)
        assert "peer-300" in screen(app)
        await tell(app, pilot, Event("cluster", cluster(nodes=nodes[100:])))
        current = app.query_one("#peers", Rows).current
        assert current.peer.name == "peer-300" and "peer-300" in screen(app)

    play(healthy_events(cluster(nodes=nodes)), story)


def test_q_can_be_typed_into_a_filter_and_ctrl_c_quits_there() -> None:
    """Goal: `q` can be typed into a filter without quitting. Ctrl+C quits there, too."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "slash", *"quiet")
        assert app.page.filter == "quiet" and not app._exit
        await pilot.press("ctrl+c")
        await pilot.pause()

    assert play(healthy_events(), story)._exit


def test_after_a_switch_the_header_shows_the_address_until_the_peer_name_is_known() -> None:
    """Goal: after a switch to another peer the header shows only its address, until its name is known."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await tell(app, pilot, Event("connected", {"url": PEERS[1], "before": PEERS[0], "why": "it broke"}))
        assert f"view of {PEERS[1]}" in screen(app) and "view of peer-1" not in screen(app)
        await tell(app, pilot, Event("hello", {"peer": {"id": "2", "name": "peer-2"}}))
        assert f"view of peer-2 ({PEERS[1]})" in screen(app)

    play(healthy_events(), story, size=(120, 40))


def test_each_page_has_its_title_in_the_header() -> None:
    """Goal: each page's title agrees with the one in the header."""
    for page in PAGES.values():
        assert page.title == page.load().TITLE


def test_every_page_offers_its_help_and_all_of_it_fits_80_by_24() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        for number in PAGES:
            await pilot.press(str(number))
            await tell(app, pilot)
            await until(pilot, lambda: "? help" in screen(app))
            await pilot.press("question_mark")
            await until(pilot, lambda: "Any key closes this." in screen(app))
            await pilot.press("x")

    play(healthy_events(), story)
