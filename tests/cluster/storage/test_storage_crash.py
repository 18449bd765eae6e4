"""Goal: a process that is killed loses nothing that it has acknowledged, and it acknowledges nothing before it is synced.

SIGKILL leaves the kernel's page cache intact, so it does not show whether data was synced. Therefore the second half
watches the system calls: `judge` reads a trace and finds each acknowledgement that was written before something it depends
on was synced.
"""

import asyncio
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from peer.base.buffers import Buffer
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.records import Extent
from peer.storage.sqlite import SqliteRows
from tests import ROOT
from tests.support.effort import only
from tests.support.storage import child
from tests.support.storage.tools import CALL, PATH, RESUMED, UNFINISHED, unexpected

NEEDS_STRACE = pytest.mark.skipif(not shutil.which("strace"), reason="strace: install with: make test-deps")


def command(directory: Path, count: int, threads: int, *switches: str) -> list[str]:
    return [
        sys.executable,
        "-m",
        "tests.support.storage.child",
        str(directory),
        str(count),
        str(threads),
        *switches,
    ]


def run_and_kill(directory: Path, acknowledgements: int) -> list[str]:
    """Start the child, kill it with SIGKILL after so many acknowledgements, and return all lines that it wrote."""
    process = subprocess.Popen(command(directory, 0, 3), stdout=subprocess.PIPE, cwd=ROOT)
    assert process.stdout is not None
    lines: list[str] = []
    try:
        for line in process.stdout:
            lines.append(line.decode().rstrip("\n"))
            if len(lines) == acknowledgements:
                process.send_signal(signal.SIGKILL)
    finally:
        process.kill()
        process.wait()
        process.stdout.close()
    assert process.returncode == -signal.SIGKILL
    return lines


def check_everything(directory: Path, acknowledged: set[str]) -> int:
    """Open the data directory. Check that each acknowledged chunk and row is there, and that each chunk with a row has the
    right bytes. Returns the number of these chunks."""
    loop = asyncio.new_event_loop()
    rows = SqliteRows(directory / "rows" / "atoll.db", loop, fatal=unexpected)
    files = ChunkFiles(
        directory / "segments",
        options=ChunkOptions(limits=child.LIMITS),
        fatal=unexpected,
        may_sum=lambda: True,
    )
    lost: list[object] = []
    named = child.chunk_rows(rows)
    report = files.open(named, lambda *row: lost.append(row))
    buffer = Buffer(64 * child.KIB)
    try:
        assert lost == [] and report.named == len(named)
        for name, extent in named:
            assert files.read(extent, name, buffer) == extent.length
        held = dict(named)
        assert {len(name) for name in held} == {32, 34}, "chunks and fragments"
        for line in acknowledged:
            kind, number, name_hex, *place = line.split()
            data, name = child.payload_of(int(number)), bytes.fromhex(name_hex)
            if kind == "chunk":
                # A restarted child stores the same content again: the row may name a later copy.
                assert held[name] >= Extent(*map(int, place))
                assert bytes(buffer.payload(files.read(held[name], name, buffer))) == data
                assert rows.get("side", int(number) + 1) == data[:4096]
            else:
                assert rows.get("rows", b"%08d" % int(number)) == name
        for segment in files.segments():
            assert {(n, e) for n, e in named if e.segment == segment} <= set(files.scan(segment, buffer))
        return len(named)
    finally:
        files.close()
        rows.close()
        loop.close()


def test_sigkill_loses_nothing_acknowledged(tmp_path: Path) -> None:
    """Goal: a process is killed three times while it stores data, and each time every acknowledged chunk and row is
    there."""
    acknowledged: set[str] = set()
    for after in (40, 120, 90):
        lines = run_and_kill(tmp_path, after)
        assert not [line for line in lines if line.startswith("lost")]
        acknowledged |= {line for line in lines if line.startswith(("chunk", "row"))}
        assert check_everything(tmp_path, acknowledged) > 0


# --- the system calls ---


def judge(trace: Sequence[str]) -> list[str]:
    """Find the acknowledgements that were written too early, and return a sentence for each. `trace`: the output of `strace
    -f -y`.

    A file is dirty after a write, until a sync ends that began after the write. A directory is dirty after a write to a
    file that was created in it since its last sync. (A file that was created in advance, and not written yet, holds nothing
    acknowledged.) When an acknowledgement is written, nothing may be dirty. The traced process must store with one thread,
    so that everything it has written belongs to the next acknowledgement.
    """
    dirty: dict[str, int] = {}  # path -> number of the last line that wrote to it
    named: dict[str, int] = {}  # path -> number of the line that created it, until its directory is synced
    begun: dict[
        str, tuple[int, str]
    ] = {}  # pid -> number of the line where its unfinished call began, and its text
    early: list[str] = []
    for number, line in enumerate(trace):
        if match := UNFINISHED.match(line):
            begun[match["pid"]] = (number, f"{match['call']}({match['args']}")
            continue
        start = number
        if match := RESUMED.match(line):
            start, text = begun.pop(match["pid"], (number, ""))
            line = f"{match['pid']} {text}{match['args']}) = {match['result']}"
        if not (match := CALL.match(line)) or int(match["result"]) < 0:
            continue
        call, args = match["call"], match["args"]
        found = PATH.match(args)
        path = found["path"] if found else ""
        if call in ("write", "pwrite64") and re.match(r'1<[^>]*>, "(chunk|row) ', args):
            early += [f"{args[:60]}: {name} is not synced" for name in dirty]
            dirty.clear()
        elif call in ("pwrite64", "write", "pwritev") and path.endswith(("-wal", ".open")):
            dirty[path] = number
            if path in named:
                dirty[str(Path(path).parent)] = number
        elif call == "openat" and "O_CREAT" in args and path.endswith(".open"):
            named[path] = number
        elif call in ("fdatasync", "fsync"):
            if dirty.get(path, start) < start:
                del dirty[path]
            named = {n: at for n, at in named.items() if at >= start or str(Path(n).parent) != path}
    return early


def traced(directory: Path, *switches: str) -> list[str]:
    """The system calls of the child while it stores 40 chunks and 40 rows in one thread."""
    output = directory / "trace"
    store = directory / "store"
    calls = "trace=write,pwrite64,pwritev,openat,fsync,fdatasync"
    subprocess.run(
        ["strace", "-f", "-y", "-s", "64", "-e", calls, "-o", str(output), *command(store, 40, 1, *switches)],
        check=True,
        cwd=ROOT,
        stdout=subprocess.PIPE,
        timeout=120,
    )
    return output.read_text(errors="replace").splitlines()


@NEEDS_STRACE
def test_no_acknowledgement_precedes_its_sync(tmp_path: Path) -> None:
    """Goal (P2): before a chunk or row is acknowledged, the log of the database, the segment, and the directory of a new
    segment are synced."""
    trace = traced(tmp_path)
    assert judge(trace) == []
    acknowledged = [line for line in trace if re.search(r'1<[^>]*>, "(chunk|row) ', line)]
    assert len(acknowledged) == 80
    synced = " ".join(line for line in trace if "sync(" in line)
    assert ".open>" in synced and "-wal>" in synced and "/segments>" in synced


@NEEDS_STRACE
@pytest.mark.parametrize(
    ("switch", "culprit"),
    only([("--no-data-sync", ".open")], [("--no-row-sync", "-wal"), ("--no-directory-sync", "/segments")]),
)
def test_the_trace_check_detects_a_missing_sync(tmp_path: Path, switch: str, culprit: str) -> None:
    """Goal (negative controls): if one of these syncs is left out, `judge` names the file or directory that was not
    synced."""
    early = judge(traced(tmp_path, switch))
    assert early
    assert {line.split(": ")[1].split(" is ")[0].endswith(culprit) or culprit in line for line in early} == {
        True
    }
