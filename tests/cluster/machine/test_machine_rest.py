"""What three machines with four disks cost at their start and at rest."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.throughput import proc_sum
from tests.support.effort import few
from tools.lab.bench.target import cpu_of_pid

SETTLE_S, IDLE_S = few(1, 360), few(2, 60)


@pytest.mark.figures
def test_start_and_rest_of_three_machines_with_four_disks(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    began_s = time.monotonic()
    with MachineWorld(tmp_path, 3, 4, options=()) as world:
        record_property("from the start to healthy, s", round(time.monotonic() - began_s, 1))
        assert world.machines[0].json_of("/v1/cluster")["epoch"]["number"] == 1
        peers = [machine.peer_pid(disk) for machine in world.machines for disk in range(4)]
        everybody = [*peers, *(machine.process.pid for machine in world.machines if machine.process)]

        def used() -> tuple[float, int]:
            return sum(cpu_of_pid(pid) or 0.0 for pid in everybody), proc_sum(peers, "io", "write_bytes")

        time.sleep(SETTLE_S)  # until the work that follows a start has ended
        before = used()
        time.sleep(IDLE_S)
        after = used()
        record_property("idle: share of a core", f"{(after[0] - before[0]) / IDLE_S:.1%}")
        record_property("idle: bytes written", after[1] - before[1])
        record_property(
            "idle: PSS of a peer, MiB", proc_sum(peers, "smaps_rollup", "Pss") // len(peers) >> 10
        )
