"""`POST /v1/buckets/{bucket}/move` with `rename`, on three real peers."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from atoll.client import Denied, Grant
from peer.runtime.recovery.audit import audit
from tests.support.api.openapi_check import check
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until
from tools.cli.data.share import links_following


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
    assert "changed" not in after and after["stored"] == before["modified"] != after["modified"]
    check(cluster.call("GET", f"{home}/versions"), "GET", "/v1/buckets/{bucket}/versions")
    left, old, _, now = versions(cluster, bucket)
    assert left["moved"] and left["moved_to"] == {"bucket": bucket, "key": "b", "version": first["version"]}
    assert old["version"] == older and [one["key"] for one in now["moved_from"]] == ["b", "a"]
    behind = versions(cluster, bucket, f"prefix=a&after=a&after_version={now['moved_from'][1]['version']}")
    assert [one["version"] for one in behind] == [older]


def test_a_rename_needs_the_right_to_remove_the_version_and_shows_only_readable_names(
    cluster: ClusterWorld, bucket: str
) -> None:
    keep_versions(cluster, bucket)
    with cluster.client() as root:
        root.put(bucket, "secret/a", b"1")
        root.move(bucket, "secret/a", bucket, "open/a", rename=True)
        user = root.create_user(f"reader-{bucket}"[:32], tenant="operators")
        key = root.create_access_key(user=user.name, grants=[Grant(bucket, "open/", read=True)])
        basic = base64.b64encode(f"{key.access_key}:{key.secret_key}".encode()).decode()
        listed = cluster.call(
            "GET", f"/v1/buckets/{bucket}/versions?prefix=open/", None, {"Authorization": f"Basic {basic}"}
        )
        assert [one["moved_from"] for one in listed.json["versions"]] == [[]]
        deny = {
            "Effect": "Deny",
            "Principal": "*",
            "Action": "s3:DeleteObjectVersion",
            "Resource": f"arn:aws:s3:::{bucket}/*",
        }
        root.set_bucket_setting(bucket, "policy", {"policy": json.dumps({"Statement": [deny]})})
        before = versions(cluster, bucket)
        with pytest.raises(Denied, match="DeleteObjectVersion"):
            root.move(bucket, "open/a", bucket, "open/b", rename=True)
        assert versions(cluster, bucket) == before
        assert root.move(bucket, "open/a", bucket, "open/b").removed


def test_the_command_renames_a_folder_which_is_not_restored_as_deleted(
    cluster: ClusterWorld, bucket: str
) -> None:
    keep_versions(cluster, bucket)
    with cluster.client() as client:
        for key, body in (("d/a", b"older"), ("d/a", b"file"), ("d/gone", b"gone")):
            client.put(bucket, key, body)
        client.delete(bucket, "d/gone")
        assert cluster.atoll("mv", "--rename", "-r", f"{bucket}/d", f"{bucket}/e").returncode == 0
        assert f"renamed to {bucket}/e/a" in cluster.atoll("versions", f"{bucket}/d/a").stdout
        assert f"renamed to {bucket}/e/a" in cluster.atoll("restore", f"{bucket}/d/a").stderr
        assert cluster.atoll("restore", "-r", f"{bucket}/d").returncode == 0
        assert [one.key for one in client.list(bucket)] == ["d/gone", "e/a"]


def test_a_command_that_gives_up_with_links_under_way_ends_without_a_traceback(
    cluster: ClusterWorld, bucket: str
) -> None:
    with cluster.client() as client:
        client.put(bucket, "a", b"1")
        client.share(bucket, "a")
        with links_following(client, [((bucket, "a"), (bucket, "b"))]):
            client.close()


@pytest.mark.slow
def test_renamed_files_are_audited_and_exported(tmp_path: Path) -> None:
    """Goal: also with a dead peer. Their copies do not pass for renamed files."""
    body, home = bytes(range(256)) * 1000, "/v1/buckets/box"
    with ClusterWorld(tmp_path / "peers") as world:
        assert world.call("PUT", home).status == 201
        keep_versions(world, "box")
        world.call("PUT", f"{home}/objects/a", body)
        assert rename(world, "box", "a", "b").json["removed"]
        assert world.call("GET", f"{home}/objects/b", peer=1).body == body
        listed = world.call("GET", f"{home}/versions", peer=2).json["versions"]
        assert [(one["key"], one["moved"]) for one in listed] == [("a", True), ("b", False)]
        assert world.call("POST", f"{home}/copy", b'{"key": "b", "to_key": "copy"}', peer=1).status == 200
        assert versions(world, "box", "prefix=copy")[0]["moved_from"] == []
        disks = [world.place(peer).directory for peer in range(3)]
        wait_until(lambda: not audit(disks).lacking, "no copy is missing")
        world.kill(2)
        assert rename(world, "box", "b", "c").json["removed"]
        assert world.stop(0) == world.stop(1) == 0
        out = tmp_path / "out"
        exported = world.atoll(
            "recover", "export", "--data", str(disks[0]), "--data", str(disks[1]), str(out)
        )
        assert exported.returncode == 0, exported.stderr
        assert {file.name: file.read_bytes() for file in out.glob("box/*")} == {"c": body, "copy": body}
