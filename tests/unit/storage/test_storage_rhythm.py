"""Shared flushes (RHYTHM-1 to RHYTHM-3), and how the log is padded and read ahead."""

import asyncio
import itertools
import os
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from peer.base.buffers import Buffer
from peer.runtime.realenv import SMALL_BYTES, DiskThreads
from peer.storage import rhythm, sqlite_padding
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.monitor import DiskMonitor
from peer.storage.records import Extent
from peer.storage.rhythm import SAMPLES, Kind, Rhythm
from peer.storage.sqlite import SqliteRows
from peer.storage.sqlite_connections import PAGE_BYTES, SqliteOptions, Writer
from peer.storage.sqlite_padding import FRAME_BYTES, LOG_HEADER_BYTES, WINDOW_BYTES
from peer.storage.syscalls import FileSystem
from tests.support.storage.real_store import ROOMY
from tests.support.waiting import DEADLINE_S, until, wait_until

HARD_DISK_S, SSD_S = 0.01, 0.001


def disk_of(*flushes_s: float, sleep: Callable[[float], None] = lambda _: None) -> DiskMonitor:
    """A disk that has measured these flushes, and measures no more. Its rhythm's clock gains a second at each look."""
    monitor = DiskMonitor()
    monitor.rhythm = Rhythm(itertools.count().__next__, sleep)
    for flush_s in flushes_s:
        for _ in range(SAMPLES):
            monitor.rhythm.measured(flush_s)
    monitor.rhythm.measured = lambda _: None
    return monitor


def take_turns(disk: DiskMonitor, kind: Kind = "commit", *, company: bool = False) -> None:
    for _ in range(SAMPLES):
        disk.rhythm.arrived()
        with disk.rhythm.turn(kind):
            if company:
                disk.rhythm.arrived()


def wait_in_line(disk: DiskMonitor, threads: int) -> None:
    wait_until(
        lambda: [turn.users for turn in list(disk.rhythm._turns)] == [1, threads], "they wait for their turn"
    )


@pytest.mark.parametrize(("flush_s", "pause_s"), [(HARD_DISK_S, HARD_DISK_S / 2), (9, rhythm.MAX_PAUSE_S)])
def test_only_a_writer_with_company_pauses(flush_s: float, pause_s: float) -> None:
    pauses: list[float] = []
    disk = disk_of(flush_s, sleep=pauses.append)
    take_turns(disk)
    assert not pauses
    take_turns(disk, company=True)
    assert set(pauses) == {pause_s}
    take_turns(disk)
    pauses.clear()
    take_turns(disk)
    assert not pauses


@pytest.mark.parametrize("flushes_s", [(), (SSD_S,), (SSD_S, 1.0), (1.0, SSD_S)])
def test_an_ssd_never_pauses_however_busy(flushes_s: tuple[float, ...]) -> None:
    pauses: list[float] = []
    take_turns(disk_of(*flushes_s, sleep=pauses.append), company=True)
    assert not pauses


def test_writes_and_refused_commits_do_not_make_a_disk_fast() -> None:
    clock = [0.0]
    disk = DiskMonitor(lambda: clock[0])
    for _ in range(SAMPLES):
        with disk.timed("commit"):
            clock[0] += HARD_DISK_S
    for _ in range(SAMPLES):
        with disk.timed("write"), suppress(OSError), disk.timed("commit"):
            raise OSError
    assert disk.rhythm.is_slow


def test_a_sync_that_hangs_stops_no_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rhythm, "MAX_TURN_S", 0.001)
    disk = disk_of(HARD_DISK_S)
    with ThreadPoolExecutor(1) as thread, disk.rhythm.turn("sync"):
        thread.submit(take_turns, disk).result(DEADLINE_S)


@pytest.mark.parametrize("size", [100, SMALL_BYTES + 1])
def test_appends_during_a_commit_share_a_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    async def append() -> None:
        loop = asyncio.get_running_loop()
        results = [loop.create_future() for _ in range(4)]
        with (
            closing(DiskThreads(files, loop, after_loop_read=lambda: None)) as threads,
            disk.rhythm.turn("commit"),
        ):
            for count, result in enumerate(results, 1):
                threads.append(Buffer(1 << 20), size, bytes(32), result.set_result)
                wait_in_line(disk, count if size > SMALL_BYTES else 1)
        assert all(isinstance(result, Extent) for result in await asyncio.gather(*results))

    monkeypatch.setattr(rhythm, "MAX_TURN_S", DEADLINE_S)
    disk = disk_of(HARD_DISK_S)
    with closing(
        ChunkFiles(tmp_path, options=ChunkOptions(ROOMY), monitor=disk, may_sum=lambda: True)
    ) as files:
        files.open([], lambda *_: None)
        asyncio.run(append())
        assert files.stats["syncs"] == 1


def test_batches_during_a_sync_share_a_commit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rhythm, "MAX_TURN_S", DEADLINE_S)
    disk, results = disk_of(HARD_DISK_S), []
    with (
        closing(asyncio.new_event_loop()) as loop,
        closing(SqliteRows(tmp_path / "db", loop, monitor=disk)) as rows,
        disk.rhythm.turn("sync"),
    ):
        for key in (b"a", b"b", b"c"):
            rows.commit([("rows", key, b"")], results.append)
            wait_in_line(disk, 1)
    assert results == [None] * 3 and rows.stats["groups"] == 1


@pytest.mark.parametrize(
    ("flush_s", "file_system", "is_padded"),
    [(HARD_DISK_S, "ext4", True), (HARD_DISK_S, "btrfs", False), (SSD_S, "ext4", False)],
)
def test_a_padded_log_rarely_grows_and_survives_crashes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flush_s: float, file_system: str, is_padded: bool
) -> None:
    async def run(start: int) -> None:
        loop, home = asyncio.get_running_loop(), tmp_path / str(start)
        with closing(SqliteRows(home / "db", loop, monitor=disk_of(flush_s))) as rows:
            assert len(rows.scan("rows", b"", b"\xff", 99)) == 10 * start
            for serial in range(10):
                done = loop.create_future()
                rows.commit([("rows", bytes([start, serial]), bytes(300_000))], done.set_result)
                assert await done is None
                sizes.add((home / "db-wal").stat().st_size)
            shutil.copytree(home, tmp_path / str(start + 1))  # what a crash would leave

    monkeypatch.setattr(sqlite_padding, "file_system", lambda _: FileSystem(file_system, "local"))
    sizes: set[int] = set()
    (tmp_path / "0").mkdir()
    for start in range(3):
        asyncio.run(run(start))
    assert len(sizes) <= 10 if is_padded else len(sizes) == 30


@pytest.mark.parametrize("cut_bytes", [0, 1, 24, 32, 512, PAGE_BYTES])
def test_padding_does_not_complete_a_torn_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cut_bytes: int
) -> None:
    """PADDING-1: a commit that one recovery has dropped must not appear in the next."""
    monkeypatch.setattr(sqlite_padding, "file_system", lambda _: FileSystem("ext4", "local"))
    with closing(Writer(tmp_path / "db", SqliteOptions())) as writer:
        writer.write([[("rows", b"k", b"acknowledged")]])
        writer.write([[("side", 1, bytes(9000))]])
        database, log = ((tmp_path / name).read_bytes() for name in ("db", "db-wal"))
    assert log.endswith(bytes(cut_bytes))
    (tmp_path / "db").write_bytes(database)
    (tmp_path / "db-wal").write_bytes(log[: len(log) - cut_bytes])
    sqlite_padding.LogPadding(tmp_path / "db-wal", 1 << 20).extend()
    with closing(Writer(tmp_path / "db", SqliteOptions())) as recovered:
        assert recovered.sequence == (1 if cut_bytes else 2)


SHORT_LOG = SqliteOptions(synchronous="OFF", wal_soft_bytes=2 << 20)


def log_end(path: Path) -> int:
    """Where the log's frames end, by their salts."""
    log, end = path.read_bytes(), LOG_HEADER_BYTES
    while log[end + 8 : end + 16] == log[16:24]:
        end += FRAME_BYTES
    return end


@pytest.mark.parametrize("flush_s", [HARD_DISK_S, SSD_S])
def test_on_a_hard_disk_each_commit_writes_where_the_log_has_just_been_read(
    tmp_path: Path, flush_s: float
) -> None:
    def pread(fd: int, size: int, offset: int) -> bytes:
        if log.exists() and os.path.samestat(os.fstat(fd), log.stat()):
            reads.append(range(offset, offset + size))
        return real_pread(fd, size, offset)

    def write(writer: Writer, *arguments: Any) -> int:
        before = log_end(log)
        written = real_write(writer, *arguments)
        after = log_end(log)
        commits.append((range(before if after > before else 0, after), reads.copy()))
        reads.clear()
        return written

    async def run() -> None:
        loop = asyncio.get_running_loop()
        with closing(SqliteRows(tmp_path / "db", loop, options=SHORT_LOG, monitor=disk_of(flush_s))) as rows:
            for size in [20_000] * 30 + [3 * WINDOW_BYTES] + [50_000] * 80:
                done = loop.create_future()
                rows.commit([("rows", os.urandom(8), bytes(size))], done.set_result)
                assert await done is None
                await until(lambda: rows.stats["wal_bytes"] <= SHORT_LOG.wal_soft_bytes)

    log, reads, commits = tmp_path / "db-wal", [], []
    real_pread, real_write = os.pread, Writer.write
    with patch.object(os, "pread", pread), patch.object(Writer, "write", write):
        asyncio.run(run())
    assert sum(written.start == 0 for written, _ in commits) >= 2, "the log has restarted"
    assert not reads, "an idle disk is not read"
    if flush_s == SSD_S:
        assert not any(read for _, read in commits)
        return
    for written, read in commits:
        assert len(written) > WINDOW_BYTES or any(written[0] in one and written[-1] in one for one in read)
    ends = {one.stop for _, read in commits for one in read}
    assert len(ends) < len(commits) / 5, "most reads find everything cached"
    assert sum(len(read) for _, read in commits) < 1.5 * len(commits)
