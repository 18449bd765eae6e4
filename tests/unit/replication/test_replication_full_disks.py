"""Full disks (`FullDisks`): which writes are refused for want of room, and that a refusal leaves the stored values as they
are."""

import asyncio
from collections.abc import Callable

import pytest

from atoll.errors import Full, Unavailable
from peer.replication.ballot import NONE
from peer.replication.keys import OBJECT, Space, gate_key_of
from peer.replication.messages import ACCEPT, PREPARE
from peer.replication.quorum import HEDGE_S
from peer.replication.registers.acceptor import FULL_FOR_S
from peer.replication.registers.coordinator import Assign, Current, FullDisks
from peer.replication.registers.shard_gates import OPEN, gate_payload
from tests.support.replication.world import POWER, Peer, SimPeers, error_of, simulate
from tests.support.waiting import until

SPACE = Space(OBJECT, b"bucket-1", 1, POWER)
HEAD = SPACE.row_key(b"key")


async def put_head(peer: Peer, payload: bytes | None) -> Current:
    return await peer.replica.registers.change(HEAD, lambda _: Assign(payload), gate=1)


async def settle(peer: Peer, key: bytes = HEAD) -> Current:
    return await peer.replica.registers.settle(key, gate=1, above=NONE)


async def read_head(peer: Peer) -> bytes | None:
    return (await peer.replica.registers.read(HEAD, gate=1)).payload


async def with_head(world: SimPeers, payload: bytes) -> None:
    """Create a bucket with an object that every owner holds."""
    await world.peers[0].put(gate_payload(OPEN, 1), gate_key_of(HEAD))
    await put_head(world.peers[0], payload)
    await until(lambda: world.holding(payload, HEAD) == len(world.peers))


def test_tombstones_and_unwritten_registers_can_be_settled_on_full_disks() -> None:
    """Goal: while two of three disks are full, tombstones and registers that were never written can still be settled.
    Garbage collection needs that to find out which uploads failed, and so to free space."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_head(world, b"deleted")
        await put_head(a, None)
        b.disk.low = c.disk.low = True
        for number, peer in enumerate((a, b, c)):
            never = SPACE.row_key(b"never written %d" % number)
            before = peer.stored(HEAD).ballot
            stands = [await settle(peer), await settle(peer, never)]
            assert [one.payload for one in stands] == [None, None]
            assert stands[0].ballot > before, "accepted anew"
            assert sum(one.stored(never).ballot == stands[1].ballot for one in (a, b, c)) >= 2

    simulate(scenario)


@pytest.mark.parametrize(
    "leave", [lambda world, c: c.crash(), lambda world, c: world.isolate(c)], ids=["dead", "silent"]
)
def test_with_one_owner_full_and_one_down_writes_fail_and_the_value_stays_readable(
    leave: Callable[[SimPeers, Peer], None],
) -> None:
    """Goal (REG-2, REG-3, P2): one owner is full and one does not answer. Puts and repairs are refused with a certain
    outcome before any accept is sent, and the value stays readable. The error is Unavailable and not Full, as the silent
    owner may have room."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_head(world, b"old")
        leave(world, c)
        b.disk.low = True
        for peer in (a, b):
            with world.lost(ACCEPT) as accepts:
                for work in (put_head(peer, b"new"), settle(peer)):
                    error = await error_of(work)
                    assert type(error) is Unavailable and error.state_changed is False, error
            assert accepts.hits == 0
            assert "the disk of its database is full" in str(error) and c.id in str(error)
        for peer in (a, b):
            assert await read_head(peer) == b"old"

    simulate(scenario)


@pytest.mark.parametrize(("full", "expected"), [(1, Unavailable), (2, Full)])
def test_with_an_owner_away_refused_promises_mean_full_only_if_both_others_are_full(
    full: int, expected: type[Exception]
) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_head(world, b"old")
        c.crash()
        world.leap()  # a promise now needs a commit
        for peer in (a, b)[:full]:
            peer.disk.full = True
        with world.late(0.2, PREPARE, to=b):
            error = await error_of(put_head(a, b"new"))
        assert isinstance(error, expected) and "its disk is full" in str(error), error

    simulate(scenario)


def test_a_put_succeeds_with_one_owner_full_and_another_late_to_promise() -> None:
    """Goal: one owner is full and another promises so late that it is asked twice with one ballot. Its first promise counts,
    and the put succeeds."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_head(world, b"old")
        b.disk.low = True
        for peer in (a, b):
            with world.late(HEDGE_S + 0.05, PREPARE, to=c):
                await put_head(peer, b"through " + peer.id.encode())
            assert await read_head(c) == b"through " + peer.id.encode()

    simulate(scenario)


def test_a_report_of_a_full_disk_expires() -> None:
    """Goal: a member's report of a full disk is forgotten after FULL_FOR_S, also if no request asks about that member
    again."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        full_disks = FullDisks(a.env)
        full_disks.note("left", True)
        assert full_disks.among(["left", "other"]) == ["left"]
        await asyncio.sleep(FULL_FOR_S)
        assert full_disks.among(["other"]) == []
        assert full_disks._until_s == {}

    simulate(scenario, peers=1)
