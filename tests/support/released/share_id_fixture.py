"""Makes tests/data/level-17.tar.xz: one disk with links to "kept/a" and to "kept/d/", whose marker sharing has stored, and
a link to a deleted "kept/b" whose name another file has taken."""

import tempfile
from pathlib import Path

from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld

FIXTURE = FIXTURES / "level-17.tar.xz"


def make(directory: Path) -> None:
    with MachineWorld(directory) as world:
        with world.client() as client:
            client.create_bucket("kept")
            for key in ("a", "b", "d/a"):
                client.put("kept", key, key.encode())
            for key in ("a", "b"):
                client.share("kept", key, life=None)
            client.share("kept", prefix="d/", life=None)
            client.delete("kept", "b")
            client.put("kept", "b", b"private")
        world.machines[0].archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
