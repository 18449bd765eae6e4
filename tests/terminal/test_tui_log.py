"""Page 6 lists all events in order, and does not scroll away while one reads."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from textual.pilot import Pilot

from atoll.client import Event
from tests.support.terminal.canned import TERMINALS, Clock, healthy_events, play, screen, tell
from tui.app import TopApp
from tui.journal import KEPT, entry_of
from tui.logs.log import LogRows
from tui.logs.logrows import detail_words, log_rows, matching, moment_words
from tui.widgets.newest import folded

NOON = datetime(2026, 11, 21, 12, 0, tzinfo=UTC)


def entry(number: int, **changes: Any) -> dict[str, Any]:
    """An event of the journal, `number` seconds after 11:00."""
    told = {
        "id": f"a-1-{number}",
        "time": (NOON - timedelta(hours=1) + timedelta(seconds=number)).isoformat(),
        "node": {"id": f"{number % 3 + 1:016x}", "name": f"peer-{number % 3 + 1}"},
        "level": ("info", "warning", "error")[number % 3],
        "kind": ("membership", "repair")[number % 2],
        "code": "scrub_done",
        "message": f"sentence number {number}",
    }
    return told | changes


def story_of(count: int) -> list[Event]:
    return [*healthy_events(), *(Event("log", entry(number)) for number in range(count))]


@pytest.mark.parametrize(
    ("words", "levels", "numbers"),
    [
        ("", (), [0, 1, 2, 3, 4, 5]),
        ("level:error", (), [2, 5]),
        ("level:error,warning kind:repair", (), [1, 5]),
        ("peer:peer-1", (), [0, 3]),
        ("PEER:Peer-1 3", (), [3]),
        ("number 4", (), [4]),
        ("code:scrub", ("error",), [2, 5]),
        ("color:red", (), []),
        ("level:", (), [0, 1, 2, 3, 4, 5]),
    ],
)
def test_an_event_must_match_every_field_and_word_of_a_filter(
    words: str, levels: tuple[str, ...], numbers: list[int]
) -> None:
    """Goal: a filter can name fields and contain other words. All of them must match."""
    events = folded([entry_of(entry(number)) for number in range(6)], KEPT)
    assert [each.entry.id for each in matching(events, words, levels)] == [
        f"a-1-{number}" for number in numbers
    ]


@given(st.text(max_size=20))
def test_no_filter_text_raises_an_error(words: str) -> None:
    """Goal: no text as a filter raises an error."""
    assert len(matching(folded([entry_of(entry(1)), entry_of({})], KEPT), words, ())) <= 2


def test_times_are_local_and_have_a_date_unless_they_are_of_today(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: times are in the local time zone, with the date if it is not today."""
    import time

    monkeypatch.setenv("TZ", "Pacific/Auckland")
    time.tzset()
    try:
        today = entry_of(entry(0, time="2026-11-21T11:30:00Z"))
        before = entry_of(entry(1, time="2026-11-21T10:30:00Z"))
        rows = log_rows(folded([before, today], KEPT), NOON, unicode=True)
        assert [moment_words(row.entry.at, dated=row.dated) for row in rows] == [
            "Nov 21 23:30:00",
            "00:30:00",
        ]
        assert detail_words(rows[0])[0][0].startswith("2026-11-21 23:30:00.000000 NZDT  repair")
    finally:
        monkeypatch.undo()
        time.tzset()


@pytest.mark.parametrize(("size", "unicode"), TERMINALS)
def test_every_usual_size_shows_the_newest_events_and_details_of_the_last(
    size: tuple[int, int], unicode: bool
) -> None:
    """Goal: at every usual size the page shows the newest lines, and the last one with its details."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("6")
        await tell(app, pilot)
        text = screen(app)
        assert "following" in text and "100 of 100 lines" in text and "sentence number 99" in text
        assert ("repair  info (scrub_done)" in text and "seen by peer-1" in text) or size[0] < 80
        assert "sentence number 0 " not in text
        assert unicode or text.isascii()

    play(story_of(100), story, size=size, unicode=unicode)


def test_an_event_is_one_row_that_counts_its_witnesses_and_is_found_by_any_of_them() -> None:
    """Goal: at 80 columns, an event of three peers is one row with 55 characters of its message. A later witness adds no
    row, and details, filter and clipboard know all three."""
    message = "peer-4 (192.168.1.14:7402) is alive again: it restarted"
    first, second, third = (
        Event("log", entry(number, level="info", message=message)) for number in (2, 4, 6)
    )

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("6")
        await tell(app, pilot, first, second, Event("log", entry(5)))
        assert f"2 peers   {message}" in screen(app) and screen(app).count("peer-4") == 1
        await pilot.press("up")
        await tell(app, pilot, third)
        assert "nothing new below" in screen(app) and "seen by peer-1, peer-2 and peer-3" in screen(app)
        await pilot.press("slash", *"peer:peer-1", "enter")
        await tell(app, pilot)
        assert f"3 peers   {message}" in screen(app) and "1 of 2 lines" in screen(app)
        await pilot.press("c")
        assert app.clipboard == f"2026-11-21T11:00:02Z info peer-1,peer-2,peer-3 membership: {message}"

    play(healthy_events(), story)


@pytest.mark.parametrize(
    ("kind", "message", "shown"),
    [
        ("ring", "the ring is settled (epoch 0.7, 5 members)", "the ring is settled (5 members)"),
        ("ring", "the ring is being changed (epoch 0.6): a joins", "the ring is being changed: a joins"),
        ("admin", "model (epoch 0.6) was deleted", "model (epoch 0.6) was deleted"),
    ],
)
def test_a_row_about_the_ring_names_no_epoch(kind: str, message: str, shown: str) -> None:
    assert entry_of(entry(0, kind=kind, message=message)).plain_message == shown


def test_the_page_follows_new_events_until_the_user_scrolls_up() -> None:
    """Goal: the page follows new events until one scrolls up. Then it stays and counts new ones, until `f` or End."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("6")
        await tell(app, pilot, Event("log", entry(100)))
        assert "sentence number 100" in screen(app)
        await pilot.press("up", "up")
        before = app.query_one(LogRows).current
        await tell(app, pilot, *(Event("log", entry(number)) for number in range(101, 141)))
        assert "40 new below" in screen(app) and "sentence number 140" not in screen(app)
        assert app.query_one(LogRows).current == before and "sentence number 98" in screen(app)
        await pilot.press("f")
        await tell(app, pilot)
        assert "following" in screen(app) and "sentence number 140" in screen(app)
        await pilot.press("pageup")
        await tell(app, pilot, Event("log", entry(141)))
        assert "1 new below" in screen(app)
        await pilot.press("end")
        await tell(app, pilot, Event("log", entry(142)))
        assert "following" in screen(app) and "sentence number 142" in screen(app)

    play(story_of(100), story)


@pytest.mark.slow
def test_scrolling_up_with_the_mouse_stops_following_until_end_is_pressed() -> None:
    """Goal: scrolling up with the mouse also stops the page from following, and End resumes it."""
    from textual import events

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("6")
        await tell(app, pilot)
        rows = app.query_one(LogRows)
        for _ in range(5):
            x, y = rows.region.x + 5, rows.region.y + 5
            app.screen._forward_event(
                events.MouseScrollUp(rows, x, y, 0, 0, 0, False, False, False, screen_x=x, screen_y=y)
            )
            await pilot.pause()
        await tell(app, pilot, Event("log", entry(100)))
        assert "1 new below" in screen(app)
        await pilot.press("end")
        await tell(app, pilot, Event("log", entry(101)))
        assert "following" in screen(app) and "sentence number 101" in screen(app)

    play(story_of(100), story)


def test_level_and_filter_limit_the_events_that_are_shown_and_copied() -> None:
    """Goal: `l` changes the lowest level shown, `/` filters, Escape removes the filter, and `c` copies the visible
    events."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("6", "l")
        await tell(app, pilot)
        assert "warnings and errors" in screen(app) and "20 of 30 lines" in screen(app)
        await pilot.press("l", "slash", *"kind:repair", "enter")
        await tell(app, pilot)
        assert (
            "errors only" in screen(app)
            and "5 of 30 lines" in screen(app)
            and "filter: kind:repair" in screen(app)
        )
        await pilot.press("c")
        copied = app.clipboard.splitlines()
        assert len(copied) == 5 and copied[0].endswith("error peer-3 repair: sentence number 5")
        await pilot.press("l", "escape")
        await tell(app, pilot)
        assert "31 of 31 lines" in screen(app) and "all levels" in screen(app)

    play(story_of(30), story)


def test_only_the_newest_events_are_kept_and_the_page_says_so() -> None:
    """Goal: the page keeps the newest KEPT events, says that older ones are gone, and all of these can be reached."""
    clock = Clock()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("6")
        await tell(app, pilot)
        assert f"{KEPT:,} of {KEPT:,} lines, older ones are forgotten" in screen(app)
        await pilot.press("home")
        await tell(app, pilot)
        assert "sentence number 50" in screen(app) and "nothing new below" in screen(app)
        clock.now += 86400
        await tell(app, pilot)
        assert "Nov 21" in screen(app)

    play(story_of(KEPT + 50), story, clock=clock, size=(120, 30))


def test_a_long_entry_is_shown_to_its_end() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("6")
        await tell(app, pilot, Event("log", entry(50, message="a long mail " * 45 + "THE-END")))
        await pilot.pause()
        assert "THE-END" in screen(app) and "following" in screen(app)

    play(story_of(40), story, size=(80, 24))
