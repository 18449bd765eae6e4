"""Real peers with the code 2+1: their fragments outlast kills, lost rows and missing segments, and are counted."""

import itertools
import sqlite3
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.steps import command, metric, segments, storage, told
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.storage.large_disk import CHUNKS_A_SEGMENT, enlarge
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

OBJECT, SIZE, PAYLOAD_BYTES = "/v1/buckets/bucket/objects/", 640_000, 320_038


@pytest.fixture
def world(tmp_path: Path) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path) as world:
        world.set_code("2+1")
        world.call("PUT", "/v1/buckets/bucket")
        wait_until(lambda: told(world)[0] == "healthy", "healthy")
        yield world


def put(world: ClusterWorld, number: int) -> bool:
    return world.call("PUT", f"{OBJECT}{number}", content(number, SIZE), peer=number % 3).status == 200


def are_readable(world: ClusterWorld, numbers: range | list[int]) -> bool:
    return all(world.call("GET", f"{OBJECT}{number}").body == content(number, SIZE) for number in numbers)


def sql(world: ClusterWorld, peer: int, statement: str) -> list[Any]:
    with closing(sqlite3.connect(world.place(peer).directory / "rows" / "atoll.db")) as db, db:
        return db.execute(statement).fetchall()


def wait_coded(world: ClusterWorld, chunks: int) -> None:
    """Wait until each peer has so many fragments, and no copy: a slow put may have left some."""
    query = "select (select count(*) from fragment_refs), (select count(*) from chunks)"
    wait_until(lambda: all(sql(world, peer, query) == [(chunks, 0)] for peer in range(3)), "all is coded")


def test_sigkill_of_all_loses_no_acknowledged_fragment(world: ClusterWorld) -> None:
    """Goal (P2): at 2+1 every holder has acknowledged, so one peer may stay away."""
    numbers, acknowledged = itertools.count(), list[int]()

    def client() -> None:
        with suppress(OSError, HTTPException):
            for number in numbers:
                if put(world, number):
                    acknowledged.append(number)

    for goal in (10, 25):
        world.start_again()
        wait_until(lambda: told(world)[0] == "healthy", "healthy")
        with ThreadPoolExecutor(4) as clients:
            for _ in range(4):
                clients.submit(client)
            try:
                wait_until(lambda: len(acknowledged) >= goal, "puts")  # noqa: B023
            finally:
                world.kill_all()
        world.forget_connections()
    assert all(sql(world, peer, "select 1 from fragments") for peer in range(3))
    world.start(0)
    world.restart(1)
    world.wait_ready(0)
    assert are_readable(world, acknowledged)


def test_fragments_are_adopted_kept_by_scrub_and_missed_with_their_segment(world: ClusterWorld) -> None:
    """Goal (FRAG-8, ADOPT-1). In the end each read needs the first peer's fragments, of which none was written anew."""
    assert all(put(world, number) for number in range(12))
    wait_coded(world, 12)

    world.stop(0)
    before = sql(world, 0, "select * from fragments")
    for table in ("fragments", "fragment_refs"):
        sql(world, 0, f"delete from {table}")
    world.restart(0)
    wait_coded(world, 12)
    assert sql(world, 0, "select * from fragments") == before and storage(world, 0)["appends"] == 0

    world.stop(0)
    hidden = {path: path.with_name("hidden-" + path.name) for path in segments(world, 0)}
    for path, away in hidden.items():
        path.rename(away)
    for peer in (1, 2):
        world.stop(peer)
    world.start(0)
    wait_until(lambda: "lost: 12" in world.place(0).log.read_text(), "the start misses them")
    world.start(1)
    world.wait_ready(0)
    assert metric(world, 0, "repair_damaged_chunks") == 12
    world.stop(0)
    for path, away in hidden.items():
        away.rename(path)
    world.start_again()
    assert (
        metric(world, 0, "repair_damaged_chunks") == 0 and sql(world, 0, "select * from fragments") == before
    )

    world.stop(0)
    sql(world, 0, "delete from fragments where k in (select k from fragments limit 6)")
    world.restart(0)
    wait_until(lambda: storage(world, 0)["live_count"] == 12, "six are rebuilt")
    wait_until(
        lambda: storage(world, 0)["punched_bytes"] >= 6 * PAYLOAD_BYTES, "their old records are punched"
    )
    world.stop(2)
    assert are_readable(world, range(12))
    assert (storage(world, 0)["appends"], storage(world, 0)["corrupt"]) == (6, 0)


def test_many_fragments_are_counted_after_a_crash_and_not_after_a_clean_stop(world: ClusterWorld) -> None:
    """Goal (CENSUS-1, SUMMARY-1)."""
    many, log = 8 * CHUNKS_A_SEGMENT, world.place(0).log

    def counts_at_start() -> bool:
        before = len(log.read_text())
        world.restart(0)
        wait_until(lambda: storage(world, 0)["live_count"] == many + 1, "they are counted")
        assert metric(world, 0, "fragments_held_bytes") == many * 30_000 + PAYLOAD_BYTES
        return "are being counted" in log.read_text()[before:]

    assert put(world, 0)
    wait_coded(world, 1)
    command(world, "scrub/pause")  # the added fragments have no bytes
    for peer in range(3):
        world.stop(peer)
        enlarge(world.place(peer).directory, many, 0, 64, 8)
    world.start(1)
    world.start(2)
    assert counts_at_start()
    assert not counts_at_start()
    world.kill(0)
    assert counts_at_start()
