"""Makes tests/data/level-15.tar.xz: three disks with the code 2+1, and OBJECTS in the encrypted bucket "kept"."""

import tempfile
from pathlib import Path

from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld

FIXTURE = FIXTURES / "level-15.tar.xz"
OBJECTS = {
    "coded": b"fragments of the fixture " * 10_500,
    "copied": b"a copy of the fixture " * 3_001,
    "compressed": b"GET / 200\n" * 10_000,
}


def master_key(directory: Path) -> dict[str, str]:
    """Write a key file, and return the environment that names it."""
    (file := directory / "master").write_text(bytes(range(32)).hex())
    file.chmod(0o600)
    return {"ATOLL_ENCRYPTION_KEY_FILE": str(file)}


def make(directory: Path) -> None:
    with MachineWorld(directory, disks=3, environment=master_key(directory), start=False) as world:
        machine = world.machines[0].start("--code", "2+1")
        world.wait_healthy()
        with world.client() as client:
            client.create_bucket("kept")
            client.encrypt_bucket("kept")
            for key, data in OBJECTS.items():
                client.set_bucket_setting("kept", "compression", {"compressed": key == "compressed"})
                client.put("kept", key, data)
        world.wait_healthy()
        assert machine.stop() == 0
        machine.start()  # cuts the preallocated segments down to their records
        world.wait_healthy()
        machine.archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
