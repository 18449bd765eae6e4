"""Directories that are not simply one disk each: on one file system, with their rows on a common SSD, or on mergerfs."""

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.faults.loop_disks import Shelf, cut_off
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

HEALS_S = 300.0


def status(machine: Machine, **fields: object) -> dict[str, Any]:
    """Wait until the status has these fields."""
    told: dict[str, Any] = {}

    def holds() -> bool:
        told.update(machine.json_of("/v1/cluster") or {})
        return all(told.get(name) == value for name, value in fields.items())

    wait_until(holds, f"status says {fields} (see {machine.place}/log)", HEALS_S)
    return told


def obey(machine: Machine) -> None:
    """Run the last command of the log that creates a file."""
    subprocess.run(["sh", "-c", re.findall(r"`([^`\n]*touch [^`]+)`", machine.log)[-1]], check=True)


@pytest.mark.parametrize("foreign", [False, True])
def test_a_mirror_of_two_directories_goes_on_when_one_is_removed(tmp_path: Path, foreign: bool) -> None:
    """`foreign`: other files take its place."""
    with MachineWorld(tmp_path, disks=2) as world, world.client() as client:
        machine, body = world.machines[0], bytes(range(256)) * 1000
        client.create_bucket("kept")
        client.put("kept", "before", body)
        status(machine, verdict="healthy", tolerates=1)
        shutil.rmtree(machine.disks[1])
        if foreign:
            (machine.disks[1] / "photos").mkdir(parents=True)
        wait_until(lambda: "goes on alone" in machine.log, "the other disk goes on")
        client.put("kept", "after", body)
        assert machine.call("GET", "/v1/buckets/kept/objects/before").body == body
        if not foreign:
            obey(machine)
            status(machine, verdict="healthy", tolerates=1)


def test_rows_on_a_common_disk_count_as_a_risk_unless_it_is_a_mirror(tmp_path: Path) -> None:
    with Shelf(tmp_path) as shelf, MachineWorld(tmp_path, disks=4, start=False) as world:
        machine = world.machines[0]
        ssd = machine.new_disk(9)
        for disk in (*machine.disks, ssd):
            shelf.new(disk)
        machine.options.remove("--trial")
        machine.options += ["--rows", str(ssd)]
        assert machine.start().exit_code() == 2 and f"if {ssd} is a mirror" in machine.log
        obey(machine)
        status(machine.start(), verdict="healthy", tolerates=1, warnings=[])

        assert machine.stop() == 0
        (ssd / "mirrored").unlink()
        status(machine.start(), verdict="healthy", tolerates=0)
        told = " ".join(world.atoll("status").stdout.split())
        assert f"4 disks keep their databases in {ssd}" in told and "a disk may" not in told

        cut_off(ssd)
        assert world.atoll("bucket", "create", "late").returncode
        wait_until(lambda: f"its database in {ssd}" in machine.log, "the log names the SSD")
        assert "under the new id" not in machine.log, "an I/O error is no damage of the databases"
        machine.kill()
        image = shelf.unmount(ssd)
        machine.start()
        wait_until(lambda: "no other disk has the metadata" in machine.log, "the log says what is lost")
        assert "from the others" not in machine.log

        shelf.mount(image, ssd)
        for disk in machine.disks:
            (disk / "use-this-disk").touch()
        status(machine, verdict="healthy")


@pytest.mark.skipif(not shutil.which("mergerfs"), reason="mergerfs: install with: make test-deps")
@pytest.mark.parametrize("cache", ["partial", "off"])
def test_a_directory_on_mergerfs_is_warned_of_or_refused_with_the_cause(tmp_path: Path, cache: str) -> None:
    """Without its cache, only newer versions of mergerfs have a shared mmap."""
    with MachineWorld(tmp_path, start=False) as world:
        machine = world.machines[0]
        pool, branches = machine.disks[0], f"{machine.new_disk(2)}:{machine.new_disk(3)}"
        command = ["mergerfs", "-o", f"cache.files={cache},minfreespace=1M", branches, str(pool)]
        if subprocess.run(command).returncode:
            pytest.skip("FUSE cannot be mounted here")
        try:
            assert "is on FUSE" in " ".join(world.atoll("doctor", "--data", str(pool)).stdout.split())
            machine.start()
            wait_until(lambda: "ready: " in machine.log or "cannot open" in machine.log, "it starts or not")
            assert ("is on FUSE" if "ready: " in machine.log else "lacks the shared mmap") in machine.log
            assert "each of the disks themselves" in machine.log and "rights" not in machine.log
        finally:
            machine.kill()
            subprocess.run(["fusermount", "-uz", str(pool)], check=True)
