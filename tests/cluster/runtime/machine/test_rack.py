"""Three machines in network namespaces, each with two disks of ext4, through all that happens to them, under load."""

import json
import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from peer.runtime.settings import DEFAULT_PORT
from tests.support.cluster.ledgers import NUMBER, Ledger, check_ledgers
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.tools import Writer
from tests.support.cluster.world import FEW
from tests.support.faults.loop_disks import Shelf, cut_off, frozen
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import NotAllowed
from tools.lab.chaos.network import Network

pytestmark = pytest.mark.slow

BUCKET = "load"
HEALS_S = 300.0


class Rack:
    """The machines all run the same line. Clients write through the first two, which are never stopped."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.network = stack.enter_context(Network(3))
        self.shelf = stack.enter_context(Shelf(directory))
        self.world = world = stack.enter_context(MachineWorld(directory, machines=3, disks=0, start=False))
        hosts = [self.network.address(number) for number in range(3)]
        for number, before in enumerate(world.machines):
            machine = world.machines[number] = Machine(
                before.place, DEFAULT_PORT, 0, before.environment, hosts[number]
            )
            # Not `ip netns exec`: its mount namespace would not see later mounts.
            machine.within = ["nsenter", f"--net=/run/netns/{self.network.namespace(number)}"]
            machine.options = [
                *FEW,
                "--join",
                ",".join(hosts),
                "--cluster-key-file",
                str(world.key_file),
                "--insecure",
            ]
            machine.environment["ATOLL_CONFIG"] = str(machine.place / "atoll.toml")
            machine.listed = True
            self.add_disk(machine)
            self.add_disk(machine)
            machine.start()
        self.machines = world.machines
        world.wait_healthy()
        self.client = stack.enter_context(world.client(0, 1))
        self.client.create_bucket(BUCKET)
        self.client.put(BUCKET, NUMBER, b"0")
        pinned = [stack.enter_context(world.client(number % 2, pin=True)) for number in range(6)]
        sizes = (3000, 3000, 100_000, 100_000)
        self.writers = [
            Writer(pinned[number], BUCKET, f"{number}/", size=size, most=100_000)
            for number, size in enumerate(sizes)
        ]
        self.ledgers = [Ledger(pinned[number], BUCKET, number) for number in (4, 5)]

    def add_disk(self, machine: Machine) -> None:
        machine.disks.append(machine.new_disk(len(machine.disks) + 1))
        self.shelf.new(machine.disks[-1])
        (machine.place / "atoll.toml").write_text(
            f"[serve]\ndata = {json.dumps([*map(str, machine.disks)])}\n"
        )

    def members(self) -> dict[str, str]:
        """Name -> id."""
        return {one["name"]: one["id"] for one in self.machines[0].json_of("/v1/cluster/nodes")["nodes"]}

    def goes_on(self) -> None:
        """Wait until every client has had further writes acknowledged."""
        for client in (*self.writers, *self.ledgers):
            client.wait_for(10)
            assert client.failure is None, f"{client.failure!r}"

    def says(self, code: str) -> Any:
        """Wait until the first machine gives this reason or warning, and return it."""
        found: list[Any] = []

        def is_said() -> bool:
            told = self.machines[0].json_of("/v1/cluster") or {"reasons": [], "warnings": []}
            found[:] = [one for one in (*told["reasons"], *told["warnings"]) if one["code"] == code]
            return bool(found)

        wait_until(is_said, f"status says {code}", HEALS_S)
        return found[0]

    def heals(self) -> None:
        def is_whole() -> bool:
            told = self.machines[0].json_of("/v1/cluster")
            return bool(told and told["verdict"] == "healthy" and told["redundancy"]["whole"])

        wait_until(is_whole, "all copies are there", HEALS_S)
        self.world.wait_healthy()
        self.goes_on()


@pytest.fixture
def rack(tmp_path: Path) -> Iterator[Rack]:
    if not shutil.which("nsenter"):
        pytest.skip("nsenter is missing")
    with ExitStack() as stack:
        try:
            made = Rack(tmp_path, stack)
        except NotAllowed as why:
            pytest.skip(f"cannot make network namespaces here: {why}")
        yield made


def a_machine_loses_its_power(rack: Rack) -> None:
    machine, before = rack.machines[2], rack.members()
    rack.network.drop(2)
    for disk in machine.disks:
        cut_off(disk)
    machine.kill()
    rack.goes_on()
    for disk in machine.disks:
        rack.shelf.remount(disk)
    rack.network.restore(2)
    machine.start()
    rack.heals()
    assert rack.members() == before


def a_disk_is_frozen(rack: Rack) -> None:
    before = rack.members()
    with frozen(rack.machines[1].disks[0]):
        rack.says("disk_slow")
        rack.goes_on()
    rack.heals()
    assert rack.members() == before


def a_disk_fails_and_is_replaced(rack: Rack) -> None:
    disk, before = rack.machines[1].disks[0], rack.members()
    cut_off(disk)
    assert str(disk) in rack.says("disk_failed")["message"]
    rack.goes_on()
    rack.shelf.unmount(disk)
    assert str(disk) in rack.says("disk_not_mounted")["message"]
    assert not any(disk.iterdir())
    rack.shelf.new(disk)
    rack.heals()
    after = rack.members()
    assert after.keys() == before.keys()
    assert [name for name in before if after[name] != before[name]] == [f"{rack.machines[1].host}-disk1"]


def a_disk_is_added(rack: Rack) -> None:
    machine, before = rack.machines[0], rack.members()
    rack.add_disk(machine)
    machine.signal(signal.SIGHUP)
    wait_until(lambda: f"{machine.host}-disk3" in rack.members(), "it has joined")
    rack.heals()
    assert rack.members().items() > before.items()


def a_disk_is_not_mounted(rack: Rack) -> None:
    machine, before = rack.machines[2], rack.members()
    disk = machine.disks[0]
    assert machine.stop() == 0
    image = rack.shelf.unmount(disk)
    machine.start().wait_ready()
    assert f"Mount {disk} on {machine.host}." in rack.says("disk_not_mounted")["remedy"]
    rack.goes_on()
    assert not any(disk.iterdir())
    rack.shelf.mount(image, disk)
    rack.heals()
    assert rack.members() == before


def two_disks_swap_their_paths(rack: Rack) -> None:
    machine, before = rack.machines[2], rack.members()
    assert machine.stop() == 0
    for image, disk in zip([*map(rack.shelf.unmount, machine.disks)], reversed(machine.disks), strict=True):
        rack.shelf.mount(image, disk)
    machine.start()
    rack.heals()
    assert rack.members() == before


def a_supervisor_is_killed(rack: Rack) -> None:
    machine, before = rack.machines[2], rack.members()
    machine.kill()
    machine.start()
    rack.heals()
    assert rack.members() == before


def test_nothing_acknowledged_is_lost_and_clients_of_living_machines_go_on(rack: Rack) -> None:
    with ExitStack() as load:
        for client in (*rack.writers, *rack.ledgers):
            load.enter_context(client)
        rack.goes_on()
        a_machine_loses_its_power(rack)
        a_disk_is_frozen(rack)
        a_disk_fails_and_is_replaced(rack)
        a_disk_is_added(rack)
        a_disk_is_not_mounted(rack)
        two_disks_swap_their_paths(rack)
        a_supervisor_is_killed(rack)
    # The only machine that has never missed a write goes, so the others must have caught up.
    rack.machines[0].kill()
    with rack.world.client(1, 2) as client:
        for writer in rack.writers:
            assert writer.check(client) > 0
        check_ledgers(client, BUCKET, rack.ledgers)
    assert "Traceback" not in rack.machines[0].log, "no disk of this one has failed"
