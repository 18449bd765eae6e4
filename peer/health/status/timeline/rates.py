"""Turns the counters that each peer reports into rates per second, for the event `requests`.

The interval is the difference between the peer's own uptimes in two reports, so network delays do not distort a
rate.
"""

from collections import deque
from collections.abc import Iterable, Mapping

from peer.base.durations import REQUEST_S, quantile_s
from peer.base.reports.records import Node, NodeRates, RequestsEvent
from peer.base.reports.report import Report

NO_REQUESTS = ("status ", "clients_gone", "idle_bodies", "events")
"""Counters whose names have one of these prefixes do not count requests of clients."""
REPAIR = ("hints", "anti-entropy", "recovery", "transition", "adoption", "scrub", "coder")
"""The background workers that restore or move copies. Their queues make up the backlog."""
LATENCY_OVER_S = 10.0


def requests_in(counts: Mapping[str, int]) -> dict[str, int]:
    return {kind: count for kind, count in counts.items() if not kind.startswith(NO_REQUESTS)}


def errors_in(counts: Mapping[str, int]) -> int:
    """How many requests a peer answered with 5xx, health probes excepted. `counts` is `requests` in its report."""
    return sum(count for kind, count in counts.items() if kind.startswith("status 5"))


class Rates:
    """Remembers each peer's last counters, and computes rates from the next ones. A peer's first rates are 0."""

    def __init__(self) -> None:
        self._last_counters: dict[str, tuple[float, dict[str, float]]] = {}
        """For each member, its uptime and its counters at the previous call."""
        self._histograms: dict[str, deque[tuple[float, list[int]]]] = {}
        """For each member, its uptime and its histogram of durations at the calls of the last LATENCY_OVER_S."""

    def clear(self) -> None:
        self._last_counters.clear()
        self._histograms.clear()

    def event(self, time: str, nodes: Iterable[Node], infos: Mapping[str, Report]) -> RequestsEvent:
        """The rates since the previous call. `infos` has the reports of the peers that answered just now."""
        node_rates = [self._node_rates(node, infos.get(node["id"])) for node in nodes]
        for former_member in self._last_counters.keys() - {node["id"] for node in node_rates}:
            self._forget(former_member)
        return {
            "time": time,
            "nodes": node_rates,
            "all": _sum(node["all"] for node in node_rates),
            "errors": _sum(node["errors"] for node in node_rates),
            "bytes_in": _sum(node["bytes_in"] for node in node_rates),
            "bytes_out": _sum(node["bytes_out"] for node in node_rates),
            "backlog": sum(map(_backlog, infos.values())),
        }

    def _forget(self, member: str) -> None:
        self._last_counters.pop(member, None)
        self._histograms.pop(member, None)

    def _node_rates(self, node: Node, info: Report | None) -> NodeRates:
        if info is None:
            self._forget(node["id"])
        rates = self._advance(node["id"], info) if info is not None else {}
        kinds = (
            {kind: rates[kind] for kind in requests_in(info["requests"]) if rates[kind] > 0} if info else {}
        )
        return {
            "id": node["id"],
            "name": node["name"],
            "used_bytes": node["used_bytes"],
            "last_heard_s": node["last_heard_s"],
            "per_second": kinds,
            "all": _sum(kinds.values()) if rates else None,
            "errors": rates.get("errors"),
            "bytes_in": rates.get("bytes_in"),
            "bytes_out": rates.get("bytes_out"),
            "latency_ms": self._latency_ms(node["id"], info) if info is not None else None,
            "cpu_percent": rates.get("cpu_percent"),
            "rss_bytes": info["process"]["rss_bytes"] if info is not None else None,
            "disk_read": rates.get("disk_read"),
            "disk_written": rates.get("disk_written"),
            "syncs": rates.get("syncs"),
        }

    def _latency_ms(self, member: str, info: Report) -> float | None:
        """Store a peer's histogram, and return the median of the durations that it has gained lately."""
        uptime_s = info["process"]["uptime_s"]
        counts = [sum(column) for column in zip(*info.get("durations", {}).values(), strict=True)]
        recent = self._histograms.setdefault(member, deque())
        if recent and uptime_s < recent[-1][0]:  # it was restarted
            recent.clear()
        if not recent:
            recent.append((0.0, [0] * len(counts)))  # a young peer's requests count from its start
        recent.append((uptime_s, counts))
        while recent[0][0] < uptime_s - LATENCY_OVER_S:
            recent.popleft()
        gained = [new - old for new, old in zip(counts, recent[0][1], strict=False)]
        median_s = quantile_s(REQUEST_S, gained, 0.5)
        return None if median_s is None else round(median_s * 1000, 2)

    def _advance(self, member: str, info: Report) -> dict[str, float]:
        """Store a peer's counters, and return their rates since the previous call, or since the peer's restart."""
        uptime_s = info["process"]["uptime_s"]
        requests = requests_in(info["requests"])
        counts = {**requests, "errors": errors_in(info["requests"]), **info.get("traffic", {}), **_work(info)}
        before_s, before = self._last_counters.get(member, (uptime_s, counts))
        if uptime_s < before_s:  # it was restarted
            before_s, before = 0.0, {}
        self._last_counters[member] = uptime_s, counts
        elapsed_s = max(uptime_s - before_s, 0.001)
        return {name: round((count - before.get(name, 0)) / elapsed_s, 1) for name, count in counts.items()}


def _work(info: Report) -> dict[str, float]:
    """The counters of a peer's processor and disk. "groups" are the database's commits, each of which is a sync."""
    storage = info["storage"]
    return {
        "cpu_percent": 100 * info["process"]["cpu_s"],
        "disk_read": storage["read_bytes"],
        "disk_written": storage["append_bytes"],
        "syncs": storage["syncs"] + storage["groups"],
    }


def _backlog(info: Report) -> int:
    """The number of items that wait for a peer's repair workers."""
    workers = info.get("healing", {}).get("workers", ())
    return sum(worker["queue"] for worker in workers if worker["name"] in REPAIR)


def _sum(rates: Iterable[float | None]) -> float:
    return round(sum(rate for rate in rates if rate is not None), 1)
