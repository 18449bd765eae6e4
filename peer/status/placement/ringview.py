"""Builds the answer of /v1/cluster/ring: the owners of each partition, and where data has yet to move.

An *epoch* is one version of the ring. It is *joint* while owners are changing, and then has both the old and the new
table of owners. Otherwise it is *final*. A new owner first *merges* the metadata of a partition, and then fetches
its chunks, which can outlast the joint epoch. With an erasure code, `epoch.seats` lists the holders of the fragments.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable

from peer.replication.agreement.epochs import tag_of
from peer.reports import records
from peer.status.members import Snapshot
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

    def to_map(self, snapshot: Snapshot) -> records.Ring:
        epoch = snapshot.epoch
        if self._static_part is None or self._epoch is not epoch:
            self._static_part, self._gained_partitions = _static_part(epoch), _gained_partitions(epoch)
            self._epoch = epoch
        pending = self._pending_bitmap(snapshot)
        ring = self._static_part | {"upgrade_to": snapshot.upgrade_to}
        if epoch.kind == "joint" or any(pending):
            ring["pending"] = b64encode(pending).decode()
        return ring

    def _pending_bitmap(self, snapshot: Snapshot) -> bytearray:
        """The partitions whose metadata or chunks a new owner has yet to fetch."""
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
        if (reported := info.get("pending")) is not None:
            return reported
        # Older versions of the software report only whether they are still merging.
        return all_gained if snapshot.healing(member).get("merging") else b""


def epoch_of(epoch: Epoch) -> records.Epoch:
    return {"generation": epoch.generation, "number": epoch.number, "kind": epoch.kind}


def _static_part(epoch: Epoch) -> records.Ring:
    """The part of the answer that is constant within an epoch. `to_map` fills in `upgrade_to`, and adds `pending`."""
    table, before = epoch.table, epoch.previous
    names = {member.id: member.name for member in epoch.everybody}  # including those that are being removed
    placements = [placement for placement in (table, before, epoch.seats) if placement is not None]
    ids = sorted({member for placement in placements for member in placement.member_ids})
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
    return ring


def _owner_indices(table: Table, ids: Iterable[str]) -> list[list[int]]:
    """The owners of each partition, as positions in `ids`."""
    index = {member: number for number, member in enumerate(ids)}
    return [[index[owner] for owner in owners] for owners in table.all_owners]


def _gained_partitions(epoch: Epoch) -> dict[str, bytearray]:
    """For each member, a bitmap of the partitions that the change under way gives it. Empty for a final epoch."""
    if epoch.previous is None:
        return {}
    gained: dict[str, list[int]] = {}
    for partition in differing(epoch.previous, epoch.table):
        for owner in set(epoch.table.owners(partition)).difference(epoch.previous.owners(partition)):
            gained.setdefault(owner, []).append(partition)
    return {member: bitmap(partitions, epoch.partition_power) for member, partitions in gained.items()}
