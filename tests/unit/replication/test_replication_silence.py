"""Silent owners: a request fails within 5 s, but not while a slow owner still makes progress."""

import asyncio
from collections.abc import Awaitable

import pytest

from atoll.errors import Unavailable, UnknownOutcome
from peer.network.rpc.bulksocket import LONGEST_S
from peer.replication.replica import MIN_OWN_DEADLINE_S
from peer.replication.selection import SILENT_S, LastHeard, Watchdog
from tests.support.replication.chunks import CHUNK_BYTES, Store, name_of, simulate_stores
from tests.support.replication.world import SimPeers, error_of, simulate, stall_repeatedly
from tests.support.waiting import until

SIZES = pytest.mark.parametrize("size", [1000, CHUNK_BYTES])


@SIZES
def test_a_put_fails_within_5_s_when_two_owners_fall_silent(size: int) -> None:
    """Goal: a put without a majority raises Unavailable within 5 s. The error names the silent owner."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        world.silence(b.peer)
        world.silence(c.peer)
        began_s = a.peer.env.now()
        error = await error_of(a.put(bytes(size)))
        assert isinstance(error, Unavailable)
        assert b.peer.id in str(error) and "silent for 4.5 s" in str(error)
        assert a.peer.env.now() - began_s <= 5.0
        await until(lambda: a.pool.stats.lent == 0)

    simulate_stores(scenario)


@SIZES
def test_a_get_fails_within_5_s_when_no_owner_answers(size: int) -> None:
    """Goal: a get of a chunk whose owners are all silent raises Unavailable within 5 s."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        name = await stores[0].put(bytes(size))
        owners = stores[0].chunks.owners_of(name)
        outsider = next(store for store in stores if store.peer.id not in owners)
        for store in stores:
            if store is not outsider:
                world.silence(store.peer)
        began_s = outsider.peer.env.now()
        assert isinstance(await error_of(outsider.get(name)), Unavailable)
        assert outsider.peer.env.now() - began_s <= 5.0
        await until(lambda: outsider.pool.stats.lent == 0)

    simulate_stores(scenario, peers=4)


def test_a_slow_transfer_succeeds_while_its_bytes_move_and_fails_once_they_stop() -> None:
    """Goal: a transfer that takes 100 s succeeds while its bytes move. Once they stop, the request raises Unavailable within
    about 5 s."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        data = bytes(CHUNK_BYTES)
        for store in (a, b, c):
            store.bulk.link_s = 100.0
        began_s = world.now
        with world.lost(to=c.peer):
            name = await a.put(data)
            assert world.now - began_s > 100.0
            await until(lambda: a.lent == 0)
        assert not c.holds(name)
        assert name_of(await c.get(name)) == name
        for store in (a, c):
            store.bulk.stuck_at_s = 9.0
        for act in (c.get(name), a.put(data[1:])):
            began_s = world.now
            story = await story_of(act)
            assert "silent for 4.5 s" in story
            assert 9.0 + SILENT_S - 0.5 < world.now - began_s < 9.0 + 5.5
            await until(lambda: not a.lent + c.lent, 10)

    simulate_stores(scenario)


async def story_of(act: Awaitable[bytes]) -> str:
    """The text of the Unavailable that this request raises."""
    try:
        return f"{len(await act)} bytes"
    except Unavailable as error:
        return str(error)


def test_an_endless_transfer_is_cut_off_although_its_bytes_move() -> None:
    """Goal (P8): a transfer that never ends is cut off after LONGEST_S, although its bytes move."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        a.bulk.link_s = 1e3
        began_s = world.now
        assert "cut off" in await story_of(a.put(bytes(CHUNK_BYTES)))
        assert LONGEST_S - 1 < world.now - began_s < LONGEST_S + 10

    simulate_stores(scenario)


@pytest.mark.parametrize("surplus", [0, 1])
def test_the_watchdog_gives_up_only_when_too_few_needed_owners_were_heard(surplus: int) -> None:
    """Goal: the watchdog gives up once fewer owners than needed were heard for SILENT_S. It does not give up while no
    owner is needed, or more have answered than were needed."""

    async def scenario(world: SimPeers, *_: object) -> None:
        env = world.peers[0].env
        heard, given_up = LastHeard(env), []
        began_s = env.now()
        Watchdog(heard, lambda: ["slow", "silent"], lambda: 1, lambda: given_up.append(env.now() - began_s))
        both: list[float] = []
        Watchdog(heard, lambda: ["slow", "silent"], lambda: 2, lambda: both.append(env.now() - began_s))
        for _ in range(5):
            await asyncio.sleep(4)
            heard.note("slow")
        await until(lambda: bool(given_up))
        assert given_up == [pytest.approx(20 + SILENT_S, abs=0.1)]
        assert both == [pytest.approx(SILENT_S, abs=0.1)], "one of two that are needed is not enough"
        ours: list[float] = []
        watch = Watchdog(heard, lambda: ["silent"], lambda: -surplus, lambda: ours.append(env.now()))
        await asyncio.sleep(60)
        assert not ours, "what is waited for is not the owners'"
        watch.end()

    simulate(scenario)


def test_repeated_pauses_do_not_keep_the_watchdog_from_giving_up() -> None:
    async def scenario(world: SimPeers, *_: object) -> None:
        env, given_up = world.peers[0].env, []
        Watchdog(LastHeard(env), lambda: ["silent"], lambda: 1, lambda: given_up.append(True))
        await stall_repeatedly(env, 1)
        assert not given_up
        await stall_repeatedly(env, 4)
        assert given_up

    simulate(scenario)


@pytest.mark.parametrize("request_kind", ["change", "reference"])
def test_a_request_fails_when_it_needs_its_own_disk_and_that_hangs(request_kind: str) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        await a.put(b"chunk")
        await a.peer.put(b"1")
        for store in (a, b):
            store.peer.rows.traits.motor.spin_down(3600, cached=True)
        began_s = world.now
        if request_kind == "change":
            assert isinstance(await error_of(a.peer.put(b"2")), UnknownOutcome)
        else:
            refer = a.chunks.refer_all([name_of(b"chunk")], b"attempt2", b"back")
            assert isinstance(await error_of(refer), Unavailable)
        assert world.now - began_s < MIN_OWN_DEADLINE_S + 2 * SILENT_S + 1

    simulate_stores(scenario)
