"""What to do about disks that are full or filling, under `atoll serve`. It is one piece of advice for all of them."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

from peer.reports.advice import Step, advice, either, step
from peer.reports.records import Reason
from peer.status.capacity import forecast, room
from peer.status.members import Snapshot, in_order
from peer.storage.datadir import floor_bytes
from ring.expansion import TARGET_FILL, Load, disks_needed
from ring.members import ACTIVE, Member

MIN_DISK_BYTES = 300 * 10**6
FORMATTED = 0.9
"""A file system offers at least this part of its size to files."""
FOREIGN = "move the files of other programs away; delete none of Atoll's"
WAIT = step("wait", purpose="the data has moved to the disks that have room, and its old copies are deleted")


def load_of(snapshot: Snapshot) -> Load:
    """The stored data, judged by each member from its share. One that still fetches tells too little, and one that has
    yet to delete what it gave away too much."""
    epoch = snapshot.epoch
    data = forecast.stored(epoch, {one.id: snapshot.info(one.id) for one in snapshot.answering})
    scales = {
        one.id: snapshot.info(one.id).get("used_bytes", 0) / due
        for one in snapshot.answering
        if (due := data.of(one.id, epoch))
    }
    whole = (scales[one] for one in scales.keys() - snapshot.lacking_fragments - epoch.joining)
    settled = (scale for one, scale in scales.items() if not _sheds(snapshot, one))
    scale = max([min(whole, default=1.0), *settled]) * epoch.table.partitions
    small, large = (room.coarse(round(size * scale)) for size in (data.small, data.copies + data.coded))
    return Load(small, large, epoch.replicas, epoch.code)


def _sheds(snapshot: Snapshot, member: str) -> bool:
    workers = snapshot.healing(member).get("workers", ())
    deletes = any(one["name"] == "garbage" and one["queue"] for one in workers)
    return deletes or snapshot.may_have_misplaced(member)


def free_after_moves(snapshot: Snapshot) -> dict[str, int]:
    """`room.free_bytes`, less what members have yet to fetch."""
    epoch, free = snapshot.epoch, room.free_bytes(snapshot.epoch, snapshot.infos)
    if fetching := free.keys() & (snapshot.lacking_fragments | epoch.joining):
        due = load_of(snapshot).spread([one for one in epoch.members if one.state == ACTIVE])
        for one in fetching:
            owed = max(0, round(due.get(one, 0)) - snapshot.info(one).get("used_bytes", 0))
            free[one] = max(0, free[one] - owed)
    return free


def with_disk_advice(snapshot: Snapshot, reason: Reason) -> Reason:
    """The reason; a `disk_full` with its disk in place of its peer, and with `steps_for_room`."""
    if reason["code"] != "disk_full":
        return reason
    member = next(one for one in snapshot.epoch.members if one.name == reason["node"])
    if not (disk := snapshot.disks.of_member.get(member.id)):
        return reason
    why = snapshot.info(member.id).get("full") or "no details yet"
    reason = reason | {"message": f"{disk['path']} on {member.zone} is full: {why}"}
    return reason | advice(*steps) if (steps := steps_for_room(snapshot)) else reason


@lru_cache(maxsize=1)
def steps_for_room(snapshot: Snapshot) -> list[Step]:
    """What gives room for the wanted replicas, and to spare: first the space that the disks have, then new disks.
    Empty if there is room, or if the peers do not report theirs."""
    epoch, free = snapshot.epoch, room.free_bytes(snapshot.epoch, snapshot.infos)
    if not (free and snapshot.disks.of_member):
        return []
    rooms = {one: one.weight for one in epoch.members if one.state == ACTIVE}
    used = {one: snapshot.info(one.id).get("used_bytes", 0) for one in rooms if one.id in free}
    for one, size in used.items():
        info = snapshot.info(one.id)
        rooms[one] = min(size + free[one.id] + _returning(snapshot, one), info["storage"]["room_bytes"])
    load = load_of(snapshot)._replace(replicas=max(epoch.replicas, epoch.wanted_replicas))
    due = load.spread(list(rooms))
    tight = [one for one, size in used.items() if max(size, due[one.id]) >= TARGET_FILL * rooms[one]]
    regained, steps = dict(rooms), list[Step]()
    for one in in_order([one for one in used if one in tight or _returning(snapshot, one)]):
        if unused := _unused(snapshot, one, rooms[one]):
            first, regained[one] = unused
            steps += [first] * (first not in steps)
    disks = _new_disks(snapshot, load, rooms)
    if steps:
        return either(steps + _new_disks(snapshot, load, regained), "you cannot spare that space", disks)
    frees = any(_returning(snapshot, one) for one in used if one not in tight)
    if _is_moving(snapshot) or (not disks and (frees or any(_sheds(snapshot, one.id) for one in tight))):
        return [WAIT]
    disks = _with_fewer_copies(snapshot, load, rooms, disks)
    return disks and either(disks, "you would rather store less", [step("delete")])


def _with_fewer_copies(
    snapshot: Snapshot, load: Load, rooms: Mapping[Member, int], disks: list[Step]
) -> list[Step]:
    """`disks`, and a cheaper alternative if the first new disks would only raise the number of copies."""
    copies = snapshot.epoch.replicas
    fewer = _new_disks(snapshot, load._replace(replicas=copies), rooms) if copies < load.replicas else []
    if not 0 < _count(fewer) < _count(disks):
        return disks
    remark = (
        f"the first new disks raise the copies to {load.replicas} and add no room, however large they are"
    )
    keep = step("run", purpose="first fix that number", command=f"atoll ring set-replicas {copies}")
    case = (
        "one copy is enough, although any failed disk then loses data"
        if copies == 1
        else f"{copies} copies are enough"
    )
    return either([*disks[:-1], disks[-1] | {"purpose": remark}], case, [keep, *fewer])


def _count(disks: list[Step]) -> int:
    return sum(one["count"] for one in disks)


def _returning(snapshot: Snapshot, member: Member) -> int:
    """The bytes that a full member has deleted, and its file system has yet to get back."""
    info = snapshot.info(member.id)
    return info["storage"].get("dying_bytes", 0) if info.get("full") else 0


def _is_moving(snapshot: Snapshot) -> bool:
    """Whether a member that has room is joining or fetching; or is silent while others give data away."""
    able = {one.id for one in snapshot.living} - snapshot.full - snapshot.read_only
    if not able.isdisjoint(snapshot.silent) and any(_sheds(snapshot, one.id) for one in snapshot.living):
        return True
    arriving = any(disk["state"] == "new" for disk in snapshot.disks.others.values())
    return arriving or any(
        one in snapshot.epoch.joining or snapshot.healing(one).get("fetching") for one in able
    )


def _unused(snapshot: Snapshot, member: Member, has: int) -> tuple[Step, int] | None:
    """How a member that `has` so much room gets far more of its own disk, and its room then."""
    info, disk = snapshot.info(member.id), snapshot.disks.of_member.get(member.id)
    if not disk or "disk_bytes" not in info or not snapshot.is_living(member.id):
        return None
    size, storage = info["disk_bytes"], info["storage"]
    sharers = sum(
        snapshot.info(one.id).get("file_system") == info.get("file_system") for one in snapshot.living
    )
    possible = _room_on(int(FORMATTED * size)) // sharers
    if (apart := info.get("rows_apart")) and not info.get("takes_rows"):
        return step("free", machine=member.zone, path=apart[1], purpose=FOREIGN), possible
    if has >= TARGET_FILL * possible:
        return None
    if 0 < room.capacity_of(info) < storage["room_bytes"]:
        return step("raise_capacity", machine=member.zone), storage["room_bytes"]
    return step("free", machine=member.zone, path=disk["path"], purpose=FOREIGN), possible


def _room_on(disk_bytes: int) -> int:
    """What a disk holds beside its floor and ballast."""
    return disk_bytes - floor_bytes(disk_bytes) * 5 // 4


def _new_disks(snapshot: Snapshot, load: Load, rooms: Mapping[Member, int]) -> list[Step]:
    """The fewest disks of a size that the cluster has; of these the smallest."""
    plans = []
    known = tuple((one, room.coarse(size)) for one, size in rooms.items())
    for model in (pick(rooms, key=lambda one: one.weight) for pick in (min, max)):
        # The --capacity of a machine also limits its new disks.
        limit = room.capacity_of(snapshot.info(model.id))
        size = max(MIN_DISK_BYTES, limit + 2 * floor_bytes(limit) if limit else model.weight)
        if (added := disks_needed(load, known, limit or size, limit or _room_on(size))) is not None:
            plans.append((added.total(), size, sorted(added.items())))
    _, size, zones = min(plans, default=(0, 0, []))
    return [step("add_disks", machine=zone, count=count, bytes=size) for zone, count in zones]
