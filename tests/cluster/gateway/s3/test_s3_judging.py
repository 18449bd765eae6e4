"""Policies and ACLs judge what a request really does (ACCESS-2, ACCESS-3)."""

import itertools
import json
from functools import partial
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import boto3
import pytest
from botocore import UNSIGNED
from botocore.config import Config

from peer.identity.access.rules import POLICY, PRINCIPALS
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.inside import SimS3
from tests.support.s3.world import boto, refusal, repeat_next

DENIED = (403, "AccessDenied")
ARN = "arn:aws:s3:::"
_numbers = itertools.count(1)


@pytest.fixture(scope="module")
def other(cluster: ClusterWorld) -> Any:
    """A client of another tenant."""
    assert cluster.call("POST", "/v1/users", b'{"name": "judged"}').status == 201
    made = cluster.call("POST", "/v1/keys", b'{"user": "judged"}').json
    return boto(cluster, 2, key=(made["access_key"], made["secret_key"]))


@pytest.fixture
def box(s3: Any, box: str) -> str:
    """A new bucket with the object `a`."""
    s3.put_object(Bucket=box, Key="a", Body=b"hello")
    return box


def rule(effect: str, *actions: str, **conditions: dict[str, Any]) -> dict[str, Any]:
    return {
        "Effect": effect,
        "Principal": "*",
        "Action": [f"s3:{one}" for one in actions],
        "Condition": conditions,
    }


def govern(s3: Any, box: str, *rules: dict[str, Any]) -> None:
    """Set a policy of these statements, each about the bucket and its objects."""
    statements = [one | {"Resource": [f"{ARN}{box}", f"{ARN}{box}/*"]} for one in rules]
    s3.put_bucket_policy(Bucket=box, Policy=json.dumps({"Statement": statements}))


def unsigned(
    cluster: ClusterWorld, method: str, target: str, headers: dict[str, str], body: bytes | None = None
) -> int:
    """Send a request without a signature, and return its status."""
    try:
        with urlopen(
            Request(f"{cluster.place(1).s3_url}/{target}", body, headers, method=method), timeout=60
        ) as answer:
            return int(answer.status)
    except HTTPError as error:
        with error:
            return error.code


def form(**fields: str) -> tuple[dict[str, str], bytes]:
    """The headers and the body of a form with these fields and a file."""
    parts = [
        f'--x\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
        for name, value in (fields | {"file": "theirs"}).items()
    ]
    return {"Content-Type": "multipart/form-data; boundary=x"}, f"{''.join(parts)}--x--\r\n".encode()


def in_parts(client: Any, box: str, key: str, **begin: str) -> None:
    """Store an object as an upload of one part."""
    upload = {"Bucket": box, "Key": key}
    upload["UploadId"] = client.create_multipart_upload(**upload, **begin)["UploadId"]
    etag = client.upload_part(**upload, PartNumber=1, Body=b"theirs")["ETag"]
    client.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})


def test_annotations_are_shown_to_those_who_may_read_the_object(s3: Any, other: Any, box: str) -> None:
    calls = (other.list_object_annotations, partial(other.get_object_annotation, AnnotationName="n"))
    assert {refusal(call, Bucket=box, Key=key) for call in calls for key in ("a", "none")} == {DENIED}
    govern(s3, box, rule("Allow", "GetObject"))
    assert other.list_object_annotations(Bucket=box, Key="a")["AnnotationCount"] == 0
    assert refusal(calls[1], Bucket=box, Key="a") == (404, "NoSuchAnnotation")
    for call in calls:
        assert refusal(call, Bucket=box, Key="none") == DENIED, (
            "only who may list learns that a key is missing"
        )
        assert refusal(call, Bucket=box, Key="a", VersionId="null") == DENIED


def test_a_statement_that_never_applies_is_refused_but_a_stored_one_stays() -> None:
    """Goal: a Deny that protects nothing is not accepted. A policy of an earlier version that has one keeps working."""
    useless = rule("Deny", "GetObject", "ListBucket") | {"Resource": f"{ARN}box"}
    text = json.dumps({"Statement": useless})
    with SimS3() as port:
        port.ask("PUT", "/box")
        answer = port.ask("PUT", "/box?policy", body=text.encode())
        assert (answer.status, answer.code) == (
            400,
            "MalformedPolicy",
        ) and f"{ARN}box/*".encode() in answer.body
        assert port.ask("GET", "/box?policy").status == 404
        port.run(port.objects.rights.change("box", {POLICY: text, PRINCIPALS: "{}"}))
        assert port.ask("GET", "/box?policy").body == text.encode()
        assert (port.ask("GET", "/box").status, port.ask("PUT", "/box/key").status) == (403, 200)


def test_only_the_buckets_tenant_handles_its_policy(s3: Any, anybody: Any, other: Any, box: str) -> None:
    """Goal: a policy that allows everything to everybody does not let them read, replace or delete it."""
    govern(s3, box, rule("Allow", "*"))
    text = s3.get_bucket_policy(Bucket=box)["Policy"]
    for client in (anybody, other):
        assert refusal(client.put_bucket_policy, Bucket=box, Policy=f"{text} ") == (405, "MethodNotAllowed")
        assert refusal(client.get_bucket_policy, Bucket=box) == (405, "MethodNotAllowed")
        assert refusal(client.delete_bucket_policy, Bucket=box) == (405, "MethodNotAllowed")
    assert s3.get_bucket_policy(Bucket=box)["Policy"] == text


def test_replacing_the_headers_of_an_answer_needs_a_signature(
    s3: Any, anybody: Any, other: Any, box: str
) -> None:
    """Goal: a plain link cannot have a public file served as a page, or with any other header."""
    s3.put_object_acl(Bucket=box, Key="a", ACL="public-read")
    for name in ("ContentType", "ContentDisposition", "ContentEncoding", "ContentLanguage", "CacheControl"):
        asked = {"Bucket": box, "Key": "a", f"Response{name}": "text/html"}
        assert refusal(anybody.get_object, **asked) == (400, "InvalidRequest")
        assert refusal(anybody.head_object, **asked)[0] == 400
        assert other.head_object(**asked)[name] == "text/html"


def test_a_public_acl_lets_nobody_replace_or_delete_the_objects_of_others(
    cluster: ClusterWorld, s3: Any, anybody: Any, other: Any, box: str
) -> None:
    """ACCESS-2: by a put, a copy, an upload in parts, a form, a deletion or a bulk deletion."""
    s3.put_bucket_acl(Bucket=box, ACL="public-read-write")
    s3.put_object(Bucket=box, Key="open", ACL="public-read")
    one = {"Bucket": box, "Key": "a"}
    for client in (anybody, other):
        assert refusal(client.put_object, **one, Body=b"theirs") == DENIED
        assert refusal(client.put_object, **one, IfMatch="*") == DENIED
        assert refusal(client.copy_object, **one, CopySource=f"{box}/open") == DENIED
        assert refusal(in_parts, client=client, box=box, key="a") == DENIED
        assert refusal(client.delete_object, **one) == DENIED
        errors = client.delete_objects(Bucket=box, Delete={"Objects": [{"Key": "a"}]})["Errors"]
        assert [error["Code"] for error in errors] == ["AccessDenied"]
    assert unsigned(cluster, "POST", box, *form(key="a")) == 403
    assert s3.get_object(**one)["Body"].read() == b"hello"

    in_parts(anybody, box, "nobody's")
    assert refusal(other.delete_object, Bucket=box, Key="nobody's") == DENIED
    in_parts(other, box, "theirs")
    assert refusal(anybody.delete_object, Bucket=box, Key="theirs") == DENIED
    other.put_object(Bucket=box, Key="theirs")
    other.delete_object(Bucket=box, Key="theirs")
    govern(s3, box, rule("Allow", "PutObject", StringEquals={"s3:RequestObjectTag/kind": "x"}))
    assert refusal(anybody.copy_object, **one, CopySource=f"{box}/open") == DENIED
    anybody.put_object(**one, Tagging="kind=x")  # a policy's Allow has no such limit


def test_a_stranger_can_repeat_a_put_whose_answer_was_lost(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """Goal: the object of the first try does not count as one that the second would replace."""
    s3.put_bucket_acl(Bucket=box, ACL="public-read-write")
    config = Config(signature_version=UNSIGNED)
    client = boto3.client("s3", endpoint_url=cluster.place(1).s3_url, region_name="us-east-1", config=config)
    repeat_next(client, "PutObject")
    assert len({client.put_object(Bucket=box, Key="new", Body=b"x")["ETag"] for _ in range(2)}) == 1


def test_a_public_acl_gives_no_access_to_the_uploads_of_others(
    s3: Any, anybody: Any, other: Any, box: str
) -> None:
    """ACCESS-2: the uploads of the root key name no user, and still are not those of senders without a signature."""
    s3.put_bucket_acl(Bucket=box, ACL="public-read-write")
    upload = {"Bucket": box, "Key": "large"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]}
    for client in (anybody, other):
        assert refusal(client.upload_part, **upload, PartNumber=1) == DENIED
        assert refusal(client.list_parts, **upload) == DENIED
        assert refusal(client.complete_multipart_upload, **upload, MultipartUpload=parts) == DENIED
        assert refusal(client.abort_multipart_upload, **upload) == DENIED
    s3.complete_multipart_upload(**upload, MultipartUpload=parts)


def test_attributes_need_the_right_to_read_the_object(s3: Any, anybody: Any, box: str) -> None:
    """Goal: GetObjectAttributes needs its own action and GetObject; with a version, both for versions."""
    asked = {"Bucket": box, "Key": "a", "ObjectAttributes": ["ObjectSize"]}
    for name, version in (("GetObject", {}), ("GetObjectVersion", {"VersionId": "null"})):
        for denied in (name, f"{name}Attributes"):
            govern(s3, box, rule("Deny", denied))
            assert refusal(s3.get_object_attributes, **asked, **version) == DENIED
        govern(s3, box, rule("Allow", name, f"{name}Attributes"))
        assert anybody.get_object_attributes(**asked, **version)["ObjectSize"] == 5


def test_a_read_shows_lock_and_tags_only_to_those_who_may_get_them(s3: Any, anybody: Any) -> None:
    """Goal: the headers of GET and HEAD do not tell what GetObjectRetention and its like would refuse."""
    one = {"Bucket": f"s3-judging-{next(_numbers)}", "Key": "a"}
    s3.create_bucket(Bucket=one["Bucket"], ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": "2099-01-01"}
    s3.put_object(**one, **lock, ObjectLockLegalHoldStatus="ON", Tagging="a=b")
    for action, shown in (
        ("GetObjectRetention", set(lock)),
        ("GetObjectLegalHold", {"ObjectLockLegalHoldStatus"}),
        ("GetObjectTagging", {"TagCount"}),
    ):
        govern(s3, one["Bucket"], rule("Allow", "GetObject", action))
        assert {name for name in anybody.get_object(**one) if name.startswith(("ObjectLock", "Tag"))} == shown


def test_conditions_on_tags_are_judged_by_the_tags_that_are_stored(s3: Any, box: str) -> None:
    """ACCESS-3: in copies with either directive, in uploads in parts, and in PutObjectTagging."""
    s3.put_object(Bucket=box, Key="tagged", Tagging="kind=x")
    begun = {"Bucket": box, "Key": "before"}
    begun["UploadId"] = s3.create_multipart_upload(**begun)["UploadId"]
    govern(s3, box, rule("Deny", "PutObject*", StringNotEquals={"s3:RequestObjectTag/kind": "x"}))
    copy = {"Bucket": box, "Key": "copy"}
    assert refusal(s3.copy_object, **copy, CopySource=f"{box}/a", Tagging="kind=x") == DENIED
    assert refusal(s3.copy_object, **copy, CopySource=f"{box}/tagged", TaggingDirective="REPLACE") == DENIED
    s3.copy_object(**copy, CopySource=f"{box}/a", Tagging="kind=x", TaggingDirective="REPLACE")
    s3.copy_object(**copy, CopySource=f"{box}/tagged")
    assert refusal(s3.upload_part, **begun, PartNumber=1) == DENIED
    in_parts(s3, box, "parts", Tagging="kind=x")
    s3.put_object_tagging(**copy, Tagging={"TagSet": [{"Key": "kind", "Value": "x"}]})
    for tags in ([], [{"Key": "kind", "Value": "y"}]):
        assert refusal(s3.put_object_tagging, **copy, Tagging={"TagSet": tags}) == DENIED
    govern(s3, box, rule("Deny", "PutObjectTagging"))
    assert refusal(s3.copy_object, **copy, CopySource=f"{box}/tagged") == DENIED
    s3.copy_object(**copy, CopySource=f"{box}/a")


def test_conditions_on_the_acl_are_judged_by_the_acl_that_is_stored(s3: Any, other: Any, box: str) -> None:
    """ACCESS-3: an ACL in XML does not get around a Deny, and parts count by the beginning of their upload."""
    s3.put_object(Bucket=box, Key="open", ACL="public-read")
    told = s3.get_object_acl(Bucket=box, Key="open")
    public = {"Owner": told["Owner"], "Grants": told["Grants"]}
    govern(
        s3,
        box,
        rule("Deny", "Put*Acl", StringEquals={"s3:x-amz-acl": "public-read"}),
        rule("Allow", "PutObject*", StringEquals={"s3:x-amz-acl": "bucket-owner-full-control"}),
    )
    assert refusal(s3.put_object_acl, Bucket=box, Key="a", AccessControlPolicy=public) == DENIED
    assert refusal(s3.put_bucket_acl, Bucket=box, AccessControlPolicy=public) == DENIED
    s3.put_object_acl(Bucket=box, Key="open", AccessControlPolicy=public | {"Grants": told["Grants"][1:]})
    in_parts(other, box, "parts", ACL="bucket-owner-full-control")
    assert refusal(other.create_multipart_upload, Bucket=box, Key="parts") == DENIED


def test_ignored_headers_and_parameters_meet_no_condition(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """ACCESS-3: adding what an operation accepts and ignores opens nothing."""
    digest = "0" * 64
    govern(
        s3,
        box,
        rule("Allow", "*", StringEquals={"s3:x-amz-acl": "private"}),
        rule("Allow", "*", StringEquals={"s3:x-amz-storage-class": "STANDARD"}),
        rule("Allow", "*", StringEquals={"s3:prefix": "open/"}),
        rule("Allow", "PutObject", StringEquals={"s3:x-amz-content-sha256": digest}),
    )
    for headers in ({"x-amz-acl": "private"}, {"x-amz-storage-class": "STANDARD"}):
        assert unsigned(cluster, "PUT", f"{box}/new", headers, b"") == 200
        assert [unsigned(cluster, method, f"{box}/a", headers) for method in ("GET", "DELETE")] == [403, 403]
    assert [unsigned(cluster, "GET", f"{box}{key}?prefix=open/", {}) for key in ("", "/a")] == [200, 403]
    assert unsigned(cluster, "POST", box, *form(**{"key": "new", "x-amz-content-sha256": digest})) == 403


def test_a_form_is_judged_by_the_referer_of_its_request(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """Goal: conditions on the headers of HTTP see those of a form's request, not its fields."""
    govern(
        s3,
        box,
        rule("Allow", "PutObject"),
        rule("Deny", "PutObject", StringLike={"aws:Referer": "*.invalid/"}),
    )
    headers, body = form(key="new")
    assert unsigned(cluster, "POST", box, headers | {"Referer": "https://a.invalid/"}, body) == 403
    assert unsigned(cluster, "POST", box, headers, body) == 204


@pytest.mark.parametrize("pattern", ["box/se cret*", "/box/se%20cret*"])
def test_a_condition_on_the_source_of_a_copy_holds_for_every_spelling(pattern: str) -> None:
    """ACCESS-3: a leading slash or another percent-encoding, in the header or in the policy, changes nothing."""
    denial = rule("Deny", "PutObject", StringLike={"s3:x-amz-copy-source": pattern}) | {
        "Resource": f"{ARN}box/*"
    }
    with SimS3() as port:
        for target in ("/box", "/box/se%20cret", "/box/open"):
            assert port.ask("PUT", target).status == 200
        assert port.ask("PUT", "/box?policy", body=json.dumps({"Statement": denial}).encode()).status == 204
        for source in ("box/se%20cret", "/box/se%20cret", "box/%73e%20cret", "box/se cret", "/box/open"):
            status = port.ask("PUT", "/box/copy", {"x-amz-copy-source": source}).status
            assert status == (200 if "open" in source else 403), source
