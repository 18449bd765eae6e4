"""Decides whether the cluster is healthy, degraded or unavailable, and lists its faults with advice.

The `rules` find each fault by itself. This module runs them, and then adds the advice that depends on several faults at
once. The verdict never claims more health than is known: a member that might lack copies counts as lacking them.
"""

from collections.abc import Iterable
from typing import NamedTuple

from peer.base.reports import records
from peer.base.reports.records import Coding, Health, Verdict
from peer.health.status.capacity import shortage
from peer.health.status.faults.advice import advice, for_services
from peer.health.status.faults.disks import DiskFull
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.repair import wait_for_join
from peer.health.status.faults.tolerance import NoFailuresTolerated
from peer.health.status.members import Snapshot
from peer.health.status.placement import rezoning
from peer.health.status.summary.naming import one_of
from peer.health.status.tolerance.coding import Coded
from peer.health.status.verdict import machines, missing, peer_remedies, rules, stalled_disks
from peer.health.status.verdict.assessment import Assessment, Partitions

CURED_BY_GROWTH = (
    "too_few_peers",
    "seats_vacant",
    "copies_waiting",
    "no_machine_may_fail",
    "no_failures_tolerated",
)
"""The health codes whose remedy is to add a disk or a machine."""


class Diagnosis(NamedTuple):
    verdict: Verdict
    reasons: list[Fault]
    warnings: list[Fault]
    tolerates: int
    partitions: records.Partitions
    coding: Coding | None
    """None unless the cluster has erasure-coded data."""

    def to_record(self) -> Health:
        health: Health = {
            "verdict": self.verdict,
            "reasons": [reason.to_record() for reason in self.reasons],
            "warnings": [warning.to_record() for warning in self.warnings],
            "tolerates": self.tolerates,
            "partitions": self.partitions,
        }
        if self.coding:
            health["coding"] = self.coding
        return health


def diagnose(snapshot: Snapshot, partitions: Partitions, not_ready: Iterable[str]) -> Diagnosis:
    """Evaluate a snapshot of the members. `not_ready` says why this peer does not take part in the ring, if it does not."""
    cluster = Assessment(snapshot, partitions, not_ready)
    reasons = rules.apply(rules.REASON_RULES, cluster)
    warnings = rules.apply(rules.WARNING_RULES, cluster)
    verdict: Verdict = "degraded" if reasons else "healthy"
    if cluster.counts["unavailable"]:
        verdict = "unavailable"
    elif not cluster.tolerates and all(warning.code != NoFailuresTolerated.code for warning in warnings):
        warnings.append(NoFailuresTolerated())  # no rule has given a more specific warning

    for reason in reasons:
        if isinstance(reason, DiskFull):
            shortage.advise_full_disk(snapshot, reason)
    missing.add_steps_for_missing_members(snapshot, reasons)
    if snapshot.by_machine:
        reasons = machines.merge_by_machine(snapshot, reasons)
        warnings = machines.merge_by_machine(snapshot, warnings)
    faults = reasons + warnings  # the calls below change them in place
    _advise_rezoning(cluster, warnings)
    _advise_waiting_for_joins(snapshot, faults)
    stalled_disks.advise(snapshot, faults)
    _adapt_steps_to_services(snapshot, faults)

    tolerates, coding = cluster.tolerates, None
    if coded := cluster.coded:
        if not coded.fragments_in_place:  # fragments may be anywhere, so no failure is known to be safe
            tolerates = 0
        coding = _erasure_coding_report(cluster, coded, tolerates)
    return Diagnosis(verdict, reasons, warnings, tolerates, cluster.counts, coding)


def _erasure_coding_report(cluster: Assessment, coded: Coded, peers_may_fail: int) -> Coding:
    snapshot = cluster.snapshot
    machines_may_fail = None  # stays None unless status groups the peers by machine
    needed = ""  # the machines that must not fail, if others may
    if (copies_by_machine := cluster.spread) is not None:
        # A margin says how many machines may fail. Metadata is kept as copies; the fragments can only lower its margin.
        unreliable_members = snapshot.lacking_or_spreading  # down, behind, or still fetching chunks
        metadata_margin = snapshot.reach.margin(copies_by_machine, unreliable_members)  # counts cut links
        margin = coded.margin(metadata_margin)
        machines_may_fail = max(0, margin.machines)
        running = {member.zone for member in snapshot.living} & copies_by_machine.machines
        if not running.issubset(margin.needed):
            needed = one_of(sorted(margin.needed))
    report = coded.to_map(peers_may_fail, machines_may_fail, needed)
    # The report assumes that each member has a physical disk of its own. If some share one, it promises too much.
    if cluster.shared_disks and report["survives_disks"]:
        report["survives_disks"] = min(report["survives_disks"], cluster.tolerates)
    return report


def _advise_rezoning(cluster: Assessment, warnings: list[Fault]) -> None:
    """If no machine may fail although there are three or more, advise correcting the zones of moved disks, if any.

    A disk that is moved to another machine keeps its zone, so two copies can end up on one machine.
    """
    machines_with_copies = cluster.spread.machines if cluster.spread is not None else ()
    if len(machines_with_copies) < 3:
        return
    for warning in warnings:
        if warning.code == "no_machine_may_fail" and (
            steps := rezoning.steps_to_correct_zones(cluster.snapshot)
        ):
            warning.plan = advice(*steps)


def _advise_waiting_for_joins(snapshot: Snapshot, faults: list[Fault]) -> None:
    """While peers are joining and no other member is down, advise waiting instead of adding or starting peers."""
    absent, newly_admitted = peer_remedies.absent(snapshot), snapshot.epoch.joining | snapshot.awaited
    if not absent <= newly_admitted or any(map(snapshot.disks.is_unusable, absent)):
        return  # an established member is down, or a new one has a bad disk: waiting cures neither
    # These include the peers that still wait to be admitted.
    running_joiners = list(map(snapshot.display_name, machines.joining(snapshot)))
    # A new member of which gossip has not heard yet counts as down, but is probably just starting.
    absent_are_starting = bool(absent) and all(snapshot.state(member) == "unknown" for member in absent)
    is_replacement = len(snapshot.epoch.everybody) > len(snapshot.epoch.members)
    may_abort = is_replacement and absent <= snapshot.epoch.joining
    for fault in faults:
        if running_joiners and fault.code in CURED_BY_GROWTH:
            fault.plan = wait_for_join(running_joiners, are_seen=True)
        elif absent_are_starting and fault.code in ("peer_down", "no_quorum"):
            names = snapshot.display_names(absent)
            fault.plan = wait_for_join(names, are_seen=False, may_abort=may_abort)


def _adapt_steps_to_services(snapshot: Snapshot, faults: list[Fault]) -> None:
    """Reword the advice to use systemctl on machines where `atoll setup` has installed Atoll as a service."""
    for fault in faults:
        steps = for_services(fault.steps, snapshot.setup_machines)
        if any("service" in step for step in steps):
            fault.plan = advice(*steps)
