"""A data directory of the first released version, kept in tests/data, and the objects that it contains.

    python -m tests.support.released.kept_data          makes the archive; run it in the tree of that version
    (docs/internals/testing.md)

The peer founded a cluster, ran with a second peer, took over all data when that one was removed, and was stopped.
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

from peer.client import Client, Conflict, NotFound
from tests import FIXTURES
from tests.support.cluster.tools import content, listing
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

ARCHIVE = FIXTURES / "released-peer.tar.xz"
OPTIONS = ("--chunk-size", "64KiB", "--partition-power", "8")
CHUNK = 1 << 16
LEFT_OUT = ("ballast", "peer.pid")
"""Files that a peer creates again: one of zeros, and the pid of the ended process."""

BUCKET, EMPTY = "photos", "empty"
METADATA = {"author": "A. Reef", "taken": "2024-05-01"}
OBJECTS = {
    "empty": b"",
    "inline": b"a few bytes",
    "chunk": content(1, CHUNK),
    "chunks/ä b%2F?": content(2, CHUNK + 999),
    "manifest": b"".join(bytes([number]) * CHUNK for number in range(1, 41)),
    "conditional/created": b"once",
    "conditional/replaced": b"second",
}
DELETED = "deleted"


def fill(client: Client) -> None:
    """Store all objects in an empty cluster."""
    client.create_bucket(BUCKET, shards=4)
    client.create_bucket(EMPTY, shards=1)
    first = client.put(BUCKET, "conditional/replaced", b"first")
    for key, body in OBJECTS.items():
        condition = {"if_match": first.etag} if key.endswith("replaced") else {"if_none_match": "*"}
        client.put(BUCKET, key, body, content_type="image/x-test", metadata=METADATA, **condition)
    client.put(BUCKET, DELETED, content(3, CHUNK))
    client.delete(BUCKET, DELETED)


def check(client: Client) -> None:
    """Check that every object can be read, and that conditional writes see it."""
    assert {bucket.name for bucket in client.buckets()} == {BUCKET, EMPTY}
    assert list(client.list(EMPTY)) == []
    assert {entry.key for entry in listing(client, BUCKET)} == set(OBJECTS)
    for key, body in OBJECTS.items():
        assert client.get(BUCKET, key).read() == body, key
        info = client.stat(BUCKET, key)
        assert (info.size, info.content_type, info.metadata) == (len(body), "image/x-test", METADATA), key
        try:
            client.put(BUCKET, key, b"other", if_none_match="*")
        except Conflict:
            continue
        raise AssertionError(f"{key} was taken for missing")
    try:
        client.stat(BUCKET, DELETED)
    except NotFound:
        return
    raise AssertionError("a deleted object is there again")


def unpacked(directory: Path) -> ClusterWorld:
    """Unpack the directory; return the cluster of this one peer, which is not started yet."""
    shutil.unpack_archive(ARCHIVE, directory)
    return ClusterWorld(directory, 1, replicas=1, tls="auto")


def start(world: ClusterWorld) -> None:
    """Start the peer with free ports."""
    world.start(0, "--port", str(world.place(0).port))
    world.wait_ready(0)


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="atoll-") as name:
        with closing(ClusterWorld(Path(name), 2, replicas=1, options=OPTIONS, tls="auto")) as world:
            world.start_all()
            with world.client() as client:
                fill(client)
                check(client)
            left = world.atoll("node", "remove", "peer-2", "--confirm", "peer-2")
            assert left.returncode == 0, left.stderr
            wait_until(lambda: len(world.json_of("/v1/cluster")["nodes"]) == 1, "the second peer is out")
            wait_until(
                lambda: world.json_of("/v1/cluster")["partitions"]["full"] == 256, "all was taken over"
            )
            with world.client(0, pin=True) as client:
                check(client)
            assert world.stop(0) == 0
        without = [f"--exclude=peer-1/{one}" for one in LEFT_OUT]
        command = ["tar", "--create", "--xz", "--sparse", "--format=gnu", "--owner=0", "--group=0", *without]
        subprocess.run([*command, f"--file={ARCHIVE}", f"--directory={name}", "peer-1"], check=True)
    print(f"{ARCHIVE}: {ARCHIVE.stat().st_size} bytes")


if __name__ == "__main__":
    main()
