"""What is wrong with the cluster, for its headline: each cause with its disk or machine, the worst first. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from peer.base.words import names

if TYPE_CHECKING:
    from peer.reports.records import ClusterFacts, Reason

_SERIOUS: Final = {
    "peer_down": "{place} {is} down",
    "disk_failed": "{disk} {has} failed",
    "disk_not_mounted": "{disk} {is} not mounted",
    "disk_waiting": "{disk} {is} out of use",
    "rolled_back": "",
    "link_down": "",
    "encryption_key": "the master key is missing on {machine}",
    "requests_failing": "requests keep failing on {machine}",
    "disk_read_only": "{disk} {is} read-only",
    "disk_hanging": "{disk} {is} hanging",
    "disk_full": "{disk} {is} full",
    "database_damaged": "the database of {place} is damaged",
    "chunks_damaged": "{disk} {has} damaged data",
    "rows_damaged": "{disk} {has} damaged metadata",
    "old_version": "Atoll is too old on {machine}",
    "cannot_restart": "Atoll could not start again on {machine}",
    "recovering": "{place} {is} recovering",
    "backup_failing": "",
    "backup_held": "",
    "backup_damaged": "",
    "backup_late": "",
}
_MINOR: Final = {
    "silent": "{place} {is} not answering",
    "chunks_missing": "some data cannot be found",
    "software_failing": "Atoll has hit a bug on {machine}",
    "tls_certificate": "the TLS certificate of {machine} needs attention",
    "disk_unreliable": "damage keeps appearing on {disk}",
    "backup_filling": "",
    "backup_certificate": "",
    "disk_slow": "{disk} {is} slow",
    "clock_skew": "the clock of {machine} may be wrong",
    "loop_blocked": "Atoll stood still on {machine}",
    "codec_slow": "erasure coding is slow on {machine}",
    "target_refusing": "a webhook is failing",
}
_PHRASES: Final = _SERIOUS | _MINOR
"""By health code. Without a phrase, the message names the cause before its first colon, and explains it after that."""
_EXPLAINED: Final = ("disk_waiting", "requests_failing", "tls_certificate", "clock_skew")


class Cause(NamedTuple):
    words: str
    explanation: str
    is_serious: bool

    def __str__(self) -> str:
        return f"{self.words}: {self.explanation}" if self.explanation else self.words


def causes(cluster: ClusterFacts, reasons: Sequence[Reason], hangs: Sequence[Reason] = ()) -> list[Cause]:
    """One for each code of `reasons`. `hangs`: the warnings about disks that do not answer at all."""
    by_code: dict[str, list[Reason]] = {code: [] for code in _PHRASES}
    for reason in reasons:
        by_code.setdefault("disk_hanging" if reason in hangs else reason["code"], []).append(reason)
    return [_cause(cluster, code, alike) for code, alike in by_code.items() if alike]


def _cause(cluster: ClusterFacts, code: str, reasons: list[Reason]) -> Cause:
    words, _, explanation = reasons[0]["message"].partition(": ")
    if phrase := _PHRASES.get(code):
        peers = [peer for reason in reasons for peer in _peers(cluster, reason)]
        name = disks if "{disk}" in phrase else hosts if "{machine}" in phrase else places
        subjects = name(cluster, peers)
        verbs = {"is": "are", "has": "have"} if subjects[1:] else {"is": "is", "has": "has"}
        words = phrase.format_map(dict.fromkeys(("place", "disk", "machine"), names(subjects)) | verbs)
    return Cause(words, explanation if not phrase or code in _EXPLAINED else "", code in _SERIOUS)


def _peers(cluster: ClusterFacts, reason: Reason) -> list[str]:
    """The peers that a reason is about; if it names none, the subject of its message."""
    if "node" not in reason:
        return [reason["message"].partition(": " if "machine" in reason else " ")[0]]
    whole = reason["message"].split()[0].rstrip(":") == reason.get("machine")
    own = [node["name"] for node in cluster["nodes"] if whole and node["zone"] == reason["machine"]]
    return own or [reason["node"]]


def disks(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """These peers as "PATH on MACHINE", where that is known."""
    known = {
        node["name"]: f"{node['disk']['path']} on {node['zone']}"
        for node in cluster["nodes"]
        if "disk" in node
    }
    return list(dict.fromkeys(known.get(peer, peer) for peer in peers))


def hosts(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """The machines of these peers, if they run under `atoll serve`."""
    known = {node["name"]: node["zone"] for node in cluster["nodes"] if "disk" in node}
    return list(dict.fromkeys(known.get(peer, peer) for peer in peers))


def places(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """As `disks`, with a machine in place of all its disks."""
    zones = {node["name"]: node["zone"] for node in cluster["nodes"] if "machines" in cluster}
    partly = {None, *(zone for peer, zone in zones.items() if peer not in peers)}
    return disks(cluster, [peer if zones.get(peer) in partly else zones[peer] for peer in peers])
