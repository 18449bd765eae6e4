"""Makes the fixture of format level 9, `tests/data/level-9.tar.xz`:

    .venv/bin/python -m tests.support.released.share_fixture

It is one disk, without its ballast, with a sample of the used space. In the bucket "home", "ann" shares "trip/" with
"bob" to edit, and "list" with the group of "kid" to view. Her link to "in/" has received RECEIVED of 100 bytes. Each user
has a key of its name, with SECRET. Once the level is released, the fixture must stay as it is.
"""

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

from atoll.client import Client
from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.world import PATIENCE_S
from tests.support.waiting import wait_until

FIXTURE = FIXTURES / "level-9.tar.xz"
SECRET = "the-secret-of-everybody"
RECEIVED = b"from a guest"


def client_of(url: str, user: str) -> Client:
    return Client(url, access_key=user, secret_key=SECRET, patience_s=PATIENCE_S)


def has_sample(disk: Path) -> bool:
    with closing(sqlite3.connect(f"file:{disk}/rows/atoll.db?mode=ro", uri=True)) as database:
        return database.execute("select 1 from meta where k = ?", (b"growth",)).fetchone() is not None


def make(directory: Path) -> None:
    with MachineWorld(directory) as world:
        machine = world.machines[0]
        with world.client() as client:
            client.create_user("ann")
            client.create_user("bob")
            client.set_group("kids", ["readwrite"], tenant="bob")
            client.create_user("kid", tenant="bob", groups=["kids"])
            for user in ("ann", "bob", "kid"):
                client.give_access_key(user, SECRET, user=user)
        with client_of(machine.url, "ann") as ann:
            ann.create_bucket("home", shards=1)
            ann.set_versioning("home", enabled=True)
            for key in ("trip/a", "list"):
                ann.put("home", key, key.encode())
            ann.share_with("home", prefix="trip/", user="bob", edit=True)
            ann.share_with("home", "list", group="bob/kids")
            link = ann.share("home", prefix="in/", life=None, receive=100)
        assert machine.call("PUT", f"{urlsplit(link.url).path}/first", RECEIVED).status < 300
        wait_until(lambda: has_sample(machine.disks[0]), "a sample is stored", 180.0)
        machine.archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
