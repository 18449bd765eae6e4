"""How many pages of a real database a listing, a walk or a commit reads when none is cached."""

import asyncio
import os
import re
import time
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from peer.base.lanes import EVERY_KEY, Lane
from peer.objects.heads import INLINE, Head
from peer.replication.keys import OBJECT, Space
from peer.replication.messages import Scan, Seek
from peer.replication.registers.index import INDEX_TABLE, LIVE, entry_of
from peer.replication.registers.scan import ROWS, read_shards
from peer.replication.registers.seek import walk
from peer.replication.value import encode_row, wrap
from peer.storage import rowcache
from peer.storage import sqlite_connections as connections
from peer.storage.monitor import bytes_read
from peer.storage.sqlite import SqliteRows
from tests.support.effort import few, only
from tests.support.storage.spindles import spindles
from tests.support.waiting import until

KEYS = few(30_000, 10_000_000)
SPACE = Space(OBJECT, b"ten mill", 64, 12)
PREFIXES = tuple(map(SPACE.prefix, range(64)))
OPTIONS = connections.SqliteOptions(synchronous="OFF")


def name(number: int) -> bytes:
    """Ten folders, with folders of a hundred files."""
    return b"%d/%06d/IMG_%02d.jpg" % (number * 10 // KEYS, number // 100, number % 100)


def fill(path: Path) -> None:
    writer, ballot = connections.Writer(path, OPTIONS), b"b" * 20
    value = wrap(
        Head(200, "e" * 32, 2**50, "image/jpeg", None, ballot, INLINE, b"").encode(), b"", b"12345678"
    )
    for first in range(0, KEYS, 10_000):
        keys = [SPACE.row_key(name(number)) for number in range(first, first + 10_000)]
        rows = [("rows", key, encode_row(key, ballot, 1, value)) for key in keys]
        writer.write([rows, [(INDEX_TABLE, *entry_of(key, ballot, LIVE)) for key in keys]])
        writer.finish_checkpoint()
    writer.close()


def reads_so_far() -> int:
    return int(Path("/proc/thread-self/io").read_text().split("syscr:")[1].split()[0])


def rows_of(db) -> SimpleNamespace:
    return SimpleNamespace(
        scan=lambda table, *bounds: db.execute(connections.SCAN[table], bounds).fetchall(),
        around=lambda table, key: db.execute(connections.AROUND[table], (key, key)).fetchall(),
    )


def pages_read(path: Path, read, *arguments):
    """(pages, result) of `read(rows, *arguments)` on a new connection."""
    with closing(connections.reader(path, OPTIONS)) as db:
        db.execute("begin")
        db.execute("select id from commits").fetchall()
        rows = rows_of(db)
        idle, before = reads_so_far(), reads_so_far()
        result = read(rows, *arguments)
        return reads_so_far() - before - (before - idle), result


def test_a_listing_reads_about_what_it_returns(tmp_path: Path, record_property) -> None:
    """Goal: 8 reads, and 4 for each key or folder that the owner sends; and never many more than from the rows."""
    path, folder = tmp_path / "rows.db", name(KEYS // 2)[:9]
    fill(path)
    for what, prefix, delimiter, limit, expected in [
        ("nothing", folder + b"none/", b"/", 2, 0),
        ("a probe", folder, b"", 2, 2),  # a client's max-keys=1, and the key that says that more follow
        ("ten folders", b"", b"/", 1001, 10),
        ("many folders", b"5/", b"/", 1001, min(1001, KEYS // 1000)),
        ("a folder of 100 keys", folder, b"/", 1001, 100),
        ("a full page", b"5/", b"", 1001, 1001),
    ]:
        end = prefix + b"\xff"
        ask = Seek(0, PREFIXES, 64, prefix, end, limit, limit, 0, len(prefix), delimiter, False, True)
        pages, answer = pages_read(path, walk, ask, lambda: False)
        by_rows, _ = pages_read(
            path, read_shards, Scan(0, PREFIXES, prefix, end, min(limit, 31), 0, ROWS, 125)
        )
        record_property("figures", f"{KEYS:,} keys, {what}: {pages} reads; one step from the rows: {by_rows}")
        assert len(answer.entries) == expected
        assert 0 < pages <= 8 + 4 * expected, what
        assert pages <= 1.3 * by_rows or what == "many folders", what  # the rows give one folder in a step


@pytest.mark.parametrize(
    ("at", "bit"),
    only([(9, 0x40)], [(1, 0x80), (1, 0x40), (9, 0x20), (-2, 1)]),
    ids=["later key", "later bucket", "earlier bucket", "earlier key", "text"],
)
def test_a_flipped_bit_in_a_key_of_the_index_hides_no_entry(tmp_path: Path, at: int, bit: int) -> None:
    """Goal: wherever the entry lies in the tree, an owner answers as before or not at all. Its table can be emptied."""
    path, names = tmp_path / "rows.db", [b"%d/%02d" % divmod(number, 20) for number in range(120)]
    entries = [entry_of(SPACE.row_key(key), b"b" * 20, LIVE) for key in names]
    with closing(connections.Writer(path, OPTIONS)) as writer:
        writer.write([[(INDEX_TABLE, *entry) for entry in entries]])
        writer.finish_checkpoint()
    ranges = [(b"", b"", b""), (b"", b"", b"/"), *((key, b"5/", b"") for key in names[::7])]
    asks = [Seek(0, PREFIXES, 0, start, end, 999, 999, 0, 0, by, False, True) for start, end, by in ranges]

    def answers() -> list:
        with closing(connections.reader(path, OPTIONS)) as db:
            return [walk(rows_of(db), ask, lambda: False) for ask in asks]

    right, sound = answers(), path.read_bytes()
    for key, entry in entries:
        rotten = bytearray(sound)
        for copy in re.finditer(re.escape(key + entry), sound):  # free space may hold an old one
            rotten[copy.start() + at] ^= bit
        path.write_bytes(rotten)
        found = answers()
        assert found[0] is None and all(one in (None, other) for one, other in zip(found, right, strict=True))
    with closing(connections.Writer(path, OPTIONS)) as writer:
        writer.write([[(INDEX_TABLE, EVERY_KEY, None)]])
        writer.write([[(INDEX_TABLE, *entry) for entry in entries]])
    assert answers() == right


@pytest.mark.parametrize(
    ("missed", "lane", "memory", "whole"),
    [
        (1100, Lane.BACKGROUND, 1 << 30, True),
        (100, Lane.BACKGROUND, 1 << 30, False),
        (1100, Lane.LISTING, 1 << 30, False),
        (1100, Lane.BACKGROUND, 1 << 20, False),
    ],
)
def test_the_file_is_read_through_if_a_walk_misses_and_it_fits(
    tmp_path, monkeypatch, missed, lane, memory, whole
):
    asked = []
    monkeypatch.setattr(rowcache, "available_memory", lambda: asked.append(memory) or memory)
    with (tmp_path / "rows.db").open("w+b", buffering=0) as file:
        file.write(bytes(16 << 20))
        os.fsync(file)
        for advice in (os.POSIX_FADV_DONTNEED, os.POSIX_FADV_RANDOM):
            os.posix_fadvise(file.fileno(), 0, 0, advice)

        def walk_slowly() -> None:
            for page in range(missed):
                os.pread(file.fileno(), 4096, page * 4096)
            time.sleep(2 * rowcache.WAITED_S)

        with closing(asyncio.new_event_loop()) as loop:
            cache = rowcache.PageCache(loop, file.fileno(), may_sleep=lambda: False, wake_disk=lambda: None)
            cache.fetch(walk_slowly, lane, lambda _: None)
            cache._threads[lane].shutdown()
            cache._read(lambda: None, lane, lambda _: None)
        assert len(asked) <= 1, "not for each fetch"
        before = bytes_read()
        os.pread(file.fileno(), 4096, 15 << 20)
        assert (bytes_read() == before) == whole


async def commit(rows: SqliteRows, sizes: Iterable[int]) -> None:
    for size in sizes:
        done = asyncio.get_running_loop().create_future()
        rows.commit([("rows", os.urandom(8), bytes(size))], done.set_result)
        assert await done is None


@pytest.mark.outside
@pytest.mark.parametrize("file_system", ["ext4", "xfs", "btrfs"])
def test_commits_to_a_log_that_is_not_cached_need_few_seeks(
    tmp_path: Path, file_system: str, record_property: Callable[[str, object], None]
) -> None:
    async def run() -> float:
        loop = asyncio.get_running_loop()
        with closing(SqliteRows(disk.path / "db", loop)) as rows:
            await commit(rows, [1 << 20] * 65)
            await until(lambda: rows.stats["checkpoints"])
            with (disk.path / "db-wal").open("rb") as log:
                os.posix_fadvise(log.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            before = disk.work
            await commit(rows, [4000] * 200)
            seeks, busy_s = disk.work.seeks - before.seeks, disk.work.busy_s - before.busy_s
            record_property("figures", f"a commit: {seeks / 200:.2f} seeks, {busy_s / 200 * 1e3:.1f} ms")
            return seeks / 200

    with spindles(tmp_path / "spindles", [tmp_path / "disk"], file_system) as (disk,):
        assert asyncio.run(run()) < 0.2
