"""What requests and background work cost four modelled hard disks with the code 2+2, and what a power cut takes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

from tests.support.backup.drills import Target
from tests.support.cluster.throughput import wait_for
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import FEW
from tests.support.effort import few
from tests.support.importing.other_stores import minio
from tests.support.s3.comparison import Account
from tests.support.storage.spindles import BUCKET, Spindle, Work, nas, spindles, work_of

pytestmark = pytest.mark.figures
Figure = Callable[[str, object], None]
PHOTO = 3_000_000
REQUESTS = {  # method, size, how many, how many at once
    f"put {few(32, 256)} MiB": ("PUT", few(32, 256) * MIB, 1, 1),
    "put 8 MiB, ten at once": ("PUT", 8 * MIB, few(10, 30), 10),
    "put 3 MB, four at once": ("PUT", PHOTO, few(8, 40), 4),
    "put 128 KiB, four at once": ("PUT", 128 << 10, few(8, 100), 4),
    "put 4 KiB": ("PUT", 4096, few(8, 100), 1),
    "put 4 KiB, 32 at once": ("PUT", 4096, few(64, 640), 32),
    "get 3 MB, four at once, not cached": ("GET", PHOTO, few(8, 40), 4),
}
CUTS, PUTS_BEFORE_CUT, CUT_SIZES = few(1, 4), 10, (4096, 100_000, PHOTO)


def send(account: Account, method: str, size: int, number: int, clients: int) -> None:
    def one(serial: int) -> None:
        path, body = f"{BUCKET}/{size}-{clients}/{serial}", content(size * clients + serial, size)
        if method == "PUT":
            account.do(method, path, body=body)
        else:
            assert account.do(method, path).body == body

    with ThreadPoolExecutor(clients) as threads:
        list(threads.map(one, range(number)))


def costs(account: Account, disks: Sequence[Spindle]) -> Iterator[str]:
    for method, size, number, clients in REQUESTS.values():
        for disk in disks if method == "GET" else ():
            disk.drop_cache()
        work = work_of(disks, partial(send, account, method, size, number, clients))
        yield f"{1000 * work.busy_s / number:,.0f} | {work.flushes / number:,.1f}"


def test_requests_beside_minio(tmp_path: Path, record_property: Figure) -> None:
    drives = [tmp_path / f"drive{number}" for number in range(4)]
    with spindles(tmp_path / "drives", drives) as disks, minio(tmp_path / "minio", *drives) as root:
        wait_for(lambda: root.send("PUT", BUCKET).status == 200, "MinIO makes a bucket")
        theirs = list(costs(root, disks))
    with nas(tmp_path, "--code", "2+2") as box:
        ours = list(costs(box.account, box.disks))
    rows = (f"\n| {' | '.join(cells)} |" for cells in zip(REQUESTS, ours, theirs, strict=True))
    record_property("Atoll's ms and flushes, MinIO's ms and flushes", "".join(rows))


def put_and_cut_power(account: Account, disks: Sequence[Spindle], size: int, *, synced: bool = False) -> None:
    """Put objects one by one, and cut the power after the last answer. The bucket is on disk before the first."""
    for disk in disks:
        disk.sync()
    send(account, "PUT", size, PUTS_BEFORE_CUT, 1)
    for disk in disks if synced else ():
        disk.sync()
    for disk in disks:
        disk.cut_power()


def lost_puts(account: Account, size: int) -> dict[int, int]:
    """The HTTP status of each object of `put_and_cut_power` that does not come back, by its number."""
    replies = {
        serial: account.send("GET", f"{BUCKET}/{size}-1/{serial}") for serial in range(PUTS_BEFORE_CUT)
    }
    return {serial: one.status for serial, one in replies.items() if one.body != content(size + serial, size)}


def minio_loses(home: Path, size: int, *, synced: bool = False) -> dict[int, int]:
    drives = [home / f"drive{number}" for number in range(4)]
    with spindles(home / "drives", drives) as disks:
        with minio(home / "minio", *drives) as root:
            wait_for(lambda: root.send("PUT", BUCKET).status == 200, "MinIO makes a bucket")
            put_and_cut_power(root, disks, size, synced=synced)
        for disk in disks:
            disk.replug()
        with minio(home / "minio", *drives) as root:
            wait_for(lambda: root.send("HEAD", BUCKET).status == 200, "MinIO has its bucket")
            return lost_puts(root, size)


def atoll_loses(home: Path, size: int) -> dict[int, int]:
    with nas(home, *FEW, "--code", "2+2") as box:
        (machine,) = box.world.machines
        box.world.wait_healthy()
        put_and_cut_power(box.account, box.disks, size)
        machine.kill()
        for disk in box.disks:
            disk.replug()
        machine.start()
        box.world.wait_healthy()
        return lost_puts(box.account, size)


@pytest.mark.parametrize("size", CUT_SIZES)
def test_power_cuts_beside_minio(tmp_path: Path, size: int, record_property: Figure) -> None:
    """Goal: Atoll loses no acknowledged put, nor does MinIO after a sync. Prints what MinIO loses otherwise."""
    assert not minio_loses(tmp_path / "control", size, synced=True)
    for cut in range(CUTS):
        record_property(f"MinIO loses in cut {cut}", minio_loses(tmp_path / f"minio{cut}", size))
        assert not atoll_loses(tmp_path / f"atoll{cut}", size)


@pytest.mark.parametrize("code", ["2+2", "off"])
def test_background_work(tmp_path: Path, code: str, record_property: Figure) -> None:
    def record(what: str, size: float, work: Work) -> None:
        counts = f"{work.busy_s:.1f} s, {work.flushes:,.0f} flushes, {work.seeks:,.0f} seeks"
        record_property(what, counts)
        table.append(f"| {what} | {size / 1e6 / work.busy_s:.0f} |")

    def passes() -> list[int]:
        workers = machine.json_of("/v1/cluster/workers")["workers"]
        return [one["detail"]["passes"] for one in workers if one["worker"] == "scrub"]

    def scrub() -> None:
        box.atoll("repair", "start", "scrub")
        wait_for(lambda: passes() == [1] * len(box.disks), "scrub ends")

    def back_up() -> None:
        now = datetime.now(UTC)
        box.atoll(*target.add)
        with box.world.client() as client:
            wait_for(lambda: (client.backups()[0].copied_up_to or now) > now, "the backup is complete")

    def change(*words: str) -> None:
        box.atoll(*words, "--yes")
        box.world.wait_healthy()
        wait_for(
            lambda: (machine.json_of("/v1/cluster").get("coding") or {"done": True})["done"], "all is coded"
        )

    def fill(what: str, disk: Spindle) -> None:
        share = raw_bytes / len(machine.disks)
        wait_for(lambda: disk.work.written_bytes > 0.5 * share, "the new disk fills")
        box.world.wait_healthy()
        record(what, share, disk.work)

    table = [""]
    target, photos, files = Target.folder(tmp_path / "target"), few(15, 300), few(50, 1000)
    photo_bytes, file_bytes = photos * PHOTO, files * 100_000
    raw_bytes = (
        3 if code == "off" else 2
    ) * photo_bytes + 3 * file_bytes  # small chunks are stored as copies
    with (
        spindles(tmp_path / "usb", [Path(target.address)]) as usb,
        spindles(tmp_path / "spare", [tmp_path / "m1" / "disk5"]) as (fifth,),
        nas(tmp_path, "--code", code, "--scrub-rate", "1GiB") as box,
    ):
        (machine,) = box.world.machines
        send(box.account, "PUT", PHOTO, photos, 4)
        send(box.account, "PUT", 100_000, files, 16)
        box.world.wait_healthy()
        record("scrub", raw_bytes, work_of(box.disks, scrub))
        fill("a replaced disk is filled", box.replace_disk())
        assert machine.stop() == 0
        machine.disks.append(fifth.path)
        machine.start().wait_ready()
        fill("a fifth disk is filled", fifth)
        drain = partial(change, "node", "drain", "m1-disk5")
        record("four disks take over from the fifth", raw_bytes / 5, work_of(box.disks, drain))
        recode = partial(change, "ring", "set-code", "3+1")
        record("photos are recoded to 3+1", photo_bytes, work_of(box.disks, recode))
        record("the first backup", photo_bytes + file_bytes, work_of(usb, back_up))
    record_property("MB per second of a disk's time", "\n".join(table))
