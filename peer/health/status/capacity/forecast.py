"""Estimates the effects of a ring change: what members must write, how full they get, and what may then fail.

Under a code k+m, small chunks remain copies. Of a large chunk, a member stores 1/k for each seat that it has.

All estimates start from the data in an average partition (`Stored`). Throughout, `base` is the ring before a change, and
`wanted` is the ring after it.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from types import MappingProxyType
from typing import NamedTuple

from peer.base.reports.records import Gain, Terms
from peer.base.reports.report import CodingReport, Report
from peer.health.status.capacity.room import rounded_coarsely, spare_bytes
from ring.changes import ChangeRefused, staying, zones_of
from ring.code import tolerated_losses
from ring.epoch import Epoch
from ring.members import ACTIVE
from ring.space import SAFER_REPLICAS, Tolerance, room_of, survives, usable_bytes, with_five_replicas
from ring.table import moves

FULLEST = 0.95
"""A new code may fill a member's room up to this fraction. The rest is for metadata and for uneven partitions."""


class Stored(NamedTuple):
    """The bytes in an average partition, by how they are stored now. A chunk counts once, without its redundancy."""

    small: float
    """Chunks that are too small to be coded."""
    copies: float
    """Large chunks that are stored as copies."""
    coded: float
    """Large chunks that are stored as fragments."""
    rooms: Mapping[str, int] = MappingProxyType({})
    """Comes along to show whether the data fits: how many bytes each member can hold in all, by id."""

    @property
    def total(self) -> float:
        return self.small + self.copies + self.coded

    def of(self, member: str, ring: Epoch) -> float:
        """The bytes that `member` holds once all data is stored as `ring` prescribes."""
        owned_partitions, large = ring.table.partitions_of(member), self.copies + self.coded
        if ring.seats is None:
            return owned_partitions * (self.small + large)
        return owned_partitions * self.small + ring.seats.seats_of(member) * large / ring.seats.code.k


class Writes(NamedTuple):
    """What a ring change makes the members write."""

    partitions: int
    """The number of partitions in which something is written."""
    gains: list[Gain]
    """What each member receives, sorted by name."""


def total_rooms(reports: Mapping[str, Report]) -> dict[str, int]:
    """How many bytes each member can hold in all, on its file system and within its `--capacity`."""
    return {
        member: min(
            rounded_coarsely(reports[member].get("used_bytes", 0) + spare),
            reports[member]["storage"]["capacity_bytes"],
        )
        for member, spare in spare_bytes(reports).items()
    }


def estimate_stored(ring: Epoch, reports: Mapping[str, Report]) -> Stored:
    """Estimate the data in an average partition.

    Each sum is divided by the partitions or seats of only those members that report, so missing reports do not
    distort it. Until all of them have scanned their chunks under a code, all copies count as large. Only large
    chunks get coded, so the plan for a first code errs towards too much work.
    """
    reported = {
        member.id: reports[member.id] for member in ring.members if "used_bytes" in reports.get(member.id, {})
    }
    # A member has a coding report only if there is a code, or if it has fragments of a former one.
    codings = [coding for report in reported.values() if (coding := report.get("healing", {}).get("coding"))]
    owned_partitions = max(1, sum(map(ring.table.partitions_of, reported)))
    used_bytes = sum(report["used_bytes"] for report in reported.values())
    fragment_bytes = sum(coding["held_bytes"] for coding in codings)
    all_copies = large_copies = max(0, used_bytes - fragment_bytes) / owned_partitions
    all_have_scanned = len(codings) == len(reported) and all(coding["looked"] for coding in codings)
    if ring.seats is not None and all_have_scanned:
        bytes_to_be_coded = sum(coding["copy_bytes"] for coding in codings)
        large_copies = min(all_copies, bytes_to_be_coded / owned_partitions)
    return Stored(
        small=all_copies - large_copies,
        copies=large_copies,
        coded=_estimate_coded(ring, reported, codings),
        rooms=total_rooms(reported),
    )


def _estimate_coded(ring: Epoch, members: Collection[str], codings: list[CodingReport]) -> float:
    """The bytes of data that an average partition has in fragments, from the coding reports of these members.

    A fragment is *seated* if it is where the ring wants it, and *misplaced* if it has a former code or seat. The
    former code is unknown, so the data in misplaced fragments is measured by leaving out those that are parity.
    """
    seated_bytes = misplaced_data = 0
    for coding in codings:
        all_bytes, has_scanned = coding["held_bytes"], coding["looked"]
        if has_scanned:
            misplaced_bytes, misplaced_without_parity = coding["moving_bytes"], coding["data_bytes"]
            seated_bytes += max(0, all_bytes - misplaced_bytes)
            misplaced_data += misplaced_without_parity
        else:
            misplaced_data += all_bytes  # an upper limit
    # Each byte of `misplaced_data` exists only once. A member with one of a partition's `width` copies or seats has
    # 1/width of that data on average. So the mean for one copy or seat is multiplied by the width.
    if ring.seats is None:
        owned_partitions = max(1, sum(map(ring.table.partitions_of, members)))
        return misplaced_data * ring.table.width / owned_partitions
    code, seat_count = ring.seats.code, max(1, sum(map(ring.seats.seats_of, members)))
    # One seat holds 1/k of its partition's data.
    return (seated_bytes * code.k + misplaced_data * code.width) / seat_count


def estimate_writes(base: Epoch, wanted: Epoch, data: Stored) -> Writes:
    """The copies and fragments that members gain between two rings, neither of which has a change under way."""
    moved = list(moves(base.table, wanted.table))
    touched = {move.partition for move in moved}
    # By member, the number of partitions that it newly owns, and the number of its new seats.
    new_partitions, new_seats = Counter(move.target for move in moved), Counter[str]()
    large = data.copies + data.coded
    if wanted.seats is not None:  # new owners get small chunks, and members with new seats get fragments
        k = wanted.seats.code.k
        for partition, seat_holders in enumerate(wanted.seats.rows):
            for index, holder in enumerate(seat_holders):
                if holder is not None and not base.is_seat(holder, partition, k, index):
                    touched.add(partition)
                    new_seats[holder] += 1
        sizes = {
            member_id: new_partitions[member_id] * data.small + new_seats[member_id] * large / k
            for member_id in new_partitions | new_seats
        }
    elif base.seats is not None:  # the code is turned off, so all owners get copies of the coded chunks
        touched = set(range(wanted.table.partitions))
        new_partitions = Counter(
            {owner: wanted.table.partitions_of(owner) for owner in wanted.table.member_ids}
        )
        sizes = {owner: count * data.coded for owner, count in new_partitions.items()}
    else:
        sizes = {owner: count * large for owner, count in new_partitions.items()}
    gains: list[Gain] = []
    for member in sorted(wanted.members, key=lambda member: member.name):
        if new_partitions[member.id] or new_seats[member.id]:
            size = round(sizes[member.id])
            gains.append(
                {"id": member.id, "name": member.name, "copies": new_partitions[member.id], "bytes": size}
            )
            if wanted.seats is not None:
                gains[-1]["fragments"] = new_seats[member.id]
    return Writes(len(touched), gains)


def fill_fractions(wanted: Epoch, data: Stored) -> dict[str, float]:
    """The fraction of its room that each active member uses once the ring is `wanted`, by id."""
    return {
        member.id: data.of(member.id, wanted) / room_of(member, data.rooms)
        for member in wanted.members
        if member.state == ACTIVE
    }


def refuse_overfull(base: Epoch, wanted: Epoch, data: Stored) -> None:
    """Raise ChangeRefused if the code of `wanted` fills a member beyond FULLEST, and further than `base` does.

    The second condition lets a full cluster switch to a code that needs less space.
    """
    before = fill_fractions(base, data)
    overfull = [
        (fill, owner)
        for owner, fill in fill_fractions(wanted, data).items()
        if fill > max(FULLEST, before[owner])
    ]
    if overfull:
        fill, fullest = max(overfull)
        name = next(member.name for member in wanted.members if member.id == fullest)
        raise ChangeRefused(
            "NoRoom",
            f"the stored data would not fit {f'under {wanted.code}' if wanted.code else 'as copies'}: {name} would be"
            f" {fill * 100:.0f} % full, and {FULLEST * 100:.0f} % is the most; add disks, choose an erasure code that"
            " leaves more space, or delete data and wait until its space is free",
        )


def is_mirror(ring: Epoch, served: Collection[str]) -> bool:
    """Whether the ring is two disks of one machine, each of which keeps working if the other fails.

    Only the supervisor `atoll serve` can keep one disk going alone. `served` has the ids of the members under it.
    """
    is_pair = len(ring.members) == ring.table.width == 2 and zones_of(ring.members) == 1
    return is_pair and all(member.id in served for member in ring.members)


def space_and_safety(ring: Epoch, data: Stored, served: Collection[str] = ()) -> Terms:
    """A ring's usable space, and the losses that it survives when fully redundant. `served`: see `is_mirror`."""
    ring = staying(ring)  # without the members that are leaving
    survived = Tolerance(peers=1, zones=0) if is_mirror(ring, served) else survives(ring)
    needs_every_machine = survived.peers and not survived.zones and zones_of(ring.members) > 1
    return {
        "code": None if ring.code is None else str(ring.code),
        "replicas": ring.table.width,
        "usable_bytes": usable_bytes(ring, data.rooms),
        "survives_disks": survived.peers,
        "survives_machines": survived.zones,
        "survives": f"{survived}, but no machine" if needs_every_machine else str(survived),
    }


def suggest_five_replicas(ring: Epoch) -> str:
    """Suggest five replicas if a ring with a code would then survive the loss of any two disks; else "" (LOSS-2)."""
    if with_five_replicas(ring) is None:
        return ""
    return (
        f"If 2 disks fail at once, listings and other requests can stop, because metadata has {ring.replicas} copies."
        f" With `atoll ring set-replicas {SAFER_REPLICAS}` they would go on. {describe_replica_costs(ring, SAFER_REPLICAS)}"
    )


def describe_replica_costs(ring: Epoch, replicas: int) -> str:
    """Describe what it costs to raise a ring with a code to this many `replicas` (FRAG-2, EVICT-2)."""
    assert ring.seats is not None
    code = ring.seats.code
    # Fragments must survive as many losses as copies do. So a put needs k fragments, plus one for each loss (FRAG-2).
    needed = code.k + tolerated_losses(replicas)
    fragments = f"all {needed}" if needed == code.width else f"at least {needed} of {code.width}"
    removal = f"a dead disk is removed automatically only if {replicas} disks are left"
    if zones_of(ring.members) > 1:
        removal += f", and a dead machine only if {replicas} machines are"
    return (
        f"The costs: metadata and objects of up to {ring.seats.least_bytes // 1024} KiB take {replicas} copies;"
        f" a put needs {fragments} fragments, or is stored as {replicas} copies until it can be coded; {removal}."
    )
