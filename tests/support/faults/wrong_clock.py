"""Sets the wall clock of real processes, also while they run, by a preloaded `clock_gettime`."""

import os
import struct
import subprocess
from pathlib import Path

SOURCE = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static int (*real)(clockid_t, struct timespec *);
static volatile int64_t *ahead_s;

__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("WRONG_CLOCK") ?: "/clock/wrong_clock", O_RDONLY);
    real = dlsym(RTLD_NEXT, "clock_gettime");
    ahead_s = mmap(NULL, 8, PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = real(clock, now);
    if (!failed && clock == CLOCK_REALTIME) now->tv_sec += *ahead_s;
    return failed;
}

time_t time(time_t *into) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return into ? (*into = now.tv_sec) : now.tv_sec;
}
"""


class WrongClock:
    """The clock of the processes that are started under `command`. It begins right. A container gets it for all its
    processes with `home` at /clock, and the library in /etc/ld.so.preload."""

    def __init__(self, home: Path) -> None:
        library, self._file = home / "wrong_clock.so", home / "wrong_clock"
        compiler = ["cc", "-shared", "-fPIC", "-x", "c", "-", "-o", str(library), "-ldl"]
        subprocess.run(compiler, input=SOURCE, text=True, check=True)
        self._file.write_bytes(bytes(8))
        self.command = ["/usr/bin/env", f"LD_PRELOAD={library}", f"WRONG_CLOCK={self._file}"]

    def set(self, *, days: float) -> None:
        with self._file.open("r+b") as file:
            os.pwrite(file.fileno(), struct.pack("q", round(days * 86_400)), 0)
