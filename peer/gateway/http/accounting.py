"""Counts the requests of clients and their outcomes, for /metrics, `atoll status` and the events.

The counters are plain integers that only the event loop changes. A request is counted by the name of its operation and the
status code of the answer, never by its path or method. So clients cannot raise the number of counters.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextvars import ContextVar

from atoll.errors import Lost
from peer.base.durations import REQUEST_S, Durations

OTHER = "other"
"""The operation name for unknown paths and the like, and for input that is not HTTP."""
STREAMS = "events"
"""The operation of event streams. They are counted when they end, and have no duration."""
HEALTH = "health"
"""The operation of health probes. Their 503 only means "not ready", so it does not count as a failed request."""
GONE = 499
"""The status counted for a request whose client disconnected before the answer, as in nginx. It is never sent."""
STREAMED_BYTES = ContextVar("streamed_bytes", default=0)
"""Body bytes that the current request has streamed so far."""
MIN_ERROR_STATUS = 400
TIMED = ("GET", "PUT")
"""The kinds of operation whose durations a peer reports to other peers."""


class Operation:
    """The status codes and durations of one operation's requests."""

    __slots__ = ("codes", "took")

    def __init__(self) -> None:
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
        """`api` is the port's metrics label. `kinds` maps each operation to its group in `summary`, or to "" for none."""
        self.api = api
        self.operations = {name: Operation() for name in kinds}
        self.begun = 0
        self.body_bytes_in = 0
        self.body_bytes_out = 0
        self.stream_bytes_out = 0
        self.clients_gone = 0
        self.idle_bodies = 0
        self.lost = Counter[str]()
        """Requests that failed because the data is lost, by operation. They are not this peer's fault."""
        self._kinds = kinds

    @property
    def in_flight(self) -> int:
        """The number of requests that have begun and not ended, including open event streams."""
        return self.begun - sum(operation.took.count for operation in self.operations.values())

    def end(self, operation: str, code: int, took_s: float) -> None:
        """Count a finished request by its status (GONE if the client left). The caller must have incremented `begun`."""
        stats = self.operations[operation]
        codes, took = stats.codes, stats.took
        codes[code] = codes[code] + 1 if code in codes else 1
        # The same as `observe`, without a call, because this runs for each request.
        took.counts[bisect_left(REQUEST_S, took_s)] += 1
        took.total_s += took_s

    def count(self, operation: str, code: int, took_s: float, error: Exception | None) -> None:
        """Count one object of a batch as a request that has begun and ended."""
        self.begun += 1
        self.end(operation, code, took_s)
        if isinstance(error, Lost):
            self.lost[operation] += 1

    def summary(self) -> dict[str, int]:
        """Return the counts that are not 0: ended requests by kind, errors by status ("status 404"), `clients_gone` and
        `idle_bodies`. An operation without a kind adds only its errors. GONE and the answers to health probes do not
        count as errors."""
        counts = {"clients_gone": self.clients_gone, "idle_bodies": self.idle_bodies}
        for name, stats in self.operations.items():
            if stats.codes and (kind := self._kinds[name]):
                counts[kind] = counts.get(kind, 0) + sum(stats.codes.values())
            for code, count in stats.codes.items():
                if code >= MIN_ERROR_STATUS and code != GONE and name != HEALTH:
                    counts[f"status {code}"] = counts.get(f"status {code}", 0) + count
        return {kind: count for kind, count in counts.items() if count}

    def answered(self, code: int) -> dict[str, int]:
        """Count the requests that ended with this status, by operation. Omits zeros, health probes and lost data.

        A response that was aborted midway counts with the status of its error.
        """
        counts = {name: stats.codes[code] for name, stats in self.operations.items() if code in stats.codes}
        counts.pop(HEALTH, None)
        return dict(Counter(counts) - self.lost) if code == Lost.status else counts

    def traffic(self) -> dict[str, int]:
        """Return the bytes of bodies received and sent, not counting event streams."""
        return {"bytes_in": self.body_bytes_in, "bytes_out": self.body_bytes_out - self.stream_bytes_out}

    def durations(self) -> dict[str, list[int]]:
        """Return, for each kind in TIMED, a histogram of request durations: one count for each bound in REQUEST_S, and
        one for longer requests."""
        by_kind = {
            kind: [self.operations[name] for name, group in self._kinds.items() if group == kind]
            for kind in TIMED
        }
        return {kind: _sum_histograms(op.took.counts for op in ops) for kind, ops in by_kind.items()}


class AllPorts:
    """Sums the `Requests` of all ports of a peer."""

    def __init__(self, ports: Sequence[Requests]) -> None:
        self.ports = ports

    @property
    def begun(self) -> int:
        return sum(port.begun for port in self.ports)

    def summary(self) -> dict[str, int]:
        return _sum_counts(port.summary() for port in self.ports)

    def answered(self, code: int) -> dict[str, int]:
        return _sum_counts(port.answered(code) for port in self.ports)

    def traffic(self) -> dict[str, int]:
        return _sum_counts(port.traffic() for port in self.ports)

    def durations(self) -> dict[str, list[int]]:
        by_port = [port.durations() for port in self.ports]
        return {kind: _sum_histograms(histograms[kind] for histograms in by_port) for kind in TIMED}


def _sum_histograms(rows: Iterable[Sequence[int]]) -> list[int]:
    return [sum(column) for column in zip([0] * (len(REQUEST_S) + 1), *rows, strict=True)]


def _sum_counts(counts: Iterable[dict[str, int]]) -> dict[str, int]:
    total = Counter[str]()
    for port_counts in counts:
        total.update(port_counts)
    return dict(total)
