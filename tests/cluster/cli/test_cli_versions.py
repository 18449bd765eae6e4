"""Goal: versions, object lock and tags work on the command line, with real peers."""

import json
from typing import Any
from unittest.mock import Mock

import pytest

from atoll.client.model import Stored
from atoll.client.sync import Client
from atoll.errors import Conflict, Denied, NotFound, UnknownOutcome
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until
from tools.cli.data import du, versions
from tools.cli.data.versions import TRIES, _bring_back
from tools.clikit.profiles import write_profile


@pytest.fixture
def atoll(atoll: Atoll, monkeypatch: pytest.MonkeyPatch, cluster: ClusterWorld) -> Atoll:
    atoll.use_real(cluster)
    monkeypatch.setenv("ATOLL_PATIENCE", "60")
    return atoll


def test_restoring_a_tree_without_versions_fails_as_for_one_object(atoll: Atoll, bucket: str) -> None:
    atoll("put", "-", f"{bucket}/d/k", stdin=b"x")
    for target in (bucket, f"{bucket}/d"):
        ran = atoll("restore", "-r", target)
        assert ran.code == 3 and "keeps no versions" in ran.err and "restored" not in ran.err
    atoll("bucket", "versioning", bucket, "--enable")
    ran = atoll("restore", "-r", f"{bucket}/typo")
    assert ran.code == 3 and "no such folder" in ran.err
    assert atoll("restore", "-r", f"{bucket}/d").code == 0  # nothing is deleted, as after an earlier run


def test_old_versions_can_be_listed_read_restored_and_deleted_for_good(atoll: Atoll, bucket: str) -> None:
    """Goal: with versioning, old versions can be listed, read, restored singly or as a tree, and deleted for good."""
    assert atoll("bucket", "versioning", bucket).out.split() == ["versioning", "off"]
    assert atoll("bucket", "versioning", bucket, "--enable", "-o", "name").out == "enabled\n"
    for body in (b"1", b"22"):
        assert atoll("put", "-", f"{bucket}/d/k", stdin=body).code == 0
    atoll("put", "-", f"{bucket}/d/k2", stdin=b"x")
    refused = atoll("restore", f"{bucket}/d/k")
    assert refused.code == 6 and "give the --version" in refused.err
    new, old = (row["version"] for row in atoll("versions", f"{bucket}/d/k", "-o", "json").json)
    assert atoll("cat", f"{bucket}/d/k", "--version", old).raw == b"1"
    assert atoll("rm", "-r", "--yes", f"{bucket}/d").code == 0 and not atoll("ls", "-r", bucket).out
    assert "deleted" in atoll("versions", f"{bucket}/d/k").lines[0]
    assert "restored 2 objects" in atoll("restore", "-r", f"{bucket}/d").err
    assert atoll("cat", f"{bucket}/d/k").raw == b"22"
    assert atoll("restore", f"{bucket}/d/k", "--version", old).code == 0
    assert atoll("cat", f"{bucket}/d/k").raw == b"1"
    assert atoll("rm", f"{bucket}/d/k", "--version", new).code == 0
    assert atoll("get", f"{bucket}/d/k", "-", "--version", new).code == 3
    assert atoll("rm", f"{bucket}/d/k").code == 0 and atoll("cat", f"{bucket}/d/k").code == 3
    assert atoll("restore", f"{bucket}/d/k").code == 0 and atoll("cat", f"{bucket}/d/k").raw == b"1"
    assert atoll("rm", f"{bucket}/d/k").code == 0
    marker = atoll("versions", f"{bucket}/d/k", "-o", "json").json[0]["version"]
    assert atoll("rm", f"{bucket}/d/k", "--version", marker).code == 0
    assert atoll("cat", f"{bucket}/d/k").raw == b"1"
    assert atoll("restore", f"{bucket}/nix").code == 3 and atoll("versions", f"{bucket}/nix").code == 3
    atoll("rm", "-r", "--yes", bucket)
    left = atoll("rb", bucket)
    assert left.code == 6 and "--versions" in left.err
    assert atoll("rm", "-r", "--versions", "--yes", bucket).code == 0 and atoll("rb", bucket).code == 0


def test_restore_keeps_a_newer_object(atoll: Atoll, bucket: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: restoring a deleted object does not replace one that was stored after the versions were listed."""
    atoll("bucket", "versioning", bucket, "--enable")
    atoll("put", "-", f"{bucket}/k", stdin=b"old")
    atoll("rm", f"{bucket}/k")
    of_object = versions._of_object

    def list_then_store(client: Any, bucket: str, key: str) -> object:
        found = of_object(client, bucket, key)
        client.put(bucket, key, b"new")
        return found

    monkeypatch.setattr(versions, "_of_object", list_then_store)
    assert atoll("restore", f"{bucket}/k").code == 6 and atoll("cat", f"{bucket}/k").raw == b"new"


def test_du_counts_old_versions_apart_and_delete_markers_cannot_be_read(atoll: Atoll, bucket: str) -> None:
    """Goal: `du` counts old versions apart from current objects. Restoring or reading a delete marker is refused as such."""
    assert atoll("bucket", "versioning", f"s3://{bucket}", "--enable").code == 0
    for body in (b"1", b"22", b"333"):
        atoll("put", "-", f"{bucket}/d/k", stdin=body)
    atoll("put", "-", f"{bucket}/e", stdin=b"4444")
    atoll("rm", f"{bucket}/e")
    folder, whole = atoll("du", bucket, "-o", "json").json
    assert folder == {"name": f"{bucket}/d/", "size": 3, "objects": 1, "old_size": 3, "old_versions": 2}
    assert whole == {"name": f"{bucket}/", "size": 3, "objects": 1, "old_size": 7, "old_versions": 3}
    assert atoll("du", f"{bucket}/d").lines[0].endswith("and 2 old versions, 3 B")
    marker = atoll("versions", f"{bucket}/e", "-o", "json").json[0]["version"]
    for command in ("restore", "cat", "stat"):
        refused = atoll(command, f"{bucket}/e", "--version", marker)
        assert refused.code == 2 and "is a delete marker" in refused.err, refused


def test_du_of_a_large_bucket_lists_no_key(
    atoll: Atoll, cluster: ClusterWorld, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the peers' totals say what a listing says, also with a version that is current again, and an upload."""
    atoll("put", "-", f"{bucket}/null", stdin=b"55555")
    atoll("bucket", "versioning", bucket, "--enable")
    for key, body in (("d/k", b"1"), ("d/k", b"22"), ("d/k", b"333"), ("e", b"4444")):
        atoll("put", "-", f"{bucket}/{key}", stdin=body)
    atoll("rm", f"{bucket}/e")
    newest = atoll("versions", f"{bucket}/d/k", "-o", "json").json[0]["version"]
    assert atoll("rm", f"{bucket}/d/k", "--version", newest).code == 0
    listed = atoll("du", bucket, "--depth", "0", "-o", "json").json
    assert listed == [{"name": f"{bucket}/", "size": 7, "objects": 2, "old_size": 5, "old_versions": 2}]
    path = f"/v1/buckets/{bucket}/uploads/unfinished"
    upload = cluster.call("POST", path).json["upload"]
    assert cluster.call("PUT", f"{path}?upload={upload}&part=1", b"a part").status == 200

    monkeypatch.setattr(du, "MAX_LISTED", 0)
    wait_until(
        lambda: "holds 7 B in 2 objects" in atoll("du", bucket).err, "the total comes before the folders"
    )
    monkeypatch.setattr(du, "_below", lambda *_: iter(()))
    listed[0]["unfinished_size"] = len(b"a part")
    assert atoll("du", bucket, "--depth", "0", "-o", "json").json == listed
    assert listed[0] in atoll("du", "-o", "json").json


def test_a_version_under_retention_cannot_be_deleted(atoll: Atoll, bucket: str) -> None:
    """Goal: a version cannot be deleted before its retention ends, and the message says so."""
    assert atoll("bucket", "lock", bucket).out.split() == ["lock", "off"]
    assert atoll("bucket", "lock", bucket, "--mode", "governance").code == 2
    refused = atoll("bucket", "lock", bucket, "--enable")
    assert refused.code == 6 and "enable versioning first" in refused.err
    assert atoll("bucket", "versioning", bucket, "--enable").code == 0
    assert "governance, 3 days" in atoll("bucket", "lock", bucket, "--mode", "Governance", "--days", "3").out
    atoll("put", "-", f"{bucket}/k", stdin=b"kept")
    version = atoll("versions", f"{bucket}/k", "-o", "json").json[0]["version"]
    refused = atoll("rm", "--yes", f"{bucket}/k", "--version", version)
    assert refused.code == 4 and "retention" in refused.err
    assert atoll("cat", f"{bucket}/k").out == "kept"


def test_enabling_the_lock_again_keeps_the_default_retention(atoll: Atoll, bucket: str) -> None:
    """Goal: --enable keeps the default retention, and --no-default removes it without ever enabling the lock."""
    atoll("bucket", "versioning", bucket, "--enable")
    lock = ("bucket", "lock", bucket, "-o", "name")
    untouched = atoll(*lock, "--no-default")
    assert atoll(*lock, "--enable").lines == ["on, no default"]
    atoll(*lock, "--mode", "governance", "--days", "3")
    assert atoll(*lock, "--enable").lines == ["governance, 3 days"]
    assert atoll(*lock, "--no-default", "--mode", "governance", "--days", "3").code == 2
    assert atoll(*lock, "--no-default").lines == ["on, no default"] and untouched.lines == ["off"]


class Lossy:
    """A client whose first `lost` answers do not arrive. `does`: whether those requests took effect."""

    def __init__(self, lost: int, does: bool) -> None:
        self.lost, self.does, self.there = lost, does, False

    def copy(self, bucket: str, key: str, *_: str, version: str, if_none_match: str) -> Stored:
        """Copy, but first fail `lost` times with UnknownOutcome. `does` says whether a failed attempt has copied."""
        if self.there:
            raise Conflict("it is there")
        self.lost -= 1
        if self.lost >= 0:
            self.there = self.does
            raise UnknownOutcome("lost")
        self.there = True
        return Stored(bucket, key, 1, "e")

    def stat(self, bucket: str, key: str) -> Stored:
        if not self.there:
            raise NotFound("it is not")
        return Stored(bucket, key, 1, "e")


def test_restore_finds_out_the_outcome_after_a_lost_answer() -> None:
    """Goal: after a lost answer `restore -r` finds out whether the object was restored. If another client stored an object
    there, it raises Conflict."""
    for lost, does in ((0, True), (1, True), (3, False)):
        client: Any = Lossy(lost, does)
        assert _bring_back(client, "box", "k", "v") == Stored("box", "k", 1, "e") and client.there
    with pytest.raises(Conflict):
        _bring_back(client, "box", "k", "v")
    client = Lossy(99, False)
    with pytest.raises(UnknownOutcome):
        _bring_back(client, "box", "k", "v")


def test_the_outcome_of_a_restore_is_unknown_if_the_key_is_deleted_again() -> None:
    """Goal: if the last try of `restore -r` finds the key in use, and it is free just after, the outcome is unknown."""
    client = Mock()
    client.copy.side_effect = [*[UnknownOutcome("lost")] * (TRIES - 1), Conflict("it is there")]
    client.stat.side_effect = NotFound("it is not")
    with pytest.raises(UnknownOutcome, match="deleted it again"):
        _bring_back(client, "box", "k", "v")


def test_tags_can_be_set_shown_changed_and_removed(atoll: Atoll, bucket: str) -> None:
    """Goal: tags can be given with the object, shown, added, changed and removed by name."""
    target = f"{bucket}/k"
    assert atoll("put", "-", target, "--tag", "a=1", "--tag", "b=x=y", stdin=b"x").code == 0
    assert (
        "tag b" in atoll("stat", target).out
        and atoll("stat", target, "-o", "json").json["tags"]["b"] == "x=y"
    )
    assert atoll("tag", target, "a=2", "ü=", "-o", "name").lines == ["a", "b", "ü"]
    assert atoll("tag", target, "a", "--remove", "-o", "json").json == [
        {"name": "b", "value": "x=y"},
        {"name": "ü", "value": ""},
    ]
    for words, said in {("nix", "--remove"): "no tag 'nix'", ("nix",): "NAME=VALUE"}.items():
        refused = atoll("tag", target, *words)
        assert refused.code == 2 and said in refused.err
    assert atoll("tag", target, "--remove").code == 0 and atoll("tag", target, "-o", "json").json == []


def suspended_with_a_null_version(atoll: Atoll, bucket: str) -> str:
    """Store `k` as "kept" with versioning, then as "null" with versioning suspended. Returns the first version's id."""
    atoll("bucket", "versioning", bucket, "--enable")
    atoll("put", "-", f"{bucket}/k", stdin=b"kept")
    atoll("bucket", "versioning", bucket, "--suspend")
    atoll("put", "-", f"{bucket}/k", stdin=b"null")
    return atoll("versions", f"{bucket}/k", "-o", "name").lines[1]


def test_restore_asks_before_it_drops_a_null_version(
    atoll: Atoll, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: with versioning suspended, a terminal is asked before the null version is replaced. A script needs --yes."""
    restore = ("restore", f"{bucket}/k", "--version", suspended_with_a_null_version(atoll, bucket))
    assert "for good" not in atoll("restore", f"{bucket}/k", "--version", "null").err
    with monkeypatch.context() as terminal:
        terminal.setattr("tools.clikit.session.can_ask", lambda: True, raising=False)
        assert atoll(*restore, stdin=b"n\n").code == 6 and atoll("cat", f"{bucket}/k").raw == b"null"
    script = atoll(*restore)
    assert script.code == 6 and "for good" in script.err and atoll("cat", f"{bucket}/k").raw == b"null"
    assert atoll(*restore, "--yes").code == 0 and atoll("cat", f"{bucket}/k").raw == b"kept"
    atoll("bucket", "versioning", bucket, "--enable")
    assert "for good" not in atoll(*restore).err


@pytest.mark.parametrize("tree", [False, True])
def test_restoring_a_deleted_object_asks_about_an_old_null_version(
    atoll: Atoll, bucket: str, tree: bool
) -> None:
    """Goal: a null version is also dropped if it is an old one, and `restore` says so."""
    suspended_with_a_null_version(atoll, bucket)
    atoll("bucket", "versioning", bucket, "--enable")
    atoll("put", "-", f"{bucket}/k", stdin=b"newer")
    atoll("rm", f"{bucket}/k")
    atoll("bucket", "versioning", bucket, "--suspend")
    restore = ("restore", "-r", bucket) if tree else ("restore", f"{bucket}/k")
    ran = atoll(*restore)
    assert ran.code == 6 and "for good" in ran.err
    assert atoll(*restore, "--yes").code == 0
    assert atoll("cat", f"{bucket}/k", "--version", "null").raw == b"newer"


@pytest.mark.parametrize("readable", [True, False])
def test_restore_asks_with_a_limited_key_whether_or_not_it_may_read_the_settings(
    atoll: Atoll, cluster: ClusterWorld, bucket: str, monkeypatch: pytest.MonkeyPatch, readable: bool
) -> None:
    """Goal: not knowing whether versioning is suspended is no reason to drop a null version without a word."""
    kept = suspended_with_a_null_version(atoll, bucket)
    user = {"name": f"of-{bucket}", "role": "operator"}
    assert cluster.call("POST", "/v1/users", json.dumps(user).encode()).status == 201
    place = f"{bucket}/k"
    atoll("bucket", "versioning", bucket, "--enable")
    atoll("put", "-", place, stdin=b"newer")
    atoll("rm", place)
    atoll("bucket", "versioning", bucket, "--suspend")
    key = atoll(
        "key", "create", "--user", user["name"], "--read", bucket, "--write", f"{place}*", "-o", "json"
    ).json
    write_profile("limited", [cluster.api_url(0)], key["access_key"], key["secret_key"], True)
    if not readable:
        monkeypatch.setattr(Client, "bucket", Mock(side_effect=Denied("not for this key")))
    monkeypatch.setattr("tools.clikit.session.can_ask", lambda: True)
    for arguments in ((place,), (place, "--version", kept), ("-r", bucket)):
        ran = atoll("restore", *arguments, stdin=b"n\n")
        assert ran.code == 6 and "for good" in ran.err and ("may not read" in ran.err) != readable
    assert atoll("cat", place, "--version", "null").raw == b"null"
