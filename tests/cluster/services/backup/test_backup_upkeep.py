"""Living with backups on a real peer: narrowing one, rotating and replacing disks, and a target that is full."""

import os
import pty
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from peer.services.backup.target.pruning import RESERVE
from tests.support.backup.drills import MIB, Target, site, succeed
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path: Path) -> Iterator[ClusterWorld]:
    with site(tmp_path / "site") as world, world.client() as client:
        for bucket in ("photos", "docs"):
            client.create_bucket(bucket, shards=1)
            client.put(bucket, "a", os.urandom(MIB))
        yield world


def add(world: ClusterWorld, name: str, target: Target, *more: str) -> str:
    said = succeed(world, *(name if word == "offsite" else word for word in target.add), *more)
    succeed(world, "backup", "status", name, "--wait")
    return said


def answered(world: ClusterWorld, answer: bytes, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a command whose input is a terminal."""
    keyboard, terminal = pty.openpty()
    access, secret = world.credentials
    environment = {"ATOLL_ENDPOINT": world.api_url(0), "ATOLL_ACCESS_KEY": access, "ATOLL_SECRET_KEY": secret}
    try:
        os.write(keyboard, answer)
        return subprocess.run(
            [sys.executable, "-m", "tools.cli", *words], stdin=terminal, env=os.environ | environment,
            capture_output=True, text=True, timeout=120,
        )  # fmt: skip
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_buckets_without_a_backup_are_noted(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: after narrowing, a new bucket and a removal; the exit codes stay, and the advice ends the note."""

    def notes() -> set[str]:
        commands = (["status"], ["backup", "status", "--wait"], ["backup", "check", "usb"])
        return {"".join(re.findall("No backup copies.*", succeed(world, *words))) for words in commands}

    add(world, "usb", Target.folder(tmp_path / "usb"))
    refused = answered(world, b"n\n", "backup", "add", "usb", "photos")
    assert refused.returncode == 6 and "Go on?" in refused.stderr and notes() == {""}
    refused = world.atoll("backup", "add", "usb", "photos")
    assert (
        refused.returncode == 6 and "backup usb will copy only photos" in refused.stderr and notes() == {""}
    )
    assert "No backup copies the bucket docs" in succeed(world, "backup", "add", "usb", "photos", "--yes")
    add(world, "other", Target.folder(tmp_path / "other"), "docs")
    assert notes() == {""}
    with world.client() as client:
        client.create_tenant("ann")
        client.create_bucket("new", shards=1)
        client.change_bucket("new", tenant="ann")
    assert notes() == {"No backup copies the bucket new. To copy all, run `atoll backup add other --all`."}
    succeed(world, "backup", "remove", "other", "--yes")
    (note,) = notes()
    assert "the buckets docs and new" in note
    succeed(world, *note.split("`")[1].split()[1:])
    assert notes() == {""}


def test_a_disk_is_rotated_out_and_then_replaced(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: only a question about that disk fails, and the advised commands work with an empty one in its place."""
    first, second = (Target.folder(tmp_path / name) for name in "ab")
    add(world, "a", first, "--keep", "90d")
    add(world, "b", second)
    shutil.rmtree(first.address)
    with world.client() as client:
        client.put("docs", "later", b"later")
    wait_until(lambda: world.json_of("/v1/cluster")["backups"][0]["away"], "it is away", 120)
    assert "a: away" in succeed(world, "backup", "status") and "backup a: away" in succeed(world, "status")
    assert b'atoll_backup_away{backup="a"} 1' in world.call("GET", "/metrics").body
    asked = world.atoll("backup", "status", "a")
    assert asked.returncode == 10 and f"create {first.address} " in asked.stdout
    os.mkdir(first.address)
    for line in re.findall("`atoll ([^`]+)`", asked.stdout):
        succeed(world, *shlex.split(line), "--yes")
    assert "90 days" in succeed(world, "backup", "status", "a", "--wait")


def small_disk(stack: ExitStack, home: Path, kind: str) -> Path:
    image, mount = home / "image", home / "mount"
    mount.mkdir()
    script = f"truncate -s 320M {image} && mkfs.{kind} -q {image} && mount -o loop {image} {mount}"
    if subprocess.run(script, shell=True, capture_output=True).returncode:
        pytest.skip(f"a disk needs root and mkfs.{kind}")
    stack.callback(image.unlink)
    stack.callback(subprocess.run, ["umount", "-l", mount], check=True)
    return mount


def fill(mount: Path) -> None:
    """To the last block."""
    space = os.statvfs(mount)
    script = f"fallocate -l {space.f_bavail * space.f_frsize - MIB} other;"
    script += " for _ in 1 2 3; do dd if=/dev/zero bs=1k >> other; sync -f .; done"
    subprocess.run(script, shell=True, cwd=mount, capture_output=True)


@pytest.mark.parametrize("kind", ["ext4", "ext4 without a reserve", "xfs", "store"])
def test_a_full_target_prunes_for_the_first_time(world: ClusterWorld, tmp_path: Path, kind: str) -> None:
    """Goal: the backup then resumes, and the target's inventory misses nothing."""
    with ExitStack() as stack, world.client() as client:
        if kind == "store":
            store = stack.enter_context(site(tmp_path / "store"))
            provider = stack.enter_context(store.client())
            target = Target.bucket(tmp_path / "target", Account(store.place(0).s3_url, *store.credentials))
        else:
            mount = small_disk(stack, tmp_path, kind.split()[0])
            target = Target.folder(mount)
            target = Target(target.address, Path(shutil.copytree(mount, tmp_path / "keys")), target.recipient)
        add(world, "offsite", target, "--keep", "15s")
        client.put("docs", "a", b"shorter")
        for _ in range(2):  # so that the first files are no witnesses
            succeed(world, "backup", "status", "--wait")
        if kind == "store":
            used = sum(entry.size for entry in provider.list("atoll-copy"))
            provider.change_bucket("atoll-copy", max_bytes=used - 10_000)
        else:
            if "reserve" in kind:  # as earlier versions leave it
                shutil.rmtree(Path(target.address, RESERVE).parent)
            fill(mount)
        client.put("docs", "new", os.urandom(MIB // 2))
        wait_until(lambda: "is full" in client.backups()[0].message, "it is full", 120)
        client.check_backup("offsite")  # it is too early to prune, and waits for the new file
        wait_until(lambda: client.backups()[0].state == "complete", "it has pruned", 120)
        succeed(world, "backup", "status", "--wait")
        succeed(world, "backup", "check", "offsite", "--all")
        client.remove_backup("offsite")


def test_the_advice_frees_a_target_that_a_mistaken_upload_has_filled(
    world: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: a file that does not fit was put before the deletion, so nothing is pruned until it has room (BACKUP-7)."""
    (mount := tmp_path / "mount").mkdir()
    if subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=20m", "tmpfs", mount], capture_output=True
    ).returncode:
        pytest.skip("a small disk needs root")
    with ExitStack() as stack, world.client() as client:
        stack.callback(subprocess.run, ["umount", "-l", mount], check=True)
        target = Target.folder(mount)
        add(world, "usb", target, "--keep", "5s")
        client.put("docs", "mistake", os.urandom(17 * MIB))
        succeed(world, "backup", "status", "--wait")
        client.put("docs", "new", os.urandom(MIB))
        wait_until(lambda: "is full" in client.backups()[0].message, "it is full", 120)
        client.delete("docs", "mistake")
        folder = target.path("docs/mistake@")
        wait_until(lambda: list(folder.glob("*_deleted_*")), "the deletion is copied", 120)
        (removal,) = folder.glob("*_deleted_*")
        wait_until(lambda: time.time() > removal.stat().st_mtime + 6, "the keep has passed")
        client.check_backup("usb")
        wait_until(lambda: "old files" in world.atoll("backup", "status").stdout, "it has pruned", 120)
        (advice,) = re.findall("old files +stay, as (.*)", world.atoll("backup", "status").stdout)
        assert "docs/new is not copied yet. Make room" in advice and list(folder.glob("*_content_*"))

        subprocess.run(["mount", "-o", "remount,size=22m", mount], check=True)
        for line in re.findall("`atoll ([^`]+)`", advice):
            succeed(world, *shlex.split(line))
        assert not list(folder.glob("*_content_*")) and "old files" not in succeed(world, "backup", "status")
        client.remove_backup("usb")
