"""Directed runs of whole peers with an erasure code, for violations that random faults seldom cause."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import Any

from blake3 import blake3

from peer.replication.chunks.rows import COPIES, FRAGMENTS, Tables
from peer.replication.fragments.refer import Confirmed, Reference
from peer.replication.messages import LOCATE, MERGED, REFERENCES
from peer.storage.records import Extent
from ring.changes import Arrival, aborted, admitted, drained
from ring.code import Code
from ring.epoch import Epoch
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.judges import linear
from tools.lab.sim.machine.bulk import BULK_PUT
from tools.lab.sim.objects.clients import CHUNK_BYTES
from tools.lab.sim.objects.ending import BUCKET
from tools.lab.sim.objects.world import ObjectWorld

PATIENCE_S = 180.0


class Stage:
    """The steps of which the schedules are made. An object has one chunk, unless `put` is told otherwise."""

    def __init__(self, world: ObjectWorld) -> None:
        self.world = world
        self.cluster = world.cluster
        self.peers = list(world.cluster.peers)
        self.change = world.nemesis.change

    async def until(self, reached: Callable[[], object], most_s: float = PATIENCE_S) -> None:
        await self.world.nemesis.until(lambda: bool(reached()), most_s)
        assert reached(), "the schedule did not reach its next step"

    async def spread(self) -> None:
        """Wait until all running peers are in the same final epoch."""
        cluster = self.cluster

        def agree() -> bool:
            return all(peer.replica.epochs.current == cluster.epoch for peer in cluster.peers if peer.replica)

        await self.until(lambda: cluster.whole and agree())

    async def set_code(self, text: str) -> None:
        assert await self.world.nemesis.set_code(None if text == "off" else Code.parse(text))
        await self.spread()

    async def put(self, key: str = "k0", content: int = 0, through: SimPeer | None = None) -> str:
        """Put one of the shared chunks as an object, and return the outcome."""
        world, value = self.world, f"v{len(self.world.values) + 1}"
        world.values[value], start_s = world.contents[content], world.loop.time()
        outcome, _, _ = await world.ask(
            "c1", through or next(peer for peer in self.peers if peer.serving), key,
            lambda store: store.objects.put(BUCKET, key.encode(), world.body(value), size=CHUNK_BYTES, content_type=value),
        )  # fmt: skip
        world.history.append(
            linear.Op("c1", linear.PUT, key, start_s, world.loop.time(), outcome, value, None, None)
        )
        return outcome

    async def stored(self, code: str = "") -> None:
        """Set a code if one is given, put an object, and give the last owner or holder time."""
        if code:
            await self.set_code(code)
        assert await self.put() == linear.OK
        await asyncio.sleep(2.0)

    async def stored_both_ways(self, code: str) -> None:
        """One object has a chunk as copies, and another has it as fragments. The coders are left paused."""
        await self.stored()
        await self.pause("coder")
        await self.set_code(code)
        assert await self.put("k2") == linear.OK
        await asyncio.sleep(2.0)

    def having(self, tables: Tables) -> list[SimPeer]:
        return [peer for peer in self.cluster.peers if peer.disk.tables[tables.chunks]]

    async def pause(self, worker: str, peers: Iterable[SimPeer] = ()) -> None:
        for peer in peers or self.peers:
            await self.world.stores[peer.name].healing.workers.pause([worker])

    async def resume(self, worker: str) -> None:
        for peer in self.cluster.peers:
            if peer.running:
                await self.world.stores[peer.name].healing.workers.resume([worker])

    async def stop(self, peers: Collection[SimPeer]) -> None:
        """Crash these peers, and wait until the others believe them dead."""
        for peer in peers:
            self.world.story.fault("crash", peer.name, "and stays off")
            peer.crash()
        pairs = {(one.id, peer.id) for one in self.cluster.peers if one.running for peer in peers}
        await self.until(lambda: pairs <= self.cluster.network.given_up)

    async def restart(self, peer: SimPeer, *, lose_rows: bool = False) -> None:
        peer.crash()
        if lose_rows:
            assert self.world.nemesis.survival is not None
            self.world.nemesis.survival.lose_rows(peer)
        peer.start()
        await self.until(lambda: peer.serving)

    async def rotate_seats(self) -> None:
        """Give every holder the next index, so that all fragments are misplaced. Real changes do that to some."""
        seats = self.cluster.epoch.seats
        assert seats is not None
        rotated = replace(seats, rows=tuple((row[-1], *row[:-1]) for row in seats.rows))

        def change(base: Epoch) -> Epoch:
            return (
                base
                if base.seats == rotated
                else replace(base, number=base.number + 1, seats=rotated, unsettled=True)
            )

        assert await self.change(change)
        await self.spread()

    def delay_confirmations(self, peers: Iterable[SimPeer]) -> tuple[set[SimPeer], asyncio.Event]:
        """Hold back the answer by which the coders of these peers learn that all holders have confirmed. Returns the peers
        that wait for it, and the event that lets it arrive."""
        waiting, go = set[SimPeer](), asyncio.Event()

        def delay(peer: SimPeer, fragments: Any) -> None:
            confirm = fragments.confirm

            async def late(references: Sequence[Reference]) -> Confirmed:
                said: Confirmed = await confirm(references)
                if any(said.indexes) and not any(said.lacking):
                    waiting.add(peer)
                    await go.wait()
                return said

            fragments.confirm = late

        for peer in peers:
            delay(peer, self.world.stores[peer.name].chunks.fragments)
        return waiting, go


# --- FRAG-2


async def put_without_a_holder(world: ObjectWorld) -> None:
    """A holder is down during a put. The code is 2+1 on three peers, and 4+2 on three machines."""
    stage = Stage(world)
    await stage.set_code("2+1" if len(stage.peers) == 3 else "4+2")
    await stage.stop(stage.peers[-1:])
    await stage.stored()


async def referred_without_a_holder(world: ObjectWorld) -> None:
    """A holder is down while a chunk gets a further reference, as for a server-side copy."""
    stage = Stage(world)
    await stage.stored("2+1")
    await stage.stop(stage.peers[-1:])
    peer = stage.peers[0]
    store, key = world.stores[peer.name].chunks.store.fragments, peer.disk.tables[FRAGMENTS.chunks].keys()[0]
    with peer.live_replica.attempts.one() as attempt:
        await world.stores[peer.name].chunks.refer_all(
            [key[4:]], attempt, store.references_of(key, 1)[0][1] or b""
        )


async def only_one_has_room(world: ObjectWorld) -> None:
    """The coordinator stores its fragment, and then its copy. The other disks refuse both."""
    stage = Stage(world)
    await stage.set_code("2+1")
    for peer in stage.peers[1:]:
        peer.disk.at_floor = True
    stage.cluster.network.rule = lambda sender, target, what: 0.5 if what == BULK_PUT else None
    await stage.put()


# --- FRAG-3 to FRAG-5


async def every_index_changes(world: ObjectWorld) -> None:
    """Each holder gets another seat of the same partition, and is asked whether it has that fragment."""
    stage = Stage(world)
    await stage.stored("2+1")
    await stage.rotate_seats()
    await stage.until(lambda: not stage.cluster.epoch.unsettled)


async def coded_without_a_holder(world: ObjectWorld) -> None:
    """A code is set while a holder is down that has no copy."""
    stage = Stage(world)
    await stage.stored()
    await stage.stop([peer for peer in stage.peers if peer not in stage.having(COPIES)])
    await stage.set_code("2+2")
    await asyncio.sleep(10.0)


async def shared_chunk_coded(world: ObjectWorld) -> None:
    """Two objects share a chunk when a code is set. Its fragments are sent with one of the references."""
    stage = Stage(world)
    await stage.put("k1")
    await stage.stored()
    await stage.set_code("2+1")
    await stage.until(lambda: not stage.having(COPIES))


async def reference_beside_deletion(world: ObjectWorld) -> None:
    """All holders have confirmed to the owners. Before these hear of it, a holder dies, and a put refers to their copies."""
    stage = Stage(world)
    await stage.stored_both_ways("2+1")
    waiting, go = stage.delay_confirmations(stage.peers)
    await stage.resume("coder")
    await stage.until(lambda: len(waiting) == 3)
    await stage.stop(stage.peers[-1:])
    assert await stage.put("k1") == linear.OK
    go.set()
    await asyncio.sleep(2.0)


async def code_off_beside_deletion(world: ObjectWorld) -> None:
    """All holders have confirmed to the owners. Before these hear of it, the code is switched off, and they confirm to
    the holders."""
    stage = Stage(world)
    await stage.stored_both_ways("2+2")
    waiting, go = stage.delay_confirmations(stage.having(COPIES)[:1])
    await world.stores[stage.having(COPIES)[0].name].healing.workers.resume(["coder"])
    await stage.until(lambda: waiting)
    await world.operate("c1", stage.peers[0], linear.DELETE, "k2")  # or its reference would keep the copy
    await asyncio.sleep(2.0)
    await stage.set_code("off")
    await stage.resume("coder")
    await stage.until(lambda: set(stage.having(FRAGMENTS)) == waiting)
    go.set()
    await asyncio.sleep(2.0)


async def one_owner_keeps_its_copy(world: ObjectWorld) -> None:
    """The coder of one owner is paused. The others have deleted their copies, and compare with it."""
    stage = Stage(world)
    await stage.stored()
    await stage.pause("coder", stage.peers[:1])
    await stage.set_code("2+1")
    await stage.until(lambda: stage.having(COPIES) == stage.peers[:1])
    await stage.restart(stage.peers[1])
    await asyncio.sleep(5.0)
    if world.stores[stage.peers[1].name].chunks.store.counts["stored"]:
        world.problems.append(
            "FRAG-5 broken: an owner fetched a copy of a chunk whose fragments are all there"
        )
    await stage.resume("coder")


# --- FRAG-6 to FRAG-8, and SEAT-3


async def coded_under_a_search(world: ObjectWorld) -> None:
    """A reader asks the holders before they have their fragments, and the owners after they have deleted their copies."""
    stage = Stage(world)
    await stage.stored()
    owners = stage.having(COPIES)
    await stage.pause("coder")
    await stage.set_code("4+1")
    reader = next(peer for peer in stage.peers if peer not in owners)
    late = {(reader.id, owner.id, LOCATE) for owner in owners}
    stage.cluster.network.rule = lambda *what: 3.0 if what in late else None
    read = world.loop.create_task(world.operate("c2", reader, linear.GET, "k0"))
    await asyncio.sleep(0.5)
    await stage.resume("coder")
    await stage.until(lambda: not stage.having(COPIES), 2.4)
    await read


async def all_holders_leave(world: ObjectWorld) -> None:
    """All holders of a chunk are drained and leave while the coders are paused. The new holders know nothing of it."""
    stage = Stage(world)
    await stage.stored("2+1")
    await stage.pause("coder")
    leaving = [peer.id for peer in stage.having(FRAGMENTS)]
    assert await stage.change(lambda base: drained(base, *leaving, leave=True))
    await asyncio.sleep(30.0)
    await stage.resume("coder")


async def restarted_with_fragments(world: ObjectWorld) -> None:
    """All peers start again, and scrub looks for bytes without a row."""
    stage = Stage(world)
    await stage.stored("2+1")
    for peer in stage.peers:
        peer.disk.extents[Extent(peer.disk.newest_segment, 0, 5)] = b"stray"
        await stage.restart(peer)
    await asyncio.sleep(world.options.scrub_s)


async def put_during_an_aborted_join(world: ObjectWorld) -> None:
    """Three peers join, objects are put, and the join is aborted."""
    stage = Stage(world)
    await stage.stored("2+1")
    seats, new = stage.cluster.epoch.seats, [stage.cluster.add() for _ in range(3)]
    stage.cluster.network.lose(lambda sender, target, what: what == MERGED)
    assert await stage.change(lambda base: admitted(base, [Arrival(peer.member) for peer in new]))
    for peer in new:
        peer.start()
    await stage.until(lambda: all(peer.serving for peer in new))
    await asyncio.sleep(3.0)
    for content, key in enumerate(world.keys, 1):
        assert await stage.put(key, content) == linear.OK
    joint = stage.cluster.epoch
    assert await stage.change(lambda base: aborted(replace(base, seats=seats)) if base == joint else base)
    assert world.margins is not None
    for peer in new:
        world.margins.leaves(peer)
        peer.crash()
        stage.cluster.peers.remove(peer)


# --- garbage


async def put_beside_an_orphan(world: ObjectWorld) -> None:
    """Fragments have lost their reference. While their holders ask each other, a put refers to them again."""
    stage = Stage(world)
    await stage.stored("2+1")
    asked: list[tuple[str, str]] = []

    def rule(sender: str, target: str, what: Any) -> float | None:
        if what != REFERENCES:
            return None
        asked.append((sender, target))
        return 2.0

    stage.cluster.network.answer_rule = rule
    await world.operate("c1", stage.peers[0], linear.DELETE, "k0")
    await stage.until(lambda: len(asked) >= 6)  # each has asked the last of the others
    await stage.put("k1")
    await asyncio.sleep(5.0)


async def adopted_while_misplaced(world: ObjectWorld) -> None:
    """The two holders that are no owners lose their rows while all fragments are misplaced. Only the other former
    holders know the reference."""
    stage = Stage(world)
    await stage.stored("4+1")
    owners = world.stores[stage.peers[0].name].chunks.owners_of(blake3(world.contents[0]).digest())
    await stage.pause("coder")
    await stage.rotate_seats()
    for peer in [peer for peer in stage.peers if peer.id not in owners]:
        await stage.restart(peer, lose_rows=True)
    await asyncio.sleep(2 * world.options.grace_s + 2 * world.options.pass_every_s)
    await stage.resume("coder")
