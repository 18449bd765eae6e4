"""What a range costs the disks of real peers, and what happens when its bytes are damaged."""

import ctypes
import mmap
import os
from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from peer.base.buffers import PAGE_BYTES
from peer.storage.offline import OfflineSegments
from peer.storage.records import GAP_BYTES, Extent
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.steps import command, fragments_stored, storage, told
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.rot import flip, forge
from tests.support.released.tags_fixture import master_key
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

KIB = 1024
DATA = content(7, 12 * MIB + 300_000)
SPANS = [
    (0, 1), (MIB + 77, 4 * KIB), (2 * MIB - 1, 2), (4 * MIB - 1, 128 * KIB), (5 * MIB + 1, 3 * MIB - 2),
    (4 * MIB, 4 * MIB), (3 * MIB + 9, 6 * MIB), (len(DATA) - 8, 8),
]  # fmt: skip
"""(start, length): within a block, across fragments and chunks, most of a chunk, whole ones, the footer."""
Read = Callable[[int, int], bytes]


def files(disks: Iterable[Path]) -> list[Path]:
    return [path for disk in disks for path in (disk / "segments").glob("0*") if path.stat().st_size]


def cached_bytes(path: Path) -> int:
    """How much of a file the kernel has read, whether for a system call or ahead of one."""
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as mapped:
        pages = ctypes.create_string_buffer(-(-len(mapped) // mmap.PAGESIZE))
        start = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
        assert ctypes.CDLL(None).mincore(start, ctypes.c_size_t(len(mapped)), pages) == 0
        return sum(page & 1 for page in pages.raw) * mmap.PAGESIZE


def cost(disks: list[Path], read: Read, start: int, length: int, data: bytes = DATA) -> int:
    """The bytes that cold disks read for a range, beyond its length."""
    (probe := disks[0].parent / "probe").write_bytes(bytes(mmap.PAGESIZE))
    for path in (probe, *files(disks)):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    if cached_bytes(probe):
        pytest.skip("this file system keeps its files in memory")
    assert read(start, length) == data[start : start + length]
    return sum(map(cached_bytes, files(disks))) - length


def assert_cheap(disks: list[Path], read: Read, most: int = 128 * KIB) -> None:
    for start, length in SPANS:
        # Again, if a holder was so late on a busy machine that others were asked, too.
        wait_until(lambda: cost(disks, read, start, length) <= most, f"{length} at {start} are cheap")  # noqa: B023


def by_api(world: ClusterWorld | MachineWorld, peer: int, key: str = "key") -> Read:
    def read(start: int, length: int) -> bytes:
        with world.client(peer, pin=True) as client:
            return client.get("bucket", key, span=(start, start + length)).read()

    return read


def by_s3(world: ClusterWorld, peer: int) -> Read:
    client = boto(world, peer)

    def read(start: int, length: int) -> bytes:
        answer = client.get_object(Bucket="bucket", Key="key", Range=f"bytes={start}-{start + length - 1}")
        return bytes(answer["Body"].read())

    return read


def disks_of(world: ClusterWorld) -> list[Path]:
    return [place.directory for place in world.layout.places]


def records(disk: Path) -> list[tuple[bytes, Extent]]:
    return list(OfflineSegments(disk / "segments").scan())


def store(world: ClusterWorld, data: bytes, count: int, key: str = "key") -> None:
    """Put an object, and wait until the peers have `count` records."""
    world.call("PUT", "/v1/buckets/bucket")
    assert world.call("PUT", f"/v1/buckets/bucket/objects/{key}", data).status == 200
    peers = range(world.layout.peers)
    wait_until(lambda: sum(storage(world, one)["live_count"] for one in peers) == count, "all is stored")


def test_a_range_of_a_copy_costs_its_bytes_from_the_own_disk_and_from_another(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 2, replicas=1) as world:
        store(world, DATA, 4)
        assert_cheap(disks_of(world), by_s3(world, 0))
        assert_cheap(disks_of(world), by_api(world, 1))


@pytest.mark.slow
def test_only_the_first_range_of_a_large_object_reads_its_list_of_chunks(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 1, replicas=1, options=["--chunk-size", "64KiB"]) as world:
        store(world, DATA, -(-len(DATA) // (64 * KIB)) + 1)
        first, second = (cost(disks_of(world), by_api(world, 0), MIB, 9) for _ in range(2))
        assert 0 < second < first <= 128 * KIB


@pytest.mark.slow
def test_a_range_of_fragments_costs_its_bytes_and_a_damaged_one_is_rebuilt(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 3) as world:
        world.set_code("2+1")
        store(world, DATA, 12)
        wait_until(lambda: fragments_stored(world) == 12, "all is coded")
        disks = disks_of(world)
        for peer in range(3):
            assert_cheap(disks, by_api(world, peer))
        for disk in disks:
            for name, extent in records(disk):
                if name[1] == 0 and extent.length > MIB:
                    flip(disk, extent, 5)
        for chunk in range(3):
            read, at = by_api(world, chunk), chunk * 4 * MIB
            wait_until(lambda: cost(disks, read, at, 9) <= 128 * KIB, "it is rebuilt")  # noqa: B023
        assert fragments_stored(world) == 15


@pytest.mark.slow
@pytest.mark.parametrize("options", [("--replicas", "1"), ("--code", "2+1")], ids=["copies", "fragments"])
def test_a_range_costs_its_bytes_from_another_disk_of_the_machine(
    tmp_path: Path, options: tuple[str, str]
) -> None:
    with MachineWorld(tmp_path, disks=3, start=False) as world:
        world.machines[0].start(*options)
        world.wait_healthy()
        with world.client() as client:
            client.create_bucket("bucket")
            client.put("bucket", "key", DATA)
        for _ in range(3):  # the kernel chooses the disk that takes a connection
            assert_cheap(world.machines[0].disks, by_api(world, 0))


@pytest.mark.slow
def test_a_damaged_block_of_a_copy_is_healed_by_the_range_that_meets_it(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 3) as world:
        store(world, DATA[: 4 * MIB], 3)
        disk = disks_of(world)[0]
        ((name, damaged),) = records(disk)
        flip(disk, damaged, MIB)
        assert by_s3(world, 0)(MIB - 3, 9) == DATA[MIB - 3 : MIB + 6]
        wait_until(lambda: [one for one, _ in records(disk)] == [name], "a good copy is fetched")
        wait_until(lambda: told(world) == ("healthy", []), "healthy")
        assert cost([disk], by_s3(world, 0), MIB - 3, 9) <= 128 * KIB


def test_scrub_renews_damaged_sums_of_the_only_copy(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 1, replicas=1, environment={"ATOLL_SCRUB_RATE": "1GiB"}) as world:
        store(world, DATA[:MIB], 1)
        disks, read, live = disks_of(world), by_api(world, 0), storage(world, 0)["live_bytes"]
        ((_, extent),) = records(disks[0])
        flip(disks[0], extent, extent.length + GAP_BYTES)
        assert cost(disks, read, 0, 1) >= MIB - PAGE_BYTES
        command(world, "scrub/start")
        wait_until(lambda: cost(disks, read, 0, 1) <= 128 * KIB, "the record is written anew")
        wait_until(lambda: storage(world, 0)["live_bytes"] == live, "the first record is released")
        world.restart(0)
        assert cost(disks, read, 0, 1) <= 128 * KIB


# --- encrypted objects

STEP = 64 * KIB + 16
FORGERIES = {
    "changed": lambda old: old[:5] + bytes([old[5] ^ 1]) + old[6:],
    "swapped": lambda old: old[STEP : 2 * STEP] + old[:STEP] + old[2 * STEP :],
    "cut": lambda old: old[STEP : 3 * STEP] + bytes(STEP) + old[3 * STEP :],
}


def store_encrypted(world: ClusterWorld, key: str, data: bytes, peer: int = 0) -> None:
    world.call("PUT", "/v1/buckets/bucket")
    with world.client(peer, pin=True) as client:
        client.encrypt_bucket("bucket")
        client.put("bucket", key, data)


def test_an_encrypted_range_costs_its_blocks_and_forged_ones_are_read_around(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "peers", 3, environment=master_key(tmp_path)) as world:
        world.set_code("2+1")
        store_encrypted(world, "key", DATA)
        wait_until(lambda: fragments_stored(world) == 12, "all is coded")
        disks = disks_of(world)
        assert_cheap(disks, by_s3(world, 1), 256 * KIB)
        firsts = [(disk, *one) for disk in disks for one in records(disk) if one[0][:2] == b"\2\0"]
        for record, change in zip(
            [one for one in firsts if one[2].length > MIB], FORGERIES.values(), strict=True
        ):
            forge(*record, change)
        for chunk in range(3):
            read, at = by_api(world, chunk), chunk * 4 * MIB
            assert cost(disks, read, at, 9) > MIB
            wait_until(lambda: cost(disks, read, at, 9) <= 128 * KIB, "it is rebuilt")  # noqa: B023


def test_a_forged_block_of_the_only_copy_is_never_served(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "peers", 1, replicas=1, environment=master_key(tmp_path)) as world:
        (disk,) = disks_of(world)
        for number, (key, change) in enumerate(FORGERIES.items()):
            store_encrypted(world, key, data := content(number, MIB))
            forge(disk, *records(disk)[-1], change)
            assert by_api(world, 0, key)(MIB - 9, 9) == data[-9:]
            for headers in ({"Range": "bytes=0-8"}, {}):
                assert world.call("GET", f"/v1/buckets/bucket/objects/{key}", headers=headers).status >= 500
