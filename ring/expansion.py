"""Suggests new disks for a full ring. Uses fair shares, because placing a table is too slow for `atoll status`."""

from collections import Counter
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

from ring.code import Code
from ring.members import Member
from ring.shares import fair_shares

TARGET_FILL = 0.8
"""The highest fill level after the expansion. It is below the first alert, and lets the replicas rise."""
MAX_ROUNDS = 32


class Load(NamedTuple):
    """The logical size of the data, without copies and parity, and the wanted redundancy."""

    copied_bytes: int
    coded_bytes: int
    replicas: int
    code: Code | None

    def spread(self, members: list[Member]) -> dict[str, float]:
        """The bytes that each of these active members holds, by id."""
        copies = fair_shares(members, self.replicas)
        if (code := self.code) is None:
            return {
                peer: float(share) * (self.copied_bytes + self.coded_bytes) for peer, share in copies.items()
            }
        seats = fair_shares(members, code.width, code.m)
        return {
            peer: float(copies[peer] * self.copied_bytes + seats[peer] * self.coded_bytes / code.k)
            for peer in copies
        }


@lru_cache(maxsize=16)
def disks_needed(
    load: Load, rooms: tuple[tuple[Member, int], ...], weight: int, room: int
) -> Counter[str] | None:
    """By zone, how many new disks of this weight and room bring all members to TARGET_FILL; None if that takes too many.
    `rooms` has the active members, and the bytes that each can hold."""

    def overfull_zone(added: Counter[str]) -> str | None:
        disks = dict(rooms)
        for number, zone in enumerate(added.elements()):
            disks[replace(rooms[0][0], id=f"{number:e>16}", zone=zone, weight=weight)] = room
        held = load.spread(list(disks))
        fill, zone = max((held[peer.id] / max(1, size), peer.zone) for peer, size in disks.items())
        return zone if fill > TARGET_FILL else None

    added = Counter[str]()
    for _ in range(MAX_ROUNDS):
        if (zone := overfull_zone(added)) is None:
            for zone in list(added):  # later disks may have made earlier ones needless
                while added[zone] and overfull_zone(fewer := added - Counter([zone])) is None:
                    added = fewer
            return added
        added[zone] += 1 + len(rooms) // MAX_ROUNDS
    return None
