"""What `atoll import` does with the versions of a key, and with all that they carry."""

import asyncio
import re
from contextlib import closing
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from atoll.errors import Denied
from tests.support.importing.world import Store, both, moved, new, old
from tools.cli.data.import_command import Import
from tools.importing import copying
from tools.importing.checkpoints import Checkpoint, copied_until, tag_name
from tools.importing.histories import Version, history
from tools.importing.places import Place
from tools.importing.plan import bucket_exists

__all__ = ["both", "new", "old"]
Said = pytest.CaptureFixture[str]
KEY = {"Bucket": "box", "Key": "k"}
DENIED = 403, b"<Error><Code>AccessDenied</Code></Error>"


def sizes(store: Store) -> list[int]:
    return [one.size for one in history(store.place, "box", "k", versions=True)]


def test_a_key_is_deleted_only_after_a_404(old: Store, new: Store, capsys: Said) -> None:
    """Goal: a key that the source serves but no longer lists is kept, and the key that hides it is reported."""
    old.create("box")
    old.put("box", "reports/1.pdf")
    with closing(Import(old.place, new.place, 2, None)) as work:
        assert work.run([("box", "box", "")]) == 0
        old.put("box", "reports")
        page = re.sub(
            rb"<Contents><Key>reports(/|%2F).*</Contents>", b"", old.port.ask("GET", "/box?list-type=2").body
        )
        old.meddle = lambda method, path: (200, page) if "list-type" in path else None
        assert work.run([("box", "box", "")]) == 7 and set(new.keys("box")) == {"reports", "reports/1.pdf"}
        assert "box/reports: the source does not list" in capsys.readouterr().err
        old.ask("delete_object", Bucket="box", Key="reports/1.pdf")
        work.run([("box", "box", "")])
    assert set(new.keys("box")) == {"reports"}


def test_locks_and_tags_arrive_with_a_later_run_and_are_never_weakened(
    old: Store, new: Store, capsys: Said
) -> None:
    """Goal: locks that may not be read are reported. A later run brings them, and new tags. A lifted hold is reported."""
    old.ask("create_bucket", Bucket="box", ObjectLockEnabledForBucket=True)
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=400)
    old.put("box", "k", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until)
    old.meddle = lambda method, path: DENIED if re.search("retention|legal-hold", path) else None
    assert moved(old, new, "box") == 7 and "k: not copied: its retention" in capsys.readouterr().err
    old.meddle = lambda method, path: None
    assert moved(old, new, "box") == 0 and new.ask("head_object", **KEY)["ObjectLockRetainUntilDate"] == until
    retention = {"Mode": "COMPLIANCE", "RetainUntilDate": until + timedelta(days=1)}
    tags = [{"Key": "a", "Value": "b"}]
    old.ask("put_object_retention", **KEY, Retention=retention, BypassGovernanceRetention=True)
    old.ask("put_object_tagging", **KEY, Tagging={"TagSet": tags})
    for status, code in (("ON", 0), ("OFF", 7)):
        old.ask("put_object_legal_hold", **KEY, LegalHold={"Status": status})
        assert moved(old, new, "box") == code
        assert new.ask("get_object_legal_hold", **KEY)["LegalHold"]["Status"] == "ON"
    assert new.ask("get_object_retention", **KEY)["Retention"] == retention
    assert new.ask("get_object_tagging", **KEY)["TagSet"] == tags


def test_tags_and_acls_that_were_changed_here_stay(old: Store, new: Store, capsys: Said) -> None:
    """Goal: a copy that was made private stays so, also if the source replaces the object. Narrower ACLs do arrive."""
    old.create("box")
    old.put("box", "k", ACL="public-read", Tagging="shown=yes")
    old.put("box", "other", ACL="public-read", Tagging="a=1")
    assert moved(old, new, "box") == 0
    new.ask("delete_object_tagging", **KEY)
    new.ask("put_object_acl", **KEY, ACL="private")
    other, tags = KEY | {"Key": "other"}, [{"Key": "a", "Value": "2"}]
    old.ask("put_object_acl", **other, ACL="private")
    old.ask("put_object_tagging", **other, Tagging={"TagSet": tags})
    assert moved(old, new, "box") == 7 and not new.ask("get_object_tagging", **KEY)["TagSet"]
    said = capsys.readouterr().err
    assert "box/k: differs: its tags" in said and "box/k: differs: its ACL" in said
    assert new.ask("get_object_tagging", **other)["TagSet"] == tags
    assert "AllUsers" not in str([new.ask("get_object_acl", **key) for key in (KEY, other)])
    old.port.run(asyncio.sleep(10))
    old.put("box", "k", b"anew", ACL="public-read")
    assert moved(old, new, "box") == 7 and sizes(new) == [4]
    assert "AllUsers" not in str(new.ask("get_object_acl", **KEY))


@pytest.mark.parametrize("has_other_objects", [False, True])
def test_a_new_run_leaves_deleted_keys_deleted_and_copies_the_rest(
    old: Store, new: Store, capsys: Said, has_other_objects: bool
) -> None:
    """Goal: that holds although keys have failed, or were stored behind the listing, and for a run with a prefix."""
    old.create("box")
    new.create("box")
    if has_other_objects:
        new.put("box", "own")
    for key in ("behind", "dir/gone", "fails"):
        old.put("box", key)

    def meddle(method: str, path: str) -> Any:
        if "list-type" in path and "prefix" in path and "dir/gone" not in new.keys("box"):
            return 200, re.sub(rb"<Contents><Key>behind.*?</Contents>", b"", old.port.ask(method, path).body)
        return DENIED if path.startswith("/box/fails") else None

    old.meddle = meddle
    assert moved(old, new, "box") == 7 and new.keys("box").keys() - {"own"} == {"dir/gone"}
    old.meddle = lambda method, path: None
    new.ask("delete_object", Bucket="box", Key="dir/gone")
    old.put("box", "dir/new")
    for prefix in ("dir/", "", "dir/gone"):
        with closing(Import(old.place, new.place, 2, None)) as work:
            assert work.run([("box", "box", prefix)]) == (0 if prefix == "dir/gone" else 7)
        assert ("dir/gone" in new.keys("box")) == (prefix == "dir/gone")
    assert "import box/dir/gone by its name" in capsys.readouterr().err
    assert new.keys("box").keys() - {"own"} == {"behind", "dir/gone", "dir/new", "fails"}


def test_a_new_run_brings_back_no_version_that_was_deleted_here(old: Store, new: Store) -> None:
    old.create("box")
    old.ask("put_bucket_versioning", Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    old.port.run(asyncio.sleep(10))  # the source's clock is ahead
    for size in (1, 2):
        old.put("box", "k", bytes(size))
    assert moved(old, new, "box") == 0
    new.ask("delete_object", **KEY, VersionId=history(new.place, "box", "k", versions=True)[0].id)
    new.ask("delete_object", **KEY)
    assert moved(old, new, "box") == 7 and sizes(new) == [2, 0]


def test_a_checkpoint_covers_no_missed_key_however_many_there_are() -> None:
    start = datetime(2026, 1, 1, microsecond=1, tzinfo=UTC)
    missed = {f"k{number}": start + timedelta(days=number) for number in range(30)}
    checkpoint = Checkpoint.of(start + timedelta(days=99), missed, versions=True)
    tags = {tag_name("box", ""): checkpoint.text}
    assert len(checkpoint.text) <= 256 and copied_until(tags, "box", Version("other", "", 0, start)) > start
    assert all(copied_until(tags, "box", Version(key, "", 0, time)) < time for key, time in missed.items())


def test_a_bucket_of_another_tenant_is_refused_by_its_name(old: Store, new: Store) -> None:
    new.meddle = lambda method, path: DENIED
    with pytest.raises(Denied, match="may not use the bucket box in Atoll"):
        bucket_exists(new.place, "box")


@pytest.mark.parametrize("begun", [False, True])
def test_headers_keep_their_bytes(old: Store, new: Store, begun: bool) -> None:
    """Goal: UTF-8 in headers arrives as it is. A copy that 0.7 has garbled is replaced."""
    old.create("box")
    headers = {"content-disposition": "Bücher.pdf"} | ({} if begun else {"x-amz-meta-author": "Jürgen"})
    etag = old.port.ask("PUT", "/box/k", headers, b"x").headers["etag"].strip('"')
    if begun:
        new.create("box")
        new.port.ask(
            "PUT", "/box/k", {"content-disposition": "BÃ¼cher.pdf", "x-amz-meta-imported-etag": etag}, b"x"
        )
    assert moved(old, new, "box") == 0
    found = new.port.ask("HEAD", "/box/k").headers
    assert {name: found[name].encode("latin-1").decode() for name in headers} == headers


def test_a_version_that_cannot_be_copied_leaves_a_gap_that_a_later_run_closes(
    old: Store, new: Store, capsys: Said
) -> None:
    """Goal: the current version is right although an older one fails. Once that can be read, the histories are equal."""
    old.create("box")
    old.ask("put_bucket_versioning", Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    for size in (1, 2, 3):
        old.put("box", "k", bytes(size))
    second = history(old.place, "box", "k", versions=True)[1].id
    old.meddle = lambda method, path: DENIED if f"versionId={second}" in path else None
    for _ in range(2):
        assert moved(old, new, "box") == 7 and sizes(new) == [1, 3]
        assert f"an old version: {second}" in capsys.readouterr().err
    old.meddle = lambda method, path: None
    assert moved(old, new, "box") == 0 and sizes(new) == [1, 2, 3]


def test_an_object_too_large_for_one_put_is_cut_into_parts(
    old: Store, new: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: such an object is read in ranges and stored in parts, once."""
    for name in ("LARGEST_PUT", "IN_MEMORY"):
        monkeypatch.setattr(copying, name, 4)
    monkeypatch.setattr("peer.gateway.s3.multipart.MIN_PART_BYTES", 4)
    old.create("box")
    old.put("box", "k", b"0123456789")
    assert moved(old, new, "box") == moved(old, new, "box") == 0 and new.copied == 3
    assert new.ask("get_object", **KEY)["Body"].read() == b"0123456789"


@pytest.mark.parametrize(
    ("listed", "expected"),
    [("V3! M2 V1", "123"), ("M4! V3 M2 V1", "1234"), ("V1 M2!", "12"), ("V2!- V1", "12")],
)
def test_versions_of_one_second_keep_the_order_of_the_listing(old: Store, listed: str, expected: str) -> None:
    """Goal: the listing decides the order, and IsLatest (!) outranks it and an earlier time (-)."""
    entries = "".join(
        f"<{kind}><Key>k</Key><VersionId>{one[1]}</VersionId><IsLatest>{str('!' in one).lower()}</IsLatest><Size>1</Size>"
        f"<ETag>e</ETag><LastModified>2026-01-01T00:00:0{int('-' not in one)}Z</LastModified></{kind}>"
        for one in listed.split()
        for kind in ["Version" if one[0] == "V" else "DeleteMarker"]
    )
    old.meddle = lambda method, path: (200, f"<ListVersionsResult>{entries}</ListVersionsResult>".encode())
    assert "".join(one.id or "" for one in history(old.place, "box", "k", versions=True)) == expected


def test_the_region_that_an_error_names_is_used(old: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a store that refuses a request without a bucket for its region gets the request again, signed for its own."""
    refusal = b"<Error><Code>AuthorizationHeaderMalformed</Code><Region>garage</Region></Error>"
    scopes: list[bytes] = []
    place = Place(["http://inside.invalid"], "key", "secret", jobs=1)

    def send(request: Any, **_: Any) -> Any:
        scopes.append(request.headers["Authorization"].split(b"/")[2])
        return old._send(request)

    old.meddle = lambda method, path: None if scopes[-1] == b"garage" else (400, refusal)
    place._session.events.register("before-send", send)  # for the clients that are yet to be made
    place._clients[0].meta.events.register("before-send", send)
    assert place.ask("list_buckets")["Buckets"] == [] and scopes[-1] == b"garage"


@pytest.mark.parametrize("is_current", [True, False])
def test_a_null_version_that_was_replaced_since_the_listing_is_not_mixed_up(
    old: Store, new: Store, is_current: bool
) -> None:
    """Goal: the import lists the key again, and copies the new null version."""
    old.create("box")
    old.put("box", "k", b"1")
    old.ask("put_bucket_versioning", Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    if not is_current:
        old.put("box", "k", b"22")

    def replace_once(method: str, path: str) -> None:
        if method == "GET" and path == "/box/k?versionId=null":
            old.meddle = lambda method, path: None
            old.ask("put_bucket_versioning", Bucket="box", VersioningConfiguration={"Status": "Suspended"})
            old.put("box", "k", b"333")

    old.meddle = replace_once
    assert moved(old, new, "box") == 0 and sizes(new) == ([3] if is_current else [2, 3])


def test_a_source_that_answers_like_seaweedfs_is_sorted_and_has_no_other_settings(
    old: Store, new: Store
) -> None:
    old.create("box")
    for key in ("2024/a", "2024-old/b"):
        old.put("box", key)
    listing = old.port.ask("GET", "/box?list-type=2").body
    by_folder = re.sub(rb"(<Contents>.*?</Contents>)(<Contents>.*?</Contents>)", rb"\2\1", listing)
    answers = {
        "list-type": by_folder,
        "replication": by_folder,
        "ownershipControls": b"<OwnershipControls><Rule><ObjectOwnership/></Rule></OwnershipControls>",
    }
    assert by_folder != listing
    old.meddle = lambda method, path: next(
        ((200, xml) for word, xml in answers.items() if word in path), None
    )
    for _ in range(2):
        assert moved(old, new, "box") == 0 and list(new.keys("box")) == ["2024-old/b", "2024/a"]
    assert new.copied == 2
