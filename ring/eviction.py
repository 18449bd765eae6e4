"""Decides when dead members are removed from the ring automatically, and explains what prevents it.

`Sightings` records how long one peer has seen each other member dead, and `pending_removals` decides which ones are
removed. Times are seconds of the caller's monotonic clock.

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

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import filterfalse

from ring.changes import aborted, differing, repeated, too_few_for, zones_of
from ring.epoch import Epoch
from ring.members import ACTIVE, LEAVING, Member
from ring.room import MAX_FILL, overfull
from ring.space import recoverable
from ring.table import Table

EVICT_AFTER_S = 900.0
"""The default time after which a dead member is removed."""

FAR_AFTER_S = 86_400.0
"""The default for a whole machine behind an internet line (EVICT-9)."""

STALLED_S = 60.0
"""Dead joining members are dropped after this time, if a partition lacks a majority of its new owners (EVICT-4)."""

PAUSE_S = 5.0
"""A longer gap between calls of `Sightings.update` counts as a pause (EVICT-1). Call it at least twice in this time."""

TURN_S = 5.0
"""Each living voter waits this much longer than the one before it until it proposes a removal (EVICT-6)."""


class Sightings:
    """How long one peer, `me`, has seen each other member dead without a break (EVICT-1)."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._epoch: Epoch | None = None
        self._others: tuple[str, ...] = ()  # ids of the other members of `_epoch`
        self._rings: tuple[Sequence[Member], ...] = ()  # of which a majority must be alive
        self._updated_s: float | None = None
        self._dead: dict[str, float] = {}  # member id -> since when, in seconds
        self.restarts = 0  # how often counting began again from zero
        self.cut_off = False  # whether the new or the old ring had no living majority at the last update

    def update(self, epoch: Epoch, alive: Callable[[str], bool], now_s: float) -> None:
        """Record which members are dead now. `alive` must also be false for a member that this peer has never heard of."""
        if epoch is not self._epoch:
            self._epoch = epoch
            self._others = tuple(peer.id for peer in epoch.everybody if peer.id != self._me)
            joining = epoch.joining
            self._rings = ([peer for peer in epoch.members if peer.id not in joining], epoch.previous_members)
        dead = set(filterfalse(alive, self._others))
        was_cut_off, self.cut_off = (self.cut_off, not all(sees_majority(ring, dead) for ring in self._rings))
        paused = self._updated_s is not None and now_s - self._updated_s > PAUSE_S
        if was_cut_off or self.cut_off or paused:
            self._count_from_zero(was_cut_off)
        self._updated_s = now_s
        self._dead = {member: self._dead.get(member, now_s) for member in sorted(dead)}

    def _count_from_zero(self, was_cut_off: bool) -> None:
        self.restarts += bool(self._dead) and not was_cut_off
        self._dead.clear()

    def answered(self, member: str) -> None:
        """Restart the timer of a member that seemed dead but has answered. It stays listed as dead."""
        if self._updated_s is not None and member in self._dead:
            self._dead[member] = self._updated_s

    def dead_s(self) -> dict[str, float]:
        """Member id -> for how many seconds it had been dead at the last `update`."""
        return {member: (self._updated_s or 0.0) - since_s for member, since_s in self._dead.items()}


@dataclass(frozen=True, slots=True)
class PendingRemoval:
    """A dead member is removed in `left_s` seconds. If that is None, `why_not` says what prevents it."""

    member: str
    dead_s: float
    left_s: float | None
    why_not: str = ""
    overdue_s: float = 0.0

    @property
    def due(self) -> bool:
        return self.left_s is not None and self.left_s <= 0


def pending_removals(
    epoch: Epoch, dead_s: Mapping[str, float], evict_after_s: float = EVICT_AFTER_S,
    known_obstacles: Mapping[str, str] | None = None, far: Collection[str] = (),
) -> list[PendingRemoval]:  # fmt: skip
    """When each dead member will be removed, or why not; longest dead first. An `evict_after_s` of 0 disables removal.
    `known_obstacles` is a cached result of `obstacles`. Members in `far` get FAR_AFTER_S (EVICT-9)."""
    if known_obstacles is None:
        known_obstacles = obstacles(epoch, dead_s.keys())
    result = []
    living = {item.zone for item in epoch.members if item.id not in dead_s} if dead_s else ()
    in_living = {item.id for item in epoch.members if item.id in dead_s and item.zone in living}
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
            result.append(
                PendingRemoval(member, dead_s[member], None, why_not)
                if why_not
                else PendingRemoval(member, dead_s[member], max(0.0, left_s), overdue_s=max(0.0, -left_s))
            )
    return sorted(result, key=lambda item: (-item.dead_s, item.member))


def of_dead_machines(epoch: Epoch, dead: Collection[str], host_of: Callable[[str], str]) -> set[str]:
    """The members of machines that are completely dead. Several machines may share a zone. A member that died before
    its machine moved still has the address with which the others joined."""
    machine_of = {peer.id: (peer.zone, host_of(peer.id)) for peer in epoch.everybody}
    living = {machine for member, machine in machine_of.items() if member not in dead}
    living |= {(peer.zone, peer.host) for peer in epoch.everybody if peer.id not in dead}
    return {member for member, machine in machine_of.items() if machine not in living}


def due_removals(epoch: Epoch, pending: Iterable[PendingRemoval]) -> list[PendingRemoval]:
    """The members to remove now, in one change (EVICT-5)."""
    due = {removal.member: removal for removal in pending if removal.due}
    first = next(iter(due), None)
    group = next((group for group in _groups(epoch, due) if first in group), frozenset())
    return [removal for removal in due.values() if removal.member in group]


def obstacles(
    epoch: Epoch, dead: Collection[str], copy_bytes: int = 0, fragment_bytes: int = 0, lacking: Collection[str] = ()
) -> dict[str, str]:  # fmt: skip
    """Dead member -> what prevents its removal, however long it has been dead; "" if nothing does (EVICT-2 to EVICT-4,
    EVICT-7, EVICT-8). Ids that the epoch does not know are left out. The sizes are those of `room`. `lacking` are the
    living members that lack chunks which they could not fetch or rebuild."""
    groups = _groups(epoch, dead)
    if not groups:
        return {}
    common = (
        lost_majorities(epoch, dead)
        or _zone_obstacle(epoch.members, dead)
        or _fragment_obstacle(epoch, dead, lacking)
    )
    awaited = _awaited(epoch)
    waits = epoch.kind == "joint" or any(peer.state == LEAVING for peer in epoch.members)
    blocking = waits and sum(map(len, groups)) == 1
    result: dict[str, str] = {}
    for group in groups:
        why_not = _obstacle(epoch, group, awaited, common, copy_bytes, fragment_bytes, blocking)
        result |= dict.fromkeys(group, why_not)
        idle = frozenset(peer.id for peer in epoch.members if peer.id in group and peer.state != ACTIVE)
        if why_not and idle:
            result |= dict.fromkeys(idle, _obstacle(epoch, idle, awaited, common, copy_bytes, fragment_bytes))
    return result


def sees_majority(members: Collection[Member], dead: Collection[str]) -> bool:
    """Whether a majority of these members is alive; with three zones or more, whether that is so in a majority of the
    zones, since one machine may have most of the disks. True if there are no members."""
    if not (members and dead):
        return True
    zones: defaultdict[str, list[bool]] = defaultdict(list)
    for member in members:
        zones[member.zone].append(member.id not in dead)
    if len(zones) < 3:
        return _is_majority([member.id not in dead for member in members])
    return _is_majority([_is_majority(alive) for alive in zones.values()])


def turn_s(epoch: Epoch, me: str, dead: Collection[str]) -> float | None:
    """How long `me` waits before it proposes a removal that is due; None if it must not propose one (EVICT-6)."""
    before = {member.id for member in epoch.previous_members or epoch.members}
    living = [voter for voter in epoch.voters() if voter in before and voter not in dead]
    return living.index(me) * TURN_S if me in living else None


def waits_for(joint: Epoch, member_id: str, *more: str) -> bool:
    """Whether the change cannot complete without one of these members. False for a final epoch."""
    return not _awaited(joint).isdisjoint((member_id, *more))


def is_changing(epoch: Epoch) -> bool:
    """Whether a change is under way whose next step may need an answer from every member."""
    return epoch.kind == "joint" or epoch.unsettled or any(peer.state == LEAVING for peer in epoch.members)


def can_spare(epoch: Epoch, member_id: str) -> bool:
    """Whether the voters and all owners, old and new, keep a majority without this member, and each partition k holders."""
    gone = [member_id]
    lost = lost_majorities(epoch, gone) or _without_majority(epoch.table, gone) or lost_fragments(epoch, gone)
    return not lost and _is_majority([voter != member_id for voter in epoch.voters()])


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


# --- helpers


def _awaited(epoch: Epoch) -> frozenset[str]:
    """All owners, in the new table, of the partitions whose owners change. That includes owners that stay."""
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
    """Group the dead members by zone, to be removed together. Those that a joint epoch adds or removes are separate."""
    joining, staying = epoch.joining, {member.id for member in epoch.members}
    groups: defaultdict[tuple[str, bool, bool], set[str]] = defaultdict(set)
    for peer in epoch.everybody:
        if peer.id in dead:
            groups[peer.zone, peer.id in joining, peer.id in staying].add(peer.id)
    return [frozenset(group) for group in groups.values()]


def _obstacle(
    epoch: Epoch,
    group: frozenset[str],
    awaited: Collection[str],
    common: str,
    copy_bytes: int,
    fragment_bytes: int,
    blocking: bool = False,
) -> str:
    """What prevents the removal of this group, or "". `common` is the obstacle to any removal (EVICT-3, EVICT-8)."""
    before, retry = epoch, None
    if epoch.previous is not None:
        if group.isdisjoint(awaited):
            return "the ring is being changed; that must end first"
        if group <= epoch.joining:
            return ""  # the ring before the change was without them
        before = aborted(epoch)
        retry = repeated(before, epoch, group, copy_bytes=copy_bytes)
    members = before.members if retry is None else epoch.members
    left, replicas = retry or ([peer for peer in members if peer.id not in group], before.replicas)
    if not any(peer.id in group and peer.state == ACTIVE for peer in members):
        return common
    if why_not := too_few_for(left, replicas) or common:
        return why_not
    if (zones := zones_of(left)) < min(replicas, zones_of(before.members)) and not blocking:
        return f"{zones} machine{'s' * (zones != 1)} would be left for {replicas} replicas"
    if full := overfull(left, replicas, copy_bytes, before.table, before.seats, fragment_bytes):
        return f"{_abbreviated(sorted(peer.name for peer in full))} would be more than {int(100 * MAX_FILL)} % full"
    return ""


def lost_fragments(epoch: Epoch, dead: Collection[str]) -> str:
    """How many partitions have fewer than k living holders, as a sentence; "" if none has."""
    if epoch.seats is None or not (lost := epoch.seats.unreadable(dead)):
        return ""
    some = "1 partition has" if lost == 1 else f"{lost} partitions have"
    return f"{some} fewer than the {epoch.seats.code.k} living holders that {epoch.code} needs"


def _fragment_obstacle(epoch: Epoch, dead: Collection[str], lacking: Collection[str]) -> str:
    """Why chunks may need the fragments of dead members, or "" (EVICT-8)."""
    if not epoch.has_fragments:
        return ""
    if lost := lost_fragments(epoch, dead):
        return lost
    joining = epoch.joining
    gone = [peer for peer in epoch.everybody if peer.id in dead and peer.id not in joining]
    if (
        epoch.unsettled
        and len(gone) > 1
        and (len({peer.zone for peer in gone}) > 1 or not recoverable(epoch).zones)
    ):
        return f"{len(gone)} peers are dead, and may have fragments that were still to be moved"
    if names := sorted(peer.name for peer in epoch.members if peer.id in lacking and peer.id not in dead):
        too_few = too_few_for((peer for peer in epoch.members if peer.id not in dead), epoch.replicas)
        remedy = "" if too_few else "; if it is lost for good, `atoll node remove` removes it"
        return f"chunks are missing on {_abbreviated(names)}, and may need its fragments{remedy}"
    return ""


def _abbreviated(names: Sequence[str]) -> str:
    return ", ".join(names[:3]) + ", ..." * (len(names) > 3)


def _zone_obstacle(members: Iterable[Member], dead: Collection[str]) -> str:
    """The obstacle if more than one zone is completely dead, or "" (EVICT-3)."""
    living = {member.zone for member in members if member.id not in dead}
    gone = sorted({member.zone for member in members if member.zone not in living})
    if len(gone) < 2:
        return ""
    return f"{len(gone)} zones are dead ({_abbreviated(gone)})"


def _is_majority(votes: Sequence[bool]) -> bool:
    return 2 * sum(votes) > len(votes)
