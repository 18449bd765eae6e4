"""Changes of the ring for whole machines, and copies that follow the number of disks, with real `atoll serve` processes."""

import re
import shlex
import shutil
from pathlib import Path
from typing import Any

import pytest

from peer.storage.datadir import USE_FILE
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.tools import content
from tests.support.cluster.world import FEW
from tests.support.waiting import wait_until

SIZES = (500, 100_000)


def fill(world: MachineWorld, count: int = 4) -> None:
    with world.client(0) as client:
        client.create_bucket("kept")
        for number in range(count):
            client.put("kept", str(number), content(number, SIZES[number % 2]))


def check(machine: Machine, count: int = 4) -> None:
    for number in range(count):
        assert machine.call("GET", f"/v1/buckets/kept/objects/{number}").body == content(
            number, SIZES[number % 2]
        )


def history(machine: Machine) -> list[tuple[int, int]]:
    """(members, replicas) of the epochs that a peer of the machine has seen, without repetitions."""
    epochs = machine.json_of("/v1/cluster/epochs")["epochs"]
    return list(dict.fromkeys((len(one["members"]), one["replicas"]) for one in epochs))


def nodes(machine: Machine) -> dict[str, Any]:
    return {one["name"]: one for one in (machine.json_of("/v1/cluster/nodes") or {}).get("nodes", ())}


def test_one_disk_of_two_goes_on_by_the_command_of_status_and_the_next_disk_is_a_copy_again(
    tmp_path: Path,
) -> None:
    with MachineWorld(tmp_path, disks=2) as world:
        machine = world.machines[0]
        fill(world)
        assert machine.stop() == 0
        shutil.rmtree(machine.disks[0])
        machine.start()

        def advice() -> re.Match[str] | None:
            return re.search(r"`atoll (recover epoch --data [^`]+)`", str(machine.json_of("/v1/cluster")))

        wait_until(advice, "status names the command")
        found = advice()
        assert found is not None and "recover epoch" in world.atoll("status").stdout
        assert machine.stop() == 0
        done = world.atoll(*shlex.split(found[1]))
        assert done.returncode == 0, done.stderr

        del machine.disks[0]
        machine.start()
        world.wait_healthy()
        check(machine)
        assert history(machine)[-1] == (1, 1)

        assert machine.stop() == 0
        machine.disks.insert(0, machine.new_disk(1))
        (machine.disks[0] / USE_FILE).touch()  # it shares its file system, so it is not taken unasked
        machine.start()
        world.wait_healthy()
        assert machine.json_of("/v1/cluster/ring")["replicas"] == 2
        check(machine)


@pytest.mark.slow
def test_a_machine_is_drained_and_removed_by_name_and_the_third_one_stays_when_dead(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, machines=4, disks=2, options=[*FEW, "--evict-after", "20s"]) as world:
        first, _, third, fourth = world.machines
        fill(world, 20)

        def settled(*states: str) -> bool:
            found = [one["ring"] for name, one in nodes(first).items() if name.startswith("m4")]
            return found == list(states) and first.json_of("/v1/cluster/ring")["epoch"]["kind"] == "final"

        drain = world.atoll("node", "drain", "m4", "--yes")
        assert (
            drain.returncode == 0 and "drain machine m4 (m4-" in drain.stdout and "Afterwards" in drain.stderr
        )
        wait_until(lambda: settled("drained", "drained"), "both disks are drained")
        assert world.atoll("node", "undrain", "m4", "--yes").returncode == 0
        world.wait_healthy()
        assert world.atoll("node", "remove", "m4", "--yes").returncode != 0, "its name must be typed"
        assert world.atoll("node", "remove", "m4", "--confirm", "m4").returncode == 0
        wait_until(settled, "both disks have left")
        fourth.kill()
        assert history(first) == [(8, 3), (6, 3)]

        third.kill()
        wait_until(
            lambda: "2 machines would be left for 3 replicas" in world.atoll("status").stdout,
            "status says why",
        )
        check(first, 20)


@pytest.mark.slow
def test_what_was_removed_while_it_was_dead_waits_for_approval(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, machines=4, disks=2, options=FEW) as world:
        first, _, _, fourth = world.machines

        def kill_and_remove(name: str, left: int) -> None:
            fourth.kill()
            wait_until(lambda: nodes(first)["m4-disk1"]["state"] == "dead", "the machine is dead")
            assert world.atoll("node", "remove", name, "--confirm", name).returncode == 0
            wait_until(lambda: len(nodes(first)) == left, "it is removed")

        kill_and_remove("m4", left=6)
        assert fourth.start().exit_code() == 0 and len(nodes(first)) == 6
        for disk in fourth.disks:
            assert f"touch {disk / USE_FILE}" in fourth.log
            (disk / USE_FILE).touch()
        fourth.start()
        world.wait_healthy(8)

        kill_and_remove("m4-disk2", left=7)
        fourth.start()
        wait_until(
            lambda: fourth.log.count("m4-disk2 was removed or replaced on request") == 2, "it stays out"
        )
        world.wait_healthy(7)
        (fourth.disks[1] / USE_FILE).touch()
        world.wait_healthy(8)


def test_a_dead_machine_of_four_is_removed_in_one_change(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, machines=4, disks=2, options=[*FEW, "--evict-after", "10s"]) as world:
        fill(world, 20)
        world.machines[3].kill()
        wait_until(lambda: len(nodes(world.machines[0])) == 6, "it is removed", 180)
        world.wait_healthy()
        assert history(world.machines[0]) == [(8, 3), (6, 3)]
        world.machines[2].kill()
        check(world.machines[0], 20)
