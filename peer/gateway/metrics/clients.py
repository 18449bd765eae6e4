"""Requests of clients, by API, operation and status."""

from collections.abc import Sequence

from peer.gateway.http.accesslog import ACCESS_LOG
from peer.gateway.http.accounting import STREAMS, Requests
from peer.gateway.metrics.families import Families, counter, counters, gauge, gauges, histogram
from peer.health.status.timeline.events import Events


def families(ports: Sequence[Requests], events: Events) -> Families:
    """Metrics of client requests, event streams and connections that ended within a request."""
    yield from of_requests(ports)
    dropped = ACCESS_LOG.writer.dropped if ACCESS_LOG.writer else 0
    yield counter("atoll_access_log_dropped_lines", "Lines that the access log could not write.", dropped)
    yield gauge("atoll_http_event_streams", "Clients that follow GET /v1/events now.", events.listening)
    yield counters(
        "atoll_http_cut_connections",
        "Connections that ended within a request: the client went away, or was cut because it moved no byte.",
        ["reason"],
        {"gone": sum(one.clients_gone for one in ports), "stalled": sum(one.idle_bodies for one in ports)},
    )


def of_requests(apis: Sequence[Requests]) -> Families:
    """Metrics of the number, duration and body bytes of client requests, by API. Event streams have no duration."""
    yield counters(
        "atoll_http_requests",
        "Requests that have ended, by operation and status code; 499: the client went away before its answer.",
        ["api", "operation", "code"],
        (
            ((api.api, name, str(code)), count)
            for api in apis
            for name, one in api.operations.items()
            for code, count in sorted(one.codes.items())
        ),
    )
    yield histogram(
        "atoll_http_request_duration_seconds",
        "Seconds from a request's headers until its answer is ready; for a streamed answer, until it is sent.",
        ["api", "operation"],
        (
            ((api.api, name), one.took)
            for api in apis
            for name, one in api.operations.items()
            # Those of all WebDAV methods would be 200 series.
            if name != STREAMS
            and (not name.startswith("dav_") or (one.codes and name in ("dav_get", "dav_put")))
        ),
    )
    for family, name, text, field in (
        (counters, "request_body_bytes", "Bytes of request bodies read, as they come.", "body_bytes_in"),
        (counters, "response_body_bytes", "Bytes of response bodies sent, as they go.", "body_bytes_out"),
        (
            gauges,
            "requests_in_flight",
            "Requests being answered now, streams of events included.",
            "in_flight",
        ),
    ):
        yield family(f"atoll_http_{name}", text, ["api"], {api.api: getattr(api, field) for api in apis})
