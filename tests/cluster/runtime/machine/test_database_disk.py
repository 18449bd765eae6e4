"""The disk of `--rows` with real peers: status names it when it fills, and the databases that former members leave there."""

import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.faults.loop_disks import Shelf
from tests.support.waiting import wait_until

OBJECT = "/v1/buckets/kept/objects/a"


def entries(machine: Machine, *codes: str) -> list[Any]:
    status = machine.json_of("/v1/cluster") or {}
    every = (entry for kind in ("reasons", "warnings", "notes") for entry in status.get(kind, ()))
    return [entry for entry in every if entry["code"] in codes]


def delete_as_advised(machine: Machine, folder: Path) -> None:
    wait_until(lambda: entries(machine, "former_database"), "the folder is named")
    (note,) = entries(machine, "former_database")
    subprocess.run(re.findall("`(.*?)`", note["message"])[0], shell=True, check=True)
    assert not folder.exists()
    wait_until(lambda: not entries(machine, "former_database"), "the note ends")


def test_the_database_of_a_removed_disk_is_named_until_it_is_deleted(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=2, start=False) as world:
        (machine,), ssd = world.machines, tmp_path / "Ann's SSD"
        ssd.mkdir()
        machine.start("--replicas", "1", "--rows", str(ssd))
        world.wait_healthy()
        folder = (machine.disks[1] / "rows").resolve()
        assert not entries(machine, "former_database")
        assert world.atoll("node", "remove", "m1-disk2", "--confirm", "m1-disk2").returncode == 0
        delete_as_advised(machine, folder)
        (machine.disks[1] / "use-this-disk").touch()
        world.wait_healthy()
        assert len(os.listdir(ssd)) == 2 and not entries(machine, "former_database")


@pytest.mark.slow
def test_the_database_of_a_dead_disk_is_named_only_once_the_disk_is_replaced(tmp_path: Path) -> None:
    with Shelf(tmp_path) as shelf, MachineWorld(tmp_path, disks=3, start=False) as world:
        (machine,), ssd = world.machines, tmp_path / "ssd"
        shelf.new(disk := machine.disks[2])
        machine.options += ["--rows", str(ssd)]
        machine.start()
        world.wait_healthy()
        folder = (disk / "rows").resolve()
        machine.kill()
        shelf.unmount(disk)
        machine.start().wait_ready()
        wait_until(lambda: entries(machine, "disk_not_mounted"), "the disk is missed")
        assert not entries(machine, "former_database")
        shelf.new(disk)
        delete_as_advised(machine, folder)
        world.wait_healthy()


@pytest.mark.slow
@pytest.mark.parametrize("is_own_link", [False, True])
def test_a_disk_that_fills_is_named_and_its_remedy_works(tmp_path: Path, is_own_link: bool) -> None:
    with Shelf(tmp_path) as shelf, MachineWorld(tmp_path, disks=2, start=False) as world:
        (machine,) = world.machines
        shelf.new(ssd := machine.new_disk(9))
        for disk in machine.disks if is_own_link else ():
            (ssd / disk.name).mkdir()
            (disk / "rows").symlink_to(ssd / disk.name)
        machine.start(*(() if is_own_link else ("--rows", str(ssd))))
        world.wait_healthy()
        assert machine.call("PUT", "/v1/buckets/kept").status == 201

        def fault_with(free_mib: int, code: str) -> Any:
            with (ssd / code).open("wb") as filler:
                os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(ssd).free - (free_mib << 20))
            found: list[Any] = []

            def is_named() -> bool:
                found[:] = entries(machine, code)  # a sibling that answers next may not have measured yet
                return [one.get("subject") for one in found] == [f"{ssd} on m1"]

            wait_until(is_named, code)
            return found[0]

        assert f"Free space on {ssd} on m1" in fault_with(100, "database_disk_filling")["remedy"]
        room = f"MiB more, limited by {ssd} on m1"
        wait_until(lambda: room in world.atoll("status").stdout, "status names the limit")
        assert ("--rows DIR --yes" in fault_with(1, "disk_full")["remedy"]) != is_own_link
        wait_until(lambda: machine.call("PUT", OBJECT, b"small").status == 507, "a put is refused")
        assert b"add a peer" not in machine.call("PUT", OBJECT, b"small").body
        assert (
            f'atoll_database_disk_used_ratio{{path="{ssd}"' in machine.call("GET", "/metrics").body.decode()
        )

        if is_own_link:
            for code in ("disk_full", "database_disk_filling"):
                (ssd / code).unlink()
        else:
            assert machine.stop() == 0
            shelf.new(larger := machine.new_disk(10), 2 << 30)
            machine.start("--rows", str(larger), "--yes")
        world.wait_healthy()
        wait_until(lambda: machine.call("PUT", OBJECT, b"small").status == 200, "a put succeeds")
        assert not entries(machine, "disk_full", "database_disk_filling")
