"""Leader and workers fill the batches of a folder, and claim nothing that still waits in one."""

import asyncio
from collections.abc import Sequence
from unittest.mock import AsyncMock, patch

from peer.services.backup.target.batches import CURRENT_WRITER, Batches
from peer.services.backup.target.folder_store import FolderStore
from tests.support.backup.schedules import contents, put, run
from tools.lab.sim.backup.target import MemoryStore
from tools.lab.sim.backup.world import BackupWorld

KEYS = 45


def test_batches_are_wider_than_the_lane_and_a_lone_change_is_prompt() -> None:
    sizes: list[int] = []
    by_peer: dict[MemoryStore, Batches[asyncio.Event]] = {}
    store_file, spinning = MemoryStore.put, asyncio.Event()

    async def commit(files: Sequence[asyncio.Event]) -> None:
        await spinning.wait()
        sizes.append(len(files))
        for synced in files:
            synced.set()

    async def batched(store: MemoryStore, name: str, data: bytes) -> None:
        if writer := CURRENT_WRITER.get():
            by_peer.setdefault(store, Batches(commit)).add(synced := asyncio.Event(), len(data), writer)
            async with writer.waiting():
                await synced.wait()
        await store_file(store, name, data)

    async def schedule(world: BackupWorld) -> None:
        await world._set(world._backup._replace(address="/copy"))
        assert await world.until_complete()
        with patch.object(MemoryStore, "put", batched):
            for number in range(KEYS):
                await put(world, number)
            assert not await world.until_complete(10.0)
            spinning.set()
            assert await world.until_complete(5.0) and all(contents(world, number) for number in range(KEYS))
            assert sum(sizes) == 2 * KEYS and len(sizes) <= 15, sizes
            await put(world, KEYS)
            assert await world.until_complete(5.0) and sizes[-2:] == [1, 1]

    with patch.object(FolderStore, "examine", AsyncMock(return_value="the folder's identity")):
        run(schedule, lanes=((1 << 20, 2), (1 << 62, 1)))
