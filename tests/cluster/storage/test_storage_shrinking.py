"""The database gives the space of deleted rows back, also on a full disk, and also if Atoll 0.17 created it."""

import asyncio
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from peer.storage import sqlite_shrinking
from peer.storage.ballast import Ballast, Unlimited
from peer.storage.sqlite import SqliteRows
from peer.storage.sqlite_connections import SqliteOptions, Writer
from tests.support.faults.loop_disks import Shelf, cut_off
from tests.support.storage.tools import committed, run, small_tmpfs, without_auto_vacuum

MIB = 1 << 20


def value(number: int) -> bytes:
    return number.to_bytes(4, "big") * 5000


async def tidy_until(rows: SqliteRows, condition: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while not condition():
            rows.tidy()
            await asyncio.sleep(0.01)


async def delete(rows: SqliteRows, numbers: range) -> None:
    for at in range(0, len(numbers), 20):
        assert await committed(rows, [("side", number, None) for number in numbers[at : at + 20]]) is None


def create(directory: Path, count: int, *, earlier: bool) -> Path:
    path = directory / "atoll.db"
    with closing(Writer(path, SqliteOptions())) as writer:
        writer.write([[("side", number, value(number)) for number in range(count)]])
    if earlier:
        without_auto_vacuum(path)
    return path


@pytest.mark.parametrize("earlier", [False, True])
def test_a_full_disk_gets_the_space_of_deleted_rows_back(tmp_path: Path, earlier: bool) -> None:
    """An earlier database that is too large to be rebuilt takes new rows at once, and shrinks when little is left."""
    with small_tmpfs(tmp_path, "32m") as mount:
        path, ballast = create(mount, 0, earlier=earlier), Ballast(mount / "ballast", 4 * MIB)
        assert ballast.take()
        # If shrinking ends just before the last deletions, their pages stay as slack. The log then holds these pages once
        # more. The last term covers the other pages that those commits wrote, and the empty tables.
        empty_bytes = 32 * MIB - ballast.size
        slack = sqlite_shrinking.slack_bytes(empty_bytes)
        min_free_bytes = empty_bytes - 2 * slack - SqliteOptions().wal_least_bytes

        async def body(rows: SqliteRows) -> None:
            count = 0
            while rows.roomy:
                assert await committed(rows, [("side", n, value(n)) for n in range(count, count + 8)]) is None
                count += 8
            await tidy_until(rows, lambda: rows.used_bytes > count * 20_000 - MIB)
            await delete(rows, range(1, count, 2))
            await tidy_until(rows, lambda: rows.roomy and rows.stranded_bytes + ballast.measure() > 9 * MIB)
            assert bool(rows.stranded_bytes) == earlier
            assert rows.scan("side", 0, count, count) == [(n, value(n)) for n in range(0, count, 2)]

            await delete(rows, range(2, count, 2))
            sequence = rows.sequence
            await tidy_until(rows, lambda: ballast.measure() > min_free_bytes and not rows.used_bytes)
            assert (rows.stranded_bytes, rows.sequence) == (0, sequence)
            assert rows.get("side", 0) == await asyncio.to_thread(rows.get, "side", 0) == value(0)
            assert ballast.held

        run(mount, body, space=ballast, options=SqliteOptions(rebuild_bytes=MIB))
        with closing(sqlite3.connect(path)) as database:
            assert database.execute("pragma integrity_check").fetchall() == [("ok",)]


def test_a_rebuild_that_takes_too_long_is_repeated_between_commits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sqlite_shrinking, "REBUILD_S", 0.001)
    create(tmp_path, 400, earlier=True)

    async def body(rows: SqliteRows) -> None:
        count = 400
        async with asyncio.timeout(60):
            while not rows._writer.moves_pages:
                rows.tidy()
                assert await committed(rows, [("side", count, value(count))]) is None
                count += 1
        assert rows.scan("side", 0, count, count) == [(n, value(n)) for n in range(count)]

    run(tmp_path, body)


def test_a_file_that_a_crash_kept_from_shrinking_shrinks_after_the_start(tmp_path: Path) -> None:
    with small_tmpfs(tmp_path, "32m") as mount:
        with closing(Writer(create(tmp_path, 400, earlier=False), SqliteOptions())) as writer:
            writer.write([[("side", number, None) for number in range(400)]])
            writer.drop_pages(10_000)
            for name in ("atoll.db", "atoll.db-wal"):
                (mount / name).write_bytes((tmp_path / name).read_bytes())

        async def body(rows: SqliteRows) -> None:
            await tidy_until(rows, lambda: (mount / "atoll.db").stat().st_size < MIB)

        run(mount, body, space=Ballast(mount / "ballast", MIB))


class SmallDisk(Unlimited):
    def __init__(self, *, roomy: bool) -> None:
        self.roomy = roomy

    def measure(self) -> int:
        return 16 * MIB


def create_emptied(directory: Path) -> Path:
    with closing(Writer(path := create(directory, 100, earlier=False), SqliteOptions())) as writer:
        writer.write([[("side", number, None) for number in range(100)]])
    return path


def test_on_a_full_disk_the_log_keeps_its_space_after_shrinking(tmp_path: Path) -> None:
    """Later deletions need that space."""
    path = create_emptied(tmp_path)

    async def body(rows: SqliteRows) -> None:
        await tidy_until(rows, lambda: path.stat().st_size < MIB)
        rows.tidy()
        await tidy_until(rows, lambda: not rows._tidy)  # the writer has finished its last step
        assert (tmp_path / "atoll.db-wal").stat().st_size

    run(tmp_path, body, space=SmallDisk(roomy=False))


def test_a_failed_copy_of_the_log_after_shrinking_is_not_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A second sync may succeed although the first one has lost pages, which only the log still has."""
    path = create_emptied(tmp_path)
    size = path.stat().st_size
    reasons: list[str] = []

    def fail(writer: Writer) -> None:
        error = sqlite3.OperationalError("disk I/O error")
        error.sqlite_errorcode = sqlite3.SQLITE_IOERR_FSYNC
        raise error

    async def body(rows: SqliteRows) -> None:
        monkeypatch.setattr(Writer, "finish_checkpoint", fail)
        await tidy_until(rows, lambda: not rows._thread.is_alive())
        assert "checkpoint" in reasons[0]
        assert (tmp_path / "atoll.db-wal").stat().st_size
        assert path.stat().st_size == size, "a copy of the log would have shrunk the file"

    run(tmp_path, body, space=SmallDisk(roomy=True), fatal=reasons.append)


def test_damage_that_only_a_rebuild_meets_stops_no_commit(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with create(tmp_path, 100, earlier=True).open("r+b") as file:
        file.seek(MIB)
        file.write(b"\xff" * 65536)

    async def body(rows: SqliteRows) -> None:
        await tidy_until(rows, lambda: "tried again in an hour" in caplog.text)
        assert await committed(rows, [("rows", b"key", b"value")]) is None

    run(tmp_path, body)


@pytest.mark.slow
@pytest.mark.parametrize("earlier", [False, True])
@pytest.mark.parametrize("commits", [1, 8])
def test_a_power_cut_while_it_shrinks_loses_no_row(tmp_path: Path, earlier: bool, commits: int) -> None:
    (mount := tmp_path / "disk").mkdir()
    kept = [*range(0, 1000, 2), *range(1000, 1000 + commits)]

    async def cut(rows: SqliteRows) -> None:
        await delete(rows, range(1, 1000, 2))
        rows.tidy()
        for number in kept[-commits:]:
            assert await committed(rows, [("side", number, value(number))]) is None
        cut_off(mount)

    async def check(rows: SqliteRows) -> None:
        await tidy_until(rows, lambda: path.stat().st_size < 15 * MIB)
        assert rows.scan("side", 0, 2000, 2000) == [(number, value(number)) for number in kept]

    with Shelf(tmp_path) as shelf:
        shelf.new(mount, 96 * MIB)
        path, space = create(mount, 1000, earlier=earlier), Ballast(mount / "ballast", MIB)
        run(mount, cut, space=space, fatal=lambda _: None)
        shelf.remount(mount)
        run(mount, check, space=space)
