"""Peers that report that they are slow or cannot write: others ask them last, and their votes still count where they can
give them."""

import asyncio
from contextlib import suppress
from itertools import combinations, product

import pytest

from atoll.errors import ReadOnly, UnknownOutcome
from peer.replication.chunks import put as put_module
from peer.replication.keys import partition_in
from peer.replication.messages import ACCEPT, NO_GATE, PREPARE, READ, READ_ONLY, REGISTERS
from peer.replication.quorum import agreed_by_most
from peer.replication.selection import AVOIDED, Preference
from tests.support.replication.chunks import (
    LARGE,
    SMALL,
    Store,
    holding,
    name_of,
    owners_first,
    simulate_stores,
)
from tests.support.replication.world import KEY, SPACE, Peer, SimPeers, ballot_at, error_of, simulate
from tests.support.waiting import until


def degrade(stores: tuple[Store, ...], *slow: Store) -> None:
    """Have all peers know that `slow` are degraded."""
    for store in stores:
        store.peer.replica.preference.degraded = frozenset(one.peer.id for one in slow)


# --- which owners to ask first


def test_owners_are_asked_in_the_order_self_prompt_degraded_late_dead() -> None:
    """Goal: the order is this peer, prompt ones, degraded ones, late ones, dead ones. If this peer is degraded, it comes
    among the degraded ones."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        dead: set[str] = set()
        preference = Preference(
            a.env, "a", lambda member: member not in dead, round_trip_s=lambda member: 0.0
        )
        assert preference.order("dcba") == list("adcb")
        preference.degraded = frozenset("c")
        assert preference.order("dcba") == list("adbc")
        preference.was_late("d")
        assert preference.order("dcba") == list("abcd")
        preference.degraded = frozenset("ac")
        assert preference.order("dcba") == list("bacd")
        dead.add("c")
        assert preference.order("dcba") == list("badc")
        preference.reset()
        assert preference.order("dcba") == list("dbac")
        preference.was_late("b")
        await asyncio.sleep(AVOIDED.first_s)
        assert preference.order("db") == list("db")

    simulate(scenario, 1)


# --- registers


def test_a_read_only_owner_refuses_prepares_and_still_serves_reads() -> None:
    """Goal: an owner with a read-only disk refuses prepares and still serves reads. With one such owner of three, writes
    succeed through any peer. With two they raise ReadOnly. Once the disk can be written, the owner votes again."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"before")
        await until(lambda: c.holds() == b"before")
        c.disk.read_only = True
        assert await c.ask(PREPARE, KEY, ballot_at(2**62), NO_GATE, False) == (READ_ONLY,)
        for peer in (a, b, c):
            await peer.put(b"through " + peer.member.name.encode())
            assert await c.get() == b"through " + peer.member.name.encode()
        assert c.holds() == b"before"
        b.disk.read_only = True
        for peer in (a, b, c):
            error = await error_of(peer.put(b"never"))
            assert type(error) is ReadOnly and "its disk is read-only" in str(error)
            assert await peer.get() == b"through " + c.member.name.encode()
        b.disk.read_only = c.disk.read_only = False
        await b.put(b"again")
        await until(lambda: c.holds() == b"again")

    simulate(scenario)


def test_an_accept_that_a_read_only_disk_refused_is_refused_when_repeated() -> None:
    """Goal: a disk turns read-only between promise and accept, so the accept is refused. It is also refused when the network
    repeats it after the disk has recovered."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"one")
        await until(lambda: c.holds() == b"one")
        ballot = ballot_at(2**62)
        promised = await c.ask(PREPARE, KEY, ballot, NO_GATE, False)
        assert promised[0] == 0
        c.disk.read_only = True
        accept = (2, KEY, ballot, b"\0value", None, NO_GATE)
        refused = await c.ask(*accept)
        assert refused[0] == READ_ONLY
        c.disk.read_only = False
        assert (await c.ask(*accept))[0] == 1, "CONFLICT: it promised above it"
        assert c.holds() == b"one"

    simulate(scenario)


def test_a_read_only_owner_does_not_make_the_others_write_what_it_missed_again() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        c.disk.read_only = True
        stored = await a.put(b"missed")
        await asyncio.sleep(1)
        error = await error_of(c.replica.copies.pull(REGISTERS, a.id, [partition_in(KEY)]))
        assert a.stored().ballot == b.stored().ballot == stored.ballot
        assert type(error) is ReadOnly
        c.disk.read_only = False
        await c.replica.copies.pull(REGISTERS, a.id, [partition_in(KEY)])
        await until(lambda: c.holds() == b"missed")

    simulate(scenario)


@pytest.mark.parametrize("change", ["repair", "put", "delete"])
def test_reads_go_on_if_the_second_disk_turns_read_only_during_a_change(change: str) -> None:
    """Goal: each owner is left with another ballot, and none can be repaired. Reads return what was acknowledged."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"stale")
        await until(lambda: c.holds() == b"stale")
        c.disk.read_only = True
        await a.put(b"acknowledged", side=b"inline")
        with world.when(lambda: setattr(b.disk, "read_only", True), ACCEPT, to=b):
            work = a.replica.settle(KEY) if change == "repair" else a.put(b"new" if change == "put" else None)
            assert isinstance(await error_of(work), ReadOnly | UnknownOutcome)
        await until(lambda: a.stored().ballot > b.stored().ballot > c.stored().ballot)
        for peer in (a, b, c):
            current = await peer.replica.registers.read(KEY, want_side=True)
            assert (current.payload, current.side) == (b"acknowledged", b"inline")
        b.disk.read_only = c.disk.read_only = False
        world.isolate(a)
        assert await c.get() == b"acknowledged"

    simulate(scenario)


@pytest.mark.parametrize("silent", [False, True])
def test_a_read_without_repair_returns_only_the_newest_chosen_value(silent: bool) -> None:
    """Goal: this holds for every way in which three owners can have accepted three ballots."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        ballots = [world.ballot(offset_us) for offset_us in (1, 2, 3)]
        histories = [some for count in range(4) for some in combinations(ballots, count)]
        cases = {SPACE.row_key(b"%d" % at): case for at, case in enumerate(product(histories, repeat=3))}
        for key, case in cases.items():
            for peer, history in zip(peers, case, strict=True):
                for ballot in history:
                    await peer.plant(ballot.hex().encode(), ballot, key)
        peers[0].disk.read_only = peers[1].disk.read_only = True
        if silent:
            peers[2].crash()
        for key, case in cases.items():
            chosen = [ballot for ballot in ballots if sum(ballot in history for history in case) >= 2]
            with suppress(ReadOnly):
                assert await peers[0].get(key) == (chosen[-1].hex().encode() if chosen else None)

    simulate(scenario)


def test_a_tombstone_that_is_purged_during_a_read_does_not_bring_the_value_back() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"deleted")
        await until(lambda: world.holding(b"deleted") == 3)
        with world.lost(ACCEPT, to=b):
            ballot = (await a.put(None)).ballot
            await asyncio.sleep(1)
        replica = a.replica
        with world.late(1.0, READ, to=c):
            message = (READ, replica.tag, KEY, NO_GATE, False)
            read = asyncio.create_task(
                agreed_by_most(a.env, replica.send, replica.owners_of_row(KEY), message, 2.0)
            )
            await asyncio.sleep(0.5)
        await b.plant(None, ballot)
        assert c.replica.acceptor.purge(partition_in(KEY), ballot, [(KEY, ballot)], lambda _: None)
        assert await read is None

    simulate(scenario)


# --- chunks


@pytest.mark.parametrize("data", [SMALL, LARGE], ids=["small", "large"])
@pytest.mark.parametrize("through", ["no owner", "a degraded owner"])
def test_a_slow_owner_gets_a_fallback_sooner(data: bytes, through: str) -> None:
    """Goal: if two of three owners are degraded, fallbacks get their copies after DEGRADED_FALLBACK_S instead of FALLBACK_S,
    with hints for the owners. The coordinator is no owner, or one of the degraded ones."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(data))
        first, *slow = ordered[:3]
        coordinator = ordered[-1] if through == "no owner" else slow[-1]
        assert (coordinator.peer.id in coordinator.chunks.owners_of(name_of(data))) == (through != "no owner")
        for store in slow:
            store.files.append_s = 60.0
        degrade(stores, *slow)
        begun_s = coordinator.peer.env.now()
        await coordinator.put(data)
        assert coordinator.peer.env.now() - begun_s < put_module.FALLBACK_S
        assert first.holds(name_of(data)) and holding(stores, data) >= 2
        await until(lambda: sum(len(store.peer.disk.tables["hints"]) for store in stores) == 2)
        await asyncio.sleep(70)

    simulate_stores(scenario, 6)


def test_a_slow_coordinator_does_not_write_its_own_copy_first() -> None:
    """Goal: a degraded coordinator leaves the copies to the two other owners, so that its buffers do not wait for its own
    disk. It keeps hints for its own copies."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        me, *others = stores
        me.files.append_s = 60.0
        degrade(stores, me)
        for number in range(20):
            await me.put(LARGE + bytes((number,)), b"attempt%d" % (number % 10))
        await asyncio.sleep(2 * put_module.STRAGGLE_S)
        assert not me.pool.stats.lent and not me.files.records
        assert all(len(store.files.records) == 20 for store in others)
        await until(lambda: len(me.peer.disk.tables["hints"]) == 20)

    simulate_stores(scenario)


@pytest.mark.parametrize("silent", [True, False])
def test_a_slow_coordinator_writes_its_copy_when_it_is_needed(silent: bool) -> None:
    """Goal: if one of the other owners refuses or is silent, the degraded coordinator writes its own copy to reach a
    majority."""

    async def scenario(world: SimPeers, me: Store, b: Store, c: Store) -> None:
        degrade((me, b, c), me)
        if silent:
            world.isolate(c.peer)
        else:
            c.files.full = True
        await me.put(LARGE)
        assert me.holds(name_of(LARGE)) and b.holds(name_of(LARGE))

    simulate_stores(scenario)
