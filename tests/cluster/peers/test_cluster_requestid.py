"""A client's request id appears in the logs of every peer that worked on the request: three real peers with debug logs."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

LOUD = {"ATOLL_LOG_LEVEL": "debug", "ATOLL_LOG_FORMAT": "json"}
OBJECT = "/v1/buckets/bucket/objects/"


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path_factory.mktemp("loud"), 3, environment=LOUD) as world:
        assert world.call("PUT", "/v1/buckets/bucket", b'{"shards": 4}').status == 201
        yield world


def lines(world: ClusterWorld, peer: int, request_id: str) -> list[dict[str, Any]]:
    """Return what a peer logged about a request. Fail if a line that begins as JSON is malformed."""
    text = world.place(peer).log.read_text()
    whole = text[: text.rfind("\n") + 1].splitlines()
    found = [json.loads(line) for line in whole if line.startswith("{")]
    return [line for line in found if line.get("request_id") == request_id]


def wait_for(world: ClusterWorld, peer: int, request_id: str, words: str) -> dict[str, Any]:
    """Wait for a line of a peer about this request that contains `words`; return it."""

    def found() -> list[dict[str, Any]]:
        return [line for line in lines(world, peer, request_id) if words in line["message"]]

    wait_until(lambda: bool(found()), f"peer {peer} logs {words!r} for {request_id}")
    return found()[0]


def test_coordinator_and_owners_log_a_put_with_its_request_id(world: ClusterWorld) -> None:
    """Goal: the coordinator logs a request and its result, and the owners log their messages and transfers for it, all with
    the request's id."""
    small, large = "quokka-1", "Root=1-67891233-abcdef012345678912345678"
    told = world.call("PUT", OBJECT + "small", b"x", headers={"X-Request-Id": small}, peer=1)
    assert told.status == 200 and told.headers["x-request-id"] == small
    assert (
        world.call("PUT", OBJECT + "large", bytes(1 << 20), headers={"x-request-id": large}, peer=1).status
        == 200
    )
    gateway = wait_for(world, 1, small, f"PUT {OBJECT}small: 200 in ")
    assert (gateway["level"], gateway["peer"], gateway["logger"]) == ("debug", "peer-2", "peer.http.server")
    ids = {node["name"]: node["id"] for node in world.json_of("/v1/cluster/nodes")["nodes"]}
    for owner in (0, 2):
        line = wait_for(world, owner, small, f"ACCEPT from {ids['peer-2']}")
        assert line["peer"] == f"peer-{owner + 1}" and line["peer_id"] == ids[line["peer"]]
        line = wait_for(world, owner, large, "bulk put of 1048576 bytes")
        assert line["logger"] == "peer.runtime.bulkservice"
        wait_for(world, owner, large, "ACCEPT")
    assert not [line for peer in range(3) for line in lines(world, peer, small) if "bulk" in line["message"]]


def test_background_work_is_not_logged_with_a_clients_request_id(world: ClusterWorld) -> None:
    """Goal: messages of background work are not logged with a client's request id, although they use the same connections
    as requests."""
    assert world.call("PUT", OBJECT + "read", b"x").status == 200
    assert world.call("GET", OBJECT + "read", headers={"x-request-id": "only-this"}, peer=2).status == 200
    wait_for(world, 2, "only-this", "GET ")
    for peer in range(3):
        for line in lines(world, peer, "only-this"):
            assert not line["message"].startswith(("COPY_", "HINTS", "INFO", "BOOTS", "PURGE")), line


@pytest.mark.parametrize("odd", ["two words", "", "x" * 65, "caf\xe9"])
def test_an_invalid_request_id_is_replaced(world: ClusterWorld, odd: str) -> None:
    """Goal: a request with an invalid id gets a new one, in the answer and in the logs."""
    answer = world.call("GET", OBJECT + "none", headers={"x-request-id": odd})
    assert answer.status == 404
    mine = answer.headers["x-request-id"]
    assert mine != odd and mine == answer.json["error"]["request_id"]
    wait_for(world, 0, mine, f"GET {OBJECT}none: 404 in ")


def test_without_a_terminal_logs_are_json(tmp_path: Path) -> None:
    """Goal: a log that does not go to a terminal is JSON by default."""
    with ClusterWorld(tmp_path, 1, environment={"ATOLL_LOG_FORMAT": "auto"}) as alone:
        log = alone.place(0).log
        wait_until(lambda: "}\n" in log.read_text(), "a line is logged")
        spoken = [line for line in log.read_text().splitlines() if line.startswith("{")]
        assert [json.loads(line)["level"] for line in spoken] and all(
            json.loads(line)["peer"] for line in spoken
        )
