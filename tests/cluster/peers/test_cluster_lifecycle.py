"""Lifecycle rules on real peers, where a day lasts one second."""

import json
from pathlib import Path

import pytest

from atoll.client import NotFound
from tests.support.api.openapi_check import check
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

ROUTE = "/v1/buckets/{bucket}/lifecycle"
RULES = {"rules": [{"id": "logs", "enabled": True, "filter": {"prefix": "logs/"}, "expire": {"days": 1}}]}


def test_objects_expire_by_their_rules_while_a_peer_is_dead(tmp_path: Path) -> None:
    """Goal: rules set on the command line are shown by every peer, and objects expire also while a peer is dead. An invalid
    rule is refused by its name, and the former rules stay."""
    quick = {"ATOLL_LIFECYCLE_DAY": "1s", "ATOLL_UPKEEP_EVERY": "500ms"}
    with ClusterWorld(tmp_path, environment=quick) as world:
        path = "/v1/buckets/demo/lifecycle"
        with world.client() as client:
            client.create_bucket("demo", shards=8)
            none = world.call("GET", path)
            assert (none.status, none.code) == (404, "NoSuchLifecycle")
            check(none, "GET", ROUTE)
            file = tmp_path / "rules.json"
            file.write_text(json.dumps(RULES))
            assert world.atoll("bucket", "lifecycle", "demo", "--set", str(file)).returncode == 0
            assert json.loads(world.atoll("bucket", "lifecycle", "demo", "-o", "json").stdout) == RULES
            table = world.atoll("bucket", "lifecycle", "demo", peer=1).stdout
            assert "keys that begin with logs/" in table and "objects expire after 1 day" in table
            told = world.call("GET", path, peer=2)
            check(told, "GET", ROUTE)
            assert told.json == RULES

            wrong = world.call("PUT", path, b'{"rules": [{"id": "mine", "expire": {"days": 0}}]}')
            check(wrong, "PUT", ROUTE)
            assert (wrong.status, wrong.code) == (
                400,
                "InvalidLifecycle",
            ) and "rule 1 ('mine')" in wrong.message
            assert client.lifecycle("demo") == RULES

            for number in range(30):
                client.put("demo", f"logs/{number}", b"x" * 100)
            client.put("demo", "logs/large", b"x" * 300_000)
            client.put("demo", "kept", b"x")
            world.kill(2)
            wait_until(
                lambda: [one.key for one in client.list("demo")] == ["kept"], "the others have expired"
            )
            workers = client.workers()["workers"]
            assert sum(one["detail"]["expired"] for one in workers if one["worker"] == "upkeep") > 0

            removed = world.call("DELETE", path)
            check(removed, "DELETE", ROUTE)
            assert removed.status == 204
            refused = world.atoll("bucket", "lifecycle", "demo")
            assert refused.returncode == 3 and "has no lifecycle rules" in refused.stderr
            with pytest.raises(NotFound):
                client.lifecycle("demo")
