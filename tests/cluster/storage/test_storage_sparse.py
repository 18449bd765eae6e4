"""Sparse segments, as on btrfs and ZFS: any write, sync, seal or removal may find no room."""

import errno
import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NoReturn

import pytest
from blake3 import blake3

from atoll.errors import Full
from peer.base.buffers import Buffer
from peer.storage import segmentdir
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.records import Extent
from peer.storage.segments import MIB, Limits
from peer.storage.syscalls import FileSystem
from tests.support.storage.tools import settle, unexpected

OPTIONS = ChunkOptions(limits=Limits(floor=0, smallest=2 * MIB, least=MIB), punch_after_s=0.01)
Record = tuple[bytes, Extent]


@pytest.fixture(autouse=True)
def copy_on_write(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segmentdir, "file_system", lambda path: FileSystem("ZFS", "local"))


@contextmanager
def without_room(owner: object, call: str) -> Iterator[None]:
    def refuse(*_: object) -> NoReturn:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, call, refuse)
        yield


@contextmanager
def started(path: Path, *named: Record) -> Iterator[ChunkFiles]:
    failures: list[str] = []
    with closing(ChunkFiles(path, options=OPTIONS, fatal=failures.append, may_sum=lambda: True)) as files:
        files.open(named, lambda *lost: unexpected(f"lost {lost}"))
        yield files
        for name, extent in named:
            files.read(extent, name, Buffer(MIB))
    assert not failures


def chunk(size: int = 50_000) -> tuple[Buffer, int, bytes]:
    buffer, data = Buffer(MIB), os.urandom(size)
    buffer.payload(len(data))[:] = data
    return buffer, len(data), blake3(data).digest()


def store(files: ChunkFiles, size: int = 50_000) -> Record:
    buffer, length, name = chunk(size)
    files.named(extent := files.append(buffer, length, name))
    return name, extent


@pytest.mark.parametrize("name", ["btrfs", "ZFS"])
def test_only_records_take_space(tmp_path: Path, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segmentdir, "file_system", lambda path: FileSystem(name, "local"))
    monkeypatch.setattr(os, "setxattr", lambda *_: None)  # which tmpfs may refuse
    with started(tmp_path) as files:
        store(files)
        assert (tmp_path / "00000001.open").stat().st_blocks * 512 < MIB
        assert files.stats["preallocated_bytes"] == 0


@pytest.mark.parametrize("call", ["pwrite", "fdatasync"])
def test_appends_without_room_are_refused_and_the_peer_goes_on(tmp_path: Path, call: str) -> None:
    with started(tmp_path) as files:
        before = store(files)
        with without_room(os, call):
            with pytest.raises(Full):
                files.append(*chunk())
            assert [type(result) for result in files.append_many([chunk(), chunk()])] == [Full, Full]
        assert "is full" in (files.full or "")
        after = store(files)
    with started(tmp_path, before, after):
        pass


def test_no_later_sync_vouches_for_what_a_failed_one_may_have_dropped(tmp_path: Path) -> None:
    """Goal (SEG-3): the second fdatasync would succeed."""
    with started(tmp_path) as files:
        before = store(files)
        first, second = (files.append(*chunk(), sync=False) for _ in range(2))
        with without_room(os, "fdatasync"), pytest.raises(Full):
            files.sync([first])
        with pytest.raises(Full):
            files.sync([second])
        settle(files)
        assert list(files.scan(first.segment, Buffer(MIB))) == [before]


@pytest.mark.parametrize(("owner", "call"), [(os, "ftruncate"), (os, "fsync"), (Path, "rename")])
def test_a_peer_starts_and_deletes_without_room_to_seal(tmp_path: Path, owner: object, call: str) -> None:
    with started(tmp_path) as files:
        kept, (_, deleted) = store(files), store(files)
        files.unnamed(deleted)
    with without_room(owner, call), started(tmp_path, kept) as files:
        assert files.stray(deleted)
        settle(files)
        assert list(files.scan(deleted.segment, Buffer(MIB))) == [kept]
    with started(tmp_path, kept):
        assert [path.name for path in tmp_path.iterdir()] == ["00000001.seg"]


def test_a_removal_without_room_is_left_to_the_next_start(tmp_path: Path) -> None:
    with started(tmp_path) as files:
        deleted = store(files)
    with closing(ChunkFiles(tmp_path, options=OPTIONS, fatal=unexpected, may_sum=lambda: True)) as files:
        files.open([deleted], lambda *lost: unexpected(f"lost {lost}"))
        kept = store(files)
        with without_room(Path, "unlink"):
            files.unnamed(deleted[1])
            settle(files)
    with started(tmp_path, kept) as files:
        settle(files)
        assert not (tmp_path / "00000001.seg").exists()


def test_a_stray_of_one_block_is_told_from_the_blocks_that_describe_holes(tmp_path: Path) -> None:
    with started(tmp_path) as files:
        records = [store(files, 100) for _ in range(20)]
    kept, (last, *strays) = records[::2], [extent for _, extent in records[1::2]]
    with started(tmp_path, *kept) as files:
        assert all(map(files.stray, strays))
        settle(files)
        assert files.may_have_strays(last.segment)
        assert files.stray(last)
        settle(files)
        assert not files.may_have_strays(last.segment)
