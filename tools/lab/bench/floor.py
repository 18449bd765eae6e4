"""What this machine can do without Atoll. It is measured in the same run, so other load on the machine affects both.

Three measurements of what the peers are built on: SQLite's group commit, an O_DIRECT append with fdatasync, and an aiohttp
server that answers from memory.
"""

import asyncio
import mmap
import os
import sqlite3
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path

from tools.lab.bench.bodies import Bodies
from tools.lab.bench.figures import APPEND, GROUP_COMMIT, HTTP_GET, HTTP_PUT
from tools.lab.bench.sources import Heads
from tools.lab.bench.target import BenchError, Peer, Target
from tools.lab.bench.wire import Endpoint
from tools.lab.bench.workloads import BY_NAME, Plan, Runner

GROUP = 64
ROW_BYTES = 4096
APPEND_BYTES = 4 << 20
FILE_BYTES = 1 << 30
SERVER_START_S = 20.0


@dataclass(frozen=True, slots=True)
class Floor:
    """One measurement without Atoll, in `unit` per second and per CPU-second."""

    name: str
    unit: str
    per_s: float
    per_cpu_s: float
    note: str = ""


def group_commit(directory: Path, seconds: float) -> Floor:
    """Commit rows of 4 KiB to an SQLite database in `directory`, in groups of 64, with WAL and synchronous=FULL, and
    return the rate. Blocks for `seconds`. Deletes its files. Raises sqlite3.Error or OSError."""
    path = directory / "floor.db"
    body = os.urandom(ROW_BYTES)
    rows = 0
    try:
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            for setting in ("page_size=4096", "journal_mode=wal", "synchronous=full", "cache_size=-65536"):
                database.execute(f"pragma {setting}")
            database.execute("create table rows(k blob primary key, v blob) without rowid")
            database.execute("create table side(id integer primary key, v blob)")
            began, cpu = time.perf_counter(), time.thread_time()
            while time.perf_counter() - began < seconds:
                database.execute("begin immediate")
                keys = [os.urandom(8) + b"/v1/floor/%020d" % (rows + i) for i in range(GROUP)]
                database.executemany("insert into rows values(?,?)", [(key, body[:160]) for key in keys])
                database.executemany("insert into side(v) values(?)", [(body,)] * GROUP)
                database.execute("commit")
                rows += GROUP
            took, used = time.perf_counter() - began, time.thread_time() - cpu
    finally:
        for name in ("floor.db", "floor.db-wal", "floor.db-shm"):
            (directory / name).unlink(missing_ok=True)
    return Floor(GROUP_COMMIT, "rows", rows / took, rows / used)


def segment_append(directory: Path, seconds: float) -> Floor:
    """Write blocks of 4 MiB in sequence to a preallocated file of 1 GiB, with fdatasync after each, and return the
    rate. At the file's end it begins again. Uses O_DIRECT if the file system allows it. Blocks for `seconds`. Deletes
    its file. Raises OSError."""
    path = directory / "floor.segment"
    flags, note = os.O_CREAT | os.O_RDWR, ""
    try:
        handle = os.open(path, flags | os.O_DIRECT, 0o600)
    except OSError:
        handle, note = os.open(path, flags, 0o600), "no O_DIRECT on this file system"
    try:
        os.posix_fallocate(handle, 0, FILE_BYTES)
        with mmap.mmap(-1, APPEND_BYTES) as block:
            block.write(os.urandom(1 << 20) * (APPEND_BYTES >> 20))
            written = offset = 0
            began, cpu = time.perf_counter(), time.thread_time()
            while time.perf_counter() - began < seconds:
                os.pwrite(handle, block, offset)
                os.fdatasync(handle)
                written += APPEND_BYTES
                offset = (offset + APPEND_BYTES) % FILE_BYTES
            took, used = time.perf_counter() - began, time.thread_time() - cpu
    finally:
        os.close(handle)
        path.unlink(missing_ok=True)
    return Floor(APPEND, "MB", written / took / 1e6, written / used / 1e6, note)


@asynccontextmanager
async def bare_server() -> AsyncIterator[Target]:
    """Run a bare aiohttp server in its own process and yield it as a Target; kill it at the end. Raises BenchError if
    it does not start."""
    server = await asyncio.create_subprocess_exec(
        sys.executable,
        "-I",
        str(Path(__file__).with_name("floorserver.py")),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    assert server.stdin is not None and server.stdout is not None
    try:
        try:
            async with asyncio.timeout(SERVER_START_S):
                line = await server.stdout.readline()
        except TimeoutError:
            raise BenchError(f"the bare HTTP server did not start within {SERVER_START_S:g} s") from None
        if not line.strip().isdigit():
            raise BenchError("the bare HTTP server did not start")
        endpoint = Endpoint("127.0.0.1", int(line))
        heads = Heads("floor", "floor", "floor")
        yield Target([Peer("floor", endpoint, None)], [endpoint], heads, 4 << 20, "")
    finally:
        server.stdin.close()
        if server.returncode is None:
            server.kill()
        await server.wait()


async def http_server(clients: int, seconds: float, deadline_s: float) -> list[Floor]:
    """Measure put and get of 4 KiB against a bare aiohttp server, each for `seconds`. A request may take `deadline_s`.
    Raises BenchError."""
    floors = []
    async with bare_server() as target:
        plan = Plan(clients, rounds=1, seconds=seconds, warm_up_s=seconds / 4, deadline_s=deadline_s)
        runner = Runner(target, Bodies("floor"), plan, lambda _: None)
        for name, workload in ((HTTP_PUT, "put-4k"), (HTTP_GET, "get-4k")):
            (one,) = await runner.run(BY_NAME[workload])
            if not one.cpu_s:
                raise BenchError("the bare HTTP server does not report its CPU time")
            floors.append(Floor(name, "ops", one.ops / one.elapsed_s, one.ops / one.cpu_s))
    return floors


async def measure(directory: Path, clients: int, seconds: float, deadline_s: float) -> list[Floor]:
    """Run all measurements, one after the other, each for `seconds`. An HTTP request may take `deadline_s`. Files are
    written to `directory`, which should be on the same disk as the peers' data. Raises BenchError, OSError or
    sqlite3.Error."""
    disk = [
        await asyncio.to_thread(group_commit, directory, seconds),
        await asyncio.to_thread(segment_append, directory, seconds),
    ]
    return disk + await http_server(clients, seconds, deadline_s)
