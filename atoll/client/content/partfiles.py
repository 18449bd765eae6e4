"""Names the temporary files of downloads, and removes those that a killed download has left.

A name says which process writes the file, so that a download never removes the files of one that is still running.
"""

import os
import re
import socket
import sys
import time
import zlib
from contextlib import suppress
from functools import cache
from itertools import islice

MAX_IDLE_S = 600.0
"""A temporary file that has not changed for this long is abandoned, whoever has made it."""
MAX_SEARCHED = 2000
"""How many names of a folder the download of a single file looks at. A loop over a large folder would take too long."""
_PART = re.compile(r"\.atoll-(?:([0-9a-f]{8})_([0-9]{1,9})_)?\w+\.part")


def temporary_name() -> str:
    return f".atoll-{_machine()}_{os.getpid()}_{os.urandom(8).hex()}.part"


def is_temporary(name: str) -> bool:
    return _PART.fullmatch(name) is not None


def remove_abandoned(folder: int | str, max_names: int | None = None) -> None:
    """`folder`: a path or a descriptor. Errors are ignored, because the download does not depend on this."""
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in islice(entries, max_names):
            if match := _PART.fullmatch(entry.name):
                with suppress(OSError):
                    is_idle = time.time() - entry.stat(follow_symlinks=False).st_ctime > MAX_IDLE_S
                    if is_idle or (match[1] == _machine() and not _may_write(int(match[2]))):
                        os.unlink(entry.path, dir_fd=folder if isinstance(folder, int) else None)


@cache
def _machine() -> str:
    """Equal for processes that can see each other. Containers of one host cannot."""
    namespace = ""
    with suppress(OSError):
        namespace = os.readlink("/proc/self/ns/pid")
    return f"{zlib.crc32(os.fsencode(socket.gethostname() + namespace)):08x}"


def _may_write(pid: int) -> bool:
    if sys.platform == "win32":  # where `os.kill` would end the process
        return True
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:  # it is another user's
        pass
    return True
