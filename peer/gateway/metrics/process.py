"""CPU, memory and open files of this process, under the names that all Prometheus client libraries use.

The collector of prometheus_client is not used: it reads /proc/stat, and returns nothing where that file is hidden, as by
systemd's `ProcSubset=pid`. This module needs only /proc/self.
"""

import math
import os
import resource
import time
from functools import cache
from pathlib import Path

from peer.base import system
from peer.gateway.metrics.families import Families, counter, gauge

STAT = Path("/proc/self/stat")
STARTED, VIRTUAL, RESIDENT = 19, 20, 21
"""Positions of fields in /proc/self/stat, where the state, which follows the name, is 0 (proc_pid_stat(5))."""


def families() -> Families:
    """The standard `process_*` metrics: CPU time, start time, memory and file descriptors."""
    fields = _stat()
    page = os.sysconf("SC_PAGE_SIZE")
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    yield counter("process_cpu_seconds", "CPU time spent, user and system, in seconds.", time.process_time())
    yield gauge("process_start_time_seconds", "When this process started, as Unix time.", _started_at_s())
    yield gauge("process_virtual_memory_bytes", "Size of the virtual memory.", int(fields[VIRTUAL]))
    yield gauge("process_resident_memory_bytes", "Memory in use.", int(fields[RESIDENT]) * page)
    yield gauge("process_open_fds", "Open file descriptors.", len(os.listdir("/proc/self/fd")))
    yield gauge(
        "process_max_fds",
        "How many file descriptors may be open.",
        math.inf if files == resource.RLIM_INFINITY else files,
    )


def _stat() -> list[str]:
    """The fields of /proc/self/stat that follow the name of the process."""
    return STAT.read_text().rpartition(")")[2].split()


@cache
def _started_at_s() -> float:
    """The start of this process as Unix time. Computed once, because the clocks drift against each other and alerts take a
    changed value for a restart."""
    booted_at_s = time.time() - time.clock_gettime(system.CLOCK_BOOTTIME)
    return booted_at_s + int(_stat()[STARTED]) / os.sysconf("SC_CLK_TCK")
