"""Appends lines to a file or to standard output, which other processes write to as well.

LINES-1  `add` never waits. A line is written, or counted in `dropped`.
LINES-2  Each write holds whole lines, and unless it appends to a file at most MAX_LINE_BYTES, so that the lines of several
    processes do not mix.
"""

import os
import select
import stat
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress

STDOUT = "-"
MAX_LINE_BYTES = select.PIPE_BUF
MAX_QUEUED_BYTES = 8 << 20
FILE_BATCH_LINES = 256
GATHER_S = 0.1
CLOSE_S = 1.0


def open_target(path: str) -> int:
    """Return a descriptor that appends to `path`. Raises OSError, also for a named pipe without a reader."""
    if path == STDOUT:
        return os.dup(1)
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK | os.O_NOCTTY, 0o600)
    os.set_blocking(descriptor, True)
    return descriptor


class LineWriter:
    """Writes in a thread of its own, and follows a rotation without a signal. Only one thread may call `add`."""

    def __init__(self, path: str, notice: Callable[[int], bytes]) -> None:
        """`notice` makes the line that reports a number of dropped lines. Raises OSError."""
        self._path, self._notice = path, notice
        self._descriptor = open_target(path)
        self._lines: deque[bytes] = deque()
        self._added_bytes = self._refused = 0  # changed only by `add`
        self._taken_bytes = self._failed = self._reported = 0  # changed only by the thread
        self._torn = False
        self._due, self._closing = threading.Event(), threading.Event()
        self._thread = threading.Thread(target=self._run, name="lines", daemon=True)
        self._thread.start()

    @property
    def dropped(self) -> int:
        return self._refused + self._failed

    def add(self, line: bytes) -> None:
        """Queue a line that ends with a newline."""
        size = len(line)
        if size > MAX_LINE_BYTES or self._added_bytes - self._taken_bytes + size > MAX_QUEUED_BYTES:
            self._refused += 1
        else:
            self._added_bytes += size
            self._lines.append(line)
        if not self._due.is_set():
            self._due.set()

    def close(self) -> None:
        """Wait up to CLOSE_S for the queued lines to be written."""
        self._closing.set()
        self._due.set()
        self._thread.join(CLOSE_S)

    def _run(self) -> None:
        while not self._closing.is_set():
            self._due.wait()
            self._closing.wait(GATHER_S)
            self._due.clear()
            self._flush()
        self._flush()
        os.close(self._descriptor)

    def _flush(self) -> None:
        self._follow_rotation()
        until_bytes = self._added_bytes
        is_file = False
        with suppress(OSError):
            is_file = stat.S_ISREG(os.fstat(self._descriptor).st_mode)
        while self._lines and self._taken_bytes < until_bytes:
            count = min(len(self._lines), FILE_BATCH_LINES) if is_file else 1
            batch = b"".join([self._lines.popleft() for _ in range(count)])
            while self._lines and len(batch) + len(self._lines[0]) <= MAX_LINE_BYTES:
                batch += self._lines.popleft()
            self._taken_bytes += len(batch)
            self._failed += self._write(batch)
        missing = self.dropped - self._reported
        if missing and not self._write(self._notice(missing)):
            self._reported += missing

    def _follow_rotation(self) -> None:
        with suppress(OSError):
            if self._path == STDOUT or os.path.samestat(os.stat(self._path), os.fstat(self._descriptor)):
                return
        with suppress(OSError):  # the former file serves until a new one can be opened
            former, self._descriptor = self._descriptor, open_target(self._path)
            os.close(former)

    def _write(self, lines: bytes) -> int:
        """Return how many of the lines were not written completely."""
        written = 0
        with suppress(OSError):
            if self._torn:  # by a full disk
                os.write(self._descriptor, b"\n")
                self._torn = False
            written = os.write(self._descriptor, lines)
            self._torn = not lines.endswith(b"\n", 0, written)
        return lines.count(b"\n", written)
