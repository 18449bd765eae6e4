"""Goal: on real peers, the figures and the journal give the true numbers of hints and read repairs."""

import os
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from tests.support.api.listening import listening
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

AWAY = 1
"""The index of peer-2."""
CHUNK_BYTES = 200_000


def event_when(world: ClusterWorld, name: str, holds: Callable[[Any], object]) -> Any:
    """The first event `requests` in which the mechanism with this name fulfils the condition."""
    with listening(world, query="?types=requests") as stream:
        return stream.until(lambda kind, event: kind == "requests" and bool(holds(figures(event, name))))


def figures(event: Any, name: str) -> Any:
    return next(mechanism for mechanism in event["self_healing"] if mechanism["name"] == name)


def messages(world: ClusterWorld, code: str) -> list[str]:
    return [entry["message"] for entry in world.json_of("/v1/cluster/log")["events"] if entry["code"] == code]


def repairs_in_journal(world: ClusterWorld) -> int:
    return sum(int(re.findall(r"\d+", message)[0]) for message in messages(world, "read_repaired"))


def command(world: ClusterWorld, verb: str, worker: str) -> None:
    answer = world.call("POST", f"/v1/cluster/workers/{worker}/{verb}")
    assert answer.status == 200 and not answer.json["failed"], answer.body


def damage(world: ClusterWorld, peer: int, content: bytes) -> None:
    """Overwrite some bytes of this content on the peer's disk."""
    for path in world.place(peer).directory.rglob("segments/[0-9]*"):
        with path.open("r+b") as file:
            if (offset := file.read(8 << 20).find(content[:64])) >= 0:
                file.seek(offset)
                file.write(bytes(64))
                return
    raise AssertionError("the peer does not have this content")


def test_known_numbers_of_hints_and_read_repairs_are_reported(tmp_path: Path) -> None:
    """Goal: 11 missed writes, of which reads repair 5, and a damaged chunk give exactly these numbers."""
    content = os.urandom(CHUNK_BYTES)
    with ClusterWorld(tmp_path) as world, world.client(0, pin=True) as client:
        client.create_bucket("files", shards=1)
        client.put("files", "large", content)
        wait_until(lambda: client.cluster().raw["redundancy"]["whole"], "all copies are stored")
        for worker in ("hints", "anti-entropy"):
            command(world, "pause", worker)
        start = event_when(world, "hinted_handoff", lambda hints: hints["waiting"] == 0)
        repaired_before = figures(start, "read_repair")["done"]
        wait_until(lambda: repairs_in_journal(world) == repaired_before, "the journal is up to date")

        world.stop(AWAY)
        for number in range(11):  # through both other peers, so that each keeps some of the hints
            path = f"/v1/buckets/files/objects/{number}"
            assert world.call("PUT", path, b"missed", peer=number % 2 * 2).status < 300
        event = event_when(world, "hinted_handoff", lambda hints: hints["waiting"] >= 11)
        assert figures(event, "hinted_handoff")["now"] == "11 hints wait for peer-2"
        assert {node["name"]: node["hints"] for node in event["nodes"]} == {
            "peer-1": 0,
            "peer-2": 11,
            "peer-3": 0,
        }
        wait_until(lambda: len(messages(world, "hints_kept")) == 2, "both keepers have written an entry")

        world.restart(AWAY)
        repaired_before = figures(event_when(world, "read_repair", bool), "read_repair")["done"]
        journaled_before = repairs_in_journal(world)

        def reads_have_repaired() -> bool:
            # Reads are repeated, because a peer may refuse repairs just after its start (BOUND-2).
            for number in range(5):
                assert world.call("GET", f"/v1/buckets/files/objects/{number}", peer=AWAY).body == b"missed"
            return repairs_in_journal(world) >= journaled_before + 5

        wait_until(reads_have_repaired, "the journal has the repairs")

        command(world, "resume", "hints")
        wait_until(lambda: messages(world, "hints_delivered"), "peer-2 has caught up")
        command(world, "resume", "anti-entropy")
        # The comparisons after a return would otherwise compete for the damaged chunk.
        wait_until(lambda: client.cluster().verdict == "healthy", "peer-2 has compared its copies")
        damage(world, AWAY, content)
        assert world.call("GET", "/v1/buckets/files/objects/large", peer=AWAY).body == content
        wait_until(lambda: repairs_in_journal(world) >= journaled_before + 6, "the chunk is replaced")

        event = event_when(world, "read_repair", lambda repairs: repairs["done"] >= repaired_before + 6)
        assert figures(event, "read_repair")["done"] == repaired_before + 6
        assert repairs_in_journal(world) == journaled_before + 6
        hints = figures(event, "hinted_handoff")
        assert (hints["waiting"], hints["total"]) == (0, "11 hints delivered")
        assert messages(world, "hints_delivered") == ["peer-2 has caught up on 11 hints (hinted handoff)"]
        assert len(messages(world, "hints_kept")) == 2


def test_a_busy_healthy_cluster_counts_nearly_no_read_repairs(tmp_path: Path) -> None:
    """Goal: reads that meet writes in flight, of one busy key or of chunks that were just put, are no repairs."""

    def work(worker: int) -> None:
        for number in range(20):
            busy, own = "/v1/buckets/files/objects/busy", f"/v1/buckets/files/objects/{worker}-{number}"
            world.call("PUT", busy, b"small", peer=worker % 3)
            world.call("GET", busy, peer=(worker + 1) % 3)
            if number % 2 == 0:
                world.call("PUT", own, os.urandom(CHUNK_BYTES), peer=worker % 3)
                assert world.call("GET", own, peer=(worker + 1) % 3).status == 200

    with ClusterWorld(tmp_path) as world, world.client() as client:
        client.create_bucket("files", shards=1)
        before = figures(event_when(world, "read_repair", bool), "read_repair")["done"]
        with ThreadPoolExecutor(9) as pool:
            list(pool.map(work, range(9)))
        event = event_when(world, "read_repair", bool)
        assert figures(event, "read_repair")["done"] - before <= 3


def test_each_partition_that_a_new_peer_gains_counts_once(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path) as world, world.client() as client:
        client.create_bucket("files")  # an empty cluster changes its ring without moving anything
        before = figures(event_when(world, "moving_data", lambda moves: not moves["active"]), "moving_data")
        world.layout = world.layout.grown()
        world.start(3)
        event = event_when(
            world, "moving_data", lambda moves: moves["done"] > before["done"] and not moves["active"]
        )
        gained = world.json_of("/v1/cluster/nodes/peer-4")["partitions"]
        assert figures(event, "moving_data")["done"] - before["done"] == gained
