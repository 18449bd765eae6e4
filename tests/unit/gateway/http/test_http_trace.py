"""The lines that a peer keeps for `atoll trace`."""

from __future__ import annotations

import json
from typing import Any

import pytest

from peer.gateway.http import accesslog, trace
from peer.gateway.http.trace import Recorder
from peer.replication.messages import Trace, TraceOk
from tests.support.s3.inside import SimS3, request_of


def read(
    recorder: Recorder, after: TraceOk | None = None, *, refusals: bool = False, limit: int = 500
) -> TraceOk:
    replies: list[Any] = []
    series, number = (after.series, after.newest) if after else ("", 0)
    recorder.on_trace(Trace(0, refusals, series, number, limit, "", "", ""), replies.append)
    return replies[0]


def test_a_noisy_client_hides_no_other_and_its_dropped_lines_are_counted() -> None:
    recorder = Recorder(int)
    start = read(recorder, refusals=True)
    recorder.add({"address": "quiet"}, b"quiet", refused=True)
    for _ in range(5000):
        recorder.add({"address": "noisy"}, b"noisy", refused=True)
    assert read(recorder, refusals=True).lines == [b"quiet"] + [b"noisy"] * trace.MAX_PAST_OF_SOURCE
    live = read(recorder, start, refusals=True)
    assert (live.lines[0], len(live.lines), live.dropped) == (b"quiet", 33, 5001 - 33)


def test_many_clients_fill_only_a_bounded_memory() -> None:
    recorder = Recorder(int)
    refusals, requests = read(recorder, refusals=True), read(recorder)
    for number in range(3000):
        recorder.add({"address": number}, b"%d" % number, refused=True)
    assert len(read(recorder, refusals, refusals=True).lines) == trace.MAX_SOURCES
    assert len(recorder._requests) == trace.MAX_REQUESTS
    reply = read(recorder, requests, limit=2)
    assert (reply.lines, reply.dropped) == ([b"2998", b"2999"], 2998)


def test_requests_cost_a_line_only_during_a_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    log, encode, made, now_s = accesslog.ACCESS_LOG, accesslog._line, [], [0.0]
    monkeypatch.setattr(log, "recorder", Recorder(log._set_min_status, lambda: now_s[0]))
    monkeypatch.setattr(log, "min_status", log.min_status)
    monkeypatch.setattr(accesslog, "_line", lambda fields: made.append(fields["status"]) or encode(fields))
    with SimS3() as s3:
        s3.ask("PUT", "/photos")
        s3.ask("GET", "/photos/missing")
        s3.send(request_of("GET", "/photos/a", {"host": "localhost"}, b""))
        assert made == [403]
        start = read(log.recorder)
        s3.ask("PUT", "/photos/a", body=b"1")
        assert [json.loads(line)["key"] for line in read(log.recorder, start).lines] == ["a"]
        now_s[0] += trace.LEASE_S + 1
        for _ in range(3):
            s3.ask("GET", "/photos/a")
        assert made == [403, 200, 200]  # the first request after the lease notices its end
        late = read(log.recorder, start)
        assert late.series != start.series and not late.lines
