"""Limits the page cache of servers, and counts what their operations cost.

A fixed limit of their cgroup would not do: at these sizes the processes' own memory varies by more than the whole cache.
So the limit is lowered for a moment whenever the cache has grown too large.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.memory_group import MemoryGroup, memory_group
from tests.support.cluster.throughput import exact_cpu_s
from tests.support.storage.spindles import Spindle, Work, work_of

MEMORY_BYTES = 8 << 30
KERNEL_BYTES = 24 << 20
"""Page tables and stacks, which the cgroup counts together with cached inodes."""
SAMPLE_S = 0.05


class Cost(NamedTuple):
    disks: Work
    backup: Work
    cpu_s: float
    peak_bytes: int

    def each(self, count: float) -> str:
        """A line of figures for one of `count` items."""
        parts = [
            f"{name} {work.seeks / count:.3f} seeks, {work.read_bytes / count / 1e3:.1f} kB read,"
            f" {work.written_bytes / count / 1e3:.1f} kB written, {work.busy_s / count * 1e3:.2f} ms"
            for name, work in (("data disks", self.disks), ("backup disk", self.backup))
            if work.busy_s
        ]
        parts += [f"CPU {self.cpu_s / count * 1e3:.3f} ms", f"peak {self.peak_bytes / 1e6:.0f} MB"]
        return f"each of {count:,.0f}: " + "; ".join(parts)


class Meter:
    def __init__(self, home: Path, group: MemoryGroup, cache_bytes: int) -> None:
        self.group, self.cache_bytes = group, cache_bytes
        self._meminfo = home / "meminfo"
        self._meminfo.write_text(f"MemTotal: {MEMORY_BYTES >> 10} kB\nMemAvailable: {cache_bytes >> 10} kB\n")
        self._cpu_s: dict[int, float] = {}
        self._peak_bytes = 0

    @property
    def within(self) -> list[str]:
        """The words before a command that is measured. Its /proc/meminfo shows the size of the cache."""
        show = 'mount --bind "$0" /proc/meminfo && exec "$@"'
        return [*self.group.within, "unshare", "--mount", "/bin/sh", "-c", show, str(self._meminfo)]

    def sample(self) -> None:
        path, own_bytes = self.group.path, self.group.anonymous_bytes
        self._peak_bytes = max(self._peak_bytes, own_bytes)
        for pid in map(int, (path / "cgroup.procs").read_text().split()):
            self._cpu_s[pid] = max(self._cpu_s.get(pid, 0.0), exact_cpu_s([pid]))
        allowed_bytes = own_bytes + KERNEL_BYTES + self.cache_bytes
        if int((path / "memory.usage_in_bytes").read_text()) > allowed_bytes:
            with suppress(OSError):  # dirty pages cannot be freed yet
                (path / "memory.limit_in_bytes").write_text(str(allowed_bytes))
            (path / "memory.limit_in_bytes").write_text(str(MEMORY_BYTES))

    def cost(
        self, action: Callable[[], object], disks: Sequence[Spindle], backup: Spindle | None = None
    ) -> Cost:
        on_disks: list[Work] = []
        self._peak_bytes, before_s = 0, sum(self._cpu_s.copy().values())
        on_backup = work_of([backup] if backup else [], lambda: on_disks.append(work_of(disks, action)))
        return Cost(on_disks[0], on_backup, sum(self._cpu_s.copy().values()) - before_s, self._peak_bytes)


@contextmanager
def metered(home: Path, cache_bytes: int) -> Iterator[Meter]:
    def watch() -> None:
        while not ended.wait(SAMPLE_S):
            meter.sample()

    with memory_group(MEMORY_BYTES) as group:
        (group.path / "memory.oom_control").write_text("1")  # a process waits until the limit is raised again
        meter, ended = Meter(home, group, cache_bytes), threading.Event()
        watcher = threading.Thread(target=watch)
        watcher.start()
        try:
            yield meter
        finally:
            ended.set()
            watcher.join()
