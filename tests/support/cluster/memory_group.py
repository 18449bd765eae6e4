"""A memory cgroup below that of the test, for the servers that it starts."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.waiting import wait_until


class MemoryGroup(NamedTuple):
    path: Path

    @property
    def within(self) -> list[str]:
        """The words before a command that is to run in the group."""
        return ["/bin/sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.path / "cgroup.procs")]

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Processes that the test starts within the block stay in the group."""
        (self.path / "cgroup.procs").write_text(str(os.getpid()))
        try:
            yield
        finally:
            (self.path.parent / "cgroup.procs").write_text(str(os.getpid()))

    @property
    def used_bytes(self) -> int:
        """What the processes have mapped, shared pages once. The kernel's caches do not count."""
        return self._count("memory.stat", "rss") + self._count("memory.stat", "mapped_file")

    @property
    def anonymous_bytes(self) -> int:
        return self._count("memory.stat", "rss")

    @property
    def kills(self) -> int:
        return self._count("memory.oom_control", "oom_kill")

    def _count(self, file: str, name: str) -> int:
        return int(dict(line.split() for line in (self.path / file).read_text().splitlines())[name])


@contextmanager
def memory_group(limit_bytes: int) -> Iterator[MemoryGroup]:
    """Needs cgroup v1: in v2, a group that has processes cannot limit the memory of its children."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    try:
        path = Path(f"/sys/fs/cgroup/memory{groups['memory']}/atoll-test-{os.getpid()}")
        path.mkdir()
    except KeyError, OSError:
        pytest.skip("needs root, and the memory controller of cgroup v1")
    try:
        (path / "memory.limit_in_bytes").write_text(str(limit_bytes))
        (path / "memory.swappiness").write_text("0")
        yield MemoryGroup(path)
    finally:
        wait_until(lambda: not (path / "tasks").read_text(), "the group's processes have ended")
        path.rmdir()
