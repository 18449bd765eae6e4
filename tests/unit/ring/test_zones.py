"""Goal (SPREAD-1, SPREAD-2): acknowledged copies survive the losses of zones that a majority of the owners survives."""

from itertools import combinations
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.zones import FALLBACKS_PER_ZONE, Quorum, fallbacks_among, spreads, zones_needed


@st.composite
def partitions(draw):
    """Owners, the other members in the order of the circle, and the zones of all."""
    zones = draw(st.lists(st.sampled_from("abcdef"), min_size=1, max_size=14))
    members = [f"{zone}{number}" for number, zone in enumerate(zones)]
    replicas = draw(st.integers(1, min(5, len(members))))
    return members[:replicas], members[replicas:], {member: member[0] for member in members}


def quorum_of(owners, zone_of) -> Quorum:
    return Quorum(len(owners) // 2 + 1, zones_needed(tuple(map(zone_of.get, owners))), zone_of)


@given(partitions())
def test_a_quorum_needs_as_many_zones_as_the_narrowest_majority_of_the_owners(partition) -> None:
    owners, _, zone_of = partition
    quorum = quorum_of(owners, zone_of)
    majorities = list(combinations(owners, len(owners) // 2 + 1))
    assert quorum.zones == min(len({one[0] for one in majority}) for majority in majorities)
    assert all(quorum.is_met(dict(zip(majority, majority, strict=True))) for majority in majorities)


@given(partitions(), st.data())
def test_a_quorum_stays_when_an_owner_replaces_its_fallback(partition, data) -> None:
    owners, others, zone_of = partition
    quorum = quorum_of(owners, zone_of)
    copies = {one: one for one in owners if data.draw(st.booleans())}
    copies |= {one: data.draw(st.sampled_from(owners)) for one in others[:3]}
    for fallback in others[:3] if quorum.is_met(copies) else ():
        if quorum.replaces(owner := copies[fallback], fallback):
            assert quorum.is_met(
                {one: slot for one, slot in copies.items() if one != fallback} | {owner: owner}
            )


@given(partitions())
def test_fallbacks_are_the_next_members_and_some_of_each_needed_zone(partition) -> None:
    owners, others, zone_of = partition
    chosen = fallbacks_among(others, owners, zone_of)
    assert list(chosen[: len(owners)]) == others[: len(owners)], "where earlier versions put and seek copies"
    if quorum_of(owners, zone_of).zones == 1:
        assert len(chosen) <= len(owners)
        return
    homes = {owner[0] for owner in owners}
    for zone in homes:
        assert set([one for one in others if one[0] == zone][:FALLBACKS_PER_ZONE]) <= set(chosen)
    assert any(one[0] not in homes for one in chosen) == any(one[0] not in homes for one in others)
    assert len(chosen) <= len(owners) + FALLBACKS_PER_ZONE * (len(homes) + 1)


def changing(old: str, new: str) -> Quorum:
    """The quorum while a partition moves between these owners. A member's zone is its letter, and d and e are joining."""
    zone_of = {zone + disk: zone for zone in "abcde" for disk in "123"}
    epoch = SimpleNamespace(
        table=SimpleNamespace(owners=lambda _: new.split()),
        previous=SimpleNamespace(owners=lambda _: old.split()),
        previous_members=old.split(),
        joining=frozenset(one for one in zone_of if one[0] in "de"),
    )
    return Quorum.of(epoch, 0, zone_of)


@pytest.mark.parametrize(
    ("old", "new", "enough", "too_few"),
    [
        ("a1 b1 c1", "a1 b1 d1", "a1 b1", "a1 d1"),
        ("a1 b1 c1", "a1 a2 d1", "a1 d1", "a1 a2"),
        ("a1 b1 c1", "a1 a2 a3", "a1 a2", "a1"),
        ("a1 a2 a3", "a1 b1 c1", "a1 b1", "a1 a2"),
    ],
)
def test_a_quorum_holds_whether_a_change_is_completed_or_aborted(old, new, enough, too_few) -> None:
    quorum = changing(old, new)
    for members, expected in ((enough.split(), True), (too_few.split(), False)):
        copies = dict(zip(members, new.split(), strict=False))
        assert quorum.is_met(copies) == quorum.is_possible(members) == expected


def test_two_copies_for_one_owner_fill_one_slot() -> None:
    assert not changing("a1 b1 c1", "a1 b1 c1").is_met({"a1": "a1", "b2": "a1"})


def test_the_zone_of_a_joining_member_counts_once_an_abort_would_leave_enough() -> None:
    assert changing("a1 b1 c1", "a1 b1 d1").counted_zones(["a1", "d1"]) == {"a"}
    assert changing("a1 a2 a3", "a1 b1 c1 d1 e1").counted_zones(["a1", "d1"]) == {"a", "d"}


def test_an_owner_replaces_a_fallback_in_another_zone_only_where_zones_cannot_be_lost() -> None:
    assert changing("a1 a2 b1", "a1 a2 b1").replaces("a1", "b2")
    assert quorum_of("abc", {one: one for one in "abcd"}).replaces("a", "d")
    assert not changing("a1 a2 b1", "a1 a2 d1").replaces("d1", "b2"), "an abort would remove that owner"


@pytest.mark.parametrize(
    ("old", "expected"), [("a1 a2 a3", True), ("a1 a2 b1", False), ("a1 a2 removed", True)]
)
def test_a_change_spreads_chunks_that_its_former_owners_have_in_too_few_zones(old, expected) -> None:
    before, after = (SimpleNamespace(all_owners=[tuple(owners.split())]) for owners in (old, "a1 b1 c1"))
    assert spreads(before, after, {one: one[0] for one in ("a1", "a2", "a3", "b1", "c1")}) == expected
