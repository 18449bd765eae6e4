"""POST /v1/buckets/{bucket}/copy and /move, on three real peers."""

import json
import os
from typing import Any

import pytest

from tests.support.api.steps import put
from tests.support.cluster.world import Answer, ClusterWorld

SIZES = [5, 200_000, 70 * 64 * 1024 + 1]  # inline, in chunks, and in chunks that are listed in manifests


def ask(
    cluster: ClusterWorld, bucket: str, verb: str, sent: dict[str, str] | None = None, /, **fields: Any
) -> Answer:
    """Send a copy or move request, as `verb` says."""
    body = json.dumps(fields).encode()
    return cluster.call("POST", f"/v1/buckets/{bucket}/{verb}", body, headers=sent or {}, peer=1)


def get(cluster: ClusterWorld, bucket: str, key: str) -> Answer:
    return cluster.call("GET", f"/v1/buckets/{bucket}/objects/{key}", peer=2)


@pytest.mark.parametrize("size", SIZES)
def test_a_copy_outlives_its_source(cluster: ClusterWorld, bucket: str, size: int) -> None:
    """Goal: a copy, in the same bucket or another one, has the bytes, type, headers and metadata of its source, and keeps
    them when the source is deleted."""
    body, other = os.urandom(size), f"{bucket}-other"
    assert cluster.call("PUT", f"/v1/buckets/{other}").status == 201
    put(
        cluster,
        bucket,
        "a",
        body,
        content_type="text/x",
        cache_control="no-store",
        x_atoll_meta_colour="blue",
    )
    copied = ask(cluster, bucket, "copy", key="a", to_key="b/\u00e9")
    assert copied.status == 200 and copied.json["key"] == "b/\u00e9" and copied.json["size"] == size
    assert ask(cluster, bucket, "copy", key="a", to_bucket=other).json["bucket"] == other
    assert cluster.call("DELETE", f"/v1/buckets/{bucket}/objects/a").status == 204
    for answer in (get(cluster, bucket, "b/%C3%A9"), get(cluster, other, "a")):
        assert (
            answer.status == 200 and answer.body == body and answer.headers["etag"] == copied.headers["etag"]
        )
        assert (answer.headers["content-type"], answer.headers["cache-control"]) == ("text/x", "no-store")
        assert answer.headers["x-atoll-meta-colour"] == "blue"


def test_a_copy_replaces_the_given_properties_and_keeps_the_others(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a copy replaces the properties given in the request and keeps the others, also if an object is copied onto
    itself."""
    put(
        cluster,
        bucket,
        "a",
        b"bytes" * 9000,
        content_type="text/x",
        cache_control="no-store",
        x_atoll_meta_colour="blue",
    )
    assert ask(cluster, bucket, "copy", key="a", to_key="a", metadata={"Size": "big"}).status == 200
    assert (
        ask(cluster, bucket, "copy", key="a", to_key="a", content_type="text/y", tags={"year": "2026"}).status
        == 200
    )
    found = get(cluster, bucket, "a")
    assert found.body == b"bytes" * 9000 and found.headers["content-type"] == "text/y"
    assert found.headers["cache-control"] == "no-store" and found.headers["x-atoll-meta-size"] == "big"
    assert "x-atoll-meta-colour" not in found.headers
    assert ask(cluster, bucket, "copy", key="a", to_key="a", headers={"expires": "0"}).status == 200
    found = get(cluster, bucket, "a")
    assert found.headers["expires"] == "0" and "cache-control" not in found.headers
    assert found.headers["x-atoll-meta-size"] == "big"


def test_a_copy_or_move_whose_condition_fails_changes_nothing(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a copy or move whose condition fails, or whose source or target bucket is missing, changes nothing."""
    put(cluster, bucket, "a", b"a")
    put(cluster, bucket, "b", b"b")
    create = {"If-None-Match": "*"}
    for verb in ("copy", "move"):
        assert ask(cluster, bucket, verb, create, key="a", to_key="b").status == 412
        assert ask(cluster, bucket, verb, key="a", to_key="b", if_match='"other-1"').status == 412
        assert ask(cluster, bucket, verb, key="none", to_key="b").status == 404
        assert ask(cluster, bucket, verb, key="a", to_bucket="no-such-one").status == 404
    assert (get(cluster, bucket, "a").body, get(cluster, bucket, "b").body) == (b"a", b"b")
    assert ask(cluster, bucket, "copy", create, key="a", to_key="c").status == 200


@pytest.mark.parametrize("size", SIZES)
def test_a_moved_object_is_found_only_under_its_new_key(
    cluster: ClusterWorld, bucket: str, size: int
) -> None:
    """Goal: a moved object is found under its new key alone."""
    body = os.urandom(size)
    put(cluster, bucket, "a", body)
    moved = ask(cluster, bucket, "move", key="a", to_key="b")
    assert moved.status == 200 and moved.json["removed"] is True
    assert get(cluster, bucket, "b").body == body and get(cluster, bucket, "a").status == 404


def test_the_delete_marker_of_a_move_is_listed_as_moved(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: in a bucket with versioning, the delete marker under the old key says that the object was moved."""
    home = f"/v1/buckets/{bucket}"
    assert cluster.call("PUT", f"{home}/versioning", b'{"versioning": "enabled"}').status == 200
    put(cluster, bucket, "a", b"a")
    put(cluster, bucket, "b", b"b")
    assert ask(cluster, bucket, "move", key="a", to_key="c").json["removed"] is True
    assert cluster.call("DELETE", f"{home}/objects/b", peer=2).status == 204
    listed = cluster.call("GET", f"{home}/versions", peer=2).json["versions"]
    assert [(one["key"], one["marker"], one["moved"]) for one in listed] == [
        ("a", True, True),
        ("a", False, False),
        ("b", True, False),
        ("b", False, False),
        ("c", False, False),
    ]


def test_a_move_repeated_with_its_operation_id_succeeds_again(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a move that is repeated with its operation id, as after a lost answer, succeeds again. With another id it gets
    404."""
    put(cluster, bucket, "a", b"a")
    named = {"X-Atoll-Operation": "00000000000000aa"}
    for _ in range(2):
        moved = ask(cluster, bucket, "move", named, key="a", to_key="b")
        assert moved.status == 200 and moved.json["removed"] is True and moved.json["size"] == 1
    assert (
        ask(cluster, bucket, "move", {"X-Atoll-Operation": "00000000000000ab"}, key="a", to_key="b").status
        == 404
    )


@pytest.mark.parametrize(
    ("verb", "fields", "told"),
    [
        ("copy", {"to_key": "b"}, "key is missing"),
        ("copy", {"key": "a"}, "give the target"),
        ("move", {"key": "a", "to_key": "a"}, "the same object"),
        ("move", {"key": "a", "to_key": "b", "version": "null"}, "unknown field 'version'"),
        ("copy", {"key": "a", "to_key": ""}, "must not be empty"),
        ("copy", {"key": "a", "to_key": "b", "metadata": {"a b": "c"}}, "cannot be the name"),
        ("copy", {"key": "a", "to_key": "b", "metadata": {"a": "c\r\nX: y"}}, "control characters"),
        ("copy", {"key": "a", "to_key": "b", "metadata": {"a": 1}}, "values are each a text"),
        ("copy", {"key": "a", "to_key": "b", "headers": {"Etag": "c"}}, "cannot be stored"),
    ],
)
def test_a_wrong_request_changes_nothing(
    cluster: ClusterWorld, bucket: str, verb: str, fields: dict[str, Any], told: str
) -> None:
    """Goal: an invalid request gets 400 with the reason, and source and target stay as they are."""
    put(cluster, bucket, "a", b"a")
    answer = ask(cluster, bucket, verb, **fields)
    assert answer.status == 400 and told in answer.message
    assert get(cluster, bucket, "a").body == b"a" and get(cluster, bucket, "b").status == 404
