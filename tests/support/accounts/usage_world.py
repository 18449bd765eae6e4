"""Three peers on virtual time that store objects, count their usage, and ask each other for it."""

from collections.abc import Awaitable, Callable
from typing import Any

from peer.identity.accounts.quotas.counting import Counting
from peer.identity.accounts.quotas.usage import NOTHING, Amount, MissingRows, Usage
from tests.support.bare_parts import bare_objects
from tests.support.objects.world import Body
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers
from tools.lab.sim.objects.ending import weighed


class Gateway:
    """One peer, with its objects and their usage."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.peer = store.peer
        self.objects = bare_objects(self.peer.replica, store.chunks, store.pool)
        self.counting = Counting(self.peer.replica)
        self.lacks = MissingRows(False, ())
        self.usage = Usage(
            self.peer.replica,
            self.counting,
            lambda: self.lacks,
            reserved=lambda accounts, tight: [NOTHING for _ in accounts],
        )

    async def count(self) -> None:
        """Count all rows that are not counted yet."""
        while await self.counting.step():
            pass

    async def put(self, key: bytes, content: bytes, bucket: str = "bucket", **options: Any) -> None:
        options.setdefault("size", len(content))
        await self.objects.put(bucket, key, Body(content), content_type="", **options)

    async def holds(self, label: bytes) -> Amount:
        """What this label holds on all peers. Fails if the count is not complete."""
        found, complete = await self.usage.of([label])
        assert complete
        return found[0]

    def wrong(self) -> list[str]:
        """Where the sums of this peer differ from the rows on its disk, a sentence each. Empty if they agree."""
        expected = weighed(self.peer.disk.tables["rows"])
        sums = self.counting.sums
        assert sums is not None
        if sums.todo:
            return [f"{len(sums.todo)} partitions are not counted"]
        return [
            f"{self.peer.member.name}, partition {partition}: {held} instead of {expected.get(partition, {})}"
            for partition in range(256)
            if (held := sums.held(partition)) != expected.get(partition, {})
        ]


def simulate_gateways(scenario: Callable[..., Awaitable[None]]) -> None:
    """Run `scenario(world, *gateways)` with a bucket named `bucket`."""

    async def run(world: SimPeers, *stores: Store) -> None:
        gateways = [Gateway(store) for store in stores]
        await gateways[0].objects.buckets.create("bucket", 4)
        await scenario(world, *gateways)

    simulate_stores(run)
