"""Decides whether the journals that a backup's leader has read contain every acknowledged change.

The leader needs an expensive comparison only if the unbroken journals may have missed a change.

JOURNAL-1  An acknowledged change was committed by a majority of the owners of its row. So nothing is missed if the
    journals that were read without a break overlap every majority. That must hold for every partition, in every epoch
    (version of the ring) since the last round that missed nothing.
JOURNAL-2  After a break, the new journal lacks what its peer committed just before. Such a change may still be acknowledged
    to the client up to TRUST_AFTER_S after the break. So the new journal is **trusted** only from a round that begins at
    least that long after the break, and in which nothing is missing.
JOURNAL-4  A new leader relies on saved journals only if it has read every member's journal without a break. The disks may
    have been rolled back to a snapshot. A member that was running then may have led afterwards,
    and copied changes without a new serial (LINEAGE-4). Only a comparison finds those. Snapshots of stopped peers need no
    further rule: if one was taken after another peer had started again, it exposes that peer as an old copy (ID-1).
"""

from collections.abc import Callable, Collection
from typing import Any, Final

from peer.base.roundtrips import FAR_S
from peer.replication.agreement.epochs import tag_of
from peer.replication.registers.coordinator import ROUND_S
from peer.services.backup.journal import Cursor
from peer.services.backup.records import Progress
from ring.epoch import Epoch

TRUST_AFTER_S: Final = ROUND_S + 0.5
"""The longest that one exchange of the consensus protocol can take, plus a margin."""


def unobserved_partitions(epoch: Epoch, members: Collection[str]) -> list[int]:
    """Return the partitions in which a write can succeed without any of these members.

    While owners change, a write needs a majority of both the old and the new owners, so overlapping either is enough."""
    absent = {member.id for member in epoch.everybody}.difference(members)
    tables = [epoch.table] if epoch.previous is None else [epoch.table, epoch.previous]
    # Shortcut: too few members are absent to form a majority anywhere.
    if any(2 * len(absent.intersection(table.member_ids)) <= len(table.owners(0)) for table in tables):
        return []
    return [
        partition
        for partition, owner_sets in enumerate(zip(*(table.all_owners for table in tables), strict=True))
        if all(2 * len(absent.intersection(owners)) > len(owners) for owners in owner_sets)
    ]


def may_be_far_apart(
    members: Collection[str], answered: Collection[str], round_trip_s: Callable[[str], float]
) -> bool:
    """Whether two members may be so distant (a round trip above FAR_S) that JOURNAL-2 needs more time than TRUST_AFTER_S.

    None are if all are within half of FAR_S from this peer. For a member that has not answered, the distance is unknown."""
    return any(member not in answered or round_trip_s(member) > FAR_S / 2 for member in members)


class Continuity:
    """Tracks the leader's position in each journal, and the ring as it was at the last round that missed nothing."""

    def __init__(self, stored: Progress) -> None:
        self.cursors = {member: Cursor(journal, number) for member, journal, number in stored.cursors}
        self._untrusted_since_s: dict[str, float] = {}
        self._stored_ids = {member: cursor.journal for member, cursor in self.cursors.items()}
        self._epoch_tag, self._replicas, self._members = stored.tag, stored.replicas, stored.members
        self._epoch: Epoch | None = None
        """None until the first `advance`: of the previous leader's epoch, only number, replicas and members are stored."""

    def record_break(self, member: str, cursor: Cursor, now_s: float) -> None:
        self.cursors[member] = cursor
        self._untrusted_since_s[member] = now_s

    def trusted(self) -> set[str]:
        return self.cursors.keys() - self._untrusted_since_s.keys()

    def trustworthy_from(self, began_s: float) -> set[str]:
        """Return the members whose journals are trusted, or can be trusted from a round that began at `began_s`."""
        too_new = {
            member for member, broke_s in self._untrusted_since_s.items() if broke_s + TRUST_AFTER_S > began_s
        }
        return self.cursors.keys() - too_new

    def _restarted(self) -> set[str]:
        return {
            member
            for member, cursor in self.cursors.items()
            if cursor.journal != self._stored_ids.get(member)
        }

    def has_all_changes(self, epoch: Epoch, members: Collection[str]) -> bool:
        """Whether these members' journals have every change that was acknowledged since the last `advance` (JOURNAL-1)."""
        has_everybody = all(member.id in members for member in epoch.everybody)
        if self._epoch is None and not has_everybody:
            members = set(members) - self._restarted()  # JOURNAL-4
        epochs_passed = tag_of(epoch) - self._epoch_tag
        if not self._members or unobserved_partitions(epoch, members):
            return False
        if epochs_passed == 0:
            return True
        if epochs_passed == 1 and self._epoch is not None:
            return not unobserved_partitions(self._epoch, members)
        # The owners in the earlier epochs are unknown. But if at most two epochs have passed, every owner was a member of
        # the first or the last: none can both join and leave in that time. So it is enough that the absent members of those
        # two epochs cannot form a majority.
        absent = {*self._members, *(member.id for member in epoch.everybody)}.difference(members)
        return 0 < epochs_passed <= 2 and 2 * len(absent) <= min(self._replicas, _replica_count(epoch))

    def advance(self, epoch: Epoch, began_s: float) -> None:
        """Record that no change before `began_s` is missing, or that a comparison is starting that will find it."""
        for member in self.trustworthy_from(began_s):
            self._untrusted_since_s.pop(member, None)
        self._epoch, self._epoch_tag, self._replicas = epoch, tag_of(epoch), _replica_count(epoch)
        self._members = tuple(member.id for member in epoch.everybody)
        for member in self.cursors.keys() - self._members:
            del self.cursors[member]
            self._untrusted_since_s.pop(member, None)

    def progress_fields(self) -> dict[str, Any]:
        """Return the fields of `Progress` that let the next leader continue from here."""
        cursors = tuple([member, *self.cursors[member]] for member in sorted(self.trusted()))
        return {
            "tag": self._epoch_tag,
            "replicas": self._replicas,
            "members": self._members,
            "cursors": cursors,
        }


def _replica_count(epoch: Epoch) -> int:
    return min(len(table.owners(0)) for table in (epoch.table, epoch.previous or epoch.table))
