"""The ring raises its own format level: to the floor at once, and to the newest after a probation (RAISE-1, RAISE-2)."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.replication.agreement.raising import Probation
from ring.changes import aborted, joined
from ring.levels import FLOOR, READS, needs
from tests.support.replication.world import Peer, SimPeers, appended, error_of, member, simulate
from tests.support.waiting import until

WEEK_S = 70.0
DAY_S = WEEK_S / 7
EARLIER = READS - 1


async def restart(peer: Peer, *, earlier: bool = False) -> None:
    peer.is_earlier, peer.world.probation_s = earlier, WEEK_S
    await peer.restart()


def levels_of(*peers: Peer) -> set[int]:
    return {peer.replica.epoch.format_level for peer in peers}


async def found_before_a_new_level(world: SimPeers) -> None:
    """Let this release be one that brings the newest level, whether or not it does."""
    world.floor = EARLIER
    await world.found(level=EARLIER)


async def upgraded_ring(world: SimPeers) -> None:
    await found_before_a_new_level(world)
    for peer in world.peers:
        await restart(peer)


@pytest.mark.parametrize("level", [1, 3, 6, 15, 16])
def test_the_first_upgraded_peer_raises_the_ring_to_the_floor_beside_a_dead_one(level: int) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=level)
        await a.put(b"old")
        c.crash()
        await restart(a)
        await until(lambda: levels_of(a, b) == {FLOOR})
        c.open()
        await c.start()
        assert await c.get() == b"old"
        assert [peer.disk.format for peer in (a, b, c)] == [needs(FLOOR).database] * 3

    simulate(scenario, founded=False)


def test_a_write_right_after_the_start_is_stored_under_the_floor() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=6)
        await restart(a)
        assert levels_of(a) == {6}
        await a.put(b"new")
        assert levels_of(a) == {FLOOR} and await b.get() == b"new"

    simulate(scenario, founded=False)


def test_full_disks_delay_the_raise_and_writes_but_not_reads() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=6)
        await a.put(b"old")
        await restart(a)
        b.disk.full = c.disk.full = True
        assert (await error_of(a.put(b"new"))).status == 503
        assert await a.get() == b"old" and levels_of(a, b, c) == {6}
        b.disk.full = False
        await until(lambda: levels_of(a, b) == {FLOOR})
        await a.put(b"new")

    simulate(scenario, founded=False)


def test_writes_below_the_floor_are_refused_until_a_change_of_the_ring_has_ended() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=6)
        await a.put(b"old")
        await a.replica.change_ring(lambda base: joined(base, member(9)))
        await restart(a)
        assert "change of the ring" in str(await error_of(a.put(b"new")))
        assert await a.get() == b"old" and a.replica.epoch.kind == "joint"
        await b.replica.change_ring(lambda base: aborted(base) if base.kind == "joint" else base)
        await a.put(b"new")

    simulate(scenario, founded=False)


@pytest.mark.parametrize("victims", ["proposer", "all"])
@pytest.mark.parametrize("step", range(8))
def test_the_raise_survives_a_crash_at_any_step(step: int, victims: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=6)
        await a.put(b"old")
        await restart(a)
        await asyncio.sleep(step * 0.002)
        crashed = [a] if victims == "proposer" else [a, b, c]
        for peer in crashed:
            peer.crash()
            peer.is_earlier = False
            peer.open()
        await asyncio.gather(*(peer.start() for peer in crashed))
        await until(lambda: levels_of(a) == {FLOOR})
        await a.change(appended(b" and new"))  # tells the others, as there is no gossip here
        await until(lambda: a.replica.epoch == b.replica.epoch == c.replica.epoch)
        assert await c.get() == b"old and new"

    simulate(scenario, founded=False)


def test_a_release_that_brings_no_level_reports_no_week_while_the_ring_is_below_its_floor() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.floor = READS
        await world.found(level=EARLIER)
        await a.replica.change_ring(lambda base: joined(base, member(9)))
        await restart(a)
        assert levels_of(a) == {EARLIER} and a.replica.raising.report() == {}

    simulate(scenario, founded=False)


def test_the_newest_level_comes_a_week_after_the_last_upgrade() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await found_before_a_new_level(world)
        await restart(a)
        await restart(b)
        await asyncio.sleep(2 * WEEK_S)
        assert a.replica.raising.blockers() == [c.id]
        await restart(c)
        await asyncio.sleep(3 * DAY_S)
        await restart(a)  # keeps its count
        await asyncio.sleep(3.5 * DAY_S)
        assert levels_of(a, b, c) == {EARLIER}
        await until(lambda: levels_of(a, b, c) == {READS}, 2 * DAY_S)

    simulate(scenario, founded=False)


def test_a_run_of_the_earlier_release_begins_the_week_anew_even_if_nobody_saw_it() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await upgraded_ring(world)
        await asyncio.sleep(6 * DAY_S)
        await restart(c, earlier=True)
        world.network.levels[c.id] = READS  # gossip has missed it
        await restart(c)
        await asyncio.sleep(6.5 * DAY_S)
        assert levels_of(a, b, c) == {EARLIER}
        await until(lambda: levels_of(a, b, c) == {READS}, 2 * DAY_S)

    simulate(scenario, founded=False)


@pytest.mark.parametrize("has_announced", [True, False])
def test_a_dead_member_blocks_the_newest_level_only_if_it_has_never_announced_it(has_announced: bool) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await found_before_a_new_level(world)
        for peer in (a, b, c) if has_announced else (a, b):
            await restart(peer)
        await asyncio.sleep(DAY_S)
        c.crash()
        world.network.given_up |= {(a.id, c.id), (b.id, c.id)}
        del world.network.levels[c.id]  # gossip forgets the dead
        await restart(a)
        await restart(b)
        await asyncio.sleep(WEEK_S + DAY_S)
        assert levels_of(a, b) == {READS if has_announced else EARLIER}

    simulate(scenario, founded=False)


def test_a_member_that_died_before_the_last_upgrade_does_not_block_the_newest_level() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await found_before_a_new_level(world)
        await restart(c)
        await restart(a)
        await asyncio.sleep(DAY_S)
        c.crash()
        world.network.given_up |= {(a.id, c.id), (b.id, c.id)}
        del world.network.levels[c.id]
        await restart(b)
        assert b.replica.raising.blockers() == [c.id]
        await until(lambda: levels_of(a, b) == {READS}, WEEK_S + DAY_S)

    simulate(scenario, founded=False)


@given(
    st.lists(
        st.fixed_dictionaries({name: st.sampled_from([0, EARLIER, READS]) for name in "ab"}), max_size=12
    )
)
def test_a_probation_never_exceeds_the_time_since_any_member_was_upgraded(
    looks: list[dict[str, int]],
) -> None:
    probation, upgraded_at = Probation(), dict[str, int]()
    for now, announced in enumerate(looks):
        probation = probation.after(1.0, announced)
        for name, level in announced.items():
            if level == READS:
                upgraded_at.setdefault(name, now)
            elif level:
                upgraded_at.pop(name, None)
        assert probation.readers == upgraded_at.keys()
        assert all(probation.ran_s <= now - then for then in upgraded_at.values())
        assert EARLIER not in announced.values() or not probation.ran_s
