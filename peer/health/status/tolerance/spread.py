"""Computes how many members or machines may fail before some partition has too few copies.

Counting the living peers is not enough: two of three copies may be on one machine, and a dead disk affects only its own
partitions. So this module checks every distinct set of owners. Two functions at the end word a caveat about permanent
losses.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from peer.base.words import counted
from ring.epoch import Epoch


class Margin(NamedTuple):
    """How many machines may fail, and which must not, if every partition is to keep enough usable owners."""

    machines: int
    """This many machines may fail, whichever they are; -1 if a partition has too few owners already."""
    needed: frozenset[str]
    """The machines that must not fail: without any one of them, some partition has too few owners."""


class Spread:
    """The distinct sets of owners in a ring, and the machine of each owner.

    Each set needs a majority of its members, or `least` of them if that is given. For example, an erasure code needs
    k of the members that hold a partition's fragments.
    """

    def __init__(self, sets: Iterable[Iterable[str]], machine_of: Mapping[str, str], least: int = 0) -> None:
        self._fixed_quorum = least
        self._sets = {frozenset(owners) for owners in sets}
        self._machine_of = machine_of
        self._cache: dict[frozenset[str], tuple[Margin, int]] = {}
        """The results of `margin` and `spare`, by the set of failed owners."""
        self.owners = frozenset().union(*self._sets)
        self.machines = frozenset(machine_of[owner] for owner in self.owners)
        """The machines that own at least one partition."""
        self.max_copies: dict[str, int] = {}
        """For each machine, the largest number of copies that it holds of any one partition."""
        for owners in self._sets:
            for machine, copies in Counter(machine_of[owner] for owner in owners).items():
                self.max_copies[machine] = max(copies, self.max_copies.get(machine, 0))

    @classmethod
    def after(cls, epoch: Epoch) -> Spread:
        """The spread once a ring change under way is complete: the former owners are ignored."""
        return cls(epoch.table.all_owners, {member.id: member.zone for member in epoch.members})

    def margin(self, unusable: Collection[str] = ()) -> Margin:
        """Which machines may fail, given that the `unusable` members have failed already."""
        return self._margin_and_spare(unusable)[0]

    def spare(self, unusable: Collection[str] = ()) -> int:
        """How many members may fail in addition to `unusable`; negative if a set has too few already."""
        return self._margin_and_spare(unusable)[1]

    def _margin_and_spare(self, unusable: Collection[str]) -> tuple[Margin, int]:
        failed = self.owners.intersection(unusable)
        if failed not in self._cache:
            if len(self._cache) >= 32:
                self._cache.clear()
            spare = min((len(owners - failed) - self._quorum(owners) for owners in self._sets), default=0)
            self._cache[failed] = self._compute_margin(failed), spare
        return self._cache[failed]

    def _quorum(self, owners: Collection[str]) -> int:
        return self._fixed_quorum or len(owners) // 2 + 1

    def _compute_margin(self, unusable: frozenset[str]) -> Margin:
        may_fail, needed = len(self.machines), set[str]()
        for owners in self._sets:
            copies_by_machine = Counter(self._machine_of[owner] for owner in owners - unusable)
            spare = copies_by_machine.total() - self._quorum(owners)
            if spare < 0:
                return Margin(-1, frozenset(self._machine_of.values()))
            needed.update(machine for machine, copies in copies_by_machine.items() if copies > spare)
            # The worst case is that the machines with the most copies fail first.
            for failed, (_, copies) in enumerate(copies_by_machine.most_common()):
                spare -= copies
                if spare < 0:
                    may_fail = min(may_fail, failed)
                    break
        return Margin(may_fail, frozenset(needed))


def permanent_loss_remark(epoch: Epoch, absent: Collection[str], may_fail: int, noun: str = "disk") -> str:
    """The `loss_limit_clause` for a ring in which `may_fail` members may fail, and the `absent` ones are down already.

    To replace a lost member, the ring needs a majority of its voters, the members that decide on ring changes
    (LOSS-1). So fewer members may be lost permanently than may be down for a while.
    """
    voters = epoch.voters()
    present, majority = sum(voter not in absent for voter in voters), len(voters) // 2 + 1
    return loss_limit_clause(max(0, present - majority), may_fail, noun)


def loss_limit_clause(survived: int, may_fail: int, noun: str) -> str:
    """A clause such as "only 1 disk may be lost for good", where `survived` is the number of permanent losses allowed.

    The result is "" unless that is less than `may_fail`, the number of members that may be down for a while.
    """
    subject = f"only {counted(survived, noun)}" if survived else f"no further {noun}"
    return f"{subject} may be lost for good" if survived < may_fail else ""
