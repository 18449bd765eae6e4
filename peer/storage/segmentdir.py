"""The files of a `segments/` directory: names, descriptors, and one function per operation.

`NNNNNNNN.open` is preallocated and being written; sealing cuts it to its end and renames it to
`NNNNNNNN.seg`. A rename lost in a crash does no harm: the next start seals again.

On a copy-on-write file system an open segment is sparse instead. btrfs frees an extent only when all of it is punched.
In a sparse file each record gets its own extent, but preallocation, a copy or a defragmentation makes large ones. After a
punch, no unprivileged call shows what such an extent keeps. So each punch checks first, and adds such bytes to the
extended attribute KEPT_BYTES.
"""

import errno
import logging
import os
import threading
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from atoll.errors import StartupError
from peer.base import system
from peer.base.buffers import HEADER_BYTES, PAGE_BYTES, Buffer
from peer.base.system import exists
from peer.storage import leftovers
from peer.storage.durable import sync_directory
from peer.storage.records import Extent, extent_of, found_name, record_bytes
from peer.storage.syscalls import (
    COPY_ON_WRITE,
    NO_ROOM_ERRNOS,
    UNSUPPORTED_ERRNOS,
    bytes_in_cut_extents,
    commit_btrfs,
    data_end,
    fallocate,
    file_system,
    is_blank,
    is_shared,
    punch_hole,
)

log = logging.getLogger(__name__)

SPARSE_MARK = "user.atoll.sparse"
"""An extended attribute of segments that were not preallocated. Versions 0.29 to 0.31 rewrite those that lack it."""
KEPT_BYTES = "user.atoll.kept"


class SegmentDir:
    """Files of one directory. Every method may be called from any thread and may raise OSError."""

    def __init__(self, path: Path, *, direct: bool = True, open_files: int = 256) -> None:
        """`direct`: use O_DIRECT for writes and scans if possible. `open_files`: descriptors kept open for reading."""
        self.path = path
        self.direct = direct
        self._file_system = ""  # its name, from `probe` on
        self._open_files = open_files
        self._lock = threading.Lock()
        self._writable: dict[int, int] = {}  # of unsealed segments
        self._readable: OrderedDict[int, _Descriptor] = OrderedDict()  # least recently used first

    # --- start-up ---

    def probe(self) -> None:
        """Create the directory if it is missing, and check that its file system can punch holes.
        Clear `direct` if it does not support O_DIRECT.

        Raises StartupError when it cannot do what segments need. A full file system passes unchecked: a peer must start
        there, to serve and to delete. If there is no room even for an empty file, as without free inodes, a warning is
        logged and `direct` is cleared.
        """
        self.path.mkdir(mode=0o700, exist_ok=True)
        self._file_system = file_system(self.path).name
        probe = self.path / "probe.tmp"
        try:
            fd = os.open(probe, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        except OSError as error:
            if error.errno not in NO_ROOM_ERRNOS:
                raise
            log.warning(
                "cannot create %s: %s; O_DIRECT is not used until the next start", probe, error.strerror
            )
            self.direct = False  # if the file system does not take it, no segment could ever be created
            return
        try:
            _preallocate(fd, 4 * PAGE_BYTES)
            punch_hole(fd, PAGE_BYTES, PAGE_BYTES)
        except OSError as error:
            if error.errno in UNSUPPORTED_ERRNOS:
                raise StartupError(
                    f"{self.path} is on {self._file_system}, which cannot punch holes in files;"
                    " put the data directory on ext4, XFS or btrfs"
                ) from error
            if error.errno not in NO_ROOM_ERRNOS:
                raise
        finally:
            os.close(fd)
            probe_direct = self._takes_direct(probe) if self.direct else False
            probe.unlink()
        self.direct = probe_direct

    @property
    def sparse(self) -> bool:
        """Whether new segments are not preallocated."""
        return self._file_system in COPY_ON_WRITE

    @property
    def may_be_coarse(self) -> bool:
        """Whether punching a part of a segment may free nothing."""
        return self._file_system == "btrfs"

    def _takes_direct(self, probe: Path) -> bool:
        """Whether a write with O_DIRECT to the file `probe` works. Lack of space does not count against it."""
        buffer = Buffer(PAGE_BYTES)
        try:
            fd = os.open(probe, os.O_RDWR | os.O_DIRECT | os.O_CLOEXEC)
        except OSError:
            return False
        try:
            return os.pwrite(fd, buffer.record[:PAGE_BYTES], 0) == PAGE_BYTES
        except OSError as error:
            return error.errno in NO_ROOM_ERRNOS
        finally:
            os.close(fd)

    def recover(self) -> list[tuple[int, int]]:
        """Seal the segments that an earlier start left open, and those whose size is no multiple of 4 KiB. Each is cut
        off at the end of its last page with data, or of the record that this page is part of.
        An open segment that also exists sealed is set aside. Return (id, size) of all segments."""
        found: list[tuple[int, int]] = []
        for path in sorted(self.path.iterdir()):
            if path.suffix not in (".open", ".seg") or not path.stem.isdigit():
                continue
            segment = int(path.stem)
            if path.suffix == ".open" and exists(self._sealed_path(segment)):
                leftovers.set_aside(path, self._sealed_path(segment))
                continue
            size = path.stat().st_size
            if path.suffix == ".open" or size % PAGE_BYTES:
                fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
                try:
                    end = _written_end(fd, segment, size)
                finally:
                    os.close(fd)
                self.seal(segment, end)
                size = end
            found.append((segment, size))
        return found

    def free_bytes(self) -> int:
        """Bytes that an unprivileged process may still allocate on this file system."""
        status = os.statvfs(self.path)
        return status.f_bavail * status.f_frsize

    def used_bytes(self, *, commit: bool) -> int:
        """The used bytes of the whole file system. btrfs shows the effect of punches only after a `commit`."""
        if commit:
            fd = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            with suppress(OSError):
                commit_btrfs(fd)
            os.close(fd)
        status = os.statvfs(self.path)
        return (status.f_blocks - status.f_bfree) * status.f_frsize

    # --- operations ---

    def create(self, segment: int, size: int) -> None:
        """Create a file of `size` bytes, preallocated unless `sparse`; its space and its name are durable on return. It
        stays open for `writable`. After an error no file is left behind."""
        path = self._open_path(segment)
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC | self._direct_flag, 0o600)
        try:
            if self.sparse:
                os.ftruncate(fd, size)
            else:
                _preallocate(fd, size)
            if self.may_be_coarse:
                os.setxattr(fd, SPARSE_MARK, b"")
                # The free space shows writes only after a commit, up to 30 s late. That would be far below the floor.
                with suppress(OSError):
                    commit_btrfs(fd)
            os.fsync(fd)
            sync_directory(self.path)
        except BaseException:
            os.close(fd)
            path.unlink()
            raise
        with self._lock:
            self._writable[segment] = fd

    def seal(self, segment: int, size: int) -> None:
        """Truncate the file to `size` durably, then give it the name of a sealed segment, not durably. Closes its
        `writable` descriptor. A full copy-on-write file system may have no room for that; then the next start does it."""
        try:
            self._seal(segment, size)
        except OSError as error:
            if not self.sparse or error.errno not in NO_ROOM_ERRNOS:
                raise
            log.warning("segment %d is sealed at the next start: %s", segment, error)

    def _seal(self, segment: int, size: int) -> None:
        with self._lock:
            fd = self._writable.pop(segment, None)
        if fd is None:
            fd = self._open(segment, os.O_RDWR)
        try:
            os.ftruncate(fd, size)
            os.fsync(fd)
        finally:
            os.close(fd)
        path = self._open_path(segment)
        if exists(path):
            path.rename(self._sealed_path(segment))

    def allocated(self, segment: int) -> int:
        """Bytes that the file system has allocated to a sealed segment; 0 if the file is missing."""
        with suppress(FileNotFoundError):
            return self._sealed_path(segment).stat().st_blocks * 512
        return 0

    def examine(self, segment: int) -> tuple[int, bool]:
        """How many bytes of a segment on btrfs seem to take no space, and whether it has SPARSE_MARK. Reads only its
        inode."""
        with self.readable(segment) as fd:
            status = os.fstat(fd)
            return status.st_size - status.st_blocks * 512 - _kept_bytes(fd), SPARSE_MARK in os.listxattr(fd)

    def is_shared(self, segment: int) -> bool:
        """Whether a snapshot would keep the segment's space."""
        with self.readable(segment) as fd:
            return is_shared(fd)

    def punch(self, segment: int, ranges: Sequence[tuple[int, int]]) -> int:
        """Return the ranges (offset, bytes) to the file system. The result is how many of these bytes btrfs keeps. Does
        nothing if the file is missing."""
        try:
            fd = self._open(segment, os.O_RDWR)
        except FileNotFoundError:
            return 0
        try:
            kept = sum(bytes_in_cut_extents(fd, *hole) for hole in ranges) if self.may_be_coarse else 0
            for offset, size in ranges:
                punch_hole(fd, offset, size)
            if kept:
                with suppress(OSError):  # a full disk must still delete
                    os.setxattr(fd, KEPT_BYTES, (_kept_bytes(fd) + kept).to_bytes(8, "big"))
            return kept
        finally:
            os.close(fd)

    def remove(self, segment: int) -> bool:
        """Remove a sealed segment's file, not durably. Return False, and keep it, if it still holds data. A missing
        file counts as removed; so does a blank one that a full disk cannot remove, which is left to the next start."""
        try:
            with self.readable(segment) as fd:
                if not is_blank(fd):
                    return False
            self._sealed_path(segment).unlink()
        except OSError as error:
            if error.errno not in (errno.ENOENT, *NO_ROOM_ERRNOS):
                raise
        with self._lock:
            descriptor = self._readable.pop(segment, None)
            if descriptor is not None and descriptor.users:
                descriptor = None  # its last reader closes it
        if descriptor is not None:
            # Closing frees the file's space, which takes time, and the event loop may wait for the lock: so not under
            # it.
            os.close(descriptor.fd)
        return True

    # --- descriptors ---

    def writable(self, segment: int) -> int:
        """The descriptor for writing to a segment, from its `create` until its `seal`. Raises KeyError at other times."""
        return self._writable[segment]

    @contextmanager
    def readable(self, segment: int, direct: bool = False) -> Iterator[int]:
        """Lend a descriptor for reading. With `direct` it is a new one with O_DIRECT, if the file system takes that.
        Otherwise it is shared, from a cache that keeps up to `open_files` descriptors open, and more while they are in
        use. The kernel does not read ahead for a shared one: it would fetch up to twice what a get needs."""
        if direct and self.direct:
            fd = self._open(segment, os.O_RDONLY | os.O_DIRECT)
            try:
                yield fd
            finally:
                os.close(fd)
            return
        descriptor = self._borrow(segment)
        try:
            yield descriptor.fd
        finally:
            self._return(segment, descriptor)

    def _borrow(self, segment: int) -> _Descriptor:
        """The shared descriptor for reading a segment, opened if necessary. Give it back with `_return`."""
        with self._lock:
            descriptor = self._readable.get(segment)
            if descriptor is None:
                fd = self._open(segment, os.O_RDONLY)
                os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_RANDOM)
                descriptor = self._readable[segment] = _Descriptor(fd)
            else:
                self._readable.move_to_end(segment)
            descriptor.users += 1
            return descriptor

    def _return(self, segment: int, descriptor: _Descriptor) -> None:
        """End one use of a shared descriptor. Close the idle ones used longest ago if more than `open_files` are open."""
        with self._lock:
            descriptor.users -= 1
            if self._readable.get(segment) is not descriptor:  # removed meanwhile
                if not descriptor.users:
                    os.close(descriptor.fd)
                return
            if len(self._readable) > self._open_files:
                idle = [s for s, d in self._readable.items() if not d.users]
                for s in idle[: len(self._readable) - self._open_files]:
                    os.close(self._readable.pop(s).fd)

    def close(self) -> None:
        """Close every descriptor. Unsealed segments are sealed by the next start."""
        with self._lock:
            for fd in self._writable.values():
                os.close(fd)
            for descriptor in self._readable.values():
                os.close(descriptor.fd)
            self._writable.clear()
            self._readable.clear()

    # --- scanning ---

    def scan(self, segment: int, buffer: Buffer, start: int = 0) -> Iterator[tuple[bytes, Extent]]:
        """Yield (name, extent) of every intact record in the segment, from the offset `start` on. Reads into `buffer`,
        with O_DIRECT if possible."""
        with self.readable(segment, direct=True) as fd:
            yield from records_in(fd, segment, buffer, start=start)

    # --- names ---

    @property
    def _direct_flag(self) -> int:
        """O_DIRECT if it is in use, otherwise 0."""
        return os.O_DIRECT if self.direct else 0

    def _open_path(self, segment: int) -> Path:
        """The path that a segment has until it is sealed."""
        return self.path / f"{segment:08d}.open"

    def _sealed_path(self, segment: int) -> Path:
        """The path that a segment has once it is sealed."""
        return self.path / f"{segment:08d}.seg"

    def _open(self, segment: int, flags: int) -> int:
        """Open a segment's file, whichever of its two names it has. Raises OSError."""
        try:
            return os.open(self._sealed_path(segment), flags | os.O_CLOEXEC)
        except FileNotFoundError:
            pass
        try:
            return os.open(self._open_path(segment), flags | os.O_CLOEXEC)
        except FileNotFoundError:  # sealed, and so renamed, between the two attempts
            return os.open(self._sealed_path(segment), flags | os.O_CLOEXEC)


def _kept_bytes(fd: int) -> int:
    return int.from_bytes(os.getxattr(fd, KEPT_BYTES), "big") if KEPT_BYTES in os.listxattr(fd) else 0


def _preallocate(fd: int, size: int) -> None:
    """Give a file this size, and its space if the file system can reserve that. If not, a write may find no room."""
    try:
        fallocate(fd, 0, size)
    except OSError as error:
        if error.errno not in UNSUPPORTED_ERRNOS:
            raise
        os.ftruncate(fd, size)


def _written_end(fd: int, segment: int, size: int) -> int:
    """Where the last record of a segment of `size` bytes ends. A file system that compresses stores zeros as holes, so an
    intact record may reach beyond the last data."""
    end = -(-data_end(fd) // PAGE_BYTES) * PAGE_BYTES
    first = max(0, end - record_bytes(DEFAULT_CHUNK_BYTES))
    for offset in range(first, end, PAGE_BYTES):
        with suppress(OSError):  # a page that the disk cannot read must not prevent the start
            claimed = extent_of(os.pread(fd, HEADER_BYTES, offset), segment, offset, size)
            if claimed is not None and claimed.end > end:
                found = _record_at(fd, segment, offset, size, Buffer(DEFAULT_CHUNK_BYTES))
                end = end if found is None else found[1].end
    return end


def records_in(
    fd: int,
    segment: int,
    buffer: Buffer,
    unreadable: Callable[[int, OSError], None] | None = None,
    start: int = 0,
) -> Iterator[tuple[bytes, Extent]]:
    """Yield (name, extent) of every intact record in a segment's file. Records are found by their headers,
    without rows; damaged bytes are skipped. A record that does not fit in `buffer` is skipped, too.

    `unreadable(offset, error)` is called where the disk fails, and the rest is still read. Without it, OSError is raised.
    """
    size, offset = os.fstat(fd).st_size, start
    while offset < size:
        found = None
        try:
            # A hole ends at a block boundary of the file system. Round up to the next possible record.
            offset = -(-os.lseek(fd, offset, system.SEEK_DATA) // PAGE_BYTES) * PAGE_BYTES
            found = _record_at(fd, segment, offset, size, buffer)
        except OSError as error:
            if error.errno == errno.ENXIO:  # no data behind here
                return
            if unreadable is None:
                raise
            unreadable(offset, error)
        if found is not None:
            yield found
        offset = offset + PAGE_BYTES if found is None else found[1].end


def _record_at(fd: int, segment: int, offset: int, size: int, buffer: Buffer) -> tuple[bytes, Extent] | None:
    """Return the name and extent of the record that starts at this offset; None if there is no intact one that fits in
    `buffer`. `size` is that of the file, where the padding of the last record may be missing."""
    record = buffer.record
    if os.preadv(fd, [record[:PAGE_BYTES]], offset) < HEADER_BYTES:
        return None
    extent = extent_of(record[:HEADER_BYTES], segment, offset, size)
    if extent is None or extent.record_bytes > len(record):
        return None
    total, rest = record_bytes(extent.length), HEADER_BYTES + extent.length - PAGE_BYTES
    if rest > 0 and os.preadv(fd, [record[PAGE_BYTES:total]], offset + PAGE_BYTES) < rest:
        return None
    name = found_name(record, extent)
    return None if name is None else (name, extent)


class _Descriptor:
    """A shared descriptor for reading, and the number of its present users."""

    __slots__ = ("fd", "users")

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self.users = 0
