"""Real peers change the form of their data: when a coder is killed, when the ring grows, and on full disks."""

import os
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from peer.runtime.recovery.audit import audit
from tests.support.cluster.steps import command, metric, storage
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.loop_disks import Shelf
from tests.support.storage.large_disk import enlarge
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

OBJECTS = "/v1/buckets/data/objects"
LONG_S = 150.0


class Data:
    """Objects of one size in a cluster."""

    def __init__(self, world: ClusterWorld, size: int) -> None:
        self.world, self.size = world, size
        self.numbers: list[int] = []
        assert world.call("PUT", "/v1/buckets/data", b'{"shards": 1}').status == 201

    @property
    def running(self) -> list[int]:
        return list(filter(self.world.running, range(self.world.layout.peers)))

    def put(self, number: int) -> bool:
        answer = self.world.call("PUT", f"{OBJECTS}/{number}", content(number, self.size), timeout_s=120.0)
        assert answer.status in (200, 503, 507), answer.body
        self.numbers += [number] * (answer.status == 200)
        return answer.status == 200

    def fill(self, count: int) -> None:
        with ThreadPoolExecutor(3) as threads:
            assert all(threads.map(self.put, range(count)))

    def check(self) -> None:
        for number in self.numbers:
            assert self.world.call("GET", f"{OBJECTS}/{number}").body == content(number, self.size)

    def coders(self) -> list[Any]:
        return [
            one for one in self.world.json_of("/v1/cluster/workers")["workers"] if one["worker"] == "coder"
        ]

    def count(self, what: str) -> int:
        return sum(coder["detail"][what] for coder in self.coders())

    def stored(self) -> float:
        """The bytes of all records, divided by those of the objects."""
        return (
            sum(storage(self.world, one)["live_bytes"] for one in self.running)
            / len(self.numbers)
            / self.size
        )

    def state(self) -> Any:
        return self.world.json_of("/v1/cluster").get("coding")

    def wait(self, times: float, *, read: bool = True) -> None:
        """Wait until all has its form and takes `times` its size, and check it on the disks."""
        directories = [self.world.place(one).directory for one in self.running]

        def done() -> bool:
            state = self.state()
            placed = (state is None or state["done"]) and not any(coder["queue"] for coder in self.coders())
            return placed and times <= self.stored() <= 1.02 * times and not audit(directories).lacking

        try:
            wait_until(done, deadline_s=LONG_S)
        except AssertionError:
            raise AssertionError(f"{self.stored():.3f} times; {self.state()}; {self.coders()}") from None
        if read:
            self.check()


@contextmanager
def small_disks(directory: Path, sizes: list[int]) -> Iterator[ClusterWorld]:
    """A cluster in which each peer has a file system of its own, with this size in MiB."""
    if os.geteuid() != 0:
        pytest.skip("mounting a small disk needs root")
    world = ClusterWorld(directory / "world", len(sizes), environment={"ATOLL_GARBAGE_AFTER": "1s"})
    with Shelf(directory) as shelf:
        for place, size in zip(world.layout.places, sizes, strict=True):
            place.directory.mkdir(parents=True)
            shelf.new(place.directory, size * MIB)
        with world:
            yield world


def fill_up(data: Data) -> None:
    refused = 0
    for number in range(10_000):
        refused += not data.put(number)
        if refused == 10:
            return
    raise AssertionError("the disks are larger than they were made")


def test_data_is_coded_recoded_and_copied_again_although_coders_are_killed(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 4) as world:
        data = Data(world, MIB)
        data.fill(120)
        for victim, (code, times) in enumerate((("2+1", 1.5), ("3+1", 4 / 3), ("off", 3.0)), 1):
            command(world, "coder/throttle?per_second=8")
            before = data.count("sent_bytes")
            world.set_code(code)
            wait_until(lambda before=before: data.count("sent_bytes") > before)
            world.kill(victim)
            assert any(coder["queue"] for coder in data.coders())
            data.check()
            world.start_again()
            world.wait_all_alive()
            command(world, "coder/throttle?per_second=0")
            data.wait(times)


@pytest.mark.parametrize("is_race", [False, True], ids=["in_turn", "racing"])
def test_a_new_disk_is_sent_its_share_and_nothing_is_decoded(tmp_path: Path, is_race: bool) -> None:
    """Goal: coder and repair share the work. Only a fragment that is on its way when repair reaches it comes twice."""
    with closing(ClusterWorld(tmp_path, 4)) as world:
        for peer in range(3):
            world.start(peer)
            world.wait_ready(peer)
        data = Data(world, MIB)
        world.set_code("2+1")
        data.fill(200)
        data.wait(1.5)
        encoded = data.count("encoded")  # of puts that fell back to copies
        if not is_race:
            command(world, "coder/pause")
        world.start(3)
        world.wait_ready(3)
        wait_until(lambda: storage(world, 3)["live_bytes"] > 40 * MIB, deadline_s=LONG_S)
        if not is_race:
            directories = [world.place(peer).directory for peer in range(4)]
            wait_until(lambda: not audit(directories).lacking, deadline_s=LONG_S)
            command(world, "coder/resume")
        data.wait(1.5, read=False)
        assert (
            data.count("encoded") == encoded and metric(world, 3, 'chunk_events_total{event="decoded"}') == 0
        )
        received = metric(world, 3, 'rpc_received_bytes_total{kind="bulk"}')
        assert received <= (1.2 if is_race else 1.02) * storage(world, 3)["live_bytes"]
        data.check()


def test_a_cluster_full_of_copies_shrinks_by_itself(tmp_path: Path) -> None:
    with small_disks(tmp_path, [400] * 6) as world:
        data = Data(world, 4 * MIB)
        fill_up(data)
        world.set_code("4+2")
        data.wait(1.5)
        wait_until(lambda: data.put(10_000), "the space is free again")
        assert data.state()["usable_bytes"] < 4 * (400 - 64) * MIB  # the floor is not usable
        refused = world.atoll("ring", "set-code", "off", "--yes")
        assert refused.returncode == 6 and "would not fit as copies" in refused.stderr


def test_a_disk_without_any_room_stops_the_coders_until_space_is_freed(tmp_path: Path) -> None:
    with small_disks(tmp_path, [400] * 3) as world:
        data = Data(world, 4 * MIB)
        data.fill(40)
        command(world, "coder/pause")
        world.set_code("2+1")
        filler = world.place(2).directory / "filler"
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler).free - 10 * MIB)
        wait_until(lambda: storage(world, 2)["free_bytes"] < 16 * MIB)
        command(world, "coder/resume")
        why = f"waits for room on {world.place(2).name}, whose disk is full"
        wait_until(lambda: all(why in coder["last_error"] for coder in data.coders()))
        assert why in world.atoll("repair", "status").stdout.replace("\n", " ")
        assert 3.0 <= data.stored() < 3.2
        data.check()
        filler.unlink()
        data.wait(1.5)


def test_after_a_clean_stop_no_rows_are_read_to_look_for_copies(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 3) as world:
        data = Data(world, MIB)
        data.fill(1)
        command(world, "all/pause")
        command(world, "coder/resume")
        world.stop(0)
        enlarge(world.place(0).directory, 300_000, 0, 1, 8)
        world.restart(0)
        world.set_code("2+1")

        def read_bytes() -> int:
            wait_until(
                lambda: storage(world, 0)["live_count"] > 300_000 and data.state()["done"], deadline_s=LONG_S
            )
            return int(Path(f"/proc/{world.pid(0)}/io").read_text().split()[1])

        first = read_bytes()
        world.restart(0)
        assert read_bytes() < first / 8
