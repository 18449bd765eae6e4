"""Raising the ring's format level: databases and connections at each step (EPOCH-6 and EPOCH-7)."""

import asyncio
from dataclasses import replace

import msgpack
import pytest

from peer.replication.messages import EPOCH_ACCEPT, EPOCH_DECIDED, EPOCH_PREPARE, OK
from ring import levels
from ring.changes import ChangeRefused, joined, upgraded
from ring.epoch import Epoch
from ring.levels import READS, needs
from tests.support.replication.world import Peer, SimPeers, error_of, member, simulate
from tests.support.waiting import until
from tools.lab.sim.machine.disk import SimDisk

OLD, NEW = needs(1).database, needs(2).database


def level_in(encoded: bytes) -> int:
    return Epoch.decode(encoded).format_level


def raised(base: Epoch) -> Epoch:
    return upgraded(base, 2)


def check(disk: SimDisk) -> None:
    """Check EPOCH-6: the database's format is high enough for every ring that it knows."""
    epoch, paxos = disk.kept(b"epoch"), disk.kept(b"paxos")
    voted = msgpack.unpackb(paxos)[3] if paxos else b""
    for known in (epoch, voted):
        if known:
            assert disk.format >= needs(Epoch.decode(known).format_level).database


def formats(*peers: Peer) -> list[int]:
    return [peer.disk.format for peer in peers]


def test_a_ring_is_upgraded_in_one_step() -> None:
    """Goal: an upgrade changes only the epoch's number and level, also in a ring with rows. All databases get the new
    format."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=1)
        await a.put(b"value")
        assert formats(a, b, c) == [OLD] * 3
        base = a.replica.epoch
        epoch = await b.replica.change_ring(raised)
        assert epoch == replace(base, number=base.number + 1, format_level=2)
        await until(lambda: formats(a, b, c) == [NEW] * 3)
        assert await b.replica.change_ring(raised) is b.replica.epoch
        assert await c.get() == b"value"

    simulate(scenario, founded=False)


def test_a_ring_that_is_changing_is_not_upgraded() -> None:
    """Goal: an upgrade during a change of the ring is refused, and a ring's level never falls."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=1)
        await a.put(b"value")
        joint = await a.replica.change_ring(lambda base: joined(base, member(9)))
        assert joint.kind == "joint"
        with pytest.raises(ChangeRefused, match="another change of the ring"):
            raised(joint)
        assert (error := await error_of(a.replica.change_ring(raised))) and error.code == "ChangeUnderWay"
        assert upgraded(replace(joint, format_level=2), 1).format_level == 2

    simulate(scenario, founded=False)


def test_a_vote_for_an_upgrade_raises_the_format_and_the_next_proposer_completes_it() -> None:
    """Crash point 1: a voter accepts the upgrade, then it and the proposer die. Its database already has the new format, as
    the upgrade may be decided. The voter returns with the old ring, and the next change completes the upgrade."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=1)
        base, ballot = a.replica.epoch, world.ballot()
        for peer in (a, b):
            assert (await peer.ask(EPOCH_PREPARE, ballot, False))[0] == OK
        assert (await a.ask(EPOCH_ACCEPT, ballot, raised(base).encode()))[0] == OK
        assert formats(a, b, c) == [NEW, OLD, OLD]
        a.crash()
        check(a.disk)
        a.open()
        await a.start()
        assert a.replica.epoch == base and a.replica.epochs.level == 2
        c.crash()  # so that the voter is heard
        await b.replica.change_ring(raised)
        assert [peer.replica.epoch.format_level for peer in (a, b)] == [2, 2]

    simulate(scenario, founded=False)


def test_a_peer_that_missed_the_upgrade_learns_it() -> None:
    """Crash point 2: a member dies before it hears of the decided upgrade. Its database keeps the old format until it learns
    the new ring."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=1)
        c.crash()
        await a.replica.change_ring(raised)
        assert formats(a, b, c) == [NEW, NEW, OLD]
        c.open()
        await c.start()
        await c.put(b"value")
        assert c.replica.epoch == a.replica.epoch and formats(c) == [NEW]

    simulate(scenario, founded=False)


@pytest.mark.parametrize("seed", range(12))
def test_a_crash_at_any_moment_leaves_format_and_ring_in_step(seed: int) -> None:
    """Crash points 3 and 4: a peer crashes before, during or after the commit of the new ring. Its database has the new
    format exactly if it has the new ring, and the peer can continue."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=1)
        epoch = raised(a.replica.epoch)
        c.replica.epochs.begin_install(epoch, lambda error: None)
        await asyncio.sleep(seed * 0.0003)
        c.crash()
        check(c.disk)
        known = c.disk.kept(b"epoch")
        assert known is not None and (Epoch.decode(known).format_level == 2) == (c.disk.format == NEW)
        c.open()
        await c.start()
        await c.replica.epochs.install(epoch)
        assert (c.disk.format, c.replica.epochs.level) == (NEW, 2)

    simulate(scenario, founded=False)


def test_outdated_peers_are_cut_off_before_any_answer_mentions_the_new_level() -> None:
    """Goal (EPOCH-7): `Listeners.level` is called, which cuts off outdated peers, before any answer mentions a ring of the
    new level."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await world.found(level=1)
        base, ballot, story = a.replica.epoch, world.ballot(), list[str]()
        a.on_level = lambda: story.append("level")
        voted = a.ask(EPOCH_ACCEPT, ballot, raised(base).encode())
        told = a.ask(EPOCH_PREPARE, world.ballot(1000), False)
        voted.add_done_callback(lambda _: story.append("voted"))
        told.add_done_callback(lambda answer: story.append(f"told of level {level_in(answer.result()[2])}"))
        await until(lambda: len(story) == 3)
        assert story == ["level", "voted", "told of level 2"]
        b.on_level = lambda: story.append("level of b")
        b.on_epoch = lambda epoch: story.append(f"in force with {epoch.format_level}")
        assert (await b.ask(EPOCH_DECIDED, raised(base).encode(), tag=0))[0] == OK
        assert story[3:] == ["level of b", "in force with 2"]

    simulate(scenario, founded=False)


def test_a_ring_of_an_unknown_later_level_is_refused() -> None:
    """Goal: a ring of a later level is neither voted for nor installed, and the error says to upgrade."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        beyond = replace(a.replica.epoch, number=99, format_level=READS + 1)
        answer = await a.ask(EPOCH_ACCEPT, world.ballot(), beyond.encode())
        assert answer[1] == "OldVersion" and "newer version" in answer[2]
        assert (error := await error_of(a.replica.epochs.install(beyond))) and error.code == "OldVersion"
        assert a.replica.epoch.number != 99

    simulate(scenario)


def test_each_level_has_its_own_database_format_and_needs_no_less_than_lower_ones() -> None:
    """Goal: each level has its own database format, and higher levels need no less than lower ones."""
    assert [levels.level_of(needs(level).database) for level in levels.NEEDS] == list(levels.NEEDS)
    assert sorted(levels.NEEDS.values()) == list(levels.NEEDS.values())
