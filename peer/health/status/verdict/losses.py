"""Reports objects that cannot be read any more, because no peer has all their bytes.

A worker on each peer searches for such objects (`peer.objects.damage_search`), and adds them to a replicated list.
"""

import math
from collections.abc import Collection, Iterable

from peer.base.reports.cluster_status import RECHECKING
from peer.base.reports.records import Losses
from peer.base.reports.report import LossReport, Report
from peer.base.times import iso_time
from peer.health.status.faults.data import DataNotFound, ObjectsDamaged
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.repair import CheckingObjects
from peer.health.status.members import Snapshot
from peer.health.status.starts import START_S
from peer.health.status.tolerance.reach import cut_from
from peer.replication.healing.scrub import Scrub
from ring.members import Member


def all_answer(snapshot: Snapshot) -> bool:
    """Whether every member has just answered, and knows which chunks its disk holds. Until then, a chunk that cannot be
    found does not count as lost."""
    out_of_my_reach = cut_from(snapshot.info(snapshot.me))
    answering = {member.id for member in snapshot.answering} - out_of_my_reach
    return all(
        member.id in answering and _knows_its_chunks(snapshot.info(member.id))
        for member in snapshot.epoch.members
    )


def _knows_its_chunks(report: Report) -> bool:
    """Whether the peer has indexed its chunks. The sign is its scrub worker, which starts only after that."""
    return any(worker["name"] == Scrub.name for worker in report.get("healing", {}).get("workers", ()))


def losses(snapshot: Snapshot, *, named: bool = False) -> Losses:
    """Sum up the search for lost objects. With `named`, include the first one's name, which only operators may see."""
    reports = _reports(snapshot, snapshot.living)
    # Each peer that stores the list of lost objects reports its whole length, so the counts are not added up. A peer
    # that is behind may still have entries that were removed since, so it is asked only if no other has a count.
    up_to_date = _reports(
        snapshot, (member for member in snapshot.living if member.id not in snapshot.behind)
    )
    with_count = [report for report in up_to_date if "objects" in report] or reports
    highest = max(with_count, key=lambda report: report.get("objects", 0), default=LossReport())
    scrubbed_us = [snapshot.healing(member.id).get("scrubbed_us", 0) for member in snapshot.living]
    summary: Losses = {
        "objects": highest.get("objects", 0),
        "checking": any(report.get("checking") for report in reports),
        "scrubbed": iso_time(min(scrubbed_us)) if scrubbed_us and all(scrubbed_us) else None,
    }
    if named and "first" in highest:
        summary["first"] = highest["first"]
    return summary


def _reports(snapshot: Snapshot, members: Iterable[Member]) -> list[LossReport]:
    return [snapshot.info(member.id).get("losses", {}) for member in members]


def _since_last_start_s(snapshot: Snapshot) -> float:
    """The time since any answering peer started, perhaps with other disks than before."""
    reports = (snapshot.info(member.id) for member in snapshot.answering)
    return min((report.get("process", {}).get("uptime_s", math.inf) for report in reports), default=math.inf)


def _is_rechecking(snapshot: Snapshot) -> bool:
    """Whether the list of lost objects was last checked before some peer started, which may have brought them back."""
    since_start_s = _since_last_start_s(snapshot)
    reports = _reports(snapshot, snapshot.answering)
    return any(report.get("objects") and report.get("checked_s", 0.0) > since_start_s for report in reports)


def backup_may_be_newer(snapshot: Snapshot) -> bool:
    """Whether a backup has yet to check its target after a start. Only that reveals a snapshot of all disks (BACKUP-6)."""
    is_loading = any(snapshot.info(member.id).get("is_loading_backups") for member in snapshot.answering)
    is_unseen = any(backup.is_unseen and not backup.report["problem"] for backup in snapshot.backups)
    return (is_loading or is_unseen) and _since_last_start_s(snapshot) < START_S


def may_lose_data(snapshot: Snapshot, members: Collection[str], further: int = 0) -> bool:
    """Whether these and `further` members can hold all copies of a chunk, or more fragments than it can spare."""
    count, seats = len(members) + further, snapshot.epoch.seats
    is_beyond_code = (
        seats is not None and count > min(len(seats.member_ids), seats.code.width) - seats.code.k >= 0
    )
    return is_beyond_code or count >= snapshot.epoch.table.width


def with_losses(snapshot: Snapshot, reasons: list[Fault]) -> list[Fault]:
    """Add to the cluster's health `reasons` one for objects that are lost, may be lost, or are being checked."""
    reports = _reports(snapshot, snapshot.living)
    others = [reason for reason in reasons if reason.code != "chunks_missing"]
    may_be_old_disks = any(
        snapshot.info(one).get("losses", {}).get("lacked_chunks") for one in snapshot.damaged
    )
    if lost := losses(snapshot)["objects"]:
        damaged = ObjectsDamaged(lost, may_be_old_disks, case=RECHECKING if _is_rechecking(snapshot) else "")
        # `chunks_missing` advises starting the peers that are down. If none is, it has nothing to add.
        return [damaged, *(reasons if snapshot.dead else others)]
    has_chunks_missing = len(others) < len(reasons)
    if (
        may_be_old_disks
        and not snapshot.dead
        and (has_chunks_missing or may_lose_data(snapshot, snapshot.damaged))
    ):
        return [*others, DataNotFound(are_all_up=True, may_be_old_disks=True)]
    if any(report.get("unsure") for report in reports) and not has_chunks_missing:
        return [*reasons, DataNotFound(are_all_up=not snapshot.dead)]
    if any(report.get("checking") for report in reports):
        return [*reasons, CheckingObjects()]
    return reasons
