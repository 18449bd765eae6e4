"""What a disk costs at rest, in small and large clusters and beside other stores, and how a request's cost grows."""

import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.cluster import resting
from tests.support.cluster.throughput import exact_cpu_s, proc_sum
from tests.support.effort import few
from tests.support.importing.other_stores import garage_in_homes, minio_in_homes
from tests.support.network.homes import internet
from tests.support.network.internet import Internet
from tests.support.s3.comparison import Account

pytestmark = pytest.mark.figures
OBJECTS, REQUESTS = few(50, 2000), few(10, 200)
SETTLE_S, IDLE_S = few(1, 180), few(2, 120)
MAX_PEERS_PER_CORE = 24
SMALL_RING = ("--partition-power", "8")
"""Two cores cannot take 40 peers through a change of the usual ring. At rest its size hardly matters."""
Record = Callable[[str, object], None]


def rest(net: Internet, store: str, account: Account, disks: int, record: Record) -> resting.Cost:
    resting.fill(account, OBJECTS)
    time.sleep(SETTLE_S)  # until the work that follows a start and writes has ended
    cost = resting.cost(net, disks, IDLE_S)
    for name, value in cost._asdict().items():
        record(f"{store}, each idle disk: {name}", round(value, 1))
    record(f"{store}, each idle disk: PSS in MiB", proc_sum(net.pids(), "smaps_rollup", "Pss") // disks >> 10)
    return cost


def request_ms(net: Internet, idle_cpu_s: float, send: Callable[[int], object]) -> float:
    """The CPU time of all machines for one request. `idle_cpu_s`: what they use in a second anyway."""
    pids = net.pids()
    began_s, before_s = time.monotonic(), exact_cpu_s(pids)
    with ThreadPoolExecutor(4) as pool:
        assert {reply.status for reply in pool.map(send, range(REQUESTS))} == {200}
    time.sleep(1)  # the last copies
    used_s = exact_cpu_s(pids) - before_s - idle_cpu_s * (time.monotonic() - began_s)
    return round(1000 * used_s / REQUESTS, 1)


@pytest.mark.parametrize(("machines", "disks"), [(3, 2), (6, 4), (12, 4)])
def test_atoll(tmp_path: Path, record_property: Record, machines: int, disks: int) -> None:
    if machines * disks > MAX_PEERS_PER_CORE * os.cpu_count():
        pytest.skip("so many peers cannot start on so few cores")
    with internet(machines, **resting.LAN) as net, resting.atoll(tmp_path, net, disks, SMALL_RING) as world:
        account, peers = resting.account_of(world), machines * disks
        idle_cpu_s = (
            rest(net, "Atoll (small ring)", account, peers, record_property).cpu_ms_per_s * peers / 1000
        )
        world.wait_healthy()
        with world.client(0) as client:
            client.remove_backup("usb")
        requests = {
            "put 4 KiB": lambda n: account.send("PUT", f"home/small/{n}", body=os.urandom(4096)),
            "get 4 KiB": lambda n: account.send("GET", f"home/small/{n}"),
            "put 1 MiB": lambda n: account.send("PUT", f"home/large/{n}", body=os.urandom(1 << 20)),
            "get 1 MiB": lambda n: account.send("GET", f"home/large/{n}"),
            "list 100 keys": lambda _: account.send("GET", "home", {"list-type": "2", "max-keys": "100"}),
        }
        for name, send in requests.items():
            record_property(f"{name}, CPU ms", request_ms(net, idle_cpu_s, send))


def test_atoll_on_three_machines_with_two_disks(tmp_path: Path, record_property: Record) -> None:
    with internet(**resting.LAN) as net, resting.atoll(tmp_path, net, 2) as world:
        rest(net, "Atoll (4+2, backup, alerts)", resting.account_of(world), 6, record_property)
        world.wait_healthy()


def test_minio_on_three_machines_with_two_disks(tmp_path: Path, record_property: Record) -> None:
    with internet(**resting.LAN) as net, minio_in_homes(tmp_path, net, 2) as account:
        rest(net, "MinIO (defaults)", account, 6, record_property)


def test_garage_on_three_machines_with_one_disk(tmp_path: Path, record_property: Record) -> None:
    with internet(**resting.LAN) as net, garage_in_homes(tmp_path, net, settings="") as account:
        rest(net, "Garage (defaults)", account, 3, record_property)
