"""Segments, rows and the ballast on a file system that behaves as ZFS is documented to, by a shim over the system calls."""

import asyncio
import errno
import itertools
import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3

from peer.base.buffers import Buffer
from peer.base.lanes import Lane
from peer.storage import ballast, monitor, rowcache, segmentdir
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.records import Extent
from peer.storage.segments import MIB, Limits
from peer.storage.sqlite import SqliteRows
from tests.support.storage.tools import run, unexpected
from tests.support.waiting import wait_until

BLOCK = 128 * 1024
OPTIONS = ChunkOptions(limits=Limits(floor=0, smallest=2 * MIB, least=MIB), punch_after_s=0.01)


@pytest.fixture(autouse=True, params=["refused", "sparse"])
def zfs(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """No preallocation and no O_DIRECT. Blocks of zeros that are written become holes; punched bytes become zeros."""
    real_open, real_write = os.open, os.pwrite

    def fallocate(fd: int, offset: int, size: int) -> None:
        if request.param == "refused":
            raise OSError(errno.EOPNOTSUPP, "Operation not supported")
        os.ftruncate(fd, offset + size)

    def open_(path: Any, flags: int, *more: Any, **options: Any) -> int:
        if flags & os.O_DIRECT:
            raise OSError(errno.EINVAL, "Invalid argument")
        return real_open(path, flags, *more, **options)

    def write(fd: int, data: Any, offset: int) -> int:
        for at in range(0, len(data), BLOCK):
            if any(block := bytes(data[at : at + BLOCK])):
                real_write(fd, block, offset + at)
        return len(data)

    monkeypatch.setattr(os, "open", open_)
    monkeypatch.setattr(os, "pwrite", write)
    monkeypatch.setattr(
        segmentdir, "punch_hole", lambda fd, offset, size: real_write(fd, bytes(size), offset)
    )
    for module in (segmentdir, ballast):
        monkeypatch.setattr(module, "fallocate", fallocate)


@contextmanager
def started(path: Path, *named: tuple[bytes, Extent], may_sum: bool = True) -> Iterator[ChunkFiles]:
    with closing(ChunkFiles(path, options=OPTIONS, fatal=unexpected, may_sum=lambda: may_sum)) as files:
        files.open(named, lambda *lost: unexpected(f"lost {lost}"))
        yield files


def store(files: ChunkFiles, data: bytes) -> tuple[bytes, Extent]:
    buffer, name = Buffer(MIB), blake3(data).digest()
    buffer.payload(len(data))[:] = data
    extent = files.append(buffer, len(data), name)
    files.named(extent)
    return name, extent


@pytest.mark.parametrize("may_sum", [False, True])
def test_a_chunk_that_ends_in_zeros_survives_a_restart(tmp_path: Path, may_sum: bool) -> None:
    """Goal: also in a stored record without block sums, which then ends in those zeros."""
    data = b"an image of a disk".ljust(5 * BLOCK, b"\0")
    with started(tmp_path, may_sum=may_sum) as files:
        name, extent = store(files, data)
    with started(tmp_path, (name, extent)) as files:
        buffer = Buffer(MIB)
        assert buffer.payload(files.read(extent, name, buffer, direct=True)).tobytes() == data
    assert (tmp_path / "00000001.seg").stat().st_size == extent.end


def test_a_segment_is_removed_when_all_its_chunks_are_gone(tmp_path: Path) -> None:
    with started(tmp_path) as files:
        chunks = [store(files, os.urandom(50_000)) for _ in range(4)]
    with started(tmp_path, *chunks) as files:
        store(files, b"the newest segment stays")
        for _, extent in chunks:
            files.unnamed(extent)
        wait_until(lambda: not (tmp_path / "00000001.seg").exists(), "the segment is removed")


def test_the_ballast_takes_its_space(tmp_path: Path) -> None:
    """Goal: also in place of a sparse one that an earlier version made."""
    path = tmp_path / "ballast"
    with path.open("wb") as file:
        file.truncate(MIB)
    assert ballast.Ballast(path, MIB).take()
    assert path.stat().st_blocks * 512 >= MIB == path.stat().st_size


def test_rows_become_warm_although_hits_of_the_cache_count_as_reads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seconds = {"computed": 0.0, "waited": 0.0}
    for module in (monitor, rowcache):
        monkeypatch.setattr(module, "bytes_read", itertools.count(step=4096).__next__)
    monkeypatch.setattr(rowcache, "monotonic", lambda: sum(seconds.values()))
    for name in ("thread_time", "process_time"):
        monkeypatch.setattr(rowcache, name, lambda: seconds["computed"], raising=False)

    def spend(how: str) -> None:
        seconds[how] += 0.02

    async def body(rows: SqliteRows) -> None:
        async def fetch(how: str) -> None:
            done = asyncio.get_running_loop().create_future()
            rows.cache.fetch(lambda: spend(how), Lane.KEY, done.set_result)
            await done

        await fetch("waited")
        assert rows.cache.cold
        for _ in range(rowcache.WARM_AFTER):
            await fetch("computed")
        assert not rows.cache.cold
        rows.cache.impatiently(lambda: (spend("computed"), rows.get("rows", b"key")))
        with pytest.raises(rowcache.Cold):
            rows.cache.impatiently(lambda: (spend("waited"), rows.get("rows", b"key")))

    run(tmp_path, body)
