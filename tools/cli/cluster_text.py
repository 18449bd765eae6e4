"""Describes the state of a cluster in plain sentences, for the heads of tables, screen readers and logs. Pure functions.

Fields that an older peer does not report are left out or called unknown.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from tools.cli.output import rate_text, seconds_text, size_text
from tui.summary import Answer, summary_of

Json = Mapping[str, Any]

NO_FAILURES = "no_failures_tolerated"


def verdict(cluster: Json) -> str:
    """The verdict, and how many more failures are tolerated now."""
    return f"{cluster.get('verdict', 'unknown')}: tolerates {failures(cluster.get('tolerates'))} now"


def failures(tolerates: object) -> str:
    """A number of failures that the cluster tolerates, in words."""
    if not isinstance(tolerates, int):
        return "an unknown number of failures"
    return {0: "no further failure", 1: "1 failure"}.get(tolerates, f"{tolerates} failures")


def redundancy(cluster: Json) -> str:
    """The sentence that says whether all objects have all replicas, how many do not, and when they will; "" if the peer
    does not report it."""
    return str((cluster.get("redundancy") or {}).get("message", ""))


def reasons(cluster: Json) -> list[Json]:
    """The reasons for the verdict: {"code", "message", maybe "node"}."""
    return [one for one in cluster.get("reasons") or () if isinstance(one, Mapping)]


def warnings(cluster: Json) -> list[Json]:
    """Warnings: what needs attention but does not change the verdict. Peers of earlier versions do not warn if no
    further failure is tolerated, so that warning is added here, unless the cluster is unavailable."""
    found = [one for one in cluster.get("warnings") or () if isinstance(one, Mapping)]
    known = any(one.get("code") == NO_FAILURES for one in found)
    if cluster.get("tolerates") == 0 and cluster.get("verdict") != "unavailable" and not known:
        message = "no failure is tolerated now: if one more peer fails, some data cannot be reached"
        found.append({"code": NO_FAILURES, "message": message})
    return found


def coded(one: Json) -> str:
    """A reason or warning with its code, under which docs/troubleshoot.md says what to do."""
    return f"{one.get('message')} ({one.get('code')})"


def partitions(cluster: Json) -> str:
    """How many partitions have all their owners, are degraded, or are unavailable."""
    parts = cluster.get("partitions") or {}
    return (
        f"partitions: {parts.get('full', '?')} of {parts.get('total', '?')} with all their owners, "
        f"{parts.get('degraded', '?')} degraded, {parts.get('unavailable', '?')} unavailable"
    )


def epoch(value: object) -> str:
    """An epoch as `generation.number`, followed by "joint" while the ring is being changed. "?" if it is missing."""
    if isinstance(value, Mapping):
        kind = "" if value.get("kind") in (None, "final") else f" {value['kind']}"
        return f"{value.get('generation', 0)}.{value.get('number', '?')}{kind}"
    return ".".join(map(str, value)) if isinstance(value, list) else "?"


def ring(cluster: Json) -> str:
    """The epoch, and its format level if the peer reports it."""
    level = cluster.get("format_level")
    return epoch(cluster.get("epoch")) + (f", format level {level}" if level else "")


def upgrade(state: Json) -> str:
    """A sentence if the ring's format level can be raised, otherwise "". `state` is the JSON of the cluster or the ring."""
    level = state.get("upgrade_to")
    return f"all peers read format level {level}: `atoll ring upgrade` lets them use it" if level else ""


def summary(cluster: Json) -> Iterator[str]:
    """The lines that `atoll status` prints above its table: a title, a table of four questions about the cluster with
    their answers (`tui.summary`), the first remedy, and the verdict with its reasons and warnings. A hint follows if
    the ring can be upgraded. If the peer reports no title, the sentence about redundancy replaces title and table."""
    overview = summary_of(cluster)
    if overview.title:
        yield f"{overview.title}. {overview.sentence}"
        yield ""
        columns = [
            max(len(text) for text in texts) for texts in zip(*map(_cells, overview.answers), strict=True)
        ]
        for cells in map(_cells, overview.answers):
            yield "  ".join(map(str.ljust, cells, columns)).rstrip()
        yield ""
    for remedy in list(overview.remedies.values())[:1]:
        yield f"To do: {remedy}"
    asked = cluster.get("peer") or {}
    yield f"{verdict(cluster)}, seen by {asked.get('name', '?')}"
    if (whole := redundancy(cluster)) and not overview.title:
        yield whole
    for one in (*reasons(cluster), *warnings(cluster)):
        yield f"  {coded(one)}"
    if possible := upgrade(cluster):
        yield possible


def _cells(one: Answer) -> tuple[str, str, str]:
    """(question, answer, reason)."""
    return one.question, one.answer, one.because


def everything(cluster: Json) -> Iterator[str]:
    """The long form, without tables: health, all remedies, the ring and each peer, but not the workers. Each line can
    be understood by itself."""
    asked = cluster.get("peer") or {}
    yield f"The cluster is {verdict(cluster)}."
    short = summary_of(cluster)
    yield from (f"{one.question} {one.answer}: {one.because}." for one in short.answers)
    if whole := redundancy(cluster):
        yield whole
    yield from (f"Reason: {coded(one)}" for one in reasons(cluster))
    yield from (f"Warning: {coded(one)}" for one in warnings(cluster))
    yield from (f"To do: {remedy}" for remedy in short.remedies.values())
    yield f"P{partitions(cluster)[1:]}."
    yield f"Epoch {ring(cluster)}, {cluster.get('replicas', '?')} replicas."
    if possible := upgrade(cluster):
        yield f"A{possible[1:]}."
    yield f"All of this is what {asked.get('name', '?')} sees, version {asked.get('version', '?')}."
    yield from map(node, cluster.get("nodes") or ())


def state(word: object) -> str:
    """A peer's state or another field of it, as text for people: gossip's `left` becomes "stopped", the rest is
    unchanged."""
    return "stopped" if word == "left" else str(word)


def node(entry: Json) -> str:
    """One peer as one line."""
    parts = [state(entry.get("state", "unknown")), f"{entry.get('ring', 'unknown')} in the ring"]
    if entry.get("zone"):
        parts.append(f"zone {entry['zone']}")
    if entry.get("used_bytes") is not None:
        parts.append(f"{size_text(entry['used_bytes'])} of {size_text(entry.get('capacity_bytes'))} used")
    if isinstance(entry.get("share"), int | float):
        parts.append(f"{100 * entry['share']:.1f} % of the ring")
    if not entry.get("self") and entry.get("last_heard_s") is not None:
        parts.append(f"last heard {seconds_text(entry['last_heard_s'])} ago")
    if entry.get("whole") is False:
        parts.append("does not count as a copy now")
    if entry.get("flags"):
        parts.append(f"flags {' '.join(map(str, entry['flags']))}")
    if entry.get("version"):
        parts.append(f"version {entry['version']}")
    if entry.get("api_url"):
        parts.append(f"API at {entry['api_url']}")
    return f"Peer {entry.get('name', '?')}: {', '.join(parts)}."


def workers(entries: Iterable[Json]) -> Iterator[str]:
    """A sentence for each background worker that has work, is paused or reports an error. If there is none, one
    sentence that says so."""
    busy = [f"Repair: {name(one)}: {text}." for one in entries if (text := worker(one))]
    yield from busy or ["Repair: there is nothing to do, and no worker is paused or fails."]


def name(entry: Json) -> str:
    """The name of a worker and of its peer."""
    return f"{entry.get('worker', '?')} on {(entry.get('node') or {}).get('name', '?')}"


def worker(entry: Json) -> str:
    """What a worker is doing; "" if it has no work, is not paused and has no error."""
    parts = ["paused"] if entry.get("state") == "paused" else []
    if entry.get("queue"):
        parts.append(f"{entry['queue']} waiting")
        if entry.get("rate"):
            parts.append(f"{rate_text(entry['rate'])} a second")
        if entry.get("left_s") is not None:
            parts.append(f"{seconds_text(entry['left_s'])} left")
    if entry.get("last_error"):
        parts.append(f"last error: {entry['last_error']}")
    return ", ".join(parts)
