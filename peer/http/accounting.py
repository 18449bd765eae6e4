"""Counts the requests of clients and their outcomes, for /metrics, `atoll status` and the events.

The counters are plain integers that only the event loop changes. A request is counted by the name of its operation and the
status code of the answer, never by its path or method. So clients cannot raise the number of counters.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextvars import ContextVar

from peer.base.durations import REQUEST_S, Durations
from peer.errors import Lost

OTHER = "other"
"""The operation of requests that match no other one, such as one for an unknown path, and of bytes that are no HTTP
request."""
STREAMS = "events"
"""The operation of event streams. They are counted when they end, and have no duration."""
HEALTH = "health"
"""The operation of health probes. Their 503 says that a peer is not ready; no client's work has failed."""
GONE = 499
"""The status counted for a request whose client disconnected before the answer, as in nginx. It is never sent."""
STREAMED_BYTES = ContextVar("streamed_bytes", default=0)
"""How much of its answer's body the running request has sent itself."""
ERRORS = 400
TIMED = ("GET", "PUT")
"""The kinds whose durations a peer reports to other peers."""


class Operation:
    """One operation's requests: how many ended with which status, and how long they took."""

    __slots__ = ("codes", "took")

    def __init__(self) -> None:
        """Begin with no requests counted."""
        self.codes: dict[int, int] = {}
        self.took = Durations(REQUEST_S)


class Requests:
    """The requests of one port.

    `body_bytes_in` and `body_bytes_out` count the bytes of bodies as they are transferred; `stream_bytes_out` is the
    part of the latter that were events. `idle_bodies` counts the connections that the peer cut off because they
    stalled. `clients_gone` counts the requests whose connection ended during an upload or a download, also if the
    peer cut it off.
    """

    def __init__(self, api: str, kinds: Mapping[str, str]) -> None:
        """`api`: the port's label in the metrics. `kinds`: name of an operation -> the kind under which `summary`,
        and so `atoll status` and the events, count it; "" if they do not."""
        self.api = api
        self.operations = {name: Operation() for name in kinds}
        self.begun = 0
        self.body_bytes_in = 0
        self.body_bytes_out = 0
        self.stream_bytes_out = 0
        self.clients_gone = 0
        self.idle_bodies = 0
        self.lost = Counter[str]()
        """By operation, the requests that failed because the data is lost, which is no fault of this peer."""
        self._kinds = kinds

    @property
    def in_flight(self) -> int:
        """The number of requests that have begun and not ended, including open event streams."""
        return self.begun - sum(one.took.count for one in self.operations.values())

    def end(self, operation: str, code: int, took_s: float) -> None:
        """Count the end of a request: it was answered with the status `code`, or its client disconnected (GONE). The
        caller has raised `begun` at the request's start."""
        one = self.operations[operation]
        codes, took = one.codes, one.took
        codes[code] = codes[code] + 1 if code in codes else 1
        # The same as `observe`, without a call, because this runs for each request.
        took.counts[bisect_left(REQUEST_S, took_s)] += 1
        took.total_s += took_s

    def summary(self) -> dict[str, int]:
        """Return the counts that are not 0: ended requests by kind, errors by status ("status 404"), `clients_gone` and
        `idle_bodies`. An operation without a kind adds only its errors. GONE and the answers to health probes do not
        count as errors."""
        found = {"clients_gone": self.clients_gone, "idle_bodies": self.idle_bodies}
        for name, one in self.operations.items():
            if one.codes and (kind := self._kinds[name]):
                found[kind] = found.get(kind, 0) + sum(one.codes.values())
            for code, count in one.codes.items():
                if code >= ERRORS and code != GONE and name != HEALTH:
                    found[f"status {code}"] = found.get(f"status {code}", 0) + count
        return {kind: count for kind, count in found.items() if count}

    def answered(self, code: int) -> dict[str, int]:
        """Return how many requests of each operation have ended with this status, also if the answer had begun and was
        broken off. Zeros, health probes and requests for lost data are left out."""
        found = {name: one.codes[code] for name, one in self.operations.items() if code in one.codes}
        found.pop(HEALTH, None)
        return dict(Counter(found) - self.lost) if code == Lost.status else found

    def traffic(self) -> dict[str, int]:
        """Return the bytes of bodies received and sent, not counting event streams."""
        return {"bytes_in": self.body_bytes_in, "bytes_out": self.body_bytes_out - self.stream_bytes_out}

    def durations(self) -> dict[str, list[int]]:
        """Return, for each kind in TIMED, a histogram of request durations: one count for each bound in REQUEST_S, and
        one for longer requests."""
        of = {
            kind: [self.operations[name] for name, one in self._kinds.items() if one == kind]
            for kind in TIMED
        }
        return {kind: _columns(one.took.counts for one in some) for kind, some in of.items()}


class AllPorts:
    """The requests of all ports of a peer together."""

    def __init__(self, ports: Sequence[Requests]) -> None:
        self.ports = ports

    @property
    def begun(self) -> int:
        return sum(port.begun for port in self.ports)

    def summary(self) -> dict[str, int]:
        """The sum of `Requests.summary`."""
        return _sum(port.summary() for port in self.ports)

    def answered(self, code: int) -> dict[str, int]:
        """The sum of `Requests.answered`."""
        return _sum(port.answered(code) for port in self.ports)

    def traffic(self) -> dict[str, int]:
        """The sum of `Requests.traffic`."""
        return _sum(port.traffic() for port in self.ports)

    def durations(self) -> dict[str, list[int]]:
        """The sum of `Requests.durations`."""
        told = [port.durations() for port in self.ports]
        return {kind: _columns(one[kind] for one in told) for kind in TIMED}


def _columns(rows: Iterable[Sequence[int]]) -> list[int]:
    """Add up histograms that have the bounds REQUEST_S, element by element."""
    return [sum(column) for column in zip([0] * (len(REQUEST_S) + 1), *rows, strict=True)]


def _sum(counts: Iterable[dict[str, int]]) -> dict[str, int]:
    """Add up counts that have the same name."""
    found = Counter[str]()
    for one in counts:
        found.update(one)
    return dict(found)
