"""Makes directories read like hard disks for real processes, SQLite included, by a preloaded library. Needs no privileges.

A read that the kernel's cache can serve is free. Any other is counted, and waits in its disk's one queue, which all threads
and processes share. It takes one turn of the queue, and one more for each further MiB.
"""

import mmap
import os
import struct
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

MOST_DISKS = 32
DISK = struct.Struct("6q464s")

SOURCE = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { MOST_DISKS = 32, NOWAIT = 8 };
struct disk { int64_t turn_ns, syncs_wait, free_at_ns, reads, bytes, on_loop; char path[464]; };
static struct disk *disks;
static int trap;

__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("SLOW_DISKS"), O_RDWR);
    void *all = mmap(NULL, MOST_DISKS * sizeof *disks, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (all != MAP_FAILED) disks = all;
    close(file);
    if (getenv("SLOW_DISKS_SIGNAL")) trap = atoi(getenv("SLOW_DISKS_SIGNAL"));
}

static struct disk *disk_of(int fd, struct stat *file) {
    char link[40], path[512];
    if (!disks || fstat(fd, file) || !S_ISREG(file->st_mode)) return NULL;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    path[length < 0 ? 0 : length] = 0;
    for (struct disk *disk = disks; disk < disks + MOST_DISKS && disk->path[0]; disk++)
        if (!strncmp(path, disk->path, strlen(disk->path))) return disk;
    return NULL;
}

static void queue(struct disk *disk, int64_t turns) {
    struct timespec at;
    while (__atomic_load_n(&disk->turn_ns, __ATOMIC_SEQ_CST) < 0) usleep(10000);
    if (!disk->turn_ns) return;
    clock_gettime(CLOCK_MONOTONIC, &at);
    int64_t now = at.tv_sec * 1000000000LL + at.tv_nsec, seen = disk->free_at_ns, end;
    do end = (seen > now ? seen : now) + turns * disk->turn_ns;
    while (!__atomic_compare_exchange_n(&disk->free_at_ns, &seen, end, 0, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST));
    at = (struct timespec){end / 1000000000, end % 1000000000};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &at, NULL) == EINTR) {}
}

/* Bytes of the range that are not cached. mincore starts no read-ahead, as a read with RWF_NOWAIT would. */
static int64_t missing(int fd, int64_t offset, int64_t end) {
    int64_t page = sysconf(_SC_PAGESIZE), start = offset / page * page, absent = 0;
    if (end <= offset) return 0;
    char *map = mmap(NULL, end - start, PROT_READ, MAP_SHARED, fd, start);
    if (map == MAP_FAILED) return 0;
    int64_t pages = (end - start + page - 1) / page;
    unsigned char *cached = malloc(pages);
    if (!mincore(map, end - start, cached))
        for (int64_t i = 0; i < pages; i++) absent += !(cached[i] & 1);
    free(cached);
    munmap(map, end - start);
    return absent * page;
}

/* Waits as the disk would. Returns 0 if the read would wait and may not. */
static int wait_for(int fd, int64_t offset, size_t size, int may_wait) {
    struct stat file;
    int error = errno;
    struct disk *disk = disk_of(fd, &file);
    if (disk && offset < 0) offset = lseek(fd, 0, SEEK_CUR);
    int64_t end = offset + size, bytes = disk ? missing(fd, offset, end < file.st_size ? end : file.st_size) : 0;
    if (bytes && may_wait) {
        __atomic_add_fetch(&disk->reads, 1, __ATOMIC_SEQ_CST);
        __atomic_add_fetch(&disk->bytes, bytes, __ATOMIC_SEQ_CST);
        if (syscall(SYS_gettid) == getpid()) {
            __atomic_add_fetch(&disk->on_loop, 1, __ATOMIC_SEQ_CST);
            if (trap) raise(trap);
        }
        queue(disk, bytes < 2 << 20 ? 1 : bytes >> 20);
    }
    errno = bytes && !may_wait ? EAGAIN : error;
    return may_wait || !bytes;
}

static void sync_waits(int fd) {
    struct stat file;
    struct disk *disk = disk_of(fd, &file);
    if (disk && disk->syncs_wait) queue(disk, 1);
}

static size_t total(const struct iovec *parts, int count) {
    size_t size = 0;
    while (count-- > 0) size += parts[count].iov_len;
    return size;
}

#define REAL(name) static __typeof__(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name)
#define PREAD(name) ssize_t name(int fd, void *into, size_t size, off_t at) { \
    REAL(name); wait_for(fd, at, size, 1); return real(fd, into, size, at); }
#define PREADV(name) ssize_t name(int fd, const struct iovec *parts, int count, off_t at) { \
    REAL(name); wait_for(fd, at, total(parts, count), 1); return real(fd, parts, count, at); }
#define PREADV2(name) ssize_t name(int fd, const struct iovec *parts, int count, off_t at, int flags) { \
    REAL(name); return wait_for(fd, at, total(parts, count), !(flags & NOWAIT)) ? real(fd, parts, count, at, flags) : -1; }
#define SENDFILE(name) ssize_t name(int to, int fd, off_t *at, size_t size) { \
    REAL(name); wait_for(fd, at ? *at : -1, size, 1); return real(to, fd, at, size); }
#define SYNC(name) int name(int fd) { REAL(name); sync_waits(fd); return real(fd); }

PREAD(pread) PREAD(pread64) PREADV(preadv) PREADV(preadv64) PREADV2(preadv2) PREADV2(preadv64v2)
SENDFILE(sendfile) SENDFILE(sendfile64) SYNC(fsync) SYNC(fdatasync)
"""


class Reads(NamedTuple):
    """Reads that missed the kernel's cache. The kernel's read-ahead is not counted."""

    reads: int
    bytes: int
    on_loop: int  # those of a process's main thread, which runs a peer's event loop


class SlowDisk:
    """One directory. It begins fast, and only counts."""

    def __init__(self, path: Path, state: memoryview) -> None:
        self.path, self._numbers = path, state[:48].cast("q")

    def limit(self, reads_per_s: float | None, *, syncs: bool = False) -> None:
        """None is no limit. With `syncs`, each fsync takes a turn, too."""
        self._numbers[0], self._numbers[1] = round(1e9 / reads_per_s) if reads_per_s else 0, syncs

    def hold(self) -> None:
        """Reads that miss the cache wait until the next `limit`."""
        self._numbers[0] = -1

    def chill(self, pattern: str = "*") -> None:
        """Drop these files from the kernel's cache, and count from zero. SQLite's own small caches stay warm."""
        for path in self.path.rglob(pattern):
            with suppress(FileNotFoundError, IsADirectoryError):
                if path.is_file():
                    with path.open("rb") as file:
                        os.fdatasync(file.fileno())
                        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        self.reset()

    def reset(self) -> None:
        self._numbers[3] = self._numbers[4] = self._numbers[5] = 0

    @property
    def counted(self) -> Reads:
        return Reads(*self._numbers[3:6])


class SlowDisks:
    """The disks of the processes that are started under `command`, or with `environment`. Disks may be added later.

    With SLOW_DISKS_SIGNAL=N in the environment, a main thread gets that signal before each read that waits: `faulthandler`
    can then show who reads.
    """

    def __init__(self, home: Path) -> None:
        library, state = home / "slow_disk.so", home / "slow_disks"
        compiler = ["cc", "-shared", "-fPIC", "-x", "c", "-", "-o", str(library), "-ldl"]
        subprocess.run(compiler, input=SOURCE, text=True, check=True)
        state.write_bytes(bytes(MOST_DISKS * DISK.size))
        with state.open("r+b") as file:
            self._state = memoryview(mmap.mmap(file.fileno(), 0))
        self._count = 0
        self.environment = {"LD_PRELOAD": str(library), "SLOW_DISKS": str(state)}
        self.command = ["/usr/bin/env", *(f"{name}={value}" for name, value in self.environment.items())]

    def add(self, directory: Path) -> SlowDisk:
        """All files below `directory` are on one disk. It need not exist yet, and must not be on tmpfs."""
        state = self._state[self._count * DISK.size :][: DISK.size]
        self._count += 1
        DISK.pack_into(state, 0, 0, 0, 0, 0, 0, 0, os.fsencode(directory.resolve()) + b"/")
        return SlowDisk(directory, state)
