"""The format of logs: JSON for programs, text for people, and the request that a line is about."""

import io
import json
import logging
import queue
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any

import pytest

from peer.base import logs
from peer.base.requestid import CURRENT, id_in_message, is_sane

LOG = logging.getLogger("atoll.test")


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@contextmanager
def logging_to(stream: io.StringIO, form: str, who: logs.LoggingPeer | None = None) -> Iterator[None]:
    """Send the root logger's lines to `stream` during the block, with the set-up of a peer."""
    root = logging.getLogger()
    before, level = root.handlers[:], root.level
    root.handlers[:] = []
    try:
        logs.set_up("debug", form, stream, who or logs.LoggingPeer())
        yield
    finally:
        root.handlers[:] = before
        root.setLevel(level)


@contextmanager
def request(request_id: str) -> Iterator[None]:
    """Run the `with` block as a part of the request with this id."""
    token = CURRENT.set(request_id)
    try:
        yield
    finally:
        CURRENT.reset(token)


def test_a_json_line_has_level_logger_peer_request_and_traceback() -> None:
    """Goal: each line is one JSON object with level, logger, peer, request and traceback, whatever the message contains."""
    stream, who = io.StringIO(), logs.LoggingPeer()
    with logging_to(stream, "auto", who):
        LOG.info("first %s", "word")
        who.name, who.id = "peer-1", "a" * 16
        with request("req-7"):
            LOG.warning('odd: "\n\u2028 \ud800 %d', 3)
        try:
            raise ValueError("no\nway")
        except ValueError:
            LOG.exception("it failed")
    text = stream.getvalue()
    assert text.isascii() and text.count("\n") == 3
    first, odd, failed = (json.loads(line) for line in text.splitlines())
    assert set(first) == {"time", "level", "logger", "message"}
    assert (first["level"], first["logger"], first["message"]) == ("info", "atoll.test", "first word")
    assert datetime.fromisoformat(first["time"]).utcoffset() is not None
    assert odd["message"] == 'odd: "\n\u2028 \ud800 3' and odd["request_id"] == "req-7"
    assert (odd["peer"], odd["peer_id"], odd["level"]) == ("peer-1", "a" * 16, "warning")
    assert "request_id" not in failed and "ValueError: no\nway" in failed["exception"]


def test_lines_are_text_on_a_terminal_or_when_configured() -> None:
    """Goal: lines are text on a terminal or if the format is "text", with the request's id at the end."""
    for stream, form in ((Terminal(), "auto"), (io.StringIO(), "text")):
        with logging_to(stream, form), request("r-1"):
            LOG.error("the disk %s", "hangs")
        assert stream.getvalue().endswith(" ERROR atoll.test the disk hangs [request r-1]\n")
    stream = Terminal()
    with logging_to(stream, "json"):
        LOG.error("x")
    assert json.loads(stream.getvalue())["message"] == "x"


@pytest.mark.parametrize("text", ["a", "9f-2", "Root=1-67891233-abcdef012345678912345678", "~" * 64, '"}{'])
def test_request_ids_of_up_to_64_printable_characters_are_accepted(text: str) -> None:
    """Goal: a client's request id of up to 64 printable ASCII characters is accepted."""
    assert is_sane(text) and id_in_message(text) == text


@pytest.mark.parametrize("text", ["", "a b", "a\n", "\x7f", "é", "~" * 65, "a\tb", "x\r\ny: z"])
def test_empty_overlong_or_unprintable_request_ids_are_refused(text: str) -> None:
    """Goal: an id with spaces, control or other characters, or one that is too long, is refused."""
    assert not is_sane(text)


@pytest.mark.parametrize("value", [None, 7, b"bytes", ["a"], "~" * 65, "a\nb"])
def test_an_invalid_request_id_from_a_peer_is_treated_as_none(value: object) -> None:
    """Goal: an invalid request id in a peer's message is treated as none."""
    assert id_in_message(value) == ""


def test_logging_does_not_block_while_the_log_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: logging never blocks, although the log may be on a disk that hangs. A bounded number of lines waits, and is
    written in order."""
    monkeypatch.setattr(logs, "LINES_KEPT", 5)
    monkeypatch.setattr(logs, "LAST_LINES_S", 0.01)
    answers = threading.Event()

    class Hanging(io.StringIO):
        def write(self, text: str) -> int:
            assert answers.wait(60)
            return super().write(text)

    stream = Hanging()
    handler = logs.ThreadHandler(stream)
    try:
        for number in range(20):
            handler.emit(logging.makeLogRecord({"msg": f"line {number}"}))
        handler.flush()
        assert stream.getvalue() == ""
        answers.set()
        monkeypatch.setattr(logs, "LAST_LINES_S", 60.0)
        handler.flush()
        lines = stream.getvalue().splitlines()
        assert lines[:5] == [f"line {number}" for number in range(5)] and len(lines) <= 6
    finally:
        answers.set()


def test_flush_has_one_deadline_for_queueing_and_writing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: `flush` returns after LAST_LINES_S at most, also if that time passes partly before the queue has room."""
    now_s, waits = [0.0], list[float]()

    class Full(queue.Queue[str | threading.Event]):
        """A queue that has room again after 1.5 s."""

        def put(self, item: Any, block: bool = True, timeout: float | None = None) -> None:
            now_s[0] += 1.5
            item.wait = waits.append

    monkeypatch.setattr(logs, "monotonic", lambda: now_s[0])
    handler = logs.ThreadHandler(io.StringIO())
    handler._lines = Full()
    handler.flush()
    assert waits == [logs.LAST_LINES_S - 1.5]
