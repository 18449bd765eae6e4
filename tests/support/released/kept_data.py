"""A data directory of the first released version, kept in tests/data, and the objects that it contains.

The peer founded a cluster, ran with a second peer, took over all data when that one was removed, and was stopped.
"""

import shutil
from pathlib import Path

from atoll.client import Client, Conflict, NotFound
from tests import FIXTURES
from tests.support.cluster.tools import content, listing
from tests.support.cluster.world import ClusterWorld

ARCHIVE = FIXTURES / "released-peer.tar.xz"
CHUNK = 1 << 16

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
