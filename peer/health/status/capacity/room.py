"""Computes how much more data fits on each member and in the whole cluster.

The figures come from the free space that the file systems report, not from their sizes, because other programs may use the
same disks. Throughout, `free` is the result of `free_bytes`.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path

from atoll.base.display import size_text
from peer.base.reports.node_status import full_database_disk
from peer.base.reports.records import Reason, Room
from peer.base.reports.report import Report
from peer.base.words import names
from ring.epoch import Epoch
from ring.expansion import Load
from ring.members import ACTIVE
from ring.space import usable_bytes

MIB = 1 << 20
SAMPLED_PARTITIONS = 64
NOTABLE_LOSS = 0.8
"""Status names the machine that limits the room if less than this fraction of the free space can be used."""


@cache
def file_system(path: Path, pool: str = "") -> str:
    """An id of the file system that holds `path`, or of its `pool`, unique across machines; "" if it is unknown."""
    try:
        return f"{Path('/proc/sys/kernel/random/boot_id').read_text().strip()}:{pool or path.stat().st_dev}"
    except OSError:
        return ""


def spare_bytes(reports: Mapping[str, Report]) -> dict[str, int]:
    """How many more bytes fit on each member's file system. Members that did not report that are absent.

    Members on the same file system split its free space equally.
    """
    members_on = Counter(report.get("file_system") for report in reports.values())
    spare_by_member = {}
    for member, report in reports.items():
        if "room_bytes" in (storage := report.get("storage", {})):
            holds_when_full = storage["room_bytes"]  # without the reserve that each disk keeps free
            spare = max(0, holds_when_full - report.get("used_bytes", 0))
            # Space that this member is about to release, or has preallocated, is not shared with the others.
            exclusive = min(spare, storage.get("dying_bytes", 0) + storage.get("preallocated_bytes", 0))
            sharers = members_on[system] if (system := report.get("file_system")) else 1
            spare_by_member[member] = exclusive + (spare - exclusive) // sharers
    return spare_by_member


def capacity_of(report: Report) -> int:
    """The limit that the option `--capacity` sets for the member; 0 if it may use its whole disk."""
    capacity = report.get("storage", {}).get("capacity_bytes", 0)
    return capacity if capacity < report.get("disk_bytes", 0) else 0


def free_bytes(epoch: Epoch, reports: Mapping[str, Report]) -> dict[str, int]:
    """How many more bytes each member accepts: its `spare_bytes`, limited by its capacity; 0 if its data disk is full."""
    # Former members are left out: the last report of a replaced disk may name the file system of its successor.
    spare = spare_bytes({member.id: reports.get(member.id, {}) for member in epoch.members})
    free = {}
    for member in epoch.members:
        if member.id in spare:
            report = reports[member.id]
            capacity = report["storage"]["capacity_bytes"]
            is_full = report.get("full") and not full_database_disk(report)
            below_capacity = 0 if is_full else capacity - report.get("used_bytes", 0)
            free[member.id] = rounded_coarsely(max(0, min(spare[member.id], below_capacity)))
    return free


def of_cluster(epoch: Epoch, free: Mapping[str, int], out: Collection[str] = ()) -> Room | None:
    """How much more data fits before the first member is full, with a message; None if no member has reported.

    `out` are the members that accept no writes. Their share of new data is assumed to go to the others.
    """
    if not free:
        return None
    size = rounded_coarsely(_bytes_that_fit(epoch, free, out))
    machines = _limiting_machines(epoch, free)
    cause = f" with {epoch.table.width} copies, limited by {machines}" if machines else ""
    if size >= MIB and not cause and not out:
        cause = _uneven_machines_clause(epoch, free)
    return described(size, cause)


def described(size: int, cause: str) -> Room:
    if size < MIB:
        return {"bytes": 0, "message": f"no room for more{cause or ': a disk is full'}"}
    return {"bytes": size, "message": f"room for about {size_text(size)} more{cause}"}


def _bytes_that_fit(epoch: Epoch, free: Mapping[str, int], out: Collection[str]) -> int:
    if _falls_back_to_copies(epoch, out):
        epoch = replace(epoch, seats=None)  # calculate without the code: `epoch.code` is now None, too
    writable = [member for member in epoch.members if member.state == ACTIVE and member.id not in out]
    if not out or not writable:
        return usable_bytes(epoch, free)  # by the ring's own shares
    # How much each member stores for one byte of a new large object. Without a code, `coded_bytes` are copied, too.
    one_byte = Load(copied_bytes=0, coded_bytes=1, replicas=epoch.replicas, code=epoch.code)
    shares = one_byte.spread(writable)
    return int(min(free.get(member.id, member.weight) / shares[member.id] for member in writable))


def _falls_back_to_copies(epoch: Epoch, out: Collection[str]) -> bool:
    """Whether new data is stored as copies despite an erasure code, because too few members accept fragments."""
    if epoch.seats is None:
        return False
    if not out and not epoch.seats.vacant:  # every fragment has a member that accepts it
        return False
    for partition, holders in enumerate(epoch.seats.rows[:SAMPLED_PARTITIONS]):
        storable_fragments = [index for index, holder in enumerate(holders) if holder and holder not in out]
        if not epoch.enough(partition, storable_fragments):
            return True
    return False


def _limiting_machines(epoch: Epoch, free: Mapping[str, int]) -> str:
    """The names of the small machines without which at least twice as much new data would fit.

    The result is "" if there are none, if there is a code, or if data has only one copy.
    """
    table = epoch.table
    if epoch.seats is not None or table.width < 2:
        return ""
    twice_as_much = 2 * max(usable_bytes(epoch, free), MIB)
    shares = {
        member: table.partitions_of(member.id) / table.partitions
        for member in epoch.members
        if member.id in free
    }
    # A machine is too small if one of its disks could not take its share of that much data.
    too_small = {member.zone for member, share in shares.items() if free[member.id] < twice_as_much * share}
    free_elsewhere = sum(
        free[member.id] for member, share in shares.items() if share and member.zone not in too_small
    )
    all_copies_fit_elsewhere = free_elsewhere >= twice_as_much * table.width
    return names(sorted(too_small)) if all_copies_fit_elsewhere else ""


def _uneven_machines_clause(epoch: Epoch, free: Mapping[str, int]) -> str:
    """Name the machine that is full first, if the others have much space left then; otherwise "".

    The ring spreads data over machines before it balances it (SHARE-2, SEAT-2), so a small one can get a large share.
    """
    held_by = epoch.seats.seats_of if epoch.seats else epoch.table.partitions_of
    held = {member: count for member in epoch.members if (count := held_by(member.id))}
    if not held or any(member.id not in free for member in held):
        return ""
    _, machine = min((free[member.id] / count, member.zone) for member, count in held.items())
    disks = [member for member in held if member.zone == machine]
    share = sum(held[disk] for disk in disks) / sum(held.values())
    free_there, free_in_all = (sum(free[disk.id] for disk in group) for group in (disks, held))
    if free_there >= NOTABLE_LOSS * share * free_in_all:
        return ""
    return f", limited by {machine}, which gets {share * 100:.0f} % of the data"


def unused_space_notes(epoch: Epoch, free: Mapping[str, int]) -> list[Reason]:
    """A note that most free space is unusable because some machines are small, and that an erasure code may help."""
    # Under a code, metadata is still stored as copies, and the ring requires at least three of them.
    code_may_help = len(epoch.members) > epoch.table.width >= 3
    if not code_may_help or not (machines := _limiting_machines(epoch, free)):
        return []
    message = (
        f"The disks have {size_text(sum(free.values()))} free, but new data lacks a copy when there is no room on"
        f" {machines}. See what an erasure code would hold: `atoll ring set-code auto --plan`."
    )
    return [{"code": "room_unused", "message": message}]


def rounded_coarsely(size: int) -> int:
    """Round a size down to eight significant bits, so that small writes do not change the reported figure."""
    return size - size % (1 << max(0, size.bit_length() - 8))
