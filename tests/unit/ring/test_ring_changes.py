"""Goal: several members join, are replaced, drain and leave in one change, which keeps the rules of the ring."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ring.changes import (
    Arrival,
    ChangeRefused,
    aborted,
    admitted,
    drained,
    joint_of,
    rebalanced,
    redone,
    removed,
    undrained,
    with_replicas,
)
from ring.epoch import MACHINES_LEVEL, Epoch
from ring.members import ACTIVE, Member
from ring.room import bytes_of_a_copy
from ring.table import moves
from tests.support.effort import few
from tests.support.ring_samples import (
    TB,
    clusters,
    disks,
    epoch,
    ids,
    loads_off,
    machines,
    ring_of,
    zones_off,
)

ONE_DISK = ring_of(machines(1), replicas=1, wanted_replicas=3)


def arriving(members: Sequence[Member]) -> list[Arrival]:
    return [Arrival(one) for one in members]


def steps(base: Epoch, first: Epoch) -> list[Epoch]:
    """`base`, and the epochs that a change passes until the ring is balanced."""
    found = [base, first]
    while (following := rebalanced(found[-1])) is not found[-1]:
        found.append(following)
    return found


def copied(epochs: Sequence[Epoch]) -> int:
    return sum(len(list(moves(old.table, new.table))) for old, new in pairwise(epochs))


@settings(max_examples=few(15, 300), derandomize=True)
@given(clusters(least=3, most=10), st.data())
def test_any_members_come_and_go_in_one_change_within_the_rules(
    cluster: list[Member], data: st.DataObject
) -> None:
    """RING-1 and RING-5 hold after each step, RING-2 and RING-3 at the end; order and repetition change nothing."""
    count = data.draw(st.integers(1, len(cluster) - 1))
    old, new = cluster[:count], cluster[count:]
    insteads = ids(old[: data.draw(st.integers(0, min(len(old), len(new))))])
    arrivals = [
        Arrival(one, instead) for one, instead in zip(new, [*insteads, *[""] * len(new)], strict=False)
    ]
    base = ring_of(old)

    first = admitted(base, arrivals)

    assert first.number == base.number + 1
    assert set(first.members) == {one for one in cluster if one.id not in insteads}
    assert admitted(base, arrivals[::-1]) == first
    assert admitted(first, arrivals) is first
    assert aborted(joint_of(base, first)) == replace(base, number=base.number + 2)
    passed = steps(base, first)
    for before, after in pairwise(passed):
        for was, owners in zip(before.table.all_owners, after.table.all_owners, strict=True):
            assert len(set(owners)) == min(3, len(first.members))
            assert len(set(was) - set(owners) - set(insteads)) <= 1
    assert not zones_off(passed[-1].table, first.members)
    assert not loads_off(passed[-1].table, first.members)


@settings(max_examples=few(10, 200))
@given(st.integers(1, 5), st.integers(1, 4), st.integers(1, 2))
def test_machines_that_join_together_get_their_data_once(had: int, each: int, more: int) -> None:
    base = ring_of(machines(*[each] * had))
    new = machines(*[each] * (had + more))[had * each :]

    passed = steps(base, admitted(base, arriving(new)))

    assert copied(passed) <= 1.02 * sum(passed[-1].table.partitions_of(one.id) for one in new)


def test_a_member_that_has_joined_already_can_still_replace_another() -> None:
    old, *others, new = members = machines(1, 1, 1, 1)

    assert set(admitted(ring_of(members), [Arrival(new, old.id)]).members) == {*others, new}


def test_disks_that_join_one_by_one_would_move_much_more() -> None:
    """The control of the test above."""
    passed = [ring_of(machines(4, 4, 4))]
    for one in disks(4, 4):
        passed += steps(passed[-1], admitted(passed[-1], [Arrival(one)]))[1:]

    assert copied(passed) > 1.02 * sum(map(passed[-1].table.partitions_of, ids(disks(4, 4))))


@settings(max_examples=few(6, 100))
@given(st.integers(4, 6), st.integers(1, 4), st.booleans())
def test_a_machine_that_goes_moves_only_what_it_held(had: int, each: int, drain: bool) -> None:
    base, going = ring_of(machines(*[each] * had)), ids(disks(1, each))

    passed = steps(base, drained(base, *going) if drain else removed(base, *going))

    assert not any(map(passed[1].table.partitions_of, going))
    assert copied(passed) <= 1.05 * sum(map(base.table.partitions_of, going))
    if drain:
        assert drained(passed[1], *going) is passed[1]
        assert undrained(passed[1], *going).members == base.members


@pytest.mark.parametrize("change", [drained, removed])
def test_a_machine_stays_if_too_few_members_would_be_left(change: Any) -> None:
    with pytest.raises(ChangeRefused, match="without m1-1, m1-2, 2 peers would be left for 3 replicas"):
        change(ring_of(machines(2, 2)), *ids(disks(1, 2)))


def test_arrivals_that_contradict_each_other_or_the_ring_are_refused() -> None:
    base, (one, two) = ring_of(machines(3)), disks(2, 2)
    old = base.members[0]
    for arrivals, text in [
        (arriving([one, one]), "id .* twice"),
        (arriving([one, replace(two, name=one.name)]), "name 'm2-1' is given twice"),
        ([Arrival(one, old.id), Arrival(two, old.id)], "id .* twice"),
        (arriving([one, replace(two, name=old.name)]), "has a peer named"),
        (arriving([one, replace(old, peer_port=1)]), "under another address"),
    ]:
        with pytest.raises(ChangeRefused, match=text):
            admitted(base, arrivals)


def test_a_request_that_is_partly_done_admits_the_rest() -> None:
    base, new = ring_of(machines(3)), disks(2, 2)
    assert set(admitted(admitted(base, arriving(new[:1])), arriving(new)).members) == {*base.members, *new}


# --- a change during which members die


@pytest.mark.parametrize(("had", "joins"), [((1,), 3), ((4,), 4), ((1, 1, 1), 8), ((2, 2), 4)])
def test_the_former_members_alone_can_abort_a_join(had: tuple[int, ...], joins: int) -> None:
    base = ring_of(machines(*had))
    joint = joint_of(base, admitted(base, arriving(disks(9, joins))))

    assert joint.voters() == base.voters()
    assert joint.joining & set(replace(joint, format_level=MACHINES_LEVEL - 1).voters()), (
        "as earlier versions count"
    )


@given(st.lists(st.integers(1, 6), min_size=3, max_size=6))
def test_of_three_machines_or_more_any_one_leaves_a_majority_of_the_voters(sizes: list[int]) -> None:
    """VOTE-2."""
    cluster = tuple(machines(*sizes))
    voters = replace(ONE_DISK, members=cluster).voters()
    for zone in {one.zone for one in cluster}:
        assert 2 * sum(one.id in voters for one in cluster if one.zone != zone) > len(voters)


def test_a_join_is_repeated_with_the_joiners_that_live() -> None:
    base, new = ONE_DISK, disks(2, 3)
    joint = joint_of(base, admitted(base, arriving(new)))
    back = aborted(joint)

    for dead, replicas in ((1, 3), (2, 2)):
        again = redone(back, joint, ids(new[:dead]))
        assert (set(again.members), again.replicas) == ({*base.members, *new[dead:]}, replicas)
    assert redone(back, joint, ids(new)) is back
    assert back.replicas == 1
    reborn = disks(3, 1)[0]
    again = redone(back, joint, arrivals=[Arrival(reborn, new[0].id, same=True)])
    assert set(again.members) == {*base.members, *new[1:], replace(reborn, zone="m2")}


def test_a_drain_is_repeated_without_a_dead_machine_or_dropped() -> None:
    dead, going = ids(disks(1, 2)), ids(disks(2, 2))
    for sizes, draining in (((2, 2, 2, 2, 2), going), ((2, 2, 2), [])):
        base = ring_of(machines(*sizes))
        joint = joint_of(base, drained(base, *going))

        again = redone(aborted(joint), joint, dead)

        assert not any(map(again.member, dead))
        assert {one.id for one in again.members if one.state != ACTIVE} == set(draining)


# --- copies that rise


@pytest.mark.parametrize(
    ("sizes_tb", "data_tb", "replicas"),
    [
        ([1], 0, 2),
        ([1, 1, 1], 0.8, 3),
        ([0.1], 0.8, 1),
        ([1, 0.1], 0.8, 2),
        ([1, 1], 0.95, 2),
        ([0.6] * 4, 0.8, 3),
    ],
)
def test_copies_rise_with_the_disks_that_join_as_far_as_the_data_fits(
    sizes_tb: list[float], data_tb: float, replicas: int
) -> None:
    base = ONE_DISK
    new = [replace(one, weight=int(size * TB)) for one, size in zip(disks(1, 9)[1:], sizes_tb, strict=False)]

    wanted = admitted(base, arriving(new), int(data_tb * TB))

    assert (wanted.replicas, wanted.table.width, wanted.wanted_replicas) == (replicas, replicas, 3)


@pytest.mark.parametrize("said", [1, 2])
def test_copies_stay_where_an_operator_has_set_them(said: int) -> None:
    base = with_replicas(ring_of(machines(2), replicas=2, wanted_replicas=3), said)
    assert with_replicas(base, said) is base
    assert admitted(base, arriving(disks(2, 3))).replicas == said


def test_the_size_of_a_copy_follows_from_any_owners() -> None:
    ring = ring_of(machines(2, 2, 2))
    used = {one.id: 1000 * ring.table.partitions_of(one.id) for one in ring.members[:2]}
    assert bytes_of_a_copy(ring.table, used | {"no owner": 5}) == 256_000
    assert bytes_of_a_copy(ring.table, {}) == 0


def test_wanted_replicas_are_a_last_field_that_needs_its_format_level() -> None:
    plain, wishing = epoch(format_level=4), epoch(format_level=4, wanted_replicas=3)
    assert wishing.encode() == b"\x9f" + plain.encode()[1:] + b"\x03"
    assert Epoch.decode(wishing.encode()) == wishing
    for last in (b"\x00", b"\x11", b"\xc3", b"\xc0"):
        with pytest.raises(ValueError, match=r"fields|replicas"):
            Epoch.decode(wishing.encode()[:-1] + last)
    with pytest.raises(ValueError, match="format level 4"):
        epoch(format_level=3, wanted_replicas=3)
