"""A machine whose databases, data disks and backup can each be exchanged for an older or a half-made copy, or taken away.

Folders stand for the disks, so this needs no root. The machine is the first of its cluster, and has `--rows`.
"""

import json
import os
import shutil
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from typing import NamedTuple

from tests.support.backup.drills import Target
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.tools import content
from tests.support.waiting import wait_until

STATES = ("current", "older", "half", "missing")
KEEN = {"ATOLL_SCRUB_EVERY": "1s", "ATOLL_SCRUB_RATE": "1GiB", "ATOLL_GARBAGE_AFTER": "1s"}
"""Makes the workers that free space run all the time."""
IS_OLDER = "its database is older than the disk"


class Shown(NamedTuple):
    title: str
    subtitle: str
    is_lost: str
    because: str


def wait_until_nothing_is_lost(shown: list[Shown]) -> None:
    """Status must not have called anything lost on the way there. A held backup is no loss of the cluster's."""
    wait_until(lambda: shown and (shown[-1].is_lost == "No" or "held backup" in shown[-1].because))
    assert not [one for one in shown if one.is_lost == "Yes" or one.title == "Some data is lost"], shown


def copy(source: Path, target: Path) -> None:
    shutil.copytree(source, target, symlinks=True, ignore=shutil.ignore_patterns("ballast"))


def break_off(top: Path) -> None:
    """Leave what a copy in the order of the names would have made of half the bytes."""
    files = sorted(path for path in top.rglob("*") if path.is_file() and not path.is_symlink())
    left = sum(path.stat().st_size for path in files) // 2
    for path in files:
        size = path.stat().st_size
        if left <= 0:
            path.unlink()
        elif size > left:
            os.truncate(path, left)
        left -= size


class Site:
    """`files` is what the bucket "kept" should hold."""

    def __init__(self, world: MachineWorld, target: Target) -> None:
        self.world, self.target, self.machine = world, target, world.machines[0]
        self.ssd = self.machine.place / "ssd"
        self.places = {"rows": [self.ssd], "disks": self.machine.disks, "target": [Path(target.address)]}
        self.files: dict[str, bytes] = {}
        self._put_aside: list[Path] = []
        self._log_start = 0

    def store(self, folder: str, count: int = 4) -> None:
        """Store large files, and one that is small enough to be in the database alone."""
        with self.world.client(0, pin=True) as client:
            for number, size in enumerate([900] + [300_000] * count):
                key = f"{folder}/{number}"
                self.files[key] = content(len(self.files), size) + key.encode()
                client.put("kept", key, self.files[key])

    def delete(self, key: str) -> None:
        with self.world.client(0, pin=True) as client:
            client.delete("kept", key)
        del self.files[key]

    def run(self, *words: str) -> str:
        ran = self.world.atoll(*words)
        assert ran.returncode == 0, ran
        return ran.stdout

    def add_backup(self) -> None:
        address = f"{self.machine.name}:{self.target.address}"
        self.run("backup", "add", "usb", "--to", address, "--encrypt-to", self.target.recipient)

    def start(self, *options: str) -> None:
        self._log_start = len(self.machine.log)
        self.machine.start(*options)

    def stop(self) -> None:
        if self.machine.running:
            self.machine.stop()

    @property
    def log(self) -> str:
        """Since the last start."""
        return self.machine.log[self._log_start :]

    def wait_for_log(self, text: str, count: int = 1) -> None:
        wait_until(lambda: self.log.count(text) >= count, f"{self.machine.place}/log has {text!r}")

    # --- exchanging disks, while the machine is stopped

    def take_copies(self) -> None:
        for paths in self.places.values():
            for path in paths:
                copy(path, path.with_name(f"older-{path.name}"))

    def exchange(self, **states: str) -> None:
        """Put the parts that are named as in `places` into these states, and the current ones aside."""
        for part, state in states.items():
            for path in self.places[part] if state != "current" else ():
                current = path.rename(path.with_name(f"current-{path.name}"))
                self._put_aside.append(path)
                if state == "older":
                    path.with_name(f"older-{path.name}").rename(path)
                elif state == "half":
                    copy(current, path)
                    break_off(path)
                elif state == "zeros":
                    copy(current, path)
                    newest = max(one for one in path.glob("segments/0*") if any(one.read_bytes()[:8]))
                    newest.write_bytes(bytes(newest.stat().st_size))
                else:
                    path.mkdir()

    def put_back(self) -> None:
        while self._put_aside:
            path = self._put_aside.pop()
            shutil.rmtree(path)
            path.with_name(f"current-{path.name}").rename(path)

    def accept_loss(self) -> None:
        for disk in self.machine.disks:
            (disk / "use-this-disk").touch()

    # --- looking

    def wrong_files(self, machine: int = 0) -> list[str]:
        """The files that this machine does not return as they were stored. No request is retried."""
        call = self.world.machines[machine].call
        return [
            key
            for key, body in self.files.items()
            if call("GET", f"/v1/buckets/kept/objects/{key.replace('/', '%2F')}").body != body
        ]

    @contextmanager
    def watching_status(self, machine: int = 0) -> Iterator[list[Shown]]:
        """Collect what status shows, from the first moment at which the machine answers."""
        shown: list[Shown] = []
        stop = threading.Event()

        def watch() -> None:
            while not stop.wait(0.05):
                with suppress(OSError, HTTPException):
                    answer = self.world.machines[machine].call("GET", "/v1/cluster")
                    if summary := json.loads(answer.body).get("summary"):
                        is_lost = summary["answers"][1]
                        now = Shown(summary["title"], summary["told"], is_lost["answer"], is_lost["because"])
                        shown.extend([] if now in shown[-1:] else [now])

        with ThreadPoolExecutor(1) as thread:
            watcher = thread.submit(watch)
            try:
                yield shown
            finally:
                stop.set()
                watcher.result()

    def answers_or_refuses(self) -> bool:
        """False if a client is left waiting."""
        try:
            self.machine.call("GET", "/v1/cluster", timeout_s=2.0)
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        return True

    def scrub_passes(self) -> int:
        """The fewest that a running peer of the machine has completed since its start."""
        workers = (self.machine.json_of("/v1/cluster/workers") or {}).get("workers", ())
        mine = (one for one in workers if one["worker"] == "scrub" and one["node"]["name"].startswith("m1-"))
        return min((one["detail"].get("passes", 0) for one in mine), default=0)

    def wait_for_scrubs(self) -> None:
        goal = self.scrub_passes() + 2
        wait_until(lambda: self.scrub_passes() >= goal, "scrub has had the chance to free space")

    def backup_state(self) -> str:
        return str(json.loads(self.world.atoll("backup", "status", "-o", "json").stdout)[0]["state"])

    def files_in_backup(self) -> dict[str, bytes]:
        with tempfile.TemporaryDirectory() as out:
            identity = str(self.target.home / "identity.txt")
            self.world.atoll(
                "backup", "get", "kept", out, "--from", self.target.address, "--identity", identity
            )
            found = (path for path in Path(out).rglob("*") if path.is_file())
            return {"/".join(path.parts[-2:]): path.read_bytes() for path in found}

    def data_disks(self) -> dict[Path, bytes]:
        """All that the data disks hold, without what each start writes."""
        paths = (path for disk in self.machine.disks for path in disk.rglob("*") if path.is_file())
        return {path: path.read_bytes() for path in paths if path.name not in ("peer.pid", "machine.json")}


@contextmanager
def site(
    home: Path, machines: int, disks: int, *, backup: bool = False, service: bool = False
) -> Iterator[Site]:
    """A stopped machine with copies from before its last run, in which files were stored and one was deleted."""
    with MachineWorld(home, machines, disks, environment=KEEN, start=False) as world:
        made = Site(world, Target.folder(home / "usb"))
        made.ssd.mkdir()
        made.machine.options += ["--rows", str(made.ssd)]
        if service:
            made.machine.environment["STATE_DIRECTORY"] = str(home / "state")
        for machine in world.machines:
            machine.module = "tests.support.backup.brisk"
            machine.start()
        world.wait_healthy()
        made.run("mb", "kept")
        if backup:
            made.add_backup()
        for folder in ("old", "new"):
            if folder == "new":
                made.take_copies()
                made.start()
                world.wait_healthy()
                made.delete("old/1")
            made.store(folder)
            if backup:
                made.run("backup", "status", "--wait")
            world.wait_healthy()
            made.stop()
        yield made
