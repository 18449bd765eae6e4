"""A simulated cluster with a bucket that keeps versions."""

from collections.abc import Awaitable, Callable

from atoll.errors import NotFound
from peer.objects.conditions import Conditions
from peer.objects.heads import ENABLED, NEVER, Head
from peer.objects.store import Objects
from peer.objects.versions.history import History
from peer.replication.keys import unescaped
from tests.support.objects.world import Body, objects_of
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers
from tests.support.waiting import until

KEY = b"a/key"


class Versioned:
    """A bucket that keeps versions, seen through three gateways."""

    def __init__(self, stores: tuple[Store, ...]) -> None:
        self.all = [objects_of(store) for store in stores]
        self.a, self.b, self.c = self.all

    async def begin(self, versioning: int = ENABLED) -> None:
        await self.a.buckets.create("bucket", 2)
        if versioning != NEVER:
            await self.a.buckets.set_versioning("bucket", versioning)

    async def put(self, objects: Objects, content: bytes, conditions: Conditions | None = None) -> str:
        head = await objects.put(
            "bucket", KEY, Body(content), size=len(content), content_type="text/plain", conditions=conditions
        )
        return head.version

    async def get(self, objects: Objects, version: str | None = None) -> bytes | None:
        """The object's content, or None if there is no object or only a delete marker."""
        try:
            found = await objects.find("bucket", KEY, version=version)
        except NotFound:
            return None
        content = b""
        async for piece in objects.read(found, 0, found.head.size):
            content += bytes(piece.data)
        return content

    async def rows(self) -> list[Head]:
        """The heads in the key's history, newest first."""
        known = await self.a.buckets.find("bucket", cached=True)
        replica = self.a._replica
        space = known.history(replica.epoch.partition_power)
        page = await replica.scans.page(space, b"", b"", 100, known.generation)
        assert all(unescaped(column)[0] == KEY for column, _ in page.entries)
        return [Head.decode(payload) for _, payload in page.entries]

    async def history(self, objects: Objects) -> History:
        return History(objects._replica, await objects.buckets.find("bucket", cached=True), KEY)

    async def retired(self) -> None:
        await until(lambda: not any(objects._writes.tidying for objects in self.all))


Scenario = Callable[[SimPeers, Versioned], Awaitable[None]]


def simulate(scenario: Scenario, versioning: int = ENABLED) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        versioned = Versioned(stores)
        await versioned.begin(versioning)
        await scenario(world, versioned)

    simulate_stores(run)
