"""Makes tests/data/level-14.tar.xz: one disk with the bucket "home", whose restore has stopped."""

import tempfile
from pathlib import Path

from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld

FIXTURE = FIXTURES / "level-14.tar.xz"
STATE = {
    "created_us": 1,
    "shards": 1,
    "versioning": 0,
    "encrypted": False,
    "tenant": "",
    "more": {},
    "rights": {},
    "settings": {},
}
HOME = {"area": ".buckets", "key": "home", "state": STATE}


def make(directory: Path) -> None:
    with MachineWorld(directory) as world:
        with world.client() as client:
            client.restore_step("running", [])
            client.restore_step("bucket", [HOME], note={"close": True})
        world.machines[0].archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
