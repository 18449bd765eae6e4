"""Real peers raise the ring's format level by themselves, through crashes, a dead peer and a full disk."""

import itertools
import os
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Event

import msgpack
import pytest

from peer.replication import meta
from peer.replication.agreement.raising import PROBATION_S
from ring.levels import FLOOR, READS
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.loop_disks import loop_disk
from tests.support.released.earlier import (
    code_that_brings_a_level,
    code_without_newest_level,
    earlier_code,
    replace_code,
)
from tests.support.waiting import wait_until
from tools.dev.rot import fill_disk

pytestmark = pytest.mark.slow

OBJECTS = {f"/v1/buckets/box/objects/{size}": content(size, size) for size in (900, 300_000, 2 * MIB)}


def store(world: ClusterWorld) -> None:
    assert world.call("PUT", "/v1/buckets/box", b'{"shards": 4}').status == 201
    for path, body in OBJECTS.items():
        assert world.call("PUT", path, body).status == 200


def assert_whole(world: ClusterWorld, peer: int) -> None:
    assert {path: world.call("GET", path, peer=peer).body for path in OBJECTS} == OBJECTS


def wait_for_level(world: ClusterWorld, level: int, *peers: int) -> None:
    def levels() -> set[int]:
        return {world.json_of("/v1/cluster/ring", peer=peer)["format_level"] for peer in peers}

    wait_until(lambda: levels() == {level}, f"the ring has level {level}")


def test_no_request_fails_while_the_first_upgraded_peer_raises_the_ring(tmp_path: Path) -> None:
    """Goal: without retries, through a peer of the earlier release and through the new one as soon as it is ready."""
    done = Event()

    def write_through_the_earlier_release() -> None:
        for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            path, body = f"/v1/buckets/box/objects/busy-{number % 5}", content(number, 40_000)
            assert (answer := world.call("PUT", path, body, peer=1)).status == 200, answer.body
            assert world.call("GET", path, peer=2).body == body

    with ClusterWorld(tmp_path / "peers", code=earlier_code(tmp_path / "earlier", FLOOR - 1)) as world:
        store(world)
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(write_through_the_earlier_release)
            try:
                replace_code(world, 0, None)
                assert world.call("PUT", "/v1/buckets/box/objects/first", b"new").status == 200
                wait_for_level(world, FLOOR, 0, 1, 2)
            finally:
                done.set()
            writing.result()
        assert_whole(world, 0)


def test_the_floor_is_reached_through_crashes_and_without_a_dead_peer(tmp_path: Path) -> None:
    earlier = earlier_code(tmp_path / "earlier", FLOOR - 1)
    with ClusterWorld(tmp_path / "peers", code=earlier) as world:
        store(world)
        world.kill_all()
        world.code = None
        for starts, delay_s in enumerate((0.0, 0.004, 0.01, 0.02, 0.05), 1):
            world.start(0)
            world.start(1)
            wait_until(lambda n=starts: world.place(0).log.read_text().count("identity confirmed") > n)
            time.sleep(delay_s)  # the proposal begins with the confirmation
            world.kill_all()
        world.start(0)
        world.restart(1)
        world.wait_ready(0)
        wait_for_level(world, FLOOR, 0, 1)
        assert world.call("PUT", "/v1/buckets/box/objects/new", b"new").status == 200
        world.code = earlier
        world.restart(2)
        assert world.call("GET", "/v1/buckets/box/objects/new", peer=2).body == b"new"
        assert_whole(world, 2)


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting a small disk needs root")
def test_a_full_disk_is_raised_so_that_objects_can_be_deleted(tmp_path: Path) -> None:
    earlier = earlier_code(tmp_path / "earlier", FLOOR - 1)
    with (
        loop_disk(tmp_path, 512 * MIB, "ext4") as disk,
        ClusterWorld(disk, 1, replicas=1, code=earlier) as world,
    ):
        world.place(0).log.unlink()
        world.place(0).log.symlink_to(tmp_path / "log")
        world.restart(0)
        store(world)
        fill_disk(disk / "filler")
        wait_until(lambda: world.call("PUT", "/v1/buckets/box/objects/more", bytes(16_000)).status == 507)
        assert world.stop(0) == 0
        world.code = None
        world.start(0)  # a full peer does not become ready
        wait_until(lambda: world.place(0).log.read_text().count("identity confirmed") == 2)
        assert_whole(world, 0)
        assert {world.call("DELETE", path).status for path in OBJECTS} == {204}
        wait_for_level(world, FLOOR, 0)


def finish_probation(world: ClusterWorld, peer: int, members: list[str]) -> None:
    """Let a stopped peer believe that it has run for a week."""
    with closing(sqlite3.connect(world.place(peer).directory / "rows" / "atoll.db")) as database, database:
        (stored,) = database.execute("select v from meta where k = ?", [b"probation"]).fetchone()
        level, boot, *_ = msgpack.unpackb(meta.value_of(b"probation", stored))
        _, key, row = meta.write(b"probation", msgpack.packb((level, boot, PROBATION_S, members)))
        database.execute("update meta set v = ? where k = ?", [row, key])


def test_after_a_week_the_newest_level_comes_without_a_peer_that_has_died(tmp_path: Path) -> None:
    newer = code_that_brings_a_level(tmp_path / "newer")
    with ClusterWorld(tmp_path / "peers", code=code_without_newest_level(tmp_path / "earlier")) as world:
        store(world)
        for peer in range(3):
            replace_code(world, peer, newer)
        members = [member["id"] for member in world.json_of("/v1/cluster/ring")["members"]]
        world.kill_all()
        for peer in (0, 1):
            finish_probation(world, peer, members)
            world.start(peer)
        for peer in (0, 1):
            world.wait_ready(peer)
        wait_for_level(world, READS, 0, 1)
        world.restart(2)
        assert_whole(world, 2)
        assert "pending_level" not in world.json_of("/v1/cluster", peer=2)


def test_peers_below_the_floor_and_new_ones_see_each_other_alive(tmp_path: Path) -> None:
    """Goal: status names the old peers."""
    older = code_without_newest_level(tmp_path / "older")
    with ClusterWorld(tmp_path / "peers", code=older) as world:
        assert world.stop(0) == 0
        world.code = None
        world.start(0)

        def too_old() -> list[str]:
            status = world.json_of("/v1/cluster")
            return sorted(reason["node"] for reason in status["reasons"] if reason["code"] == "old_version")

        wait_until(
            lambda: {node["state"] for node in world.json_of("/v1/cluster", peer=1)["nodes"]} == {"alive"}
        )
        wait_until(lambda: too_old() == ["peer-2", "peer-3"], "status names them")
        replace_code(world, 1, None)
        wait_for_level(world, FLOOR, 0, 1)
        assert too_old() == ["peer-3"]
