"""A spare cluster is restored as a drill, the real one goes on and is lost (TAKEOVER-1, TAKEOVER-2). Real processes."""

import json
import re
import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pytest

from atoll.client import Client
from atoll.errors import Conflict
from peer.services.backup.target.ciphers import for_identities
from peer.services.backup.target.store import Address
from tests.support.backup.cutting import cut_at
from tests.support.backup.drills import PASSWORD, Target, s3_of, site, succeed, versioned_store
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.comparison import Account
from tools.restoring.reading.source import Source
from tools.restoring.sending import sender as sending
from tools.restoring.takeover import check_takeover

slow = pytest.mark.slow


@dataclass
class Drill:
    """`atoll` runs commands against the spare."""

    target: Target
    real: ClusterWorld
    spare: ClusterWorld
    client: Client
    """Of the real cluster."""
    key: tuple[str, str]
    atoll: Atoll

    def back_up(self) -> None:
        self.atoll.use_real(self.real, 0)
        assert self.atoll("backup", "status", "--wait").code == 0
        self.atoll.use_real(self.spare, 0)

    def restore(self, *options: str, code: int = 0) -> str:
        ran = self.atoll(*self.target.restore, *options)
        assert ran.code == code, ran.err
        return ran.err

    def take_over(self, code: int = 0) -> str:
        ran = self.atoll(*self.target.add, "--confirm", "--yes")
        assert ran.code == code, ran.err
        return ran.err

    def check(self) -> str:
        source = Source(Address.parse(self.target.address), None)
        try:
            source.open(for_identities((self.target.home / "identity.txt").read_text()))
            with self.spare.client() as client:
                return check_takeover(source, client)
        finally:
            source.close()


def files(world: ClusterWorld) -> dict[str, bytes]:
    with world.client() as client:
        return {one.key: client.get("docs", one.key).read() for one in client.list("docs")}


@pytest.fixture
def target(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Target]:
    if getattr(request, "param", "folder") == "folder":
        yield Target.folder(tmp_path / "target")
        return
    with versioned_store(tmp_path) as (_, versioned):
        yield versioned


@pytest.fixture
def drill(target: Target, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Drill]:
    with site(tmp_path / "real") as real, site(tmp_path / "spare") as spare, real.client() as client:
        client.create_user("ann", password=PASSWORD, role="operator")
        key = client.create_access_key(user="ann")
        client.create_bucket("docs", shards=1)
        for name in ("a", "b"):
            client.put("docs", name, b"old")
        atoll = Atoll(tmp_path, monkeypatch)
        atoll.use_real(real, 0)
        assert atoll(*target.add).code == 0
        made = Drill(target, real, spare, client, (key.access_key, str(key.secret_key)), atoll)
        made.back_up()
        yield made


@pytest.mark.parametrize("target", ["folder", pytest.param("atoll", marks=slow)], indirect=True)
def test_a_drill_takes_over_only_after_it_has_got_the_newer_files(drill: Drill) -> None:
    drill.restore()
    drill.client.put("docs", "a", b"newer")
    drill.client.put("docs", "c", b"new")
    drill.back_up()
    drill.real.kill_all()
    before = sorted(drill.target.home.rglob("*"))
    said = drill.take_over(code=6)
    assert "has newer files" in said and not drill.spare.json_of("/v1/backups")["backups"]
    assert "://" in drill.target.address or sorted(drill.target.home.rglob("*")) == before
    advised = shlex.split(re.search("`atoll (.*?)`, with the same options", said)[1])
    assert tuple(advised) == drill.target.restore[:4]
    assert "take its target over" in drill.restore("--yes")
    assert "warning" not in drill.take_over().replace(f"warning: {drill.target.address} is on", "")
    assert files(drill.spare) == {"a": b"newer", "b": b"old", "c": b"new"}


@slow
@pytest.mark.parametrize("target", ["folder", "atoll"], indirect=True)
def test_a_repeat_gives_a_revoked_key_no_newer_files(drill: Drill, tmp_path: Path) -> None:
    drill.restore()
    drill.client.revoke_access_key(drill.key[0])
    drill.client.put("docs", "c", b"new")
    drill.back_up()
    drill.real.kill_all()
    for options in (("--dry-run",), (), ("--yes",)):
        assert "empty disks" in drill.restore(*options, code=7)
    assert "c" not in files(drill.spare) and "revoked" in drill.take_over(code=6)
    with site(tmp_path / "third") as third:
        succeed(third, *drill.target.restore)
        succeed(third, *drill.target.add, "--confirm")
        assert files(third)["c"] == b"new"
        assert Account(third.place(0).s3_url, *drill.key).send("GET", "docs/c").status == 403


def publish(drill: Drill) -> None:
    s3, everybody = s3_of(drill.real), {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Version": "2012-10-17", "Statement": [everybody | {"Resource": "arn:aws:s3:::docs/b"}]}
    s3.put_bucket_policy(Bucket="docs", Policy=json.dumps(policy))
    s3.put_object_acl(Bucket="docs", Key="a", ACL="public-read")
    drill.client.share("docs", "a")
    drill.back_up()


WITHDRAWALS: dict[str, Callable[[Drill], object]] = {
    "file": lambda drill: drill.client.delete("docs", "b"),
    "acl": lambda drill: s3_of(drill.real).put_object_acl(Bucket="docs", Key="a", ACL="private"),
    "policy": lambda drill: s3_of(drill.real).delete_bucket_policy(Bucket="docs"),
    "link": lambda drill: drill.real.call("DELETE", f"/v1/shares/{next(iter(drill.client.shares())).id}"),
}


@slow
@pytest.mark.parametrize("what", WITHDRAWALS)
def test_nothing_withdrawn_since_the_drill_lives_on_unsaid(drill: Drill, what: str) -> None:
    publish(drill)
    drill.restore("--yes")
    assert drill.check() == ""
    WITHDRAWALS[what](drill)
    drill.back_up()
    assert "empty disks" in drill.restore("--yes", code=7)
    assert "empty disks" in drill.take_over(code=6)
    with pytest.raises(Conflict, match="empty disks"):
        drill.check()


@slow
def test_a_renewed_claim_is_no_change_and_a_chain_of_takeovers_is_guarded(
    drill: Drill, tmp_path: Path
) -> None:
    drill.restore()
    drill.back_up()
    drill.real.kill_all()
    with site(tmp_path / "third") as third:
        succeed(third, *drill.target.restore)
        drill.take_over()
        assert drill.check() == ""
        s3_of(drill.spare).put_object(Bucket="docs", Key="c", Body=b"new")
        succeed(drill.spare, "backup", "status", "--wait")
        drill.restore("--yes")  # from its own backup
        drill.spare.kill_all()
        assert third.atoll(*drill.target.add, "--confirm", "--yes").returncode == 6


@slow
def test_an_interrupted_repeat_permits_no_takeover(drill: Drill) -> None:
    drill.restore()
    drill.client.put("docs", "c", b"new")
    drill.back_up()
    with cut_at("docs/c"):
        drill.restore("--yes", code=6)
    assert "to the end" in drill.take_over(code=6)
    drill.restore("--yes")
    drill.take_over()


@slow
def test_a_revocation_between_an_interruption_and_the_repeat_opens_no_bucket(drill: Drill) -> None:
    with cut_at("docs/b"):
        drill.restore(code=6)
    drill.client.revoke_access_key(drill.key[0])
    drill.back_up()
    assert "empty disks" in drill.restore(code=7)
    assert Account(drill.spare.place(0).s3_url, *drill.key).send("GET", "docs/a").status == 503
    drill.take_over(code=6)


@slow
@pytest.mark.parametrize("method", ["begin", "_restore_bucket"])
def test_a_revocation_during_the_restore_is_noticed(
    drill: Drill, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    publish(drill)
    original = getattr(sending.RestoreSender, method)

    def revoking(*arguments: object, **options: object) -> None:
        s3_of(drill.real).delete_bucket_policy(Bucket="docs")
        succeed(drill.real, "backup", "status", "--wait")
        original(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(sending.RestoreSender, method, revoking)
        drill.restore("--yes", code=6 if method == "begin" else 7)
    drill.take_over(code=6)
    drill.restore("--yes", code=0 if method == "begin" else 7)
    assert (drill.spare.call("GET", "/v1/buckets/docs/policy").status == 404) == (method == "begin")


@slow
def test_recovery_from_ransomware_that_goes_on_is_warned_of_once(drill: Drill) -> None:
    at = ("--at", datetime.now(UTC).isoformat())
    drill.client.put("docs", "a", b"pay us")
    drill.back_up()
    drill.restore(*at)
    assert "newest state of 1 file" in drill.check()
    drill.client.put("docs", "c", b"pay us")
    drill.back_up()
    assert "without --at. To give them up, repeat" in drill.take_over(code=6)
    drill.client.delete("docs", "b")
    drill.back_up()
    assert "--at leaves that out" in drill.restore(*at, code=7)
    drill.take_over()
    assert files(drill.spare) == {"a": b"old", "b": b"old"}


@slow
@pytest.mark.parametrize("target", ["atoll"], indirect=True)
def test_a_restore_of_an_earlier_target_does_not_take_over_the_present_one(drill: Drill) -> None:
    then = datetime.now(UTC).isoformat()
    drill.client.put("docs", "c", b"new")
    drill.back_up()
    drill.restore("--target-at", then, "--yes")
    assert "has newer files" in drill.take_over(code=6)
    drill.restore()
    drill.take_over()
    assert files(drill.spare)["c"] == b"new"


@slow
def test_a_takeover_names_lacking_files_with_very_long_keys(drill: Drill) -> None:
    gone, changed, same = ("\u00e9" * 400 + end for end in "123")
    for key in (gone, changed, same):
        drill.client.put("docs", key, b"old")
    drill.back_up()
    drill.restore()
    assert not drill.check()
    with drill.spare.client() as client:
        client.delete("docs", gone)
        client.put("docs", changed, b"practice")
    assert "newest state of 2 files" in drill.check()
