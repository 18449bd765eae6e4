"""SQLite behind `RowStore`: group commits, the size of the log, pressure, full disks and fatal errors."""

import asyncio
import errno
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import AtollError, Corrupt, Full, StartupError, Unavailable
from peer.storage.ballast import Unlimited
from peer.storage.durable import EXIT_IO_ERROR
from peer.storage.rows import BYTES_TABLES, INT_TABLES
from peer.storage.sqlite import SqliteRows
from peer.storage.sqlite_connections import (
    APPLICATION_ID,
    FORMATS,
    PAGE_BYTES,
    Snapshot,
    SqliteOptions,
    Writer,
    absent_tables,
)
from tests.support.effort import examples
from tests.support.storage.tools import commit_wait, committed, limit_growth, run, small_tmpfs

WRITES = st.one_of(
    st.tuples(
        st.sampled_from(BYTES_TABLES),
        st.sampled_from([b"", b"a", b"b", b"\xff"]),
        st.none() | st.binary(max_size=9),
    ),
    st.tuples(st.sampled_from(INT_TABLES), st.integers(0, 3), st.none() | st.binary(max_size=9)),
)


@given(groups=st.lists(st.lists(st.lists(WRITES, max_size=6), max_size=5), max_size=5))
@settings(deadline=None, max_examples=examples(60))
def test_a_group_commit_gives_the_same_rows_as_single_writes(
    tmp_path_factory: pytest.TempPathFactory, groups: list[list[list[Any]]]
) -> None:
    """Writing a group at once gives the same rows as each write by itself."""
    path = tmp_path_factory.mktemp("rows") / "atoll.db"
    writer = Writer(path, SqliteOptions(synchronous="OFF"))
    model: dict[str, dict[Any, bytes]] = {table: {} for table in (*BYTES_TABLES, *INT_TABLES)}
    for group in groups:
        writer.write(group)
        for table, key, value in (write for batch in group for write in batch):
            if value is None:
                model[table].pop(key, None)
            else:
                model[table][key] = value
    connection = sqlite3.connect(path)
    for table, expected in model.items():
        absent = table in absent_tables(writer.format)
        assert ({} if absent else dict(connection.execute(f"select k, v from {table}"))) == expected
    assert connection.execute("select sequence from commits").fetchone() == (len(groups),)
    connection.close()
    writer.close()


def test_a_batch_larger_than_one_sql_statement_is_applied_completely(tmp_path: Path) -> None:
    """Batches with more rows than one SQL statement takes are written and deleted completely."""

    async def body(rows: SqliteRows) -> None:
        keys = [b"%05d" % n for n in range(1000)]
        await committed(rows, [("rows", key, key * 2) for key in keys])
        assert rows.scan("rows", b"", b"z", 2000) == [(key, key * 2) for key in keys]
        await committed(rows, [("rows", key, None) for key in keys[:999]])
        assert rows.scan("rows", b"", b"z", 2000) == [(keys[999], keys[999] * 2)]

    run(tmp_path, body)


def test_batches_queued_together_share_transactions(tmp_path: Path) -> None:
    """Hundreds of batches that are queued together share a few transactions, each with one sequence number."""

    async def body(rows: SqliteRows) -> None:
        await asyncio.gather(*[committed(rows, [("rows", b"%d" % n, b"v")]) for n in range(500)])
        stats = rows.stats
        assert stats["batches"] == 500
        assert stats["groups"] == rows.sequence < 100

    run(tmp_path, body)


def test_the_wal_stays_bounded_and_is_gone_after_a_close(tmp_path: Path) -> None:
    """Checkpoints keep the log small under steady writes. After a close the database needs no log."""
    options = SqliteOptions(wal_soft_bytes=1 << 20, wal_rest_bytes=128 << 10, wal_hard_bytes=4 << 20)

    async def body(rows: SqliteRows) -> None:
        largest = 0
        for n in range(150):
            writes = [("side", n * 16 + i, bytes(8192)) for i in range(16)]  # 128 KiB: 19 MiB in all
            await committed(rows, [*writes, ("rows", b"%d" % n, b"v")])
            largest = max(largest, (tmp_path / "atoll.db-wal").stat().st_size)
        assert rows.stats["checkpoints"] > 2
        assert largest < 6 << 20

    run(tmp_path, body, options=options)
    assert not (tmp_path / "atoll.db-wal").exists(), "a proper close leaves everything in the database"


def test_the_wal_stays_bounded_while_reads_overlap_without_a_pause(tmp_path: Path) -> None:
    options = SqliteOptions(wal_soft_bytes=256 << 10, wal_hard_bytes=1 << 20, readers_wait_s=120)
    ended = threading.Event()

    def read_in_turns() -> None:
        path = tmp_path / "atoll.db"
        with closing(Snapshot(path, options)) as first, closing(Snapshot(path, options)) as second:
            while not ended.wait(0.02):  # as long as a read from a hard disk
                second.begin()
                first.end()
                first, second = second, first

    async def body(rows: SqliteRows) -> None:
        readers = asyncio.create_task(asyncio.to_thread(read_in_turns))
        try:
            for n in range(80):
                assert await committed(rows, [("side", n, bytes(128 << 10))]) is None
                assert (tmp_path / "atoll.db-wal").stat().st_size < 2 << 20
        finally:
            ended.set()
            await readers

    run(tmp_path, body, options=options)


def test_a_read_that_never_ends_is_logged_and_does_not_delay_every_commit(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    options = SqliteOptions(wal_soft_bytes=1 << 20, wal_hard_bytes=1 << 20, readers_wait_s=0.01)

    async def body(rows: SqliteRows) -> None:
        with closing(Snapshot(tmp_path / "atoll.db", options)) as other:
            other.begin()
            for n in range(28):
                assert await committed(rows, [("side", n, bytes(128 << 10))]) is None
        assert 1 <= caplog.text.count("a read does not end") <= 4
        for n in range(3):
            assert await committed(rows, [("side", n, None)]) is None
        assert (tmp_path / "atoll.db-wal").stat().st_size <= 1 << 20

    run(tmp_path, body, options=options)


def log_began(directory: Path) -> int:
    """How often the log was restarted, from its header."""
    return int.from_bytes((directory / "atoll.db-wal").read_bytes()[12:16], "big")


def test_the_wal_never_restarts_during_a_checkpoint(tmp_path: Path) -> None:
    """Goal: SQLite before 3.51.3 may lose commits if the log restarts during a checkpoint. So while the checkpointer is
    still running, commits are appended to the log. It restarts after the writer has copied the rest. Copied pages are synced
    in the checkpointer's thread, not between commits."""
    threads: list[str] = []
    copied, go_on = threading.Event(), threading.Event()

    async def body(rows: SqliteRows) -> None:
        sync = rows._log.checkpointer._sync

        def wait() -> None:
            sync()
            threads.append(threading.current_thread().name)
            copied.set()
            assert go_on.wait(60)

        rows._log.checkpointer._sync = wait
        for number in range(5):
            assert await committed(rows, [("rows", b"%d" % number, b"v")]) is None
        before = log_began(tmp_path)
        rows._log.checkpointer.start()
        assert await asyncio.to_thread(copied.wait, 60)
        try:
            for number in range(5):
                assert await committed(rows, [("rows", b"%d" % number, b"beside it")]) is None
                assert log_began(tmp_path) == before
        finally:
            go_on.set()
        async with asyncio.timeout(60):
            while log_began(tmp_path) == before:
                assert await committed(rows, [("rows", b"0", b"after it")]) is None
        assert rows.get("rows", b"4") == b"beside it"

    run(tmp_path, body)
    assert threads[0] == "rows-checkpoint"


def test_no_checkpoint_begins_if_the_whole_wal_is_already_copied(tmp_path: Path) -> None:
    """Goal: no checkpoint begins when the whole log is copied already, as the next commit would restart the log beside it.
    Here a checkpoint also copies what is committed after its start, so no further one follows."""
    options = SqliteOptions(wal_soft_bytes=64 << 10, wal_rest_bytes=64 << 10)
    left: list[int] = []
    go_on, decided = threading.Event(), threading.Semaphore(0)

    async def body(rows: SqliteRows) -> None:
        checkpointer = rows._log.checkpointer
        start, database, finish = checkpointer.start, checkpointer._db, rows._log._finish

        class Late:
            close = database.close

            def execute(self, sql: str) -> sqlite3.Cursor:
                assert go_on.wait(60)
                return database.execute(sql)

        def look() -> None:
            index = (tmp_path / "atoll.db-shm").read_bytes()  # its format: sqlite.org/walformat.html
            frames, copied = (int.from_bytes(index[at : at + 4], sys.byteorder) for at in (16, 96))
            left.append(frames - copied)
            start()
            decided.release()

        def copy_rest() -> None:
            finish()
            decided.release()

        checkpointer.start = look  # type: ignore[method-assign]
        checkpointer._db = Late()  # type: ignore[assignment]
        rows._log._finish = copy_rest  # type: ignore[method-assign]
        assert await committed(rows, [("side", n, bytes(4096)) for n in range(30)]) is None
        assert await asyncio.to_thread(decided.acquire, timeout=60)
        assert await committed(rows, [("side", n, bytes(4096)) for n in range(30, 60)]) is None
        go_on.set()
        assert await asyncio.to_thread(decided.acquire, timeout=60)

    run(tmp_path, body, options=options)
    assert len(left) == 1
    assert left[0] > 0


def test_a_read_only_disk_leaves_the_writer_idle(tmp_path: Path) -> None:
    """Goal: a checkpoint that failed on a read-only disk is not started again and again."""
    looks: list[None] = []

    async def body(rows: SqliteRows) -> None:
        rows._monitor.refused(OSError(errno.EROFS, "read-only"))
        renew = rows._readers.renew
        rows._readers.renew = lambda: (looks.append(None), renew())[1]  # type: ignore[method-assign]
        rows._log._checkpoint_ended()
        for _ in range(20):
            assert await asyncio.to_thread(rows.get, "rows", b"k") is None

    run(tmp_path, body)
    assert len(looks) <= 1


def test_a_long_queue_reports_congestion_and_a_full_one_fails_commits_in_order(tmp_path: Path) -> None:
    """P8, ROW-8: above the soft limit of the queue `congested` is true. Above the hard one commits fail, in order, and so do
    later ones that may build on them."""
    options = SqliteOptions(queue_soft_batches=5, queue_hard_batches=10)

    async def body(rows: SqliteRows) -> None:
        rows._stalled = True  # the writer takes nothing meanwhile
        futures = [committed(rows, [("rows", b"%d" % n, b"v")]) for n in range(10)]
        assert rows.congested
        assert rows.saturated
        told: list[int] = []
        for n, future in enumerate(futures):
            future.add_done_callback(lambda _, n=n: told.append(n))
        too_many = [committed(rows, [("rows", b"one too many", b"v")]) for _ in range(3)]
        too_many[0].add_done_callback(lambda _: told.append(99))
        with rows._lock:
            rows._stalled = False
            rows._work.notify()
        assert await asyncio.gather(*futures) == [None] * 10
        errors = await asyncio.gather(*too_many)
        assert all(type(error) is Unavailable for error in errors)
        assert told == [*range(10), 99]
        assert not rows.congested and not rows.saturated
        assert rows.get("rows", b"one too many") is None
        assert rows.stats["refused"] == 3
        assert await committed(rows, [("rows", b"later", b"v")]) is None

    run(tmp_path, body, options=options)


def test_wrong_keys_are_refused_in_the_callers_thread(tmp_path: Path) -> None:
    """Wrong tables and key types raise an error in the caller, and do not end the writer."""

    async def body(rows: SqliteRows) -> None:
        for table, key in (("rows", 1), ("rows", "text"), ("side", b"1"), ("side", True)):
            with pytest.raises(TypeError):
                rows.commit([(table, key, b"")], lambda _: None)  # type: ignore[list-item]
        with pytest.raises(KeyError):
            rows.commit([("no such", b"k", b"")], lambda _: None)
        assert await committed(rows, [("rows", b"k", b"v")]) is None

    run(tmp_path, body)


def test_a_failing_callback_stops_no_other(tmp_path: Path) -> None:
    """An exception in one callback goes to the event loop's handler, and the other callbacks are called."""

    async def body(rows: SqliteRows) -> None:
        failures: list[dict[str, Any]] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))

        def fail(_: AtollError | None) -> None:
            raise RuntimeError("defect above")

        rows.commit([("rows", b"a", b"")], fail)
        await committed(rows, [("rows", b"b", b"")])
        assert [str(f["exception"]) for f in failures] == ["defect above"]

    run(tmp_path, body)


def test_rows_are_readable_once_a_commit_from_any_thread_returns(tmp_path: Path) -> None:
    """When a commit from any thread returns, its rows can be read."""

    async def body(rows: SqliteRows) -> None:
        def work(n: int) -> None:
            for i in range(20):
                key = b"%d/%d" % (n, i)
                commit_wait(rows, [("chunks", key, key)])
                assert rows.get("chunks", key) == key

        await asyncio.gather(*[asyncio.to_thread(work, n) for n in range(8)])
        assert len(rows.scan("chunks", b"", b"z", 999)) == 160

    run(tmp_path, body)


def test_a_commit_on_a_full_disk_is_rolled_back_and_a_deletion_still_succeeds(tmp_path: Path) -> None:
    """On a full disk a commit is rolled back and raises Full. Small commits then succeed again."""

    async def body(rows: SqliteRows) -> None:
        await committed(rows, [("rows", b"old", b"v")])
        limit_growth(rows, 0)
        big = [("side", n, bytes(16384)) for n in range(20)]
        with pytest.raises(Full):
            await asyncio.to_thread(commit_wait, rows, big)
        first, second = committed(rows, big), committed(rows, [("rows", b"new", b"v")])
        assert isinstance(await first, Full)
        await second  # Full if it was queued by then, else committed alone
        assert await committed(rows, [("rows", b"old", None)]) is None
        assert rows.get("rows", b"old") is None and rows.get("side", 0) is None
        assert rows.stats["full"] >= 2

    run(tmp_path, body)


def test_a_commit_succeeds_if_releasing_the_ballast_makes_room(tmp_path: Path) -> None:
    """If releasing the ballast makes room, the commit is repeated and succeeds."""

    async def body(rows: SqliteRows) -> None:
        nonlocal make_room
        make_room = lambda: limit_growth(rows, None)  # noqa: E731
        await committed(rows, [("rows", b"old", b"v")])
        limit_growth(rows, 0)
        assert await committed(rows, [("side", n, bytes(16384)) for n in range(20)]) is None

    make_room: Callable[[], None] = lambda: None  # noqa: E731

    class Held(Unlimited):
        def release(self) -> bool:
            make_room()
            return True

    run(tmp_path, body, space=Held())


def test_on_a_full_tmpfs_a_commit_raises_full_and_changes_nothing(tmp_path: Path) -> None:
    """On a small full tmpfs a commit raises Full and changes nothing. Once there is room a commit succeeds."""
    filler = tmp_path / "small" / "filler"

    async def body(rows: SqliteRows) -> None:
        assert await committed(rows, [("rows", b"old", b"v")]) is None
        error = None
        for n in range(100):
            error = await committed(rows, [("side", 64 * n + i, bytes(4096)) for i in range(64)])
            if error is not None:
                break
        assert isinstance(error, Full)
        assert rows.get("side", 64 * n) is None and rows.get("rows", b"old") == b"v"
        filler.unlink()
        assert await committed(rows, [("rows", b"old", None)]) is None
        assert rows.get("rows", b"old") is None

    with small_tmpfs(tmp_path, "4m") as mount:
        filler.write_bytes(bytes(2 << 20))
        run(mount, body)
        run(mount, lambda rows: check_sequence(rows))


async def check_sequence(rows: SqliteRows) -> None:
    assert rows.sequence >= 2 and rows.get("rows", b"old") is None


def test_an_io_error_in_a_commit_ends_the_process(tmp_path: Path) -> None:
    """ROW-7: an I/O error in a commit is logged and ends the process with EXIT_IO_ERROR. The commit is not answered."""
    program = f"""
import asyncio, resource, signal
from pathlib import Path
from peer.storage.sqlite import SqliteRows
async def main():
    rows = SqliteRows(Path({str(tmp_path / "atoll.db")!r}), asyncio.get_running_loop())
    resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))  # writes beyond fail with EFBIG
    while True:
        done = asyncio.get_running_loop().create_future()
        rows.commit([("side", rows.sequence, bytes(65536))], done.set_result)
        assert await done is None, "acknowledged with an error instead"
asyncio.run(main())
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60)
    assert ended.returncode == EXIT_IO_ERROR, ended.stderr
    assert b"the process ends" in ended.stderr


def test_a_dead_writer_is_fatal(tmp_path: Path) -> None:
    """An unexpected exception in the writer's thread is reported to `fatal`."""
    reasons: list[str] = []
    told = threading.Event()

    def fatal(reason: str) -> None:
        reasons.append(reason)
        told.set()

    async def body(rows: SqliteRows) -> None:
        rows.commit([("side", 1 << 70, b"")], lambda _: None)  # does not fit SQLite's integers
        assert await asyncio.to_thread(told.wait, 30)
        with pytest.raises(Unavailable):
            rows.commit([("side", 1, b"")], lambda _: None)

    run(tmp_path, body, fatal=fatal)
    assert len(reasons) == 1 and "writer" in reasons[0]


def test_damaged_foreign_and_unknown_format_databases_are_refused(tmp_path: Path) -> None:
    """A damaged file and another program's database raise Corrupt, so that the peer can rejoin. An unknown format and a
    missing directory raise StartupError."""
    loop = asyncio.new_event_loop()
    garbage = tmp_path / "garbage.db"
    garbage.write_bytes(b"no database " * 1000)
    with pytest.raises(Corrupt):
        SqliteRows(garbage, loop)
    foreign = tmp_path / "foreign.db"
    connection = sqlite3.connect(foreign)
    connection.execute("create table t(x)")
    connection.close()
    with pytest.raises(Corrupt, match="not one of a peer"):
        SqliteRows(foreign, loop)
    newer = tmp_path / "newer.db"
    connection = sqlite3.connect(newer)
    connection.execute(f"pragma application_id = {APPLICATION_ID}")
    for version, age in ((99, "a newer"), (1, "an older")):
        connection.execute(f"pragma user_version = {version}")
        with pytest.raises(
            StartupError, match=rf"{age} version of Atoll \(format {version}, .*empty directory"
        ):
            SqliteRows(newer, loop)
    connection.close()
    with pytest.raises(StartupError, match="cannot open"):
        SqliteRows(tmp_path / "no such directory" / "x.db", loop)
    loop.close()


def test_a_wal_truncated_anywhere_keeps_format_and_rows_consistent(tmp_path: Path) -> None:
    """ROW-9: wherever the log is cut off, the database has either both the new format and the rows that need it, or
    neither."""
    files: list[bytes] = []

    async def body(rows: SqliteRows) -> None:
        assert await committed(rows, [("rows", b"old", b"v")]) is None
        done = asyncio.get_running_loop().create_future()
        many = [("side", n, bytes(9000)) for n in range(8)]
        rows.commit([("meta", b"new", b"v"), *many], done.set_result, FORMATS[1])
        assert await done is None and rows.format == FORMATS[1]
        files.extend((tmp_path / name).read_bytes() for name in ("atoll.db", "atoll.db-wal"))

    run(tmp_path, body)
    database, log = files
    kept, found = tmp_path / "kept.db", []
    for size in range(32, len(log) + 1, 24 + PAGE_BYTES):  # the log's header, then frames of a page each
        kept.write_bytes(database)
        kept.with_name("kept.db-wal").write_bytes(log[:size])
        with closing(sqlite3.connect(kept)) as connection:
            version = connection.execute("pragma user_version").fetchone()[0]
            tables = connection.execute("select count(*) from sqlite_master where name = 'meta'").fetchone()[
                0
            ]
            new = connection.execute("select k from meta").fetchall() if tables else []
            found.append((version, len(new)))
    assert set(found) <= {(0, 0), (FORMATS[0], 0), (FORMATS[1], 1)} and found[-1] == (FORMATS[1], 1)
    assert found.count((FORMATS[0], 0)) > 5, "the log was cut within the commit, too"


def damage_a_page(directory: Path) -> None:
    """Create a database, and overwrite the beginning of the page that has row 200 of `side`."""

    async def fill(rows: SqliteRows) -> None:
        await committed(rows, [("side", n, b"%04d" % n * 250) for n in range(400)])

    run(directory, fill)
    path = directory / "atoll.db"
    data = bytearray(path.read_bytes())
    page = data.index(b"0200" * 250) // 4096 * 4096
    data[page : page + 16] = b"\xff" * 16
    path.write_bytes(data)


def test_a_damaged_page_is_corrupt_when_read(tmp_path: Path) -> None:
    """Reading a row from a damaged page raises Corrupt. Other rows can be read."""
    damage_a_page(tmp_path)
    told: list[str] = []

    async def body(rows: SqliteRows) -> None:
        with pytest.raises(Corrupt):
            rows.get("side", 200)
        assert rows.get("side", 0) == b"0000" * 250
        assert len(told) == 1 and "is damaged" in told[0] and not rows.dead

    run(tmp_path, body, damaged=told.append)


def test_a_commit_that_meets_a_damaged_page_reports_it_and_later_commits_fail(tmp_path: Path) -> None:
    """Goal: a commit that finds a damaged page reports it to `damaged` and does not end the process. Later commits raise
    Unavailable."""
    damage_a_page(tmp_path)
    told = threading.Event()

    async def body(rows: SqliteRows) -> None:
        rows.commit([("side", 200, b"new")], lambda _: None)
        assert await asyncio.to_thread(told.wait, 30)
        assert rows.dead
        with pytest.raises(Unavailable):
            rows.commit([("side", 1, b"")], lambda _: None)

    run(tmp_path, body, damaged=lambda reason: told.set())


def test_values_of_another_type_are_corrupt(tmp_path: Path) -> None:
    """Goal: a value whose type changed through a flipped bit raises Corrupt, not TypeError."""

    async def body(rows: SqliteRows) -> None:
        await committed(rows, [("rows", b"%d" % n, b"\xff value") for n in range(4)] + [("side", 1, b"side")])
        with closing(sqlite3.connect(tmp_path / "atoll.db")) as connection:
            for n, value in enumerate(("cast(v as text)", "17", "1.5")):
                connection.execute(f"update rows set v = {value} where k = ?", (b"%d" % n,))
            connection.execute("update side set v = 9")
            connection.commit()
        await committed(rows, [])  # the loop sees what others changed with the next commit
        assert rows.get("rows", b"0") == b"\xff value", "the same bytes"
        assert rows.scan("rows", b"0", b"1", 9) == [(b"0", b"\xff value")]
        for key in (b"1", b"2"):
            with pytest.raises(Corrupt, match="wrong type"):
                rows.get("rows", key)
        with pytest.raises(Corrupt, match="wrong type"):
            rows.scan("rows", b"0", b"9", 9)
        with pytest.raises(Corrupt, match="wrong type"):
            rows.get("side", 1)
        with closing(sqlite3.connect(tmp_path / "atoll.db")) as connection:
            connection.execute("update rows set k = 5 where k = ?", (b"3",))
            connection.execute("delete from rows where typeof(k) = 'blob'")
            connection.commit()
        await committed(rows, [])
        with pytest.raises(Corrupt, match="wrong type"):
            rows.last("rows")

    run(tmp_path, body)


def test_a_reader_that_cannot_be_opened_raises_unavailable_or_corrupt_by_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: if a reader cannot be opened for want of descriptors or memory it raises Unavailable, and for an I/O error
    Corrupt."""

    async def body(rows: SqliteRows) -> None:
        codes = {sqlite3.SQLITE_CANTOPEN: Unavailable, sqlite3.SQLITE_IOERR_READ: Corrupt}
        for code, kind in codes.items():

            def no_reader(path: Path, options: SqliteOptions, code: int = code) -> sqlite3.Connection:
                error = sqlite3.OperationalError("cannot")
                error.sqlite_errorcode = code
                raise error

            rows._readers._spare.clear()
            monkeypatch.setattr("peer.storage.sqlite_connections.reader", no_reader)
            with pytest.raises(kind, match="cannot read its metadata in"):
                await asyncio.to_thread(rows.get, "rows", b"k")
            monkeypatch.undo()
        assert rows.get("rows", b"k") is None

    run(tmp_path, body)


def test_a_commit_to_a_removed_database_is_not_acknowledged(tmp_path: Path) -> None:
    ended = threading.Event()

    async def body(rows: SqliteRows) -> None:
        (tmp_path / "atoll.db").unlink()
        commit = committed(rows, [("rows", b"k", b"v")])
        commit.add_done_callback(lambda _: ended.set())
        assert await asyncio.to_thread(ended.wait, 60)
        assert rows.dead and not commit.done()

    run(tmp_path, body, fatal=lambda _: ended.set())


def test_nothing_is_read_after_a_close(tmp_path: Path) -> None:
    """Goal: a read after the close raises Unavailable, and does not create a new database at the old path."""

    async def body(rows: SqliteRows) -> None:
        rows.close()
        (tmp_path / "atoll.db").rename(tmp_path / "aside")
        with pytest.raises(Unavailable, match="shutting down"):
            await asyncio.to_thread(rows.get, "rows", b"k")
        with pytest.raises(Unavailable, match="shutting down"):
            rows.get("rows", b"k")

    run(tmp_path, body)
    assert [path.name for path in tmp_path.iterdir()] == ["aside"]


def test_the_writer_waits_for_more_commits_only_after_a_large_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a large group the writer waits once for more commits, which join the next group. After small groups it does not
    wait."""
    waited: list[float] = []

    async def body(rows: SqliteRows) -> None:
        loop = asyncio.get_running_loop()
        joined: list[asyncio.Future[AtollError | None]] = []

        def meanwhile(delay_s: float) -> None:
            waited.append(delay_s)
            ready = threading.Event()

            def commit() -> None:
                joined.append(committed(rows, [("rows", b"b", b"2")]))
                ready.set()

            loop.call_soon_threadsafe(commit)
            assert ready.wait(30)

        monkeypatch.setattr("peer.storage.sqlite.time.sleep", meanwhile)
        for _ in range(3):
            assert await committed(rows, [("rows", b"a", b"1")]) is None
        assert waited == []
        before = rows.stats["groups"]
        rows._last_group = 5
        assert await committed(rows, [("rows", b"a", b"1")]) is None
        assert len(waited) == 1
        assert await joined[0] is None
        assert rows.stats["groups"] == before + 1
        assert rows.get("rows", b"b") == b"2"

    run(tmp_path, body, options=SqliteOptions(gather_from=2))
