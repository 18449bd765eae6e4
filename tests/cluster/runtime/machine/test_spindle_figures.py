"""What requests and background work cost four modelled hard disks with the code 2+2, and what a power cut takes."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from http.client import HTTPException
from pathlib import Path

import pytest

from tests.support.backup.drills import Target
from tests.support.cluster.throughput import wait_for
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import FEW
from tests.support.effort import FULL, few
from tests.support.importing.other_stores import GARAGE_SETTINGS, MINIO_SETTINGS, GarageNodes, minio
from tests.support.s3.comparison import Account
from tests.support.storage.spindles import BUCKET, Spindle, Work, nas, spindles, work_of
from tests.support.waiting import wait_until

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
CUT_SIZES = (4096, 100_000, PHOTO) * 2 if FULL else (100_000,)
"""The size of the objects in each cut."""
PUTS_BEFORE_CUT, READ_S = 10, 10
FILE_SYSTEMS = ("ext4", "xfs")
Losses = dict[int, str]
"""What a store answers in place of each lost object, by the object's number."""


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


def lost_puts(accounts: Sequence[Account], size: int) -> Losses:
    """The objects of `put_and_cut_power` that none of these servers returns."""

    def answer(account: Account, serial: int) -> str:
        try:
            reply = replace(account, timeout_s=READ_S).send("GET", f"{BUCKET}/{size}-1/{serial}")
        except (OSError, HTTPException) as error:
            return type(error).__name__
        if reply.status != 200:
            return str(reply.status)
        return "intact" if reply.body == content(size + serial, size) else "wrong bytes"

    lost = {}
    for serial in range(PUTS_BEFORE_CUT):
        answers = {answer(account, serial) for account in accounts}
        if "intact" not in answers:
            lost[serial] = " or ".join(sorted(answers)) or "no server starts"
    return lost


def minio_loses(store: str, home: Path, file_system: str, size: int, *, synced: bool = False) -> Losses:
    drives = [home / f"drive{number}" for number in range(4)]
    with spindles(home / "drives", drives, file_system) as disks:
        with minio(home / "minio", *drives, **MINIO_SETTINGS[store]) as root:
            wait_for(lambda: root.send("PUT", BUCKET).status == 200, "MinIO makes a bucket")
            put_and_cut_power(root, disks, size, synced=synced)
        for disk in disks:
            disk.replug()
        with minio(home / "minio", *drives, **MINIO_SETTINGS[store]) as root:
            wait_for(lambda: root.send("HEAD", BUCKET).status == 200, "MinIO has its bucket")
            return lost_puts([root], size)


def garage_loses(store: str, home: Path, file_system: str, size: int, *, synced: bool = False) -> Losses:
    """Reads through each node, because Garage would later repair an object that a single node has kept."""
    drives = [home / f"drive{number}" for number in range(4)]
    with spindles(home / "drives", drives, file_system) as disks, ExitStack() as running:
        nodes = GarageNodes(running, home / "garage", GARAGE_SETTINGS[store], drives)
        nodes.accounts[0].do("PUT", BUCKET)
        wait_until(
            lambda: all(one.send("HEAD", BUCKET).status == 200 for one in nodes.accounts),
            "each node of Garage has the key and the bucket",
        )
        put_and_cut_power(nodes.accounts[0], disks, size, synced=synced)
        for node in nodes.servers:
            nodes.kill(node)
        for node, disk in enumerate(disks):
            disk.replug()
            try:
                nodes.start(node)
            except AssertionError:  # without fsync, a cut can destroy a node's database
                del nodes.servers[node]
        nodes.wait_healthy()
        return lost_puts([nodes.accounts[node] for node in nodes.servers], size)


def atoll_loses(home: Path, file_system: str, size: int) -> Losses:
    with nas(home, *FEW, "--code", "2+2", file_system=file_system) as box:
        (machine,) = box.world.machines
        box.world.wait_healthy()
        put_and_cut_power(box.account, box.disks, size)
        machine.kill()
        for disk in box.disks:
            disk.replug()
        machine.start()
        box.world.wait_healthy()
        return lost_puts([box.account], size)


def record_cuts(record: Figure, label: str, cuts: Sequence[Losses]) -> None:
    last = PUTS_BEFORE_CUT - 1
    earlier_intact = sum(set(lost) <= {last} for lost in cuts)
    last_intact = sum(last not in lost for lost in cuts)
    record(f"{label}: the first {last} objects were intact", f"{earlier_intact} of {len(cuts)} times")
    record(f"{label}: the last object was intact", f"{last_intact} of {len(cuts)} times")
    for size, lost in zip(CUT_SIZES, cuts, strict=True):
        if lost:
            record(f"{label}: lost objects of {size:,} bytes", lost)


@pytest.mark.parametrize("file_system", FILE_SYSTEMS)
def test_power_cuts_of_atoll(tmp_path: Path, file_system: str, record_property: Figure) -> None:
    """Goal: Atoll loses no acknowledged put."""
    cuts = [atoll_loses(tmp_path / str(cut), file_system, size) for cut, size in enumerate(CUT_SIZES)]
    record_cuts(record_property, f"Atoll (defaults) on {file_system}", cuts)
    assert not any(cuts)


@pytest.mark.parametrize("file_system", FILE_SYSTEMS)
@pytest.mark.parametrize(
    ("loses", "settings"),
    [(minio_loses, MINIO_SETTINGS), (garage_loses, GARAGE_SETTINGS)],
    ids=["minio", "garage"],
)
def test_power_cuts_of_other_stores(
    tmp_path: Path,
    loses: Callable[..., Losses],
    settings: Iterable[str],
    file_system: str,
    record_property: Figure,
) -> None:
    """Goal: even with its defaults, a store loses nothing if the disks are synced before the cut. Prints what it loses
    otherwise, with each of its settings."""
    for at, store in enumerate(settings):
        cuts = [
            loses(store, tmp_path / f"{at}-{cut}", file_system, size) for cut, size in enumerate(CUT_SIZES)
        ]
        record_cuts(record_property, f"{store} on {file_system}", cuts)
    defaults, _ = settings
    assert not loses(defaults, tmp_path / "control", file_system, CUT_SIZES[-1], synced=True)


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
