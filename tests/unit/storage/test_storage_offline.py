"""The database of a stopped peer: a scan finds the rows on both sides of damage."""

import random
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from blake3 import blake3

from atoll.errors import Corrupt
from peer.storage import sqlite_connections
from peer.storage.offline import OfflineRows
from peer.storage.sqlite_connections import PAGE_BYTES, SqliteOptions, Writer
from peer.storage.syscalls import FileSystem

LEAF = 0x0A
"""The first byte of a leaf page of a table without rowids."""
KEYS: dict[str, Callable[[int], bytes]] = {
    "hashes": lambda number: b"\2" + blake3(b"%d" % number).digest(12),
    "names": lambda number: b"\2photos/%05d.jpg" % number,
}


def damaged(path: Path, keys: list[bytes], places: list[int]) -> dict[bytes, bytes]:
    """Write a database with these sorted keys, and overwrite the leaves at `places` in key order. Return the rows that
    can still be reached: not those on these pages, nor the one between two adjacent ones."""
    rows = {key: blake3(key).digest(200) for key in keys}
    with closing(sqlite3.connect(path)) as db, db:
        db.execute(f"pragma page_size = {PAGE_BYTES}")
        db.execute("pragma secure_delete = on")  # no page keeps a copy of a row that has moved
        for table in ("meta", "rows"):
            db.execute(f"create table {table}(k blob primary key, v blob not null) without rowid")
        db.executemany("insert into rows values (?, ?)", rows.items())
    data = path.read_bytes()
    leaves: dict[int, list[bytes]] = {}
    for key, value in rows.items():
        page = data.index(value) // PAGE_BYTES * PAGE_BYTES
        if data[page] == LEAF:
            leaves.setdefault(page, []).append(key)
    pages = list(leaves)
    with path.open("r+b") as file:
        for place in places:
            page = pages[place]
            if place - 1 in places:
                del rows[keys[keys.index(leaves[page][0]) - 1]]
            file.seek(page)
            file.write(b"\xff" * PAGE_BYTES)
            for key in leaves[page]:
                del rows[key]
    return rows


@pytest.mark.parametrize("kind", KEYS)
@pytest.mark.parametrize("places", [[0], [70], [-1], [20, 21, 22], [5, 60, 100]], ids=str)
def test_a_scan_loses_only_the_rows_of_damaged_pages(tmp_path: Path, kind: str, places: list[int]) -> None:
    """Goal: the rows before, between and behind damaged pages are found once and in order, also in a part of the table.
    The damage is reported."""
    keys = sorted(map(KEYS[kind], range(2500)))
    intact = damaged(tmp_path / "db", keys, places)
    problems: list[str] = []
    with closing(OfflineRows(tmp_path / "db", problems.append)) as rows:
        assert list(rows.scan("rows", b"\2", b"\3")) == list(intact.items())
        assert 1 <= len(problems) <= len(places) and "cannot be read" in problems[0]
        start, end = keys[100], keys[1300]
        assert [key for key, _ in rows.scan("rows", start, end)] == [k for k in intact if start <= k < end]


def test_a_scan_ends_whatever_bytes_are_damaged(tmp_path: Path) -> None:
    """Goal: wrong keys and broken cells, which SQLite notices only in part, neither raise nor make a scan go in circles."""
    path = tmp_path / "db"
    damaged(path, sorted(map(KEYS["hashes"], range(300))), [3])
    sound = path.read_bytes()
    for seed in range(20):
        chance, data = random.Random(seed), bytearray(sound)
        for _ in range(300):
            data[chance.randrange(3 * PAGE_BYTES, len(data))] = chance.randrange(256)
        path.write_bytes(data)
        with closing(OfflineRows(path)) as rows:
            for count, _ in enumerate(rows.scan("rows", b"", b"\xff")):
                assert count < 1000


def test_an_unreadable_number_of_the_last_commit_is_reported_as_damage(tmp_path: Path) -> None:
    """Goal: callers that compare the age of databases get Corrupt, and no value."""
    path = tmp_path / "atoll.db"
    with closing(Writer(path, SqliteOptions(synchronous="OFF"))) as writer:
        writer.write([[("rows", b"key", b"value")]])
    with closing(sqlite3.connect(path)) as db:
        (page,) = db.execute("select rootpage from sqlite_master where name = 'commits'").fetchone()
    with path.open("r+b") as file:
        file.seek((page - 1) * PAGE_BYTES)
        file.write(b"\xff" * PAGE_BYTES)
    with closing(OfflineRows(path)) as rows:
        assert rows.get("rows", b"key") == b"value"
        with pytest.raises(Corrupt, match="is not a readable database"):
            _ = rows.sequence


def test_a_locked_database_is_copied_again_if_its_log_starts_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the first copy of the database lacks a row that only the former log had."""
    monkeypatch.setattr(sqlite_connections, "file_system", lambda path: FileSystem("btrfs", "local"))
    path, copy = tmp_path / "atoll.db", shutil.copy

    def copy_then_restart_log(source: Path, directory: str) -> None:
        monkeypatch.setattr(shutil, "copy", copy)
        copy(source, directory)
        writer.release_log()
        writer.write([[("meta", b"later", b"2")]])

    with closing(Writer(path, SqliteOptions(synchronous="OFF"))) as writer:
        writer._db.execute("pragma locking_mode = exclusive")  # locks this process out, too
        writer.write([[("rows", b"earlier", b"1")]])
        monkeypatch.setattr(shutil, "copy", copy_then_restart_log)
        with closing(OfflineRows(path)) as rows:
            assert (rows.get("rows", b"earlier"), rows.get("meta", b"later")) == (b"1", b"2")
