"""Goal: both clients handle copies, uploads in parts, versions and tags with real peers."""

import random
from collections.abc import Iterator
from typing import Any

import pytest

from atoll.client import Client, Conflict, Denied, Grant, NotFound
from atoll.client.content import parts
from tests.support.client.adapter import open_client
from tests.support.cluster.world import PATIENCE_S, ClusterWorld


def test_a_copy_keeps_unreplaced_properties_and_a_move_removes_the_source(
    kind: Any, cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a copy has all properties of its source, except those that the call replaces. A move removes the source."""
    body = bytes(200_000)
    with open_client(kind, cluster) as client:
        stored = client.put(
            bucket, "a", body, content_type="text/plain", metadata={"who": "me"}, tags={"a": "b&c"}
        )
        assert client.copy(bucket, "a", bucket, "ä/b").etag == stored.etag
        copied = client.stat(bucket, "ä/b")
        assert (copied.content_type, copied.metadata, copied.tags) == (
            "text/plain",
            {"who": "me"},
            {"a": "b&c"},
        )
        client.copy(bucket, "a", bucket, "a", content_type="text/css", metadata={}, tags={})
        changed = client.stat(bucket, "a")
        assert (changed.content_type, changed.metadata, changed.tags) == ("text/css", {}, {})
        with pytest.raises(Conflict):
            client.copy(bucket, "a", bucket, "c", source_if_match="0")
        with pytest.raises(Conflict):
            client.move(bucket, "a", bucket, "ä/b", if_none_match="*")
        moved = client.move(bucket, "a", bucket, "c")
        assert moved.removed and moved.size == len(body)
        assert [entry.key for entry in client.list(bucket)] == ["c", "ä/b"]
        assert client.get(bucket, "c").read() == body
        with pytest.raises(NotFound):
            client.copy(bucket, "a", bucket, "d")


def test_an_interrupted_multipart_put_resumes_and_keeps_headers_and_tags(
    kind: Any, cluster: ClusterWorld, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an interrupted upload in parts is continued. The object has the bytes, headers, metadata and tags of the put,
    and is verified when it is read."""
    monkeypatch.setattr(parts, "SIZES", ((3, 300_000), (5, 1_000_000)))
    monkeypatch.setattr(parts, "PARTS_FROM_BYTES", 100_000)
    body = random.Random(3).randbytes(3_000_000)

    def broken() -> Iterator[bytes]:
        yield body[:2_000_000]
        raise LookupError

    said = {
        "content_type": "text/plain",
        "metadata": {"a": "ü b"},
        "tags": {"x": "y"},
        "cache_control": "no-store",
    }
    with open_client(kind, cluster) as client:
        with pytest.raises(LookupError):
            client.put(bucket, "k", broken(), parts=2, **said)
        (upload,) = client.uploads(bucket)
        moved: list[int] = []
        stored = client.put(bucket, "k", iter([body]), parts=2, progress=moved.append, **said)
        assert not client.uploads(bucket) and stored.size == sum(moved) == len(body)
        info = client.stat(bucket, "k")
        assert (info.content_type, info.metadata, info.tags) == ("text/plain", {"a": "ü b"}, {"x": "y"})
        assert info.cache_control == "no-store" and client.same_bytes(body, info)
        with pytest.raises(NotFound):
            client.abort_upload(bucket, "k", upload.upload)
        download = client.get(bucket, "k")
        assert download.verified and download.read() == body
        assert client.get(bucket, "k", span=(299_999, 900_001)).read() == body[299_999:900_001]


def test_old_versions_are_read_tagged_copied_and_deleted_by_id(
    kind: Any, cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: with versioning, old versions can be read, tagged, copied and deleted by their ids."""
    with open_client(kind, cluster) as client:
        assert client.bucket(bucket).versioning == "off"
        assert client.set_versioning(bucket, enabled=True).versioning == "enabled"
        old, new = (client.put(bucket, "k", body).version for body in (b"old", b"new"))
        client.set_tags(bucket, "k", {"x": "y"}, version=old)
        assert client.tags(bucket, "k") == {} and client.stat(bucket, "k", version=old).tags == {"x": "y"}
        deleted = client.delete(bucket, "k")
        assert deleted.marker and deleted.version not in (None, old, new)
        with pytest.raises(NotFound):
            client.get(bucket, "k")
        assert client.get(bucket, "k", version=new).read() == b"new"
        listed = list(client.versions(bucket, "k", page_limit=1))
        assert [one.version for one in listed] == [deleted.version, new, old]
        assert [(one.latest, one.marker) for one in listed] == [(True, True), (False, False), (False, False)]
        client.copy(bucket, "k", bucket, "k", version=old)
        assert client.get(bucket, "k").read() == b"old"
        client.delete(bucket, "k", version=new)
        with pytest.raises(NotFound):
            client.stat(bucket, "k", version=new)
        gone = client.delete_many(bucket, [("k", old), "k"])
        assert [one.marker for one in sorted(gone, key=lambda one: one.marker)] == [False, True]


def test_a_key_that_may_only_write_can_put_in_parts(
    kind: Any, cluster: ClusterWorld, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an upload in parts needs no more rights than a small put. Its conditions still hold, and the key still cannot
    write outside its grant."""
    monkeypatch.setattr(parts, "SIZES", ((5, 300_000),))
    monkeypatch.setattr(parts, "PARTS_FROM_BYTES", 100_000)
    body = random.Random(4).randbytes(400_000)
    with open_client(kind, cluster) as root:
        user = root.create_user(f"writer-{bucket}"[:32], tenant="operators")
        key = root.create_access_key(user=user.name, grants=[Grant(bucket, "in/", write=True)])
        keys = {"access_key": key.access_key, "secret_key": key.secret_key}
        with kind(cluster.api_url(0), **keys, patience_s=PATIENCE_S) as client:
            client.put(bucket, "in/a", body, parts=2)
            client.put(bucket, "in/b", body, parts=2, if_none_match="*")
            with pytest.raises(Conflict):
                client.put(bucket, "in/a", body[::-1], parts=2, if_none_match="*")
            with pytest.raises(Denied, match="may not write"):
                client.put(bucket, "out", body, parts=2)
        assert root.get(bucket, "in/a").read() == root.get(bucket, "in/b").read() == body


def test_an_open_file_keeps_its_version_or_fails(cluster: ClusterWorld, bucket: str) -> None:
    body = random.Random(5).randbytes(300_000)
    with open_client(Client, cluster) as client:
        assert not client.exists(bucket, "k")
        client.put(bucket, "k", body)
        with client.open(bucket, "k") as file:
            client.put(bucket, "k", b"shorter")
            file.seek(200_000)
            with pytest.raises(Conflict):
                file.read(1)
        client.set_versioning(bucket, enabled=True)
        with client.open(bucket, "k") as older_than_versioning:
            client.put(bucket, "k", body)
            assert older_than_versioning.read() == b"shorter"
        with client.open(bucket, "k") as replaced, client.open(bucket, "k") as deleted:
            client.put(bucket, "k", body[::-1])
            assert replaced.read() == body and client.exists(bucket, "k")
            client.delete(bucket, "k")
            assert deleted.read() == body and not client.exists(bucket, "k")
