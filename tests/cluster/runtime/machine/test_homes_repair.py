"""Background repair between homes: on slow lines, and under the operator's limit."""

import os
import shutil
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.network.homes import in_homes, internet
from tests.support.network.internet import Internet
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

PHOTOS, PHOTO_BYTES, NOTES, NOTE_BYTES = 24, 1_000_000, 100, 20_000
CHATTER_BYTES_PER_S = 100_000
"""More than gossip, comparisons and this test's polls of the status send."""
Figure = Callable[[str, object], None]


@contextmanager
def homes(directory: Path, code: str) -> Iterator[tuple[Internet, MachineWorld]]:
    with internet(mbit=1000) as net, in_homes(directory, net, options=["--code", code]) as world:
        with world.client(0, pin=True) as client:
            client.create_bucket("box")
        yield net, world


def fill(world: MachineWorld) -> dict[str, bytes]:
    files = {f"photo{at}": os.urandom(PHOTO_BYTES) for at in range(PHOTOS)}
    files |= {f"note{at}": os.urandom(NOTE_BYTES) for at in range(NOTES)}
    with world.client(0, pin=True) as client, ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: client.put("box", key, files[key]), files))
    return files


def settle(world: MachineWorld) -> set[str]:
    """Wait until all is repaired. Return the errors and brakes that workers showed meanwhile."""
    seen: set[str] = set()

    def is_done() -> bool:
        time.sleep(1.0)  # each poll crosses the lines
        workers = (world.machines[0].json_of("/v1/cluster/workers") or {}).get("workers", [])
        seen.update(
            f"{one['worker']}: {text}"
            for one in workers
            if one["worker"] != "eviction"
            for text in (one["last_error"], one["slowed_by"])
            if text
        )
        verdict = (world.machines[0].json_of("/v1/cluster") or {}).get("verdict")
        movers = [one for one in workers if one["worker"] in ("hints", "coder", "transition", "anti-entropy")]
        return verdict == "healthy" and len(movers) == 4 * 6 and not any(one["queue"] for one in movers)

    wait_until(is_done, "all is repaired", 900)
    return seen


def empty_home(world: MachineWorld, home: int) -> None:
    machine = world.machines[home]
    machine.kill()
    for disk in machine.disks:
        shutil.rmtree(disk)
        disk.mkdir()
    machine.start()
    wait_until(
        lambda: "disk" in str((machine.json_of("/v1/cluster/nodes") or {}).get("nodes", "")), "it runs", 300
    )


def check_without_first_home(net: Internet, world: MachineWorld, files: dict[str, bytes]) -> None:
    net.shape(1000)
    world.machines[0].kill()
    with world.client(2, pin=True) as client:
        assert all(client.get("box", key).read() == data for key, data in files.items())


def needed_bytes(code: str) -> int:
    """To rebuild a home. With 4+2 each of its two disks reads four fragments."""
    return PHOTOS * PHOTO_BYTES * (1 if code == "off" else 2) + NOTES * NOTE_BYTES


@pytest.mark.parametrize("code", ["off", "4+2"])
def test_an_emptied_home_is_rebuilt_within_the_limit(
    tmp_path: Path, code: str, record_property: Figure
) -> None:
    """Its two disks share the limit, although they were made after it was set. A slow machine only sends less."""
    limit = 500_000
    with homes(tmp_path, code) as (net, world):
        files = fill(world)
        settle(world)
        assert "0.5 MB/s (4 Mbit/s)" in world.atoll("repair", "throttle", "500kB").stdout
        net.shape(100)
        began_s, before = time.monotonic(), net.sent_bytes(0, 1)
        empty_home(world, 2)
        seen = settle(world)
        took_s, sent = time.monotonic() - began_s, net.sent_bytes(0, 1) - before
        record_property(f"{code}: MB, seconds", (sent / 1e6, took_s, sorted(seen)))
        workers = world.machines[0].json_of("/v1/cluster/workers")["workers"]
        record_property(
            "moved",
            [(one["node"]["name"], one["worker"], one["bytes"]) for one in workers if one["bytes"] > 1e6],
        )
        assert PHOTOS * PHOTO_BYTES < sent < 1.05 * (limit + CHATTER_BYTES_PER_S) * took_s
        assert "anti-entropy: the limit of 0.5 MB/s (4 Mbit/s) between machines" in seen
        assert "0.5 MB/s" in world.atoll("repair", "status", machine=2).stdout
        check_without_first_home(net, world, files)


@pytest.mark.parametrize("code", ["off", "4+2"])
@pytest.mark.parametrize("event", ["offline", "emptied"])
def test_a_home_is_repaired_over_slow_lines(
    tmp_path: Path, code: str, event: str, record_property: Figure
) -> None:
    with homes(tmp_path, code) as (net, world):
        if event == "offline":
            net.drop(2)
        files = fill(world)
        if event == "emptied":
            settle(world)
        net.shape(5)
        began_s, before = time.monotonic(), net.sent_bytes()
        net.restore(2) if event == "offline" else empty_home(world, 2)
        seen = settle(world)
        took_s, sent = time.monotonic() - began_s, net.sent_bytes() - before
        record_property(f"{code}, {event}: MB, seconds", (sent / 1e6, took_s, sorted(seen)))
        assert sent < 1.2 * needed_bytes(code) + CHATTER_BYTES_PER_S * took_s
        check_without_first_home(net, world, files)
