"""`atoll events`, and the recorded events that the tests of the screens use."""

import json
from pathlib import Path

import pytest

from atoll.client import Event
from tests.support.api.listening import check
from tests.support.cluster.world import ClusterWorld
from tests.support.terminal.recordings import BYTES_MOST, DATA, STORIES
from tools.cli.cluster.events import as_text
from tools.cli.cluster.events import recorded as recorded_line
from tui.source import recorded

MADE_HERE = ("connected", "unreachable")


@pytest.mark.parametrize("name", STORIES)
def test_recorded_events_match_the_api_schema_and_can_be_printed(name: str) -> None:
    """Goal: every recorded event matches today's description, and can be printed as a line.
    `python -m tests.support.terminal.recordings` records them again."""
    path = DATA / f"events-{name}.jsonl"
    assert path.stat().st_size <= BYTES_MOST
    before_s = 0.0
    kinds = set()
    for at_s, event in recorded(path):
        assert at_s >= before_s
        before_s = at_s
        kinds.add(event.kind)
        if event.kind not in MADE_HERE:
            check(event.kind, event.data)
        assert len(as_text(at_s, event).split(maxsplit=2)) == 3, event.kind
    assert {"connected", "hello", "cluster", "ring", "views", "repair", "requests", "log"} <= kinds


def test_an_event_of_unknown_type_or_shape_is_printed_as_its_type_alone() -> None:
    """Goal: an unknown event, or a known one with other fields, is printed as its type alone."""
    assert as_text(1.25, Event("weather", {"rain": True})) == "     1.2  weather"
    assert as_text(1.25, Event("cluster", {"verdict": 3})) == "     1.2  cluster"
    assert as_text(
        0, Event("log", {"time": "t", "node": {"name": "\x1b[2J"}, "level": "info", "message": "m"})
    ).isprintable()
    line = recorded_line(1.23456, Event("log", {"message": "ü\n"}))
    assert line == '{"at":1.235,"event":"log","data":{"message":"ü\\n"}}'


def test_events_are_printed_or_recorded_until_the_given_time_is_over(
    cluster: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: `--record` writes a file that can be replayed, -o jsonl prints the same lines, and `--for` ends the command."""
    file = tmp_path / "told.jsonl"
    ran = cluster.atoll("events", "--record", str(file), "--for", "2.5")
    assert (ran.returncode, ran.stdout) == (0, ""), ran.stderr
    kinds = [event.kind for _, event in recorded(file)]
    assert kinds[:2] == ["connected", "hello"] and kinds.count("requests") >= 2
    ran = cluster.atoll("-o", "jsonl", "events", "--types", "requests", "--for", "1.5")
    told = [json.loads(line) for line in ran.stdout.splitlines()]
    assert [one["event"] for one in told[:3]] == ["connected", "hello", "requests"]
    ran = cluster.atoll("events", "--types", "requests", "--for", "1.5")
    assert "backlog" in ran.stdout.splitlines()[2]
    ran = cluster.atoll("events", "--types", "weather")
    assert ran.returncode != 0 and "weather" in ran.stderr
