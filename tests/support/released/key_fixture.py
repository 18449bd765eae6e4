"""Makes the fixture of format level 8, `tests/data/level-8.tar.xz`:

    .venv/bin/python -m tests.support.released.key_fixture

It is one disk, without its ballast, whose cluster key was replaced twice. Each of KEYS was given under another cluster
key, and the peer was killed before it had sealed them with the third. APPLIED was noted under the first. Once the level
is released, the fixture must stay as it is.
"""

import os
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from peer.storage.datadir import KEY_FILE, read_cluster_keys
from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld
from tests.support.waiting import wait_until

FIXTURE = FIXTURES / "level-8.tar.xz"
KEYS = {"first": "sealed-with-the-first-key", "second": "sealed-with-the-second-key"}
APPLIED = ("file", {"entry": "content"})


def make(directory: Path) -> None:
    with MachineWorld(directory) as world, ThreadPoolExecutor(1) as thread:
        machine = world.machines[0]
        file = machine.disks[0] / KEY_FILE
        with world.client() as client:
            client.create_user("ann")
            client.note_applied(*APPLIED, done=True)
        for access, secret in KEYS.items():
            with world.client() as client:
                client.give_access_key(access, secret, user="ann")
            file.write_text(f"{os.urandom(32).hex()}\n{file.read_text()}")
            thread.submit(machine.call, "POST", "/v1/cluster/key/rotate", b"{}")
            wait_until(lambda: len(read_cluster_keys(file)) == 1, "the key is replaced")
            machine.kill()
            machine.start().wait_ready()
        machine.archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
