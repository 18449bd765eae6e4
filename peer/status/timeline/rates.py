"""Requests per second of each peer since its previous answer. The time comes from the peer's own clock."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from peer.reports.records import Node, NodeRates, RequestsEvent
from peer.reports.report import Report

NO_REQUESTS = ("status ", "clients_gone", "idle_bodies", "events")
"""Counters whose names begin with one of these do not count requests of clients."""
REPAIR = ("hints", "anti-entropy", "recovery", "transition", "adoption", "scrub", "coder")
"""Workers that restore or move copies. The other workers remove garbage."""


def requests_in(counts: Mapping[str, int]) -> dict[str, int]:
    """The counters of requests, by kind of request, from all counters of a peer."""
    return {kind: count for kind, count in counts.items() if not kind.startswith(NO_REQUESTS)}


def errors_in(counts: Mapping[str, int]) -> int:
    """How many requests a peer answered with 5xx, health probes excepted. `counts` is `requests` in its report."""
    return sum(count for kind, count in counts.items() if kind.startswith("status 5"))


class Rates:
    """Computes rates from the counters that each peer reports, and keeps the last ones of each. The first rates are 0."""

    def __init__(self) -> None:
        self._last_counters: dict[
            str, tuple[float, dict[str, int]]
        ] = {}  # member -> its uptime, its counters

    def clear(self) -> None:
        """Forget all counters, so that the next rates are 0."""
        self._last_counters.clear()

    def event(self, time: str, nodes: Iterable[Node], infos: Mapping[str, Report]) -> RequestsEvent:
        """The rates since the previous call. `infos` has the reports of the peers that answered just now."""
        shown = [self._of(node, infos.get(node["id"])) for node in nodes]
        for gone in self._last_counters.keys() - {node["id"] for node in shown}:
            del self._last_counters[gone]
        return {
            "time": time,
            "nodes": shown,
            "all": _sum(node["all"] for node in shown),
            "errors": _sum(node["errors"] for node in shown),
            "bytes_in": _sum(node["bytes_in"] for node in shown),
            "bytes_out": _sum(node["bytes_out"] for node in shown),
            "backlog": sum(map(_backlog, infos.values())),
        }

    def _of(self, node: Node, info: Report | None) -> NodeRates:
        if info is None:
            self._last_counters.pop(node["id"], None)
        rates = self._rates(node["id"], info) if info is not None else {}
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
        }

    def _rates(self, member: str, info: Report) -> dict[str, float]:
        """The rates of a peer's counters since the previous call, or since its restart; 0 at the first call."""
        uptime_s = info["process"]["uptime_s"]
        requests = requests_in(info["requests"])
        counts = requests | {"errors": errors_in(info["requests"])} | dict(info.get("traffic", {}))
        before_s, before = self._last_counters.get(member, (uptime_s, counts))
        if uptime_s < before_s:  # it was restarted
            before_s, before = 0.0, {}
        self._last_counters[member] = uptime_s, counts
        passed_s = max(uptime_s - before_s, 0.001)
        return {k: round((count - before.get(k, 0)) / passed_s, 1) for k, count in counts.items()}


def _backlog(info: Report) -> int:
    """The number of items that wait for a peer's repair workers."""
    workers = info.get("healing", {}).get("workers", ())
    return sum(worker["queue"] for worker in workers if worker["name"] in REPAIR)


def _sum(rates: Iterable[float | None]) -> float:
    """The sum of the rates that are not None, rounded to one decimal."""
    return round(sum(rate for rate in rates if rate is not None), 1)
