"""`POST /v1/buckets/{bucket}/move` with `rename`, on three real peers."""

from __future__ import annotations

import json
from typing import Any

from tests.support.cluster_world import ClusterWorld


def rename(world: ClusterWorld, bucket: str, key: str, to_key: str, peer: int = 0, **more: Any) -> Any:
    body = json.dumps({"key": key, "to_key": to_key, "rename": True, **more}).encode()
    return world.call("POST", f"/v1/buckets/{bucket}/move", body, headers={"If-None-Match": "*"}, peer=peer)


def versions(world: ClusterWorld, bucket: str, query: str = "") -> Any:
    return world.call("GET", f"/v1/buckets/{bucket}/versions?{query}").json["versions"]


def keep_versions(world: ClusterWorld, bucket: str) -> None:
    assert world.call("PUT", f"/v1/buckets/{bucket}/versioning", b'{"versioning": "enabled"}').status == 200


def test_a_renamed_file_keeps_its_time_and_leads_to_its_older_versions(
    cluster: ClusterWorld, bucket: str
) -> None:
    home = f"/v1/buckets/{bucket}"
    keep_versions(cluster, bucket)
    older = cluster.call("PUT", f"{home}/objects/a", b"1").headers["x-atoll-version"]
    cluster.call("PUT", f"{home}/objects/a", b"2")
    (before,) = cluster.call("GET", f"{home}/objects").json["objects"]
    first = rename(cluster, bucket, "a", "b").json
    assert first["removed"] and rename(cluster, bucket, "a", "b", peer=1).json == first
    assert rename(cluster, bucket, "a", "b", if_match="0").code == "NoSuchKey"
    assert rename(cluster, bucket, "b", "c", peer=2).json["removed"]
    (after,) = cluster.call("GET", f"{home}/objects").json["objects"]
    assert after["changed"] == after["stored"] == before["modified"] != after["modified"]
    left, old, _, now = versions(cluster, bucket)
    assert left["moved"] and left["moved_to"] == {"bucket": bucket, "key": "b", "version": first["version"]}
    assert old["version"] == older and [one["key"] for one in now["moved_from"]] == ["b", "a"]
    behind = versions(cluster, bucket, f"prefix=a&after=a&after_version={now['moved_from'][1]['version']}")
    assert [one["version"] for one in behind] == [older]
