"""P2 on real peers, checked by their system calls: a put is answered with 200 only after the syncs that make it durable.

SIGKILL keeps the kernel's page cache, so killing peers cannot show this. `early` reads the traces of all living owners and
names each put that was acknowledged too early. All times are of one clock: a sync counts from its return, an answer from
before it was written. As a control, the check must also find syncs that are left out on purpose.
"""

import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.missing_syncs import without_sync
from tests.support.storage.tools import CALL, PATH, RESUMED, UNFINISHED
from tests.support.waiting import wait_until

pytestmark = pytest.mark.skipif(not shutil.which("strace"), reason="strace: install with: make test-deps")

CALLS = "trace=read,recvfrom,recvmsg,write,writev,sendto,sendmsg,pwrite64,pwritev,openat,fsync,fdatasync"
STAMP = re.compile(r"^(?P<pid>\d+) +(?P<begin>\d+\.\d+) (?P<rest>.*)$")
TOOK = re.compile(r"<(?P<took>\d+\.\d+)>$")
RECEIVES = ("read", "recvfrom", "recvmsg")
SENDS = ("write", "writev", "sendto", "sendmsg")
WRITES = ("write", "pwrite64", "pwritev")
SYNCS = ("fsync", "fdatasync")
SMALL, CHUNKED = 700, 150_000


@dataclass(frozen=True)
class Event:
    """A successful system call on the file or socket `path`."""

    call: str
    path: str
    args: str
    begin_s: float
    end_s: float


@dataclass(frozen=True)
class Put:
    """A put as its coordinator saw it: when the request arrived, and when the answer was sent."""

    key: str
    arrived_s: float
    answered_s: float


def strace(output: Path) -> list[str]:
    """The command to run a peer under. With -D the started process becomes the peer and not strace."""
    program = shutil.which("strace")
    assert program is not None
    return [
        program,
        "-D",
        "-f",
        "--seccomp-bpf",
        "-y",
        "-ttt",
        "-T",
        "-s",
        "64",
        "-e",
        CALLS,
        "-o",
        str(output),
    ]


def events(trace: Sequence[str]) -> Iterator[Event]:
    """Yield each successful call of a trace once."""
    begun: dict[str, tuple[float, str]] = {}
    for line in trace:
        stamp = STAMP.match(line)
        if stamp is None:
            continue
        begin_s, text = float(stamp["begin"]), f"{stamp['pid']} {stamp['rest']}"
        if match := UNFINISHED.match(text):
            begun[match["pid"]] = begin_s, f"{match['call']}({match['args']}"
            continue
        if match := RESUMED.match(text):
            begin_s, start = begun.pop(match["pid"], (begin_s, ""))
            text = f"{match['pid']} {start}{text[match.start('args') :]}"
        took = TOOK.search(text)
        if not (match := CALL.match(text)) or took is None or int(match["result"]) < 0:
            continue
        found = PATH.match(match["args"])
        path = found["path"] if found else ""
        yield Event(match["call"], path, match["args"], begin_s, begin_s + float(took["took"]))


def puts(trace: Sequence[Event]) -> list[Put]:
    """Return every put of an object that was answered with 200."""
    asked: dict[str, tuple[str, float]] = {}
    found: list[Put] = []
    for event in trace:
        if event.call in RECEIVES and (match := re.search(r'"PUT (\S+/objects/\S+) HTTP', event.args)):
            asked[event.path] = match[1], event.begin_s
        elif event.call in SENDS and event.path in asked and '"HTTP/1.1 200' in event.args:
            found.append(Put(*asked.pop(event.path), event.begin_s))
    return found


def early(trace: Sequence[Event], put: Put, chunked: bool) -> list[str]:
    """Return a sentence for what this peer had not synced when the put was answered."""
    during = [e for e in trace if put.arrived_s <= e.begin_s and e.end_s <= put.answered_s]

    def syncs_after(path: str, moment_s: float) -> list[Event]:
        return [e for e in during if e.call in SYNCS and e.path == path and e.begin_s >= moment_s]

    logged = [e for e in during if e.call in WRITES and e.path.endswith("-wal")]
    row_begin_s = max((e.begin_s for e in logged if syncs_after(e.path, e.end_s)), default=None)
    if row_begin_s is None:
        return [f"{put.key}: no row was synced"]
    if not chunked:
        return []
    written = [e for e in during if e.call in WRITES and e.path.endswith(".open")]
    covers = [[s for s in syncs_after(e.path, e.end_s) if s.end_s <= row_begin_s] for e in written]
    if not covers or not all(covers):
        return [f"{put.key}: no segment was synced before the head's row"]
    synced = [covering[0] for covering in covers]
    made = [
        e for e in trace if e.call == "openat" and "O_CREAT" in e.args and e.args.find(synced[0].path) >= 0
    ]
    folder = str(Path(synced[0].path).parent)
    for creation in made:
        if not any(
            e.call == "fsync" and e.path == folder and creation.end_s <= e.begin_s and e.end_s <= row_begin_s
            for e in trace
        ):
            return [f"{put.key}: the directory of a new segment was not synced"]
    return []


def judge(traces: Mapping[int, Path], coordinator: int) -> tuple[int, list[str]]:
    """Return the number of puts, and a sentence for each traced peer that had not synced one before it was answered."""
    seen = {
        index: list(events(path.read_text(errors="replace").splitlines())) for index, path in traces.items()
    }
    stored = puts(seen[coordinator])
    complaints = [
        f"peer {index}: {line}"
        for put in stored
        for index, trace in seen.items()
        for line in early(trace, put, "/chunked-" in put.key)
    ]
    return len(stored), complaints


def traced(directory: Path, peers: int, replicas: int, missing: str = "") -> tuple[int, list[str]]:
    """Store objects through peer 0 while just a majority of the owners lives, so that each of them must sync every put.
    Return the result of `judge`."""
    traces = {index: directory / f"trace-{index}" for index in range(replicas // 2 + 1)}
    world = ClusterWorld(
        directory / "cluster", peers, replicas=replicas, options=["--chunk-size", "64KiB"],
        environment=without_sync(missing, directory) if missing else {},
        under=lambda index: strace(traces[index]) if index in traces else [],
    )  # fmt: skip
    with world:
        assert world.call("PUT", "/v1/buckets/watched", b'{"shards": 4}').status == 201
        for index in range(len(traces), peers):
            world.kill(index)
        for number in range(12):
            kind, size = (("small", SMALL), ("chunked", CHUNKED))[number % 2]
            path = f"/v1/buckets/watched/objects/{kind}-{number}"
            assert world.call("PUT", path, content(number, size), timeout_s=60.0).status == 200
            assert world.call("GET", path, timeout_s=60.0).body == content(number, size)
        pids = [world.pid(index) for index in traces]
    # strace ends later than its peer, as it still writes its trace.
    wait_until(lambda: all("+++" in last_line(path) for path in traces.values()), f"the traces of {pids} end")
    return judge(traces, 0)


def last_line(path: Path) -> str:
    return path.read_bytes()[-200:].decode(errors="replace").strip().splitlines()[-1]


def test_a_lone_peer_syncs_before_it_answers(tmp_path: Path) -> None:
    """Goal: with one replica, the peer syncs the segment, the directory of a new segment and the row before it answers."""
    assert traced(tmp_path, 1, 1) == (12, [])


def test_a_majority_syncs_before_the_answer(tmp_path: Path) -> None:
    """Goal: with two of three owners alive, both sync a put before it is answered."""
    assert traced(tmp_path, 3, 3) == (12, [])


@pytest.mark.parametrize(
    ("switch", "complaint"),
    [
        ("row", "no row was synced"),
        ("data", "no segment was synced"),
        ("directory", "the directory of a new segment was not synced"),
    ],
)
def test_the_trace_check_detects_a_sync_that_is_switched_off(
    tmp_path: Path, switch: str, complaint: str
) -> None:
    """Goal: if the sync of rows, segments or directories is switched off, the check finds it."""
    seen, complaints = traced(tmp_path, 1, 1, switch)
    assert seen == 12
    assert len(complaints) == (12 if switch == "row" else 6)
    assert all(complaint in line for line in complaints)
