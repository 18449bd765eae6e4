"""Creating, cutting and removing the file of a segment destroys no record."""

import os
from contextlib import closing

import pytest

from peer.base.buffers import PAGE_BYTES
from peer.storage import segmentdir
from peer.storage.segmentdir import SegmentDir
from tests.support.storage.durability import Durability


@pytest.fixture
def files(tmp_path):
    with closing(SegmentDir(tmp_path, direct=False)) as files:
        yield files


def test_a_new_segment_is_durable_and_replaces_no_file(files):
    durability, path = Durability(files.path), files.path / "00000001.open"
    with durability.recording():
        files.create(1, PAGE_BYTES)
    assert durability.trees_now() == [{path: bytes(PAGE_BYTES)}]
    with pytest.raises(FileExistsError):
        files.create(1, PAGE_BYTES)


def test_a_start_keeps_the_whole_last_page_where_blocks_are_smaller_than_pages(files, monkeypatch):
    files.create(1, 4 * PAGE_BYTES)
    monkeypatch.setattr(segmentdir, "data_end", lambda _: PAGE_BYTES + 1024)
    assert files.recover() == [(1, 2 * PAGE_BYTES)]


def test_a_segment_that_still_has_data_is_not_removed(files):
    """The database may have lost the chunks, or belong to another disk."""
    files.create(1, PAGE_BYTES)
    os.pwrite(files.writable(1), b"record", 0)
    files.seal(1, PAGE_BYTES)
    assert not files.remove(1) and os.listdir(files.path)
    files.punch(1, [(0, PAGE_BYTES)])
    assert files.remove(1) and not os.listdir(files.path)


def test_a_stale_open_segment_does_not_replace_the_sealed_one(tmp_path):
    sealed, stale = b"s" * 8192, b"s" * 4096 + bytes(8192)
    (tmp_path / "00000001.seg").write_bytes(sealed)
    (tmp_path / "00000001.open").write_bytes(stale)
    for _ in range(2):
        assert SegmentDir(tmp_path).recover() == [(1, 8192)]
        files = {file.name: file.read_bytes() for file in tmp_path.iterdir()}
        assert files == {"00000001.seg": sealed, "00000001.open.leftover": stale}
