"""Compares the screen with the SVG pictures in tests/data. `ATOLL_RENEW=1 pytest tests/terminal/test_tui_pictures.py`
renews the pictures; look at them in a browser before you commit them.

Texts and their rows are always compared. Colours and shapes depend on the version of Textual, which each picture names.
They are compared only if that version is installed.
"""

import os
import re
from collections.abc import Iterator
from html import unescape
from importlib.metadata import version

from atoll.client import Event
from tests import FIXTURES
from tools.dev.picture import standalone
from tui.app import TopApp
from tui.source import recorded

DATA = FIXTURES
RENEW = "ATOLL_RENEW"


def told(name: str, until_s: float = 1e9) -> list[Event]:
    """The events of the recording tests/data/events-NAME.jsonl in its first `until_s` seconds."""
    return [event for at_s, event in recorded(DATA / f"events-{name}.jsonl") if at_s <= until_s]


def check_picture(app: TopApp, name: str) -> None:
    """Compare the screen with tests/data/NAME.svg. If they differ, write the screen to NAME.new.svg and raise
    AssertionError. If ATOLL_RENEW is set, replace the picture instead."""
    path = DATA / f"{name}.svg"
    made_by = f"<!-- textual {version('textual')} -->"
    now = f"{normal(app.export_screenshot(title=name))}\n{made_by}\n"
    if os.environ.get(RENEW):
        path.write_text(now, "utf-8")
        return
    before = path.read_text("utf-8") if path.exists() else ""
    same = now == before if before.rstrip().endswith(made_by) else list(words(now)) == list(words(before))
    if not same:
        other = path.with_suffix(".new.svg")
        other.write_text(now, "utf-8")
        raise AssertionError(f"the screen is not {path}: look at {other}; {RENEW}=1 renews it")


def normal(svg: str) -> str:
    """The picture without the ids that differ in each run, and without fonts that would be loaded from the network."""
    return re.sub(r"terminal-\d+", "terminal", standalone(svg))


def words(svg: str) -> Iterator[tuple[str, str]]:
    """The texts of a picture, each as (y coordinate of its row, text)."""
    for attributes, text in re.findall(r"<text([^>]*)>([^<]*)</text>", svg):
        row = re.search(r'y="([\d.]+)"', attributes)
        if shown := unescape(text).replace("\xa0", " ").rstrip():
            yield (row[1] if row else "", shown)
