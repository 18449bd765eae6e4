"""Moves the folder of a stopped peer's database, DIR/rows, to another disk. The caller holds the lock of DIR.

The copy is made behind a link, DIR/rows.spare. Then the two names are exchanged, and the spare is deleted. The files are
copied as they are, so the write-ahead log of a crashed peer is replayed at its next start as usual.

RELOCATE-1  At every moment, DIR/rows leads to the whole database. The exchange is atomic, and comes after the copy was
    synced and read back from its disk.
RELOCATE-2  The spare is an unfinished copy or the former database, and no peer opens it. It is deleted only while DIR/rows
    has a database, and after the exchange is durable.
RELOCATE-3  A snapshot of DIR from the time of a move has a spare that leads to the database now in use. So the copy holds
    the file `moving` until the move has ended, and without that file no database behind a link is deleted.
"""

import errno
import hashlib
import logging
import os
import re
import secrets
import shutil
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from peer.base.system import exists, is_file
from peer.storage.durable import sync_directory
from peer.storage.syscalls import UNSUPPORTED_ERRNOS, exchange, sync_file_system

log = logging.getLogger(__name__)

SPARE, MOVING, DATABASE, BALLAST = "rows.spare", "moving", "atoll.db", "ballast"
OLDER_NOTE = "older-than-disk"
DIVERGED_NOTE = f"{DATABASE}-diverged"
"""Its name makes it go wherever the database's files go."""
_FOLDER_NAME = re.compile(r".+\.[a-z0-9_]{8}")
_OWN_NAME = re.compile(
    r"atoll\.db(-wal|-wal\.leftover|-shm|-journal|-diverged)?|ballast|summary|backup-journal|erase-pending|lost(-\d+|\.new)?"
    r"|older-than-disk|new|try\.tmp|\..+\.\d+\.tmp"
)
"""Matches all that a peer keeps in DIR/rows."""
PIECE_BYTES = 4 << 20


def new_folder(home: Path, peer_name: str) -> Path:
    """The suffix is random, because a replacement has the name of the dead disk, and must not get its database."""
    return home / f"{peer_name.replace(os.sep, '-')}.{secrets.token_hex(4)}"


def is_own_folder(folder: Path) -> bool:
    """Whether this is a `new_folder` with only Atoll's files. Its name does not prove that: "my.database" fits, too."""
    try:
        names = os.listdir(folder)
    except OSError:
        return False
    is_copy = MOVING in names and is_file(folder / MOVING)
    return bool(_FOLDER_NAME.fullmatch(folder.name)) and (is_copy or all(map(_OWN_NAME.fullmatch, names)))


def is_movable(rows: Path) -> bool:
    """False for a mount or a link that the operator has made, which may hold other files, too."""
    real = rows.resolve()
    return not os.path.ismount(real) and (not rows.is_symlink() or is_own_folder(real))


def folder_bytes(rows: Path) -> int:
    """What a copy takes; 0 if the folder is missing."""
    total = 0
    for folder, _, names in os.walk(rows):
        for name in set(names) - {BALLAST}:
            with suppress(FileNotFoundError):  # its peer may still run
                total += Path(folder, name).lstat().st_size
    return total


def relocate(
    disk: Path, target: Path, progress: Callable[[int], None], on_copied: Callable[[Path, Path], None]
) -> None:
    """Move `disk`/rows to the new folder `target`. Raises OSError.

    `progress` gets the size of each copied piece, and `on_copied` the old and the new database, before the exchange.
    """
    rows, spare = disk / "rows", disk / SPARE
    discard_spare(disk)
    spare.symlink_to(target)
    try:
        sync_directory(disk)  # first, so that a crash leaves no copy that nothing points to
        target.mkdir(mode=0o700)
        (target / MOVING).touch(mode=0o600)
        sync_directory(target)
        _copy(rows.resolve(), target, progress)
        on_copied(rows / DATABASE, target / DATABASE)
        sync_file_system(target)  # the operator may have just created the directories above it
        _exchange(rows, spare)
    except BaseException:
        with suppress(OSError):  # the next start tries again
            discard_spare(disk)
        raise
    discard_spare(disk)


def discard_spare(disk: Path) -> None:
    """Delete what a move has left, if RELOCATE-2 allows it. Raises OSError."""
    rows = disk / "rows"
    if os.path.lexists(disk / SPARE) and exists(rows / DATABASE):
        _delete_spare(disk)
    if exists(rows / MOVING):
        (rows / MOVING).unlink()
        sync_directory(rows)


def _delete_spare(disk: Path) -> None:
    rows, spare = disk / "rows", disk / SPARE
    sync_file_system(disk)
    if rows.stat().st_dev != disk.stat().st_dev:  # the peer now keeps its ballast beside the database
        (disk / BALLAST).unlink(missing_ok=True)
    folder = spare.resolve()
    if exists(folder) and _is_disposable(spare, rows):
        (folder / DATABASE).unlink(missing_ok=True)  # before MOVING, so that this can be repeated
        sync_directory(folder)
        shutil.rmtree(folder)
        sync_file_system(folder.parent)
    else:
        log.warning(
            "an interrupted move may have left %s; delete it unless a disk's `rows` links to it", folder
        )
    spare.unlink(missing_ok=True)
    sync_directory(disk)


def _is_disposable(spare: Path, rows: Path) -> bool:
    if not is_movable(spare) or rows.resolve().is_relative_to(spare.resolve()):
        return False
    may_be_in_use = spare.is_symlink() and exists(spare / DATABASE)  # RELOCATE-3
    return not may_be_in_use or exists(spare / MOVING) or exists(rows / MOVING)


def _exchange(rows: Path, spare: Path) -> None:
    try:
        exchange(rows, spare)
    except OSError as error:
        if error.errno in UNSUPPORTED_ERRNOS:
            why = "this system cannot exchange two names atomically (renameat2; ZFS can from 2.2 on)"
            raise OSError(error.errno, why) from error
        raise


def _copy(source: Path, target: Path, progress: Callable[[int], None]) -> None:
    status = source.lstat()
    if stat.S_ISDIR(status.st_mode):
        target.mkdir(mode=0o700, exist_ok=True)
        for name in sorted(set(os.listdir(source)) - {BALLAST, MOVING}):
            _copy(source / name, target / name, progress)
    elif stat.S_ISREG(status.st_mode):
        _copy_file(source, target, progress)
    else:
        raise OSError(errno.EINVAL, f"{source} is not a regular file")
    target.chmod(status.st_mode & 0o777)
    if os.geteuid() == 0:
        os.lchown(target, status.st_uid, status.st_gid)


def _copy_file(source: Path, target: Path, progress: Callable[[int], None]) -> None:
    digest = hashlib.sha256()
    with source.open("rb") as original, target.open("xb") as copy:
        while piece := original.read(PIECE_BYTES):
            digest.update(piece)
            copy.write(piece)
            progress(len(piece))
        copy.flush()
        os.fsync(copy.fileno())
        os.posix_fadvise(copy.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # so that the disk is read below
    with target.open("rb") as stored:
        if hashlib.file_digest(stored, "sha256").digest() != digest.digest():
            raise OSError(errno.EIO, f"{target} does not hold what was written to it")
