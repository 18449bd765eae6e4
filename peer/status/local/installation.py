"""Notices that this program could not start again, as after an upgrade of the distribution has removed its Python.

A running process keeps what it has loaded, so only a new one shows that. A trial process is started only when a file
that it depends on has changed.
"""

from __future__ import annotations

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
"""Shorter than the wait of an alert, as a trial may fail in the midst of an ordinary update."""
TRIAL_S: Final = 60.0
PROBE_CODE: Final = "import ctypes, sqlite3, ssl, zlib, msgspec"
"""The modules that need libraries of the system, and a compiled package of the environment."""
LIBRARIES: Final = "/etc/ld.so.cache"
"""Changes whenever a shared library is installed or removed."""


class Installation:
    def __init__(self, python: str, own_file: str, others: Sequence[str]) -> None:
        """`own_file`: one of Atoll's. `others`: further files whose change calls for a trial."""
        self._python, self._own_file = python, own_file
        self._watched = (python, own_file, *others)
        self._tried: object = self._versions()
        self._looked_s = self._tried_s = -math.inf
        self._trial: threading.Thread | None = None
        self._problem = ""

    def problem(self, now_s: float) -> str:
        """Why a start would fail, as of the last trial; "" if it would not. Does not wait for a trial."""
        if now_s - self._looked_s >= CHECK_INTERVAL_S and not (self._trial and self._trial.is_alive()):
            self._looked_s, versions = now_s, self._versions()
            if versions != self._tried or (self._problem and now_s - self._tried_s >= RETRY_S):
                self._tried, self._tried_s = versions, now_s
                self._trial = threading.Thread(target=self._try, name="installation", daemon=True)
                self._trial.start()
        return self._problem

    def _versions(self) -> list[tuple[int, int] | None]:
        return [_version(path) for path in self._watched]

    def _try(self) -> None:
        try:
            self._problem = self._start_problem()
        except (OSError, subprocess.SubprocessError):  # an overloaded machine proves nothing
            self._tried = None

    def _start_problem(self) -> str:
        if not os.path.exists(self._own_file):
            return "its files are gone"
        if not os.access(self._python, os.X_OK):
            return f"its Python is gone ({self._python})"
        command = [self._python, "-P", "-B", "-c", PROBE_CODE]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=TRIAL_S)
        if done.returncode < 0:
            raise subprocess.CalledProcessError(done.returncode, command)
        return f"its Python has changed or is broken ({self._python})" if done.returncode else ""


def _version(path: str) -> tuple[int, int] | None:
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_ctime_ns


_OWN: Final = Installation(sys.executable, __file__, (os.__file__, sys.prefix, LIBRARIES))
"""Made at the import, so that a peer that `atoll serve` forks later compares with the start of the service."""


def start_problem() -> str:
    return _OWN.problem(time.monotonic())
