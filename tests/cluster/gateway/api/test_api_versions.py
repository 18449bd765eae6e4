"""Versions and tags of objects over HTTP, on three real peers."""

import pytest

from tests.support.cluster.world import ClusterWorld


def test_a_replaced_or_deleted_object_can_be_read_by_its_version_id(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: with versioning, a replaced or deleted object can be read by its version id through any peer, until that version
    is deleted."""
    home = f"/v1/buckets/{bucket}"
    assert cluster.call("GET", home).json["versioning"] == "off"
    assert "x-atoll-version" not in cluster.call("PUT", f"{home}/objects/k", b"before").headers
    enabled = cluster.call("PUT", f"{home}/versioning", b'{"versioning": "enabled"}', peer=1)
    assert enabled.json["versioning"] == "enabled" and cluster.call(
        "GET", home, peer=2
    ).json == enabled.json | {"tenant": "operators"}
    first = cluster.call("PUT", f"{home}/objects/k", b"1", peer=1).headers["x-atoll-version"]
    second = cluster.call("PUT", f"{home}/objects/k", b"2", peer=2).headers["x-atoll-version"]
    deleted = cluster.call("DELETE", f"{home}/objects/k")
    marker = deleted.headers["x-atoll-version"]
    assert deleted.headers["x-atoll-delete-marker"] == "true"
    gone = cluster.call("GET", f"{home}/objects/k", peer=1)
    assert (gone.status, gone.code) == (404, "NoSuchKey")
    for version, body in ((first, b"1"), (second, b"2"), ("null", b"before")):
        answer = cluster.call("GET", f"{home}/objects/k?version={version}", peer=2)
        assert (answer.status, answer.body) == (200, body)
        assert answer.headers.get("x-atoll-version", "null") == version
    listed = cluster.call("GET", f"{home}/versions?limit=3", peer=1).json
    assert [(one["version"], one["marker"], one["latest"]) for one in listed["versions"]] == [
        (marker, True, True),
        (second, False, False),
        (first, False, False),
    ]
    rest = f"{home}/versions?after={listed['next']}&after_version={listed['next_version']}"
    assert [one["version"] for one in cluster.call("GET", rest, peer=2).json["versions"]] == ["null"]
    assert cluster.call("GET", f"{home}/objects/k?version={marker}").status == 405
    assert cluster.call("GET", f"{home}/objects/k?version=nothing").code == "NoSuchVersion"
    removed = cluster.call("DELETE", f"{home}/objects/k?version={marker}")
    assert removed.headers["x-atoll-version"] == marker and removed.status == 204
    assert cluster.call("GET", f"{home}/objects/k", peer=1).body == b"2"
    assert cluster.call("DELETE", f"{home}/objects/k?version={second}").status == 204
    assert cluster.call("GET", f"{home}/objects/k", peer=1).body == b"1"


def test_tags_set_with_a_put_or_later_are_returned_with_the_object(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: tags in any script can be given with the object or set later, and are returned with it."""
    item, tags = (f"/v1/buckets/{bucket}/{part}/a%2Fb" for part in ("objects", "tags"))
    assert cluster.call("PUT", item, b"x", {"x-atoll-tags": "colour=r%C3%B6t&a%20b=1%261"}).status == 200
    assert cluster.call("GET", tags, peer=1).json == {"tags": {"colour": "röt", "a b": "1&1"}}
    assert cluster.call("HEAD", item, peer=2).headers["x-atoll-tags"] == "colour=r%C3%B6t&a%20b=1%261"
    assert cluster.call("PUT", tags, b'{"tags": {"b": ""}}').json == {"tags": {"b": ""}}
    assert cluster.call("GET", item, peer=1).headers["x-atoll-tags"] == "b="
    assert cluster.call("DELETE", tags).status == 204 and cluster.call("GET", tags).json == {"tags": {}}
    assert "x-atoll-tags" not in cluster.call("HEAD", item).headers


@pytest.mark.parametrize(
    ("body", "told"),
    [
        (b"{}", "tags is missing"),
        (b'{"tags": {"a": 1}}', "values are each a text"),
        (b'{"tags": {"": "x"}}', "1 to 128"),
        (b'{"tags": {"' + b"a" * 129 + b'": "x"}}', "1 to 128"),
        (b'{"tags": {"a": "' + b"x" * 257 + b'"}}', "256 characters"),
        (b'{"tags": {"a": "\\ud800"}}', "Unicode"),
        (
            ("{" + f'"tags": {dict.fromkeys(map(str, range(11)), "x")}' + "}").replace("'", '"').encode(),
            "10 tags",
        ),
    ],
)
def test_invalid_tags_are_refused_and_the_former_tags_stay(
    cluster: ClusterWorld, bucket: str, body: bytes, told: str
) -> None:
    """Goal: invalid tags are refused, the message names the mistake, and the former tags stay."""
    item, tags = (f"/v1/buckets/{bucket}/{part}/k" for part in ("objects", "tags"))
    assert cluster.call("PUT", item, b"x", {"x-atoll-tags": "a=b"}).status == 200
    answer = cluster.call("PUT", tags, body)
    assert answer.status == 400 and told in answer.message
    assert cluster.call("GET", tags).json == {"tags": {"a": "b"}}
