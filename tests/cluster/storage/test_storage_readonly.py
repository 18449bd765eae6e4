"""A disk that refuses writes for a while: rows and chunks say so, can be read, and go on after it. The refusals are real.

A file system cannot be remounted read-only while files are open for writing, so the files are made immutable instead: the
kernel refuses to change them, in the same places.
"""

import asyncio
import errno
import os
import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from blake3 import blake3

from atoll.errors import AtollError, ReadOnly, StartupError
from peer.base.buffers import Buffer
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.datadir import DataDir
from peer.storage.monitor import DiskMonitor
from peer.storage.records import Extent
from peer.storage.segments import Limits
from peer.storage.sqlite import SqliteRows
from tests.support.storage.tools import refuse_or_skip, settle
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import NotAllowed, make_writable, small_disk

MIB = 1 << 20


def die(reason: str) -> None:
    raise AssertionError(reason)


def run(path: Path, monitor: DiskMonitor, body: Callable[[SqliteRows], Awaitable[None]]) -> None:
    async def main() -> None:
        rows = SqliteRows(path, asyncio.get_running_loop(), fatal=die, monitor=monitor)
        try:
            await body(rows)
        finally:
            make_writable(path.parent)
            rows.close()

    asyncio.run(main())


async def commit(rows: SqliteRows, key: bytes, value: bytes = b"v" * 1000) -> AtollError | None:
    done = asyncio.get_running_loop().create_future()
    rows.commit([("rows", key, value)], done.set_result)
    async with asyncio.timeout(30):
        return await done  # type: ignore[no-any-return]


def test_commits_raise_read_only_and_reads_succeed_until_the_disk_is_writable(tmp_path: Path) -> None:
    """Goal: on a read-only disk commits raise ReadOnly and change nothing, and reads succeed. The first successful commit
    ends that state. The next start finds exactly the committed rows."""
    directory, monitor = tmp_path / "rows", DiskMonitor()
    directory.mkdir()

    async def body(rows: SqliteRows) -> None:
        assert await commit(rows, b"before") is None
        refuse_or_skip(directory)
        before = rows.sequence
        for number in range(3):
            assert isinstance(await commit(rows, b"refused %d" % number), ReadOnly)
        assert rows.read_only and rows.sequence == before and rows.stats["read_only"] == 3
        assert rows.get("rows", b"before") == b"v" * 1000 and rows.get("rows", b"refused 0") is None
        assert [key for key, _ in rows.scan("rows", b"", b"\xff", 10)] == [b"before"]
        make_writable(directory)
        assert await commit(rows, b"after") is None
        assert not rows.read_only and rows.sequence == before + 1

    run(directory / "atoll.db", monitor, body)

    async def again(rows: SqliteRows) -> None:
        assert [key for key, _ in rows.scan("rows", b"", b"\xff", 10)] == [b"after", b"before"]

    run(directory / "atoll.db", DiskMonitor(), again)


class LateMonitor(DiskMonitor):
    """A monitor for which the disk becomes writable just before the reason of a refusal is checked."""

    def refuses(self, path: Path) -> bool:
        """Make the directory writable just before the check, so that it finds nothing wrong."""
        make_writable(path.parent)
        return super().refuses(path)


def test_a_commit_refused_just_before_the_disk_recovers_is_not_fatal(tmp_path: Path) -> None:
    """Goal: a commit that is refused just before the disk becomes writable raises ReadOnly, too, and does not end the
    process."""
    directory, monitor = tmp_path / "rows", LateMonitor()
    directory.mkdir()

    async def body(rows: SqliteRows) -> None:
        assert await commit(rows, b"before") is None
        refuse_or_skip(directory)
        # As if another operation had noticed it before.
        monitor.refused(OSError(errno.EPERM, "Operation not permitted"))
        assert isinstance(await commit(rows, b"refused"), ReadOnly)
        make_writable(directory)
        assert await commit(rows, b"after") is None
        assert not rows.read_only

    run(directory / "atoll.db", monitor, body)


def test_a_refused_checkpoint_marks_the_disk_read_only_and_is_not_fatal(tmp_path: Path) -> None:
    """Goal: a checkpoint that fails on a read-only disk sets `read_only` and does not end the process. Once the disk is
    writable, commits succeed."""
    directory, monitor = tmp_path / "rows", DiskMonitor()
    directory.mkdir()

    async def body(rows: SqliteRows) -> None:
        for number in range(50):
            assert await commit(rows, b"%d" % number, bytes(10_000)) is None
        refuse_or_skip(directory)
        rows._log.checkpointer.start()
        await asyncio.to_thread(rows._log.checkpointer.wait_idle)
        assert rows.read_only, "the checkpoint met it"
        make_writable(directory)
        assert await commit(rows, b"after") is None

    run(directory / "atoll.db", monitor, body)


# --- chunks


def buffer_of(data: bytes) -> tuple[Buffer, int, bytes]:
    buffer = Buffer(MIB)
    buffer.payload(len(data))[:] = data
    return buffer, len(data), blake3(data).digest()


def open_files(path: Path, monitor: DiskMonitor) -> ChunkFiles:
    limits = Limits(floor=MIB, smallest=2 * MIB, least=2 * MIB)
    files = ChunkFiles(
        path,
        options=ChunkOptions(limits=limits, punch_after_s=0.01),
        fatal=die,
        monitor=monitor,
        may_sum=lambda: True,
    )
    files.open([], lambda *_: None)
    return files


def test_appends_raise_read_only_and_punching_resumes_once_the_disk_is_writable(tmp_path: Path) -> None:
    """Goal: on a read-only disk appends raise ReadOnly at once, and chunks can be read. Sealing and punching are done once
    the disk is writable."""
    directory, monitor = tmp_path / "segments", DiskMonitor()
    files = open_files(directory, monitor)
    try:
        data = [os.urandom(700_000) for _ in range(2)]
        extents = []
        for one in data:
            extents.append(files.append(*buffer_of(one)))
            files.named(extents[-1])
        refuse_or_skip(directory)
        for number in range(4):  # more than fit into the open segment
            with pytest.raises(ReadOnly):
                files.append(*buffer_of(os.urandom(700_000 + number)))
        assert monitor.read_only
        buffer = Buffer(MIB)
        assert files.read(extents[0], blake3(data[0]).digest(), buffer) == 700_000
        files.unnamed(extents[1])
        make_writable(directory)
        monitor.wrote()
        later = [append_again(files) for _ in range(3)]
        for extent in later:
            files.named(extent)
        files.unnamed(extents[0])
        wait_until(lambda: settled(files), "what nothing names has left the disk")
        assert files.stats["live_count"] == 3
    finally:
        make_writable(directory)
        files.close()


def append_again(files: ChunkFiles) -> Extent:
    return files.append(*buffer_of(os.urandom(700_000)))


def settled(files: ChunkFiles) -> bool:
    """Whether all bytes of deleted chunks were given back to the file system."""
    settle(files)
    return files.stats["dying_count"] == 0


def test_chunk_files_can_be_closed_while_the_disk_refuses_writes(tmp_path: Path) -> None:
    """Goal: chunk files can be closed while their disk refuses writes."""
    directory, monitor = tmp_path / "segments", DiskMonitor()
    files = open_files(directory, monitor)
    try:
        extents = [append_again(files) for _ in range(4)]
        for extent in extents:
            files.named(extent)
        refuse_or_skip(directory)
        for extent in extents:
            files.unnamed(extent)
        wait_until(lambda: bool(monitor.read_only), "housekeeping has met the refusal")
        files.close()
    finally:
        make_writable(directory)
        files.close()


# --- starts


def test_a_start_on_a_read_only_file_system_is_refused_with_advice(tmp_path: Path) -> None:
    """Goal: a start on a read-only file system is refused with advice, and succeeds once it is mounted writable."""
    try:
        with small_disk(tmp_path, 256 * MIB) as mounted:
            DataDir.open(mounted / "data").close()
            subprocess.run(["mount", "-o", "remount,ro", str(mounted)], check=True)
            with pytest.raises(StartupError, match=r"mounted read-only.*mount it writable"):
                DataDir.open(mounted / "data")
            subprocess.run(["mount", "-o", "remount,rw", str(mounted)], check=True)
            DataDir.open(mounted / "data").close()
    except NotAllowed as why:
        pytest.skip(f"cannot make a small disk here: {why}")


def test_closing_a_data_directory_on_a_read_only_disk_raises_nothing(tmp_path: Path) -> None:
    """Goal: closing a data directory on a read-only disk raises nothing, although no file can be removed."""
    directory = DataDir.open(tmp_path / "data")
    refuse_or_skip(tmp_path / "data")
    try:
        directory.close()
    finally:
        make_writable(tmp_path / "data")
    DataDir.open(tmp_path / "data").close()
