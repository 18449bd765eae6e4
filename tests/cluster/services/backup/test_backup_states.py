"""The states of a backup, caused for real, in what each of three peers tells the web UI."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from atoll.client import Client
from tests.support.api.openapi_check import check
from tests.support.backup.drills import IMPATIENT, MIB, Target, site, succeed
from tests.support.cluster.patched import patched
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.loop_disks import Shelf
from tests.support.waiting import wait_until

PEERS = range(3)
BODY = b"a picture"


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    home = tmp_path_factory.mktemp("states")
    with site(home / "site", len(PEERS), environment=patched(home, IMPATIENT)) as world:
        with world.client() as client:
            client.create_bucket("photos", shards=1)
            client.put("photos", "a.jpg", BODY)
        yield world


@pytest.fixture
def client(world: ClusterWorld) -> Iterator[Client]:
    with world.client() as client:
        yield client
        for backup in client.backups():
            client.remove_backup(backup.name)


@pytest.fixture
def target(tmp_path: Path) -> Target:
    return Target.folder(tmp_path / "usb")


def add(world: ClusterWorld, name: str, target: Target) -> None:
    succeed(world, "backup", "add", name, "--to", target.address, "--encrypt-to", target.recipient)
    shown(world, name, "complete")


def shown(world: ClusterWorld, name: str, state: str, *, away: bool = False, warns: bool = False) -> Any:
    """Wait until every peer has this state on the overview and on the page of backups. Returns the page's entry.

    The tests' folders share a disk with the data, and the warning about that is ignored.
    """
    seen: dict[str, Any] = {}

    def is_shown(peer: int) -> bool:
        cluster, page = world.json_of("/v1/cluster", peer=peer), world.call("GET", "/v1/backups", peer=peer)
        check(page, "GET", "/v1/backups")
        entries = [one for one in cluster["backups"] + page.json["backups"] if one["name"] == name]
        codes = {one["code"] for one in cluster["warnings"] if f"the backup {name} " in one["message"]}
        seen.update(peer=peer, entries=entries, codes=codes)
        is_warned = codes - {"backup_same_disk"} == ({f"backup_{state}"} if warns else set())
        states = [(one["state"], one["away"], one["look"] == "act") for one in entries]
        return is_warned and states == [(state, away, warns)] * 2

    try:
        wait_until(lambda: all(map(is_shown, PEERS)), f"{name} is {state}")
    except AssertionError as late:
        raise AssertionError(f"{late}: {seen}") from None
    return seen["entries"][-1]


def restored(world: ClusterWorld, target: Target, key: str) -> bytes:
    succeed(world, "backup", "get", *target.restore[2:], f"photos/{key}", str(file := target.home / key))
    return file.read_bytes()


def test_an_unmounted_disk_is_failing_or_away_and_catches_up_when_it_is_back(
    world: ClusterWorld, client: Client, target: Target
) -> None:
    """Goal: a running backup lets its disk be unmounted, and writes nothing into the empty mount point."""
    point = Path(target.address)
    with Shelf(target.home) as shelf:
        shelf.new(point, 320 * MIB)
        add(world, "usb", target)
        disk = shelf.unmount(point)
        client.put("photos", "b.jpg", b"meanwhile")
        usb = shown(world, "usb", "failing", warns=True)
        assert "is not mounted" in usb["told"] and "Mount the disk of the backup usb" in usb["remedy"]
        assert usb["was_copied_up_to"] and not usb["copied_up_to"]

        add(world, "spare", Target.folder(target.home / "spare"))
        assert "while spare is up to date" in shown(world, "usb", "failing", away=True)["told"]
        client.remove_backup("spare")
        shown(world, "usb", "failing", warns=True)
        assert not list(point.iterdir())

        shelf.mount(disk, point)
        shown(world, "usb", "complete")
        assert restored(world, target, "b.jpg") == b"meanwhile"


@pytest.mark.slow
def test_a_backup_that_falls_behind_is_late_until_it_has_caught_up(
    world: ClusterWorld, client: Client, target: Target
) -> None:
    add(world, "usb", target)
    succeed(world, "backup", "add", "usb", "--limit", "1kB")
    client.put("photos", "film", film := os.urandom(4 * MIB))
    wait_until(
        lambda: world.json_of("/v1/backups")["backups"][0]["oldest"] == "photos/film", "the film waits"
    )
    usb = shown(world, "usb", "late", warns=True)
    assert usb["waiting"] == 1 and "--limit none" in usb["remedy"]

    succeed(world, "backup", "add", "usb", "--limit", "none")
    assert not shown(world, "usb", "complete")["waiting"]
    assert restored(world, target, "film") == film


def test_a_changed_copy_is_damaged_until_a_check_finds_nothing(
    world: ClusterWorld, client: Client, target: Target
) -> None:
    def check_all() -> None:
        assert world.call("POST", "/v1/backups/usb/check", b'{"all": true}', peer=2).status == 200

    add(world, "usb", target)
    (copy,) = target.path("photos/a.jpg@").glob("*_content_*")
    copy.write_bytes(bytes(copy.stat().st_size))
    check_all()
    found = shown(world, "usb", "damaged", warns=True)["check"]
    assert (found["found"], found["mended"]) == (1, 1) and "photos/a.jpg" in found["findings"][0]
    assert restored(world, target, "a.jpg") == BODY

    check_all()
    assert shown(world, "usb", "complete")["check"]["found"] == 0
