"""Goal (RING-4): one join or one leave moves hardly more replicas than the minimum, which is what the best table would
move.

No formula gives the minimum: zones of unequal size can force more moves than the fair share of the new member, or the
replicas of the one that left. So it is computed exactly, as a minimum-cost flow from partitions over zones to members.
"""

from collections import Counter, deque
from collections.abc import Hashable, Sequence
from dataclasses import replace
from math import ceil, floor

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ring.members import Member
from ring.placement import place
from ring.shares import fair_shares, zone_bounds
from ring.table import Table, moved
from tests.support.effort import examples, only
from tests.support.ring_samples import POWER, WEIGHTS, clusters, member, members

MANDATORY = -(10**6)
"""The cost of an edge that must be filled, because its flow is a lower bound. It is far below the cost of any number of
moves, so such edges are filled first."""

LIMIT = {"equal": (12, 10), "uneven": (14, 10), "wild": (14, 10)}
"""Kind of weights -> the limit of RING-4 as a fraction: 1.2 or 1.4 times the minimum."""


class Flow:
    """Minimum-cost flow by successive shortest paths. It is slow, but so short that it can be checked by reading."""

    def __init__(self) -> None:
        self.ends: list[Hashable] = []
        self.room: list[int] = []
        self.cost: list[int] = []
        self.edges: dict[Hashable, list[int]] = {}

    def edge(self, start: Hashable, end: Hashable, room: int, cost: int = 0) -> None:
        """Add an edge that can carry `room` units at `cost` each, and the reverse edge by which they can be taken back."""
        for here, there, capacity, price in ((start, end, room, cost), (end, start, 0, -cost)):
            self.edges.setdefault(here, []).append(len(self.ends))
            self.ends.append(there)
            self.room.append(capacity)
            self.cost.append(price)

    def cheapest(self, amount: int) -> int:
        """Send `amount` units from "source" to "sink", and return the lowest possible cost."""
        total = 0
        while amount:
            path, price = self._path()
            sent = min(amount, *(self.room[edge] for edge in path))
            for edge in path:
                self.room[edge] -= sent
                self.room[edge ^ 1] += sent
            amount -= sent
            total += sent * price
        return total

    def _path(self) -> tuple[list[int], int]:
        """The edges of the cheapest path that still has room, and its cost for each unit."""
        prices: dict[Hashable, int] = {"source": 0}
        via: dict[Hashable, int] = {}
        queue: deque[Hashable] = deque(["source"])
        while queue:
            here = queue.popleft()
            for edge in self.edges[here]:
                there, price = self.ends[edge], prices[here] + self.cost[edge]
                if self.room[edge] and (there not in prices or price < prices[there]):
                    prices[there], via[there] = price, edge
                    queue.append(there)
        path, node = [], "sink"
        while node != "source":
            path.append(via[node])
            node = self.ends[via[node] ^ 1]
        return path, prices["sink"]


def least_moves(old: Table, cluster: Sequence[Member], width: int) -> int:
    """The minimum: how many replicas must move at least, to any table within the zone bounds that gives each member its
    fair share, rounded up or down.

    Partitions with the same remaining owners are one node of the flow, because what flows through it can be divided among
    them.
    """
    shares = fair_shares(cluster, old.replicas)
    bounds = zone_bounds(Counter(one.zone for one in cluster), old.replicas)
    present = {one.id for one in cluster}
    kinds = Counter(frozenset(present.intersection(old.owners(at))) for at in range(old.partitions))
    flow = Flow()
    for kind, count in kinds.items():
        flow.edge("source", kind, count * width)
        for zone, (low, high) in bounds.items():
            flow.edge(kind, (kind, zone), low * count, MANDATORY)
            flow.edge(kind, (kind, zone), (high - low) * count)
        for one in cluster:
            flow.edge((kind, one.zone), one.id, count, 0 if one.id in kind else 1)
    for one in cluster:
        fair = shares[one.id] * old.partitions
        flow.edge(one.id, "sink", floor(fair), MANDATORY)
        flow.edge(one.id, "sink", ceil(fair) - floor(fair))
    return flow.cheapest(width * old.partitions) % -MANDATORY


@pytest.mark.parametrize("zones", [1, 3, 4, None])
@pytest.mark.parametrize("size", only([4, 5, 12], [8, 24, 48]))
def test_a_join_takes_its_fair_share_and_no_more(size: int, zones: int | None) -> None:
    """Goal: with equal weights a new member gets at most its fair share, rounded up, and no other member gets a replica."""
    cluster = members(size, zones=zones)
    old = place(None, cluster[:-1], 3, POWER)
    new = place(old, cluster, 3, POWER)
    fair = fair_shares(cluster, 3)[cluster[-1].id] * 256
    assert moved(old, new) == new.partitions_of(cluster[-1].id) <= ceil(fair)


@pytest.mark.parametrize("zones", [1, None])
@pytest.mark.parametrize("size", only([4, 5, 12], [8, 24, 48]))
def test_a_leave_moves_at_most_a_fifth_more_replicas_than_the_member_held(
    size: int, zones: int | None
) -> None:
    """Goal: with equal weights a leave moves the replicas of the member that left, and at most 20 % more."""
    cluster = members(size, zones=zones)
    old = place(None, cluster, 3, POWER)
    for leaver in cluster[:: max(1, size // 4)]:
        new = place(old, [one for one in cluster if one is not leaver], 3, POWER)
        lost = old.partitions_of(leaver.id)
        assert lost <= moved(old, new) <= lost * 12 // 10


@settings(deadline=None, max_examples=examples(80))
@given(clusters(least=4, most=8), st.integers(2, 3), st.sampled_from(sorted(WEIGHTS)), st.data())
def test_movement_is_close_to_the_least_possible(
    cluster: list[Member], replicas: int, weights: str, data: st.DataObject
) -> None:
    """Goal (RING-4): in any zones, one join or leave moves at most 1.2 times the minimum with equal weights and 1.4 times
    otherwise, or one replica more than the minimum."""
    kind = weights if len({one.weight for one in cluster}) > 1 else "equal"
    table = place(None, cluster, replicas, POWER)
    for step in range(2):
        if data.draw(st.booleans()):
            weight = cluster[0].weight if kind == "equal" else data.draw(WEIGHTS[kind])
            zone = data.draw(st.sampled_from([*sorted({one.zone for one in cluster}), "zone-new"]))
            cluster = [*cluster, member(2_000_000 + step, zone=zone, weight=weight)]
        else:
            leaver = data.draw(st.sampled_from(cluster))
            cluster = [one for one in cluster if one is not leaver]
        if len(cluster) < replicas:
            return
        old, table = table, place(table, cluster, replicas, POWER)
        times, of = LIMIT[kind]
        least = least_moves(old, cluster, table.width)
        assert moved(old, table) <= max(least + 1, least * times // of)


def test_the_replica_of_a_light_member_moves_once() -> None:
    """Goal: a replica of a light member that leaves goes to a heavy member that has room for it. A light one would have to
    give up another replica for it."""
    weights = {
        "1715609f7c746c69": 8_254,
        "3c6ef372fe94f82a": 3_162_277,
        "9e3779b97f4a7c15": 1_000,
        "b54cda58fbbee87e": 3_162_277,
        "daa66d2c7ddf743f": 12_115,
        "78dde6e5fd29f054": 4_641_588,
    }
    cluster = [replace(member(1, zone="a", weight=weight), id=one) for one, weight in weights.items()]
    table = place(None, cluster, 2, POWER)
    assert table.partitions_of("daa66d2c7ddf743f") == 1
    staying = [one for one in cluster if one.id != "daa66d2c7ddf743f"]
    assert moved(table, place(table, staying, 2, POWER)) == 1


def test_a_heavy_new_member_moves_one_replica_of_each_partition() -> None:
    """Goal: a new member that is so heavy that it gets a replica of every partition causes one move in each, and no
    other."""
    cluster = members(6)
    old = place(None, cluster, 3, POWER)
    heavy = member(99, weight=10**15)
    new = place(old, [*cluster, heavy], 3, POWER)
    assert new.partitions_of(heavy.id) == moved(old, new) == 256


def test_a_changed_weight_moves_only_the_difference() -> None:
    """Goal: if the weight of a member doubles, only the replicas that it gains move."""
    cluster = members(10)
    old = place(None, cluster, 3, 12)
    grown = [member(1, weight=2 * 10**12), *cluster[1:]]
    new = place(old, grown, 3, 12)
    gained = new.partitions_of(cluster[0].id) - old.partitions_of(cluster[0].id)
    assert moved(old, new) == gained > 900


def test_a_new_zone_gets_one_replica_of_everything() -> None:
    """Goal: when a third zone is added, one replica of each partition moves to its only member, and nothing else moves."""
    cluster = members(6, zones=2)
    old = place(None, cluster, 3, POWER)
    newcomer = member(50, zone="zone-new")
    new = place(old, [*cluster, newcomer], 3, POWER)
    assert new.partitions_of(newcomer.id) == moved(old, new) == 256
