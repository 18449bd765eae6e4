"""The promises about space, with a real peer on ext4, XFS and btrfs: freeing, erasing, full disks, and the table of `du`."""

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest

from peer.runtime.compaction import Compaction
from peer.storage.segmentdir import SPARSE_MARK
from tests import ROOT
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.faults.loop_disks import MKFS, Shelf, loop_disk, used_bytes
from tests.support.released import frozen
from tests.support.storage.spindles import spindles
from tests.support.waiting import wait_until
from tools.dev.rot import fill_disk

pytestmark = pytest.mark.outside
on_each_file_system = pytest.mark.parametrize("file_system", MKFS)
DISK = 1024 * MIB
FLOOR = 64 * MIB
EMPTY_BYTES = 39 * MIB
"""What the disk with preallocated segments used before its first object."""
SOON = {"ATOLL_GARBAGE_AFTER": "1s", "ATOLL_ERASE_AFTER": "1s"}


class OnePeer:
    """A peer with one bucket, whose directory is all that its disk holds."""

    def __init__(self, world: ClusterWorld, disk: Path) -> None:
        self.world, self.disk = world, disk
        self.directory = world.place(0).directory
        self.stored: dict[int, int] = {}
        """The size of each object."""
        self._numbers = count()
        self.content: Callable[[int, int], bytes] = content

    def start(self) -> None:
        """Start a stored peer on free ports. Returns at once."""
        self.world.start(0, "--port", str(self.world.place(0).port))

    def put(self, size: int) -> bool:
        """Return False if there is no room."""
        number = next(self._numbers)
        answer = self.world.call("PUT", f"/v1/buckets/disk/objects/{number}", self.content(number, size))
        assert answer.status in (200, 507), answer.body
        if answer.status == 200:
            self.stored[number] = size
        return answer.status == 200

    def put_many(self, size: int, total: int) -> None:
        with ThreadPoolExecutor(8) as clients:
            assert all(clients.map(self.put, [size] * (total // size)))

    def fill(self) -> None:
        while self.put(3 * MIB):
            pass

    def delete(self, numbers: Iterable[int]) -> None:
        for number in list(numbers):
            assert self.world.call("DELETE", f"/v1/buckets/disk/objects/{number}").status == 204
            del self.stored[number]

    def delete_nine_tenths(self) -> None:
        self.delete(number for number in self.stored if number % 10)

        def is_punched() -> bool:
            storage = self.world.json_of("/v1/cluster/nodes/self")["storage"]
            return not storage["dying_bytes"] and storage["live_count"] == len(self.stored)

        wait_until(is_punched, "the garbage is punched")

    def check(self) -> None:
        for number, size in self.stored.items():
            assert self.world.call("GET", f"/v1/buckets/disk/objects/{number}").body == self.content(
                number, size
            )

    def answers(self) -> bool:
        with suppress(ConnectionError):
            return self.world.call("GET", "/v1/buckets/disk").status == 200
        return False

    def table(self) -> dict[str, int]:
        wait_until(lambda: not self.world.json_of("/v1/cluster")["space"]["caveat"], "all is counted")
        return {row["code"]: row["bytes"] for row in self.world.json_of("/v1/cluster")["space"]["rows"]}

    def note(self) -> str:
        notes = ()
        with suppress(ConnectionError):  # it is starting
            notes = self.world.json_of("/v1/cluster").get("notes", ())
        return "".join(note["message"] for note in notes if note["code"] == "space_unexplained")

    def lost_bytes(self, empty_bytes: int) -> int:
        """What the disk uses beyond the objects, the database and the preallocation."""
        rows = sum(path.stat().st_size for path in (self.directory / "rows").iterdir())
        preallocated = self.world.json_of("/v1/cluster/nodes/self")["storage"]["preallocated_bytes"]
        return used_bytes(self.disk) - empty_bytes - sum(self.stored.values()) - rows - preallocated

    def holds(self, text: bytes) -> bool:
        # In another process, because closing the database's files would drop this one's locks.
        return subprocess.run(["grep", "-rqaF", text, self.directory]).returncode != 1


@contextmanager
def peer_on(disk: Path, tmp_path: Path) -> Iterator[OnePeer]:
    """The peer is not started yet."""
    with closing(ClusterWorld(tmp_path / "cluster", 1, replicas=1, environment=SOON)) as world:
        directory = world.place(0).directory
        directory.parent.mkdir(parents=True)
        (disk / "atoll").mkdir(exist_ok=True)
        directory.symlink_to(disk / "atoll")
        yield OnePeer(world, disk)


@contextmanager
def new_peer_on(disk: Path, tmp_path: Path) -> Iterator[OnePeer]:
    with peer_on(disk, tmp_path) as peer, peer.world:
        assert peer.world.call("PUT", "/v1/buckets/disk", b'{"shards": 4}').status == 201
        yield peer


@contextmanager
def one_peer(tmp_path: Path, file_system: str) -> Iterator[OnePeer]:
    with loop_disk(tmp_path, DISK, file_system) as disk, new_peer_on(disk, tmp_path) as peer:
        yield peer


@contextmanager
def frozen_peer(tmp_path: Path, fixture: Path = frozen.PREALLOCATED) -> Iterator[OnePeer]:
    """A stopped peer on a btrfs that keeps the space of what an earlier version has deleted."""
    with Shelf(tmp_path) as shelf:
        (disk := tmp_path / "disk").mkdir()
        shelf.new(disk, DISK, "btrfs")  # skips the test where btrfs cannot be mounted
        shutil.unpack_archive(fixture, tmp_path)
        image = (tmp_path / "btrfs.img").replace(shelf.unmount(disk))
        # The kernel takes two mounted copies with one id for the same file system.
        subprocess.run(["btrfstune", "-m", image], check=True, capture_output=True)
        shelf.mount(image, disk)
        assert used_bytes(disk) > EMPTY_BYTES + 200 * MIB
        with peer_on(disk, tmp_path) as peer:
            peer.stored, peer.content = dict(list(enumerate(frozen.SIZES))[::10]), frozen.body
            yield peer


@on_each_file_system
@pytest.mark.parametrize(("size", "total"), [(3 * MIB, 450 * MIB), (100_000, 150 * MIB)])
def test_deleting_frees_space_and_du_explains_the_rest(
    tmp_path: Path, file_system: str, size: int, total: int
) -> None:
    with one_peer(tmp_path, file_system) as peer:
        empty_bytes = used_bytes(peer.disk)
        peer.put_many(size, total)
        peer.delete_nine_tenths()
        wait_until(lambda: peer.lost_bytes(empty_bytes) < 16 * MIB, "the space is free")
        table, space = peer.table(), shutil.disk_usage(peer.disk)
        assert sum(table.values()) == space.total and abs(table["free"] - space.free) < 2 * MIB
        assert table["current"] == sum(peer.stored.values())
        assert -2 * MIB < table["other"] < empty_bytes + 16 * MIB
        assert not peer.note()
        hints = {row["code"]: row["hint"] for row in peer.world.json_of("/v1/cluster")["space"]["rows"]}
        assert file_system != "btrfs" or "for root" not in hints["reserve"]
        peer.check()


@on_each_file_system
def test_restarts_leak_no_space(tmp_path: Path, file_system: str) -> None:
    with one_peer(tmp_path, file_system) as peer:
        empty_bytes = used_bytes(peer.disk)
        for _ in range(4):
            assert peer.put(MIB)
            peer.world.restart(0)
        wait_until(lambda: peer.lost_bytes(empty_bytes) < 2 * MIB, "only the objects take space")
        assert peer.table()["other"] < 0.04 * DISK + 2 * MIB
        peer.check()


@on_each_file_system
def test_a_full_disk_keeps_its_floor_and_takes_as_much_again_as_was_deleted(
    tmp_path: Path, file_system: str
) -> None:
    with one_peer(tmp_path, file_system) as peer:
        peer.fill()
        used_bytes(peer.disk)
        assert shutil.disk_usage(peer.disk).free > FLOOR * 0.7
        fitted = len(peer.stored)
        peer.delete_nine_tenths()
        used_bytes(peer.disk)
        wait_until(lambda: peer.put(3 * MIB), "there is room again")
        peer.fill()
        assert len(peer.stored) > 0.9 * fitted
        peer.world.restart(0)
        peer.check()


@on_each_file_system
def test_a_peer_reads_starts_and_deletes_when_another_program_has_taken_every_block(
    tmp_path: Path, file_system: str
) -> None:
    with one_peer(tmp_path, file_system) as peer:
        peer.put_many(MIB, 20 * MIB)
        peer.put_many(1000, 50_000)
        fillers = [peer.disk / "somebody-elses", peer.disk / "rest"]  # btrfs finds more after a commit
        fillers[1].touch()
        for filler in fillers:
            fill_disk(filler)
            used_bytes(peer.disk)
        peer.check()
        peer.world.kill(0)
        peer.world.start(0)
        wait_until(lambda: not peer.world.running(0) or peer.answers(), "it starts")
        peer.check()
        assert not peer.put(MIB)
        peer.delete(list(peer.stored)[::2])
        peer.check()


def test_status_and_the_error_say_what_to_do_when_a_snapshot_keeps_the_ballast(tmp_path: Path) -> None:
    with one_peer(tmp_path, "btrfs") as peer:
        world = peer.world
        peer.put_many(1000, 200_000)
        subprocess.run(["btrfs", "-q", "subvolume", "snapshot", peer.disk, peer.disk / "before"], check=True)
        fillers = [peer.disk / f"filler-{number}" for number in range(3)]
        for filler in fillers:
            filler.touch()
        for filler in fillers:
            fill_disk(filler)
            used_bytes(peer.disk)
        paths = (f"/v1/buckets/disk/objects/{number}" for number in peer.stored)
        answers = (world.call("DELETE", path) for path in paths)
        remedy = "a few MiB outside Atoll, or delete snapshots"
        assert remedy.encode() in next(answer for answer in answers if answer.status == 507).body
        wait_until(lambda: remedy in str(world.json_of("/v1/cluster")["reasons"]), "status says so")
        os.truncate(fillers[0], fillers[0].stat().st_size // 2)
        used_bytes(peer.disk)
        wait_until(lambda: next(answers).status == 204, "deletions work again")
        wait_until(lambda: remedy not in str(world.json_of("/v1/cluster")["reasons"]), "status knows")


READ_WHEN_FULL = """
import subprocess, sys
from pathlib import Path
from peer.storage import sqlite_connections as connections
from tools.dev.rot import fill_disk

disk, options = Path(sys.argv[1]), connections.SqliteOptions()
writer, reader = connections.Writer(disk / "atoll.db", options), connections.reader(disk / "atoll.db", options)
reader.execute("select * from rows").fetchall()
writer.write([[("rows", b"key", b"value")]])
for attempt in range(4):
    fill_disk(disk / str(attempt))
    subprocess.run(["sync", "--file-system", disk], check=True)
assert reader.execute("select * from rows").fetchall()
"""


def test_a_read_on_a_full_btrfs_does_not_die_of_sigbus(tmp_path: Path) -> None:
    with loop_disk(tmp_path, 200 * MIB, "btrfs") as disk:
        subprocess.run([sys.executable, "-c", READ_WHEN_FULL, disk], cwd=ROOT, check=True)


@on_each_file_system
@pytest.mark.parametrize("restart", [False, True], ids=["running", "killed"])
def test_deleted_and_replaced_files_are_erased(tmp_path: Path, file_system: str, restart: bool) -> None:
    with one_peer(tmp_path, file_system) as peer:
        world, secret = peer.world, b"<confidential>"
        assert peer.put(100_000)  # a peer without any chunk's row would adopt its segments
        if restart:  # nothing is erased before the next start
            world.stop(0)
            world.start(0, "--erase-after", "1h")
            world.wait_ready(0)
        for size in (len(secret), 1000, 20_000, 26_000):
            for key, body in ((f"deleted-{size}", None), (f"replaced-{size}", b"public")):
                path = f"/v1/buckets/disk/objects/{key}"
                assert world.call("PUT", path, key.encode() + secret * (size // len(secret))).status == 200
                assert peer.holds(secret)
                assert world.call("PUT" if body else "DELETE", path, body).status in (200, 204)
        if restart:
            wait_until(
                lambda: world.json_of("/v1/cluster/nodes/self")["storage"]["dying_count"] == 2, "garbage"
            )
            world.kill(0)
            world.start(0)
        wait_until(lambda: not peer.holds(secret), "no file has the text")
        world.wait_ready(0)
        peer.check()


# --- space that an earlier version has lost on btrfs


def compaction(peer: OnePeer) -> dict[str, int]:
    workers = peer.world.json_of("/v1/cluster/workers")["workers"]
    return next((worker for worker in workers if worker["worker"] == "compaction"), {})


def test_lost_space_comes_back_despite_crashes_and_deletions(tmp_path: Path) -> None:
    with frozen_peer(tmp_path) as peer:
        world = peer.world
        peer.start()
        world.wait_ready(0)
        for moved in (2, 5):
            wait_until(lambda moved=moved: compaction(peer).get("done", moved) >= moved, "it moves records")
            world.kill(0)
            world.start(0)
            world.wait_ready(0)
        peer.delete(list(peer.stored)[::3])
        peer.check()
        wait_until(lambda: peer.lost_bytes(EMPTY_BYTES) < 10 * MIB, "the space is back")
        wait_until(lambda: not peer.note(), "status says nothing")
        peer.check()


def test_power_cuts_during_compaction_lose_nothing(tmp_path: Path) -> None:
    """Goal (COMPACT-1): there is no other copy, and the originals of moved records are being punched."""
    with (
        spindles(tmp_path / "spindles", [tmp_path / "disk"], "btrfs") as (disk,),
        new_peer_on(disk.path, tmp_path) as peer,
    ):
        share_disk(peer)
        peer.put_many(100_000, 40 * MIB)
        peer.world.stop(0)
        segment = peer.directory / "segments" / "00000001.seg"
        os.removexattr(segment.with_suffix(".open"), SPARSE_MARK)  # as if it had been preallocated
        peer.world.restart(0)
        for _ in range(3):
            blocks = segment.stat().st_blocks
            wait_until(lambda blocks=blocks: segment.stat().st_blocks < blocks, "originals are punched")
            disk.cut_power()
            peer.world.kill(0)
            disk.replug()
            assert segment.stat().st_blocks
            peer.world.start(0)
            peer.world.wait_ready(0)
        wait_until(lambda: not segment.exists(), "the segment is emptied")
        peer.check()


def test_fragments_are_moved_too(tmp_path: Path) -> None:
    with loop_disk(tmp_path, 2 * DISK, "btrfs") as disk, ClusterWorld(disk, 3) as world:
        world.set_code("2+1")
        assert world.call("PUT", "/v1/buckets/disk", b'{"shards": 4}').status == 201
        peer = OnePeer(world, disk)
        peer.put_many(3 * MIB, 12 * MIB)
        world.stop(0)
        segments = [path.with_suffix(".seg") for path in (peer.directory / "segments").glob("*.open")]
        for path in segments:
            os.removexattr(path.with_suffix(".open"), SPARSE_MARK)
        world.restart(0)
        wait_until(lambda: segments and not any(map(Path.exists, segments)), "the segments are emptied")
        assert not world.json_of("/v1/cluster/nodes/self")["storage"]["corrupt"]
        world.kill(1)
        peer.check()


def test_damage_that_compaction_meets_is_found_without_a_read(tmp_path: Path) -> None:
    with frozen_peer(tmp_path) as peer:
        with min((peer.directory / "segments").iterdir()).open("r+b") as segment:
            segment.seek(100_000)
            segment.write(b"damage")
        peer.start()
        wait_until(peer.answers, "it starts")
        wait_until(
            lambda: "chunks_damaged" in str(peer.world.json_of("/v1/cluster")["reasons"]), "it is found"
        )


def test_nothing_is_rewritten_under_a_snapshot(tmp_path: Path) -> None:
    with frozen_peer(tmp_path) as peer:
        subprocess.run(["btrfs", "-q", "subvolume", "snapshot", peer.disk, peer.disk / "before"], check=True)
        peer.start()
        peer.world.wait_ready(0)
        wait_until(lambda: "delete those snapshots" in peer.note(), "status names the remedy")
        assert compaction(peer)["done"] == 0
        subprocess.run(["btrfs", "-q", "subvolume", "delete", "-c", peer.disk / "before"], check=True)
        wait_until(lambda: peer.lost_bytes(EMPTY_BYTES) < 10 * MIB, "the space is back")
        peer.check()


def test_without_room_above_the_floor_the_remedy_of_status_frees_the_space(tmp_path: Path) -> None:
    with frozen_peer(tmp_path) as peer:
        used_bytes(peer.disk)
        with (peer.disk / "somebody-elses").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, taken := shutil.disk_usage(peer.disk).free - FLOOR)
        used_bytes(peer.disk)
        peer.start()  # a full peer is not ready
        wait_until(lambda: "needs room" in peer.note(), "status names the remedy")
        (command,) = re.findall("`sudo (.*)`", peer.note())
        assert compaction(peer)["done"] == 0
        peer.world.stop(0)
        used_bytes(peer.disk)
        fill_disk(peer.disk / "rest")
        used_bytes(peer.disk)
        assert subprocess.run(command, shell=True).returncode
        assert not (peer.directory / "segments" / "copy").exists()
        (peer.disk / "rest").unlink()
        used_bytes(peer.disk)
        subprocess.run(command, shell=True, check=True)
        peer.world.restart(0)
        wait_until(lambda: peer.lost_bytes(EMPTY_BYTES + taken) < 10 * MIB, "the space is back")
        peer.check()


# --- a btrfs that was copied or defragmented

COPIES = {
    "cp": "cp -a --reflink=never",
    "rsync": "rsync -a",
    "rsync with xattrs": "rsync -aX",
    "sparse rsync": "rsync -aS",
}


def copy_disk(peer: OnePeer, how: str) -> None:
    """Copy the peer's directory to another file system and back, and start the peer again."""
    peer.world.stop(0)
    away = peer.disk.parent / "away"
    for source, target in ((peer.disk / "atoll", away), (away, peer.disk / "atoll")):
        subprocess.run([*COPIES[how].split(), f"{source}/.", target], check=True)
        shutil.rmtree(source)
    peer.world.restart(0)


def defragment(peer: OnePeer) -> None:
    subprocess.run(["btrfs", "-q", "filesystem", "defragment", "-r", peer.disk], check=True)


def share_disk(peer: OnePeer) -> None:
    with (peer.disk / "somebody-elses").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, 200 * MIB)


def moves_after_a_start(peer: OnePeer) -> int:
    peer.world.restart(0)
    peer.table()
    time.sleep(2 * Compaction.every_s)  # an idle worker does not show that it has looked
    return compaction(peer)["done"]


@pytest.mark.parametrize("is_alone", [True, False], ids=["alone", "shared"])
@pytest.mark.parametrize("how", ["cp", "rsync", "rsync with xattrs", "stopped", "running"])
def test_deleting_frees_space_after_a_copy_or_a_defragmentation(
    tmp_path: Path, how: str, is_alone: bool
) -> None:
    with one_peer(tmp_path, "btrfs") as peer:
        if not is_alone:
            share_disk(peer)
        empty_bytes = used_bytes(peer.disk)
        peer.put_many(3 * MIB, 240 * MIB)
        peer.put_many(100_000, 10 * MIB)
        if how == "running":
            defragment(peer)
        elif how == "stopped":
            peer.world.stop(0)
            defragment(peer)
            peer.world.restart(0)
        else:
            copy_disk(peer, how)
        peer.delete_nine_tenths()
        if how != "running":  # what the punches have shown must outlast a start
            peer.world.restart(0)
        wait_until(lambda: peer.lost_bytes(empty_bytes) < 24 * MIB, "the space is back")
        assert not peer.note()
        peer.check()


@pytest.mark.parametrize("is_alone", [True, False], ids=["alone", "shared"])
def test_space_comes_back_that_no_punch_has_counted(tmp_path: Path, is_alone: bool) -> None:
    """Goal: after a copy and deletions under 0.31. Beside other files, only the operator can know that space is missing."""
    with frozen_peer(tmp_path, frozen.UNCOUNTED) as peer:
        empty_bytes = 22 * MIB
        if not is_alone:
            share_disk(peer)
            empty_bytes += 200 * MIB
        peer.start()
        peer.world.wait_ready(0)
        if not is_alone:
            assert peer.world.atoll("repair", "start", "compaction").returncode == 0
        wait_until(lambda: peer.lost_bytes(empty_bytes) < 24 * MIB, "the space is back")
        assert moves_after_a_start(peer) == 0
        peer.check()


@pytest.mark.parametrize("how", ["shared", "compressed", "cp", "sparse rsync"])
def test_nothing_is_rewritten_if_deleting_has_freed_the_space(tmp_path: Path, how: str) -> None:
    with one_peer(tmp_path, "btrfs") as peer:
        if how == "shared":
            share_disk(peer)
        elif how == "compressed":
            subprocess.run(["mount", "-o", "remount,compress-force=zstd", peer.disk], check=True)
        peer.put_many(3 * MIB, 150 * MIB)
        peer.put_many(100_000, 20 * MIB)
        peer.delete_nine_tenths()
        if how in COPIES:
            copy_disk(peer, how)
        assert moves_after_a_start(peer) == 0


def test_holes_that_a_copy_has_filled_with_zeros_are_freed(tmp_path: Path) -> None:
    with one_peer(tmp_path, "btrfs") as peer:
        share_disk(peer)
        empty_bytes = used_bytes(peer.disk)
        peer.put_many(3 * MIB, 150 * MIB)
        peer.delete_nine_tenths()
        peer.world.restart(0)  # cuts off the open segment
        copy_disk(peer, "rsync with xattrs")
        wait_until(lambda: peer.lost_bytes(empty_bytes) < 24 * MIB, "the space is back")
        peer.check()


# --- status


@on_each_file_system
def test_unexplained_space_is_noted_only_on_a_disk_of_the_peer_alone(
    tmp_path: Path, file_system: str
) -> None:
    with one_peer(tmp_path, file_system) as peer:
        assert not peer.note()
        with (peer.directory / "forgotten").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, 300 * MIB)
        used_bytes(peer.disk)
        wait_until(lambda: "other files" in peer.note(), "status notices")
        (peer.directory / "forgotten").rename(peer.disk / "somebody-elses")
        wait_until(lambda: not peer.note(), "other people's files are expected on a shared disk")


def test_subvolumes_of_one_btrfs_count_once(tmp_path: Path) -> None:
    with loop_disk(tmp_path, DISK, "btrfs") as disk:
        for name in ("data", "rows"):
            subprocess.run(["btrfs", "-q", "subvolume", "create", disk / name], check=True)
        options = (*FEW, "--replicas", "1", "--rows", str(disk / "rows"))
        with MachineWorld(tmp_path / "cluster", options=options, start=False) as world:
            (machine,) = world.machines
            machine.disks = [disk / "data"]
            machine.start()
            world.wait_healthy()
            wait_until(lambda: machine.json_of("/v1/cluster")["space"]["total_bytes"], "all is counted")
            assert machine.json_of("/v1/cluster")["space"]["total_bytes"] == shutil.disk_usage(disk).total


@on_each_file_system
def test_the_advice_for_a_full_disk_names_snapshots_on_btrfs(tmp_path: Path, file_system: str) -> None:
    with (
        loop_disk(tmp_path, DISK, file_system) as disk,
        MachineWorld(tmp_path / "cluster", options=(*FEW, "--replicas", "1"), start=False) as world,
    ):
        (machine,) = world.machines
        machine.disks = [disk / "data"]
        machine.disks[0].mkdir()
        machine.start()
        world.wait_healthy()
        with (disk / "taken").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - FLOOR // 2)
        used_bytes(disk)

        def advice() -> str:
            return " ".join(machine.json_of("/v1/cluster")["summary"]["advice"])

        wait_until(lambda: "other programs" in advice(), "status advises to free space")
        assert ("delete snapshots" in advice()) == (file_system == "btrfs")
