"""Completely full disks: deletions still work, and which writes must leave the reserved space alone."""

import asyncio
import errno
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from atoll.errors import AtollError, Full
from peer.storage import datadir
from peer.storage.ballast import Ballast
from peer.storage.datadir import DataDir
from peer.storage.sqlite import SqliteRows
from peer.storage.sqlite_connections import SqliteOptions
from tests import ROOT
from tests.support.storage.tools import committed, run, small_tmpfs

MIB = 1 << 20


def fill(path: Path) -> None:
    """Write to the file until nothing more fits."""
    with path.open("wb", buffering=0) as file, pytest.raises(OSError, match="No space"):
        while True:
            file.write(bytes(4096))


def leave(mount: Path, free: int) -> None:
    """Fill the file system except for `free` bytes."""
    space = os.statvfs(mount)
    with (mount / "filler").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - free)


def key(number: int) -> bytes:
    return b"%06d" % number


async def shrink(rows: SqliteRows, start: int, count: int) -> list[AtollError | None]:
    """Replace rows by smaller ones, as deletions do. Return each result."""
    return [await committed(rows, [("rows", key(n), b"deleted")]) for n in range(start, start + count)]


async def store(rows: SqliteRows, count: int) -> None:
    for n in range(0, count, 100):
        assert await committed(rows, [("rows", key(n + i), bytes(200)) for i in range(100)]) is None


@pytest.mark.slow
def test_deletions_succeed_on_a_full_disk_by_reusing_the_wal(tmp_path: Path) -> None:
    """Goal: on a full disk thousands of deletions succeed, as the log is reused within its file."""
    with small_tmpfs(tmp_path, "16m") as mount:

        async def body(rows: SqliteRows) -> None:
            await store(rows, 3000)
            leave(mount, 3 * MIB)
            while rows.stats["wal_bytes"]:
                rows.tidy()  # as a peer does every few seconds: the scarcer the room, the shorter the log
                await asyncio.sleep(0.01)
            fill(mount / "rest")
            before = rows.stats["checkpoints"]
            assert set(await shrink(rows, 0, 3000)) == {None}  # three or four pages of the log for each
            assert rows.stats["checkpoints"] > before

        options = SqliteOptions(wal_least_bytes=64 << 10)
        run(mount, body, space=Ballast(mount / "ballast", MIB), options=options)


def test_no_checkpoint_begins_if_the_database_has_no_room_for_it(tmp_path: Path) -> None:
    """Goal: if the database has no room for the content of its log, no checkpoint begins, and no committed row is lost."""
    with small_tmpfs(tmp_path, "16m") as mount:

        async def body(rows: SqliteRows) -> None:
            leave(mount, 5 * MIB)
            error = None
            stored = 0
            while error is None:
                error = await committed(rows, [("side", stored + i, bytes(4000)) for i in range(16)])
                stored += 16
            assert isinstance(error, Full)
            size = (mount / "atoll.db").stat().st_size
            for _ in range(5):
                assert isinstance(await committed(rows, [("side", -1, bytes(900_000))]), Full)
            assert (mount / "atoll.db").stat().st_size == size
            assert rows.get("side", stored - 17) == bytes(4000) and rows.get("side", stored - 1) is None

        run(mount, body, space=Ballast(mount / "ballast", MIB))


def test_the_ballast_is_kept_from_ordinary_writes_and_deletions_succeed_when_full(tmp_path: Path) -> None:
    """Goal: `roomy` is false before the ballast has to be given up. On a full disk deletions use the ballast's space. Once
    there is room the ballast is restored."""
    with small_tmpfs(tmp_path, "24m") as mount:
        ballast = Ballast(mount / "ballast", 2 * MIB)
        assert ballast.take()
        (mount / "somebody-elses").write_bytes(bytes(6 * MIB))

        async def body(rows: SqliteRows) -> None:
            number = 0
            while rows.roomy:  # an owner stores chunks only while there is room
                assert await committed(rows, [("side", number + i, bytes(4000)) for i in range(16)]) is None
                number += 16
            assert ballast.held and ballast.measure() > 0
            fill(mount / "filler")
            before = rows.sequence
            for n in range(number):
                assert await committed(rows, [("side", n, None), ("rows", key(n), b"deleted")]) is None
            assert rows.sequence >= before + number and not rows.roomy
            (mount / "somebody-elses").unlink()
            assert ballast.take()
            assert rows.roomy

        run(mount, body, space=ballast)


def test_a_start_on_a_full_disk_releases_the_ballast_or_raises_full(tmp_path: Path) -> None:
    """Goal: on a full disk a start gives up the ballast to open the database. Without ballast it raises Full, and a later
    start with room finds all rows."""
    with small_tmpfs(tmp_path, "16m") as mount:
        run(mount, lambda rows: store(rows, 100))
        ballast = Ballast(mount / "ballast", MIB)
        assert ballast.take()
        fill(mount / "filler")

        async def found(rows: SqliteRows) -> None:
            assert rows.get("rows", key(1)) == bytes(200)
            assert await committed(rows, [("rows", key(2), None)]) is None

        run(mount, found, space=ballast)
        assert not ballast.held and not ballast.roomy
        fill(mount / "more")
        with pytest.raises(Full, match="is full"):
            run(mount, found, space=ballast)
        (mount / "more").unlink()
        run(mount, found, space=ballast)


def test_a_start_releases_the_ballast_if_the_pid_file_exceeds_the_quota(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: if the user's quota is used up, a start gives up the ballast, as on a full disk."""
    directory = DataDir.open(tmp_path / "data")
    assert directory.ballast.take()
    directory.close()
    write = datadir.write_file

    def limited(path: Path, data: bytes) -> None:
        if directory.ballast._path.exists():
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))
        write(path, data)

    monkeypatch.setattr(datadir, "write_file", limited)
    DataDir.open(tmp_path / "data").close()
    assert not directory.ballast._path.exists()


QUOTA_CHILD = """
import asyncio, sys
from pathlib import Path
from peer.storage.ballast import Ballast
from peer.storage.sqlite import SqliteRows

async def main():
    directory = Path(sys.argv[1])
    ballast = Ballast(directory / "ballast", 1 << 20)
    ballast.take()
    rows = SqliteRows(directory / "atoll.db", asyncio.get_running_loop(), space=ballast)
    number = 0
    while await asyncio.to_thread(sys.stdin.readline):
        done = asyncio.get_running_loop().create_future()
        rows.commit([("rows", b"%d" % number, b"v" * 1000)], done.set_result)
        error = await done
        kept = rows.get("rows", b"%d" % number) is not None
        ballast.take()
        print(type(error).__name__, kept, ballast.held, rows.roomy, flush=True)
        number += 1
    rows.close()

asyncio.run(main())
"""


@contextmanager
def used_up_quota(pid: int, directory: Path) -> Iterator[None]:
    """Have the kernel answer EDQUOT when the process `pid` writes to the database's files."""
    names = ("atoll.db", "atoll.db-wal", "try.tmp", "ballast")
    paths = [word for name in names for word in ("-P", str(directory / name))]
    command = ["strace", "-f", *paths, "-e", "inject=pwrite64,fallocate:error=EDQUOT", "-p", str(pid)]
    tracer = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    assert tracer.stderr is not None
    try:
        if "attached" not in (line := tracer.stderr.readline()):
            pytest.skip(f"a process cannot be traced here: {line.strip()}")
        yield
    finally:
        tracer.send_signal(signal.SIGINT)
        tracer.communicate(timeout=60)


@pytest.mark.skipif(not shutil.which("strace"), reason="strace: install with: make test-deps")
def test_a_quota_that_is_used_up_is_a_full_disk(tmp_path: Path) -> None:
    """Goal: SQLite reports a used-up quota as an I/O error, which would end the process. It is treated as a full disk:
    commits raise Full, the ballast is given up, and `roomy` is false until it is restored."""
    child = subprocess.Popen(
        [sys.executable, "-c", QUOTA_CHILD, str(tmp_path)],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT,
    )  # fmt: skip
    assert child.stdin is not None and child.stdout is not None

    def commit() -> str:
        assert child.stdin is not None and child.stdout is not None
        child.stdin.write("\n")
        child.stdin.flush()
        return child.stdout.readline().strip()

    try:
        assert commit() == "NoneType True True True"
        with used_up_quota(child.pid, tmp_path):
            assert commit() == "Full False False False"
            assert commit() == "Full False False False"
        assert commit() == "NoneType True True True"
        child.stdin.close()
        assert child.wait(60) == 0
    finally:
        child.kill()
        child.wait()
        child.stdin.close()
        child.stdout.close()
