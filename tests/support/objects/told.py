"""A simulated cluster that records the events of objects."""

from peer.objects.events import Event, events_space, place_in_row
from peer.objects.heads import Bucket
from peer.objects.notifications import CREATED, EXPIRED, REMOVED
from peer.objects.store import Objects
from peer.replication.messages import NO_GATE
from tests.support.objects.world import Body, objects_of
from tests.support.replication.chunks import Store
from tests.support.waiting import until

ALL = (f"{CREATED}:*", f"{REMOVED}:*", f"{EXPIRED}:*")
KEY = b"a/key"


class Told:
    """A bucket whose events go to one target, seen through three gateways."""

    def __init__(self, stores: tuple[Store, ...]) -> None:
        self.replicas = [store.peer.replica for store in stores]
        self.all = [objects_of(store) for store in stores]
        self.a, self.b, self.c = self.all

    async def put(self, objects: Objects, content: bytes = b"one", key: bytes = KEY, **more: object) -> str:
        head = await objects.put(
            "bucket", key, Body(content), size=len(content), content_type="text/plain", **more  # type: ignore[arg-type]
        )  # fmt: skip
        return head.version

    async def rows(self) -> list[tuple[bytes, Event]]:
        """The queued events with their places, in the order of places."""
        replica = self.replicas[0]
        space = events_space(replica.epoch.partition_power)
        found, start = [], b""
        while start is not None:
            page = await replica.scans.page(space, start, b"", 1000, NO_GATE)
            found += [(place_in_row(column), Event.decode(payload)) for column, payload in page.entries]
            start = None if page.bound is None else page.bound + b"\0"
        return sorted(found, key=lambda one: one[0])

    async def settled(self) -> None:
        """Wait until no gateway is still updating the row of an event."""
        await until(lambda: not any(one._writes.events.closing for one in self.all))

    async def kinds(self) -> list[tuple[int, str]]:
        """The events that are waiting to be sent, as (state, kind)."""
        await self.settled()
        return [(event.state, event.kind) for _, event in await self.rows()]

    async def known(self) -> Bucket:
        return await self.a.buckets.find("bucket", cached=True)
