"""When `atoll serve --rows` moves existing databases, and what it refuses. No supervisor is started."""

import json
import os
import shutil
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from peer.runtime.machine import database_moves, mounts, supervisor
from peer.storage import relocation
from peer.storage.datadir import MIN_FREE_BYTES, DataDir
from peer.storage.syscalls import FileSystem
from tests.support.storage.moves import FILES, Killed, interrupted, move, reset
from tools.cli import root
from tools.serve import move_databases


@pytest.fixture(autouse=True)
def two_disks(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(supervisor, "serve", Mock(return_value=0))
    monkeypatch.setattr(relocation, "sync_file_system", Mock())
    monkeypatch.setattr(os, "tcgetpgrp", lambda _: -1)
    for port, name in enumerate("ab", 7402):
        reset(Path(name), Path("ssd"))
        Path(name, "peer.json").write_text(json.dumps({"id": name * 16, "name": name, "peer_port": port}))
    Path("ssd/mirrored").touch()


def serve(*words, rows="ssd"):
    return root.run(["serve", "a", "b", "--rows", rows, *words])


def moved(home="ssd"):
    return "".join(name for name in "ab" if Path(name, "rows").resolve().parent.name == home)


def test_a_database_that_stays_in_the_former_directory_is_named(capsys):
    assert serve("--yes") == 0
    for folder in ("ssd/dead.0123abcd", "second"):
        os.mkdir(folder)
    assert serve("--yes", "--trial", rows="second") == 0
    (warning,) = [line for line in capsys.readouterr().err.splitlines() if "stays behind" in line]
    assert "ssd/dead.0123abcd" in warning


def test_only_the_flag_agrees_and_a_second_directory_empties_the_first(monkeypatch, capsys):
    monkeypatch.setenv("ATOLL_YES", "1")
    assert (serve(), moved()) == (0, "")
    assert (serve("--yes"), moved()) == (0, "ab") and "moved 2 databases" in capsys.readouterr().err
    assert serve("--yes") == 0 and not capsys.readouterr().err
    assert serve("--yes", "--trial", rows="a/rows") == 2 and "lies inside" in capsys.readouterr().err
    os.mkdir("second")
    assert (serve("--yes", "--trial", rows="second"), moved("second")) == (0, "ab")
    assert os.listdir("ssd") == ["mirrored"]


@pytest.mark.parametrize(("answer", "expected"), [(b"y\n", "ab"), (b"\n", ""), (b"", "")])
def test_the_machine_starts_whatever_the_answer(monkeypatch, answer, expected):
    monkeypatch.setattr(os, "tcgetpgrp", lambda _: os.getpgrp())
    monkeypatch.setattr(move_databases, "ANSWER_TIMEOUT_S", 0)
    reader, writer = os.pipe()
    with open(reader) as stdin, open(writer, "wb", buffering=0) as keyboard:
        keyboard.write(answer)
        monkeypatch.setattr(sys, "stdin", Mock(wraps=stdin, isatty=lambda: True))
        monkeypatch.setattr(move_databases, "sys", Mock(stdin=stdin))
        assert (serve("--no-input"), moved()) == (0, "")
        assert serve(rows="missing") == 0
        assert (serve(), moved()) == (0, expected)


@pytest.mark.parametrize(
    ("rows", "cause"),
    [
        ("missing", "is no directory"),
        ("a/rows", "lies inside"),
        ("single", "is a mirror, say so"),
        ("ssd", "no disk is mounted"),
    ],
)
def test_an_unfit_directory_is_refused(tmp_path, monkeypatch, capsys, rows, cause):
    os.mkdir("single")
    monkeypatch.setattr(mounts, "FSTAB", tmp_path / "fstab")
    mounts.FSTAB.write_text(f"LABEL=ssd {tmp_path}/ssd ext4 defaults")
    before = set(tmp_path.rglob("*"))
    assert serve("--yes", rows=rows) == 2 and cause in capsys.readouterr().err
    assert set(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("system", [FileSystem("tmpfs", "memory"), FileSystem("overlayfs", "local")])
def test_a_volatile_directory_is_refused_even_in_a_trial(monkeypatch, capsys, system):
    monkeypatch.setattr(database_moves, "file_system", lambda _: system)
    monkeypatch.setattr(
        database_moves, "location_of", lambda path: mounts.location_of(path)._replace(device="")
    )
    assert serve("--yes", "--trial") == 2 and "may lose the databases" in capsys.readouterr().err


def test_room_is_needed_for_all_but_an_interrupted_copy_counts_as_free(tmp_path, monkeypatch, capsys):
    needed = 2 * (MIN_FREE_BYTES + sum(map(len, FILES.values())))
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=needed - 1))
    assert (serve("--yes"), moved()) == (2, "") and "the databases need" in capsys.readouterr().err
    interrupted(lambda: move(tmp_path / "a", tmp_path / "ssd"), 8, Killed())
    assert (serve("--yes"), moved()) == (0, "ab")


def test_a_running_peer_keeps_its_database(capsys):
    directory = DataDir.open(Path("a"))
    assert serve("--yes") and not moved()
    directory.close()
    capsys.readouterr()
    with DataDir.locked(Path("a")):  # it is just starting, so the scan does not see it
        assert (serve("--yes"), moved()) == (0, "b") and "in use by a running peer" in capsys.readouterr().err


@pytest.mark.parametrize("fault", ["failed", "missing", "own link"])
def test_a_doubtful_disk_is_named_and_the_other_moves(capsys, fault):
    if fault == "failed":
        Path("a/failed").touch()
    else:
        os.rename("a/rows", "mine")
    if fault == "own link":
        os.symlink("../mine", "a/rows")
    assert (serve("--yes"), moved()) == (0, "b") and "/a is not moved" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["notes.txt", "atoll.db.bak", "lost+found"])
def test_a_folder_of_the_operator_stays_although_its_name_fits(name, capsys):
    own = Path("a/rows").rename("my.database").resolve()
    Path("a/rows").symlink_to(own)
    (own / name).touch()
    assert (serve("--yes"), moved()) == (0, "b") and (own / name).exists()
    said = capsys.readouterr().err
    assert "move it by hand" in said and said.count("239.6 KiB") == 2
