"""Makes the functions of `os` behave as on a disk that takes different names for the same, refuses some, or keeps
less of a file's time and mode."""

import errno
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest


def folding(
    patch: pytest.MonkeyPatch, root: Path, fold: Callable[[str], str], store: Callable[[str], str] = str
) -> None:
    """Below `root`, names with the same `fold` lead to one entry, and a new entry is called `store(name)`."""
    listdir, replace = os.listdir, os.replace

    def real(path: str | int, dir_fd: int | None) -> str | int:
        if isinstance(path, int):
            return path
        full = Path(os.getcwd() if dir_fd is None else os.readlink(f"/proc/self/fd/{dir_fd}"), path)
        if not full.is_relative_to(root):
            return path
        place = root
        for part in full.relative_to(root).parts:
            place /= next((name for name in listdir(place) if fold(name) == fold(part)), store(part))
        return str(place)

    def wrapped(call: Callable[..., object]) -> Callable[..., object]:
        return lambda path, *more, **options: call(real(path, options.get("dir_fd")), *more, **options)

    def replacing(old: str, new: str, src_dir_fd: int | None = None, dst_dir_fd: int | None = None) -> None:
        replace(real(old, src_dir_fd), real(new, dst_dir_fd), src_dir_fd=src_dir_fd, dst_dir_fd=dst_dir_fd)

    for name in ("stat", "lstat", "open", "mkdir", "rmdir", "unlink", "utime"):
        patch.setattr(os, name, wrapped(getattr(os, name)))
    patch.setattr(os, "replace", replacing)


def refusing(patch: pytest.MonkeyPatch, root: Path, refuses: Callable[[str], object], code: int) -> None:
    """Below `root`, creating a name that `refuses` fails with this errno. With ENAMETOOLONG, so does looking it up."""
    lstat, mkdir, replace = os.lstat, os.mkdir, os.replace

    def check(path: str, dir_fd: int | None) -> None:
        full = Path(os.getcwd() if dir_fd is None else os.readlink(f"/proc/self/fd/{dir_fd}"), path)
        if full.parent.is_relative_to(root) and refuses(full.name):
            raise OSError(code, os.strerror(code), path)

    def wrapped(call: Callable[..., object]) -> Callable[..., object]:
        return lambda path, *more, **given: check(path, given.get("dir_fd")) or call(path, *more, **given)

    patch.setattr(os, "mkdir", wrapped(mkdir))
    patch.setattr(
        os, "replace", lambda old, new, **fds: check(new, fds.get("dst_dir_fd")) or replace(old, new, **fds)
    )
    if code == errno.ENAMETOOLONG:
        patch.setattr(os, "lstat", wrapped(lstat))


def _is_below(root: Path, path: str | int, dir_fd: int | None = None) -> bool:
    if isinstance(path, int):
        path = os.readlink(f"/proc/self/fd/{path}")
    start = os.getcwd() if dir_fd is None else os.readlink(f"/proc/self/fd/{dir_fd}")
    return Path(start, path).is_relative_to(root)


def coarse(patch: pytest.MonkeyPatch, root: Path, precision_ns: int) -> None:
    """Below `root`, times that are set lose what is finer than this."""
    utime = os.utime

    def setting(path: str | int, *, ns: tuple[int, int], **options: Any) -> None:
        cut = ns[1] % precision_ns if _is_below(root, path, options.get("dir_fd")) else 0
        utime(path, ns=(ns[0], ns[1] - cut), **options)

    patch.setattr(os, "utime", setting)


def without_modes(patch: pytest.MonkeyPatch, root: Path) -> None:
    """Below `root`, every file that `os.open` creates has the mode 0755, and no mode can be changed."""
    create, chmod = os.open, os.chmod

    def opening(path: str, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
        return create(path, flags, 0o755 if _is_below(root, path, dir_fd) else mode, dir_fd=dir_fd)

    def changing(path: str | int, mode: int, **options: Any) -> None:
        if not _is_below(root, path):
            chmod(path, mode, **options)

    patch.setattr(os, "open", opening)
    patch.setattr(os, "chmod", changing)
    patch.setattr(os, "fchmod", changing)


def usual_umask() -> Iterator[None]:
    """For `umask = pytest.fixture(usual_umask)`."""
    before = os.umask(0o022)
    yield
    os.umask(before)
