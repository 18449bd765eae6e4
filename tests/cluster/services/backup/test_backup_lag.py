"""The cluster is lost while its backup is behind (BACKUP-7)."""

import json
import os
import random
import re
import shlex
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from atoll.client import Client
from atoll.errors import AtollError
from tests.support.backup.drills import Target, backed_up, s3_of, site, succeed, survey_bucket
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import seeds
from tests.support.s3.comparison import Account
from tests.support.s3.programs import restic
from tests.support.waiting import wait_until

FILES = {name: random.Random(name).randbytes(900_000) for name in ("old/moved.bin", "old/taken.bin")}
LATER = {"later/index": b"later", "edited": b"later"}
PUBLIC = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::plain/*"}


def objects(world: ClusterWorld, bucket: str) -> dict[str, bytes]:
    """Without the markers of folders."""
    s3 = s3_of(world)
    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", ())]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys if key[-1] != "/"}


def timeless(files: dict[str, bytes]) -> dict[str, bytes]:
    return {re.sub(r"recovered \S+Z", "recovered", key): data for key, data in files.items()}


def way_back(printed: str, bucket: str) -> list[list[str]]:
    lines = printed.partition(f"if the files of {bucket} belong together")[2].splitlines()[1:2]
    return [[*shlex.split(line)[1:], "--yes"] for line in lines]


@pytest.fixture(scope="module")
def lost(tmp_path_factory: pytest.TempPathFactory) -> Target:
    """A target with the removals of many moves, and none of their additions."""
    home = tmp_path_factory.mktemp("lag")
    target = Target.folder(home)

    @contextmanager
    def copied(folder: str) -> Iterator[None]:
        stored = target.path(folder) if folder.endswith("@") else Path(target.address, folder)

        def records() -> set[Path]:
            return {path for path in stored.rglob("2*Z_*") if "_content_" not in path.name}

        before = records()
        yield
        wait_until(lambda: records() - before, f"{folder} has changed")

    with site(home / "site") as world, world.client() as client:
        client.create_user("ben")
        for bucket in ("plain", "versions", "gone", "reused", "calm"):
            client.create_bucket(bucket, shards=1)
            if bucket == "versions":
                client.set_versioning(bucket, enabled=True)
            for key, data in FILES.items():
                client.put(bucket, key, data)
        for bucket in ("plain", "versions"):
            client.put(bucket, "old/", b"")  # so that the folder stays shared without its files
        client.share_with("versions", prefix="old/", user="ben")
        revoked = client.create_access_key(user="ben")
        succeed(world, *target.add)
        succeed(world, "backup", "status", "--wait")
        client.set_backup("offsite", bytes_per_s=20_000)
        for bucket in ("plain", "versions", "gone", "reused"):
            for key in FILES:
                client.copy(bucket, key, "plain", f"new/{bucket}/{key}")
                with copied(f"{bucket}/{key}@"):
                    if (bucket, key) == ("plain", "old/taken.bin"):
                        client.put(bucket, key, b"another")
                    else:
                        client.delete(bucket, key)
        for key, data in LATER.items():
            with copied(f"plain/{key}@"):
                client.put("plain", key, data)
        with copied(".buckets/gone@"), copied(".buckets/reused@"):
            client.delete_bucket("gone")
            client.delete_bucket("reused")
        with (
            copied(".buckets/reused@"),
            copied(".buckets/plain@"),
            copied(".accounts/4"),
            copied(".accounts/3"),
        ):
            client.create_bucket("reused", shards=1)
            client.share_with("plain", prefix="old/", user="ben")
            s3_of(world).put_bucket_policy(Bucket="plain", Policy=json.dumps({"Statement": [PUBLIC]}))
            client.revoke_access_key(revoked.access_key)
        world.kill_all()
    return target


@pytest.fixture
def new(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[ClusterWorld, Client, Atoll]]:
    with site(tmp_path / "new") as world, world.client() as client:
        (atoll := Atoll(tmp_path, monkeypatch)).use_real(world, 0)
        yield world, client, atoll


@pytest.mark.slow
def test_a_restore_by_name_finishes_only_a_covered_bucket(
    lost: Target, new, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, client, atoll = new

    def cut(*_: object) -> None:
        raise AtollError("cut")

    with monkeypatch.context() as patch:
        patch.setattr("tools.restoring.sending.sender.RestoreSender._restore_bucket", cut)
        atoll(*lost.restore, "--yes")
    assert atoll(*lost.restore, "calm").code == 0 and objects(world, "calm") == FILES
    client.delete("calm", "old/moved.bin")
    for bucket in ("plain", "versions"):
        ran = atoll(*lost.restore, bucket, "--yes")
        assert ran.code and "restore of everything" in ran.err, ran.err
    for bucket in ("plain", "versions", "reused-recovered-1"):
        assert world.call("GET", f"/v1/buckets/{bucket}/objects").status == 503
    atoll("bucket", "set", "plain", "--open", "--yes")
    assert (
        atoll(*lost.restore, "plain", "--yes").code and not atoll(*lost.restore, "plain/old/", "--yes").code
    )
    assert "the restore is finished" in atoll(*lost.restore, "--yes").err
    assert survey_bucket(s3_of(world), "plain")["plain?policy"] == "NoSuchBucketPolicy"
    assert objects(world, "versions") == FILES and [
        len(objects(world, name)) for name in ("plain", "calm")
    ] == [5, 1]


def test_moved_files_come_back_and_no_late_grant_shows_them(lost: Target, new) -> None:
    world, client, atoll = new
    asked = atoll(*lost.restore)
    assert asked.code == 6 and "Recover 2 files there?" in asked.err and not client.buckets()
    assert (
        "to recover: versions/old/moved.bin" in asked.err
        and "changes of gone, plain, reused, versions," in asked.err
    )

    for _ in range(2):
        ran = atoll(*lost.restore, "--yes")
        assert ran.code == 7 and "the restore is finished" in ran.err, ran.err
        aside = {"old/taken.bin": b"another", "old/taken (recovered).bin": FILES["old/taken.bin"]}
        assert timeless(objects(world, "plain")) == FILES | LATER | aside
        assert all(
            objects(world, bucket) == FILES for bucket in ("versions", "gone", "reused-recovered-1", "calm")
        )
        assert not objects(world, "reused")
    assert [share.bucket for share in client.shares(people=True)] == [
        "versions"
    ] and "a share of plain/old/" in ran.err
    assert survey_bucket(s3_of(world), "plain")["plain?policy"] == "NoSuchBucketPolicy"
    assert not client.access_keys(user="ben")

    client.put("plain", "edited", b"since")
    (command,) = way_back(ran.err, "plain")
    assert "Delete 2 objects?" in atoll(*command[:-1]).err and len(objects(world, "plain")) == 5
    client.create_tenant("full", max_bytes=1)
    client.change_bucket("plain", tenant="full")
    assert atoll(*command).code == 6 and atoll(*command, "--tenant", "full").code == 0
    client.change_bucket("plain", tenant="operators")
    assert objects(world, "plain") == FILES | {"edited": b"since"}


@pytest.mark.slow
def test_the_named_time_gives_the_state_before(lost: Target, new) -> None:
    world, _, atoll = new
    at = re.search(r"everything fits is --at (\S+)", atoll(*lost.restore, "--dry-run").err)[1]
    assert atoll(*lost.restore, "--at", at).code == 0
    assert all(objects(world, bucket) == FILES for bucket in ("plain", "versions", "gone", "reused"))
    half = atoll("backup", "get", "plain/later/", "half", *lost.restore[2:])
    assert half.code == 7 and "still copying plain/later/" in half.err
    part = atoll(*lost.restore, "plain", "--into", "part")
    assert (
        part.code == 0
        and "such as plain/old/" in part.err
        and objects(world, "part") == LATER | {"old/taken.bin": b"another"}
    )


@pytest.mark.slow
def test_a_no_exposes_nothing_and_says_how_to_get_the_files(
    lost: Target, new, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, _, atoll = new
    monkeypatch.setattr("click.confirm", lambda *_, **__: False)
    for module in ("tools.clikit.session", "tools.restoring.lagging_backup"):
        monkeypatch.setattr(f"{module}.can_ask", lambda: True)
    ran = atoll(*lost.restore)
    assert ran.code == 7 and not objects(world, "versions") and objects(world, "gone") == FILES
    assert atoll(*shlex.split(re.search("to look at those files: atoll (.*)", ran.err)[1])).code == 0
    assert Path("versions/old/moved.bin").read_bytes() == FILES["old/moved.bin"]


@pytest.mark.slow
def test_an_older_target_has_no_exact_time_but_no_holes_either(lost: Target, new, tmp_path: Path) -> None:
    world, _, atoll = new
    older = shutil.copytree(lost.address, tmp_path / "older")
    for claim in (older / ".atoll/complete").iterdir():
        claim.write_text(json.dumps({"format": 1, "buckets": [], "left_out": []}))
    ran = atoll(*lost.restore, "--from", str(older), "--yes")
    assert ran.code == 7 and "no time is known" in ran.err and objects(world, "versions") == FILES


@pytest.mark.slow
def test_the_new_cluster_backs_the_recovered_files_up(lost: Target, new, tmp_path: Path) -> None:
    world, client, atoll = new
    target = replace(lost, address=str(shutil.copytree(lost.address, tmp_path / "copy")))
    assert atoll(*target.restore, "--yes").code == 7
    succeed(world, *target.add, "--confirm")
    succeed(world, "backup", "check", "offsite", "--all")
    for number in range(8):  # more than get an early claim otherwise
        client.share_with("calm", prefix=f"{number}/", user="ben")
        backed_up(world)
    before = {bucket.name: objects(world, bucket.name) for bucket in client.buckets()}
    world.kill_all()
    with site(tmp_path / "third") as third, third.client() as again:
        succeed(third, *target.restore)
        assert {name: objects(third, name) for name in before} == before and len(
            again.shares(people=True)
        ) == 9


@pytest.mark.slow
def test_a_removal_that_arrives_during_the_restore_is_no_success(new, tmp_path: Path, monkeypatch) -> None:
    target = Target.folder(tmp_path)
    with site(tmp_path / "old") as old, old.client() as client:
        client.create_bucket("docs", shards=1)
        client.put("docs", "a", b"a")
        succeed(old, *target.add)
        succeed(old, "backup", "status", "--wait")
        monkeypatch.setattr(
            "tools.restoring.lagging_backup.LaggingBackup.confirm_recovery",
            lambda _: (client.delete("docs", "a"), backed_up(old)),
        )
        ran = new[2](*target.restore)
    assert ran.code == 7 and "written to during the restore" in ran.err


@pytest.mark.soak
@pytest.mark.parametrize("seed", seeds(1, 10))
def test_a_fire_while_folders_are_renamed_and_restic_prunes(seed: int, tmp_path: Path) -> None:
    """Goal: what the restore prints gives every file and a sound repository. Four seeds in a row have both kinds of target,
    with and without versions."""
    rng, fire = random.Random(seed), threading.Event()
    files = [rng.randbytes(rng.choice((2000, 1_200_000))) for _ in range(12)]
    (tree := tmp_path / "tree").mkdir()

    def rename(number: int) -> None:
        how = rng.choice(([], ["--rename"]))
        succeed(world, "mv", "-r", "--yes", *how, f"docs/{number}/", f"docs/{number + 1}/")

    def back_up(number: int) -> None:
        (tree / str(number % 2)).write_bytes(rng.randbytes(1_500_000))
        program.run("backup", "--no-cache", tree)
        program.run("forget", "--no-cache", "--keep-last", "1", "--prune", "--max-unused", "0")

    def repeat(act: Callable[[int], None]) -> None:
        for number in count():
            try:
                act(number)
            except AssertionError, AtollError, subprocess.SubprocessError:
                if not fire.is_set():
                    raise
            if fire.wait(rng.choice((0, 0, 4))):
                return

    with ExitStack() as stack:
        target = Target.folder(tmp_path / "target")
        if seed % 2:
            store = stack.enter_context(site(tmp_path / "store"))
            target = Target.bucket(tmp_path / "target", Account(store.place(0).s3_url, *store.credentials))
        with site(tmp_path / "old") as world, world.client() as client, ThreadPoolExecutor() as threads:
            for bucket in ("docs", "restic"):
                client.create_bucket(bucket)
                if seed % 4 > 1:
                    client.set_versioning(bucket, enabled=True)
            for number, data in enumerate(files):
                client.put("docs", f"0/{number}", data)
            (program := restic(world, tmp_path)).run("init")
            back_up(1)
            succeed(world, *target.add)
            succeed(world, "backup", "status", "--wait")
            client.set_backup("offsite", bytes_per_s=rng.choice((500_000, 2_000_000, 6_000_000)))
            work = [threads.submit(repeat, act) for act in (rename, back_up)]
            for _ in range(rng.randrange(6, 60)):
                client.backups(at_target=True)  # claims as often as in a much longer run
                fire.wait(rng.random())
            fire.set()
            world.kill_all()
            while not all(thread.done() for thread in work):  # restic would retry for minutes
                subprocess.run(["pkill", "-KILL", "-P", str(os.getpid()), "restic"], check=False)
                wait(work, timeout=1)
            assert [thread.result() for thread in work] == [None, None]
        with site(tmp_path / "new") as world:
            ran = world.atoll(*target.restore)
            assert ran.returncode == (7 if "still copying" in ran.stderr else 0), ran.stderr
            assert set(files) <= set(objects(world, "docs").values()), ran.stderr
            for command in way_back(ran.stderr, "restic") + way_back(ran.stderr, "docs"):
                succeed(world, *command)
            assert set(files) == set(objects(world, "docs").values())
            restic(world, tmp_path).run("check", "--no-cache", "--no-lock", "--read-data")
