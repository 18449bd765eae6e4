"""How much buckets and users hold: each owner's sums agree with its rows, and all sums together with the listings."""

import asyncio

from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import AtollError
from peer.identity.accounts.quotas.usage import Amount, MissingRows
from peer.objects.callers import CALLER, OPERATORS, SYSTEM, Caller
from peer.objects.heads import ENABLED, NEVER, SUSPENDED
from peer.objects.multipart.completion import RequestedPart
from peer.objects.weights import bucket_label, user_label
from peer.replication.messages import USAGE
from tests.support.accounts.usage_world import Gateway, simulate_gateways
from tests.support.effort import examples
from tests.support.objects.world import Body
from tests.support.replication.chunks import LARGE
from tests.support.replication.world import SimPeers

USER = Caller(OPERATORS, b"user 001")
KEYS = (b"a", b"a\0b", b"c")
SIZES = st.sampled_from([0, 1, 127, 128, 255, 256, 70_000, 30])
STEPS = st.one_of(
    st.tuples(st.just("put"), st.sampled_from(KEYS), SIZES, st.booleans()),
    st.tuples(st.just("delete"), st.sampled_from(KEYS)),
    st.tuples(st.just("remove"), st.sampled_from(KEYS)),
    st.tuples(st.just("copy"), st.sampled_from(KEYS), st.sampled_from(KEYS), st.booleans()),
    st.tuples(st.just("tag"), st.sampled_from(KEYS)),
    st.tuples(st.just("part"), st.integers(1, 3), SIZES),
    st.tuples(st.just("complete")),
    st.tuples(st.just("abort")),
    st.tuples(st.just("versioning"), st.sampled_from([ENABLED, SUSPENDED])),
    st.tuples(st.just("count")),
)


class Client:
    """Runs steps through the gateways in turn. Ignores steps that are refused."""

    def __init__(self, gateways: tuple[Gateway, ...]) -> None:
        self.gateways = gateways
        self.turn = 0
        self.upload = ""

    async def do(self, step: tuple[object, ...]) -> None:
        """Do a step through the next gateway. `step` is the name of a method and its arguments. Errors are ignored."""
        self.turn += 1
        gateway = self.gateways[self.turn % len(self.gateways)]
        name, *rest = step
        try:
            await getattr(self, str(name))(gateway, *rest)
        except AtollError:
            pass

    async def put(self, gateway: Gateway, key: bytes, size: int, as_user: bool) -> None:
        CALLER.set(USER if as_user else SYSTEM)
        try:
            await gateway.put(key, b"x" * size)
        finally:
            CALLER.set(SYSTEM)

    async def delete(self, gateway: Gateway, key: bytes) -> None:
        await gateway.objects.delete("bucket", key)

    async def remove(self, gateway: Gateway, key: bytes) -> None:
        found = await gateway.objects.find("bucket", key)
        await gateway.objects.delete("bucket", key, version=found.head.version)

    async def copy(self, gateway: Gateway, key: bytes, to: bytes, moves: bool) -> None:
        found = await gateway.objects.find("bucket", key)
        copies = gateway.objects.copies
        await (copies.move if moves else copies.copy)(found, "bucket", to)

    async def tag(self, gateway: Gateway, key: bytes) -> None:
        await gateway.objects.retag("bucket", key, {"a": str(self.turn)})

    async def part(self, gateway: Gateway, number: int, size: int) -> None:
        parts = gateway.objects.multipart
        self.upload = self.upload or await parts.begin("bucket", b"parts", content_type="")
        await parts.put_part("bucket", b"parts", self.upload, number, Body(b"y" * size), size=size)

    async def complete(self, gateway: Gateway) -> None:
        upload, self.upload = self.upload, ""
        await gateway.objects.multipart.complete("bucket", b"parts", upload, None)

    async def abort(self, gateway: Gateway) -> None:
        upload, self.upload = self.upload, ""
        await gateway.objects.multipart.abort("bucket", b"parts", upload)

    async def versioning(self, gateway: Gateway, state: int) -> None:
        await gateway.objects.buckets.set_versioning("bucket", state)

    async def count(self, gateway: Gateway) -> None:
        """Begin counting in the background."""
        gateway.peer.env.spawn(gateway.count(), "count")


async def recounted(gateway: Gateway) -> Amount:
    """What the bucket holds according to its listings."""
    objects = gateway.objects
    versions = (await objects.versions("bucket")).entries
    heads = [entry.head for entry in versions if not entry.head.is_marker]
    total = Amount(sum(head.size for head in heads), len(heads))
    for upload in (await objects.multipart.uploads("bucket")).uploads:
        parts = (await objects.multipart.parts("bucket", upload.key, upload.id)).parts
        total = total.plus(Amount(sum(part.size for part in parts)))
    return total


@settings(max_examples=examples(25), deadline=None)
@given(st.lists(STEPS, min_size=1, max_size=14), st.booleans())
def test_sums_equal_a_recount_after_any_sequence_of_changes(
    steps: list[tuple[object, ...]], at_once: bool
) -> None:
    """Goal (SUM-1, SUM-2, USAGE-1): after any sequence of changes through several gateways, also concurrent ones, each
    owner's sums agree with its rows. Without versioning the total also agrees with the listings."""

    async def scenario(world: SimPeers, *gateways: Gateway) -> None:
        client = Client(gateways)
        if at_once:
            await asyncio.gather(*(client.do(step) for step in steps))
        else:
            for step in steps:
                await client.do(step)
        await asyncio.sleep(10)
        for gateway in gateways:
            await gateway.count()
            assert gateway.wrong() == []
        bucket = await gateways[0].objects.buckets.find("bucket")
        if bucket.versioning == NEVER:  # else a version may lie in a head and in history until upkeep comes
            assert await gateways[1].holds(bucket_label(bucket.id)) == await recounted(gateways[2])

    simulate_gateways(scenario)


def test_users_are_charged_for_what_they_store() -> None:
    """Goal: objects count for the user who stored them. Objects stored with the root key count for no user, and their heads
    keep format 1."""

    async def scenario(world: SimPeers, a: Gateway, b: Gateway, c: Gateway) -> None:
        for one in (a, b, c):
            await one.count()
        client = Client((a, b, c))
        await a.put(b"root", b"x" * 10)
        label = user_label(USER.user)
        assert (await a.objects.find("bucket", b"root")).head.encode()[1] == 1, "format 1"
        await client.put(b, b"user", 100, True)
        assert await c.holds(label) == Amount(100, 1)
        found = await a.objects.find("bucket", b"user")
        await a.objects.copies.copy(found, "bucket", b"copy")
        assert await c.holds(label) == Amount(100, 1), "the copy is the root key's"
        await a.put(b"user", b"y")
        assert await c.holds(label) == Amount(0, 0)

    simulate_gateways(scenario)


def test_each_partition_is_counted_once() -> None:
    """Goal (USAGE-1, USAGE-2): if an owner is silent or lacks rows, another owner's sums count for its partitions. If all
    owners lack rows, the answer is marked as incomplete."""

    async def scenario(world: SimPeers, a: Gateway, b: Gateway, c: Gateway) -> None:
        bucket = await a.objects.buckets.find("bucket")
        for number in range(20):
            await a.put(b"%d" % number, b"x" * 100)
        await asyncio.sleep(1)
        for one in (a, b):
            await one.count()
        assert await b.holds(bucket.id) == Amount(2000, 20), "c has not counted anything yet"
        await c.count()
        assert await b.holds(bucket.id) == Amount(2000, 20)
        with world.lost(USAGE, to=c.peer):
            assert await a.holds(bucket.id) == Amount(2000, 20)
        a.lacks = MissingRows(True, [b.peer.id])
        assert await c.holds(bucket.id) == Amount(2000, 20)
        a.lacks = MissingRows(True, [b.peer.id, c.peer.id])
        assert await c.usage.of([bucket.id]) == ([Amount(2000, 20)], False)

    simulate_gateways(scenario)


def test_a_total_is_not_called_complete_if_an_owner_that_lacks_rows_has_counted() -> None:
    """Goal: the owners choose who counts by what the asking peer knew before, which may be outdated."""

    async def scenario(world: SimPeers, a: Gateway, b: Gateway, c: Gateway) -> None:
        bucket = await a.objects.buckets.find("bucket")
        for number in range(20):
            await a.put(b"%d" % number, b"x" * 100)
        await asyncio.sleep(1)
        for one in (a, b, c):
            assert not (await one.usage.of([bucket.id]))[1], "nobody has counted"
        await a.count()
        found, complete = await b.usage.of([bucket.id])
        assert found == [Amount(2000, 20)] or not complete
        assert await b.holds(bucket.id) == Amount(2000, 20)
        for one in (b, c):
            await one.count()
        assert await c.holds(bucket.id) == Amount(2000, 20), "complete at once if no owner lacks rows"

    simulate_gateways(scenario)


def test_an_upload_completed_during_the_first_count_is_counted_once() -> None:
    """Goal (SUM-2): a row that is committed while the rows are being counted counts once."""

    async def scenario(world: SimPeers, a: Gateway, b: Gateway, c: Gateway) -> None:
        upload = await a.objects.multipart.begin("bucket", b"k", content_type="")
        part = await a.objects.multipart.put_part("bucket", b"k", upload, 1, Body(LARGE), size=len(LARGE))
        counting = [asyncio.ensure_future(one.count()) for one in (a, b, c)]
        await asyncio.gather(
            a.objects.multipart.complete("bucket", b"k", upload, [RequestedPart(1, part.etag)]), *counting
        )
        await asyncio.sleep(5)
        bucket = await a.objects.buckets.find("bucket")
        assert await b.holds(bucket.id) == Amount(len(LARGE), 1)

    simulate_gateways(scenario)
