"""Prepares the write-ahead log for its next commits: extends it with zeros, and brings it into the kernel's cache.

A commit that makes the file grow also commits the file system's journal: two flushes and three seeks in place of one each.
The log grows for thousands of commits after each start.

PADDING-1  Padding never changes what SQLite recovers. By its WAL file format, a frame is valid only with the log's salts and
    the right checksum, so a frame of zeros is not. But zeros could complete a frame that a crash or a full disk has cut, and
    so revive a commit that was dropped. They are therefore appended only at a frame boundary.
"""

import os
from contextlib import suppress
from pathlib import Path

from peer.storage.sqlite_connections import PAGE_BYTES
from peer.storage.syscalls import fallocate, file_system

LOG_HEADER_BYTES = 32
FRAME_BYTES = 24 + PAGE_BYTES
STEPS = 32
OVERWRITING = ("ext4", "XFS")
"""File systems that write in place. Others would gain nothing."""
WINDOW_BYTES = 256 << 10
_SALTS_BYTES, _SALTS_IN_HEADER, _SALTS_IN_FRAME = 8, 16, 8


class LogPadding:
    def __init__(self, log: Path, usual_bytes: int) -> None:
        """The log is extended to at most `usual_bytes`, in STEPS steps."""
        self._usual_bytes = usual_bytes
        self._log = log

    def reserve(self, size: int) -> None:
        """Give an empty log this size, so that nobody else takes the space. A failure is ignored."""
        with suppress(OSError), self._log.open("r+b") as file:
            fallocate(file.fileno(), 0, size)

    def extend(self) -> None:
        """Append zeros if commits have used up the last ones. Call it between commits. A failure only costs speed."""
        with suppress(OSError):
            size = self._log.stat().st_size
            more = min(self._usual_bytes // STEPS, self._usual_bytes - size)
            # PADDING-1. A step of padding ends within a frame too, so the next one waits until commits have passed it.
            ends_within_frame = size % FRAME_BYTES != LOG_HEADER_BYTES
            if ends_within_frame or more <= 0 or file_system(self._log).name not in OVERWRITING:
                return
            fd = os.open(self._log, os.O_WRONLY | os.O_APPEND)  # SQLite holds no locks on this file
            try:
                os.write(fd, bytes(more))
            finally:
                os.close(fd)


class LogReadahead:
    """A frame covers only parts of pages, so the kernel reads each page that is not cached before it changes it. One large
    read saves these seeks. The log in use ends at the first frame whose salts differ from those in the log's header;
    SQLite changes the salts whenever it restarts the log."""

    def __init__(self, log: Path) -> None:
        self._file = os.open(log, os.O_RDONLY | os.O_CLOEXEC)  # SQLite holds no locks on this file
        self._salts, self._end = b"", LOG_HEADER_BYTES

    def read(self, *, may_restart: bool) -> None:
        """Call it just before a commit, which wakes the disk anyway. A failure only costs speed."""
        with suppress(OSError):
            end = self._end
            self._find_end()
            if self._end == end:  # no new frames here, so the log may have restarted
                salts = os.pread(self._file, _SALTS_BYTES, _SALTS_IN_HEADER)
                if salts != self._salts:
                    self._salts, self._end = salts, LOG_HEADER_BYTES
                    self._find_end()
            if may_restart:
                os.pread(self._file, 2 * WINDOW_BYTES, 0)

    def _find_end(self) -> None:
        """Skip the new frames, and read at least one window beyond them."""
        while True:
            start = self._end
            # Reads end at a window's boundary, so that most of them find everything cached.
            data = os.pread(self._file, 2 * WINDOW_BYTES - start % WINDOW_BYTES, start)
            while self._salts and data.startswith(self._salts, self._end - start + _SALTS_IN_FRAME):
                self._end += FRAME_BYTES
            if self._end // WINDOW_BYTES == start // WINDOW_BYTES:
                return

    def close(self) -> None:
        os.close(self._file)
