"""Estimates the effects of a ring change: what members must write, how full they get, and what may then fail.

Without an erasure code, each partition's chunks are stored as copies on its *owners*. With a code k+m, only small
chunks are. Each large chunk becomes k + m fragments of 1/k of its size, and a member stores one fragment for each
*seat* that it has in a partition.

The estimates assume that all partitions hold the same amount of data. Members distinguish small chunks from large
ones only under a code. Without one all chunks count as large, so the plan for a first code shows the most that it
may have to write. Throughout, `base` is the ring before a change and `wanted` the ring after it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from types import MappingProxyType
from typing import NamedTuple

from peer.reports.records import Gain, Terms
from peer.reports.report import Report
from peer.status.capacity import room
from ring.changes import ChangeRefused, staying, zones_of
from ring.code import tolerated_losses
from ring.epoch import Epoch
from ring.members import ACTIVE
from ring.space import FIVE, Survives, room_of, survives, usable_bytes, with_five_replicas
from ring.table import moves

FULLEST = 0.95
"""A new code may fill a member's space up to this fraction. The rest is for metadata and for uneven partitions."""


class Stored(NamedTuple):
    """The average bytes of data in one partition, without further copies and parity, by how they are stored now."""

    small: float
    """Chunks that are too small to be coded."""
    copies: float
    """Large chunks that are stored as copies."""
    coded: float
    """Large chunks that are stored as fragments."""
    rooms: Mapping[str, int] = MappingProxyType({})
    """How many bytes each member's disk can hold in all, by id."""

    @property
    def total(self) -> float:
        return self.small + self.copies + self.coded

    def of(self, member: str, ring: Epoch) -> float:
        """The bytes that `member` holds once all data is stored as `ring` prescribes."""
        owned, large = ring.table.partitions_of(member), self.copies + self.coded
        if ring.seats is None:
            return owned * (self.small + large)
        return owned * self.small + ring.seats.seats_of(member) * large / ring.seats.code.k


class Writes(NamedTuple):
    """What a ring change makes the members write."""

    partitions: int
    """The number of partitions in which something is written."""
    gains: list[Gain]
    """What each member receives, sorted by name."""


def rooms(reports: Mapping[str, Report]) -> dict[str, int]:
    """How many bytes each member's disk can hold in all, by id. Its reserve and other programs' files are excluded."""
    spare = room.spare_bytes(reports)
    return {
        member: room.rounded_coarsely(reports[member].get("used_bytes", 0) + spare[member])
        for member in spare
    }


def stored(ring: Epoch, reports: Mapping[str, Report]) -> Stored:
    """Estimate the data in a partition. `reports` has the reports of the members that answered, by id.

    Each sum is divided by the partitions or seats of these members alone, so missing reports do not distort it.
    """
    reported = {
        member.id: reports[member.id] for member in ring.members if "used_bytes" in reports.get(member.id, {})
    }
    codings = [coding for report in reported.values() if (coding := report.get("healing", {}).get("coding"))]
    owned = max(1, sum(map(ring.table.partitions_of, reported)))
    fragment_bytes = sum(coding["held_bytes"] for coding in codings)
    as_copies = max(0, sum(report["used_bytes"] for report in reported.values()) - fragment_bytes) / owned
    # Misplaced fragments have a former code or seat. Until a member has scanned for them ("looked"), all may be.
    misplaced = sum(coding["data_bytes" if coding["looked"] else "held_bytes"] for coding in codings)
    if (seats := ring.seats) is None:
        return Stored(0.0, as_copies, misplaced * ring.table.width / owned, rooms(reported))
    placed = sum(
        max(0, coding["held_bytes"] - coding["moving_bytes"]) for coding in codings if coding["looked"]
    )
    coded_data = placed * seats.code.k + misplaced * seats.code.width
    # Small chunks can be separated from large copies only once every member has scanned its chunks.
    copies = as_copies
    if len(codings) == len(reported) and all(coding["looked"] for coding in codings):
        copies = min(as_copies, sum(coding["copy_bytes"] for coding in codings) / owned)
    return Stored(
        as_copies - copies,
        copies,
        coded_data / max(1, sum(map(seats.seats_of, reported))),
        rooms(reported),
    )


def writes(base: Epoch, wanted: Epoch, data: Stored) -> Writes:
    """The copies and fragments that members gain between two rings, neither of which has a change under way."""
    moved = list(moves(base.table, wanted.table))
    touched, copies = {move.partition for move in moved}, Counter(move.target for move in moved)
    fragments, large = Counter[str](), data.copies + data.coded
    if wanted.seats is not None:  # new owners get small chunks, and members with new seats get fragments
        k = wanted.seats.code.k
        for partition, row in enumerate(wanted.seats.rows):
            for index, holder in enumerate(row):
                if holder is not None and not base.is_seat(holder, partition, k, index):
                    touched.add(partition)
                    fragments[holder] += 1
        sizes = {peer: copies[peer] * data.small + fragments[peer] * large / k for peer in copies | fragments}
    elif base.seats is not None:  # the code is turned off, so all owners get copies of the coded chunks
        touched = set(range(wanted.table.partitions))
        copies = Counter({owner: wanted.table.partitions_of(owner) for owner in wanted.table.member_ids})
        sizes = {owner: count * data.coded for owner, count in copies.items()}
    else:
        sizes = {owner: count * large for owner, count in copies.items()}
    gains: list[Gain] = []
    for member in sorted(wanted.members, key=lambda member: member.name):
        if copies[member.id] or fragments[member.id]:
            size = round(sizes[member.id])
            gains.append({"id": member.id, "name": member.name, "copies": copies[member.id], "bytes": size})
            if wanted.seats is not None:
                gains[-1]["fragments"] = fragments[member.id]
    return Writes(len(touched), gains)


def fills(wanted: Epoch, data: Stored) -> dict[str, float]:
    """The fraction of its space that each active member uses once the ring is `wanted`, by id."""
    return {
        member.id: data.of(member.id, wanted) / room_of(member, data.rooms)
        for member in wanted.members
        if member.state == ACTIVE
    }


def refuse_overfull(base: Epoch, wanted: Epoch, data: Stored) -> None:
    """Raise ChangeRefused if the code of `wanted` fills a member beyond FULLEST, and further than `base` does.

    The second condition lets a full cluster switch to a code that needs less space.
    """
    before = fills(base, data)
    overfull = [
        (fill, owner) for owner, fill in fills(wanted, data).items() if fill > max(FULLEST, before[owner])
    ]
    if overfull:
        fill, fullest = max(overfull)
        name = next(member.name for member in wanted.members if member.id == fullest)
        raise ChangeRefused(
            "NoRoom",
            f"the stored data would not fit {f'under {wanted.code}' if wanted.code else 'as copies'}: {name} would be"
            f" {fill * 100:.0f} % full, and {FULLEST * 100:.0f} % is the most; add disks, choose a code that leaves more"
            " space, or delete data and wait until its space is free",
        )


def is_mirror(ring: Epoch, served: Collection[str]) -> bool:
    """Whether the ring is two disks of one machine, each of which keeps working if the other fails.

    That needs `atoll serve`. `served` has the ids of the members that run under it.
    """
    is_pair = len(ring.members) == ring.table.width == 2 and zones_of(ring.members) == 1
    return is_pair and all(member.id in served for member in ring.members)


def terms(ring: Epoch, data: Stored, served: Collection[str] = ()) -> Terms:
    """A ring's usable space, and the losses that it survives when fully redundant. `served`: see `is_mirror`."""
    ring = staying(ring)
    losses = Survives(1, 0) if is_mirror(ring, served) else survives(ring)
    needs_every_machine = losses.peers and not losses.zones and zones_of(ring.members) > 1
    return {
        "code": None if ring.code is None else str(ring.code),
        "replicas": ring.table.width,
        "usable_bytes": usable_bytes(ring, data.rooms),
        "survives_disks": losses.peers,
        "survives_machines": losses.zones,
        "survives": f"{losses}, but no machine" if needs_every_machine else str(losses),
    }


def offer(ring: Epoch) -> str:
    """The suggestion to use five replicas, with its costs; "" unless that lets any two disks fail (LOSS-2)."""
    if with_five_replicas(ring) is None:
        return ""
    return (
        f"If 2 disks fail at once, listings and other requests can stop, because metadata has {ring.replicas} copies."
        f" With `atoll ring set-replicas {FIVE}` they would go on. {costs(ring, FIVE)}"
    )


def costs(ring: Epoch, replicas: int) -> str:
    """Describe what it costs to raise a ring with a code to this many `replicas` (FRAG-2, EVICT-2)."""
    assert ring.seats is not None
    code = ring.seats.code
    needed = code.k + tolerated_losses(replicas)
    fragments = f"all {needed}" if needed == code.width else f"at least {needed} of {code.width}"
    machines = f", and a dead machine only if {replicas} machines are" if zones_of(ring.members) > 1 else ""
    return (
        f"The costs: metadata and objects of up to {ring.seats.least_bytes // 1024} KiB take {replicas} copies;"
        f" a put needs {fragments} fragments, or is stored as {replicas} copies until it can be coded;"
        f" a dead disk is removed automatically only if {replicas} disks are left{machines}."
    )
