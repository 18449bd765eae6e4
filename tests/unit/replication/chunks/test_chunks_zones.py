"""Goal (SPREAD-1, SPREAD-2, BUSY-3): puts and gets on machines with two disks each, near or far."""

import asyncio
import random
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest

from atoll.errors import AtollError, Full, Unavailable
from peer.replication.chunks.patience import MAX_LINGERING
from peer.replication.chunks.put import MAX_FAR_MESSAGE_BYTES
from peer.replication.chunks.refer import Refer
from peer.replication.chunks.timings import FALLBACK_S, FLUSH_AFTER_S
from peer.replication.messages import ADD_REF, ADD_REFS, STORE_CHUNK
from peer.replication.selection import AVOIDED
from ring.changes import drained, joint_of
from tests.support.replication.chunks import (
    BYTES,
    LARGE,
    SMALL,
    Store,
    name_of,
    owners_first,
    simulate_stores,
)
from tests.support.replication.fragments import DATA, believe_dead, simulate_coded
from tests.support.replication.world import SimPeers, ring_of
from tests.support.waiting import until


def machines(stores: tuple[Store, ...], data: bytes) -> list[list[Store]]:
    """The machines with an owner come first, and on each its owner."""
    owners, zones = stores[0].chunks.owners_of(name_of(data)), dict[str, list[Store]]()
    for store in sorted(stores, key=lambda store: store.peer.id not in owners):
        zones.setdefault(store.peer.member.zone, []).append(store)
    return list(zones.values())


def holders(stores: tuple[Store, ...], data: bytes) -> set[Store]:
    return {store for store in stores if store.holds(name_of(data))}


def move_apart(*stores: Store) -> None:
    for store in stores:
        far = {other.peer.id for other in stores if other.peer.member.zone != store.peer.member.zone}
        store.peer.replica.preference.round_trip_s = lambda member, far=far: 0.04 * (member in far)


def slow_down(store: Store, link_s: Callable[[str], float]) -> None:
    """Its transfers with each member take so long, and report progress as often as those with far members do."""
    bulk, call = store.bulk, store.bulk.call

    def slowly(member: str, *more):
        bulk.link_s = link_s(member)
        transfer = call(member, *more)
        for tick in range(int(min(bulk.link_s, bulk.stuck_at_s) / 0.05)):
            store.peer.env.call_later(tick * 0.05, lambda: transfer.ended or bulk.moved(member))
        return transfer

    bulk.call = slowly


async def put_in_window(store: Store, data: bytes, before_confirming: Callable[[], None] = int) -> None:
    window = store.chunks.window(b"attempt1", b"back")
    with await store.pool.take(30) as lease:
        lease.fill(data)
        await window.put(lease)
    before_confirming()
    await window.confirm()


@BYTES
@pytest.mark.parametrize("put", [Store.put, put_in_window])
@pytest.mark.parametrize("fault", ["silent", "dead", "full"])
def test_one_machine_alone_confirms_nothing(data: bytes, put, fault: str) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        here, *others = machines(stores, data)
        for store in (store for machine in others for store in machine):
            store.files.full = True
            if fault != "full":
                world.isolate(store.peer)
            if fault == "dead":
                believe_dead(world, store)
        began_s = world.now
        with pytest.raises(Full if fault == "full" else Unavailable):
            await put(here[0], data)
        assert world.now - began_s < 5
        await asyncio.sleep(FLUSH_AFTER_S)

    simulate_stores(scenario, 6, disks=2)


@BYTES
def test_a_machine_that_is_cut_off_before_it_confirms_does_not_count(data: bytes) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        move_apart(*stores)
        a, b, c = machines(stores, data)
        believe_dead(world, b[1], *c)
        with pytest.raises(Unavailable):
            await asyncio.wait_for(put_in_window(a[0], data, lambda: world.isolate(b[0].peer)), 5)
        await asyncio.sleep(FLUSH_AFTER_S)
        assert holders(stores, data) >= set(a), "a majority of the slots was filled"

    simulate_stores(scenario, 6, disks=2)


@pytest.mark.parametrize("refuses", [True, False])
def test_a_put_that_only_one_machine_has_stored_says_so_as_soon_as_it_knows(refuses: bool) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        move_apart(*stores)
        a, b, c = machines(stores, SMALL)
        for store in (*b, *c):
            store.files.full = True
        if not refuses:
            believe_dead(world, b[1], *c)
        b[0].files.append_s = 0.5 if refuses else 10
        with pytest.raises(Full) if refuses else pytest.raises(Unavailable, match="too few machines"):
            await asyncio.wait_for(a[0].put(SMALL), 1 if refuses else 5)

    simulate_stores(scenario, 6, disks=2)


def test_a_put_that_ends_before_the_only_machine_has_stored_it_names_the_same_cause() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        first, second, _ = machines(stores, SMALL)  # the third machine is leaving
        after = replace(ring_of(*(store.peer.member for store in first + second)), number=2)
        joint = joint_of(stores[0].peer.replica.epoch, after)
        await asyncio.gather(*(store.peer.replica.epochs.install(joint) for store in stores))
        owners = stores[0].chunks.owners_of(name_of(SMALL))
        a, b = (first, second) if all(store.peer.id in owners for store in first) else (second, first)
        for store in a:
            store.files.append_s = 0.5
        for store in b:
            store.peer.crash()
        with pytest.raises(Unavailable, match="too few machines"):
            await a[0].put(SMALL)

    simulate_stores(scenario, 6, disks=2)


def test_no_fallback_is_asked_on_the_only_machine_that_has_the_chunk() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, SMALL)
        for store in (*b, *c):
            world.isolate(store.peer)
        with pytest.raises(Unavailable):
            await a[0].put(SMALL)
        assert holders(stores, SMALL) == {a[0]}

    simulate_stores(scenario, 6, disks=2)


@pytest.mark.parametrize("answer_s", [1.3, 10])
def test_another_machine_is_asked_although_this_one_has_filled_all_slots(answer_s: float) -> None:
    """Goal: one machine is degraded and the other full, so disks here stand in. Then the last owner refuses, or is late."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        move_apart(*stores)
        a, b, c = machines(stores, SMALL)
        a[0].peer.replica.preference.degraded = frozenset(store.peer.id for store in b)
        for store in (b[0], *c):
            store.files.full = True
        b[0].files.append_s, c[0].files.append_s = answer_s, 1
        await a[0].put(SMALL)
        assert holders(stores, SMALL) > set(a)

    simulate_stores(scenario, 9, disks=3)


def test_two_fallbacks_are_tried_on_different_machines() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, SMALL)
        a[0].peer.replica.preference.degraded = frozenset(store.peer.id for store in a[1:])
        believe_dead(world, b[0], *c)
        await a[0].put(SMALL)
        await asyncio.sleep(1)
        assert len(holders(stores, SMALL) & set(b)) == 1

    simulate_stores(scenario, 9, disks=3)


def test_fallbacks_whose_bytes_move_are_not_replaced() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c, _ = machines(stores, LARGE)
        for owner in (b[0], c[0]):
            world.isolate(owner.peer)
        slow_down(a[0], lambda member: 4 * (member not in (b[0].peer.id, c[0].peer.id)))
        await a[0].put(LARGE)
        assert a[0].chunks.counts["fallbacks"] == 2

    simulate_stores(scenario, 8, disks=2)


async def let_join(stores: tuple[Store, ...], *new: Store) -> None:
    """Install a joint epoch with the present owners, as if these members were just joining."""
    now = stores[0].peer.replica.epoch
    before = ring_of(*(store.peer.member for store in stores if store not in new))
    await asyncio.gather(*(store.peer.replica.epochs.install(joint_of(before, now)) for store in stores))


@pytest.mark.parametrize("way", ["put", "refer"])
def test_a_joining_owner_is_no_second_machine(way: str) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, SMALL)
        if way == "refer":
            await a[0].put(SMALL, b"earlier1")
        await let_join(stores, b[0])
        believe_dead(world, *c)
        if way == "refer":
            await a[0].chunks.refer_all([name_of(SMALL)], b"attempt1", b"back")
        else:
            await a[0].put(SMALL)
        assert b"attempt1" in b[1].references(name_of(SMALL))

    simulate_stores(scenario, 6, disks=2)


def test_a_degraded_owner_writes_its_copy_at_once_if_another_owner_is_joining() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = machines(stores, SMALL)
        await let_join(stores, b[0])
        a[0].peer.replica.preference.degraded = frozenset([a[0].peer.id])
        await asyncio.wait_for(a[0].put(SMALL), 0.1)

    simulate_stores(scenario, 6, disks=2)


def test_members_that_join_or_own_nothing_are_no_fallbacks() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, SMALL)
        await let_join(stores, b[1])
        assert set(a[0].chunks.fallbacks_of(name_of(SMALL))) == {a[1].peer.id, c[1].peer.id}
        replica = a[0].peer.replica
        await replica.epochs.install(
            replace(drained(ring_of(*replica.epoch.members), c[1].peer.id), number=3)
        )
        assert c[1].peer.id not in a[0].chunks.fallbacks_of(name_of(SMALL))

    simulate_stores(scenario, 6, disks=2)


@pytest.mark.parametrize("put", [Store.put, put_in_window])
def test_a_slow_line_is_waited_for_although_another_disk_here_is_quicker(put) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        here, *_ = machines(stores, LARGE)
        slow_down(here[0], lambda member: 20 * (member != here[1].peer.id))
        await put(here[0], LARGE)
        assert holders(stores, LARGE) - set(here)

    simulate_stores(scenario, 6, disks=2)


@BYTES
def test_a_fallback_is_on_the_machine_of_its_owner_or_else_near(data: bytes) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        move_apart(*stores)
        a, b, c = machines(stores, data)
        believe_dead(world, b[0], *c)
        await a[0].put(data)
        await asyncio.sleep(1)
        assert holders(stores, data) == {a[0], b[1], a[1]}
        world.join_up()
        world.isolate(a[0].peer)
        world.isolate(a[1].peer)
        assert await c[0].get(name_of(data)) == data

    simulate_stores(scenario, 6, disks=2)


def test_a_refusing_fallback_is_followed_by_another_on_another_machine() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, LARGE)
        believe_dead(world, b[0], *c)
        first = next(
            one for one in a[0].chunks.fallbacks_of(name_of(LARGE)) if one in {it.peer.id for it in b}
        )
        next(store for store in b if store.peer.id == first).chunks.hints.room_for = lambda *_: False
        await a[0].put(LARGE)
        assert holders(stores, LARGE) & set(b)

    simulate_stores(scenario, 9, disks=3)


def test_a_fourth_machine_stands_in_when_two_are_silent() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c, d = machines(stores, LARGE)
        for store in (*b, *c):
            world.isolate(store.peer)
        await a[0].put(LARGE)
        assert holders(stores, LARGE) & set(d)

    simulate_stores(scenario, 8, disks=2)


def test_a_fourth_machine_stands_in_when_a_fallback_falls_silent_later() -> None:
    """Goal: on a bad link, some other transfer may get through just before the put looks at its fallbacks."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c, spare = machines(stores, LARGE)
        for store in (*b, *c):
            world.isolate(store.peer)
            a[0].peer.env.call_later(1.9 * FALLBACK_S, partial(a[0].chunks._shared.heard.note, store.peer.id))
        await a[0].put(LARGE)
        assert holders(stores, LARGE) & set(spare)

    simulate_stores(scenario, 8, disks=2)


def test_a_busy_owner_that_hangs_is_replaced_on_its_machine_while_another_is_down() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, LARGE)
        believe_dead(world, *b)
        world.isolate(c[0].peer)
        a[0].files.append_s = 1  # so that others may take a while, too
        await a[0].put(LARGE)
        assert c[1] in holders(stores, LARGE)

    simulate_stores(scenario, 6, disks=2)


def test_a_put_reports_progress_only_while_it_advances() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        reports: list[float] = []
        a.chunks.on_put_progress.append(lambda: reports.append(world.now))
        slow_down(a, lambda member: 50)
        a.bulk.stuck_at_s, began_s = 40, world.now
        with pytest.raises(Unavailable):
            await a.put(LARGE)
        assert len(reports) >= 8 and began_s + 35 < reports[-1] < world.now

    simulate_stores(scenario)


def test_owners_that_were_silent_are_tried_if_no_other_machine_can_stand_in() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, LARGE)
        for store in (*b, *c):
            a[0].chunks._shared.stragglers.late(store.peer.id)
        await a[0].put(LARGE)
        assert holders(stores, LARGE) & {b[0], c[0]}

    simulate_stores(scenario, 6, disks=2)


@BYTES
@pytest.mark.parametrize("put", [Store.put, put_in_window])
@pytest.mark.parametrize("fault", ["cut off", "killed"])
def test_an_owner_that_was_silent_is_tried_when_the_only_other_machine_fails(data, put, fault) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, data)
        a[0].chunks._shared.stragglers.late(b[0].peer.id)
        for store in (b[1], *c):
            world.silence(store.peer) if fault == "cut off" else store.peer.crash()
        await put(a[0], data)
        assert b[0] in holders(stores, data)

    simulate_stores(scenario, 6, disks=2)


@BYTES
def test_owners_that_were_all_silent_are_tried_if_one_fallback_is_too_few(data: bytes) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        *owners, other = owners_first(stores, name_of(data))
        for store in owners:
            other.chunks._shared.stragglers.late(store.peer.id)
        for store in owners[:2]:
            store.peer.crash()
        await other.put(data)
        assert holders(stores, data) == {owners[2], other}

    simulate_stores(scenario, 4)


def test_a_fallback_keeps_the_only_copy_on_a_second_machine() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = machines(stores, LARGE)
        believe_dead(world, b[0], *c)
        await a[0].put(LARGE)
        await asyncio.sleep(1)
        reference = b[1].chunks.store.key_of(name_of(LARGE)) + b"attempt1"
        b[1].chunks.on_spare_copy = [(spare := list[bytes]()).append]
        for target, stays in ((a[0], True), (b[0], False)):
            for listener in b[1].chunks.hints.on_chunk_delivered:
                listener(target.peer.id, reference)
            await asyncio.sleep(1)
            assert b[1].holds(name_of(LARGE)) is stays
        for listener in a[0].chunks.hints.on_chunk_delivered:
            listener(a[1].peer.id, reference)
        await asyncio.sleep(1)
        assert a[0].holds(name_of(LARGE)), "an owner keeps its copy"
        assert spare == [reference[:-8]], "the collector looks at the copy that stayed"

    simulate_stores(scenario, 6, disks=2)


# --- far machines


@pytest.mark.parametrize("code", ["4+2", None])
def test_a_slow_line_carries_each_byte_once(code: str | None) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        move_apart(*stores)
        writer, reader = machines(stores, DATA)[0][0], machines(stores, DATA)[3 if code is None else 1][0]
        times = iter(range(10, 100, 10))
        slow_down(writer, lambda member: next(times) if writer.peer.replica.is_far(member) else 0)
        slow_down(reader, lambda member: 10 * reader.peer.replica.is_far(member))
        await writer.put(DATA)
        await until(lambda: not writer.lent)
        assert not any(map(writer.chunks.counts.get, ("fallbacks", "missed", "puts_as_copies")))
        for wanted in (None, range(1, len(DATA) - 1)):
            with await reader.chunks.get(name_of(DATA), len(DATA), wanted) as lease:
                assert bytes(lease.data) == (DATA[1:-1] if wanted else DATA)
        assert not reader.chunks.counts["hedges"]

    simulate_coded(scenario, code, 6, disks=2) if code else simulate_stores(scenario, 8, disks=2)


def test_far_owners_whose_bytes_stop_are_passed_over_as_soon_as_near_ones() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        move_apart(*stores)
        (a, _), _, _, (d, _) = machines(stores, LARGE)
        await a.put(LARGE)
        await asyncio.sleep(1)
        for store, count, after_s in ((d, "hedges", 0.3), (a, "fallbacks", FALLBACK_S + 0.05)):
            slow_down(store, lambda member: 60)
            store.bulk.stuck_at_s = 0.1
            other = next(
                it
                for it in map(random.Random(1).randbytes, [len(LARGE)] * 99)
                if machines(stores, it)[0][0] is a
            )
            work = asyncio.ensure_future(d.get(name_of(LARGE)) if store is d else a.put(other))
            await asyncio.sleep(after_s)
            assert store.chunks.counts[count]
            with pytest.raises(Unavailable):
                await work
        await asyncio.sleep(60)

    simulate_stores(scenario, 8, disks=2)


def test_only_a_few_puts_wait_for_the_slowest_machine() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        move_apart(a, b, c)
        slow_down(a, lambda member: 50 * (member == c.peer.id))
        for turn in (1, 2):
            began_s = world.now
            for number in range(12):
                await a.put(LARGE + bytes((turn, number)))
            assert world.now - began_s < 20
            await until(lambda: not a.lent)
            await asyncio.sleep(1)
            assert len(c.files.records) == turn * MAX_LINGERING
        assert a.chunks.hints.counts["kept"] == 2 * (12 - MAX_LINGERING)

    simulate_stores(scenario)


def test_few_bytes_of_chunks_share_the_connection_for_votes_with_a_far_member() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        move_apart(a, b, c)
        for turn in (1, 2):
            await asyncio.gather(*(a.put(bytes((turn, n)) * (MAX_FAR_MESSAGE_BYTES // 4)) for n in range(5)))
            await asyncio.sleep(1)
            assert len(a.bulk.headers) == turn * 2 * 3

    simulate_stores(scenario)


@pytest.mark.parametrize(("link_s", "hints"), [(10, 0), (50, 1)])
def test_a_completion_gives_a_far_owner_time_to_receive_the_part(link_s: float, hints: int) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        move_apart(a, b, c)
        slow_down(a, lambda member: link_s * (member == c.peer.id))
        name = await a.put(LARGE)
        await a.chunks.refer_all([name], b"attempt2", b"back")
        await asyncio.sleep(60)
        assert (a.chunks.hints.counts["kept"], b"attempt2" in c.references(name)) == (hints, not hints)

    simulate_stores(scenario)


def test_the_gateway_stands_in_for_a_frozen_owner_while_another_owner_joins() -> None:
    """Goal: the owner freezes when the bytes are on their way, and the put has freed its buffer."""
    data = SMALL

    async def scenario(world: SimPeers, *stores: Store) -> None:
        staying, frozen, joiner, gateway = owners_first(stores, name_of(data))
        old = ring_of(*(store.peer.member for store in stores if store is not joiner))
        joint = joint_of(old, replace(gateway.peer.replica.epoch, number=2))
        for store in stores:
            await store.peer.replica.epochs.install(joint)
        with world.lost(STORE_CHUNK, to=frozen.peer):
            await gateway.put(data)
        assert holders(stores, data) == {staying, joiner, gateway}

    simulate_stores(scenario, 4)


def test_references_do_not_wait_for_a_frozen_owner_if_the_others_have_no_copy() -> None:
    """Goal: a coded chunk, of which nobody has a copy, is stored again at once. A busy key waits for that."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        world.isolate(c.peer)
        began_s, names = world.now, [name_of(SMALL)]
        assert await Refer(a.chunks._shared, names, b"attempt1", b"back").run() == names
        assert world.now - began_s < FALLBACK_S

    simulate_stores(scenario)


def test_references_do_not_wait_out_a_frozen_owner_if_another_lacks_the_chunk() -> None:
    """Goal: the chunk is stored again soon. Meanwhile the request holds the turn at its key, and others wait."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        with world.lost(ADD_REF, STORE_CHUNK, to=b.peer):
            await a.put(SMALL, b"earlier1")
        world.silence(c.peer)
        await asyncio.sleep(AVOIDED.most_s)
        assert not b.holds(name_of(SMALL))
        async with asyncio.timeout(2 * FALLBACK_S):
            await a.chunks.refer_all([name_of(SMALL)], b"attempt1", b"back")
        assert b.holds(name_of(SMALL))

    simulate_stores(scenario)


def test_many_references_wait_for_an_owner_with_a_slow_disk() -> None:
    """Goal: while one owner is dead, a slow one does not cause all chunks to be read and stored again."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        chunks = [b"chunk %d" % number for number in range(200)]
        for data in chunks:
            await a.put(data, b"earlier1")
        believe_dead(world, c)
        with world.late(4.0, ADD_REFS, to=b.peer):
            assert await Refer(a.chunks._shared, list(map(name_of, chunks)), b"attempt1", b"back").run() == []

    simulate_stores(scenario)


def test_chunks_that_references_find_missing_are_stored_again_several_at_once() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        chunks = [b"chunk %d" % number for number in range(8)]
        with world.lost(ADD_REF, STORE_CHUNK, to=b.peer):
            for data in chunks:
                await a.put(data, b"earlier1")
        believe_dead(world, c)
        await asyncio.sleep(AVOIDED.most_s)
        with world.late(0.2, ADD_REF, to=b.peer):
            async with asyncio.timeout(0.25 * len(chunks)):
                await a.chunks.refer_all(list(map(name_of, chunks)), b"attempt1", b"back")
        assert all(b.holds(name_of(data)) for data in chunks)

    simulate_stores(scenario)


@pytest.mark.parametrize("lost_at", [0, 3, 5])
def test_references_fail_if_one_of_several_chunks_cannot_be_stored_again(lost_at: int) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        chunks = [b"chunk %d" % number for number in range(6)]
        with world.lost(ADD_REF, STORE_CHUNK, to=b.peer):
            for data in chunks[:lost_at] + chunks[lost_at + 1 :]:
                await a.put(data, b"earlier1")
        believe_dead(world, c)
        await asyncio.sleep(AVOIDED.most_s)
        with pytest.raises(AtollError):
            await a.chunks.refer_all(list(map(name_of, chunks)), b"attempt1", b"back")

    simulate_stores(scenario)
