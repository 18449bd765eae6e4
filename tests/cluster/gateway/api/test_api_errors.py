"""Credentials, unknown paths and methods, and the form of errors."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from peer.gateway.api.routes import OPEN_PATHS, ROUTES
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.effort import only
from tests.support.s3.world import boto

METHODS = ("GET", "HEAD", "PUT", "POST", "DELETE", "PATCH", "OPTIONS", "PROPFIND")
HEALTH = ("/health", "/ready", "/health/cluster")


def check_error(answer: Answer, status: int, code: str) -> None:
    """Check status, code and the fields that every error has."""
    assert (answer.status, answer.code) == (status, code), answer
    assert set(answer.json) == {"error"}
    error = answer.json["error"]
    assert set(error) == {"code", "message", "retry", "request_id"}
    assert error["request_id"] == answer.headers["x-request-id"]
    assert error["message"] and error["retry"] is False
    assert answer.headers["content-type"].startswith("application/json")


def plain_user(cluster: ClusterWorld, name: str) -> dict[str, str]:
    """The header of a new user who is no operator."""
    assert cluster.call("POST", "/v1/users", json.dumps({"name": name}).encode()).status == 201
    key = cluster.call("POST", "/v1/keys", json.dumps({"user": name}).encode()).json
    return {"Authorization": f"Bearer {key['access_key']}:{key['secret_key']}"}


def concrete(route: str, bucket: str) -> str:
    return route.replace("{bucket}", bucket).replace("{key}", "k").replace("{node}", "self")


@pytest.mark.parametrize(
    ("header", "status", "code"),
    only(
        [
            (None, 401, "Unauthorized"),
            ("Bearer {access}:{secret}x", 403, "InvalidCredentials"),
            ("Bearer \xff\xfe", 403, "InvalidCredentials"),
        ],
        [
            ("", 401, "Unauthorized"),
            ("Bearer", 403, "InvalidCredentials"),
            ("Bearer {access}", 403, "InvalidCredentials"),
            ("Bearer {access}:", 403, "InvalidCredentials"),
            ("Bearer {secret}:{access}", 403, "InvalidCredentials"),
            ("Basic {access}:{secret}", 403, "InvalidCredentials"),
            ("Basic", 403, "InvalidCredentials"),
            ("{access}:{secret}", 403, "InvalidCredentials"),
        ],
    ),
)
def test_protected_paths_refuse_missing_and_wrong_credentials(
    cluster: ClusterWorld, bucket: str, header: str | None, status: int, code: str
) -> None:
    """Goal: every path that needs credentials refuses missing and wrong ones, and nothing changes."""
    access, secret = cluster.credentials
    headers = {} if header is None else {"Authorization": header.format(access=access, secret=secret)}
    paths = [
        concrete(route, bucket) for route in ROUTES if route not in OPEN_PATHS and not route.startswith("/s/")
    ]
    for path in [*paths, "/v1", "/v1/nothing", "/v1/buckets/missing-one"]:
        for method in ("GET", "PUT", "DELETE"):
            body = b"x" if method == "PUT" else None
            answer = cluster.call(method, path, body, headers, authorised=False)
            check_error(answer, status, code)
            assert ("www-authenticate" in answer.headers) == (status == 401)
            assert secret not in answer.body.decode()
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"] == []


def test_an_s3_client_at_the_api_port_gets_the_address_of_the_s3_port(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: an S3 client that is sent to the API's port shows the address of the S3 port."""
    s3 = boto(cluster, url=cluster.api_url(0))
    for ask in (s3.list_buckets, lambda: s3.list_objects_v2(Bucket=bucket)):
        with pytest.raises(ClientError, match=f"WrongPort.*{cluster.place(0).s3_url}"):
            ask()
    for version in ("s3", "s3v4"):
        signing = boto(cluster, url=cluster.api_url(0), signature_version=version)
        link = signing.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "k"})
        answer = cluster.call("GET", link.removeprefix(cluster.api_url(0)), authorised=False)
        assert answer.status == 400 and b"WrongPort" in answer.body


def test_the_authorization_scheme_is_case_insensitive(cluster: ClusterWorld) -> None:
    """Goal: the name of the authorization scheme is accepted in any letter case (RFC 9110, section 11.1)."""
    access, secret = cluster.credentials
    for scheme in ("bearer", "BEARER"):
        answer = cluster.call("GET", "/v1/buckets", headers={"Authorization": f"{scheme} {access}:{secret}"})
        assert answer.status == 200


def test_basic_credentials_from_curl_work_like_a_bearer_header(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: `curl -u ACCESS:SECRET` is accepted like a Bearer header, for reads, writes and cluster views."""
    access, secret = cluster.credentials
    api, buckets = cluster.api_url(0), f"{cluster.api_url(0)}/v1/buckets/{bucket}"
    for user, shown in ((f"{access}:{secret}", "200"), (f"{access}:x", "403"), (secret, "403")):
        for arguments in (
            ["-T", __file__, f"{buckets}/objects/k"],
            [f"{buckets}/objects/k"],
            [f"{api}/v1/cluster"],
        ):
            command = [
                "curl",
                "-s",
                "-o",
                "/dev/null",
                "-w",
                "%{http_code}",
                "--max-time",
                "60",
                "-u",
                user,
                *arguments,
            ]
            done = subprocess.run(
                command, capture_output=True, text=True, check=True, stdin=subprocess.DEVNULL
            )
            assert done.stdout == shown, (user == secret, arguments)


def test_health_checks_need_no_credentials(cluster: ClusterWorld) -> None:
    """Goal: health checks need no credentials, and return only the verdict."""
    for peer in range(3):
        for path, shown in zip(
            HEALTH, ({"status"}, {"ready", "reasons", "disk_full", "starting"}, {"verdict"}), strict=True
        ):
            answer = cluster.call("GET", path, peer=peer, authorised=False)
            assert (answer.status, set(answer.json)) == (200, shown)
            assert answer.headers["x-request-id"]
            assert cluster.call("HEAD", path, peer=peer, authorised=False).status == 200


@pytest.mark.parametrize("route", ROUTES)
def test_a_method_that_a_route_lacks_gets_405_with_allow(
    cluster: ClusterWorld, bucket: str, route: str
) -> None:
    """Goal: every route accepts its own methods, and answers others with 405 and an Allow header."""
    path = concrete(route, bucket) + (
        "?types=none" if route == "/v1/events" else ""
    )  # a valid request would never end
    for method in METHODS:
        # Other tests need the root key, so somebody asks who may not switch it off.
        sender = plain_user(cluster, bucket) if (method, route) == ("DELETE", "/v1/root-key") else None
        answer = cluster.call(method, path, b"" if method in ("PUT", "POST") else None, sender)
        if method == "OPTIONS" and route in ("/health", "/ready", "/health/cluster"):
            assert answer.status == 200
        elif method in ROUTES[route]:
            assert answer.status != 405, method
        else:
            assert answer.status == 405, method
            assert answer.headers["allow"] == ", ".join(ROUTES[route])
            if method != "HEAD":
                check_error(answer, 405, "MethodNotAllowed")
        if method == "DELETE" and route == "/v1/buckets/{bucket}":
            assert cluster.call("PUT", path).status == 201


@pytest.mark.parametrize(
    "path",
    ["/v1", "/v1/", "/v2/buckets", "/v1/bucketsx", "/v1/cluster/", "/v1/cluster/x", "/health/", "//health",
     "/v1/buckets/abc/objectsx/k", "/v1/buckets/abc/Objects", "/v1/cluster/nodes/nobody", "/../etc/passwd", "/%00"],
)  # fmt: skip
def test_an_unknown_path_gets_404_that_says_where_to_look(cluster: ClusterWorld, path: str) -> None:
    """Goal: an unknown path gets 404 with a message that says where to look."""
    answer = cluster.call("GET", path)
    assert answer.status == 404
    assert answer.code in ("NoSuchPath", "NoSuchNode")
    assert "/openapi.json" in answer.message or "/v1/cluster/nodes" in answer.message


def test_an_unknown_argument_is_named(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: programs can tell from an error that a peer does not know a parameter or a field, without its message."""
    asked = cluster.call("GET", f"/v1/buckets/{bucket}/objects?colour=red")
    told = cluster.call(
        "PUT", f"/v1/buckets/{bucket}/versioning", b'{"versioning": "enabled", "colour": "red"}'
    )
    created = cluster.call("PUT", f"/v1/buckets/{bucket}-2", b'{"colour": "red"}')
    for answer in (asked, told, created):
        assert (answer.status, answer.code) == (400, "InvalidArgument")
        assert answer.json["error"]["unknown"] == "colour"


def test_a_missing_bucket_and_a_missing_key_have_different_codes(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a missing bucket and a missing key have different codes, and the message names what is missing."""
    for method in ("GET", "PUT", "DELETE"):
        answer = cluster.call(method, "/v1/buckets/missing-one/objects/k", b"x" if method == "PUT" else None)
        check_error(answer, 404, "NoSuchBucket")
        assert "'missing-one'" in answer.message and "create it" in answer.message
    answer = cluster.call("GET", f"/v1/buckets/{bucket}/objects/no/such%20key")
    check_error(answer, 404, "NoSuchKey")
    assert "'no/such key'" in answer.message


def test_a_failed_head_request_has_no_body(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a failed HEAD has no body, so that its connection can be used again."""
    for path, status in (
        (f"/v1/buckets/{bucket}/objects/none", 404),
        ("/v1/buckets/missing-one/objects/k", 404),
        ("/v1/nothing", 404),
        (f"/v1/buckets/{bucket}/objects/%zz", 400),
        (f"/v1/buckets/{bucket}", 405),
    ):
        answer = cluster.call("HEAD", path)
        assert (answer.status, answer.body) == (status, b"")
        assert answer.headers["x-request-id"]
        assert cluster.call("GET", "/health").json == {"status": "ok"}
    assert cluster.call("HEAD", f"/v1/buckets/{bucket}/objects/k", authorised=False).status == 401


def test_every_answer_has_its_own_id(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: every answer has a request id, and no two are equal."""
    seen = []
    large = b"x" * 400_000
    for method, path, body in (
        ("PUT", "objects/k", large), ("GET", "objects/k", None), ("HEAD", "objects/k", None), ("GET", "objects", None),
        ("DELETE", "objects/k", None), ("GET", "objects/k", None), ("PATCH", "objects/k", None), ("GET", "nope", None),
    ):  # fmt: skip
        for peer in range(3):
            answer = cluster.call(method, f"/v1/buckets/{bucket}/{path}", body, peer=peer)
            assert re.fullmatch(r"[0-9a-f]{8}-[0-9a-f]+", answer.headers["x-request-id"]), (method, path)
            seen.append(answer.headers["x-request-id"])
    assert len(set(seen)) == len(seen)


def test_requests_without_a_quorum_get_503_within_ten_seconds(tmp_path: Path) -> None:
    """Goal: while one of two peers is dead, every request that needs a majority gets 503 with Retry-After within 10 s."""
    with ClusterWorld(tmp_path, 2, options=["--partition-power", "8"]) as world:
        assert world.call("PUT", "/v1/buckets/abc", b'{"shards": 2}').status == 201
        assert world.call("PUT", "/v1/buckets/abc/objects/k", b"x").status == 200
        assert world.call("GET", "/health/cluster", authorised=False).json == {"verdict": "degraded"}
        for node in ("peer-1", "peer-2", "self"):
            risky = world.call("GET", f"/health/cluster?maintenance={node}", authorised=False)
            assert (risky.status, risky.json["safe"]) == (412, False)
        world.kill(1)
        for method, path in (
            ("PUT", "/v1/buckets/abc/objects/k"), ("GET", "/v1/buckets/abc/objects/k"), ("PUT", "/v1/buckets/new"),
            ("PUT", "/v1/buckets/abc/objects/large"), ("DELETE", "/v1/buckets/abc/objects/k"),
            ("GET", "/v1/buckets/abc/objects"), ("DELETE", "/v1/buckets/abc"), ("GET", "/v1/buckets"),
        ):  # fmt: skip
            body = (
                b"x" * (70_000 if "large" in path else 10) if "objects/" in path and method == "PUT" else None
            )
            answer = world.call(method, path, body, timeout_s=10)
            assert answer.status == 503, (method, path, answer)
            assert answer.headers["retry-after"].isdigit()
            assert answer.json["error"]["retry"] is True
        world.restart(1)
        assert world.call("GET", "/v1/buckets/abc/objects/k", peer=1).body == b"x"
        names = [entry["name"] for entry in world.call("GET", "/v1/buckets", peer=1).json["buckets"]]
        assert "abc" in names
