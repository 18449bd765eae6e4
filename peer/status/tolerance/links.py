"""What status says about links between peers that are cut, or lose packets. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from statistics import mean
from typing import Final

from peer.base.words import names
from peer.reports.advice import advice, step
from peer.reports.records import Reason
from peer.status.members import Snapshot

MAX_TOLD: Final = 30
"""Both directions of all links between six machines."""

Link = tuple[str, str]
"""From one member to another."""


def cut_links(snapshot: Snapshot) -> list[Reason]:
    """One reason for each two machines or peers of which one cannot reach the other."""
    groups, reasons = _grouped(snapshot, snapshot.reach.cuts), list[Reason]()
    for (source, target), links in groups.items():
        back = groups.get((target, source), [])
        if back and target < source:
            continue
        unreached = {member for _, member in (*links, *back)}
        message = f"{source} cannot reach {snapshot.describe(unreached)}"
        if back and source != target:
            message = f"{source} and {target} cannot reach each other"
        members = (one for one in snapshot.epoch.members if one.id in unreached)
        addresses = names(sorted(snapshot.addresses(one)["peer_address"] for one in members))
        remedy = (
            f"Check cables, routes and firewalls between {source} and {target}:"
            f" {addresses} must be open for TCP and UDP."
        )
        reasons.append({"code": "link_down", "message": message, "remedy": remedy})
        if snapshot.by_machine:
            first = step("connect", machine=target, purpose=f"{addresses} must be open for TCP and UDP")
            second = step("connect", machine=source, otherwise="that does not help")
            reasons[-1].update(advice(first) if source == target else advice(first, second))
    return reasons[:MAX_TOLD]


def lossy_links(snapshot: Snapshot) -> list[Reason]:
    """One warning for each direction that loses packets."""
    living = {one.id for one in snapshot.living}
    losses = {
        (source, target.id): part
        for target in snapshot.answering
        for source, part in snapshot.info(target.id).get("lossy", {}).items()
        if source in living
    }
    warnings: list[Reason] = []
    for (source, target), links in _grouped(snapshot, losses).items():
        percent = 10 * round(10 * mean(losses[link] for link in links))
        message = f"about {percent} % of the packets from {source} to {target} are lost"
        remedy = f"Check cables, switch ports and load between {names(sorted({source, target}))}."
        warnings.append({"code": "link_lossy", "message": message, "remedy": remedy})
    return warnings[:MAX_TOLD]


def stranded(snapshot: Snapshot, members: Collection[str]) -> list[Reason]:
    """The reason for members that lack a majority, or k holders, only because links are cut."""
    if not members:
        return []
    message = f"requests that are sent to {snapshot.describe(members)} fail: too few peers are in reach there"
    reason: Reason = {"code": "cut_off", "message": message}
    if snapshot.by_machine:
        zones = sorted({one.zone for one in snapshot.epoch.everybody if one.id in members})
        steps = [step("connect", machine=zone) for zone in zones]
        steps[-1]["purpose"] = "meanwhile send clients to machines that reach the others"
        reason.update(advice(*steps))
    return [reason]


def _grouped(snapshot: Snapshot, links: Iterable[Link]) -> dict[tuple[str, str], list[Link]]:
    """The links by the names of their ends, in order."""
    name_of = {one.id: one.zone if snapshot.by_machine else one.name for one in snapshot.epoch.everybody}
    groups: dict[tuple[str, str], list[Link]] = {}
    for source, target in links:
        groups.setdefault((name_of[source], name_of[target]), []).append((source, target))
    return dict(sorted(groups.items()))
