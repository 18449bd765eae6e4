"""Goal: `atoll demo` runs its whole tour with real peers, and leaves no processes or files behind however it ends."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ports import free_base
from tests.support.waiting import wait_until

DEADLINE_S = 400.0


def start(folder: Path, *options: str) -> subprocess.Popen[str]:
    """Start the demo, with its temporary files in `folder`."""
    command = [sys.executable, "-m", "atoll", "demo", "--port", str(free_base(4)), *options]
    kept = {name: value for name, value in os.environ.items() if not name.startswith("ATOLL_")}
    return subprocess.Popen(
        command, env=kept | {"TMPDIR": str(folder)}, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )


def processes_in(folder: Path) -> list[str]:
    """The running processes whose command line names a path below this folder."""
    found = []
    for place in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = place.read_bytes()
        except OSError:
            continue
        if os.fsencode(f"{folder}/") in words:
            found.append(place.parent.name)
    return found


@pytest.mark.slow
@pytest.mark.alone
def test_the_whole_tour_succeeds_and_leaves_no_files_or_processes(tmp_path: Path) -> None:
    """Goal: the whole tour succeeds and cleans up after itself."""
    with start(tmp_path, "--fast") as tour:
        told, problem = tour.communicate(timeout=DEADLINE_S)
    assert tour.returncode == 0, told + problem
    observations = (
        "bob stored bob-files/holiday.mp4",
        r"chunk 3 hashes to partition (\d+), on peer-1, peer-2 and peer-3",
        "considers peer-2 dead",
        "considers peer-2 dead",
        r"\d+ hints wait for peer-2",
        "version 2 on peer-1 and peer-3, but version 1 on peer-2",
        "bob reads it through peer-2",
        "version 2 on peer-1, peer-2 and peer-3",
        r"reads repaired \d+ stale cop",
        r"peer-2 has caught up on \d+ hints",
        "three copies again",
        r"peer-4 2\d %",
        r"chunk 3 hashes to partition \1,",
        "ann reads her file through peer-4",
    )
    assert re.search(".*".join(observations), " ".join(told.split())), told
    assert not list(tmp_path.iterdir()) and not processes_in(tmp_path)


def test_an_interrupted_tour_leaves_no_files_or_processes(tmp_path: Path) -> None:
    """Goal: if Ctrl-C is pressed twice while peers start, the peers end and their folder is removed."""
    with start(tmp_path, "--quiet") as tour:
        wait_until(lambda: bool(processes_in(tmp_path)), "the first peer", DEADLINE_S)
        for _ in range(2):
            tour.send_signal(signal.SIGINT)
        told, problem = tour.communicate(timeout=DEADLINE_S)
    assert tour.returncode == 130 and not told, problem
    assert not list(tmp_path.iterdir()) and not processes_in(tmp_path)
