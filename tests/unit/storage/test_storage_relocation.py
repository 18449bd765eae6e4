"""Moving the folder of a database. test_power_cuts.py repeats the power cuts on real file systems."""

import errno
import os
import shutil
from contextlib import suppress
from itertools import count
from unittest.mock import Mock

import pytest

from atoll.errors import StartupError
from peer.runtime import summary
from peer.storage import monitor, relocation, sqlite_erasing
from peer.storage.datadir import DataDir
from tests.support.storage.durability import Durability
from tests.support.storage.moves import FILES, Killed, files_in, interrupted, move, reset, start_and_check


@pytest.fixture
def places(tmp_path, monkeypatch):
    monkeypatch.setattr(relocation, "sync_file_system", lambda _: None)
    monkeypatch.setattr(os, "fsync", lambda _: None)
    places = [tmp_path / name for name in ("disk", "ssd", "other")]
    reset(*places)
    return places


@pytest.mark.parametrize("error", [Killed(), KeyboardInterrupt(), OSError(errno.ENOSPC, "full")], ids=repr)
@pytest.mark.parametrize("is_second", [False, True])
@pytest.mark.parametrize("repeats", [False, True])
def test_an_interruption_at_any_step_loses_and_leaks_nothing(places, error, is_second, repeats):
    disk, ssd, other = places
    for step in count():
        reset(*places)
        if is_second:
            move(disk, other)
        if not interrupted(lambda: move(disk, ssd), step, error):
            break
        if repeats:
            move(disk, ssd)
            assert (disk / "rows").resolve().parent == ssd
        start_and_check(*places)
    assert step > 20


def test_the_cleanup_of_a_copy_can_be_interrupted_too(places):
    disk, ssd, _ = places
    for step in count():
        reset(*places)
        interrupted(lambda: move(disk, ssd), 8, Killed())
        assert (disk / "rows.spare/atoll.db").exists()
        if not interrupted(lambda: relocation.discard_spare(disk), step, Killed()):
            break
        start_and_check(*places)


@pytest.mark.parametrize("is_second", [False, True])
@pytest.mark.parametrize("error", [None, KeyboardInterrupt])
def test_a_power_cut_at_any_step_loses_and_leaks_nothing(places, is_second, error):
    """RELOCATE-1, RELOCATE-2. With an error, the move ends before the exchange, and deletes its copy."""
    disk, ssd, other = places
    if is_second:
        move(disk, other)
    durability = Durability(*places)
    with durability.recording(), suppress(KeyboardInterrupt):
        relocation.relocate(disk, relocation.new_folder(ssd, "nas"), Mock(), Mock(side_effect=error))
    assert len(durability.trees_now()) == 1, "a part of the move is not durable at its end"
    for _ in durability.power_cuts():
        start_and_check(*places)


def test_a_copy_is_read_back_from_the_disk_and_not_from_the_cache(places, monkeypatch):
    """The kernel drops only those pages of a file that are synced."""
    disk, ssd, _ = places
    (disk / "rows/summary").write_bytes(b"less than a buffer")
    synced, dropped = {}, []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.update({os.fstat(fd).st_ino: os.fstat(fd).st_size}))
    monkeypatch.setattr(os, "posix_fadvise", lambda fd, *_: dropped.append(synced.get(os.fstat(fd).st_ino)))
    move(disk, ssd)
    assert dropped == [len(content) for _, content in sorted(files_in(disk / "rows").items())]


@pytest.mark.parametrize(
    ("name", "file"), [("databases", "atoll.db"), ("my.database", "notes"), ("mounted.database", "atoll.db")]
)
def test_an_operators_folder_behind_the_spare_is_not_deleted(places, monkeypatch, name, file):
    disk, _, other = places
    monkeypatch.setattr(os.path, "ismount", lambda path: path.name == "mounted.database")
    (other / name).mkdir()
    (other / name / file).write_bytes(b"mine")
    (disk / relocation.SPARE).symlink_to(other / name)
    (disk / "rows" / relocation.MOVING).touch()
    relocation.discard_spare(disk)
    assert files_in(other / name) == {file: b"mine"}


def test_a_spare_that_leads_to_the_database_in_use_is_only_unlinked(places):
    disk, ssd, _ = places
    move(disk, ssd)
    (disk / relocation.SPARE).symlink_to((disk / "rows").resolve())
    (disk / "rows" / relocation.MOVING).touch()
    start_and_check(*places)


def test_a_database_with_a_link_among_its_files_stays(places):
    disk, ssd, other = places
    (disk / "rows/atoll.db-wal").rename(other / "log")
    (disk / "rows/atoll.db-wal").symlink_to(other / "log")
    with pytest.raises(OSError, match="not a regular file"):
        move(disk, ssd)
    assert files_in(disk / "rows") == FILES and not os.listdir(ssd)


def test_a_copy_that_reads_back_wrong_is_dropped(places, monkeypatch):
    monkeypatch.setattr(os, "posix_fadvise", lambda fd, *_: os.pwrite(fd, b"rot", 9))
    with pytest.raises(OSError, match="does not hold what was written"):
        move(*places[:2])
    assert not os.listdir(places[1])
    start_and_check(*places)


def test_without_an_atomic_exchange_the_database_stays(places, monkeypatch):
    monkeypatch.setattr(relocation, "exchange", Mock(side_effect=OSError(errno.EINVAL, "")))
    with pytest.raises(OSError, match="cannot exchange"):
        move(*places[:2])
    start_and_check(*places)


def test_without_the_ssd_no_peer_starts_and_the_former_database_is_kept(places, monkeypatch):
    disk, ssd, other = places
    with monkeypatch.context() as patch:
        patch.setattr(relocation, "discard_spare", Mock())
        move(disk, ssd)
    ssd.rename(other)
    ssd.mkdir()
    with pytest.raises(StartupError):
        DataDir.open(disk)
    relocation.discard_spare(disk)
    assert files_in(disk / "rows.spare") == FILES and not os.listdir(ssd)


def test_a_snapshot_from_during_the_move_does_not_delete_the_database(places):
    disk, ssd, other = places

    def take_snapshot(*_):
        shutil.copytree(disk, other / "snapshot", symlinks=True)

    relocation.relocate(disk, relocation.new_folder(ssd, "nas"), Mock(), take_snapshot)
    DataDir.open(other / "snapshot").close()
    start_and_check(disk, ssd)


def test_owners_modes_and_kept_databases_move_along(places):
    disk, ssd, _ = places
    (kept := disk / "rows/lost/rows/atoll.db").parent.mkdir(parents=True)
    kept.touch(mode=0o400)
    paths = [disk / "rows", *(disk / "rows").rglob("*")]
    for path in paths if os.geteuid() == 0 else ():
        os.chown(path, 1234, 1235)

    def rights():
        return [(status.st_mode, status.st_uid, status.st_gid) for status in map(os.stat, paths)]

    before = rights()
    move(disk, ssd)
    assert rights() == before


def test_no_file_of_a_peer_prevents_a_second_move(places):
    disk, ssd, other = places
    move(disk, ssd)
    names = summary.FILE, summary.JOURNAL_FILE, monitor.PROBE, sqlite_erasing.PENDING_FILE
    for name in (*names, "atoll.db-shm", "ballast", "lost", "lost-2", "lost.new", "new", ".summary.71.tmp"):
        (disk / "rows" / name).touch()
    move(disk, other)
    assert not os.listdir(ssd)


def test_a_summary_stays_valid_but_a_stale_one_does_not_become_so(places):
    disk, ssd, _ = places
    database = disk / "rows/atoll.db"
    summary.save(database, 7, "stale", "old")
    database.write_bytes(b"changed")
    summary.save(database, 7, "summary", {1: (b"new", 0.1)})
    move(disk, ssd)
    assert summary.take_saved(database, 7, "summary") == {1: (b"new", 0.1)}
    assert summary.take_saved(database, 7, "stale") is None
