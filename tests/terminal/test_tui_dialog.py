"""Dialogs: the field or else Cancel has the focus, Escape cancels, and a required word must be typed exactly."""

from typing import Any

import pytest
from textual.pilot import Pilot

from tests.support.effort import only
from tests.support.terminal.canned import TERMINALS, healthy_events, play, screen
from tui.app import TopApp
from tui.widgets.dialog import Ask, Confirm, Dialog

LINES = ["It gives its 4,096 partitions to the others.", "That moves 12 GiB."]


def answers(dialog: Dialog[Any], *keys: str, size: tuple[int, int] = (80, 24), unicode: bool = True) -> Any:
    """Open the dialog and press these keys. Return its result, "open" if it has none, and the screen's text before the
    keys."""
    given: list[Any] = []
    seen: list[str] = []

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        app.push_screen(dialog, given.append)
        await pilot.pause()
        seen.append(screen(app))
        await pilot.press(*keys)
        await pilot.pause()

    play(healthy_events(), story, size=size, unicode=unicode)
    return given[0] if given else "open", seen[0]


@pytest.mark.parametrize(
    ("keys", "answer"),
    only(
        [(["enter"], False), (["tab", "enter"], True)],
        [
            (["escape"], False),
            (["right", "enter"], True),
            (["right", "left", "enter"], False),
            (["y"], "open"),
            (["q"], "open"),
        ],
    ),
)
def test_enter_and_escape_cancel_unless_the_other_button_is_focused(keys: list[str], answer: object) -> None:
    """Goal: Enter and Escape cancel. To confirm, one has to move to the other button."""
    assert answers(Confirm("Drain peer-2?", LINES, yes="Drain it"), *keys)[0] == answer


@pytest.mark.parametrize(
    ("keys", "answer"),
    only(
        [([*"peer-2", "enter"], True), ([*"peer-3", "enter"], "open")],
        [
            (["enter"], "open"),
            (["escape"], False),
            ([*"peer-2", "tab", "tab", "enter"], True),
            ([*"peer-3", "tab", "tab", "enter"], "open"),
            ([*"peer-2", "tab", "enter"], False),
        ],
    ),
)
def test_a_required_word_must_be_typed_before_confirming(keys: list[str], answer: object) -> None:
    """Goal: a dialog with a required word takes the letters at once, and can be confirmed only with that word."""
    given, seen = answers(Confirm("Remove peer-2?", LINES, "peer-2", yes="Remove it"), *keys)
    assert "Type peer-2 to confirm:" in seen
    assert given == answer


def positive(words: str) -> str:
    return "" if words.isdigit() else "a number, please"


@pytest.mark.parametrize(
    ("keys", "answer"),
    only(
        [(["x", "enter", "backspace", "enter"], "5"), (["escape"], None)],
        [
            (["enter"], "5"),
            (["0", "enter"], "50"),
            (["x", "enter"], "open"),
            (["tab", "enter"], None),
            (["tab", "tab", "enter"], "5"),
            ([*"0q", "backspace", "enter"], "50"),
        ],
    ),
)
def test_typed_text_is_returned_only_if_it_passes_the_check(keys: list[str], answer: object) -> None:
    """Goal: the typed text is returned if it passes the check. Letters are not taken as the app's keys."""
    given, seen = answers(Ask("Throttle hints", ["Items a second at most."], "5", check=positive), *keys)
    assert "Throttle hints" in seen
    assert given == answer


@pytest.mark.parametrize(("size", "unicode"), TERMINALS)
def test_the_buttons_stay_visible_with_a_long_text(size: tuple[int, int], unicode: bool) -> None:
    """Goal: the buttons stay visible with long texts and in small terminals."""
    dialog = Confirm("Remove peer-2?", [f"line {number}" for number in range(50)], "peer-2", yes="Remove it")
    given, seen = answers(dialog, "pagedown", size=size, unicode=unicode)
    for words in ("Remove peer-2?", "line 0", "Type peer-2", "Cancel", "Remove it"):
        assert words in seen, (words, seen)
    assert seen.isascii() or unicode
    assert given == "open"


@pytest.mark.parametrize("word", [None, "peer-2"])
def test_arrow_and_page_keys_scroll_a_long_text(word: str | None) -> None:
    """Goal: arrow and page keys scroll a long text, also while the field has the focus."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        app.push_screen(Confirm("?", [f"line {number}" for number in range(50)], word))
        await pilot.pause()
        assert "line 49" not in screen(app)
        await pilot.press(*["pagedown"] * 6)
        await pilot.pause()
        assert "line 49" in screen(app) and "Cancel" in screen(app)
        await pilot.press("up")
        await pilot.pause()
        assert "line 49" not in screen(app)

    play(healthy_events(), story)
