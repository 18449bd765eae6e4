"""The policy of automatic removal: which member one peer would remove, given what it saw (EVICT-1 to EVICT-6 of
ring/eviction.py)."""

import itertools
from collections.abc import Collection
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from ring.changes import (
    Arrival,
    ChangeRefused,
    aborted,
    admitted,
    drained,
    joined,
    joint_of,
    redone,
    removed,
    with_replicas,
)
from ring.epoch import Epoch
from ring.eviction import (
    PAUSE_S,
    STALLED_S,
    TURN_S,
    PendingRemoval,
    Sightings,
    due_removals,
    duration_text,
    obstacles,
    pending_removals,
    turn_s,
    waits_for,
)
from ring.members import ACTIVE, Member
from ring.placement import place
from tests.support.effort import examples
from tests.support.ring_samples import POWER, TB, clusters, disks, ids, machines, member, members, ring_of

AFTER_S = 900.0


def epoch_of(cluster: list[Member], replicas: int = 3) -> Epoch:
    """A final epoch with these members and a balanced table."""
    return Epoch(
        generation=0, number=7, kind="final", cluster_id="a7" * 16, members=tuple(cluster), replicas=replicas,
        partition_power=POWER, format_level=1, chunk_bytes=1 << 22, table=place(None, cluster, replicas, POWER),
        previous=None, root_access_key="", root_secret_key="",
    )  # fmt: skip


def dead_for(seconds: float, *who: Member) -> dict[str, float]:
    """The argument `dead_s` of `pending_removals`: each of these members has been dead for so many seconds."""
    return {one.id: seconds for one in who}


def to_remove(epoch: Epoch, dead_s: dict[str, float], after_s: float) -> PendingRemoval | None:
    """The member to remove now, or None."""
    return next((one for one in pending_removals(epoch, dead_s, after_s) if one.due), None)


def why_not(epoch: Epoch, dead_s: dict[str, float], after_s: float = AFTER_S) -> str:
    """The reason why none of the dead members is removed, which must be the same for all."""
    (why,) = {one.why_not for one in pending_removals(epoch, dead_s, after_s)}
    return why


# --- what is removed


def test_a_dead_member_is_removed_when_its_time_has_come() -> None:
    """Goal: a member is removed once it was dead for the set time. Before that the policy says how much is left."""
    four = members(4)
    epoch = epoch_of(four)
    (soon,) = pending_removals(epoch, dead_for(AFTER_S - 60, four[1]), AFTER_S)
    assert (soon.member, soon.left_s, soon.why_not, soon.due) == (four[1].id, 60.0, "", False)
    assert to_remove(epoch, dead_for(AFTER_S - 0.1, four[1]), AFTER_S) is None
    now = to_remove(epoch, dead_for(AFTER_S, four[1]), AFTER_S)
    assert now is not None and now.member == four[1].id
    assert removed(epoch, now.member).member(four[1].id) is None
    assert to_remove(epoch, {}, AFTER_S) is None


def test_no_member_is_removed_if_fewer_members_than_replicas_would_be_left() -> None:
    """Goal (EVICT-2): no member is removed if fewer members than replicas would be left. Drained members do not count."""
    three, five = members(3), members(5)
    assert why_not(epoch_of(three), dead_for(1e6, three[0])) == "2 peers would be left for 3 replicas"
    epoch = drained(drained(epoch_of(five), five[0].id), five[1].id)
    assert "2 peers would be left" in why_not(epoch, dead_for(1e6, five[2]))


def test_no_member_is_removed_while_a_partition_has_lost_its_majority() -> None:
    """Goal (EVICT-3): no member is removed while the owners of any partition have lost their majority."""
    six = members(6, zones=2)
    east = [one for one in six if one.zone == "zone-0"][:2]
    epoch = epoch_of(six)
    assert any({one.id for one in east} <= set(owners) for owners in epoch.table.all_owners)
    assert "lost" in why_not(epoch, dead_for(1e6, *east))
    two = members(3)
    assert "lost" in why_not(epoch_of(two, 2), dead_for(1e6, two[0]))  # of two owners both are needed


def test_no_member_is_removed_while_more_than_one_zone_is_dead() -> None:
    """Goal: no member is removed while two whole zones are dead, as that looks like a network partition. Dead members in
    zones that are otherwise alive do not prevent a removal."""
    zones = [member(at, zone=f"zone-{at // 4}") for at in range(40)]
    epoch = epoch_of(zones)
    scattered = dead_for(AFTER_S, zones[0], zones[5])
    apart = not any(zones[0].id in owners and zones[5].id in owners for owners in epoch.table.all_owners)
    assert (to_remove(epoch, scattered, AFTER_S) is not None) == apart
    hosts = members(40)
    epoch = epoch_of(hosts)
    first = hosts[0].id
    with_first = {owner for owners in epoch.table.all_owners if first in owners for owner in owners}
    other = next(one for one in hosts if one.id not in with_first)
    assert why_not(epoch, dead_for(1e6, hosts[0], other)).startswith("2 zones are dead (host-")
    assert to_remove(epoch, dead_for(1e6, hosts[0]), AFTER_S) is not None


def test_the_member_that_was_dead_longest_is_removed_first() -> None:
    """Goal (EVICT-5): of several members that can be removed, the one that was dead longest is first."""
    rack = [*members(9), *(member(at, zone="rack") for at in (100, 101))]
    epoch = epoch_of(rack, 1)  # no partition has two owners
    one, other = rack[-2:]
    epoch = drained(drained(epoch, one.id), other.id)
    now = to_remove(epoch, {one.id: AFTER_S, other.id: AFTER_S + 1}, AFTER_S)
    assert now is not None and now.member == other.id
    told = [one.member for one in pending_removals(epoch, {one.id: AFTER_S, other.id: AFTER_S + 1}, AFTER_S)]
    assert told == [other.id, one.id]


# --- machines


def going(epoch: Epoch, dead_s: dict[str, float]) -> set[str]:
    return {one.member for one in due_removals(epoch, pending_removals(epoch, dead_s, AFTER_S))}


def test_a_dead_machine_stays_if_copies_would_share_another_one() -> None:
    """Goal (EVICT-2): it stays whole, however long ago its first disk died. Only what is drained goes."""
    three, (one, two) = ring_of(machines(2, 2, 2)), disks(1, 2)
    dead_s = {one.id: 1e6, two.id: 1.0}
    assert why_not(three, dead_s) == "2 machines would be left for 3 replicas"
    assert going(three, {one.id: 1e6}) == {one.id}
    assert going(drained(three, one.id), dead_s) == {one.id}
    assert why_not(drained(three, one.id), {two.id: 1e6}) == "2 machines would be left for 3 replicas"


def test_the_only_disk_of_a_machine_stays_unless_a_change_waits_for_it() -> None:
    """Goal (EVICT-2): a machine with two dead disks stays even then."""
    ring, (only,), (one, two) = ring_of(machines(1, 2, 2)), disks(1, 1), disks(2, 2)
    growing = joint_of(ring, joined(ring, disks(3, 3)[-1]))
    assert not going(ring, {only.id: 1e6}) and not going(growing, {only.id: AFTER_S - 1})
    assert (
        going(growing, {only.id: 1e6})
        == going(drained(ring, one.id, leave=True), {only.id: 1e6})
        == {only.id}
    )
    assert not going(growing, {one.id: 1e6, two.id: 1e6})


@pytest.mark.parametrize("sizes", [(4,), (3, 3)])
def test_with_fewer_zones_than_replicas_a_dead_member_is_still_removed(sizes: tuple[int, ...]) -> None:
    (one,) = disks(1, 1)
    assert going(ring_of(machines(*sizes)), dead_for(AFTER_S, one)) == {one.id}


def test_the_members_of_a_dead_machine_go_together_when_the_last_is_due() -> None:
    """Goal (EVICT-5): none goes early, and one waits for another that keeps dying for no more than the same time again."""
    four, (one, two, three) = ring_of(machines(3, 3, 3, 3)), ids(disks(1, 3))
    assert going(four, {one: AFTER_S + 7, two: AFTER_S + 3, three: AFTER_S - 1}) == set()
    assert going(four, {one: AFTER_S + 8, two: AFTER_S + 4, three: AFTER_S}) == {one, two, three}
    assert going(four, {one: 2 * AFTER_S, two: 1.0}) == {one}
    assert going(four, {one: 2 * AFTER_S, two: 1.0, three: 1.0}) == set()


@pytest.mark.parametrize(
    ("sizes", "dead", "data_tb", "why"),
    [
        ((2, 2, 2), 1, 0.85, ""),
        ((2, 2, 2), 1, 0.95, "m1-2 would be more than 90 % full"),  # although the other machines have room
        ((2, 2, 2, 2), 1, 0.95, ""),
        ((2, 2, 2, 2), 2, 1.7, ""),
        ((2, 2, 2, 2), 2, 1.9, "m2-1, m2-2, m3-1, ... would be more than 90 % full"),
        ((3, 1, 1), 1, 0.95, ""),  # the full ones get nothing
        ((4,), 1, 0.95, "m1-2, m1-3, m1-4 would be more than 90 % full"),
    ],
)
def test_no_member_is_removed_if_those_that_take_over_lack_the_room(
    sizes: tuple[int, ...], dead: int, data_tb: float, why: str
) -> None:
    """Goal (EVICT-7). Each disk has 1 TB."""
    found = obstacles(ring_of(machines(*sizes)), ids(disks(1, dead)), int(data_tb * TB))
    assert list(found.values()) == [why] * dead


def test_a_drain_is_dropped_if_with_a_dead_machine_too_few_would_be_left() -> None:
    base, dead = ring_of(machines(2, 2, 2, 2)), disks(1, 2)
    joint = joint_of(base, drained(base, *ids(disks(2, 2))))
    assert going(joint, dead_for(AFTER_S, *dead)) == set(ids(dead))
    assert set(redone(aborted(joint), joint, ids(dead)).members) == set(base.members) - set(dead)


@pytest.mark.parametrize(("sizes", "after_s"), [((1,), STALLED_S), ((1, 1, 1), AFTER_S)])
def test_a_joining_machine_that_dies_is_given_up_and_soon_if_requests_fail(
    sizes: tuple[int, ...], after_s: float
) -> None:
    """Goal (EVICT-1, EVICT-4): even if it has most of the members."""
    base, new = ring_of(machines(*sizes), len(sizes)), disks(9, 4)
    watch = Watch(joint_of(base, admitted(base, [Arrival(one) for one in new])), base.members[0])
    watch.update(new, after_s - 1)
    assert watch.due is None
    watch.update(new, 1)
    assert watch.due in ids(new)


def test_a_machine_with_most_of_the_disks_is_one_machine() -> None:
    """Goal (EVICT-1): the others count its time, and it does not count theirs."""
    epoch, large = ring_of(machines(5, 1, 1, 1)), disks(1, 5)
    watch = Watch(epoch, disks(2, 1)[0])
    watch.update(large, AFTER_S)
    assert going(epoch, watch.seen.dead_s()) == set(ids(large))
    watch = Watch(epoch, large[0])
    watch.update(machines(0, 1, 1, 1))
    assert watch.seen.cut_off


# --- while the ring changes (EVICT-4)


def test_a_change_that_does_not_wait_for_a_dead_member_defers_its_removal() -> None:
    """Goal: during a change of the ring, a dead member that the change does not wait for is not removed."""
    five = members(5)
    base = epoch_of(five)
    joint = joint_of(base, removed(base, five[0].id))
    assert not waits_for(joint, five[0].id)
    assert why_not(joint, dead_for(1e6, five[0])) == "the ring is being changed; that must end first"


def test_a_join_is_aborted_if_the_joiner_dies() -> None:
    """Goal: if a joining member dies, its join is given up and the former members are restored."""
    three, new = members(3), member(9)
    base = epoch_of(three)
    joint = joint_of(base, joined(base, new))
    assert waits_for(joint, new.id)
    now = to_remove(joint, dead_for(AFTER_S, new), AFTER_S)
    assert now is not None and now.member == new.id
    back = aborted(joint)
    assert back.members == base.members and redone(back, joint, [new.id]) is back


def test_a_join_is_made_again_without_a_member_that_died_during_it() -> None:
    """Goal: if an old member dies during a join, the change is made again without it. The new member takes its place, so
    that enough are left."""
    three, new = members(3), member(9)
    base = epoch_of(three)
    joint = joint_of(base, joined(base, new))
    dead = three[1]
    now = to_remove(joint, dead_for(AFTER_S, dead), AFTER_S)
    assert now is not None and now.member == dead.id
    anew = redone(aborted(joint), joint, [dead.id])
    assert {one.id for one in anew.members} == {three[0].id, three[2].id, new.id}
    # Without the join it would not be removed, as too few members would be left.
    assert to_remove(aborted(joint), dead_for(AFTER_S, dead), AFTER_S) is None


def test_a_replacement_during_a_join_needs_a_free_name() -> None:
    """Goal: the replacement of a member that died during a join may have that member's name, but not the joiner's. It
    may be the joiner itself."""
    three, new = members(3), member(9)
    base = epoch_of(three)
    joint = joint_of(base, joined(base, new))
    back, dead = aborted(joint), three[1]
    with pytest.raises(ChangeRefused, match="has a peer named"):
        redone(back, joint, arrivals=[Arrival(replace(member(8), name=new.name), dead.id)])
    for one in (replace(member(8), name=dead.name), new):
        anew = redone(back, joint, arrivals=[Arrival(one, dead.id)])
        assert set(anew.members) == {three[0], three[2], new, one}


def test_a_change_of_replicas_is_made_anew_without_a_dead_member() -> None:
    """Goal: during a change of the number of replicas, the new number decides whether enough members would be left."""
    four = members(4)
    base = epoch_of(four, 4)
    joint = joint_of(base, with_replicas(base, 3))
    dead = four[2]
    assert waits_for(joint, dead.id)
    now = to_remove(joint, dead_for(AFTER_S, dead), AFTER_S)
    assert now is not None
    anew = redone(aborted(joint), joint, [dead.id])
    assert anew.replicas == 3 and anew.member(dead.id) is None


# --- what one peer saw (EVICT-1)


class Watch:
    """A peer that checks once a second which members of a cluster are dead."""

    def __init__(self, epoch: Epoch, me: Member) -> None:
        self.epoch = epoch
        self.seen = Sightings(me.id)
        self.now_s = 5000.0

    def update(self, dead: Collection[Member], for_s: float = 0.0) -> None:
        """Check now, and then once a second for `for_s` seconds. The members in `dead` are dead, the others alive."""
        until_s = self.now_s + for_s
        gone = {one.id for one in dead}
        while True:
            self.seen.update(self.epoch, lambda who: who not in gone, self.now_s)
            if self.now_s >= until_s:
                return
            self.now_s += 1.0

    @property
    def due(self) -> str | None:
        """The id of the member that this peer would remove now; None if there is none."""
        now = to_remove(self.epoch, self.seen.dead_s(), AFTER_S)
        return now.member if now is not None else None


def test_the_time_dead_counts_from_the_first_check_of_this_peer() -> None:
    """Goal: the time for which a member was dead counts from this peer's first check."""
    five = members(5)
    watch = Watch(epoch_of(five), five[0])
    watch.update([five[1]], AFTER_S - 1)
    assert watch.due is None
    watch.update([five[1]], 1)
    assert watch.due == five[1].id


def test_the_time_dead_is_reset_when_a_member_was_alive_in_between() -> None:
    """Goal: if a dead member was alive in between, the time for which it has been dead counts from 0 again."""
    five = members(5)
    watch = Watch(epoch_of(five), five[0])
    watch.update([five[1]], AFTER_S - 1)
    watch.update([])
    watch.update([five[1]], 30)
    assert watch.due is None and watch.seen.dead_s() == {five[1].id: 29.0 + 1.0}


def test_all_times_dead_are_reset_after_a_pause_of_this_peer() -> None:
    """Goal: after a pause of its process a peer counts from 0 how long each member has been dead, as it cannot know what
    happened meanwhile."""
    five = members(5)
    watch = Watch(epoch_of(five), five[0])
    watch.update([five[1]], AFTER_S - 1)
    watch.now_s += PAUSE_S + 2
    watch.update([five[1]])
    assert watch.due is None and watch.seen.dead_s() == {five[1].id: 0.0} and watch.seen.restarts == 1


def test_all_times_dead_are_reset_after_this_peer_was_cut_off() -> None:
    """Goal: after a peer was cut off from the majority, it counts from 0 how long each member has been dead."""
    five = members(5)
    watch = Watch(epoch_of(five), five[0])
    watch.update(five[2:], 10 * AFTER_S)
    assert watch.seen.cut_off and watch.due is None
    watch.update(five[4:], AFTER_S - 1)
    assert not watch.seen.cut_off and watch.due is None


def test_the_time_dead_is_reset_when_a_member_answers_a_call() -> None:
    """Goal: if a member that gossip considers dead answers a call, the time for which it has been dead counts from 0
    again."""
    five = members(5)
    watch = Watch(epoch_of(five), five[0])
    watch.update([five[1]], AFTER_S)
    assert watch.due == five[1].id
    watch.seen.answered(five[1].id)
    assert watch.due is None


def test_in_a_joint_epoch_a_majority_of_both_rings_must_be_alive() -> None:
    """Goal: during a change of the ring, a peer counts as cut off unless it sees majorities of both the old and the new
    members."""
    seven = members(7)
    base = epoch_of(seven[:3])
    grown = replace(base, members=tuple(seven), table=place(base.table, seven, 3, POWER))
    watch = Watch(joint_of(base, grown), seven[6])
    watch.update(seven[:2])
    assert watch.seen.cut_off


def test_only_living_voters_remove_members_and_take_turns_by_id() -> None:
    """Goal (EVICT-6): only living voters remove members, one after the other in the order of their ids."""
    nine = members(9)
    epoch = epoch_of(nine)
    voters = epoch.voters()
    turns = [turn_s(epoch, voter, {voters[1]}) for voter in voters]
    assert turns == [0.0, None, TURN_S, 2 * TURN_S, 3 * TURN_S]
    assert turn_s(epoch, next(one.id for one in nine if one.id not in voters), ()) is None


def test_a_joining_member_never_gives_up_its_own_join() -> None:
    """Goal (EVICT-6): a joining member never gives up its own join, as it would be out of the ring and could not make the
    change again."""
    three, new = members(3), member(9)
    base = epoch_of(three)
    joint = joint_of(base, joined(base, new))
    assert new.id in joint.voters() and turn_s(joint, new.id, ()) is None
    assert sorted(turn_s(joint, one.id, ()) or 0.0 for one in three) == [0.0, TURN_S, 2 * TURN_S]


@pytest.mark.parametrize(
    "seconds, words",
    [
        (4.2, "4 s"),
        (99, "99 s"),
        (240, "4 min"),
        (900, "15 min"),
        (9000, "2.5 h"),
        (400 * 86_400, "400 days"),
    ],
)
def test_durations_are_rounded_to_a_readable_unit(seconds: float, words: str) -> None:
    """Goal: times are rounded to a readable unit for `status`."""
    assert duration_text(seconds) == words


# --- properties


@settings(deadline=None, max_examples=examples(150))
@given(clusters(least=2, most=10), st.integers(1, 4), st.data())
def test_a_removal_keeps_enough_members_and_living_majorities(
    cluster: list[Member], replicas: int, data: st.DataObject
) -> None:
    """Goal: for any ring and any dead members, a removal by the policy keeps enough members, and every partition has a
    living majority. For a member that is not removed there is a reason or a time."""
    epoch = epoch_of(cluster, replicas)
    if data.draw(st.booleans()) and len(cluster) > replicas:
        epoch = drained(epoch, data.draw(st.sampled_from(cluster)).id)
    gone = data.draw(st.lists(st.sampled_from(cluster), unique=True, max_size=4))
    dead_s = {one.id: data.draw(st.sampled_from((0.0, 10.0, AFTER_S, 1e6))) for one in gone}
    now = to_remove(epoch, dead_s, AFTER_S)
    for one in pending_removals(epoch, dead_s, AFTER_S):
        assert (one.left_s is None) == bool(one.why_not)
    if now is None:
        return
    assert dead_s[now.member] >= AFTER_S
    after = removed(epoch, now.member)
    assert sum(one.state == ACTIVE for one in after.members) >= min(replicas, len(cluster) - 1)
    for owners in epoch.table.all_owners:
        assert 2 * sum(owner not in dead_s for owner in owners) > len(owners)
    whole = {one.zone for one in epoch.members if one.id not in dead_s}
    assert len({one.zone for one in epoch.members} - whole) <= 1
    rest = {who: for_s for who, for_s in dead_s.items() if who != now.member}
    assert not any(2 * sum(o not in rest for o in owners) <= len(owners) for owners in epoch.table.all_owners)


@settings(deadline=None, max_examples=examples(60))
@given(clusters(least=4, most=9, kinds=("equal",)), st.data())
def test_during_a_change_only_a_member_that_it_waits_for_is_removed(
    cluster: list[Member], data: st.DataObject
) -> None:
    """Goal: for any joint epoch, members of a zone are removed only if the change waits for one of them, and it can then
    be made again without them."""
    base = epoch_of(cluster[:-1])
    change = data.draw(st.sampled_from(("join", "drain", "remove")))
    victim = data.draw(st.sampled_from(cluster[:-1]))
    try:
        wanted = {
            "join": lambda: joined(base, cluster[-1]),
            "drain": lambda: drained(base, victim.id),
            "remove": lambda: removed(base, victim.id),
        }[change]()
    except ChangeRefused:
        return
    if wanted is base:
        return
    joint = joint_of(base, wanted)
    gone = data.draw(st.lists(st.sampled_from(list(joint.everybody)), unique=True, max_size=3))
    if together := going(joint, {one.id: AFTER_S for one in gone}):
        assert waits_for(joint, *together)
        assert len({one.zone for one in joint.members if one.id in together}) == 1
        assert not any(map(redone(aborted(joint), joint, together).member, together))


@settings(deadline=None, max_examples=examples(100))
@given(
    st.lists(
        st.tuples(st.sets(st.integers(1, 4), max_size=4), st.sampled_from((1.0, 2.0, 4.0, 6.0, 900.0))),
        max_size=60,
    )
)
@example([({1, 2, 3}, 1.0), ({3}, 2.0), ({3}, 4.0)])
def test_no_member_is_removed_early(story: list[tuple[set[int], float]]) -> None:
    """Goal: a peer removes a member only if it has checked at least every PAUSE_S for the whole time, and each time saw a
    majority alive and that member dead."""
    five = members(5)
    epoch = epoch_of(five)
    seen = Sightings(five[0].id)
    now_s, after_s = 0.0, 6.0
    looks: list[tuple[float, set[str]]] = []
    for who, passed_s in story:
        now_s += passed_s
        gone = {five[at].id for at in who}
        seen.update(epoch, lambda one, gone=gone: one not in gone, now_s)  # type: ignore[misc]
        looks.append((now_s, gone))
        now = to_remove(epoch, seen.dead_s(), after_s)
        if now is None:
            continue
        since = max(at for at, (when_s, _) in enumerate(looks) if when_s <= now_s - after_s)
        span = looks[since:]
        assert all(now.member in dead and len(dead) <= 2 for _, dead in span)
        assert all(b[0] - a[0] <= PAUSE_S for a, b in itertools.pairwise(span))
