"""Whole simulated peers without random faults, for scenarios in which their coders change the form of chunks."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache, partial

from blake3 import blake3

from peer.objects.callers import as_system
from peer.replication.chunks.rows import BOTH, LIVE, decode_chunk_row
from peer.replication.fragments.names import COPY
from peer.replication.healing.coder.worker import Coder
from peer.replication.replica import Replica
from ring.changes import with_code
from ring.code import Code
from ring.epoch import Epoch
from ring.hashing import partition_of
from tools.lab.sim.cluster.first_ring import PARTITION_POWER, founding_epoch, member
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.objects.clients import CHUNK_BYTES
from tools.lab.sim.objects.controls import OBJECT_CONTROLS
from tools.lab.sim.objects.ending import BUCKET
from tools.lab.sim.objects.whole_peer import Body, Store
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld

LEAST_BYTES = 100
SELDOM_S = 3600.0

Held = tuple[str, bytes, tuple[int, int]]
"""(member, chunk name, (k, index))"""


@cache
def _ring(peers: int) -> Epoch:
    members = tuple(sorted(map(member, range(1, peers + 1)), key=lambda one: one.id))
    return replace(founding_epoch(*members), chunk_bytes=CHUNK_BYTES)


class Coding:
    """A cluster whose objects are single chunks, each named by its chunk."""

    def __init__(self, peers: int) -> None:
        options = ObjectOptions(
            peers=peers, versions=0, expiring=0, notifying=0, evict_after_s=0, calm_s=3 * SELDOM_S,
            grace_s=2.0, pass_every_s=SELDOM_S, purge_s=SELDOM_S, scrub_s=10 * SELDOM_S, upkeep_s=SELDOM_S, coding=0,
        )  # fmt: skip
        self.world = ObjectWorld(0, options)
        self.cluster = self.world.cluster
        self.peers = self.cluster.peers
        self.objects: dict[bytes, bytes] = {}
        self.sent: Counter[int] = Counter()
        """The messages between peers so far, by kind."""
        self._rules: list[Callable[[str, str, int], float | None]] = []
        self.cluster.network.rule = self._rule

    async def found(self) -> None:
        for peer in self.peers:
            peer.start(_ring(len(self.peers)))
        await self.until(lambda: all(peer.serving for peer in self.peers))
        await self.on(self.peers[0], lambda store: store.objects.buckets.create(BUCKET, shards=1))

    # --- parts

    def store(self, peer: SimPeer) -> Store:
        return self.world.stores[peer.name]

    def coder(self, peer: SimPeer) -> Coder:
        return self.store(peer).healing.coder

    def replica(self, peer: SimPeer) -> Replica:
        assert peer.replica is not None
        return peer.replica

    @property
    def living(self) -> list[SimPeer]:
        return [peer for peer in self.peers if peer.serving]

    @property
    def epoch(self) -> Epoch:
        newest = self.cluster.newest()
        assert newest is not None
        return newest

    def owners(self, name: bytes) -> list[SimPeer]:
        return list(map(self.cluster.by_id, self.epoch.table.owners(partition_of(name, PARTITION_POWER))))

    def holders(self, name: bytes) -> list[SimPeer]:
        assert self.epoch.seats is not None
        row = self.epoch.seats.holders(partition_of(name, PARTITION_POWER))
        return [self.cluster.by_id(one) for one in row if one is not None]

    def count(self, what: str) -> int:
        return sum(self.coder(peer).detail[what] for peer in self.living)

    # --- clients and operators

    async def on(self, peer: SimPeer, work: Callable[[Store], Awaitable[object]]) -> None:
        await peer.request(partial(work, self.store(peer)), 60.0)

    async def put(self, size: int = CHUNK_BYTES) -> bytes:
        data = self.world.rng.randbytes(size)
        name = blake3(data).digest()
        self.objects[name] = data
        await self.put_as(name, name)
        return name

    async def put_as(self, key: bytes, name: bytes) -> None:
        data = self.objects[name]
        body = Body(data, self.world.rng)
        await self.on(
            self.living[0],
            lambda store: store.objects.put(
                BUCKET, key.hex().encode(), body, size=len(data), content_type=""
            ),
        )

    async def fill(self, count: int) -> list[bytes]:
        names = await asyncio.gather(*(self.put() for _ in range(count)))
        await asyncio.sleep(1.0)
        return list(names)

    async def delete(self, name: bytes) -> None:
        del self.objects[name]
        await self.on(self.living[0], lambda store: store.objects.delete(BUCKET, name.hex().encode()))

    async def check(self) -> None:
        """Read every chunk."""

        async def read(store: Store) -> None:
            for name, data in self.objects.items():
                assert await store.chunks.load(name) == data

        await self.on(self.living[-1], read)

    async def change(self, transform: Callable[[Epoch], Epoch]) -> None:
        """Change the ring, and wait until all running peers know."""
        peer = self.living[0]
        await self.on(peer, lambda _: self.replica(peer).change_ring(transform))
        tag = self.replica(peer).tag
        await self.until(lambda: all(self.replica(one).tag >= tag for one in self.living))

    async def set_code(self, text: str) -> None:
        code = None if text == "off" else Code.parse(text)
        await self.change(lambda base: with_code(base, code, least_bytes=LEAST_BYTES))

    async def grow(self) -> SimPeer:
        peer = self.cluster.add()
        peer.start()
        await self.until(lambda: peer.serving and self.cluster.whole)
        return peer

    async def pause(self, *peers: SimPeer, worker: str = "coder") -> None:
        for peer in peers or self.living:
            await self.on(peer, lambda store: store.healing.workers.pause([worker]))

    async def resume(self, *peers: SimPeer, worker: str = "coder") -> None:
        for peer in peers or self.living:
            await self.on(peer, lambda store: store.healing.workers.resume([worker]))

    # --- faults

    def dies(self, peer: SimPeer) -> None:
        peer.crash()
        self.cluster.network.doubted |= {(other.id, peer.id) for other in self.peers}

    async def returns(self, peer: SimPeer) -> None:
        self.cluster.network.doubted -= {(other.id, peer.id) for other in self.peers}
        peer.start()
        await self.until(lambda: peer.serving)

    def rot(self, peer: SimPeer, name: bytes) -> None:
        """Damage the bytes of the copy or fragments that the peer has of a chunk."""
        for tables in BOTH:
            for key, row in peer.disk.tables[tables.chunks].items():
                if key.endswith(name):
                    extent = decode_chunk_row(key, row)[1]
                    peer.disk.extents[extent] = bytes(len(peer.disk.extents[extent]))

    @contextmanager
    def meddling(self, rule: Callable[[str, str, int], float | None]) -> Iterator[None]:
        """Call `rule(sender, target, kind)` for each request. It returns a delay, a negative number to lose it, or None."""
        self._rules.append(rule)
        try:
            yield
        finally:
            self._rules.remove(rule)

    def _rule(self, sender: str, target: str, kind: int) -> float | None:
        self.sent[kind] += 1
        delays = [rule(sender, target, kind) for rule in list(self._rules)]
        return next((delay_s for delay_s in delays if delay_s is not None), None)

    # --- the disks

    def held(self, name: bytes = b"") -> set[Held]:
        """All rows of copies and fragments, or those of one chunk. Damaged bytes have the k of 0."""
        return {
            (peer.id, key[-32:], (0, 0) if decode_chunk_row(key, row)[0] != LIVE else (*key[2:-32],) or COPY)  # type: ignore[misc]
            for peer in self.peers
            for tables in BOTH
            for key, row in peer.disk.tables[tables.chunks].items()
            if key.endswith(name)
        }

    def forms(self, peer: SimPeer, name: bytes) -> set[tuple[int, int]]:
        return {form for who, _, form in self.held(name) if who == peer.id}

    def wanted(self) -> set[Held]:
        epoch, wanted = self.epoch, set[Held]()
        for name, data in self.objects.items():
            if epoch.code is not None and epoch.coded(len(data)):
                wanted |= {(one.id, name, (epoch.code.k, at)) for at, one in enumerate(self.holders(name))}
            else:
                wanted |= {(one.id, name, COPY) for one in self.owners(name)}
        return wanted

    async def until(self, holds: Callable[[], object], deadline_s: float = 300.0) -> None:
        end_s, pause_s = self.world.loop.time() + deadline_s, 0.01
        while not holds():
            assert self.world.loop.time() < end_s, f"not within {deadline_s:g} s: {self._state()}"
            await asyncio.sleep(pause_s := min(0.5, pause_s * 1.2))

    def _state(self) -> str:
        coders = [(self.coder(peer).report(), self.coder(peer).last_error) for peer in self.living]
        return (
            f"{len(self.held() - self.wanted())} too many, {len(self.wanted() - self.held())} lack; {coders}"
        )

    async def in_form(self, deadline_s: float = 300.0) -> None:
        """Wait until the disks hold exactly what the epoch asks for, and the coders know it."""

        def done() -> bool:
            coders = [self.coder(peer) for peer in self.living]
            idle = all(one.misplaced.looked and not one.queue() and not one.last_error for one in coders)
            return idle and self.cluster.whole and not self.epoch.unsettled and self.held() == self.wanted()

        await self.until(done, deadline_s)
        await self.check()


def without(safeguard: str) -> ExitStack:
    """Remove a safeguard of whole peers for a `with` block; "" removes none."""
    return OBJECT_CONTROLS[safeguard].removed() if safeguard else ExitStack()


def coding(scenario: Callable[[Coding], Awaitable[None]], peers: int = 3, unsafe: str = "") -> None:
    """Run a scenario on a new cluster without a code. `unsafe` names a safeguard to switch off."""
    cluster = Coding(peers)

    async def main() -> None:
        await cluster.found()
        await scenario(cluster)

    with as_system(), without(unsafe):
        cluster.world.loop.run(main())
    assert cluster.cluster.failures == []
