"""Goal: every name that only some builds of Python have has a fallback that does the same, and one place of use."""

import mmap
import os
import re
import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest

from peer.base import system
from tests import ROOT
from tests.support.system_names import used

BUILD_DEPENDENT = re.compile(
    r"RWF_|MFD_|EFD_|TFD_|pidfd_|memfd_|eventfd|timerfd|splice|copy_file_range|getrandom|setns|unshare|statx"
    r"|O_TMPFILE|SEEK_(DATA|HOLE)|CLOCK_BOOTTIME|TCP_USER_TIMEOUT|F_OFD_|F_(ADD|GET)_SEALS"
)


@pytest.fixture(params=["this build", "old headers", "old C library"])
def build(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    if request.param != "this build":
        for module, name in ((os, "RWF_NOWAIT"), (os, "pidfd_open"), (signal, "pidfd_send_signal")):
            monkeypatch.delattr(module, name, raising=False)
    if request.param == "old C library":
        monkeypatch.setattr(system, "_preadv2", None)
        monkeypatch.setattr(system, "_memfd_create", None)
    return request.param


def test_only_one_module_uses_names_that_depend_on_the_build() -> None:
    assert ("os", "fsync") in used()
    assert {name: paths for name, paths in used().items() if BUILD_DEPENDENT.match(name[1])} == {}


def test_a_cached_read_returns_the_bytes_at_its_offset_or_none(build: str, tmp_path: Path) -> None:
    data = os.urandom(70_000)
    (tmp_path / "file").write_bytes(data)
    into = memoryview(bytearray(30_010))
    with (tmp_path / "file").open("rb") as file:
        got = system.read_cached(file.fileno(), into[10:], 4097)
        assert system.read_cached(file.fileno(), into[10:], len(data)) == 0
    assert got in (0, 30_000) and into == bytes(10) + data[4097 : 4097 + got].ljust(30_000, b"\0")
    assert system.read_cached(-1, into, 0) == 0


@pytest.mark.skipif(not hasattr(os, "RWF_NOWAIT"), reason="this build has nothing to compare with")
def test_the_c_library_reads_as_much_from_the_cache_as_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").write_bytes(bytes(9000))
    with (tmp_path / "file").open("rb") as file:
        native = system.read_cached(file.fileno(), memoryview(bytearray(10_000)), 100)
        monkeypatch.delattr(os, "RWF_NOWAIT")
        assert system.read_cached(file.fileno(), memoryview(bytearray(10_000)), 100) == native


def test_a_file_in_memory_has_no_name_and_opens_by_its_descriptor(build: str) -> None:
    with system.file_in_memory() as file:
        file.write(b"secret")
        file.flush()
        path = Path(f"/proc/self/fd/{file.fileno()}")
        assert path.read_bytes() == b"secret" and path.stat().st_nlink == 0
        assert str(path.readlink()).startswith(("/memfd:", "/dev/shm/")) and not os.get_inheritable(
            file.fileno()
        )


def test_a_signal_is_sent_only_to_a_proven_process_that_lives(build: str) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        assert not system.signal_if(process.pid, signal.SIGKILL, lambda: False)
        assert system.signal_if(process.pid, signal.SIGTERM, lambda: True)
        assert process.wait(60) == -signal.SIGTERM
    assert not system.signal_if(process.pid, signal.SIGCONT, lambda: True)


@pytest.mark.parametrize("ask", [system.exists, system.is_dir, system.is_file])
def test_a_path_that_cannot_be_examined_is_not_taken_for_missing(ask: Any, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    for path in (tmp_path, tmp_path / "file", tmp_path / "none", tmp_path / "file" / "below"):
        assert ask(path) == getattr(path, ask.__name__)()
    with pytest.raises(OSError, match="too long"):
        ask(tmp_path / ("x" * 5000))


def test_a_peer_asks_for_its_files_in_the_way_that_raises() -> None:
    paths = [
        path
        for room in ("runtime", "storage", "runtime/recovery")
        for path in (ROOT / "peer" / room).glob("*.py")
    ]
    assert (
        paths
        and [path for path in paths if re.search(r"\.(exists|is_dir|is_file)\(\)", path.read_text())] == []
    )


def test_released_pages_are_whole_ones_within_the_view() -> None:
    page = mmap.PAGESIZE
    with mmap.mmap(-1, 4 * page, flags=mmap.MAP_PRIVATE) as memory:
        memory.write(b"x" * 4 * page)
        with memoryview(memory) as view:
            system.release_pages(view[1 : page + 1])
            system.release_pages(view[page + 1 : 4 * page - 1])
        assert memory[:] == b"x" * 2 * page + bytes(page) + b"x" * page
