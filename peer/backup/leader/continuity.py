"""Decides whether the journals that a leader has read hold every acknowledged change.

JOURNAL-1  An acknowledged change was committed by a majority of its row's owners. So nothing is missed if, in every
    epoch since the last such round and for every partition, the journals that were read without a break include one of
    each majority.
JOURNAL-2  A new journal lacks what its peer committed just before, and such a change may be acknowledged up to a round
    of accepts later. So it is **trusted** only from a moment at least that much later, at which nothing was missing.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, Final

from peer.backup.journal import Cursor
from peer.backup.records import Progress
from peer.base.roundtrips import FAR_S
from peer.replication.agreement.epochs import tag_of
from peer.replication.registers.coordinator import ROUND_S
from ring.epoch import Epoch

TRUST_AFTER_S: Final = ROUND_S + 0.5


def unobserved_partitions(epoch: Epoch, members: Collection[str]) -> list[int]:
    """The partitions in which a write can succeed without any of these members. In a joint epoch it needs a majority of
    both sets of owners, so it is enough to meet one of them."""
    absent = {one.id for one in epoch.everybody}.difference(members)
    tables = [epoch.table] if epoch.previous is None else [epoch.table, epoch.previous]
    if any(2 * len(absent.intersection(table.member_ids)) <= len(table.owners(0)) for table in tables):
        return []
    return [
        partition
        for partition, sets in enumerate(zip(*(table.all_owners for table in tables), strict=True))
        if all(2 * len(absent.intersection(owners)) > len(owners) for owners in sets)
    ]


def may_be_far_apart(
    members: Collection[str], answered: Collection[str], round_trip_s: Callable[[str], float]
) -> bool:
    """Whether any two members may be far from each other. Two that are both within half that distance of this peer
    are not. A member that has not answered may have moved, or was never measured."""
    return any(one not in answered or round_trip_s(one) > FAR_S / 2 for one in members)


class Continuity:
    """A leader's place in each journal."""

    def __init__(self, stored: Progress) -> None:
        """Go on from the stored claim."""
        self.cursors = {member: Cursor(journal, number) for member, journal, number in stored.cursors}
        self._young_s: dict[str, float] = {}
        """When the journals that are not trusted were first seen."""
        self._tag, self._replicas, self._members = stored.tag, stored.replicas, stored.members
        self._epoch: Epoch | None = None

    def record_break(self, member: str, cursor: Cursor, now_s: float) -> None:
        self.cursors[member] = cursor
        self._young_s[member] = now_s

    def trusted(self) -> set[str]:
        return self.cursors.keys() - self._young_s.keys()

    def grown(self, began_s: float) -> set[str]:
        """The members whose journals are trusted, or may be from a round that began at this time."""
        return {
            one
            for one in self.cursors
            if self._young_s.get(one, began_s - TRUST_AFTER_S) + TRUST_AFTER_S <= began_s
        }

    def has_all_changes(self, epoch: Epoch, members: Collection[str]) -> bool:
        """Whether the journals of these members hold all that was acknowledged since the last `advance` (JOURNAL-1)."""
        steps = tag_of(epoch) - self._tag
        if not self._members or unobserved_partitions(epoch, members):
            return False
        if steps == 0:
            return True
        if steps == 1 and self._epoch is not None:
            return not unobserved_partitions(self._epoch, members)
        # The tables in between are not known. Up to two epochs have no members but those before and after.
        absent = {*self._members, *(one.id for one in epoch.everybody)}.difference(members)
        return 0 < steps <= 2 and 2 * len(absent) <= min(self._replicas, _replicas(epoch))

    def advance(self, epoch: Epoch, began_s: float) -> None:
        """Nothing before the round that began at `began_s` is missing, or a comparison begins that will find it."""
        for member in self.grown(began_s):
            self._young_s.pop(member, None)
        self._epoch, self._tag, self._replicas = epoch, tag_of(epoch), _replicas(epoch)
        self._members = tuple(one.id for one in epoch.everybody)
        for member in self.cursors.keys() - self._members:
            del self.cursors[member]
            self._young_s.pop(member, None)

    def progress_fields(self) -> dict[str, Any]:
        """The fields of `Progress` from which another leader goes on."""
        cursors = tuple([member, *self.cursors[member]] for member in sorted(self.trusted()))
        return {"tag": self._tag, "replicas": self._replicas, "members": self._members, "cursors": cursors}


def _replicas(epoch: Epoch) -> int:
    return min(len(table.owners(0)) for table in (epoch.table, epoch.previous or epoch.table))
