"""Everything the screens show, built from events alone (GET /v1/events). No I/O; the caller passes the time.

VIEW-1  Only reported values are shown: one that was not reported is None, not zero.
VIEW-2  `reported_at` is when a peer last confirmed what it had reported (`requests`, or a whole `cluster`). The age on the
    screen is the time since then. When no peer answers, everything stays and gets older.
VIEW-3  Everything that grows has a bound: the journal, the history, the failures of an outage.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import islice
from typing import TYPE_CHECKING, Any

from tui import reading
from tui.journal import Journal, entry_of
from tui.model import Cluster, Peer, cluster_of, refreshed
from tui.partitions.ranks import Ranking

if TYPE_CHECKING:
    from atoll.client import Event
    from peer.base.reports.records import NodeRates, RequestsEvent, Ring, Views, Workers

HISTORY = 600  # values, one a second
PEER_HISTORY = 40
MAX_FAILURES = 50
RATES = ("all", "errors", "bytes_in", "bytes_out")


@dataclass(frozen=True, slots=True)
class Outage:
    """No peer answers. `failures` has each endpoint with its error. `since` is monotonic."""

    failures: tuple[tuple[str, str], ...]
    since: float


@dataclass(slots=True)
class State:
    """Everything known. `changed` counts the events of each kind, so that a page can see whether to draw again."""

    wall: Callable[[], datetime] = lambda: datetime.now(UTC)
    endpoint: str = ""
    answering: str = ""  # name of the peer that reports; "" until it is known
    cluster: Cluster | None = None
    ring: Ring | None = None
    views: Views | None = None
    repair: Workers | None = None
    requests: RequestsEvent | None = None
    reported_at: float | None = None
    outage: Outage | None = None
    refused: str = ""  # why no more events will come: wrong credentials, a broken recording
    journal: Journal = field(default_factory=Journal)
    history: dict[str, deque[float | None]] = field(
        default_factory=lambda: {name: deque(maxlen=HISTORY) for name in RATES}
    )
    peer_history: dict[str, deque[float | None]] = field(default_factory=dict)
    """The last rates of requests, by the ids of the present members."""
    changed: dict[str, int] = field(default_factory=dict)
    _ranking: Ranking = field(default_factory=Ranking)

    @property
    def stale(self) -> bool:
        """Whether the data may be outdated, because no peer answers or no more events will come."""
        return self.outage is not None or bool(self.refused)

    @property
    def peers(self) -> tuple[Peer, ...]:
        return self.cluster.peers if self.cluster is not None else ()

    @property
    def node_rates(self) -> Sequence[NodeRates]:
        return self.requests["nodes"] if self.requests else ()

    def ranking(self) -> Ranking:
        """The partitions by the newest ring and peers; empty until both are known."""
        if self.ring is not None and self.cluster is not None:
            self._ranking.update(self.ring, self.cluster.record["nodes"])
        return self._ranking

    def age_s(self, now: float) -> float | None:
        """Seconds since a peer last confirmed the data, which keep growing in an outage (VIEW-2); None if none has yet."""
        return None if self.reported_at is None else max(0.0, now - self.reported_at)

    def recent(self, rate: str, count: int) -> list[float | None]:
        """The last `count` values of one of RATES, oldest first: one a second, none during an outage, None if unreported."""
        values = self.history[rate]
        return list(islice(values, max(0, len(values) - count), None))

    def say(self, message: str, level: str = "info") -> None:
        """Add a line of this program's own to the journal. `level`: info, good, warning or error."""
        self.journal.say(self.wall(), message, level)

    def apply(self, event: Event, now: float) -> None:
        """`now` is monotonic. Unknown kinds of events are only counted, as a newer peer may send more kinds."""
        kind, data = event.kind, event.data
        self.changed[kind] = self.changed.get(kind, 0) + 1
        match kind:
            case "connected":
                self._connected(data)
            case "unreachable":
                self._unreachable(data, now)
            case "hello":
                self.answering = _peer_name(data)
            case "cluster":
                self.cluster, self.reported_at = cluster_of(data), now
                self.answering = _peer_name(data)
            case "requests":
                self.requests, self.reported_at = reading.requests(data), now
                if self.cluster is not None:
                    self.cluster = refreshed(self.cluster, self.requests)
                self._add_to_history(self.requests)
            case "ring":
                self.ring = reading.ring(data)
            case "views":
                self.views = reading.views(data)
            case "repair":
                self.repair = reading.workers(data)
            case "log":
                self.journal.add(entry_of(data))
            case "lost":
                self.say(f"{data.get('events')} events were skipped, because they came too fast", "warning")

    def _add_to_history(self, requests: RequestsEvent) -> None:
        for name, values in self.history.items():
            value = requests.get(name)
            values.append(float(value) if isinstance(value, int | float) else None)
        before, self.peer_history = self.peer_history, {}
        for node in requests["nodes"]:
            values = self.peer_history[node["id"]] = before.get(node["id"]) or deque(maxlen=PEER_HISTORY)
            values.append(node["all"])

    def _connected(self, data: Mapping[str, Any]) -> None:
        url, previous_url, reason = str(data.get("url") or ""), data.get("before"), data.get("why")
        if self.outage is not None and previous_url is not None:
            self.say(f"{_without_scheme(url)} answers again", "good")
        elif previous_url is not None and previous_url != url:
            self.say(
                f"moved to {_without_scheme(url)}: {_without_scheme(str(previous_url))} no longer answers ({reason})",
                "warning",
            )
        elif previous_url is not None:
            self.say(f"connected to {_without_scheme(url)} again ({reason})", "warning")
        self.endpoint, self.answering, self.outage = url, "", None

    def _unreachable(self, data: Mapping[str, Any], now: float) -> None:
        failures = tuple((str(url), str(reason)) for url, reason in data.get("failures") or ())
        if self.outage is None:
            self.say("no peer answers; still trying", "error")
        since = self.outage.since if self.outage is not None else now
        self.outage = Outage(failures[:MAX_FAILURES], since)


def _peer_name(data: Mapping[str, Any]) -> str:
    return str(peer.get("name") or "") if isinstance(peer := data.get("peer"), Mapping) else ""


def _without_scheme(url: str) -> str:
    return url.rpartition("//")[2]
