"""Turns events (GET /v1/events) into a sentence for each change in the cluster. No I/O, and the caller passes the time.

CHANGE-1  A change is reported at once. Mere progress, such as another number in a sentence or a queue, is reported
    at most every `pace_s`. While it goes on, the interval doubles up to `SELDOM_S`, so a day of copying does not fill a log.
CHANGE-2  What a peer has reported stays valid until another peer reports it anew. While no peer answers, only that is
    reported.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count, takewhile
from typing import TYPE_CHECKING, Any

from peer.base.words import seconds_text
from peer.client.events.following import CONNECTED, UNREACHABLE, Event
from tools.cli.cluster import text as cluster_text

if TYPE_CHECKING:
    from peer.reports.records import Cluster, Node, Reason, Worker

Data = Mapping[str, Any]
Key = tuple[str, ...]

SELDOM_S = 60.0
TURN_S = 10.0
"""Seconds after which the beginning or end of a worker's work is reported at the latest, even if its progress is reported
less often."""
STALE_S = 10.0
"""Seconds without news from a peer that answers, after which that is reported."""
FAILURES_TOLD = 8


@dataclass(frozen=True, slots=True)
class Change:
    """One message to print. `data`: the same for programs."""

    kind: str
    message: str
    data: Mapping[str, Any] = field(default_factory=dict)


@dataclass(slots=True)
class Progress:
    """The last message about something that may change all the time, when it was reported, and the seconds until the next
    (CHANGE-1)."""

    text: str
    told_s: float
    wait_s: float

    def may(self, now: float, turn: bool = False) -> bool:
        """Whether `wait_s` has passed since the last report. With `turn`, for the beginning or end of some work, TURN_S
        is enough, too."""
        return now - self.told_s >= (min(self.wait_s, TURN_S) if turn else self.wait_s)

    def tell(self, text: str, now: float, pace_s: float) -> None:
        """Note that `text` is reported now. The wait until the next report doubles, up to SELDOM_S or `pace_s`,
        whichever is longer. After a long time without reports it starts again at `pace_s`."""
        quiet = now - self.told_s > 2 * max(SELDOM_S, self.wait_s)
        self.wait_s = pace_s if quiet else min(2 * self.wait_s, max(SELDOM_S, pace_s))
        self.text, self.told_s = text, now


class Changes:
    """The last known state of the cluster, and which changes of it to report. Times are seconds of any clock; `wall` is
    the clock for the times in messages. `pace_s`: the shortest interval between two reports of the same progress
    (CHANGE-1)."""

    def __init__(self, pace_s: float = 1.0, wall: Callable[[], datetime] = lambda: datetime.now(UTC)) -> None:
        self._pace_s = pace_s
        self._wall = wall
        self.cluster: Cluster | None = None
        self.workers: list[Worker] | None = None
        self._url = ""
        self._heard: tuple[float, datetime] | None = None
        self._outage: Progress | None = None
        self._out_since_s = 0.0
        self._stale = False
        self._said: dict[Key, Progress] = {}

    # --- what comes in

    def apply(self, event: Event, now: float) -> list[Change]:
        """Update the known state from an event, and return the changes to report. Only connection events and the kinds
        cluster, repair and requests are used; others give []."""
        data = event.data
        if event.kind == CONNECTED:
            return [self._connected(data, now)]
        if event.kind == UNREACHABLE:
            return list(self._unreachable(data, now))
        if event.kind not in ("cluster", "repair", "requests"):
            return []
        self._heard, self._stale = (now, self._wall()), False
        found: list[Change] = []  # also looks for progress that was held back and is now due
        if (cluster := cluster_text.judged(data) if event.kind == "cluster" else self.cluster) is not None:
            found += self._cluster(cluster, data, now)
        if (workers := data["workers"] if event.kind == "repair" else self.workers) is not None:
            found += self._repair(workers, now)
        return found

    def tick(self, now: float) -> list[Change]:
        """Return a "stale" change, once, if STALE_S has passed since the last cluster, repair or requests event and
        since the last reconnection. Returns [] before the first such event and while no peer answers. Call it about
        once a second."""
        if self._heard is None or self._outage is not None or self._stale or now - self._heard[0] < STALE_S:
            return []
        self._stale = True
        since = stamp(self._heard[1])
        message = f"{self._who(self._url)} answers, but has sent no news since {since}"
        return [Change("stale", message, {"url": self._url, "since": since})]

    # --- connections

    def _connected(self, data: Data, now: float) -> Change:
        """Report that a peer answers: the first one, another one than before, or the same one again. Also ends the
        outage, if there is one, and restarts the timer of `tick`."""
        url, before, why = str(data.get("url") or ""), data.get("before"), data.get("why")
        new, old = self._who(url), self._who(str(before or ""))
        if self._outage is not None:
            lasted = seconds_text(now - self._out_since_s)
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
        """Report that no peer answers; the message names the first FAILURES_TOLD failures. The first call begins an
        outage. Later calls during it report only at growing intervals (CHANGE-1)."""
        failures = [(str(url), str(why)) for url, why in data.get("failures") or ()]
        first = self._outage is None
        if self._outage is None:
            self._out_since_s = self._heard[0] if self._heard is not None else now
            self._outage = Progress("", now, 2 * self._pace_s)
        elif not self._outage.may(now):
            return
        else:
            self._outage.tell("", now, self._pace_s)
        since = stamp(self._heard[1]) if self._heard is not None else None
        heard = f"the last news came at {since}" if since else "none has answered yet"
        tried = "; ".join(f"{self._who(url)}: {why}" for url, why in failures[:FAILURES_TOLD])
        more = len(failures) - FAILURES_TOLD
        tried += f"; and {more} others" if more > 0 else ""
        lasts = "" if first else f" for {seconds_text(now - self._out_since_s)}"
        message = f"no peer answers{lasts}, {heard}; still trying ({tried})"
        yield Change("unreachable", message, {"since": since, "failures": [list(one) for one in failures]})

    def _who(self, url: str) -> str:
        """A peer's or a machine's name and address, or only the address if the name is not known."""
        nodes = self.cluster["nodes"] if self.cluster is not None else ()
        there = [one for one in nodes if url and one["api_url"] == url]
        return f"{there[0]['name'] if len(there) == 1 else there[0]['zone']} at {url}" if there else url

    # --- the state of the cluster

    def _cluster(self, new: Cluster, sent: Data, now: float) -> Iterator[Change]:
        """Store `new` as the cluster's state, and report changes of its verdict, reasons, warnings, peers, epoch,
        redundancy and partitions. Mere progress waits until a report is due (CHANGE-1). The first state is reported in
        full, and for programs as it was `sent`."""
        old, self.cluster = self.cluster, new
        if old is None:
            yield Change("state", "\n".join(cluster_text.everything(new)), {"cluster": sent})
            self._note(new, now)
            return
        if (old["verdict"], old["tolerates"]) != (new["verdict"], new["tolerates"]):
            data = {key: new.get(key) for key in ("verdict", "tolerates")}
            yield Change(
                "verdict", f"{cluster_text.verdict(new)} (before: {cluster_text.verdict(old)})", data
            )
        yield from self._listed("reason", new["reasons"], now)
        yield from self._listed("warning", new["warnings"], now)
        yield from self._nodes(old, new)
        if (was := cluster_text.epoch(old.get("epoch"))) != (now_is := cluster_text.epoch(new.get("epoch"))):
            yield Change("epoch", f"epoch {now_is} is in force (before: {was})", {"epoch": new.get("epoch")})
        flipped = _whole(old) != _whole(new)
        yield from self._progress(
            "redundancy", cluster_text.redundancy(new), now, flipped, new.get("redundancy")
        )
        yield from self._progress("coding", cluster_text.coding(new), now, flipped, new.get("coding"))
        yield from self._progress(
            "partitions", cluster_text.partitions(new), now, False, new.get("partitions")
        )

    def _note(self, cluster: Cluster, now: float) -> None:
        """Mark the reasons, warnings, redundancy and partitions of the first state as reported."""
        for kind, ones in (("reason", cluster["reasons"]), ("warning", cluster["warnings"])):
            for key, one in _keyed(kind, ones, {}).items():
                self._said[key] = Progress(one["message"], now, self._pace_s)
        for what in ("redundancy", "coding", "partitions"):
            self._said[what,] = Progress(getattr(cluster_text, what)(cluster), now, self._pace_s)

    def _listed(self, kind: str, ones: list[Reason], now: float) -> Iterator[Change]:
        """Report reasons or warnings that are new, are over, or have another text. `kind`: "reason" or "warning".
        `ones`: all current ones of that kind. A changed text waits until a report is due (CHANGE-1)."""
        said = {key: one for key, one in self._said.items() if key[0] == kind}
        new = _keyed(kind, ones, said)
        for key in [key for key in said if key not in new]:
            message = f"{kind} is over: {self._said.pop(key).text} ({key[1]})"
            yield Change(f"{kind}_over", message, {"code": key[1]})
        for key, one in new.items():
            message = one["message"]
            known = self._said.get(key)
            if known is None:
                self._said[key] = Progress(message, now, self._pace_s)
            elif known.text == message or not known.may(now):
                continue
            else:
                known.tell(message, now, self._pace_s)
            yield Change(kind, f"{kind}: {cluster_text.coded(one)}", one)

    def _nodes(self, old: Cluster, new: Cluster) -> Iterator[Change]:
        """Report peers that are new, gone or changed. The workers of a peer that is gone are forgotten."""
        before = {one["id"]: one for one in old["nodes"]}
        after = {one["id"]: one for one in new["nodes"]}
        for gone in before.keys() - after.keys():
            named = before[gone]["name"]
            self._forget(gone)
            yield Change("peer", f"{named} is no longer a member", {"node": named, "member": False})
        for key, one in after.items():
            named, was = one["name"], before.get(key)
            if was is None:
                yield Change(
                    "peer",
                    f"{named} is a member now. {cluster_text.node(one)}",
                    {"node": named, "member": True},
                )
                continue
            for what, message in _differences(was, one):
                yield Change("peer", f"{named}{message}", {"node": named, what: one.get(what)})

    def _forget(self, gone: str) -> None:
        """Drop the workers' state of the former member with the id `gone`, as a watch may run for months."""
        self._said = {key: said for key, said in self._said.items() if key[:2] != ("worker", gone)}
        if self.workers is not None:
            self.workers = [one for one in self.workers if one["node"]["id"] != gone]

    def _repair(self, new: list[Worker], now: float) -> Iterator[Change]:
        """Store the state of the background workers, and report those whose work, pause or error has changed, once a
        report is due (CHANGE-1). The first state is reported as one summary."""
        first, self.workers = self.workers is None, new
        if first:
            yield Change("workers", "\n".join(cluster_text.workers(new)), {"workers": new})
        for one in new:
            key = ("worker", one["node"]["id"], one["worker"])
            text = cluster_text.worker(one)
            known = self._said.setdefault(key, Progress("", now - self._pace_s, self._pace_s))
            if first:
                known.text, known.told_s = text, now
            elif known.text != text and known.may(now, turn=not (known.text and text)):
                known.tell(text, now, self._pace_s)
                shown = ("worker", "node", "state", "queue", "left_s", "last_error")
                message = f"repair: {cluster_text.name(one)}: {text or 'no work is left'}"
                yield Change("worker", message, {name: one.get(name) for name in shown})

    def _progress(self, what: str, text: str, now: float, at_once: bool, data: Any) -> Iterator[Change]:
        """Report the sentence `text` as a change of the kind `what`, if it differs from the last one and a report is
        due (CHANGE-1) or `at_once` is set. An empty text is stored but not reported. `data`: the same facts for
        programs; the change carries them under the key `what`."""
        known = self._said.setdefault((what,), Progress("", now - self._pace_s, self._pace_s))
        if known.text != text and (at_once or known.may(now)):
            known.tell(text, now, self._pace_s)
            if text:
                yield Change(what, text, {what: data})


def stamp(moment: datetime) -> str:
    """A time in UTC, to the second: 2027-01-31T12:00:00Z."""
    return moment.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


_SENTENCES = {
    "state": "is {}",
    "ring": "is {} in the ring",
    "zone": "is in zone {}",
    "version": "runs version {}",
}


def _differences(was: Node, one: Node) -> Iterator[tuple[str, str]]:
    """Yield (field, text to follow the peer's name) for each change from a peer's earlier record `was` to its current
    record `one`. Compares `boot`, `whole`, `flags`, and those fields of `_SENTENCES` that both records have."""
    for what, said in _SENTENCES.items():
        if was.get(what) != one.get(what) and None not in (was.get(what), one.get(what)):
            yield (
                what,
                f" {said.format(cluster_text.state(one.get(what)))} (before: {cluster_text.state(was.get(what))})",
            )
    if was.get("boot") not in (0, None) and one.get("boot") not in (was.get("boot"), 0, None):
        yield "boot", f" was restarted (start {one['boot']})"
    if was.get("whole") is not None and was.get("whole") != one.get("whole"):
        yield "whole", " counts as a copy again" if one.get("whole") else " does not count as a copy now"
    before, after = set(was.get("flags") or ()), set(one.get("flags") or ())
    for flag in sorted(after - before):
        yield "flags", f": flag {flag} is set"
    for flag in sorted(before - after):
        yield "flags", f": flag {flag} is cleared"


def _whole(cluster: Cluster) -> object:
    """Whether all data has all its replicas; None if the peer does not report it."""
    return cluster["redundancy"]["whole"] if "redundancy" in cluster else None


def _alike(one: str, other: str) -> int:
    """The length of their common beginning."""
    return sum(takewhile(bool, map(str.__eq__, one, other)))


def _keyed(kind: str, ones: list[Reason], said: Mapping[Key, Progress]) -> dict[Key, Reason]:
    """Reasons or warnings keyed by kind, code, peer and a number. Several with one code and peer, such as those of two
    backups, keep the numbers under which the most similar messages were `said`."""
    groups = [(kind, one["code"], one.get("node", "")) for one in ones]
    pairs = [(at, key) for at, group in enumerate(groups) for key in said if key[:3] == group]
    pairs.sort(key=lambda pair: -_alike(ones[pair[0]]["message"], said[pair[1]].text))
    keys: dict[int, Key] = {}
    for at, key in pairs:
        if at not in keys and key not in keys.values():
            keys[at] = key
    for at, group in enumerate(groups):
        keys.setdefault(at, next(key for n in count() if (key := (*group, str(n))) not in keys.values()))
    return {keys[at]: one for at, one in enumerate(ones)}
