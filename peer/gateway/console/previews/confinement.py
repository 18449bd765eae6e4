"""Takes from a worker everything but computing, and writing to the files that it has open (PREVIEW-1)."""

import os
import resource
import struct
from typing import Final

from peer.base.system import filter_system_calls
from peer.gateway.console.previews.kinds import PREVIEW_BYTES

MEMORY_BYTES: Final = 768 << 20
CPU_S: Final = 10
_PROCESSORS: Final = {"x86_64": (0, 0xC000003E), "aarch64": (1, 0xC00000B7)}
"""The column in _CALLS, and the kernel's AUDIT_ARCH."""
_CALLS: Final = {
    "write": (1, 64),
    "mmap": (9, 222),
    "mprotect": (10, 226),
    "munmap": (11, 215),
    "brk": (12, 214),
    "rt_sigreturn": (15, 139),
    "mremap": (25, 216),
    "madvise": (28, 233),
    "getpid": (39, 172),
    "getcwd": (79, 17),
    "futex": (202, 98),
    "sched_getaffinity": (204, 123),
    "clock_gettime": (228, 113),
    "exit_group": (231, 94),
    "getrandom": (318, 278),
}
_LOAD, _IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_ALLOW, _EPERM = 0x7FFF0000, 0x00050001


def confine(memory_bytes: int = MEMORY_BYTES) -> None:
    """Limit this process for good. On other processors, or without seccomp, only the resource limits hold."""
    limits = {
        resource.RLIMIT_AS: min(memory_bytes, MEMORY_BYTES),
        resource.RLIMIT_CPU: CPU_S,
        resource.RLIMIT_FSIZE: PREVIEW_BYTES,
        resource.RLIMIT_CORE: 0,
        resource.RLIMIT_NOFILE: 0,
        resource.RLIMIT_NPROC: 0,
    }
    for limit, wanted in limits.items():
        hard = resource.getrlimit(limit)[1]
        most = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
        resource.setrlimit(limit, (most, most))
    if (processor := _PROCESSORS.get(os.uname().machine)) and struct.calcsize("P") == 8:
        filter_system_calls(_program(*processor))


def _program(column: int, architecture: int) -> bytes:
    """A BPF program that fails all system calls but _CALLS."""
    numbers = [numbers[column] for numbers in _CALLS.values()]
    steps = [
        (_LOAD, 0, 0, 4),
        (_IF_EQUAL, 0, len(numbers) + 1, architecture),
        (_LOAD, 0, 0, 0),
        *((_IF_EQUAL, len(numbers) - at, 0, number) for at, number in enumerate(numbers)),
        (_RETURN, 0, 0, _EPERM),
        (_RETURN, 0, 0, _ALLOW),
    ]
    return b"".join(struct.pack("HBBI", *step) for step in steps)
