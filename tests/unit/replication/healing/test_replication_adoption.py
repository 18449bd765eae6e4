"""Adoption on a disk that refuses a row: `peer.replication.healing.adoption`."""

import asyncio
from contextlib import nullcontext
from itertools import islice
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import AtollError, Full, Unavailable
from peer.base.buffers import BufferPool
from peer.replication.healing.adoption import RECORDS_PER_STEP, Adoption

RECORDS = [
    (bytes([number]) * 32, SimpleNamespace(record_bytes=10)) for number in range(RECORDS_PER_STEP + 10)
]
REFUSED = RECORDS[5][0]


class Disk:
    """One segment with all records. So many reads fail first."""

    def __init__(self, failures: int) -> None:
        self.done: list[int] = []
        self.failures = failures

    def segments(self) -> list[int]:
        return [1]

    def scan(self, segment: int, buffer: object) -> Any:
        return iter(RECORDS)

    def read_records(self, records: Any, most: int, told: Any) -> None:
        self.failures -= 1
        told(Unavailable("the read failed") if self.failures >= 0 else list(islice(records, most)))

    def adopt(self, extent: object) -> None: ...

    def adopted(self, segment: int) -> None:
        self.done.append(segment)


class Store:
    """Refuses one chunk the first time."""

    def __init__(self) -> None:
        self.names: set[bytes] = set()
        self.refused = False
        self.damage = self

    def of(self, name: bytes) -> Store:
        return self

    def adopt(self, name: bytes, extent: object, told: Any) -> None:
        """Give a record a row. The first attempt for REFUSED fails, as the disk is full."""
        if name == REFUSED and not self.refused:
            self.refused = True
            told(Full("the disk is full"))
            return
        new = name not in self.names
        self.names.add(name)
        told(new)


@pytest.mark.parametrize("failed_reads", [0, 1])
def test_a_segment_is_adopted_only_after_a_row_that_a_full_disk_refused_is_written(failed_reads: int) -> None:
    """Goal (ADOPT-1): a segment counts as adopted only once every chunk in it has a row, also if the disk was full or
    unreadable for a while."""

    async def scenario() -> None:
        disk, store = Disk(failed_reads), Store()
        rows = SimpleNamespace(
            cache=SimpleNamespace(cold=False), commit=lambda writes, told: told(None), together=nullcontext
        )
        pool = BufferPool(1, chunk_bytes=4096)
        env: Any = SimpleNamespace(now=lambda: 0.0, future=asyncio.get_running_loop().create_future)
        storage: Any = SimpleNamespace(rows=rows, disk=disk, pool=pool)
        ended: list[bool] = []
        adoption = Adoption(env, storage, store, lambda: ended.append(True))  # type: ignore[arg-type]
        refusals = 0
        for _ in range(10):
            try:
                await adoption.step()
            except AtollError:
                refusals += 1
                assert disk.done == [] and not ended
        assert refusals == 1 + failed_reads and disk.done == [1] and ended == [True]
        assert store.names == {name for name, _ in RECORDS} and pool.stats.lent == 0

    asyncio.run(scenario())
