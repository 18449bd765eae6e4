"""A peer of this version among peers of an earlier one: what those cannot report is shown as unknown, and requests
succeed."""

from __future__ import annotations

from pathlib import Path

import pytest

from peer.status.verdict.answers import with_summary
from tests.support.api.listening import listening
from tests.support.api.openapi_check import check
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import BEFORE_CLOSED, BEFORE_RELEASE, earlier_code, replace_code
from tests.support.waiting import wait_until


@pytest.mark.slow
def test_figures_that_older_peers_do_not_report_are_shown_as_unknown(tmp_path: Path) -> None:
    """Goal: views, logs, copies, rates and clocks that earlier versions do not report are shown as unknown, and all peers
    stay healthy."""
    earlier = earlier_code(tmp_path / "earlier", BEFORE_RELEASE)
    with ClusterWorld(tmp_path / "peers", options=["--chunk-size", "1MiB"], code=earlier) as world:
        assert world.call("PUT", "/v1/buckets/photos").status == 200 + 1
        assert world.call("PUT", "/v1/buckets/photos/objects/k", content(1, 2 * MIB)).status == 200
        replace_code(world, 0, None)
        for peer in range(3):
            wait_until(
                lambda peer=peer: world.json_of("/v1/cluster", peer=peer)["verdict"] == "healthy",
                "healthy",
                60.0,
            )  # type: ignore[misc]
        views = world.call("GET", "/v1/cluster/views")
        check(views, "GET", "/v1/cluster/views")
        assert [(one["answers"], one["believes"]) for one in views.json["views"]] == [
            (True, {}),
            (True, None),
            (True, None),
        ]
        log = world.call("GET", "/v1/cluster/log")
        check(log, "GET", "/v1/cluster/log")
        assert {one["node"]["name"] for one in log.json["events"]} == {"peer-1"}
        why = "its version keeps no journal"
        assert log.json["failed"] == [{"node": "peer-2", "message": why}, {"node": "peer-3", "message": why}]
        hour = world.call("GET", "/v1/cluster/history")
        check(hour, "GET", "/v1/cluster/history")
        why = "its version does not measure requests"
        assert hour.json["failed"] == [{"node": "peer-2", "message": why}, {"node": "peer-3", "message": why}]
        route = "/v1/cluster/ring/lookup"
        found = world.call("GET", f"{route}?bucket=photos&key=k&chunks=true")
        check(found, "GET", route)
        assert [owner["holds"] for owner in found.json["owners"]] == [True] * 3, (
            "an old question, which they understand"
        )
        copies = {
            (copy["name"], copy["holds"])
            for chunk in found.json["object"]["chunks"]
            for copy in chunk["copies"]
        }
        assert copies == {("peer-1", True), ("peer-2", None), ("peer-3", None)}
        nodes = world.json_of("/v1/cluster/nodes")["nodes"]
        assert [node["whole"] for node in nodes] == [True] * 3
        assert [node["clock_skew_s"] is None for node in nodes] == [False, True, True]
        old = world.json_of("/v1/cluster", peer=1)
        assert "summary" not in old
        assert [node["standing"]["down"] for node in with_summary(old)["nodes"]] == [False] * 3
        assert with_summary(old)["summary"]["answers"][0]["answer"] == "Yes"
        with listening(world) as stream:
            told = stream.until(lambda kind, data: kind == "requests" and data["nodes"][1]["all"] is not None)
            assert [node["bytes_in"] is None for node in told["nodes"]] == [False, True, True]
            assert told["nodes"][1]["errors"] == 0
        assert world.call("POST", "/v1/cluster/workers/scrub/start").json["failed"] == []
        for peer in range(3):
            assert world.json_of("/v1/cluster", peer=peer)["verdict"] == "healthy"


def test_the_client_gets_an_objects_headers_also_through_an_older_peer(tmp_path: Path) -> None:
    """Goal: a peer of an earlier version returns the HTTP headers kept with an object as metadata. The client turns them
    back into headers."""
    path, sent = "/v1/buckets/photos/objects/packed", {"Content-Encoding": "gzip", "x-atoll-meta-a": "1"}
    with ClusterWorld(tmp_path / "peers", 2, replicas=2, code=earlier_code(tmp_path / "earlier")) as world:
        assert world.call("PUT", "/v1/buckets/photos", b'{"shards": 4}').status == 201
        replace_code(world, 0, None)
        assert world.call("PUT", path, b"packed", sent, peer=0).status == 200
        assert world.call("GET", path, peer=0).headers["content-encoding"] == "gzip"
        assert world.call("GET", path, peer=1).headers["x-atoll-meta-atoll-http-content-encoding"] == "gzip"
        for peer in range(2):
            with world.client(peer, pin=True) as client:
                info = client.stat("photos", "packed")
            assert (info.content_encoding, info.metadata) == ("gzip", {"a": "1"})


@pytest.mark.slow
def test_old_and_new_peers_list_a_deleted_tree_alike(tmp_path: Path) -> None:
    keys = [f"tree/{number:0200d}" for number in range(60)]
    with ClusterWorld(tmp_path / "peers", code=earlier_code(tmp_path / "earlier", BEFORE_CLOSED)) as world:
        replace_code(world, 0, None)
        with world.client(0, pin=True) as new, world.client(1, pin=True) as old:
            old.create_bucket("photos")
            for key in keys:
                old.put("photos", key, b"x")
                new.delete("photos", key)
            for count, writer in enumerate((old, new, old)):
                for client in (new, old, new):
                    assert [entry.key for entry in client.list_page("photos").objects] == keys[:count]
                writer.put("photos", keys[count], b"x")
