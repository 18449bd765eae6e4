"""Builds the list of nodes that the API and `atoll status` show: one entry for each member of the ring."""

from collections.abc import Callable
from itertools import chain
from typing import cast

from peer.base.reports import node_status, records
from peer.health.status.capacity import room
from peer.health.status.members import Snapshot, flags_of, in_order
from peer.health.status.standing import with_standing
from peer.health.status.verdict.rules import moves
from ring.members import DRAINING, Member


def list_nodes(
    snapshot: Snapshot, used_bytes_of: Callable[[str], int | None], *, own_boot: int, own_version: str
) -> list[records.Node]:
    """`used_bytes_of(id)` is None unless that member has just reported. `own_boot` changes when this peer restarts."""
    epoch, builder = snapshot.epoch, _EntryBuilder(snapshot)
    members = chain(*snapshot.machines.values()) if snapshot.by_machine else in_order(epoch.members)
    nodes = []
    for member in members:
        facts = builder.facts(member, used_bytes_of(member.id))
        if member.id == snapshot.me:  # gossip may not know this peer yet, or may lag
            facts["boot"], facts["version"] = own_boot, own_version
            facts["last_heard_s"], facts["epoch"] = 0.0, [epoch.generation, epoch.number]
        nodes.append(_with_standing(facts, snapshot))
    return nodes


def _with_standing(facts: records.NodeFacts, snapshot: Snapshot) -> records.Node:
    """Add the "standing", which sums the member up in a word. Some words need more than the member's own facts."""
    node = with_standing(facts)
    # A member that is rolled back was started from an old copy of its data.
    is_disk_usable = not node_status.has_unusable_disk(node)
    if is_disk_usable and node["id"] in snapshot.rolled_back & snapshot.dead:
        node["standing"]["word"] = node_status.ROLLED_BACK
    elif is_disk_usable and any(member.id == node["id"] for member in snapshot.without_database):
        node["standing"]["word"] = node_status.NO_DATABASE
    elif node["id"] in snapshot.awaited:
        node["standing"]["word"], node["standing"]["look"] = "joining", node_status.CAUTION
    elif node["id"] in snapshot.silent and node["standing"]["word"] == node_status.CATCHING_UP:
        node["standing"]["word"] = "not answering"
    return node


class _EntryBuilder:
    """Computes once the figures of the whole cluster that every entry needs."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot, epoch = snapshot, snapshot.epoch
        self._total_partitions = sum(epoch.table.partitions_of(member.id) for member in epoch.members) or 1
        self._total_capacity = sum(member.weight for member in epoch.members)
        self._free_bytes = room.free_bytes(epoch, snapshot.infos)
        # In an `unsettled` epoch, some fragments may not have reached their seats yet.
        self._is_data_moving = bool(moves(snapshot)) or epoch.unsettled

    def facts(self, member: Member, used_bytes: int | None) -> records.NodeFacts:
        snapshot, epoch = self._snapshot, self._snapshot.epoch
        view = snapshot.views.get(member.id)
        partitions = epoch.table.partitions_of(member.id)
        seats = epoch.seats.seats_of(member.id) if epoch.seats else 0
        may_have_needed_data = self._is_data_moving or partitions + seats > 0
        is_drained = member.state == DRAINING and not may_have_needed_data
        node: records.NodeFacts = {
            "id": member.id,
            "name": member.name,
            "self": member.id == snapshot.me,
            **snapshot.addresses(member),  # type: ignore[typeddict-item]
            "zone": member.zone,
            "state": snapshot.state(member.id),
            "whole": member.id not in snapshot.lacking_copies,
            "ring": "drained" if is_drained else cast(records.RingState, member.state),
            "incarnation": view.incarnation if view is not None else 0,
            "boot": view.boot if view is not None else 0,
            "last_heard_s": round(view.last_heard_s, 3) if view is not None else None,
            "version": view.version if view is not None else None,
            "epoch": list(view.epoch) if view is not None else None,
            "flags": flags_of(view) if view is not None else [],
            "capacity_bytes": member.weight,
            "used_bytes": used_bytes,
            "free_bytes": None if used_bytes is None else self._free_bytes.get(member.id),
            "clock_skew_s": snapshot.skews.get(member.id),
            "partitions": partitions,
            "share": partitions / self._total_partitions,
            "owned_fair": member.weight / self._total_capacity,  # the share that its capacity would justify
        }
        if epoch.seats is not None:  # with an erasure code, the share counts seats
            seats_per_partition = epoch.seats.code.width
            total_seats = epoch.table.partitions * seats_per_partition - epoch.seats.vacant
            node["seats"], node["share"] = seats, seats / max(1, total_seats)
        if member.id in snapshot.full:
            node["flags"] = sorted({*node["flags"], "full"})
        if used_bytes is not None and snapshot.info(member.id).get("out_of_inodes"):
            node["free_bytes"] = snapshot.info(member.id)["storage"]["free_bytes"]  # 0 would contradict `df`
        if disk := snapshot.disks.of_member.get(member.id):
            node["disk"] = disk
        if used_bytes is not None and (database_disk := snapshot.info(member.id).get("database_disk")):
            node["database_disk"] = database_disk
        return node
