"""What a change of the ring writes, and how full it leaves the members, from what they report. Pure.

Data is taken to lie evenly in the partitions. Only a ring with a code tells small chunks from large ones; without one all
count as large, so a first code is planned with the most that it may have to write.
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
"""A code must leave this part of a member's room or less in use: the rest is for rows, and for uneven partitions."""


class Stored(NamedTuple):
    """The mean bytes of data in a partition, by the form that they have now."""

    small: float
    """Chunks that are copies under any code."""
    copies: float
    coded: float
    rooms: Mapping[str, int] = MappingProxyType({})
    """Those of `rooms`."""

    @property
    def total(self) -> float:
        return self.small + self.copies + self.coded

    def of(self, member: str, ring: Epoch) -> float:
        """What a member holds once all data has the form that `ring` asks for."""
        owned, large = ring.table.partitions_of(member), self.copies + self.coded
        if ring.seats is None:
            return owned * (self.small + large)
        return owned * self.small + ring.seats.seats_of(member) * large / ring.seats.code.k


class Writes(NamedTuple):
    """What a change makes the members write."""

    partitions: int
    gains: list[Gain]
    """By the members' names."""


def rooms(reports: Mapping[str, Report]) -> dict[str, int]:
    """What the members' disks hold beside their floors and other files, by id."""
    spare = room.spare_bytes(reports)
    return {member: room.coarse(reports[member].get("used_bytes", 0) + spare[member]) for member in spare}


def stored(ring: Epoch, reports: Mapping[str, Report]) -> Stored:
    """`reports`: of the members that answer, by id. What the others hold is inferred from their shares."""
    told = {one.id: reports[one.id] for one in ring.members if "used_bytes" in reports.get(one.id, {})}
    codings = [coding for one in told.values() if (coding := one.get("healing", {}).get("coding"))]
    owned = max(1, sum(map(ring.table.partitions_of, told)))
    fragments = sum(one["held_bytes"] for one in codings)
    plain = max(0, sum(one["used_bytes"] for one in told.values()) - fragments) / owned
    # Until a member has looked, any of its fragments may be data of another code.
    misplaced = sum(one["data_bytes" if one["looked"] else "held_bytes"] for one in codings)
    if (seats := ring.seats) is None:
        return Stored(0.0, plain, misplaced * ring.table.width / owned, rooms(told))
    placed = sum(max(0, one["held_bytes"] - one["moving_bytes"]) for one in codings if one["looked"])
    data = placed * seats.code.k + misplaced * seats.code.width
    copies = plain
    if len(codings) == len(told) and all(one["looked"] for one in codings):
        copies = min(plain, sum(one["copy_bytes"] for one in codings) / owned)
    return Stored(plain - copies, copies, data / max(1, sum(map(seats.seats_of, told))), rooms(told))


def writes(base: Epoch, wanted: Epoch, data: Stored) -> Writes:
    """The copies and fragments that members gain between two final epochs."""
    moved = list(moves(base.table, wanted.table))
    touched, copies = {move.partition for move in moved}, Counter(move.target for move in moved)
    fragments, large = Counter[str](), data.copies + data.coded
    if wanted.seats is not None:
        k = wanted.seats.code.k
        for partition, row in enumerate(wanted.seats.rows):
            for index, holder in enumerate(row):
                if holder is not None and not base.is_seat(holder, partition, k, index):
                    touched.add(partition)
                    fragments[holder] += 1
        sizes = {
            one.id: copies[one.id] * data.small + fragments[one.id] * large / k for one in wanted.members
        }
    elif base.seats is not None:
        touched = set(range(wanted.table.partitions))
        copies = Counter({one: wanted.table.partitions_of(one) for one in wanted.table.member_ids})
        sizes = {one: count * data.coded for one, count in copies.items()}
    else:
        sizes = {one: count * large for one, count in copies.items()}
    gains: list[Gain] = []
    for one in sorted(wanted.members, key=lambda one: one.name):
        if copies[one.id] or fragments[one.id]:
            gains.append(
                {"id": one.id, "name": one.name, "copies": copies[one.id], "bytes": round(sizes[one.id])}
            )
            if wanted.seats is not None:
                gains[-1]["fragments"] = fragments[one.id]
    return Writes(len(touched), gains)


def fills(wanted: Epoch, data: Stored) -> dict[str, float]:
    """The part of its room that each active member uses in the end, by id."""
    return {
        one.id: data.of(one.id, wanted) / room_of(one, data.rooms)
        for one in wanted.members
        if one.state == ACTIVE
    }


def refuse_overfull(base: Epoch, wanted: Epoch, data: Stored) -> None:
    """Raise ChangeRefused if the code of `wanted` fills a member beyond FULLEST, and more than that of `base` does. So a
    full cluster may always take a code that needs less."""
    before = fills(base, data)
    over = [(part, one) for one, part in fills(wanted, data).items() if part > max(FULLEST, before[one])]
    if over:
        part, fullest = max(over)
        name = next(one.name for one in wanted.members if one.id == fullest)
        raise ChangeRefused(
            "NoRoom",
            f"the stored data would not fit {f'under {wanted.code}' if wanted.code else 'as copies'}: {name} would be"
            f" {part * 100:.0f} % full, and {FULLEST * 100:.0f} % is the most; add disks, choose a code that leaves more"
            " space, or delete data and wait until its space is free",
        )


def is_mirror(ring: Epoch, served: Collection[str]) -> bool:
    """Whether the ring is two disks under one `atoll serve`, of which either goes on alone. `served` are the members
    that run under a supervisor."""
    is_pair = len(ring.members) == ring.table.width == 2 and zones_of(ring.members) == 1
    return is_pair and all(one.id in served for one in ring.members)


def terms(ring: Epoch, data: Stored, served: Collection[str] = ()) -> Terms:
    """What a ring offers once it is whole. `served`: as for `is_mirror`."""
    ring = staying(ring)
    lost = Survives(1, 0) if is_mirror(ring, served) else survives(ring)
    exposed = lost.peers and not lost.zones and zones_of(ring.members) > 1
    return {
        "code": None if ring.code is None else str(ring.code),
        "replicas": ring.table.width,
        "usable_bytes": usable_bytes(ring, data.rooms),
        "survives_disks": lost.peers,
        "survives_machines": lost.zones,
        "survives": f"{lost}, but no machine" if exposed else str(lost),
    }


def offer(ring: Epoch) -> str:
    """The offer of five replicas, with their costs; "" where none is made (LOSS-2)."""
    if with_five_replicas(ring) is None:
        return ""
    return (
        f"If 2 disks fail at once, listings and other requests can stop, because metadata has {ring.replicas} copies."
        f" With `atoll ring set-replicas {FIVE}` they would go on. {costs(ring, FIVE)}"
    )


def costs(ring: Epoch, replicas: int) -> str:
    """What it costs to raise the replicas of a ring with a code (FRAG-2, EVICT-2)."""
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
