"""Tools for tests on real processes: trees of files, generated contents, and a client that writes."""

import filecmp
import math
import os
import shutil
import subprocess
import sysconfig
from abc import abstractmethod
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from blake3 import blake3

from atoll.client import Client, ObjectInfo
from atoll.errors import NotFound
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.waiting import DEADLINE_S, wait_until
from tools.lab.sim.background import Background

MIB = 1 << 20
PACE_S = few(50, 20) / 1000
"""The pause between two requests of a background client, so that it does not use up the peers' CPU time."""
SLOW_PACE_S = few(400, 20) / 1000
BRISK_STEPS = 15


def curl(cluster: ClusterWorld, *arguments: str, cwd: Path | None = None) -> bytes:
    """Run curl and return its output. Fail if curl fails or the answer is an error."""
    command = ["curl", "--silent", "--show-error", "--fail-with-body", "--max-time", "60"]
    command += ["-H", f"Authorization: {cluster.authorization}", *arguments]
    done = subprocess.run(command, cwd=cwd, capture_output=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def content(number: int, size: int) -> bytes:
    """Return `size` bytes that depend on the number; other numbers give other bytes."""
    return blake3(number.to_bytes(8, "big")).digest(size)


def make_file(path: Path, size: int) -> None:
    """Write a file in which no two MiB are equal, so that each chunk is stored separately."""
    with path.open("wb") as file:
        for number in range(0, size, MIB):
            file.write(content(number, min(MIB, size - number)))


def standard_library(target: Path, packages: Iterable[str] | None = None) -> int:
    """Copy Python's standard library, or some of its packages, to `target` as a realistic tree. Return the number of
    files."""
    source = Path(sysconfig.get_path("stdlib"))
    strangers = shutil.ignore_patterns("site-packages", "__pycache__", "config-*", "*.so", "*.a")
    for name in packages or [""]:
        shutil.copytree(source / name, target / name, ignore=strangers, dirs_exist_ok=True)
    return len(files_below(target))


def files_below(root: Path) -> dict[str, int]:
    """The size of every file below a folder, by relative path."""
    return {
        str((Path(folder) / name).relative_to(root)): (Path(folder) / name).stat().st_size
        for folder, _, names in os.walk(root)
        for name in names
    }


def assert_same_tree(left: Path, right: Path) -> None:
    """Fail unless both trees have the same files with the same bytes."""
    names = files_below(left)
    assert names == files_below(right)
    differing = [name for name in names if not filecmp.cmp(left / name, right / name, shallow=False)]
    assert not differing


def listing(client: Client, bucket: str, prefix: str = "") -> list[ObjectInfo]:
    """Return every object, from all pages of the listing."""
    return [entry for entry in client.list(bucket, prefix) if isinstance(entry, ObjectInfo)]


def exists(client: Client, bucket: str, key: str) -> bool:
    try:
        client.stat(bucket, key)
    except NotFound:
        return False
    return True


def temporary_client(world: ClusterWorld, keys: tuple[str, str]) -> Any:
    """An S3 client with a temporary key of `keys`, which has worked once."""
    import boto3  # slow to import, and few tests need it

    place = {"endpoint_url": world.place(0).s3_url, "region_name": "us-east-1"}
    sts = boto3.client("sts", aws_access_key_id=keys[0], aws_secret_access_key=keys[1], **place)
    got = sts.assume_role(RoleArn="arn:aws:iam::0:role/any", RoleSessionName="test")["Credentials"]
    s3 = boto3.client(
        "s3", aws_access_key_id=got["AccessKeyId"], aws_secret_access_key=got["SecretAccessKey"],
        aws_session_token=got["SessionToken"], **place,
    )  # fmt: skip
    s3.list_buckets()
    return s3


class Paced(Background):
    """A background client. It is brisk at first, while the test waits for it, and for BRISK_STEPS after that, which is when
    tests kill peers. Otherwise it is slow, so that a long wait for something else takes little CPU time."""

    def __init__(self, name: str, max_steps: float = math.inf) -> None:
        super().__init__(name)
        self._max_steps = max_steps
        self._brisk = BRISK_STEPS
        self.steps = 0
        self.failure: Exception | None = None
        """What a step raised. It ends the client."""

    @abstractmethod
    def _step(self, number: int) -> None: ...

    def _run(self) -> None:
        try:
            while self._goes_on() and self.steps < self._max_steps:
                self._step(self.steps)
                self.steps += 1
        except Exception as failure:  # noqa: BLE001 - reported in the test's thread
            self.failure = failure

    def _goes_on(self) -> bool:
        """Pause before the next step. Return False if the client is to stop."""
        self._brisk -= 1
        return not self._stop.wait(PACE_S if self._brisk >= 0 else SLOW_PACE_S)

    def wait_for(self, steps: int, *others: Paced) -> None:
        """Wait until this client and `others` have each made so many more steps, or their last, or have failed."""
        goals = {client: min(client._progress() + steps, client._max_steps) for client in (self, *others)}

        def look() -> bool:
            for client in goals:
                client._brisk = BRISK_STEPS
            return all(client.failure or client._progress() >= goal for client, goal in goals.items())

        wait_until(look, f"{steps} more steps of the {self._thread.name}", 2 * DEADLINE_S)

    def _progress(self) -> int:
        return self.steps


class Writer(Paced):
    """Stores objects in a thread until it is stopped, and remembers what was acknowledged.

    Contents are generated from numbers, so `check` can verify every byte. Every third object is written twice, and every
    fifth one is deleted again; the last state counts.
    """

    def __init__(
        self,
        client: Client,
        bucket: str,
        prefix: str,
        *,
        size: int = 3000,
        most: int = 400,
    ) -> None:
        self._client = client
        self._bucket = bucket
        self._prefix = prefix
        self._size = size
        super().__init__(f"writer of {prefix}", most)
        self.state: dict[str, int | None] = {}
        """Key -> number of its content; None if it was deleted."""

    def _step(self, number: int) -> None:
        """Store one object. Every third one is then overwritten, and every fifth one deleted."""
        key = f"{self._prefix}{number:06d}"
        versions = [number, number + 1_000_000] if number % 3 == 0 else [number]
        for version in versions:
            self._client.put(self._bucket, key, content(version, self._size))
            self.state[key] = version
        if number % 5 == 0:
            self._client.delete(self._bucket, key)
            self.state[key] = None

    def _progress(self) -> int:
        """A key counts from its first acknowledged put."""
        return len(self.state)

    def check(self, client: Client) -> int:
        """Read every key back through `client`, and compare the listing. Return the number of existing objects."""
        assert self.failure is None, f"a write failed: {self.failure!r}"
        live = {key: version for key, version in self.state.items() if version is not None}
        assert [entry.key for entry in listing(client, self._bucket, self._prefix)] == sorted(live)
        for key, version in self.state.items():
            if version is None:
                assert not exists(client, self._bucket, key), key
            else:
                assert client.get(self._bucket, key).read() == content(version, self._size), key
        return len(live)
