"""Goal: every change of a ring with a code keeps SEAT-1 to SEAT-5, and a code that does not suit the ring is refused."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from itertools import chain, combinations
from typing import Any

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ring import changes as c
from ring.changes import Arrival, ChangeRefused
from ring.code import Code
from ring.draft import Draft
from ring.epoch import Epoch
from ring.members import ACTIVE
from ring.placement import tolerated
from ring.seats import Row, Seats, first_seats, reseated
from ring.shares import fair_shares
from ring.space import Tolerance, choose_code, recoverable, usable_bytes
from tests.support.effort import examples
from tests.support.ring_samples import TB, clusters, coded_ring, disks, ids, machines, member, members
from tools.lab.sim.space_table import moved_by

CODES = [Code(k, m) for k in range(2, 9) for m in range(1, min(k, 4) + 1)]


def seats(epoch: Epoch) -> Seats:
    assert epoch.seats is not None
    return epoch.seats


def balanced(epoch: Epoch) -> Epoch:
    for _ in range(16):
        if (following := c.rebalanced(epoch)) is epoch:
            return epoch
        epoch = following
    raise AssertionError("the seats never come to rest")


def check_step(before: Epoch, after: Epoch) -> None:
    """SEAT-1 and SEAT-5."""
    active = {one.id for one in after.members if one.state == ACTIVE}
    assert set(seats(after).member_ids) <= active
    for old, new in zip(seats(before).rows, seats(after).rows, strict=True):
        assert new.count(None) == max(0, len(new) - len(active))
        assert all(new.index(one) == index for index, one in enumerate(old[: len(new)]) if one and one in new)
    assert after.unsettled == (before.unsettled or after.seats != before.seats)
    assert Epoch.decode(after.encode()) == after


def check_balance(epoch: Epoch) -> None:
    """SEAT-2 and RING-3."""
    code, active = seats(epoch).code, [one for one in epoch.members if one.state == ACTIVE]
    zone_of, sizes = {one.id: one.zone for one in active}, Counter(one.zone for one in active).values()
    most = next(
        n for n in range(code.m, 13) if sum(min(n, size) for size in sizes) >= min(code.width, len(active))
    )
    for row in set(seats(epoch).rows):
        assert max(Counter(zone_of[one] for one in row if one).values()) <= most
    for member_id, share in fair_shares(active, code.width, code.m).items():
        least, most = tolerated(share * epoch.table.partitions)
        assert least <= seats(epoch).seats_of(member_id) <= most


def some_change(data: st.DataObject, base: Epoch, step: int) -> Epoch:
    def pick(*values: Any) -> Any:
        return data.draw(st.sampled_from(values))

    zones = [*sorted({one.zone for one in base.members}), "new"]
    one, other = pick(*ids(base.members)), pick(*ids(base.members))
    new = [member(-10 * step - at, zone=pick(*zones), weight=base.members[0].weight) for at in (1, 2, 3)]
    k = seats(base).code.k
    wishes: dict[str, Callable[[], Epoch]] = {
        "join": lambda: c.admitted(base, [Arrival(it) for it in new[: pick(1, 3)]]),
        "replace": lambda: c.replaced(base, one, new[0]),
        "drain": lambda: c.drained(base, one, other),
        "undrain": lambda: c.undrained(base, one),
        "remove": lambda: c.removed(base, one, other),
        "retire": lambda: c.retired(base, [one], [other] * (other != one)),
        "weight": lambda: c.revised(base, one, capacity=base.members[-1].weight * 3),
        "zone": lambda: c.revised(base, one, zone=pick(*zones)),
        "replicas": lambda: c.with_replicas(base, pick(2, 3, 4, 5)),
        "parity": lambda: c.with_code(base, pick(*(code for code in CODES if code.k == k))),
    }
    try:
        return wishes[pick(*wishes)]()
    except ChangeRefused:
        return base


@settings(max_examples=examples(120), deadline=None, derandomize=True)
@given(clusters(least=3, most=14), st.data())
def test_every_change_keeps_the_rules_of_the_seats(cluster: list[Any], data: st.DataObject) -> None:
    """Goal: so it is in one epoch, as in a ring without rows, and in two; an abort changes no seat."""
    code = data.draw(st.sampled_from([code for code in CODES if code.width <= len(cluster)]))
    base = coded_ring(cluster, str(code))
    assert not base.unsettled
    check_balance(base)
    for step in range(3):
        wanted = some_change(data, base, step)
        check_step(base, wanted)
        assert 1 <= (wanted.replicas - 1) // 2 <= seats(wanted).code.m
        if not c.same_owners(base.table, wanted.table):
            joint = Epoch.decode(c.joint_of(base, wanted).encode())
            assert (joint.seats, joint.unsettled) == (base.seats, base.unsettled), "SEAT-3"
            assert replace(c.aborted(joint), number=base.number) == base
            assert replace(c.completed(joint), number=wanted.number) == wanted
        base = c.settled(wanted) if step == 1 else wanted
    check_balance(balanced(base))


@pytest.mark.parametrize(
    ("shape", "code"), [((1, 1, 1), "2+1"), ((4, 4, 4), "4+2"), ((2,) * 6, "6+2"), ((8,), "6+2")]
)
def test_a_new_disk_moves_little_more_than_its_share(shape: tuple[int, ...], code: str) -> None:
    assert 1 <= moved_by(coded_ring(machines(*shape), code), member(7, zone="m1")) <= 1.2


def test_wide_rows_on_unequal_disks_need_few_searches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the searches, which hold the event loop, do not grow with the number of seats that move."""
    sizes = [[4, 12, 16, 12, 4], [8, 16, 8, 4], [16, 4, 2], [12, 8, 12, 4, 8], [2, 4]]
    cluster = [
        member(100 * at + disk, zone=f"m{at}", weight=size * TB)
        for at, machine in enumerate(sizes) for disk, size in enumerate(machine)
    ]  # fmt: skip
    relay, calls = Draft.relay, Counter[str]()

    def counted(*args: Any, **more: Any) -> bool:
        calls.update(["relay"])
        return relay(*args, **more)

    monkeypatch.setattr(Draft, "relay", counted)
    reseated(first_seats(Code(8, 4), 0, cluster, 10), [*cluster, member(99, zone="m0", weight=16 * TB)], {})
    assert 0 < calls["relay"] < 100


def test_disks_that_return_under_new_ids_get_exactly_their_former_seats() -> None:
    """Goal: their fragments, which they adopt, are in place."""
    base = coded_ring(machines(4, 4, 4), "4+2")
    back = {old.id: replace(old, id=member(at).id) for at, old in enumerate(disks(1, 4), 1)}
    wanted = c.admitted(base, [Arrival(new, old, same=True) for old, new in back.items()])
    after = c.completed(c.joint_of(base, wanted))
    assert list(chain(*seats(after).rows)) == [
        back[one].id if one in back else one for one in chain(*seats(base).rows)
    ]


def test_more_parity_adds_a_seat_and_moves_none() -> None:
    base = coded_ring(members(9), "4+2")
    wider = c.with_code(base, Code(4, 3))
    assert [row[:6] for row in seats(wider).rows] == list(seats(base).rows)
    assert c.with_code(wider, Code(4, 3)) is wider and c.same_owners(base.table, wider.table)


def test_an_epoch_remembers_fragments_until_it_is_settled() -> None:
    """Goal (SEAT-5): only then is it encoded as before the code."""
    plain = coded_ring(members(3), None)
    off = c.with_code(c.with_code(plain, Code(2, 1)), None)
    assert (off.seats, off.has_fragments, Epoch.decode(off.encode())) == (None, True, off)
    assert c.joined(off, member(9)).unsettled and c.with_code(off, Code(2, 1)).unsettled
    assert replace(c.settled(off), number=plain.number).encode() == plain.encode()
    assert msgpack.unpackb(plain.encode())[0] == 1 and c.with_code(plain, None) is plain


def test_a_drain_leaves_no_vacant_seat_but_a_dead_member_goes() -> None:
    """Goal (SEAT-4): the next member that joins takes the vacant seats."""
    cluster = members(6)
    base, (one, other) = coded_ring(cluster, "4+2"), ids(cluster)[:2]
    for refused in (lambda: c.drained(base, one), lambda: c.retired(base, [one], [other])):
        with pytest.raises(
            ChangeRefused, match=r"without peer-1, . peers would be left for the 6 fragments of 4\+2; add"
        ):
            refused()
    short = c.removed(base, one)
    assert seats(short).vacant == 256 and c.retired(base, [], [one]).seats == short.seats
    full = c.joined(short, member(7))
    assert all(seats(full).seat_of(member(7).id, at) == seats(base).seat_of(one, at) for at in range(256))


def test_a_drain_is_given_up_if_a_death_meanwhile_would_leave_a_seat_vacant() -> None:
    """Goal (SEAT-4): a join is repeated even so."""
    cluster = members(7)
    base = coded_ring(cluster, "4+2")
    joint = c.joint_of(base, c.drained(base, cluster[0].id))
    after = c.redone(c.aborted(joint), joint, [cluster[1].id])
    assert seats(after).vacant == 0 and {one.state for one in after.members} == {ACTIVE}
    base = c.removed(base, *ids(cluster[:2]))
    joint = c.joint_of(base, c.joined(base, member(9)))
    assert c.redone(c.aborted(joint), joint, [cluster[2].id]).member(member(9).id)


@pytest.mark.parametrize(
    ("count", "replicas", "fields", "why"),
    [
        (3, 3, {"format_level": 4}, "needs format level 5, not 4; try again"),
        (3, 3, {"chunk_bytes": 256 * 1024}, "founded with chunks of 256 KiB"),
        (2, 3, {}, r"2\+1 needs 3 active peers \(disks\), and the cluster has 2; add peers"),
        (3, 2, {}, "at least 3 replicas .* run `atoll ring set-replicas 3`"),
        (5, 5, {}, r"loss of 2 peers, and under 2\+1 only of 1; choose more parity"),
    ],
)
def test_a_code_that_does_not_suit_is_refused_with_reason_and_remedy(
    count: int, replicas: int, fields: dict[str, int], why: str
) -> None:
    with pytest.raises(ChangeRefused, match=why):
        coded_ring(members(count), "2+1", replicas, **fields)


def test_a_code_is_not_set_during_a_change_and_drained_members_do_not_count() -> None:
    base = coded_ring(members(6), None)
    wanted = c.drained(base, member(1).id)
    with pytest.raises(ChangeRefused, match="under way"):
        c.with_code(c.joint_of(base, wanted), Code(2, 1))
    with pytest.raises(ChangeRefused, match="the cluster has 5"):
        c.with_code(wanted, Code(4, 2))
    assert choose_code(wanted) == Code(3, 2)


def test_replicas_never_promise_more_than_the_code() -> None:
    """Goal: neither by `set-replicas`, nor when they rise by themselves."""
    base = coded_ring(members(3), "2+1", wanted_replicas=5)
    grown = c.admitted(base, [Arrival(member(at)) for at in (4, 5, 6)])
    assert grown.replicas == 4
    for replicas in (2, 5):
        with pytest.raises(
            ChangeRefused, match=rf"2\+1 needs from 3 to 4 replicas, not {replicas}; change the erasure code"
        ):
            c.with_replicas(grown, replicas)


@pytest.mark.parametrize(
    "text", ["", "4", "4+", "4+2+1", "-4+2", "1+1", "9+2", "4+0", "8+5", "2+3", "\u0664+2", "9" * 5000 + "+1"]
)
def test_text_that_is_no_code_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"^an erasure code "):
        Code.parse(text)


# --- which fragments are enough


def with_row(epoch: Epoch, row: Row) -> Epoch:
    return replace(epoch, seats=replace(seats(epoch), rows=(row,) * 256))


def sufficient(epoch: Epoch) -> set[tuple[int, ...]]:
    width = seats(epoch).code.width
    every = (some for count in range(width + 1) for some in combinations(range(width), count))
    return {some for some in every if epoch.enough(0, some)}


def test_enough_fragments_survive_f_peers_and_any_zone() -> None:
    """Goal (FRAG-2), and its two exceptions."""
    everything = tuple(range(6))
    five_or_six = {*combinations(everything, 5), everything}
    assert sufficient(coded_ring(members(6), "4+2")) == five_or_six
    assert sufficient(coded_ring(members(6), "4+2", 5)) == {everything}
    assert sufficient(coded_ring(machines(2, 2, 2), "4+2")) == {everything}
    assert sufficient(coded_ring(machines(6), "4+2")) == five_or_six, "one zone"
    assert sufficient(coded_ring(machines(3, 3), "4+2")) == five_or_six, "no set survives a zone"
    lopsided = machines(2, 1, 1, 1, 1)
    ring = with_row(coded_ring(lopsided, "4+2"), tuple(ids(lopsided)))
    assert sufficient(ring) == {everything, (0, 2, 3, 4, 5), (1, 2, 3, 4, 5)}


def test_vacant_seats_and_holders_that_are_being_removed_count_for_nothing() -> None:
    one = member(101).id
    for shape, wanted in (((6,), 1), ((1,) * 6, 1), ((2, 2, 2), 0), ((3, 3), 0)):
        base = coded_ring(machines(*shape), "4+2")
        short = c.removed(base, one)
        rest = tuple(index for index in range(6) if index != seats(base).seat_of(one, 0))
        for epoch in (short, c.joint_of(base, short)):
            assert sufficient(epoch) == ({rest, tuple(range(6))} if wanted else set())


def test_a_joint_epoch_asks_for_the_larger_f() -> None:
    """Goal: it may be aborted."""
    base = coded_ring(members(6), "4+2", 5)
    assert sufficient(c.joint_of(base, c.with_replicas(base, 3))) == {tuple(range(6))}


def test_only_the_holder_of_this_k_and_index_has_the_seat() -> None:
    ring = coded_ring(members(4), "2+1")
    holder = seats(ring).holders(5)[2]
    assert holder and ring.is_seat(holder, 5, 2, 2)
    assert not any(ring.is_seat(holder, 5, k, index) for k, index in ((3, 2), (2, 1), (2, 3), (2, -1)))
    off = c.with_code(ring, None)
    assert [ring.coded(256 * 1024), ring.coded(256 * 1024 + 1), off.coded(1 << 30)] == [False, True, False]
    assert not off.is_seat(holder, 5, 2, 2) and not off.enough(5, range(3))


# --- space and losses


@settings(max_examples=examples(60), deadline=None, derandomize=True)
@given(clusters(least=3, most=12, kinds=("equal", "uneven")))
def test_auto_gains_space_and_what_is_said_to_be_recoverable_is(cluster: list[Any]) -> None:
    """Goal: `recoverable` agrees with trying every loss, and the fragments of `auto` survive any zone."""
    plain = coded_ring(cluster, None)
    ring = c.with_code(plain, choose_code(plain))
    zones = {one.zone for one in cluster}

    def outlasts(dead: set[str]) -> bool:
        heads = not any(dead.issuperset(owners) for owners in set(ring.table.all_owners))
        return heads and (ring.seats is None or not ring.seats.unreadable(dead))

    def holds(count: int) -> bool:
        return all(
            outlasts({one.id for one in cluster if one.zone in some}) for some in combinations(zones, count)
        )

    told = recoverable(ring)
    assert holds(told.zones) and not holds(told.zones + 1)
    assert (told.zones > 0) == (len(zones) > 1) and told.peers == (1 if ring.code == Code(2, 1) else 2)
    assert ring is plain or usable_bytes(ring) > usable_bytes(plain)


def test_vacant_seats_and_crowded_zones_lower_what_is_recoverable() -> None:
    base = coded_ring(machines(2, 2, 2, 2), "6+2")
    assert recoverable(base) == Tolerance(peers=2, zones=1) and usable_bytes(base) == 6 * TB
    assert recoverable(c.removed(base, member(101).id)) == Tolerance(peers=1, zones=0)
    assert recoverable(coded_ring(machines(3, 3), "4+2")) == Tolerance(peers=2, zones=0)
    assert recoverable(coded_ring(members(8), "4+4")) == Tolerance(peers=2, zones=2), (
        "heads have three copies"
    )


# --- the encoding


def small() -> Epoch:
    cluster = members(3)
    return with_row(coded_ring(cluster, "2+1"), (cluster[1].id, None, cluster[0].id))


def test_seats_are_encoded_as_formats_md_says() -> None:
    first, second = sorted(ids(members(2)))
    assert first == member(2).id
    rows = bytes.fromhex(f"08 0002 {first} {second}" + " 0000 ffff 0001" * 256)
    fields = msgpack.unpackb(small().encode())
    assert (fields[0], fields[14:]) == (2, [0, [2, 1, 262144, rows], False])


@pytest.mark.parametrize(
    "damage",
    [
        lambda f: f.pop(),
        lambda f: f.__setitem__(8, 4),
        lambda f: f.__setitem__(15, None),
        lambda f: f.__setitem__(15, 7),
        lambda f: f.__setitem__(16, 1),
        lambda f: f[15].__setitem__(0, "2"),
        lambda f: f[15].__setitem__(1, 2),
        lambda f: f[15].__setitem__(2, -1),
        lambda f: f[15].__setitem__(3, b"\x08"),
        lambda f: f[15].__setitem__(3, f[15][3][:-1] + b"\x00"),
        lambda f: f[15].__setitem__(3, f[15][3][:-1] + b"\x02"),
        lambda f: f[15].__setitem__(3, f[15][3][:3] + bytes(8) + f[15][3][11:]),
        lambda f: f[15].__setitem__(3, f[15][3][:3] + f[15][3][11:19] + f[15][3][3:11] + f[15][3][19:]),
        lambda f: f[15].__setitem__(3, b"\x09" + f[15][3][1:] + f[15][3][19:]),
    ],
)
def test_malformed_seats_are_refused(damage: Callable[[list[Any]], object]) -> None:
    fields = msgpack.unpackb(small().encode())
    damage(fields)
    with pytest.raises(ValueError, match=r"epoch|seat|code|holder"):
        Epoch.decode(msgpack.packb(fields))
