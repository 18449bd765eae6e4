"""Goal (P5, RANGE-1, RANGE-2): a holder on a real disk reads only the blocks of a range, and serves no damaged byte."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3
from hypothesis import example, given
from hypothesis import strategies as st

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from peer.base.buffers import HEADER_BYTES, PAGE_BYTES, Buffer
from peer.base.erasure import fragment_bytes
from peer.replication.fragments.memory import parity_buffer_bytes, parity_place
from peer.replication.messages import FAILED, MISSING, OK
from peer.storage.blocks import BLOCK_BYTES, blocks_of, sums_bytes
from peer.storage.offline import OfflineSegments
from peer.storage.records import (
    GAP_BYTES,
    TRAILER_BYTES,
    Extent,
    lay_out,
    pack_trailer,
    record_bytes,
    sums_fit,
)
from peer.storage.segmentdir import SegmentDir
from ring.code import MAX_DATA, MAX_PARITY
from tests.support.faults.rot import flip
from tests.support.replication.world import member
from tests.support.storage.real_store import TAG, Owner, owner_in
from tests.support.waiting import until

DATA = blake3(b"ranges").digest(9 * BLOCK_BYTES + 3072)
"""Its sums need one more page than the record had without them."""
NAME = blake3(DATA).digest()
KINDS = pytest.mark.parametrize("name", [NAME, b"\2\0" + NAME], ids=["copy", "fragment"])
WANTED = range(2 * BLOCK_BYTES + 5, 2 * BLOCK_BYTES + 4101)


@asynccontextmanager
async def holding(
    directory: Path, name: bytes, *, summed: bool = True
) -> AsyncIterator[tuple[Owner, Extent]]:
    """A holder of DATA: as a copy, or as the first fragment of a chunk of twice its length."""
    async with owner_in(directory) as owner:
        owner.files.may_sum = lambda: summed
        owner.replica.epoch = replace(owner.replica.epoch, chunk_bytes=1 << 20)
        if name == NAME:
            assert await owner.receive(DATA) == (OK,)
        else:
            total = blake3(DATA + pack_trailer(NAME, 2, 0, 2 * len(DATA))).digest()
            header = ["put-fragment", TAG, 2, 0, NAME, 2 * len(DATA), total, b"a" * 20, bytes(20)]
            assert await owner.transfer(header, DATA) == (OK,)
        extent = owner.store.of(name).find(name)
        assert extent is not None and extent.summed == summed
        yield owner, extent
        assert owner.pool.stats.lent == 0


async def fetch(owner: Owner, name: bytes, wanted: range) -> tuple[Any, bytes, int]:
    """The status, the bytes that were sent, and how many were read for them."""
    before, header = owner.files.stats["read_bytes"], ["get-range", TAG, name, wanted.start, wanted.stop]
    reply, lease = await asyncio.to_thread(owner.service.handle, member(2).id, header, None)
    if lease is None:
        return reply[0], b"", 0
    with lease:
        assert reply[1] == len(DATA) * (1 if name == NAME else 2)
        return reply[0], bytes(lease.data), owner.files.stats["read_bytes"] - before


@KINDS
@pytest.mark.parametrize("summed", [True, False], ids=["summed", "old"])
def test_a_range_takes_its_blocks_and_of_an_old_record_all(tmp_path: Path, name: bytes, summed: bool) -> None:
    async def story() -> None:
        async with holding(tmp_path, name, summed=summed) as (owner, extent):
            for wanted, read in {
                range(1): BLOCK_BYTES,
                WANTED: BLOCK_BYTES,
                range(BLOCK_BYTES, 2 * BLOCK_BYTES): BLOCK_BYTES,
                range(BLOCK_BYTES - 1, BLOCK_BYTES + 1): 2 * BLOCK_BYTES,
                range(len(DATA) - 1, len(DATA) + 9): extent.length % BLOCK_BYTES,
                range(20 * BLOCK_BYTES, 21 * BLOCK_BYTES): extent.length,
            }.items():
                data = DATA[wanted.start : wanted.stop]
                assert await fetch(owner, name, wanted) == (OK, data, read if summed else extent.length)
            assert owner.files.stats["live_bytes"] == record_bytes(extent.length) + summed * PAGE_BYTES

    asyncio.run(story())


@KINDS
def test_a_damaged_block_is_not_sent_and_its_record_is_quarantined(tmp_path: Path, name: bytes) -> None:
    async def story() -> None:
        async with holding(tmp_path, name) as (owner, extent):
            flip(tmp_path, extent, WANTED.start)
            assert await fetch(owner, name, range(7)) == (OK, DATA[:7], BLOCK_BYTES)
            assert await fetch(owner, name, WANTED) == (FAILED, b"", 0)
            await until(lambda: owner.store.of(name).damaged == 1)
            assert await fetch(owner, name, range(7)) == (MISSING, b"", 0)

    asyncio.run(story())


@pytest.mark.parametrize("wanted", [None, WANTED], ids=["whole", "range"])
def test_a_peek_takes_no_damaged_bytes(tmp_path: Path, wanted: range | None) -> None:
    async def story() -> None:
        async with holding(tmp_path, NAME) as (owner, extent):
            buffer = Buffer()

            def once_cached(read: Callable[[], object]) -> bool:
                for _ in range(10):  # the kernel may drop a page at any time
                    with owner.files.lent(extent) as (fd, _, _):
                        os.pread(fd, extent.record_bytes, extent.offset)
                    if read():
                        return True
                return False

            if not once_cached(lambda: owner.files.read_cached(extent, NAME, Buffer())):
                pytest.skip("this file system has no reads that do not wait")
            assert once_cached(lambda: owner.disk.peek(extent, NAME, buffer, wanted))
            assert buffer.payload()[WANTED.start : WANTED.stop] == DATA[WANTED.start : WANTED.stop]
            flip(tmp_path, extent, WANTED.start)
            assert not once_cached(lambda: owner.disk.peek(extent, NAME, buffer, wanted))

    asyncio.run(story())


def test_a_chunk_that_misses_the_cache_leaves_the_rows_warm(tmp_path: Path) -> None:
    async def story() -> None:
        async with holding(tmp_path, NAME) as (owner, extent):
            for path in (tmp_path / "segments").iterdir():
                with path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            cache, read = owner.rows.cache, owner.env.future()
            cache.discount()
            owner.disk.after_loop_read = cache.discount
            owner.disk.read_range(extent, NAME, Buffer(), read.set_result, WANTED)
            assert (cache.took_long(), await read) == (False, len(DATA))

    asyncio.run(story())


def test_the_length_in_a_damaged_trailer_is_not_believed(tmp_path: Path) -> None:
    async def story() -> None:
        async with holding(tmp_path, b"\2\0" + NAME) as (owner, extent):
            flip(tmp_path, extent, extent.length - 4)
            assert await fetch(owner, b"\2\0" + NAME, WANTED) == (FAILED, b"", 0)

    asyncio.run(story())


@KINDS
def test_a_damaged_sum_costs_no_byte(tmp_path: Path, name: bytes) -> None:
    async def story() -> None:
        async with holding(tmp_path, name) as (owner, extent):
            flip(tmp_path, extent, extent.length + GAP_BYTES + sums_bytes(WANTED.start) - 1)
            assert await fetch(owner, name, WANTED) == (OK, DATA[WANTED.start : WANTED.stop], extent.length)
            assert owner.store.of(name).find(name) == extent
            assert list(OfflineSegments(tmp_path / "segments").scan()) == [(name, extent)]

    asyncio.run(story())


@KINDS
def test_a_start_and_a_scan_find_the_sums_or_do_without(tmp_path: Path, name: bytes) -> None:
    async def stored() -> Extent:
        async with holding(tmp_path, name) as (_, extent):
            return extent

    extent, offline = asyncio.run(stored()), OfflineSegments(tmp_path / "segments")
    assert Extent.decode(extent.encode()) == extent
    assert (extent.segment, extent.end) in SegmentDir(tmp_path / "segments").recover()
    assert list(offline.scan()) == [(name, extent)] and offline.read(extent, name)[: len(DATA)] == DATA
    os.truncate(tmp_path / "segments" / f"{extent.segment:08d}.seg", extent.end - PAGE_BYTES)
    assert list(offline.scan()) == [(name, replace(extent, summed=False))]


@pytest.mark.parametrize(
    "fields", [(NAME, 5, 5), (NAME, 6, 5), (NAME + b"x", 0, 1), (NAME, -1, 1), (NAME, 1)]
)
def test_a_malformed_request_is_refused(tmp_path: Path, fields: tuple[Any, ...]) -> None:
    async def story() -> None:
        async with holding(tmp_path, NAME) as (owner, _):
            assert owner.service.handle(member(2).id, ["get-range", TAG, *fields], None)[0][0] == FAILED

    asyncio.run(story())


def laid_out(data: bytes) -> memoryview:
    buffer = Buffer(1 << 20)
    buffer.payload(len(data))[:] = data
    return lay_out(buffer.record, NAME, len(data), Extent(1, 0, len(data), summed=True))


@given(st.integers(1, len(DATA)), st.data())
def test_a_flipped_bit_fails_the_ranges_of_its_block_and_no_others(length: int, draw: st.DataObject) -> None:
    start, at = draw.draw(st.integers(0, length - 1)), draw.draw(st.integers(0, length - 1))
    wanted = range(start, draw.draw(st.integers(start + 1, length)))
    record, blocks = laid_out(DATA[:length]), blocks_of(wanted, length)
    assert (
        blocks.start
        <= wanted.start
        < wanted.stop
        <= blocks.stop
        < blocks.start + len(wanted) + 2 * BLOCK_BYTES
    )
    record[HEADER_BYTES + at] ^= 1 << at % 8
    assert sums_fit(record, NAME, length, blocks) == (at not in blocks)


def test_a_sum_fits_neither_another_name_nor_another_offset() -> None:
    length = 2 * BLOCK_BYTES
    record, sums = laid_out(bytes(length)), HEADER_BYTES + length + GAP_BYTES
    assert sums_fit(record, NAME, length, range(length))
    assert not sums_fit(record, NAME[::-1], length, range(length))
    record[sums : sums + 8] = record[sums + 8 : sums + 16]
    assert not sums_fit(record, NAME, length, range(BLOCK_BYTES))


@given(st.integers(1, DEFAULT_CHUNK_BYTES), st.integers(2, MAX_DATA))
@example(2 * len(DATA), 2)
@example(DEFAULT_CHUNK_BYTES, 2)
def test_the_sums_overwrite_no_fragment_in_the_same_buffer(length: int, k: int) -> None:
    size, parity = (
        fragment_bytes(length, k),
        Buffer(parity_buffer_bytes(-(-length // PAGE_BYTES) * PAGE_BYTES)),
    )
    assert k * size <= length + GAP_BYTES and record_bytes(length, summed=True) <= len(Buffer().record)
    places = [parity_place(parity, size, number) for number in range(min(k, MAX_PARITY))]
    places[0][:64] = b"p" * 64
    lay_out(parity.record, bytes(66), size + TRAILER_BYTES, Extent(1, 0, size + TRAILER_BYTES, summed=True))
    assert places[0][:64] == b"p" * 64 and len(places[-1]) == size
