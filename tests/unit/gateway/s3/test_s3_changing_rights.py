"""A request during which its bucket's rights change gets the answer of the old or the new rights, and never 503."""

import itertools
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import pytest

from atoll.errors import Unavailable
from peer.gateway.s3.routes import BUCKET, OBJECT, Operation
from peer.identity.access.rules import ENFORCED, OWNERSHIP, POLICY
from peer.objects.callers import JUDGED, as_system
from peer.objects.commit import CommitResult
from peer.objects.conditions import undecided
from peer.objects.heads import ACL
from peer.objects.multipart.completion import Completion
from peer.objects.rights import NONE
from peer.objects.store import Objects
from tests.support.bare_parts import bare_objects
from tests.support.s3.inside import HOST, Answer, SimS3, request_of
from tests.support.s3.valid import BODIES, S3Port, valid

Rights = Mapping[str, str | None]


def policy(effect: str, *actions: str, on: str = "box/*") -> Rights:
    statement = {"Effect": effect, "Principal": "*", "Action": [f"s3:{action}" for action in actions]}
    return {POLICY: json.dumps({"Statement": [statement | {"Resource": f"arn:aws:s3:::{on}"}]})}


def unrelated(number: int) -> Rights:
    return policy("Deny", "PutObject", on=f"box/elsewhere-{number}/*")


def elsewhere(port: SimS3) -> Objects:
    """The same objects with caches of their own, as another peer has them."""
    return bare_objects(port.world.peers[0].replica, port.stores[0].chunks, port.stores[0].pool)


@contextmanager
def changing(port: SimS3, changes: dict[int, Rights]) -> Iterator[None]:
    """Make each change, and remove it from `changes`, before an allowed request looks its bucket up for the nth time."""
    find, count = port.objects.buckets.find, itertools.count()

    async def find_after_change(name: str, *, cached: bool = False) -> Any:
        if JUDGED.get() and (change := changes.pop(next(count), None)):
            with as_system():
                await port.objects.rights.change("box", change)
        return await find(name, cached=cached)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(port.objects.buckets, "find", find_after_change)
        yield


@pytest.fixture
def port() -> Iterator[SimS3]:
    with SimS3() as port:
        port.run(port.objects.buckets.create("box", 2))
        assert port.ask("PUT", "/box/a", body=b"old").status == 200
        yield port


def unsigned_put(port: SimS3, key: str) -> Answer:
    return port.send(request_of("PUT", f"/box/{key}", {"Host": HOST, "Content-Length": "3"}, b"new"))


def outcome(
    operation: Operation, changes: dict[int, Rights], unseen: Rights = NONE
) -> tuple[int, str, int, int]:
    """The answer to a valid request, and the numbers of versions and of uploads afterwards."""
    with S3Port() as place:
        port, request = place.port, place.real(valid(operation))
        port.run(elsewhere(port).rights.change("box", unseen))
        with changing(port, changes):
            answer = port.ask(request.method, request.target, dict(request.headers), request.body)
        versions, uploads = (
            port.ask("GET", f"/box?{of}").body.count(b"<Key>") for of in ("versions", "uploads")
        )
        return answer.status, answer.code, versions, uploads


def name_of(operation: Operation) -> str:
    return " ".join(
        (operation.method, "object" if operation in OBJECT else "bucket", *sorted(operation.needs))
    )


WRITES = [op for op in (*BUCKET, *OBJECT) if op.method == "POST" or (op.method == "PUT" and op in OBJECT)]
OTHERS = [pytest.param(op, marks=pytest.mark.slow) for op in (*BUCKET, *OBJECT) if op not in WRITES]


@pytest.mark.parametrize("operation", [*WRITES, *OTHERS], ids=name_of)
def test_a_policy_about_another_folder_changes_no_outcome(operation: Operation) -> None:
    usual = outcome(operation, {}, unrelated(9))
    assert usual[0] != 503
    for step in itertools.count():
        changes = {step + later: unrelated(later) for later in range(3)}
        seen = outcome(operation, changes, unrelated(9) if step else {})
        assert seen == usual, step
        if step in changes:
            break


@pytest.mark.parametrize("operation", [op for op in WRITES if "delete" not in op.needs], ids=name_of)
def test_a_write_whose_right_is_withdrawn_is_either_refused_or_done(operation: Operation) -> None:
    denied = policy("Deny", "*")
    done, refused = outcome(operation, {}), outcome(operation, {}, denied)
    assert refused[1] == "AccessDenied"
    for step in itertools.count():
        changes = {step: denied}
        seen = outcome(operation, changes)
        assert seen == refused or (step and seen == done), step
        if changes:
            break


COMPLETE = next(op for op in OBJECT if op.method == "POST" and "uploadId" in op.needs)


@pytest.mark.parametrize(
    ("step", "accepted", "statuses"),
    [("_store_part_list", False, (403, 204)), ("_commit", True, (200, 404)), ("_commit", False, (200, 404))],
    ids=["refused", "done", "done by an earlier try"],
)
def test_a_completion_cleans_up_after_its_right_is_withdrawn(
    step: str, statuses: tuple[int, int], accepted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An abort shows whether the upload is open (204), gone (404) or still claimed (503)."""
    original = getattr(Completion, step)

    async def then_withdraw(completion: Completion, *args: Any) -> Any:
        result = await original(completion, *args)
        await completion._claim.wait()
        with as_system():
            await elsewhere(port).rights.change("box", policy("Deny", "PutObject"))
        return CommitResult(result.head, None, accepted=accepted) if step == "_commit" else result

    with S3Port() as place:
        port, request = place.port, place.real(valid(COMPLETE))
        monkeypatch.setattr(Completion, step, then_withdraw)
        answer = port.ask("POST", request.target, dict(request.headers), request.body)
        assert (answer.status, port.ask("DELETE", request.target).status) == statuses


def test_an_error_after_the_commit_does_not_reopen_the_upload(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the client's retry would make a second version."""
    commit = Completion._commit

    async def done_before(*args: Any) -> CommitResult:
        return CommitResult((await commit(*args)).head, None, accepted=False)

    async def no_majority(*_: object) -> None:
        raise Unavailable("no majority")

    with S3Port() as place:
        port, request = place.port, place.real(valid(COMPLETE))
        with monkeypatch.context() as patch:
            patch.setattr(Completion, "_commit", done_before)
            patch.setattr("peer.objects.multipart.completion.made_by", no_majority)
            assert port.ask("POST", request.target, dict(request.headers), request.body).status == 503
        versions = port.ask("GET", "/box?versions").body
        assert port.ask("POST", request.target, dict(request.headers), request.body).status == 200
        assert port.ask("GET", "/box?versions").body == versions


@pytest.mark.parametrize("operation", [*WRITES, *OTHERS], ids=name_of)
def test_a_slow_body_changes_no_outcome(operation: Operation, monkeypatch: pytest.MonkeyPatch) -> None:
    usual = outcome(operation, {})
    monkeypatch.setattr("peer.gateway.http.context.SLOW_BODY_S", 0)
    assert outcome(operation, {}) == usual


def test_a_bucket_gets_the_tags_in_a_slow_body(port: SimS3, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("peer.gateway.http.context.SLOW_BODY_S", 0)
    tags = b"<Tags><Tag><Key>team</Key><Value>blue</Value></Tag></Tags>"
    body = b"<CreateBucketConfiguration>%s</CreateBucketConfiguration>" % tags
    assert port.ask("PUT", "/tagged", body=body).status == 200
    assert b"blue" in port.ask("GET", "/tagged?tagging").body


@pytest.mark.parametrize("copies", [False, True], ids=["put", "copy"])
@pytest.mark.parametrize(
    ("headers", "change", "status"),
    [
        ({"x-amz-acl": "public-read"}, policy("Deny", "PutObjectAcl"), 403),
        ({"x-amz-acl": "public-read"}, {OWNERSHIP: ENFORCED}, 400),
        ({"x-amz-tagging": "a=b"}, policy("Deny", "PutObjectTagging"), 403),
        ({"x-amz-object-lock-legal-hold": "ON"}, policy("Deny", "PutObjectLegalHold"), 403),
        ({"If-None-Match": '"guess"'}, policy("Deny", "GetObject", "ListBucket", on="box*"), 403),
    ],
)
def test_all_that_an_upload_asked_is_asked_again(
    headers: dict[str, str], change: Rights, status: int, copies: bool
) -> None:
    with S3Port() as place:
        port, body = place.port, b"" if copies else b"new"
        headers = headers | ({"x-amz-copy-source": "/box/b"} if copies else {})
        with changing(port, {1: unrelated(0)}):
            assert port.ask("PUT", "/box/allowed", headers, body).status == 200
        with changing(port, {1: change}):
            assert port.ask("PUT", "/box/refused", headers, body).status == status
        port.run(elsewhere(port).rights.change("box", dict.fromkeys(change)))
        assert port.ask("PUT", "/box/allowed", headers, body).status == 200
        assert port.ask("GET", "/box/refused").status == 404


@pytest.mark.parametrize(
    ("key", "narrows", "status"), [("a", True, 403), ("b", True, 200), ("a", False, 200)]
)
def test_the_rights_at_the_commit_decide_whether_a_stranger_replaces_an_object(
    port: SimS3, key: str, narrows: bool, status: int
) -> None:
    """An ACL allows only new objects (ACCESS-2), a policy any."""
    by_acl, by_policy = {ACL: "public-read-write", POLICY: None}, {ACL: None, **policy("Allow", "PutObject")}
    port.run(port.objects.rights.change("box", by_policy if narrows else by_acl))
    assert unsigned_put(port, "fills-the-cache").status == 200
    port.run(elsewhere(port).rights.change("box", by_acl if narrows else by_policy))
    assert unsigned_put(port, key).status == status
    assert port.ask("GET", f"/box/{key}").body == (b"new" if status == 200 else b"old")


def test_a_stranger_without_a_condition_is_told_to_slow_down_on_a_busy_key(port: SimS3) -> None:
    async def busy(*_: object) -> None:
        raise undecided()

    port.run(port.objects.rights.change("box", policy("Allow", "PutObject")))
    port.objects.write = busy
    assert unsigned_put(port, "a").code == "SlowDown"
    assert port.ask("PUT", "/box/a", {"If-Match": "*"}, b"new").code == "ConditionalRequestConflict"


def test_a_withdrawn_bypass_removes_no_retention() -> None:
    with S3Port() as place:
        port, bypass = place.port, {"x-amz-bypass-governance-retention": "true"}
        version = port.ask("HEAD", "/box/a").headers["x-amz-version-id"]
        listed = f"<Delete><Object><Key>a</Key><VersionId>{version}</VersionId></Object></Delete>".encode()
        for method, target, body in (
            ("PUT", "/box/a?retention", b"<Retention/>"),
            ("POST", "/box?delete", listed),
        ):
            port.run(port.objects.rights.change("box", {POLICY: None}))
            with changing(port, {0: policy("Deny", "BypassGovernanceRetention")}):
                assert port.ask(method, target, bypass, body).code == "AccessDenied"


def test_a_bulk_deletion_goes_on_with_the_keys_that_are_still_allowed(port: SimS3) -> None:
    assert port.ask("PUT", "/box?versioning", body=BODIES["versioning"].encode()).status == 200
    listed = "".join(f"<Object><Key>{key}</Key></Object>" for key in (*range(300), "a", "z"))
    with changing(port, {5: policy("Deny", "DeleteObject", on="box/a")}):
        answer = port.ask("POST", "/box?delete", body=f"<Delete>{listed}</Delete>".encode())
    assert re.findall(rb"<Error><Key>(\w+)</Key><Code>(\w+)", answer.body) == [(b"a", b"AccessDenied")]
    assert (
        answer.body.count(b"<Deleted>")
        == port.ask("GET", "/box?versions").body.count(b"<DeleteMarker>")
        == 301
    )
