"""Two disks of one machine under clients, while they fail, return, are exchanged, and lose power in any order."""

import asyncio
from collections import Counter
from contextlib import suppress

import pytest

from atoll.errors import AtollError, Unavailable
from peer.replication.copying.reconcile import Pulled
from peer.replication.healing.antientropy import AntiEntropy
from peer.replication.healing.mirror import Mirror
from ring.changes import rekeyed
from tests.support.effort import seeds
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.judges import linear
from tools.lab.sim.objects.world import MIX, ObjectOptions, ObjectWorld

PAUSES_S = (0.0, 0.003, 0.02, 0.2, 0.6, 3.0, 8.0)
"""Between two events: within a commit, within a start, and after all has settled."""


class Machine:
    """Plays the supervisor. A disk in `failed` has no process, and keeps what it had synced."""

    def __init__(self, world: ObjectWorld) -> None:
        self.world, self.cluster, self.rng = world, world.cluster, world.stream("mirror")
        self.failed: set[str] = set()
        self.seen: Counter[str] = Counter()
        begin = self.cluster.on_start

        def on_start(peer: SimPeer) -> None:
            begin(peer)
            self.watch(peer)

        self.cluster.on_start = on_start
        for peer in self.cluster.peers:
            self.watch(peer)

    def mirror(self, peer: SimPeer) -> Mirror:
        return self.world.stores[peer.name].healing.mirror

    def watch(self, peer: SimPeer) -> None:
        env, mirror, replica = peer.env, self.mirror(peer), peer.live_replica

        async def look() -> None:
            while True:
                await env.sleep(self.rng.choice((0.001, 0.5)))
                with suppress(AtollError):
                    if replica.epochs.current and await mirror.give_up(self.failed.__contains__):
                        self.seen["went on alone"] += 1

        env.spawn(look(), "twin")

    async def client(self) -> None:
        while not self.world.stopping:
            await asyncio.sleep(self.rng.expovariate(4))
            kind, key = self.rng.choices(list(MIX), list(MIX.values()))[0], self.rng.choice(self.world.keys)
            await self.world.operate("c", self.cluster.any_serving(self.rng), kind, key)

    def fails(self, peer: SimPeer) -> None:
        peer.crash()
        self.failed.add(peer.id)

    def returns(self, peer: SimPeer) -> None:
        self.failed.discard(peer.id)
        if not peer.running:
            peer.start()

    def crashes(self, peer: SimPeer) -> None:
        if peer.running:
            peer.restart()

    def loses_power(self, peer: SimPeer) -> None:
        """At the next start `peer` is there or not, and so is the other disk."""
        for one in self.cluster.peers:
            one.crash()
        for one in list(self.cluster.peers):
            self.rng.choice((self.returns, self.returns, self.fails))(one)

    def swaps(self, peer: SimPeer) -> None:
        """The disks that run fail, and the others return."""
        for one in sorted(self.cluster.peers, key=lambda one: not one.running):
            (self.fails if one.running else self.returns)(one)

    def is_exchanged(self, peer: SimPeer) -> None:
        if peer.id in self.failed and self.seen["went on alone"] and self.cluster.newest():
            others = [one for one in self.cluster.peers if one.serving]
            if others and self.cluster.is_out(peer):
                self.cluster.lose(peer)
                self.cluster.add(peer.member.zone).start()
                self.seen["exchanged"] += 1

    async def play(self, events: int) -> None:
        clients = [asyncio.ensure_future(self.client()) for _ in range(3)]
        acts = (
            self.fails,
            self.returns,
            self.returns,
            self.crashes,
            self.loses_power,
            self.swaps,
            self.is_exchanged,
        )
        for _ in range(events):
            await asyncio.sleep(self.rng.choice(PAUSES_S))
            if len(self.cluster.peers) == 2:
                act, peer = self.rng.choice(acts), self.rng.choice(self.cluster.peers)
                self.world.story.fault(act.__name__, peer.name, "")
                act(peer)
        for peer in list(self.cluster.peers):
            self.returns(peer)
        self.world.stopping = True
        await asyncio.gather(*clients)
        await asyncio.sleep(10)


def run(seed: int, schedule) -> list[str]:
    options = ObjectOptions(peers=1, disks=2, schedule=schedule, evict_after_s=0, versions=0, in_parts=0)
    return ObjectWorld(seed, options).run().problems


def run_randomly(seed: int, seen: Counter[str]) -> list[str]:
    async def schedule(world: ObjectWorld) -> None:
        machine = Machine(world)
        await machine.play(25)
        seen.update(machine.seen)

    return run(seed, schedule)


@pytest.mark.parametrize("some", [range(2), pytest.param(seeds(4, 300, 2), marks=pytest.mark.soak)])
def test_no_order_of_failures_returns_and_power_losses_loses_a_write(some: range) -> None:
    """Goal (MIRROR-1, MIRROR-2): every key is linearizable, and in the end both disks hold everything."""
    seen: Counter[str] = Counter()
    for seed in some:
        assert run_randomly(seed, seen) == [], f"seed {seed}"
    assert seen["went on alone"]


async def stale_disk_alone(world: ObjectWorld) -> None:
    machine, (first, second) = Machine(world), world.cluster.peers
    await world.operate("c", first, linear.PUT, "k0")
    await asyncio.sleep(5)
    machine.fails(second)
    await asyncio.sleep(2)
    await world.operate("c", first, linear.PUT, "k0")
    assert world.history[-1].outcome == linear.OK
    machine.swaps(first)
    await asyncio.sleep(30)
    await world.operate("c", second, linear.GET, "k0")
    assert world.history[-1].outcome == linear.FAILED, "the stale disk serves"
    machine.returns(first)
    await asyncio.sleep(10)


def test_a_stale_disk_that_is_alone_serves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(0, stale_disk_alone) == []
    monkeypatch.setattr(AntiEntropy, "has_all_of", lambda *_: True)
    assert "the stale disk serves" in str(run(0, stale_disk_alone))


def test_a_crash_or_a_vote_or_damage_keeps_a_disk_from_going_on() -> None:
    """Goal (MIRROR-1, MIRROR-3)."""

    async def schedule(world: ObjectWorld) -> None:
        machine, (first, second) = Machine(world), world.cluster.peers
        await asyncio.sleep(5)
        second.crash()
        await asyncio.sleep(30)
        mirror, epochs = machine.mirror(first), first.live_replica.epochs
        assert mirror.is_whole and not machine.seen
        for part, name, value in (
            (epochs, "_value", b"x"),
            (world.stores[first.name].healing.scrub, "damaged_rows", 1),
        ):
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(type(part) if name == "damaged_rows" else part, name, value, raising=False)
                assert not await mirror.give_up(lambda _: True)
        second.start()

    assert run(0, schedule) == []


def test_a_new_epoch_or_a_chunk_that_cannot_be_fetched_needs_another_comparison() -> None:
    """Goal (MIRROR-1)."""

    async def lacking(*_: object) -> Pulled:
        await asyncio.sleep(0.01)
        return Pulled(missing=1)

    async def failing(*_: object) -> Pulled:
        raise Unavailable("no answer")

    async def schedule(world: ObjectWorld) -> None:
        machine, (first, _) = Machine(world), world.cluster.peers
        for pull, is_new in ((lacking, False), (failing, True)):
            await asyncio.sleep(70)
            assert machine.mirror(first).is_whole
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(first.live_replica.copies, "pull_unconfirmed", pull)
                patch.setattr(first.live_replica.copies, "marks", failing)  # or the digests would agree
                if is_new:
                    await first.change_ring(lambda base: rekeyed(base, world.cluster.epoch, "root", "secret"))
                await asyncio.sleep(70)
                assert not machine.mirror(first).is_whole

    assert run(0, schedule) == []
