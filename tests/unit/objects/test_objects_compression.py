"""Compressed buckets on simulated peers: what clients read, what the disks hold, and what garbage collection leaves."""

import asyncio
import random
import tracemalloc
from collections.abc import Callable, Coroutine
from compression import zstd
from functools import partial
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.base.etag import etag_of
from atoll.errors import Corrupt
from peer.objects.compression import STEP_BYTES, compress_chunk, decompress_chunk, looks_compressible
from peer.objects.encryption.customer import CustomerKey
from peer.objects.encryption.masters import Masters
from peer.objects.heads import CHUNKS, ENABLED, MANIFEST, PACKED, PACKED_MANIFESTS, PIECES, Head
from peer.objects.layout import Piece, Pieces, saved_in
from peer.objects.references import NAMING
from peer.objects.weights import saved_label, weigh
from peer.replication.value import decode_row
from peer.services.bucketsettings.table import COMPRESSION, Compressed
from tests.support.bare_parts import bare_objects
from tests.support.effort import examples
from tests.support.objects.encrypted import CHUNK, OLD, SECRET, Encrypted, simulate
from tests.support.objects.world import Body, configure
from tests.support.replication.collected import collected
from tests.support.replication.world import error_of
from tests.support.waiting import until

FRAME_HEADER = b"\x28\xb5\x2f\xfd"
NOISE = random.Random(1).randbytes(66 * CHUNK)


def text(size: int, word: bytes = b"") -> bytes:
    """Compresses well, and no two of its chunks are equal."""
    return b"".join(b"%s%07d %s" % (word, at, SECRET * 8) for at in range(size // 256 + 1))[:size]


MIXED = text(2 * CHUNK) + NOISE[:CHUNK] + text(CHUNK + 500, b"end")


# --- one chunk


def unpacked(frame: bytes, length: int, chunk_bytes: int = CHUNK) -> bytes:
    """Decompress in the buffer that holds the frame, as a get does."""
    buffer = memoryview(bytearray(frame.ljust(chunk_bytes)))
    return bytes(decompress_chunk(buffer[: len(frame)], length, buffer[:chunk_bytes]))


@settings(max_examples=examples(100), deadline=None)
@given(st.lists(st.tuples(st.booleans(), st.integers(1, 9000)), min_size=1, max_size=7))
def test_a_frame_gains_an_eighth_and_unpacks_to_its_chunk(runs: list[tuple[bool, int]]) -> None:
    """Goal (PACK-1)."""
    chunk = b"".join(
        NOISE[9000 * at :][:size] if noisy else bytes(size) for at, (noisy, size) in enumerate(runs)
    )
    if (frame := compress_chunk(chunk)) is not None:
        assert 8 * len(frame) <= 7 * len(chunk) and unpacked(frame, len(chunk)) == chunk
    else:
        assert sum(size for noisy, size in runs if not noisy) < len(chunk) / 4 + 100


@pytest.mark.parametrize("size", [STEP_BYTES, STEP_BYTES + 1, 3 * STEP_BYTES])
def test_a_chunk_of_several_steps_overwrites_its_own_frame(size: int) -> None:
    chunk = (text(size // 2) + NOISE)[:size]
    frame = compress_chunk(chunk)
    assert frame is not None and unpacked(frame, size, size) == chunk
    for damaged in (frame[:-1], frame[: len(frame) // 2], frame + b"x"):
        with pytest.raises(Corrupt):
            unpacked(damaged, size, size)


def test_the_sample_comes_from_all_over_the_chunk() -> None:
    assert looks_compressible(memoryview(NOISE[: 40 * CHUNK] + text(24 * CHUNK)))
    assert not looks_compressible(memoryview(text(CHUNK // 16) + NOISE[: 63 * CHUNK]))
    assert compress_chunk(NOISE[: CHUNK - CHUNK // 10] + bytes(CHUNK // 10)) is None


def stating(size: int, frame: bytes) -> bytes:
    """The frame, with a header that states another size, and the largest window that zstd takes."""
    assert frame[4] == 0, "no size, no checksum"
    return frame[:4] + b"\x80\x88" + size.to_bytes(4, "little") + frame[6:]


def test_a_frame_with_other_content_than_its_entry_says_is_corrupt_in_bounded_memory() -> None:
    """Goal (PACK-2)."""
    honest = zstd.compress
    silent = partial(zstd.compress, options={zstd.CompressionParameter.content_size_flag: 0})
    good, huge = honest(text(5000)), 64 << 20
    assert unpacked(stating(5000, silent(text(5000))), 5000) == text(5000)
    bad = [
        (good, 4999), (good, 5001), (good[:-1], 5000), (good + good, 5000), (good + b"x", 5000), (b"", 5000),
        (NOISE[:99], 5000), (honest(b""), 0), (silent(text(5000)), 5000), (honest(bytes(huge)), 5000),
        (honest(bytes(huge)), huge), (stating(5000, silent(bytes(huge))), 5000), (stating(5000, silent(text(4999))), 5000),
        (stating(5000, silent(text(5001))), 5000), (stating(5000, silent(b"")), 5000),
        (zstd.compress(text(5000), options={zstd.CompressionParameter.checksum_flag: 1})[:-1], 5000),
    ]  # fmt: skip
    tracemalloc.start()
    try:
        for frame, length in bad:
            with pytest.raises(Corrupt):
                unpacked(frame, length)
        assert tracemalloc.get_traced_memory()[1] < 4 * CHUNK
    finally:
        tracemalloc.stop()
    assert unpacked(good, 5000) == text(5000)


# --- objects


def compressing(
    scenario: Callable[[Encrypted], Coroutine[Any, Any, None]], *, encrypted: bool = False
) -> None:
    """Run with "bucket" compressed and "other" not, on peers that collect garbage."""

    async def run(it: Encrypted) -> None:
        it.all = [
            bare_objects(
                one.peer.replica,
                one.store.chunks,
                one.store.pool,
                garbage=one.garbage,
                masters=Masters([OLD]),
            )
            for one in collected(*it.stores, naming=NAMING)
        ]
        it.a, it.b, it.c = it.all
        await configure(it.a, COMPRESSION, Compressed(True))
        await scenario(it)

    simulate(run, switched_on=encrypted)


async def pieces_of(it: Encrypted, head: Head) -> list[Piece]:
    pieces, found = Pieces(it.a.chunks.load, head, CHUNK), []
    while piece := await pieces.next():
        found.append(piece)
    return found


async def in_parts(
    it: Encrypted, key: bytes, *parts: bytes | tuple[bytes, int, int], bucket: str = "bucket"
) -> Head:
    """A part is its bytes, or a range of an object in "bucket"."""
    upload = await it.a.multipart.begin(bucket, key, content_type="x/y")
    for number, part in enumerate(parts, 1):
        if isinstance(part, bytes):
            await it.b.multipart.put_part(bucket, key, upload, number, Body(part), size=len(part))
        else:
            await it.b.multipart.copy_part(
                await it.b.find("bucket", part[0]), *part[1:], bucket, key, upload, number
            )
    return await it.c.multipart.complete(bucket, key, upload, None)


async def summed(it: Encrypted, bucket: str = "bucket") -> tuple[int, int]:
    """The bytes and the saved bytes that the rows of one peer add to a bucket."""
    await asyncio.sleep(5)  # the last owner, and the removal of parts
    id, totals = (await it.a.buckets.find(bucket, cached=True)).id, dict[bytes, int]()
    for key, row in it.stores[0].peer.disk.tables["rows"].items():
        weight = weigh(key, decode_row(key, row).value)
        while weight is not None:
            totals |= {label: totals.get(label, 0) + weight.size for label in weight.labels}
            weight = weight.also
    return totals.get(id, 0), totals.get(saved_label(id), 0)


@pytest.mark.parametrize("encrypted", [False, True])
def test_any_range_reads_back_and_only_chunks_that_gain_are_compressed(encrypted: bool) -> None:
    async def scenario(it: Encrypted) -> None:
        head = await it.put(b"mixed", MIXED)
        assert (head.kind, head.size, head.etag) == (PACKED, len(MIXED), etag_of(MIXED, CHUNK))
        pieces = await pieces_of(it, head)
        assert [piece.stored < piece.length // 4 for piece in pieces] == [True, True, False, True, True]
        assert [len(await it.a.chunks.load(piece.name)) for piece in pieces] == [one.stored for one in pieces]
        assert it.on_disks(FRAME_HEADER) == (not encrypted), "frames are encrypted, too"
        edges = [0, 1, CHUNK - 1, CHUNK, 2 * CHUNK + 7, 3 * CHUNK, len(MIXED) - 1, len(MIXED)]
        for start, stop in ((start, stop) for start in edges for stop in edges if start < stop):
            assert await it.get(b"mixed", start=start, stop=stop) == MIXED[start:stop]
        assert (await it.put(b"noise", NOISE[: 2 * CHUNK + 1])).kind == (PIECES if encrypted else CHUNKS)
        assert await it.get(b"noise") == NOISE[: 2 * CHUNK + 1]

    compressing(scenario, encrypted=encrypted)


def test_a_surface_hashes_the_plain_bytes_however_late_it_reads_them() -> None:
    async def scenario(it: Encrypted) -> None:
        seen = []

        async def late(chunk: memoryview) -> None:
            await asyncio.sleep(1)
            seen.append(bytes(chunk))

        await it.a.put(
            "bucket", b"a", Body(MIXED), size=None, content_type="x/y",
            hash_chunk=lambda chunk: asyncio.ensure_future(late(chunk)),
        )  # fmt: skip
        assert sorted(seen) == sorted(MIXED[at : at + CHUNK] for at in range(0, len(MIXED), CHUNK))

    compressing(scenario)


def test_more_readers_than_buffers_all_finish() -> None:
    async def scenario(it: Encrypted) -> None:
        await it.put(b"a", MIXED)
        got = await asyncio.gather(*(it.get(b"a") for _ in range(2 * it.c.pool.bound)))
        assert set(got) == {MIXED} and it.c.pool.stats.waits

    compressing(scenario)


@pytest.mark.parametrize("change", [-1, 1])
def test_a_head_that_lists_another_length_yields_no_byte(change: int) -> None:
    async def scenario(it: Encrypted) -> None:
        (piece,) = await pieces_of(it, await it.put(b"a", text(CHUNK // 2)))
        wrong = piece._replace(length=piece.length + change, saved=piece.saved + change)
        assert isinstance(await error_of(it.a.uploads.get(wrong, None)), Corrupt)

    compressing(scenario)


def test_every_peer_obeys_a_switch_at_once_and_stored_objects_stay() -> None:
    async def scenario(it: Encrypted) -> None:
        await it.put(b"first", MIXED, by=it.b)  # b knows the bucket from now on
        for on in (False, True):
            await configure(it.a, COMPRESSION, Compressed(on))
            head = await it.put(b"%d" % on, MIXED, by=it.b)
            assert bool(saved_in(head.kind, head.names)) == on and head.etag == etag_of(MIXED, CHUNK)
        await asyncio.sleep(60)
        assert {await it.get(key) for key in (b"first", b"0", b"1")} == {MIXED}

    compressing(scenario)


def test_nothing_is_compressed_under_a_key_of_the_client(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(it: Encrypted) -> None:
        monkeypatch.setattr("peer.objects.upload.looks_compressible", lambda _: pytest.fail("it was tried"))
        key, parts = CustomerKey(b"k" * 32), it.a.multipart
        await it.a.put("bucket", b"a", Body(MIXED), size=None, content_type="x/y", customer=key)
        upload = await parts.begin("bucket", b"b", content_type="x/y", more={"customer": key.envelope()})
        await parts.put_part("bucket", b"b", upload, 1, Body(MIXED), size=None, customer=key)
        await it.a.keys.set_up()
        known = await it.a.buckets.encrypt("bucket")
        await parts.complete("bucket", b"b", upload, None)
        assert await it.a.rewriting.encrypt(known, b"a", "null")

    compressing(scenario)


def test_parts_and_copied_parts_have_the_etags_that_they_have_without_compression() -> None:
    ranges = [(0, 2 * CHUNK), (CHUNK, len(MIXED)), (5, 3 * CHUNK + 9)]

    async def scenario(it: Encrypted) -> None:
        etags = []
        for on in (True, False):
            await configure(it.a, COMPRESSION, Compressed(on))
            await it.put(b"whole", MIXED)
            heads = [await in_parts(it, b"uneven", MIXED[:99], MIXED[99:])]
            for start, stop in ranges:
                for source in (b"whole", b"uneven"):
                    heads.append(
                        await in_parts(it, b"copy", (source, start, stop), NOISE[:9], bucket="other")
                    )
                    assert await it.get(b"copy", "other") == MIXED[start:stop] + NOISE[:9]
            assert {head.kind == PACKED for head in heads} == {on}
            etags.append([head.etag for head in heads])
        assert etags[0] == etags[1]

    compressing(scenario)


def test_a_copy_shares_chunks_and_what_is_encrypted_anew_follows_its_bucket() -> None:
    async def scenario(it: Encrypted) -> None:
        first = await it.put(b"a", MIXED)
        plain = await it.put(b"plain", MIXED, "other")
        assert (await it.b.copies.copy(await it.b.find("bucket", b"a"), "other", b"a")).names == first.names
        upload = await it.a.multipart.begin("bucket", b"parts", content_type="x/y")
        await it.a.multipart.put_part("bucket", b"parts", upload, 1, Body(MIXED), size=None)
        await it.a.keys.set_up()
        known = await it.a.buckets.encrypt("bucket")
        assert await it.a.rewriting.encrypt(known, b"a", "null")
        await it.a.multipart.complete("bucket", b"parts", upload, None)
        await it.a.copies.copy(await it.a.find("other", b"plain"), "bucket", b"in")
        for key in (b"a", b"parts", b"in"):
            head = (await it.c.find("bucket", key)).head
            assert head.key_number and saved_in(head.kind, head.names) == saved_in(first.kind, first.names)
            assert await it.get(key) == MIXED
        out = await it.b.copies.copy(await it.b.find("bucket", b"a"), "other", b"out")
        assert (out.kind, out.etag) == (PIECES, plain.etag) and await it.get(b"out", "other") == MIXED

    compressing(scenario)


def test_encrypting_a_bucket_keeps_its_objects_compressed_after_compression_has_ended() -> None:
    async def scenario(it: Encrypted) -> None:
        first = await it.put(b"a", MIXED)
        await configure(it.a, COMPRESSION, Compressed(False))
        await it.a.keys.set_up()
        assert await it.a.rewriting.encrypt(await it.a.buckets.encrypt("bucket"), b"a", "null")
        head = (await it.c.find("bucket", b"a")).head
        assert head.key_number and saved_in(head.kind, head.names) == saved_in(first.kind, first.names) > 0

    compressing(scenario)


def test_garbage_takes_all_dead_chunks_and_no_live_one_and_the_savings_add_up() -> None:
    """Goal: through heads, manifests, old versions, copies and the parts of an open upload."""
    many = text(45 * CHUNK, b"many")

    async def scenario(it: Encrypted) -> None:
        async def holds(*contents: Any) -> int:
            """Wait until the disks hold only the chunks of these heads, for good. Return what those save."""
            pieces = [piece for head in contents for piece in await pieces_of(it, head)]
            names = {piece.name for piece in pieces}
            names |= {head.names[:32] for head in contents if head.kind in (PACKED_MANIFESTS, MANIFEST)}

            def exact() -> bool:
                return all({row[2:] for row in one.peer.disk.tables["chunks"]} == names for one in it.stores)

            await until(exact, 120)
            await asyncio.sleep(20)
            assert exact()
            return sum(piece.saved for piece in pieces)

        await it.a.buckets.set_versioning("bucket", ENABLED)
        old, new = await it.put(b"a", many), await it.put(b"a", MIXED)
        noise = await it.put(b"noise", NOISE)
        joined = await in_parts(it, b"joined", text(42 * CHUNK, b"part"), NOISE[:7])
        assert [one.kind for one in (old, noise, joined)] == [PACKED_MANIFESTS, MANIFEST, PACKED_MANIFESTS]
        copy = await it.b.copies.copy(await it.b.find("bucket", b"a", version=old.version), "other", b"copy")
        upload = await it.a.multipart.begin("bucket", b"open", content_type="x/y")
        await it.a.multipart.put_part(
            "bucket", b"open", upload, 1, Body(text(41 * CHUNK, b"open")), size=None
        )
        part = await it.put(b"same", text(41 * CHUNK, b"open"))  # tells which chunks the part has
        await it.a.delete("bucket", b"same", version=part.version)
        live = (old, new, noise, joined, part)
        assert (sum(one.size for one in live), await holds(*live)) == await summed(it)

        for key, head in ((b"a", old), (b"noise", noise), (b"joined", joined)):
            await it.a.delete("bucket", key, version=head.version)
        await it.a.multipart.abort("bucket", b"open", upload)
        saved = await holds(new, copy)
        assert (await summed(it))[1] + (await summed(it, "other"))[1] == saved
        assert await it.get(b"copy", "other") == many
        await it.a.delete("other", b"copy")
        await it.a.delete("bucket", b"a", version=new.version)
        await holds()
        assert await summed(it) == (0, 0)

    compressing(scenario)
