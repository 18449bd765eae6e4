"""The health rules. Each takes an `Assessment` of the cluster, and returns the faults that it finds.

The table in which a rule stands decides whether its faults are reasons or warnings. The tables at the end also fix the order
in which status shows the faults. The wording is in `faults`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from atoll.base.addresses import address_text
from peer.base.reports.cluster_status import MAY_BE_LOST
from peer.health.status import restores
from peer.health.status.capacity import database_disks
from peer.health.status.faults.advice import Advice
from peer.health.status.faults.data import ChunksMissing, NoQuorum, WritesWait
from peer.health.status.faults.disks import ChunksDamaged, RowsDamaged
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.peers import Diverged, NotReady, OldVersion, PeerDown, RolledBack, Silent
from peer.health.status.faults.repair import (
    CatchingUp,
    ChangesMissed,
    CheckingAfterStart,
    ChunksMoving,
    CodedChunksMoving,
    HintsDropped,
    Leaving,
    RingChanging,
)
from peer.health.status.faults.security import CertificateFault
from peer.health.status.faults.tolerance import TooFewPeers
from peer.health.status.members import Snapshot
from peer.health.status.reasons import reasons_of
from peer.health.status.tolerance import links
from peer.health.status.verdict import machines, may_fail, peer_remedies
from peer.health.status.verdict.assessment import Assessment
from peer.health.status.verdict.clocks import wrong_clocks
from peer.health.status.verdict.losses import losses, may_lose_data, with_losses
from peer.health.status.verdict.service import failing_requests
from ring.levels import FLOOR
from ring.members import Member

Rule = Callable[[Assessment], Iterable[Fault]]


def apply(rules: Iterable[Rule], cluster: Assessment) -> list[Fault]:
    return [reason for rule in rules for reason in rule(cluster)]


# --- members that are missing


def _rolled_back(cluster: Assessment) -> Iterator[Fault]:
    snapshot = cluster.snapshot
    if snapshot.diverged:
        yield Diverged(peers=sorted(snapshot.diverged))
    refusing = {member.id for member in snapshot.epoch.members if member.name in snapshot.diverged}
    if peers := snapshot.display_names(snapshot.rolled_back - refusing):
        yield RolledBack(peers)


def _unusable_disks(cluster: Assessment) -> Iterator[Fault]:
    ids = {member.name: member.id for member in cluster.snapshot.epoch.members}
    for fault in cluster.snapshot.disks.member_faults():
        member = ids[fault.node]
        fault.outlook = _removal_outlook(cluster, member) or ""
        fault.is_removable = cluster.is_available and peer_remedies.removable(cluster.snapshot, {member})
        yield fault


def _peers_down(cluster: Assessment) -> Iterator[Fault]:
    """One reason for each member that is down for an unknown cause. A machine whose members are all down gets a single
    reason. Unusable disks and rollbacks are known causes, and have their own rules."""
    snapshot = cluster.snapshot
    for member in snapshot.epoch.members:
        if (
            snapshot.is_living(member.id)
            or snapshot.disks.is_unusable(member.id)
            or member.id in snapshot.rolled_back
        ):
            continue
        siblings = snapshot.machines[member.zone]
        if not snapshot.by_machine or any(snapshot.is_living(sibling.id) for sibling in siblings):
            yield _down(cluster, [member], is_machine=False)
        elif member is siblings[0]:
            yield _down(cluster, siblings, is_machine=True)


def _down(cluster: Assessment, members: Sequence[Member], *, is_machine: bool) -> PeerDown:
    snapshot, first, ids = cluster.snapshot, members[0], {member.id for member in members}
    state, disk = snapshot.state(first.id), snapshot.disks.of_member.get(first.id)
    address = snapshot.dial_address(first.id)
    fault = PeerDown(
        node=first.name,
        machine=first.zone if is_machine else "",
        disk=(disk["path"], first.zone) if disk and not is_machine else None,
        state=state,
        observer=next((member.name for member in snapshot.epoch.members if member.id == snapshot.me), None),
        is_joining=ids <= snapshot.epoch.joining,
        silent_s=0 if state == "unknown" else snapshot.views[first.id].last_heard_s,
        outlook=_removal_outlook(cluster, first.id),
        exit_problem=disk["problem"] if disk and first.id in snapshot.disks.served else "",
        has_lost_database=first in snapshot.without_database,
        address=address_text(*address) if address else "",
    )
    if cluster.is_available:
        fault.is_removable = peer_remedies.removable(snapshot, ids)
        fault.plan = fault.advice_to_start(peer_remedies.remedy_for_down_peer(snapshot, first))
    else:
        fault.plan = peer_remedies.remedy_for_lost_majority(snapshot) or Advice()
    return fault


def _removal_outlook(cluster: Assessment, member: str) -> str | None:
    """Whether and when a dead member will be removed, from this peer's report on repair (`healing`). While data is
    unavailable, that is beside the point."""
    snapshot = cluster.snapshot
    return snapshot.healing(snapshot.me).get("outlook", {}).get(member) if cluster.is_available else None


def _old_versions(cluster: Assessment) -> Iterator[Fault]:
    for member in cluster.snapshot.outdated:
        yield OldVersion(member.name, cluster.snapshot.views[member.id].version)
    if cluster.snapshot.epoch.format_level < FLOOR and cluster.snapshot.epoch.kind == "joint":
        yield WritesWait()


def _no_quorum(cluster: Assessment) -> Iterator[Fault]:
    if not cluster.without_quorum:
        return
    snapshot, remedy = cluster.snapshot, peer_remedies.remedy_for_lost_majority(cluster.snapshot)
    yield NoQuorum(
        cluster.without_quorum,
        # The general hint is needless if the remedy names the machines to bring back or to upgrade.
        with_start_hint=not (snapshot.stranded or snapshot.outdated or (remedy and snapshot.by_machine)),
        emptied=[member.name for member in snapshot.without_database],
        is_rolled_back=any(member.id in snapshot.rolled_back for member in snapshot.without_database),
        plan=remedy,
    )


def _missing_peers(snapshot: Snapshot) -> int:
    copies_required, copies_placed = snapshot.epoch.replicas, snapshot.epoch.table.width
    return copies_required - copies_placed


def _too_few_peers(cluster: Assessment) -> Iterator[Fault]:
    """The ring has fewer peers than replicas. Unusable disks outside the ring then are reasons too, because they could
    provide the missing peers. With enough peers, `_disks_out_of_use` reports them as warnings."""
    snapshot = cluster.snapshot
    if missing := _missing_peers(snapshot):
        yield from snapshot.disks.non_member_faults(needed=True)
        if snapshot.disks.of_member:  # some members are served
            plan = peer_remedies.add_disks_or_machine(snapshot, missing)
        else:
            plan = peer_remedies.remedy_to_add_peer(snapshot)
        yield TooFewPeers(missing, plan=plan)


def _disks_out_of_use(cluster: Assessment) -> Sequence[Fault]:
    return [] if _missing_peers(cluster.snapshot) else cluster.snapshot.disks.non_member_faults()


# --- data that is being moved or repaired


def _leaving(cluster: Assessment) -> Iterator[Fault]:
    for name in machines.leaving(cluster.snapshot):
        yield Leaving(cluster.snapshot.display_name(name))


def moves(snapshot: Snapshot) -> list[Fault]:
    """The faults that new owners still have partitions to merge or fetch."""
    healing = [snapshot.healing(member.id) for member in snapshot.living]
    reasons: list[Fault] = []
    is_ring_changing = snapshot.epoch.kind == "joint"
    if is_ring_changing:
        merging = sum(report.get("merging", 0) for report in healing)
        reasons.append(RingChanging(merging, machines.queued(snapshot)))
    fetching = [report.get("fetching", 0) for report in healing]
    if snapshot.is_checking_after_start:
        reasons.append(CheckingAfterStart())
    elif any(fetching) and snapshot.has_fragments:
        reasons.append(CodedChunksMoving(min(snapshot.epoch.table.partitions, max(fetching))))
    elif any(fetching):
        reasons.append(ChunksMoving(sum(fetching)))
    return reasons


def unhealed(snapshot: Snapshot) -> list[Fault]:
    """The faults of living members that may lack copies."""
    return [*_members_behind(snapshot), *_damage(snapshot), *_missed_changes(snapshot)]


def _members_behind(snapshot: Snapshot) -> Iterator[Fault]:
    for member in snapshot.living:
        if member.id in snapshot.behind and not snapshot.disks.is_unusable(member.id):
            if member.id in snapshot.silent:
                yield Silent(member.name)
            elif snapshot.healing(member.id).get("starting"):
                yield CatchingUp(member.name, case="starting")
            else:
                yield CatchingUp(member.name)


def _damage(snapshot: Snapshot) -> Iterator[Fault]:
    is_repairable = not losses(snapshot)["objects"] and len(snapshot.epoch.members) > 1
    doubtful = snapshot.damaged | snapshot.behind | snapshot.dead | snapshot.with_missed_writes
    # A write may have skipped a further member, and only a dead one may have the hint.
    may_be_lost = not is_repairable or may_lose_data(snapshot, doubtful, further=1 if snapshot.dead else 0)
    for member in snapshot.living:
        if count := snapshot.healing(member.id).get("damaged"):
            # After a start with the wrong disk, the others may not have noticed yet that they lack these chunks, too.
            report = snapshot.info(member.id).get("losses", {})
            is_in_doubt = may_be_lost or (report.get("lacked_chunks") and report.get("is_search_due"))
            yield ChunksDamaged(
                member.name,
                count,
                is_repairable,
                snapshot.has_fragments,
                case=MAY_BE_LOST if is_in_doubt else "",
            )
        if count := snapshot.healing(member.id).get("damaged_rows"):
            yield RowsDamaged(member.name, count, is_repairable=is_repairable)


def _missed_changes(snapshot: Snapshot) -> Iterator[Fault]:
    healing = [snapshot.healing(member.id) for member in snapshot.living]
    hints = (entry for report in healing for entry in report.get("hints", {}).items())
    if waiting := sum(count for owner, count in hints if snapshot.is_living(owner)):
        yield ChangesMissed(waiting)
    if snapshot.hints_dropped:
        yield HintsDropped()
    if missing := sum(report.get("missing", 0) for report in healing):
        yield ChunksMissing(missing)


# --- certificates and keys


def _peer_warnings(cluster: Assessment) -> list[Fault]:
    """The warnings from the peers' own reports, except those that another rule reports in their place."""
    refused = _refused_certificates(cluster)
    warnings = [warning for warning in cluster.peer_warnings if warning not in refused]
    if cluster.keyless.peers:  # `_missing_key` reports the peers without the master key
        return [warning for warning in warnings if warning.code != "encryption_key"]
    return warnings


def _missing_key(cluster: Assessment, *, as_reasons: bool) -> list[Fault]:
    """The peers that lack a needed master key. Both tables have this rule, and `keyless.degrades` picks one of them."""
    return cluster.keyless.faults() if cluster.keyless.degrades == as_reasons else []


def _refused_certificates(cluster: Assessment) -> Sequence[Fault]:
    """If clients refuse the certificate of every peer, all certificate warnings of served peers become reasons."""
    of_served_peers = [
        warning
        for warning in cluster.peer_warnings
        if isinstance(warning, CertificateFault) and warning.steps  # only served peers get steps
    ]
    refused_count = sum(warning.is_refused for warning in of_served_peers)
    return of_served_peers if refused_count == len(cluster.snapshot.answering) else []


# --- what may fail


def _no_machine_may_fail(cluster: Assessment) -> list[Fault]:
    snapshot = cluster.snapshot
    # `spread` knows which machines have the copies. It is None unless status groups the peers by machine.
    if cluster.spread is None or not cluster.is_available:
        return []
    warnings = may_fail.copies_waiting_warning(snapshot.epoch, snapshot) + may_fail.tolerance_warnings(
        snapshot, cluster.spread, cluster.spare_peers
    )
    if cluster.coded and all(warning.code != "no_machine_may_fail" for warning in warnings):
        warnings += cluster.coded.exposed(cluster.spare_peers)  # the same check for erasure-coded fragments
    return warnings


STORAGE_RULES: Final[Sequence[Rule]] = (
    _rolled_back,
    _unusable_disks,
    _peers_down,
    _old_versions,
    _no_quorum,
    lambda cluster: cluster.coded.reasons() if cluster.coded else [],
    lambda cluster: failing_requests(cluster.snapshot.reports),
    _too_few_peers,
    _leaving,
    lambda cluster: moves(cluster.snapshot),
    lambda cluster: unhealed(cluster.snapshot),
    lambda cluster: reasons_of(cluster.snapshot.reports),
    lambda cluster: database_disks.faults(cluster.snapshot, full=True),
)
"""A part of REASON_RULES. It is separate because `with_losses` amends its results if objects are lost."""
REASON_RULES: Final[Sequence[Rule]] = (
    lambda cluster: links.cut_links(cluster.snapshot),
    lambda cluster: links.cut_off_reason(cluster.snapshot, cluster.cut_off if cluster.is_available else ()),
    lambda cluster: with_losses(cluster.snapshot, apply(STORAGE_RULES, cluster)),
    lambda cluster: map(NotReady, cluster.not_ready),
    lambda cluster: restores.stopped_restore(cluster.snapshot),
    lambda cluster: _missing_key(cluster, as_reasons=True),
    _refused_certificates,
)
WARNING_RULES: Final[Sequence[Rule]] = (
    lambda cluster: [disk.warning() for disk in cluster.vital_disks],  # disks that several members depend on
    lambda cluster: restores.running_restore(cluster.snapshot),
    _disks_out_of_use,
    _peer_warnings,
    lambda cluster: database_disks.faults(cluster.snapshot, full=False),
    lambda cluster: wrong_clocks(cluster.snapshot),
    lambda cluster: links.lossy_links(cluster.snapshot),
    lambda cluster: _missing_key(cluster, as_reasons=False),
    lambda cluster: [warning for backup in cluster.snapshot.backups for warning in backup.warnings()],
    lambda cluster: cluster.coded.warnings() if cluster.coded else [],
    _no_machine_may_fail,
)
