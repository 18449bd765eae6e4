"""One seeded run of one peer's chunk store: clients store, read and delete while the power fails.

Checked: an acknowledged chunk or fragment that no client deleted reads back whole after any number of crashes (P2). No read
ever returns wrong bytes (P5). The segments' state machine never breaks one of its invariants.
"""

import asyncio
from collections import Counter
from typing import Any

from blake3 import blake3

from atoll.errors import Corrupt, NotFound
from peer.replication.chunks.rows import (
    BOTH,
    COPIES,
    LIVE,
    chunk_key,
    decode_chunk_row,
    encode_chunk_row,
    named_extents,
    tables_of,
)
from peer.replication.fragments.names import fragment_name
from peer.storage.records import Extent, pack_trailer
from peer.storage.segments import InvariantError
from tools.lab.sim.chunks.chunkfiles import SimChunkFiles, file_name
from tools.lab.sim.chunks.files import SimFiles
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.machines import Machine
from tools.lab.sim.machine.result import Result
from tools.lab.sim.machine.run import Run

POWER = 8
OPERATIONS = 400
ROWS_LOST = 0.15
"""The share of crashes in which the rows are lost as well."""


class ChunkWorld(Run):
    """The machine, the process on it, and what its clients know."""

    def __init__(self, seed: int, unsafe: frozenset[str] = frozenset()) -> None:
        super().__init__(seed, VirtualLoop(limit_s=600))
        self.unsafe = unsafe
        self.counts: Counter[str] = Counter()
        self.rng = self.stream("chunks")
        self.host = Machine(self, "peer", self.rng)
        self.files = SimFiles(self._later)
        self.acknowledged: dict[bytes, bytes] = {}  # name -> payload, not deleted
        self.done = 0
        self.adopting = False

    def run(self) -> Result:
        """Run the simulation to its end. A broken invariant becomes a problem, too. The `outcomes` are the `counts`."""
        try:
            self.simulate(self._main())
        except InvariantError as error:
            self.problems.append(f"InvariantError: {error}")
        return self.result(self.done, self.counts)

    def _later(self, act: Any) -> None:
        """Run `act` after a random time, so that disk operations end in any order."""
        slow = 20 if self.rng.random() < 0.1 else 1
        self.loop.call_later(0.0002 + 0.002 * slow * self.rng.random(), act)

    def _start(self) -> None:
        """Start a process on the machine's files and rows. Each row whose extent is lost adds a problem."""
        self.env, self.rows = self.host.boot()
        named = named_extents(self.rows)
        adopting = self.adopting and "scrub_before_adoption" not in self.unsafe
        self.chunks = SimChunkFiles(self.files, named, adopting=adopting, unsafe=self.unsafe)
        for name, extent, reason in self.chunks.lost:
            self.problems.append(f"lost after a crash: {name.hex()[:8]} at {extent}: {reason}")

    async def _adopt(self) -> None:
        """Recover from the loss of all rows: write a new row for each intact record, as adoption does. Before that,
        report every record as stray, as scrub would. The state machine should refuse to punch them; those that it
        queues are only counted, as "punched unadopted"."""
        machine = self.chunks.machine
        segments = sorted(segment.id for segment in machine.all.values() if segment.earlier)
        found = {segment: self.chunks.scan(segment) for segment in segments}
        for _, extent in (record for segment in segments for record in found[segment]):
            self.counts["punched unadopted"] += machine.stray(extent)
        self.chunks.pump(flush=True)
        await self.env.sleep(0.2)
        for segment in (one for one in segments if file_name(one) in self.files.names()):
            for name, extent in self.chunks.scan(segment):
                if self._find(name) is None:
                    await self._commit(name, extent)
                    machine.adopt(extent)
                    self.counts["adopted"] += 1
            machine.adopted(segment)
        self.adopting = False

    def _scrub(self) -> None:
        """Have the records of earlier starts punched that no row names (FRAG-8)."""
        named = set(named_extents(self.rows, kinds=[COPIES] if "scrub_chunks_only" in self.unsafe else BOTH))
        machine = self.chunks.machine
        for segment in sorted(segment.id for segment in machine.all.values() if segment.earlier):
            if file_name(segment) in self.files.names():
                strays = [extent for name, extent in self.chunks.scan(segment) if (name, extent) not in named]
                self.counts["strays"] += sum(machine.stray(extent) for extent in strays)

    def _check_everything(self) -> None:
        """Add a problem for each acknowledged chunk without a row, and for each row whose bytes cannot be read."""
        rows = dict(named_extents(self.rows))
        for name in sorted(self.acknowledged):
            if name not in rows:
                self.problems.append(f"acknowledged chunk {name.hex()[:8]} has no row")
        for name, extent in rows.items():
            try:
                self.chunks.read(extent, name)
                self.counts["read after a crash"] += 1
            except (Corrupt, NotFound) as error:
                self.problems.append(f"row without its bytes: {error}")

    async def _main(self) -> None:
        """Let clients work until a crash, then check everything; repeat that until enough operations are done or a
        problem is found. If the last crash loses the rows, nothing is checked after it."""
        self._start()
        while self.done < OPERATIONS and not self.problems:
            if self.adopting:
                await self._adopt()
            self._check_everything()
            if self.rng.random() < 0.3:
                self._scrub()
            clients = [self.env.spawn(self._client(), "client") for _ in range(6)]
            await asyncio.sleep(0.05 + 0.4 * self.rng.random() ** 2)
            for client in clients:
                client.cancel()
            await asyncio.gather(*clients, return_exceptions=True)
            self._crash()
        if not self.adopting:
            self._check_everything()

    def _crash(self) -> None:
        """Simulate a power loss, in some cases with the loss of all rows, and start the next process."""
        self.counts["crash"] += 1
        self.host.crash()
        self.files = self.files.crash(self.rng, self._later)
        if self.rng.random() < ROWS_LOST:
            for kind in BOTH:
                self.host.disk.tables[kind.chunks].clear()
            self.adopting = True
        self._start()

    async def _client(self) -> None:
        """One client: store, read and delete random chunks for ever."""
        while True:
            draw = self.rng.random()
            if draw < 0.45 or not self.acknowledged:
                await self._store()
            elif draw < 0.7:
                await self._read()
            else:
                await self._delete()
            self.done += 1
            if self.rng.random() < 0.05:
                self.chunks.pump(flush=True)

    async def _store(self) -> None:
        """Store a random chunk, a fragment, or a fragment and a chunk with the very same payload."""
        payload = self.rng.randbytes(self.rng.choice([10, 4000, 5000, 20_000, 60_000]))
        draw, chunk, index = self.rng.random(), self.rng.randbytes(32), self.rng.randrange(6)
        if draw < 0.5:
            payload += pack_trailer(chunk, 4, index, 4 * len(payload))
            await self._put(payload, fragment_name(4, index, chunk))
            self.counts["fragments"] += 1
        if draw > 0.4:
            await self._put(payload, b"")

    async def _put(self, payload: bytes, fragment: bytes) -> None:
        """Store the bytes, then the row. Only then it counts as acknowledged."""
        name = fragment or blake3(payload).digest()
        chunks = self.chunks
        extent = await self.env.answer(lambda done: chunks.append(payload, done, fragment))
        await self._commit(name, extent)
        chunks.machine.named(extent)
        self.acknowledged[name] = payload
        self.counts["stored"] += 1
        self.story.bytes(name)

    async def _read(self) -> None:
        """Read a random acknowledged chunk while other clients may delete it. Skips a chunk that has no row or cannot
        be pinned. Adds a problem if its bytes are overwritten or removed during the read."""
        name = self.rng.choice(sorted(self.acknowledged))
        payload, extent, machine = self.acknowledged[name], self._find(name), self.chunks.machine
        if extent is None:
            return
        pinned = "punch_under_reader" not in self.unsafe
        if pinned and not machine.pin(extent):
            self.counts["gone before it was pinned"] += 1
            return
        try:
            await self.env.sleep(0.01 * self.rng.random())  # the request waits for a thread
            found = self.chunks.read_pinned(extent, name)
            assert found == payload, "wrong bytes served"
            self.counts["read"] += 1
            self.story.bytes(name)
        except (Corrupt, FileNotFoundError) as error:
            self.problems.append(f"a reader found {extent} overwritten or gone: {error}")
        finally:
            if pinned and not self.env.dead and machine is self.chunks.machine:
                machine.unpin(extent)

    async def _delete(self) -> None:
        """Delete a random acknowledged chunk, if it has a row: first remove the row, then queue its bytes to be
        punched. A negative control does it the other way round."""
        name = self.rng.choice(sorted(self.acknowledged))
        extent, chunks = self._find(name), self.chunks
        if extent is None or self.acknowledged.pop(name, None) is None:
            return
        if "punch_before_removal" in self.unsafe:
            chunks.machine.unnamed(extent)
            chunks.pump(flush=True)
            await self.env.sleep(0.005)
        await self._commit(name, None)
        if "punch_before_removal" not in self.unsafe:
            chunks.machine.unnamed(extent)
        chunks.pump()
        self.counts["deleted"] += 1
        self.story.bytes(name)

    def _find(self, name: bytes) -> Extent | None:
        key = chunk_key(name, POWER)
        row = self.rows.get(tables_of(name).chunks, key)
        return None if row is None else decode_chunk_row(key, row)[1]

    async def _commit(self, name: bytes, extent: Extent | None) -> None:
        """Write or delete a row, and wait until that is durable."""
        key = chunk_key(name, POWER)
        write = tables_of(name).chunks, key, None if extent is None else encode_chunk_row(key, LIVE, extent)
        await self.env.answer(lambda done: self.rows.commit([write], done))


def run_chunk_seed(seed: int) -> Result:
    """Run one seed of the chunk store."""
    return ChunkWorld(seed).run()
