"""Checks that a process is the one that a pid file names: it must hold the lock (flock) that belongs to the file.

The number alone proves nothing, because the kernel reuses pids. The lock is looked up in /proc/PID/fdinfo. Trying to take it
instead could prevent a peer from starting at that moment.
"""

import os
import signal
from pathlib import Path

from peer.base.system import signal_if


def owner_of(locked: Path, pid_file: Path) -> int | None:
    """The process that `pid_file` names, if it holds the lock on `locked`; None otherwise. Also None if its descriptors
    cannot be read, as for a process of another user."""
    pid = _pid_in(pid_file)
    return pid if pid is not None and _holds(pid, locked) else None


def signal_owner(locked: Path, pid_file: Path, number: signal.Signals) -> int | None:
    """Send a signal to the process that `owner_of` returns. Returns its pid, or None if there is none."""
    pid = _pid_in(pid_file)
    return pid if pid is not None and signal_if(pid, number, lambda: _holds(pid, locked)) else None


def _pid_in(file: Path) -> int | None:
    """The process id in a file; None if there is none."""
    try:
        pid = int(file.read_bytes().split()[0])
    except OSError, ValueError, IndexError:
        return None
    return pid if 0 < pid < 1 << 31 else None


def _holds(pid: int, locked: Path) -> bool:
    """Whether a process has `locked` open and a flock on it. False for processes of other users, whose descriptors cannot be
    read."""
    folder = f"/proc/{pid}"
    try:
        wanted = locked.stat()
        for handle in sorted(map(int, os.listdir(f"{folder}/fd"))):  # locks are taken early
            if _is_locked(folder, handle, wanted):
                return True
    except OSError:
        pass
    return False


def _is_locked(process: str, handle: int, wanted: os.stat_result) -> bool:
    """Whether descriptor number `handle` is the file `wanted` and holds a flock on it. `process`: "/proc/PID"."""
    try:
        if not os.path.samestat(os.stat(f"{process}/fd/{handle}"), wanted):
            return False
        return " FLOCK " in Path(f"{process}/fdinfo/{handle}").read_text()
    except OSError:  # closed meanwhile
        return False
