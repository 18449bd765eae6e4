"""The recipe "A cluster shrinks" of docs/operate.md, from five disks with five replicas and a code down to a mirror."""

import re
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.tools import MIB, content
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

MANUAL = Path(__file__).parents[4] / "docs" / "operate.md"
HEALS_S = 300.0
SIZES = (3000, 100_000, MIB // 2)


def run(world: MachineWorld, command: str) -> str:
    """Run a command, and wait for *healthy*. Return what it said about its plan."""
    done = world.atoll(*command.split())
    assert done.returncode == 0, done.stderr
    wait_until(lambda: world.atoll("health").returncode == 0, f"healthy after {command}", HEALS_S)
    return done.stderr


def test_a_cluster_shrinks_as_the_manual_says(tmp_path: Path) -> None:
    recipe = MANUAL.read_text().partition("### A cluster shrinks")[2].partition("\n## ")[0]
    three, narrower, two = re.findall(r"^ +- `atoll (ring .*?)`", recipe, re.MULTILINE)
    with MachineWorld(tmp_path, machines=3, disks=2, start=False) as world:
        del world.machines[1].disks[1:]
        for machine in world.machines:
            machine.start()
        world.wait_healthy()
        run(world, "ring set-replicas 5 --yes")
        run(world, "ring set-code 3+2 --yes")
        with world.client(0) as client:
            client.create_bucket("kept")
            for size in SIZES:
                client.put("kept", str(size), content(size, size))
        run(world, "repair start scrub")
        assert world.atoll(*narrower.split(), "--plan").returncode != 0, "the order matters"

        for name, steps in (("m3", (three, narrower)), ("m2", ("ring set-code off", two))):
            assert world.atoll("node", "remove", name, "--plan").returncode != 0
            for step in steps:
                run(world, f"{step} --yes")
            plan = run(world, f"node remove {name} --confirm {name}")
            wait_until(lambda: name not in world.atoll("node", "list").stdout, f"{name} has left", HEALS_S)  # noqa: B023

        assert "A disk may fail, but no machine." in plan
        wait_until(lambda: world.machines[0].json_of("/v1/cluster")["tolerates"] == 1, "it is a mirror")
        with world.client(0) as client:
            for size in SIZES:
                assert client.get("kept", str(size)).read() == content(size, size)
