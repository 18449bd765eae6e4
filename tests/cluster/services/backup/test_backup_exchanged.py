"""A target that was exchanged for a copy is compared before any claim, and the same disk is not (EXCHANGE-1)."""

import os
import secrets
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.backup import drills
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.loop_disks import Shelf
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until

slow = pytest.mark.slow
DISK_BYTES = 320 << 20


class Site:
    """One peer with 41 objects, and their backup in the folder `disk`."""

    def __init__(self, world: ClusterWorld, target: drills.Target, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world, self.target, self.disk = world, target, Path(target.address)
        self.atoll = Atoll(target.home, monkeypatch)
        self.atoll.use_real(world, 0)
        self.objects: dict[str, bytes] = {}
        with world.client() as client:
            client.create_bucket("docs", shards=1)
        self.run(*target.add)
        self.put(41)
        self.run("backup", "status", "--wait")
        self.assert_complete()  # this second claim leaves no object among the witnesses

    def run(self, *words: str) -> str:
        ran = self.atoll(*words)
        assert ran.code == 0, ran
        return ran.out

    def put(self, count: int) -> None:
        with self.world.client() as client:
            for key in (secrets.token_hex(4) for _ in range(count)):
                self.objects[key] = os.urandom(1000)
                client.put("docs", key, self.objects[key])

    def claimed(self) -> str:
        return self.world.json_of("/v1/backups?at_target=true")["backups"][0]["copied_up_to"]

    def assert_complete(self, *at: str, warns: bool = False) -> None:
        self.run("backup", "status", "--wait")
        folder = self.target.home / secrets.token_hex(4)
        ran = self.atoll("backup", "get", *self.target.restore[2:], *at, "-r", "docs/", str(folder))
        assert (ran.code, "exchanged" in ran.err) == (7 if warns else 0, warns), ran
        assert {file.name: file.read_bytes() for file in folder.rglob("*") if file.is_file()} == self.objects

    def backup(self) -> dict[str, str]:
        return self.world.json_of("/v1/backups")["backups"][0]

    def exchange(self, other: Path) -> None:
        """Swap the folder with another."""
        aside = self.disk.rename(self.disk.with_name("aside"))
        other.rename(self.disk)
        aside.rename(other)

    def last_copied(self) -> str:
        """The key whose folder sorts last, which a `half_copy` lacks."""
        return max(self.objects, key=lambda key: self.target.stored(f"docs/{key}@"))

    def half_copy(self) -> Path:
        copy = self.disk.with_name("copy")
        subprocess.run(["cp", "-a", self.disk, copy], check=True)
        break_off(copy)
        return copy


def break_off(copy: Path) -> None:
    """Leave 28 objects of 41: one is cut short, and twelve are missing."""
    cut, *missing = sorted((copy / "docs").iterdir())[28:]
    os.truncate(next(cut.glob("*_content_*")), 100)
    for folder in missing:
        shutil.rmtree(folder)


@contextmanager
def backed_up(target: drills.Target, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    with drills.site(target.home / "site") as world:
        yield Site(world, target, monkeypatch)


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    with backed_up(drills.Target.folder(tmp_path), monkeypatch) as site:
        yield site


@pytest.mark.parametrize("end", ["stop", pytest.param("kill", marks=slow)])
def test_a_half_copy_is_filled_up_after_a_start(site: Site, end: str) -> None:
    def is_complete() -> bool:
        backup = site.backup()
        assert backup["state"] != "failing", backup
        return backup["state"] == "complete"

    before = site.claimed()
    getattr(site.world, end)(0)
    site.exchange(site.half_copy())
    site.world.restart(0)
    wait_until(is_complete, "the backup is complete")
    assert len(list((site.disk / "docs").iterdir())) == 41
    site.assert_complete("--at", before, warns=True)  # the files have their former times
    assert "may lack files that existed only between" in site.backup()["message"]


@slow
@pytest.mark.parametrize("inventory", ["older", "missing"])
def test_a_file_that_no_inventory_has_is_in_doubt_until_the_former_disk_is_back(
    site: Site, inventory: str
) -> None:
    site.put(1)
    site.assert_complete()
    before, (key, data) = site.claimed(), site.objects.popitem()
    with site.world.client() as client:
        client.delete("docs", key)
    site.assert_complete()
    other = shutil.copytree(site.disk, site.disk.with_name("copy"))
    shutil.rmtree(other / site.target.stored(f"docs/{key}@"))
    if inventory == "missing":
        shutil.rmtree(other / ".atoll/inventory")
    site.exchange(other)
    assert site.backup()["state"] == "copying" or "may lack files" in site.backup()["message"]
    site.assert_complete("--at", before, warns=True)
    site.world.restart(0)
    assert "may lack files" in site.run("backup", "status", "--wait")
    site.exchange(other)
    site.objects[key] = data
    site.assert_complete("--at", before)
    assert site.backup()["message"].split("only between ")[1][:19] >= before[:19], "only while it was away"


@slow
def test_a_change_of_the_owner_is_named_as_a_harmless_cause(site: Site) -> None:
    os.chown(site.disk / ".atoll/backup.json", os.getuid(), -1)
    wait_until(lambda: "only between" in site.backup()["message"], "the new ctime is noticed")
    assert "folder's owner or permissions were changed, which is harmless" in site.backup()["message"]


@slow
@pytest.mark.skipif(not shutil.which("rsync"), reason="needs rsync")
def test_the_manuals_two_passes_of_rsync_make_an_exact_copy(site: Site) -> None:
    def files(folder: Path) -> dict[Path, tuple[int, int, int]]:
        stats = {file.relative_to(folder): file.stat() for file in folder.rglob("*") if file.is_file()}
        return {name: (stat.st_size, stat.st_nlink, stat.st_uid) for name, stat in stats.items()}

    copy, manual = site.disk.with_name("copy"), (ROOT / "docs/backup.md").read_text()
    command = next(line for line in manual.splitlines() if "sudo rsync" in line)
    command = command.replace("/mnt/usb/atoll", str(site.disk)).replace("/mnt/new/atoll", str(copy))
    rsync = command.split()[1:]
    assert subprocess.run(rsync, check=False).returncode in (0, 24)  # 24: files have vanished
    with site.world.client() as client:
        client.put("docs", "draft", data := os.urandom(200_000))
    site.run("backup", "status", "--wait")
    site.run("mv", "--rename", "docs/draft", "docs/final")
    site.objects["final"] = data
    site.run("backup", "status", "--wait")
    site.run("backup", "check", "offsite")
    assert site.world.stop(0) == 0
    assert files(copy).keys() - files(site.disk).keys(), "files were deleted between the passes"
    subprocess.run(rsync, check=True)
    assert files(copy) == files(site.disk) and any(links > 1 for _, links, _ in files(copy).values())
    site.exchange(copy)
    site.world.restart(0)
    site.assert_complete()


@slow
def test_an_exchange_and_its_reversal_are_noticed_while_the_peer_runs(site: Site) -> None:
    site.exchange(other := site.half_copy())
    wait_until(lambda: len(list((site.disk / "docs").iterdir())) == 41, "the idle backup fills the copy")
    site.put(3)
    site.assert_complete()
    site.exchange(other)
    site.assert_complete()
    site.run("backup", "check", "offsite", "--all")


@slow
def test_a_lost_deleted_file_stays_reported_until_somebody_checks(site: Site) -> None:
    site.run("backup", "check", "offsite")
    with site.world.client() as client:
        client.delete("docs", site.last_copied())
    site.run("backup", "status", "--wait")
    site.exchange(site.half_copy())
    wait_until(lambda: site.backup()["state"] == "damaged", "the loss is found")
    for _ in range(3):  # each takes rounds of the leader, in which a check would begin
        site.put(1)
        waited = site.atoll("backup", "status", "--wait")
        assert waited.code == 10 and "Keep any former disk" in " ".join((waited.out + waited.err).split())
    checked = " ".join(site.run("backup", "check", "offsite", "--all").split())
    assert "1 key with an earlier state that cannot be restored" in checked and "nothing wrong" not in checked
    assert "has lost an earlier state of at least 1 key" in " ".join(site.atoll("status").out.split())


@slow
def test_status_warns_until_the_copy_has_everything(site: Site) -> None:
    site.run("backup", "add", "offsite", "--limit", "1kB")
    site.exchange(site.half_copy())
    wait_until(lambda: "backup_copying" in site.atoll("status").out, "status warns")
    assert "All is well" not in site.atoll("status").out and site.atoll("backup", "status").code == 10
    site.run("backup", "add", "offsite", "--limit", "none")
    site.assert_complete()
    assert "backup_copying" not in site.atoll("status").out


@slow
@pytest.mark.parametrize("missing", ["backup.json", "writers", "serials", "complete", "inventory", "salts"])
def test_a_copy_may_lack_control_files(site: Site, missing: str) -> None:
    other = site.half_copy()
    (other / ".atoll" / missing).rename(other.with_name("not copied"))
    site.exchange(other)
    site.put(1)
    if missing in ("backup.json", "writers"):
        wait_until(lambda: "is another one" in site.backup()["message"], "status asks for the right disk")
        assert "All is well" not in site.atoll("status").out
    else:
        site.assert_complete()
    site.exchange(other)
    site.assert_complete()


@slow
def test_a_copy_without_its_keep_period_says_how_to_resume_pruning(site: Site) -> None:
    shutil.rmtree((other := site.half_copy()) / ".atoll/keep")
    site.exchange(other)
    site.assert_complete()
    site.run(*site.backup()["pruning_refused"].split("`")[1].split()[1:])
    site.run("backup", "check", "offsite")
    assert not site.backup()["pruning_refused"]


@slow
def test_a_copy_that_lacks_a_deleted_file_is_damaged_until_the_former_disk_is_back(site: Site) -> None:
    with site.world.client() as client:
        client.delete("docs", key := site.last_copied())
        del site.objects[key]
    site.assert_complete()
    site.run("backup", "check", "offsite")  # the inventory now has it
    site.exchange(other := site.half_copy())
    assert site.atoll("backup", "status", "--wait").code == 10 and site.backup()["state"] == "damaged"
    site.exchange(other)
    site.assert_complete()
    site.exchange(other)
    assert site.atoll("backup", "status", "--wait").code == 10 and site.backup()["state"] == "damaged"


@slow
def test_a_bucket_that_was_copied_half_is_filled_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with drills.site(tmp_path / "store") as store:
        s3 = drills.s3_of(store, attempts=1)
        s3.create_bucket(Bucket="copy")
        target = drills.Target.existing(tmp_path, Account(store.place(0).s3_url, *store.credentials), "copy")
        with backed_up(target, monkeypatch) as site:
            marker = {"Bucket": "copy", "Key": ".atoll/backup.json"}
            s3.put_object(**marker, Body=s3.get_object(**marker)["Body"].read())
            for file in s3.list_objects_v2(Bucket="copy", Prefix="docs/")["Contents"][2 * 28 :]:
                s3.delete_object(Bucket="copy", Key=file["Key"])
            wait_until(lambda: "may lack files" in site.atoll("status").out, "status has the target checked")
            site.assert_complete()
            compared = site.backup()["compared"]
            site.world.restart(0)
            site.assert_complete()
            assert site.backup()["compared"] == compared


@pytest.mark.outside
@pytest.mark.parametrize("file_system", ["ext4", "xfs", "btrfs", "ntfs"])
def test_only_another_disk_is_compared(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file_system: str
) -> None:
    """Goal: the same disk under another device number is not, but its clone is, although no file shows that."""
    target = drills.Target.folder(tmp_path)
    with Shelf(tmp_path) as shelf:
        shelf.new(Path(target.address), DISK_BYTES, file_system)
        with backed_up(target, monkeypatch) as site:
            compared = site.backup()["compared"]
            assert site.world.stop(0) == 0
            image = shelf.unmount(site.disk)
            (other := tmp_path / "other").mkdir()
            shelf.new(other, DISK_BYTES)  # it takes the loop device
            shelf.mount(image, site.disk)
            site.world.restart(0)
            site.assert_complete()
            shelf.remount(site.disk)
            site.assert_complete()
            assert site.backup()["compared"] == compared

            assert site.world.stop(0) == 0
            clone = tmp_path / "clone.img"
            subprocess.run(["cp", "--sparse=always", shelf.unmount(site.disk), clone], check=True)
            shelf.mount(clone, site.disk)
            break_off(site.disk)
            site.world.restart(0)
            site.assert_complete()
