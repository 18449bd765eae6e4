"""The lines that a peer keeps for `atoll trace`."""

import base64
import hashlib
import json
from typing import Any

import pytest

from peer.base.linewriter import MAX_LINE_BYTES
from peer.gateway.http import accesslog, trace
from peer.gateway.http.accounting import MIN_ERROR_STATUS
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


@pytest.fixture
def recorder(monkeypatch: pytest.MonkeyPatch) -> Recorder:
    log = accesslog.ACCESS_LOG
    monkeypatch.setattr(log, "recorder", Recorder(log._set_min_status))
    monkeypatch.setattr(log, "min_status", MIN_ERROR_STATUS)
    return log.recorder


def test_a_refused_bulk_deletion_costs_only_the_lines_that_are_kept(
    recorder: Recorder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: one anonymous request cannot make a peer encode a thousand lines, or a name of megabytes."""
    encode, key_sizes = accesslog._line, []
    monkeypatch.setattr(
        accesslog, "_line", lambda fields: key_sizes.append(len(fields["key"])) or encode(fields)
    )
    keys = ["x" * 100_000, *map(str, range(999))]
    body = f"<Delete>{''.join(f'<Object><Key>{key}</Key></Object>' for key in keys)}</Delete>".encode()
    headers = {
        "host": "localhost",
        "content-length": str(len(body)),
        "content-md5": base64.b64encode(hashlib.md5(body).digest()).decode(),
    }
    start = read(recorder, refusals=True)
    with SimS3() as s3:
        s3.ask("PUT", "/photos")
        s3.send(request_of("POST", "/photos?delete", headers, body))
    reply = read(recorder, start, refusals=True)
    assert len(key_sizes) == len(reply.lines) and len(reply.lines) + reply.dropped == len(keys)
    assert max(key_sizes) == MAX_LINE_BYTES and json.loads(reply.lines[0])["truncated"]


def test_a_link_with_a_doubled_slash_at_the_s3_port_shows_no_token(recorder: Recorder) -> None:
    with SimS3() as s3:
        for path in ("//s/token", "///v1/links/token", "//photos/a"):
            s3.send(request_of("GET", path, {"host": "localhost"}, b""))
    assert [json.loads(line)["key"] for line in read(recorder, refusals=True).lines] == ["", "", "photos/a"]


def test_a_link_behind_a_prefix_at_the_s3_port_shows_no_token(recorder: Recorder) -> None:
    with SimS3() as s3:
        for path in (f"/files/s/{'t' * 32}/a", f"/files/x/v1/links/{'t' * 32}", "/files/s/a"):
            s3.send(request_of("GET", path, {"host": "localhost"}, b""))
    keys = [json.loads(line)["key"] for line in read(recorder, refusals=True).lines]
    assert keys == ["s/...", "x/v1/links/...", "s/a"]
