"""Real supervisors with one host name become two machines in the ring, and a disk moves between them."""

from pathlib import Path

import pytest

from peer.base.remedies import TWO_MACHINES
from peer.runtime.cluster_file import known_cluster
from peer.storage.datadir import USE_FILE
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.world import FEW
from tests.support.waiting import wait_until


def zones(machine: Machine) -> set[str]:
    return {known_cluster(disk).zone for disk in machine.disks}


@pytest.mark.slow
def test_namesakes_are_told_apart_and_an_empty_disk_follows_a_moved_one(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, machines=2, disks=2, start=False) as world:
        first, second = world.machines
        second.host = "127.0.0.2"
        for one in world.machines:
            one.options = ["--host", one.host, "--port", str(one.port), "--trial", *FEW]
            one.options += ["--cluster-key-file", str(world.key_file)]
        second.options += ["--join", first.address]
        name = zones(first.start().wait_ready())
        assert TWO_MACHINES in second.start().wait_ready().log
        wait_until(lambda: zones(second).isdisjoint(name), "the second machine has a name of its own")
        world.wait_healthy()
        other = zones(second)

        assert second.stop() == first.stop() == 0
        first.disks.append(second.disks[1].rename(first.place / "moved"))
        first.start()
        second.start()
        wait_until(lambda: zones(first) == name, "the moved disk is in the zone of its machine")
        (second.new_disk(2) / USE_FILE).touch()
        world.wait_healthy()
        assert (zones(first), zones(second)) == (name, other)
