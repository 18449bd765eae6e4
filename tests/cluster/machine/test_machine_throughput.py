"""What four peers on each machine cost against one, per CPU-second (docs/benchmarks.md)."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

import pytest
import uvloop

from tests.support.effort import few
from tests.support.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.throughput import proc_sum
from tools.lab.bench.bodies import Bodies
from tools.lab.bench.target import Target, cpu_of_pid, find_target
from tools.lab.bench.workloads import BY_NAME, Plan, Runner, Workload

ROUNDS = few(1, 3)
SETTLE_S, IDLE_S = few(1, 360), few(2, 60)
PLAN = Plan(clients=128, rounds=1, seconds=1.5, warm_up_s=0.1)
WORKLOADS = (BY_NAME["s3-put-4k"], BY_NAME["s3-get-4k"], Workload("s3-get-16m", "get", 16 << 20, 4, s3=True))


class Local(Target):
    """Asking twelve peers for their CPU time would cost as much as a short round of large gets."""

    async def cpu_s(self) -> float:
        return sum(cpu_of_pid(peer.pid or 0) or 0.0 for peer in self.peers)


async def runner_of(world: MachineWorld) -> Runner:
    target = await find_target([world.machines[0].url], ACCESS, SECRET, "bench", pinned=False)
    assert len(target.s3.under_load) == len(world.machines)
    assert len({peer.pid for peer in target.peers}) == sum(len(one.disks) for one in world.machines)
    await target.make_bucket()
    assert await target.cpu_s()
    local = Local(target.peers, target.under_load, target.heads, target.chunk_bytes, target.version)
    return Runner(local, Bodies("bench", target.chunk_bytes), PLAN, lambda _: None)


async def per_cpu_second(runner: Runner, workload: Workload) -> float:
    """Requests, or MB of large ones, of one round."""
    rounds = await runner.run(workload)
    assert not any(one.errors for one in rounds)
    done = sum(one.ops for one in rounds) * (workload.size / 1e6 if workload.large else 1)
    return done / sum(one.cpu_s or 0.0 for one in rounds)


@pytest.mark.figures
def test_throughput_of_three_machines_with_one_and_with_four_disks(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """The two clusters take turns, so that a busy machine slows both alike."""

    async def measure(*worlds: MachineWorld) -> None:
        runners = [await runner_of(world) for world in worlds]
        for workload in WORKLOADS:
            turns = [[await per_cpu_second(runner, workload) for runner in runners] for _ in range(ROUNDS)]
            one, four = map(median, zip(*turns, strict=True))
            record_property(workload.name, f"one disk {one:,.0f}, four disks {four:,.0f}: {four / one:.0%}")

    with (
        MachineWorld(tmp_path / "one", 3, 1, options=()) as one,
        MachineWorld(tmp_path / "four", 3, 4, options=()) as four,
    ):
        uvloop.run(measure(one, four))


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
