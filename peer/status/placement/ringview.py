"""The ring for /v1/cluster/ring: the owners of each partition, and the partitions whose data has still to move."""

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
    """A bitmap of 2**power bits, in which these partitions are set. Partition p is bit p & 7 of byte p >> 3."""
    bits = bytearray(max(1, (1 << power) >> 3))
    for partition in partitions:
        bits[partition >> 3] |= 1 << (partition & 7)
    return bits


class RingView:
    """Makes the answer, and keeps the parts that are the same for a whole epoch."""

    def __init__(self) -> None:
        self._epoch: Epoch | None = None
        self._fixed: records.Ring | None = None
        self._new_partitions: dict[str, bytearray] = {}

    def to_map(self, snapshot: Snapshot) -> records.Ring:
        epoch = snapshot.epoch
        if self._fixed is None or self._epoch is not epoch:
            self._fixed, self._new_partitions = _fixed(epoch), _new_partitions(epoch)
            self._epoch = epoch
        bits = self._pending(snapshot)
        told = self._fixed | {"upgrade_to": snapshot.upgrade_to}
        return told | {"pending": b64encode(bits).decode()} if "before" in told or any(bits) else told

    def _pending(self, snapshot: Snapshot) -> bytearray:
        """A bitmap of the partitions whose registers a new owner has still to merge, or whose chunks it has still to fetch.

        In a joint epoch, all partitions that a new owner gains count if it is dead or silent, or has not reported in
        this epoch. They also count while it merges, if its version is too old to report partitions. In a final epoch
        each member's last report counts, however old it is.
        """
        epoch = snapshot.epoch
        found = 0
        for member in epoch.members:
            info = snapshot.info(member.id)
            said = info.get("pending")
            answers = snapshot.is_living(member.id) and member.id not in snapshot.silent
            current = info.get("replication", {}).get("epoch_tag") == tag_of(epoch)
            if epoch.kind == "joint" and not (answers and current):
                said = None  # there is no answer, or none about this epoch
            elif said is None and not snapshot.healing(member.id).get("merging"):
                continue
            bits = self._new_partitions.get(member.id, b"") if said is None else said
            found |= int.from_bytes(bits, "little")
        size = max(1, (1 << epoch.partition_power) >> 3)
        return bytearray((found & ((1 << (8 * size)) - 1)).to_bytes(size, "little"))


def epoch_of(epoch: Epoch) -> records.Epoch:
    return {"generation": epoch.generation, "number": epoch.number, "kind": epoch.kind}


def _fixed(epoch: Epoch) -> records.Ring:
    """The answer without what changes within an epoch: `upgrade_to` and `pending`."""
    table, before = epoch.table, epoch.previous
    names = {member.id: member.name for member in epoch.everybody}
    ids = sorted(
        {one for some in (table, before, epoch.seats) if some is not None for one in some.member_ids}
    )
    told: records.Ring = {
        "epoch": epoch_of(epoch),
        "format_level": epoch.format_level,
        "upgrade_to": None,
        "partition_power": epoch.partition_power,
        "replicas": epoch.replicas,
        "members": [{"id": member, "name": names.get(member, member[:8])} for member in ids],
        "owners": _owners(table, ids),
    }
    if epoch.seats is not None:
        index = {member: number for number, member in enumerate(ids)}
        told["code"] = str(epoch.seats.code)
        told["holders"] = [[index[one] if one else None for one in row] for row in epoch.seats.rows]
    return told if before is None else told | {"before": _owners(before, ids)}


def _owners(table: Table, ids: Iterable[str]) -> list[list[int]]:
    """The owners of each partition, as positions in `ids`."""
    index = {member: number for number, member in enumerate(ids)}
    return [[index[owner] for owner in owners] for owners in table.all_owners]


def _new_partitions(epoch: Epoch) -> dict[str, bytearray]:
    """Member -> a bitmap of the partitions that it owns in a joint epoch and did not own before. Empty for a final
    epoch."""
    if epoch.previous is None:
        return {}
    gained: dict[str, list[int]] = {}
    for partition in differing(epoch.previous, epoch.table):
        for owner in set(epoch.table.owners(partition)).difference(epoch.previous.owners(partition)):
            gained.setdefault(owner, []).append(partition)
    return {member: bitmap(some, epoch.partition_power) for member, some in gained.items()}
