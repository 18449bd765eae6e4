"""A disk with free bytes but no free inodes: whatever reports it names the inodes, and the remedy works."""

import itertools
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from peer.base.reports.node_status import NEARLY_FULL
from tests.support.cluster.machine_world import MachineWorld
from tests.support.storage.tools import small_tmpfs
from tests.support.waiting import wait_until


def use_up_inodes(mount: Path) -> Path:
    """Create empty files, as another program might. Return their folder."""
    (folder := mount / "other").mkdir(exist_ok=True)
    subprocess.run(["mount", "-o", "remount,nr_inodes=200", mount], check=True)
    with pytest.raises(OSError, match="No space"):
        for number in itertools.count():
            (folder / str(number)).touch()
    return folder


@pytest.mark.parametrize("disk", ["data", pytest.param("database", marks=pytest.mark.slow)])
def test_a_lack_of_inodes_is_named(tmp_path: Path, disk: str) -> None:
    with small_tmpfs(tmp_path, "900m") as mount, MachineWorld(tmp_path, disks=1, start=False) as world:
        (machine,) = world.machines
        (mount / "atoll").mkdir()
        if disk == "data":
            machine.disks = [mount / "atoll"]
        else:
            machine.options += ["--rows", str(mount / "atoll")]
        machine.start()
        world.wait_healthy()

        words = "no free inodes" if disk == "data" else "100 % of its inodes"

        def is_named() -> bool:
            return words in json.dumps(machine.json_of("/v1/cluster"))

        folder = use_up_inodes(mount)
        wait_until(is_named, "the inodes are named")
        status = machine.json_of("/v1/cluster")
        (fault,) = (entry for entry in status["reasons"] + status["warnings"] if words in entry["message"])
        assert fault["code"] == ("disk_full" if disk == "data" else "database_disk_filling")
        assert "other programs" in fault["remedy"]
        (node,) = status["nodes"]
        if disk == "data":
            assert node["standing"]["word"] == "disk full" and node["free_bytes"] > 500 << 20
        else:
            assert node["database_disk"]["used_part"] >= NEARLY_FULL, "which raises an alert"
        for command in ("status", "doctor"):
            shown = world.atoll(command).stdout
            assert "inodes" in shown and "0 B free" not in shown, shown

        shutil.rmtree(folder)
        wait_until(lambda: not is_named(), "the fault ends")
        with world.client() as client:
            client.create_bucket("docs")
            client.put("docs", "large", os.urandom(1 << 20))

        assert machine.stop() == 0
        use_up_inodes(mount)
        assert machine.start().exit_code() != 0
        assert "a start needs free inodes" in machine.log
