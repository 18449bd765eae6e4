"""A simulated cluster with an encrypted bucket."""

from collections.abc import Callable, Coroutine
from typing import Any

from peer.objects.encryption.masters import Masters
from peer.objects.heads import Head
from peer.objects.store import Objects
from tests.support.bare_parts import bare_objects
from tests.support.objects.world import Body
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers

CHUNK = 64 * 1024
OLD, NEW = bytes(range(32)), bytes(range(32, 64))
SECRET = b"nobody may read this on a disk. "
LONG = SECRET * (5 * CHUNK // len(SECRET)) + b"and this"
SHORT = SECRET * 9


class Encrypted:
    """Three peers that share a master key, and two encrypted buckets."""

    def __init__(self, world: SimPeers, stores: tuple[Store, ...]) -> None:
        self.world = world
        self.stores = stores
        self.all = [self.gateway(number, OLD) for number in range(len(stores))]
        self.a, self.b, self.c = self.all

    def gateway(self, number: int, *masters: bytes) -> Objects:
        """A peer's object operations as they are after a start with these master keys."""
        one = self.stores[number]
        return bare_objects(one.peer.replica, one.chunks, one.pool, masters=Masters(masters))

    async def put(
        self, key: bytes, content: bytes, bucket: str = "bucket", by: Objects | None = None
    ) -> Head:
        return await (by or self.a).put(bucket, key, Body(content), size=len(content), content_type="x/y")

    async def get(
        self, key: bytes, bucket: str = "bucket", by: Objects | None = None, start: int = 0, stop: int | None = None,
        version: str | None = None,
    ) -> bytes:  # fmt: skip
        objects = by or self.c
        found = await objects.find(bucket, key, version=version)
        pieces = objects.read(found, start, found.head.size if stop is None else stop)
        got = b""
        async for piece in pieces:
            got += piece.data
        return got

    def on_disks(self, *texts: bytes) -> int:
        """How many of `texts` appear in the peers' rows or in chunks that were not deleted."""
        rows = [
            row for one in self.stores for table in one.peer.disk.tables.values() for row in table.values()
        ]
        live = [
            bytes(record.data) for one in self.stores for record in one.files.records.values() if record.state == "named"
        ]  # fmt: skip
        return sum(any(text in held for held in (*rows, *live)) for text in texts)

    def chunks(self) -> int:
        """The number of different chunks ever written."""
        return len({record.name for one in self.stores for record in one.files.records.values()})


def simulate(scenario: Callable[[Encrypted], Coroutine[Any, Any, None]], *, switched_on: bool = True) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        it = Encrypted(world, stores)
        await it.a.keys.set_policy(switched_on)
        await it.a.buckets.create("bucket", 2)
        await it.b.buckets.create("other", 2)
        await scenario(it)

    simulate_stores(run)
