"""`atoll backup restore` against a real peer: what test_restore_search.py finds in models holds here, too."""

import json
import re
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path

import pytest

from tests.support.backup.drills import Target, backed_up, s3_of, site, succeed
from tests.support.cli.runner import Atoll
from tests.support.cluster import forked
from tests.support.effort import only
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until
from tools.clikit.recovery_kit import KIT, Kit, KitTarget
from tools.dev.layout import peer_environment

NUMBERS = count()
TRIP = {f"trip/{number}": b"%d" % number for number in range(5)}


@pytest.fixture(scope="module", params=only(["folder"], ["store"]))
def backed(request, tmp_path_factory):
    home = tmp_path_factory.mktemp("undelete")
    with ExitStack() as stack:
        if request.param == "store":
            store = stack.enter_context(site(home / "store"))
            target = Target.bucket(home, Account(store.place(0).s3_url, *store.credentials))
        else:
            target = Target.folder(home)
        world = stack.enter_context(site(home / "site"))
        succeed(world, *target.add)
        backed_up(world)
        yield world, stack.enter_context(world.client()), target


class Docs:
    """A new bucket of the cluster, and the commands for it."""

    def __init__(self, backed, atoll, versioned):
        self.world, self.client, self.target = backed
        self.name, self.atoll, self.s3 = f"docs-{next(NUMBERS)}", atoll, s3_of(self.world)
        atoll.use_real(self.world, 0)
        self.client.create_bucket(self.name, shards=1)
        if versioned:
            self.s3.put_bucket_versioning(Bucket=self.name, VersioningConfiguration={"Status": "Enabled"})

    def put(self, files):
        for key, body in files.items():
            self.client.put(self.name, key, body)
        return backed_up(self.world).isoformat()

    def delete(self, *keys):
        for key in keys:
            self.client.delete(self.name, key)
        backed_up(self.world)

    def remove(self):
        assert self.atoll("rm", "-r", "--versions", self.name, "--yes").code == 0
        self.client.delete_bucket(self.name)
        backed_up(self.world)

    def files(self, bucket=None):
        bucket = bucket or self.name
        return {one.key: self.client.get(bucket, one.key).read() for one in self.client.list(bucket)}

    def restore(self, name, *words):
        return self.atoll(*self.target.restore, f"{self.name}/{name}", *words)

    def publish(self, is_public):
        statement = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:GetObject",
            "Resource": f"arn:aws:s3:::{self.name}/*",
        }
        policy = {"policy": json.dumps({"Version": "2012-10-17", "Statement": [statement]})}
        self.client.set_bucket_setting(self.name, "policy", policy if is_public else None)
        return backed_up(self.world).isoformat()


@pytest.fixture(params=only([False], [True]), ids=["plain", "versions"])
def docs(request, backed, tmp_path, monkeypatch):
    return Docs(backed, Atoll(tmp_path, monkeypatch), request.param)


def is_asked(ran):
    return ran.code == 6 and "to new readers" in ran.err


def test_each_deleted_file_gets_its_last_content_beside_a_new_one(docs):
    docs.put(TRIP | {"trip/lock": b""})
    docs.delete("trip/lock")
    docs.put(later := {"trip/0": b"saved", "trip/created": b"c"})
    docs.delete(*TRIP, "trip/created")
    docs.put(new := {"trip/new": b"n"})
    assert "without 7 deleted files" in docs.restore("trip/").err and docs.files() == new
    ran = docs.restore("trip/", "--undelete")
    assert ran.code == 0 and docs.files() == TRIP | later | new | {"trip/lock": b""}, ran.err


@pytest.mark.slow
def test_a_deleted_file_folder_or_bucket_comes_back_without_a_time(docs):
    docs.put(files := {"trip/hotel.pdf": b"booked"})
    for name in ("trip/hotel.pdf", "trip", ""):
        docs.delete(*files) if name else docs.remove()
        refused = docs.restore(name)
        assert refused.code == 3 and "--undelete" in refused.err
        ran = docs.restore(name, "--undelete")
        assert ran.code == 0 and "was deleted on" in ran.err and docs.files() == files, ran.err
        backed_up(docs.world)
    assert docs.restore("never", "--undelete").code == 3


@pytest.mark.slow
@pytest.mark.parametrize("loss", ["files", "bucket", "namesake"])
def test_an_undelete_that_is_hung_up_on_is_finished_by_the_same_command(docs, loss, tmp_path):
    docs.put(dict.fromkeys(files := {f"w/{number:03}": b"%d" % number for number in range(60)}, b"older"))
    docs.put(files)
    docs.delete(*files) if loss == "files" else docs.remove()
    if loss == "namesake":
        docs.client.create_bucket(docs.name, shards=1)
        docs.s3.put_bucket_versioning(Bucket=docs.name, VersioningConfiguration={"Status": "Enabled"})
        backed_up(docs.world)
    line = [*docs.target.restore, docs.name, "--undelete", "--jobs", "1", "-o", "name"]
    environment = peer_environment() | {"ATOLL_CONFIG_HOME": str(tmp_path), "PYTHONUNBUFFERED": "1"}
    with (
        (tmp_path / "said").open("w") as said,
        forked.Popen(
            [sys.executable, "-m", "tools.cli", *line], env=environment, stdin=subprocess.DEVNULL, stdout=said
        ) as process,
    ):
        wait_until(lambda: (tmp_path / "said").read_text().count("\n") >= 3, "some are restored")
        process.send_signal(signal.SIGHUP)
        process.wait(60)
    backed_up(docs.world)
    ran = docs.atoll(*line)
    assert (ran.code == 0 or "interrupted or behind" in ran.err) and docs.files() == files, ran.err


@pytest.mark.slow
def test_an_older_and_larger_group_is_named_with_the_command_that_gets_it(docs, monkeypatch):
    docs.put(TRIP | (other := {"other": b"o"}))
    docs.delete(*TRIP)
    backed_up(docs.world, beyond_s=2)
    docs.delete(*other)
    monkeypatch.setattr("tools.restoring.undelete.deletion_groups.MINUTE_US", 1_000_000)
    ran = docs.restore("", "--undelete")
    assert ran.code == 7 and docs.files() == other, ran.err
    for line in re.findall(r"(?m)^  atoll (.*)", ran.err):
        docs.atoll(*shlex.split(line))
    assert docs.files() == TRIP | other


def test_a_file_that_was_made_private_comes_back_private(docs):
    docs.s3.put_object(Bucket=docs.name, Key="a", Body=b"a", ACL="public-read")
    then = backed_up(docs.world).isoformat()
    docs.s3.put_object_acl(Bucket=docs.name, Key="a", ACL="private")
    backed_up(docs.world)
    docs.delete("a")
    assert docs.restore("a", "--at", then, "--into", f"{docs.name}-copy").code == 0
    ran = docs.restore("a", "--at", then)
    assert ran.code == 0 and f"the public ACL of {docs.name}/a" in ran.err, ran.err
    assert "AllUsers" not in str(docs.s3.get_object_acl(Bucket=docs.name, Key="a")["Grants"])


@pytest.mark.slow
@pytest.mark.parametrize("undeletes", [False, True])
def test_a_bucket_that_was_made_private_and_removed_comes_back_private(docs, undeletes):
    docs.put(TRIP)
    then = docs.publish(True)
    docs.delete(*TRIP)
    docs.publish(False)
    docs.remove()
    ran = docs.restore("", *(["--undelete"] if undeletes else ["--at", then]))
    assert ran.code == 0 and docs.files() == TRIP and not docs.client.bucket(docs.name).public, ran.err


@pytest.mark.slow
def test_a_file_that_was_deleted_before_its_bucket_was_opened_is_asked_for(docs):
    docs.put({"secret": b"s", "other": b"o"})
    docs.delete("secret")
    docs.publish(True)
    assert is_asked(docs.restore("", "--undelete"))
    docs.client.create_tenant(docs.name)
    succeed(docs.world, "bucket", "set", docs.name, "--tenant", docs.name)
    backed_up(docs.world)
    ran = docs.restore("", "--undelete", "--into", f"{docs.name}-copy", "--yes")
    assert ran.code == 6 and "--tenant" in ran.err, ran.err


@pytest.mark.slow
def test_everything_at_a_time_names_the_access_that_has_ended_since(docs, tmp_path):
    docs.client.create_user(docs.name)
    key = docs.client.create_access_key(user=docs.name, label=f"laptop-{docs.name}")
    then = docs.publish(True)
    docs.client.revoke_access_key(key.access_key)
    docs.publish(False)
    with site(tmp_path / "new") as new:
        ran = new.atoll(*docs.target.restore, "--at", then)
    assert f"the policy or ACL of bucket {docs.name}" in ran.stderr, ran.stderr
    assert f"access key {key.access_key} (laptop-{docs.name})" in ran.stderr


@pytest.mark.slow
@pytest.mark.parametrize("backed", ["folder"], indirect=True)
def test_a_takeover_names_the_files_that_a_drill_has_deleted(docs, tmp_path, monkeypatch):
    docs.put(TRIP)
    succeed(docs.world, "backup", "status", "--wait")
    target = replace(docs.target, address=str(shutil.copytree(docs.target.address, tmp_path / "copy")))
    stale = docs.atoll(*target.restore, docs.name)
    assert stale.code == 7 and "its backup offsite is newer" in stale.err, stale.err
    with site(tmp_path / "spare") as spare, spare.client() as client:
        spare.atoll(*target.restore, "--yes")
        docs.atoll.use_real(spare, 0)
        client.delete(docs.name, "trip/3")
        monkeypatch.setattr("tools.clikit.session.can_ask", lambda: True)
        monkeypatch.setattr("click.confirm", lambda question, **_: False)
        declined = docs.atoll(*target.add, "--confirm")
        assert declined.code == 6 and not client.backups()
        assert f"newest state of 1 file, such as {docs.name}/trip/3" in declined.err
        assert (
            docs.atoll(*target.restore, docs.name).code == 0
            and client.get(docs.name, "trip/3").read() == b"3"
        )


@pytest.mark.parametrize("whose", only(["bucket"], ["tenant"]))
def test_a_restore_says_that_it_has_exceeded_a_quota(docs, whose):
    docs.put(TRIP)
    copy = f"{docs.name}-copy"
    docs.client.create_tenant(copy, max_objects=3 if whose == "tenant" else 0)
    docs.client.create_bucket(copy, tenant=copy, shards=1)
    docs.client.change_bucket(copy, max_objects=3 if whose == "bucket" else 0)
    assert "quota" not in docs.restore("trip/0", "--into", copy, "--tenant", copy).err
    assert f"the quota of the {whose} is exceeded" in docs.restore("", "--into", copy, "--tenant", copy).err


@pytest.mark.slow
@pytest.mark.parametrize("backed", ["folder"], indirect=True)
def test_of_a_kit_s_disks_the_one_that_a_wrong_clock_has_dated_is_not_believed(docs, tmp_path):
    docs.put({"a": b"old"})
    succeed(docs.world, "backup", "status", "--wait")
    dated = Path(shutil.copytree(docs.target.address, tmp_path / "dated", ignore_dangling_symlinks=True))
    future = f"{datetime.now(UTC) + timedelta(days=330):%Y-%m-%dT%H-%M-%S.%fZ}"
    shutil.copy(max((dated / ".atoll/complete").iterdir()), dated / f".atoll/complete/{future}.json")
    serial = max((dated / ".atoll/serials").glob("*/*/*"))
    number, _, nonce = serial.name.split("_")
    serial.rename(serial.with_name(f"{number}_{future}_{nonce}"))
    docs.put({"a": b"new"})
    succeed(docs.world, "backup", "status", "--wait")
    backups = {
        name: KitTarget(f"nas:{place}", docs.target.recipient)
        for name, place in (("a", dated), ("b", docs.target.address))
    }
    kit = Kit(KIT, backups=backups, backup_keys=(docs.target.home / "identity.txt").read_text().split()[-1:])
    (tmp_path / "kit").write_text(kit.text())
    ran = docs.atoll("backup", "get", f"{docs.name}/a", "-", "--from", "kit")
    assert (ran.code, ran.raw) == (7, b"new") and f"{dated} is dated" in ran.err, ran.err
    chosen = docs.atoll(
        "backup", "get", f"{docs.name}/a", "-", "--from", docs.target.address, "--identity", "kit"
    )
    assert (chosen.code, chosen.raw) == (0, b"new")

    kit.backups = {"a": KitTarget(f"nas:{tmp_path}/not-mounted", docs.target.recipient)}
    (tmp_path / "kit").write_text(kit.text())
    assert "--from FOLDER --identity KIT" in docs.atoll("backup", "ls", "--from", "kit").err


@pytest.mark.parametrize("target", [["a b.txt"], ["", "-r"]], ids=["file", "bucket"])
def test_restore_prints_the_command_that_brings_a_file_back_from_the_backup(
    backed, tmp_path, monkeypatch, target
):
    docs = Docs(backed, Atoll(tmp_path, monkeypatch), versioned=False)
    docs.put({"a b.txt": b"lost"})
    docs.delete("a b.txt")
    advice = docs.atoll("restore", f"{docs.name}/{target[0]}", *target[1:]).err
    *command, kit = shlex.split(re.search("`atoll ([^`]*)`", advice)[1])
    assert kit == "KIT"
    command.append(str(docs.target.home / "identity.txt"))
    if "://" in docs.target.address:  # a kit has these keys, too
        command += ["--from-credentials-file", str(docs.target.home / "target.json")]
    ran = docs.atoll(*command)
    assert (ran.code, docs.files()) == (0, {"a b.txt": b"lost"}), ran.err
