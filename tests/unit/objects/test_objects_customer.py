"""Objects under a key of the client (SSE-C), on simulated peers."""

import itertools
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.base.etag import etag_of
from atoll.errors import Invalid, KeyNeeded
from peer.objects.encryption.customer import STORED, Access, CustomerKey, Keystream
from peer.objects.fields import PART_LISTS
from peer.objects.heads import Head
from tests.support.objects.uploading import BUCKET, CHUNK, CONTENT, KEY, Uploading
from tests.support.objects.world import Body, whole
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers

MINE, OTHER = CustomerKey(b"m" * 32), CustomerKey(b"o" * 32)


def simulate(scenario: Callable[[Uploading], Coroutine[Any, Any, None]]) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        it = Uploading(world, stores)
        await it.a.buckets.create(BUCKET, 2)
        await scenario(it)

    simulate_stores(run)


async def put(it: Uploading, content: bytes) -> Head:
    return await it.a.put(BUCKET, KEY, Body(content), size=len(content), content_type="a/b", customer=MINE)


async def read(it: Uploading, access: Access, key: bytes = KEY) -> bytes:
    return b"".join([piece async for piece in whole(it.b, await it.b.find(BUCKET, key, customer=access))])


@given(st.lists(st.binary(max_size=70), min_size=1, max_size=5), st.data())
def test_any_range_of_any_parts_is_decrypted(parts: list[bytes], data: st.DataObject) -> None:
    """Goal: ranges may begin inside a block of AES, and span parts, also empty ones."""
    envelopes = [MINE.envelope() for _ in parts]
    stored = b"".join(MINE.stream(one).update(part) for one, part in zip(envelopes, parts, strict=True))
    start = data.draw(st.integers(0, len(stored)))
    stop = data.draw(st.integers(start, len(stored)))
    some = bytearray(stored[start:stop])
    Keystream(MINE, list(zip(map(len, parts), envelopes, strict=True))).apply(memoryview(some), start)
    assert some == b"".join(parts)[start:stop]


@pytest.mark.parametrize("size", [100, 3 * CHUNK + 5])
def test_bytes_come_only_with_the_key_or_as_stored(size: int) -> None:
    """Goal: SSEC-1 and SSEC-3. The ETag is that of the ciphertext, which differs at each put. A copy keeps the key."""

    async def scenario(it: Uploading) -> None:
        content = CONTENT[:size]
        earlier, head = await put(it, content), await put(it, content)
        stored = await read(it, STORED)
        assert await read(it, MINE) == content != stored
        assert earlier.etag != head.etag == etag_of(stored, CHUNK)
        with pytest.raises(KeyNeeded):
            await it.b.find(BUCKET, KEY)
        with pytest.raises(KeyNeeded):
            await anext(whole(it.b, await it.b.find(BUCKET, KEY, inline=False)))
        with pytest.raises(Invalid):
            await it.b.find(BUCKET, KEY, inline=False, customer=OTHER)
        for access in (MINE, STORED):
            await it.c.copies.copy(await it.c.find(BUCKET, KEY, customer=access), BUCKET, b"copy")
            assert await read(it, STORED, b"copy") == stored

    simulate(scenario)


def test_parts_keep_their_nonces_in_a_long_list() -> None:
    """Goal: an upload takes parts only with its key, never ciphertext by reference, and is completed without the key."""

    async def scenario(it: Uploading) -> None:
        await put(it, b"source")
        await it.begin(customer=MINE)
        ends = [0, *itertools.accumulate([CHUNK + 1, 0, *range(1, 15)])]
        for number, (start, stop) in enumerate(itertools.pairwise(ends), 1):
            body = Body(CONTENT[start:stop])
            await it.b.multipart.put_part(BUCKET, KEY, it.upload, number, body, size=None, customer=MINE)
        with pytest.raises(KeyNeeded):
            await it.put(1, b"plain")
        source, keyed = await it.a.find(BUCKET, KEY, customer=STORED), it.upload
        await it.begin()
        with pytest.raises(KeyNeeded):
            await it.a.multipart.copy_part(source, 0, 6, BUCKET, KEY, it.upload, 1)
        it.upload = keyed
        assert PART_LISTS.name in ((await it.complete()).more or {})
        assert await read(it, MINE) == CONTENT[: ends[-1]]

    simulate(scenario)
