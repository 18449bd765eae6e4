"""Moving the folder of a database. test_power_cuts.py covers the syncs."""

from __future__ import annotations

import errno
import os
import shutil
from itertools import count
from unittest.mock import Mock

import pytest

from peer.errors import StartupError
from peer.runtime import summary
from peer.storage import monitor, relocation, sqlite_erasing
from peer.storage.datadir import DataDir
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
