"""`atoll backup add, list, status, check, remove` against two machines. The shared cluster is the S3 target."""

import json
import shutil
import socket
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from pyrage import x25519

from tests.support.api.openapi_check import check
from tests.support.backup.drills import Target
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

IDENTITY = x25519.Identity.generate()
SEALED = ("--encrypt-to", str(IDENTITY.to_public()))
Run = Callable[..., Ran]


def machines(directory: Path, peers: int = 2) -> ClusterWorld:
    return ClusterWorld(
        directory, peers, replicas=peers, under=lambda index: ["/usr/bin/env", f"ATOLL_ZONE=nas-{index}"]
    )


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with machines(tmp_path_factory.mktemp("site")) as world, world.client() as client:
        for bucket in ("photos", "notes"):
            client.create_bucket(bucket, shards=1)
            client.put(bucket, "a.txt", bucket.encode())
        yield world


@pytest.fixture
def atoll(site: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Atoll]:
    run = Atoll(tmp_path, monkeypatch)
    run.use_real(site, 0)
    monkeypatch.setenv("ATOLL_ENDPOINT", site.api_url(0))
    yield run
    with site.client() as client:
        for one in client.backups():
            client.remove_backup(one.name)
    wait_until(lambda: not site.call("GET", "/v1/cluster").json.get("backups"), "no peer reports a backup")


@pytest.fixture
def backup(atoll: Atoll) -> Run:
    """Runs `atoll backup ...`, and asserts its exit code."""

    def run(*words: object, code: int = 0) -> Ran:
        ran = atoll("backup", *map(str, words))
        assert ran.code == code, ran
        return ran

    return run


@pytest.fixture
def disk(tmp_path: Path) -> Path:
    (tmp_path / "disk").mkdir()
    return tmp_path / "disk"


def files(folder: Path, pattern: str = "*") -> set[Path]:
    return {path for path in folder.rglob(pattern) if path.is_file()}


def files_of(disk: Path, key: str) -> set[Path]:
    (disk.parent / "identity.txt").write_text(str(IDENTITY))
    return files(Target(str(disk), disk.parent, "").path(f"photos/{key}@"))


def keys_file(path: Path, access: str, secret: str) -> tuple[str, ...]:
    path.write_text("\ufeff" + json.dumps({"access_key": access, "secret_key": secret}) + "\r\n")
    return "--to-credentials-file", str(path)


def test_a_folder_on_the_disk_of_a_data_directory_is_warned_of(atoll: Atoll, backup: Run, disk: Path) -> None:
    """Goal: also through a link from another file system, and by a peer of another machine. It still counts as complete."""
    warning = "is on the disk of a data directory"
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        (apart := Path(memory, "apart")).mkdir()
        (link := Path(memory, "link")).symlink_to(disk)
        assert warning in backup("add", "near", "--to", f"nas-1:{link}", *SEALED).err
        assert warning in backup("status", "--wait").out
        assert backup("status", "-o", "json").json[0]["look"] == "mind"
        wait_until(lambda: "(backup_same_disk)" in atoll("status").out, "status warns")
        backup("remove", "near", "--yes")
        if apart.stat().st_dev != disk.stat().st_dev:
            assert warning not in backup("add", "apart", "--to", apart, *SEALED).err
            assert warning not in backup("status", "--wait").out + atoll("status").out
            backup("remove", "apart", "--yes")


def copied_files(target: Path) -> set[Path]:
    """One listing, as temporary files in `.atoll` come and go."""
    return {file for file in files(target) if not file.is_relative_to(target / ".atoll")}


def test_a_folder_is_added_changed_removed_and_taken_up_again(
    site: ClusterWorld, atoll: Atoll, backup: Run, disk: Path, tmp_path: Path
) -> None:
    assert "no backup" in backup("status", code=3).err and "\nbackup " not in atoll("status").out
    wait_until(lambda: "Note: There is no backup." in atoll("status").out, "status notes it")
    assert "`atoll backup add`" in backup("list").err
    assert "written by the machine nas-1" in backup("add", "usb", "--to", f"nas-1:{disk}/", *SEALED).out
    backup("status", "--wait")
    atoll("put", "-", "photos/new.txt", stdin=b"new")
    assert backup("status", "--wait").out.startswith("usb: complete up to")
    for _ in ("after a change", "while nothing changes"):
        (told,) = backup("status", "--wait", "-o", "json").json
        assert (disk / ".atoll" / "complete" / f"{told['copied_up_to'].replace(':', '-')}.json").exists()
    (tmp_path / "backup.key").write_text(str(IDENTITY))
    restore = ("restore", "photos", "-n", "--identity", tmp_path / "backup.key", "--from")
    assert f"run this on nas-1, with --from {disk}" in backup(*restore, f"nas-1:{disk}", code=2).err
    assert "`atoll backup list`" in backup(*restore, "usb", code=2).err
    backup(*restore, f"{socket.gethostname()}:{disk}", "--at", told["copied_up_to"])
    assert files_of(disk, "new.txt") and not files(disk / ".atoll" / "trial")
    assert "backup usb: complete up to" in atoll("status").out
    assert b'atoll_backup_state{backup="usb",state="complete"} 1.0' in site.call("GET", "/metrics").body
    for route in ("/v1/backups", "/v1/cluster"):
        check(site.call("GET", route), "GET", route)

    assert "for 7 days from 20" in backup("add", "usb", "--keep", "1 week").out, "BACKUP-2"
    changed = backup("add", "usb", "photos", "--yes", "--limit", "5MB/s", "-o", "json").json
    assert (changed["buckets"], changed["bytes_per_s"], changed["keep_s"]) == (
        ["photos"],
        5_000_000,
        7 * 86_400,
    )
    assert backup("add", "usb", "--all", "-o", "json").json["buckets"] == []
    other = str(x25519.Identity.generate().to_public())
    for words in (("--plain",), ("--encrypt-to", other), ("--to", disk.parent)):
        assert "never changes" in backup("add", "usb", *words, code=6).err
    assert "writes there already" in backup("add", "twin", "--to", disk, *SEALED, code=6).err

    before = copied_files(disk)
    backup("remove", "usb", code=6)
    backup("remove", "usb", "--yes")
    assert backup("list", "-o", "json").json == []
    assert "never changes" in backup("add", "again", "--to", disk, "--encrypt-to", other, code=6).err
    again = backup("add", "again", "--to", disk, *SEALED, "-o", "json").json
    assert (again["machine"], again["keep_s"], again["keep_from"]) == ("nas-0", 30 * 86_400, None)
    backup("status", "again", "--wait")
    assert copied_files(disk) == before
    assert {"backup.set", "backup.remove"} <= {one["kind"] for one in site.json_of("/v1/audit")["events"]}
    assert {"backup_set", "backup_set_refused"} <= {
        one["code"] for one in site.json_of("/v1/cluster/log")["events"]
    }


def test_refusals_name_their_cause_and_change_nothing(
    site: ClusterWorld, cluster: ClusterWorld, backup: Run, disk: Path, tmp_path: Path
) -> None:
    (tmp_path / "used").mkdir()
    (tmp_path / "used" / "mine.txt").write_text("mine")
    (tmp_path / "link").symlink_to(site.place(1).directory)
    own, there = site.place(1).s3_url, cluster.place(0).s3_url
    ours = ("--local", "--plain", *keys_file(tmp_path / "ours.json", *site.credentials))
    theirs = keys_file(tmp_path / "theirs.json", *cluster.credentials)
    wrong = keys_file(tmp_path / "wrong.json", cluster.credentials[0], "not-the-secret")
    cases: list[tuple[int, str, tuple[object, ...]]] = [
        (3, "needs --to", ("--plain",)),
        (2, "--encrypt-to with a public key", ("--to", disk)),
        (2, "cannot be used with", ("--to", disk, "--plain", *SEALED)),
        (2, "private key", ("--to", disk, "--encrypt-to", IDENTITY)),
        (2, "typing error", ("--to", disk, "--encrypt-to", SEALED[1][:-1])),
        (2, "one recipient", ("--to", disk, *SEALED, "--encrypt-to", x25519.Identity.generate().to_public())),
        (2, "as in 30d", ("--to", disk, "--plain", "--keep", "30")),
        (6, "mine.txt", ("--to", "used/", "--plain")),
        (3, "fotos", ("photos", "fotos", "--to", disk, "--plain")),
        (2, "too low", ("--to", disk, "--plain", "--limit", "10")),
        (2, "on the machine nas-0 does not exist", ("--to", disk / "new", "--plain")),
        (2, "on the machine nas-1 does not exist", ("--to", f"nas-1:{disk}/new", "--plain")),
        (2, "only nas-0 and nas-1", ("--to", f"nas-7:{disk}", "--plain")),
        (2, "lies in the data directory", ("--to", tmp_path / "link" / "segments", "--plain")),
        (6, "mine.txt", ("--to", "./used", "--plain")),
        (2, "needs no keys", ("--to", disk, "--plain", *theirs)),
        (2, "this cluster itself", ("--to", f"{own}/photos/copy", *ours)),
        (2, "this cluster itself", ("--to", f"{own.replace('127.0.0.1', 'localhost')}/photos/copy", *ours)),
        (2, "--local", ("--to", f"{there}/copy", "--plain", *theirs)),
        (2, "--to-credentials-file", ("--to", f"{there}/copy", "--plain", "--local")),
        (2, "key", ("--to", f"{there}/copy", "--plain", "--local", *wrong)),
        (2, "bucket", ("--to", f"{there}/no-such-copy", "--plain", "--local", *theirs)),
    ]
    for code, said, words in cases:
        err = backup("add", "new", *words, code=code).err
        assert said in err and "not-the-secret" not in err and str(IDENTITY) not in err, (words, err)
    for body in ({"encrypt_to": str(IDENTITY)}, {"encrypt_to": SEALED[1], "plain": True}):
        answer = site.call("PUT", "/v1/backups/new", json.dumps({"to": str(disk)} | body).encode())
        assert answer.status == 400 and str(IDENTITY) not in answer.message
    assert "lower-case" in backup("add", "My Disk", "--to", disk, "--plain", code=2).err
    assert backup("list", "-o", "json").json == [] and not list(disk.iterdir())
    assert [path.name for path in (tmp_path / "used").iterdir()] == ["mine.txt"]
    with site.client() as client:
        assert not list(client.list("photos", prefix="copy"))


def test_a_store_gets_new_keys_only_if_they_work(
    site: ClusterWorld, cluster: ClusterWorld, bucket: str, backup: Run, tmp_path: Path
) -> None:
    access, secret = cluster.credentials
    to = ("--to", f"{cluster.place(0).s3_url}/{bucket}/a b/", "--local")
    backup("add", "offsite", *to, *SEALED, *keys_file(tmp_path / "keys.json", access, secret))
    backup("add", "offsite", *keys_file(tmp_path / "wrong.json", access, "wrong"), code=2)
    assert "--local" in backup("add", "offsite", *to[:2], code=2).err, "it would be taken back"
    backup("status", "--wait")
    assert "nothing wrong" in backup("check", "offsite").out
    shown = [site.call("GET", path).body for path in ("/v1/backups", "/v1/audit", "/v1/cluster/log")]
    assert not any(secret.encode() in one for one in shown)


@pytest.mark.slow
def test_another_clusters_backup_is_not_taken_over_without_a_restore(
    cluster: ClusterWorld, backup: Run, disk: Path
) -> None:
    """BACKUP-3"""
    backup("add", "usb", "--to", disk, *SEALED)
    backup("status", "--wait")
    backup("remove", "usb", "--yes")
    before = files(disk) - files(disk / ".atoll" / "complete") - files(disk / ".atoll" / "serials")
    for confirm in (False, True):
        body = {"to": str(disk), "encrypt_to": SEALED[1], "confirm": confirm}
        answer = cluster.call("PUT", "/v1/backups/usb", json.dumps(body).encode())
        assert (answer.status, answer.code) == (409, "OtherWriter")
        check(answer, "PUT", "/v1/backups/{backup}")
    assert files(disk) - files(disk / ".atoll" / "complete") - files(disk / ".atoll" / "serials") == before


def test_local_is_taken_back_and_a_waiting_check_is_shown_as_asked(
    site: ClusterWorld, backup: Run, disk: Path
) -> None:
    line = ("add", "usb", "notes", "-o", "json")
    given = (("--to", disk, *SEALED, "--local"), ("--keep", "40d"), ("--to", disk))
    assert [backup(*line, *more).json["local"] for more in given] == [True, True, False]
    with site.client() as client:
        client.command_workers("pause", "backup")
        try:
            client.check_backup("usb", everything=True)
            assert client.backups()[0].raw["check"]["all"]
        finally:
            client.command_workers("resume", "backup")


def test_a_check_reports_damage_until_one_finds_none(site: ClusterWorld, backup: Run, disk: Path) -> None:
    def warnings() -> list[str]:
        return [one["code"] for one in site.json_of("/v1/cluster")["warnings"] if "backup" in one["code"]]

    backup("add", "usb", "notes", "--to", disk, *SEALED)
    backup("status", "--wait")
    (content,) = files(disk / "notes", "*_content_*")
    content.write_bytes(bytes(content.stat().st_size))
    assert "notes/a.txt" in backup("check", "usb", "--all", code=10).out
    assert "usb: damaged" in backup("status", code=10).out and warnings() == [
        "backup_damaged",
        "backup_same_disk",
    ]
    check(site.call("GET", "/v1/backups"), "GET", "/v1/backups")
    assert "nothing wrong" in backup("check", "usb", "--all").out and warnings() == ["backup_same_disk"]


def test_a_wait_does_not_end_before_a_disk_that_went_back_has_everything(
    atoll: Atoll, backup: Run, disk: Path
) -> None:
    """BACKUP-1"""
    backup("add", "usb", "photos", "--to", disk, *SEALED)
    backup("status", "--wait")
    clone = shutil.copytree(disk, disk.with_name("clone"))
    atoll("put", "-", "photos/since.txt", stdin=bytes(3_000_000))
    backup("status", "--wait")
    disk.rename(disk.with_name("away"))
    clone.rename(disk)
    backup("status", "--wait")
    assert len(files_of(disk, "since.txt")) == 2


def test_a_plain_backup_that_leaves_something_out_is_not_called_complete(
    site: ClusterWorld, backup: Run, disk: Path
) -> None:
    with site.client() as client:
        client.create_user("ann")
        client.create_access_key(user="ann")
    backup("add", "usb", "--to", disk, "--plain")
    out = backup("status", "--wait", code=7).out
    assert "left out" in out and "complete" not in out


@pytest.mark.slow
def test_an_unplugged_disk_ends_a_wait_and_becomes_a_warning(
    site: ClusterWorld, atoll: Atoll, backup: Run, disk: Path
) -> None:
    def state() -> Any:
        return site.json_of("/v1/backups")["backups"][0]["state"]

    backup("add", "usb", "--to", disk, *SEALED)
    backup("status", "--wait")
    away = shutil.move(disk, disk.with_name("away"))
    disk.mkdir()
    atoll("put", "-", "photos/later.txt", stdin=b"later")
    assert "Mount the disk of the backup" in backup("status", "--wait", "--patience", "1", code=10).out
    unfinished = backup("check", "usb", code=10).out
    assert "the check goes on in the cluster" in unfinished and "nothing wrong" not in unfinished
    assert "Mount its disk" in backup("add", "usb", "--keep", "40d", code=2).err
    wait_until(lambda: "(backup_failing)" in atoll("status").out, "the warning is shown", 180)
    assert "To do: Mount" in atoll("status", "--plain").out and not list(disk.iterdir())
    wait_until(lambda: "backup_failing" in str(site.json_of("/v1/cluster/log")), "the journal has it")
    disk.rmdir()
    shutil.move(away, disk)
    wait_until(lambda: state() == "complete", "it catches up", 180)
    backup("status", "--wait")
    assert files_of(disk, "later.txt")


@pytest.mark.slow
def test_after_recover_epoch_only_confirm_ends_the_hold(tmp_path: Path, disk: Path) -> None:
    """BACKUP-3: neither a change nor adding the backup again does. A machine that is down is named."""

    def run(*words: str, code: int = 0) -> str:
        done = world.atoll(*words)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    add = ("backup", "add", "usb", "--to", str(disk), *SEALED)
    with machines(tmp_path / "peers", 3) as world:
        run(*add)
        run("backup", "status", "--wait")
        world.kill(2)
        wait_until(lambda: "dead" in str(world.json_of("/v1/cluster/nodes")), "the death is known")
        assert "no peer of nas-2 runs" in run(
            "backup", "add", "two", "--to", "nas-2:/mnt/usb", "--plain", code=6
        )
        world.kill_all()
        lost = ("--lost", "peer-2", "--lost", "peer-3", "--accept-data-loss")
        run("recover", "epoch", "--data", str(world.place(0).directory), *lost)
        world.start(0)
        world.wait_ready(0)
        assert "backup add usb --confirm" in run("backup", "status", "--wait", code=10)
        assert "(backup_held)" in run("status")
        run("backup", "add", "usb", "--keep", "40d")
        run("backup", "remove", "usb", "--yes")
        run(*add)
        assert "usb: held" in run("backup", "status", code=10)
        run("backup", "add", "usb", "--confirm", "--yes")
        assert "usb: complete" in run("backup", "status", "--wait") and "backup_held" not in run("status")


@pytest.mark.slow
def test_a_cluster_has_at_most_eight_backups(backup: Run, disk: Path) -> None:
    for number in range(9):
        (disk / str(number)).mkdir()
        backup("add", f"usb-{number}", "notes", "--to", disk / str(number), *SEALED, code=6 * (number == 8))
    backup("status", "--wait")


@pytest.mark.slow
def test_a_store_with_its_own_authority_needs_the_ca_file(
    secured: ClusterWorld, backup: Run, tmp_path: Path
) -> None:
    with secured.client() as client:
        client.create_bucket("copy")
    keys = keys_file(tmp_path / "keys.json", *secured.credentials)
    to = ("--to", f"{secured.place(0).s3_url}/copy", "--local", *SEALED, *keys)
    assert "certificate" in backup("add", "offsite", *to, code=2).err
    backup("add", "offsite", *to, "--to-ca-file", secured.ca_file)
    backup("add", "offsite", *keys)  # the authority stays
    backup("status", "--wait")


def test_no_backup_is_added_inside_another(backup: Run, disk: Path) -> None:
    """BACKUP-2: the outer one would prune its files."""
    backup("add", "outer", "--to", disk, "--plain")
    (disk / "inner").mkdir()
    assert "inside the backup" in backup("add", "inner", "--to", disk / "inner", "--plain", code=6).err
    assert not files(disk / "inner")
