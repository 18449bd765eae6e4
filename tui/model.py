"""The cluster and its peers as they are drawn, and formats for numbers: pure functions, no I/O, no clock.

What was not reported is shown as a dash or as unknown, never as zero or as healthy: the answer of a half-started
peer must not make the cluster look better than it is.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import cycle
from typing import TYPE_CHECKING, Literal

from atoll.base.display import size_text
from peer.base.reports.cluster_status import is_only_moving
from peer.base.reports.node_status import used_part
from peer.base.words import rate_text, seconds_text, share_text
from tui import reading

if TYPE_CHECKING:
    from peer.base.reports import records

DASH = "-"
LABELS = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

# These avoid the green, yellow and red that show states, and can be read on dark and on light terminals.
PEER_COLOURS = (
    "#4e9fe5", "#c77dff", "#2ec4b6", "#f28ab2", "#a3b18a", "#f4a259",
    "#8d99ae", "#b08968", "#3fb0d9", "#d957b5", "#b8a25e", "#7f7bf0",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Look:
    """How a state is shown. Word and glyph differ as well as the colour, for NO_COLOR and plain terminals."""

    word: str
    glyph: str
    plain: str
    colour: str

    def sign(self, unicode: bool) -> str:
        return self.glyph if unicode else self.plain


COLOURS: Mapping[str, str] = {"fine": "green", "mind": "yellow", "act": "red"}
"""By the severity that the peers report."""
LOOKS: Mapping[str, Look] = {
    "alive": Look("alive", "●", "*", "green"),
    "suspect": Look("suspect", "◐", "?", "yellow"),
    "dead": Look("dead", "✗", "x", "red"),
    "left": Look("left", "○", "-", "bright_black"),
    "unknown": Look("unknown", "◌", ".", "yellow"),
}
"""The states of gossip."""
VERDICTS: Mapping[str, Look] = {
    "healthy": Look("HEALTHY", "●", "*", "green"),
    "degraded": Look("DEGRADED", "◐", "!", "yellow"),
    "unavailable": Look("UNAVAILABLE", "✗", "X", "red"),
    "unknown": Look("UNKNOWN", "◌", "?", "yellow"),
}


@dataclass(frozen=True, slots=True)
class Peer:
    """A peer's record, with its label and colour. `behind`: its epoch is older than the cluster's.

    `tui.members.machines` creates the other kinds: a machine, which has `members` and an id that the API accepts,
    and a disk without a member. `inside`: it is listed below its machine.
    """

    node: records.Node
    label: str
    colour: str
    behind: bool
    kind: Literal["peer", "machine", "disk"] = "peer"
    members: tuple[Peer, ...] = ()
    inside: bool = False

    @property
    def path(self) -> str:
        return self.node["disk"]["path"] if "disk" in self.node else ""

    @property
    def id(self) -> str:
        return self.node["id"]

    @property
    def name(self) -> str:
        return self.node["name"] or self.id or DASH

    @property
    def standing(self) -> records.Standing:
        return self.node["standing"]

    @property
    def used_part(self) -> float | None:
        """How full it is, from 0 to 1; None if that is unknown."""
        return used_part(self.node)

    @property
    def look(self) -> Look:
        """The word and colour of the peer's standing. The glyph is that of its state, unless it is alive and troubled."""
        word, severity = self.standing["word"], self.standing["look"]
        state = LOOKS.get(self.node["state"], LOOKS["unknown"])
        if self.standing["down"] and self.node["state"] == "alive":  # gossip has not noticed it yet
            state = LOOKS["dead"]
        glyphs = ("◒", "~") if state.word == "alive" and severity != "fine" else (state.glyph, state.plain)
        return Look(word, *glyphs, colour_of(severity))


@dataclass(frozen=True, slots=True)
class Cluster:
    """The cluster's record, and its peers sorted by name; first by machine, if it has `machines`."""

    record: records.Cluster
    peers: tuple[Peer, ...]

    @property
    def look(self) -> Look:
        if is_only_moving(self.record):
            return Look("MOVING", "◒", "~", "cyan")
        return VERDICTS.get(self.record["verdict"], VERDICTS["unknown"])

    @property
    def summary(self) -> records.Summary:
        return self.record["summary"]

    @property
    def epoch(self) -> tuple[int, int] | None:
        return numbers_of(self.record["epoch"])


def colour_of(look: str | None) -> str:
    """The colour of a severity. A missing or unknown one must not look fine."""
    return COLOURS.get(look or "", "yellow")


def numbers_of(epoch: records.Epoch | list[int] | None) -> tuple[int, int] | None:
    numbers = [epoch.get("generation"), epoch.get("number")] if isinstance(epoch, dict) else epoch or []
    return (
        (numbers[0], numbers[1])
        if len(numbers) == 2 and numbers[0] is not None and numbers[1] is not None
        else None
    )


def cluster_of(document: object) -> Cluster:
    """Read the answer of `GET /v1/cluster`."""
    record = reading.cluster(document)
    newest = numbers_of(record["epoch"])
    peers = []
    machines = {
        machine["name"]: index
        for index, machine in enumerate(record["machines"]["each"] if "machines" in record else ())
    }
    nodes = sorted(
        record["nodes"], key=lambda node: (machines.get(node["zone"], 0), natural(node["name"]), node["id"])
    )
    labels = labels_of([node["name"] for node in nodes])
    # A colour follows its label when another peer leaves, unless two peers would then share it.
    colours = [PEER_COLOURS[(LABELS.find(label) - 1) % len(PEER_COLOURS)] for label in labels]
    for node, label, colour in zip(
        nodes, labels, cycle(colours if len(set(colours)) == len(nodes) else PEER_COLOURS)
    ):
        epoch = numbers_of(node["epoch"])
        behind = epoch is not None and newest is not None and epoch < newest
        peers.append(Peer(node, label, colour, behind))
    return Cluster(record, tuple(peers))


def labels_of(names: Sequence[str]) -> list[str]:
    """One character for each peer. It stands for the number that ends the name, unless two names share a number."""
    numbers = [int(match[0]) if (match := re.search("[0-9]{1,9}$", name)) else len(LABELS) for name in names]
    own = [LABELS[number : number + 1] for number in numbers]
    if any(label and own.count(label) > 1 for label in own):
        own = [""] * len(names)
    free = (label for label in LABELS[1:] if label not in own)
    return [label or next(free, "+") for label in own]


def refreshed(cluster: Cluster, requests: records.RequestsEvent) -> Cluster:
    """A copy of the cluster with each peer's last contact and used bytes from `requests`, which comes every second."""
    updates = {update["id"]: update for update in requests["nodes"]}
    if not updates:
        return cluster
    peers = []
    for peer in cluster.peers:
        node = peer.node.copy()
        if (update := updates.get(peer.id)) is not None:
            node["used_bytes"] = update.get("used_bytes", node.get("used_bytes"))
            if update["last_heard_s"] is not None:
                node["last_heard_s"] = update["last_heard_s"]
        peers.append(replace(peer, node=node))
    return replace(cluster, peers=tuple(peers))


def natural(name: str) -> list[str]:
    """A key that sorts peer-2 before peer-10."""
    return [part.zfill(20) if index % 2 else part for index, part in enumerate(re.split("([0-9]+)", name))]


def headline(cluster: Cluster) -> str:
    summary = cluster.summary
    if summary.get("look") == "act" and summary["title"]:
        return f"{cluster.look.word}  {summary['title']}"
    return f"{cluster.look.word}  {summary['tolerance']}"


def partition_words(cluster: Cluster) -> list[tuple[str, str]]:
    """(text, colour) for the healthy partitions, and for the degraded and unavailable ones if there are any."""
    parts = []
    for key, colour in (("full", "green"), ("degraded", "yellow"), ("unavailable", "red")):
        count, word = cluster.record["partitions"].get(key), "healthy" if key == "full" else key
        if not isinstance(count, int):
            parts.append((f"{DASH} {word}", "bright_black"))
        elif count or key == "full":
            is_move = key == "degraded" and is_only_moving(cluster.record)
            parts.append((f"{count:,} {'moving' if is_move else word}", colour))
    return parts


def shares(peers: Iterable[Peer]) -> list[tuple[Peer, float]]:
    """The arcs of the ring: each peer that owns something, with its part of all that is owned. The parts sum to 1."""
    owning = [(peer, share) for peer in peers if (share := peer.node.get("share", 0.0)) > 0]
    total = sum(share for _, share in owning)
    return [(peer, share / total) for peer, share in owning]


# --- formats for numbers


size_words = partial(size_text, unknown=DASH)
age_words = partial(seconds_text, unknown=DASH)
share_words = partial(share_text, unknown=DASH)


def figure_words(value: float | None) -> str:
    return DASH if value is None else rate_text(value)
