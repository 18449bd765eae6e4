"""The count of a large disk's chunks is exact, whatever is deleted meanwhile."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from peer.replication.chunks.rows import NAME_END
from peer.runtime import census
from peer.storage.chunkfiles import ChunkFiles
from tests.support.replication_chunks import Store, simulate_stores
from tests.support.replication_world import World


def test_each_row_is_counted_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (CENSUS-1): chunks are deleted before and behind the cursor, and while the scan passes them."""
    monkeypatch.setattr(census, "ROWS_A_STEP", 4)
    with (tmp_path / "00000001.seg").open("wb") as segment:
        segment.truncate(64 << 20)
    files = ChunkFiles(tmp_path)
    files.open((), print, newest=1)

    async def scenario(world: World, a: Store, b: Store, c: Store) -> None:
        for number in range(20):
            await a.put(b"%d" % number * 300)
        await asyncio.sleep(1)
        store, keys = a.chunks.store, list(a.peer.disk.tables["chunks"])
        monkeypatch.setattr(a.files, "unnamed", files.unnamed)
        counting = census.Census(a.peer.env, a.rows, files, store, 1)
        counting.begin()
        counting.step()
        for key in (keys[0], keys[5], keys[15]):
            store.remove(key, print, [one[NAME_END:] for one in a.peer.disk.tables["refs"]])
        extent = store.find(keys[16][2:])
        assert extent is not None
        store.quarantine(keys[16][2:], extent)
        counting.step()
        await asyncio.sleep(1)
        assert files.counting
        await counting.run(a.peer.replica.throttle)
        assert (files.counting, files.stats["live_count"], store.damaged) == (False, 17, 1)

    try:
        simulate_stores(scenario)
    finally:
        files.close()


def test_the_highest_id_is_believed_only_if_the_last_start_wrote_it(tmp_path: Path) -> None:
    """Goal (CENSUS-3): an earlier version may have run in between."""

    async def scenario(world: World, a: Store, b: Store, c: Store) -> None:
        files = ChunkFiles(tmp_path)
        starts = [census.Census(a.peer.env, a.rows, files, a.chunks.store, boot) for boot in (1, 2, 3)]
        assert starts[0].newest() is None
        await starts[0].keep_newest()
        assert (starts[1].newest(), starts[2].newest()) == (0, None)
        await starts[1].forget_newest()
        assert starts[1].newest() is None

    simulate_stores(scenario)
