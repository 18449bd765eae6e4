"""Batches of puts and gets on three real peers: each object is treated as in a single request (MANY-1, MANY-2)."""

import hashlib
import json
import os
import socket
from base64 import b64encode
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import msgpack
import pytest

from atoll.base.batches import MAX_BYTES, MAX_OBJECT_BYTES, MAX_OBJECTS
from atoll.client.transfers.batches import Batches, SmallPut
from peer.base.client_budget import ANSWERS_BYTES
from tests.support.cli.runner import on_cluster
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.waiting import DEADLINE_S, wait_until

atoll = pytest.fixture(on_cluster)


def send(cluster, bucket, route, *objects, **more):
    answer = cluster.call(
        "POST", f"/v1/buckets/{bucket}/{route}", msgpack.packb({"objects": objects}), **more
    )
    assert answer.status == 200, answer
    return msgpack.unpackb(answer.body)["results"]


def errors(results):
    return [result.get("error", {}).get("code") for result in results]


def deny(client, bucket, action, keys):
    rule = {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}/{keys}"}
    client.set_bucket_setting(bucket, "policy", {"policy": json.dumps({"Statement": [rule]})})


def write(folder: Path, files):
    for name, data in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)


def read(folder: Path):
    return {
        path.relative_to(folder).as_posix(): path.read_bytes() for path in folder.rglob("*") if path.is_file()
    }


WRONG_MD5, WRONG_SHA256 = {"Content-MD5": "A" * 22 + "=="}, {"Content-Digest": f"sha-256=:{'A' * 43}=:"}
CONDITIONS = (
    {"If-None-Match": "*"},
    {"If-Match": '"x"'},
    {"If-Unmodified-Since": "Sat, 01 Jan 2000 00:00:00 GMT"},
)


def test_a_write_of_several_objects_honours_or_refuses_the_headers_of_its_request(cluster, bucket):
    def post(route, body, headers):
        return cluster.call("POST", f"/v1/buckets/{bucket}/{route}", body, headers).code

    send(cluster, bucket, "put", {"key": "k", "data": b"old"})
    batch = msgpack.packb({"objects": [{"key": "k", "data": b"new"}]})
    for route, body in (("put", batch), ("delete", b'{"objects": [{"key": "k"}]}')):
        assert {post(route, body, headers) for headers in CONDITIONS} == {"InvalidArgument"}
        assert {post(route, body, headers) for headers in (WRONG_MD5, WRONG_SHA256)} == {"BadDigest"}
    for headers in ({"X-Atoll-Meta-A": "b"}, {"x-atoll-tags": "a=b"}, {"X-Atoll-Operation": "0" * 16}):
        assert post("put", batch, headers) == "InvalidArgument"
    form = b'--b\r\nContent-Disposition: form-data; name="file"; filename="k"\r\n\r\nnew\r\n--b--\r\n'
    assert (
        post("upload", form, WRONG_MD5 | {"Content-Type": "multipart/form-data; boundary=b"})
        == "InvalidArgument"
    )
    assert send(cluster, bucket, "get", {"key": "k"})[0]["data"] == b"old"
    right = {"Content-MD5": b64encode(hashlib.md5(batch).digest()).decode()}
    assert cluster.call("POST", f"/v1/buckets/{bucket}/put", batch, right).status == 200
    assert send(cluster, bucket, "get", {"key": "k"})[0]["data"] == b"new"


def test_the_hash_of_a_setting_is_checked(cluster, bucket):
    path, body = f"/v1/buckets/{bucket}/notifications", b'{"rules": []}'
    right = {"Content-MD5": b64encode(hashlib.md5(body).digest()).decode()}
    assert cluster.call("PUT", path, body, right).status == 200
    assert cluster.call("PUT", path, body, WRONG_MD5).code == "BadDigest"


def test_readers_that_hold_all_places_for_answers_neither_delay_nor_change_another_answer(cluster, bucket):
    def ask(objects):
        body, sock = msgpack.packb({"objects": objects}), stack.enter_context(socket.socket())
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        sock.settimeout(DEADLINE_S)
        sock.connect(("127.0.0.1", urlsplit(cluster.api_url()).port))
        head = f"POST /v1/buckets/{bucket}/get HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n"
        sock.sendall(f"{head}Authorization: Bearer {':'.join(cluster.credentials)}\r\n\r\n".encode() + body)
        return b"Transfer-Encoding: chunked" in sock.recv(2048)

    files = {"large": os.urandom(MAX_OBJECT_BYTES), "tiny": b"x"}
    send(cluster, bucket, "put", *({"key": key, "data": data} for key, data in files.items()))
    wanted = [{"key": key} for key in ("missing", "large", "tiny", "missing", "large")]
    whole = send(cluster, bucket, "get", *wanted)
    full = [{"key": "large"}] * (MAX_BYTES // MAX_OBJECT_BYTES)
    with ExitStack() as stack:
        assert any(ask(full) for _ in range(ANSWERS_BYTES // MAX_BYTES + 1)), "all answers are kept whole"
        assert send(cluster, bucket, "get", *wanted) == whole
        assert errors(send(cluster, bucket, "get", *full, {"key": "tiny"}))[-2:] == [None, "EntityTooLarge"]
    with ExitStack() as stack:
        wait_until(lambda: not ask(wanted[2:3]), "the places are free again")


def test_an_object_of_a_batch_equals_that_of_a_single_request(cluster, bucket):
    headers = {"Content-Type": "text/x", "x-atoll-meta-e": "é", "x-atoll-tags": "a=b", "Expires": "0"}
    files = {"empty": b"", "a//../ü %41": b"inline", "chunks": os.urandom(MAX_OBJECT_BYTES)}
    stored = send(
        cluster, bucket, "put", *({"key": k, "data": data, "headers": headers} for k, data in files.items())
    )
    fetched = send(cluster, bucket, "get", *({"key": key} for key in files), peer=1)
    with cluster.client() as client:
        for (key, data), put, got in zip(files.items(), stored, fetched, strict=True):
            alone = client.put(bucket, "alone", data)
            info = client.stat(bucket, key)
            assert put == {"etag": alone.etag} and client.get(bucket, key).read() == data == got["data"]
            assert (info.content_type, info.metadata, info.tags, info.expires) == (
                "text/x",
                {"e": "é"},
                {"a": "b"},
                "0",
            )
            assert got["headers"].items() >= (headers | {"ETag": f'"{alone.etag}"'}).items()


def test_a_repeat_makes_no_second_version_alone_or_in_a_batch(cluster, bucket):
    with cluster.client() as client:
        client.set_versioning(bucket, enabled=True)
        client.put(bucket, "0", b"earlier")
        puts = [SmallPut(bucket, str(number), b"new", None, None, None, {}) for number in range(3)]
        Batches(client).put(puts)
        first = [put.result(client) for put in puts]
        Batches(client).put(puts)
        assert [put.result(client) for put in puts] == first
        puts[0].outcome = None
        assert puts[0].result(client) == first[0]
        versions = [(one.key, one.version) for one in client.versions(bucket)]
        earlier = versions.pop(1)
        assert versions == [(one.key, one.version) for one in first]
        assert [one.result()[1] for one in Batches(client).get(bucket, [earlier, ("0", None)])] == [
            b"earlier",
            b"new",
        ]


def test_a_policy_refuses_only_the_keys_that_it_denies(cluster, bucket, atoll):
    files = {f"{folder}/{number}": b"x" for folder in ("open", "secret") for number in range(40)}
    write(atoll.home / "src", files)
    with cluster.client() as client:
        deny(client, bucket, "s3:PutObject", "secret/*")
        ran = atoll("put", "-r", "src", bucket)
        assert (
            ran.code == 7 and ran.err.count("the policy of bucket") == 40 and "stored 40 objects" in ran.err
        )
        assert [one.key for one in client.list(bucket)] == sorted(name for name in files if name < "p")
        deny(client, bucket, "s3:GetObject", "open/1*")
        ran = atoll("get", "-r", bucket, "back")
        assert (
            ran.code == 7
            and ran.err.count("the policy of bucket") == 11
            and len(read(atoll.home / "back")) == 29
        )
        assert errors(send(cluster, bucket, "get", {"key": "open/1"}, {"key": "open/2"}, peer=2)) == [
            "AccessDenied",
            None,
        ]
        deny(client, bucket, "s3:GetObjectTagging", "*")
        client.put(bucket, "tagged", b"", tags={"a": "b"})
        assert "x-atoll-tags" not in send(cluster, bucket, "get", {"key": "tagged"})[0]["headers"]


def test_another_tenant_and_no_credentials_get_nothing(cluster, bucket):
    send(cluster, bucket, "put", {"key": "k", "data": b"private"})
    assert cluster.call("POST", "/v1/users", json.dumps({"name": bucket}).encode()).status == 201
    key = cluster.call("POST", "/v1/keys", json.dumps({"user": bucket}).encode()).json
    stranger = {"Authorization": f"Bearer {key['access_key']}:{key['secret_key']}"}
    for route, entry in (("get", {"key": "k"}), ("put", {"key": "k", "data": b""})):
        request = "POST", f"/v1/buckets/{bucket}/{route}", msgpack.packb({"objects": [entry]})
        assert cluster.call(*request, stranger).code == "NoSuchBucket"
        assert cluster.call(*request, authorised=False).status == 401


def test_a_batch_cannot_exceed_a_quota(cluster, bucket):
    assert cluster.call("PATCH", f"/v1/buckets/{bucket}", b'{"limits": {"objects": 10}}').status == 200
    codes = errors(
        send(cluster, bucket, "put", *({"key": str(number), "data": b"x"} for number in range(50)))
    )
    assert set(codes) == {None, "QuotaExceeded"}
    assert codes.count(None) == len(cluster.json_of(f"/v1/buckets/{bucket}/objects")["objects"]) == 10


def test_an_answer_has_a_bound(cluster, bucket):
    with cluster.client() as client:
        client.put(bucket, "large", bytes(MAX_OBJECT_BYTES + 1))
        client.put(bucket, "small", bytes(20_000))
    results = send(cluster, bucket, "get", {"key": "large"}, {"key": "none"}, *[{"key": "small"}] * 98)
    assert errors(results)[:2] == ["EntityTooLarge", "NoSuchKey"]
    assert errors(results).count(None) == MAX_BYTES // 20_000


@pytest.mark.parametrize(
    ("more", "told"),
    [
        ([{"key": "k", "data": b"2"}], "twice"),
        ([{"key": "", "data": b""}], "key"),
        ([{"key": "b", "data": "text"}], "Expected `bytes`"),
        ([{"key": "b", "data": bytes(MAX_OBJECT_BYTES + 1)}], "length <= 131072"),
        ([{"key": str(number), "data": b""} for number in range(MAX_OBJECTS)], "length <= 100"),
        ([{"key": "b", "data": b"", "headers": {"If-None-Match": "*"}}], "put that object alone"),
        ([{"key": "b", "data": b"", "headers": {"x-amz-server-side-encryption-customer-key": "k"}}], "alone"),
    ],
)
def test_a_malformed_batch_stores_nothing(cluster, bucket, more, told):
    body = msgpack.packb({"objects": [{"key": "k", "data": b"1"}, *more]})
    answer = cluster.call("POST", f"/v1/buckets/{bucket}/put", body)
    assert answer.status == 400 and told in answer.message
    assert cluster.json_of(f"/v1/buckets/{bucket}/objects")["objects"] == []


def test_encrypted_objects_are_logged_and_counted_one_by_one(tmp_path):
    (key := tmp_path / "master").write_text(os.urandom(32).hex())
    key.chmod(0o600)
    log, marker = tmp_path / "access.log", b"a sentence that no disk may have"
    options = [*FEW, "--encryption-key-file", str(key), "--access-log", str(log)]
    files = {f"{number}": marker * size for number, size in enumerate([1, 2, 3] * 39 + [800])}
    write(tmp_path / "src", files)
    with ClusterWorld(tmp_path / "peers", 1, replicas=1, options=options) as world:
        for command in (
            ["mb", "box"],
            ["sync", f"{tmp_path}/src", "box"],
            ["sync", "box", f"{tmp_path}/back"],
        ):
            assert world.atoll(*command).returncode == 0
        assert read(tmp_path / "back") == files
        metrics = world.call("GET", "/metrics").body.decode().splitlines()
        wait_until(lambda: log.read_text().count('"item":true') >= 2 * len(files), "a line for each object")
        assert not any(marker in data for data in read(tmp_path / "peers").values())
    lines = list(map(json.loads, log.read_text().splitlines()))
    for operation in ("put_object", "get_object"):
        logged = [line for line in lines if line["operation"] == operation]
        assert sorted(line["key"] for line in logged) == sorted(files)
        assert all(line["item"] and line["status"] == 200 and line["key_id"] for line in logged)
        (counted,) = (
            one for one in metrics if "requests_total{" in one and f'"{operation}"' in one and '"200"' in one
        )
        assert float(counted.split()[-1]) == len(files)
        assert sum(line["operation"] == f"{operation}s" for line in lines) == 2
