"""The chunk store of one peer: threads and system calls that execute what `segments` decides.

An append costs a handful of Python calls: it makes the header, calls pwrite once (with O_DIRECT where possible), and
waits for an fdatasync, which covers all writes to the segment that returned before it. A read pins the extent, and
checks header and hash, or the sums of a range's blocks, before it returns.
One housekeeping thread creates, seals, punches and removes segments.

Appends and reads block, and release the interpreter while they wait for the disk: the event loop calls them from
threads, except for `read_cached`.
"""

import errno
import logging
import os
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from atoll.errors import AtollError, Corrupt, Full, NotFound, ReadOnly, StartupError, Unavailable
from peer.base import system
from peer.base.buffers import HEADER_BYTES, Buffer
from peer.storage.blocks import BLOCK_BYTES, blocks_of
from peer.storage.durable import end_process
from peer.storage.monitor import SEEK_BYTES, DiskMonitor
from peer.storage.records import (
    Extent,
    any_header,
    claimed_name,
    described,
    lay_out,
    parts_for,
    record_bytes,
    sums_fit,
    verified_name,
)
from peer.storage.segmentdir import SegmentDir
from peer.storage.segments import Create, Limits, Operation, Phase, Punch, Remove, Seal, Segments
from peer.storage.syscalls import NO_ROOM_ERRNOS, data_ranges, next_data, used_inodes

log = logging.getLogger(__name__)

_COUNTERS = ("appends", "append_bytes", "syncs", "reads", "read_bytes", "corrupt", "punched_bytes")
_FULL_ERRNOS = (*NO_ROOM_ERRNOS, errno.EFBIG)
_ADVICE_BYTES = 512 * 1024  # the kernel cuts one advice down to the largest request of the disk
REFUSED_AGAIN_S = 1.0
"""The pause before housekeeping retries an operation on a read-only disk."""
PUNCH_AGAIN_S = 30.0
"""The pause before housekeeping retries a punch that failed for another reason."""


@dataclass(frozen=True, slots=True)
class ChunkOptions:
    """Set once, at the start."""

    limits: Limits = field(default_factory=Limits)
    direct: bool = True  # O_DIRECT for writes, where the file system takes it
    open_files: int = 256  # descriptors kept for reading
    punch_after_s: float = 1.0  # how long extents wait to be punched in one batch with others
    erase_after_s: float = 21_600.0  # how long they wait in the open segment before it is sealed for them
    full_for_s: float = 30.0  # how long a peer reports itself full after it refused a chunk
    space_every_s: float = 0.5  # how old the known free space may be when a chunk is accepted


@dataclass(frozen=True, slots=True)
class OpenReport:
    """What a start found: the number of segments, and of rows whose bytes are there."""

    segments: int
    named: int


class Usage(NamedTuple):
    """The bytes of one segment on btrfs."""

    size: int
    live: int
    punched: int
    freed: int  # the part of `punched` that btrfs has freed, as far as is known
    is_marked: bool  # it has SPARSE_MARK, so it was not preallocated
    is_earlier: bool  # an earlier start has written it


@dataclass(frozen=True, slots=True)
class _Refusal:
    """The last chunk that was refused because there was no room: when, why, and how much space was free."""

    at_s: float
    why: str
    free_bytes: int


class ChunkFiles:
    """The chunk store of one peer, in one directory. Every method may be called from any thread."""

    def __init__(
        self,
        directory: Path,
        *,
        may_sum: Callable[[], bool],
        options: ChunkOptions | None = None,
        fatal: Callable[[str], object] = end_process,
        monitor: DiskMonitor | None = None,
    ) -> None:
        """Touches no file: `open` does. `monitor` records how long writes and syncs take, and whether the disk is
        read-only.

        `fatal` is called with the reason when a seal, a removal or an append's sync fails, or housekeeping has an
        unexpected error. It must end the process. It is not called for a failed creation or punch, nor for a seal or
        removal on a read-only disk.
        """
        self.may_sum = may_sum
        """Whether new records may have sums of their blocks, which need format level 7. Called from any thread."""
        self._options = options or ChunkOptions()
        self._fatal = fatal
        self._monitor = monitor or DiskMonitor()
        self.rhythm, self.may_sleep = self._monitor.rhythm, self._monitor.may_sleep
        self._files = SegmentDir(directory, direct=self._options.direct, open_files=self._options.open_files)
        self._lock = threading.Lock()  # around each call of the machine
        self._changed = threading.Condition(self._lock)  # a segment was created, or could not be
        self._synced = threading.Condition(self._lock)
        self._work = threading.Condition(self._lock)  # the housekeeping thread waits on it
        self._machine = Segments(self._options.limits)
        self._space_known_at = float("-inf")
        self._refusal = _Refusal(float("-inf"), "", 0)
        self._create_error = OSError()  # of the last creation that failed
        # the housekeeping thread waits for more extents to punch with a timeout, so it need not be woken
        self._batching = False
        self._dying_since_s: float | None = None  # since when the open segment holds dying extents
        self._failed_punches: deque[tuple[float, Punch]] = deque()  # each with the time of its failure
        self._freed: Counter[int] = Counter()  # `Usage.freed`, by segment
        self._is_marked: dict[int, bool] = {}  # of the segments that the start found
        self._has_uncommitted_punches = True
        self._punched_by_minute: Counter[int] = Counter()  # bytes, of the last two minutes
        self._closing = False
        self._counts = dict.fromkeys(_COUNTERS, 0)
        self._thread: threading.Thread | None = None

    # --- start and end ---

    def open(
        self,
        named: Iterable[tuple[bytes, Extent]],
        on_lost: Callable[[bytes, Extent, str], None],
        *,
        adopting: bool = False,
        newest: int | None = None,
    ) -> OpenReport:
        """Compare the segments with the rows and start the housekeeping thread, before the peer answers its first
        request. Blocks, but reads no chunk.

        `named` yields (chunk name, extent) for every row that names an extent. `on_lost` is called with name, extent
        and reason if the extent's segment is missing or ends too early. `adopting` is for a peer that lost its rows:
        records that no row names stay until `adopted` is called for their segment. Unsealed segments are cut off after
        the last byte written, and sealed. Raises StartupError if the segments cannot be opened or the file system
        cannot hold them.

        With `newest`, the highest id that a row may name, the rows are reported later: by `count`, then `counted`.
        """
        try:
            self._files.probe()
            found = self._files.recover()
            for segment, _ in found if self.may_be_coarse else ():
                self._freed[segment], self._is_marked[segment] = self._files.examine(segment)
        except OSError as error:
            raise StartupError(
                f"cannot open the segments in {self._files.path}: {error}; check the disk, and that this user may read"
                " and write there"
            ) from error
        machine = self._machine
        machine.sparse = self._files.sparse
        for segment, end in found:
            machine.found(segment, end, adopting=adopting)
        if newest is not None:
            machine.count_later(newest, sum(self._files.allocated(segment) for segment, _ in found))
        count = 0
        for name, extent in named:
            why = machine.found_named(extent)
            if why is None:
                count += 1
            else:
                on_lost(name, extent, why)
        machine.space(self._files.free_bytes())
        self._thread = threading.Thread(target=self._housekeep, name="chunk-housekeeping", daemon=True)
        self._thread.start()
        return OpenReport(len(found), count)

    def count(self, extent: Extent) -> str | None:
        """Count an extent that a row of an earlier start names. If its bytes cannot be there, return why instead."""
        with self._lock:
            return self._machine.found_named(extent)

    def lacks(self, extent: Extent) -> bool:
        """Whether the extent's segment is missing or ends too early."""
        with self._lock:
            return self._machine.lacks(extent) is not None

    def is_erased(self, extent: Extent) -> bool:
        """Whether the extent was punched, although a row names it. Reads no record. False if that cannot be found out."""
        if not self.lacks(extent):
            with suppress(OSError), self._files.readable(extent.segment) as fd:
                return next_data(fd, extent.offset) != extent.offset
        return False

    def zeros_from(self, segment: int) -> float:
        """The offset from which a segment has only zeros; infinite if it cannot be read. This usually takes one read."""
        with suppress(OSError), self._files.readable(segment) as fd:
            for part in reversed(list(data_ranges(fd))):
                for at in reversed(part[::BLOCK_BYTES]):
                    if data := os.pread(fd, BLOCK_BYTES, at).rstrip(b"\0"):
                        return at + len(data)
            return 0
        return float("inf")

    def is_cut_off(self, extent: Extent, zeros_from: float) -> bool:
        """Whether the zeros at the end of its segment have replaced bytes of the record, as in an unfinished copy."""
        size = HEADER_BYTES + extent.length
        if extent.offset < zeros_from < extent.offset + size:  # the payload itself may end with zeros
            with suppress(OSError), self._files.readable(extent.segment) as fd:
                return verified_name(memoryview(os.pread(fd, size, extent.offset)), extent.length) is None
        return zeros_from <= extent.offset

    def counted(self, summary: Mapping[int, Sequence[int]] | None = None) -> bool:
        """As `Segments.counted`."""
        with self._lock:
            self._work.notify_all()
            return self._machine.counted(summary)

    def summary(self) -> dict[int, tuple[int, int, int]] | None:
        """As `Segments.summary`."""
        with self._lock:
            return self._machine.summary()

    @property
    def counting(self) -> bool:
        """Whether rows are still to be reported by `count`."""
        return self._machine.counting

    @property
    def newest(self) -> int:
        """The highest id of a segment so far."""
        return self._machine.newest

    def close(self) -> None:
        """End the housekeeping thread and close the files. Extents that still wait to be punched stay on disk. No call
        may be under way. Idempotent."""
        with self._lock:
            self._closing = True
            self._work.notify_all()
            self._changed.notify_all()
        if self._thread is not None:
            self._thread.join()
            self._thread = None
        self._files.close()

    # --- appending ---

    def append(
        self, buffer: Buffer, length: int, name: bytes, *, leeway: float = 0, sync: bool = True
    ) -> Extent:
        """Write the payload in `buffer` as a record, and return its extent once an fdatasync covers it.

        Overwrites the buffer's header and padding. `name` must be the payload's BLAKE3, for a fragment behind its name;
        it is not checked here. Then the caller must commit a row and call `named`, or call `abandon`. `leeway`: see
        SEG-11. Without `sync` it returns after the write, and the method `sync` must precede the commit.

        Raises Full if there is no room above the floor or within the capacity, or none for a new segment. Raises
        ReadOnly if the disk takes no writes, and Unavailable if the write or a segment's creation failed otherwise, or
        the store is closing. Raises OSError if the free space cannot be measured. Nothing is stored then. A failed sync:
        see `sync`.
        """
        with self.rhythm.writing(length, sync=sync):
            extent = self._write(buffer, length, name, leeway)
        if sync:
            self.sync([extent])
        elif not self._files.direct:  # start the writeback, so that the next sync has little to wait for
            with suppress(OSError), self._files.readable(extent.segment) as fd:
                os.posix_fadvise(fd, extent.offset, extent.record_bytes, os.POSIX_FADV_DONTNEED)
        return extent

    def append_many(self, items: Sequence[tuple[Buffer, int, bytes]]) -> list[Extent | AtollError]:
        """Write a record for each (buffer, length, name), under as few syncs as their segments allow. Return for each
        its synced extent, or the AtollError that `append` would raise. Raises OSError if the free space cannot be
        measured. As after `append`, the caller must call `named` or `abandon` for each extent. The caller takes a turn of
        `rhythm` before it collects the items."""
        results: list[Extent | AtollError] = []
        for buffer, length, name in items:
            try:
                results.append(self._write(buffer, length, name))
            except AtollError as error:
                results.append(error)
        for at, result in enumerate(results):
            if isinstance(result, Extent):
                try:
                    self._sync(result)
                except Full as error:
                    self.abandon(result)
                    results[at] = error
        return results

    def sync(self, extents: Sequence[Extent]) -> None:
        """Block until these written extents are synced, by at most one sync for each segment. A failed sync ends the
        process (`fatal`). But if a sparse segment finds no room, all of `extents` are abandoned, and Full is raised."""
        with self._lock:
            if all(map(self._machine.is_synced, extents)):
                return
        self.rhythm.arrived()
        with self.rhythm.turn("sync"):
            try:
                for extent in extents:
                    self._sync(extent)
            except Full:
                for extent in extents:
                    self.abandon(extent)
                raise

    def _write(self, buffer: Buffer, length: int, name: bytes, leeway: float = 0) -> Extent:
        """Write one record, unsynced. Raises as `append`. If no segment can be created for lack of room, that is recorded
        for `full`."""
        summed = length > BLOCK_BYTES and self.may_sum()
        try:
            extent = self._allocate(length, leeway, summed)
        except Full as error:
            with self._lock:
                machine = self._machine
                if not machine.no_room(record_bytes(length, summed)):  # `full` sees the limits for itself
                    self._refusal = _Refusal(time.monotonic(), str(error), machine.stats.free_bytes)
            raise
        record = lay_out(buffer.record, name, length, extent)
        try:
            fd = self._files.writable(extent.segment)
            with self._monitor.timed("write", len(record)):
                wrote = os.pwrite(fd, record, extent.offset)
        except OSError as error:
            raise self._write_failed(extent, error) from error
        if wrote != len(record):
            raise self._write_failed(extent, OSError(errno.ENOSPC, f"short write of {wrote} bytes"))
        with self._lock:
            self._machine.written(extent)
            self._counts["appends"] += 1
            self._counts["append_bytes"] += len(record)
        return extent

    def _allocate(self, length: int, leeway: float, summed: bool) -> Extent:
        """Reserve an extent for a payload of `length` bytes, and wait for a new segment if one is needed. Raises
        ReadOnly; Full if there is no room; Unavailable if creating the segment failed otherwise, or at shutdown;
        OSError if the free space cannot be measured."""
        machine = self._machine
        with self._lock:
            now = time.monotonic()
            if now - self._space_known_at > self._options.space_every_s:
                self._space_known_at = now
                with self._monitor.watched():
                    machine.space(self._files.free_bytes())
            failures = machine.create_failures
            while not self._closing:
                if self._monitor.read_only:
                    raise self._read_only()
                extent = machine.allocate(length, leeway, summed)
                if machine.has_urgent:
                    self._work.notify_all()
                if extent is not None:
                    return extent
                self._changed.wait()
                if machine.create_failures != failures and not self._monitor.read_only:
                    # Each append waits for one attempt to create a segment: the disk may stay full for long.
                    if (error := self._create_error).errno in _FULL_ERRNOS:
                        raise Full(f"{self._files.path} has no room for another segment")
                    raise Unavailable(f"creating a segment in {self._files.path} failed: {error}")
            raise Unavailable("this peer is shutting down")

    def _write_failed(self, extent: Extent, error: OSError) -> AtollError:
        """Queue the extent of a failed write to be punched, and report `error` to the monitor. Return the error for the
        caller: ReadOnly, Full or Unavailable."""
        with self._lock:
            self._machine.failed(extent)
            self._space_known_at = float("-inf")
            self._work.notify_all()
        log.warning("writing a chunk to segment %d failed: %s", extent.segment, error)
        if self._monitor.refused(error):
            return self._read_only()
        if error.errno in _FULL_ERRNOS:
            return self._no_room(error)
        return Unavailable(f"writing a chunk to {self._files.path} failed: {error}")

    def _no_room(self, error: OSError) -> Full:
        """The error for a write or sync that found no room. The free space need not show that, as under a quota, so it
        is recorded for `full`."""
        why = f"the disk of {self._files.path} is full: {error}"
        with self._lock:
            self._refusal = _Refusal(time.monotonic(), why, self._machine.stats.free_bytes)
        return Full(why)

    def _read_only(self) -> ReadOnly:
        """The error for a chunk that cannot be stored because the disk is read-only."""
        return ReadOnly(f"the disk of {self._files.path} is read-only ({self._monitor.read_only})")

    def _sync(self, extent: Extent) -> None:
        """Block until a sync, by this thread or another, covers the written extent (SEG-3). Raises Full."""
        machine = self._machine
        with self._lock:
            while True:
                if machine.is_synced(extent):
                    return
                if machine.all[extent.segment].sync_failed:
                    raise Full(f"the disk of {self._files.path} is full")
                sync = machine.begin_sync(extent.segment)
                if sync is not None:
                    break
                self._synced.wait()
        # This write returned before begin_sync, so one sync of our own always suffices.
        full = self._fdatasync(self._files.writable(extent.segment), extent.segment)
        with self._lock:
            if full is None:
                machine.synced(sync)
            else:
                machine.sync_failed(sync)
            self._counts["syncs"] += 1
            self._synced.notify_all()
            if machine.has_urgent:
                self._work.notify_all()
        if full is not None:
            raise full

    def _fdatasync(self, fd: int, segment: int) -> Full | None:
        """Sync a segment. An error ends the process (`fatal`), unless a sparse segment has found no room."""
        try:
            with self._monitor.timed("fsync"):
                os.fdatasync(fd)
        except OSError as error:
            if self._files.sparse and error.errno in NO_ROOM_ERRNOS:
                log.warning("syncing segment %d failed: %s", segment, error)
                return self._no_room(error)
            self._fatal(f"fdatasync of segment {segment} failed: {error}")
            raise Unavailable(f"fdatasync failed: {error}") from error  # only in tests does `fatal` return
        return None

    # --- the extent's later life: events of the machine in `segments` ---

    def named(self, extent: Extent) -> None:
        """Count an appended extent as live. Call it once the row that names it is durable."""
        with self._lock:
            self._machine.named(extent)

    def abandon(self, extent: Extent) -> None:
        """Give up an appended extent that no row will name. Its bytes are punched once its segment is sealed."""
        with self._lock:
            self._machine.abandon(extent)
            self._work.notify_all()

    def unnamed(self, extent: Extent) -> None:
        """Release an extent. Call it once its row durably no longer names it. Its bytes are punched once its segment is
        sealed and no reader needs them. The seal may come up to `erase_after_s` later."""
        with self._lock:
            self._machine.unnamed(extent)
            if not self._batching or self._machine.punch_due:
                self._work.notify_all()

    def adopt(self, extent: Extent) -> None:
        """Count as live a record that `scan` found in a segment of an earlier start. Call it once its new row is
        durable, and before `adopted`."""
        with self._lock:
            self._machine.adopt(extent)

    def adopted(self, segment: int) -> None:
        """End the adoption of a segment. Call it once all records that are to stay have durable rows. From then on
        scrub may have the others punched (`stray`)."""
        with self._lock:
            self._machine.adopted(segment)
            self._work.notify_all()

    def stray(self, extent: Extent) -> bool:
        """Report an extent that scrub found and no row names. Return True if it is now queued to be punched. Return
        False, and change nothing, if that is not allowed yet (SEG-10), or if it is being read, is queued already, or
        lies in no known segment."""
        with self._lock:
            accepted = self._machine.stray(extent)
            self._work.notify_all()
            return accepted

    def spare(self, segments: range) -> None:
        """Postpone all punches in these segments until the next call."""
        with self._lock:
            self._machine.spared = segments
            self._work.notify_all()

    def keep_below(self, segment: int) -> None:
        """Like `spare`, and independent of it, for all segments with lower ids."""
        with self._lock:
            self._machine.kept = segment
            self._work.notify_all()

    # --- reading ---

    def read(self, extent: Extent, name: bytes, buffer: Buffer, *, direct: bool = False) -> int:
        """Read the record into `buffer` and check its header and BLAKE3. Returns the payload's length.

        Raises NotFound if the extent waits to be punched or lies in no known segment: read the row again, which may
        name another. Raises Corrupt if the bytes are not the named chunk, which includes a punched extent: read the row
        again before you quarantine anything. A read error of the disk or a missing file is Corrupt, too; a lack of
        descriptors or memory is Unavailable. `direct` bypasses the page cache where O_DIRECT works, for scrub, which
        must check what is on the disk and leave the cache to clients.
        """
        length = self._read(extent, name, buffer, direct, cached=False)
        assert length is not None, "only a cached read may have to wait"
        return length

    def read_unverified(self, extent: Extent, name: bytes, buffer: Buffer) -> int:
        """As `read`, but a fragment's sum is not checked if its header and trailer are right. Whoever uses it must."""
        length = self._read(extent, name, buffer, direct=False, cached=False, verify=False)
        assert length is not None, "only a cached read may have to wait"
        return length

    def read_cached(self, extent: Extent, name: bytes, buffer: Buffer, *, verify: bool = True) -> int | None:
        """Read and verify a record from the page cache alone, and return the payload's length. Return None if part of
        the record is not there, or the system call fails; then use `read`. Opening the segment's file may still wait
        for the disk. Raises NotFound and Corrupt, as `read`."""
        return self._read(extent, name, buffer, direct=False, cached=True, verify=verify)

    def peek(self, extent: Extent, name: bytes, buffer: Buffer) -> bool:
        """As `read_cached`, but return whether it succeeded. Damage is left for `read` to report."""
        with self._pinned(extent):
            whole = self._read_record(extent, buffer, direct=False, cached=True)
        if good := whole and verified_name(buffer.record, extent.length) == name:
            self._count_read(extent.length)
        return good

    def read_range(self, extent: Extent, name: bytes, buffer: Buffer, wanted: range) -> int:
        """As `read`, but afterwards only the `wanted` bytes of the payload, and a fragment's trailer, are sure to be at
        their places in `buffer`. Reads the whole record if it has no sums, or they do not fit (RANGE-2)."""
        with self._monitor.reading(SEEK_BYTES):
            if self.read_blocks(extent, name, buffer, wanted):
                return extent.length
        return self.read(extent, name, buffer)

    def read_blocks(
        self, extent: Extent, name: bytes, buffer: Buffer, wanted: range, *, cached: bool = False
    ) -> bool:
        """Read the blocks of a range, with `cached` from the page cache alone. Return whether they fit their sums; False
        after any failure. Raises NotFound, as `read`."""
        blocks, record = blocks_of(wanted, extent.length), buffer.record
        if not extent.summed or not blocks or extent.record_bytes > len(record):
            return False
        data, tail = parts_for(blocks, name, extent.length)
        with suppress(OSError), self._pinned(extent), self._files.readable(extent.segment) as fd:
            # The tail is tried first and without waiting, so that a cold disk has both reads in its queue.
            has_tail = _read_part(fd, record[tail], extent.offset + tail.start, cached=True)
            if (
                _read_part(fd, record[data], extent.offset + data.start, cached)
                and (has_tail or _read_part(fd, record[tail], extent.offset + tail.start, cached))
                and sums_fit(record, name, extent.length, blocks)
            ):
                self._count_read(len(blocks))
                return True
        return False

    @contextmanager
    def lent(self, extent: Extent) -> Iterator[tuple[int, int, int]]:
        """Lend (descriptor, offset, length) of a record's payload, which whoever reads it must verify. Raises NotFound
        as `read`, and OSError."""
        with self._monitor.watched(), self._pinned(extent), self._files.readable(extent.segment) as fd:
            for at in range(
                extent.offset, extent.end, _ADVICE_BYTES
            ):  # or sendfile would read 64 KiB at a time
                os.posix_fadvise(fd, at, min(_ADVICE_BYTES, extent.end - at), os.POSIX_FADV_WILLNEED)
            yield fd, extent.offset + HEADER_BYTES, extent.length
        self._count_read(extent.length)

    @contextmanager
    def _pinned(self, extent: Extent) -> Iterator[None]:
        with self._lock:
            if not self._machine.pin(extent):
                raise NotFound(f"{extent} was released")
        try:
            yield
        finally:
            with self._lock:
                if self._machine.unpin(extent):
                    self._work.notify_all()

    def _count_read(self, size: int) -> None:
        self._counts["reads"] += 1
        self._counts["read_bytes"] += size

    def _read(
        self, extent: Extent, name: bytes, buffer: Buffer, direct: bool, cached: bool, verify: bool = True
    ) -> int | None:
        """Do the work of `read`, or with `cached` that of `read_cached`."""
        with self._pinned(extent):
            if not self._read_record(extent, buffer, direct, cached):
                return None
            trusted = not verify and claimed_name(buffer.record, extent.length) == name
            found = name if trusted else verified_name(buffer.record, extent.length)
            if found is None and any_header(buffer.record[:HEADER_BYTES]) is not None:
                raise self._corrupt(extent, name, "its bytes do not have the hash that names them")
            if found is None and direct and not any(buffer.record[:HEADER_BYTES]):
                # Not counted: scrub also meets the holes of chunks that were deleted since it read their rows.
                raise Corrupt(f"{described(name)} in {extent}: its header is damaged or erased")
            if found != name:
                raise self._corrupt(extent, name, "its header is damaged or of another chunk")
        self._count_read(extent.length)
        return extent.length

    def _read_record(self, extent: Extent, buffer: Buffer, direct: bool, cached: bool) -> bool:
        """Read the record into the buffer, unverified, and return True. With `cached`, return False if the read would
        wait for the disk, or fails. Raises Corrupt or Unavailable, as `read`."""
        size = extent.record_bytes if direct else HEADER_BYTES + extent.length
        if size > len(buffer.record):
            raise Corrupt(f"{extent} is larger than a chunk")
        try:
            with self._monitor.watched(), self._files.readable(extent.segment, direct) as fd:
                if cached:
                    return system.read_cached(fd, buffer.record[:size], extent.offset) == size
                with self._monitor.reading(SEEK_BYTES):
                    got = os.preadv(fd, [buffer.record[:size]], extent.offset)
        except OSError as error:
            if cached:  # the error comes again in the read that waits
                return False
            if error.errno in (errno.EMFILE, errno.ENFILE, errno.ENOMEM):
                raise Unavailable(f"cannot read {extent} now: {error}") from error
            self._counts["corrupt"] += 1
            raise Corrupt(f"cannot read {extent}: {error}") from error
        if got != size:
            self._counts["corrupt"] += 1
            raise Corrupt(f"{extent} ends after {got} of {size} bytes")
        return True

    def _corrupt(self, extent: Extent, name: bytes, why: str) -> Corrupt:
        """Count a damaged record, and return the error for the caller."""
        self._counts["corrupt"] += 1
        return Corrupt(f"{described(name)} in {extent}: {why}")

    def try_out(self) -> None:
        """Test the disk by a write (`DiskMonitor.try_out`)."""
        self._monitor.try_out(self._files.path, self._fatal)

    def segments(self) -> list[int]:
        """Ids of sealed segments of earlier starts, for scrub and adoption."""
        with self._lock:
            return sorted(s.id for s in self._machine.all.values() if s.earlier)

    def waste(self) -> dict[int, int]:
        """Map segment ids to an estimate of the allocated bytes that no row names and that do not wait to be punched.
        Only for segments of earlier starts that are adopted and have no punch under way. Raises OSError."""
        with self._lock:
            known = {
                s.id: s.live_bytes + s.dying_bytes
                for s in self._machine.all.values()
                if s.earlier and s.adopted and not s.punching
            }
        return {segment: self._files.allocated(segment) - size for segment, size in known.items()}

    def unnamed_segments(self) -> list[int]:
        """The segments in which no row names a record; none until the rows are counted."""
        with self._lock:
            if self._machine.counting:
                return []
            return [segment.id for segment in self._machine.all.values() if not segment.live_count]

    def may_have_strays(self, segment: int) -> bool:
        """Whether the segment has more data than its known records. Unlike `waste`, this does not count the blocks that
        the file system needs to describe the file. Reads no record. Raises OSError."""
        with self._files.readable(segment) as fd:
            data_bytes = sum(map(len, data_ranges(fd)))
        with self._lock:
            home = self._machine.all.get(segment)
            return home is not None and data_bytes > home.live_bytes + home.dying_bytes

    def scan(self, segment: int, buffer: Buffer, start: int = 0) -> Iterator[tuple[bytes, Extent]]:
        """Yield (name, extent) of every intact record in a sealed segment, found by the headers, without rows. The
        search continues after an intact record, or 4 KiB further if there is none. Reads with O_DIRECT where possible,
        into `buffer`, which the caller may use between two steps. Raises OSError.
        """
        return self._files.scan(segment, buffer, start)

    @property
    def may_be_coarse(self) -> bool:
        """Whether punching a part of a segment may free nothing (`segmentdir`)."""
        return self._files.may_be_coarse

    def usage(self) -> dict[int, Usage]:
        """By segment id; empty until all are counted and adopted. One that is being written or punched counts as full."""
        usage = {}
        with self._lock:
            if self._machine.counting or not all(home.adopted for home in self._machine.all.values()):
                return {}
            if self._machine.kept:  # compaction would copy records whose originals cannot be freed
                return {}
            for at, home in self._machine.all.items():
                is_settled = home.phase is Phase.SEALED and not home.punching
                punched = home.end - home.live_bytes - home.dying_bytes if is_settled else 0
                freed, is_marked = min(punched, max(0, self._freed[at])), self._is_marked.get(at, True)
                usage[at] = Usage(home.end, home.live_bytes, punched, freed, is_marked, home.earlier)
        return usage

    def used_bytes(self) -> int:
        """The used bytes of the whole file system after all punches so far; 0 if unknown. Blocks, but wakes no idle disk."""
        commit, self._has_uncommitted_punches = self._has_uncommitted_punches, False
        with suppress(OSError):
            return self._files.used_bytes(commit=commit)
        return 0

    def is_shared(self, segment: int) -> bool:
        """Whether a snapshot would keep the segment's space. False if that cannot be found out."""
        with suppress(OSError):
            return self._files.is_shared(segment)
        return False

    # --- room ---

    def has_room_for(self, size: int) -> bool:
        """Whether so many more bytes fit above the floor, without making the peer `full`."""
        limits = self._machine.limits
        return not self.full and self.stats["free_bytes"] >= limits.floor + 2 * limits.least + size

    @property
    def lately_punched_bytes(self) -> int:
        """Of the last one to two minutes. The free space of a copy-on-write file system may not show them yet."""
        minute = int(time.monotonic() // 60)
        return self._punched_by_minute[minute - 1] + self._punched_by_minute[minute]

    @property
    def stats(self) -> dict[str, int | bool]:
        """Counters since the start, and the fields of `SegmentsStats`. `dying_bytes` includes unfinished punches."""
        with self._lock:
            machine = self._machine.stats
            return self._counts | {name: getattr(machine, name) for name in machine.__slots__}

    @property
    def full(self) -> str | None:
        """Measure the free space, and return why this peer counts as full, or None. Gossip tells the others if it is.

        It is full if `Limits.least` more bytes would not fit above the floor or within the capacity, if no inode is
        free, or if the free space cannot be measured. After a creation, write or sync found no room, it stays full for
        `full_for_s`, or until `Limits.least` more bytes are free.
        """
        try:
            free_bytes = self._files.free_bytes()
        except OSError as error:
            return f"the file system of {self._files.path} does not report its free space: {error.strerror or error}"
        with self._lock:
            self._machine.space(free_bytes)
            self._space_known_at = time.monotonic()
            least = self._machine.limits.least
            if why := self._machine.no_room(least, least):
                return why
        if used_inodes(self._files.path) == 1:
            return f"the file system of {self._files.path} has no free inodes"
        refusal = self._refusal
        if free_bytes >= refusal.free_bytes + least:
            return None  # since the refusal enough became free for another segment
        return refusal.why if time.monotonic() - refusal.at_s < self._options.full_for_s else None

    # --- housekeeping ---

    def _housekeep(self) -> None:
        """The housekeeping thread: execute operations until the store is closed. An error ends the process (`fatal`)."""
        try:
            while True:
                with self._lock:
                    operations = self._next_operations()
                if operations is None:
                    return
                for operation in operations:
                    self._execute(operation)
        except Exception as error:  # noqa: BLE001 (without this thread appends would wait for ever)
            self._fatal(f"housekeeping of {self._files.path} failed: {error!r}")

    def _next_operations(self) -> list[Operation] | None:
        """Wait for operations and return them, or None when the store is closing. Punches wait about `punch_after_s`
        for a fuller batch. Meanwhile have the open segment sealed, and failed punches queued again, when that is due.
        The caller holds the lock."""
        machine = self._machine
        waited = False
        while True:
            if self._closing:
                return None
            waits_s = (self._seal_if_due(), self._requeue_punches())
            wait_s = min((left_s for left_s in waits_s if left_s is not None), default=None)
            operations = machine.operations(flush=waited)
            if operations:
                return operations
            self._batching = machine.has_dying and not waited
            waited = not self._work.wait(self._options.punch_after_s if self._batching else wait_s)
            self._batching = False

    def _seal_if_due(self) -> float | None:
        """Have the open segment sealed if extents have waited there for `erase_after_s` to be punched. Return the
        seconds that are left until then; None if there is nothing to wait for."""
        if not self._machine.open_has_dying:
            self._dying_since_s = None
            return None
        now_s = time.monotonic()
        if self._dying_since_s is None:
            self._dying_since_s = now_s
        left_s = self._dying_since_s + self._options.erase_after_s - now_s
        if left_s > 0:
            return left_s
        self._machine.seal_open()
        self._dying_since_s = None
        return None

    def _requeue_punches(self) -> float | None:
        """Queue again the punches that failed at least PUNCH_AGAIN_S ago. Return the seconds until the next one is due;
        None if there is none. Without this delay a full batch would be retried in a tight loop."""
        while self._failed_punches:
            failed_s, punch = self._failed_punches[0]
            left_s = failed_s + PUNCH_AGAIN_S - time.monotonic()
            if left_s > 0:
                return left_s
            self._failed_punches.popleft()
            self._machine.punch_failed(punch)
        return None

    def _execute(self, operation: Operation) -> None:
        """Execute the operation, and report its end to the state machine. While the disk is read-only, retry any
        operation but a creation until the disk takes writes or the store is closed. An OSError from `_do` ends the
        process (`fatal`)."""
        while True:
            try:
                with self._monitor.watched():
                    ended = self._do(operation)
            except OSError as error:
                self._fatal(f"{operation} failed: {error}")
                return
            with self._lock:
                if ended is not None:
                    ended()
                    if isinstance(operation, Create):  # it took much space: measure before the next append
                        self._space_known_at = float("-inf")
                self._changed.notify_all()  # appends that wait for a segment check whether the disk takes writes
                if ended is not None or self._closing:
                    return
                self._work.wait(REFUSED_AGAIN_S)

    def _do(self, operation: Operation) -> Callable[[], None] | None:
        """Execute the operation once. Return a function that reports its end to the state machine, to be called under
        the lock. Return None if the disk is read-only: a seal, a punch or a removal can be repeated from the beginning.
        A failed creation is reported at once instead, because appends wait for it. Raises OSError if a seal or a
        removal fails for another reason."""
        machine = self._machine
        try:
            match operation:
                case Create(segment, size):
                    return self._create(segment, size)
                case Seal(segment, size):
                    self._files.seal(segment, size)
                    return lambda: machine.sealed(segment)
                case Punch():
                    return self._punch(operation)
                case Remove(segment):
                    if gone := self._files.remove(segment):
                        del self._freed[segment]
                    return lambda: machine.removed(segment) if gone else machine.remove_refused(segment)
        except OSError as error:
            if self._monitor.refused(error):
                return None
            raise

    def _create(self, segment: int, size: int) -> Callable[[], None]:
        """Create a segment's file. Return the function that reports the result to the state machine. An OSError is
        logged, kept for the appends that wait, and reported as the result, not raised."""
        try:
            self._files.create(segment, size)
        except OSError as error:
            self._monitor.refused(error)
            log.warning("cannot create segment %d of %d MiB: %s", segment, size >> 20, error)
            self._create_error = error
            return lambda: self._machine.create_failed(segment)
        return lambda: self._machine.created(segment)

    def _punch(self, punch: Punch) -> Callable[[], None]:
        """Punch extents. Return the function that reports the result to the state machine. Raises OSError if the disk
        is read-only. After any other OSError the returned function keeps the punch for `_requeue_punches`."""
        try:
            kept = self._files.punch(punch.segment, punch.ranges)
        except OSError as error:
            if self._monitor.refused(error):
                raise
            log.warning("cannot punch segment %d: %s", punch.segment, error)
            return lambda: self._failed_punches.append((time.monotonic(), punch))
        size, minute = sum(size for _, size in punch.ranges), int(time.monotonic() // 60)
        self._counts["punched_bytes"] += size
        self._freed[punch.segment] += size - kept
        self._has_uncommitted_punches = True
        earlier = self._punched_by_minute
        self._punched_by_minute = Counter({minute - 1: earlier[minute - 1], minute: earlier[minute] + size})
        return lambda: self._machine.punched(punch)


def _read_part(fd: int, into: memoryview, offset: int, cached: bool) -> bool:
    return (system.read_cached(fd, into, offset) if cached else os.preadv(fd, [into], offset)) == len(into)
