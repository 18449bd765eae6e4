"""The database's files keep nothing of deleted small objects."""

import asyncio
import random
import re
import shutil
import sqlite3
import subprocess
import tempfile
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from peer.base.buffers import Buffer
from peer.storage import sqlite_erasing
from peer.storage.ballast import Ballast
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import payload_name
from peer.storage.sqlite import SqliteRows
from peer.storage.sqlite_connections import PAGE_BYTES, SqliteOptions
from tests.support.cluster.world import ClusterWorld
from tests.support.storage.spindles import Work, spindles, work_of
from tests.support.storage.tools import committed, run, small_tmpfs
from tests.support.waiting import until, wait_until

SOON = SqliteOptions(synchronous="OFF", erase_after_s=0.05)
NEVER = SqliteOptions(synchronous="OFF", erase_after_s=1e6)


def body_of(number: int, size: int = 20_000) -> bytes:
    return b"<%07d>" % number * (size // 9)


def in_files(directory: Path) -> set[int]:
    """The bodies of which the files hold a piece. Another process reads, or this one would lose SQLite's locks."""
    data = subprocess.run(["cat", *directory.glob("atoll.db*")], capture_output=True).stdout
    return {int(number) for number in set(re.findall(rb"<(\d{7})>", data))}


async def churn(rows: SqliteRows) -> dict[int, bytes]:
    """Store and delete bodies so that SQLite rebalances many pages. Return those that stay."""
    chance = random.Random(35)
    live = {number: body_of(number, chance.randrange(30, 1500)) for number in range(1, 1001)}
    assert await committed(rows, [("side", *row) for row in live.items()]) is None
    for _ in range(8):
        gone = sorted(chance.sample(list(live), 100))
        assert await committed(rows, [("side", number, None) for number in gone]) is None
        live = {number: body for number, body in live.items() if number not in gone}
    return live


def test_the_copies_that_rebalancing_leaves_are_erased_after_a_stop(tmp_path: Path) -> None:
    """Goal (ERASE-1, ERASE-3): `secure_delete` alone leaves some, and the pass harms no row."""
    live: dict[int, bytes] = {}

    async def before(rows: SqliteRows) -> None:
        live.update(await churn(rows))

    async def after(rows: SqliteRows) -> None:
        await until(lambda: not (tmp_path / sqlite_erasing.PENDING_FILE).exists())
        assert in_files(tmp_path) == live.keys()

    run(tmp_path, before, options=NEVER)
    assert in_files(tmp_path) > live.keys()
    run(tmp_path, after, options=SOON)
    with closing(sqlite3.connect(tmp_path / "atoll.db")) as database:
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        assert dict(database.execute("select k, v from side")) == live


def test_commits_do_not_bring_erased_bytes_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (ERASE-2): the writer has the pages in its cache, and changes each again. An idle writer erases early."""
    monkeypatch.setattr(sqlite_erasing, "STEP_BYTES", 1 << 16)

    async def body(rows: SqliteRows) -> None:
        live = await churn(rows)
        monkeypatch.setattr(sqlite_erasing, "IDLE_S", 0.0)
        await committed(rows, [])
        await until(lambda: (tmp_path / "atoll.db-wal").stat().st_size == 0)
        await committed(rows, [("side", number, body[:-1] + b".") for number, body in live.items()])
        assert in_files(tmp_path) == live.keys()

    run(tmp_path, body, options=NEVER)


def test_no_pass_writes_while_a_part_of_the_log_is_not_copied(tmp_path: Path) -> None:
    """Goal (ERASE-2): another program reads an earlier state."""

    async def body(rows: SqliteRows) -> None:
        assert await committed(rows, [("side", 1, body_of(1))]) is None
        with (
            closing(sqlite3.connect(tmp_path / "atoll.db")) as reader,
            patch.object(sqlite_erasing.Eraser, "step", return_value=True) as step,
            patch.object(sqlite_erasing.Eraser, "postpone") as postpone,
        ):
            reader.executescript("begin; select count(*) from side")
            assert await committed(rows, [("side", 1, None)]) is None
            await until(lambda: postpone.called)
            assert not step.called

    run(tmp_path, body, options=replace(SOON, readers_wait_s=0.0))


def test_a_busy_writer_erases_in_time(tmp_path: Path) -> None:
    async def body(rows: SqliteRows) -> None:
        await committed(rows, [("side", 1, body_of(1)), ("side", 2, body_of(2))])
        await committed(rows, [("side", 1, None)])
        async with asyncio.timeout(sqlite_erasing.IDLE_S * 6):
            while in_files(tmp_path) != {2}:
                await committed(rows, [("rows", b"busy", b"value")])

    run(tmp_path, body, options=SOON)


def test_a_crash_does_not_cancel_the_erasing(tmp_path: Path) -> None:
    (crashed := tmp_path / "crashed").mkdir()

    async def before(rows: SqliteRows) -> None:
        await committed(rows, [("side", 1, body_of(1))])
        await committed(rows, [("side", 1, None)])
        await asyncio.to_thread(
            subprocess.run, ["cp", tmp_path / "atoll.db", tmp_path / "atoll.db-wal", crashed]
        )

    run(tmp_path, before, options=NEVER)
    assert in_files(crashed) == {1}
    run(crashed, lambda rows: until(lambda: not in_files(crashed)), options=SOON)


@pytest.mark.slow
def test_a_start_erases_a_single_block_that_no_row_names(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 1, replicas=1) as world:
        assert world.call("PUT", "/v1/buckets/disk", b'{"shards": 4}').status == 201
        assert world.call("PUT", "/v1/buckets/disk/objects/kept", bytes(100_000)).status == 200
        world.stop(0)
        segments, buffer = world.place(0).directory / "segments", Buffer(PAGE_BYTES)
        buffer.payload(6)[:] = b"secret"
        with closing(ChunkFiles(segments, may_sum=lambda: True)) as files:
            files.open((), lambda *_: None, adopting=True)
            stray = files.append(buffer, 6, payload_name(buffer.payload(6)))
        world.restart(0)
        sealed = segments / f"{stray.segment:08d}.seg"
        wait_until(lambda: subprocess.run(["grep", "-qs", "secret", sealed]).returncode, "it is punched")


def test_other_commits_cause_no_pass(tmp_path: Path) -> None:
    async def body(rows: SqliteRows) -> None:
        await committed(rows, [("side", 1, body_of(1)), ("rows", b"key", None)])

    run(tmp_path, body, options=NEVER)
    assert [path.name for path in tmp_path.iterdir()] == ["atoll.db"]


def test_on_a_scarce_disk_the_log_keeps_its_space(tmp_path: Path) -> None:
    with small_tmpfs(tmp_path, "8m") as mount:

        async def body(rows: SqliteRows) -> None:
            await committed(rows, [("side", number, body_of(number)) for number in range(10)])
            size = (mount / "atoll.db-wal").stat().st_size
            await committed(rows, [("side", number, None) for number in range(10)])
            await until(lambda: not in_files(mount) and (mount / "atoll.db-wal").stat().st_size >= size)
            (mount / "filler").write_bytes(bytes(shutil.disk_usage(mount).free))
            assert await committed(rows, [("rows", b"key", b"deleted")]) is None

        run(mount, body, options=SOON, space=Ballast(mount / "ballast", 1 << 20))


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ("0d 0000 0001 0f00 00 0f00", slice(10, 0xF00)),
        ("0a 0000 0001 0f00 00 0f00", None),  # a leaf of an index
        ("0d 0000 0001 0f00 00 0e00", None),  # a cell lies in the region
        ("0d 0000 0001 1f00 00 1f00", None),
        ("0d 0000 8001 0f00 00 0f00", None),
    ],
)
def test_a_damaged_page_is_left_alone(header: str, expected: slice | None) -> None:
    assert sqlite_erasing.unallocated(bytes.fromhex(header).ljust(4096, b"x")) == expected


LIKE_A_LEAF = bytes.fromhex("0d 0000 0000 0f00 00")


@settings(max_examples=12, deadline=None)
@given(
    page_bytes=st.sampled_from([PAGE_BYTES, PAGE_BYTES, 512, 65536]),
    auto_vacuum=st.sampled_from(["none", "incremental"]),
    seed=st.integers(),
)
@example(page_bytes=65536, auto_vacuum="none", seed=0)
def test_a_pass_changes_no_row(page_bytes: int, auto_vacuum: str, seed: int) -> None:
    """Goal (ERASE-1): values imitate the header of a leaf, also in overflow pages and in free ones."""
    chance = random.Random(seed)
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "atoll.db")
        with closing(sqlite3.connect(path)) as database:
            database.executescript(
                f"pragma page_size = {page_bytes}; pragma auto_vacuum = {auto_vacuum}; pragma synchronous = off;"
                "pragma secure_delete = off; create table side(k integer primary key, v);"
                "create table rows(k primary key, v) without rowid"
            )
            for _ in range(600):
                table, key = chance.choice(["side", "rows"]), chance.randrange(150)
                value = LIKE_A_LEAF * chance.randrange(chance.choice([100, 3000])) + bytes(
                    chance.randrange(8)
                )
                database.execute(f"replace into {table} values (?, ?)", (key, value))
                database.execute(f"delete from {table} where k = ?", (chance.randrange(300),))
            database.executescript(f"pragma incremental_vacuum({chance.randrange(1, 20)})")
            rows, before = list(database.iterdump()), path.read_bytes()
        with closing(sqlite_erasing.Eraser(path, 0)) as eraser:
            while not eraser.step():
                pass
        with closing(sqlite3.connect(path)) as database:
            assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
            assert list(database.iterdump()) == rows
        assert (path.read_bytes() != before) == (page_bytes == PAGE_BYTES)


@pytest.mark.parametrize(
    ("reserved_bytes", "file_bytes", "is_safe"),
    [(0, (832 << 30) - PAGE_BYTES, True), (0, 832 << 30, False), (8, PAGE_BYTES, False)],
)
def test_a_huge_file_or_one_with_reserved_bytes_is_left_alone(
    reserved_bytes: int, file_bytes: int, is_safe: bool
) -> None:
    header = b"SQLite format 3\0" + bytes([0x10, 0, 2, 2, reserved_bytes])
    assert (not sqlite_erasing.why_unsafe(header, file_bytes)) == is_safe


@pytest.mark.outside
def test_the_cost_on_a_hard_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: zeroing adds no flush to a deletion, and a pass reads in sequence. `-s` prints the figures."""
    monkeypatch.setattr(sqlite_erasing, "IDLE_S", 1e6)
    path, work = tmp_path / "disk", dict[str, Work]()

    async def store(rows: SqliteRows) -> None:
        for first in range(0, 2000, 100):
            await committed(rows, [("side", n, body_of(n)) for n in range(first, first + 100)])

    async def delete(rows: SqliteRows, first: int, setting: str) -> None:
        rows._writer._db.execute(f"pragma secure_delete = {setting}")
        for number in range(first, 2000, 20):
            await committed(rows, [("side", number, None), ("rows", b"%d" % number, b"deleted")])

    async def erase(rows: SqliteRows) -> None:
        await until(lambda: not (path / sqlite_erasing.PENDING_FILE).exists())

    with spindles(tmp_path / "spindles", [path]) as disks:
        run(path, store)
        for first, setting in ((0, "off"), (10, "on")):
            body = partial(delete, first=first, setting=setting)
            work[setting] = work_of(disks, partial(run, path, body))
        disks[0].drop_cache()
        work["pass"] = work_of(disks, partial(run, path, erase, options=SqliteOptions(erase_after_s=0.1)))
    print(*work.items(), sep="\n")
    assert work["on"].flushes < 1.2 * work["off"].flushes
    assert work["pass"].read_bytes > 2000 * 19_000 and work["pass"].flushes < 20 and work["pass"].seeks < 500
