"""Automatic removal: which member that has been dead for long is removed from the ring, and if none, why not.

The functions are pure, like all of `ring`. `Sightings` records how long one peer has seen each other member dead, and
`prospects` decides from that which member is removed. Times are seconds of the caller's monotonic clock.

EVICT-1  A member counts as dead for as long as this peer itself has seen it dead without a break, while it was awake and
    saw a majority of every live ring's members alive. A peer that has just started, was paused or was cut off counts
    from zero, and so removes no member. What other peers have seen does not count.
EVICT-2  No member is removed unless enough are left for all replicas. A drained member owns nothing, so this rule does
    not apply to it.
EVICT-3  No member is removed while a partition has lost the majority of its owners, because its new owner must copy from
    that majority. No member is removed while more than one zone is completely dead: the cause is probably a network
    partition, which an operator should examine.
EVICT-4  No member is removed while the ring is being changed, unless the change waits for that member. Then the change
    is aborted, which restores the old owners, and repeated without the member. If the member was only joining, the
    change is aborted and not repeated. If too few members would be left for the change (a drain, or more replicas), the
    member is removed instead.
EVICT-5  One member is removed at a time: of those that may be removed, the one that has been dead for longest.
EVICT-6  Each living voter waits for a different time before it proposes a removal, so that usually only one does. A
    voter that is only joining proposes none: after the abort it is no member, and could not repeat the change.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import filterfalse

from ring.changes import differing, too_few_for
from ring.epoch import Epoch
from ring.members import ACTIVE, Member

EVICT_AFTER_S = 900.0
"""The default time after which a dead member is removed."""

PAUSE_S = 5.0
"""If two calls of `Sightings.update` are further apart, the peer was paused, and counts from zero (EVICT-1). Call it at
least twice in this time."""

TURN_S = 5.0
"""Each living voter waits this much longer than the one before it until it proposes a removal (EVICT-6)."""


class Sightings:
    """How long one peer, `me`, has seen each other member dead without a break (EVICT-1). With `unsafe`, for negative
    controls in tests, it goes on counting after its own pauses and while it is cut off."""

    def __init__(self, me: str, unsafe: bool = False) -> None:
        self._me = me
        self._unsafe = unsafe
        self._epoch: Epoch | None = None
        self._others: tuple[str, ...] = ()  # ids of the other members of `_epoch`
        self._looked_s: float | None = None
        self._dead: dict[str, float] = {}  # member id -> since when, in seconds
        self.restarts = 0  # how often counting began again from zero
        self.apart = False  # whether the new or the old ring had no living majority at the last update

    def update(self, epoch: Epoch, alive: Callable[[str], bool], now_s: float) -> None:
        """Note which members are dead now. `alive(member)` must also be false for a member that this peer has never
        heard of.

        All times start again from zero if the last call was more than PAUSE_S ago, or if this call or the last one
        found no living majority in the new or the old ring (EVICT-1).
        """
        if epoch is not self._epoch:
            self._epoch = epoch
            self._others = tuple(one.id for one in epoch.everybody if one.id != self._me)
        dead = set(filterfalse(alive, self._others))
        was_apart, self.apart = (
            self.apart,
            not all(_majority(ring, dead) for ring in (epoch.members, epoch.previous_members)),
        )
        asleep = self._looked_s is not None and now_s - self._looked_s > PAUSE_S
        if (was_apart or self.apart or asleep) and not self._unsafe:
            self.restarts += bool(self._dead) and not was_apart
            self._dead.clear()
        self._looked_s = now_s
        self._dead = {member: self._dead.get(member, now_s) for member in sorted(dead)}

    def answered(self, member: str) -> None:
        """Restart the count for a member that seemed dead but has answered, from the last `update`. It stays listed as
        dead. Does nothing for a member that is not listed."""
        if self._looked_s is not None and member in self._dead:
            self._dead[member] = self._looked_s

    def dead_s(self) -> dict[str, float]:
        """Member id -> for how many seconds it had been dead at the last `update`."""
        return {member: (self._looked_s or 0.0) - since_s for member, since_s in self._dead.items()}


@dataclass(frozen=True, slots=True)
class Prospect:
    """What will happen to a dead member. It is removed in `left_s` seconds (0: now). If `left_s` is None, `why_not` says
    what prevents the removal."""

    member: str
    dead_s: float
    left_s: float | None
    why_not: str = ""

    @property
    def due(self) -> bool:
        """Whether the member is to be removed now: its time is up and nothing prevents the removal."""
        return self.left_s is not None and self.left_s <= 0


def prospects(
    epoch: Epoch, dead_s: Mapping[str, float], evict_after_s: float = EVICT_AFTER_S,
    known_obstacles: Mapping[str, str] | None = None,
) -> list[Prospect]:  # fmt: skip
    """For each dead member of the epoch, when its removal is due or what prevents it; the longest dead first. `dead_s`
    is the result of `Sightings.dead_s`. With `evict_after_s` 0 no member is removed. `known_obstacles` is the result of
    `obstacles` for these members, if the caller has it already."""
    if known_obstacles is None:
        known_obstacles = obstacles(epoch, dead_s.keys())
    found = []
    for member in sorted(known_obstacles, key=lambda member: (-dead_s[member], member)):
        why_not = known_obstacles[member] if evict_after_s > 0 else "automatic removal is off"
        left_s = None if why_not else max(0.0, evict_after_s - dead_s[member])
        found.append(Prospect(member, dead_s[member], left_s, why_not))
    return found


def obstacles(epoch: Epoch, dead: Collection[str]) -> dict[str, str]:
    """Dead member -> what prevents its removal, however long it has been dead; "" if nothing does (EVICT-2 to EVICT-4).
    Ids that the epoch does not know are left out."""
    known = [member for member in epoch.everybody if member.id in dead]
    if not known:
        return {}
    for_all = lost_majorities(epoch, dead) or _zones(epoch.members, dead)
    awaited = _awaited(epoch)
    return {member.id: _obstacle(epoch, member, awaited, for_all) for member in known}


def turn_s(epoch: Epoch, me: str, dead: Collection[str]) -> float | None:
    """How many seconds `me` waits before it proposes a removal that is due; None if it proposes none, because it is no
    voter, is only joining or is in `dead` (EVICT-6)."""
    before = {member.id for member in epoch.previous_members or epoch.members}
    living = [voter for voter in epoch.voters() if voter in before and voter not in dead]
    return living.index(me) * TURN_S if me in living else None


def waits_for(joint: Epoch, member_id: str, *more: str) -> bool:
    """Whether a change cannot complete without these members: in the new table one of them owns a partition whose owners
    change. False for a final epoch."""
    return not _awaited(joint).isdisjoint((member_id, *more))


def lost_majorities(epoch: Epoch, dead: Collection[str], of: str = "") -> str:
    """How many partitions lack a living majority of owners, as a sentence; "" if none does. In a joint epoch the old
    owners count, because the next change starts from them. With `of`, only the partitions of that member count."""
    table = epoch.table if epoch.previous is None else epoch.previous
    gone = frozenset(dead)
    touched = (
        owners for owners in table.all_owners if not gone.isdisjoint(owners) and (not of or of in owners)
    )
    lost = sum(2 * sum(owner not in gone for owner in owners) <= len(owners) for owners in touched)
    if not lost:
        return ""
    return "1 partition has lost its majority" if lost == 1 else f"{lost} partitions have lost their majority"


def duration_text(seconds: float) -> str:
    """A duration as text: "40 s", "15 min" or "2.5 h"."""
    if seconds < 100:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 6000 else f"{seconds / 3600:.1f} h"


# --- inside


def _awaited(epoch: Epoch) -> frozenset[str]:
    """All owners, in the new table, of the partitions whose owners change, including owners that stay. Empty for a
    final epoch."""
    if epoch.previous is None:
        return frozenset()
    changing = differing(epoch.previous, epoch.table)
    return frozenset(owner for partition in changing for owner in epoch.table.owners(partition))


def _obstacle(epoch: Epoch, member: Member, awaited: Collection[str], for_all: str) -> str:
    """What prevents the removal of one member; "" if nothing does. `awaited` is the result of `_awaited`. `for_all` is
    the obstacle under EVICT-3, or ""; it does not apply to a member that is only joining."""
    if epoch.previous is not None:
        if member.id not in awaited:
            return "the ring is being changed; that must end first"
        if all(one.id != member.id for one in epoch.previous_members):
            return ""  # it was joining: aborting the change is enough
        if not _too_few(epoch.members, member.id, epoch.replicas):
            return for_all
        return _too_few(epoch.previous_members, member.id, epoch.previous.replicas) or for_all
    return _too_few(epoch.members, member.id, epoch.replicas) or for_all


def _too_few(members: Collection[Member], gone: str, replicas: int) -> str:
    """Why too few active members would be left without `gone`; "" if enough are left, or if `gone` is draining or
    leaving."""
    if any(one.id == gone and one.state != ACTIVE for one in members):
        return ""
    return too_few_for((one for one in members if one.id != gone), replicas)


def _zones(members: Iterable[Member], dead: Collection[str]) -> str:
    """How many zones are completely dead, as a sentence that names up to three; "" if at most one is (EVICT-3)."""
    living = {member.zone for member in members if member.id not in dead}
    gone = sorted({member.zone for member in members if member.zone not in living})
    if len(gone) < 2:
        return ""
    return f"{len(gone)} zones are dead ({', '.join(gone[:3])}{', ...' if len(gone) > 3 else ''})"


def _majority(members: Collection[Member], dead: Collection[str]) -> bool:
    """Whether a majority of these members is alive. True if there are no members, or none is dead."""
    return not (members and dead) or 2 * sum(member.id not in dead for member in members) > len(members)
