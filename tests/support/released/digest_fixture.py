"""Makes tests/data/level-16.tar.xz: one disk whose key "kept/busy" was put so often that its history has a digest."""

import tempfile
from pathlib import Path

from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld

FIXTURE = FIXTURES / "level-16.tar.xz"
CONTENTS = [b"put %d" % number for number in range(20)]


def make(directory: Path) -> None:
    with MachineWorld(directory) as world:
        with world.client() as client:
            client.create_bucket("kept")
            for content in CONTENTS:
                client.put("kept", "busy", content)
        world.machines[0].archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
