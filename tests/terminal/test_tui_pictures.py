"""Goal: whole screens, made from recordings of a live cluster, look like the stored pictures, which a person has
approved."""

import time
from collections.abc import Iterator

import pytest
from textual.pilot import Pilot
from textual.widgets import Input

from tests.support.effort import only
from tests.support.terminal.canned import play, screen, tell, until
from tests.support.terminal.obeying import Obeying
from tests.support.terminal.snapshots import check_picture, told, words
from tui.app import TopApp


@pytest.fixture(autouse=True)
def utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Set the time zone to UTC, because the journal shows local times, and allow colours."""
    monkeypatch.setenv("TZ", "UTC")
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.delenv("NO_COLOR", raising=False)
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("name", "size", "theme"),
    [
        ("overview-wide", (120, 36), "textual-dark"),
        ("overview-narrow", (80, 24), "textual-light"),
    ],
)
def test_the_overview_after_a_peer_was_killed_matches_its_picture(
    name: str, size: tuple[int, int], theme: str
) -> None:
    """Goal: shortly after a peer was killed, the overview shows health, reasons, remedy, ring, rates, peers and events as
    in the picture. One picture is dark, the other light."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        app.theme = theme
        await tell(app, pilot)
        check_picture(app, name)

    play(told("killed", 10), story, size=size)


def test_the_removal_dialog_during_a_drain_matches_its_picture() -> None:
    """Goal: the table of peers during a drain, and the dialog of another removal above it, look as in the picture."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "down", "X")
        await until(pilot, lambda: "8,192 copies" in screen(app))
        app.screen.query_one(Input).cursor_blink = False
        await tell(app, pilot)
        check_picture(app, "peers-remove")

    play(told("drain", 9), story, size=(100, 28), client=Obeying())


@pytest.mark.parametrize(
    "size", [(80, 24), *(pytest.param(size, marks=pytest.mark.slow) for size in ((45, 14), (200, 60)))]
)
@pytest.mark.parametrize("name", only(["killed"], ["healthy", "drain"]))
def test_a_played_recording_always_shows_the_verdict_and_every_state_of_its_peers(
    name: str, size: tuple[int, int]
) -> None:
    """Goal: while a recording is played, the overview and the table always show the cluster's health, and they show every
    state that a peer had."""
    events = told(name)
    states: set[str] = set()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        for number, event in enumerate(events):
            app.apply_event(event)
            if event.kind in ("cluster", "membership", "epoch") or number == len(events) - 1:
                await pilot.press("12"[number % 2])
                await tell(app, pilot)
                text = screen(app)
                assert app.state.cluster is None or app.state.cluster.look.word in text
                states.update(
                    state
                    for state in ("alive", "suspect", "dead", "draining", "drained")
                    if f" {state}" in text
                )
        assert "HEALTHY" in screen(app)

    play([], story, size=size)
    expected = {
        "healthy": {"alive"},
        "killed": {"alive", "suspect", "dead"},
        "drain": {"alive", "draining", "drained"},
    }
    assert expected[name] <= states


def test_the_text_of_a_picture_is_extracted_without_its_colours() -> None:
    """Goal: `words` returns each text of a picture and ignores colours, so that the comparison notices a changed word
    only."""
    svg = '<text class="r1" x="0" y="20">peer-2&#160;dead</text><text y="40"> </text>'
    assert list(words(svg)) == [("20", "peer-2 dead")]
    assert list(words(svg.replace("r1", "r2"))) == list(words(svg))
