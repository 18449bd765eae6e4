"""Builds the health reasons and warnings about network links between peers that are cut or lose packets.

Where status groups the peers by machine, all links between two machines are reported as one.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from statistics import mean
from typing import Final

from peer.health.status.faults.fault import Fault
from peer.health.status.faults.network import CutOff, LinkDown, LinkLossy, LinkNarrow
from peer.health.status.members import Snapshot

MAX_TOLD: Final = 30
"""The limit on reported links. It allows for both directions of all links between six machines."""

Link = tuple[str, str]
"""The ids of the sending member and of the receiving member."""


def cut_links(snapshot: Snapshot) -> list[Fault]:
    """One health reason for each pair of machines or peers of which at least one cannot reach the other."""
    groups, reasons = _group_by_names(snapshot, snapshot.reach.cuts), list[Fault]()
    narrow_counts = Counter(source for source, _ in _group_by_names(snapshot, snapshot.reach.narrow))
    for (source, target), links in groups.items():
        reverse_links = groups.get((target, source), [])
        if reverse_links and target < source:
            continue  # the opposite direction has reported this pair
        if not snapshot.reach.narrow.isdisjoint(links):
            # The end with more such links is more likely at fault.
            first, second = sorted((target, source), key=lambda name: -narrow_counts[name])
            reasons.append(LinkNarrow(first, second, by_machine=snapshot.by_machine))
            continue
        reasons.append(
            LinkDown(
                source,
                target,
                snapshot.describe({member for _, member in links}),
                _receiving_addresses(snapshot, links),
                _receiving_addresses(snapshot, reverse_links) if source != target else [],
                by_machine=snapshot.by_machine,
            )
        )
    return reasons[:MAX_TOLD]


def _receiving_addresses(snapshot: Snapshot, links: Iterable[Link]) -> list[str]:
    ids = {member for _, member in links}
    return [
        snapshot.addresses(member)["peer_address"] for member in snapshot.epoch.everybody if member.id in ids
    ]


def doubted_link(snapshot: Snapshot) -> tuple[str, str] | None:
    """The ends of a link that holds back stops, although it does not count as cut. A silent member is a fault already."""
    doubted = [
        (source, target)
        for source, target in snapshot.reach_with_doubts.cuts - snapshot.reach.cuts
        if target not in snapshot.silent
    ]
    return next(iter(_group_by_names(snapshot, doubted)), None)


def lossy_links(snapshot: Snapshot) -> list[Fault]:
    """One warning for each direction of a link that loses packets."""
    living = {member.id for member in snapshot.living}
    losses = {
        (source, target.id): lost_fraction
        for target in snapshot.answering
        for source, lost_fraction in snapshot.info(target.id).get("lossy", {}).items()
        if source in living
    }
    warnings: list[Fault] = []
    for (source, target), links in _group_by_names(snapshot, losses).items():
        percent = 10 * round(10 * mean(losses[link] for link in links))
        warnings.append(LinkLossy(source, target, percent))
    return warnings[:MAX_TOLD]


def cut_off_reason(snapshot: Snapshot, members: Collection[str]) -> list[Fault]:
    """The health reason for `members` that cannot serve requests, because cut links hide too many peers from them."""
    if not members:
        return []
    zones = sorted({member.zone for member in snapshot.epoch.everybody if member.id in members})
    return [CutOff(snapshot.describe(members), zones if snapshot.by_machine else ())]


def _group_by_names(snapshot: Snapshot, links: Iterable[Link]) -> dict[tuple[str, str], list[Link]]:
    """Group the links by the names of the machines or peers at their two ends, sorted by these names."""
    name_of = {
        member.id: member.zone if snapshot.by_machine else member.name for member in snapshot.epoch.everybody
    }
    groups: dict[tuple[str, str], list[Link]] = {}
    for source, target in links:
        groups.setdefault((name_of[source], name_of[target]), []).append((source, target))
    return dict(sorted(groups.items()))
