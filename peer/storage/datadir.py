"""A peer's data directory: its lock, its layout, and what is checked before anything is written.

docs/internals/formats.md lists its files.
"""

import errno
import fcntl
import json
import logging
import os
import re
import resource
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from atoll.base.textfile import read_text
from atoll.errors import Invalid, StartupError
from peer.base.system import exists, is_dir
from peer.storage.ballast import Ballast
from peer.storage.durable import write_file
from peer.storage.relocation import BALLAST, DATABASE, SPARE, discard_spare
from peer.storage.syscalls import NO_ROOM_ERRNOS, file_system

log = logging.getLogger(__name__)

MIB = 1 << 20

PID_FILE = "peer.pid"
PEER_FILE = "peer.json"
KEY_FILE = "cluster.key"
KEY_BYTES, KEYS_MOST = 32, 16
ROOT_FILE = "root.json"
CLUSTER_FILE = "cluster.json"
RETURN_FILE = "return.json"
CA_FILE = "ca.pem"
MACHINE_FILE = "machine.json"
FAILED_FILE = "failed"
USE_FILE = "use-this-disk"
MIRRORED_FILE = "mirrored"
"""In the directory of `--rows`: the operator's word that it survives the loss of a disk."""

_OURS = {
    PID_FILE, PEER_FILE, KEY_FILE, ROOT_FILE, CLUSTER_FILE, RETURN_FILE, CA_FILE, "rows", "segments", "ballast",
}  # fmt: skip
OWN_FILES = (*sorted(_OURS), MACHINE_FILE, FAILED_FILE, SPARE)
HARMLESS = {"lost+found", ".zfs", USE_FILE}
"""What an empty directory may hold."""
_SEALED_LINE = re.compile(r"sealed [0-9a-f]{16}(\s+[0-9a-f]{64}:[0-9a-f]{160})+")
_REMEDIES = {
    errno.ENOSPC: "free some space there, or give another directory",
    errno.EDQUOT: "free some of this user's space there, or give another directory",
    errno.EROFS: "mount it writable, or give another directory",
    errno.EACCES: "run as the user it belongs to, or give another directory",
    errno.EPERM: "run as the user it belongs to, or give another directory",
    errno.EMFILE: "raise the limit of open files (ulimit -n)",
    errno.EIO: "the disk fails: check its health and the kernel's log (dmesg)",
}

MIN_FREE_BYTES = 192 * MIB
"""What a new directory needs: room for a segment, the log of the database, and some rows."""
START_BYTES = 4 * MIB
"""What a start writes: its pid, the boot counter, the database's shared memory. If less is free, the start removes the
ballast."""
FREE_SPACE = "free some space there"
AVOID_FUSE = "give Atoll a directory on each of the disks themselves, on ext4, XFS or btrfs"
MIN_FREE_INODES = 64
MIN_OPEN_FILES = 512
WANTED_OPEN_FILES = 65536


def floor_bytes(total: int) -> int:
    """Free space below which new chunks are refused: 2 % of the file system's `total` bytes, between 64 MiB and 4 GiB."""
    return min(max(total // 50, 64 * MIB), 4096 * MIB)


class Concern(NamedTuple):
    """Something about a data directory that an operator should know, and what to do about it."""

    message: str
    remedy: str


class SealedKey(NamedTuple):
    """A line of a key file that only a master key opens (`peer.services.clusterkey.sealed`)."""

    fingerprint: bytes
    boxes: tuple[tuple[bytes, bytes], ...]
    """Each recipient, with the key as it is encrypted for that recipient."""


type KeyLine = bytes | SealedKey


class DataDir:
    """An open, locked data directory. `warnings` are sentences for the log."""

    def __init__(self, path: Path, lock: int, warnings: list[str]) -> None:
        """Measure the disks, and choose the ballast's place and size. `lock` is the descriptor that holds the
        directory's lock. Callers use `DataDir.open`."""
        self.path = path
        self.warnings = warnings
        self._lock: int | None = lock
        self.total_bytes = _total_bytes(self.segments_path)
        self.floor_bytes = floor_bytes(self.total_bytes)
        # Removing the ballast must free space for rows, so it lies on their disk.
        rows = self.rows_path.parent
        place = path if _same_disk(path, rows) else rows
        self.ballast = Ballast(place / BALLAST, min(64 * MIB, floor_bytes(_total_bytes(rows)) // 4))
        segments = path / "segments"
        self.segments_home = path if not is_dir(segments) or _same_disk(path, segments) else segments
        """The topmost of this peer's directories on the file system of the segments."""
        home = rows.resolve().parent if rows.is_symlink() else rows
        self.rows_apart = None if place == path or exists(home / MIRRORED_FILE) else home
        """Where the rows lie, if that is a further disk whose loss this peer would not survive."""

    @staticmethod
    def open(path: Path) -> DataDir:
        """Create the directory if it is missing, lock and check it, set its mode to 0700, write `peer.pid`. Also raises
        the process's limit of open files, and removes the ballast if the start needs its space.

        Raises StartupError, with the remedy, for a directory that a live peer uses, that holds only foreign files, is
        on a network file system or is not writable, and if too few open files are allowed. Little free space is an
        error for a new peer, and a warning for a member of a ring. A start that these checks refuse changes nothing on
        disk, except that it may create the directory.
        """
        path = path.absolute()
        try:
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
            lock = _lock(path)
        except OSError as error:
            raise unusable(path, error) from error
        try:
            concerns = _check(path)
            check_rows_link(path)
            # A volume of Kubernetes is root's; what lies in it is private anyway.
            with suppress(PermissionError):
                os.fchmod(lock, 0o700)
            for name in ("rows", "segments"):
                (path / name).mkdir(mode=0o700, exist_ok=True)
            os.fsync(lock)
            try:
                discard_spare(path)
            except OSError as error:
                left = f"{path / SPARE}, which a move of the database has left, cannot be deleted: {error}"
                concerns.append(Concern(left, "the next start tries again"))
            directory = DataDir(path, lock, [f"{one.message}; {one.remedy}" for one in concerns])
            if directory.ballast.measure() < START_BYTES:
                directory.ballast.release()
            directory._write_pid()
            return directory
        except OSError as error:
            os.close(lock)
            raise unusable(path, error) from error
        except BaseException:
            os.close(lock)
            raise

    def _write_pid(self) -> None:
        """Write `peer.pid`. If there is no room, remove the ballast and retry once: as the first write of a start, this
        is where a used-up quota shows. Raises OSError."""
        pid = f"{os.getpid()}\n".encode()
        try:
            write_file(self.path / PID_FILE, pid)
        except OSError as error:
            if error.errno not in NO_ROOM_ERRNOS or not self.ballast.release():
                raise
            write_file(self.path / PID_FILE, pid)

    @staticmethod
    def examine(path: Path) -> list[Concern]:
        """Return what `open` would warn of. The directory may be missing, or in use: this changes nothing on disk and
        takes no lock, but may raise the process's limit of open files. Raises StartupError if the other checks of
        `open` fail. For a missing directory only the disk is checked."""
        path = path.absolute()
        try:
            if exists(path):
                return _check(path)
            concerns: list[Concern] = []
            above = next(above for above in path.parents if exists(above))
            if not is_dir(above):
                raise NotADirectoryError(errno.ENOTDIR, f"{above} is a file")
            _check_disk(above, True, concerns)
            return concerns
        except OSError as error:
            raise unusable(path, error) from error

    @staticmethod
    def refuse_used(path: Path) -> None:
        """Raise StartupError if a live peer uses the directory, and OSError if it exists but cannot be opened. Takes
        its lock for a moment, and changes nothing."""
        if is_dir(path):
            os.close(_lock(path))

    @staticmethod
    @contextmanager
    def locked(path: Path) -> Iterator[None]:
        """Hold the lock of a directory, so that no peer starts there. Changes nothing. Raises StartupError if a live
        peer uses it, and OSError if it is missing or cannot be opened."""
        fd = _lock(path)
        try:
            yield
        finally:
            os.close(fd)

    @property
    def rows_path(self) -> Path:
        """The metadata database."""
        return self.path / "rows" / DATABASE

    @property
    def lost_path(self) -> Path:
        """The directory to which the former database is moved when the peer comes back under a new id. It is on the
        same disk as the database."""
        return self.path / "rows" / "lost"

    def former_databases(self) -> list[Path]:
        """`lost_path` if it exists, and those that later returns have renamed. Raises OSError."""
        rows = self.lost_path.parent
        return sorted(rows / name for name in os.listdir(rows) if re.fullmatch(r"lost(-\d+)?", name))

    @property
    def segments_path(self) -> Path:
        """The directory of segments."""
        return self.path / "segments"

    def is_there(self) -> bool:
        """False if database or segments are missing. A running peer could go on writing to the removed files."""
        with suppress(OSError):  # a write shows what else is the matter
            return exists(self.rows_path) and exists(self.segments_path)
        return True

    # --- small files ---

    def write_json(self, name: str, value: Any) -> None:
        """Replace DIR/name (mode 0600) atomically and durably. Raises OSError, as `write_file`."""
        write_file(self.path / name, json.dumps(value, indent=2).encode() + b"\n")

    def read_json(self, name: str) -> Any | None:
        """The content of DIR/name, None if there is no such file. Raises StartupError if it is damaged or
        unreadable."""
        return read_json(self.path / name)

    def write_cluster_keys(self, keys: Sequence[KeyLine]) -> None:
        """Keep these keys in DIR/cluster.key, durably. Raises OSError, as `write_file`."""
        write_file(self.path / KEY_FILE, key_file_text(keys).encode())

    def cluster_keys(self) -> list[KeyLine]:
        """The keys in DIR/cluster.key, as `read_cluster_keys`."""
        return read_cluster_keys(self.path / KEY_FILE)

    def close(self) -> None:
        """Remove `peer.pid` and release the lock. A failed removal is only logged. Idempotent."""
        if self._lock is None:
            return
        try:
            (self.path / PID_FILE).unlink(missing_ok=True)
        except OSError as error:  # e.g. on a read-only disk; the next start overwrites the file
            log.warning("cannot remove %s: %s", self.path / PID_FILE, error.strerror)
        os.close(self._lock)
        self._lock = None


def read_json(path: Path) -> Any | None:
    """The content of a JSON file, None if there is no such file. Raises StartupError if it is damaged or unreadable."""
    try:
        return json.loads(path.read_bytes())
    except FileNotFoundError:
        return None
    except (OSError, ValueError, RecursionError) as error:
        _refuse_failing_disk(path, error)
        raise StartupError(f"{path} cannot be read: {error}; restore or remove it") from error


def _refuse_failing_disk(path: Path, error: Exception) -> None:
    if isinstance(error, OSError) and error.errno == errno.EIO:
        raise StartupError(f"{path} cannot be read: {error.strerror}; {_REMEDIES[errno.EIO]}") from error


def key_file_text(keys: Sequence[KeyLine]) -> str:
    return "".join(f"{_line_of(key)}\n" for key in keys)


def _line_of(key: KeyLine) -> str:
    if isinstance(key, bytes):
        return key.hex()
    boxes = (f"{recipient.hex()}:{box.hex()}" for recipient, box in key.boxes)
    return " ".join(("sealed", key.fingerprint.hex(), *boxes))


def _key_in(line: str) -> KeyLine:
    if not _SEALED_LINE.fullmatch(line.strip()):
        return bytes.fromhex(line)
    _, fingerprint, *boxes = line.split()
    pairs = ((bytes.fromhex(box[:64]), bytes.fromhex(box[65:])) for box in boxes)
    return SealedKey(bytes.fromhex(fingerprint), tuple(pairs))


def read_cluster_keys(path: Path) -> list[KeyLine]:
    """The keys in a file, the newest first; [] if there is no file. A line has 64 hex digits, or a sealed key. `#` begins a
    comment. Raises StartupError if the file is unreadable or holds anything else."""
    try:
        lines = [line.partition("#")[0] for line in read_text(path).splitlines()]
        keys = [_key_in(line) for line in lines if line.strip()]
    except FileNotFoundError:
        return []
    except (OSError, ValueError, Invalid) as error:
        _refuse_failing_disk(path, error)
        why = "it has characters that are not hex digits" if type(error) is ValueError else error
        raise StartupError(
            f"{path} is not a readable cluster key: {why}; copy DIR/cluster.key of a running peer there"
        ) from error
    plain = [key for key in keys if isinstance(key, bytes)]
    if plain == keys and sum(map(len, plain)) == KEY_BYTES:  # one key may be wrapped, as by `xxd -p`
        return [b"".join(plain)]
    if not 0 < len(keys) <= KEYS_MOST or any(len(key) != KEY_BYTES for key in plain):
        raise StartupError(
            f"{path} is not a cluster key of 64 hex digits, or a few such lines; copy DIR/cluster.key of a running peer"
            " there"
        )
    return list(dict.fromkeys(keys))


def _lock(path: Path) -> int:
    """Lock the directory and return the descriptor that holds the lock. Raises StartupError if the lock is held, as by
    a live peer, and OSError if the directory cannot be opened. The lock is on the directory itself, so no lock file
    stays behind, and the kernel releases it when the process dies."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(fd)
        try:
            owner = f"pid {int((path / PID_FILE).read_text())}"
        except OSError, ValueError:
            owner = "pid unknown, it is just starting"
        raise StartupError(
            f"{path} is in use by a running peer ({owner}); stop it, or give another directory"
        ) from None
    except BaseException:
        os.close(fd)
        raise
    return fd


def _total_bytes(path: Path) -> int:
    """The size of the file system that holds `path`."""
    space = os.statvfs(path)
    return space.f_blocks * space.f_frsize


def _same_disk(one: Path, other: Path) -> bool:
    """Whether both paths are on the same file system."""
    return one.stat().st_dev == other.stat().st_dev


def _check(path: Path) -> list[Concern]:
    """What to warn of about the directory and its disks. Raises StartupError if it holds only foreign files, if a disk
    is unfit (`_check_disk`), or if too few open files are allowed. Also lifts the process's limit of open files."""
    concerns: list[Concern] = []
    names = {entry.name for entry in path.iterdir()}
    new = not names & _OURS
    if new and names - HARMLESS:
        some = ", ".join(sorted(names - HARMLESS)[:3])
        raise StartupError(
            f"{path} holds files that do not belong to a peer ({some}); give an empty directory"
        )
    apart = [path / name for name in ("rows", "segments") if is_dir(path / name)]
    for place in [path, *(one for one in apart if not _same_disk(path, one))]:
        _check_disk(place, PEER_FILE not in names, concerns)
    _check_open_files()
    return concerns


def check_rows_link(path: Path) -> None:
    """Raise StartupError if DIR/rows is a link that leads nowhere."""
    rows = path / "rows"
    if rows.is_symlink() and not exists(rows):
        raise StartupError(
            f"the database of {path} is missing at {rows.resolve()}; mount its disk, or see"
            ' "A disk is not served" in docs/troubleshoot.md'
        )


def _check_disk(path: Path, new: bool, concerns: list[Concern]) -> None:
    """Check one disk: that of the data directory, or one that is mounted in it. `new`: the directory belongs to no
    member of a ring yet. Adds to `concerns`; raises StartupError if a peer cannot run."""
    system = file_system(path)
    if system.kind == "network":
        raise StartupError(
            f"{path} is on {system.name}, a network file system: locks, holes and fsync cannot be relied on"
            " there; give a directory on a local disk"
        )
    if system.kind == "memory":
        lost = f"{path} is on {system.name}: everything stored is lost when this machine stops"
        concerns.append(Concern(lost, "give a directory on a disk"))
    if system.kind == "fuse":
        risk = (
            f"{path} is on FUSE, such as mergerfs: Atoll cannot tell which disks hold its files, or whether fsync reaches"
            " them, so one dead disk or a power cut can lose several copies"
        )
        concerns.append(Concern(risk, AVOID_FUSE))
    if os.statvfs(path).f_flag & os.ST_RDONLY:
        raise StartupError(
            f"{path} is on a file system that is mounted read-only: a peer must write there. If it was not meant to be, the"
            " kernel found an error on the disk: read its log (dmesg), check the file system, and mount it writable"
        )
    if not os.access(path, os.W_OK | os.X_OK):
        raise StartupError(f"{path} is not writable by this user: {_REMEDIES[errno.EACCES]}")
    _check_space(path, new, concerns)


def _check_space(path: Path, new: bool, concerns: list[Concern]) -> None:
    """Check free space and inodes, and add warnings to `concerns`. With less than MIN_FREE_BYTES or MIN_FREE_INODES, a
    `new` peer gets a StartupError. A member of a ring gets only a warning: it must start on a full disk, too, to serve
    and to delete. Both get a warning if the free space is enough to start, but below the floor."""
    space = os.statvfs(path)
    free, floor = space.f_bavail * space.f_frsize, floor_bytes(space.f_blocks * space.f_frsize)
    problems: list[str] = []
    if free < MIN_FREE_BYTES:
        problems.append(f"only {free // MIB} MiB free at {path}; a new peer needs {MIN_FREE_BYTES // MIB}")
    elif free < floor:
        low = f"{free // MIB} MiB free at {path}: below {floor // MIB} new chunks are refused"
        concerns.append(Concern(low, FREE_SPACE))
    if space.f_files and space.f_favail < MIN_FREE_INODES:
        problems.append(f"only {space.f_favail} inodes free at {path}")
    if new and problems:
        raise StartupError("; ".join(problems) + "; free some or give another directory")
    concerns += [Concern(problem, FREE_SPACE) for problem in problems]


def _check_open_files() -> None:
    """Raise this process's limit of open files to WANTED_OPEN_FILES, as far as allowed. Raises StartupError if it stays
    below MIN_OPEN_FILES."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = WANTED_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, WANTED_OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        soft = wanted
    if soft != resource.RLIM_INFINITY and soft < MIN_OPEN_FILES:
        raise StartupError(
            f"only {soft} open files are allowed, a peer needs {MIN_OPEN_FILES}; raise the limit (ulimit -n)"
        )


def unusable(path: Path, error: OSError) -> StartupError:
    """The error, with a remedy, for a directory that cannot be used."""
    remedy = _REMEDIES.get(error.errno or 0, "give a directory on a local disk")
    return StartupError(f"{path} cannot be used as a data directory: {error.strerror or error}; {remedy}")
