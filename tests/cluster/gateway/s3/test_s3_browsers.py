"""Browsers and buckets: requests from pages of other sites (CORS), and uploads from HTML forms."""

import base64
import http.client
import itertools
import json
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.s3.world import boto, refusal

PAGE = "https://app.example.org"
_numbers = itertools.count(1)


def ask(
    cluster: ClusterWorld, method: str, path: str, headers: Mapping[str, str] = {}, body: bytes = b""
) -> Answer:
    """Send a plain request to the S3 port of another peer than the client's."""
    connection = http.client.HTTPConnection("127.0.0.1", cluster.place(1).port, timeout=60)
    connection.request(method, path, body=body, headers=dict(headers))
    response = connection.getresponse()
    found = Answer(response.status, {k.lower(): v for k, v in response.getheaders()}, response.read())
    connection.close()
    return found


# --- CORS


def test_a_request_with_an_origin_header_can_create_a_bucket(s3: Any) -> None:
    """Goal: a request with an Origin header can create a bucket, although that has no CORS rules yet."""
    name = f"s3-browsers-{next(_numbers)}"

    def add(request: Any, **_: Any) -> None:
        request.headers["Origin"] = PAGE

    s3.meta.events.register("before-send.s3.CreateBucket", add)
    try:
        s3.create_bucket(Bucket=name)
    finally:
        s3.meta.events.unregister("before-send.s3.CreateBucket", add)
    assert s3.head_bucket(Bucket=name)["ResponseMetadata"]["HTTPStatusCode"] == 200


def test_answers_carry_the_cors_headers_of_the_first_matching_rule(
    cluster: ClusterWorld, s3: Any, box: str
) -> None:
    """Goal: answers carry the CORS headers of the first matching rule, also with errors and large objects. Other origins get
    none."""
    rules = [
        {"AllowedOrigins": ["https://*.example.org"], "AllowedMethods": ["GET", "PUT"], "AllowedHeaders": ["x-amz-*"],
         "ExposeHeaders": ["ETag"], "MaxAgeSeconds": 60, "ID": "app"},
        {"AllowedOrigins": ["*"], "AllowedMethods": ["HEAD"]},
    ]  # fmt: skip
    wish = {"Origin": PAGE, "Access-Control-Request-Method": "PUT"}
    assert ask(cluster, "OPTIONS", f"/{box}/k", wish).status == 403
    s3.put_bucket_cors(Bucket=box, CORSConfiguration={"CORSRules": rules})
    assert s3.get_bucket_cors(Bucket=box)["CORSRules"] == rules
    told = ask(
        cluster, "OPTIONS", f"/{box}/k", wish | {"Access-Control-Request-Headers": "X-Amz-Date, x-amz-acl"}
    )
    assert told.status == 200
    assert told.headers["access-control-allow-origin"] == PAGE
    assert told.headers["access-control-allow-headers"] == "x-amz-date, x-amz-acl"
    assert told.headers["access-control-max-age"] == "60"
    for other in (
        wish | {"Access-Control-Request-Headers": "authorization"},
        wish | {"Origin": "https://example.com"},
        wish | {"Access-Control-Request-Method": "DELETE"},
    ):
        refused = ask(cluster, "OPTIONS", f"/{box}/k", other)
        assert refused.status == 403 and "access-control-allow-origin" not in refused.headers

    odd = wish | {"Origin": "https://\xff.example.org", "Access-Control-Request-Headers": "x-amz-\xe4"}
    assert ask(cluster, "OPTIONS", f"/{box}/k", odd).status == 403

    s3.put_object(Bucket=box, Key="k", Body=bytes(600_000))
    url = urlsplit(boto(cluster, 1).generate_presigned_url("get_object", {"Bucket": box, "Key": "k"}))
    got = ask(cluster, "GET", f"{url.path}?{url.query}", {"Origin": PAGE})
    assert len(got.body) == 600_000 and got.headers["access-control-expose-headers"] == "ETag"
    denied = ask(cluster, "GET", f"/{box}/k", {"Origin": PAGE})
    assert denied.status == 403 and denied.headers["access-control-allow-origin"] == PAGE
    anyone = ask(cluster, "HEAD", f"{url.path}", {"Origin": "null"})
    assert anyone.headers["access-control-allow-origin"] == "*"
    assert "vary" not in ask(cluster, "GET", f"{url.path}?{url.query}").headers

    s3.delete_bucket_cors(Bucket=box)
    assert ask(cluster, "OPTIONS", f"/{box}/k", wish).status == 403
    assert refusal(s3.get_bucket_cors, Bucket=box) == (404, "NoSuchCORSConfiguration")


# --- forms


def form(fields: Mapping[str, str], file: bytes, name: str = "cat.jpg") -> tuple[dict[str, str], bytes]:
    """The headers and body of a form as a browser sends it."""
    parts = [
        f'--x\r\nContent-Disposition: form-data; name="{key}"\r\n\r\n{value}\r\n'
        for key, value in fields.items()
    ]
    parts.append(f'--x\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\n\r\n')
    return {"Content-Type": "multipart/form-data; boundary=x"}, "".join(
        parts
    ).encode() + file + b"\r\n--x--\r\n"


@pytest.mark.parametrize("signature", ["s3", "s3v4"])
def test_a_form_uploads_what_its_policy_allows(cluster: ClusterWorld, box: str, signature: str) -> None:
    """Goal: a form made by boto3 uploads a file with its headers. Whatever its policy does not allow is refused."""
    s3 = boto(cluster)
    fields = {"Content-Type": "image/jpeg", "x-amz-meta-by": "ann", "success_action_status": "201"}
    conditions = [{name: value} for name, value in fields.items()] + [["content-length-range", 3, 200_000]]
    made = boto(cluster, signature_version=signature).generate_presigned_post(
        box, "in/${filename}", dict(fields), conditions
    )

    def send(file: bytes, **changed: str) -> Answer:
        return ask(cluster, "POST", f"/{box}", *form(made["fields"] | changed, file))

    for size in (3, 200_000):
        answer = send(b"x" * size)
        assert answer.status == 201 and b"<Key>in/cat.jpg</Key>" in answer.body
        got = s3.get_object(Bucket=box, Key="in/cat.jpg")
        assert (got["ContentLength"], got["ContentType"], got["Metadata"]) == (
            size,
            "image/jpeg",
            {"by": "ann"},
        )
    for answer, status, code in (
        (send(b"xx"), 400, b"EntityTooSmall"),
        (send(b"x" * 200_001), 400, b"EntityTooLarge"),
        (send(b"xxx", key="out/a"), 403, b"AccessDenied"),
        (send(b"xxx", acl="public-read"), 403, b"Extra input fields: acl"),
        (send(b"xxx", policy=base64.b64encode(b"{}").decode()), 403, b"SignatureDoesNotMatch"),
    ):
        assert answer.status == status and code in answer.body, answer
    assert s3.head_object(Bucket=box, Key="in/cat.jpg")["ContentLength"] == 200_000
    assert s3.list_objects_v2(Bucket=box)["KeyCount"] == 1


def test_the_name_of_the_file_is_put_into_every_field_before_the_policy_judges_it(
    cluster: ClusterWorld, s3: Any, box: str
) -> None:
    fields = {"x-amz-meta-name": "${filename}", "Content-Disposition": 'attachment; filename="${filename}"'}
    conditions = [["starts-with", "$x-amz-meta-name", "cat"], ["starts-with", "$Content-Disposition", ""]]
    fields = s3.generate_presigned_post(box, "in/${filename}", fields, conditions)["fields"]

    def send(name: str, **more: str) -> Answer:
        return ask(cluster, "POST", f"/{box}", *form(fields | more, b"x", name))

    for name in ("cat.jpg", "pets/cat.jpg", "C:\\My pets\\cat.jpg"):
        assert send(name).status == 204
        got = s3.head_object(Bucket=box, Key="in/cat.jpg")
        assert got["Metadata"] == {"name": "cat.jpg"}
        assert got["ContentDisposition"] == 'attachment; filename="cat.jpg"'
    assert send("dog.jpg").status == 403
    assert send("cat%0D%0ASet-Cookie: a").status == 400
    assert b"MaxPostPreData" in send("cat" * 300, **{"x-ignore-a": "${filename}" * 100}).body
    assert s3.list_objects_v2(Bucket=box)["KeyCount"] == 1


def test_an_unsigned_form_uploads_only_to_a_publicly_writable_bucket(
    cluster: ClusterWorld, s3: Any, box: str
) -> None:
    """Goal: an unsigned form can upload only to a bucket that anyone may write to. A redirect names the stored object."""
    plain = form({"key": "a b"}, b"bytes")
    assert ask(cluster, "POST", f"/{box}", *plain).status == 403
    s3.put_bucket_acl(Bucket=box, ACL="public-read-write")
    assert ask(cluster, "POST", f"/{box}", *plain).status == 204
    s3.delete_object(Bucket=box, Key="a b")
    target = {"key": "a b", "success_action_redirect": f"{PAGE}/done?x=1"}
    answer = ask(cluster, "POST", f"/{box}", *form(target, b""))
    etag = s3.head_object(Bucket=box, Key="a b")["ETag"].strip('"')
    assert answer.status == 303
    assert answer.headers["location"] == f"{PAGE}/done?x=1&bucket={box}&key=a%20b&etag=%22{etag}%22"


@pytest.mark.parametrize(
    ("headers", "body", "status"),
    [
        ({"Content-Type": "text/plain"}, b"", 412),
        (*form({}, b"x"), 400),
        (form({"key": "k"}, b"x")[0], form({"key": "k"}, b"x" * 50)[1][:-30], 400),
        (form({"key": "k"}, b"x")[0], b"--x--\r\n", 400),
        (*form({"key": "k", "much": "x" * 70_000}, b"x"), 400),
        (*form({"key": "k", "x-amz-meta-a": "1\r\nSet-Cookie: a"}, b"x"), 400),
        (
            *form(
                {"key": "k", "policy": base64.b64encode(json.dumps({"conditions": []}).encode()).decode()},
                b"x",
            ),
            400,
        ),
    ],
)
def test_malformed_forms_store_nothing(
    cluster: ClusterWorld, s3: Any, headers: dict[str, str], body: bytes, status: int
) -> None:
    """Goal: a malformed form is refused, and no object is stored."""
    name = f"s3-browsers-{next(_numbers)}"
    s3.create_bucket(Bucket=name, ACL="public-read-write")
    assert ask(cluster, "POST", f"/{name}", headers, body).status == status
    assert s3.list_objects_v2(Bucket=name)["KeyCount"] == 0


def test_each_content_type_of_a_form_must_match_its_policy(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """Goal: a form for images stores nothing that a browser shows as a page. Other fields may have commas."""
    conditions = [["starts-with", "$Content-Type", "image/"]]
    fields = s3.generate_presigned_post(box, "in/${filename}", {}, conditions)["fields"] | {"key": "in/a,b"}
    for kind, status in (
        ("image/png, text/html", 403),
        ("image/png;a=b,text/html", 403),
        ("image/png, image/gif", 204),
    ):
        assert ask(cluster, "POST", f"/{box}", *form(fields | {"Content-Type": kind}, b"x")).status == status


def test_the_sizes_in_the_policy_of_a_form_may_be_text(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """Goal: `content-length-range` with digits in quotes, as some libraries write it, binds like numbers."""

    def send(least: Any, most: Any, size: int) -> Answer:
        made = s3.generate_presigned_post(box, "k", {}, [["content-length-range", least, most]])
        return ask(cluster, "POST", f"/{box}", *form(made["fields"], b"x" * size))

    assert [send("2", "10", size).status for size in (1, 2, 10, 11)] == [400, 204, 204, 400]
    for wrong in ("", "-1", "1.5", "1_0", "\u0663", "9" * 5000, True, None):
        assert b"InvalidPolicyDocument" in send(0, wrong, 1).body
