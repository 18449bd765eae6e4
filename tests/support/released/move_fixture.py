"""Makes tests/data/level-13.tar.xz: one disk that was stopped while it moved `a/` to `b/`, where one name is taken."""

import json
import tempfile
from pathlib import Path

from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld

FIXTURE = FIXTURES / "level-13.tar.xz"
FILES = 150


def make(directory: Path) -> None:
    with MachineWorld(directory) as world:
        with world.client() as client:
            client.create_bucket("home", shards=1)
            for key in ("b/0", *(f"a/{number}" for number in range(FILES))):
                client.put("home", key, b"")
        move = {"id": "0" * 16, "bucket": "home", "steps": [{"key": "a/", "to_key": "b/"}]}
        assert world.machines[0].call("POST", "/v1/moves", json.dumps(move).encode()).status == 200
        world.machines[0].archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
