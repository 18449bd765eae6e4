"""From the API's JSON to what is drawn: pure functions, no I/O, no clock.

The input is what `GET /v1/cluster` answers (docs: openapi.json). A field that is missing or null becomes "unknown" and is
shown as a dash, never as zero or as healthy: the answer of an older or half-started peer must not make the cluster look
better than it is.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from tui.fields import Json, as_bool, as_epoch, as_float, as_int, as_line, as_list, as_mapping
from tui.summary import Summary, summary_of

DASH = "-"
LABELS = "123456789abcdefghijklmnopqrstuvwxyz"

# One colour for each peer, in the order of the table; none is close to the green, yellow and red that mean states.
PEER_COLOURS = ("#4e9fe5", "#c77dff", "#2ec4b6", "#f28ab2", "#a3b18a", "#f4a259", "#8d99ae", "#b08968")


@dataclass(frozen=True, slots=True)
class Look:
    """How a state is shown. Word and glyph differ as well as the colour, for NO_COLOR and plain terminals."""

    word: str
    glyph: str
    plain: str
    colour: str


LOOKS: Mapping[str, Look] = {
    "alive": Look("alive", "●", "*", "green"),
    "draining": Look("draining", "◒", "~", "yellow"),
    "drained": Look("drained", "◌", "~", "yellow"),
    "leaving": Look("leaving", "◒", "~", "yellow"),
    "suspect": Look("suspect", "◐", "?", "yellow"),
    "dead": Look("dead", "✗", "x", "red"),
    "left": Look("left", "○", "-", "bright_black"),
    "unknown": Look("unknown", "◌", ".", "yellow"),
}
LEAVING = ("draining", "drained", "leaving")
"""The states on the ring, other than active, that a living peer may have."""
VERDICTS: Mapping[str, Look] = {
    "healthy": Look("HEALTHY", "●", "*", "green"),
    "degraded": Look("DEGRADED", "◐", "!", "yellow"),
    "unavailable": Look("UNAVAILABLE", "✗", "X", "red"),
    "unknown": Look("UNKNOWN", "◌", "?", "yellow"),
}


@dataclass(frozen=True, slots=True)
class Peer:
    """One row of the table of peers. Sizes in bytes, times in seconds, shares from 0 to 1; None is unknown."""

    id: str
    name: str
    label: str
    colour: str
    is_self: bool
    state: str
    zone: str
    used_bytes: int | None
    capacity_bytes: int | None
    share: float | None
    last_heard_s: float | None
    incarnation: int | None
    version: str
    epoch: tuple[int, int] | None
    behind: bool
    flags: tuple[str, ...]
    whole: bool | None
    """Whether it counts as a copy in the verdict."""
    clock_skew_s: float | None
    raw: Json = field(repr=False, compare=False)
    """Everything that was reported about the peer."""

    @property
    def used_part(self) -> float | None:
        """Used bytes divided by capacity, which may exceed 1; None if either is unknown or the capacity is 0."""
        if self.used_bytes is None or not self.capacity_bytes:
            return None
        return self.used_bytes / self.capacity_bytes

    @property
    def look(self) -> Look:
        """The glyph, word and colour of the peer's state."""
        return LOOKS.get(self.state, LOOKS["unknown"])


@dataclass(frozen=True, slots=True)
class Reason:
    """A reason for the verdict, or a warning: the API's sentence, and the code that docs/troubleshoot.md explains."""

    code: str
    message: str

    @property
    def words(self) -> str:
        """The message with its code in brackets; either alone if the other is empty, or "no reason given"."""
        if self.message and self.code:
            return f"{self.message} ({self.code})"
        return self.message or self.code or "no reason given"


@dataclass(frozen=True, slots=True)
class Redundancy:
    """Whether every object has all its copies, also as a sentence; None and "" if that was not reported."""

    whole: bool | None
    message: str


@dataclass(frozen=True, slots=True)
class Cluster:
    """All that is known of the cluster, as the screens show it."""

    verdict: str
    reasons: tuple[Reason, ...]
    warnings: tuple[Reason, ...]
    redundancy: Redundancy
    tolerates: int | None
    epoch: tuple[int, int] | None
    epoch_kind: str
    replicas: int | None
    partitions: Mapping[str, int | None]
    peers: tuple[Peer, ...]
    summary: Summary

    @property
    def look(self) -> Look:
        """The glyph, word and colour of the cluster's verdict."""
        return VERDICTS.get(self.verdict, VERDICTS["unknown"])

    def count(self, state: str) -> int:
        """The number of peers in this state."""
        return sum(peer.state == state for peer in self.peers)


def cluster_of(document: Json) -> Cluster:
    """Parse the answer of `GET /v1/cluster`, with the peers sorted by name. Unknown keys are ignored; missing ones
    become unknown values."""
    epoch = as_mapping(document.get("epoch"))
    number = as_epoch([epoch.get("generation"), epoch.get("number")])
    partitions = as_mapping(document.get("partitions"))
    verdict = str(document.get("verdict") or "unknown")
    redundancy = as_mapping(document.get("redundancy"))
    nodes = [node for node in as_list(document.get("nodes")) if isinstance(node, Mapping)]
    return Cluster(
        verdict=verdict if verdict in VERDICTS else "unknown",
        reasons=tuple(_reason(item) for item in as_list(document.get("reasons"))),
        warnings=tuple(_reason(item) for item in as_list(document.get("warnings"))),
        redundancy=Redundancy(as_bool(redundancy.get("whole")), as_line(redundancy.get("message"))),
        tolerates=as_int(document.get("tolerates")),
        epoch=number,
        epoch_kind=str(epoch.get("kind") or "unknown"),
        replicas=as_int(document.get("replicas")),
        partitions={key: as_int(partitions.get(key)) for key in ("total", "full", "degraded", "unavailable")},
        peers=tuple(_peer(node, index, number) for index, node in enumerate(sorted(nodes, key=_table_order))),
        summary=summary_of(document),
    )


def _peer(node: Json, index: int, newest: tuple[int, int] | None) -> Peer:
    """Parse one entry of `nodes`. `index` is the peer's position in the table, and chooses its label and colour.
    `newest` is the cluster's epoch. If an alive peer is draining, drained or leaving, that becomes its `state`."""
    flags = tuple(str(flag) for flag in as_list(node.get("flags")))
    state = str(node.get("state") or "unknown")
    if state == "alive" and node.get("ring") in LEAVING:
        state = str(node["ring"])
    epoch = as_epoch(node.get("epoch"))
    return Peer(
        id=str(node.get("id") or ""),
        name=str(node.get("name") or node.get("id") or DASH),
        label=LABELS[index] if index < len(LABELS) else "+",
        colour=PEER_COLOURS[index % len(PEER_COLOURS)],
        is_self=bool(node.get("self")),
        state=state if state in LOOKS else "unknown",
        zone=str(node.get("zone") or DASH),
        used_bytes=as_int(node.get("used_bytes")),
        capacity_bytes=as_int(node.get("capacity_bytes")),
        share=as_float(node.get("share")),
        last_heard_s=0.0 if node.get("self") else as_float(node.get("last_heard_s")),
        incarnation=as_int(node.get("incarnation")),
        version=str(node.get("version") or DASH),
        epoch=epoch,
        behind=epoch is not None and newest is not None and epoch < newest,
        flags=flags,
        whole=as_bool(node.get("whole")),
        clock_skew_s=as_float(node.get("clock_skew_s")),
        raw=node,
    )


def _reason(value: object) -> Reason:
    """A Reason from a mapping with code and message. Any other value is taken as a message without a code."""
    if not isinstance(value, Mapping):
        return Reason("", as_line(value))
    return Reason(as_line(value.get("code")), as_line(value.get("message")))


def refreshed(cluster: Cluster, requests: Json) -> Cluster:
    """A copy of the cluster, updated from the event `requests`: when each peer was last heard, and how much it stores.
    That event comes every second."""
    nodes = {str(one.get("id")): one for one in map(as_mapping, as_list(requests.get("nodes")))}
    if not nodes:
        return cluster
    peers = []
    for peer in cluster.peers:
        node = nodes.get(peer.id, {})
        heard = as_float(node.get("last_heard_s"))
        if peer.is_self:
            heard = 0.0
        peers.append(
            replace(
                peer,
                last_heard_s=peer.last_heard_s if heard is None else heard,
                used_bytes=as_int(node.get("used_bytes", peer.used_bytes)),
            )
        )
    return replace(cluster, peers=tuple(peers))


def _table_order(node: Json) -> tuple[list[tuple[int, str]], str]:
    """The sort key of a peer: its name in natural order (peer-2 before peer-10), then its id. So the order is the same
    whichever peer answers."""
    name, digits = str(node.get("name") or ""), ""
    parts: list[tuple[int, str]] = []
    for char in name + "\0":
        if char.isascii() and char.isdigit():
            digits += char
            continue
        if digits:
            parts.append((int(digits), ""))
            digits = ""
        parts.append((-1, char))
    return parts, str(node.get("id") or "")


def headline(cluster: Cluster) -> str:
    """The verdict and the words of `tolerance`, in one line."""
    return f"{cluster.look.word}  {tolerance(cluster.tolerates, cluster.verdict)}"


def tolerance(failures: int | None, verdict: str, subject: str = "") -> str:
    """How many more failures the cluster tolerates, in words: `subject` followed by "tolerates 2 more failures now".

    If `failures` is None, the words say that this is not known. If it is 0 and the verdict is "unavailable", they say
    that part of the data has no quorum. `subject` is not used in these two cases.
    """
    if failures is None:
        return "how many failures it tolerates is not known"
    if failures > 0:
        return f"{subject}tolerates {failures} more failure{'s' if failures != 1 else ''} now"
    if verdict == "unavailable":
        return "part of the data has no quorum"
    return f"{subject}tolerates no further failure now"


def partition_words(cluster: Cluster) -> list[tuple[str, str]]:
    """(words, colour) for the full, degraded and unavailable partitions. The last two are left out if there are none;
    an unknown count is a dash."""
    found = []
    for key, colour in (("full", "green"), ("degraded", "yellow"), ("unavailable", "red")):
        count = cluster.partitions[key]
        if count is None:
            found.append((f"{DASH} {key}", "bright_black"))
        elif count or key == "full":
            found.append((f"{count:,} {key}", colour))
    return found


def shares(peers: Iterable[Peer]) -> list[tuple[Peer, float]]:
    """The arcs of the ring: each peer that owns something, with its part of all that is owned. The parts sum to 1."""
    owning = [(peer, peer.share) for peer in peers if peer.share is not None and peer.share > 0]
    total = sum(share for _, share in owning)
    return [(peer, share / total) for peer, share in owning]


# --- words for numbers


def size_words(count: int | None) -> str:
    """Bytes for a narrow column: 0 B, 999 B, 1.5 KiB, 12 GiB. None gives a dash."""
    if count is None:
        return DASH
    if count < 1000:
        return f"{count} B"
    scaled = float(count)
    for unit in ("KiB", "MiB", "GiB", "TiB", "PiB"):
        scaled /= 1024
        if scaled < 999.5 or unit == "PiB":
            break
    return f"{scaled:.0f} {unit}" if scaled >= 9.95 else f"{scaled:.1f} {unit}"


def age_words(seconds: float | None) -> str:
    """A duration for a narrow column: 0.4 s, 12 s, 3 min, 5 h, 2 d. A negative one counts as 0; None gives a dash."""
    if seconds is None:
        return DASH
    seconds = max(seconds, 0.0)
    if seconds < 9.95:
        return f"{seconds:.1f} s"
    for limit, unit, divisor in ((119.5, "s", 1), (7170, "min", 60), (172_000, "h", 3600)):
        if seconds < limit:
            return f"{seconds / divisor:.0f} {unit}"
    return f"{seconds / 86400:.0f} d"


def share_words(share: float | None) -> str:
    """A fraction as a percentage ("12.5 %" for 0.125); a dash for None."""
    return DASH if share is None else f"{share * 100:.1f} %"


def epoch_words(epoch: tuple[int, int] | None, kind: str = "final") -> str:
    """An epoch as "generation.number", followed by its kind unless that is "final" or "unknown": "1.7", "1.7 joint". A
    dash for None."""
    if epoch is None:
        return DASH
    return f"{epoch[0]}.{epoch[1]}" + ("" if kind in ("final", "unknown") else f" {kind}")
