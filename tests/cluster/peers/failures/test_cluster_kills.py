"""Peers that are killed, frozen and restarted during requests: no read returns wrong bytes, and no acknowledged write is
lost."""

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from tests.support.api.webhook_world import Hook
from tests.support.cluster.kill_loads import SIZES, Reader, rows_and_chunks
from tests.support.cluster.tools import MIB, Writer, content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.waiting import wait_until

Figure = Callable[[str, object], None]


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """A cluster with chunks of 1 MiB, whose peers the tests kill. Every test leaves all of them running."""
    directory = tmp_path_factory.mktemp("killed")
    with ClusterWorld(directory, options=["--chunk-size", "1MiB"]) as cluster:
        yield cluster


def kill_in_turn(world: ClusterWorld, bucket: str, rounds: int, figure: Figure) -> None:
    """Kill and restart each peer while clients read and write. Then compare everything through every peer."""
    with world.client() as client, ExitStack() as stack:
        client.create_bucket(bucket)
        sizes = [SIZES[number % len(SIZES)] for number in range(18)]
        for number, size in enumerate(sizes):
            client.put(bucket, f"steady/{number}", content(number, size))
        readers = [stack.enter_context(Reader(client, bucket, sizes, seed)) for seed in range(2)]
        writers = [
            stack.enter_context(
                Writer(client, bucket, f"{size}/", size=size, most=(400 if size < MIB else 30) * rounds)
            )
            for size in (700, 40_000, 2 * MIB + 5)
        ]
        for turn in range(3 * rounds):
            readers[0].wait_for(3, *readers, *writers)
            world.kill(turn % 3)
            readers[0].wait_for(5, *readers, *writers)
            world.start(turn % 3)
            world.wait_ready(turn % 3)
    for reader in readers:
        assert reader.failure is None, f"a read failed: {reader.failure!r}"
    figure("reads", sum(reader.steps for reader in readers))
    figure("writes", sum(len(writer.state) for writer in writers))
    for peer in range(3):
        with world.client(peer, pin=True) as client:
            for writer in writers:
                writer.check(client)


def test_killing_each_peer_under_load_loses_no_write_and_fails_no_read(
    world: ClusterWorld, record_property: Figure
) -> None:
    """Goal: while each peer in turn is killed and restarted, the Python client reads no wrong byte and loses no acknowledged
    write."""
    kill_in_turn(world, "killed", 1, record_property)


@pytest.mark.soak
def test_thirty_kills_under_load_lose_no_write_and_fail_no_read(
    world: ClusterWorld, record_property: Figure
) -> None:
    """Goal: while peers are killed and restarted thirty times, the Python client reads no wrong byte and loses no
    acknowledged write."""
    kill_in_turn(world, "killed-often", few(2, 10), record_property)


def test_a_frozen_peer_does_not_block_requests_to_the_others(world: ClusterWorld) -> None:
    """Goal: while a peer is frozen (SIGSTOP), the others answer every request within 15 s. When it goes on, it serves what
    was written in the meantime."""
    with world.client(0) as client:
        client.create_bucket("frozen")
        client.put("frozen", "before", content(1, 3 * MIB))
        client.put("frozen", "changed", b"old")
    world.signal(1, signal.SIGSTOP)
    try:
        for peer in (0, 2):
            for number in range(20):
                path = f"/v1/buckets/frozen/objects/{peer}-{number}"
                size = SIZES[number % len(SIZES)]
                answer = world.call("PUT", path, content(number, size), peer=peer, timeout_s=15.0)
                assert answer.status == 200, answer.body
                answer = world.call("GET", path, peer=2 - peer, timeout_s=15.0)
                assert (answer.status, answer.body) == (200, content(number, size))
            answer = world.call("GET", "/v1/buckets/frozen/objects/before", peer=peer, timeout_s=15.0)
            assert (answer.status, answer.body) == (200, content(1, 3 * MIB))
        assert world.call("PUT", "/v1/buckets/frozen/objects/changed", b"new").status == 200
        assert world.call("DELETE", "/v1/buckets/frozen/objects/0-0").status == 204
        assert len(world.call("GET", "/v1/buckets/frozen/objects", timeout_s=15.0).json["objects"]) == 41
    finally:
        world.signal(1, signal.SIGCONT)
    with world.client(1, pin=True) as client:
        assert client.get("frozen", "changed").read() == b"new"
        keys = [entry.key for entry in client.list_page("frozen").objects]
        assert len(keys) == 41 and "0-0" not in keys
        for number in range(1, 20):
            expected = content(number, SIZES[number % len(SIZES)])
            assert client.get("frozen", f"2-{number}").read() == expected
    world.wait_all_alive()


def test_chunks_of_deleted_segments_count_as_lost_and_are_stored_again(world: ClusterWorld) -> None:
    """Goal (P2): a peer whose segments were deleted while it was down starts and serves the others' copies. When the same
    bytes are put again it stores them, and does not count the lost ones as a copy."""
    body = content(77, 3 * MIB)
    assert world.call("PUT", "/v1/buckets/lost").status == 201
    assert world.call("PUT", "/v1/buckets/lost/objects/first", body).status == 200
    world.kill(2)
    directory = world.place(2).directory
    for segment in (directory / "segments").iterdir():
        segment.unlink()
    world.restart(2)
    assert world.call("GET", "/v1/buckets/lost/objects/first", peer=2).body == body
    lost = counted(world, 2, "lost")
    assert lost > 0
    assert world.call("PUT", "/v1/buckets/lost/objects/second", body, peer=2).status == 200
    wait_until(
        lambda: counted(world, 2, "stored") >= 3, "three chunks stored anew on the peer, by put or repair"
    )
    world.restart(2)
    world.wait_ready(2)
    assert world.call("GET", "/v1/buckets/lost/objects/first", peer=2).body == body
    assert counted(world, 2, "lost") == 0, "what is known to be lost is not found out twice"


def counted(world: ClusterWorld, peer: int, name: str) -> int:
    """One of the peer's counters since its start."""
    node = world.call("GET", "/v1/cluster/nodes/self", peer=peer).json
    return int(node["replication"][name])


def test_a_peer_that_was_away_fetches_what_it_missed(world: ClusterWorld) -> None:
    """Goal (P7): a peer that was dead fetches every row and chunk that it missed without any request for them, and the
    verdict is healthy only after that."""
    assert world.call("PUT", "/v1/buckets/missed").status == 201
    for number in range(20):
        assert world.call("PUT", f"/v1/buckets/missed/objects/{number}", content(number, 500)).status == 200
    world.kill(1)
    for number in range(10, 40):
        size = SIZES[number % len(SIZES)]
        answer = world.call(
            "PUT", f"/v1/buckets/missed/objects/{number}", content(number + 1000, size), peer=2
        )
        assert answer.status == 200
    for number in range(5):
        assert world.call("DELETE", f"/v1/buckets/missed/objects/{number}").status == 204
    world.restart(1)
    wait_until(
        lambda: world.call("GET", "/v1/cluster", peer=1).json["verdict"] == "healthy", "all is well again"
    )
    rows, chunks = rows_and_chunks(world, 1)
    for peer in (0, 2):
        theirs, names = rows_and_chunks(world, peer)
        behind = [key for key, ballot in theirs.items() if rows.get(key, b"") < ballot]
        assert not behind and set(names) <= set(chunks), f"peer 1 lacks what peer {peer} holds"


def test_waiting_notifications_arrive_in_order_after_a_peer_is_killed(world: ClusterWorld) -> None:
    """Goal: a webhook refuses events while objects change through all peers, and a peer that has some of them is killed.
    When the webhook accepts events again it gets all of them, those of each key in order."""
    with ExitStack() as stack, Hook() as hook:
        clients = [stack.enter_context(world.client(peer, pin=True)) for peer in range(3)]
        client = stack.enter_context(world.client())
        client.create_bucket("told", shards=4)
        hook.refuses = True
        hook.secret = client.create_target("hooks", hook.url, local=True).secret or ""
        rule = {"target": "hooks", "events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
        client.set_notifications("told", {"rules": [rule]})
        keys = [f"k{number}" for number in range(12)]
        for turn in range(3):
            for number, key in enumerate(keys):
                clients[(number + turn) % 3].put("told", key, b"x" * (turn + 1))
        for key in keys:
            client.delete("told", key)
        wait_until(lambda: hook.refused > 0, "the webhook refuses")
        world.kill(1)  # each peer has some of the events
        hook.refuses = False
        for key in keys:
            clients[2].put("told", key, b"last")
        expected = ["ObjectCreated:Put"] * 3 + ["ObjectRemoved:Delete", "ObjectCreated:Put"]
        wait_until(lambda: all(hook.told(key) == expected for key in keys), "all events, in order", 240.0)
        assert not hook.wrong
        world.restart(1)
        client.delete_target("hooks")
