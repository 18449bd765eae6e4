"""Names the cluster's faults in a few words each, for the title and the subtitle: "/mnt/disk2 on nas-1 is full"."""

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from peer.base.reports.cluster_status import MOVING_CODES, PLANNED_CODES, is_unheard_of
from peer.base.words import names
from peer.health.status.faults.codes import Headline
from peer.health.status.faults.disks import UnusableDisk
from peer.health.status.faults.fault import Fault, Words
from peer.health.status.summary import naming
from peer.health.status.summary.facts import LOW_TOLERANCE_CODES, Facts
from peer.health.status.summary.todo import can_wait

CODES_WITHOUT_CAUSE: Final = (
    MOVING_CODES
    | LOW_TOLERANCE_CODES
    | {"no_quorum", "fragments_unreadable", "cut_off", "objects_damaged"}
    | {"restoring", "restore_stopped", "leaving", "copies_waiting"}
)
"""The health codes that only follow from another fault, or have a title of their own."""


class Cause(NamedTuple):
    """One or more faults with the same code and headline."""

    code: str
    words: Words
    is_serious: bool


def leading_causes(facts: Facts) -> list[Cause]:
    """The causes worth naming, the worst first. Serious causes hide all minor ones. Minor causes come from the warnings
    only if the cluster has no reason at all."""
    unnamed = PLANNED_CODES if facts.is_only_moving else CODES_WITHOUT_CAUSE
    reasons = [reason for reason in facts.reasons if reason.code not in unnamed]
    warnings = [
        warning
        for warning in facts.warnings
        if warning.code not in CODES_WITHOUT_CAUSE
        and not (warning.code == "backup_failing" and can_wait(facts, warning))
    ]
    if serious := [fault for fault in reasons + warnings if fault.headline.is_serious]:
        return _causes(facts, serious)
    return _causes(facts, reasons if facts.reasons else warnings)


def _causes(facts: Facts, faults: Sequence[Fault]) -> list[Cause]:
    groups: dict[tuple[str, Headline], list[Fault]] = {}
    for fault in sorted(faults, key=lambda fault: fault.headline.rank):
        groups.setdefault((fault.code, fault.headline), []).append(fault)
    return [
        Cause(code, _words(facts, headline, group), headline.is_serious)
        for (code, headline), group in groups.items()
    ]


def _words(facts: Facts, headline: Headline, group: list[Fault]) -> Words:
    first = group[0]
    if not (template := headline.phrase):
        return first.words()
    peers = [peer for fault in group for peer in _peers(facts, fault)]
    if first.code == "peer_down" and _may_be_starting(facts, peers):
        template = "{place} {is} starting or down"
    if "{disk}" in template:
        placeholder, subjects = "disk", naming.disks(facts.cluster, peers)
    elif "{machine}" in template:
        placeholder, subjects = "machine", naming.machines(facts.cluster, peers)
    else:
        placeholder, subjects = "place", naming.places(facts.cluster, peers)
    verbs = {"is": "are", "has": "have"} if len(subjects) > 1 else {"is": "is", "has": "has"}
    phrase = template.format_map({placeholder: names(subjects), **verbs})
    return Words(phrase, first.words().explanation if headline.explained else "")


def _peers(facts: Facts, fault: Fault) -> list[str]:
    """The peers that a fault is about, or else its disk."""
    if not fault.node:
        return [fault.subject]
    # A fault with `machine` stands for all peers there, unless it only says where an unusable disk is.
    if fault.machine and not isinstance(fault, UnusableDisk):
        return [node["name"] for node in facts.nodes if node["zone"] == fault.machine] or [fault.node]
    return [fault.node]


def _may_be_starting(facts: Facts, peers: Collection[str]) -> bool:
    return facts.has_just_started and all(
        is_unheard_of(node) for node in facts.nodes if node["name"] in peers
    )
