"""Another process may open and close the database while its peer runs, and no acknowledged row is lost. Closing any
descriptor of a file drops all POSIX locks that the process holds on it. So in a peer's process only SQLite may open the
database or its index."""

import asyncio
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from peer.storage.sqlite import SqliteRows
from tests import ROOT

CHILD = """
import asyncio, errno, sys
from pathlib import Path
from peer.storage.monitor import DiskMonitor
from peer.storage.sqlite import SqliteRows

path = Path(sys.argv[1])
def look(event, arguments):
    if event == "open" and str(arguments[0]) in (str(path), f"{path}-shm"):
        print("opened", arguments[0], flush=True)

async def main():
    monitor = DiskMonitor()
    rows = SqliteRows(path, asyncio.get_running_loop(), monitor=monitor)
    async def commit(key):
        done = asyncio.get_running_loop().create_future()
        rows.commit([("rows", key, b"v" * 1000)], done.set_result)
        assert await done is None
    await commit(b"first")
    sys.addaudithook(look)
    monitor.refused(OSError(errno.EROFS, "Read-only file system"))
    monitor.try_out(path)
    assert not monitor.read_only and monitor.refusal(path) is None
    rows._log.checkpointer.start()
    rows._log.checkpointer.wait_idle()
    rows.tidy()
    for number in range(3):
        await commit(b"%d" % number)
    print("acknowledged", flush=True)
    await asyncio.to_thread(sys.stdin.readline)
    await commit(b"last")
    print("acknowledged", flush=True)
    await asyncio.sleep(3600)

asyncio.run(main())
"""


def read_all(path: Path) -> list[bytes]:
    """Read the database as another process that inspects or copies it."""
    with closing(sqlite3.connect(path, timeout=30)) as other:
        return [key for (key,) in other.execute("select k from rows order by k")]


def test_no_row_is_lost_if_another_process_opens_and_closes_the_database(tmp_path: Path) -> None:
    """Goal: after all that a store does with its files, it still holds its locks. So a second process that closes the
    database does not delete the log, and a later SIGKILL loses no acknowledged row."""
    path = tmp_path / "atoll.db"
    child = subprocess.Popen(
        [sys.executable, "-c", CHILD, str(path)],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT, text=True,
    )  # fmt: skip
    assert child.stdin is not None and child.stdout is not None
    try:
        assert child.stdout.readline() == "acknowledged\n"
        assert read_all(path) == [b"0", b"1", b"2", b"first"]
        child.stdin.write("\n")
        child.stdin.flush()
        assert child.stdout.readline() == "acknowledged\n"
        child.send_signal(signal.SIGKILL)
    finally:
        child.kill()
        child.wait()
        child.stdin.close()
        child.stdout.close()

    async def again() -> None:
        rows = SqliteRows(path, asyncio.get_running_loop())
        try:
            keys = [key for key, _ in rows.scan("rows", b"", b"\xff", 10)]
            assert keys == [b"0", b"1", b"2", b"first", b"last"]
        finally:
            rows.close()

    asyncio.run(again())
