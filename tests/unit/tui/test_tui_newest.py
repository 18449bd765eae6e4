"""The newest events at the foot of the screen: one line for an event, however many peers report it."""

from datetime import UTC, datetime, timedelta

from tests import ROOT
from tui.journal import Entry
from tui.widgets.newest import SAME_S, entry_lines, folded

NOON = datetime(2026, 11, 21, 12, tzinfo=UTC)


def said(node: str, message: str, after_s: float) -> Entry:
    at = NOON + timedelta(seconds=after_s)
    return Entry(at, f"{node}-{after_s}", node, "warning", "membership", "peer_dead", message)


def test_an_event_that_several_peers_report_is_one_line() -> None:
    """Goal: one event that several peers report is one line, with their number and the time of the first report."""
    entries = [
        said("peer-1", "peer-4 is dead", 0),
        said("peer-2", "peer-4 is dead", 1),
        said("peer-2", "peer-5 is dead", 2),
    ]
    entries.append(said("peer-3", "peer-4 is dead", 3))
    lines = folded(entries, 9)
    assert [(line.entry.message, len(line.nodes)) for line in lines] == [
        ("peer-4 is dead", 3),
        ("peer-5 is dead", 1),
    ]
    assert "peer-4 is dead (3 peers say so)" in entry_lines(lines).plain
    assert "peer-2: peer-5 is dead" in entry_lines(lines).plain
    assert folded(entries, 1) == lines[1:] and folded([], 3) == []


def test_the_reporter_is_left_out_only_if_the_message_names_it() -> None:
    """Goal: a longer name or word that contains the reporter's name does not count as naming it."""

    def line(node: str, message: str) -> str:
        return entry_lines(folded([said(node, message, 0)], 1)).plain.partition(" ")[2]

    assert line("peer-1", "peer-10 is dead") == "peer-1: peer-10 is dead"
    assert line("top", "the download stopped") == "top: the download stopped"
    assert line("peer-1", "peer-10 took over from peer-1.") == "peer-10 took over from peer-1."


def test_an_event_repeated_by_one_peer_or_reported_much_later_gets_a_new_line() -> None:
    """Goal: if a peer reports the same event again, or another one reports it much later, that is another line."""
    again = [said("peer-1", "peer-4 is dead", 0), said("peer-1", "peer-4 is dead", 5)]
    assert len(folded(again, 9)) == 2
    later = [said("peer-1", "peer-4 is dead", 0), said("peer-2", "peer-4 is dead", SAME_S + 1)]
    assert len(folded(later, 9)) == 2


def test_events_are_folded_over_the_same_time_as_in_the_web_ui() -> None:
    script = (ROOT / "peer/gateway/console/web/control/log/folding.js").read_text("utf-8")
    assert f"TOGETHER_MS = {SAME_S * 1000:_.0f};" in script
