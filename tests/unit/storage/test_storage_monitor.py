"""The monitor of a disk: when a disk counts as slow, silent or read-only, and when that ends."""

import errno
import os
from pathlib import Path

import pytest

from peer.storage import monitor as monitor_module
from peer.storage.monitor import (
    IDLE_S,
    MAX_WAKING_S,
    RISE_S,
    SILENT_S,
    SLOW_S,
    STALLED_S,
    WINDOW_S,
    DiskMonitor,
)


class Clock:
    def __init__(self) -> None:
        self.now_s = 1000.0

    def __call__(self) -> float:
        return self.now_s


def measured() -> tuple[Clock, DiskMonitor]:
    clock = Clock()
    return clock, DiskMonitor(clock)


def take(clock: Clock, monitor: DiskMonitor, seconds: float, what: str = "commit") -> None:
    """Run an operation that takes `seconds`."""
    with monitor.timed(what):
        clock.now_s += seconds


def test_one_slow_operation_does_not_make_a_disk_slow() -> None:
    """Goal: one slow operation does not make a disk slow, several do. The monitor reports the slowest one."""
    clock, monitor = measured()
    take(clock, monitor, 1.5)
    for _ in range(1000):
        take(clock, monitor, SLOW_S * 0.9)
    assert monitor.slow() is None
    take(clock, monitor, 0.8)
    take(clock, monitor, 1.3, "fsync")
    assert monitor.slow() == ("fsync", pytest.approx(1.3))


@pytest.mark.parametrize(("reads_per_s", "slow"), [(120, False), (60, False), (10, True), (0, True)])
@pytest.mark.parametrize("own", [False, True])
def test_a_disk_that_serves_reads_meanwhile_is_busy_and_not_slow(
    monkeypatch: pytest.MonkeyPatch, reads_per_s: int, slow: bool, own: bool
) -> None:
    """`own`: the commit itself reads, and not other threads."""
    clock, monitor = measured()
    read = {"commit": 0, "other": 0}
    thread = "commit"
    monkeypatch.setattr(monitor_module, "bytes_read", lambda: read[thread])
    monkeypatch.setattr(monitor_module, "_bytes_read_by", lambda _: read["commit"])
    with monitor.timed("commit"):
        thread = "other"
        with monitor.reading():
            clock.now_s += 4
            read["commit" if own else "other"] += 4 * reads_per_s * 4096
        thread = "commit"
        assert (monitor.slow() is not None) is slow
    assert (monitor.slow() is not None) is slow
    assert monitor.waited_for is (reads_per_s > 0 and not own)


@pytest.mark.parametrize(("mib_per_s", "slow"), [(150, False), (60, False), (20, True)])
def test_a_sync_behind_large_writes_is_slow_only_if_they_are(mib_per_s: int, slow: bool) -> None:
    clock, monitor = measured()
    with monitor.timed("fsync"):
        for _ in range(mib_per_s):
            with monitor.timed("write", 4 << 20):
                clock.now_s += 4 / mib_per_s
    assert (monitor.slow() is not None) is slow


def test_hits_of_a_cache_that_count_as_reads_excuse_no_slow_write(monkeypatch: pytest.MonkeyPatch) -> None:
    clock, monitor = measured()
    read = 0
    monkeypatch.setattr(monitor_module, "bytes_read", lambda: read)
    with monitor.timed("fsync"):
        for _ in range(1000):
            with monitor.reading():
                read = 4096
            read = 0  # of the syncing thread
        clock.now_s += 4
    assert monitor.slow() is not None


def test_reads_do_not_excuse_a_write_that_never_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    clock, monitor = measured()
    monkeypatch.setattr(monitor_module, "bytes_read", lambda: int(clock.now_s * 120) * 4096)
    with monitor.timed("fsync"):
        with monitor.reading():
            clock.now_s += WINDOW_S + 1
        assert monitor.slow() is not None


def test_the_sync_time_is_the_median_of_the_latest_syncs() -> None:
    """Goal: `sync_s` is the median of the latest syncs and commits, so that one slow sync does not show."""
    clock, monitor = measured()
    take(clock, monitor, 3.0, "write")
    assert monitor.sync_s() is None
    for took_s in (0.001, 0.002, 3.0):
        take(clock, monitor, took_s, "fsync")
    assert monitor.sync_s() == pytest.approx(0.002)
    for _ in range(200):
        take(clock, monitor, 0.004)
    assert monitor.sync_s() == pytest.approx(0.004)


def test_a_hanging_operation_counts_as_slow_before_it_ends() -> None:
    """Goal: an operation counts as slow while it is still running."""
    clock, monitor = measured()
    with monitor.timed("fsync"):
        clock.now_s += RISE_S - 0.1
        assert monitor.slow() is None
        clock.now_s += 28.1
        assert monitor.slow() == ("fsync", pytest.approx(30.0))
    assert monitor.slow() == ("fsync", pytest.approx(30.0))


def test_a_disk_is_silent_if_none_of_its_running_operations_ends_in_time() -> None:
    """Goal: a disk is silent if operations are running and none has ended for SILENT_S. The time counts from the last one
    that ended."""
    clock, monitor = measured()
    clock.now_s += 1000.0
    assert monitor.silent() == 0.0, "nothing is asked of it"
    with monitor.timed("fsync"):
        clock.now_s += SILENT_S - 1.0
        assert monitor.silent() == 0.0
        take(clock, monitor, 2.0)
        assert monitor.silent() == 0.0
        clock.now_s += 31.0
        assert monitor.silent() == pytest.approx(31.0)
    assert monitor.silent() == 0.0


@pytest.mark.parametrize("work", [DiskMonitor.watched, DiskMonitor.reading])
def test_long_work_has_the_disk_tested_but_is_no_fault(tmp_path: Path, work) -> None:
    clock, monitor = measured()
    with work(monitor):
        for _ in range(10):
            assert not monitor.stalled()
            clock.now_s += STALLED_S
            assert monitor.stalled() and not monitor.silent() and monitor.slow() is None
            monitor.try_out(tmp_path)
    clock.now_s += STALLED_S
    assert not monitor.stalled(), "an idle disk may sleep"


def test_a_test_write_that_fails_hides_no_hang(tmp_path: Path) -> None:
    clock, monitor = measured()
    with monitor.timed("commit"):
        clock.now_s += SILENT_S
        monitor.try_out(tmp_path / "missing.db")
        assert monitor.silent() == SILENT_S


def test_a_disk_stays_slow_until_no_slow_operation_is_left_in_the_window() -> None:
    """Goal: a slow disk stays slow until WINDOW_S have passed without a slow operation, although one such operation would
    not make it slow (hysteresis)."""
    clock, monitor = measured()
    take(clock, monitor, RISE_S)
    assert monitor.slow() is not None
    for _ in range(5):
        clock.now_s += WINDOW_S - 0.2
        take(clock, monitor, SLOW_S)
        assert monitor.slow() == ("commit", pytest.approx(SLOW_S))
    clock.now_s += WINDOW_S + 0.1
    assert monitor.slow() is None
    take(clock, monitor, SLOW_S)
    assert monitor.slow() is None


def test_operations_that_run_at_once_count_once() -> None:
    """Goal: the time of operations that overlap counts once."""
    clock, monitor = measured()
    begun = [monitor.timed("write") for _ in range(8)]
    for one in begun:
        one.__enter__()
    clock.now_s += 0.6
    for one in begun:
        one.__exit__(None, None, None)
    assert monitor.slow() is None


def test_the_list_of_slow_operations_is_bounded_and_includes_failed_ones() -> None:
    """Goal: the monitor keeps at most KEPT slow operations, and failed ones count, too."""
    clock, monitor = measured()
    for _ in range(3 * monitor_module.KEPT):
        with pytest.raises(OSError, match="gone"), monitor.timed("commit"):
            clock.now_s += SLOW_S
            raise OSError("gone")
    assert len(monitor._slow) <= monitor_module.KEPT and not monitor._running
    assert monitor.slow() is not None


def test_erofs_makes_a_disk_read_only_but_enospc_and_eio_do_not() -> None:
    """Goal: EROFS makes a disk read-only; a full disk or an I/O error does not. The next successful write ends it."""
    _, monitor = measured()
    for number in (errno.ENOSPC, errno.EIO):
        assert not monitor.refused(OSError(number, os.strerror(number)))
        assert monitor.read_only == ""
    assert monitor.refused(OSError(errno.EROFS, "Read-only file system"))
    assert monitor.read_only == "Read-only file system"
    monitor.wrote()
    assert monitor.read_only == ""


def test_a_test_write_sets_or_clears_read_only_and_a_failed_sync_is_fatal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `try_out` finds out whether a disk accepts writes. A full disk leaves the former result, and a failed sync is
    reported as fatal."""
    monitor = DiskMonitor()
    file = tmp_path / "atoll.db"
    file.write_bytes(b"rows")
    monitor.refused(OSError(errno.EROFS, "before"))
    monitor.try_out(file)
    assert monitor.read_only == "" and list(tmp_path.iterdir()) == [file]

    def fail(number: int) -> None:
        def refuse(*_: object) -> None:
            raise OSError(number, os.strerror(number))

        monkeypatch.setattr(monitor_module.os, "pwrite", refuse)

    fail(errno.EROFS)
    monitor.try_out(file)
    assert monitor.read_only
    fail(errno.ENOSPC)
    monitor.try_out(file)
    assert monitor.read_only, "nothing was written, so nothing is known"
    monkeypatch.undo()

    def fail_to_sync(fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(monitor_module.os, "fdatasync", fail_to_sync)
    told: list[str] = []
    monitor.try_out(file, told.append)
    assert len(told) == 1 and "fdatasync" in told[0]


def test_a_segment_directory_is_writable_only_if_its_open_segments_are(tmp_path: Path) -> None:
    """Goal: a directory of segments counts as writable only if its open segments are writable, too."""
    monitor = DiskMonitor(place="segments/")
    monitor.refused(OSError(errno.EROFS, "before"))
    unwritable = tmp_path / "00000001.open"
    unwritable.mkdir()
    monitor.try_out(tmp_path)
    assert monitor.read_only
    unwritable.rmdir()
    (tmp_path / "00000001.open").write_bytes(b"chunks")
    monitor.try_out(tmp_path)
    assert not monitor.read_only and [file.name for file in tmp_path.iterdir()] == ["00000001.open"]


def test_operations_are_counted_by_how_long_they_took() -> None:
    """Goal: the histogram of each kind of operation counts all of them, also quick ones."""
    clock, monitor = measured()
    for seconds in (0.002, 0.002, 3.0):
        take(clock, monitor, seconds, "fsync")
    took = monitor.took["fsync"]
    assert took.count == 3 and dict(took.cumulative())["0.0025"] == 2
    assert monitor.took["commit"].count == 0


@pytest.mark.parametrize(
    ("flush_s", "written_mib", "stalls", "stall_s", "is_slow"),
    [
        pytest.param(0.01, 400, 2, 2, False, id="loaded"),
        pytest.param(0.01, 4, 2, 2, True, id="idle"),
        pytest.param(0.001, 400, 2, 2, True, id="SSD"),
        pytest.param(0.01, 4000, 4, 2, True, id="stays slow"),
        pytest.param(0.01, 4000, 1, SILENT_S + 0.1, True, id="hangs"),
    ],
)
def test_a_hard_disk_that_writes_much_may_stall(
    flush_s: float, written_mib: int, stalls: int, stall_s: float, is_slow: bool
) -> None:
    clock, monitor = measured()
    for _ in range(8):
        take(clock, monitor, flush_s)
    for _ in range(written_mib // 4):
        with monitor.timed("write", 4 << 20):
            clock.now_s += 0.04
    for _ in range(stalls - 1):
        take(clock, monitor, stall_s)
    with monitor.timed("write"):
        clock.now_s += stall_s
        assert bool(monitor.slow()) is is_slow


def test_a_spin_up_is_neither_slow_nor_silent() -> None:
    """Goal: the first operations after an idle time may take long, and leave no trace. The next ones may not."""
    clock, monitor = measured()
    assert not monitor.may_sleep()
    clock.now_s += IDLE_S
    take(clock, monitor, 0.001, "write")  # into the kernel's cache
    assert monitor.may_sleep() and not monitor.waking()
    with monitor.timed("commit"):
        with monitor.timed("fsync"):
            clock.now_s += MAX_WAKING_S - 1
            assert monitor.waking() and (monitor.slow(), monitor.silent()) == (None, 0)
        assert not monitor.may_sleep() and (monitor.slow(), monitor.silent()) == (None, 0)
    assert (monitor.slow(), monitor.sync_s()) == (None, None)
    with monitor.timed("commit"):
        clock.now_s += SILENT_S
        assert not monitor.waking() and monitor.slow() and monitor.silent()


def test_a_disk_that_does_not_wake_hangs() -> None:
    """Goal: the time for a spin-up counts from the first work, even if that is a read."""
    clock, monitor = measured()
    clock.now_s += IDLE_S
    with monitor.reading():
        clock.now_s += STALLED_S
        assert monitor.waking() and monitor.stalled()
        with monitor.timed("write"):
            clock.now_s += MAX_WAKING_S - STALLED_S
            assert not monitor.may_sleep() and monitor.slow() and monitor.silent()


def test_a_disk_that_hangs_while_in_use_never_counts_as_waking() -> None:
    clock, monitor = measured()
    clock.now_s += IDLE_S - 1
    with monitor.timed("commit"):
        clock.now_s += SILENT_S
        assert not monitor.may_sleep() and monitor.silent()
