"""A peer's own condition: which flags it raises and when, how it tests a failing disk, and what it reports."""

import asyncio
import errno
import os
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from peer.health.status.local import vitals as vitals_module
from peer.health.status.local.looplag import Standstill
from peer.health.status.local.vitals import BLOCKED, FULL, READ_ONLY, SLOW, Vitals
from peer.storage.monitor import DiskMonitor


class Seen:
    """Vitals that record what they report."""

    def __init__(self, rows: Path, segments: Path) -> None:
        self.vitals = Vitals(rows, segments)
        self.vitals.listeners.append(self)
        self.told: list[frozenset[str]] = []
        self.writes = 0

    def flags(self, flags: frozenset[str]) -> None:
        self.told.append(flags)

    def writable(self) -> None:
        self.writes += 1

    def standstill(self) -> None:
        pass


@pytest.fixture
def seen(tmp_path: Path) -> Seen:
    path = tmp_path / "atoll.db"
    path.write_bytes(b"rows")
    return Seen(path, tmp_path)


async def look_until(seen: Seen, flags: set[str]) -> None:
    """Check the disk again and again until it has these flags."""
    async with asyncio.timeout(30):
        while seen.vitals.flags != flags:
            seen.vitals.check()
            await asyncio.sleep(0.01)


@contextmanager
def refusing(monitor: DiskMonitor) -> Iterator[None]:
    """Report a refused write. The real disk takes writes, so its test write waits for the end of the context."""
    ended, try_out = threading.Event(), monitor.try_out
    monitor.refused(OSError(errno.EROFS, "Read-only file system"))
    with patch.object(monitor, "try_out", lambda path: ended.wait() and try_out(path)):
        try:
            yield
        finally:
            ended.set()


def test_flags_are_reported_only_when_they_change(seen: Seen) -> None:
    """Goal: flags are reported only when one of them changes."""
    for full in (False, True, True, False):
        seen.vitals.flag([(FULL, full)])
        seen.vitals.flag([(BLOCKED, True)])
    assert seen.told == [{BLOCKED}, {BLOCKED, FULL}, {BLOCKED}]
    assert seen.writes == 1, "when it was not full any more"


def test_the_read_only_flag_is_cleared_by_a_successful_test_write(
    seen: Seen, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the flag for a read-only disk rises at once. It falls after a successful test write, without writes by clients,
    and the workers are told."""
    monkeypatch.setattr(vitals_module, "TRY_OUT_S", 0.02)

    async def main() -> None:
        with refusing(seen.vitals.rows):
            seen.vitals.check()
            assert seen.told == [{READ_ONLY}]
            assert seen.vitals.info()["read_only"] == "Read-only file system"
        await look_until(seen, set())

    asyncio.run(main())
    assert seen.told == [{READ_ONLY}, set()] and seen.writes == 1


@pytest.fixture
def apart(tmp_path: Path) -> Iterator[Seen]:
    """Vitals with rows and segments on two file systems."""
    if not os.path.ismount("/dev/shm"):
        pytest.skip("there is no second file system here")
    (tmp_path / "rows").mkdir()
    (tmp_path / "rows" / "atoll.db").write_bytes(b"rows")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as other:
        yield Seen(tmp_path / "rows" / "atoll.db", Path(other))


def test_of_two_disks_the_read_only_one_is_named(apart: Seen, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: if the segments' disk is read-only, successful writes of rows do not clear the flag. Each disk is tested by
    itself."""
    monkeypatch.setattr(vitals_module, "TRY_OUT_S", 1e9)

    async def main() -> None:
        vitals = apart.vitals
        with refusing(vitals.segments):
            vitals.rows.wrote()
            assert not vitals.rows.read_only
            vitals.check()
            assert apart.told == [{READ_ONLY}]
            assert vitals.info()["read_only"] == "segments/: Read-only file system"
        await look_until(apart, set())  # the first trial, in the segments' directory
        assert apart.writes == 1
        with refusing(vitals.rows):
            vitals.check()
            assert vitals.info()["read_only"] == "rows/: Read-only file system"
        await look_until(apart, set())

    asyncio.run(main())


def test_of_two_disks_the_slower_one_is_named(apart: Seen, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the report names the slow disk, or the slower one of two."""
    monkeypatch.setattr(vitals_module, "TRY_OUT_S", 1e9)
    monkeypatch.setattr(apart.vitals.segments, "slow", lambda: ("write", 2.5))

    async def main() -> None:
        apart.vitals.check()
        assert apart.vitals.info()["slow"] == {"operation": "write", "took_s": 2.5, "disk": "segments/"}
        monkeypatch.setattr(apart.vitals.rows, "slow", lambda: ("commit", 4.0))
        apart.vitals.check()
        assert apart.vitals.info()["slow"] == {"operation": "commit", "took_s": 4.0, "disk": "rows/"}
        assert apart.told == [{SLOW}]

    asyncio.run(main())


def test_a_hanging_disk_is_flagged_slow_and_gets_only_one_test_write(
    seen: Seen, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `check` never waits for a disk that hangs, and at most one test write hangs with it."""
    monkeypatch.setattr(vitals_module, "TRY_OUT_S", 0.0)
    hangs, trials = threading.Event(), []

    def hang(path: Path) -> None:
        trials.append(path)
        hangs.wait(30)

    monkeypatch.setattr(seen.vitals.rows, "try_out", hang)
    monkeypatch.setattr(seen.vitals.rows, "slow", lambda: ("fsync", 31.4))

    async def main() -> None:
        await look_until(seen, {SLOW})
        for _ in range(10):
            seen.vitals.check()
            await asyncio.sleep(0.01)
        assert seen.vitals.info()["slow"] == {"operation": "fsync", "took_s": 31.4, "disk": ""}
        hangs.set()

    asyncio.run(main())
    assert len(trials) == 1 and seen.told == [{SLOW}]


def test_the_blocked_flag_is_set_while_an_event_loop_standstill_is_recent(
    seen: Seen, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the flag `blocked` stays for as long as a standstill of the event loop counts as recent."""
    monkeypatch.setattr(seen.vitals.lag, "recent", lambda: Standstill(3.2, 0.0, False))
    seen.vitals.check()
    monkeypatch.setattr(seen.vitals.lag, "recent", lambda: None)
    seen.vitals.check()
    assert seen.told == [{BLOCKED}, set()]
