"""Which folders in the directory of `--rows` status advises to delete. The databases are real, the ring is not."""

import asyncio
import re
import shlex
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from peer.replication import meta
from peer.runtime.machine import planner
from peer.runtime.machine.unused_databases import find_unused
from peer.runtime.recovery.override import write_ring
from tests.support.status.machines import Machines

FORMER = "f0" * 8


class Scene:
    """One machine with three disks, and a further folder with the database of `member`."""

    def __init__(self, home: Path, member: str = FORMER, name: str = "m1-3.0123abcd", **changes: Any) -> None:
        self.world, self.home, self.folder = Machines(3), home, home / name
        ring = self.world.epoch
        self.folder.mkdir(parents=True)
        owner = meta.write(b"member", member.encode())
        asyncio.run(write_ring(self.folder / "atoll.db", replace(ring, **changes), [owner]))
        self.scan = SimpleNamespace(member="any", rows=SimpleNamespace(real=home / "m1-1.00000000"))

    def notes(self) -> str:
        ring, path = self.world.epoch, Path("/mnt/disk1")
        plan: Any = SimpleNamespace(
            disks=[SimpleNamespace(path=path, peer=True)],
            machine=SimpleNamespace(rows=self.home),
            roster=SimpleNamespace(disks=ring.members, cluster=ring.cluster_id),
        )
        unused = find_unused(plan, {path: self.scan})  # type: ignore[dict-item]
        self.world.more = {peer.name: {"unused_databases": unused} for peer in ring.members}
        notes = self.world.told()["notes"]
        return "\n".join(note["message"] for note in notes if note["code"] == "former_database")


def test_a_former_members_folder_is_named_once_with_a_quoted_command(tmp_path: Path) -> None:
    scene = Scene(tmp_path / "Ann's SSD?")
    (command,) = re.findall("`(.*?)`", scene.notes())
    assert shlex.split(command) == ["rm", "-r", str(scene.folder)]


@pytest.mark.parametrize(
    "changes",
    [
        {"member": Machines(3).member("m1-3").id},
        {"cluster_id": "ab" * 16},
        {"name": "m2-1.0123abcd"},
        {"name": "m1-3.copy"},
        {"number": 8},
    ],
    ids=["absent member", "other cluster", "other machine", "renamed", "newer ring"],
)
def test_a_database_that_is_needed_or_not_ours_is_not_named(tmp_path: Path, changes: dict[str, Any]) -> None:
    assert not Scene(tmp_path, **changes).notes()


@pytest.mark.parametrize("file", ["moving", "notes.txt", "atoll.db"])
def test_a_copy_of_a_move_or_a_folder_with_other_files_is_not_named(tmp_path: Path, file: str) -> None:
    scene = Scene(tmp_path)
    (scene.folder / file).write_text("something else")
    assert not scene.notes()


def test_the_folder_of_a_peer_that_waits_to_rejoin_is_not_named(tmp_path: Path) -> None:
    scene = Scene(tmp_path)
    scene.scan.rows.real = scene.folder
    assert not scene.notes()


def test_a_link_of_the_operator_is_not_named(tmp_path: Path) -> None:
    scene = Scene(tmp_path / "ssd")
    scene.folder.symlink_to(scene.folder.rename(tmp_path / scene.folder.name))
    assert not scene.notes()


def test_after_a_forced_ring_the_note_warns_of_the_only_copy(tmp_path: Path) -> None:
    assert "first check that no file is missing. Delete it" in Scene(tmp_path, generation=0).notes()


def test_each_plan_has_one_search_and_an_outdated_result_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(planner.Planner, "replan", Mock())
    children = Mock()
    children.job.return_value = job = SimpleNamespace(code=None, value=("folder",))
    machine = planner.Planner(Mock(), Mock(), children, Mock())
    machine.plan = Mock()
    assert machine.unused_databases()
    machine.plan = Mock()
    assert not machine.unused_databases()
    job.code = 0
    assert machine.unused_databases() and machine.unused_databases() and children.job.call_count == 2
