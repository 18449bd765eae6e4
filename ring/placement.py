"""`place` computes the next table from the previous one, and moves as few replicas as balance requires.

A table that follows only from the walk of the circle is 20 to 40 % off balance. So `place` starts from the previous
table, and the walk only chooses new owners. `place` keeps these rules, each of which has a property test:

RING-1  Every partition has min(replicas, members) distinct owners.
RING-2  Its replicas are spread over zones as rule SHARE-2 of `shares` says: in distinct zones if there are enough.
RING-3  Every member holds its fair share (`shares`) of partitions within 2 %, or within one partition.
RING-4  One join or one leave moves at most 1.2 times the minimum with equal weights, 1.4 times otherwise. The
    minimum is what the best table within RING-1 to RING-3 would move. With zones of one size that is the fair
    share of the member that joins, or the replicas of the one that left; uneven zones can force more. (Two zones of
    14 and 8 members, N = 3: when one of the 8 leaves, every partition must end with two in the larger zone.)
RING-5  In one step at most one replica of a partition moves, not counting replicas of members that were removed.
RING-6  Equal input gives an equal table, in whatever order the members are given. Placing a balanced table again changes
    nothing. The owners of a partition are listed in the order of the walk.

RING-1, RING-5 and RING-6 hold after every step. RING-2 and RING-3 may need several steps if balance takes two moves in
one partition (several joins at once, zones renamed, weights reversed). Then a step goes as far as RING-5 allows, and the
next `place(table, ...)` continues from there; no tested change took more than four steps. After one join or one leave
from a balanced table, RING-2 holds after one step. RING-3 does, too, in all but about one case in a thousand, where two
replicas of the same partition would have to move. Then a member is one or two partitions off until the next step.
"""

import math
from collections.abc import Iterator, Sequence
from fractions import Fraction

from ring.circle import Circle
from ring.draft import Draft, Goal
from ring.hashing import check_partition_power
from ring.members import Member, by_id
from ring.shares import fair_shares, partition_targets, zone_bounds
from ring.table import Table, check_replicas

TOLERANCE = Fraction(1, 50)
"""A member counts as balanced if it is within 2 %, or within one partition, of its fair share."""

FEW_MEMBERS = 16
"""Up to this many candidates are ordered by bisection, which is cheaper than a walk over all members."""

Rows = Sequence[Sequence[str | None]]


def place(previous: Table | None, members: Sequence[Member], replicas: int, partition_power: int) -> Table:
    """The next table: close to `previous`, and as balanced as one step allows (RING-5). Ignores the members' states."""
    check_partition_power(partition_power)
    check_replicas(replicas)
    ordered = by_id(members)
    if not ordered:
        raise ValueError("a ring needs at least one member")
    if previous is not None and previous.partition_power != partition_power:
        raise ValueError(
            f"the partition power was fixed at {previous.partition_power} when the cluster was founded: "
            f"it cannot be {partition_power}"
        )
    before = ((),) * (1 << partition_power) if previous is None else previous.all_owners
    return _Step(before, ordered, replicas, 0).run().table()


def place_rows(
    before: Rows, members: Sequence[Member], width: int, *, zone_cap: int
) -> list[list[str]]:  # fmt: skip
    """`place` for seats (SEAT-2): rows may have gaps, and only each row's newcomers are in the order of the walk."""
    step = _Step(before, by_id(members), width, zone_cap).run()
    rows = []
    for partition, (row, fresh) in enumerate(zip(step.draft.rows, step.draft.fresh, strict=True)):
        new = [step.ids[m] for m in row if m in fresh]
        if len(new) > 1:
            new = step.circle.order(new, partition, step.power)
        rows.append([step.ids[m] for m in row if m not in fresh] + new)
    return rows


class _Step:
    """One run of `place`: the draft, with what is needed to choose owners by the walk and by zone."""

    def __init__(self, before: Rows, members: tuple[Member, ...], replicas: int, zone_cap: int) -> None:
        self.ids = tuple(member.id for member in members)
        self.index = {member_id: at for at, member_id in enumerate(self.ids)}
        self.replicas, self.power = replicas, len(before).bit_length() - 1
        self.width = min(replicas, len(members))
        # Wide rows on unequal disks need thousands of chains; a search for each would take many seconds.
        self.batch = len(before) if zone_cap else 1
        self.circle = Circle(members)
        rows = [[self.index[owner] for owner in row if owner in self.index] for row in before]
        held = [0] * len(members)
        for row in rows:
            for member in row:
                held[member] += 1
        self.goal = _goal(members, held, replicas, len(rows), zone_cap)
        self.draft = Draft(rows, self.goal)

    def run(self) -> _Step:
        self.trim()
        self.fill()
        self.respread()
        self.balance()
        return self

    def trim(self) -> None:
        """Drop the excess owners that partitions have if the number of replicas was lowered: first those in zones above
        their bound, then those with the largest surplus. Zones at or below their minimum are spared if possible."""
        draft, goal = self.draft, self.goal
        for partition, row in enumerate(draft.rows):
            while len(row) > self.width:
                crowded = {
                    m: draft.in_zone(partition, goal.zone_of[m]) - goal.high[goal.zone_of[m]] for m in row
                }
                spare = [
                    m for m in row if draft.in_zone(partition, goal.zone_of[m]) > goal.low[goal.zone_of[m]]
                ]
                draft.drop(partition, max(spare or row, key=lambda m: (crowded[m] > 0, draft.surplus[m], m)))

    def fill(self) -> None:
        """Give each missing replica to the first eligible member of the walk that is below its target."""
        underfull = {member for member, surplus in enumerate(self.draft.surplus) if surplus < 0}
        for partition, row in enumerate(self.draft.rows):
            if len(row) < self.width:
                self._fill(partition, underfull)

    def _fill(self, partition: int, underfull: set[int]) -> None:
        draft, zone_of, low, high = self.draft, self.goal.zone_of, self.goal.low, self.goal.high
        row = draft.rows[partition]
        counts = [0] * len(low)
        for member in row:
            counts[zone_of[member]] += 1
        reserved = sum(max(0, need - count) for need, count in zip(low, counts, strict=True))

        def take(member: int) -> None:
            nonlocal reserved
            zone = zone_of[member]
            reserved -= counts[zone] < low[zone]
            counts[zone] += 1
            draft.add(partition, member)
            if draft.surplus[member] >= 0:
                underfull.discard(member)

        def is_eligible(member: int) -> bool:
            """The member's zone must have room, and it must not take a slot that another zone needs for its minimum."""
            zone = zone_of[member]
            if member in row or counts[zone] >= high[zone]:
                return False
            return counts[zone] < low[zone] or self.width - len(row) > reserved

        for member in self._walk(partition, underfull):
            if member in underfull and is_eligible(member):
                take(member)
                if len(row) == self.width:
                    return
        while len(row) < self.width:  # no member below its target may own it; `balance` corrects this choice
            take(min(filter(is_eligible, range(len(self.ids))), key=self._overload))

    def _overload(self, member: int) -> tuple[bool, int]:
        """A sort key. Members that would exceed their tolerance come last: the excess would have to move again (RING-4)."""
        return len(self.draft.places[member]) >= self.goal.most[member], self.draft.surplus[member]

    def _walk(self, partition: int, wanted: set[int]) -> Iterator[int]:
        """The `wanted` members in the order of the walk. May yield other members too, so the caller must filter."""
        index = self.index
        if len(wanted) > FEW_MEMBERS:
            return (index[member_id] for member_id in self.circle.walk(partition, self.power))
        few = self.circle.order([self.ids[m] for m in wanted], partition, self.power)
        return iter([index[member_id] for member_id in few])

    def respread(self) -> None:
        """Restore the zone bounds after zones were added or removed, as far as one step allows (RING-5)."""
        for partition in range(len(self.draft.rows)):
            while self.draft.spread(partition):
                pass

    def balance(self) -> None:
        """Move members towards their targets. Data is copied only for members outside their tolerance."""
        self._give(free_only=True)
        while self._relay_free():
            pass
        self._give(free_only=False)
        while self._relay_free() or self._relay_live():
            pass

    def _nearest(self, member: int) -> list[int]:
        """All partitions, ordered by the distance from their start to the member's next token."""
        member_id = self.ids[member]
        return sorted(
            range(1 << self.power),
            key=lambda partition: self.circle.distance(member_id, partition, self.power),
        )

    def _give(self, *, free_only: bool) -> None:
        """Give replicas to the members below their targets, the largest deficit first."""
        draft, goal = self.draft, self.goal
        for taker in sorted(range(len(self.ids)), key=lambda m: (draft.surplus[m], m)):
            underfull = draft.surplus[taker] < 0
            if underfull and (free_only or len(draft.places[taker]) < goal.least[taker]):
                draft.give(taker, self._nearest(taker), free_only=free_only)

    def _relay_free(self) -> bool:
        """Try to bring two members closer to their targets without copying more data."""
        over, under = self._off_target()
        return bool(over) and self.draft.relay(over, under, free_only=True, most=self.batch)

    def _relay_live(self) -> bool:
        """Try to move load from or to a member that is outside its tolerance, even if that copies data."""
        draft, goal = self.draft, self.goal
        over, under = self._off_target()
        for member, places in enumerate(draft.places):
            excess, deficit = len(places) - goal.most[member], goal.least[member] - len(places)
            if excess > 0 and draft.relay([member], under, free_only=False, most=min(excess, self.batch)):
                return True
            if deficit > 0 and draft.relay(over, [member], free_only=False, most=min(deficit, self.batch)):
                return True
        return False

    def _off_target(self) -> tuple[list[int], list[int]]:
        """The members above their targets, and those below."""
        surplus = self.draft.surplus
        return [m for m, n in enumerate(surplus) if n > 0], [m for m, n in enumerate(surplus) if n < 0]

    def table(self) -> Table:
        ids, index = self.ids, self.index
        rows = []
        for partition, row in enumerate(self.draft.rows):
            by_walk = self.circle.order([ids[m] for m in row], partition, self.power)
            rows.append(tuple(index[member_id] for member_id in by_walk))
        return Table(ids, self.power, self.replicas, tuple(rows))


def _goal(
    members: tuple[Member, ...], held: Sequence[int], replicas: int, partitions: int, zone_cap: int
) -> Goal:
    """`held` is the number of partitions that each member owns now."""
    names = sorted({member.zone for member in members})
    number = {name: at for at, name in enumerate(names)}
    zone_of = tuple(number[member.zone] for member in members)
    by_member = fair_shares(members, replicas, zone_cap)
    shares = [by_member[member.id] for member in members]
    bounds = zone_bounds({name: zone_of.count(number[name]) for name in names}, replicas, zone_cap)
    bands = [tolerated(share * partitions) for share in shares]
    return Goal(
        zone_of=zone_of,
        target=tuple(partition_targets(shares, zone_of, held, partitions)),
        least=tuple(least for least, _ in bands),
        most=tuple(most for _, most in bands),
        low=tuple(bounds[name][0] for name in names),
        high=tuple(bounds[name][1] for name in names),
    )


def tolerated(fair: Fraction) -> tuple[int, int]:
    """The range of partition counts that is balanced for this fair share (RING-3)."""
    slack = max(fair * TOLERANCE, Fraction(1))
    return max(0, math.ceil(fair - slack)), math.floor(fair + slack)
