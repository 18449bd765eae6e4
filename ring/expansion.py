"""Which new disks give a ring room again. No table is placed, because status asks: fair shares stand for it."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

from ring.code import Code
from ring.members import Member
from ring.shares import fair_shares

TARGET_FILL = 0.8
"""Afterwards no member uses more of its room. That is below the first alert, and lets the replicas rise."""
MAX_ROUNDS = 32


class Load(NamedTuple):
    """The stored data, without copies and parity, and the form in which it is wanted."""

    copied_bytes: int
    coded_bytes: int
    replicas: int
    code: Code | None

    def spread(self, members: list[Member]) -> dict[str, float]:
        """The bytes that each of these active members holds, by id."""
        copies = fair_shares(members, self.replicas)
        if (code := self.code) is None:
            return {
                one: float(share) * (self.copied_bytes + self.coded_bytes) for one, share in copies.items()
            }
        seats = fair_shares(members, code.width, code.m)
        return {
            one: float(copies[one] * self.copied_bytes + seats[one] * self.coded_bytes / code.k)
            for one in copies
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
        fill, zone = max((held[one.id] / max(1, size), one.zone) for one, size in disks.items())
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
