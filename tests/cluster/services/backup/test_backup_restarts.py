"""A clean restart of real peers lists no target and misses no change; any other start compares (JOURNAL-3)."""

import itertools
import secrets
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPException
from pathlib import Path

import pytest

from peer.runtime.summary import JOURNAL_FILE
from tests.support.backup import drills
from tests.support.cli.runner import Atoll
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until
from tools.cli.backup.text import details


class BackedUpBucket:
    """The bucket "docs" of a running cluster, with a complete backup in a folder."""

    def __init__(self, world: ClusterWorld, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._world, self._home = world, home
        self._target = drills.Target.folder(home / "target")
        self._atoll = Atoll(home, monkeypatch)
        self._atoll.use_real(world, 0)
        with world.client() as client:
            client.create_bucket("docs", shards=1)
        self._objects: dict[str, bytes] = {}
        self.change()
        self.run(*self._target.add)
        self.assert_copied()

    def run(self, *words: str) -> None:
        ran = self._atoll(*words)
        assert ran.code == 0, ran

    def change(self) -> None:
        """Add two objects, and delete the oldest."""
        with self._world.client() as client:
            for key in (secrets.token_hex(4), secrets.token_hex(4)):
                self._objects[key] = key.encode()
                client.put("docs", key, key.encode())
            client.delete("docs", oldest := next(iter(self._objects)))
            del self._objects[oldest]

    def assert_copied(self) -> None:
        self.run("backup", "status", "--wait")
        folder = self._home / secrets.token_hex(4)
        self.run("backup", "get", *self._target.restore[2:], "-r", "docs/", str(folder))
        assert {file.name: file.read_bytes() for file in folder.rglob("*") if file.is_file()} == self._objects

    def inventories(self) -> set[Path]:
        """Each comparison of everything adds one."""
        return inventories(self._target)


def inventories(target: drills.Target) -> set[Path]:
    return set(Path(target.address, ".atoll/inventory").iterdir())


def test_a_clean_restart_copies_what_was_waiting_and_compares_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with drills.site(tmp_path / "site") as world:
        bucket = BackedUpBucket(world, tmp_path, monkeypatch)
        before = bucket.inventories()
        bucket.run("repair", "pause", "backup")
        bucket.change()
        assert world.stop(0) == 0
        world.restart(0)
        bucket.change()
        bucket.run("repair", "resume", "backup")
        bucket.assert_copied()
        assert bucket.inventories() == before
        comparison = {"listed": False, "keys": 0, "part": 0.42, "left_s": 1200}
        shown = dict(details(world.json_of("/v1/backups")["backups"][0] | {"comparison": comparison}))
        assert shown["compared"] and "42 % done, about 20 min left" in shown["copying"]


@pytest.mark.slow
@pytest.mark.parametrize("between", ["a crash", "another program", "a failed start"])
def test_a_saved_journal_counts_only_if_nothing_was_committed_without_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, between: str
) -> None:
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world:
        bucket = BackedUpBucket(world, tmp_path, monkeypatch)
        before = bucket.inventories()
        assert world.stop(0) == 0
        file = world.place(0).directory / "rows" / JOURNAL_FILE
        saved = file.read_bytes()
        if between == "a crash":
            world.restart(0)
            bucket.change()
            world.kill(0)
            file.write_bytes(saved)  # its removal was not durable
        elif between == "another program":
            with closing(sqlite3.connect(next(file.parent.glob("*.db")))) as database:
                database.execute("vacuum")
        else:
            with ClusterWorld(tmp_path / "another cluster", 1, replicas=1) as other:
                world.start(0, "--join", f"127.0.0.1:{other.place(0).peer_port}")
                wait_until(lambda: not world.running(0), "the start is refused")
            assert file.read_bytes() != saved
        world.restart(0)
        bucket.assert_copied()
        assert (bucket.inventories() == before) == (between == "a failed start")


@pytest.mark.slow
def test_a_machine_with_four_disks_restarts_twice_while_clients_write(tmp_path: Path) -> None:
    target, numbers, stored = drills.Target.folder(tmp_path / "usb"), itertools.count(), set()
    with MachineWorld(tmp_path / "site", disks=4) as world, ThreadPoolExecutor() as pool:
        (machine,) = world.machines

        def succeed(*words: str) -> None:
            done = world.atoll(*words)
            assert done.returncode == 0, done

        def write_until_stopped() -> None:
            with suppress(OSError, HTTPException):
                for number in numbers:
                    if machine.call("PUT", f"/v1/buckets/docs/objects/{number}", b"x").status >= 300:
                        return
                    stored.add(f"{number}@")

        succeed("mb", "docs")
        succeed(*target.add)
        succeed("backup", "status", "--wait")
        before = inventories(target)
        for _ in range(2):
            writers, goal = [pool.submit(write_until_stopped) for _ in range(4)], len(stored) + 30
            wait_until(lambda goal=goal: len(stored) > goal, "clients write")
            assert machine.stop() == 0
            for writer in writers:
                writer.result()
            machine.start()
            world.wait_healthy()
        succeed("backup", "status", "--wait")
        assert all(target.path(f"docs/{folder}").is_dir() for folder in stored)
        assert inventories(target) == before and machine.log.count("with its target") == 1
        succeed("backup", "check", "offsite", "--all")
