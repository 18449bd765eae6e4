"""Since when a peer has its state, from a journal that reaches back over restarts."""

from datetime import UTC, datetime

from tui.journal import Entry
from tui.members.changes import histories


def test_what_a_peer_saw_before_its_last_start_does_not_count() -> None:
    at = datetime(2027, 1, 9, tzinfo=UTC)
    left = Entry(at, "1", "peer-1", "info", "membership", "peer_left", "peer-2 has stopped", "peer-2")
    restart = Entry(at, "2", "peer-1", "info", "process", "started", "peer-1 has started")
    other = Entry(at, "3", "peer-2", "info", "process", "started", "peer-2 has started")
    assert [entry.code for entry in histories([left], "peer-1")["peer-2"]] == ["peer_left"]
    assert histories([left, restart, other], "peer-1")["peer-2"] == [other]
