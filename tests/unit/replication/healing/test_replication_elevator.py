"""Scrub reads every live record in the order of the disk, whatever becomes of its scratch file, its rows or its process."""

import asyncio
import random
import tracemalloc
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import pytest

from atoll.errors import Corrupt, Full, Unavailable
from peer.base.buffers import Buffer
from peer.base.jobs import sorting
from peer.replication.chunks.rows import END, KEYS_END, RowKey, named_extents
from peer.replication.env import durable
from peer.replication.healing import scrub as scrub_module
from peer.replication.healing.elevator import Position, Sweep
from peer.replication.healing.scrub import Scrub
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.records import Extent, pack_trailer
from peer.storage.rows import FRAGMENTS_FORMAT
from peer.storage.scratch import ScratchFile
from peer.storage.segments import Limits
from tests.support.bare_parts import bare_storage
from tests.support.effort import few
from tests.support.replication.chunks import Store, name_of, simulate_stores
from tests.support.replication.collected import Collected
from tests.support.replication.world import KEY, SimPeers
from tools.lab.sim.machine.scratch import MemoryScratch

ATTEMPT = bytes(20)
RECORDS = 60


class Disk:
    """One peer with copies and fragments in turn, and the extents that its scrub has `read`."""

    def __init__(self, store: Store) -> None:
        self.store, self.scratch = store, MemoryScratch()
        self.read: list[Extent] = []
        self._dataset = Collected(store, walks=False).dataset
        store.files.verify = lambda extent, *rest: (self.read.append(extent), store.files.read(extent, *rest))

    async def put(self, number: int) -> None:
        data = b"%03d" % number * (10 + number)
        name, total = name_of(data), b""
        if number % 2:
            data += pack_trailer(name, 2, 0, 2 * len(data))
            name, total = b"\2\0" + name, name_of(data)
        with self.store.pool.take_blocking(0) as lease:
            lease.fill(data)
            put = self.store.chunks.store.of(name).put
            await durable(self.store.peer.env, lambda done: put(lease, name, ATTEMPT, KEY, done, sum=total))

    @property
    def live(self) -> list[Extent]:
        return sorted(extent for _, extent in named_extents(self.store.rows))

    def restart(self) -> None:
        store = self.store
        storage = bare_storage(store.rows, store.files, store.pool, scratch=self.scratch)
        self.scratch.data = b""
        self.scrub = Scrub(store.peer.replica, storage, store.chunks.store, self._dataset, lambda key: None)

    async def run(self, records: int = 1000) -> bool:
        """Scrub until so many more records are read. Return whether the pass has ended."""
        goal = len(self.read) + records
        while len(self.read) < goal and not self.scrub.detail["passes"]:
            with suppress(Corrupt):
                await self.scrub.step()
            await asyncio.sleep(0.01)
        return bool(self.scrub.detail["passes"])


@pytest.fixture
def simulate(monkeypatch: pytest.MonkeyPatch) -> Callable:
    for name, value in {"ROWS_PER_STEP": 5, "CHUNKS_PER_STEP": 4, "KEEP_EVERY_S": 0}.items():
        monkeypatch.setattr(scrub_module, name, value)
    monkeypatch.setattr(sorting, "RUN_BYTES", 1000)
    monkeypatch.setattr(sorting, "BLOCK_BYTES", 150)

    def run(scenario: Callable) -> None:
        async def filled(world: SimPeers, a: Store, b: Store, c: Store) -> None:
            disk = Disk(a)
            await durable(a.peer.env, lambda done: a.rows.commit([], done, FRAGMENTS_FORMAT))
            for number in range(RECORDS):
                await disk.put(number)
            disk.restart()
            await scenario(disk)

        simulate_stores(filled)

    return run


@pytest.mark.parametrize("restarts", [False, True])
def test_all_is_read_once_in_order_without_lookups_and_progress_counts_bytes(
    simulate: Callable, restarts: bool
) -> None:
    async def scenario(disk: Disk) -> None:
        tables, get = set(), disk.store.rows.get
        disk.store.rows.get = lambda table, key: (tables.add(table), get(table, key))[1]
        while not await disk.run(1):
            if restarts:
                disk.restart()
            part = sum(extent.length for extent in disk.read) / sum(extent.length for extent in disk.live)
            assert disk.scrub.passing()[0] == pytest.approx(min(part, 0.99))
            assert tables <= {"meta"}
        assert disk.read == disk.live and len(disk.read) == RECORDS and not disk.scratch.data

    simulate(scenario)


@pytest.mark.parametrize("trouble", ["no room", "little room", "rot", "too many runs"])
def test_a_pass_needs_no_scratch_file(
    simulate: Callable, monkeypatch: pytest.MonkeyPatch, trouble: str
) -> None:
    async def scenario(disk: Disk) -> None:
        disk.scratch.room = {"no room": 0, "little room": 1200}.get(trouble, 1 << 20)
        disk.scratch.rots = trouble == "rot"
        monkeypatch.setattr(sorting, "MAX_RUNS", 2 if trouble == "too many runs" else 100)
        assert await disk.run()
        assert sorted(disk.read) == disk.live != disk.read

    simulate(scenario)


@pytest.mark.parametrize("seed", range(few(4, 100)))
def test_no_record_is_skipped_when_room_and_cursor_change_with_restarts(
    simulate: Callable, seed: int
) -> None:
    """Goal (SCRUB-2), also if the stored cursor is a plain key, up to which the rows have been read in order."""

    async def scenario(disk: Disk) -> None:
        rng, notes = random.Random(seed), disk.store.peer.replica.notes
        extents = dict(named_extents(disk.store.rows))
        while not await disk.run(rng.randint(1, 12)):
            phase, cursor, began_us = notes.load(b"scrub", None)
            if (table := {0: "chunks", 4: "fragments"}.get(phase)) and rng.random() < 0.3:
                for key, _ in disk.store.rows.scan(table, cursor, KEYS_END, 3):
                    disk.read.append(extents[key[2:]])
                    await notes.keep(b"scrub", [phase, key + b"\0", began_us])
            disk.scratch.room = rng.choice([0, 600, 1 << 20])
            disk.restart()
        assert sorted(set(disk.read)) == disk.live

    simulate(scenario)


def test_a_moved_record_is_followed_and_a_deleted_one_is_no_damage(simulate: Callable) -> None:
    async def scenario(disk: Disk) -> None:
        await disk.run(1)
        files, store = disk.store.files, disk.store.chunks.store
        deleted, moved = (files.records[extent] for extent in disk.live[-2:])
        for record in (deleted, moved):
            store.of(record.name).remove(store.key_of(record.name), lambda size: None, [ATTEMPT])
        await disk.put(RECORDS - 1)
        files.rot(moved.name)
        deleted.state, deleted.name = "punched", b""  # reads as damaged
        assert await disk.run()
        deleted.state = "unnamed"
        assert (disk.scrub.detail["bad_chunks"], store.damaged, store.fragments.damaged) == (1, 0, 1)

    simulate(scenario)


def test_a_record_whose_read_fails_is_read_again(simulate: Callable) -> None:
    async def scenario(disk: Disk) -> None:
        await disk.run(1)
        verify, disk.store.files.verify = disk.store.files.verify, lambda *call: call[-1](Unavailable("busy"))
        with pytest.raises(Unavailable):
            await disk.run()
        disk.store.files.verify = verify
        assert await disk.run() and disk.read == disk.live

    simulate(scenario)


@pytest.mark.parametrize("count", [5000, pytest.param(200_000, marks=pytest.mark.slow)])
def test_a_sweep_sorts_in_a_real_file_with_little_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    async def scenario() -> None:
        scratch = ScratchFile(tmp_path, lambda: None)
        sweep = Sweep(Position(RowKey(False, b"")), scratch)
        await scratch.append(b"starts the thread")
        tracemalloc.start()
        for number in range(count):
            sweep.add(bytes(32), Extent(number * 7919 % count, 0, 1))
            await sweep.collected(RowKey(False, b"key"))
        await sweep.collected(END)
        for number in range(count):
            assert await sweep.peek() == (bytes(32), Extent(number, 0, 1))
            sweep.advance()
        assert await sweep.peek() is None and not list(tmp_path.iterdir())
        assert tracemalloc.get_traced_memory()[1] < 40 * count
        await scratch.clear()

    monkeypatch.setattr(sorting, "RUN_BYTES", 5 * count)
    monkeypatch.setattr(sorting, "BLOCK_BYTES", count // 4)
    try:
        asyncio.run(scenario())
    finally:
        tracemalloc.stop()


def test_the_scratch_file_takes_no_room_below_the_floor_and_reports_errors(tmp_path: Path) -> None:
    with pytest.raises(Full):
        asyncio.run(ScratchFile(tmp_path, lambda: "below the floor").append(b"data"))
    with pytest.raises(Unavailable):
        asyncio.run(ScratchFile(tmp_path / "gone", lambda: None).append(b"data"))


def test_an_erased_record_fails_but_is_not_counted_as_damage_before_its_row_is_read(tmp_path: Path) -> None:
    limits, buffer, name = Limits(floor=0, smallest=8 << 20), Buffer(4096), name_of(b"data")
    with closing(ChunkFiles(tmp_path, options=ChunkOptions(limits), may_sum=lambda: True)) as files:
        files.open([], print)
        buffer.payload(4)[:] = b"data"
        extent = files.append(buffer, 4, name)
        with next(tmp_path.glob("*.open")).open("r+b") as segment:
            segment.write(bytes(4096))
        with pytest.raises(Corrupt):
            files.read(extent, name, buffer, direct=True)
        assert files.stats["corrupt"] == 0
