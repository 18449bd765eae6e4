"""One machine with four disks as `atoll setup` makes it, MinIO set up alike, and what boto3 and rclone cost them.

A cost is the CPU time of a store's processes until the work that the requests left is done, less what the store uses
at rest in as many seconds. So a slow client adds nothing.
"""

import io
import random
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property, partial
from itertools import chain, count, pairwise
from pathlib import Path
from statistics import mean, median
from typing import Any, NamedTuple

import boto3
import pytest
from blake3 import blake3
from boto3.s3.transfer import TransferConfig

from atoll.client import Client
from tests import ROOT
from tests.support.backup.drills import Target
from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.throughput import BUCKET, LINGER_S, exact_cpu_s, flush, store_through, wait_for
from tests.support.effort import few
from tests.support.importing.other_stores import minio_process, secure_minio
from tests.support.s3.comparison import Account
from tests.support.s3.programs import found
from tools.lab.bench.workloads import BATCH, KIB, MIB, TINY, tree

DISKS = 4
THREADS = 10
"""As in boto3's transfers and the AWS CLI."""
FILM, FILM_BYTES = "film", 64 * MIB
STORED = 40
"""Objects that gets read in turn."""
BUSY_CORES, LINGER_STEPS = 0.05, 20
"""A store that uses so much more than at rest is still working."""


def content(key: str, size: int, start: int = 0) -> bytes:
    """No two objects share a chunk, which Atoll would store once."""
    return blake3(key.encode()).digest(size, seek=start)


def at_once(act: Callable[[str], object], keys: Iterable[str]) -> None:
    with ThreadPoolExecutor(THREADS) as threads:
        list(threads.map(act, keys))


def installed(name: str) -> str:
    return found(name) or pytest.skip(f"{name} is missing; make test-deps installs it")


def run(home: Path, program: str, *arguments: str | Path, **more: str) -> str:
    """Execute a program that must succeed, and return its output."""
    environment = {"HOME": str(home), "LC_ALL": "C.UTF-8", "AWS_EC2_METADATA_DISABLED": "true", **more}
    done = subprocess.run(
        [installed(program), *arguments], env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True,
        timeout=1800,
    )  # fmt: skip
    assert done.returncode == 0, f"{arguments}: {done.stdout}\n{done.stderr}"
    return done.stdout


@dataclass
class Store:
    """A running store. With `ca_file` it uses TLS, and must encrypt."""

    home: Path
    account: Account
    pids: list[int]
    disks: list[Path]
    ca_file: Path | None
    api_url: str = ""
    """Only Atoll has one."""
    operator: Client | None = None
    """Of a store with a backup."""
    idle_cores: float = 0.0
    prepared: set[str] = field(default_factory=set)
    serial: Iterator[int] = field(default_factory=count)

    @cached_property
    def s3(self) -> Any:
        session = boto3.Session(self.account.access, self.account.secret, region_name=self.account.region)
        return session.client("s3", endpoint_url=self.account.url, verify=self.ca_file and str(self.ca_file))

    def client(self) -> Client:
        return Client(self.api_url, access_key=ACCESS, secret_key=SECRET, tls=self.account.tls)

    def atoll(self, *arguments: str | Path) -> str:
        environment = {
            "PYTHONPATH": str(ROOT),
            "ATOLL_ENDPOINT": self.api_url,
            "ATOLL_ACCESS_KEY": ACCESS,
            "ATOLL_SECRET_KEY": SECRET,
        }
        if self.ca_file:
            environment["ATOLL_CA_FILE"] = str(self.ca_file)
        return run(self.home, sys.executable, "-m", "atoll", *arguments, **environment)

    def rclone(self, *arguments: str | Path) -> str:
        environment = {
            "RCLONE_S3_PROVIDER": "Other",
            "RCLONE_S3_ENDPOINT": self.account.url,
            "RCLONE_S3_ACCESS_KEY_ID": self.account.access,
            "RCLONE_S3_SECRET_ACCESS_KEY": self.account.secret,
        }
        trust = ("--ca-cert", self.ca_file) if self.ca_file else ()
        return run(self.home, "rclone", *trust, *arguments, **environment)

    def create_bucket(self, name: str) -> None:
        wait_for(lambda: self.account.send("PUT", name).status == 200, "the store makes a bucket")
        if self.ca_file and not self.api_url:  # Atoll encrypts new buckets by default
            rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
            self.s3.put_bucket_encryption(Bucket=name, ServerSideEncryptionConfiguration=rules)

    def put(self, key: str, size: int) -> None:
        self.s3.put_object(Bucket=BUCKET, Key=key, Body=content(key, size))

    def get(self, key: str, size: int, start: int | None = None) -> None:
        wanted = {} if start is None else {"Range": f"bytes={start}-{start + size - 1}"}
        answer = self.s3.get_object(Bucket=BUCKET, Key=key, **wanted)
        is_right = answer["Body"].read() == content(key, size, start or 0)
        assert is_right, (key, wanted)
        assert answer.get("ServerSideEncryption") == ("AES256" if self.ca_file else None)

    def prepare(self, keys: Sequence[str], size: int) -> None:
        """Store the objects, unless that was done before."""
        if keys[0] not in self.prepared:
            self.prepared.add(keys[0])
            at_once(lambda key: self.put(key, size), keys)

    def cpu_s(self) -> float:
        """A clock that stands still while the store is at rest."""
        return exact_cpu_s(self.pids) - self.idle_cores * time.monotonic()

    def settle(self) -> None:
        """Wait until the backup has everything, and then for a few seconds at most until the store is at rest."""
        if operator := self.operator:
            now = datetime.now(UTC)
            wait_for(lambda: (operator.backups()[0].copied_up_to or now) > now, "the backup is complete")
        for _ in range(LINGER_STEPS):
            before_s = self.cpu_s()
            time.sleep(LINGER_S)
            if self.cpu_s() - before_s < BUSY_CORES * LINGER_S:
                return

    def check_disks(self) -> None:
        """A first object takes twice its size, half of it on each disk, and is legible there only without encryption."""

        def files(disk: Path) -> Iterator[bytes]:
            for path in disk.rglob("*"):
                with suppress(FileNotFoundError):
                    if path.is_file() and path.name != "ballast":
                        yield path.read_bytes()

        self.prepare([FILM], FILM_BYTES)
        self.settle()
        for disk in self.disks:
            used_bytes = sum(len(file) - file.count(0) for file in files(disk))
            assert 0.49 < used_bytes / FILM_BYTES < 0.6, (disk, used_bytes)
        is_legible = any(content(FILM, 32) in file for disk in self.disks for file in files(disk))
        assert is_legible == (self.ca_file is None)


@contextmanager
def atoll(
    home: Path, *, secure: bool = True, disks: int = DISKS, backup: bool = False, code: Path | None = None
) -> Iterator[Store]:
    """`secure`: with TLS and encryption. `backup`: an encrypted one, to a folder. `code`: another checkout."""
    world = MachineWorld(home, disks=disks, options=("--code", "2+2") if disks == DISKS else (), start=False)
    with world, ExitStack() as stack:
        (machine,) = world.machines
        machine.within = ["nice", "-n0"]  # so that it is executed, and not copied
        if code:
            machine.environment["PYTHONPATH"] = str(code)
        if secure:
            (master := home / "master").write_text(secrets.token_hex(32))
            master.chmod(0o600)
            machine.options += ["--tls", "auto", "--encryption-key-file", str(master)]
        machine.start()
        ca_file = machine.use_tls() if secure else None
        world.wait_healthy()
        pids = [*map(machine.peer_pid, range(disks)), machine.process.pid]
        account = Account(machine.s3_url, ACCESS, SECRET, tls=machine.tls)
        store = Store(home, account, pids, machine.disks, ca_file, machine.url)
        store.create_bucket(BUCKET)
        if backup:
            target = Target.folder(home / "usb")
            store.operator = stack.enter_context(store.client())
            store.operator.set_backup("usb", target.address, encrypt_to=target.recipient)
        yield store


@contextmanager
def minio(home: Path, *, secure: bool = True, disks: int = DISKS, **environment: str) -> Iterator[Store]:
    drives = [home / f"drive{number}" for number in range(disks)]
    with (secure_minio if secure else minio_process)(home, *drives, **environment) as (root, pid):
        store = Store(home, root, [pid], drives, home / "ca.pem" if secure else None)
        store.create_bucket(BUCKET)
        yield store


def measure_rest(stores: Sequence[Store], seconds: int = few(4, 12)) -> None:
    """Set `idle_cores` of each store, by its quietest two seconds, because the work after a start must not count."""

    def second() -> list[float]:
        began_s, before = time.monotonic(), [exact_cpu_s(store.pids) for store in stores]
        time.sleep(1)
        passed_s = time.monotonic() - began_s
        return [
            (exact_cpu_s(store.pids) - then) / passed_s for store, then in zip(stores, before, strict=True)
        ]

    for store, *cores in zip(stores, *(second() for _ in range(seconds)), strict=True):
        store.idle_cores = min(map(mean, pairwise(cores)))


# --- the requests. Each function prepares, yields, sends what is measured, yields, and checks what is left to check.


def _writes(
    store: Store, size: int, requests: int, write: Callable[[str, list[str]], None]
) -> Iterator[None]:
    folder = f"new/{next(store.serial)}/"
    keys = [f"{folder}{number:04d}" for number in range(requests)]
    flush(store.home)
    yield
    write(folder, keys)
    store.settle()
    yield
    pages = store.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=folder)
    assert list(pages.search("Contents[].[Key, Size]")) == [[key, size] for key in keys]
    at_once(lambda key: store.get(key, size), keys[::10])


def puts(store: Store, size: int, requests: int) -> Iterator[None]:
    return _writes(store, size, requests, lambda _, keys: at_once(lambda key: store.put(key, size), keys))


def puts_in_parts(store: Store, size: int, requests: int) -> Iterator[None]:
    def write(_: str, keys: list[str]) -> None:
        config = TransferConfig(preferred_transfer_client="classic")  # boto3's choice outside EC2
        for key in keys:
            store.s3.upload_fileobj(io.BytesIO(content(key, size)), BUCKET, key, Config=config)

    return _writes(store, size, requests, write)


def rclone_puts(store: Store, size: int, requests: int) -> Iterator[None]:
    def write(folder: str, keys: list[str]) -> None:
        (store.home / folder).mkdir(parents=True)
        for key in keys:
            (store.home / key).write_bytes(content(key, size))
        store.rclone("copy", store.home / folder, f":s3:{BUCKET}/{folder}")
        shutil.rmtree(store.home / folder)

    return _writes(store, size, requests, write)


def gets(store: Store, size: int, requests: int) -> Iterator[None]:
    store.prepare(keys := [f"read/{size}/{number}" for number in range(STORED)], size)
    yield
    at_once(lambda key: store.get(key, size), (keys[number % STORED] for number in range(requests)))
    yield


def rclone_gets(store: Store, size: int, requests: int) -> Iterator[None]:
    folder = f"copied/{size}-{requests}/"
    store.prepare(keys := [f"{folder}{number}" for number in range(requests)], size)
    yield
    store.rclone("copy", f":s3:{BUCKET}/{folder}", store.home / folder)
    yield
    assert all((store.home / key).read_bytes() == content(key, size) for key in keys)
    shutil.rmtree(store.home / folder)


def ranges(store: Store, size: int, requests: int) -> Iterator[None]:
    store.prepare([FILM], FILM_BYTES)
    yield
    for start in random.Random(next(store.serial)).choices(range(FILM_BYTES - size), k=requests):
        store.get(FILM, size, start)
    yield


def lists(store: Store, size: int, requests: int) -> Iterator[None]:
    store.prepare(keys := [f"folder/{name}" for name in "abc"], size)
    yield
    for _ in range(requests):
        page = store.s3.list_objects_v2(Bucket=BUCKET, Prefix="folder/", Delimiter="/")
        assert [entry["Key"] for entry in page["Contents"]] == keys
    yield


def lists_of_deleted(store: Store, size: int, requests: int, *, alike: bool = True) -> Iterator[None]:
    """Unless the requests are `alike`, no store can use an earlier answer."""
    if "deleted/" not in store.prepared:
        store.prepared.add("deleted/")
        store_through([store.account], BUCKET, keys := list(chain(*tree("deleted/").values())), size)
        for at in range(0, len(keys), BATCH):
            batch = {"Objects": [{"Key": key} for key in keys[at : at + BATCH]]}
            assert len(store.s3.delete_objects(Bucket=BUCKET, Delete=batch)["Deleted"]) == BATCH
    yield
    for _ in range(requests):
        start = {} if alike else {"StartAfter": f"deleted/!{next(store.serial)}"}
        page = store.s3.list_objects_v2(Bucket=BUCKET, Prefix="deleted/", **start)
        assert not page["KeyCount"] and not page["IsTruncated"], page
    yield


class Row(NamedTuple):
    label: str
    steps: Callable[[Store, int, int], Iterator[None]]
    size: int
    requests: int
    """In one turn."""

    @property
    def writes(self) -> bool:
        return self.steps in (puts, puts_in_parts, rclone_puts)

    def cost_ms(self, store: Store) -> float:
        """Of one request, in one turn."""
        before_s, after_s = (store.cpu_s() for _ in self.steps(store, self.size, self.requests))
        return 1000 * (after_s - before_s) / self.requests


ROWS = {
    "get-1m": Row("get 1 MiB", gets, MIB, 120),
    "get-4k": Row("get 4 KiB", gets, 4 * KIB, 300),
    "range-4k": Row("read 4 KiB of a large object", ranges, 4 * KIB, 120),
    "range-128k": Row("read 128 KiB of a large object", ranges, 128 * KIB, 120),
    "rclone-get-1m": Row("rclone: download a file of 1 MiB", rclone_gets, MIB, 60),
    "rclone-put-1m": Row("rclone: upload a file of 1 MiB", rclone_puts, MIB, 50),
    "put-parts": Row("put 32 MiB in four parts", puts_in_parts, 32 * MIB, 3),
    "put-3m": Row("put 3 MB", puts, 3_000_000, 30),
    "put-1m": Row("put 1 MiB", puts, MIB, 50),
    "put-4k": Row("put 4 KiB", puts, 4 * KIB, 300),
    "put-1k": Row("put 1 KiB", puts, KIB, 200),
    "list": Row("list a folder of three keys", lists, TINY, 60),
    "list-deleted-first": Row(
        "list a tree whose 3,000 keys were just deleted", partial(lists_of_deleted, alike=False), TINY, 30
    ),
    "list-deleted": Row("list that tree again", lists_of_deleted, TINY, 60),
}


def costs_ms(row: Row, stores: Sequence[Store], turns: int) -> list[float]:
    """Each store's median, after a turn that prepares and warms up. Each turn begins with another store."""
    for store in stores:
        row.cost_ms(store)
    if not row.writes:
        for store in stores:
            store.settle()
    costs: list[list[float]] = [[] for _ in stores]
    for turn in range(turns):
        for at in range(turn, turn + len(stores)):
            costs[at % len(stores)].append(row.cost_ms(stores[at % len(stores)]))
    return list(map(median, costs))
