"""Goal: the tables of `place` keep RING-1 to RING-3, RING-5 and RING-6 under any history of joins and leaves."""

import dataclasses
import random
from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ring.circle import Circle
from ring.members import Member
from ring.placement import place
from ring.table import Table, moved, moves
from tests.support.effort import examples, only
from tests.support.ring_samples import POWER, WEIGHTS, clusters, loads_off, member, members, zones_off

STEPS_TO_BALANCE = 12
"""After so many steps the table must be balanced, whatever has changed. No test needed more than 4."""


def live_losses(old: Table, new: Table, cluster: Sequence[Member]) -> int:
    """How many owners that are still members one partition has lost in this step, at most (RING-5)."""
    present = {one.id for one in cluster}
    return max(
        len(present.intersection(old.owners(partition)).difference(new.owners(partition)))
        for partition in range(new.partitions)
    )


def check_step(old: Table | None, new: Table, cluster: Sequence[Member]) -> None:
    """Check RING-1, RING-5, and the order of owners in RING-6. These hold after every step."""
    wanted = min(new.replicas, len(cluster))
    known = {one.id for one in cluster}
    circle = Circle(cluster)
    for partition in range(new.partitions):
        owners = new.owners(partition)
        assert len(owners) == len(set(owners)) == wanted and known.issuperset(owners), "RING-1"
        assert list(owners) == circle.order(owners, partition, POWER), "RING-6: in the order of the walk"
    if old is not None and new.width >= old.width:
        assert live_losses(old, new, cluster) <= 1, "RING-5"


def check_balanced(table: Table, cluster: Sequence[Member]) -> None:
    """Check RING-2, RING-3, and that placing the balanced table again changes nothing (RING-6)."""
    assert zones_off(table, cluster) == [], "RING-2"
    assert loads_off(table, cluster) == [], "RING-3"
    assert place(table, cluster, table.replicas, POWER) == table, "RING-6: placing it again changes nothing"


@settings(deadline=None, max_examples=examples(100))
@given(clusters(most=16), st.integers(1, 5))
def test_the_first_table_of_any_cluster_keeps_all_placement_rules(
    cluster: list[Member], replicas: int
) -> None:
    """Goal: the first table of any cluster keeps all rules at once."""
    table = place(None, cluster, replicas, POWER)
    check_step(None, table, cluster)
    check_balanced(table, cluster)


@pytest.mark.slow
@settings(deadline=None, max_examples=examples(80))
@given(clusters(), st.integers(1, 4), st.data())
def test_a_join_or_leave_keeps_all_rules_and_is_balanced_within_three_steps(
    cluster: list[Member], replicas: int, data: st.DataObject
) -> None:
    """Goal: after each of several joins and leaves, with any weights, the table keeps all rules. Only balance (RING-3) may
    need up to two more steps."""
    zones = sorted({one.zone for one in cluster} | {"zone-new"})
    weights = data.draw(st.sampled_from(sorted(WEIGHTS)))
    table = place(None, cluster, replicas, POWER)
    for step in range(4):
        if len(cluster) == 1 or data.draw(st.booleans()):
            weight, zone = data.draw(WEIGHTS[weights]), data.draw(st.sampled_from(zones))
            cluster = [*cluster, member(2_000_000 + step, zone=zone, weight=weight)]
        else:
            leaver = data.draw(st.sampled_from(cluster))
            cluster = [one for one in cluster if one is not leaver]
        old, table = table, place(table, cluster, replicas, POWER)
        check_step(old, table, cluster)
        assert zones_off(table, cluster) == [], "RING-2"
        for _ in range(2):
            old, table = table, place(table, cluster, replicas, POWER)
            check_step(old, table, cluster)
        check_balanced(table, cluster)


@pytest.mark.parametrize("weights", [pytest.param((1,), marks=pytest.mark.slow), (1, 2, 4, 8)])
@pytest.mark.parametrize("zones", [1, 2, 3, 5, None])
def test_growing_or_shrinking_by_one_member_is_balanced_in_one_step(
    zones: int | None, weights: tuple[int, ...]
) -> None:
    """Goal: while a cluster grows from one member to twelve and shrinks to one again, every table is balanced after one
    step."""
    cluster = [
        dataclasses.replace(one, weight=weights[at % len(weights)] * 10**12)
        for at, one in enumerate(members(12, zones=zones))
    ]
    history = [cluster[:size] for size in range(1, 13)] + [cluster[at:] for at in range(1, 12)]
    table = None
    for present in history:
        old, table = table, place(table, present, 3, POWER)
        check_step(old, table, present)
        check_balanced(table, present)


@settings(deadline=None, max_examples=examples(80))
@given(clusters(), clusters(), st.integers(1, 5), st.integers(1, 5), st.randoms(use_true_random=False))
def test_any_change_converges_to_a_balanced_table(
    before: list[Member], fresh: list[Member], was: int, replicas: int, rng: random.Random
) -> None:
    """Goal: if members, weights, zones and the number of replicas change at once, repeated steps lead to a balanced table.
    Each step moves at most one replica of a partition."""
    stay = [one for one in before if rng.random() < 0.6]
    ids = {one.id for one in stay}
    joined = [one for one in fresh if one.id not in ids]
    changed = [
        dataclasses.replace(one, zone=rng.choice(fresh).zone, weight=rng.choice(fresh).weight) for one in stay
    ]
    after = [*changed, *joined] or fresh
    table = place(None, before, was, POWER)
    for _ in range(STEPS_TO_BALANCE):
        old, table = table, place(table, after, replicas, POWER)
        check_step(old, table, after)
        if old == table:
            break
    check_balanced(table, after)


@settings(deadline=None, max_examples=examples(60))
@given(clusters(least=2), clusters(least=2), st.integers(1, 4), st.randoms(use_true_random=False))
def test_the_order_of_members_does_not_matter(
    before: list[Member], after: list[Member], replicas: int, rng: random.Random
) -> None:
    """Goal: the table is the same in whatever order the members are given, with and without a previous table."""
    shuffled, reshuffled = before[:], after[:]
    rng.shuffle(shuffled)
    rng.shuffle(reshuffled)
    one, other = place(None, before, replicas, POWER), place(None, shuffled, replicas, POWER)
    assert one.encode() == other.encode()
    assert place(one, after, replicas, POWER).encode() == place(other, reshuffled, replicas, POWER).encode()


@settings(deadline=None, max_examples=examples(80))
@given(clusters(least=3, most=12), st.integers(2, 5))
def test_replicas_are_in_distinct_zones_whenever_there_are_enough(
    cluster: list[Member], replicas: int
) -> None:
    """Goal: if there are at least as many zones as replicas, the replicas of a partition are all in different zones,
    whatever the weights. This also holds after a join."""
    table = place(place(None, cluster[:-1], replicas, POWER), cluster, replicas, POWER)
    zone_of = {one.id: one.zone for one in cluster}
    if len(set(zone_of.values())) >= replicas:
        for partition in range(table.partitions):
            assert len({zone_of[owner] for owner in table.owners(partition)}) == replicas


def test_placement_does_not_depend_on_names_or_addresses() -> None:
    """Goal: placement depends on ids, zones and weights alone, not on names and addresses."""
    cluster = members(6, zones=3)
    renamed = [dataclasses.replace(one, name="x", host="y", peer_port=1) for one in cluster]
    assert place(None, cluster, 3, POWER) == place(None, renamed, 3, POWER)


def test_only_ratios_of_weights_matter() -> None:
    """Goal: if all weights are multiplied by the same number, the table stays the same."""
    cluster = [member(at, weight=at) for at in range(1, 9)]
    scaled = [member(at, weight=at * 10**15) for at in range(1, 9)]
    assert place(None, cluster, 3, POWER) == place(None, scaled, 3, POWER)


def test_a_ring_that_grows_to_three_members_adds_replicas() -> None:
    """Goal: while there are fewer members than replicas, a new member gets a replica of every partition, and no other
    member gives one up."""
    table = place(None, members(1), 3, 12)
    assert table.width == 1 and table.partitions_of(member(1).id) == 4096
    for size in (2, 3):
        old, table = table, place(table, members(size), 3, 12)
        assert table.width == size
        assert moved(old, table) == 0
        assert sum(1 for _ in moves(old, table)) == 4096
        assert all(table.partitions_of(one.id) == 4096 for one in members(size))


def test_changing_the_number_of_replicas_adds_or_drops_owners_and_moves_few() -> None:
    """Goal: if the number of replicas rises, owners are added, and if it falls, owners are dropped. Hardly any replica
    moves, and the table is balanced at once."""
    cluster = members(9, zones=5)
    table = place(None, cluster, 2, POWER)
    for replicas in (3, 5, 4, 1, 3):
        old, table = table, place(table, cluster, replicas, POWER)
        for partition in range(table.partitions):
            before, after = set(old.owners(partition)), set(table.owners(partition))
            assert before <= after or after <= before or len(before & after) >= min(len(before), replicas) - 1
        assert moved(old, table) <= 12, "members with too many replicas drop them, so hardly any has to move"
        check_balanced(table, cluster)


def test_the_last_member_owns_everything() -> None:
    """Goal: if all members but one leave at once, the last one owns every partition."""
    cluster = members(7, zones=3)
    table = place(place(None, cluster, 3, POWER), cluster[-1:], 3, POWER)
    assert table.member_ids == (cluster[-1].id,)
    assert all(table.owners(partition) == (cluster[-1].id,) for partition in range(256))


def test_all_members_can_be_replaced_at_once() -> None:
    """Goal: if all members are replaced at once, the new ones own everything, and the table is balanced."""
    table = place(place(None, members(4), 3, POWER), [member(at) for at in range(10, 16)], 3, POWER)
    check_balanced(table, [member(at) for at in range(10, 16)])


@pytest.mark.parametrize("zones", only([3], [1, 5, None]))
def test_three_hundred_members_and_one_more_are_each_balanced_in_one_step(zones: int | None) -> None:
    """Goal: 4,096 partitions over 300 members are balanced in one step. One more member is balanced in one step, too, and
    gets no more than its fair share."""
    cluster = members(301, zones=zones)
    table = place(None, cluster[:-1], 3, 12)
    grown = place(table, cluster, 3, 12)
    for one, present in ((table, cluster[:-1]), (grown, cluster)):
        assert zones_off(one, present) == [] and loads_off(one, present) == []
    assert moved(table, grown) <= 41 and live_losses(table, grown, cluster) <= 1


def test_a_member_shares_partitions_with_nearly_all_others() -> None:
    """Goal: a member shares partitions with nearly all others, so that many can help when its data must be restored."""
    cluster = members(30)
    table = place(None, cluster, 3, 12)
    for one in cluster[:5]:
        partners = {
            owner
            for partition in range(4096)
            if one.id in table.owners(partition)
            for owner in table.owners(partition)
        }
        assert len(partners) >= 28


@pytest.mark.parametrize(
    ("cluster", "replicas", "power", "message"),
    [
        ([], 3, 12, "at least one member"),
        (members(2) + members(1), 3, 12, "share the id"),
        (members(2), 0, 12, "replicas"),
        (members(2), 17, 12, "replicas"),
        (members(2), True, 12, "replicas"),
        (members(2), 3, 7, "partition power"),
        (members(2), 3, 17, "partition power"),
        (members(2), 3, 9, "fixed at 8 when the cluster was founded"),
    ],
)
def test_invalid_members_replicas_or_partition_powers_are_refused_with_the_reason(
    cluster: list[Member], replicas: int, power: int, message: str
) -> None:
    """Goal: members, replicas and partition powers that cannot be placed are refused with the reason."""
    previous = place(None, members(3), 3, 8)
    with pytest.raises(ValueError, match=message):
        place(previous, cluster, replicas, power)


@settings(deadline=None, max_examples=examples(60))
@given(
    st.lists(WEIGHTS["uneven"], min_size=1, max_size=3), st.lists(WEIGHTS["uneven"], min_size=3, max_size=8)
)
def test_two_zones_each_keep_a_replica(small: list[int], large: list[int]) -> None:
    """Goal: with two zones and three replicas, both zones have a replica of every partition, whatever joins and leaves, and
    whatever the weights."""
    left = [member(at, zone="left", weight=weight) for at, weight in enumerate(small, 1)]
    right = [member(at, zone="right", weight=weight) for at, weight in enumerate(large, 10)]
    table = None
    for cluster in (left + right[:3], left + right, left[:1] + right, left + right[1:]):
        table = place(table, cluster, 3, POWER)
        zone_of = {one.id: one.zone for one in cluster}
        for partition in range(table.partitions):
            assert len({zone_of[owner] for owner in table.owners(partition)}) == 2
