"""Automatic removal: which members that have been dead for long are removed from the ring, and if none, why not.

The functions are pure, like all of `ring`. `Sightings` records how long one peer has seen each other member dead, and
`prospects` decides from that which member is removed. Times are seconds of the caller's monotonic clock.

EVICT-1  A member counts as dead for as long as this peer itself has seen it dead without a break, while it was awake and
    saw a majority of every live ring alive (`sees_majority`); members that are joining do not count. A peer that has
    just started, was paused or was cut off counts from zero, and so removes no member. What other peers have seen does
    not count.
EVICT-2  No member is removed unless enough are left for all replicas. The last ones of a zone are not removed if fewer
    zones than replicas would be left, because copies would share a machine. A drained member owns nothing, so this rule
    does not apply to it. Nor do the zones count for the only dead member while a change waits for it: then the
    copies are on fewer machines already, and no other change could add one.
EVICT-3  No member is removed while a partition has lost the majority of its owners, because its new owner must copy from
    that majority. No member is removed while more than one zone is completely dead: the cause is probably a network
    partition, which an operator should examine.
EVICT-4  No member is removed while the ring is being changed, unless the change waits for that member. Then the change
    is aborted, which restores the old owners, and repeated without the member (`changes.redone`). Members that were only
    joining are given up after STALLED_S already, if requests fail for lack of them.
EVICT-5  The dead members of one zone are removed in one change, when the last of them has been dead for long enough. In
    a zone that still lives, one waits for the others at most as long again. The longest dead come first.
EVICT-6  Each living voter waits for a different time before it proposes a removal, so that usually only one does. A
    voter that is only joining proposes none: after the abort it is no member, and could not repeat the change.
EVICT-7  No member is removed if those that would take over its share lack the room (`room`).
EVICT-8  No member is removed if a chunk may need its fragments (SEAT-4): while a partition has fewer than k living
    holders; while a living member lacks chunks that it cannot rebuild; in an unsettled epoch, while more than one member
    is dead, unless they are in one zone whose loss the seats survive.
EVICT-9  Unless an operator has set the time, a whole machine is given FAR_AFTER_S if any two members are far apart. Then it
    is far from some member, so its neighbours on a LAN wait as long as the others. A machine that returns gives its
    dead disks the usual time, from then on.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import filterfalse

from ring.changes import aborted, differing, repeated, too_few_for, zones_of
from ring.epoch import Epoch
from ring.members import ACTIVE, LEAVING, Member
from ring.room import FULLEST, overfull
from ring.space import recoverable
from ring.table import Table

EVICT_AFTER_S = 900.0
"""The default time after which a dead member is removed."""

FAR_AFTER_S = 86_400.0
"""The default for a whole machine behind an internet line (EVICT-9)."""

STALLED_S = 60.0
"""Dead joiners are given up after this time, if partitions lack a majority of their new owners without them (EVICT-4)."""

PAUSE_S = 5.0
"""If two calls of `Sightings.update` are further apart, the peer was paused, and counts from zero (EVICT-1). Call it at
least twice in this time."""

TURN_S = 5.0
"""Each living voter waits this much longer than the one before it until it proposes a removal (EVICT-6)."""


class Sightings:
    """How long one peer, `me`, has seen each other member dead without a break (EVICT-1)."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._epoch: Epoch | None = None
        self._others: tuple[str, ...] = ()  # ids of the other members of `_epoch`
        self._rings: tuple[Sequence[Member], ...] = ()  # of which a majority must be alive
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
            joining = epoch.joining
            self._rings = ([one for one in epoch.members if one.id not in joining], epoch.previous_members)
        dead = set(filterfalse(alive, self._others))
        was_apart, self.apart = self.apart, not all(sees_majority(ring, dead) for ring in self._rings)
        asleep = self._looked_s is not None and now_s - self._looked_s > PAUSE_S
        if was_apart or self.apart or asleep:
            self._count_from_zero(was_apart)
        self._looked_s = now_s
        self._dead = {member: self._dead.get(member, now_s) for member in sorted(dead)}

    def _count_from_zero(self, was_apart: bool) -> None:
        self.restarts += bool(self._dead) and not was_apart
        self._dead.clear()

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
    overdue_s: float = 0.0

    @property
    def due(self) -> bool:
        """Whether the member is to be removed now: its time is up and nothing prevents the removal."""
        return self.left_s is not None and self.left_s <= 0


def prospects(
    epoch: Epoch, dead_s: Mapping[str, float], evict_after_s: float = EVICT_AFTER_S,
    known_obstacles: Mapping[str, str] | None = None, far: Collection[str] = (),
) -> list[Prospect]:  # fmt: skip
    """For each dead member of the epoch, when its removal is due or what prevents it; the longest dead first. `dead_s`
    is the result of `Sightings.dead_s`. With `evict_after_s` 0 no member is removed. `known_obstacles` is the result of
    `obstacles` for these members, if the caller has it already. Those in `far` are given FAR_AFTER_S (EVICT-9)."""
    if known_obstacles is None:
        known_obstacles = obstacles(epoch, dead_s.keys())
    found = []
    living = {one.zone for one in epoch.members if one.id not in dead_s} if dead_s else ()
    in_living = {one.id for one in epoch.members if one.id in dead_s and one.zone in living}
    for group in _groups(epoch, known_obstacles):
        stalls = group <= epoch.joining and _without_majority(epoch.table, dead_s.keys())
        last_s = min((dead_s[member] for member in group if not known_obstacles[member]), default=0.0)
        for member in group:
            why_not = known_obstacles[member] if evict_after_s > 0 else "automatic removal is off"
            after_s = FAR_AFTER_S if member in far else evict_after_s
            after_s = min(after_s, STALLED_S) if stalls else after_s
            left_s = after_s - last_s
            if member in in_living:
                left_s = min(left_s, 2 * after_s - dead_s[member])
            found.append(
                Prospect(member, dead_s[member], None, why_not)
                if why_not
                else Prospect(member, dead_s[member], max(0.0, left_s), overdue_s=max(0.0, -left_s))
            )
    return sorted(found, key=lambda one: (-one.dead_s, one.member))


def of_dead_machines(epoch: Epoch, dead: Collection[str], host_of: Callable[[str], str]) -> set[str]:
    """The dead members of whose machine no member lives. Several machines may share a zone. A member that died before
    its machine moved still has the address with which the others joined."""
    machine_of = {one.id: (one.zone, host_of(one.id)) for one in epoch.everybody}
    living = {machine for member, machine in machine_of.items() if member not in dead}
    living |= {(one.zone, one.host) for one in epoch.everybody if one.id not in dead}
    return {member for member, machine in machine_of.items() if machine not in living}


def next_to_go(epoch: Epoch, known: Iterable[Prospect]) -> list[Prospect]:
    """Those of `prospects` that are to be removed now, in one change (EVICT-5)."""
    due = {one.member: one for one in known if one.due}
    first = next(iter(due), None)
    group = next((group for group in _groups(epoch, due) if first in group), frozenset())
    return [one for one in due.values() if one.member in group]


def obstacles(
    epoch: Epoch, dead: Collection[str], copy_bytes: int = 0, fragment_bytes: int = 0, lacking: Collection[str] = ()
) -> dict[str, str]:  # fmt: skip
    """Dead member -> what prevents its removal, however long it has been dead; "" if nothing does (EVICT-2 to EVICT-4,
    EVICT-7, EVICT-8). Ids that the epoch does not know are left out. The sizes are those of `room`. `lacking` are the
    living members that lack chunks which they could not fetch or rebuild."""
    groups = _groups(epoch, dead)
    if not groups:
        return {}
    for_all = lost_majorities(epoch, dead) or _zones(epoch.members, dead) or _fragments(epoch, dead, lacking)
    awaited = _awaited(epoch)
    waits = epoch.kind == "joint" or any(one.state == LEAVING for one in epoch.members)
    holds_up = waits and sum(map(len, groups)) == 1
    found: dict[str, str] = {}
    for group in groups:
        why_not = _obstacle(epoch, group, awaited, for_all, copy_bytes, fragment_bytes, holds_up)
        found |= dict.fromkeys(group, why_not)
        idle = frozenset(one.id for one in epoch.members if one.id in group and one.state != ACTIVE)
        if why_not and idle:
            found |= dict.fromkeys(idle, _obstacle(epoch, idle, awaited, for_all, copy_bytes, fragment_bytes))
    return found


def sees_majority(members: Collection[Member], dead: Collection[str]) -> bool:
    """Whether a majority of these members is alive; with three zones or more, whether that is so in a majority of the
    zones, since one machine may have most of the disks. True if there are no members."""
    if not (members and dead):
        return True
    zones: defaultdict[str, list[bool]] = defaultdict(list)
    for member in members:
        zones[member.zone].append(member.id not in dead)
    if len(zones) < 3:
        return _most([member.id not in dead for member in members])
    return _most([_most(alive) for alive in zones.values()])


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


def is_changing(epoch: Epoch) -> bool:
    """Whether a change is under way whose next step may need the word of every member."""
    return epoch.kind == "joint" or epoch.unsettled or any(one.state == LEAVING for one in epoch.members)


def can_spare(epoch: Epoch, member_id: str) -> bool:
    """Whether the voters and all owners, old and new, keep a majority without this member, and each partition k holders."""
    gone = [member_id]
    lost = lost_majorities(epoch, gone) or _without_majority(epoch.table, gone) or lost_fragments(epoch, gone)
    return not lost and _most([voter != member_id for voter in epoch.voters()])


def lost_majorities(epoch: Epoch, dead: Collection[str], of: str = "") -> str:
    """How many partitions lack a living majority of owners, as a sentence; "" if none does. In a joint epoch the old
    owners count, because the next change starts from them. With `of`, only the partitions of that member count."""
    lost = _without_majority(epoch.previous or epoch.table, dead, of)
    if not lost:
        return ""
    return "1 partition has lost its majority" if lost == 1 else f"{lost} partitions have lost their majority"


def duration_text(seconds: float) -> str:
    """A duration as text: "40 s", "15 min", "2.5 h" or "400 days"."""
    if seconds >= 2 * 86_400:
        return f"{seconds / 86_400:,.0f} days"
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


def _without_majority(table: Table, dead: Collection[str], of: str = "") -> int:
    gone = frozenset(dead)
    touched = (
        owners for owners in table.all_owners if not gone.isdisjoint(owners) and (not of or of in owners)
    )
    return sum(2 * sum(owner not in gone for owner in owners) <= len(owners) for owners in touched)


def _groups(epoch: Epoch, dead: Collection[str]) -> list[frozenset[str]]:
    """The dead members that go together: those of one zone. In a joint epoch those that are joining, and those that it
    removes already, are apart from the rest."""
    joining, staying = epoch.joining, {member.id for member in epoch.members}
    groups: defaultdict[tuple[str, bool, bool], set[str]] = defaultdict(set)
    for one in epoch.everybody:
        if one.id in dead:
            groups[one.zone, one.id in joining, one.id in staying].add(one.id)
    return [frozenset(group) for group in groups.values()]


def _obstacle(
    epoch: Epoch,
    group: frozenset[str],
    awaited: Collection[str],
    for_all: str,
    copy_bytes: int,
    fragment_bytes: int,
    holds_up: bool = False,
) -> str:
    """What prevents the removal of these members; "" if nothing does. `awaited` is the result of `_awaited`. `for_all`
    is the obstacle under EVICT-3 and EVICT-8, or ""."""
    before, anew = epoch, None
    if epoch.previous is not None:
        if group.isdisjoint(awaited):
            return "the ring is being changed; that must end first"
        if group <= epoch.joining:
            return ""  # the ring before the change was without them
        before = aborted(epoch)
        anew = repeated(before, epoch, group, copy_bytes=copy_bytes)
    had = before.members if anew is None else epoch.members
    left, replicas = anew or ([one for one in had if one.id not in group], before.replicas)
    if not any(one.id in group and one.state == ACTIVE for one in had):
        return for_all
    if why_not := too_few_for(left, replicas) or for_all:
        return why_not
    if (zones := zones_of(left)) < min(replicas, zones_of(before.members)) and not holds_up:
        return f"{zones} machine{'s' * (zones != 1)} would be left for {replicas} replicas"
    if full := overfull(left, replicas, copy_bytes, before.table, before.seats, fragment_bytes):
        return f"{_some(sorted(one.name for one in full))} would be more than {int(100 * FULLEST)} % full"
    return ""


def lost_fragments(epoch: Epoch, dead: Collection[str]) -> str:
    """How many partitions have fewer than k living holders, as a sentence; "" if none has."""
    if epoch.seats is None or not (lost := epoch.seats.unreadable(dead)):
        return ""
    some = "1 partition has" if lost == 1 else f"{lost} partitions have"
    return f"{some} fewer than the {epoch.seats.code.k} living holders that {epoch.code} needs"


def _fragments(epoch: Epoch, dead: Collection[str], lacking: Collection[str]) -> str:
    """Why chunks may need the fragments of the dead, as a sentence; "" if they do not (EVICT-8)."""
    if not epoch.has_fragments:
        return ""
    if lost := lost_fragments(epoch, dead):
        return lost
    joining = epoch.joining
    gone = [one for one in epoch.everybody if one.id in dead and one.id not in joining]
    if (
        epoch.unsettled
        and len(gone) > 1
        and (len({one.zone for one in gone}) > 1 or not recoverable(epoch).zones)
    ):
        return f"{len(gone)} peers are dead, and may have fragments that were still to be moved"
    if names := sorted(one.name for one in epoch.members if one.id in lacking and one.id not in dead):
        too_few = too_few_for((one for one in epoch.members if one.id not in dead), epoch.replicas)
        remedy = "" if too_few else "; if it is lost for good, `atoll node remove` removes it"
        return f"chunks are missing on {_some(names)}, and may need its fragments{remedy}"
    return ""


def _some(names: Sequence[str]) -> str:
    return ", ".join(names[:3]) + ", ..." * (len(names) > 3)


def _zones(members: Iterable[Member], dead: Collection[str]) -> str:
    """How many zones are completely dead, as a sentence that names up to three; "" if at most one is (EVICT-3)."""
    living = {member.zone for member in members if member.id not in dead}
    gone = sorted({member.zone for member in members if member.zone not in living})
    if len(gone) < 2:
        return ""
    return f"{len(gone)} zones are dead ({_some(gone)})"


def _most(votes: Sequence[bool]) -> bool:
    return 2 * sum(votes) > len(votes)
