"""A restore does not widen who can read, unasked (CATALOG-3)."""

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from atoll.client import Client
from atoll.client.methods.people import Grant
from atoll.errors import AtollError
from tests.support.backup.drills import Target, claimed_at_target, site, succeed
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import ClusterWorld
from tools.restoring.reading.source import Damaged, Source

Restore = Callable[..., Ran]


class Made(NamedTuple):
    world: ClusterWorld
    target: Target
    root: Client
    ann: Client
    ben: Client


def policy(effect: str, resource: str, principal: object = "*") -> str:
    statement = {"Effect": effect, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{resource}"}
    return json.dumps(
        {"Version": "2012-10-17", "Statement": [statement | ({"Principal": principal} if principal else {})]}
    )


def keys(client: Client, bucket: str) -> list[str]:
    return [entry.key for entry in client.list(bucket)]


def new_readers(ran: Ran) -> str:
    assert ran.code == 6 and "use --yes" in ran.err, ran.err
    return ran.err.partition("to new readers: ")[2].splitlines()[0]


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Made]:
    home = tmp_path_factory.mktemp("readers")
    target = Target.folder(home)
    with site(home / "site") as world, world.client() as root, ExitStack() as stack:

        def user(name: str) -> Client:
            root.create_user(name)
            key = root.create_access_key(user=name)
            return stack.enter_context(
                Client(world.api_url(0), access_key=key.access_key, secret_key=key.secret_key)
            )

        ann, ben = user("ann"), user("ben")
        for bucket in ("ann-files", "shared", "denying", "public", "reused", "handed"):
            ann.create_bucket(bucket, shards=1)
            ann.put(bucket, "in/ann", b"ann")
        ben.create_bucket("ben-files", shards=1)
        ben.put("ben-files", "in/ben", b"ben")
        ann.share_with("shared", prefix="in/", user="ben")
        ann.set_bucket_setting("denying", "policy", {"policy": policy("Deny", "denying/in/*")})
        ann.set_bucket_setting("public", "policy", {"policy": policy("Allow", "public/in/*")})
        succeed(world, *target.add)
        claimed_at_target(world, target)
        root.remove_backup("offsite")
        yield Made(world, target, root, ann, ben)


@pytest.fixture
def restore(made: Made, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Restore:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(made.world, 0)
    return lambda *words: atoll(*made.target.restore, *words)


def test_another_users_tenant_must_be_named(made: Made, restore: Restore) -> None:
    first = restore("ann-files/in/", "--into", "restored", "-o", "name")
    line = ("ben-files/in/", "--into", "restored")
    for more in ([], ["--yes"], ["--dry-run"], ["--yes", "--tenant", "ben"]):
        ran = restore(*line, *more)
        assert keys(made.ann, "restored") == ["in/ann"]
        assert ran.code == 6 and "--tenant ann" in ran.err, ran.err
    assert first.lines == ["restored/in/ann"] and "can be read by the users of tenant ann" in first.err
    assert restore(*line, "--tenant", "nobody").code == 3
    assert restore(*line, "--tenant", "ann").code == 0
    assert keys(made.ann, "restored") == ["in/ann", "in/ben"]


def test_the_environment_names_no_tenant(
    made: Made, restore: Restore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ATOLL_TENANT", "ben")
    assert restore("ann-files", "--into", "ben-files", "--yes").code == 6
    assert keys(made.ben, "ben-files") == ["in/ben"]


def test_the_peer_refuses_another_tenant_also_to_a_command_that_does_not_ask(
    made: Made, restore: Restore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tools.restoring.command.report_readers", lambda *_: False)
    assert restore("ann-files", "--into", "ben-files", "--yes").code == 6
    assert keys(made.ben, "ben-files") == ["in/ben"]


def test_an_operator_gets_a_users_files_only_on_purpose(made: Made, restore: Restore) -> None:
    assert restore("ann-files", "--into", "mine", "--tenant", "operators").code == 0
    assert new_readers(restore("ben-files", "--into", "mine")) == "the users of tenant operators"
    assert keys(made.root, "mine") == ["in/ann"]


@pytest.mark.slow
def test_a_bucket_or_its_name_that_is_somebody_elses_now(made: Made, restore: Restore) -> None:
    for bucket in ("reused", "handed"):
        made.ann.delete(bucket, "in/ann")
    made.ann.delete_bucket("reused")
    made.ben.create_bucket("reused")
    succeed(made.world, "bucket", "set", "handed", "--tenant", "ben")
    for bucket in ("reused", "handed"):
        assert restore(bucket, "--yes").code == 6 and not keys(made.ben, bucket)
    assert restore("reused", "--into", "reused-2").code == 0 and keys(made.ann, "reused-2")
    assert new_readers(restore("handed", "--into", "handed-2")) == "the users of tenant ann"
    assert restore("handed", "--tenant", "ben").code == 0 and keys(made.ben, "handed")


def test_shares_and_links_are_new_unless_they_opened_the_source_then(made: Made, restore: Restore) -> None:
    for line in (["shared"], ["shared/in/ann", "--into", "shared/in/old/"]):
        ran = restore(*line)
        assert ran.code == 0 and "user ben" in ran.err, ran.err
    assert new_readers(restore("ann-files", "--into", "shared")).startswith("user ben")
    assert restore("ann-files", "--into", "shared/inner").code == 0
    made.ann.delete("shared", "in/ann")
    made.ann.share("shared", prefix="")
    assert new_readers(restore("shared/in/ann")) == "whoever has the link to shared/"
    assert "in/ann" not in keys(made.ann, "shared")
    assert restore("shared/in/ann", "--yes").code == 0 and "in/ann" in keys(made.ann, "shared")


def test_an_allow_that_is_gained_or_a_deny_that_is_lost_is_asked_for(made: Made, restore: Restore) -> None:
    assert new_readers(restore("ann-files/in/", "--into", "public/in/x")) == "the public"
    for into in ("undenied", "denying/out"):
        assert "Deny" in new_readers(restore("denying/in/", "--into", into))
    for source, into in (
        ("public/in/", "public/in/old"),
        ("denying/in/", "denying/in/old"),
        ("ann-files", "public/out"),
    ):
        ran = restore(source, "--into", into)
        assert ran.code == 0, ran.err
    made.ann.set_bucket_setting("denying", "policy", None)
    assert "Deny" in new_readers(restore("denying"))


def test_limited_users_and_keys_of_the_same_tenant_are_new_readers(made: Made, restore: Restore) -> None:
    made.root.set_policy("home", policy("Allow", "homes/${aws:username}/*", None), tenant="ann")
    made.root.create_user("kid", tenant="ann", policies=["home"])
    key = made.root.create_access_key(user="ann", grants=[Grant("homes", "app/", read=True, write=False)])
    assert new_readers(restore("ann-files", "--into", "homes/kid")) == "user kid (by a policy)"
    assert key.access_key in new_readers(restore("ann-files", "--into", "homes/app"))
    assert restore("ann-files", "--into", "homes/ann").code == 0


def before_content(monkeypatch: pytest.MonkeyPatch, change: Callable[[], object]) -> None:
    """Make the change while a version's request is under way."""
    content = Source.content

    def changing(*args: Any) -> Iterator[bytes]:
        monkeypatch.setattr(Source, "content", content)
        blocks = b"".join(content(*args))
        yield blocks[:1]
        change()
        yield blocks[1:]

    monkeypatch.setattr(Source, "content", changing)


@pytest.mark.parametrize(
    "how", ["recreated", *(pytest.param(how, marks=pytest.mark.slow) for how in ("handed", "unrecorded"))]
)
def test_it_stops_if_the_bucket_becomes_somebody_elses_meanwhile(
    made: Made, restore: Restore, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    bucket, describe = f"midway-{how}", Source.read_records

    def change() -> None:
        made.root.restore_step("open", [], note={"into": bucket})
        if how == "recreated":
            made.ann.delete_bucket(bucket)
            made.ben.create_bucket(bucket, shards=1)
        else:
            succeed(made.world, "bucket", "set", bucket, "--tenant", "ben")

    def without_buckets(*args: Any) -> list[Any]:
        return [Damaged("it is lost") if read.area == ".buckets" else read for read in describe(*args)]

    if how == "unrecorded":
        made.root.create_bucket(bucket, shards=1)
        monkeypatch.setattr(Source, "read_records", without_buckets)
    before_content(monkeypatch, change)
    ran = restore("ann-files", "--into", bucket, "--yes")
    assert not keys(made.ben, bucket)
    assert ran.code == 6 and "during the restore" in ran.err, ran.err


@pytest.mark.slow
def test_a_repeated_restore_of_everything_asks_about_a_link_that_was_made_since(
    made: Made, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    atoll = Atoll(tmp_path, monkeypatch)
    with site(tmp_path / "new") as world, world.client() as client:
        atoll.use_real(world, 0)
        assert atoll(*made.target.restore, "--yes").code == 0
        key = client.create_access_key(user="ann")
        with Client(world.api_url(0), access_key=key.access_key, secret_key=key.secret_key) as ann:
            ann.delete("ann-files", "in/ann")
            ann.share("ann-files", prefix="")
            assert new_readers(atoll(*made.target.restore)) == "whoever has the link to ann-files/"
            assert not keys(ann, "ann-files")


def test_a_bucket_stays_closed_after_a_failure_that_may_pass(
    made: Made, restore: Restore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: CATALOG-2."""

    def refuse() -> None:
        raise AtollError("the target does not answer")

    before_content(monkeypatch, refuse)
    ran = restore("ann-files", "--into", "halfway")
    assert ran.code and "closed to clients" in ran.err, ran.err
    assert restore("ann-files", "--into", "halfway").code == 0 and keys(made.ann, "halfway") == ["in/ann"]
