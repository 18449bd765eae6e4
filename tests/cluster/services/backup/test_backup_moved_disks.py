"""A backup to a folder after the data disks of its machine were moved, with real supervisors."""

import re
import shlex
import subprocess
from pathlib import Path

import pytest

from tests.support.backup.drills import Target
from tests.support.cluster.machine_world import MachineWorld
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("remedy", ["move the disk", "add it again"])
def test_the_data_disks_of_two_machines_change_places(tmp_path: Path, remedy: str) -> None:
    """Goal: status names the cause, and each remedy works. Each machine has its own mounts, so only one sees the disk."""
    target, mount_point = Target.folder(tmp_path / "usb"), tmp_path / "mount"
    mount_point.mkdir()
    namespace = ["unshare", "--map-root-user", "--mount", "sh", "-c"]
    if subprocess.run([*namespace, "true"], capture_output=True).returncode:
        pytest.skip("a mount namespace cannot be made")
    with_disk = [*namespace, f'mount --bind {target.address} {mount_point} && exec "$@"', "sh"]
    with MachineWorld(tmp_path / "site", machines=3, start=False) as world:
        first, second, _ = world.machines

        def succeed(*words: str) -> None:
            done = world.atoll(*words)
            assert done.returncode == 0, done

        def restart() -> None:
            for machine in world.machines:
                if not machine.running:
                    machine.start()
            world.wait_healthy()

        first.within = with_disk
        restart()
        succeed("backup", "add", "usb", "--to", f"m1:{mount_point}", "--encrypt-to", target.recipient)
        succeed("backup", "status", "--wait")

        assert first.stop() == second.stop() == 0
        first.disks[0].rename(tmp_path / "in the hand")
        second.disks[0].rename(first.disks[0])
        (tmp_path / "in the hand").rename(second.disks[0])
        restart()
        wait_until(lambda: "Mount the disk" in world.atoll("backup", "status").stdout, "it misses its disk")
        shown = world.atoll("backup", "status").stdout
        assert "the data disks of m1 are in m2" in shown and "Mount the disk of the backup usb on m2" in shown

        if remedy == "move the disk":
            assert first.stop() == second.stop() == 0
            first.within, second.within = [], with_disk
            restart()
        else:
            advice = shown.partition("If it is to stay on m1,")[2].partition(". If ")[0]
            remove, add = (shlex.split(line) for line in re.findall("`atoll ([^`]+)`", advice))
            succeed(*remove, "--yes")
            succeed(*add)
        succeed("backup", "status", "--wait")
        succeed("backup", "check", "usb", "--all")
