"""Makes the fixture of format level 7, `tests/data/level-7.tar.xz`:

    .venv/bin/python -m tests.support.released.level_fixture

It has the three disks of a machine with the code 2+1, without their ballast. OBJECTS were put into the bucket "kept", and
one more was put and deleted. Once the level is released, the fixture must stay as it is.
"""

import tempfile
from pathlib import Path

from peer.storage.offline import OfflineSegments
from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld
from tests.support.waiting import wait_until

FIXTURE = FIXTURES / "level-7.tar.xz"
OBJECTS = {
    "a/coded": b"fragments of the fixture " * 12_001,
    "a/copied": b"a copy of the fixture " * 4_001,
    "b/c/inline": b"inline",
    "top": b"",
}
RECORDS = 2
"""On each disk: a fragment and a copy."""


def make(directory: Path) -> None:
    with MachineWorld(directory, disks=3, start=False) as world:
        machine = world.machines[0].start("--code", "2+1")
        world.wait_healthy()
        with world.client() as client:
            client.create_bucket("kept")
            for key, data in (OBJECTS | {"deleted/key": b"gone"}).items():
                client.put("kept", key, data)
            client.delete("kept", "deleted/key")
        segments = [OfflineSegments(disk / "segments") for disk in machine.disks]
        wait_until(
            lambda: all(len(list(one.scan())) == RECORDS for one in segments), "all have their records"
        )
        world.wait_healthy()
        assert machine.stop() == 0
        machine.start()  # cuts the preallocated segments down to their records
        world.wait_healthy()
        machine.archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
