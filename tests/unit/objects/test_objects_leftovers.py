"""What multipart uploads leave on the disks: the chunks and references of objects and open uploads, and nothing else."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from atoll.errors import AtollError, Invalid, NotFound
from peer.objects.heads import ENABLED, Head
from peer.objects.layout import named_in, names_in_head, names_in_manifest
from peer.objects.multipart.completion import Claim
from peer.objects.multipart.parts import PartRecord, UploadRows, upload_in
from peer.objects.references import NAMING
from peer.replication.chunks.rows import split_names
from tests.support.bare_parts import bare_objects
from tests.support.objects.uploading import BUCKET, CHUNK, CONTENT, KEY, Uploading
from tests.support.objects.world import Body
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.collected import Collected, collected
from tests.support.replication.world import SimPeers, error_of
from tests.support.waiting import until

Kept = set[tuple[bytes, bytes]]
"""(chunk, attempt) of references."""


class Tidy(Uploading):
    """Peers that collect garbage."""

    def __init__(self, world: SimPeers, stores: tuple[Store, ...]) -> None:
        super().__init__(world, stores)
        self.peers: list[Collected] = collected(*stores, naming=NAMING)
        self.all = [
            bare_objects(one.store.peer.replica, one.store.chunks, one.store.pool, garbage=one.garbage)
            for one in self.peers
        ]
        self.a, self.b, self.c = self.all

    async def of(self, *heads: Head | PartRecord) -> Kept:
        """The (chunk, attempt) references that these objects and parts need."""
        needed: Kept = set()
        for head in heads:
            for names, kind in named_in(head) if isinstance(head, Head) else [names_in_head(head)]:
                for name in split_names(names):
                    listed = names_in_manifest(kind, await self.stores[0].chunks.load(name)) if kind else b""
                    needed |= {(one, head.attempt) for one in [name, *split_names(listed)]}
        return needed

    async def parts(self) -> list[PartRecord]:
        """The records of the upload's parts."""
        known = await self.c.buckets.find(BUCKET)
        rows = UploadRows(self.c._replica, known, KEY, upload_in(self.upload), None)
        return [record for _, record in (await rows.parts(0, 1000))[0]]

    async def leaves(self, *heads: Head | PartRecord) -> None:
        """Wait until every peer holds exactly the references and chunks of `heads`, and check that this lasts."""
        needed = await self.of(*heads)
        names = {name for name, _ in needed}

        def exact() -> bool:
            return all(
                {(row[2:34], row[34:]) for row in one.peer.disk.tables["refs"]} == needed
                and {row[2:] for row in one.peer.disk.tables["chunks"]} == names
                for one in self.peers
            )

        await until(exact, 120)
        await asyncio.sleep(20)  # garbage collection passes over all rows several times
        assert exact()


def simulate(scenario: Callable[[Tidy], Coroutine[Any, Any, None]], *, versioned: bool = False) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        it = Tidy(world, stores)
        await it.a.buckets.create(BUCKET, 2)
        if versioned:
            await it.a.buckets.set_versioning(BUCKET, ENABLED)
        await it.begin()
        await scenario(it)

    simulate_stores(run)


@pytest.mark.parametrize("sizes", [[3 * CHUNK, 10], [70 * CHUNK // 8] * 8, [CHUNK // 2 + 1] * 60])
def test_a_completed_upload_leaves_only_the_chunks_of_its_object(sizes: list[int]) -> None:
    """Goal: an open upload keeps the chunks of its parts, and a completed one exactly those of its object. This holds for
    lists in the head, in manifests, and for a list of parts in a chunk of its own."""

    async def scenario(it: Tidy) -> None:
        ends = iter(range(10**9))
        for size in sizes:
            number = next(ends) + 1
            await it.put(number, (b"%04d" % number + CONTENT)[:size], it.all[number % 3])
        await it.leaves(*await it.parts())
        head = await it.complete(by=it.b)
        await it.leaves(head)
        assert len(await it.c.multipart.parts_of(head)) == len(sizes)
        await it.c.delete(BUCKET, KEY)
        await it.leaves()

    simulate(scenario)


def test_an_aborted_upload_and_replaced_parts_leave_nothing() -> None:
    async def scenario(it: Tidy) -> None:
        for content in (CONTENT, CONTENT[CHUNK:], b"short"):
            await it.put(1, content)
        await it.put(2, CONTENT[5:])
        await it.leaves(*await it.parts())
        await it.b.multipart.abort(BUCKET, KEY, it.upload)
        await it.leaves()

    simulate(scenario)


@pytest.mark.parametrize("ends", ["completed", "aborted"])
def test_a_part_that_outlasts_its_upload_is_refused_and_its_chunks_collected(ends: str) -> None:
    """Goal (UPLOAD-1): if an upload is completed or aborted while a part is being sent, the part's client gets NoSuchUpload
    and its chunks are removed."""

    async def scenario(it: Tidy) -> None:
        await it.put(1, CONTENT[:CHUNK])
        arrives = asyncio.Event()

        class Slow(Body):
            async def read(self, *, few: bool = False) -> bytes:
                await arrives.wait()
                return await super().read(few=few)

        body = Slow(CONTENT)
        put = it.a.multipart.put_part(BUCKET, KEY, it.upload, 2, body, size=len(CONTENT))
        late = asyncio.ensure_future(put)
        await asyncio.sleep(1)
        heads = []
        if ends == "completed":
            heads = [await it.complete(by=it.b)]
        else:
            await it.b.multipart.abort(BUCKET, KEY, it.upload)
        arrives.set()
        assert (await error_of(late)).code == "NoSuchUpload"
        await it.leaves(*heads)

    simulate(scenario)


def test_concurrent_completions_leave_only_the_references_of_the_winner() -> None:
    async def scenario(it: Tidy) -> None:
        for number in (1, 2):
            await it.put(number, CONTENT[number:])
        heads = await asyncio.gather(it.complete(by=it.a), it.complete(by=it.b), it.complete(by=it.c))
        assert len({head.etag for head in heads}) == 1
        await it.leaves((await it.a.find(BUCKET, KEY)).head)

    simulate(scenario)


@pytest.mark.parametrize("gone", [False, True], ids=["its old bytes are there", "its old bytes are gone"])
def test_replacing_a_part_during_completion_never_leaves_an_object_without_chunks(
    gone: bool, monkeypatch
) -> None:
    """Goal: a part is replaced after the completion has read its row, and before it claims the upload. Either the object
    has the old bytes or, if these are gone, the completion is refused. There is never an object without its chunks."""

    async def scenario(it: Tidy) -> None:
        first = await it.put(1, CONTENT[:CHUNK])
        refer, take, replaced = it.a.chunks.refer_all, Claim._take, asyncio.Event()

        async def take_late(*args: Any) -> None:
            await replaced.wait()
            await take(*args)

        async def late(names: list[bytes], attempt: bytes, back: bytes) -> None:
            it.a.chunks.refer_all = refer  # type: ignore[method-assign]
            await it.put(1, b"newer", it.b)
            replaced.set()
            if gone:
                chunk = names[0]
                await until(lambda: not any(one.store.holds(chunk) for one in it.peers), 60)
            await refer(names, attempt, back)

        it.a.chunks.refer_all = late  # type: ignore[method-assign]
        monkeypatch.setattr(Claim, "_take", take_late)
        request = it.complete(first)
        if gone:
            assert isinstance(await error_of(request), Invalid)
            assert isinstance(await error_of(it.c.find(BUCKET, KEY)), NotFound)
            await it.leaves(*await it.parts())
        else:
            head = await request
            assert await it.read() == CONTENT[:CHUNK]
            await it.leaves(head)

    simulate(scenario)


def test_a_completion_and_a_deletion_of_its_bucket_never_both_succeed() -> None:
    """Goal: of a completion and a deletion of its bucket at once, one fails: either the bucket is not empty, or the object
    is not created."""

    async def scenario(it: Tidy) -> None:
        await it.put(1, CONTENT)
        completion, deletion = await asyncio.gather(
            it.complete(by=it.a), it.b.buckets.delete(BUCKET), return_exceptions=True
        )
        if isinstance(deletion, AtollError):
            assert deletion.code == "BucketNotEmpty" and isinstance(completion, Head)
            assert await it.read() == CONTENT
            return
        assert isinstance(completion, AtollError)
        assert isinstance(await error_of(it.c.find(BUCKET, KEY)), NotFound)

    simulate(scenario)


@pytest.mark.parametrize("others", [1, 5, 100], ids=["once", "often", "each time"])
def test_a_completion_overtaken_by_puts_retries_and_becomes_the_latest_version(others: int) -> None:
    """Goal: in a bucket with versions, a completion whose key was written meanwhile gets a new place and new references.
    If that never ends, the client is told to retry."""

    async def scenario(it: Tidy) -> None:
        await it.put(1, CONTENT)
        refer, left = it.a.chunks.refer_all, iter(range(others))

        async def beside(names: list[bytes], attempt: bytes, back: bytes) -> None:
            await refer(names, attempt, back)
            if next(left, None) is not None:
                await it.b.put(BUCKET, KEY, Body(b"newer"), size=5, content_type="x/y")

        it.a.chunks.refer_all = beside  # type: ignore[method-assign]
        request = it.complete()
        if others < 100:
            head = await request
            assert await it.read() == CONTENT
        else:
            error = await error_of(request)
            assert error.retry
            it.a.chunks.refer_all = refer
            head = await it.complete()
        versions = await it.c.versions(BUCKET)
        assert [one.latest for one in versions.entries] == [True] + [False] * (len(versions.entries) - 1)
        assert versions.entries[0].head.upload == head.upload
        await it.leaves(head)

    simulate(scenario, versioned=True)
