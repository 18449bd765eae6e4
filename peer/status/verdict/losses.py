"""Reports objects that cannot be read any more, because no peer has all their bytes.

A worker on each peer searches for such objects (`peer.objects.damage_search`), and adds them to a replicated list.
"""

from __future__ import annotations

from collections.abc import Iterable

from peer.base.times import iso_time
from peer.replication.healing.scrub import Scrub
from peer.reports.records import Losses, Reason
from peer.reports.report import LossReport, Report
from peer.status import health_texts as texts
from peer.status.members import Snapshot
from peer.status.tolerance.reach import cut_from
from ring.members import Member

IF_IT_STAYS = texts.IF_IT_STAYS  # a released name


def all_answer(snapshot: Snapshot) -> bool:
    """Whether every member has just answered, and knows which chunks its disk holds. Only then is a chunk that nobody
    has really lost."""
    answering = {member.id for member in snapshot.answering} - cut_from(snapshot.info(snapshot.me))
    return all(
        member.id in answering and _knows_its_chunks(snapshot.info(member.id))
        for member in snapshot.epoch.members
    )


def _knows_its_chunks(report: Report) -> bool:
    """A peer that has lost its database starts the scrub worker only after it has indexed its chunks again."""
    return any(worker["name"] == Scrub.name for worker in report.get("healing", {}).get("workers", ()))


def losses(snapshot: Snapshot, *, named: bool = False) -> Losses:
    """With `named`, include the name of the first lost object, which only operators may see."""
    reports = _reports(snapshot, snapshot.living)
    # Each owner of the list counts all of it. One that was away may still have entries that were removed since.
    up_to_date = _reports(
        snapshot, (member for member in snapshot.living if member.id not in snapshot.behind)
    )
    counting = [report for report in up_to_date if "objects" in report] or reports
    longest = max(counting, key=lambda report: report.get("objects", 0), default=LossReport())
    scrubbed_us = [snapshot.healing(member.id).get("scrubbed_us", 0) for member in snapshot.living]
    summary: Losses = {
        "objects": longest.get("objects", 0),
        "checking": any(report.get("checking") for report in reports),
        "scrubbed": iso_time(min(scrubbed_us)) if scrubbed_us and all(scrubbed_us) else None,
    }
    if named and "first" in longest:
        summary["first"] = longest["first"]
    return summary


def _reports(snapshot: Snapshot, members: Iterable[Member]) -> list[LossReport]:
    return [snapshot.info(member.id).get("losses", {}) for member in members]


def with_losses(snapshot: Snapshot, reasons: list[Reason]) -> list[Reason]:
    """Add the reason for objects that are lost, may be lost, or are being checked.

    Lost objects replace `chunks_missing` if all peers are up, since it then has nothing to add.
    """
    reports = _reports(snapshot, snapshot.living)
    if lost := losses(snapshot)["objects"]:
        others = [reason for reason in reasons if reason["code"] != "chunks_missing" or snapshot.dead]
        return [texts.objects_damaged(lost), *others]
    is_reported = any(reason["code"] == "chunks_missing" for reason in reasons)
    if any(report.get("unsure") for report in reports) and not is_reported:
        return [*reasons, texts.data_not_found(all_are_up=not snapshot.dead)]
    if any(report.get("checking") for report in reports):
        return [*reasons, texts.checking_objects()]
    return reasons
