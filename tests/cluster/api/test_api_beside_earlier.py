"""Uploads in parts and large deletions, in a cluster with peers of earlier versions."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import BEFORE_INVENTORIES, BEFORE_SEEKS, earlier_code, replace_code

HOME = "/v1/buckets/box"


@pytest.mark.slow
def test_peers_of_three_versions_complete_and_delete_together(tmp_path: Path) -> None:
    """Goal: all three complete each upload at once, and make one version. Each lists what today's has deleted."""
    keys, content = [f"{number:03}" for number in range(300)], bytes(range(256)) * 100
    with ClusterWorld(tmp_path / "peers", code=earlier_code(tmp_path / "12", BEFORE_INVENTORIES)) as world:
        assert world.call("PUT", HOME).status == 201
        assert world.call("PUT", f"{HOME}/versioning", b'{"versioning": "enabled"}').status == 200
        replace_code(world, 1, earlier_code(tmp_path / "13", BEFORE_SEEKS))
        replace_code(world, 0, None)

        def post(target: str, body: bytes, peer: int) -> dict[str, str]:
            answers = (world.call("POST", target, body, peer=peer) for _ in range(20))
            answer = next(answer for answer in answers if answer.status != 503)
            assert answer.status == 200, answer.body
            return dict(answer.json)

        for at, key in enumerate(keys[:9]):
            upload = post(f"{HOME}/uploads/{key}", b"", at % 3)["upload"]
            target = f"{HOME}/uploads/{key}?upload={upload}"
            assert world.call("PUT", f"{target}&part=1", content, peer=at // 3).status == 200
            with ThreadPoolExecutor(3) as pool:
                assert len({done["etag"] for done in pool.map(partial(post, target, b"{}"), range(3))}) == 1
            assert world.call("GET", f"{HOME}/objects/{key}", peer=at % 3).body == content
        post(f"{HOME}/delete", json.dumps({"objects": [{"key": key} for key in keys]}).encode(), 0)
        for peer in range(3):
            listed = world.json_of(f"{HOME}/versions?limit=1000", peer=peer)["versions"]
            assert [one["key"] for one in listed] == sorted(keys + keys[:9])
            assert world.json_of(f"{HOME}/objects", peer=peer)["objects"] == []
