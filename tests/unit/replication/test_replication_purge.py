"""Purging tombstones: only when no older value can come back (FLOOR-1 to FLOOR-5 of `floors`, PURGE-1 of `purge`)."""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

import pytest

from atoll.errors import UnknownOutcome
from peer.base.jobs.workers import Workers
from peer.replication.agreement.proposals import RingRefused
from peer.replication.ballot import NONE, counter_of
from peer.replication.env import durable
from peer.replication.garbage import purge as module
from peer.replication.healing.merging import Merging
from peer.replication.healing.transition import Transition
from peer.replication.keys import Space, partition_in
from peer.replication.messages import ACCEPT, CONFLICT, NO_GATE, OK, PREPARE, PURGE, CopyDigests
from peer.replication.registers.coordinator import Keep, _Change
from peer.replication.registers.floors import Floors
from peer.replication.value import wrap
from ring.changes import completed, drained, joint_of
from ring.epoch import Epoch
from tests.support.replication.owner import Owner
from tests.support.replication.purging import purge_of, purging, rows_of
from tests.support.replication.world import (
    KEY,
    OP_ID,
    SPACE,
    Peer,
    SimPeers,
    ballot_at,
    change_ring,
    error_of,
    grown,
    simulate,
)
from tests.support.waiting import until
from tools.lab.sim.control import answering
from tools.lab.sim.objects.controls import OBJECT_CONTROLS


def forget_promises(peer: Peer) -> None:
    """Forget the promises, as on a peer that has just become an owner, so that only the floor refuses old ballots."""
    promises = peer.replica.acceptor.promises
    promises._entries.clear()
    promises.floor = b""


async def deleted_and_purged(world: SimPeers, *peers: Peer) -> tuple[bytes, bytes]:
    """Write a value, delete it, and wait for the purge. Return the (ballot, value) from before the deletion."""
    await peers[0].put(b"first")
    await until(lambda: world.holding(b"first") == 3)
    old = peers[2].stored()
    await peers[1].put(None)
    await until(lambda: rows_of(*peers) == 0, 300)
    return old.ballot, old.value


def test_a_purge_removes_tombstones_keeps_other_rows_and_leaves_equal_digests() -> None:
    """Goal: a purge removes the tombstone from all owners, keeps other rows, and leaves equal digests."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        purging(world, a, b, c)
        other = SPACE.row_key(b"other")
        await a.put(b"lives", other)
        await deleted_and_purged_beside(world, a, b, c)
        assert await a.get() is None and await b.get(other) == b"lives"
        place = [partition_in(KEY)]
        for peer in (a, b, c):
            await peer.replica.copies.build(peer.replica.register_dataset, place)
        assert len({p.replica.register_dataset.digests.root(place[0]) for p in (a, b, c)}) == 1

    async def deleted_and_purged_beside(world: SimPeers, *peers: Peer) -> None:
        await peers[0].put(b"first")
        await peers[1].put(None)
        await until(lambda: rows_of(*peers) == 3, 300)

    simulate(scenario)


@pytest.mark.parametrize("prepared", [False, True])
def test_a_write_during_the_purge_of_its_key_replaces_no_row(prepared: bool) -> None:
    """Goal (DIGEST-1): the purge takes the tombstone out of the digest, so the write must not do that again."""
    owner = Owner()
    old, new = ballot_at(1), ballot_at(2**60)

    async def scenario() -> None:
        await owner.accept(old, None)
        owner.crash()  # now the tombstone is only on the disk
        await owner.prepare(new, SPACE.row_key(b"other"))  # so that the next prepare needs no commit
        commits: list[tuple[bytes, bytes | None, bytes]] = []
        owner.acceptor.on_commit = [lambda *commit: commits.append(commit)]
        assert owner.acceptor.purge(partition_in(KEY), old, [(KEY, old)], lambda _: None) == 1
        if prepared:
            assert (await owner.prepare(new))[0] == OK
        await owner.accept(new, b"value")
        assert commits == [(KEY, None, new)]

    owner.run(scenario())


def test_a_hint_replayed_after_the_purge_changes_nothing() -> None:
    """Schedule 7 (FLOOR-3): after a deletion and its purge, an old hint about the value is replayed. The key stays
    deleted."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        purging(world, a, b, c)
        ballot, value = await deleted_and_purged(world, a, b, c)
        for peer in (a, b, c):
            forget_promises(peer)
            answer: asyncio.Future[tuple[int, bytes]] = world.loop.create_future()
            peer.replica.acceptor.merge(KEY, ballot, value, None, answer.set_result)
            assert (await answer)[0] == CONFLICT
            assert not peer.replica.register_dataset.lacks(KEY, ballot)
            await peer.replica.settle(KEY)
        assert await a.get() is None and world.holding(b"first") == 0

    simulate(scenario)


@pytest.mark.parametrize("forgetful", [False, True])
def test_new_owners_take_the_floors_over(forgetful: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Schedule 7 with other owners (FLOOR-5): after a deletion and its purge two owners are replaced. The new owners take
    over the floors, and so refuse old copies and old ballots, also after a restart. (Negative control: without the floors
    the deleted value comes back.)"""
    if forgetful:
        monkeypatch.setattr(Merging, "floors", answering([]))

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await world.found(*peers[:3])
        purging(world, *peers[:3])
        ballot, value = await deleted_and_purged(world, *peers[:3])
        for peer in peers[:3]:
            changing(world, peer)
        for joiner in peers[3:]:
            await joiner.join(peers[0])
            changing(world, joiner)
            await until(lambda: ring_at_rest(peers[0]), 120)
        for leaver in peers[:2]:
            await change(peers[2], lambda base, leaver=leaver: drained(base, leaver.id))  # type: ignore[misc]
        owners = {peer.id for peer in peers[2:]}
        await until(lambda: set(peers[2].replica.owners_of_row(KEY).everyone) == owners, 120)
        new = peers[3]
        if not forgetful:
            await new.restart()
        forget_promises(new)
        answer: asyncio.Future[tuple[int, bytes]] = world.loop.create_future()
        new.replica.acceptor.merge(KEY, ballot, value, None, answer.set_result)
        assert (await answer)[0] == (OK if forgetful else CONFLICT)
        await new.replica.settle(KEY)
        assert await peers[4].get() == (b"first" if forgetful else None)
        if not forgetful:
            assert (await new.ask(PREPARE, KEY, ballot, NO_GATE, False))[0] == CONFLICT

    simulate(scenario, 5, founded=False)


def changing(world: SimPeers, peer: Peer) -> None:
    """Run the worker that completes changes of the ring on this peer."""
    workers = Workers(peer.env, peer.replica.notes, peer.replica.throttle)
    transition = Transition(peer.replica, peer.rows, lambda gone: 0)
    peer.on_epoch = lambda epoch: transition.wake()
    workers.add(transition)


async def change(peer: Peer, wanted: Callable[[Epoch], Epoch]) -> None:
    """Change the ring, after any change that is in progress."""
    while True:
        try:
            await peer.replica.change_ring(wanted)
            return
        except RingRefused:
            await asyncio.sleep(0.5)


def ring_at_rest(peer: Peer) -> bool:
    return peer.replica.epoch.kind == "final"


@pytest.mark.parametrize("restarted", [False, True])
def test_a_partition_with_many_tombstones_is_purged_early(
    restarted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a partition with many tombstones is purged after `early_s`, one with few after `age_s`. Tombstones from before a
    restart count, too. While an owner is away none is purged."""
    monkeypatch.setattr(module, "CROWDED", 10)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        crowd = [SPACE.row_key(b"%02d" % number) for number in range(11)]
        few = [next_to(SPACE, number) for number in range(10)]
        if not restarted:
            purging(world, a, b, c, age_s=3600.0, early_s=60.0)
        for key in (*crowd, *few):
            await a.put(None, key)
        if restarted:
            for peer in (a, b, c):
                await peer.restart()
            purging(world, a, b, c, age_s=3600.0, early_s=60.0)
        world.isolate(c)
        await asyncio.sleep(200)
        assert rows_of(a, b, c) == 63
        world.join_up()
        await until(lambda: rows_of(a, b, c) == 30, 200)
        await a.put(b"again", crowd[0])
        assert await b.get(crowd[0]) == b"again" and await c.get(crowd[1]) is None
        await asyncio.sleep(300)
        assert all(peer.stored(key).ballot for peer in (a, b, c) for key in few)

    simulate(scenario)


def next_to(space: Space, number: int) -> bytes:
    """The key of a row in another partition than that of `space`."""
    other = space._replace(bucket=b"%08d" % 7)
    assert partition_in(other.prefix(0)) != partition_in(space.prefix(0))
    return other.row_key(b"%d" % number)


def test_an_old_tombstone_does_not_undo_a_new_value() -> None:
    """Schedule 8: a key is deleted and written again, then an owner that missed the write offers its old tombstone. The new
    value stays."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"first")
        await a.put(None)
        await until(lambda: all(peer.holds() is None and peer.stored().ballot for peer in (a, b, c)))
        world.isolate(c)
        await a.put(b"again")
        world.join_up()
        purging(world, a, b, c)
        stone = c.stored()
        for peer in (a, b):
            answer: asyncio.Future[tuple[int, bytes]] = world.loop.create_future()
            peer.replica.acceptor.merge(KEY, stone.ballot, stone.value, None, answer.set_result)
            assert (await answer)[0] == CONFLICT
        await until(lambda: world.holding(b"again") == 3, 300)
        assert await c.get() == b"again"

    simulate(scenario)


def test_a_tombstone_is_not_purged_while_an_owner_that_missed_it_is_away() -> None:
    """Goal: while an owner that missed a deletion is away, the tombstone is not purged, however old it is. When the owner is
    back it learns of the deletion, and then the tombstone is purged."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"first")
        await until(lambda: world.holding(b"first") == 3)
        world.isolate(c)
        await a.put(None)
        purging(world, a, b, c, age_s=30.0, early_s=30.0)
        await asyncio.sleep(20 * 30.0)
        assert rows_of(a, b) == 2 and c.holds() == b"first"
        world.join_up()
        await until(lambda: rows_of(a, b, c) == 0, 600)
        assert await c.get() is None and await a.get() is None

    simulate(scenario)


@pytest.mark.parametrize("safeguard", ["purge_by_most", "purge_floor_off"])
def test_deleted_values_come_back_if_a_safeguard_is_turned_off(
    safeguard: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal (negative controls): deleted values come back if a majority is enough for a purge, or if copies below the floor
    are accepted."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"first")
        await until(lambda: world.holding(b"first") == 3)
        if safeguard == "purge_floor_off":
            monkeypatch.setattr(Floors, "floor", lambda *_: NONE)
            purging(world, a, b, c)
            ballot, value = await deleted_and_purged(world, a, b, c)
            forget_promises(c)
            answer: asyncio.Future[tuple[int, bytes]] = world.loop.create_future()
            c.replica.acceptor.merge(KEY, ballot, value, None, answer.set_result)
            assert (await answer)[0] == OK
        else:
            world.isolate(c)
            await a.put(None)
            purging(world, a, b)
            with OBJECT_CONTROLS[safeguard].removed():
                await until(lambda: rows_of(a, b) == 0, 600)
            world.join_up()
        assert await c.get() == b"first"

    simulate(scenario)


def test_promises_and_floors_outlive_a_restart() -> None:
    """Goal (FLOOR-1, FLOOR-3): an owner's floor and the promise for its purge survive a restart."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        purging(world, a, b, c)
        ballot, value = await deleted_and_purged(world, a, b, c)
        floor = c.replica.acceptor.floors.floor(KEY)
        assert ballot < floor <= c.replica.acceptor.floors.promised(KEY)
        await c.restart()
        assert c.replica.acceptor.floors.floor(KEY) == floor
        answer: asyncio.Future[tuple[int, bytes]] = world.loop.create_future()
        c.replica.acceptor.merge(KEY, ballot, value, None, answer.set_result)
        assert (await answer)[0] == CONFLICT
        refused = await c.ask(PREPARE, KEY, ballot, NO_GATE, False)
        assert refused[0] == CONFLICT and refused[1] >= floor
        assert (await c.ask(ACCEPT, KEY, ballot, value, None, NO_GATE))[0] == CONFLICT

    simulate(scenario)


def test_an_owner_that_missed_a_purge_gets_it_in_a_later_pass() -> None:
    """Goal (PURGE-1): an owner that missed the last message of a purge gets it in a later pass. Until then the others do not
    copy its tombstone back."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        first = world.owners(KEY)[0]
        late = next(peer for peer in (a, b, c) if peer is not first)
        purging(world, a, b, c)
        await a.put(b"first")
        await a.put(None)
        with world.lost(PURGE, to=late):
            await until(lambda: rows_of(a, b, c) == 1, 300)
            await asyncio.sleep(200)
            assert rows_of(a, b, c) == 1
        await until(lambda: rows_of(a, b, c) == 0, 60)

    simulate(scenario)


def test_a_purge_that_fails_on_a_full_disk_succeeds_later() -> None:
    """Goal: a purge that fails on a full disk changes nothing, and succeeds later."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"first")
        await a.put(None)
        purging(world, a, b, c)
        c.disk.full = True
        await asyncio.sleep(60)
        assert len(c.disk.tables["rows"]) == 1 and await a.get() is None
        c.disk.full = False
        await until(lambda: rows_of(a, b, c) == 0, 300)
        await c.put(b"second")
        assert await a.get() == b"second"

    simulate(scenario)


def test_a_coordinator_paused_during_a_purge_reports_an_unknown_outcome() -> None:
    """Goal (FLOOR-4): a coordinator that was paused over a purge raises UnknownOutcome for its change, as that may have
    happened and been deleted since."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        purging(world, a, b, c)
        ballot, _ = await deleted_and_purged(world, a, b, c)
        turn = a.replica.registers.turn(KEY)
        slept = _Change(a.replica.registers._shared, KEY, lambda _: Keep, NO_GATE, False, turn, 4.0)
        slept.in_doubt = slept.last_sent = ballot
        assert isinstance(await error_of(slept.run()), UnknownOutcome)

    simulate(scenario)


def test_a_change_of_floors_is_stored_when_it_is_repeated_after_a_lost_commit() -> None:
    """FLOOR-5: the writes of a first attempt to take floors over, or to forget them, are lost. Those of the second attempt
    make the change durable."""
    owner = Owner()
    ballot = bytes(19) + b"\1"

    async def scenario() -> None:
        for change, stored in (
            (lambda floors: floors.take_over(7, ballot, ballot), ballot),
            (lambda floors: floors.forget([7]), b""),
        ):
            change(owner.acceptor.floors)
            await durable(owner.env, partial(owner.rows.commit, change(owner.acceptor.floors)))
            owner.crash()
            assert owner.acceptor.floors.known(7) == (stored, stored)

    owner.run(scenario())


@pytest.mark.parametrize("crowded", [False, True])
def test_tombstones_from_the_future_are_purged_again_and_again(crowded: bool, monkeypatch) -> None:
    """Goal: ballots stay ahead after a wrong clock is mended. That delays neither kind of pass by more than one."""
    monkeypatch.setattr(module, "CROWDED", 10)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        a.env.skew_s = 400 * 86_400.0
        await a.put(None, SPACE.row_key(b"ahead"))
        a.env.skew_s = 0.0
        purging(world, a, b, c, age_s=3600.0 if crowded else 30.0, early_s=30.0)
        for _ in range(2):
            for number in range(11):
                await a.put(None, SPACE.row_key(b"%02d" % number))
            await until(lambda: rows_of(a, b, c) == 0, 3 * 30.0 + 10)

    simulate(scenario)


def test_a_leap_of_the_clock_moves_no_floor_into_the_future() -> None:
    """Goal: CLOCK-2."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(None)
        world.leap()
        purging(world, a, b, c)
        await until(lambda: rows_of(a, b, c) == 0, 300)
        assert counter_of(a.replica.acceptor.floors.floor_of(partition_in(KEY))) < a.env.wall_us() - 86_400e6

    simulate(scenario)


async def one_pass(world: SimPeers, purges: dict[str, module.Purge]) -> None:
    """Have the first owner of KEY make a pass."""
    purge = purges[world.owners(KEY)[0].id]
    purge.start()
    while await purge.step():
        pass


def test_a_pass_purges_only_the_tombstones_from_before_the_last_one() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        young = SPACE.row_key(b"young")
        await a.put(None)
        await asyncio.sleep(1)
        purges = {peer.id: purge_of(peer) for peer in world.peers}
        await asyncio.sleep(1)
        await a.put(None, young)
        await asyncio.sleep(1)
        await one_pass(world, purges)
        assert list(a.disk.tables["rows"]) == [young]

    simulate(scenario)


@pytest.mark.parametrize("obstacle", ["missed deletion", "joint epoch", "new epoch", "unknown time"])
def test_a_pass_purges_nothing_while_an_older_value_could_come_back(obstacle: str) -> None:
    """Goal (FLOOR-2): all owners answer."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        first, _, last = world.owners(KEY)
        await first.put(b"first")
        await until(lambda: world.holding(b"first") == 3)
        with world.lost(to=last) if obstacle == "missed deletion" else nullcontext():
            await first.put(None)
            await asyncio.sleep(5)
        purges = {peer.id: purge_of(peer) for peer in peers}
        ask, epoch = purges[first.id]._ask, first.replica.epoch

        async def ask_and_change_ring(owners, message, *more):
            replies = await ask(owners, message, *more)
            if isinstance(message, CopyDigests):
                await change_ring(first)
            return replies

        if obstacle == "new epoch":
            purges[first.id]._ask = ask_and_change_ring
        for peer in peers if obstacle == "joint epoch" else ():
            await peer.replica.epochs.install(replace(epoch, number=2, kind="joint", previous=epoch.table))
        first.env.clocks.known = obstacle != "unknown time"
        await one_pass(world, purges)
        assert rows_of(*peers) == 3

    simulate(scenario)


@pytest.mark.parametrize("is_durable", [False, True])
def test_a_value_that_has_replaced_a_tombstone_is_not_purged(is_durable: bool) -> None:
    async def scenario(world: SimPeers, a: Peer) -> None:
        await a.put(None)
        tombstone = a.stored().ballot
        accept = a.ask(ACCEPT, KEY, world.ballot(1_000_000), wrap(b"new", b"", OP_ID), None, NO_GATE)
        if is_durable:
            await accept
        await durable(
            a.env, partial(a.replica.acceptor.purge, partition_in(KEY), tombstone, [(KEY, tombstone)])
        )
        assert a.holds() == b"new"

    simulate(scenario, peers=1)


def test_a_deleted_value_does_not_return_if_the_ring_changes_during_a_pass() -> None:
    """Goal (FLOOR-2): a pass has chosen the owners to ask, and waits for its disk. Meanwhile a new owner merges a value, and
    misses its deletion. The old owners then agree, but must keep the tombstone."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        *founders, joiner = peers
        await world.found(*founders)
        ring = founders[0].replica.epoch
        joint = joint_of(ring, grown(ring, joiner.member))
        keys = (Space(KEY[0], b"bucket%02d" % number, 1, 8).row_key(b"key") for number in range(99))
        key = next(key for key in keys if joiner.id in joint.table.owners(partition_in(key)))
        first, second, _ = world.owners(key)
        await second.put(b"value", key)

        async def slow_floor_for(partition: int) -> bytes:
            if partition != partition_in(key):
                return NONE
            for peer in founders:
                await peer.replica.epochs.install(joint)
            await joiner.start(joint)
            joiner.replica.cleaned([partition])
            await Merging(joiner.replica).merge(joiner.replica.tag, [first.id, second.id], partition)
            with world.lost(to=joiner):
                await second.put(None, key)
                await asyncio.sleep(3)
            return second.replica.registers.clock.next()  # as after a clock has run ahead

        purge = purge_of(first)
        for peer in founders:
            if peer is not first:
                purge_of(peer)
        purge._floor_for = slow_floor_for
        purge.start()
        while await purge.step():
            pass
        assert joiner.holds(key) == b"value"
        for peer in peers:
            await peer.replica.epochs.install(completed(joint))
        assert await joiner.get(key) is None

    simulate(scenario, 4, founded=False)
