"""What large puts and gets cost one machine with four disks in CPU time, beside MinIO (docs/benchmarks.md)."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.throughput import Servers, in_turns, wait_for
from tests.support.cluster.world import FEW
from tests.support.importing.other_stores import minio_process
from tests.support.s3.comparison import Account

pytestmark = pytest.mark.figures
DISKS = 4


def servers_of(world: MachineWorld) -> Servers:
    (machine,) = world.machines
    return Servers([Account(machine.s3_url, ACCESS, SECRET)], list(map(machine.peer_pid, range(DISKS))))


def test_large_objects_beside_minio(large_path: Path, record_property: Callable[[str, object], None]) -> None:
    drives = [large_path / f"drive{number}" for number in range(DISKS)]
    with (
        minio_process(large_path / "minio", *drives, MINIO_CI_CD="on") as (root, pid),
        MachineWorld(large_path / "coded", disks=DISKS, options=(*FEW, "--code", "2+2")) as coded,
        MachineWorld(large_path / "copies", disks=DISKS) as copies,
    ):
        wait_for(lambda: root.send("PUT", "first").status == 200, "MinIO makes a bucket")
        stores = {"2+2": servers_of(coded), "copies": servers_of(copies), "MinIO": Servers([root], [pid])}
        for kind in ("put", "get"):
            rates = in_turns(*(getattr(store, kind) for store in stores.values()))
            for name, rate in zip(stores, rates, strict=True):
                record_property(
                    f"{kind}, {name}", f"{rate:.0f} MB per CPU-second, {rate / rates[-1]:.2f} of MinIO"
                )
        for store in stores.values():
            store.get(1, verify=True)
