"""Goal (SPREAD-1, SPREAD-2): acknowledged copies survive the losses of zones that a majority of the owners survives."""

from __future__ import annotations

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from ring.zones import FALLBACKS_PER_ZONE, Quorum, fallbacks_among, zones_needed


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
