"""Builds the answer of /v1/cluster/ring: the owners of each partition, and where data has yet to move."""

from base64 import b64encode
from collections.abc import Iterable, Sequence

from peer.base.reports import records
from peer.health.status.members import Snapshot
from peer.replication.agreement.epochs import tag_of
from ring.changes import differing
from ring.epoch import Epoch
from ring.table import Table


def bitmap(partitions: Iterable[int], power: int) -> bytearray:
    """A bitmap of 2**power bits in which these partitions are set. Partition p is bit p & 7 of byte p >> 3."""
    bits = bytearray(max(1, (1 << power) >> 3))
    for partition in partitions:
        bits[partition >> 3] |= 1 << (partition & 7)
    return bits


class RingView:
    def __init__(self) -> None:
        self._epoch: Epoch | None = None
        self._static_part: records.Ring | None = None
        self._gained_partitions: dict[str, bytearray] = {}

    def to_map(self, snapshot: Snapshot, earlier: Sequence[tuple[int, Table]] = ()) -> records.Ring:
        """`earlier`: past tables, newest first, each with the tag of the last epoch that had it."""
        epoch = snapshot.epoch
        pending = self.pending_bitmap(snapshot)
        former = _just_replaced(snapshot, earlier) if any(pending) else None
        if self._static_part is None or ("former" in self._static_part) != (former is not None):
            self._static_part = _static_part(epoch, former)
        ring = self._static_part | {"upgrade_to": snapshot.upgrade_to}
        if epoch.kind == "joint" or any(pending):
            ring["pending"] = b64encode(pending).decode()
        return ring

    def pending_bitmap(self, snapshot: Snapshot) -> bytearray:
        """The partitions whose metadata or chunks a new owner has yet to fetch."""
        if self._epoch is not (epoch := snapshot.epoch):
            self._epoch, self._static_part, self._gained_partitions = epoch, None, _gained_partitions(epoch)
        pending = 0
        for member in snapshot.epoch.members:
            pending |= int.from_bytes(self._pending_on(member.id, snapshot), "little")
        size = max(1, (1 << snapshot.epoch.partition_power) >> 3)
        pending &= (1 << (8 * size)) - 1  # a report may have too many bits
        return bytearray(pending.to_bytes(size, "little"))

    def _pending_on(self, member: str, snapshot: Snapshot) -> bytes | bytearray:
        """The bitmap of the partitions that one member has yet to fetch. In a final epoch, even a stale report counts."""
        info, all_gained = snapshot.info(member), self._gained_partitions.get(member, b"")
        is_answering = snapshot.is_living(member) and member not in snapshot.silent
        knows_this_epoch = info.get("replication", {}).get("epoch_tag") == tag_of(snapshot.epoch)
        if snapshot.epoch.kind == "joint" and not (is_answering and knows_this_epoch):
            return all_gained  # silence must not look like progress
        return info.get("pending", b"")


def epoch_of(epoch: Epoch) -> records.Epoch:
    return {"generation": epoch.generation, "number": epoch.number, "kind": epoch.kind}


def _just_replaced(snapshot: Snapshot, earlier: Sequence[tuple[int, Table]]) -> Table | None:
    """The table before the change that this epoch ended. In later epochs, data may move for other reasons."""
    epoch = snapshot.epoch
    if epoch.kind == "joint" or not earlier:
        return None
    reported = (
        snapshot.info(member.id).get("replication", {}).get("epoch_tag", 0) for member in epoch.members
    )
    if max(reported) > tag_of(epoch):
        return None  # what is pending belongs to the next change
    tag, table = earlier[0]
    return table if tag_of(epoch) - tag <= 2 else None  # the joint epoch lies between them


def _static_part(epoch: Epoch, former: Table | None) -> records.Ring:
    """The part of the answer that does not change with progress. `to_map` fills in `upgrade_to`, and adds `pending`."""
    table, before = epoch.table, epoch.previous
    names = {member.id: member.name for member in epoch.everybody}  # including those that are being removed
    placements = [placement for placement in (table, before, epoch.seats) if placement is not None]
    givers = names.keys() & (former.member_ids if former is not None else ())
    ids = sorted(givers.union(*(placement.member_ids for placement in placements)))
    ring: records.Ring = {
        "epoch": epoch_of(epoch),
        "format_level": epoch.format_level,
        "upgrade_to": None,
        "partition_power": epoch.partition_power,
        "replicas": epoch.replicas,
        "members": [{"id": member, "name": names.get(member, member[:8])} for member in ids],
        "owners": _owner_indices(table, ids),
    }
    if epoch.seats is not None:
        index = {member: number for number, member in enumerate(ids)}
        ring["code"] = str(epoch.seats.code)
        ring["holders"] = [[index[holder] if holder else None for holder in row] for row in epoch.seats.rows]
    if before is not None:
        ring["before"] = _owner_indices(before, ids)
    if former is not None:
        ring["former"] = _owner_indices(former, ids)
    return ring


def _owner_indices(table: Table, ids: Iterable[str]) -> list[list[int]]:
    """The owners of each partition, as positions in `ids`. Others are left out."""
    index = {member: number for number, member in enumerate(ids)}
    return [[index[owner] for owner in owners if owner in index] for owners in table.all_owners]


def _gained_partitions(epoch: Epoch) -> dict[str, bytearray]:
    """For each member, a bitmap of the partitions that the change under way gives it. Empty for a final epoch."""
    if epoch.previous is None:
        return {}
    gained: dict[str, list[int]] = {}
    for partition in differing(epoch.previous, epoch.table):
        for owner in set(epoch.table.owners(partition)).difference(epoch.previous.owners(partition)):
            gained.setdefault(owner, []).append(partition)
    return {member: bitmap(partitions, epoch.partition_power) for member, partitions in gained.items()}
