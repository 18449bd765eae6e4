"""Disks that have spun down cost a request one wait, and cause no error or warning. On modelled disks, with real peers."""

import asyncio
import base64
import math
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from atoll.client import AsyncClient
from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import FEW
from tests.support.faults import drowsy
from tests.support.storage.spindles import BUCKET, Spindle, spindles
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.outside, pytest.mark.alone]

SLEEPS_AFTER_S, SPIN_UP_S = 4 * drowsy.IDLE_S, 20.0
SMALL, PHOTO, FILM = content(1, 500), content(2, MIB), content(3, 30 * MIB)
OBJECTS = f"/v1/buckets/{BUCKET}/objects"


class Box:
    """Machines on modelled disks."""

    def __init__(self, world: MachineWorld, disks: list[Spindle]) -> None:
        self.world, self.disks, self.machine = world, disks, world.machines[0]
        self._known = self._journal()

    def sleep(self, spin_up_s: float = SPIN_UP_S, *, cached: bool = True) -> None:
        """Wait until all disks have spun down by themselves."""
        for disk in self.disks:
            disk.spin_down_after(SLEEPS_AFTER_S, 0)

        def flushed_and_asleep() -> bool:
            for disk in self.disks:
                disk.sync()
            return all(disk.is_asleep for disk in self.disks)

        wait_until(flushed_and_asleep, "the disks sleep")
        if not cached:
            for disk in self.disks:
                disk.drop_cache()
            wait_until(flushed_and_asleep, "the disks sleep again")
        for disk in self.disks:
            disk.spin_down_after(SLEEPS_AFTER_S, spin_up_s)

    def after_one_wait(
        self, request: Callable[[], Any], spin_up_s: float = SPIN_UP_S, *, cached: bool = True
    ) -> Any:
        self.sleep(spin_up_s, cached=cached)
        began_s = time.monotonic()
        result = request()
        assert 0.5 * spin_up_s < time.monotonic() - began_s < 1.7 * spin_up_s
        for disk in self.disks:
            disk.spin_down_after(math.inf, 0)
        self.assert_calm()
        return result

    def assert_calm(self) -> None:
        health = self.machine.json_of("/v1/cluster")
        assert (health["verdict"], health["redundancy"]["whole"]) == ("healthy", True), health
        assert self._journal() == self._known
        for machine in self.world.machines:
            lines = machine.call("GET", "/metrics").body.decode().splitlines()
            counts = [line for line in lines if line.startswith("atoll_hints")]
            assert counts and all(float(line.split()[-1]) == 0 for line in counts), counts

    def _journal(self) -> list[str]:
        entries = self.machine.json_of("/v1/cluster/log?limit=1000")["events"]
        return [entry["message"] for entry in entries if entry["level"] != "info"]

    def flags(self) -> list[list[str]]:
        nodes = self.machine.json_of("/v1/cluster/nodes")["nodes"]
        return [[flag for flag in node["flags"] if flag != "idle"] for node in nodes]

    def s3(self) -> Any:
        """boto3 with its default timeouts. It sends no request twice, so that it hides no failure."""
        return boto3.client(
            "s3", "us-east-1", endpoint_url=self.machine.s3_url, aws_access_key_id=ACCESS, aws_secret_access_key=SECRET,
            config=Config(retries={"total_max_attempts": 1}),
        )  # fmt: skip


@contextmanager
def box_of(home: Path, machines: int, disks: int, *options: str) -> Iterator[Box]:
    world = MachineWorld(home, machines, disks, options=(*FEW, *options))
    for machine in world.machines:
        machine.module = drowsy.__name__
    paths = [path for machine in world.machines for path in machine.disks]
    with spindles(home / "spindles", paths) as plugged, world:
        with world.client() as client:
            client.create_bucket(BUCKET)
            for key, body in ("small", SMALL), ("photo", PHOTO), ("film", FILM):
                client.put(BUCKET, key, body)
        world.wait_healthy()
        try:
            yield Box(world, plugged)
        finally:
            for disk in plugged:  # a process cannot end while it waits for its disk
                disk.spin_down_after(math.inf, 0)


SHAPES = {
    "single": (1, 1),
    "mirror": (1, 2),
    "three machines": (3, 1),
    "six disks": (1, 6, "--code", "off"),
    "coded": (1, 6, "--code", "2+1"),
}


@pytest.mark.parametrize("shape", SHAPES)
def test_an_upload_and_a_download_wait_once(tmp_path: Path, shape: str) -> None:
    with box_of(tmp_path, *SHAPES[shape]) as box, closing(box.s3()) as s3:
        put = box.after_one_wait(lambda: box.machine.call("PUT", f"{OBJECTS}/new", FILM[::-1], 60))
        assert put.status == 200, put.body
        got = box.after_one_wait(
            lambda: s3.get_object(Bucket=BUCKET, Key="film")["Body"].read(), cached=False
        )
        assert got == FILM


def test_every_client_waits_once(tmp_path: Path) -> None:
    def put_by_webdav() -> int:
        login = base64.b64encode(f"{ACCESS}:{SECRET}".encode()).decode()
        with closing(HTTPConnection(box.machine.host, box.machine.port + 1, timeout=60)) as connection:
            connection.request("PUT", f"/dav/{BUCKET}/dav", PHOTO, {"Authorization": f"Basic {login}"})
            return connection.getresponse().status

    async def delete() -> None:
        async with AsyncClient(
            [box.machine.url], access_key=ACCESS, secret_key=SECRET, patience_s=0
        ) as client:
            await client.delete(BUCKET, "photo")

    with box_of(tmp_path, 1, 4) as box, closing(box.s3()) as s3:
        box.after_one_wait(lambda: s3.put_object(Bucket=BUCKET, Key="new", Body=SMALL, IfNoneMatch="*"), 30.0)
        assert box.after_one_wait(put_by_webdav, cached=False) == 201
        box.after_one_wait(lambda: asyncio.run(delete()), 33.0)
        ran = box.after_one_wait(lambda: box.world.atoll("mb", "s3://other"), 33.0)
        assert ran.returncode == 0, ran.stderr
        ran = box.after_one_wait(lambda: box.world.atoll("ls", f"s3://{BUCKET}"), cached=False)
        assert "film" in ran.stdout, ran.stderr


def test_cached_reads_and_status_wake_no_disk(tmp_path: Path) -> None:
    with box_of(tmp_path, 3, 1) as box, box.world.client() as client:
        client.get(BUCKET, "small").read()
        box.sleep()
        before = [disk.spin_ups for disk in box.disks]
        assert client.get(BUCKET, "small").read() == SMALL
        assert len(list(client.list(BUCKET))) == 3
        box.assert_calm()
        assert box.flags() == [[], [], []]
        assert [disk.spin_ups for disk in box.disks] == before


def test_silent_peers_give_503_at_once_although_a_disk_wakes(tmp_path: Path) -> None:
    with box_of(tmp_path, 3, 1) as box:
        box.sleep()
        for machine in box.world.machines[1:]:
            machine.signal_peer(0, signal.SIGSTOP)
        began_s = time.monotonic()
        assert box.machine.call("PUT", f"{OBJECTS}/new", PHOTO).status == 503
        assert time.monotonic() - began_s < SPIN_UP_S / 2


def test_disks_in_use_that_hang_give_503_at_once(tmp_path: Path) -> None:
    with box_of(tmp_path, 3, 1) as box:
        for machine in box.world.machines:
            assert machine.call("PUT", f"{OBJECTS}/new", SMALL).status == 200
        for disk in box.disks[1:]:
            disk.spin_down_after(0, SPIN_UP_S)
        began_s = time.monotonic()
        assert box.machine.call("PUT", f"{OBJECTS}/new", SMALL).status == 503
        assert time.monotonic() - began_s < SPIN_UP_S / 2
        wait_until(lambda: box.flags().count(["slow"]) == 2, "both are reported")


def test_a_disk_that_never_wakes_is_reported_as_hanging(tmp_path: Path) -> None:
    def warnings() -> str:
        return str(box.machine.json_of("/v1/cluster")["warnings"])

    with box_of(tmp_path, 3, 1) as box, ThreadPoolExecutor(1) as thread:
        box.sleep(1.0)
        box.disks[2].spin_down_after(SLEEPS_AFTER_S, 3600)
        put = thread.submit(box.machine.call, "PUT", f"{OBJECTS}/new", SMALL, 60)
        wait_until(lambda: sorted(box.flags()) == [[], [], ["waking"]], "the disk is waking")
        box.assert_calm()
        assert put.result().status == 200
        wait_until(lambda: "does not answer" in warnings(), "the disk hangs", 10)
        box.disks[2].spin_down_after(math.inf, 0)
        box.world.wait_healthy()


def test_idle_file_systems_may_be_frozen_for_a_snapshot(tmp_path: Path) -> None:
    def fsfreeze(option: str) -> None:
        for disk in box.disks:
            subprocess.run(["fsfreeze", option, disk.path], check=True)

    with box_of(tmp_path, 1, 3) as box, ThreadPoolExecutor(2) as threads:
        box.sleep(0)
        fsfreeze("--freeze")
        try:
            put = threads.submit(box.machine.call, "PUT", f"{OBJECTS}/new", PHOTO, 60)
            wait_until(lambda: box.flags() == [["waking"]] * 3, "the disks count as waking")
            get = threads.submit(box.machine.call, "GET", f"{OBJECTS}/photo", None, 60)
            time.sleep(SPIN_UP_S)
            box.assert_calm()
        finally:
            fsfreeze("--unfreeze")
        assert (put.result().status, get.result().body) == (200, PHOTO)
        box.assert_calm()
