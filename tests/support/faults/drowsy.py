"""Real peers whose disks count as idle sooner: `python -m tests.support.faults.drowsy ...` is `atoll ...` with IDLE_S.

Status shows their flag `idle`. Their writes and syncs wait for as long as the file exists that the variable HOLD names.
"""

import os
import runpy
import time
from collections.abc import Iterator
from contextlib import contextmanager

from peer.health.status import members
from peer.storage import monitor

IDLE_S = 3.0
HOLD = "TEST_HOLD_DISKS"
_timed = monitor.DiskMonitor.timed


@contextmanager
def _held(disk: monitor.DiskMonitor, what: str, written_bytes: int = 0) -> Iterator[None]:
    with _timed(disk, what, written_bytes):
        while os.path.exists(os.environ.get(HOLD, "")):
            time.sleep(0.05)
        yield


if __name__ == "__main__":
    monitor.IDLE_S, monitor.DiskMonitor.timed, members.IDLE = IDLE_S, _held, ""
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
