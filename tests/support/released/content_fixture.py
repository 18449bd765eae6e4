"""Makes the fixture of format level 10, `tests/data/level-10.tar.xz`:

    .venv/bin/python -m tests.support.released.content_fixture

It is one disk, without its ballast. The bucket "home" has SECRET under `customer_keys.KEY`, and now blocks SSE-C. It
compresses: LOGS has an object of each of the kinds 5 and 6. It is a website whose "index.html" has the class
STANDARD_IA, and whose "old" redirects. Once the level is released, the fixture must stay as it is.
"""

import tempfile
from pathlib import Path
from typing import Any

import boto3

from tests import FIXTURES
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.s3.customer_keys import SSE_C, put_parts

FIXTURE = FIXTURES / "level-10.tar.xz"
KEYS = ("ann", "the-secret-of-ann")
SECRET = {"small": b"a few secret words", "large": b"more of them " * 3000, "parts": b"in a part " * 3000}
LOGS = {"short.log": b"GET / 200\n" * 10_000, "long.log": b"GET / 404\n" * 17_000_000}
PAGE = b"<h1>Home</h1>"


def s3_at(machine: Machine) -> Any:
    return boto3.client(
        "s3", "us-east-1", endpoint_url=machine.s3_url, aws_access_key_id=KEYS[0], aws_secret_access_key=KEYS[1]
    )  # fmt: skip


def make(directory: Path) -> None:
    with MachineWorld(directory) as world, world.client() as client:
        machine = world.machines[0]
        client.create_user("ann", tenant="operators")
        client.give_access_key(*KEYS, user="ann")
        s3 = s3_at(machine)
        s3.create_bucket(Bucket="home")
        client.set_bucket_setting("home", "compression", {"compressed": True})
        for key, body in LOGS.items():
            s3.put_object(Bucket="home", Key=key, Body=body)
        for key in ("small", "large"):
            s3.put_object(Bucket="home", Key=key, Body=SECRET[key], ChecksumAlgorithm="SHA256", **SSE_C)
        put_parts(s3, "home", "parts", [SECRET["parts"]])
        client.set_bucket_setting("home", "sse-c", {"blocked": True})
        s3.put_object(Bucket="home", Key="index.html", Body=PAGE, StorageClass="STANDARD_IA")
        s3.put_object(Bucket="home", Key="old", WebsiteRedirectLocation="/new/")
        assert world.atoll("bucket", "website", "home", "--publish").returncode == 0
        machine.archive(FIXTURE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        make(Path(scratch))
