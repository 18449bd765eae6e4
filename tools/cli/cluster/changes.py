"""Turns events (GET /v1/events) into a sentence for each change in the cluster. No I/O, and the caller passes the time.

CHANGE-1  A change is reported at once. Mere progress, such as another number in a sentence or a queue, is reported
    at most every `pace_s`. While it goes on, the interval doubles up to `MAX_INTERVAL_S`, so a long copy cannot fill a log.
CHANGE-2  What a peer has reported stays valid until another peer reports it anew. While no peer answers, only that is
    reported.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count, takewhile
from typing import TYPE_CHECKING, Any, cast

from atoll.client.events.following import CONNECTED, UNREACHABLE, Event
from peer.base.words import seconds_text
from tools.cli.cluster import text as cluster_text

if TYPE_CHECKING:
    from peer.base.reports.records import Cluster, Node, Reason, Worker

Data = Mapping[str, Any]
Key = tuple[str, ...]

MAX_INTERVAL_S = 60.0
TRANSITION_S = 10.0
"""The start or end of a worker's work is reported within this time, even if its progress is reported less often."""
STALE_S = 10.0
"""Seconds without news from a peer that answers, after which that is reported."""
MAX_FAILURES_SHOWN = 8


@dataclass(frozen=True, slots=True)
class Change:
    """One message to print. `data` has the same facts for programs."""

    kind: str
    message: str
    data: Mapping[str, Any] = field(default_factory=dict)


@dataclass(slots=True)
class Progress:
    """The last report of a value that may change all the time. It limits how often the value is reported (CHANGE-1)."""

    text: str
    reported_s: float
    wait_s: float

    def is_due(self, now: float, is_transition: bool = False) -> bool:
        return now - self.reported_s >= (min(self.wait_s, TRANSITION_S) if is_transition else self.wait_s)

    def mark_reported(self, text: str, now: float, pace_s: float) -> None:
        """Record a report and double the wait. After a long quiet time the wait starts again at `pace_s`."""
        quiet = now - self.reported_s > 2 * max(MAX_INTERVAL_S, self.wait_s)
        self.wait_s = pace_s if quiet else min(2 * self.wait_s, max(MAX_INTERVAL_S, pace_s))
        self.text, self.reported_s = text, now


class Changes:
    """Tracks the cluster's state and decides which changes to report.

    `now` is in seconds of any clock; `wall` gives the times in messages. `pace_s` is the shortest interval between two
    reports of the same progress.
    """

    def __init__(self, pace_s: float = 1.0, wall: Callable[[], datetime] = lambda: datetime.now(UTC)) -> None:
        self._pace_s = pace_s
        self._wall = wall
        self.cluster: Cluster | None = None
        self.workers: list[Worker] | None = None
        self._url = ""
        self._heard: tuple[float, datetime] | None = None
        self._outage: Progress | None = None
        self._outage_since_s = 0.0
        self._stale = False
        self._reported: dict[Key, Progress] = {}

    # --- events

    def apply(self, event: Event, now: float) -> list[Change]:
        """Update the known state from an event, and return the changes to report."""
        data = event.data
        if event.kind == CONNECTED:
            return [self._connected(data, now)]
        if event.kind == UNREACHABLE:
            return list(self._unreachable(data, now))
        if event.kind not in ("cluster", "repair", "requests"):
            return []
        self._heard, self._stale = (now, self._wall()), False
        changes: list[Change] = []  # also looks for progress that was held back and is now due
        if (cluster := cast("Cluster", data) if event.kind == "cluster" else self.cluster) is not None:
            changes += self._cluster(cluster, data, now)
        if (workers := data["workers"] if event.kind == "repair" else self.workers) is not None:
            changes += self._repair(workers, now)
        return changes

    def tick(self, now: float) -> list[Change]:
        """Report once that a connected peer has sent nothing for STALE_S. Call it about once a second."""
        if self._heard is None or self._outage is not None or self._stale or now - self._heard[0] < STALE_S:
            return []
        self._stale = True
        since = stamp(self._heard[1])
        message = f"{self._peer_label(self._url)} answers, but has sent no news since {since}"
        return [Change("stale", message, {"url": self._url, "since": since})]

    # --- connections

    def _connected(self, data: Data, now: float) -> Change:
        url, before, why = str(data.get("url") or ""), data.get("before"), data.get("why")
        new, old = self._peer_label(url), self._peer_label(str(before or ""))
        if self._outage is not None:
            lasted = seconds_text(now - self._outage_since_s)
            message = f"{new} answers, after {lasted} in which no peer did"
        elif before is None:
            message = f"following {new}"
        elif before != url:
            message = f"{old} does not answer any more ({why}): moved to {new}"
        else:
            message = f"{new}: {why}; connected again"
        self._url, self._outage = url, None
        self._heard = self._heard and (now, self._heard[1])
        return Change("connected", message, {"url": url, "before": before, "why": why})

    def _unreachable(self, data: Data, now: float) -> Iterator[Change]:
        """Report an outage at once, and then at growing intervals so that it does not fill a log (CHANGE-1)."""
        failures = [(str(url), str(why)) for url, why in data.get("failures") or ()]
        first = self._outage is None
        if self._outage is None:
            self._outage_since_s = self._heard[0] if self._heard is not None else now
            self._outage = Progress("", now, 2 * self._pace_s)
        elif not self._outage.is_due(now):
            return
        else:
            self._outage.mark_reported("", now, self._pace_s)
        since = stamp(self._heard[1]) if self._heard is not None else None
        heard = f"the last news came at {since}" if since else "none has answered yet"
        tried = "; ".join(f"{self._peer_label(url)}: {why}" for url, why in failures[:MAX_FAILURES_SHOWN])
        more = len(failures) - MAX_FAILURES_SHOWN
        tried += f"; and {more} others" if more > 0 else ""
        lasts = "" if first else f" for {seconds_text(now - self._outage_since_s)}"
        message = f"no peer answers{lasts}, {heard}; still trying ({tried})"
        yield Change("unreachable", message, {"since": since, "failures": [list(pair) for pair in failures]})

    def _peer_label(self, url: str) -> str:
        nodes = self.cluster["nodes"] if self.cluster is not None else ()
        peers = [node for node in nodes if url and node["api_url"] == url]
        return f"{peers[0]['name'] if len(peers) == 1 else peers[0]['zone']} at {url}" if peers else url

    # --- the state of the cluster

    def _cluster(self, new: Cluster, sent: Data, now: float) -> Iterator[Change]:
        """Store and compare the new state. The first state is reported in full, and programs get it as it was `sent`."""
        old, self.cluster = self.cluster, new
        if old is None:
            yield Change("state", "\n".join(cluster_text.everything(new)), {"cluster": sent})
            self._mark_first_state(new, now)
            return
        if (old["verdict"], old["tolerates"]) != (new["verdict"], new["tolerates"]):
            data = {key: new.get(key) for key in ("verdict", "tolerates")}
            yield Change(
                "verdict", f"{cluster_text.verdict(new)} (before: {cluster_text.verdict(old)})", data
            )
        yield from self._reasons("reason", new["reasons"], now)
        yield from self._reasons("warning", new["warnings"], now)
        yield from self._nodes(old, new)
        if (was := cluster_text.epoch(old.get("epoch"))) != (now_is := cluster_text.epoch(new.get("epoch"))):
            yield Change("epoch", f"epoch {now_is} is in force (before: {was})", {"epoch": new.get("epoch")})
        flipped = old["redundancy"]["whole"] != new["redundancy"]["whole"]
        yield from self._progress(
            "redundancy", cluster_text.redundancy(new), now, flipped, new.get("redundancy")
        )
        yield from self._progress("coding", cluster_text.coding(new), now, flipped, new.get("coding"))
        yield from self._progress(
            "partitions", cluster_text.partitions(new), now, False, new.get("partitions")
        )

    def _mark_first_state(self, cluster: Cluster, now: float) -> None:
        for kind, reasons in (("reason", cluster["reasons"]), ("warning", cluster["warnings"])):
            for key, reason in _keyed(kind, reasons, {}).items():
                self._reported[key] = Progress(reason["message"], now, self._pace_s)
        for what in ("redundancy", "coding", "partitions"):
            self._reported[what,] = Progress(getattr(cluster_text, what)(cluster), now, self._pace_s)

    def _reasons(self, kind: str, reasons: list[Reason], now: float) -> Iterator[Change]:
        """Report reasons or warnings that are new, over or reworded. `reasons` are all current ones of that `kind`."""
        reported = {key: last for key, last in self._reported.items() if key[0] == kind}
        new = _keyed(kind, reasons, reported)
        for key in [key for key in reported if key not in new]:
            message = f"{kind} is over: {self._reported.pop(key).text} ({key[1]})"
            yield Change(f"{kind}_over", message, {"code": key[1]})
        for key, reason in new.items():
            message = reason["message"]
            known = self._reported.get(key)
            if known is None:
                self._reported[key] = Progress(message, now, self._pace_s)
            elif known.text == message or not known.is_due(now):
                continue
            else:
                known.mark_reported(message, now, self._pace_s)
            yield Change(kind, f"{kind}: {cluster_text.coded(reason)}", reason)

    def _nodes(self, old: Cluster, new: Cluster) -> Iterator[Change]:
        before = {node["id"]: node for node in old["nodes"]}
        after = {node["id"]: node for node in new["nodes"]}
        for gone in before.keys() - after.keys():
            name = before[gone]["name"]
            self._forget(gone)
            yield Change("peer", f"{name} is no longer a member", {"node": name, "member": False})
        for key, node in after.items():
            name, was = node["name"], before.get(key)
            if was is None:
                yield Change(
                    "peer",
                    f"{name} is a member now. {cluster_text.node(node)}",
                    {"node": name, "member": True},
                )
                continue
            for attr, message in _differences(was, node):
                yield Change("peer", f"{name}{message}", {"node": name, attr: node.get(attr)})

    def _forget(self, gone: str) -> None:
        """Drop the workers of a former member, because a watch may run for months."""
        self._reported = {key: last for key, last in self._reported.items() if key[:2] != ("worker", gone)}
        if self.workers is not None:
            self.workers = [worker for worker in self.workers if worker["node"]["id"] != gone]

    def _repair(self, new: list[Worker], now: float) -> Iterator[Change]:
        first, self.workers = self.workers is None, new
        if first:
            yield Change("workers", "\n".join(cluster_text.workers(new)), {"workers": new})
        for worker in new:
            key = ("worker", worker["node"]["id"], worker["worker"])
            text = cluster_text.worker(worker)
            known = self._reported.setdefault(key, Progress("", now - self._pace_s, self._pace_s))
            if first:
                known.text, known.reported_s = text, now
            elif known.text != text and known.is_due(now, is_transition=not (known.text and text)):
                known.mark_reported(text, now, self._pace_s)
                shown = ("worker", "node", "state", "queue", "left_s", "last_error")
                message = f"repair: {cluster_text.name(worker)}: {text or 'no work is left'}"
                yield Change("worker", message, {name: worker.get(name) for name in shown})

    def _progress(self, kind: str, text: str, now: float, at_once: bool, data: Any) -> Iterator[Change]:
        known = self._reported.setdefault((kind,), Progress("", now - self._pace_s, self._pace_s))
        if known.text != text and (at_once or known.is_due(now)):
            known.mark_reported(text, now, self._pace_s)
            if text:
                yield Change(kind, text, {kind: data})


def stamp(moment: datetime) -> str:
    """A time in UTC, to the second: 2027-01-31T12:00:00Z."""
    return moment.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


_SENTENCES = {
    "state": "is {}",
    "ring": "is {} in the ring",
    "zone": "is in zone {}",
    "version": "runs version {}",
}


def _differences(old: Node, new: Node) -> Iterator[tuple[str, str]]:
    """Yield (field, text to follow the peer's name) for each change between two records of a peer."""
    for name, template in _SENTENCES.items():
        if old.get(name) != new.get(name) and None not in (old.get(name), new.get(name)):
            yield (
                name,
                f" {template.format(cluster_text.state(new.get(name)))} (before: {cluster_text.state(old.get(name))})",
            )
    if old.get("boot") not in (0, None) and new.get("boot") not in (old.get("boot"), 0, None):
        yield "boot", f" was restarted (start {new['boot']})"
    if old.get("whole") is not None and old.get("whole") != new.get("whole"):
        yield "whole", " counts as a copy again" if new.get("whole") else " does not count as a copy now"
    before, after = set(old.get("flags") or ()), set(new.get("flags") or ())
    for flag in sorted(after - before):
        yield "flags", f": flag {flag} is set"
    for flag in sorted(before - after):
        yield "flags", f": flag {flag} is cleared"


def _common_prefix_length(first: str, second: str) -> int:
    return sum(takewhile(bool, map(str.__eq__, first, second, strict=False)))


def _keyed(kind: str, reasons: list[Reason], reported: Mapping[Key, Progress]) -> dict[Key, Reason]:
    """Key reasons or warnings by kind, code, peer and a number. If several share a code and a peer, such as those of
    two backups, each keeps the number of the most similar message that was already reported.
    """
    groups = [(kind, reason["code"], reason.get("node", "")) for reason in reasons]
    pairs = [(index, key) for index, group in enumerate(groups) for key in reported if key[:3] == group]
    pairs.sort(key=lambda pair: -_common_prefix_length(reasons[pair[0]]["message"], reported[pair[1]].text))
    keys: dict[int, Key] = {}
    for index, key in pairs:
        if index not in keys and key not in keys.values():
            keys[index] = key
    for index, group in enumerate(groups):
        keys.setdefault(index, next(key for n in count() if (key := (*group, str(n))) not in keys.values()))
    return {keys[index]: reason for index, reason in enumerate(reasons)}
