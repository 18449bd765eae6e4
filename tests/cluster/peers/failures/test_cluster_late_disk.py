"""A disk with segments that is mounted late (schedule 10): in the meantime no peer deletes anything."""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from peer.objects.damage import DAMAGED_ID
from tests.support.cluster.steps import live, references, segments, told, wait_for_passes
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import only
from tests.support.waiting import wait_until

SIZES = (300_000, 1_200_000, 70_000, 900) * 6
KEEN = {"ATOLL_SCRUB_EVERY": "1s", "ATOLL_SCRUB_RATE": "1GiB", "ATOLL_GARBAGE_AFTER": "1s"}
"""Make the workers that delete data run all the time."""


def fill(world: ClusterWorld) -> None:
    """Store objects of all SIZES, and wait until all copies are made."""
    with world.client() as client:
        client.create_bucket("late")
        for number, size in enumerate(SIZES):
            client.put("late", f"steady/{number}", content(number, size))
    wait_until(lambda: len(set(live(world))) == 1, "all copies are made")


def check(world: ClusterWorld, *peers: int) -> None:
    """Check that each of these peers returns all objects of `fill`."""
    for peer in peers:
        with world.client(peer, pin=True) as client:
            for number, size in enumerate(SIZES):
                assert client.get("late", f"steady/{number}").read() == content(number, size)


def rows(world: ClusterWorld, peer: int) -> dict[str, int]:
    """The number of rows in each table of a peer's database, without those that list damaged objects."""
    database = world.place(peer).directory / "rows" / "atoll.db"
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True)) as opened:
        return {
            table: sum(key[3:11] != DAMAGED_ID for (key,) in opened.execute(f"select k from {table}"))
            for table in ("rows", "chunks", "refs")
        }


def away(world: ClusterWorld, peer: int, disk: Path) -> None:
    """Move the peer's segments away, as if their disk was not mounted; the empty mount point remains."""
    folder = world.place(peer).directory / "segments"
    folder.rename(disk)
    folder.mkdir(mode=0o700)


def appears(world: ClusterWorld, peer: int, disk: Path) -> None:
    """Move the segments back, as if their disk was mounted. The files written in the meantime are hidden."""
    folder = world.place(peer).directory / "segments"
    folder.rename(disk.with_name(f"{disk.name}-below"))
    disk.rename(folder)


def healthy(world: ClusterWorld) -> bool:
    return told(world) == ("healthy", [])


@pytest.mark.parametrize("running", only([True], [False]))
def test_a_peer_whose_segment_disk_is_mounted_late_loses_nothing(
    tmp_path: Path, running: bool, record_property: Callable[[str, object], None]
) -> None:
    """Schedule 10: a peer starts while the disk with its segments is missing. It fetches the missing chunks, and no peer
    deletes a row, reference or chunk. When the disk is mounted, at once or before the next start, its chunks are used.
    Everything can be read with any one peer dead."""
    with ClusterWorld(tmp_path, options=["--chunk-size", "1MiB"], environment=KEEN) as world:
        fill(world)
        held, before = live(world), [rows(world, peer) for peer in range(3)]
        world.kill(1)
        away(world, 1, tmp_path / "disk")
        world.restart(1)
        wait_until(lambda: healthy(world) and live(world) == held, "it holds everything again")
        wait_for_passes(world)
        assert [rows(world, peer) for peer in range(3)] == before
        check(world, 1)
        if running:
            appears(world, 1, tmp_path / "disk")
            check(world, 0, 1, 2)
            world.kill(1)
        else:
            world.kill(1)
            appears(world, 1, tmp_path / "disk")
        world.restart(1)
        wait_until(lambda: healthy(world) and live(world) == held, "it holds everything again")
        wait_until(lambda: references(world, 1) == references(world, 0), "with all references")
        fetched = world.json_of("/v1/cluster/nodes/self", peer=1)["storage"]["append_bytes"]
        if not running:
            assert fetched < held[1] / 4, "what lay on the disk was used"
        assert [rows(world, peer) for peer in range(3)] == before
        for victim in range(3):
            world.kill(victim)
            check(world, *({0, 1, 2} - {victim}))
            world.restart(victim)
            wait_until(lambda: healthy(world), "it is back")
        record_property("bytes held", held[1])
        record_property("bytes fetched", fetched)


@pytest.mark.slow
def test_starting_all_peers_without_their_segments_deletes_no_row(tmp_path: Path) -> None:
    """Schedule 10, the worst case: all peers start without their segments, twice, so that no copy exists. No row or
    reference is deleted. When the disks are mounted, everything can be read again."""
    with ClusterWorld(tmp_path, options=["--chunk-size", "1MiB"], environment=KEEN) as world:
        fill(world)
        held, before = live(world), [rows(world, peer) for peer in range(3)]
        world.kill_all()
        for peer in range(3):
            away(world, peer, tmp_path / f"disk-{peer}")
        for _ in range(2):
            world.start_again()
            wait_for_passes(world)
            assert told(world)[0] == "degraded" and "chunks_damaged" in told(world)[1]
            assert world.call("GET", "/v1/buckets/late/objects/steady%2F0").status >= 500
            assert [rows(world, peer) for peer in range(3)] == before
            world.kill_all()
        for peer in range(3):
            appears(world, peer, tmp_path / f"disk-{peer}")
        world.start_again()
        check(world, 0, 1, 2)
        wait_until(lambda: healthy(world) and live(world) == held, "all is as it was")
        assert [rows(world, peer) for peer in range(3)] == before


@pytest.mark.slow
def test_a_segment_missing_at_one_start_is_used_again_at_the_next(tmp_path: Path) -> None:
    """Schedule 10, part of a disk: one of several segments is missing at a start of all peers, and is back at the next."""
    with ClusterWorld(tmp_path, options=["--chunk-size", "1MiB"], environment=KEEN) as world:
        fill(world)
        for peer in range(3):
            world.restart(peer)  # each start begins a new segment
        with world.client() as client:
            client.put("late", "more", content(99, 900_000))
        wait_until(lambda: healthy(world) and len(set(live(world))) == 1, "all copies are made")
        held, before = live(world), [rows(world, peer) for peer in range(3)]
        world.kill_all()
        first = [segments(world, peer)[0] for peer in range(3)]
        for peer in range(3):
            first[peer].rename(tmp_path / f"segment-{peer}")
        world.start_again()
        wait_for_passes(world, [1])
        assert [rows(world, peer) for peer in range(3)] == before
        world.kill_all()
        for peer in range(3):
            (tmp_path / f"segment-{peer}").rename(first[peer])
        world.start_again()
        check(world, 0, 1, 2)
        wait_until(lambda: healthy(world) and live(world) == held, "all is as it was")
        assert [rows(world, peer) for peer in range(3)] == before
