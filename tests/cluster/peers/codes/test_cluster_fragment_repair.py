"""Real peers rebuild lost and damaged fragments without an operator, and free the space of deleted ones."""

import os
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import msgpack
import pytest

from peer.replication.chunks.rows import COPIES, FRAGMENTS, Tables, copy_key
from peer.runtime.summary import FILE, Summary
from tests.support.cluster.steps import command, storage, told
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

SIZE = MIB + 300_000
CHUNKS = 2  # of an object
OBJECT = "/v1/buckets/bucket/objects/"
KEEN = {"ATOLL_GARBAGE_AFTER": "1s", "ATOLL_SCRUB_RATE": "1GiB"}


@contextmanager
def coded(directory: Path, code: str, peers: int, spare: int = 0) -> Iterator[ClusterWorld]:
    """A cluster of `peers` with this code and a bucket, and with places for `spare` more."""
    world = ClusterWorld(directory, peers + spare, options=["--chunk-size", "1MiB"], environment=KEEN)

    def start_some() -> None:
        for index in range(peers):
            world.start(index)
            world.wait_ready(index)

    world.start_all = start_some  # type: ignore[method-assign]
    with world:
        world.set_code(code)
        world.call("PUT", "/v1/buckets/bucket")
        wait_until(lambda: whole(world), "the new cluster is whole")
        yield world


def whole(world: ClusterWorld) -> bool:
    return bool(world.json_of("/v1/cluster")["redundancy"]["whole"])


def put(world: ClusterWorld, numbers: Iterable[int]) -> None:
    """Returns when all running peers have their fragments, and none a copy, as a put leaves if a holder is late."""
    for number in numbers:
        assert world.call("PUT", f"{OBJECT}{number}", content(number, SIZE)).status == 200
    running = list(filter(world.running, range(world.layout.peers)))
    wait_until(lambda: not any(references(world, peer, COPIES) for peer in running), "all is coded")
    wait_until(
        lambda: all(references(world, peer) == references(world, 0) for peer in running), "all have it"
    )


def read(world: ClusterWorld, numbers: Iterable[int], peer: int) -> None:
    for number in numbers:
        assert world.call("GET", f"{OBJECT}{number}", peer=peer).body == content(number, SIZE)


def database(world: ClusterWorld, peer: int) -> Path:
    return world.place(peer).directory / "rows" / "atoll.db"


def references(world: ClusterWorld, peer: int, tables: Tables = FRAGMENTS) -> set[bytes]:
    """The references on a peer, without k and index."""
    with closing(sqlite3.connect(f"file:{database(world, peer)}?mode=ro", uri=True)) as rows:
        return {copy_key(key, tables) for (key,) in rows.execute(f"select k from {tables.refs}")}


def segments(world: ClusterWorld, peer: int) -> list[Path]:
    return sorted((world.place(peer).directory / "segments").glob("0*"))


def erased(world: ClusterWorld, peer: int) -> bool:
    """Whether a peer's segments hold only zeros."""
    try:
        return not any(path.read_bytes().strip(b"\0") for path in segments(world, peer))
    except FileNotFoundError:
        return False


def test_flipped_bytes_and_a_deleted_segment_are_rebuilt(tmp_path: Path) -> None:
    with coded(tmp_path, "2+1", 3) as world:
        put(world, range(3))
        world.restart(1)  # begins a new segment
        wait_until(lambda: whole(world), "the peer is back")
        put(world, range(3, 6))
        held = storage(world, 1)["live_bytes"]
        world.stop(1)
        first, second, *_ = segments(world, 1)
        first.unlink()
        with second.open("r+b") as file:
            file.seek(70_000)
            byte = file.read(1)[0]
            os.pwrite(file.fileno(), bytes((byte ^ 4,)), 70_000)
        world.restart(1)
        command(world, "scrub/start")
        log = world.place(1).log
        wait_until(lambda: "it is rebuilt from the others" in log.read_text(), "scrub finds the flipped bit")
        wait_until(lambda: told(world) == ("healthy", []), "all is rebuilt")
        assert storage(world, 1)["live_bytes"] == held
        world.kill(0)
        read(world, range(6), 2)


def test_an_empty_disk_that_replaces_a_dead_one_is_full_before_status_says_whole(tmp_path: Path) -> None:
    with coded(tmp_path, "2+1", 3, spare=1) as world:
        put(world, range(20))
        world.kill(1)
        wait_until(lambda: not whole(world), "the death shows")
        world.start(3, "--replace", "peer-2")
        wait_until(lambda: whole(world), "the new disk has its fragments")
        assert references(world, 3) == references(world, 0) and len(references(world, 3)) == 20 * CHUNKS
        world.kill(0)
        read(world, range(20), 3)


def test_a_holder_that_was_away_catches_up_and_all_space_comes_back(tmp_path: Path) -> None:
    with coded(tmp_path, "2+2", 4) as world:
        put(world, range(8))
        world.kill(3)
        for number in range(8, 12):
            assert world.call("PUT", f"{OBJECT}{number}", content(number, SIZE)).status == 200
        for number in range(8):
            assert world.call("DELETE", f"{OBJECT}{number}").status < 300
        wait_until(
            lambda: [storage(world, peer)["live_count"] for peer in range(3)] == [4 * CHUNKS] * 3,
            "space is freed while the holder is down",
            120,  # the first attempt may come before the holder is believed dead
        )
        world.restart(3)
        wait_until(lambda: whole(world), "it has caught up")
        assert references(world, 3) >= references(world, 0)
        wait_until(lambda: storage(world, 3)["live_count"] == 4 * CHUNKS, "its garbage is gone")
        assert not erased(world, 3)
        for number in range(8, 12):
            assert world.call("DELETE", f"{OBJECT}{number}").status < 300
        wait_until(
            lambda: not any(storage(world, peer)["live_bytes"] for peer in range(4)), "all rows are gone"
        )
        for peer in range(4):
            world.restart(peer)  # open segments are not punched (SEG-6)
        wait_until(lambda: all(erased(world, peer) for peer in range(4)), "all space is back")
        assert not any(references(world, peer) for peer in range(4))


def test_lost_rows_of_fragments_come_back_without_their_bytes(tmp_path: Path) -> None:
    with coded(tmp_path, "2+1", 3) as world:
        put(world, range(6))
        world.stop(1)
        with closing(sqlite3.connect(database(world, 1))) as rows, rows:
            for table in ("chunks", "refs", "fragments", "fragment_refs"):
                rows.execute(f"delete from {table}")
        world.restart(1)
        wait_until(lambda: whole(world), "the peer has adopted its fragments")
        assert references(world, 1) == references(world, 0) and not storage(world, 1)["append_bytes"]


def test_the_digests_of_fragments_outlast_a_clean_restart(tmp_path: Path) -> None:
    """SUMMARY-1. While anti-entropy is paused nothing builds them, so the second summary has them from the first."""
    with coded(tmp_path, "2+1", 3) as world:
        put(world, range(3))
        for number in range(60):  # a small database gets no summary
            assert world.call("PUT", f"{OBJECT}inline-{number}", content(number, 24_000)).status == 200
        command(world, "anti-entropy/pause")
        for _ in range(2):
            world.stop(1)
            stored = database(world, 1).with_name(FILE).read_bytes()
            digests = Summary(*msgpack.unpackb(stored[4:], strict_map_key=False)[1]).fragments
            assert len(digests) == 256 and sum(rows for _, rows in digests.values()) == 3 * CHUNKS
            world.restart(1)
