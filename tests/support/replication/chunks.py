"""Chunk stores for peers on virtual time, with files in memory and bulk transfers over the simulated network.

`simulate_stores` runs a scenario with one `Store` for each peer. Afterwards it checks that every buffer is back in its pool,
that every extent is named or released, and that no row ever named unsynced bytes (CHUNK-1).
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial, partialmethod
from typing import Annotated, Any, NamedTuple

import pytest
from blake3 import blake3

from atoll.errors import AtollError, Corrupt, Full, NotFound
from peer.base.buffers import Buffer, BufferPool, Lease
from peer.network.rpc.bulksocket import LEND, LONGEST_S
from peer.replication import fields
from peer.replication.chunks import headers
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.ranges import answer_range, on_read_range
from peer.replication.chunks.rows import (
    LIVE,
    QUARANTINED,
    chunk_key,
    decode_chunk_row,
    encode_chunk_row,
    named_extents,
)
from peer.replication.chunks.store import ChunkStore, answer_to
from peer.replication.env import Env, Write, answer_later
from peer.replication.fragments import holder
from peer.replication.garbage.attempts import ATTEMPT_BYTES
from peer.replication.hints import Hints
from peer.replication.messages import ABSTAIN, DECODERS, FAILED, MISSING, OK, ReadRange
from peer.storage.records import TRAILER_BYTES, Extent, has_sum, lay_out, unpack_trailer
from tests.support.replication.pools import OverwritingPool
from tests.support.replication.world import POWER, Peer, Scenario, SimPeers, simulate
from tests.support.waiting import until
from tools.lab.sim.machine.bulk import Transfer
from tools.lab.sim.machine.disk import SimRows
from tools.lab.sim.machine.extents import spoil_around

BULK = 91
CHUNK_BYTES = 512 * 1024
POOL = 6
CAPACITY = 100 << 20
SMALL = b"small " * 100
LARGE = b"large " * 60_000
"""Too large for a message, so it is sent by bulk transfer."""

BYTES = pytest.mark.parametrize("data", [SMALL, LARGE], ids=["small", "large"])


class Bulk(NamedTuple):
    """A bulk transfer as a single message."""

    tag: fields.Tag
    header: Annotated[Any, lambda value: value]
    data: Annotated[Any, lambda value: value]


DECODERS[BULK] = fields.Decoder("BULK", Bulk, grows=False)


def name_of(data: bytes) -> bytes:
    return bytes(blake3(data).digest())


@dataclass
class Record:
    """The state of an extent: written, synced, then named or abandoned, and finally unnamed."""

    name: bytes
    data: bytearray
    state: str = "synced"
    sum: bytes = b""
    """Of a fragment."""


class MemoryFiles:
    """One peer's chunk files. Each operation reads its buffer as late as possible, to find buffers that were reused too
    early."""

    def __init__(self, peer: Peer) -> None:
        self._peer = peer
        self.records: dict[Extent, Record] = {}
        self.full = False
        self.append_s = 0.002
        self.read_s = 0.001
        self._next = 0

    is_cold = False

    def peek(self, extent: Extent, name: bytes, buffer: Buffer, wanted: range | None) -> bool:
        """There is no page cache, so each read takes the disk's time."""
        return False

    def name_of(self, buffer: Buffer, length: int, done: Callable[[bytes], None]) -> None:
        self._later(0.001, lambda: done(name_of(bytes(buffer.payload(length)))))

    def append(
        self,
        buffer: Buffer,
        length: int,
        name: bytes,
        done: Callable[[Any], None],
        *,
        leeway: float = 0,
        sync: bool = True,
    ) -> None:
        def act() -> None:
            if self.full:
                return done(Full("the simulated files are full"))
            data = bytes(buffer.payload(length))
            assert has_sum(data, name[-32:]), "the buffer was reused before its bytes were written"
            self._next += 1
            extent = Extent(1, self._next << 20, length)
            self.records[extent] = Record(
                name[:34], bytearray(data), "synced" if sync else "written", name[34:]
            )
            return done(extent)

        self._later(self.append_s, act)

    def sync(self, extents: list[Extent], done: Callable[[None], None]) -> None:
        def act() -> None:
            for extent in extents:
                assert self.records[extent].state == "written"
                self.records[extent].state = "synced"
            done(None)

        self._later(self.append_s, act)

    def read(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[Any], None], *, verify: bool = True
    ) -> None:
        def act() -> None:
            record = self.records.get(extent)
            if record is None or record.state in ("abandoned", "unnamed"):
                return done(NotFound("the extent is gone"))
            buffer.payload(len(record.data))[:] = record.data
            if record.name != name or (verify and not has_sum(bytes(record.data), record.sum or name)):
                return done(Corrupt("the bytes do not match their name"))
            lay_out(buffer.record, name + record.sum, len(record.data))
            return done(len(record.data))

        self._later(self.read_s, act)

    def read_range(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[Any], None], wanted: range
    ) -> None:
        def read(result: Any) -> None:
            if isinstance(result, int):
                spoil_around(wanted, name, buffer.payload(result))
            done(result)

        self.read(extent, name, buffer, read)

    verify = read
    read_unverified = partialmethod(read, verify=False)

    def waste(self, done: Callable[[Any], None]) -> None:
        self._later(0.001, lambda: done({}))

    def reclaim(self, segment: int, buffer: Buffer, named: Any, done: Callable[[Any], None]) -> None:
        raise AssertionError("nothing is wasted here")

    def named(self, extent: Extent) -> None:
        assert self.records[extent].state == "synced"
        self.records[extent].state = "named"

    def abandon(self, extent: Extent) -> None:
        assert self.records[extent].state in ("written", "synced"), "abandoned although a row names it"
        self.records[extent].state = "abandoned"

    def unnamed(self, extent: Extent) -> None:
        assert self.records[extent].state == "named", "let go twice"
        self.records[extent].state = "unnamed"

    def states(self, name: bytes) -> list[str]:
        """The states of all copies of a chunk that were written here."""
        return [record.state for record in self.records.values() if record.name == name]

    def rot(self, name: bytes) -> None:
        """Flip a bit in every named copy."""
        for record in self.records.values():
            if record.name == name and record.state == "named":
                record.data[len(record.data) // 2] ^= 1

    def _later(self, delay_s: float, act: Callable[[], None]) -> None:
        self._peer.env.call_later(delay_s, act)


class WatchedRows:
    """Rows that fail if a commit names unsynced bytes (CHUNK-1)."""

    def __init__(self, rows: SimRows, files: MemoryFiles) -> None:
        self._rows = rows
        self._files = files
        self.get, self.scan, self.heads, self.last = rows.get, rows.scan, rows.heads, rows.last
        self.cache, self.together, self.around = rows.cache, rows.together, rows.around

    @property
    def format(self) -> int:
        return self._rows.format

    @property
    def sequence(self) -> int:
        return self._rows.sequence

    @property
    def roomy(self) -> bool:
        return self._rows.roomy

    @property
    def read_only(self) -> bool:
        return self._rows.read_only

    @property
    def congested(self) -> bool:
        return self._rows.congested

    @property
    def saturated(self) -> bool:
        return self._rows.saturated

    def commit(
        self, writes: Sequence[Write], done: Callable[[AtollError | None], None], least_format: int = 0
    ) -> None:
        for table, key, row in writes:
            if table in ("chunks", "fragments") and row is not None:
                state, extent = decode_chunk_row(key, row)
                was_quarantined = self._rows.get(table, key) == encode_chunk_row(key, QUARANTINED, extent)
                assert state != LIVE or was_quarantined or self._files.records[extent].state == "synced", (
                    "CHUNK-1: named before it was synced"
                )
        self._rows.commit(writes, done, least_format)


class Lingering(Transfer):
    """A transfer into a view whose thread writes once more after it was cancelled, as BULK-1 allows."""

    def __init__(self, done: Callable[[Any], None], env: Env, into: memoryview) -> None:
        super().__init__(done)
        self._env, self._into = env, into

    def cancel(self) -> None:
        def end() -> None:
            if not self.ended:
                self._into[:] = b"\xdd" * len(self._into)
                Transfer.cancel(self)

        self._env.call_later(0.01, end)


class SimBulk:
    """The bulk transfers of one peer on virtual time, in place of `BulkClient` and `BulkService`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.on_progress: list[Callable[[str], None]] = []
        self.headers: list[tuple[Any, ...]] = []
        self.link_s = 0.0
        """The duration of each transfer. Its bytes move steadily, until `stuck_at_s` if that is earlier."""
        self.stuck_at_s = float("inf")

    def moved(self, member_id: str) -> None:
        for listener in self.on_progress:
            listener(member_id)

    def call(
        self, member_id: str, header: tuple[Any, ...], payload: memoryview | None, into: Buffer | memoryview | None,
        silence_s: float, done: Callable[[Any], None],
    ) -> Transfer:  # fmt: skip
        peer = self._store.peer
        transfer = Lingering(done, peer.env, into) if isinstance(into, memoryview) else Transfer(done)
        self.headers.append(header)
        self._move(transfer, member_id, silence_s)

        def send() -> None:
            if not transfer.ended:
                data = None if payload is None else bytes(payload)
                link = peer.world.network.link(peer.id, peer.env)
                link.call(member_id, (BULK, 0, header, data), silence_s, arrived)

        def arrived(reply: Any) -> None:
            if transfer.ended or isinstance(reply, AtollError):
                return transfer.end(reply)
            answer, data = reply
            if into is not None and data is not None:
                (into.payload() if isinstance(into, Buffer) else into)[: len(data)] = data
            return transfer.end((answer, len(data or b"")))

        if self.link_s < self.stuck_at_s:
            peer.env.call_later(self.link_s or 0.0005, send)
        return transfer

    def _move(self, transfer: Transfer, member_id: str, silence_s: float) -> None:
        """Report progress every quarter of a second until the bytes have moved or are stuck, and apply the deadlines
        (BULK-4)."""
        env = self._store.peer.env
        moves_s = min(self.link_s, self.stuck_at_s)
        env.call_later(min(moves_s + silence_s, LONGEST_S), transfer.cancel)
        for quarter in range(1, int(4 * moves_s) + 1):
            env.call_later(quarter / 4, lambda: transfer.ended or self.moved(member_id))

    def serve(self, message: Bulk, reply: Callable[[Any], None]) -> None:
        header = headers.decode(message.header)
        if isinstance(header, headers.GetChunk):
            self._get(header.name, reply)
        elif isinstance(header, headers.GetFragment):
            self._get(header.record, reply, lend=message.header[0] == LEND or header.unverified)
        elif isinstance(header, headers.GetRange):
            self._get_range(header.name, range(header.start, header.stop), reply)
        else:
            answer_later(self._store.peer.env, partial(self._put, header, message.data), reply, "bulk put")

    async def _put(self, put: Any, data: bytes, reply: Callable[[Any], None]) -> None:
        tag, attempt, back = put.tag, put.attempt, put.back
        store = self._store
        replica = store.peer.replica
        if tag > replica.tag:
            await replica.epochs.catch_up(tag)
        if not replica.identity.confirmed:
            return reply(((ABSTAIN, "its identity is not confirmed yet"), None))
        with store.replica_pool.take_blocking(0) as lease:
            lease.fill(data)
            more: dict[str, Any]
            if isinstance(put, headers.PutChunk):
                name, more = put.name, {"instead_of": put.instead_of}
            else:
                name, more = holder.complete(put, lease, replica.epoch), {"sum": put.sum}
            its = store.chunks.store.of(name)
            keep = its.write if isinstance(put, headers.UNCONFIRMED) else its.put
            return keep(
                lease, name, attempt, back, lambda error: reply((answer_to(error), None)), tag=tag, **more
            )

    def _get_range(self, name: bytes, wanted: range, reply: Callable[[Any], None]) -> None:
        store = self._store

        def read(lease: Lease, result: int | AtollError) -> None:
            if isinstance(result, int):
                return reply((answer_range(lease, name, result, wanted), store.garble(bytes(lease.data))))
            return reply(((MISSING,) if isinstance(result, NotFound) else answer_to(result), None))

        with store.replica_pool.take_blocking(0) as lease:
            store.chunks.store.of(name).read(name, lease, read, wanted=wanted)

    def _get(self, name: bytes, reply: Callable[[Any], None], *, lend: bool = False) -> None:
        store = self._store
        extent = store.chunks.store.of(name).find(name)
        if extent is None:
            return reply(((MISSING,), None))

        if lend:
            record = store.files.records[extent]
            length = unpack_trailer(bytes(record.data)).length
            return reply(((OK, length, record.sum), bytes(record.data[:-TRAILER_BYTES])))

        def read(lease: Lease, result: int | AtollError) -> None:
            if isinstance(result, int) and len(name) > 32:
                return reply((holder.strip(lease, result), store.garble(bytes(lease.data))))
            if isinstance(result, int):
                return reply(((OK,), store.garble(bytes(lease.select(result)))))
            if isinstance(result, Corrupt):
                store.chunks.store.of(name).quarantine(name, extent)
            return reply(((FAILED, "Corrupt", "damaged here"), None))

        with store.replica_pool.take_blocking(0) as lease:
            return store.files.read(extent, name, lease.buffer, lease.until(read))


class Store:
    """The chunk store of one peer, with its files, rows, buffers and transfers."""

    def __init__(self, peer: Peer) -> None:
        self.peer = peer
        self.files = MemoryFiles(peer)
        self.rows = WatchedRows(peer.rows, self.files)
        self.pool = OverwritingPool(POOL, name="client", chunk_bytes=CHUNK_BYTES)
        self.replica_pool = BufferPool(POOL * 4, name="replica", chunk_bytes=CHUNK_BYTES)
        self.bulk = SimBulk(self)
        self.garble: Callable[[bytes], bytes] = bytes
        self.siblings: set[str] = set()
        attempts = peer.replica.attempts
        hints = Hints(
            peer.env,
            self.rows,
            CAPACITY,
            lambda key, callback: attempts.at_end(key[-ATTEMPT_BYTES:], callback),
        )
        store = ChunkStore(peer.env, self.rows, self.files, peer.replica, self.replica_pool, hints)
        self.chunks = Chunks(
            peer.env, peer.replica, store, self.bulk, self.pool, self.replica_pool, lambda: self.siblings
        )
        peer.replica.serve(Bulk, self.bulk.serve, votes=False)
        peer.replica.serve(ReadRange, partial(on_read_range, store, self.replica_pool))

    async def put(self, data: bytes, attempt: bytes = b"attempt1", back: bytes = b"back") -> bytes:
        """Store the bytes as one chunk; return its name. The buffer is overwritten as soon as it is released."""
        with await self.pool.take(30) as lease:
            lease.fill(data)
            return await self.chunks.put(lease, attempt, back)

    async def get(self, name: bytes) -> bytes:
        return await self.chunks.load(name)

    async def append(self, data: bytes) -> Extent:
        """Write the bytes to this store's files, without a row."""
        written = self.peer.env.future()
        with await self.pool.take(1) as lease:
            lease.fill(data)
            self.files.append(lease.buffer, len(data), name_of(data), written.set_result)
            extent: Extent = await written
        return extent

    def holds(self, name: bytes) -> bool:
        """Whether a live row on the disk names intact bytes."""
        key = chunk_key(name, POWER)
        try:
            state, extent = decode_chunk_row(key, self.peer.disk.tables["chunks"].get(key, b""))
        except Corrupt:
            return False
        return state == LIVE and name_of(bytes(self.files.records[extent].data)) == name

    def references(self, name: bytes) -> list[bytes]:
        """The attempts that reference a chunk, as stored on the disk."""
        key = chunk_key(name, POWER)
        return [row[len(key) :] for row in self.peer.disk.tables["refs"] if row.startswith(key)]

    @property
    def pools(self) -> list[BufferPool]:
        return [self.pool, self.replica_pool, *self.chunks.fragments.pools]

    @property
    def lent(self) -> int:
        return sum(pool.stats.lent for pool in self.pools)

    @property
    def released(self) -> int:
        """How often a buffer has returned to the pool for clients."""
        return self.pool.returned


def holding(stores: tuple[Store, ...], data: bytes) -> int:
    """The number of stores with an intact copy of these bytes."""
    return sum(store.holds(name_of(data)) for store in stores)


def owners_first(stores: tuple[Store, ...], name: bytes) -> list[Store]:
    """The stores, with the owners of the chunk first."""
    owners = stores[0].chunks.owners_of(name)
    return sorted(stores, key=lambda store: (store.peer.id not in owners, store.peer.id))


def simulate_stores(scenario: Scenario, peers: int = 3, *, founded: bool = True, disks: int = 1) -> None:
    """Run `scenario(world, *stores)`. Then check that all buffers are back and every extent is named or released."""

    async def run(world: SimPeers, *members: Peer) -> None:
        stores = [Store(peer) for peer in members]
        await scenario(world, *stores)
        world.join_up()
        await until(lambda: not any(store.lent for store in stores), 60)
        await asyncio.sleep(1)
        for store in stores:
            states = {record.state for record in store.files.records.values()}
            assert states <= {"named", "abandoned", "unnamed"}, "an extent was forgotten"

    simulate(run, peers, founded=founded, disks=disks)


def damaged_at_a_start(store: Store) -> int:
    """The number that the next start would report as `ChunkStore.damaged`."""
    found: list[None] = []
    list(named_extents(store.rows, lambda: found.append(None)))
    return len(found)
