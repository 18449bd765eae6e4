"""Disks that fill up: writes without space get 507, reads go on, and freed space is used again."""

import os
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.faults.loop_disks import loop_disk
from tests.support.released import frozen
from tests.support.waiting import wait_until
from tools.dev.layout import DevError
from tools.dev.rot import fill_disk
from tools.lab.chaos.ailments import NotAllowed, small_disk

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting a small disk needs root")

DISK = 512 * MIB
"""Space for a new peer, its reserve of 64 MiB, segments, a log, and another program's file."""
REFUSALS = {("InsufficientStorage", 507), ("ServiceUnavailable", 503), ("OutcomeUnknown", 503)}
"""OutcomeUnknown: the disk was found full only at the commit, and another owner may have accepted the row."""


IN_DOUBT = {"in-doubt"}


@contextmanager
def disk_or_skip(directory: Path) -> Iterator[Path]:
    """Mount a file system of DISK bytes; skip the test where that is not allowed."""
    with ExitStack() as stack:
        try:
            mounted = stack.enter_context(small_disk(directory, DISK))
        except NotAllowed as why:
            pytest.skip(f"cannot make a small disk here: {why}; mkfs.ext4 comes with: make test-deps")
        yield mounted


def put(world: ClusterWorld, key: str, body: bytes, peer: int = 0) -> Answer:
    return world.call("PUT", f"/v1/buckets/disk/objects/{key}", body, peer=peer, timeout_s=60.0)


def delete(world: ClusterWorld, key: str) -> Answer:
    return world.call("DELETE", f"/v1/buckets/disk/objects/{key}", timeout_s=60.0)


def wait_for_refusal(world: ClusterWorld) -> Answer:
    """Repeat a small put, at most 20 times, until it is refused: a peer notices a full disk only at a commit."""
    for number in range(20):
        answer = put(world, "in-doubt", content(number, 16_000))
        if answer.status != 200:
            return answer
    raise AssertionError("a full disk takes what it likes")


def refusal(answer: Answer) -> tuple[str, int]:
    return ("" if answer.status == 200 else answer.code, answer.status)


def assert_refused(answer: Answer) -> None:
    assert refusal(answer) in REFUSALS, answer.body


def assert_reads(world: ClusterWorld, stored: dict[str, bytes], peer: int = 0) -> None:
    """Check that the peer returns all these objects, and that the listing has exactly these keys."""
    for key, body in stored.items():
        answer = world.call("GET", f"/v1/buckets/disk/objects/{key}", peer=peer)
        assert (answer.status, answer.body) == (200, body), key
    listed = world.call("GET", "/v1/buckets/disk/objects", peer=peer).json["objects"]
    assert [entry["key"] for entry in listed if entry["key"] not in IN_DOUBT] == sorted(stored)


def reads(world: ClusterWorld, key: str) -> bool:
    """Whether the object can be read."""
    try:
        return world.call("GET", f"/v1/buckets/disk/objects/{key}").status == 200
    except OSError:
        return False


def store_until_refused(world: ClusterWorld, stored: dict[str, bytes]) -> Answer:
    """Store large objects until one does not fit; return the answer to that one."""
    for number in range(2 * DISK // (4 * MIB)):
        body = content(number, 4 * MIB)
        answer = put(world, f"chunk-{number:03}", body)
        if answer.status != 200:
            return answer
        stored[f"chunk-{number:03}"] = body
    raise AssertionError("a disk took twice its size")


@pytest.mark.parametrize(
    "file_system", ["ext4", *(pytest.param(one, marks=pytest.mark.outside) for one in ("xfs", "btrfs"))]
)
def test_a_full_disk_refuses_puts_serves_reads_and_recovers_when_space_is_freed(
    tmp_path: Path, file_system: str
) -> None:
    """Goal: near the end of the disk large objects get 507, while small ones are still stored. On a full disk only reads and
    deletions work, also after a restart. Without any space, not even for its reserve, the peer does not start and says so;
    with a few MiB it serves reads. When space is freed, everything works as before."""
    with loop_disk(tmp_path, DISK, file_system) as disk, ClusterWorld(disk, 1, replicas=1) as world:
        world.place(0).log.unlink()
        world.place(0).log.symlink_to(tmp_path / "log")  # a full btrfs has no room for another line
        world.restart(0)
        assert world.call("PUT", "/v1/buckets/disk", b'{"shards": 4}').status == 201
        with (disk / "somebody-elses").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, 128 * MIB)
        assert verdict(world) == ("healthy", [])
        stored: dict[str, bytes] = {}
        refused = store_until_refused(world, stored)
        assert (refused.status, refused.code) == (507, "InsufficientStorage")
        assert len(stored) > 20
        assert put(world, "small", b"fits below the floor").status == 200
        stored["small"] = b"fits below the floor"
        assert_reads(world, stored)
        assert verdict(world) == ("degraded", ["disk_full"])
        wait_for_flags(world, disk, ["full"])

        for number in range(200):
            assert put(world, f"to-go-{number:03}", content(number, 1000)).status == 200
        fill_disk(disk / "filler")
        refused = wait_for_refusal(world)
        assert (refused.status, refused.code) == (507, "InsufficientStorage")
        assert_refused(put(world, "in-doubt", content(10_001, 4 * MIB)))
        for number in range(150):  # refused puts do not use up the space reserved for deletions
            assert delete(world, f"to-go-{number:03}").status == 204
            assert refusal(put(world, "in-doubt", content(number, 16_000))) == ("InsufficientStorage", 507)
        assert verdict(world) == ("degraded", ["disk_full"])
        assert "takes deletions only" in world.json_of("/v1/cluster")["reasons"][0]["message"]
        assert world.json_of("/health/cluster")["verdict"] == "degraded"

        world.kill(0)  # the peer can start on a full disk, as it deletes its ballast file first
        world.start(0)
        wait_until(lambda: reads(world, "small"), "it serves what it has")
        assert delete(world, "to-go-150").status == 204
        assert refusal(put(world, "in-doubt", b"small")) == ("InsufficientStorage", 507)
        assert not (world.place(0).directory / "ballast").exists()
        fill_disk(disk / "filler-of-the-ballast")
        for number in range(151, 200):
            stored[f"to-go-{number:03}"] = content(number, 1000)
        assert_reads(world, stored)
        assert world.running(0)

        world.kill(0)
        world.start(0)
        with pytest.raises(DevError, match="No space left on device"):
            world.wait_ready(0)
        os.truncate(disk / "filler", (disk / "filler").stat().st_size - 4 * MIB)
        world.start(0)
        wait_until(lambda: reads(world, "small"), "it serves what it has")
        assert world.call("GET", "/ready").status == 503
        assert_reads(world, stored)
        assert_refused(put(world, "in-doubt", content(10_002, 4 * MIB)))

        for name in ("filler", "filler-of-the-ballast", "somebody-elses"):
            (disk / name).unlink()
        for key, body in (("again", content(10_003, 4 * MIB)), ("small-again", b"fits")):
            wait_until(lambda key=key, body=body: put(world, key, body).status == 200, "it fits again")  # type: ignore[misc]
            stored[key] = body
        assert_reads(world, stored)
        wait_for_flags(world, disk, [])
        world.wait_ready(0)


@pytest.mark.slow
@pytest.mark.parametrize("case", ["plain", "versions", "made by 0.17"])
def test_the_space_of_small_objects_shows_as_used_and_comes_back_for_large_ones(
    tmp_path: Path, case: str
) -> None:
    with disk_or_skip(tmp_path) as disk, ExitStack() as stack:
        if case == "made by 0.17":
            shutil.unpack_archive(frozen.UPGRADED, tmp_path / "frozen")
            shutil.move(tmp_path / "frozen/0.17/peer-1", disk)
            with closing(sqlite3.connect(disk / "peer-1/rows/atoll.db")) as database:
                assert database.execute("pragma auto_vacuum").fetchone() == (0,), "it cannot move pages"
            world = stack.enter_context(frozen.lone_peer(disk))
        else:
            world = stack.enter_context(ClusterWorld(disk, 1, replicas=1))

        def atoll(*words: str) -> subprocess.CompletedProcess[str]:
            place = world.place(0)
            where = ["--endpoint", place.api_url, "--credentials-file", str(place.directory / "root.json")]
            return subprocess.run(
                [sys.executable, "-m", "atoll", *words, *where], capture_output=True, text=True
            )

        def store(client: int) -> int:
            """Store each key three times if the bucket keeps versions, until a put is refused."""
            count, repeats = 0, 3 if case == "versions" else 1
            while put(world, f"{client}-{count // repeats}", bytes(24_000)).status == 200:
                count += 1
            return count * 24_000

        def used() -> int:
            return world.json_of("/v1/cluster")["nodes"][0]["used_bytes"]

        assert world.call("PUT", "/v1/buckets/disk", b'{"shards": 4}').status == 201
        if case == "versions":
            assert atoll("bucket", "versioning", "disk", "--enable").returncode == 0
        with (disk / "somebody-elses").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - 160 * MIB)
        with ThreadPoolExecutor(8) as clients:
            stored = sum(clients.map(store, range(8)))
        assert stored > 64 * MIB
        wait_until(lambda: stored <= used() < 1.5 * stored, "status counts the small objects")
        if case == "versions":
            refused = delete(world, "0-0")
            assert refused.status == 507 and "--versions" in refused.message
            assert "remove versions" in " ".join(atoll("status").stdout.split())
        removal = atoll("rm", "-r", "--versions", "--yes", "disk")
        assert removal.returncode == 0, removal.stderr
        log = world.place(0).directory / "rows" / "atoll.db-wal"  # reused; it grows again after a shrinking
        wait_until(lambda: shutil.disk_usage(disk).free + log.stat().st_size > 140 * MIB, "the space is back")
        wait_until(lambda: verdict(world) == ("healthy", []) and used() < 8 * MIB, "status says so")
        objects = {"small": b"1", "large": content(1, 48 * MIB)}
        for key, body in objects.items():
            wait_until(lambda key=key, body=body: put(world, key, body).status == 200, "it fits")
        assert_reads(world, objects)


def wait_for_flags(world: ClusterWorld, disk: Path, flags: list[str]) -> None:
    """Wait until the peer reports these flags. A failure shows its storage and log."""
    try:
        wait_until(lambda: flags_of(world) == flags, f"the peer says {flags} of itself")
    except AssertionError as failure:
        storage = world.call("GET", "/v1/cluster/nodes/self").json["storage"]
        log = (disk / "peer-1.log").read_text()[-4000:]
        raise AssertionError(f"{failure}\n{storage}\n{os.statvfs(disk)}\n{log}") from failure


def verdict(world: ClusterWorld) -> tuple[str, list[str]]:
    """The verdict, and the codes of its reasons."""
    told = world.json_of("/v1/cluster")
    return told["verdict"], [reason["code"] for reason in told["reasons"]]


def flags_of(world: ClusterWorld) -> list[str]:
    return list(world.call("GET", "/v1/cluster/nodes/self").json["flags"])
