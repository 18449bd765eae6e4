"""What a disk keeps of the times and modes of files. `peer.base.filetimes` keeps them in the metadata of objects."""

import os
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from atoll.client.content.partfiles import temporary_name
from tools.clikit.folders import POSIX_KINDS, file_system

COARSEST_NS = 2 * 10**9
"""The precision of times on FAT."""
_PROBE_NS = 1_700_000_002 * 10**9 - 1
"""One ns before an even second. A disk rounds it down by 1 ns less than its precision, which reveals that precision."""


class Disk(NamedTuple):
    precision_ns: int
    has_modes: bool


EXACT = Disk(precision_ns=1, has_modes=True)


def probe(folder: Path) -> Disk:
    """Try the disk with a temporary file. If it cannot be written, times count as exact, and its type decides on modes."""
    with suppress(OSError), ExitStack() as cleanup:
        (path := folder / temporary_name()).touch(0o600, exist_ok=False)
        cleanup.callback(path.unlink)
        set_modified(str(path), _PROBE_NS)
        with suppress(OSError):
            path.chmod(0o641)  # no mount option gives all files this mode
        status = path.stat()
        precision_ns = _PROBE_NS + 1 - status.st_mtime_ns
        return Disk(precision_ns if 0 < precision_ns <= COARSEST_NS else 1, status.st_mode & 0o777 == 0o641)
    return Disk(1, sys.platform == "darwin" or file_system(str(folder)) in POSIX_KINDS)


class Disks:
    """Probes each disk once."""

    def __init__(self) -> None:
        self._known: dict[int, Disk] = {}

    def of(self, folder: Path) -> Disk:
        try:
            device = folder.stat().st_dev
        except OSError:  # the folder is gone
            return EXACT
        if device not in self._known:
            self._known[device] = probe(folder)
        return self._known[device]


def same_time(one: int, other: int, precision_ns: int) -> bool:
    return one // precision_ns == other // precision_ns


def set_modified(handle: int | str, modified: int) -> None:
    """Set the modification and access times of a descriptor or path (ns since 1970). Errors are ignored, as some
    file systems cannot store it."""
    with suppress(OSError, OverflowError):
        os.utime(handle, ns=(modified, modified))
