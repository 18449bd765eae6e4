"""Goal: a walk over the token circle meets all members in a fixed order, which a new member hardly changes."""

import dataclasses
import random
from collections import Counter

from hypothesis import given, settings
from hypothesis import strategies as st

from ring.circle import TOKENS_PER_MEMBER, Circle
from ring.members import Member
from tests.support.effort import examples
from tests.support.ring_samples import POWER, clusters, member, members


@settings(deadline=None, max_examples=examples(40))
@given(clusters(), st.integers(0, 255))
def test_walk_meets_every_member_once(cluster: list[Member], partition: int) -> None:
    """Goal: a walk yields each member once, ordered by the distance to its next token."""
    circle = Circle(cluster)
    walk = list(circle.walk(partition, POWER))
    assert sorted(walk) == sorted(one.id for one in cluster)
    distances = [circle.distance(member_id, partition, POWER) for member_id in walk]
    assert distances == sorted(distances)
    assert all(0 <= distance < 1 << 64 for distance in distances)


@settings(deadline=None, max_examples=examples(40))
@given(clusters(), st.integers(0, 255), st.randoms(use_true_random=False))
def test_ordering_some_members_gives_the_order_of_the_walk(
    cluster: list[Member], partition: int, rng: random.Random
) -> None:
    """Goal: `order`, which sorts a few members by bisection, gives the order in which a walk meets them."""
    circle = Circle(cluster)
    some = {one.id for one in cluster if rng.random() < 0.5}
    assert circle.order(some, partition, POWER) == [
        one for one in circle.walk(partition, POWER) if one in some
    ]


def test_walk_does_not_depend_on_the_order_of_members() -> None:
    """Goal: the circle depends on which members there are, not on the order in which they are given."""
    cluster = members(7)
    one, other = Circle(cluster), Circle(cluster[::-1])
    for partition in range(256):
        assert list(one.walk(partition, POWER)) == list(other.walk(partition, POWER))


def test_a_member_is_first_in_walks_in_proportion_to_its_weight() -> None:
    """Goal: a member of three times the weight is the first one in about three times as many walks."""
    cluster = [*members(9, weight=10**12), member(10, weight=3 * 10**12)]
    circle = Circle(cluster)
    firsts = Counter(next(circle.walk(partition, 12)) for partition in range(4096))
    heavy = firsts.pop(cluster[-1].id)
    assert 2.2 < heavy / (sum(firsts.values()) / len(firsts)) < 3.8


def test_a_tiny_member_still_has_a_token() -> None:
    """Goal: every member has at least one token. So each walk meets even a member that weighs almost nothing."""
    cluster = [*members(3, weight=10**15), member(9, weight=1)]
    assert all(cluster[-1].id in Circle(cluster).walk(partition, POWER) for partition in (0, 100, 255))


def test_a_join_does_not_change_the_order_of_the_other_members() -> None:
    """Goal: with equal weights a new member does not change the order of the others."""
    cluster = members(8)
    before, after = Circle(cluster), Circle([*cluster, member(9)])
    newcomer = member(9).id
    for partition in range(256):
        walk = [one for one in after.walk(partition, POWER) if one != newcomer]
        assert walk == list(before.walk(partition, POWER))


def test_the_number_of_tokens_is_bounded_however_uneven_the_weights() -> None:
    """Goal: the number of tokens is bounded by the number of members, however uneven their weights are."""
    cluster = [dataclasses.replace(one, weight=8**at) for at, one in enumerate(members(20))]
    circle = Circle(cluster)
    assert sum(map(len, circle._tokens.values())) <= 20 * (TOKENS_PER_MEMBER + 1)
