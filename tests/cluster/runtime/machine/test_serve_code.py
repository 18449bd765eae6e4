"""`atoll serve --code`, and `atoll ring set-code` on what it has founded."""

import json
from pathlib import Path

from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.waiting import wait_until


def says(machine: Machine, text: str) -> None:
    wait_until(lambda: text in machine.log, f"{machine.name} logs {text!r} (see {machine.place}/log)")


def code_of(world: MachineWorld) -> str | None:
    return json.loads(world.atoll("ring", "set-code", "off", "--plan", "-o", "json").stdout)["outlook"][
        "before"
    ]["code"]


def test_a_machine_founds_with_a_code_which_only_the_command_changes_later(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=3, environment={"ATOLL_CODE": "4 + 2"}, start=False) as world:
        (machine,) = world.machines
        assert machine.start().exit_code() == 2
        assert "--code 4+2: 4+2 needs 6 active peers" in machine.log
        assert not any(file for disk in machine.disks for file in disk.iterdir())

        machine.start("--code", "auto")
        world.wait_healthy()
        assert code_of(world) == "2+1" and "only applies to a new cluster" not in machine.log
        unasked = world.atoll("ring", "set-code", "OFF")
        assert unasked.returncode != 0 and code_of(world) == "2+1"
        table = [line.split() for line in unasked.stderr.splitlines()]
        assert [(*row[:2], *row[-2:]) for row in table if row[:1] in (["now"], ["afterwards"])] == [
            ("now", "2+1", "1", "disk"),
            ("afterwards", "3", "1", "disk"),
        ]
        coded = world.atoll("ring", "set-code", "2", "+", "1", "--yes")
        assert coded.returncode == 0 and "share one file system" in coded.stderr

        assert machine.stop() == 0
        assert machine.start("--code", "off").exit_code() == 1
        assert "--code is off, but this cluster has 2+1" in machine.log
        machine.start("--code", "2+1").wait_ready()
        assert code_of(world) == "2+1"


def test_machines_found_with_a_code_once_they_agree_on_one_that_fits(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, machines=3, start=False) as world:
        one, two, three = world.machines
        for machine in (one.start("--code", "2+2"), two.start("--code", "2+2"), three.start()):
            says(
                machine,
                "--code is 2+2 there and off here"
                if machine is three
                else "--code is off there and 2+2 here",
            )
        assert three.stop() == 0
        three.start("--code", "2+2")
        for machine in world.machines:
            says(machine, "2+2 needs 4 active peers (disks), and the cluster has 3")
        assert three.stop() == 0
        three.disks.append(three.new_disk(2))
        three.start("--code", "2 + 2")
        world.wait_healthy()
        assert code_of(world) == "2+2" and one.json_of("/v1/cluster")["epoch"]["number"] == 1
