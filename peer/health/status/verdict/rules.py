"""The health rules. Each takes an `Assessment` of the cluster, and returns a record for each fault that it finds.

The table in which a rule stands decides whether its faults are reasons or warnings. The tables at the end also fix the order
in which status shows the faults. The wording is in `health_texts`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from atoll.base.addresses import address_text
from peer.base.reports.cluster_status import MAY_BE_LOST
from peer.base.reports.records import Reason
from peer.health.status import restores
from peer.health.status.capacity import database_disks
from peer.health.status.faults import texts
from peer.health.status.members import Snapshot
from peer.health.status.reasons import reasons_of
from peer.health.status.tolerance import links
from peer.health.status.verdict import machines, may_fail, peer_remedies
from peer.health.status.verdict.assessment import Assessment
from peer.health.status.verdict.clocks import wrong_clocks
from peer.health.status.verdict.losses import losses, may_lose_data, with_losses
from peer.health.status.verdict.service import failing_requests
from ring.eviction import duration_text
from ring.levels import FLOOR
from ring.members import Member

Rule = Callable[[Assessment], Iterable[Reason]]


def apply(rules: Iterable[Rule], cluster: Assessment) -> list[Reason]:
    return [reason for rule in rules for reason in rule(cluster)]


# --- members that are missing


def _rolled_back(cluster: Assessment) -> Iterator[Reason]:
    snapshot = cluster.snapshot
    if snapshot.diverged:
        yield texts.diverged(sorted(snapshot.diverged))
    refusing = {member.id for member in snapshot.epoch.members if member.name in snapshot.diverged}
    if peers := snapshot.display_names(snapshot.rolled_back - refusing):
        yield texts.rolled_back(peers)


def _unusable_disks(cluster: Assessment) -> Iterator[Reason]:
    ids = {member.name: member.id for member in cluster.snapshot.epoch.members}
    for reason in cluster.snapshot.disks.member_faults():
        member = ids[reason["node"]]
        if outlook := _removal_outlook(cluster, member):
            reason["message"] += texts.removal_outlook(reason["node"], outlook)
        if cluster.is_available and peer_remedies.removable(cluster.snapshot, {member}):
            reason["removable"] = True
        yield reason


def _peers_down(cluster: Assessment) -> Iterator[Reason]:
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
            yield _down(cluster, siblings, is_machine=True) | {"machine": member.zone}


def _down(cluster: Assessment, members: Sequence[Member], *, is_machine: bool) -> Reason:
    snapshot, first = cluster.snapshot, members[0]
    absence = _absence(cluster, members, is_machine=is_machine)
    reason = texts.peer_down(absence) | {"node": first.name}
    if not cluster.is_available:
        return reason | {"remedy": peer_remedies.remedy_for_lost_majority(snapshot)}
    if peer_remedies.removable(snapshot, {member.id for member in members}):
        reason["removable"] = True
    return reason | {
        "remedy": texts.if_starting(absence) + peer_remedies.remedy_for_down_peer(snapshot, first)
    }


def _absence(cluster: Assessment, members: Sequence[Member], *, is_machine: bool) -> texts.Absence:
    snapshot, first = cluster.snapshot, members[0]
    state, disk = snapshot.state(first.id), snapshot.disks.of_member.get(first.id)
    silent_s = 0 if state == "unknown" else snapshot.views[first.id].last_heard_s
    address = snapshot.dial_address(first.id)
    return texts.Absence(
        name=first.zone if is_machine else first.name,
        disk=(disk["path"], first.zone) if disk and not is_machine else None,
        state=state,
        observer=next((member.name for member in snapshot.epoch.members if member.id == snapshot.me), None),
        is_joining=snapshot.epoch.joining.issuperset(member.id for member in members),
        silent_for=duration_text(silent_s) if silent_s >= 1 else "",
        outlook=_removal_outlook(cluster, first.id),
        exit_problem=disk["problem"] if disk and first.id in snapshot.disks.served else "",
        lost_database=first in snapshot.without_database,
        address=address_text(*address) if address else "",
    )


def _removal_outlook(cluster: Assessment, member: str) -> str | None:
    """Whether and when a dead member will be removed, from this peer's report on repair (`healing`). While data is
    unavailable, that is beside the point."""
    snapshot = cluster.snapshot
    return snapshot.healing(snapshot.me).get("outlook", {}).get(member) if cluster.is_available else None


def _old_versions(cluster: Assessment) -> Iterator[Reason]:
    for member in cluster.snapshot.outdated:
        yield texts.old_version(member.name, cluster.snapshot.views[member.id].version)
    if cluster.snapshot.epoch.format_level < FLOOR and cluster.snapshot.epoch.kind == "joint":
        yield texts.writes_wait()


def _no_quorum(cluster: Assessment) -> Iterator[Reason]:
    if not cluster.without_quorum:
        return
    snapshot, remedy = cluster.snapshot, peer_remedies.remedy_for_lost_majority(cluster.snapshot)
    reason = texts.no_quorum(
        cluster.without_quorum,
        # The general hint is needless if the remedy names the machines to bring back or to upgrade.
        with_start_hint=not (snapshot.stranded or snapshot.outdated or (remedy and snapshot.by_machine)),
        emptied=[member.name for member in snapshot.without_database],
        rolled_back=any(member.id in snapshot.rolled_back for member in snapshot.without_database),
    )
    yield (reason | {"remedy": remedy}) if remedy else reason


def _missing_peers(snapshot: Snapshot) -> int:
    copies_required, copies_placed = snapshot.epoch.replicas, snapshot.epoch.table.width
    return copies_required - copies_placed


def _too_few_peers(cluster: Assessment) -> Iterator[Reason]:
    """The ring has fewer peers than replicas. Unusable disks outside the ring then are reasons too, because they could
    provide the missing peers. With enough peers, `_disks_out_of_use` reports them as warnings."""
    snapshot = cluster.snapshot
    if missing := _missing_peers(snapshot):
        yield from snapshot.disks.non_member_faults(needed=True)
        reason = texts.too_few_peers(missing) | {"remedy": peer_remedies.remedy_to_add_peer(snapshot)}
        if snapshot.disks.of_member:  # some members are served
            reason.update(peer_remedies.add_disks_or_machine(snapshot, missing))
        yield reason


def _disks_out_of_use(cluster: Assessment) -> list[Reason]:
    return [] if _missing_peers(cluster.snapshot) else cluster.snapshot.disks.non_member_faults()


# --- data that is being moved or repaired


def _leaving(cluster: Assessment) -> Iterator[Reason]:
    for name in machines.leaving(cluster.snapshot):
        yield texts.leaving(cluster.snapshot.display_name(name))


def moves(snapshot: Snapshot) -> list[Reason]:
    """The faults that new owners still have partitions to merge or fetch."""
    healing = [snapshot.healing(member.id) for member in snapshot.living]
    reasons = []
    is_ring_changing = snapshot.epoch.kind == "joint"
    if is_ring_changing:
        merging = sum(report.get("merging", 0) for report in healing)
        reasons.append(texts.ring_changing(merging, machines.queued(snapshot)))
    fetching = [report.get("fetching", 0) for report in healing]
    if snapshot.is_checking_after_start:
        reasons.append(texts.checking_after_start())
    elif any(fetching) and snapshot.has_fragments:
        reasons.append(texts.coded_chunks_moving(min(snapshot.epoch.table.partitions, max(fetching))))
    elif any(fetching):
        reasons.append(texts.chunks_moving(sum(fetching)))
    return reasons


def unhealed(snapshot: Snapshot) -> list[Reason]:
    """The faults of living members that may lack copies."""
    return [*_members_behind(snapshot), *_damage(snapshot), *_missed_changes(snapshot)]


def _members_behind(snapshot: Snapshot) -> Iterator[Reason]:
    for member in snapshot.living:
        if member.id in snapshot.behind and not snapshot.disks.is_unusable(member.id):
            if member.id in snapshot.silent:
                yield texts.silent(member.name)
            elif snapshot.healing(member.id).get("starting"):
                yield texts.catching_up(member.name) | {"case": texts.STARTING}
            else:
                yield texts.catching_up(member.name)


def _damage(snapshot: Snapshot) -> Iterator[Reason]:
    is_repairable = not losses(snapshot)["objects"] and len(snapshot.epoch.members) > 1
    doubtful = snapshot.damaged | snapshot.behind | snapshot.dead | snapshot.with_missed_writes
    # A write may have skipped a further member, and only a dead one may have the hint.
    may_be_lost = not is_repairable or may_lose_data(snapshot, doubtful, further=1 if snapshot.dead else 0)
    for member in snapshot.living:
        if count := snapshot.healing(member.id).get("damaged"):
            reason = texts.chunks_damaged(
                member.name, count, has_fragments=snapshot.has_fragments, is_repairable=is_repairable
            )
            # After a start with the wrong disk, the others may not have noticed yet that they lack these chunks, too.
            report = snapshot.info(member.id).get("losses", {})
            is_in_doubt = may_be_lost or (report.get("lacked_chunks") and report.get("is_search_due"))
            yield reason | {"case": MAY_BE_LOST} if is_in_doubt else reason
        if count := snapshot.healing(member.id).get("damaged_rows"):
            yield texts.rows_damaged(member.name, count, is_repairable=is_repairable)


def _missed_changes(snapshot: Snapshot) -> Iterator[Reason]:
    healing = [snapshot.healing(member.id) for member in snapshot.living]
    hints = (entry for report in healing for entry in report.get("hints", {}).items())
    if waiting := sum(count for owner, count in hints if snapshot.is_living(owner)):
        yield texts.changes_missed(waiting)
    if snapshot.hints_dropped:
        yield texts.hints_dropped()
    if missing := sum(report.get("missing", 0) for report in healing):
        yield texts.chunks_missing(missing)


# --- certificates and keys


def _peer_warnings(cluster: Assessment) -> list[Reason]:
    """The warnings from the peers' own reports, except those that another rule reports in their place."""
    refused = _refused_certificates(cluster)
    warnings = [warning for warning in cluster.peer_warnings if warning not in refused]
    if cluster.keyless.peers:  # `_missing_key` reports the peers without the master key
        return [warning for warning in warnings if warning["code"] != "encryption_key"]
    return warnings


def _missing_key(cluster: Assessment, *, as_reasons: bool) -> list[Reason]:
    """The peers that lack a needed master key. Both tables have this rule, and `keyless.degrades` picks one of them."""
    return cluster.keyless.faults() if cluster.keyless.degrades == as_reasons else []


def _refused_certificates(cluster: Assessment) -> list[Reason]:
    """If clients refuse the certificate of every peer, all certificate warnings of served peers become reasons."""
    of_served_peers = [
        warning
        for warning in cluster.peer_warnings
        if warning["code"] == "tls_certificate" and "steps" in warning  # only served peers get steps
    ]
    refused_count = sum("refused" in warning for warning in of_served_peers)
    return of_served_peers if refused_count == len(cluster.snapshot.answering) else []


# --- what may fail


def _no_machine_may_fail(cluster: Assessment) -> list[Reason]:
    snapshot = cluster.snapshot
    # `spread` knows which machines have the copies. It is None unless status groups the peers by machine.
    if cluster.spread is None or not cluster.is_available:
        return []
    warnings = may_fail.copies_waiting_warning(snapshot.epoch, snapshot) + may_fail.tolerance_warnings(
        snapshot, cluster.spread, cluster.spare_peers
    )
    if cluster.coded and all(warning["code"] != "no_machine_may_fail" for warning in warnings):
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
    lambda cluster: map(texts.not_ready, cluster.not_ready),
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
