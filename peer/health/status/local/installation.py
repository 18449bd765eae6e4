"""Detects that Atoll could not start again, for example because a distribution upgrade has removed its Python.

A running process keeps what it has loaded, so only a new process reveals this. Such a probe is started only when one of the
files that it depends on has changed.
"""

import math
import os
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from typing import Final

CHECK_INTERVAL_S: Final = 5.0
RETRY_S: Final = 20.0
"""A probe may fail in the middle of an ordinary update, so it is repeated before an alert would be sent."""
PROBE_TIMEOUT_S: Final = 60.0
PROBE_CODE: Final = "import compression.zstd, ctypes, sqlite3, ssl, zlib, msgspec"
"""Imports the modules that need system libraries, and one compiled package of the virtual environment."""
LINKER_CACHE: Final = "/etc/ld.so.cache"
"""Changes whenever a shared library is installed or removed."""


class Installation:
    def __init__(self, python: str, own_file: str, others: Sequence[str]) -> None:
        """`own_file` is any file of Atoll. A change to it, to `python` or to one of `others` triggers a probe."""
        self._python, self._own_file = python, own_file
        self._watched = (python, own_file, *others)
        self._probed_versions: object = self._versions()
        self._checked_s = self._probed_s = -math.inf
        self._probe_thread: threading.Thread | None = None
        self._problem = ""

    def problem(self, now_s: float) -> str:
        """Why a start would fail, as of the last probe; "" if it would not. May start a probe, but does not wait for it."""
        if now_s - self._checked_s >= CHECK_INTERVAL_S and not (
            self._probe_thread and self._probe_thread.is_alive()
        ):
            self._checked_s, versions = now_s, self._versions()
            if versions != self._probed_versions or (self._problem and now_s - self._probed_s >= RETRY_S):
                self._probed_versions, self._probed_s = versions, now_s
                self._probe_thread = threading.Thread(target=self._probe, name="installation", daemon=True)
                self._probe_thread.start()
        return self._problem

    def _versions(self) -> list[tuple[int, int] | None]:
        return [_file_version(path) for path in self._watched]

    def _probe(self) -> None:
        try:
            self._problem = self._start_problem()
        except OSError, subprocess.SubprocessError:  # an overloaded machine proves nothing
            self._probed_versions = None  # probe again at the next check

    def _start_problem(self) -> str:
        if not os.path.exists(self._own_file):
            return "its files are gone"
        if not os.access(self._python, os.X_OK):
            return f"its Python is gone ({self._python})"
        command = [self._python, "-P", "-B", "-c", PROBE_CODE]
        result = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=PROBE_TIMEOUT_S
        )
        if result.returncode < 0:  # killed by a signal
            raise subprocess.CalledProcessError(result.returncode, command)
        return f"its Python has changed or is broken ({self._python})" if result.returncode else ""


def _file_version(path: str) -> tuple[int, int] | None:
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_ctime_ns


_INSTALLATION: Final = Installation(sys.executable, __file__, (os.__file__, sys.prefix, LINKER_CACHE))
"""Created on import, so that a peer that `atoll serve` forks later compares with the files as of the service's start."""


def start_problem() -> str:
    return _INSTALLATION.problem(time.monotonic())
