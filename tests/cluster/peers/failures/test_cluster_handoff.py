"""Hints, workers and interrupted uploads on real peers."""

import http.client
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
from blake3 import blake3

from tests.support.cluster.kill_loads import SIZES, rows_and_chunks
from tests.support.cluster.steps import command
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """A cluster with chunks of 1 MiB, whose peers the tests kill. Every test leaves all of them running."""
    with ClusterWorld(tmp_path_factory.mktemp("handoff"), options=["--chunk-size", "1MiB"]) as cluster:
        yield cluster


def workers(world: ClusterWorld, peer: int, name: str) -> dict[str, Any]:
    """The state of a worker on each peer, by the peer's name, as one peer reports it."""
    answer = world.call("GET", "/v1/cluster/workers", peer=peer)
    assert answer.status == 200
    return {one["node"]["name"]: one for one in answer.json["workers"] if one["worker"] == name}


def test_a_returning_peer_catches_up_from_hints_alone(world: ClusterWorld) -> None:
    """Schedule 9 (a hint holder restarts without traffic): a returning peer gets every row and chunk that it missed from
    hints alone. Anti-entropy is paused, the peers with the hints were restarted, and there are no requests."""

    def queues() -> list[int]:
        return [one["queue"] for one in workers(world, 0, "hints").values()]

    assert command(world, "anti-entropy/pause")["failed"] == []
    world.kill(1)
    assert world.call("PUT", "/v1/buckets/hinted").status == 201
    for number in range(60):
        size = SIZES[number % len(SIZES)]
        path = f"/v1/buckets/hinted/objects/{number}"
        assert world.call("PUT", path, content(number, size), peer=2 * (number % 2)).status == 200
    for number in range(5):
        assert world.call("DELETE", f"/v1/buckets/hinted/objects/{number}").status == 204
    wait_until(
        lambda: not world.call("GET", "/v1/cluster").json["redundancy"]["whole"], "status knows of the loss"
    )
    wait_until(lambda: [queue > 20 for queue in queues()] == [True, True], "both others keep hints")
    for keeper in (0, 2):
        world.restart(keeper)
    assert {one["state"] for one in workers(world, 0, "anti-entropy").values()} == {"paused"}
    world.restart(1)
    wait_until(lambda: queues() == [0, 0, 0], "no hint is left at any peer")
    rows, chunks = rows_and_chunks(world, 1)
    for peer in (0, 2):
        theirs, names = rows_and_chunks(world, peer)
        behind = [key for key, ballot in theirs.items() if rows.get(key, b"") < ballot]
        assert not behind and set(names) <= set(chunks), f"peer 1 lacks what peer {peer} holds"
    assert command(world, "all/resume", 1)["failed"] == []
    wait_until(
        lambda: bool(world.call("GET", "/v1/cluster").json["redundancy"]["whole"]), "all is well again"
    )
    assert world.call("GET", "/v1/cluster").json["redundancy"]["message"] == "Every object has its 3 copies."


def test_a_throttle_is_kept_over_restarts(world: ClusterWorld) -> None:
    """Goal: a worker's rate set through one peer applies to all peers, also after a restart."""
    told = command(world, "hints/throttle?per_second=77", 1)
    assert len(told["workers"]) == 3 and told["failed"] == []
    world.restart(2)
    assert {one["per_second"] for one in workers(world, 2, "hints").values()} == {77}
    assert command(world, "hints/throttle?per_second=0")["workers"][0]["per_second"] is None


def test_a_worker_command_names_the_peer_that_it_did_not_reach(world: ClusterWorld) -> None:
    """Goal: the answer to a command for all workers names the peers that it did not reach, and their workers are
    unchanged."""
    world.kill(2)
    told = command(world, "anti-entropy/pause")
    assert [one["node"] for one in told["failed"]] == ["peer-3"] and len(told["workers"]) == 2
    world.restart(2)
    wait_until(lambda: len(workers(world, 0, "anti-entropy")) == 3, "everybody answers")
    assert workers(world, 0, "anti-entropy")["peer-3"]["state"] != "paused"
    assert command(world, "anti-entropy/resume")["failed"] == []


def test_a_put_whose_coordinator_dies_half_way_leaves_the_former_object(world: ClusterWorld) -> None:
    """Schedule 13: the coordinator of a large put dies when other peers have half of its chunks. Reads return the former
    object. After a put of another body through another peer, all peers return that body."""
    assert world.call("PUT", "/v1/buckets/halves").status == 201
    for number in range(3):
        path = f"/v1/buckets/halves/objects/{number}"
        before, dying, after = (content(number * 10 + step, 6 * MIB + 11) for step in range(3))
        assert world.call("PUT", path, before).status == 200
        place = world.place(1)
        connection = http.client.HTTPConnection("127.0.0.1", place.api_port, timeout=30)
        try:
            connection.putrequest("PUT", path)
            connection.putheader("Authorization", world.authorization)
            connection.putheader("Content-Length", str(len(dying)))
            connection.endheaders(dying[: (2 + number) * MIB + 5])
            written = {blake3(dying[at * MIB : (at + 1) * MIB]).digest() for at in range(2 + number)}
            wait_until(partial(_all_held, world, 0, written), "half of the upload lies on another peer")
            world.kill(1)
        finally:
            connection.close()
        assert world.call("GET", path).body == before
        assert world.call("PUT", path, after, peer=2).status == 200
        world.restart(1)
        for peer in range(3):
            assert world.call("GET", path, peer=peer).body == after


def _all_held(world: ClusterWorld, peer: int, names: set[bytes]) -> bool:
    return names <= {key[2:] for key in rows_and_chunks(world, peer)[1]}


def _so_many(done: list[int], wanted: int) -> bool:
    return len(done) >= wanted


def test_acknowledged_puts_survive_an_immediate_kill_of_all_peers(world: ClusterWorld) -> None:
    """Schedule 14: all peers are killed as soon as puts are acknowledged, and every acknowledged object can be read after
    the restart. (test_cluster_syncs shows that it was synced before, and the simulator covers the loss of unsynced
    pages.)"""
    assert world.call("PUT", "/v1/buckets/cut").status == 201
    for turn in range(few(1, 3)):
        acknowledged: list[int] = []

        def put(number: int, turn: int = turn, done: list[int] = acknowledged) -> None:
            path, size = f"/v1/buckets/cut/objects/{turn}-{number}", SIZES[number % len(SIZES)]
            try:
                answer = world.call("PUT", path, content(number + turn, size), peer=number % 3)
            except OSError, http.client.HTTPException:
                return
            if answer.status == 200:
                done.append(number)

        with ThreadPoolExecutor(12) as pool:
            for number in range(400):
                pool.submit(put, number)
            wait_until(partial(_so_many, acknowledged, 40 * (turn + 1)), "acknowledgements")
            world.kill_all()
        world.start_again()
        assert acknowledged
        for number in acknowledged:
            body = world.call("GET", f"/v1/buckets/cut/objects/{turn}-{number}", peer=(number + 1) % 3).body
            assert body == content(number + turn, SIZES[number % len(SIZES)])
