"""`scan_disk`, `make_plan` and `prepare` on real directories."""

import errno
import json
import os
import pickle
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from atoll.errors import AtollError, Invalid, StartupError
from peer.runtime import cluster_file, examine
from peer.runtime.join import founding_epoch, member_of
from peer.runtime.machine import disks, mounts
from peer.runtime.machine.database_moves import why_outside
from peer.runtime.machine.disks import DiskScan, MachinePlan
from peer.runtime.machine.mounts import MountStamp, location_of, mount_of, parse_mounts
from peer.runtime.machine.network_identity import NetworkIdentity
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import DataDir
from ring.changes import drained, joined, removed
from tests import ROOT
from tests.support.storage.disk_model import peers, states
from tools.serve.command import serve

NOWHERE = NetworkIdentity("", "", "nas", False)
JOIN = (("nas-2", 7402),)


def planned(*paths: Path, failed: dict[Path, DiskScan] | None = None, **more: Any) -> MachinePlan:
    machine = MachineConfig(paths=paths, **{"trial": True} | more)
    seen = {path: pickle.loads(pickle.dumps(disks.scan_disk(path, machine))) for path in paths}
    return disks.make_plan(machine, NOWHERE, seen, failed or {})


def served(*paths: Path, **more: Any) -> MachinePlan:
    """Prepare the directories, make members of them, and prepare them again."""
    for _ in range(2):
        plan = planned(*paths, **more)
        for disk in plan.disks:
            disks.prepare(disk, plan)
            if disk.state == "new" and disk.peer:
                (disk.path / "cluster.key").write_text("ab" * 32)
                (disk.path / "peer.json").write_text(
                    json.dumps(disk.peer.to_json() | {"id": os.urandom(8).hex()})
                )
    return plan


def everything(top: Path) -> dict[Path, int]:
    return {path: path.lstat().st_mtime_ns for path in top.rglob("*")}


@pytest.mark.parametrize(
    ("second", "cause"),
    [
        ("a", "is given twice"),
        ("link", "is the same directory as"),
        ("other/../a", "is the same directory as"),
        ("a/inner", "lies inside"),
        ("link/inner", "lies inside"),
        ("other/letter.txt", "is a file"),
        ("other/letter.txt/below", "is a file"),
        ("other", r"holds files that do not belong to a peer \(letter.txt\); give an empty directory$"),
        ("dangling", "is a link to .*gone, which does not exist"),
        ("copy", "one is a copy"),
        ("foreign", "belongs to another cluster"),
    ],
)
def test_bad_input_is_named_and_changes_nothing(tmp_path: Path, second: str, cause: str) -> None:
    served(tmp_path / "a")
    served(tmp_path / "foreign")
    (tmp_path / "foreign" / "cluster.key").write_text("cd" * 32)
    shutil.copytree(tmp_path / "a", tmp_path / "copy")
    (tmp_path / "link").symlink_to("a")
    (tmp_path / "dangling").symlink_to("gone")
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "letter.txt").touch()
    before = everything(tmp_path)
    with pytest.raises(Invalid, match=cause) as raised:
        planned(tmp_path / "a", tmp_path / second)
    assert str(tmp_path / second) in str(raised.value) and everything(tmp_path) == before


def test_a_directory_in_use_and_the_key_of_another_cluster_are_named(tmp_path: Path) -> None:
    served(tmp_path / "a")
    directory = DataDir.open(tmp_path / "a")
    with pytest.raises(StartupError, match=f"in use by a running peer .pid {os.getpid()}"):
        planned(tmp_path / "a")
    directory.close()
    (tmp_path / "key").write_text("cd" * 32)
    with pytest.raises(Invalid, match="belongs to another cluster than the key in"):
        planned(tmp_path / "a", given={"cluster_key_file": tmp_path / "key"})


@pytest.mark.parametrize(("number", "state"), [(errno.EACCES, "waiting"), (errno.EIO, "failed")])
def test_an_unreadable_disk_is_named_and_its_sibling_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, state: str
) -> None:
    paths, listdir = (tmp_path / "a", tmp_path / "b"), os.listdir
    served(*paths)

    def refuse(path: Path) -> list[str]:
        if path == paths[1]:
            raise OSError(number, os.strerror(number), str(path))
        return listdir(path)

    monkeypatch.setattr(os, "listdir", refuse)
    plan = planned(*paths)
    assert states(plan) == ["member", state] and os.strerror(number) in plan.disks[1].message


@pytest.mark.parametrize(
    ("file", "state"),
    [
        ("peer.json", "failed"),
        ("cluster.key", "failed"),
        ("machine.json", "member"),
        ("cluster.json", "member"),
    ],
)
@pytest.mark.parametrize("content", [b"", b"[]", b"\xff\0"])
def test_a_damaged_file_concerns_only_its_disk(tmp_path: Path, file: str, state: str, content: bytes) -> None:
    before = served(tmp_path / "a", tmp_path / "b")
    (tmp_path / "b" / file).write_bytes(content)
    plan = planned(tmp_path / "a", tmp_path / "b")
    assert (states(plan), plan.roster) == (["member", state], before.roster)


def test_the_command_line_touches_no_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (DISK-5): it runs in the supervisor's own process."""
    touched: Any = []
    stat = os.stat
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", lambda path, **more: touched.append(str(path)) or stat(path, **more))
        told = serve.make_context("serve", [str(tmp_path), "--data", "/a", "--rows", "/b"]).params
    assert (told["directories"], told["data"], told["rows"]) == ((tmp_path,), (Path("/a"),), Path("/b"))
    assert not {str(tmp_path), "/a", "/b"} & set(touched)


def test_a_disk_that_belongs_to_root_gets_its_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "access", lambda *_: False)
    with pytest.raises(Invalid, match=f"cannot be written by this user.*`chown -R {os.getuid()} {tmp_path}`"):
        planned(tmp_path)
    with pytest.raises(Invalid, match=f"`install -d -o {os.getuid()} {tmp_path}/below`"):
        planned(tmp_path / "below")


def test_a_writable_volume_of_another_owner_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "fchmod", refuse)
    served(tmp_path)
    DataDir.open(tmp_path).close()
    assert {(tmp_path / name).stat().st_mode & 0o077 for name in ("rows", "segments", "machine.json")} == {0}


def test_a_directory_is_created_only_without_join(tmp_path: Path) -> None:
    new = tmp_path / "new" / "one"
    with pytest.raises(StartupError, match=f"does not exist.*`mkdir -p {new}`"):
        planned(new, join=JOIN)
    served(new)
    assert new.stat().st_mode & 0o777 == 0o700
    assert states(served(new, tmp_path / "two", join=JOIN)) == ["member", "not_mounted"]
    assert not (tmp_path / "two").exists()


def test_the_note_is_written_with_the_first_member_and_nothing_at_a_restart(tmp_path: Path) -> None:
    paths, state = (tmp_path / "a", tmp_path / "b"), tmp_path / "state"
    plan = planned(*paths, state=state)
    disks.prepare(plan.disks[0], plan)
    assert planned(*paths, state=state).may_bootstrap
    served(*paths, state=state)
    before = everything(tmp_path)
    served(*reversed(paths), state=state)
    assert everything(tmp_path) == before
    for path in paths:
        shutil.rmtree(path)
    with pytest.raises(StartupError, match=r"state/disks\.json"):
        planned(tmp_path / "c", state=state)
    with pytest.raises(StartupError, match=r"state/disks\.json"):
        planned(*paths, state=state)


def test_a_failure_outlives_the_supervisor_until_the_operator_ends_it(tmp_path: Path) -> None:
    path = tmp_path / "a"
    plan = planned(path, failed={path: disks.scan_disk(path, served(path).machine)})
    disks.prepare(plan.outdated[0], plan)
    assert states(planned(path)) == ["failed"]
    mark = json.loads((path / "failed").read_bytes())
    (path / "failed").write_text(json.dumps(["an earlier boot", *mark[1:]]))
    assert states(planned(path)) == ["member"]
    (path / "failed").write_bytes(b"")
    assert states(planned(path)) == ["failed"]
    (path / "use-this-disk").touch()
    assert states(served(path)) == ["member"]
    assert not {"failed", "use-this-disk"} & set(os.listdir(path))


def test_a_disk_that_was_mounted_since_the_look_is_not_marked_as_failed(tmp_path: Path) -> None:
    path = tmp_path / "a"
    seen = disks.scan_disk(path, machine := served(path).machine)
    before = replace(
        seen, location=seen.known_location._replace(stamp=seen.known_location.stamp._replace(mount=-1))
    )
    plan = disks.make_plan(machine, NOWHERE, {path: before}, {path: before})
    disks.prepare(plan.outdated[0], plan)
    assert states(planned(path)) == ["member"]
    shutil.rmtree(path)
    path.mkdir()
    disks.prepare(plan.outdated[0], plan)
    assert not os.listdir(path)


def test_only_a_mount_by_the_operator_counts_as_new() -> None:
    before = MountStamp("boot", "8:1", 30, 31)
    assert before._replace(mount=32).is_remount_of(before) and before._replace(device="8:17").is_remount_of(
        before
    )
    assert not before.is_remount_of(before)
    assert not MountStamp("boot", "8:1", 40, 41).is_remount_of(before), "a container that was started again"


def test_accepting_a_disk_keeps_the_database_that_it_has(tmp_path: Path) -> None:
    path, fast = tmp_path / "a", tmp_path / "fast"
    served(path, rows=fast)
    folder = (path / "rows").readlink()
    (path / "use-this-disk").touch()
    served(path, rows=fast)
    assert (path / "rows").readlink() == folder
    other = tmp_path / "other"
    other.mkdir()
    (path / "use-this-disk").touch()
    disk_plans = planned(path, rows=fast)
    disks.prepare(disk_plans.disks[0], disk_plans._replace(machine=replace(disk_plans.machine, rows=other)))
    assert (path / "rows").readlink() == folder and not list(other.iterdir())


def test_rows_lie_on_the_fast_disk_and_are_waited_for(tmp_path: Path) -> None:
    paths, fast = (tmp_path / "a", tmp_path / "b"), tmp_path / "fast"
    served(*paths, rows=fast)
    first, second = ((path / "rows").readlink() for path in paths)
    assert {first, second} == set(fast.iterdir()) and first.name.startswith("nas-disk1.")
    second.rmdir()
    plan = planned(*paths)
    assert states(plan) == ["member", "not_mounted"] and str(second) in plan.disks[1].problem
    (paths[1] / "use-this-disk").touch()
    refused = pytest.raises(StartupError, match=f"`install -d -o {os.getuid()} {fast}`")
    with patch.object(Path, "mkdir", side_effect=PermissionError), refused:
        served(*paths, rows=fast)
    assert states(served(*paths, rows=fast)) == ["member", "member"]
    assert second.is_dir() and [(path / "rows").readlink() for path in paths] == [first, second]


@pytest.mark.parametrize("has_folder", [False, True])
def test_no_approval_puts_a_database_below_a_bare_mount_point(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_folder: bool
) -> None:
    """Goal (DISK-2): neither for a member whose SSD is gone, nor for a new disk."""
    paths, fast = (tmp_path / "a", tmp_path / "new"), tmp_path / "fast"
    served(paths[0], rows=fast)
    if not has_folder:
        (paths[0] / "rows").readlink().rmdir()
    for path in paths:
        path.mkdir(exist_ok=True)
        (path / "use-this-disk").touch()
    (fstab := tmp_path / "fstab").write_text(f"/dev/ssd {fast} ext4 defaults 0 2\n")
    monkeypatch.setattr(mounts, "FSTAB", fstab)
    before = everything(tmp_path)
    for disk in served(*paths, rows=fast).disks:
        assert disk.state == "not_mounted" and f"no disk is mounted at {fast}" in disk.message
    assert everything(tmp_path) == before
    findings = examine.directory_and_ports(PeerConfig(data=paths[0]), running=False)
    assert next(finding for finding in findings if finding.check == "directory").state == examine.PROBLEM

    fstab.write_text("")
    assert served(*paths, rows=fast).disks[0].state == "member"


def test_databases_without_their_disks_keep_a_new_cluster_from_being_founded(tmp_path: Path) -> None:
    """Goal (DISK-3): the disks may only be unmounted."""
    paths, fast = (tmp_path / "a", tmp_path / "b"), tmp_path / "fast"
    served(*paths, rows=fast)
    (paths[0] / "rows/atoll.db").touch()
    for path in paths:
        shutil.rmtree(path)
    with pytest.raises(StartupError, match="holds the databases of earlier disks") as refusal:
        planned(*paths, rows=fast, trial=False)  # the bare mount points also share a disk
    assert f"`mkdir -p {paths[0]} && touch {paths[0]}/use-this-disk`" in str(refusal.value)
    paths[0].mkdir()
    (paths[0] / "use-this-disk").touch()
    plan = planned(*paths, rows=fast)
    assert plan.may_bootstrap and states(plan) == ["new", "new"]


def test_bad_rows_are_named(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match=r"--rows .* lies inside"):
        planned(tmp_path / "a", rows=tmp_path / "a" / "fast")
    with pytest.raises(AtollError, match=r"--rows .* is no directory"):
        planned(tmp_path, rows=tmp_path.parent / "missing", join=JOIN)


def test_a_mount_point_of_fstab_is_not_used_without_its_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "fstab").write_text(
        f"# /dev/sda {tmp_path} x\n\nUUID=1\t{tmp_path}/my\\040disk ext4 nofail 0 2\n"
    )
    monkeypatch.setattr(mounts, "FSTAB", tmp_path / "fstab")
    assert states(planned(tmp_path / "my")) == ["new"]
    with pytest.raises(StartupError, match=f"no disk is mounted at {tmp_path}/my disk; mount it: `mount '"):
        planned(tmp_path / "my disk" / "atoll")


def test_a_directory_is_the_same_through_a_bind_mount(tmp_path: Path) -> None:
    known = parse_mounts(
        b"30 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
        b"31 30 8:17 / /mnt/my\\040disk rw shared:1 master:2 - ext4 /dev/sdb1 rw\n"
        b"32 30 8:17 /atoll /data rw - ext4 /dev/sdb1 rw\n"
        b"33 30 0:40 / /mnt rw - zfs tank/a rw\n"
    )
    assert [mount_of(Path(path), known) for path in ("/database", "/data/x", "/mnt/my disk")] == [
        known[index] for index in (0, 2, 1)
    ]
    assert mount_of(Path("/mnt/my disk"), known, 33) == known[3], "a later mount hides it"
    here = location_of(tmp_path)
    bound = here._replace(real=Path("/data"), within=here.within / "atoll")
    assert (
        here.contains(bound) and not bound.contains(here) and not here.contains(bound._replace(device="0:1"))
    )


def test_the_directory_notes_that_its_peer_has_left_on_request(tmp_path: Path) -> None:
    """Goal: also if the peer is killed before it ends by itself; but not if it was evicted."""
    config = PeerConfig(data=tmp_path, replicas=1, partition_power=8)
    me, other = (member_of(replace(config, name=name), name * 16, 1) for name in "ab")
    both = joined(founding_epoch(config, other), me)
    for rings, state in (
        ([both], "member"),
        ([both, drained(both, me.id, leave=True)], "left"),
        ([both], "member"),
    ):
        directory = DataDir.open(tmp_path)
        directory.write_json("peer.json", {"id": me.id})
        for ring in (*rings, removed(rings[-1], me.id)):
            cluster_file.note_cluster(directory, me.id, ring)
        directory.close()
        assert states(planned(tmp_path)) == [state]


def test_the_first_format_of_the_record_is_read(tmp_path: Path) -> None:
    kept = (ROOT / "tests/data/machine.json").read_text().replace("/mnt", str(tmp_path))
    first, second = tmp_path / "disk1", tmp_path / "disk2"
    served(first)
    (first / "machine.json").write_text(kept)
    second.mkdir()
    (second / "use-this-disk").touch()
    plan = planned(first, second)
    assert peers(plan)[1] == ("nas-1-disk2", 7403) and plan.disks[1].member == "00000000000000b2"


def test_a_copy_that_lacks_the_link_to_its_database_is_not_told_to_move_it(tmp_path: Path) -> None:
    path, fast = tmp_path / "a", tmp_path / "fast"
    served(path, rows=fast)
    (path / "rows").unlink()
    scan = disks.scan_disk(path, MachineConfig(paths=(path,), rows=fast))
    assert why_outside(fast, path, scan).endswith("mount the original")
