"""One machine with two disks of ext4, which fail, return and are exchanged under load."""

import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.ledgers import NUMBER, Ledger, check_ledgers
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.tools import Writer
from tests.support.faults.loop_disks import Shelf, cut_off, frozen
from tests.support.ports import free_port
from tests.support.waiting import wait_until

BUCKET = "load"
HEALS_S = 300.0


class Nas:
    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.shelf = stack.enter_context(Shelf(directory))
        self.world = stack.enter_context(MachineWorld(directory, disks=2, start=False))
        self.machine = self.world.machines[0]
        self.machine.options.remove("--trial")
        self.disks = list(self.machine.disks)
        for disk in self.disks:
            self.shelf.new(disk)
        self.machine.start()
        self.is_mirror()
        self.client = stack.enter_context(self.world.client())
        self.client.create_bucket(BUCKET)
        self.client.put(BUCKET, NUMBER, b"0")
        self._stack, self.clients = stack, []

    def load(self) -> None:
        """Start further clients. The earlier ones keep their records."""
        at, client = len(self.clients), lambda: self._stack.enter_context(self.world.client())
        writers = [
            Writer(client(), BUCKET, f"{at + number}/", size=size, most=100_000)
            for number, size in enumerate((3000, 300_000))
        ]
        self.working = [*writers, Ledger(client(), BUCKET, at)]
        self.clients += self.working
        self._running = self._stack.enter_context(ExitStack())
        for one in self.working:
            self._running.enter_context(one)
        self.goes_on()

    def goes_on(self) -> None:
        self.working[0].wait_for(5, *self.working)
        for one in self.working:
            assert one.failure is None, f"{one.failure!r}"

    def check(self) -> None:
        """Stop the clients, and compare the data with what they were told."""
        self._running.close()
        for writer in (one for one in self.clients if isinstance(one, Writer)):
            assert writer.check(self.client)
        check_ledgers(self.client, BUCKET, [one for one in self.clients if isinstance(one, Ledger)])

    def status(self) -> dict[str, Any]:
        return self.machine.json_of("/v1/cluster") or {}

    def members(self) -> set[str]:
        return {one["id"] for one in self.status()["nodes"]}

    def is_mirror(self) -> None:
        def holds() -> bool:
            told = self.status()
            return (told.get("verdict"), told.get("tolerates"), told.get("warnings")) == ("healthy", 1, [])

        wait_until(holds, f"either disk may fail (see {self.machine.place}/log)", HEALS_S)

    def is_alone(self, code: str) -> None:
        def holds() -> bool:
            told = self.status()
            codes = {one["code"] for one in told.get("reasons", ())}
            return told.get("verdict") == "degraded" and len(told["nodes"]) == 1 and code in codes

        wait_until(holds, f"one disk goes on, and status says {code} (see {self.machine.place}/log)", HEALS_S)


@pytest.fixture
def nas(tmp_path: Path) -> Iterator[Nas]:
    with ExitStack() as stack:
        yield Nas(tmp_path, stack)


def test_either_disk_may_fail_and_the_second_copy_comes_back(nas: Nas, tmp_path: Path) -> None:
    first, second = nas.disks
    (usb := tmp_path / "usb").mkdir()
    added = nas.world.atoll("backup", "add", "usb", "--to", str(usb), "--plain")
    assert added.returncode == 0, added.stderr
    nas.load()
    before = nas.members()
    nas.machine.signal_peer(1, signal.SIGKILL)
    nas.goes_on()
    nas.is_mirror()
    assert nas.members() == before, "a crash is no failure of the disk"

    cut_off(first)
    nas.goes_on()
    nas.is_alone("disk_failed")
    nas.shelf.unmount(first)
    nas.shelf.new(first)
    nas.is_mirror()

    cut_off(second)
    nas.goes_on()
    nas.is_alone("disk_failed")
    nas.check()
    assert not nas.members() & before
    ended = nas.status()["time"]
    wait_until(
        lambda: (nas.status()["backups"][0]["copied_up_to"] or "") > ended, "the backup goes on", HEALS_S
    )


@pytest.mark.slow
def test_a_stale_disk_serves_nothing_alone_and_joins_as_new_beside_the_other(nas: Nas) -> None:
    first, second = nas.disks
    nas.load()
    before = nas.members()
    cut_off(second)
    nas.goes_on()
    nas.check()
    cut_off(first)  # the power fails
    nas.machine.kill()
    image = nas.shelf.unmount(first)
    nas.shelf.remount(second)
    nas.machine.start()
    wait_until(lambda: "atoll recover epoch" in nas.machine.log, "the log names the command")
    assert nas.machine.call("GET", f"/v1/buckets/{BUCKET}/objects/{NUMBER}").status == 503

    nas.shelf.mount(image, first)
    nas.is_mirror()
    assert len(nas.members() & before) == 1
    nas.check()


@pytest.mark.slow
def test_of_two_disks_that_went_on_without_each_other_one_is_served(nas: Nas, tmp_path: Path) -> None:
    """Goal (DISK-6): the operator's word counts, and what only the other disk has can be saved."""
    first, second = nas.disks
    cut_off(second)
    nas.client.put(BUCKET, "on-the-first", b"1")
    assert nas.machine.stop() == 0
    image = nas.shelf.unmount(first)
    nas.shelf.remount(second)
    nas.machine.start()
    wait_until(lambda: "atoll recover epoch" in nas.machine.log, "the log names the command")
    assert nas.machine.stop() == 0
    assert (
        nas.world.atoll(
            *shlex.split(re.findall("`atoll (recover epoch [^`]+)`", nas.machine.log)[-1])
        ).returncode
        == 0
    )

    nas.shelf.mount(image, first)
    nas.machine.start().wait_ready()
    (warning,) = (one for one in nas.status()["warnings"] if one["code"] == "disk_waiting")
    assert str(first) in warning["message"]
    assert [one.key for one in nas.client.list(BUCKET)] == [NUMBER]
    export = shlex.split(re.findall("`atoll (recover export [^`]+) OUT`", warning["remedy"])[0])
    nas.world.atoll(*export, str(tmp_path / "out"))
    assert (tmp_path / "out" / BUCKET / "on-the-first").read_bytes() == b"1"
    for one in first.iterdir():
        shutil.rmtree(one) if one.is_dir() else one.unlink()
    nas.is_mirror()


@pytest.mark.slow
def test_a_disk_that_went_on_alone_keeps_its_writes_after_it_was_replaced(nas: Nas, tmp_path: Path) -> None:
    first, second = nas.disks
    cut_off(second)
    content = bytes(range(256)) * 4000
    nas.client.put(BUCKET, "on-the-first", content)
    assert nas.machine.stop() == 0
    image = nas.shelf.unmount(first)
    nas.shelf.new(first)
    nas.shelf.remount(second)
    nas.machine.start()
    wait_until(lambda: "atoll recover epoch" in str(nas.status()), "status names the command")
    (remedy,) = {one["remedy"] for one in nas.status()["reasons"] if "recover epoch" in one.get("remedy", "")}
    assert "may be lost (if the missing disk ran alone, all that was written meanwhile)" in remedy
    assert nas.machine.stop() == 0
    assert (
        nas.world.atoll(*shlex.split(re.findall("`atoll (recover epoch [^`]+)`", remedy)[0])).returncode == 0
    )
    nas.machine.start()
    nas.is_mirror()

    (elsewhere := tmp_path / "elsewhere").mkdir()
    nas.shelf.mount(image, elsewhere)
    ports = [f"--{name}-port={free_port()}" for name in ("s3", "api", "peer")]
    refused = nas.world.atoll("peer", "--data", str(elsewhere), *ports)
    assert refused.returncode == 1 and "atoll recover export" in refused.stderr, refused.stderr
    nas.shelf.unmount(elsewhere)

    assert nas.machine.stop() == 0
    nas.shelf.unmount(first)
    nas.shelf.mount(image, first)
    nas.machine.start()
    wait_until(lambda: "disk_waiting" in str(nas.status()), "status names the disk")
    told = nas.status()
    (fault,) = (one for one in told["reasons"] + told["warnings"] if one["code"] == "disk_waiting")
    assert "empty" not in fault["remedy"]
    export = shlex.split(re.findall("`atoll (recover export [^`]+) OUT`", fault["remedy"])[0])
    done = nas.world.atoll(*export, str(tmp_path / "out"))
    assert done.returncode == 0, done.stdout + done.stderr
    assert (tmp_path / "out" / BUCKET / "on-the-first").read_bytes() == content


@pytest.mark.slow
def test_a_disk_that_becomes_read_only_is_given_up(nas: Nas) -> None:
    nas.load()
    subprocess.run(["mount", "-o", "remount,abort", str(nas.disks[0])], check=True)
    nas.goes_on()
    nas.is_alone("disk_failed")
    nas.check()


@pytest.mark.slow
def test_a_disk_that_hangs_is_given_up(nas: Nas) -> None:
    nas.load()
    nas.check()
    with frozen(nas.disks[0]):
        with suppress(OSError):  # the peer that hangs may get the request
            nas.machine.call("PUT", f"/v1/buckets/{BUCKET}/objects/wakes", b"")
        nas.is_alone("disk_failed")
        assert any("unplug" in one.get("remedy", "") for one in nas.status()["reasons"])
        nas.load()
    nas.is_alone("disk_failed")
    nas.check()


@pytest.mark.slow
def test_a_disk_whose_database_is_lost_comes_back(nas: Nas) -> None:
    nas.load()
    before = nas.members()
    nas.machine.signal_peer(0, signal.SIGSTOP)
    for file in (nas.disks[0] / "rows").glob("atoll.db*"):
        file.unlink()
    nas.machine.signal_peer(0, signal.SIGKILL)
    nas.goes_on()
    nas.is_mirror()
    assert len(nas.members() & before) == 1
    nas.check()
