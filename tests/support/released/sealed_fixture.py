"""Makes the second fixture of format level 17, `tests/data/level-17-sealed.tar.xz`:

    .venv/bin/python -m tests.support.released.sealed_fixture

It is one disk, without its ballast, whose cluster key, root secret and mail server are sealed. Once the level is released,
the fixture must stay as it is.
"""

import tempfile
from pathlib import Path

from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld

FIXTURE = FIXTURES / "level-17-sealed.tar.xz"
MASTER, CLUSTER_KEY = "5e" * 32, "c1" * 32
SMTP = "log"
CONTENT = b"encrypted content"


def make(directory: Path) -> None:
    with MachineWorld(directory, environment={"ATOLL_ENCRYPTION_KEY": MASTER}, start=False) as world:
        world.key_file.write_text(CLUSTER_KEY)
        machine = world.machines[0]
        machine.start("--cluster-key-file", str(world.key_file), "--smtp", SMTP).wait_ready()
        with world.client() as client:
            client.create_bucket("kept")
            client.put("kept", "a", CONTENT)
        machine.archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
