"""What a code costs in CPU time and bytes, beside copies and beside MinIO (docs/benchmarks.md)."""

import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.steps import metric, storage
from tests.support.cluster.throughput import BUCKET, Servers, in_turns, own_network, proc_sum
from tests.support.cluster.tools import MIB
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.importing.other_stores import minio_cluster
from tests.support.waiting import wait_until
from tools.lab.bench.workloads import LARGE

pytestmark = pytest.mark.figures

Figure = Callable[[str, object], None]

HOSTS = ("198.18.0.1", "198.18.0.2", "198.18.0.3")
LONG_S = 600.0


def compare(figure: Figure, clusters: dict[str, Servers]) -> None:
    for kind in ("put", "get"):
        rates = in_turns(*(getattr(one, kind) for one in clusters.values()))
        figure(f"{kind}, MB per CPU-second", dict(zip(clusters, map(round, rates), strict=True)))
    for name, one in clusters.items():
        one.get(2, verify=True)
        written = proc_sum(one.pids, "io", "write_bytes")
        figure(f"{name}: bytes written for each byte", round(written / one.data_bytes, 3))
    figure("load of the machine", os.getloadavg())


def allocated(directory: Path) -> int:
    return sum(file.stat().st_blocks * 512 for file in directory.rglob("*"))


def test_three_peers_beside_copies_and_minio(large_path: Path, record_property: Figure) -> None:
    with (
        own_network(*HOSTS),
        minio_cluster(large_path / "minio", HOSTS) as minio,
        ClusterWorld(large_path / "copies", options=FEW, executed=True) as copies,
        ClusterWorld(large_path / "coded", options=FEW, executed=True) as coded,
    ):
        coded.set_code("2+1")
        clusters = {"copies": Servers.of(copies), "2+1": Servers.of(coded), "MinIO": Servers(*minio)}
        compare(record_property, clusters)
        assert 1.5 <= allocated(large_path / "minio") / clusters["MinIO"].data_bytes < 1.52, "it runs 2+1"


@contextmanager
def three_machines(directory: Path) -> Iterator[ClusterWorld]:
    """Six running peers, two in each zone. A seventh may join the first zone."""
    world = ClusterWorld(
        directory,
        7,
        options=FEW,
        executed=True,
        under=lambda at: ["/usr/bin/env", f"ATOLL_ZONE=m{at // 2 % 3}"],
    )
    with closing(world):
        for peer in range(6):
            world.start(peer)
            world.wait_ready(peer)
        yield world


def settle(world: ClusterWorld, servers: Servers) -> float:
    """Wait until all data is coded and in its seats. Returns the bytes stored for each byte."""
    running = list(filter(world.running, range(world.layout.peers)))
    stored = 0.0

    def done() -> bool:
        nonlocal stored
        time.sleep(2)  # asking costs the peers CPU time, too
        if not (world.json_of("/v1/cluster").get("coding") or {}).get("done"):
            return False
        stored = sum(storage(world, one)["live_bytes"] for one in running) / servers.data_bytes
        return stored <= 1.52

    wait_until(done, "all data has its form", LONG_S)
    return stored


def read_for_a_range(servers: Servers) -> list[float]:
    """The MiB that each peer reads from its files for 4 KiB of an object."""
    before = [proc_sum([pid], "io", "rchar") for pid in servers.pids]
    got = servers.accounts[0].send("GET", f"{BUCKET}/0", headers={"range": "bytes=5000000-5004095"})
    assert len(got.body) == 4096
    after = [proc_sum([pid], "io", "rchar") for pid in servers.pids]
    return [round((now - then) / MIB, 2) for now, then in zip(after, before, strict=True)]


def kill_a_machine(world: ClusterWorld, servers: Servers) -> None:
    """Kill the two peers that no client talks to, during puts and gets. These raise if a request fails."""
    stored = storage(world, 5)["live_bytes"]
    del servers.pids[4:]
    with ThreadPoolExecutor(2) as threads:
        loads = [threads.submit(servers.get, 8, verify=True), threads.submit(servers.put)]
        wait_until(lambda: storage(world, 5)["live_bytes"] > stored or loads[1].done(), "the puts have begun")
        world.kill(4)
        world.kill(5)
    for load in loads:
        load.result()


def add_a_disk(world: ClusterWorld, servers: Servers) -> float:
    """Returns the bytes that it is sent, divided by those that it keeps."""

    def decoded() -> float:
        running = filter(world.running, range(world.layout.peers))
        return sum(metric(world, one, 'chunk_events_total{event="decoded"}') for one in running)

    before = decoded()
    world.start(6)
    world.wait_ready(6, LONG_S)
    wait_until(lambda: storage(world, 6)["live_bytes"] > LARGE, "fragments move", LONG_S)
    settle(world, servers)
    assert decoded() == before
    return metric(world, 6, 'rpc_received_bytes_total{kind="bulk"}') / storage(world, 6)["live_bytes"]


def test_six_peers_beside_copies(large_path: Path, record_property: Figure) -> None:
    with three_machines(large_path / "copies") as plain, three_machines(large_path / "coded") as world:
        world.set_code("4+2")
        copies, coded = Servers.of(plain), Servers.of(world)
        compare(record_property, {"copies": copies, "4+2": coded})
        record_property("4+2: bytes stored for each byte", round(settle(world, coded), 3))
        record_property("MiB that the peers read for a range of 4 KiB", read_for_a_range(coded))

        kill_a_machine(world, coded)
        rates = list(map(round, in_turns(copies.get, coded.get)))
        record_property("get, MB per CPU-second: copies, 4+2 without a machine", rates)
        world.close()

        began_s = copies.cpu_s()
        plain.set_code("4+2")
        settle(plain, copies)
        rate = copies.data_bytes / 1e6 / (copies.cpu_s() - began_s)
        record_property("coding of copies, MB per CPU-second", round(rate))
        record_property("a new disk: bytes sent for each that it keeps", round(add_a_disk(plain, copies), 2))
