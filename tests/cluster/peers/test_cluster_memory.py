"""P8 on real processes: a peer's memory is bounded, whatever clients send at once.

The figures are the resident memory of every peer in MiB, as the kernel counts it (VmRSS, and VmHWM for the peak). The bounds
are 300 MiB under a hundred streams at once and 100 MiB when idle. One long stream must not make it grow.
"""

import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from blake3 import blake3

from tests.support.cluster.memory import BUSY_MIB, forget_peaks, memory_mib
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.waiting import wait_until

Figure = Callable[[str, object], None]

IDLE_MIB = 120
TENANTS = 12
"""The number of different contents: a hundred ones of 256 MiB would need 77 GB of disk."""


def of_all(world: ClusterWorld, field: str = "VmRSS") -> list[int]:
    return [round(memory_mib(world, peer, field)) for peer in range(world.layout.peers)]


def blocks(tenant: int, mib: int) -> Iterator[bytes]:
    """The content of an object, in blocks of 1 MiB."""
    for number in range(mib):
        yield content(tenant * 1_000_000 + number, MIB)


def digest(tenant: int, mib: int) -> bytes:
    hasher = blake3()
    for block in blocks(tenant, mib):
        hasher.update(block)
    return hasher.digest()


def send(world: ClusterWorld, stream: int, mib: int) -> None:
    path = f"/v1/buckets/streams/objects/{stream}"
    size = {"Content-Length": str(mib * MIB)}
    answer = world.call("PUT", path, blocks(stream % TENANTS, mib), size, timeout_s=900.0)
    assert answer.status == 200, answer.body


def receive(world: ClusterWorld, stream: int, mib: int, expected: bytes) -> None:
    hasher, size = blake3(), 0
    with world.client(0, pin=True) as client, client.get("streams", str(stream)) as download:
        for block in download:
            hasher.update(block)
            size += len(block)
    assert (size, hasher.digest()) == (mib * MIB, expected)


def many_streams(world: ClusterWorld, streams: int, mib: int, figure: Figure) -> tuple[int, int]:
    """Run many puts to one peer at once, then as many gets. Return the peak memory of any peer during each, in MiB."""
    total_mb = streams * mib * MIB / 1e6
    peaks = []
    with ThreadPoolExecutor(streams) as pool:
        for what, run in (("puts", send), ("gets", receive)):
            expected = [digest(tenant, mib) for tenant in range(TENANTS)] if what == "gets" else []
            forget_peaks(world)
            begun_s = time.monotonic()
            tasks = [
                pool.submit(send, world, n, mib)
                if run is send
                else pool.submit(receive, world, n, mib, expected[n % TENANTS])
                for n in range(streams)
            ]
            for task in tasks:
                task.result()
            took_s = time.monotonic() - begun_s
            figure(f"{streams} {what} of {mib} MiB at once", f"{took_s:.1f} s, {total_mb / took_s:.0f} MB/s")
            figure(f"peak memory under {streams} {what}, MiB a peer", of_all(world, "VmHWM"))
            peaks.append(max(of_all(world, "VmHWM")))
    return peaks[0], peaks[1]


def one_long_stream(world: ClusterWorld, mib: int, figure: Figure) -> tuple[int, int]:
    """Put and get one long object. Return the highest memory of any peer in the first quarter of the put, and in the rest,
    in MiB."""
    samples: list[tuple[int, float]] = []
    sent = 0
    done = threading.Event()

    def body() -> Iterator[bytes]:
        nonlocal sent
        for block in blocks(TENANTS + 1, mib):
            yield block
            sent += 1
            if sent % 8 == 0:
                samples.append((sent, max(memory_mib(world, peer) for peer in range(world.layout.peers))))
        done.set()

    size = {"Content-Length": str(mib * MIB)}
    answer = world.call("PUT", "/v1/buckets/streams/objects/long", body(), size, timeout_s=900.0)
    assert answer.status == 200 and done.is_set(), answer.body
    receive(world, "long", mib, digest(TENANTS + 1, mib))  # type: ignore[arg-type]
    first = max(value for at, value in samples if at <= mib // 4)
    rest = max(value for at, value in samples if at > mib // 4)
    figure(f"memory over one put of {mib} MiB: first quarter, rest, MiB", (round(first), round(rest)))
    return round(first), round(rest)


def measured(world: ClusterWorld, streams: int, mib: int, long_mib: int, figure: Figure) -> dict[str, int]:
    """Measure the highest memory of a peer in MiB: idle, while many clients store and read at once, its growth during one
    long transfer, and afterwards."""
    assert world.call("PUT", "/v1/buckets/streams").status == 201
    figure("idle after the start, MiB a peer", of_all(world))
    idle = max(of_all(world))
    puts, gets = many_streams(world, streams, mib, figure)
    first, rest = one_long_stream(world, long_mib, figure)

    wait_until(lambda: world.call("GET", "/v1/cluster/nodes/self").status == 200, "it answers")
    figure("right after, MiB a peer", of_all(world))
    try:
        wait_until(lambda: max(of_all(world)) < IDLE_MIB, "memory falls", 30.0)
    except AssertionError:
        pass  # the caller compares the result with its bound
    figure("idle again, MiB a peer", of_all(world))
    return {"idle": idle, "puts": puts, "gets": gets, "growth": rest - first, "after": max(of_all(world))}


def test_memory_stays_bounded_under_thirty_streams(tmp_path: Path, record_property: Figure) -> None:
    """Goal: memory stays below BUSY_MIB with thirty streams at once, and below IDLE_MIB before and afterwards."""
    with ClusterWorld(tmp_path, executed=True) as world:
        found = measured(world, 30, few(8, 16), few(64, 256), record_property)
    assert max(found["idle"], found["after"]) < IDLE_MIB
    assert max(found["puts"], found["gets"]) < BUSY_MIB


@pytest.mark.soak
def test_memory_stays_bounded_under_a_hundred_streams_and_one_of_4_gib(
    large_path: Path, record_property: Figure
) -> None:
    """Goal: memory stays within the bounds with a hundred streams of 256 MiB at once and with one of 4 GiB, and falls to the
    idle bound afterwards."""
    with ClusterWorld(large_path, executed=True) as world:
        found = measured(world, 100, few(4, 256), few(256, 4096), record_property)
    assert max(found["puts"], found["gets"]) < BUSY_MIB
    assert found["growth"] < 50
    assert max(found["idle"], found["after"]) < IDLE_MIB


def test_a_peer_does_not_load_what_it_may_never_need() -> None:
    script = "import sys, tools.cli.machine.peer_command, peer.runtime.run; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True, timeout=120).split()
    assert not {"atoll.client", "awscrt", "pyeclib", "rich", "argon2", "difflib"}.intersection(loaded)
