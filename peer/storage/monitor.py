"""Tells whether a disk of this peer is slow or read-only, from the writes that this peer makes to it.

**Slow.** Commits, syncs and writes of chunks are timed. An operation of SLOW_S or more is slow. The disk counts as slow
once slow operations, including those still running, cover RISE_S of the last WINDOW_S: a single one is not enough. It
counts as slow until the window holds no slow operation. A slow disk gets fewer writes, so a small file is written as a
test now and then (`try_out`): only writes can show that the disk is fast again.

**Busy** is not slow. A hard disk makes about 120 seeks a second, and an operation waits for all reads that were queued
before it. So each read that the disk has served during an operation takes SEEK_S off that operation's time. So does each
SEEK_BYTES that other operations have written. A hard disk also stalls for earlier writes, while it empties its cache or
the journal commits. So their time is added to RISE_S, unless the disk has been silent for SILENT_S.

**Stalled.** Other work, such as padding the log or creating a segment, may rightly take long, so it is only `watched`.
But if it hangs, the operations behind it never begin. After STALLED_S the small file is written, which tells the two apart.

**Idle.** A disk that has not worked for IDLE_S may have spun down. If work begins then and does not end, the disk is
**waking**, for MAX_WAKING_S at most. Until then it is neither slow nor silent. Only what a cache cannot have answered counts
as work: a sync, or a read or write that had to wait.

**Read-only.** The kernel refused a write before it changed anything (EROFS, EACCES, and EPERM for files made
immutable). The disk has not failed: what was synced is durable, and reads work. The state ends with the next write that
succeeds. A failed *sync* is different: it ends the process (`durable`).
"""

import errno
import logging
import math
import os
import resource
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from statistics import median_low
from typing import NamedTuple

from peer.base.buffers import PAGE_BYTES
from peer.base.durations import DISK_S, Durations
from peer.base.system import is_dir
from peer.storage.durable import end_process
from peer.storage.rhythm import Rhythm
from peer.storage.syscalls import NO_ROOM_ERRNOS

log = logging.getLogger(__name__)

SLOW_S = 0.5
WINDOW_S = 10.0
RISE_S = 2.0
SILENT_S = 5.0
"""If operations are running and none has ended for this long, the disk hangs or its file system is frozen."""
STALLED_S = 15.0
IDLE_S = 60.0
"""Well below the time after which disks spin down, so that the other peers have heard of it by then."""
MAX_WAKING_S = 40.0
"""Hard disks need 10 to 30 s to spin up."""
SEEK_S, SEEK_BYTES = 0.02, 1 << 20
"""The most that a healthy hard disk takes for a read of up to so many bytes."""
MIN_SEEK_S = 0.001
"""A faster read has kept no write waiting. It may have come from a cache (`counts_cached_reads`)."""
WAITS_S, WAITS_FOR_S = 0.004, 2.0
"""If a read takes WAITS_S for each seek, the disk is a hard disk or overloaded. It then counts as `waited_for` for
WAITS_FOR_S."""
RECENT = 64
"""`sync_s` is the median of this many syncs, the latest ones."""
KEPT = 256
"""Most slow operations that are kept. One thread has at most some 20 of them in WINDOW_S."""
TRY_BYTES = 8192
"""Two blocks of the disk, as when SQLite writes a page with its header to the log."""
PROBE = "try.tmp"
OPERATIONS = ("commit", "fsync", "write")
"""What is timed: a commit of the database with its sync, a sync of a segment, a write of a chunk or of the test file."""
SYNCS = ("commit", "fsync")
REFUSES_WRITES = (errno.EROFS, errno.EPERM, errno.EACCES)


def bytes_read() -> int:
    """How much this thread has read from disks; what the kernel had cached does not count, but see `counts_cached_reads`."""
    return resource.getrusage(resource.RUSAGE_THREAD).ru_inblock * 512


def counts_cached_reads(file: int) -> bool:
    """Whether `bytes_read` also grows with reads of this file that a cache answers, as on ZFS."""
    counts = set()
    with suppress(OSError):
        for _ in range(4):
            os.pread(file, PAGE_BYTES, 0)
            counts.add(bytes_read())
    return len(counts) == 4


def _bytes_read_by(thread: int) -> int:
    """`bytes_read` of another thread; 0 if the kernel does not say."""
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/self/task/{thread}/io").read_text().split("read_bytes:")[1].split()[0])
    return 0


class _Running(NamedTuple):
    """An operation, with the counts of its disk and its thread when it began."""

    what: str
    begun_s: float
    seeks: int
    thread: int
    bytes_read: int


class DiskMonitor:
    """One disk. Every method may be called from any thread; `now` returns monotonic seconds.

    `place` names the part of the data directory that is on this disk, for messages; "" if all of it is. `took` holds
    the durations of each kind of operation since the start, for /metrics.
    """

    def __init__(self, now: Callable[[], float] = time.monotonic, place: str = "") -> None:
        """Begin with a disk that counts as fast and writable."""
        self._now = now
        self.place = place
        self.rhythm = Rhythm()
        self.on_wanted: list[Callable[[], object]] = []
        """Called by `wake`. Whoever can write to the disk listens, and spins it up."""
        self._lock = threading.Lock()
        self._running: dict[object, _Running] = {}
        self._watched: dict[object, float] = {}  # when each began
        self._seeks = 0  # reads that the disk has served, and their like in writes
        self._work = 0.0, now()  # `_work_s`, and when
        self._waited_s = float("-inf")
        self._slow: deque[tuple[str, float, float]] = deque(maxlen=KEPT)  # operation, begun, ended
        self._counts_as_slow = False
        self._ended_s = now()  # when an operation succeeded last
        self._worked_s = now()  # when the disk itself has last done something
        self._woke_s = float("-inf")  # when it last did so after being idle; no earlier time counts as slow
        self._read_only = ""
        self.took = {what: Durations(DISK_S) for what in OPERATIONS}
        self._synced: deque[float] = deque(maxlen=RECENT)

    def __str__(self) -> str:
        """The disk's name in log messages."""
        return f"the disk of {self.place}" if self.place else "the disk"

    # --- slow ---

    @contextmanager
    def timed(self, what: str, written_bytes: int = 0) -> Iterator[None]:
        """Time the operation that runs in the context, even if it fails. `what` is one of OPERATIONS. `slow` also
        counts operations that still run."""
        token, begun_s = object(), self._now()
        one = _Running(what, begun_s, self._seeks, threading.get_native_id(), bytes_read())
        self._running[token] = one
        try:
            yield
            self._ended_s = self._now()  # a refusal may come at once while the disk hangs
            if what in SYNCS:
                self._note_work()
        finally:
            if self._now() - begun_s >= SLOW_S:
                self._note_work()
            del self._running[token]
            ended_s, own = self._now(), (bytes_read() - one.bytes_read) // PAGE_BYTES
            spun_up = self._woke_s - begun_s >= SLOW_S  # then its time says nothing about the disk's speed
            with self._lock:
                self._seeks += own  # a commit reads the pages that it changes
                if not spun_up:
                    self.took[what].observe(ended_s - begun_s)
                    if what in SYNCS:
                        self._synced.append(ended_s - begun_s)
                if self._is_slow(one, ended_s):
                    self._slow.append((what, self._start_s(one), ended_s))
                self._seeks += written_bytes // SEEK_BYTES
                if written_bytes and self.rhythm.is_slow:
                    work_s = self._work_s(ended_s) + SEEK_S * written_bytes / SEEK_BYTES
                    self._work = min(WINDOW_S, work_s), ended_s
        if what in SYNCS and not spun_up:
            self.rhythm.measured(ended_s - begun_s)

    @contextmanager
    def watched(self) -> Iterator[None]:
        """Mark work that may block on the disk, for `stalled`."""
        self._watched[token := object()] = self._now()
        try:
            yield
        finally:
            del self._watched[token]

    def stalled(self) -> bool:
        """Whether work is under way, and no operation has ended during its last STALLED_S. Then `try_out` is due."""
        since_s = min(list(self._watched.values()), default=math.inf)
        return self._now() - max(since_s, self._ended_s) >= STALLED_S

    def _work_s(self, now: float) -> float:
        """How much of about the last WINDOW_S a hard disk may have needed for what it has written."""
        work_s, at_s = self._work
        return work_s * math.exp((at_s - now) / WINDOW_S)

    def _is_slow(self, one: _Running, now: float, more_seeks: int = 0) -> bool:
        """Reads excuse at most WINDOW_S, as a frozen file system serves reads, too."""
        busy_s = min(WINDOW_S, SEEK_S * (self._seeks - one.seeks + more_seeks))
        return now - self._start_s(one) - busy_s >= SLOW_S and not self.may_sleep()

    def _start_s(self, one: _Running) -> float:
        return max(one.begun_s, self._woke_s)

    @contextmanager
    def reading(self, seek_bytes: int = PAGE_BYTES) -> Iterator[None]:
        """Count what this thread reads from the disk in the context, as one seek for each `seek_bytes`."""
        begun_s, before = self._now(), bytes_read()
        try:
            with self.watched():
                yield
        finally:
            if seeks := -((before - bytes_read()) // seek_bytes):
                took_s = self._now() - begun_s
                with self._lock:
                    self._seeks += seeks if took_s >= MIN_SEEK_S else 0
                    if took_s >= seeks * WAITS_S:
                        self._waited_s = self._now()
                        if not self._running:  # else the writes tell: a frozen file system serves reads
                            self._note_work()

    @property
    def waited_for(self) -> bool:
        """Whether reads have lately waited as for a hard disk."""
        return self._now() - self._waited_s < WAITS_FOR_S

    def slow(self) -> tuple[str, float] | None:
        """Return the kind and the seconds of the slowest operation in the last WINDOW_S, if the disk counts as slow;
        else None.

        Call it about once a second: each call updates the state.
        """
        now = self._now()
        with self._lock:
            while self._slow and self._slow[0][2] < now - WINDOW_S:
                self._slow.popleft()
            found = list(self._slow)
        for one in list(self._running.values()):
            if self._is_slow(one, now):  # so far without its own reads, which take long to look up
                own = max(0, _bytes_read_by(one.thread) - one.bytes_read) // PAGE_BYTES
                found += [(one.what, self._start_s(one), now)] if self._is_slow(one, now, own) else []
        if not found:
            self._counts_as_slow = False
        elif _covered(found, now - WINDOW_S) >= RISE_S + (0 if self.silent() else self._work_s(now)):
            self._counts_as_slow = True
        if not self._counts_as_slow:
            return None
        what, begun_s, ended_s = max(found, key=lambda one: one[2] - one[1])
        return what, ended_s - begun_s

    def sync_s(self) -> float | None:
        """The median duration of the last RECENT syncs, commits included; None before the first."""
        with self._lock:
            return median_low(self._synced) if self._synced else None

    def silent(self) -> float:
        """For how many seconds operations have been running without any of them ending; 0.0 if it is less than SILENT_S."""
        since_s = min(map(self._start_s, list(self._running.values())), default=self._now())
        waited_s = self._now() - max(since_s, self._ended_s)
        return waited_s if waited_s >= SILENT_S and not self.may_sleep() else 0.0

    # --- idle ---

    def wake(self) -> None:
        """Ask for the disk to be spun up. Call it on the event loop."""
        for listener in self.on_wanted:
            listener()

    def may_sleep(self) -> bool:
        """Whether the disk is idle or waking. The event loop must not touch it then."""
        idle_s = self._now() - self._worked_s
        if idle_s < IDLE_S:
            return False
        unanswered_s = self._unanswered_s()
        return unanswered_s < MAX_WAKING_S and idle_s - unanswered_s >= IDLE_S

    def waking(self) -> bool:
        return self.may_sleep() and self._unanswered_s() >= SLOW_S

    def _note_work(self) -> None:
        if self.may_sleep():
            self._woke_s = self._now()
        self._worked_s = self._now()

    def _unanswered_s(self) -> float:
        """For how long the oldest work has been under way."""
        begun_s = [*list(self._watched.values()), *(one.begun_s for one in list(self._running.values()))]
        return self._now() - min(begun_s) if begun_s else 0.0

    # --- read-only ---

    @property
    def read_only(self) -> str:
        """The error with which the kernel refuses writes; "" if the disk takes them."""
        return self._read_only

    def refused(self, error: OSError) -> bool:
        """Report that a write failed with `error`. If it is one of REFUSES_WRITES, set `read_only` and return True; the
        write has then changed nothing. Otherwise return False."""
        if error.errno not in REFUSES_WRITES:
            return False
        if not self._read_only:
            log.error(
                "%s takes no writes: %s; this peer serves reads, and writes again once the disk does",
                self,
                error,
            )
        self._read_only = error.strerror or str(error)
        return True

    def wrote(self) -> None:
        """Report a write that succeeded, which clears `read_only`."""
        if self._read_only:
            self._read_only = ""
            log.warning("%s takes writes again", self)

    def refusal(self, *files: Path) -> OSError | None:
        """Find out why a write of SQLite failed, because SQLite does not report that. Check write access to these files
        of a database, and write and remove a test file beside the first. Return the first OSError, such as a refusal, a
        lack of room or a missing file; None if there is none. Does not set `read_only`."""
        try:
            for path in files:
                _check_writable(path)
            with _written(files[0].with_name(PROBE)):
                return None
        except OSError as error:
            return error

    def try_out(self, path: Path, fatal: Callable[[str], object] = end_process) -> None:
        """Write and sync a small file, which updates `slow` and `read_only`. Blocks for as long as the disk takes.

        `path` is the database, or the directory of segments. Write access to the database, or to the open segments, is
        checked, too. `fatal` is called with the reason if the sync fails. A failed write raises no error.
        """
        probe = path.with_name(PROBE)
        try:
            with ExitStack() as written:  # each step is timed, as any may hang
                with self.timed("write"):
                    if is_dir(path):
                        probe = path / PROBE
                        for segment in path.glob("*.open"):
                            os.close(os.open(segment, os.O_WRONLY | os.O_CLOEXEC))
                    else:
                        _check_writable(path)
                    fd = written.enter_context(_written(probe))
                self._sync(fd, probe, fatal)
                with self.timed("write"):
                    written.close()
        except OSError as error:
            if not self.refused(error) and error.errno not in NO_ROOM_ERRNOS:
                log.warning("cannot write to %s: %s", probe, error)
            return
        self.wrote()

    def _sync(self, fd: int, probe: Path, fatal: Callable[[str], object]) -> None:
        """Time a sync of the test file. If it fails, call `fatal`."""
        try:
            with self.timed("fsync"):
                os.fdatasync(fd)
        except OSError as error:
            fatal(f"fdatasync of {probe} failed: {error}")


def _check_writable(path: Path) -> None:
    """Raise OSError if this file of a database is missing, or the kernel would refuse to write to it.

    The file is not opened: closing any descriptor of a file drops all locks that the process holds on it, SQLite's too.
    Another process that opened the database would then believe to be its only user, and remove the log when it closes.
    """
    if not os.access(path, os.W_OK):
        number = errno.EROFS if os.statvfs(path).f_flag & os.ST_RDONLY else errno.EPERM
        raise OSError(number, os.strerror(number), str(path))


@contextmanager
def _written(probe: Path) -> Iterator[int]:
    """Write TRY_BYTES to the file `probe`, unsynced, and yield its descriptor. Remove the file at the end of the
    context. Raises OSError."""
    fd = os.open(probe, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        os.pwrite(fd, bytes(TRY_BYTES), 0)
        yield fd
    finally:
        os.close(fd)
        with suppress(OSError):
            probe.unlink()


def _covered(operations: list[tuple[str, float, float]], since_s: float) -> float:
    """Seconds after the time `since_s` during which at least one operation ran. Each is (kind, start, end)."""
    covered = 0.0
    for _, begun_s, ended_s in sorted(operations, key=lambda one: one[1]):
        begun_s = max(begun_s, since_s)
        if ended_s > begun_s:
            covered += ended_s - begun_s
            since_s = ended_s
    return covered
