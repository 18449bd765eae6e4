"""Goal: renaming a folder sends under 1 % of it to a backup, and takes no more than that on the backup's disk."""

import os
import re
import subprocess
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.support.backup.drills import Target, backed_up, s3_of, site, succeed
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.dav.client import basic
from tests.support.s3.comparison import Account
from tests.support.s3.customer_keys import OBJECTS, put_objects, seen
from tests.support.s3.world import boto
from tests.support.storage.tools import small_tmpfs
from tests.support.waiting import wait_until


def by_page(world: ClusterWorld, old: str, new: str) -> None:
    (bucket, key), (to_bucket, to_key) = old.split("/", 1), new.split("/", 1)
    with world.client() as client:
        client.start_move(bucket, {key: to_key}, to_bucket=to_bucket)
        wait_until(lambda: all(move.state == "done" for move in client.moves()), "the move is done", 300)


def by_webdav(world: ClusterWorld, old: str, new: str) -> None:
    headers = {"Destination": f"/dav/{new}", "Authorization": basic(":".join(world.credentials))}
    with closing(HTTPConnection(world.api_url().removeprefix("http://"), timeout=600)) as connection:
        connection.request("MOVE", f"/dav/{old}", headers=headers)
        assert connection.getresponse().status == 201


def by_command(world: ClusterWorld, old: str, new: str) -> None:
    succeed(world, "mv", "-r", "--rename", old, new)


def fill(world: ClusterWorld, target: Target, files: int, size: int) -> None:
    """The bucket `plain` gets the folder `a/`. The bucket `kept` has versions, and is encrypted."""
    with world.client() as client:
        client.create_bucket("plain", shards=1)
        client.create_bucket("kept", shards=1)
        client.encrypt_bucket("kept")
        s3_of(world).put_bucket_versioning(Bucket="kept", VersioningConfiguration={"Status": "Enabled"})
        for number in range(files):
            client.put("plain", f"a/{number}", content(number, size))
    succeed(world, *target.add)


def cost(world: ClusterWorld, target: Target, act: Callable[..., object], *names: str) -> tuple[int, int]:
    """The bytes that are sent, and those that are added to a disk."""

    def so_far() -> tuple[int, int]:
        backed_up(world)
        on_disk = int(subprocess.check_output(["du", "-sB1", "--exclude=.atoll", target.home]).split()[0])
        return world.json_of("/v1/backups")["backups"][0]["sent_bytes"], on_disk

    before = so_far()
    act(world, *names)
    after = so_far()
    return after[0] - before[0], after[1] - before[1]


def verify(world: ClusterWorld, target: Target) -> None:
    succeed(world, "backup", "check", *target.restore[2:], "--all")


@pytest.mark.parametrize(
    ("files", "size"), [(2, 4 * MIB), pytest.param(300, 3_333_334, marks=pytest.mark.figures)]
)
def test_each_way_to_rename_costs_under_one_percent(tmp_path: Path, files: int, size: int) -> None:
    target = Target.folder(tmp_path / "target")
    with site(tmp_path / "site") as world:
        fill(world, target, files, size)
        for way, old, new in (
            (by_page, "plain/a/", "plain/b/"),
            (by_webdav, "plain/b/", "kept/c/"),
            (by_command, "kept/c/", "kept/d/"),
        ):
            sent, stored = cost(world, target, way, old, new)
            print(f"{way.__name__}: {sent:,} bytes sent, {stored:,} on the disk")
            assert 0 < sent < files * size / 100 and stored < files * size / 100
        succeed(world, *target.restore, "kept/d/1", "--into", "again")
        assert world.call("GET", "/v1/buckets/again/objects/d/1").body == content(1, size)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["folder", "store"])
def test_a_lagging_backup_with_a_limit_follows_several_renames(tmp_path: Path, kind: str) -> None:
    def there_and_back(world: ClusterWorld) -> None:
        succeed(world, "repair", "pause", "backup")
        by_webdav(world, "plain/a/", "kept/b/")
        by_page(world, "kept/b/", "plain/a/")
        with world.client() as client:
            for key in OBJECTS:
                client.move("plain", key, "kept", key, rename=True)
        succeed(world, "repair", "resume", "backup")

    with site(tmp_path / "store") as store, site(tmp_path / "site") as world:
        home, account = tmp_path / "target", Account(store.place(0).s3_url, *store.credentials)
        target = Target.folder(home) if kind == "folder" else Target.bucket(home, account)
        fill(world, target, 2, 4 * MIB)
        put_objects(boto(world), "plain")
        backed_up(world)
        succeed(world, "backup", "add", "offsite", "--limit", "100KB")
        assert cost(world, target, there_and_back)[0] < 20_000
        verify(world, target)
        succeed(world, *target.restore, "kept", "--into", "again")
        assert seen(boto(world), "again") == seen(boto(world), "kept")


@pytest.mark.slow
def test_at_a_damaged_target_only_sound_contents_are_reused(tmp_path: Path) -> None:
    """Goal (RENAMED-1)."""
    target = Target.folder(tmp_path / "target")

    def rot(key: str) -> None:
        with next(target.path(f"plain/{key}@").glob("*_content_*")).open("r+b") as file:
            file.write(os.urandom(100))

    with site(tmp_path / "site") as world:
        fill(world, target, 3, MIB)
        backed_up(world)
        rot("a/0")
        assert world.atoll("backup", "check", "offsite", "--all").returncode == 10
        rot("a/1")
        assert MIB < cost(world, target, by_page, "plain/a/", "plain/b/")[0] < 2 * MIB
        succeed(world, *target.restore, "plain/b/", "--into", "again")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["folder", "store"])
def test_the_advice_for_a_full_target_works(tmp_path: Path, kind: str) -> None:
    """Goal: both a larger and a second target help. A nearly full disk has room for a rename."""

    def overfill(key: str) -> str:
        client.put("plain", key, content(9, 4 * MIB))
        wait_until(lambda: "is full" in world.json_of("/v1/backups")["backups"][0]["message"], "it is full")
        return world.atoll("backup", "status").stdout

    with (
        small_tmpfs(tmp_path, "8m") as mount,
        site(tmp_path / "store") as store,
        site(tmp_path / "site") as world,
        world.client() as client,
        store.client() as provider,
    ):
        if kind == "folder":
            target, second = Target.folder(mount), Target.folder(tmp_path / "second")
        else:
            account = Account(store.place(0).s3_url, *store.credentials)
            target, second = (Target.bucket(tmp_path / name, account, name) for name in ("first", "second"))
            provider.change_bucket("first", max_bytes=8 * MIB)
        fill(world, target, 7, MIB)
        backed_up(world)
        if kind == "folder":
            cost(world, target, by_page, "plain/a/", "plain/b/")
        assert "Enlarge" in overfill("more")
        if kind == "folder":
            subprocess.run(["mount", "-o", "remount,size=12m", mount], check=True)
        else:
            provider.change_bucket("first", max_bytes=12 * MIB)
        succeed(world, "backup", "status", "--wait")
        advice = overfill("still more")
        assert "--keep" not in advice
        words = {"NEW": "second", "FOLDER": second.address, "URL": f"{second.address} --local"}
        words |= {
            "FILE": str(second.home / "target.json"),
            "PUBLIC-KEY": second.recipient,
            "remove": "remove --yes",
        }
        for line in re.findall(r"`atoll\s+(backup[^`]+)`", advice):
            succeed(world, *re.sub("|".join(words), lambda word: words[word[0]], line).split())
        assert [(backup.name, backup.state) for backup in client.backups()] == [("second", "complete")]
