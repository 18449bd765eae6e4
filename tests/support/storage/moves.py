"""Interrupts a move of a database before each of its steps."""

import os
import shutil
from collections.abc import Callable
from itertools import count
from pathlib import Path

import pytest

from peer.runtime import summary
from peer.storage import relocation
from peer.storage.datadir import DataDir

FILES = {"atoll.db": bytes(range(256)) * 900, "atoll.db-wal": b"log" * 5000}
STEPS = {
    os: ("symlink", "mkdir", "fsync", "chmod", "unlink", "rmdir"),
    relocation: ("exchange", "sync_file_system"),
}


class Killed(BaseException):
    pass


def files_in(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def reset(disk: Path, *homes: Path) -> None:
    for folder in (disk, *homes):
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
    (disk / "rows").mkdir()
    for name, content in FILES.items():
        (disk / "rows" / name).write_bytes(content)


def move(disk: Path, home: Path) -> None:
    relocation.relocate(disk, relocation.new_folder(home, "nas"), lambda _: None, summary.restamp)


def interrupted(work: Callable[[], object], step: int, error: BaseException) -> bool:
    """Have that step raise, and return whether it was reached. After `Killed`, no later step has an effect either."""
    numbers = count()

    def guarded(call):
        def guard(*arguments, **keywords):
            if (number := next(numbers)) == step or (number > step and isinstance(error, Killed)):
                raise error
            return call(*arguments, **keywords)

        return guard

    with pytest.MonkeyPatch.context() as patch:
        for module, names in STEPS.items():
            for name in names:
                patch.setattr(module, name, guarded(getattr(module, name)))
        try:
            work()
        except type(error):
            assert next(numbers) > step
    return next(numbers) > step


def start_and_check(disk: Path, *homes: Path) -> None:
    """A peer finds the whole database, and nothing else is left."""
    DataDir.open(disk).close()
    assert files_in(disk / "rows") == FILES
    assert sorted(os.listdir(disk)) == ["rows", "segments"]
    assert {folder for home in homes for folder in home.iterdir()} <= {(disk / "rows").resolve()}
