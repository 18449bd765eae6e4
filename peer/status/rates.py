"""Requests per second of each peer since its previous answer. The time comes from the peer's own clock."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

NO_REQUESTS = ("status ", "clients_gone", "idle_bodies", "events")
"""Counters whose names begin with one of these do not count requests of clients."""
REPAIR = ("hints", "anti-entropy", "recovery", "transition", "adoption", "scrub")
"""Workers that restore or move copies. The other workers remove garbage."""
BYTES = ("bytes_in", "bytes_out")


def requests_in(counts: Mapping[str, int]) -> dict[str, int]:
    """The counters of requests, by kind of request, from all counters of a peer."""
    return {kind: count for kind, count in counts.items() if not kind.startswith(NO_REQUESTS)}


def errors_in(counts: Mapping[str, int]) -> int:
    """How many requests a peer answered with 5xx, health probes excepted. `counts` is `requests` in its report."""
    return sum(count for kind, count in counts.items() if kind.startswith("status 5"))


class Rates:
    """Computes rates from the counters that each peer reports, and keeps the last ones of each. The first rates are 0."""

    def __init__(self) -> None:
        self._counted: dict[str, tuple[float, dict[str, int]]] = {}  # member -> its uptime, its counters

    def clear(self) -> None:
        """Forget all counters, so that the next rates are 0."""
        self._counted.clear()

    def event(
        self, nodes: Iterable[Mapping[str, Any]], infos: Mapping[str, Mapping[str, Any]]
    ) -> dict[str, Any]:
        """The event `requests` without its time: the rates of each peer since the previous call, their sums, and
        `backlog`. The counters are kept for the next call.

        `nodes` is the list in the overview. `infos` has the reports of the peers that answered just now. The rates of
        other peers are null, and so are the bytes of a peer whose version does not count them. `backlog` is the number
        of items that wait for the repair workers of the peers in `infos`.
        """
        shown = [self._of(node, infos.get(node["id"])) for node in nodes]
        for gone in self._counted.keys() - {node["id"] for node in shown}:
            del self._counted[gone]
        sums = {key: _sum(node[key] for node in shown) for key in ("all", "errors", *BYTES)}
        return {"nodes": shown, **sums, "backlog": sum(map(_backlog, infos.values()))}

    def _of(self, node: Mapping[str, Any], info: Mapping[str, Any] | None) -> dict[str, Any]:
        """The rates of one peer since the previous call; its counters are kept for the next. Without earlier counters
        the rates are 0. If its uptime has fallen, they cover the time since its restart. If `info` is None, because the
        peer did not answer, the rates are null and its counters are forgotten."""
        one = {key: node[key] for key in ("id", "name", "used_bytes", "last_heard_s")}
        if info is None:
            self._counted.pop(node["id"], None)
            return one | {"per_second": {}} | dict.fromkeys(("all", "errors", *BYTES))
        uptime_s = info["process"]["uptime_s"]
        requests = requests_in(info["requests"])
        counts = requests | {"errors": errors_in(info["requests"])} | dict(info.get("traffic", {}))
        before_s, before = self._counted.get(node["id"], (uptime_s, counts))
        if uptime_s < before_s:  # it was restarted
            before_s, before = 0.0, {}
        self._counted[node["id"]] = uptime_s, counts
        passed_s = max(uptime_s - before_s, 0.001)
        rates = {k: round((count - before.get(k, 0)) / passed_s, 1) for k, count in counts.items()}
        kinds = {kind: rates[kind] for kind in requests if rates[kind] > 0}
        told = {"per_second": kinds, "all": _sum(kinds.values()), "errors": rates["errors"]}
        return one | told | {key: rates.get(key) for key in BYTES}


def _backlog(info: Mapping[str, Any]) -> int:
    """The number of items that wait for a peer's repair workers."""
    workers = info.get("healing", {}).get("workers", ())
    return sum(int(worker["queue"]) for worker in workers if worker["name"] in REPAIR)


def _sum(rates: Iterable[float | None]) -> float:
    """The sum of the rates that are not None, rounded to one decimal."""
    return round(sum(rate for rate in rates if rate is not None), 1)
