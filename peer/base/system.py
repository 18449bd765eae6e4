"""The calls and constants of Linux that differ between builds of Python, each with a fallback.

A build has only what the C library and the kernel headers of its builder had. conda-forge builds against old ones on
purpose, so its Python has no `os.RWF_NOWAIT` on any kernel. No other module uses the names that this one wraps.
"""

import ctypes
import errno
import mmap
import os
import signal
import socket
import stat
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

# These numbers are the same on every processor.
SEEK_DATA: int = getattr(os, "SEEK_DATA", 3)
SEEK_HOLE: int = getattr(os, "SEEK_HOLE", 4)
CLOCK_BOOTTIME: int = getattr(time, "CLOCK_BOOTTIME", 7)
TCP_USER_TIMEOUT: int = getattr(socket, "TCP_USER_TIMEOUT", 18)
TCP_NOTSENT_LOWAT: int = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
_RWF_NOWAIT, _MFD_CLOEXEC, _PR_SET_PDEATHSIG = 8, 1, 1
_PR_SET_SECCOMP, _PR_SET_NO_NEW_PRIVS, _SECCOMP_MODE_FILTER = 22, 38, 2

if sys.platform == "win32":  # only commands run there
    HANG_UP, _libc = signal.SIGBREAK, ctypes.CDLL("msvcrt")
else:
    HANG_UP, _libc = signal.SIGHUP, ctypes.CDLL(None)
_preadv2 = getattr(_libc, "preadv64v2", None)
_memfd_create = getattr(_libc, "memfd_create", None)


class _IoVector(ctypes.Structure):
    _fields_ = (("start", ctypes.c_void_p), ("size", ctypes.c_size_t))


class _Filter(ctypes.Structure):
    _fields_ = (("steps", ctypes.c_ushort), ("program", ctypes.c_char_p))


if _preadv2 is not None:
    _preadv2.argtypes = (ctypes.c_int, ctypes.POINTER(_IoVector), ctypes.c_int, ctypes.c_int64, ctypes.c_int)
    _preadv2.restype = ctypes.c_ssize_t


def read_cached(fd: int, into: memoryview, offset: int) -> int:
    """Read what the page cache has at `offset`, without waiting for the disk. Return the number of bytes: 0 also after
    an error, or if the system has no such reads."""
    if hasattr(os, "RWF_NOWAIT"):
        try:
            return os.preadv(fd, [into], offset, os.RWF_NOWAIT)
        except OSError:
            return 0
    if _preadv2 is None:
        return 0
    vector = _IoVector(ctypes.addressof(ctypes.c_char.from_buffer(into)), len(into))
    return max(0, int(_preadv2(fd, vector, 1, offset, _RWF_NOWAIT)))


def release_pages(view: memoryview) -> None:
    """Return the whole pages of `view` to the system. They lose their contents, and take no memory until written."""
    address = ctypes.addressof(ctypes.c_char.from_buffer(view))
    skipped = -address % mmap.PAGESIZE
    size = (len(view) - skipped) // mmap.PAGESIZE * mmap.PAGESIZE
    if size > 0:
        _libc.madvise(ctypes.c_void_p(address + skipped), ctypes.c_size_t(size), mmap.MADV_DONTNEED)


def file_in_memory() -> IO[bytes]:
    """A new file that has no name and lies on no disk."""
    if _memfd_create is not None and (fd := _memfd_create(b"atoll", _MFD_CLOEXEC)) >= 0:
        return os.fdopen(fd, "w+b")
    return tempfile.TemporaryFile(dir="/dev/shm")


def signal_if(pid: int, number: signal.Signals, proven: Callable[[], bool]) -> bool:
    """Send a signal if `proven()`, and return whether it was sent. Where Python and the kernel have pidfds, a process
    that gets the same pid just after the proof receives nothing."""
    try:
        handle = os.pidfd_open(pid) if hasattr(signal, "pidfd_send_signal") else None
    except AttributeError, OSError:
        handle = None
    try:
        if not proven():
            return False
        if handle is None:
            os.kill(pid, number)
        else:
            signal.pidfd_send_signal(handle, number)
    except ProcessLookupError:
        return False
    finally:
        if handle is not None:
            os.close(handle)
    return True


def die_with_parent(parent: int) -> None:
    """Have the kernel kill this process when its parent, whose pid is given, has ended."""
    _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def filter_system_calls(program: bytes) -> bool:
    """Put this thread under a seccomp filter, a BPF program, for good. Return whether the kernel has accepted it."""
    word, wanted = ctypes.c_ulong, _Filter(len(program) // 8, program)
    _libc.prctl(_PR_SET_NO_NEW_PRIVS, word(1), word(0), word(0), word(0))
    return not _libc.prctl(
        _PR_SET_SECCOMP, word(_SECCOMP_MODE_FILTER), ctypes.byref(wanted), word(0), word(0)
    )


def exists(path: Path) -> bool:
    """As `Path.exists`, but raises OSError if the disk fails or access is denied. That method and
    its siblings answer False then, and what is there would be taken for lost."""
    return _mode(path) != 0


def is_dir(path: Path) -> bool:
    """As `Path.is_dir`; raises as `exists`."""
    return stat.S_ISDIR(_mode(path))


def is_file(path: Path) -> bool:
    """As `Path.is_file`; raises as `exists`."""
    return stat.S_ISREG(_mode(path))


def _mode(path: Path) -> int:
    try:
        return path.stat().st_mode
    except ValueError:  # a zero byte in the name
        return 0
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return 0
        raise


def boot_id() -> str:
    """What tells this boot of the machine from others; "" if it is hidden."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""


def as_user(uid: int) -> dict[str, Any]:
    """The arguments of `subprocess.run` with which a program gets only the rights of this user."""
    import pwd  # Windows lacks it

    if uid == os.geteuid():
        return {}
    try:
        user = pwd.getpwuid(uid)
    except KeyError:
        return {"user": uid, "group": 65534, "extra_groups": []}  # nogroup
    return {"user": uid, "group": user.pw_gid, "extra_groups": os.getgrouplist(user.pw_name, user.pw_gid)}
