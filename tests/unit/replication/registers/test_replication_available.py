"""Goal (P9): busy keys, starting peers and new epochs fail no request. All times are virtual."""

import asyncio
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import Unavailable
from peer.replication import replica
from peer.replication.agreement.proposals import renumbered
from peer.replication.healing.transition import Transition
from peer.replication.keys import OBJECT, Space, gate_key_of
from peer.replication.messages import ACCEPT, NO_GATE, PREPARE, SCAN, SEEK, TICKET
from peer.replication.registers.coordinator import Assign
from peer.replication.registers.scan import SCAN_S
from peer.replication.registers.seek import View
from peer.replication.registers.shard_gates import OPEN, gate_payload
from peer.replication.registers.tickets import LEASE_S
from peer.replication.value import OP_IDS_KEPT, names_operation, reaches_back_to, wrap
from ring.changes import joint_of, removed
from tests.support.replication.world import KEY, SPACE, error_of, simulate


def increment(current):
    return Assign(b"%d" % (int(current.payload or b"0") + 1))


async def timed(world, request, count=1):
    waits = []
    for _ in range(count):
        began = world.now
        await request()
        waits.append(world.now - began)
    return waits


def listing(peer):
    return peer.replica.scans.page(SPACE, b"", b"", 10, NO_GATE)


@pytest.mark.parametrize(("peers", "writers"), [(3, 2), (3, 33), (24, 24)])
def test_writers_of_one_key_take_turns(peers, writers):
    async def scenario(world, *peers):
        world.network.weather.delay_s = 0.02
        for at, peer in enumerate(peers):
            peer.env.skew_s = at % 3 * 100.0
        through = [peers[at % len(peers)] for at in range(writers)]
        runs = await asyncio.gather(*(timed(world, lambda p=p: p.change(increment), 4) for p in through))
        waits = [wait for run in runs for wait in run]
        assert await peers[0].get() == b"%d" % len(waits)
        assert max(waits) < 4 * sum(waits) / len(waits)
        await asyncio.sleep(2 * LEASE_S)
        assert not any(peer.replica.tickets.by_key or peer.replica.registers._turns for peer in peers)

    simulate(scenario, peers)


def test_a_key_without_contention_needs_no_ticket():
    async def scenario(world, a, b, c):
        b.env.skew_s = 100.0
        await c.restart()
        with world.when(lambda: None, TICKET) as tickets:
            for peer in (a, b, c, a, b, c):
                await peer.change(increment)
                await asyncio.sleep(0.5)
        assert tickets.hits == 0

    simulate(scenario)


def test_a_coordinator_that_dies_in_its_turn_holds_the_key_for_a_lease():
    async def scenario(world, a, b, c):
        ticket = world.ballot()
        for peer in (a, b, c):
            await peer.ask(TICKET, KEY, ticket, False)
        (wait,) = await timed(world, lambda: a.put(b"v"))
        assert LEASE_S <= wait < 1.5 * LEASE_S

    simulate(scenario)


def test_a_long_queue_is_served_but_fails_in_time_once_the_majority_is_lost():
    async def scenario(world, a, b, c):
        world.network.weather.delay_s = 0.05
        changes = [asyncio.ensure_future(peer.change(increment)) for peer in (a, b) * 40]
        await asyncio.sleep(10)
        assert all(change.result().done for change in changes if change.done())
        waiting = [change for change in changes if not change.done()]
        world.isolate(a)
        world.isolate(b)
        await asyncio.sleep(5)
        assert len(waiting) > 20 and all(isinstance(change.exception(), Unavailable) for change in waiting)

    simulate(scenario)


def test_a_conflict_does_not_wait_for_a_frozen_owner():
    async def scenario(world, a, b, c):
        c.env.pause()
        await b.ask(PREPARE, KEY, world.ballot(500_000), NO_GATE, False)
        assert max(await timed(world, lambda: a.put(b"v"))) < 1

    simulate(scenario)


def test_readers_do_not_outbid_a_writer():
    async def scenario(world, a, b, c):
        await a.put(b"old")
        c.crash()
        world.network.noticed, world.network.weather.delay_s = 1.0, 0.02
        with world.late(0.02, ACCEPT):
            writer = asyncio.ensure_future(a.put(b"new"))
            while await b.get() != b"new":
                pass
            await writer
        assert a.counts["conflicts"] == b.counts["identities"] == 0

    simulate(scenario)


REQUESTS = pytest.mark.parametrize(
    "request_of", [lambda peer: peer.put(b"v"), lambda peer: peer.get(), listing], ids=["put", "get", "list"]
)


@REQUESTS
def test_a_request_waits_for_an_owner_that_is_starting(request_of):
    async def scenario(world, a, b, c):
        world.network.noticed = 1.0
        c.crash()
        b.replica.identity.confirmed = False
        began = world.now
        assert type(await error_of(request_of(a))) is Unavailable and world.now - began < 5
        world.loop.call_later(1.5, setattr, b.replica.identity, "confirmed", True)
        await request_of(a)

    simulate(scenario)


@REQUESTS
def test_a_request_fails_at_once_if_the_other_owners_are_stopped(request_of):
    async def scenario(world, a, b, c):
        world.network.noticed = 1.0
        b.crash()
        c.crash()
        assert max(await timed(world, lambda: error_of(request_of(a)))) < 0.1

    simulate(scenario)


@REQUESTS
def test_a_new_epoch_is_fetched_past_a_frozen_member(request_of):
    async def scenario(world, a, b, c):
        b.env.pause()
        await c.replica.epochs.install(renumbered(c.replica.epoch))
        assert max(await timed(world, lambda: request_of(a))) < 1

    simulate(scenario)


@REQUESTS
@pytest.mark.parametrize("cleaning_s", [0.5, 1.5])
def test_a_request_waits_until_a_new_owner_has_cleaned_its_partition(request_of, cleaning_s):
    async def scenario(world, *peers):
        gateway, frozen, leaving = world.owners(KEY)
        (new,) = set(peers) - {gateway, frozen, leaving}
        joint = joint_of(new.replica.epoch, removed(new.replica.epoch, leaving.id))
        for peer in peers:
            await peer.replica.epochs.install(joint)
        frozen.env.pause()
        world.loop.call_later(cleaning_s, new.replica.cleaned, range(256))
        (wait,) = await timed(world, lambda: request_of(gateway))
        assert cleaning_s <= wait < 2 * cleaning_s

    simulate(scenario, 4)


async def listable_while_draining(peers):
    """Store some keys, and begin to remove the last peer. No new owner cleans. Return the key space and the keys."""
    gateway, space = peers[0], Space(OBJECT, b"unfilled", 64, 8)
    change = gateway.replica.registers.change
    for shard in range(space.shards):
        await change(gate_key_of(space.prefix(shard)), lambda _: Assign(gate_payload(OPEN, 1)))
    keys = [b"%02d" % number for number in range(40)]
    for key in keys:
        await change(space.row_key(key), lambda _: Assign(b"v"), gate=1)
    joint = joint_of(gateway.replica.epoch, removed(gateway.replica.epoch, peers[-1].id))
    for peer in peers:
        peer.replica.acceptor.index.ready = True
        await peer.replica.epochs.install(joint)
    return space, keys


@pytest.mark.parametrize("view", [None, View()], ids=["rows", "index"])
@pytest.mark.parametrize("fetch_s", [0.0, 4.0])
def test_a_listing_needs_no_new_owner_while_the_old_ones_answer(view, fetch_s, monkeypatch):
    """Every member gains some shards, and none has cleaned them. The answers for the others take `fetch_s`."""

    def delayed(world, answer):
        return lambda *args, **more: world.loop.call_later(fetch_s, partial(answer, *args, **more))

    async def scenario(world, *peers):
        gateway = peers[0]
        space, keys = await listable_while_draining(peers)
        for name in ("answer_scan", "answer_seek"):
            monkeypatch.setattr(replica, name, delayed(world, getattr(replica, name)))
        began = world.now
        page = await gateway.replica.scans.page(space, b"", b"", 1000, 1, view=view)
        assert [
            key for key, _ in page.entries
        ] == keys and world.now - began < 2 * fetch_s + replica.POSTPONE_S
        assert gateway.replica.scans.counts["by_index"] == (view is not None)

    simulate(scenario, 4)


@pytest.mark.parametrize("view", [None, View()], ids=["rows", "index"])
@pytest.mark.parametrize("clean_s", [1.5, 4.0])
@pytest.mark.parametrize("hanging", [0, 1], ids=["own disk", "another disk"])
def test_a_listing_asks_new_owners_again_while_a_disk_hangs(view, clean_s, hanging, monkeypatch):
    async def scenario(world, *peers):
        space, keys = await listable_while_draining(peers)
        hung = peers[hanging].replica.rows

        def unless_hung(answer):
            return lambda *args, **more: None if hung in args[:2] else answer(*args, **more)

        async def clean():
            await asyncio.sleep(clean_s)
            for peer in peers:
                await Transition(peer.replica, peer.rows, lambda gone: 0).step_while_paused()

        for name in ("answer_scan", "answer_seek"):
            monkeypatch.setattr(replica, name, unless_hung(getattr(replica, name)))
        began, cleaning = world.now, asyncio.ensure_future(clean())
        page = await peers[0].replica.scans.page(space, b"", b"", 1000, 1, view=view)
        assert [key for key, _ in page.entries] == keys
        assert world.now - began < clean_s + 2 * SCAN_S
        await cleaning

    simulate(scenario, 4)


@given(st.integers(0, 20), st.integers(0, 3), st.integers(0, 20))
def test_a_history_that_reaches_back_names_the_change_if_it_was_made(before, unchosen, after):
    def extended(value, name, count):
        for number in range(count):
            value = wrap(b"", value, b"%s%07d" % (name, number))
        return value

    common = extended(b"", b"b", before)
    base = extended(common, b"u", unchosen)
    made, lost = extended(wrap(b"", base, b"this one"), b"a", after), extended(common, b"a", after)
    assert names_operation(made, b"this one") or not reaches_back_to(made, base)
    assert reaches_back_to(lost, base) or after > OP_IDS_KEPT - 2


@pytest.mark.parametrize("retried", [[b"retried!"], [b"the old ", b"retried!"]])
def test_retried_operations_do_not_make_a_history_look_complete(retried):
    base = value = wrap(b"", wrap(b"", b"", b"the old "), b"retried!")
    for operation in [*(b"%08d" % number for number in range(OP_IDS_KEPT)), *retried]:
        value = wrap(b"", value, operation)
    assert not reaches_back_to(value, base)


def test_cancelled_requests_do_not_prolong_the_wait_without_a_majority():
    async def scenario(world, a, b, c):
        world.isolate(a)
        for number in range(1, 8):
            ahead = asyncio.ensure_future(error_of(a.put(b"ahead")))
            world.loop.call_later(1.5 * number, ahead.cancel)
        await asyncio.sleep(0)
        assert max(await timed(world, lambda: error_of(a.put(b"v")))) < 5

    simulate(scenario)


def test_a_listing_does_not_wait_for_a_frozen_owner_if_another_has_no_index():
    async def scenario(world, a, b, c):
        c.env.pause()
        page = partial(a.replica.scans.page, SPACE, b"", b"", 10, NO_GATE, view=View())
        assert max(await timed(world, page)) < 1

    simulate(scenario)


def test_a_fetch_of_an_epoch_goes_on_after_waiting_for_that_of_an_older_one():
    async def scenario(world, a, b, c):
        await b.replica.epochs.install(renumbered(a.replica.epoch))
        await c.replica.epochs.install(renumbered(b.replica.epoch))
        await asyncio.gather(*(a.replica.catch_up(peer.replica.tag, peer.id) for peer in (b, c)))
        assert a.replica.tag == c.replica.tag

    simulate(scenario)


@pytest.mark.parametrize("view", [None, View()])
def test_a_listing_asks_a_starting_owner_again_while_another_is_silent(view):
    async def scenario(world, a, b, c):
        page = partial(a.replica.scans.page, SPACE, b"", b"", 10, NO_GATE, view=view)
        b.replica.identity.confirmed = False
        with world.lost(to=c):
            assert max(await timed(world, lambda: error_of(page()))) < 5
        world.loop.call_later(1.5, setattr, b.replica.identity, "confirmed", True)
        with world.lost(SCAN, SEEK, to=c), world.late(0.05, to=b):
            assert max(await timed(world, page)) < 5

    simulate(scenario)
