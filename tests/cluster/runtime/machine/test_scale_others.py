"""Seeks of Atoll, MinIO and Garage, each on four modelled disks, with the same objects and the same small cache."""

import os
import random
import signal
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from itertools import chain
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.throughput import wait_for
from tests.support.cluster.tools import content
from tests.support.effort import few
from tests.support.importing.other_stores import garage_on_drives, minio_process
from tests.support.ports import free_base
from tests.support.s3.comparison import Account
from tests.support.scale.full_nas import CACHED_PART, DISKS
from tests.support.scale.meter import Meter, metered
from tests.support.storage.spindles import BUCKET, Spindle, spindles

pytestmark = pytest.mark.figures
Store = Callable[[], AbstractContextManager[Account]]
OBJECTS, CLIENTS, OBJECT_BYTES = few(128, 12_288), 32, 30_000
FOLDERS, LISTINGS, REQUESTS = 100, 10, few(10, 200)


def path_of(number: int) -> str:
    return f"{BUCKET}/{number % FOLDERS:02d}/{random.Random(number).getrandbits(48):012x}.jpg"


def put(account: Account, number: int) -> None:
    account.do("PUT", path_of(number), body=content(number, OBJECT_BYTES))


@contextmanager
def atoll(machine: Machine) -> Iterator[Account]:
    machine.start().wait_ready()
    yield Account(machine.s3_url, ACCESS, SECRET)
    assert machine.stop() == 0


@contextmanager
def minio(home: Path, drives: Sequence[Path]) -> Iterator[Account]:
    with minio_process(home, *drives) as (root, pid):
        yield root
        os.kill(pid, signal.SIGTERM)
        wait_for(lambda: os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT), "MinIO stops")


def fill(stores: Sequence[Store]) -> None:
    with ExitStack() as running, ThreadPoolExecutor(CLIENTS * len(stores)) as clients:
        accounts = [running.enter_context(store()) for store in stores]
        for account in accounts:
            wait_for(lambda one=account: one.send("PUT", BUCKET).status == 200, "the bucket is made")
        for first in range(0, OBJECTS, CLIENTS):
            puts = [clients.submit(put, one, first + at) for one in accounts for at in range(CLIENTS)]
            for done in puts:
                done.result()


def costs(store: Store, disks: Sequence[Spindle], meter: Meter) -> Iterator[tuple[str, str]]:
    def start() -> None:
        with meter.group.entered():
            accounts.append(running.enter_context(store()))
        wait_for(lambda: accounts[0].send("GET", path_of(0)).status == 200, "the store serves")

    def get() -> None:
        for number in random.Random(1).sample(range(OBJECTS), REQUESTS):
            assert accounts[0].do("GET", path_of(number)).body == content(number, OBJECT_BYTES)

    def list_folders() -> None:
        for folder in range(0, FOLDERS, FOLDERS // LISTINGS):
            page = accounts[0].do(
                "GET", BUCKET, {"list-type": "2", "prefix": f"{folder:02d}/", "delimiter": "/"}
            )
            assert page.body.count(b"<Key>") == min(1000, len(range(folder, OBJECTS, FOLDERS)))

    def put_more() -> None:
        for number in range(OBJECTS, OBJECTS + REQUESTS):
            put(accounts[0], number)

    accounts: list[Account] = []
    with ExitStack() as running:
        for what, action, times in (
            ("start", start, 1),
            ("listing", list_folders, LISTINGS),
            ("get", get, REQUESTS),
            ("put", put_more, REQUESTS),
        ):
            yield what, meter.cost(action, disks).each(times)


def test_seeks_beside_minio_and_garage(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    world = MachineWorld(tmp_path, disks=DISKS, options=("--code", "2+2"), start=False)
    (machine,) = world.machines
    machine.within = ["env"]  # so that it is not forked from a process outside the cgroup
    paths = {name: [tmp_path / f"{name}{number}" for number in range(DISKS)] for name in ("MinIO", "Garage")}
    stores = {
        "Atoll": partial(atoll, machine),
        "MinIO": partial(minio, tmp_path / "minio", paths["MinIO"]),
        "Garage": partial(garage_on_drives, tmp_path / "garage", free_base(DISKS), *paths["Garage"]),
    }
    with ExitStack() as stack:
        disks = {
            name: stack.enter_context(spindles(tmp_path / "spindles" / name, paths.get(name, machine.disks)))
            for name in stores
        }
        stack.callback(world.close)
        for disk in chain(*disks.values()):
            disk.bypass_model()
        fill(list(stores.values()))
        database_bytes = sum((disk / "rows" / "atoll.db").stat().st_size for disk in machine.disks)
        record_property("bytes of Atoll's databases", database_bytes)
        for name, store in stores.items():
            for disk in disks[name]:
                disk.replug()
            with metered(tmp_path, database_bytes // CACHED_PART) as meter:
                for what, cost in costs(store, disks[name], meter):
                    record_property(f"{name}: {what}", cost)
