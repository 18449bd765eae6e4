"""Make names and small files durable, and end the process when the disk fails."""

import errno
import logging
import os
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

log = logging.getLogger(__name__)

EXIT_IO_ERROR = 70
"""Exit status after an I/O error (EX_SOFTWARE of sysexits.h)."""


def end_process(reason: str) -> NoReturn:
    """Log the reason and exit at once, without exit handlers and without closing anything. The default `fatal` callback
    of every class that syncs files.

    After a failed fsync the kernel may have dropped the pages, and a second fsync may report success. So the peer may
    acknowledge nothing more before a restart has read what the disk really holds.
    """
    log.critical("%s; the process ends, because after an I/O error nothing may be acknowledged", reason)
    logging.shutdown()  # flushes the line above, if it can be written
    os._exit(EXIT_IO_ERROR)


def end_if_unreadable(file: Path, fatal: Callable[[str], object] = end_process) -> None:
    """End the process if reading the start of this file meets an I/O error."""
    try:
        with file.open("rb") as opened:
            opened.read(4096)
    except OSError as error:
        if error.errno == errno.EIO:
            fatal(f"the disk of {file.parent} fails: {error}")


def sync_directory(path: Path) -> None:
    """Make the names in the directory durable. Raises OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def write_file(path: Path, data: bytes) -> None:
    """Replace the file's content atomically and durably: a crash leaves the old content or the new.

    If it raises OSError, the old content stays, unless the final sync of the directory failed: then the new content is
    in place, but may not be durable.
    """
    temporary = path.with_name(f".{path.name}.{os.getpid()}.tmp")
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        with os.fdopen(fd, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(fd)
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)
