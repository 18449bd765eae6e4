"""Decides whether the cluster is healthy, degraded or unavailable, and lists the reasons and warnings with their advice.

The rules (`rules`) find the faults, each by itself. This module runs them, and then adds the advice that depends on
several faults at once. The verdict never claims more health than is known: a member that may lack copies counts as
lacking them.
"""

from __future__ import annotations

from collections.abc import Iterable

from peer.reports.advice import advice, for_services
from peer.reports.records import Coding, Health, Reason, Verdict
from peer.status import health_texts as texts
from peer.status.capacity import shortage
from peer.status.health_texts import LOST, START
from peer.status.members import Snapshot
from peer.status.placement import rezoning
from peer.status.tolerance.coding import Coded
from peer.status.verdict import machines, missing, rules, stalled_disks
from peer.status.verdict.answers import no_tolerance_warning
from peer.status.verdict.assessment import Assessment, Partitions
from peer.status.verdict.clocks import skew_of
from peer.status.verdict.rules import moves, unhealed

# Released names, some of which are defined elsewhere now.
__all__ = ["LOST", "OF_GROWTH", "START", "Partitions", "moves", "skew_of", "unhealed", "verdict"]

OF_GROWTH = (
    "too_few_peers",
    "seats_vacant",
    "copies_waiting",
    "no_machine_may_fail",
    "no_failures_tolerated",
)
"""The health codes whose remedy is to add a disk or a machine."""


def verdict(snapshot: Snapshot, partitions: Partitions, not_ready: Iterable[str]) -> Health:
    """The cluster is unavailable if some partition is, and otherwise degraded if there is a reason. `not_ready` says
    why this peer does not take part in the ring."""
    cluster = Assessment(snapshot, partitions, not_ready)
    reasons = [
        shortage.with_disk_advice(snapshot, reason) for reason in rules.apply(rules.REASON_RULES, cluster)
    ]
    warnings = rules.apply(rules.WARNING_RULES, cluster)
    state: Verdict = "degraded" if reasons else "healthy"
    if cluster.counts["unavailable"]:
        state = "unavailable"
    if all(warning["code"] != "no_failures_tolerated" for warning in warnings):
        warnings += no_tolerance_warning(state, cluster.tolerates)
    missing.advise(snapshot, reasons)
    if snapshot.by_machine:
        reasons, warnings = (
            machines.merge_by_machine(snapshot, reasons),
            machines.merge_by_machine(snapshot, warnings),
        )
    _advise_rezoning(cluster, warnings)
    _advise_waiting_for_joins(snapshot, reasons + warnings)
    stalled_disks.advise(snapshot, reasons + warnings)
    _adapt_steps_to_services(snapshot, reasons + warnings)
    health: Health = {
        "verdict": state,
        "reasons": reasons,
        "warnings": warnings,
        "tolerates": cluster.tolerates,
        "partitions": cluster.counts,
    }
    if coded := cluster.coded:
        health["tolerates"] = cluster.tolerates if coded.fragments_in_place else 0
        health["coding"] = _coding(cluster, coded, health["tolerates"])
    return health


def _coding(cluster: Assessment, coded: Coded, spare_peers: int) -> Coding:
    snapshot, spare_machines = cluster.snapshot, None
    if cluster.spread is not None:
        for_metadata = snapshot.reach.margin(cluster.spread, snapshot.lacking_or_spreading)
        spare_machines = max(0, coded.margin(for_metadata).machines)
    coding = coded.to_map(spare_peers, spare_machines)
    if cluster.shared_disks and coding["survives_disks"]:
        coding["survives_disks"] = min(coding["survives_disks"], cluster.tolerates)
    return coding


def _advise_rezoning(cluster: Assessment, warnings: list[Reason]) -> None:
    """With three machines or more, copies may share one because a disk was moved there and has kept its old zone."""
    if cluster.spread is None or len(cluster.spread.machines) <= 2:
        return
    for warning in warnings:
        if warning["code"] == "no_machine_may_fail" and (
            steps := rezoning.steps_to_correct_zones(cluster.snapshot)
        ):
            warning.update(advice(*steps))


def _advise_waiting_for_joins(snapshot: Snapshot, faults: list[Reason]) -> None:
    """While peers are joining, and no other member is absent, the operator should wait rather than add or start any."""
    absent, epoch = machines.absent(snapshot), snapshot.epoch
    if not absent <= epoch.joining or any(map(snapshot.disks.is_unusable, absent)):
        return
    joining = list(map(snapshot.display_name, machines.joining(snapshot)))
    are_unseen = (
        absent and epoch.kind == "joint" and all(snapshot.state(member) == "unknown" for member in absent)
    )
    for fault in faults:
        if joining and fault["code"] in OF_GROWTH:
            fault.update(texts.wait_for_join(joining, are_seen=True))
        elif are_unseen and fault["code"] in ("peer_down", "no_quorum"):
            fault.update(texts.wait_for_join(snapshot.display_names(absent), are_seen=False))


def _adapt_steps_to_services(snapshot: Snapshot, faults: list[Reason]) -> None:
    """On machines that `atoll setup` has installed, the steps use systemctl."""
    for fault in faults:
        steps = for_services(fault.get("steps", ()), snapshot.setup_machines)
        if any("service" in step for step in steps):
            fault.update(advice(*steps))
