"""Real peers report idle and waking disks, and let an upload wait for them. `test_sleeping_disks.py` has modelled disks."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from peer.replication.registers.coordinator import ROUND_S
from tests.support.cluster.machine_world import MachineWorld
from tests.support.faults import drowsy
from tests.support.waiting import wait_until


def test_an_upload_waits_for_the_disks_of_a_mirror(tmp_path: Path) -> None:
    hold = tmp_path / "hold"
    world = MachineWorld(tmp_path, disks=2, environment={drowsy.HOLD: str(hold)})
    (machine,) = world.machines
    machine.module = drowsy.__name__

    def all_have(*flags: str) -> bool:
        return all(node["flags"] == [*flags] for node in machine.json_of("/v1/cluster/nodes")["nodes"])

    with world, ThreadPoolExecutor(1) as thread:
        assert machine.call("PUT", "/v1/buckets/data").status == 201
        wait_until(lambda: all_have(), "the disks are in use")
        wait_until(lambda: all_have("idle"), "the disks are idle")
        assert machine.json_of("/health") == {"status": "ok"}
        hold.touch()
        put = thread.submit(machine.call, "PUT", "/v1/buckets/data/objects/key", bytes(1 << 20), 120)
        until_s = time.monotonic() + ROUND_S + 1
        wait_until(lambda: all_have("idle", "waking") and time.monotonic() > until_s, "the disks are waking")
        assert machine.json_of("/health")["waking"]
        health = machine.json_of("/v1/cluster")
        assert health["verdict"] == "healthy" and "disk_slow" not in str(health["warnings"])
        hold.unlink()
        assert put.result().status == 200
