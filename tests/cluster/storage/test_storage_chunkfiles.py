"""Chunk files: the threads, descriptors and disk errors around the segments' state machine."""

import contextlib
import errno
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import Corrupt, Full, NotFound, StartupError, Unavailable
from peer.base.buffers import HEADER_BYTES, Buffer
from peer.storage import segmentdir
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.records import FORMAT, Extent, any_header, pack_header, record_bytes
from peer.storage.segments import Limits
from peer.storage.syscalls import data_end, fallocate, punch_hole
from tests.support.storage.tools import settle, small_tmpfs, unexpected
from tests.support.waiting import wait_until

KIB = 1024
MIB = 1024 * KIB
LIMITS = Limits(floor=0, smallest=MIB, largest=MIB, least=512 * KIB, punch_bytes=128 * KIB)


Opener = Callable[..., ChunkFiles]


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[Opener]:
    """Opens the chunk files of one directory. Closes the ones opened before."""
    current: list[ChunkFiles] = []

    def open_(named: Any = (), fatal: Callable[[str], object] = unexpected, **options: Any) -> ChunkFiles:
        for files in current:
            files.close()
        files = ChunkFiles(
            tmp_path / "segments",
            options=ChunkOptions(**{"limits": LIMITS, **options}),
            fatal=fatal,
            may_sum=lambda: True,
        )
        files.open(named, lambda *lost: unexpected(f"lost {lost}"))
        current[:] = [files]
        return files

    yield open_
    for files in current:
        files.close()


def store(files: ChunkFiles, size: int, buffer: Buffer | None = None) -> tuple[bytes, Extent]:
    """Store a random chunk and name its extent. Returns (name, extent)."""
    buffer = buffer or Buffer(256 * KIB)
    buffer.payload(size)[:] = os.urandom(size)
    name = blake3(buffer.payload(size)).digest()
    extent = files.append(buffer, size, name)
    files.named(extent)
    return name, extent


@given(st.binary(min_size=32, max_size=32), st.integers(0, 1 << 22), st.integers(0, HEADER_BYTES * 8 - 1))
def test_a_header_round_trips_and_a_flipped_bit_is_detected(name: bytes, length: int, bit: int) -> None:
    """A header decodes to what was encoded, and one with a flipped bit is not accepted."""
    header = bytearray(pack_header(name, length))
    assert len(header) == HEADER_BYTES and any_header(header) == (FORMAT, name, length)
    header[bit // 8] ^= 1 << bit % 8
    damaged_reserved = 48 <= bit // 8 < 56  # zero, not covered by what is read; the checksum ignores it
    assert damaged_reserved or any_header(header) is None


@given(st.integers(0, (1 << 32) - 1), st.integers(0, 1 << 40), st.integers(0, 1 << 22))
def test_an_extent_round_trips_through_16_bytes(segment: int, page: int, length: int) -> None:
    """An extent encodes to 16 bytes and back. Any other length is refused."""
    extent = Extent(segment, page * 4096, length)
    assert len(extent.encode()) == 16 and Extent.decode(extent.encode()) == extent
    assert extent.end - extent.offset == record_bytes(length) >= 64 + length
    with pytest.raises(ValueError, match="16 bytes"):
        Extent.decode(extent.encode()[1:])


def test_headers_and_extents_of_format_1_keep_their_encoding() -> None:
    """Records in format 1 stay readable. These bytes must never change."""
    header = bytes.fromhex(
        "41544f4c4c43484b01000000"
        "05000000" + "11" * 32 + "00" * 8
    ) + blake3(bytes.fromhex("41544f4c4c43484b0100000005000000" + "11" * 32 + "00" * 8)).digest(8)  # fmt: skip
    assert pack_header(b"\x11" * 32, 5) == header
    assert Extent(1, 8192, 5).encode().hex() == "01000000" + "0020000000000000" + "05000000"


def test_concurrent_appends_are_all_readable_and_do_not_overlap(
    opened: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Eight threads append at once over several segments: all chunks can be read, no records overlap, appends share
    syncs, and a restart counts the same bytes."""
    files = opened()
    all_written, fdatasync = threading.Event(), files._fdatasync

    def held_back(fd: int, segment: int) -> None:
        all_written.wait()
        fdatasync(fd, segment)

    monkeypatch.setattr(files, "_fdatasync", held_back)

    def work(seed: int) -> list[tuple[bytes, Extent]]:
        buffer = Buffer(256 * KIB)
        return [store(files, 1000 + (seed * 40 + n) * 331 % 60_000, buffer) for n in range(40)]

    with ThreadPoolExecutor(8) as pool:
        results = pool.map(work, range(8))
        try:
            wait_until(lambda: sum(len(one.unsynced) for one in list(files._machine.all.values())) == 8)
        finally:
            all_written.set()
        kept = [row for rows in results for row in rows]
    buffer = Buffer(256 * KIB)
    for name, extent in kept:
        assert files.read(extent, name, buffer) == extent.length
        assert files.read(extent, name, buffer, direct=True) == extent.length
    spans = sorted((e.segment, e.offset, e.end) for _, e in kept)
    assert all(a[0] != b[0] or a[2] <= b[1] for a, b in zip(spans, spans[1:]))  # noqa: B905, RUF007
    stats = files.stats
    assert stats["appends"] == 320
    assert stats["syncs"] <= 320 - 8 + 2, "the first eight appends need at most two syncs"
    assert stats["live_count"] == 320 and stats["segments"] > 5
    reopened = opened(kept)
    assert reopened.stats["live_bytes"] == sum(e.record_bytes for _, e in kept)


def test_writes_that_return_during_a_sync_wait_for_and_share_the_next_one(
    opened: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Writes that return during a sync share the next one, and no append returns before it."""
    files = opened()
    store(files, 100)
    begun, go_on = threading.Event(), threading.Event()
    real, count = os.fdatasync, 0

    def slow(fd: int) -> None:
        nonlocal count
        count += 1
        if count == 1:
            begun.set()
            assert go_on.wait(30)
        real(fd)

    monkeypatch.setattr(os, "fdatasync", slow)
    with ThreadPoolExecutor(6) as pool:
        first = pool.submit(store, files, 100)
        assert begun.wait(30)
        others = [pool.submit(store, files, 100) for _ in range(5)]
        wait_until(lambda: len(files._machine.all[1].unsynced) == 6)  # all writes have returned and wait
        assert not any(future.done() for future in (first, *others))
        go_on.set()
        for future in (first, *others):
            future.result(30)
    assert count == 2


def test_a_page_cache_miss_does_not_count_as_corruption(opened: Opener) -> None:
    """`read_cached` returns the chunk from the page cache, or None. Missing pages do not count as damage."""
    files = opened()
    name, extent = store(files, 100_000)
    buffer = Buffer(256 * KIB)
    with files._files.readable(extent.segment) as fd:
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
        assert files.read_cached(extent, name, buffer) in (None, 100_000)
        os.pread(fd, 4096, extent.offset)  # its first pages only
        assert files.read_cached(extent, name, buffer) in (None, 100_000)
    assert files.read(extent, name, buffer) == 100_000
    assert files.read_cached(extent, name, buffer) in (None, 100_000)
    assert files.stats["corrupt"] == 0


def test_a_second_close_closes_no_descriptor(opened: Opener, monkeypatch: pytest.MonkeyPatch) -> None:
    """By then, their numbers may belong to other files."""
    files = opened()
    name, extent = store(files, 100)
    assert files.read(extent, name, Buffer(256 * KIB)) == 100
    files.close()
    closed: list[int] = []
    with monkeypatch.context() as patch:
        patch.setattr(os, "close", closed.append)
        files.close()
    assert not closed


def test_append_many_stores_all_items_with_one_sync(opened: Opener) -> None:
    """`append_many` returns a result for each item and syncs all of them at once."""
    files = opened()
    store(files, 10)
    before = files.stats["syncs"]
    items: list[tuple[Buffer, int, bytes]] = []
    for size in (10, 20_000, 60_000):
        buffer = Buffer(256 * KIB)
        buffer.payload(size)[:] = os.urandom(size)
        items.append((buffer, size, blake3(buffer.payload(size)).digest()))
    results = files.append_many(items)
    assert files.stats["syncs"] == before + 1
    for (_, size, name), extent in zip(items, results, strict=True):
        assert isinstance(extent, Extent)
        assert files.read(extent, name, Buffer(256 * KIB)) == size
        files.named(extent)


def test_a_failed_write_abandons_its_extent(opened: Opener, monkeypatch: pytest.MonkeyPatch) -> None:
    """A short write and ENOSPC raise Full, other errors Unavailable. The next append uses another place."""
    files = opened()
    _, before = store(files, 5000)
    buffer = Buffer(256 * KIB)
    real = os.pwrite
    for failure, expected in ((errno.ENOSPC, Full), (errno.EIO, Unavailable), (0, Full)):

        def fail(fd: int, data: Any, offset: int, failure: int = failure) -> int:
            if failure:
                raise OSError(failure, os.strerror(failure))
            return real(fd, data[:4096], offset)

        monkeypatch.setattr(os, "pwrite", fail)
        with pytest.raises(expected):
            files.append(buffer, 5000, bytes(32))
        monkeypatch.setattr(os, "pwrite", real)
    name, after = store(files, 5000)
    assert after.offset == before.offset + 4 * record_bytes(5000)
    assert files.read(after, name, buffer) == 5000
    assert files.stats["live_count"] == 2 and files.stats["dying_count"] == 3


def test_a_failed_sync_is_fatal(opened: Opener, monkeypatch: pytest.MonkeyPatch) -> None:
    """A failed fdatasync is reported as fatal, and the chunk is not acknowledged."""
    reasons: list[str] = []
    files = opened(fatal=reasons.append)
    store(files, 100)

    def fail(fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(os, "fdatasync", fail)
    with pytest.raises(Unavailable):
        store(files, 100)
    assert len(reasons) == 1 and "fdatasync" in reasons[0]


def test_unsealed_segments_are_cut_and_sealed_at_the_start(opened: Opener, tmp_path: Path) -> None:
    """A segment that a killed process left open is truncated after its last record and sealed at the next start. Its chunks
    stay readable."""
    files = opened()
    kept = [store(files, 30_000) for _ in range(3)]
    (left,) = (tmp_path / "segments").glob("*.open")
    assert left.stat().st_size == MIB
    files = opened(kept)
    (sealed,) = (tmp_path / "segments").iterdir()
    assert sealed.suffix == ".seg" and sealed.stat().st_size == kept[-1][1].end
    assert list(files.scan(1, Buffer(256 * KIB))) == kept
    assert store(files, 10)[1].segment == 2


def test_the_startup_probe_accepts_a_full_disk_but_not_io_errors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a peer can start on a full disk, to serve and delete. On a disk with I/O errors the start is refused with
    advice."""
    wrong = errno.ENOSPC

    def refuse(*_: object) -> None:
        raise OSError(wrong, os.strerror(wrong))

    monkeypatch.setattr(segmentdir, "fallocate", refuse)
    directory = segmentdir.SegmentDir(tmp_path / "segments")
    directory.probe()
    assert list(directory.path.iterdir()) == []
    wrong = errno.EIO
    files = ChunkFiles(tmp_path / "segments", may_sum=lambda: True)
    try:
        with pytest.raises(StartupError, match=r"cannot open the segments in .* check the disk"):
            files.open([], lambda *_: None)
    finally:
        files.close()


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_segments_are_opened_and_read_without_a_free_inode(
    opened: Opener, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """Goal: where no file can be created, the chunks can be read and appends raise Full, until there is room again."""
    name, extent = store(opened(), 1000)
    real = os.open

    def no_inodes(path: Path, flags: int, *more: int) -> int:
        if flags & os.O_CREAT:
            raise OSError(number, os.strerror(number))
        return real(path, flags, *more)

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", no_inodes)
        files = opened([(name, extent)])
        assert files.read(extent, name, Buffer(256 * KIB)) == 1000
        with pytest.raises(Full):
            store(files, 1000)
    store(files, 1000)


def test_preallocated_space_that_was_read_does_not_count_as_data(opened: Opener, tmp_path: Path) -> None:
    """Goal: zeros that a read has left in the page cache neither lengthen a segment that a start seals, nor keep an
    empty one from being removed."""
    kept = [store(opened(), 30_000)]
    (left,) = (tmp_path / "segments").glob("*.open")
    left.read_bytes()
    opened(kept)
    assert left.with_suffix(".seg").stat().st_size == kept[0][1].end

    directory = segmentdir.SegmentDir(tmp_path, direct=False)
    directory.create(1, MIB)
    directory.seal(1, MIB)
    (tmp_path / "00000001.seg").read_bytes()
    assert directory.remove(1)


def test_data_end_counts_writes_that_are_not_synced(tmp_path: Path) -> None:
    """Goal: data that is only in the page cache is neither overlooked nor lost."""
    with (tmp_path / "file").open("w+b", buffering=0) as file:
        fallocate(file.fileno(), 0, MIB)
        os.pwrite(file.fileno(), b"x" * 4096, 8192)
        assert data_end(file.fileno()) >= 12288
        assert os.pread(file.fileno(), 4096, 8192) == b"x" * 4096


def test_a_file_system_that_cannot_punch_holes_is_refused(
    opened: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A start on a file system that cannot punch holes is refused, with the advice to use another one."""

    def refuse(*_: object) -> None:
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    monkeypatch.setattr(segmentdir, "punch_hole", refuse)
    with pytest.raises(StartupError, match=r"punch holes.*ext4"):
        opened()


def test_below_the_floor_appends_raise_full_and_reads_succeed(
    opened: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While free space is below the floor, appends raise Full and reads succeed. With room appends succeed again."""
    files = opened(
        limits=Limits(floor=100 * MIB, smallest=MIB, largest=MIB, least=512 * KIB),
        space_every_s=0,
        full_for_s=0,
    )
    free = 200 * MIB
    monkeypatch.setattr(files._files, "free_bytes", lambda: free)
    name, extent = store(files, 1000)
    free = 99 * MIB
    with pytest.raises(Full, match="floor"):
        store(files, 1000)
    assert files.full
    assert files.read(extent, name, Buffer(256 * KIB)) == 1000
    free = 200 * MIB
    assert not files.full
    store(files, 1000)


def test_the_full_state_ends_at_once_when_there_is_room_for_a_segment(
    opened: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a refused chunk the state `full` ends at once if there is room for another segment, however long `full_for_s`
    is."""
    files = opened(
        limits=Limits(floor=100 * MIB, smallest=MIB, largest=MIB, least=512 * KIB),
        space_every_s=0,
        full_for_s=1e9,
    )
    free = 99 * MIB
    monkeypatch.setattr(files._files, "free_bytes", lambda: free)
    with pytest.raises(Full, match="floor"):
        store(files, 1000)
    assert files.full
    free = 101 * MIB
    assert not files.full
    store(files, 1000)


def test_the_full_state_ends_at_once_when_deletions_make_room_within_the_capacity(
    opened: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if the file system has no more free space than before."""
    limits = Limits(floor=0, capacity=MIB, smallest=MIB, largest=MIB, least=512 * KIB)
    files = opened(limits=limits, full_for_s=1e9)
    monkeypatch.setattr(files._files, "free_bytes", lambda: 200 * MIB)
    extents = [store(files, 250_000)[1] for _ in range(4)]
    with pytest.raises(Full, match="capacity"):
        store(files, 250_000)
    assert files.full
    for extent in extents:
        files.unnamed(extent)
    assert not files.full


def test_free_space_is_measured_again_after_each_new_segment(
    opened: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Free space is measured again after each new segment, so that fast writes do not use up the floor between two periodic
    measurements."""
    limits = Limits(floor=8 * MIB, smallest=MIB, largest=MIB, least=512 * KIB)
    files = opened(space_every_s=1e9, limits=limits)
    free = limits.floor + 5 * limits.least

    def free_bytes() -> int:
        while True:
            with contextlib.suppress(FileNotFoundError):  # a seal has renamed a segment
                return free - sum(entry.stat().st_size for entry in files._files.path.iterdir())

    monkeypatch.setattr(files._files, "free_bytes", free_bytes)
    stored = 0
    with pytest.raises(Full):
        while stored < 100:
            store(files, 250_000)
            stored += 1
    assert free_bytes() >= limits.floor - limits.least


def test_a_failed_preallocation_raises_full_and_leaves_no_file(
    opened: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If a segment cannot be preallocated, the append raises Full and leaves no file. The segment's id is not used again."""
    files = opened(space_every_s=0)
    monkeypatch.setattr(files._files, "free_bytes", lambda: 1 << 30)  # room that others free ends a refusal
    real = segmentdir.fallocate

    def refuse(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(segmentdir, "fallocate", refuse)
    with pytest.raises(Full):
        store(files, 1000)
    assert list(files._files.path.iterdir()) == []
    assert "no room" in str(files.full), "free space or not, it refused a chunk a moment ago"
    monkeypatch.setattr(segmentdir, "fallocate", real)
    assert store(files, 1000)[1].segment > 1


@pytest.mark.parametrize("number", [errno.EMFILE, errno.EIO])
def test_a_creation_that_fails_despite_room_does_not_make_the_peer_full(
    opened: Opener, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """Goal: the append raises Unavailable with the cause, and the next append tries again."""
    files = opened()

    def refuse(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    with monkeypatch.context() as patch:
        patch.setattr(files._files, "create", refuse)
        for _ in range(2):
            with pytest.raises(Unavailable, match=os.strerror(number)):
                store(files, 1000)
    assert files.full is None
    store(files, 1000)


@pytest.mark.parametrize("number", [errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EIO])
def test_a_read_that_lacks_descriptors_or_memory_reports_no_damage(
    opened: Opener, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """Goal: only an error of the disk is Corrupt, for which the caller quarantines the chunk."""
    files = opened()
    name, extent = store(files, 1000)

    def refuse(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(files._files, "readable", refuse)
    with pytest.raises(Corrupt if number == errno.EIO else Unavailable):
        files.read(extent, name, Buffer(256 * KIB))


def test_on_a_full_tmpfs_appends_raise_full_and_deletions_make_room(tmp_path: Path) -> None:
    """On a small full tmpfs appends raise Full, all acknowledged chunks can be read, and deletions make room."""
    with small_tmpfs(tmp_path, "4m") as mount:
        limits = Limits(floor=0, smallest=512 * KIB, largest=512 * KIB, least=256 * KIB)
        options = ChunkOptions(limits=limits, space_every_s=0)
        files = ChunkFiles(mount / "segments", options=options, fatal=unexpected, may_sum=lambda: True)
        files.open((), unexpected)
        kept: list[tuple[bytes, Extent]] = []
        with pytest.raises(Full):
            while len(kept) < 1000:
                kept.append(store(files, 50_000))
        assert len(kept) > 30
        buffer = Buffer(256 * KIB)
        for name, extent in kept:
            assert files.read(extent, name, buffer) == 50_000
        for _, extent in kept[:30]:
            files.unnamed(extent)
        settle(files)
        store(files, 50_000)
        files.close()


def test_readers_keep_few_descriptors(opened: Opener) -> None:
    """Reads from many segments keep at most `open_files` descriptors open, and none of removed segments."""
    files = opened(open_files=3)
    kept = [store(files, 200_000) for _ in range(40)]
    buffer = Buffer(256 * KIB)
    for name, extent in kept:
        files.read(extent, name, buffer)
    assert len({e.segment for _, e in kept}) == 8
    assert len(files._files._readable) == 3
    for _, extent in kept[:-8]:
        files.unnamed(extent)
    settle(files)
    with pytest.raises((NotFound, Corrupt)):
        files.read(kept[0][1], kept[0][0], buffer)
    assert len(list(files._files.path.iterdir())) < 5


def test_deleted_extents_are_punched_in_the_background(opened: Opener) -> None:
    """Deleted extents of a sealed segment are punched after `punch_after_s`, without further calls."""
    files = opened(punch_after_s=0.01)
    kept = [store(files, 200_000) for _ in range(10)]
    files = opened(kept, punch_after_s=0.01)
    files.unnamed(kept[0][1])
    wait_until(lambda: files.stats["punched_bytes"])
    assert files.stats["punched_bytes"] == record_bytes(200_000, summed=True)
    assert files.read(kept[1][1], kept[1][0], Buffer(256 * KIB)) == 200_000


def test_a_failed_punch_is_repeated_after_a_pause(opened: Opener, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a full batch whose punch fails is not tried again at once. Meanwhile its bytes count as dying, and segments
    are created."""
    tries: list[int] = []

    def fails(fd: int, offset: int, size: int) -> None:
        tries.append(offset)
        raise OSError(errno.EIO, "Input/output error")

    files = opened()
    kept = [store(files, 200_000) for _ in range(2)]
    files = opened(kept)
    with monkeypatch.context() as patch:
        patch.setattr("peer.storage.chunkfiles.PUNCH_AGAIN_S", 3600.0)
        patch.setattr(segmentdir, "punch_hole", fails)
        files.unnamed(kept[0][1])
        wait_until(lambda: tries)
        for _ in range(12):
            store(files, 200_000)
        assert len(tries) == 1 and files.stats["dying_bytes"] == record_bytes(200_000, summed=True)
    monkeypatch.setattr("peer.storage.chunkfiles.PUNCH_AGAIN_S", 0.0)
    files.unnamed(kept[1][1])
    wait_until(lambda: files.stats["punched_bytes"] == 2 * record_bytes(200_000, summed=True))


def test_deleted_bytes_are_erased_even_from_an_idle_open_segment(opened: Opener, tmp_path: Path) -> None:
    """Goal: deleted bytes disappear from the files soon, also from an open segment without further writes."""
    files = opened(erase_after_s=0.05, punch_after_s=0.01)
    buffer = Buffer(LIMITS.least)
    secret = b"the key of a bucket that is gone"
    buffer.payload(len(secret))[:] = secret
    name = blake3(secret).digest()
    extent = files.append(buffer, len(secret), name)
    files.named(extent)

    def held() -> bool:
        return any(
            secret in path.read_bytes() for path in (tmp_path / "segments").iterdir() if path.is_file()
        )

    assert held()
    files.unnamed(extent)
    wait_until(lambda: not held())


def test_fallocate_reserves_space_and_punch_hole_frees_it(tmp_path: Path) -> None:
    """`fallocate` reserves space without writing, `data_end` finds the end of written data, and `punch_hole` frees space."""
    path = tmp_path / "file"
    fd = os.open(path, os.O_RDWR | os.O_CREAT)
    try:
        fallocate(fd, 0, MIB)
        assert data_end(fd) == 0 and os.fstat(fd).st_size == MIB
        assert os.fstat(fd).st_blocks * 512 >= MIB
        os.pwrite(fd, b"x" * 8192, 4096)
        os.fsync(fd)
        assert data_end(fd) == 12288
        punch_hole(fd, 0, MIB)
        assert data_end(fd) == 0 and os.pread(fd, 5, 4096) == bytes(5)
        assert os.fstat(fd).st_blocks * 512 < MIB
    finally:
        os.close(fd)
    with pytest.raises(OSError, match="Bad file descriptor"):
        punch_hole(fd, 0, 4096)
