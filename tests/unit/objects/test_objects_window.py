"""Goal (CONFIRM-3): each way to store several chunks confirms them before it returns, and one chunk needs no CONFIRM."""

import random

import pytest

from peer.objects.encryption.masters import Masters
from peer.replication.messages import CONFIRM
from tests.support.bare_parts import bare_objects
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers


class Body:
    def __init__(self, size: int) -> None:
        self._pieces = [b"", random.Random(size).randbytes(size)]

    async def read(self, *, few: bool = False) -> bytes:
        return self._pieces.pop()

    def holds_buffer(self, yes: bool) -> None: ...


@pytest.mark.parametrize("chunks", [1, 5])
@pytest.mark.parametrize("way", ["put", "unknown length", "part", "copy", "copied part"])
def test_several_chunks_are_confirmed_with_one_message(way: str, chunks: int) -> None:
    async def scenario(world: SimPeers, first: Store, second: Store) -> None:
        objects = bare_objects(first.peer.replica, first.chunks, first.pool, masters=Masters([bytes(32)]))
        await objects.keys.set_policy(True)
        size = chunks * objects.uploads.chunk_bytes
        for bucket in ("source", "box"):
            await objects.buckets.create(bucket, 1)
        await objects.put("source", b"key", Body(size), size=size, content_type="x/y")
        source = await objects.find("source", b"key")
        upload = await objects.multipart.begin("box", b"key", content_type="x/y")
        ways = {
            "put": lambda: objects.put("box", b"key", Body(size), size=size, content_type="x/y"),
            "unknown length": lambda: objects.put(
                "box", b"key", Body(size - 1), size=None, content_type="x/y"
            ),
            "part": lambda: objects.multipart.put_part("box", b"key", upload, 1, Body(size), size=size),
            "copy": lambda: objects.copies.copy(source, "box", b"key"),
            "copied part": lambda: objects.multipart.copy_part(source, 0, size, "box", b"key", upload, 1),
        }
        with world.late(0.5, CONFIRM) as asked:
            await ways[way]()
        assert asked.hits == (chunks > 1)
        assert {record.state for record in second.files.records.values()} == {"named"}

    simulate_stores(scenario, 2)
