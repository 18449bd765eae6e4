"""`atoll import` between two S3 ports on virtual time: whole stores, and failures during an import."""

import asyncio
import json
import os
import re
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from io import BytesIO
from types import SimpleNamespace
from typing import Any

import pytest
from botocore.exceptions import EndpointConnectionError

from atoll.errors import AtollError, Invalid, Unavailable
from peer.base.throttling import SharedPause
from tests.support.effort import only
from tests.support.importing.world import MIB, Store, both, moved, new, old
from tests.support.s3.inside import ACCESS_KEY, SECRET_KEY
from tools.cli.data.import_command import Import, Wanted
from tools.importing.descriptions import ETAG
from tools.importing.histories import Version, histories
from tools.importing.places import Json, Place
from tools.importing.plan import buckets_of, plan
from tools.importing.settings import renamed

__all__ = ["both", "new", "old"]


def test_all_buckets_are_imported_and_a_second_run_copies_nothing(
    old: Store, new: Store, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: all buckets are imported, with any keys, and a second run copies nothing."""
    keys = [
        *(f"k{chr(code)}" for code in (1, 10, 13, 27, 32, 37, 43, 127, 155)),
        "a//b",
        "../a",
        "é",
        "e\u0301",
        "\U0001f40c",
    ]
    old.create("empty", "many", "odd")
    for key in keys:
        old.put("odd", key, key.encode())
    for number in range(30):
        old.put("many", f"{number}")
    planned = {
        one.name: one for one in plan(old.place, new.place, [(name, name, "") for name in ("many", "odd")], 2)
    }
    assert planned["many"].amount == (30, 150, True) and not planned["many"].exists
    assert moved(old, new) == 0
    assert "imported 44 objects" in capsys.readouterr().err
    assert buckets_of(new.place) == ["empty", "many", "odd"]
    assert new.keys("odd") == {key: len(key.encode()) for key in keys}
    before = new.copied
    assert moved(old, new) == 0 and new.copied == before
    assert "44 objects there already" in capsys.readouterr().err


def test_a_later_run_keeps_a_policy_that_was_changed_at_the_target(old: Store, new: Store) -> None:
    """Goal: a later run does not overwrite a policy that was changed here, and reports it."""
    old.create("box")
    policies = [
        json.dumps({"Version": "2012-10-17", "Statement": [
            {"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}
        ]}) for effect in ("Allow", "Deny")
    ]  # fmt: skip
    old.ask("put_bucket_policy", Bucket="box", Policy=policies[0])
    assert moved(old, new, "box") == 0
    assert "Allow" in new.ask("get_bucket_policy", Bucket="box")["Policy"]
    new.ask("put_bucket_policy", Bucket="box", Policy=policies[1])
    assert moved(old, new, "box") == 7
    assert "Deny" in new.ask("get_bucket_policy", Bucket="box")["Policy"]


def test_later_passes_import_new_buckets_changes_and_deletions(
    old: Store, new: Store, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: later passes import new buckets, changes and deletions. A problem is reported once."""
    old.create("box", "secret")
    for key in ("changes", "goes", "stays"):
        old.put("box", key)
    denied = b"<Error><Code>AccessDenied</Code><Message>No</Message></Error>"
    old.meddle = lambda method, path: (403, denied) if path.startswith("/secret") else None
    with closing(Import(old.place, new.place, 2, None)) as work:

        def run(*, first: bool = False) -> str:
            wanted: Wanted = [(name, name, "") for name in buckets_of(old.place)]
            work.run(wanted, [] if first else None)
            return capsys.readouterr().err

        assert "secret: ListObjectsV2 is refused: No" in run(first=True)
        assert run() == ""
        new.put("box", "ours")
        old.put("box", "changes", b"another one")
        old.ask("delete_object", Bucket="box", Key="goes")
        old.create("comes")
        old.put("comes", "k")
        assert "secret" not in run()
    assert new.keys("box") == {"changes": 11, "ours": 5, "stays": 5} and new.keys("comes") == {"k": 5}


def test_an_object_that_the_target_had_before_is_kept_and_reported(
    old: Store, new: Store, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: an object that was here before the import is reported and kept, although the source's is newer. An imported one
    is replaced when it changes at the source."""
    new.create("box")
    new.put("box", "own", b"of a client")
    new.port.run(asyncio.sleep(5))
    old.create("box")
    old.port.run(asyncio.sleep(10))
    for key in ("own", "taken"):
        old.put("box", key)
    assert moved(old, new, "box") == 7
    assert "box/own: box has an object of its own" in capsys.readouterr().err
    old.port.run(asyncio.sleep(10))
    old.put("box", "taken", b"another one")
    assert moved(old, new, "box") == 7
    assert new.keys("box") == {"own": 11, "taken": 11}
    assert new.ask("get_object", Bucket="box", Key="own")["Body"].read() == b"of a client"


def test_an_object_deleted_at_the_target_returns_only_if_the_source_changes_it(
    old: Store, new: Store
) -> None:
    """Goal: with --follow, an object deleted here is not imported again unless it is stored anew at the source."""
    old.create("box")
    for key in ("gone", "anew"):
        old.put("box", key)
    with closing(Import(old.place, new.place, 2, None)) as work:
        for _ in range(2):
            work.run([("box", "box", "")])
        for key in ("gone", "anew"):
            new.ask("delete_object", Bucket="box", Key=key)
        for _ in range(2):
            work.run([("box", "box", "")])
            assert new.keys("box") == {}
        old.put("box", "anew", b"another one")
        work.run([("box", "box", "")])
    assert new.keys("box") == {"anew": 11}


@pytest.mark.parametrize("failing", [1, pytest.param(30, marks=pytest.mark.slow)])
def test_an_object_deleted_at_the_target_right_after_its_copy_stays_deleted(
    old: Store, new: Store, failing: int
) -> None:
    """Goal: an object that is deleted here right after the pass that copied it stays deleted, also if that pass gave up.
    Objects that the pass failed to copy are imported, as is one that the source deletes and stores again."""
    old.create("box")
    late = [f"late-{number}" for number in range(failing)]
    for key in ("gone", *late):
        old.put("box", key)

    def fail(method: str, path: str) -> None:
        if path.startswith("/box/late"):
            raise EndpointConnectionError(endpoint_url="http://old")

    old.meddle = fail
    with closing(Import(old.place, new.place, 1, None)) as work:
        work.run([("box", "box", "")])
        assert set(new.keys("box")) == {"gone"}
        new.ask("delete_object", Bucket="box", Key="gone")
        old.meddle = lambda method, path: None
        for _ in range(2):
            work.run([("box", "box", "")])
            assert set(new.keys("box")) == set(late)
        old.ask("delete_object", Bucket="box", Key="gone")
        work.run([("box", "box", "")])
        old.put("box", "gone")
        work.run([("box", "box", "")])
    assert "gone" in new.keys("box")


def test_new_versions_are_imported_although_the_source_has_removed_old_ones(old: Store, new: Store) -> None:
    """Goal: new versions of a key are imported, although the source has deleted old ones meanwhile."""
    old.create("box")
    old.ask("put_bucket_versioning", Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    for body in (b"1", b"22", b"333"):
        old.put("box", "k", body)
    assert moved(old, new, "box") == 0
    found = old.ask("list_object_versions", Bucket="box")["Versions"]
    for one in found[1:]:
        old.ask("delete_object", Bucket="box", Key="k", VersionId=one["VersionId"])
    old.put("box", "k", b"4444")
    assert moved(old, new, "box") == 7  # the old ones are kept, and reported
    found = new.ask("list_object_versions", Bucket="box")["Versions"]
    assert [one["Size"] for one in found] == [4, 3, 2, 1]


def _write(store: Store, sizes: str) -> None:
    """Add a version of box/k for each digit, of that size, and a delete marker for each "-"."""
    for size in sizes:
        store.port.run(asyncio.sleep(1))
        if size == "-":
            store.ask("delete_object", Bucket="box", Key="k")
        else:
            store.put("box", "k", bytes(int(size)))


def _history(store: Store) -> list[Version]:
    return dict(histories(store.place, "box", "k", versions=True))["k"]


@pytest.mark.parametrize(
    ("first", "kept", "added", "of_client", "follow", "expected"),
    [
        ("12", 1, "", "", True, "121"),
        pytest.param("12", 0, "1", "", True, "121", marks=pytest.mark.slow),
        pytest.param("1-2", 0, "-", "", True, "1-2-", marks=pytest.mark.slow),
        pytest.param("1-", 1, "", "", True, "1-1", marks=pytest.mark.slow),
        ("12", 1, "", "3", True, "123"),
        pytest.param("12", 1, "", "-", True, "12-", marks=pytest.mark.slow),
        pytest.param("12", 2, "", "2", True, "122", marks=pytest.mark.slow),
        pytest.param("12", 0, "1", "", False, "121", marks=pytest.mark.slow),
        pytest.param("12", 1, "", "", False, "12", marks=pytest.mark.slow),
    ],
)
def test_a_rollback_at_the_source_is_imported_once_unless_a_client_may_have_written(
    old: Store, new: Store, first: str, kept: int, added: str, of_client: str, follow: bool, expected: str
) -> None:  # fmt: skip
    """Goal: if the source returns to an earlier state, that state is added here, once. A client's version stays current.
    No version is removed, so the key is reported."""
    old.create("box")
    old.ask("put_bucket_versioning", Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    old.put("box", "other")
    _write(old, first)
    new.port.run(asyncio.sleep(10))
    with closing(Import(old.place, new.place, 2, None)) as work:
        assert work.run([("box", "box", "")]) == 0
        for version in _history(old)[kept:]:
            old.ask("delete_object", Bucket="box", Key="k", VersionId=version.id)
        old.port.run(asyncio.sleep(20))
        _write(old, added)
        new.port.run(asyncio.sleep(20))
        _write(new, of_client)
        for _ in range(2):
            assert (work.run([("box", "box", "")]) if follow else moved(old, new, "box")) == 7
            assert "".join("-" if one.marker else str(one.size) for one in _history(new)) == expected


def test_metadata_of_the_largest_allowed_size_is_kept_whole(old: Store, new: Store) -> None:
    """Goal: an object with the largest allowed metadata keeps all of it."""
    old.create("box")
    told = {"a": "x" * 2047}
    old.put("box", "k", Metadata=told)
    assert moved(old, new, "box") == 0
    assert new.ask("head_object", Bucket="box", Key="k")["Metadata"] == told


def test_a_bucket_that_cannot_be_read_is_reported_and_the_others_are_imported(
    old: Store, new: Store, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: a bucket that cannot be imported is reported, and the others are imported."""
    old.create("good", "secret")
    old.put("good", "k")
    denied = b"<Error><Code>AccessDenied</Code><Message>No \x1b[2J</Message></Error>".replace(
        b"\x1b", b"&#27;"
    )
    old.meddle = lambda method, path: (403, denied) if path.startswith("/secret") else None
    assert moved(old, new) == 7
    said = capsys.readouterr().err
    assert "secret: " in said and "imported 1 object" in said and "\x1b" not in said
    assert new.keys("good") == {"k": 5}


def test_after_the_source_failed_the_next_run_copies_only_missing_objects(old: Store, new: Store) -> None:
    """Goal: if the source fails during an import, the next run copies only the missing objects."""
    old.create("box")
    for number in range(12):
        old.put("box", f"{number:02}")
    left = iter(range(14))

    def dies(method: str, path: str) -> None:
        if path.startswith("/box/") and next(left, None) is None:
            raise EndpointConnectionError(endpoint_url="http://old")

    old.meddle = dies
    assert moved(old, new, "box") != 0
    part = len(new.keys("box"))
    assert 0 < part < 12
    old.meddle = lambda method, path: None
    before = new.copied
    assert moved(old, new, "box") == 0
    assert len(new.keys("box")) == 12 and new.copied - before == 12 - part


def test_an_import_succeeds_although_the_source_throttles_most_requests(old: Store, new: Store) -> None:
    """Goal: an import succeeds although the source answers most requests with SlowDown."""
    old.create("box")
    old.put("box", "k")
    busy = b"<Error><Code>SlowDown</Code><Message>Please</Message></Error>"
    calls = iter(range(10**6))
    old.meddle = lambda method, path: (503, busy) if next(calls) % 8 else None
    assert moved(old, new, "box") == 0 and new.keys("box") == {"k": 5}


def test_all_requests_to_a_store_wait_as_long_as_it_asks(old: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    old.create("box")
    now_s, heard, waits = [0.0], [], []

    def throttle(method: str, path: str) -> Any:
        heard.append(now_s[0])
        return (
            (503, b"<Error><Code>SlowDown</Code></Error>", {"Retry-After": "45"}) if now_s[0] < 45 else None
        )

    def wait(seconds: float) -> None:
        waits.append(seconds)
        end_s = now_s[0] + seconds
        if len(waits) == 1:
            old.keys("box")  # as another thread would meanwhile
        now_s[0] = max(now_s[0], end_s)

    monkeypatch.setattr("tools.importing.places.time", SimpleNamespace(monotonic=lambda: now_s[0]))
    monkeypatch.setattr(old.place, "_pause", SharedPause())
    monkeypatch.setattr(old.place._stopped, "wait", wait)
    old.meddle = throttle
    assert old.keys("box") == {} and heard == [0, 45, 45]


def test_an_object_that_changes_during_its_copy_is_imported_in_its_latest_state(
    old: Store, new: Store
) -> None:
    """Goal: an object that changes while it is copied is imported in its latest state, and one that is deleted is not
    imported."""
    old.create("box")
    for key in ("changes", "goes"):
        old.put("box", key)
    changed: list[str] = []

    def change(method: str, path: str) -> None:
        if method == "GET" and re.match("/box/(changes|goes)", path) and path not in changed:
            changed.append(path)
            if "changes" in path:
                old.put("box", "changes", b"another one")
            else:
                old.ask("delete_object", Bucket="box", Key="goes")

    old.meddle = change
    assert moved(old, new, "box") == 0
    assert new.keys("box") == {"changes": 11}


def _large(store: Store, **options: Any) -> Json:
    """Store an object of three parts; return its ETag, size and checksums."""
    into = {"Bucket": "box", "Key": "large"}
    algorithm = {"ChecksumAlgorithm": options["ChecksumAlgorithm"]} if options else {}
    upload = store.ask("create_multipart_upload", **into, **options)["UploadId"]
    parts = []
    for number, size in enumerate((5 * MIB, 5 * MIB, 1), 1):
        body = BytesIO(os.urandom(size))
        told = store.ask("upload_part", **into, **algorithm, UploadId=upload, PartNumber=number, Body=body)
        sums = {name: value for name, value in told.items() if name.startswith("Checksum")}
        parts.append({"PartNumber": number, "ETag": told["ETag"]} | sums)
    store.ask("complete_multipart_upload", **into, UploadId=upload, MultipartUpload={"Parts": parts})
    return _known(store)


def _known(store: Store) -> Json:
    """Length, ETag and checksums of the object `large`."""
    found = store.ask("head_object", Bucket="box", Key="large", ChecksumMode="ENABLED")
    return {
        name: value
        for name, value in found.items()
        if name in ("ETag", "ContentLength") or "Checksum" in name
    }


def test_an_object_in_parts_keeps_its_etag_and_checksum(old: Store, new: Store) -> None:
    """Goal: an imported object in parts has the same ETag, checksum and type of checksum."""
    old.create("box")
    known = _large(old, ChecksumAlgorithm="SHA256", ChecksumType="COMPOSITE")
    assert known["ChecksumSHA256"].endswith("-3")
    assert moved(old, new, "box") == 0 and _known(new) == known


@pytest.mark.slow
def test_an_object_is_copied_whole_if_the_source_reports_no_number_of_parts(old: Store, new: Store) -> None:
    """Goal: an object is copied whole if the source does not report its number of parts."""
    old.create("box")
    _large(old)
    old.meddle = lambda method, path: (200, b"", {"content-length": "2"}) if "partNumber" in path else None
    assert moved(old, new, "box") == 0
    bodies = [store.ask("get_object", Bucket="box", Key="large")["Body"].read() for store in (old, new)]
    assert bodies[0] == bodies[1]


@pytest.mark.slow
def test_an_object_with_a_nonstandard_etag_is_imported_and_later_recognised(old: Store, new: Store) -> None:
    """Goal: an object whose ETag the source made by its own rule is imported, and recognised in the next run."""
    old.create("box")
    known = _large(old)
    real = old.port.ask

    def odd(method: str, target: str, headers: Any = None, body: bytes = b"") -> Any:
        headers = {name: value.replace("odd-3", known["ETag"].strip('"')) for name, value in headers.items()}
        answer = real(method, target, headers, body)
        told = {name: value.replace(known["ETag"], '"odd-3"') for name, value in answer.headers.items()}
        listed = (
            answer.body.replace(known["ETag"].strip('"').encode(), b"odd-3")
            if len(answer.body) < MIB
            else answer.body
        )
        if method != "HEAD":
            told["content-length"] = str(len(listed))
        return answer._replace(headers=told, body=listed)

    old.port.ask = odd  # type: ignore[method-assign]
    assert moved(old, new, "box") == 0
    assert new.ask("head_object", Bucket="box", Key="large")["Metadata"][ETAG] == "odd-3"
    before = new.copied
    assert moved(old, new, "box") == 0 and new.copied == before
    with closing(Import(old.place, new.place, 2, None)) as work:
        assert work.run([("box", "box", "")], []) == 0
        old.ask("delete_object", Bucket="box", Key="large")
        assert work.run([("box", "box", "")]) == 0 and new.keys("box") == {}


def test_a_clients_write_that_races_with_the_import_is_kept(old: Store, new: Store) -> None:
    """Goal: if a client stores an object at the moment in which the import replaces or deletes the former one, the client's
    object stays."""
    keys = ("changes", "comes", "goes")
    old.create("box")
    for key in ("changes", "goes"):
        old.put("box", key)
    with closing(Import(old.place, new.place, 2, None)) as work:
        assert work.run([("box", "box", "")], []) == 0
        for key in ("changes", "comes"):
            old.put("box", key, b"newer")
        old.ask("delete_object", Bucket="box", Key="goes")
        new.port.run(asyncio.sleep(60))
        waiting = set(keys)

        def client(method: str, path: str) -> None:
            key = path.rpartition("/")[2]
            if method in ("PUT", "DELETE") and key in waiting:
                waiting.remove(key)
                new.put("box", key, b"of a client")

        new.meddle = client
        assert work.run([("box", "box", "")]) == 7 and not waiting
    assert new.keys("box") == dict.fromkeys(keys, 11)


def test_unexpired_retention_legal_holds_and_default_retention_are_imported(
    old: Store, new: Store, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: retention and legal holds are imported, except expired ones, as is the bucket's default retention."""
    old.ask("create_bucket", Bucket="box", ObjectLockEnabledForBucket=True)
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=400)
    old.put("box", "kept", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
    old.put("box", "held", ObjectLockLegalHoldStatus="ON")
    over = datetime.now(UTC) - timedelta(days=3)  # the clocks of the ports are some weeks behind
    old.put("box", "over", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=over)
    old.ask("put_object_lock_configuration", Bucket="box", ObjectLockConfiguration=rule)
    assert moved(old, new, "box") == 0
    heads = {key: new.ask("head_object", Bucket="box", Key=key) for key in ("kept", "held", "over")}
    assert (heads["kept"]["ObjectLockMode"], heads["kept"]["ObjectLockRetainUntilDate"]) == (
        "COMPLIANCE",
        until,
    )
    assert heads["held"]["ObjectLockLegalHoldStatus"] == "ON"
    assert "ObjectLockMode" not in heads["over"] and "ObjectLockMode" not in heads["held"]
    assert new.ask("get_object_lock_configuration", Bucket="box")["ObjectLockConfiguration"] == rule
    new.create("plain")
    new.put("plain", "own")
    work = Import(old.place, new.place, 2, None)
    assert work.run([("box", "plain", "")], []) == 7 and len(new.keys("plain")) == 4
    work.close()
    assert "retention and legal holds: plain has no object lock" in capsys.readouterr().err


@pytest.mark.parametrize("failing", only(["/box/"], ["/box?versions"]))
def test_default_retention_is_copied_by_a_later_pass_if_the_first_one_fails(
    old: Store, new: Store, capsys: pytest.CaptureFixture[str], failing: str
) -> None:
    """Goal: if the first pass gives up on the objects or cannot list them, a later one copies the default retention,
    after the objects. A setting that cannot be copied is still reported, once."""
    old.ask("create_bucket", Bucket="box", ObjectLockEnabledForBucket=True)
    for number in range(12):
        old.put("box", f"{number}")
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
    old.ask("put_object_lock_configuration", Bucket="box", ObjectLockConfiguration=rule)

    def fail(method: str, path: str) -> Any:
        if path.startswith(failing):
            raise EndpointConnectionError(endpoint_url="http://old")
        return (403, b"<Error><Code>AccessDenied</Code></Error>") if "?cors" in path else None

    old.meddle = fail
    with closing(Import(old.place, new.place, 2, None)) as work:
        with suppress(Unavailable):
            work.run([("box", "box", "")], [])
        assert new.keys("box") == {}
        old.meddle = lambda method, path: None
        work.run([("box", "box", "")])
    assert capsys.readouterr().err.count("box: not copied: cors") == 1
    assert new.ask("get_object_lock_configuration", Bucket="box")["ObjectLockConfiguration"] == rule
    assert "ObjectLockMode" not in new.ask("head_object", Bucket="box", Key="0")


def test_an_unreachable_store_fails_after_only_the_retries_of_boto3(old: Store) -> None:
    """Goal: an address without a server fails after boto3's own retries. The import waits only for stores that have
    answered."""
    tries: list[str] = []

    def refuse(method: str, path: str) -> None:
        tries.append(path)
        raise EndpointConnectionError(endpoint_url="http://old")

    old.meddle = refuse
    with pytest.raises(Unavailable, match="http://old"):
        buckets_of(old.place)
    assert len(tries) <= 5


def test_the_error_for_clock_skew_says_to_set_the_clocks(old: Store) -> None:
    """Goal: if the clocks differ too much, the error says to set them."""
    skewed = (
        b"<Error><Code>RequestTimeTooSkewed</Code><Message>The difference is too large.</Message></Error>"
    )
    old.meddle = lambda method, path: (403, skewed)
    with pytest.raises(AtollError, match="set them"):
        buckets_of(old.place)


def test_a_source_that_lists_keys_in_another_order_is_refused(old: Store, new: Store) -> None:
    """Goal: a source whose listings have another order is refused, as the import compares sorted listings."""
    old.create("box")
    listed = b"".join(
        b"<Contents><Key>%s</Key><Size>1</Size><ETag>a</ETag><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        % key
        for key in (b"b", b"a")
    )
    page = b"<ListBucketResult><IsTruncated>false</IsTruncated>%s</ListBucketResult>" % listed
    old.meddle = lambda method, path: (200, page) if "list-type" in path else None
    with pytest.raises(Invalid, match="another order"):
        moved(old, new, "box")


def test_a_stopped_connection_refuses_further_requests() -> None:
    """Goal: after `Place.stop`, by which an import is interrupted, a request raises Unavailable."""
    place = Place(["http://inside.invalid"], ACCESS_KEY, SECRET_KEY, jobs=1)
    place.stop()
    with pytest.raises(Unavailable, match="interrupted"):
        place.ask("list_buckets")


def test_an_interrupted_copy_in_parts_leaves_no_unfinished_upload(old: Store, new: Store) -> None:
    """Goal: an upload is aborted although the target was stopped, as it is by Ctrl-C and by giving up."""
    old.create("box")
    _large(old)
    new.meddle = lambda method, path: new.place.stop() if "partNumber=1" in path else None
    assert moved(old, new, "box") != 0
    assert new.copied == 1 and not new.ask("list_multipart_uploads", Bucket="box").get("Uploads")


def test_only_the_imported_bucket_is_renamed_in_its_policy() -> None:
    """Goal: a policy's ARNs of other buckets stay as they are, even if their names begin with that of the imported one."""

    def policy(*names: str) -> list[Json]:
        return [{"Resource": [f"arn:aws:s3:::{name}" for name in names]}]

    others = ("photos-backup/*", "photos.old", "photos2", "other/arn:aws:s3:::photos")
    found = renamed(policy("photos", "photos/*", "photos*", *others), "photos", "pics")
    assert found == policy("pics", "pics/*", "pics*", *others)
