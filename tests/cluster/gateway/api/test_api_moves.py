"""Moves at live peers. tests/unit/services/moves has their schedules."""

import json
import secrets
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.support.api.steps import Api, put
from tests.support.backup.drills import s3_of
from tests.support.cluster.held_moves import BATCH, held, world_with_held_moves
from tests.support.cluster.ring_changes import wait_settled
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.customer_keys import SSE_C
from tests.support.waiting import wait_until


def order(bucket: str, key: str = "a/", to_key: str = "b/") -> dict[str, Any]:
    return {"id": secrets.token_hex(8), "bucket": bucket, "steps": [{"key": key, "to_key": to_key}]}


def ended(cluster: ClusterWorld, id: str, peer: int = 1) -> Any:
    def status() -> Any:
        return cluster.json_of(f"/v1/moves?id={id}", peer=peer)["moves"][0]

    wait_until(lambda: status()["state"] != "running", "the move has ended", 120.0)
    return status()


def test_a_move_is_previewed_started_repeated_listed_and_forgotten(
    cluster: ClusterWorld, bucket: str
) -> None:
    api, asked, s3 = Api(cluster), order(bucket), s3_of(cluster)
    for key in ("a/taken", "b/taken"):
        put(cluster, bucket, key, b"12")
    s3.put_object(Bucket=bucket, Key="a/secret", Body=b"345", **SSE_C)
    preview = api.call("POST", "/v1/moves/preview", asked).json
    assert preview == {"files": 2, "bytes": 5, "complete": True, "backup_bytes": 0, "locked": None}
    for bad in (
        order(bucket, "a/", "a/b/"),
        order(bucket, "a/", "b"),
        asked | {"id": ""},
        asked | {"steps": []},
    ):
        assert api.call("POST", "/v1/moves", bad).status == 400
    assert api.call("POST", "/v1/moves", asked).status == 200
    move = ended(cluster, asked["id"])
    assert (move["state"], move["total"], move["moved"], move["left"]) == ("done", 2, 1, 1)
    assert [(one["key"], one["code"]) for one in move["problems"]] == [("a/taken", "NameTaken")]
    assert s3.get_object(Bucket=bucket, Key="b/secret", **SSE_C)["Body"].read() == b"345"
    assert api.call("POST", "/v1/moves", asked).json == move
    assert api.call("POST", "/v1/moves", order(bucket, "c/") | {"id": asked["id"]}).code == "MoveIdTaken"
    for query, is_listed in (("", True), ("?forget=true", False)):
        assert api.call("DELETE", "/v1/moves/{move}", one=asked["id"], query=query).status == 204
        assert (move in api.call("GET", "/v1/moves").json["moves"]) == is_listed
    stated = order(bucket, "c/", "d/") | {"reversible": True}
    assert api.call("POST", "/v1/moves", stated).status == 200
    assert ended(cluster, stated["id"])["reversible"] and not move["reversible"]


@pytest.mark.slow
def test_a_record_has_room_for_the_longest_names(cluster: ClusterWorld, bucket: str) -> None:
    asked, long = order(bucket), "x" * 1000
    asked["steps"] += [{"key": f"c{number}{long}", "to_key": f"d{number}{long}"} for number in range(15)]
    for number in range(100):
        put(cluster, bucket, f"a/{number}{long}", b"")
        put(cluster, bucket, f"b/{number}{long}", b"taken")
    assert Api(cluster).call("POST", "/v1/moves", asked).status == 200
    assert ended(cluster, asked["id"])["left"] == 100


@pytest.mark.slow
def test_a_move_obeys_the_quota_of_its_target_and_tells_what_a_backup_sends(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world, world.client() as client:
        for name in ("box", "small"):
            client.create_bucket(name, shards=1)
        for key in ("a/1", "a/2", "a/3"):
            client.put("box", key, b"12")
        assert world.call("PATCH", "/v1/buckets/small", b'{"limits": {"objects": 2}}').status == 200
        (tmp_path / "usb").mkdir()
        added = world.atoll("backup", "add", "usb", "--to", str(tmp_path / "usb"), "--plain", "small")
        assert added.returncode == 0, added.stderr
        asked = order("box")
        for target, again in (("box", 0), ("small", 6)):
            body = json.dumps(asked | {"to_bucket": target}).encode()
            assert world.call("POST", "/v1/moves/preview", body).json["backup_bytes"] == again
        assert world.call("POST", "/v1/moves", body).status == 200
        move = ended(world, asked["id"], peer=0)
        assert (move["moved"], [one["code"] for one in move["problems"]]) == (2, ["QuotaExceeded"])
        within = client.preview_move("small", {asked["steps"][0]["to_key"]: "further/"})
        assert (within.bytes, within.backup_bytes) == (4, 0)


@pytest.mark.slow
def test_the_others_finish_the_move_of_a_killed_peer(tmp_path: Path) -> None:
    """Goal: MOVE-1. Meanwhile the folder's deletion is refused, and the access log names each file."""
    log = tmp_path / "access.log"
    with ClusterWorld(tmp_path / "peers", environment={"ATOLL_ACCESS_LOG": str(log)}) as world:
        s3, asked, names = s3_of(world), order("box"), [f"{number:03}" for number in range(200)]
        s3.create_bucket(Bucket="box")
        s3.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda name: s3.put_object(Bucket="box", Key=f"a/{name}", Body=name), names))
        assert world.call("POST", "/v1/moves", json.dumps(asked).encode()).status == 200
        wait_until(lambda: world.call("HEAD", "/v1/buckets/box/objects/b/000").status == 200, "it has begun")
        world.kill(0)
        deletion = json.dumps({"bucket": "box", "stage": "plan", "steps": [{"key": "b/"}]}).encode()
        assert world.call("POST", "/v1/shares/moves", deletion, peer=1).code == "MoveInProgress"
        move = ended(world, asked["id"])
        assert (move["state"], move["moved"], move["left"]) == ("done", len(names), 0)
        versions = world.json_of("/v1/buckets/box/versions?limit=1000", peer=2)["versions"]
        assert [one["key"] for one in versions if not one["marker"]] == [f"b/{name}" for name in names]
        wait_until(lambda: '"source_key":"a/199"' in log.read_text(), "the last file is logged", 30.0)


@pytest.mark.slow
def test_a_move_outlasts_the_replacement_of_the_whole_ring(tmp_path: Path) -> None:
    """Goal: MOVE-1. It goes on after a join, and is finished by a peer that was no member at its start."""
    asked, names = order("box"), [f"{number:02}" for number in range(3 * BATCH)]
    with closing(world_with_held_moves(tmp_path, 2, replicas=1)) as world:
        world.start(0)
        world.wait_ready(0)
        assert world.call("PUT", "/v1/buckets/box").status == 201
        for name in names:
            put(world, "box", f"a/{name}", name.encode())
        with held(tmp_path, 2 * BATCH):
            with held(tmp_path):
                assert world.call("POST", "/v1/moves", json.dumps(asked).encode()).status == 200
                world.start(1)
                world.wait_ready(1)
            wait_settled(world, [0, 1], 2)
            assert world.call("PUT", f"/v1/buckets/box/objects/a/{names[-1]}", b"later", peer=1).status == 200
            removed = world.atoll("node", "remove", "peer-1", "--confirm", "peer-1")
            assert removed.returncode == 0, removed.stderr
            wait_settled(world, [1], 1)
            wait_until(lambda: not world.running(0), "the first peer has left", 120.0)
        move = ended(world, asked["id"])
        assert (move["state"], move["moved"]) == ("done", len(names) - 1)
        assert [one["code"] for one in move["problems"]] == ["ChangedMeanwhile"]
        path = "/v1/buckets/box/objects"
        keys = [one["key"] for one in world.json_of(path, peer=1)["objects"]]
        found = {key: world.call("GET", f"{path}/{key}", peer=1).body.decode() for key in keys}
        assert found == {f"a/{names[-1]}": "later"} | {f"b/{name}": name for name in names[:-1]}
