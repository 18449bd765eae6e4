"""A simulated cluster with a code and all workers, for directed tests of repair and garbage."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from atoll.errors import Corrupt
from peer.objects.callers import as_system
from peer.replication.chunks.rows import BOTH, KEYS_END, LIVE, chunk_key, decode_chunk_row
from peer.replication.fragments.names import fragment_name
from peer.replication.healing.service import Healing
from peer.storage.records import Extent
from ring.changes import removed
from tests.support.replication.coder_world import Coding, without
from tools.lab.sim.cluster.first_ring import PARTITION_POWER
from tools.lab.sim.cluster.peers import SimPeer


class Repairing(Coding):
    """Peers learn of deaths and returns as by gossip. Walk and scrub run only at a start, or when a test says so."""

    def healing(self, peer: SimPeer) -> Healing:
        return self.store(peer).healing

    async def until(self, holds: Callable[[], object], deadline_s: float = 40.0) -> None:
        """The default deadline is shorter than the pause between two passes of anti-entropy."""
        await super().until(holds, deadline_s)

    # --- the operator

    async def remove(self, dead: SimPeer) -> None:
        """Remove a stopped peer, and wait until others have its seats."""
        await self.change(lambda base: removed(base, dead.id))
        await self.until(lambda: self.cluster.whole)
        self.peers.remove(dead)

    async def run_pass(self, peer: SimPeer, worker: str) -> None:
        healing = self.healing(peer)
        one = {"scrub": healing.scrub, "garbage": healing.garbage, "anti-entropy": healing.anti_entropy}[
            worker
        ]
        passes = one.detail["passes"]
        healing.workers.start([worker])
        await self.until(
            lambda: one.detail["passes"] > passes and (one is not healing.anti_entropy or not one.queue())
        )

    async def stop(self, *peers: SimPeer) -> None:
        """Crash these peers, and wait until the others believe them dead."""
        for peer in peers:
            peer.crash()
        given_up = self.cluster.network.given_up
        await self.until(lambda: all((one.id, gone.id) in given_up for one in self.living for gone in peers))

    async def start(self, peer: SimPeer) -> None:
        peer.start()
        await self.until(lambda: peer.serving)

    # --- the disks

    def key(self, peer: SimPeer, name: bytes) -> bytes:
        """The row key of the fragment that a holder is to have."""
        assert self.epoch.code is not None
        index = self.holders(name).index(peer)
        return chunk_key(fragment_name(self.epoch.code.k, index, name), PARTITION_POWER)

    def extent(self, peer: SimPeer, key: bytes) -> Extent | None:
        """Where a fragment is, if its row is live and its bytes are intact."""
        try:
            state, extent = decode_chunk_row(key, peer.disk.tables["fragments"].get(key, b""))
        except Corrupt:
            return None
        return (
            extent
            if state == LIVE and extent in peer.disk.extents and peer.disk.name_in(extent) == key[2:]
            else None
        )

    def references(self, peer: SimPeer, key: bytes) -> list[bytes]:
        return [one for one, _ in peer.disk.tables["fragment_refs"].scan(key, key + KEYS_END, 100)]

    def has(self, peer: SimPeer, name: bytes) -> bool:
        key = self.key(peer, name)
        return self.extent(peer, key) is not None and bool(self.references(peer, key))

    def whole(self, names: Iterable[bytes]) -> bool:
        return all(self.has(peer, name) for name in names for peer in self.holders(name))

    def erase(self, peer: SimPeer, key: bytes, *tables: str) -> None:
        """Let a fragment's rows vanish from these tables."""
        for table in tables:
            for found, _ in peer.disk.tables[table].scan(key, key + KEYS_END, 100):
                del peer.disk.tables[table][found]

    def empty(self, peer: SimPeer) -> bool:
        tables = [table for kind in BOTH for table in (kind.chunks, kind.refs)]
        return not peer.disk.extents and not any(peer.disk.tables[table] for table in tables)

    def reports_nothing(self) -> bool:
        """Whether no running peer tells `status` of anything that may be missing."""
        words = ("behind", "fetching", "hints", "missing", "damaged", "damaged_rows")
        reports: list[dict[str, Any]] = [dict(self.healing(peer).info()) for peer in self.living]
        return not any(report[word] for report in reports for word in words)

    async def heals(self, names: list[bytes], deadline_s: float = 40.0) -> None:
        """Wait until the peers report nothing, which they must not do before every holder has its fragment (P7)."""
        end_s = self.world.loop.time() + deadline_s
        while not self.whole(names):
            assert not self.reports_nothing(), "P7: nothing is reported, but a fragment is missing"
            assert self.world.loop.time() < end_s, "fragments stay missing"
            await asyncio.sleep(0.02)
        await self.until(self.reports_nothing)

    async def calm(self) -> None:
        await self.until(
            lambda: (
                self.reports_nothing()
                and not any(self.healing(one).anti_entropy.queue() for one in self.living)
            )
        )


def simulate(
    scenario: Callable[[Repairing], Awaitable[None]],
    peers: int = 3,
    code: str | None = "2+1",
    unsafe: str = "",
) -> None:
    cluster = Repairing(peers)
    world = cluster.world

    async def main() -> None:
        await cluster.found()
        gossip = asyncio.create_task(world.belief.run())
        if code:
            await cluster.set_code(code)
        await cluster.calm()
        await scenario(cluster)
        gossip.cancel()

    try:
        with as_system(), without(unsafe):
            world.loop.run(main())
    finally:
        assert not world.cluster.failures
