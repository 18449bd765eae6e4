"""A cluster that is older than its backup (BACKUP-6): one real peer, started from copies of its directory."""

import json
import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.support.backup import drills
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

OLD = {"replaced": b"old", "deleted": b"there"}
NEW = {"replaced": b"new", "added": b"added"}
UNCLAIMED = (0, 7)
"""A time that only the cluster has claimed lies in an interruption, unless a further claim has reached the target."""


class BackedUpPeer:
    """A peer whose bucket "docs" has OLD."""

    def __init__(self, world: ClusterWorld, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world, self._home = world, home
        self.target = drills.Target.folder(home / "target")
        self._atoll = Atoll(home, monkeypatch)
        self._atoll.use_real(world, 0)
        with world.client() as client:
            client.create_bucket("docs", shards=1)
        self.store(OLD)

    def run(self, *words: str, code: int = 0) -> str:
        ran = self._atoll(*words)
        assert ran.code == code, ran
        return ran.out or ran.err

    def warnings(self, *words: str) -> str:
        ran = self._atoll(*words)
        assert ran.code == 0, ran
        return "".join(
            line for line in ran.err.splitlines() if "warning:" in line and "data directory" not in line
        )

    def store(self, objects: dict[str, bytes]) -> None:
        with self.world.client() as client:
            for key in self.read("docs").keys() - objects.keys():
                client.delete("docs", key)
            for key, body in objects.items():
                client.put("docs", key, body)

    def read(self, bucket: str) -> dict[str, bytes]:
        with self.world.client() as client:
            return {entry.key: client.get(bucket, entry.key).read() for entry in client.list(bucket)}

    def complete(self) -> str:
        return str(json.loads(self.run("backup", "status", "--wait", "-o", "json"))[0]["copied_up_to"])

    def restored(self, at: str, codes: tuple[int, ...] = (0,)) -> dict[str, bytes]:
        into = secrets.token_hex(4)
        ran = self._atoll(*self.target.restore, "docs", "--at", at, "--into", into, "--yes")
        assert ran.code in codes, ran
        return self.read(into)

    def files(self) -> set[Path]:
        return {path for path in Path(self.target.address).rglob("*") if path.is_file()}

    def assert_held(self) -> None:
        assert "held: it copies nothing" in self.run("backup", "status", "--wait", code=10)

    @contextmanager
    def stopped(self) -> Iterator[Path]:
        assert self.world.stop(0) == 0
        yield self.world.place(0).directory
        self.world.restart(0)

    def take_snapshot(self) -> None:
        with self.stopped() as directory:
            shutil.copytree(directory, self._home / "other", ignore=shutil.ignore_patterns("ballast*"))

    def swap(self) -> None:
        """Start from the other copy."""
        with self.stopped() as directory:
            aside = directory.rename(self._home / "aside")
            (self._home / "other").rename(directory)
            aside.rename(self._home / "other")


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[BackedUpPeer]:
    with drills.site(tmp_path / "site") as world:
        yield BackedUpPeer(world, tmp_path, monkeypatch)


def go_on_after_a_snapshot(site: BackedUpPeer) -> list[str]:
    """Return times with NEW that were called complete: one at the target, and a later one only by the cluster."""
    site.run(*site.target.add)
    site.complete()
    site.take_snapshot()
    site.store(NEW)
    return [site.complete(), drills.backed_up(site.world).isoformat()]


def test_a_start_from_a_snapshot_holds_the_backup_and_confirm_keeps_its_past(site: BackedUpPeer) -> None:
    times = go_on_after_a_snapshot(site)
    site.swap()
    files = site.files()
    site.assert_held()
    wait_until(lambda: "(backup_held)" in site.run("status"), "status warns")
    assert site.restored(times[0]) == NEW and site.files() == files
    held_at = datetime.now(UTC).isoformat()
    assert site._atoll("backup", "add", "offsite", "--confirm").code == 6
    warned = site.warnings("backup", "add", "offsite", "--confirm", "--yes")
    assert "of 2 files" in warned and "docs/added" in warned and warned.count("revoked keys") == 1
    assert not site.warnings("backup", "add", "offsite", "--limit", "none")
    assert site.restored(site.complete()) == OLD
    assert site.restored(times[0]) == site.restored(times[1], UNCLAIMED) == NEW
    assert site.restored(held_at, (7,)) == NEW
    assert site.restored(warned.partition("restore BUCKET --at ")[2].split()[0]) == NEW


def test_bringing_back_what_is_newer_spares_what_was_stored_since(site: BackedUpPeer) -> None:
    go_on_after_a_snapshot(site)
    site.swap()
    site.assert_held()
    wait_until(lambda: "Perhaps" in site.run("status"), "status doubts that nothing is lost")
    with site.world.client() as client:
        client.put("docs", "added", b"since")
    assert "docs/added" in site.run(*site.target.restore, "docs", "--yes", code=7)
    assert site.read("docs") == OLD | NEW | {"added": b"since"}
    held_at = datetime.now(UTC).isoformat()
    site.run("backup", "add", "offsite", "--confirm", "--yes")
    site.complete()
    assert "interrupted" in site.run(*site.target.restore, "docs/never", "--at", held_at, code=3)


@pytest.mark.slow
def test_only_confirm_or_the_newer_disks_end_the_hold(site: BackedUpPeer) -> None:
    """Goal: not unplugging, a change, another name or a restart. A confirmation holds the other copy."""
    times, disk = go_on_after_a_snapshot(site), Path(site.target.address)
    away = disk.rename(disk.with_name("away"))
    site.swap()
    wait_until(lambda: site.world.json_of("/v1/backups")["backups"][0]["problem"], "the disk is missed")
    files = {disk / path.relative_to(away) for path in away.rglob("*") if path.is_file()}
    away.rename(disk)
    site.assert_held()
    for change in (("--keep", "40d"), ("docs", "--yes")):
        site.run("backup", "add", "offsite", *change)
        site.assert_held()
    site.run("backup", "remove", "offsite", "--yes")
    site.run("backup", "add", "other", *site.target.add[3:])
    site.assert_held()
    assert site.files() == files

    site.swap()
    times.append(site.complete())
    site.swap()
    site.assert_held()
    site.run(*site.target.restore, "docs", "--yes")
    site.run("backup", "add", "other", "--confirm", "--yes")
    assert site.restored(site.complete()) == OLD | NEW
    assert [site.restored(at) for at in times] == [NEW] * 3
    site.swap()
    site.assert_held()


@pytest.mark.slow
def test_a_backup_that_is_added_again_with_confirm_warns_too(site: BackedUpPeer) -> None:
    """Goal: only the peer can tell that it would be held."""
    go_on_after_a_snapshot(site)
    site.swap()
    site.run("backup", "remove", "offsite", "--yes")
    warned = site.warnings(*site.target.add, "--confirm", "--yes")
    assert "docs/added" in warned and "revoked keys" in warned


@pytest.mark.slow
def test_a_snapshot_from_before_the_backup_was_added_leaves_it_alone(site: BackedUpPeer) -> None:
    """Goal (HIDDEN-2): it has no salt, so it cannot name a folder. The backup still restores."""
    site.take_snapshot()
    site.store(NEW)
    site.run(*site.target.add)
    at = site.complete()
    site.swap()
    files = site.files()
    assert "Add a backup at an empty place" in site.run(*site.target.add, code=6)
    assert site.files() == files and site.restored(at) == NEW


@pytest.mark.slow
def test_a_rename_while_the_backup_is_removed_does_not_change_the_past(site: BackedUpPeer) -> None:
    """Goal (COPIER-7): the object keeps its time."""
    site.run(*site.target.add)
    times = [site.complete(), drills.backed_up(site.world).isoformat()]
    site.run("backup", "remove", "offsite", "--yes")
    site.run("mv", "--rename", "docs/replaced", "docs/renamed")
    site.run(*site.target.add)
    assert "renamed" in site.restored(site.complete())
    assert site.restored(times[0]) == site.restored(times[1], UNCLAIMED) == OLD
