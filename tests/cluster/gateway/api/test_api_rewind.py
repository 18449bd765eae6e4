"""`POST /v1/buckets/{bucket}/rewind` and listings with `at`, on three real peers."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgpack
import pytest

from atoll.client import Grant
from peer.objects.heads import Head
from tests.support.api.openapi_check import check
from tests.support.api.rewinds import Drive, now, told
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto


@pytest.fixture
def drive(cluster: ClusterWorld, bucket: str) -> Drive:
    return Drive.versioned(cluster, bucket)


def test_a_renamed_folder_is_listed_previewed_rewound_and_rewound_again(drive: Drive) -> None:
    for key in ("Photos/a", "Photos/b", "other"):
        drive.put(key, key.encode())
    then, before = now(), drive.contents()
    for name in "ab":
        drive.rename(f"Photos/{name}", f"Albums/{name}")
    drive.put("Albums/b", b"edited")
    drive.put("Albums/new", b"new")
    after = drive.contents()
    listed = drive.call("GET", f"/objects?at={then}&metadata=true")
    check(listed, "GET", "/v1/buckets/{bucket}/objects")
    assert [one.get("now", {}).get("key") for one in listed.json["objects"]] == ["Albums/a", "Albums/b", None]
    assert drive.pages(at=then, delimiter="/")[0]["prefixes"] == ["Photos/"]
    preview = drive.call("POST", "/rewind", {"prefix": "Albums/", "to": then})
    check(preview, "POST", "/v1/buckets/{bucket}/rewind")
    as_of, changes = preview.json["as_of"], preview.json["changes"]
    assert [(one["key"], one["change"], one["size"], one.get("renamed", {}).get("key")) for one in changes] == [
        ("Albums/a", "goes", 8, "Photos/a"), ("Albums/b", "goes", 6, "Photos/b"), ("Albums/new", "goes", 3, None),
        ("Photos/a", "returns", 8, "Albums/a"), ("Photos/b", "returns", 8, "Albums/b"),
    ]  # fmt: skip
    assert drive.contents() == after and preview.json["warnings"] == [] and preview.json["looked"] == 3
    assert drive.run(then, prefix="Albums/", as_of=as_of)[1] == changes
    assert drive.contents() == before
    drive.rewind(as_of, prefix="Albums/")
    assert drive.contents() == after


def test_type_metadata_tags_and_large_contents_come_back(drive: Drive) -> None:
    large = bytes(range(256)) * 1000
    described = {"Content_Type": "text/x", "x_atoll_meta_a": "1", "x_atoll_tags": "t=1"}
    for key in (*described, "same"):
        drive.put(key, large, **described)
    then = now()
    for key in (*described, "same"):
        drive.put(key, large, **{name: value for name, value in described.items() if name != key})
    assert drive.rewind(then) == dict.fromkeys(described, "changes")
    for key in described:
        got = drive.call("GET", f"/objects/{key}")
        assert got.body == large
        assert all(got.headers[name.replace("_", "-").lower()] == value for name, value in described.items())


def test_what_is_written_after_the_preview_is_left_alone(drive: Drive) -> None:
    for key in "abcd":
        drive.put(key, b"then")
    then = now()
    drive.put("a", b"later")
    drive.put("b", b"later")
    drive.rename("d", "e")
    as_of, _ = drive.run(then)
    drive.put("a", b"meanwhile")
    drive.delete("c")
    drive.put("d", b"meanwhile")
    drive.put("new", b"meanwhile")
    assert told(drive.run(then, as_of=as_of)[1]) == {
        "b": "changes", "e": "RenameNotUndone", **dict.fromkeys(("a", "c", "d", "new"), "ChangedMeanwhile"),
    }  # fmt: skip
    assert drive.contents() == {"b": b"then", "e": b"then", **dict.fromkeys(("a", "d", "new"), b"meanwhile")}


def test_no_put_beside_two_rewinds_is_hidden_and_nothing_is_done_twice(drive: Drive) -> None:
    """Goal: REWIND-2, for keys that return, change and go."""
    keys = [f"{number:03}" for number in range(90)]
    for key in keys[0::3] + keys[1::3]:
        drive.put(key, b"then")
    then, before = now(), drive.etags()
    drive.ok("POST", "/delete", {"objects": [{"key": key} for key in keys[0::3]]})
    for key in keys[1::3] + keys[2::3]:
        drive.put(key, b"later")
    as_of, versions = now(), drive.versions()
    with ThreadPoolExecutor(6) as pool:
        rewinds = [pool.submit(drive.run, then, as_of=as_of) for _ in range(2)]
        written = dict(pool.map(lambda key: (key, drive.put(key, b"meanwhile")), keys[::-2]))
    changes = [one for rewind in rewinds for one in rewind.result()[1]]
    assert drive.etags() == before | written
    done = [one["key"] for one in changes if "error" not in one]
    assert len(done) == len(set(done)) == len(drive.versions() - versions) - len(written)


def test_a_rename_between_buckets_is_undone_from_either_side(cluster: ClusterWorld, drive: Drive) -> None:
    other, plain = Drive.versioned(cluster, f"{drive.name}-other"), Drive(cluster, f"{drive.name}-plain")
    plain.ok("PUT", "", {"shards": 1})
    drive.put("a", b"a")
    drive.put("p", b"p")
    then = now()
    drive.rename("a", "b", other.name)
    drive.rename("p", "q", plain.name)
    as_of = now()
    assert other.rewind(then) == {"a": "returns", "b": "goes"}
    assert other.rewind(as_of) == {"a": "goes", "b": "returns"}
    page = drive.ok("POST", "/rewind", {"prefix": "", "to": then, "as_of": now()})
    assert told(page["changes"]) == {"a": "returns", "p": "returns"}
    assert any("keeps no versions" in one for one in page["warnings"])
    assert (drive.contents(), plain.contents()) == ({"a": b"a", "p": b"p"}, {"q": b"p"})


def test_no_null_version_is_replaced_in_a_suspended_bucket_outside_the_range(
    cluster: ClusterWorld, drive: Drive
) -> None:
    other = Drive.versioned(cluster, f"{drive.name}-other")
    other.ok("PUT", "/versioning", {"versioning": "suspended"})
    other.put("x", b"null")
    drive.put("a", b"a")
    drive.put("b", b"b")
    then = now()
    drive.rename("a", "x", other.name)
    drive.rename("b", "y", other.name)
    versions = other.versions()
    assert drive.rewind(then) == {"a": "returns", "b": "returns", "x": "changes", "y": "goes"}
    assert [version != "null" for _, version in other.versions() - versions] == [True, True]


def test_a_name_outside_the_range_that_was_written_since_is_not_touched(drive: Drive) -> None:
    drive.put("in/a", b"a")
    drive.put("out/b", b"b")
    then = now()
    drive.rename("in/a", "out/a")
    drive.rename("out/b", "in/b")
    drive.put("out/a", b"edited")
    drive.put("out/b", b"another")
    page = drive.ok("POST", "/rewind", {"prefix": "in/", "to": then})
    assert "new names" in page["warnings"][0] and "/out/b'" in page["changes"][1]["error"]["message"]
    assert drive.rewind(then, prefix="in/") == {"in/a": "returns", "in/b": "RenameNotUndone"}
    assert drive.contents() == {"in/a": b"a", "in/b": b"b", "out/a": b"edited", "out/b": b"another"}


def test_a_name_that_an_earlier_rewind_has_written_is_not_called_changed(drive: Drive) -> None:
    for key in ("in/a", "in/b", "out/b"):
        drive.put(key, key.encode())
    then = now()
    drive.rename("in/a", "out/a")
    drive.rename("in/b", "out/b")
    renamed = now()
    drive.rewind(then)
    drive.delete("in/b")
    page = drive.ok("POST", "/rewind", {"key": "in/b", "to": then})
    assert (told(page["changes"]), page["warnings"]) == ({"in/b": "returns"}, []), "out/b is as it was"
    drive.rewind(renamed)
    (warning,) = drive.ok("POST", "/rewind", {"key": "in/a", "to": then})["warnings"]
    assert "also stay under their new names" in warning and "changed" not in warning


def test_a_version_that_was_removed_after_its_rename_is_reported(drive: Drive) -> None:
    drive.put("a", b"a")
    then = now()
    drive.ok("DELETE", f"/objects/b?version={drive.rename('a', 'b')['version']}")
    (page,) = drive.pages(at=then)
    assert page["objects"] == [] and page["warnings"]
    assert [(one["key"], one["error"]["code"]) for one in page["missing"]] == [("a", "NoSuchVersion")]
    assert drive.rewind(then) == {"a": "NoSuchVersion"}


def test_a_limited_key_neither_learns_nor_changes_other_names(cluster: ClusterWorld, drive: Drive) -> None:
    for key in ("secret/a", "open/b", "open/c"):
        drive.put(key, key.encode())
    then = now()
    drive.rename("secret/a", "open/a")
    drive.rename("open/b", "secret/b")
    drive.delete("open/c")

    def limited(*, write: bool) -> Drive:
        key = root.create_access_key(
            user=user.name, grants=[Grant(drive.name, "open/", read=True, write=write)]
        )
        basic = base64.b64encode(f"{key.access_key}:{key.secret_key}".encode()).decode()
        return Drive(cluster, drive.name, {"Authorization": f"Basic {basic}"})

    with cluster.client() as root:
        user = root.create_user(f"rewinds-{drive.name}", tenant="operators")
        reader, writer = limited(write=False), limited(write=True)
    versions, refused = drive.versions(), {"open/a": "RenameNotUndone", "open/b": "AccessDenied"}
    assert reader.rewind(then, prefix="open/") == refused | {"open/c": "AccessDenied"}
    assert drive.versions() == versions
    assert writer.call("POST", "/rewind", {"prefix": "", "to": then}).status == 403
    assert writer.call("GET", f"/objects?at={then}").status == 403
    changes = writer.run(then, prefix="open/", as_of=now())[1]
    assert told(changes) == refused | {"open/c": "returns"}
    pages = writer.pages(at=then, prefix="open/", metadata="true")
    assert [one["key"] for one in pages[0]["missing"]] == ["open/b"]
    assert "secret" not in json.dumps([changes, pages])


def test_a_deny_binds_each_key(drive: Drive) -> None:
    def deny(*denied: tuple[str, str]) -> None:
        statements = [
            {"Effect": "Deny", "Principal": "*", "Action": f"s3:{action}", "Resource": f"arn:aws:s3:::{drive.name}{key}"}
            for action, key in denied
        ]  # fmt: skip
        drive.ok("PUT", "/policy", {"policy": json.dumps({"Statement": statements})})

    for key in ("get", "put", "free", "old"):
        drive.put(key, b"then", x_atoll_meta_a="1")
    then = now()
    for key in ("get", "put", "free", "delete"):
        drive.put(key, b"later")
    drive.rename("old", "new")
    deny(
        ("GetObjectVersion", "/get"),
        ("PutObject", "/put"),
        ("PutObject", "/old"),
        ("DeleteObject", "/delete"),
    )
    expected = dict.fromkeys(("get", "put", "old", "delete"), "AccessDenied")
    expected |= {"free": "changes", "new": "RenameNotUndone"}
    assert told(drive.run(then)[1]) == expected == drive.rewind(then)
    listed = drive.pages(at=then, metadata="true")[0]["objects"]
    assert [one["key"] for one in listed if not one["metadata"]] == ["get"]
    deny(("ListBucketVersions", ""))
    assert drive.call("GET", f"/objects?at={then}").status == 403
    assert drive.call("POST", "/rewind", {"key": "get", "to": then}).status == 403


def test_twice_the_quota_refuses_all_and_a_rerun_finishes(drive: Drive) -> None:
    drive.put("old", b"x" * 600_000)
    then = now()
    drive.rename("old", "new")
    drive.put("extra", b"x")
    drive.ok("PATCH", "", {"limits": {"bytes": 500_000}})
    assert drive.call("POST", "/rewind", {"prefix": "", "to": then, "as_of": now()}).code == "QuotaExceeded"
    drive.ok("PATCH", "", {"limits": {"bytes": 0}})
    assert drive.rewind(then) == {"old": "returns", "new": "goes", "extra": "goes"}


def test_locked_versions_stay_and_what_returns_has_the_default_lock_and_no_acl(
    cluster: ClusterWorld, drive: Drive
) -> None:
    drive.ok("PUT", "/lock", {"mode": "governance", "days": 1})
    s3, name = boto(cluster), {"Bucket": drive.name, "Key": "a"}
    s3.put_object(**name, Body=b"then", ObjectLockLegalHoldStatus="ON", ACL="public-read")
    then = now()
    drive.put("a", b"later")
    drive.put("b", b"later")
    versions = drive.versions()
    page = drive.ok("POST", "/rewind", {"prefix": "", "to": then, "as_of": now()})
    assert told(page["changes"]) == {"a": "changes", "b": "goes"} and drive.versions() > versions
    head = s3.head_object(**name)
    assert head["ObjectLockMode"] == "GOVERNANCE" and head.get("ObjectLockLegalHoldStatus") != "ON"
    assert len(s3.get_object_acl(**name)["Grants"]) == 1 and "private" in page["warnings"][0]


def test_null_versions_survive_and_doubts_are_told(cluster: ClusterWorld, bucket: str) -> None:
    drive = Drive(cluster, bucket)
    drive.put("a", b"null")
    then = now()
    drive.put("b", b"null")
    for refused in (
        drive.call("GET", f"/objects?at={then}"),
        drive.call("POST", "/rewind", {"key": "a", "to": then}),
    ):
        assert refused.status == 409 and "--enable" in refused.message
    drive.ok("PUT", "/versioning", {"versioning": "enabled"})
    drive.put("a", b"later")
    drive.ok("PUT", "/versioning", {"versioning": "suspended"})
    suspended, unkept = drive.ok("POST", "/rewind", {"prefix": "", "to": then})["warnings"]
    assert "suspended" in suspended and "no versions were kept" in unkept
    assert drive.call("POST", "/rewind", {"prefix": "", "to": then, "as_of": now()}).status == 409
    drive.ok("PUT", "/versioning", {"versioning": "enabled"})
    versions = drive.versions()
    assert drive.rewind(then) == {"a": "changes", "b": "PastUnknown"} and told(drive.run(then)[1]) == {
        "b": "PastUnknown"
    }
    assert drive.versions() > versions and drive.contents() == {"a": b"null", "b": b"null"}
    drive.ok("PUT", "/lifecycle", {"rules": [{"filter": {"prefix": "logs/"}, "expire_old": {"days": 3}}]})
    made, rules = drive.pages(at="2020-01-01T00:00:00Z", prefix="l")[0]["warnings"]
    assert "was made" in made and "Lifecycle" in rules
    assert len(drive.pages(at="2020-01-01T00:00:00Z", prefix="x")[0]["warnings"]) == 1
    assert drive.pages(at=then, prefix="l")[0]["warnings"] == []


def test_bad_requests_are_refused(drive: Drive) -> None:
    future = "2999-01-01T00:00:00Z"
    for body in (
        {"to": now()}, {"to": now(), "key": "a", "prefix": ""}, {"to": now(), "key": ""}, {"to": future, "prefix": ""},
        {"to": "2020-01-01T00:00:00", "prefix": ""}, {"to": now(), "prefix": "", "as_of": future},
        {"to": now(), "prefix": "", "as_of": ""},
    ):  # fmt: skip
        assert drive.call("POST", "/rewind", body).status == 400, body
    assert [drive.call("GET", f"/objects?at={at}").status for at in (future, "", "yesterday")] == [400] * 3


@pytest.mark.slow
def test_pages_end_within_keys_and_folders_and_between_the_names_of_a_rename(drive: Drive) -> None:
    keys = ["a/", *(f"a/{number:04}" for number in range(1100)), "b", "c/x"]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: drive.put(key, key.encode()), keys))
        then, before = now(), drive.etags()
        list(pool.map(lambda key: drive.rename(key, "A" + key[1:]), keys[:-2]))
    for _ in range(1100):
        drive.put("b", b"later")
    assert drive.etags(at=then) == before
    assert [one for page in drive.pages(at=then, delimiter="/") for one in page["prefixes"]] == ["a/", "c/"]
    as_of, preview = drive.run(then)
    assert told(drive.run(then, as_of=as_of)[1]) == told(preview) and len(preview) == 2 * 1101 + 1
    assert drive.etags() == before


@pytest.mark.slow
def test_versions_from_before_and_after_encryption_come_back(tmp_path: Path) -> None:
    (tmp_path / "master").write_text(bytes(range(32)).hex())
    environment = {"ATOLL_ENCRYPTION_KEY_FILE": str(tmp_path / "master")}
    with ClusterWorld(tmp_path / "peers", 3, environment=environment) as world:
        drive, plain = Drive.versioned(world, "sealed"), Drive.versioned(world, "plain")
        files = {
            f"{age}-{size}": age.encode() * size for age in ("old", "new", "moved") for size in (3, 90_000)
        }
        for key, data in files.items():
            if key == "new-3":
                drive.ok("PUT", "/encryption", {"encrypted": True})
            drive.put(key, data)
        then = now()
        for key in files:
            if key.startswith("moved"):
                drive.rename(key, key + "-away", plain.name)
            drive.put(key, b"later")
        world.kill(2)
        assert set(drive.rewind(then).values()) == {"changes", "goes"}
        assert (drive.contents(), plain.contents(), drive.rewind(then)) == (files, {}, {})


def test_the_stored_mark_of_a_rewind_is_read_and_not_believed_in_a_copy() -> None:
    more = msgpack.unpackb(b"\x81\xa6paired\x93\x07\xa1b\xc4\x01k")
    head = Head(0, "", 7, "", None, bytes(20), 0, b"", more=more)
    assert head.paired == ("b", b"k") and head._replace(modified_us=8).paired is None
