"""Lost objects in the cluster's state, from what the workers `damage` report (`peer.objects.damage_search`)."""

from __future__ import annotations

from collections.abc import Iterable

from peer.base.times import iso_time
from peer.base.words import counted
from peer.replication.healing.scrub import Scrub
from peer.reports.advice import advice, step
from peer.reports.records import Losses, Reason
from peer.reports.report import LossReport, Report
from peer.status.members import Snapshot
from peer.status.tolerance.reach import cut_from

IF_IT_STAYS = 'If this stays although all peers answer, see "A file cannot be read" in docs/troubleshoot.md.'


def all_answer(snapshot: Snapshot) -> bool:
    """Whether every member has just answered, and knows what its disk holds: scrub begins only after an adoption."""
    answering = {member.id for member in snapshot.answering} - cut_from(snapshot.info(snapshot.me))
    return all(
        member.id in answering and _scrubs(snapshot.info(member.id)) for member in snapshot.epoch.members
    )


def _scrubs(info: Report) -> bool:
    return any(worker["name"] == Scrub.name for worker in info.get("healing", {}).get("workers", ()))


def losses(snapshot: Snapshot, *, named: bool = False) -> Losses:
    """`named`: with the name of the first object, which only operators may see."""
    told = _reports(snapshot, (member.id for member in snapshot.living))
    # The owners of the list each count all of it. One that was away may still have entries that are gone.
    current = _reports(
        snapshot, (member.id for member in snapshot.living if member.id not in snapshot.behind)
    )
    keepers = [one for one in current if "objects" in one] or told
    most = max(keepers, key=lambda one: one.get("objects", 0), default=LossReport())
    ended = [snapshot.healing(member.id).get("scrubbed_us", 0) for member in snapshot.living]
    found: Losses = {
        "objects": most.get("objects", 0),
        "checking": any(one.get("checking") for one in told),
        "scrubbed": iso_time(min(ended)) if ended and all(ended) else None,
    }
    if named and "first" in most:
        found["first"] = most["first"]
    return found


def _reports(snapshot: Snapshot, members: Iterable[str]) -> list[LossReport]:
    return [snapshot.info(member).get("losses", {}) for member in members]


def with_losses(snapshot: Snapshot, reasons: list[Reason]) -> list[Reason]:
    """Add the reasons about losses. With all peers up, the list says all that `chunks_missing` would."""
    objects, told = losses(snapshot)["objects"], _reports(snapshot, (one.id for one in snapshot.living))
    if objects:
        message = f"{counted(objects, 'object')} cannot be read: no peer has all of the bytes"
        kept = [one for one in reasons if one["code"] != "chunks_missing" or snapshot.dead]
        purpose = "list the damaged files, and restore them with the command that this prints"
        todo = advice(step("run", purpose=purpose, command="atoll repair damaged"))
        return [{"code": "objects_damaged", "message": message, **todo}, *kept]
    if any(one.get("unsure") for one in told) and all(one["code"] != "chunks_missing" for one in reasons):
        doubt: Reason = {"code": "chunks_missing", "message": "some data is on no peer that answers"}
        return [*reasons, doubt if snapshot.dead else doubt | {"remedy": IF_IT_STAYS}]
    if any(one.get("checking") for one in told):
        message = "after `atoll recover epoch` the peers check whether every object still has its bytes"
        return [*reasons, {"code": "catching_up", "message": message}]
    return reasons
