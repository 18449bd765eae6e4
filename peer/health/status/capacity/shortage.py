"""Advises the operator on disks that are full or filling up: free some space, wait, add disks, or delete data.

The ring spreads data over all disks, so there is one piece of advice for the whole cluster. Start at `steps_for_room`.
Advice is given only for machines that run the supervisor `atoll serve`, because only they report their disks.

The goal is that no member uses more than TARGET_FILL of its room. A member is *shedding* while it holds data that it is
going to delete or hand over.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

from peer.base.reports.steps import Step
from peer.health.status.capacity import forecast
from peer.health.status.capacity.room import capacity_of, free_bytes, rounded_coarsely
from peer.health.status.capacity.space import held_by_old_segments
from peer.health.status.faults.advice import advice, step, with_alternative
from peer.health.status.faults.disks import FREE_INODES, NO_DELETIONS, DiskFull, ServedDisk
from peer.health.status.members import Snapshot, in_order
from peer.health.status.reasons import database_refusal
from peer.storage.datadir import floor_bytes
from ring.expansion import TARGET_FILL, Load, disks_needed
from ring.members import ACTIVE, Member

MIN_DISK_BYTES = 300 * 10**6
"""The advice never names a smaller disk."""
MIN_USABLE_FRACTION = 0.9
"""A file system makes at least this fraction of its disk available to files."""
MOVE_OTHER_FILES = "move the files of other programs away; delete none of Atoll's"
DELETE_SNAPSHOTS = f"delete snapshots, which keep deleted data, or {MOVE_OTHER_FILES}"
SEE_NOTE = "Atoll's old segments keep deleted data; the note in `atoll status` says how it is freed"
WAIT = step("wait", purpose="the data has moved to the disks that have room, and its old copies are deleted")
"""Reads "wait until the data has moved ..."."""


def _estimate_load(snapshot: Snapshot) -> Load:
    """Estimate the bytes of data in the cluster, each counted once. `Load.spread` divides them among members.

    Large chunks are counted apart from small ones, because only they can be erasure-coded.
    """
    epoch = snapshot.epoch
    reports = {member.id: snapshot.info(member.id) for member in snapshot.answering}
    average_partition = forecast.estimate_stored(epoch, reports)
    # Data in motion distorts that average. Each member suggests a correction: what it holds, over what it should hold.
    corrections = {
        member_id: _used_bytes(snapshot, member_id) / expected_bytes
        for member_id in reports
        if (expected_bytes := average_partition.of(member_id, epoch))
    }
    # A member that sheds nothing may still lack data, so the true correction is at least its own. A member that lacks
    # nothing may still hold too much, so the true correction is at most its own.
    lacking = _members_lacking_data(snapshot)
    lower_limits = [factor for member, factor in corrections.items() if not _is_shedding(snapshot, member)]
    upper_limits = [factor for member, factor in corrections.items() if member not in lacking]
    # Use the tightest upper limit, but never less than a lower limit.
    correction = max([min(upper_limits, default=1.0), *lower_limits])
    scale = correction * epoch.table.partitions
    # Large chunks count as `coded_bytes`, even those that are still stored as copies.
    small, large = average_partition.small, average_partition.copies + average_partition.coded
    return Load(
        copied_bytes=rounded_coarsely(round(small * scale)),
        coded_bytes=rounded_coarsely(round(large * scale)),
        replicas=epoch.replicas,
        code=epoch.code,
    )


def _members_lacking_data(snapshot: Snapshot) -> frozenset[str]:
    """The members that may not have all of their share yet, whether of copies or of fragments."""
    return snapshot.lacking_fragments | snapshot.epoch.joining


def _is_shedding(snapshot: Snapshot, member: str) -> bool:
    workers = snapshot.healing(member).get("workers", ())
    is_deleting = any(worker["name"] == "garbage" and worker["queue"] for worker in workers)
    return is_deleting or snapshot.may_have_misplaced(member)


def free_after_moves(snapshot: Snapshot) -> dict[str, int]:
    """Each member's free bytes once it has fetched the data that it still lacks, by id."""
    epoch, free = snapshot.epoch, free_bytes(snapshot.epoch, snapshot.infos)
    if fetching := free.keys() & _members_lacking_data(snapshot):
        active = [member for member in epoch.members if member.state == ACTIVE]
        expected = _estimate_load(snapshot).spread(active)
        for member_id in fetching:
            to_fetch = max(0, round(expected.get(member_id, 0)) - _used_bytes(snapshot, member_id))
            free[member_id] = max(0, free[member_id] - to_fetch)
    return free


def advise_full_disk(snapshot: Snapshot, fault: DiskFull) -> None:
    """If a supervisor lists the peer's disk, make the fault name that disk, and add the steps for room."""
    member = next(member for member in snapshot.epoch.members if member.name == fault.node)
    if not (disk := snapshot.disks.of_member.get(member.id)):
        return
    report = snapshot.info(member.id)
    fault.disk = ServedDisk(member.zone, disk["path"])
    fault.cause, fault.database_refusal = report.get("full", ""), database_refusal(report)
    if steps := steps_for_room(snapshot):
        fault.plan = advice(*steps)


@lru_cache(maxsize=1)
def steps_for_room(snapshot: Snapshot) -> list[Step]:
    """The steps that make room for the wanted replicas: first reclaim space on the present disks, then add disks.

    The result is empty if there is enough room, if the peers do not report theirs, or if too many disks are needed.
    """
    epoch, free = snapshot.epoch, free_bytes(snapshot.epoch, snapshot.infos)
    if not (free and snapshot.disks.of_member):
        return []
    rooms = {member: _room_of(snapshot, member, free) for member in epoch.members if member.state == ACTIVE}
    # The ring raises its replicas to `wanted_replicas` as disks are added, so those copies must fit, too.
    load = _estimate_load(snapshot)._replace(replicas=max(epoch.replicas, epoch.wanted_replicas))
    expected = load.spread(list(rooms))
    reporting = [member for member in rooms if member.id in free]
    tight = [
        member
        for member in reporting
        if max(_used_bytes(snapshot, member.id), expected[member.id]) >= TARGET_FILL * rooms[member]
    ]
    # These members are full only until their file systems have got deleted space back.
    freeing = [member for member in reporting if member not in tight and _bytes_being_freed(snapshot, member)]

    reclaim, larger_rooms, is_own = _steps_to_reclaim(snapshot, tight + freeing, rooms)
    add_disks = _new_disk_steps(snapshot, load, rooms)
    if reclaim:
        reclaim += _new_disk_steps(snapshot, load, larger_rooms)  # the disks that are needed even so
        # This reads "do `first`; if `case`, do `second` instead".
        case = "that cannot be done" if is_own else "you cannot spare that space"
        return with_alternative(first=reclaim, case=case, second=add_disks)
    is_space_returning = bool(freeing) or any(_is_shedding(snapshot, member.id) for member in tight)
    if _is_data_moving(snapshot) or (is_space_returning and not add_disks):
        return [WAIT]
    if not add_disks:
        return []
    return _offer_deleting(snapshot, tight, _offer_fewer_copies(snapshot, load, rooms, add_disks))


def _offer_deleting(snapshot: Snapshot, tight: list[Member], add_disks: list[Step]) -> list[Step]:
    delete = step("delete")
    if any(_may_have_snapshots(snapshot, member) for member in tight):
        delete["purpose"] = "unless a snapshot keeps it"
    unblock = [
        step("free", machine=member.zone, path=disk["path"], purpose=NO_DELETIONS)
        for member in in_order(tight)
        if not snapshot.info(member.id).get("takes_deletions", True)
        and (disk := snapshot.disks.of_member.get(member.id))
    ]
    return unblock + with_alternative(first=add_disks, case="you would rather store less", second=[delete])


def _may_have_snapshots(snapshot: Snapshot, member: Member) -> bool:
    space = snapshot.info(member.id).get("space")
    return bool(space and space.get("copy_on_write"))


def _room_of(snapshot: Snapshot, member: Member, free: Mapping[str, int]) -> int:
    """The member's room. If it has not reported its free space, its weight is used instead."""
    if member.id not in free:
        return member.weight
    available = _used_bytes(snapshot, member.id) + free[member.id] + _bytes_being_freed(snapshot, member)
    return min(available, _physical_room(snapshot, member))


def _physical_room(snapshot: Snapshot, member: Member) -> int:
    """The room that the member would have without a `--capacity`, and without other members on its file system."""
    return snapshot.info(member.id)["storage"]["room_bytes"]


def _used_bytes(snapshot: Snapshot, member: str) -> int:
    return snapshot.info(member).get("used_bytes", 0)


def _steps_to_reclaim(
    snapshot: Snapshot, members: list[Member], rooms: Mapping[Member, int]
) -> tuple[list[Step], dict[Member, int], bool]:
    """The steps that give these members more of their own disks, the rooms of all members afterwards, and whether
    Atoll's own old segments take some of that space."""
    steps, larger_rooms, is_own = list[Step](), dict(rooms), False
    for member in in_order(members):
        if reclaimable := _step_to_reclaim(snapshot, member, rooms[member]):
            larger_rooms[member] = reclaimable.room
            is_own |= reclaimable.is_own
            if reclaimable.step not in steps:
                steps.append(reclaimable.step)
    return steps, larger_rooms, is_own


def _offer_fewer_copies(
    snapshot: Snapshot, load: Load, rooms: Mapping[Member, int], disks: list[Step]
) -> list[Step]:
    """Return the steps `disks`, with a cheaper alternative if there is one.

    A ring that has fewer replicas than it wants spends new disks on more copies first. An operator who settles for
    the present number of copies may need fewer disks.
    """
    copies = snapshot.epoch.replicas
    fewer_disks = (
        _new_disk_steps(snapshot, load._replace(replicas=copies), rooms) if copies < load.replicas else []
    )
    if not 0 < _count_disks(fewer_disks) < _count_disks(disks):
        return disks
    remark = (
        f"the first new disks raise the copies to {load.replicas} and add no room, however large they are"
    )
    case = (
        "one copy is enough, although any failed disk then loses data"
        if copies == 1
        else f"{copies} copies are enough"
    )
    # This reads "If 2 copies are enough, first fix that number", where "fix" means to stop it from rising.
    pin_copies = step("run", purpose="first fix that number", command=f"atoll ring set-replicas {copies}")
    disks_with_remark = [*disks[:-1], disks[-1] | {"purpose": remark}]
    return with_alternative(first=disks_with_remark, case=case, second=[pin_copies, *fewer_disks])


def _count_disks(disks: list[Step]) -> int:
    return sum(add_disks["count"] for add_disks in disks)


def _bytes_being_freed(snapshot: Snapshot, member: Member) -> int:
    """The bytes that a full member has deleted, but not yet returned to its file system."""
    info = snapshot.info(member.id)
    return info["storage"].get("dying_bytes", 0) if info.get("full") else 0


def _is_data_moving(snapshot: Snapshot) -> bool:
    """Whether data is, or soon will be, moving to a member that has free space."""
    writable = {member.id for member in snapshot.living} - snapshot.full - snapshot.read_only
    # A member that does not answer may be the one that receives the data that others are shedding.
    if not writable.isdisjoint(snapshot.silent) and any(
        _is_shedding(snapshot, member.id) for member in snapshot.living
    ):
        return True
    has_new_disk = any(disk["state"] == "new" for disk in snapshot.disks.others.values())
    return has_new_disk or any(
        member_id in snapshot.epoch.joining or snapshot.healing(member_id).get("fetching")
        for member_id in writable
    )


class _Reclaimable(NamedTuple):
    step: Step
    room: int
    is_own: bool = False
    """Whether Atoll's own old segments take the space."""


def _step_to_reclaim(snapshot: Snapshot, member: Member, present_room: int) -> _Reclaimable | None:
    """How the member can get much more of its own disk than `present_room`, and its room then; None if it cannot."""
    info, disk = snapshot.info(member.id), snapshot.disks.of_member.get(member.id)
    if not disk or "disk_bytes" not in info or not snapshot.is_living(member.id):
        return None
    sharers = sum(
        snapshot.info(other.id).get("file_system") == info.get("file_system") for other in snapshot.living
    )
    possible_room = _room_on_disk(int(MIN_USABLE_FRACTION * info["disk_bytes"])) // sharers
    if info.get("out_of_inodes"):
        return _Reclaimable(
            step("free", machine=member.zone, path=disk["path"], purpose=FREE_INODES), possible_room
        )
    how = DELETE_SNAPSHOTS if _may_have_snapshots(snapshot, member) else MOVE_OTHER_FILES
    if present_room >= TARGET_FILL * possible_room:
        return None
    if 0 < capacity_of(info) < _physical_room(snapshot, member):  # `--capacity` is what limits the member
        return _Reclaimable(step("raise_capacity", machine=member.zone), _physical_room(snapshot, member))
    is_own = bool(held_by_old_segments(info))
    free = step("free", machine=member.zone, path=disk["path"], purpose=SEE_NOTE if is_own else how)
    return _Reclaimable(free, possible_room, is_own)


def _room_on_disk(disk_bytes: int) -> int:
    """The room on an empty disk. Atoll keeps `floor_bytes` free. It also fills a file with up to a quarter as much,
    which it gives up if the disk gets too full even for deleting."""
    return disk_bytes - floor_bytes(disk_bytes) * 5 // 4


def _new_disk_steps(snapshot: Snapshot, load: Load, rooms: Mapping[Member, int]) -> list[Step]:
    """Steps that add as few disks as possible; empty if none are needed, or too many.

    The new disks are like the cluster's smallest or its largest disk. The smaller size wins a tie.
    """
    plans = []
    rounded_rooms = tuple((member, rounded_coarsely(size)) for member, size in rooms.items())
    smallest, largest = (pick(rooms, key=lambda member: member.weight) for pick in (min, max))
    for model in (smallest, largest):
        if capacity := capacity_of(snapshot.info(model.id)):
            # The `--capacity` of a machine also limits its new disks. Each must also have space for what
            # `_room_on_disk` deducts, and twice the `floor_bytes` is more than that.
            size = max(MIN_DISK_BYTES, capacity + 2 * floor_bytes(capacity))
            new_weight = new_room = capacity
        else:
            size = max(MIN_DISK_BYTES, model.weight)
            new_weight, new_room = size, _room_on_disk(size)
        disks_by_zone = disks_needed(load, rounded_rooms, weight=new_weight, room=new_room)
        if disks_by_zone is not None:
            plans.append((disks_by_zone.total(), size, sorted(disks_by_zone.items())))
    if not plans:
        return []
    _disk_count, size, counts_by_zone = min(plans)
    return [step("add_disks", machine=zone, count=count, bytes=size) for zone, count in counts_by_zone]
