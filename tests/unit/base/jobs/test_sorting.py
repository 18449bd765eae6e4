"""The external sort returns every entry in order, however much room its scratch file has."""

import asyncio
import random

import pytest

from atoll.errors import Corrupt
from peer.base.jobs import sorting
from peer.base.jobs.sorting import Sorter
from tools.lab.sim.machine.scratch import MemoryScratch


@pytest.mark.parametrize("seed", range(20))
def test_entries_of_any_length_come_back_sorted(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(sorting, "BLOCK_BYTES", rng.choice([1, 7, 100]))

    async def scenario() -> None:
        room = rng.choice([0, 3000, 1 << 20])
        sorter, entries = Sorter(MemoryScratch(room), run_bytes=1000), []
        while len(entries) < 200 and await sorter.make_room():
            entries.append(rng.randbytes(rng.choice([0, 1, 5, 300])))
            sorter.add(entries[-1])
        assert (len(entries) == 200) == (room == 1 << 20)
        assert await sorter.take(3) + await sorter.take(1000) == sorted(entries)

    asyncio.run(scenario())


def test_a_damaged_run_is_never_skipped() -> None:
    async def scenario() -> None:
        sorter = Sorter(MemoryScratch(rots=True), run_bytes=1)
        for entry in (b"a", b"b"):
            sorter.add(entry)
            await sorter.make_room()
        for _ in range(2):
            with pytest.raises(Corrupt):
                await sorter.peek()

    asyncio.run(scenario())
