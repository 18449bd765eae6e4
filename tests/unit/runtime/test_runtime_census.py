"""The count of a large disk's chunks is exact, whatever is deleted meanwhile."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from peer.replication.chunks.rows import LIVE, NAME_END, encode_chunk_row
from peer.runtime import census
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import Extent
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers


def test_each_row_is_counted_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (CENSUS-1): chunks are deleted before and behind the cursor, and while the scan passes them."""
    monkeypatch.setattr(census, "ROWS_A_STEP", 4)
    with (tmp_path / "00000001.seg").open("wb") as segment:
        segment.truncate(64 << 20)
    files = ChunkFiles(tmp_path, may_sum=lambda: True)
    files.open((), print, newest=1)

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for number in range(20):
            await a.put(b"%d" % number * 300)
        await asyncio.sleep(1)
        store, keys = a.chunks.store, list(a.peer.disk.tables["chunks"])
        monkeypatch.setattr(a.files, "unnamed", files.unnamed)
        counting = census.Census(a.peer.env, a.rows, files, store, 1, on_partition=AsyncMock())
        counting.begin()
        counting.step()
        for key in (keys[0], keys[5], keys[15]):
            store.remove(key, print, [one[NAME_END:] for one in a.peer.disk.tables["refs"]])
        extent = store.find(keys[16][2:])
        assert extent is not None
        store.quarantine(keys[16][2:], extent)
        counting.step()
        await asyncio.sleep(1)
        assert files.counting and 0 < counting.status(a.peer.replica).part < 0.9
        monkeypatch.setattr(type(a.rows.cache), "cold", True)
        await counting.run(a.peer.replica.throttle)
        assert (files.counting, files.stats["live_count"], store.damaged) == (False, 17, 1)
        counting.on_partition.assert_any_await(store, int.from_bytes(keys[8][:2]))
        assert counting.status(a.peer.replica) is None

    try:
        simulate_stores(scenario)
    finally:
        files.close()


def test_fragments_are_counted_once_beside_the_copies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal (CENSUS-1, CENSUS-2, FRAG-8): of ten fragments one is lost, and two are deleted during the count."""
    monkeypatch.setattr(census, "ROWS_A_STEP", 4)
    with (tmp_path / "00000001.seg").open("wb") as segment:
        segment.truncate(1 << 20)
    files = ChunkFiles(tmp_path, may_sum=lambda: True)
    files.open((), print, newest=2)

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        store, names = a.chunks.store, [bytes([n]) * size for size in (32, 34) for n in range(10)]
        for at, name in enumerate(names):
            key, extent = store.key_of(name), Extent(2 if at == 19 else 1, at << 12, len(name))
            a.peer.disk.tables[store.of(name).tables.chunks][key] = encode_chunk_row(key, LIVE, extent)
        monkeypatch.setattr(a.files, "unnamed", files.unnamed)
        counting = census.Census(a.peer.env, a.rows, files, store, 1, on_partition=AsyncMock())
        counting.begin()
        assert store.fragments.find(names[19]) is None
        for name in names[10:12]:
            store.fragments.remove(store.key_of(name), print)
            for _ in range(2):
                counting.step()
        await asyncio.sleep(1)
        await counting.run(a.peer.replica.throttle)
        assert (files.stats["live_count"], store.held_bytes, store.fragments.held_bytes) == (17, 320, 7 * 34)
        assert (store.damaged, store.fragments.damaged) == (0, 1)

    try:
        simulate_stores(scenario)
    finally:
        files.close()


def test_the_highest_id_is_believed_only_if_the_last_start_wrote_it(tmp_path: Path) -> None:
    """Goal (CENSUS-3): an earlier version may have run in between."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        files = ChunkFiles(tmp_path, may_sum=lambda: True)
        starts = [
            census.Census(a.peer.env, a.rows, files, a.chunks.store, boot, on_partition=AsyncMock())
            for boot in (1, 2, 3)
        ]
        assert starts[0].newest() is None
        await starts[0].keep_newest()
        assert (starts[1].newest(), starts[2].newest()) == (0, None)
        await starts[1].forget_newest()
        assert starts[1].newest() is None

    simulate_stores(scenario)
