"""Makes the fixture of format level 11, `tests/data/level-11.tar.xz`:

    .venv/bin/python -m tests.support.released.serial_fixture

"disk" is a data directory without its ballast, whose backup of the bucket "kept" was removed. "same" is the target as that
disk has left it, and "newer" after the disk had gone on. Once the level is released, the fixture must stay as it is.
"""

import shutil
import tarfile
import tempfile
from pathlib import Path

from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld

FIXTURE = FIXTURES / "level-11.tar.xz"


def back_up(world: MachineWorld, folder: Path) -> str:
    """Add the backup, and return its status when it is complete or held."""
    added = world.atoll("backup", "add", "usb", "--to", str(folder), "--plain")
    assert added.returncode == 0, added.stderr
    return world.atoll("backup", "status", "--wait").stdout


def make(directory: Path) -> None:
    (packed := directory / "packed").mkdir()
    (packed / "same").mkdir()
    (directory / "world").mkdir()
    with MachineWorld(directory / "world") as world, world.client() as client:
        machine = world.machines[0]
        client.create_bucket("kept")
        client.put("kept", "a", b"old")
        back_up(world, packed / "same")
        client.remove_backup("usb")
        machine.archive(directory / "disk.tar.xz")
        machine.start().wait_ready()
        client.put("kept", "a", b"new")
        back_up(world, shutil.copytree(packed / "same", packed / "newer"))
    shutil.unpack_archive(directory / "disk.tar.xz", packed / "disk")
    with tarfile.open(FIXTURE, "w:xz") as archive:
        archive.add(packed, ".")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
