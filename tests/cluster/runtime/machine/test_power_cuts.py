"""All disks of a machine lose their power while clients put, upload in parts and delete. What was acknowledged holds."""

import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from peer.runtime.recovery import watermark
from tests.support.backup.drills import Target, site
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import FEW
from tests.support.faults.missing_syncs import without_sync
from tests.support.s3.comparison import Account
from tests.support.storage import moves
from tests.support.storage.spindles import BUCKET, MKFS_OPTIONS, Nas, Spindle, nas, spindles
from tests.support.waiting import wait_until

pytestmark = pytest.mark.outside
on_each_file_system = pytest.mark.parametrize("file_system", MKFS_OPTIONS)
CODED = (*FEW, "--code", "2+2")
PHOTO, PHOTOS = 3_000_000, 40


class Clients:
    def __init__(self, box: Nas) -> None:
        self.acknowledged: dict[int, int | None] = {}
        """The size of each object; None if it was deleted."""
        self._box = box
        self._numbers = count()

    def put(self, size: int) -> None:
        number = next(self._numbers)
        self._box.account.do("PUT", f"{BUCKET}/{number}", body=content(number, size))
        self.acknowledged[number] = size

    def put_photos(self) -> None:
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(self.put, [PHOTO] * PHOTOS))

    def _put_in_parts(self) -> None:
        body = content(number := next(self._numbers), 6 * MIB)
        self._box.account.put_in_parts(f"{BUCKET}/{number}", {1: body[: 5 * MIB], 2: body[5 * MIB :]})
        self.acknowledged[number] = len(body)

    def _put_and_delete(self) -> None:
        number = next(self._numbers)
        self._box.account.do("PUT", f"{BUCKET}/{number}", body=content(number, MIB))
        self._box.account.do("DELETE", f"{BUCKET}/{number}")
        self.acknowledged[number] = None

    @contextmanager
    def until_power_cut(self, *more: Spindle, pause_s: float = 0.0) -> Iterator[None]:
        """The block begins when each kind of request has succeeded. Then cut the power, and mount the disks again."""
        steps = [
            self._put_in_parts,
            self._put_and_delete,
            *(partial(self.put, size) for size in (700, 100_000, 13 * MIB)),
        ]
        done, is_cut, disks = Counter[object](), threading.Event(), [*more, *self._box.disks]

        def repeat(step: Callable[[], None]) -> None:
            while not is_cut.wait(pause_s if done[step] else 0):
                step()
                done[step] += 1

        with ThreadPoolExecutor(len(steps)) as threads:
            clients = [threads.submit(repeat, step) for step in steps]
            try:
                wait_until(lambda: len(done) == len(steps) or any(one.done() for one in clients), "all work")
                yield
                assert not [one.exception() for one in clients if one.done()]
            finally:
                for disk in disks:
                    disk.cut_power()
                is_cut.set()
                self._box.world.machines[0].kill()
        for disk in disks:
            disk.replug()

    def wait_for(self, requests: int) -> None:
        wait_until(lambda: len(self.acknowledged) >= requests, "the clients make progress")

    def restart_and_check(self) -> None:
        self._box.world.machines[0].start()
        self._box.world.wait_healthy()
        assert not lost(self._box.account, self.acknowledged)


def lost(account: Account, acknowledged: Mapping[int, int | None]) -> list[int]:
    def holds(number: int, size: int | None) -> bool:
        reply = account.send("GET", f"{BUCKET}/{number}")
        assert reply.status in (200, 404), reply
        return reply.status == 404 if size is None else reply.body == content(number, size)

    return [number for number, size in acknowledged.items() if not holds(number, size)]


@on_each_file_system
@pytest.mark.parametrize("code", ["off", "2+2"])
def test_under_load(tmp_path: Path, file_system: str, code: str) -> None:
    with nas(tmp_path, *FEW, "--code", code, file_system=file_system) as box:
        clients = Clients(box)
        with clients.until_power_cut():
            clients.wait_for(60)
        clients.restart_and_check()


@pytest.mark.parametrize("confirms", [True, False], ids=["confirmed", "control"])
@pytest.mark.parametrize("code", ["off", "2+2"])
def test_right_after_a_large_put(tmp_path: Path, code: str, confirms: bool) -> None:
    """Goal (CONFIRM-3): nothing but the put's own confirmation has flushed its chunks."""
    with nas(tmp_path, *FEW, "--code", code) as box:
        (machine,) = box.world.machines
        if not confirms:
            assert machine.stop() == 0
            machine.environment |= without_sync("window", tmp_path)
            machine.start()
        box.world.wait_healthy()
        clients = Clients(box)
        for size in (*[100_000] * 8, 13 * MIB):  # a peer without any chunk's row would adopt its segments
            clients.put(size)
        for disk in box.disks:
            disk.cut_power()
        machine.kill()
        for disk in box.disks:
            disk.replug()
        machine.start()
        box.world.wait_healthy() if confirms else machine.wait_ready()
        assert (box.account.send("GET", f"{BUCKET}/8").body == content(8, 13 * MIB)) == confirms


@on_each_file_system
def test_in_a_rebuild(tmp_path: Path, file_system: str) -> None:
    with nas(tmp_path, *CODED, file_system=file_system) as box:
        clients = Clients(box)
        clients.put_photos()
        new = box.replace_disk()
        wait_until(lambda: new.work.written_bytes > PHOTOS * PHOTO / 10, "the new disk is being filled")
        with clients.until_power_cut():
            assert box.world.machines[0].json_of("/v1/cluster")["verdict"] != "healthy"
        clients.restart_and_check()


@on_each_file_system
def test_in_a_recoding(tmp_path: Path, file_system: str) -> None:
    with nas(tmp_path, *CODED, file_system=file_system) as box:
        clients = Clients(box)
        clients.put_photos()
        box.atoll("repair", "throttle", "coder", "4")  # or one step would code all photos
        box.atoll("ring", "set-code", "3+1", "--yes")

        def part() -> float:
            return box.world.machines[0].json_of("/v1/cluster")["coding"]["part"] or 0

        wait_until(lambda: 0.1 < part() < 0.9, "the coder is at work")
        with clients.until_power_cut():
            assert part() < 1
        clients.restart_and_check()


@on_each_file_system
def test_in_a_backup(tmp_path: Path, file_system: str) -> None:
    """The target alone has all that the cluster had claimed."""
    target = Target.folder(tmp_path / "target")
    with spindles(tmp_path / "usb", [Path(target.address)], file_system) as (usb,):
        with nas(tmp_path, *CODED, file_system=file_system) as box, box.world.client() as client:
            box.atoll(*target.add)
            clients = Clients(box)
            with clients.until_power_cut(usb, pause_s=1.0):
                claimed, now = dict(clients.acknowledged), datetime.now(UTC)
                wait_until(lambda: (client.backups()[0].copied_up_to or now) > now, "a claim")
        with site(tmp_path / "new") as world:
            ran = world.atoll(*target.restore, "--yes")
            was_copying = "the backup was still copying changes" in ran.stderr
            assert ran.returncode == (7 if was_copying else 0), ran
            assert not lost(Account(world.place(0).s3_url, *world.credentials), claimed)


@on_each_file_system
def test_peers_that_do_not_sync_lose_writes(tmp_path: Path, file_system: str) -> None:
    with nas(tmp_path, *CODED, file_system=file_system) as box:
        (machine,), clients = box.world.machines, Clients(box)
        assert machine.stop() == 0
        machine.environment |= without_sync("row", tmp_path)
        machine.start()
        box.world.wait_healthy()
        for disk in box.disks:
            disk.sync()
        with clients.until_power_cut():
            clients.wait_for(20)
        for disk in machine.disks:  # otherwise a peer may notice that commits are missing, and wait
            (disk / "segments" / watermark.FILE).unlink(missing_ok=True)
        machine.start().wait_ready()
        assert lost(box.account, clients.acknowledged)


@on_each_file_system
@pytest.mark.parametrize("is_second", [False, True], ids=["folder", "link"])
@pytest.mark.timeout(1200)
def test_at_each_step_of_a_move_of_a_database(tmp_path: Path, file_system: str, is_second: bool) -> None:
    """Before each cut, one of the disks has happened to write all that it had cached."""
    with spindles(tmp_path / "spindles", [tmp_path / "hdd", tmp_path / "ssd"], file_system) as disks:
        disk, home, former = places = [tmp_path / name for name in ("hdd/data", "ssd/new", "ssd/former")]
        for attempt in count():
            step, flushed = divmod(attempt, 2)
            moves.reset(*places)
            if is_second:
                moves.move(disk, former)
            for spindle in disks:
                spindle.sync()
            has_ended = not moves.interrupted(partial(moves.move, disk, home), step, moves.Killed())
            disks[flushed].sync()
            for spindle in disks:
                spindle.cut_power()
            for spindle in disks:
                spindle.replug()
            moves.start_and_check(*places)
            assert not has_ended or (disk / "rows").resolve().parent == home
            if has_ended and flushed:
                break


@on_each_file_system
def test_in_a_move_of_crashed_databases(tmp_path: Path, file_system: str) -> None:
    with (
        spindles(tmp_path / "model", [tmp_path / "ssd"], file_system) as (ssd,),
        nas(tmp_path, *CODED, file_system=file_system) as box,
    ):
        (machine,), clients = box.world.machines, Clients(box)
        with clients.until_power_cut():
            clients.wait_for(20)
        machine.options += ["--rows", str(ssd.path), "--yes"]
        machine.start()
        wait_until((box.disks[1].path / "rows").is_symlink, "half of the databases have moved")
        for disk in (ssd, *box.disks):
            disk.cut_power()
        machine.kill()
        for disk in (ssd, *box.disks):
            disk.replug()
        clients.restart_and_check()
        assert set(ssd.path.glob("m1*")) == {(disk.path / "rows").resolve() for disk in box.disks}
        assert "under the new id" not in machine.log
