"""How much memory the machine has, and how its peers divide that among buffers and caches."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple

MB = 10**6
BASE_BYTES, DISK_BYTES = 150 * MB, 200 * MB
"""The least memory for a machine under load: once, and for each disk."""
MIN_SCALE = 3 / 8
"""The part of their full sizes that buffers and caches have with the least memory."""
SUPERVISOR_BYTES, IDLE_BYTES, LOAD_BYTES = 50 * MB, 130 * MB, 215 * MB
"""What previews must leave. A peer takes IDLE_BYTES with its idle children, and LOAD_BYTES more with pools of full size."""
MACHINE_CHUNKS, MIN_CHUNKS = 16, 4
LIMIT_FILES = {"cgroup": ("memory.limit_in_bytes",), "cgroup2": ("memory.max", "memory.high")}


class Budget(NamedTuple):
    """The memory of a machine, of which each of its `peers` has an equal share."""

    memory_bytes: int
    peers: int = 1

    def scaled(self, full: int) -> int:
        """The size of a peer's pool or cache that has the size `full` where memory is plentiful."""
        plenty = (self.memory_bytes - BASE_BYTES) / (self.peers * DISK_BYTES)
        return min(full, max(1, round(full * MIN_SCALE * max(1, plenty))))

    @property
    def chunks_at_once(self) -> int:
        """How many full chunks a peer stores at once for clients. More would only lengthen the disks' queues."""
        return max(MIN_CHUNKS, self.scaled(MACHINE_CHUNKS) // self.peers)

    @property
    def spare_bytes(self) -> int:
        """What the peers leave under load."""
        return max(
            0, self.memory_bytes - SUPERVISOR_BYTES - self.peers * (IDLE_BYTES + self.scaled(LOAD_BYTES))
        )

    @property
    def least_bytes(self) -> int:
        return BASE_BYTES + self.peers * DISK_BYTES

    def warnings(self) -> Iterator[str]:
        if self.memory_bytes < (least := self.least_bytes):
            yield (
                f"Atoll may use only {self.memory_bytes // MB} MB of memory here, so the kernel may kill a peer"
                f" under load; give the machine, container or service at least {least // MB} MB"
                f" ({BASE_BYTES // MB} MB, and {DISK_BYTES // MB} MB for each disk)"
            )


PLENTY = Budget(1 << 60)


def memory_bytes(process: Path = Path("/proc/self")) -> int:
    """The machine's memory, or the lowest limit of this process's cgroup and its parents if that is less."""
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    with suppress(OSError, ValueError, IndexError):  # LXC shows its limit only here
        limits.append(int((process.parent / "meminfo").read_text().split("MemTotal:")[1].split()[0]) << 10)
    with suppress(OSError, ValueError):
        for file in _limit_files(process):
            with suppress(OSError, ValueError):  # absent, or "max"
                limits.append(int(file.read_text()))
            # Only v1 tells the limits of parents that a container cannot see.
            with suppress(OSError, IndexError):
                stat = file.with_name("memory.stat").read_text()
                limits.append(int(stat.split("hierarchical_memory_limit")[1].split()[0]))
    return min(limits)


def _limit_files(process: Path) -> Iterator[Path]:
    groups = {}
    for line in os.fsdecode((process / "cgroup").read_bytes()).splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or "memory" in controllers.split(","):
            groups["cgroup" if controllers else "cgroup2"] = PurePosixPath(path)
    for line in os.fsdecode((process / "mountinfo").read_bytes()).splitlines():
        root, mount = line.split(" ")[3:5]
        kind = line.partition(" - ")[2].partition(" ")[0]
        if kind in groups:
            # A container's mount begins at its own group.
            own = groups[kind].relative_to(root) if groups[kind].is_relative_to(root) else PurePosixPath()
            yield from (
                Path(mount, group, name) for group in (own, *own.parents) for name in LIMIT_FILES[kind]
            )
