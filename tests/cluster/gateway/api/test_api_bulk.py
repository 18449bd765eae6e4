"""POST /v1/buckets/{bucket}/delete, on three real peers."""

import json
from typing import Any

import pytest

from peer.objects.fields import BATCH
from peer.objects.heads import Head
from tests.support.cluster.world import ClusterWorld


def delete(cluster: ClusterWorld, bucket: str, *objects: dict[str, Any]) -> list[dict[str, Any]]:
    answer = cluster.call("POST", f"/v1/buckets/{bucket}/delete", json.dumps({"objects": objects}).encode())
    assert answer.status == 200, answer
    results: list[dict[str, Any]] = answer.json["results"]
    return results


def test_one_request_deletes_a_thousand_keys_with_a_result_for_each(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a request can delete 1,000 keys of full length. A missing object is no error, and an object that fails its
    condition stays."""
    there = ["a", "d/é/" + "ü" * 500, "kept"]
    for key in there:
        path = f"/v1/buckets/{bucket}/objects/" + "".join(f"%{byte:02x}" for byte in key.encode())
        assert cluster.call("PUT", path, b"x").status == 200
    asked = [{"key": key} for key in there[:2]] + [{"key": "kept", "if_match": '"other-1"'}]
    asked += [{"key": f"{number:04}" + "ÿ" * 510} for number in range(997)]
    results = delete(cluster, bucket, *asked)
    assert [one["key"] for one in results] == [one["key"] for one in asked]
    assert results[2]["error"]["code"] == "PreconditionFailed" and results[2]["error"]["retry"] is False
    assert [one["existed"] for one in results if "existed" in one] == [True, True] + [False] * 997
    listed = cluster.call("GET", f"/v1/buckets/{bucket}/objects", peer=1).json["objects"]
    assert [entry["key"] for entry in listed] == ["kept"]


@pytest.mark.parametrize(
    ("body", "told"),
    [
        (b"", "objects is missing"),
        (b'{"objects": []}', "1 to 1000"),
        (json.dumps({"objects": [{"key": "k"}] * 1001}).encode(), "1 to 1000"),
        (b'{"objects": ["k"]}', "1 to 1000 entries, each an object"),
        (b'{"objects": [{"key": "k"}, {}]}', "objects[1]: key is missing"),
        (b'{"objects": [{"key": 5}]}', "key is a text"),
        (b'{"objects": [{"key": "k", "etag": "x"}]}', "unknown field 'etag'"),
        (b'{"objects": [{"key": "k"}, {"key": "\\ud800"}]}', "is not valid Unicode"),
        (b'{"objects": [{"key": "k"}], "quiet": true}', "unknown field 'quiet'"),
        (b'{"objects": [{"key": "k", "if_match": ""}]}', "if_match"),
    ],
)
def test_a_wrong_request_deletes_nothing(cluster: ClusterWorld, bucket: str, body: bytes, told: str) -> None:
    """Goal: if one entry is invalid, no object is deleted, and the message names the mistake."""
    assert cluster.call("PUT", f"/v1/buckets/{bucket}/objects/k", b"x").status == 200
    answer = cluster.call("POST", f"/v1/buckets/{bucket}/delete", body)
    assert answer.status == 400 and told in answer.message
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects/k").status == 200


def test_a_missing_bucket_gets_one_404_and_no_error_per_key(cluster: ClusterWorld) -> None:
    """Goal: a missing bucket gets one 404, and not an error for each key."""
    answer = cluster.call("POST", "/v1/buckets/no-such-one/delete", b'{"objects": [{"key": "k"}]}')
    assert (answer.status, answer.code) == (404, "NoSuchBucket")


def test_markers_keep_the_label_of_their_batch(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a list of versions tells which objects were deleted together."""
    path = f"/v1/buckets/{bucket}"
    assert cluster.call("PUT", f"{path}/versioning", b'{"versioning": "enabled"}').status == 200
    for batch, status in (("1.a0", 200), ("x" * 33, 400), ("ü", 400)):
        body = json.dumps({"objects": [{"key": "a"}], "batch": batch}).encode()
        assert cluster.call("POST", f"{path}/delete", body).status == status
    delete(cluster, bucket, {"key": "b"})
    listed = cluster.json_of(f"{path}/versions", peer=1)["versions"]
    assert [(one["key"], one.get("batch")) for one in listed] == [("a", "1.a0"), ("b", None)]


def test_a_stored_marker_with_a_batch_opens() -> None:
    stored = (
        b"\x9f\x02\x00\xa0\x01\xa0\xc0\xc4\x00\x00\xc4\x00\x02\xc0\xc4\x00\x00\xc4\x00\x81\xa5batch\xa41.a0"
    )
    head = Head.decode(stored)
    assert head.is_marker and head.more == {BATCH.name: "1.a0"} and head.encode() == stored


@pytest.mark.parametrize("versioning", ["", "enabled", "suspended"])
def test_the_current_object_can_be_spared(cluster: ClusterWorld, bucket: str, versioning: str) -> None:
    """Goal: with spare_current, old versions and delete markers are removed, but never the object that reads find."""
    path = f"/v1/buckets/{bucket}"

    def remove(at: int) -> str:
        version = cluster.json_of(f"{path}/versions")["versions"][at]["version"]
        body = json.dumps({"objects": [{"key": "k", "version": version}], "spare_current": True}).encode()
        (result,) = cluster.call("POST", f"{path}/delete", body).json["results"]
        return str(result["error"]["code"]) if "error" in result else "removed"

    for state in ("enabled", versioning) if versioning else ():
        cluster.call("PUT", f"{path}/versioning", json.dumps({"versioning": state}).encode())
        cluster.call("PUT", f"{path}/objects/k", b"earlier")
    cluster.call("PUT", f"{path}/objects/k", b"now")
    assert remove(0) == "PreconditionFailed"
    if versioning == "enabled":
        delete(cluster, bucket, {"key": "k"})
        assert remove(0) == "removed", "the marker"
        assert remove(0) == "PreconditionFailed", "the object that is back"
    if versioning:
        assert remove(1) == "removed"
    assert cluster.call("GET", f"{path}/objects/k").body == b"now"
