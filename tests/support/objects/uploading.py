"""An upload in parts on a simulated cluster."""

import random
from typing import Any

from peer.objects.heads import Head
from peer.objects.multipart.completion import RequestedPart
from peer.objects.multipart.parts import Part
from peer.objects.store import Objects
from tests.support.bare_parts import bare_objects
from tests.support.objects.world import Body, whole
from tests.support.replication.chunks import Store
from tests.support.replication.world import SimPeers

BUCKET, KEY = "bucket", b"a/key"
CHUNK = 64 * 1024
CONTENT = random.Random(9).randbytes(8 * CHUNK)


class Uploading:
    """Three peers, a bucket, and one open upload."""

    def __init__(self, world: SimPeers, stores: tuple[Store, ...]) -> None:
        self.world = world
        self.stores = stores
        self.all = [bare_objects(one.peer.replica, one.chunks, one.pool) for one in stores]
        self.a, self.b, self.c = self.all
        self.upload = ""

    async def begin(self, **more: Any) -> None:
        self.upload = await self.a.multipart.begin(BUCKET, KEY, content_type="text/plain", **more)

    async def put(self, number: int, content: bytes, by: Objects | None = None) -> Part:
        one = (by or self.a).multipart
        return await one.put_part(BUCKET, KEY, self.upload, number, Body(content), size=len(content))

    async def complete(self, *parts: Part, by: Objects | None = None, **more: Any) -> Head:
        wanted = [RequestedPart(part.number, part.etag) for part in parts] or None
        return await (by or self.a).multipart.complete(BUCKET, KEY, self.upload, wanted, **more)

    async def read(self, by: Objects | None = None) -> bytes:
        objects = by or self.c
        found = await objects.find(BUCKET, KEY)
        return b"".join([part async for part in whole(objects, found)])

    def attempts(self) -> set[bytes]:
        """The attempts that have references."""
        return {row[34:] for store in self.stores for row in store.peer.disk.tables["refs"]}
