"""Unexpected errors of the software: one traceback for each place in the code, then counts. The verdict reports them for
some minutes."""

import asyncio
import logging

import pytest

from atoll.errors import ProtocolError, Unavailable
from peer.base import failures
from peer.base.failures import AGAIN_S, PLACES_MOST, REPORTED_MOST, REPORTED_S, Failures
from peer.health.status import reasons
from peer.replication.value import payload_of


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The current time, which the test sets."""
    now = [1000.0]
    monkeypatch.setattr(failures.time, "monotonic", lambda: now[0])
    return now


def fault(value: object = 7) -> Exception:
    """Return a TypeError that was raised in this project's code."""
    try:
        payload_of(value)  # type: ignore[arg-type]
    except TypeError as error:
        return error
    raise AssertionError("it was to fail")


def test_a_repeated_error_logs_one_traceback_and_then_counts(
    clock: list[float], caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: repeated errors at one place log one traceback, and then one line each AGAIN_S with their number."""
    here = Failures()
    for second in range(1000):
        clock[0] = 1000.0 + second / 5
        here.caught(f"request {second} failed", fault())
    tracebacks = [record for record in caplog.records if record.exc_info]
    assert len(tracebacks) == 1 and "request 0 failed (TypeError at peer/replication/value.py:" in caplog.text
    assert len(caplog.records) == 1 + int(200 // AGAIN_S)
    assert "times so far" in caplog.records[-1].getMessage()
    (told,) = here.latest()
    assert told["count"] == here.faults == 1000


def test_refused_messages_are_counted_for_each_peer(
    clock: list[float], caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: a peer that keeps sending malformed messages is logged once a minute by name. It does not count as an error of
    this software."""
    here = Failures()
    for second in range(121):
        clock[0] = 1000.0 + second
        for sender in ("peer-1", "peer-2"):
            here.refused(sender, ProtocolError("READ: the field 'gate' is missing"))
    assert len(caplog.records) == 6 and "peer-2 is refused (61 so far): READ: the field 'gate'" in caplog.text
    assert here.faults == 0 and here.latest() == []


def test_an_error_is_reported_for_a_fixed_time_after_its_last_occurrence(clock: list[float]) -> None:
    """Goal: a place is reported until REPORTED_S after its last error, with the number of all its errors."""
    here = Failures()
    here.caught("one", fault())
    clock[0] += REPORTED_S - 1
    here.caught("another", fault())
    clock[0] += REPORTED_S - 1
    assert here.latest()[0]["count"] == 2
    clock[0] += 2
    assert here.latest() == []


def test_only_the_latest_error_locations_are_kept(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: only the latest PLACES_MOST places are kept."""
    here = Failures()
    for number in range(3 * PLACES_MOST):
        here.caught("it", type(f"Error{number}", (Exception,), {})())
    assert len(here._places) == PLACES_MOST and here.faults == 3 * PLACES_MOST
    assert [place["error"] for place in here.latest()] == [
        f"Error{number}" for number in range(3 * PLACES_MOST - 1, 3 * PLACES_MOST - 1 - REPORTED_MOST, -1)
    ]


def test_expected_and_os_errors_are_not_reported_as_software_faults(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: expected errors and those of the operating system are logged once, and not reported as errors of the
    software."""
    here = Failures()
    for error in (Unavailable("later"), OSError("no route"), Unavailable("later")):
        here.caught("a task", error)
    assert here.latest() == [] and here.faults == 0 and len(caplog.records) == 2


def test_uncaught_errors_of_callbacks_and_tasks_are_recorded(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: uncaught errors of callbacks and of tasks that were never awaited are recorded, too."""
    here = Failures()

    async def fails() -> None:
        raise KeyError("another place than the callback's, so that both are logged")

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(here.on_loop)
        loop.call_soon(payload_of, 7)
        task = loop.create_task(fails(), name="left alone")
        await asyncio.wait([task])
        del task

    asyncio.run(main())
    assert here.faults == 2
    of_callback, of_task = (record.getMessage() for record in caplog.records)
    assert "Exception in callback" in of_callback and "(TypeError at " in of_callback
    assert "never retrieved (left alone) (KeyError at " in of_task
    assert all(record.levelno == logging.ERROR for record in caplog.records)


def test_the_verdict_says_where_software_fails(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: a warning of the verdict has the peer, the place, the error and its count. Peers that report no errors cause
    none."""
    here = Failures()
    told = [("peer-1", {"failing": here.latest()}, ()), ("peer-2", {}, ())]
    assert reasons.warnings_of(told) == []
    for _ in range(3):
        here.caught("it", fault())
    (found,) = reasons.warnings_of([("peer-1", {"failing": here.latest()}, ()), ("peer-2", {}, ())])
    assert (found.code, found.node) == ("software_failing", "peer-1")
    assert "TypeError at peer/replication/value.py:" in found.message and "3 times since 20" in found.message
