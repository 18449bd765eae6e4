"""A simulated cluster with objects whose upkeep runs."""

import asyncio
from typing import Any

from peer.objects.lifecycle.rules import SETTING, Lifecycle
from peer.objects.lifecycle.upkeep import Upkeep
from peer.replication.keys import OBJECT, Space
from tests.support.bare_parts import bare_objects
from tests.support.objects.world import Body
from tests.support.replication.chunks import LARGE, Store
from tests.support.replication.world import POWER, SimPeers

DAY_S = 10.0


class UpkeepPeers:
    """Three gateways with an upkeep worker each, and a bucket."""

    def __init__(self, world: SimPeers, stores: tuple[Store, ...]) -> None:
        self.world = world
        self.stores = stores
        self.all = [bare_objects(store.peer.replica, store.chunks, store.pool) for store in stores]
        self.a, self.b, self.c = self.all
        self.upkeep = [self.make(number) for number in range(len(stores))]

    def make(self, number: int) -> Upkeep:
        peer = self.stores[number].peer
        return Upkeep(peer.replica, peer.rows, self.all[number], pass_every_s=3600.0, day_s=DAY_S)

    async def set_rules(self, *rules: dict[str, Any], bucket: str = "bucket") -> None:
        await self.a.settings.set(bucket, SETTING, Lifecycle.parse({"rules": list(rules)}).encode())

    async def put(self, key: bytes, content: bytes = b"x", bucket: str = "bucket", **options: Any) -> str:
        head = await self.b.put(bucket, key, Body(content), size=len(content), content_type="", **options)
        return head.version

    async def begin(self, key: bytes) -> str:
        """Begin an upload with one part. Return the upload's id."""
        upload = await self.b.multipart.begin("bucket", key, content_type="")
        await self.b.multipart.put_part("bucket", key, upload, 1, Body(LARGE), size=len(LARGE))
        return upload

    async def run(self) -> None:
        """Run one whole pass of each peer's worker."""
        await asyncio.gather(*(complete(one) for one in self.upkeep))

    def count(self, what: str) -> int:
        return sum(one.detail[what] for one in self.upkeep)

    async def keys(self, table: int = OBJECT, bucket: str = "bucket") -> list[bytes]:
        """The columns of a bucket's live rows in one table."""
        known = await self.a.buckets.find(bucket)
        space = Space(table, known.id, known.shards, POWER)
        page = await self.a._replica.scans.page(space, b"", b"", 1000, known.generation)
        return [key for key, _ in page.entries]


async def complete(one: Upkeep) -> None:
    """Run the worker until it has completed one more pass."""
    passes = one.detail["passes"]
    one.start()
    while one.detail["passes"] == passes:
        await one.step()
