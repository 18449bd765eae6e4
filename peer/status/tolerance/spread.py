"""How a table spreads the copies over machines, and which machines may fail. Pure. A machine is a zone.

Counts of peers cannot tell this: two of three copies may lie on one machine, and a dead disk costs only its partitions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from peer.base.words import counted
from ring.epoch import Epoch


def for_good(epoch: Epoch, absent: Collection[str], may_fail: int, noun: str = "disk") -> str:
    """Says so if fewer than `may_fail` members may be lost for good, because too few voters would be left to replace
    them (LOSS-1); else ""."""
    voters = epoch.voters()
    return fewer(max(0, sum(one not in absent for one in voters) - len(voters) // 2 - 1), may_fail, noun)


def fewer(survived: int, may_fail: int, noun: str) -> str:
    """Such as "only 1 disk may be lost for good"; "" unless that is fewer than `may_fail`."""
    some = f"only {counted(survived, noun)}" if survived else f"no further {noun}"
    return f"{some} may be lost for good" if survived < may_fail else ""


class Margin(NamedTuple):
    """What may fail while every partition keeps a majority of usable owners."""

    machines: int
    """Any so many machines; -1 if a partition lacks that majority already."""
    needed: frozenset[str]
    """The machines without which some partition lacks it."""


class Spread:
    """The distinct sets of owners in the tables of an epoch, and the machine of each owner.

    With `least`, so many of each set are needed, not a majority: k of the holders of fragments.
    """

    def __init__(self, sets: Iterable[Iterable[str]], machine_of: Mapping[str, str], least: int = 0) -> None:
        self._least = least
        self._sets = {frozenset(owners) for owners in sets}
        self._machine_of = machine_of
        self._margins: dict[frozenset[str], tuple[Margin, int]] = {}
        self.owners = frozenset().union(*self._sets)
        self.machines = frozenset(machine_of[owner] for owner in self.owners)
        """Those that own something."""
        self.max_copies: dict[str, int] = {}
        """By machine, the most copies of one partition that it holds."""
        for owners in self._sets:
            for machine, copies in Counter(machine_of[owner] for owner in owners).items():
                self.max_copies[machine] = max(copies, self.max_copies.get(machine, 0))

    @classmethod
    def after(cls, epoch: Epoch) -> Spread:
        """That of the epoch's own table, without the former owners of a joint epoch."""
        return cls(epoch.table.all_owners, {member.id: member.zone for member in epoch.members})

    def margin(self, unusable: Collection[str] = ()) -> Margin:
        """The margin if these members do not count."""
        return self._judged(unusable)[0]

    def spare(self, unusable: Collection[str] = ()) -> int:
        """How many more members may fail, whichever they are; below 0 if a set has too few already."""
        return self._judged(unusable)[1]

    def _judged(self, unusable: Collection[str]) -> tuple[Margin, int]:
        key = self.owners.intersection(unusable)
        if key not in self._margins:
            if len(self._margins) >= 32:
                self._margins.clear()
            spare = min((len(owners - key) - self._needs(owners) for owners in self._sets), default=0)
            self._margins[key] = self._margin(key), spare
        return self._margins[key]

    def _needs(self, owners: Collection[str]) -> int:
        return self._least or len(owners) // 2 + 1

    def _margin(self, unusable: frozenset[str]) -> Margin:
        least, needed = len(self.machines), set[str]()
        for owners in self._sets:
            held = Counter(self._machine_of[owner] for owner in owners - unusable)
            spare = held.total() - self._needs(owners)
            if spare < 0:
                return Margin(-1, frozenset(self._machine_of.values()))
            needed.update(machine for machine, copies in held.items() if copies > spare)
            for failed, (_, copies) in enumerate(held.most_common()):
                spare -= copies
                if spare < 0:
                    least = min(least, failed)
                    break
        return Margin(least, frozenset(needed))
