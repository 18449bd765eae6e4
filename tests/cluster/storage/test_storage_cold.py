"""Real peers on cold hard disks: a read that waits for the disk stops nobody else, and a busy disk is not a faulty one."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from tests.support.cluster.steps import command, metric, storage
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.faults.slow_disk import SlowDisk, SlowDisks
from tests.support.storage.large_disk import enlarge
from tests.support.waiting import wait_until

OBJECT = "/v1/buckets/bucket/objects/"
HOT = content(1, 30_000)
FINDS_OUT = 12
"""The most reads for which a loop waits until it knows that the rows are cold: those of one request for a key."""


@contextmanager
def filled(
    home: Path, peers: int, objects: int, chunks: int = 0
) -> Iterator[tuple[ClusterWorld, list[SlowDisk]]]:
    """Peers with so many objects besides `hot`, and paused workers. Their disks are still fast."""
    slow = SlowDisks(home)
    with ClusterWorld(home, peers, replicas=peers, under=lambda _: slow.command) as world:
        disks = [slow.add(world.place(index).directory) for index in range(peers)]
        world.call("PUT", "/v1/buckets/bucket")
        world.call("PUT", OBJECT + "hot", HOT)
        for index in range(peers):
            wait_until(lambda index=index: storage(world, index)["live_count"], "all have the chunk")
        command(world, "all/pause")
        for index in range(peers):
            world.stop(index)
            enlarge(world.place(index).directory, chunks, objects, 64, 8)
        world.start_again()
        try:
            yield world, disks
        finally:
            for disk in disks:
                disk.limit(None)


def listed(world: ClusterWorld, peer: int = 0) -> int:
    with world.client(peer, pin=True) as client:
        return sum(1 for _ in client.list("bucket"))


def come_to_rest(disks: list[SlowDisk], quiet_s: float) -> None:
    """Wait until no disk has been read for so long: the slowest owner goes on after a request is answered."""

    def is_quiet() -> bool:
        before = [disk.counted.reads for disk in disks]
        time.sleep(quiet_s)
        return before == [disk.counted.reads for disk in disks]

    wait_until(is_quiet, "the disks are at rest")


def faults(world: ClusterWorld) -> list[str]:
    """The metrics that show a flag, a standstill or a suspicion, now or since the start."""
    names = ("atoll_peer_flag", "atoll_event_loop_standstills_total", 'atoll_gossip_members{state="suspect"')
    found = []
    for index in range(world.layout.peers):
        lines = world.call("GET", "/metrics", peer=index).body.decode().splitlines()
        assert all(any(line.startswith(name) for line in lines) for name in names)
        found += [line for line in lines if line.startswith(names) and float(line.split()[-1])]
    return found


def test_cached_gets_are_answered_while_a_listing_and_other_gets_wait_for_the_disk(tmp_path: Path) -> None:
    objects = 20_000
    with filled(tmp_path, 1, objects) as (world, (disk,)), ThreadPoolExecutor(16) as clients:
        unread = count(0, 450)

        def stays_on_the_loop() -> bool:
            before = metric(world, 0, "rows_fetches_total")
            assert all(world.call("HEAD", OBJECT + "hot").status == 200 for _ in range(50))
            return metric(world, 0, "rows_fetches_total") == before

        def the_loop_finds_the_rows_cold() -> bool:
            """It does not if an earlier read has, as at a start on a busy machine."""
            wait_until(stays_on_the_loop, "the rows count as warm")
            disk.chill()
            assert world.call("HEAD", OBJECT + f"copy-{next(unread):09}").status == 200
            assert world.call("GET", OBJECT + "hot").body == HOT
            return disk.counted.on_loop > 0

        assert world.call("GET", OBJECT + "hot").body == HOT
        disk.limit(100)
        wait_until(the_loop_finds_the_rows_cold, "the loop waits for the disk once")
        assert disk.counted.on_loop <= FINDS_OUT

        disk.hold()
        disk.reset()
        waiting = [clients.submit(world.call, "HEAD", OBJECT + f"copy-{at * 997:09}") for at in range(1, 15)]
        listing = clients.submit(listed, world)
        wait_until(lambda: disk.counted.reads >= 10, "reads wait for the disk")
        assert disk.counted.on_loop == 0
        assert world.call("GET", "/health").status == 200
        assert world.call("GET", OBJECT + "hot").body == HOT
        assert not listing.done()

        disk.limit(None)
        assert listing.result() == objects + 1
        assert {one.result().status for one in waiting} <= {200, 503}  # 503: held beyond their deadline
        wait_until(stays_on_the_loop, "warm reads need no threads")


@pytest.mark.slow
def test_a_cached_large_object_is_read_while_others_wait_for_the_disk(tmp_path: Path) -> None:
    slow = SlowDisks(tmp_path)
    with (
        ClusterWorld(tmp_path, 1, replicas=1, under=lambda _: slow.command) as world,
        ThreadPoolExecutor(10) as clients,
    ):
        disk, bodies = (
            slow.add(world.place(0).directory / "segments"),
            [content(at, 300_000) for at in range(11)],
        )
        world.call("PUT", "/v1/buckets/bucket")
        for at, body in enumerate(bodies):
            world.call("PUT", f"{OBJECT}{at}", body)
        disk.chill()
        assert world.call("GET", OBJECT + "10").body == bodies[10]
        disk.hold()
        disk.reset()
        waiting = [clients.submit(world.call, "GET", f"{OBJECT}{at}") for at in range(10)]
        try:
            wait_until(lambda: disk.counted.reads >= 8, "all threads for reads wait")
            assert world.call("GET", OBJECT + "10").body == bodies[10]
        finally:
            disk.limit(None)
        assert [one.result().body for one in waiting] == bodies[:10]
        assert disk.counted.on_loop == 0


@pytest.mark.slow
@pytest.mark.parametrize("code", ["", "2+1"])
def test_once_the_rows_are_known_to_be_cold_no_request_and_no_worker_reads_them_on_the_loop(
    tmp_path: Path, code: str
) -> None:
    with filled(tmp_path, 3, 20_000, 20_000) as (world, disks), world.client(0, pin=True) as client:

        def chill() -> list[int]:
            """Return how often each loop has waited since the last call."""
            waited = [disk.counted.on_loop for disk in disks]
            for disk in disks:
                disk.limit(300)
                disk.chill()
            return waited

        def find_out() -> None:
            chill()
            for peer in range(3):
                for at in range(5):
                    world.call("HEAD", OBJECT + f"copy-{at * 3001 + peer * 997:09}", peer=peer)
            chill()

        wait_until(lambda: all(storage(world, index)["live_count"] > 20_000 for index in range(3)), "counted")
        if code:
            world.set_code(code)
        find_out()
        waited = []
        for number, size in enumerate((100, 30_000, 600_000) * 3):
            key, body = f"copy-{number * 2003:09}", content(number + 2, size)
            for step in (
                partial(client.put, "bucket", key, body),
                partial(world.call, "GET", OBJECT + key, peer=1),
                partial(world.call, "GET", OBJECT + key, headers={"Range": "bytes=50-60"}, peer=2),
                partial(client.copy, "bucket", key, "bucket", key + "+"),
                partial(client.list_page, "bucket", key[:-2]),
                partial(client.delete, "bucket", key),
            ):
                step()
                come_to_rest(disks, 0.1)
                waited.append(sum(chill()))
        # Not zero: the third owner of a write may lose its pages to `chill` between its fetch and its read.
        assert sum(map(bool, waited)) <= len(waited) // 6, waited

        world.kill(2)  # so that there are hints, and differences
        for number in range(20):
            client.put("bucket", f"copy-{number * 991:09}", content(number + 20, 30_000))
        world.restart(2)
        find_out()
        reads = [0] * len(disks)

        def have_read() -> bool:
            """One round of the workers. It may read little, as the kernel reads ahead."""
            for name in ("hints", "anti-entropy", "usage", "upkeep", "garbage", "tombstones", "index"):
                command(world, f"{name}/resume")
                command(world, f"{name}/start")
            come_to_rest(disks, 2.0)
            command(world, "all/pause")  # else `chill` takes pages between a worker's fetch and its read
            come_to_rest(disks, 2.0)
            reads[:] = (sofar + disk.counted.reads for sofar, disk in zip(reads, disks, strict=True))
            assert max(chill()) <= FINDS_OUT
            return min(reads) > 150

        wait_until(have_read, "the workers have read", 120)


@pytest.mark.figures
@pytest.mark.parametrize("workers", [False, True])
def test_three_peers_stay_healthy_while_a_client_lists_a_cold_bucket(tmp_path: Path, workers: bool) -> None:
    """With `workers`, scrub and the counts of digests and usage read the same cold disks. Prints how long the others
    waited."""
    objects = few(30_000, 60_000)  # the kernel reads a smaller database ahead
    with filled(tmp_path, 3, objects) as (world, disks), ThreadPoolExecutor(1) as clients:
        for disk in disks:
            disk.limit(120, syncs=True)
            disk.chill()
        if workers:
            command(world, "all/resume")
            command(world, "scrub/start")
        listing = clients.submit(listed, world)
        wait_until(lambda: all(disk.counted.reads > FINDS_OUT for disk in disks[:1]), "the listing has begun")
        assert world.call("GET", OBJECT + "hot").body == HOT
        took_s: dict[str, list[float]] = {"/health": [], OBJECT + "hot": []}
        while not listing.done():
            for path, times in took_s.items():
                begun_s = time.monotonic()
                assert world.call("GET", path).status == 200
                times.append(time.monotonic() - begun_s)
            if len(times) % 50 == 0:
                assert world.call("PUT", OBJECT + "hot", HOT).status == 200
                assert faults(world) == [], [disk.counted for disk in disks]
        assert listing.result() == objects + 1
        assert faults(world) == []
        print([disk.counted for disk in disks])
        for path, times in took_s.items():
            times.sort()
            print(
                f"{path}: {len(times)} times, 99 % within {times[len(times) * 99 // 100]:.3f} s, {times[-1]:.3f} s"
            )
        assert disks[0].counted.reads > 100
        assert all(disk.counted.on_loop <= 2 * FINDS_OUT for disk in disks)


@pytest.mark.slow
@pytest.mark.alone
def test_a_disk_whose_commits_queue_behind_reads_is_not_slow(tmp_path: Path) -> None:
    objects = 200_000
    with filled(tmp_path, 1, objects) as (world, (disk,)), ThreadPoolExecutor(64) as clients:
        disk.limit(60, syncs=True)
        disk.chill()
        keys = [f"copy-{at * 7919 % objects:09}" for at in range(700)]
        heads = [clients.submit(world.call, "HEAD", OBJECT + key) for key in keys]
        while not heads[-1].done():
            assert world.call("PUT", OBJECT + "small", b"x").status in (200, 503)
            assert faults(world) == [], disk.counted
        assert disk.counted.on_loop < len(keys) // 10
        seconds = 'disk_operation_duration_seconds_bucket{disk="rows",le="%s",operation="commit"}'
        assert metric(world, 0, seconds % "+Inf") - metric(world, 0, seconds % "0.5") >= 3, "no commit waited"


@pytest.mark.slow
def test_scrub_gives_way_to_a_single_client_that_waits_for_the_same_disk(tmp_path: Path) -> None:
    objects, numbers = 200_000, count()
    with filled(tmp_path, 1, objects) as (world, (disk,)):
        disk.limit(10)  # so that the client makes too few requests to count as load
        disk.chill()
        command(world, "scrub/resume")
        command(world, "scrub/start")

        def gives_way() -> bool:
            world.call("HEAD", OBJECT + f"copy-{next(numbers) * 7919 % objects:09}")
            workers = world.json_of("/v1/cluster/workers")["workers"]
            return any(one["worker"] == "scrub" and one["slowed_by"].startswith("clients") for one in workers)

        wait_until(gives_way)
