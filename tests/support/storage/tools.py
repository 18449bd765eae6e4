"""Tools for tests of storage: wait for a commit or for housekeeping, and limit the disk space."""

import asyncio
import re
import sqlite3
import subprocess
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import AtollError
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.rows import Write
from peer.storage.segments import Phase
from peer.storage.sqlite import SqliteRows
from tools.lab.chaos.ailments import NotAllowed, make_read_only


def unexpected(reason: str) -> None:
    """For `fatal`, where no error is expected that ends the process."""
    raise AssertionError(reason)


def run(path: Path, body: Callable[[SqliteRows], Awaitable[None]], **options: Any) -> None:
    """Run `body` with the open database in this directory, on a loop of its own."""

    async def main() -> None:
        rows = SqliteRows(path / "atoll.db", asyncio.get_running_loop(), **{"fatal": unexpected, **options})
        try:
            await body(rows)
        finally:
            rows.close()

    asyncio.run(main())


def committed(rows: SqliteRows, writes: list[Any]) -> asyncio.Future[AtollError | None]:
    """Commit. The future is the error of the commit, or None."""
    future: asyncio.Future[AtollError | None] = asyncio.get_running_loop().create_future()
    rows.commit(writes, future.set_result)
    return future


def commit_wait(rows: SqliteRows, writes: Sequence[Write]) -> None:
    """Commit, and block until the callback, which runs on an event loop in another thread. Raises the error of the
    commit."""
    result: list[AtollError | None] = []
    told = threading.Event()

    def done(error: AtollError | None) -> None:
        result.append(error)
        told.set()

    rows.commit(writes, done)
    told.wait()
    if result[0] is not None:
        raise result[0]


def settle(files: ChunkFiles) -> None:
    """Do all sealing, punching and removing of segments that is possible now, and wait for that already running."""
    while True:
        with files._lock:
            operations = files._machine.operations(flush=True)
            segments = files._machine.all.values()
            under_way = any(s.punching or s.phase not in (Phase.OPEN, Phase.SEALED) for s in segments)
            if not operations and under_way:
                files._changed.wait(1)
        for operation in operations:
            files._execute(operation)
        if not under_way:
            return


def without_auto_vacuum(database: Path) -> None:
    """Make a closed database like those that Atoll created up to 0.17."""
    with closing(sqlite3.connect(database)) as connection:
        connection.executescript("pragma auto_vacuum = none; vacuum")


def limit_growth(rows: SqliteRows, pages: int | None) -> None:
    """Let the database grow by this many pages, as if its disk was full then. None removes the limit."""
    writer = rows._writer
    writer._db.execute(f"pragma max_page_count = {0xFFFFFFFE if pages is None else writer.pages() + pages}")


@contextmanager
def small_tmpfs(directory: Path, size: str) -> Iterator[Path]:
    """Mount a small file system in memory. Skip the test if mounting is not allowed."""
    mount = directory / "small"
    mount.mkdir()
    made = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", str(mount)], capture_output=True
    )
    if made.returncode:
        pytest.skip("mounting a small tmpfs needs root")
    try:
        yield mount
    finally:
        subprocess.run(["umount", "-l", str(mount)], check=True)


def refuse_or_skip(directory: Path) -> None:
    """Make the directory read-only, or skip the test where that is impossible."""
    try:
        make_read_only(directory)
    except NotAllowed as why:
        pytest.skip(f"files cannot be made immutable here: {why}")


CALL = re.compile(r"^(?P<pid>\d+) +(?P<call>\w+)\((?P<args>.*)\) += (?P<result>-?\d+)")
UNFINISHED = re.compile(r"^(?P<pid>\d+) +(?P<call>\w+)\((?P<args>.*) <unfinished \.\.\.>$")
RESUMED = re.compile(r"^(?P<pid>\d+) +<\.\.\. \w+ resumed>(?P<args>.*)\) += (?P<result>-?\d+)")
PATH = re.compile(r"^(?:AT_FDCWD[^,]*, )?(?:\d+)?<?\"?(?P<path>[^>\",]+)")
