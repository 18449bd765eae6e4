"""Objects over HTTP, on three real peers: bytes, sizes, keys, metadata."""

import os
import re
import socket
from collections.abc import Iterator
from urllib.parse import quote

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from atoll.base.etag import etag_of
from peer.gateway.api.headers import DEFAULT_TYPE
from peer.objects.store import INLINE_MAX
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import examples

CHUNK = 64 * 1024  # of the shared cluster
SIZES = [
    0, 1, 4096, INLINE_MAX - 1, INLINE_MAX, INLINE_MAX + 1, CHUNK - 1, CHUNK, CHUNK + 1, 5 * CHUNK + 17, 256 * 1024,
    256 * 1024 + 1, 64 * CHUNK, 64 * CHUNK + 1, 66 * CHUNK,
]  # fmt: skip
ODD_KEYS = [
    b"..", b".", b"../../etc/passwd", b"a/../b", b"a//b", b"//", b"/", b"/leading", b"trailing/", b"a", b"a/b", b"%2F",
    b"%", b"%25", b"100%", b"a b", b" ", b"a+b", b"a?b", b"?", b"a#b", b"#", b"a&b=c", b"a;b", b"a:b@c", b"\\", b'"',
    b"'", b"<>", b"~", b"*", b"\0", b"\x01\x7f", b"\r\n", b"\t", "é".encode(), "e\u0301".encode(), "日本語/🦀".encode(),
    "\ufeff".encode(), "\u202e".encode(), b"x" * 1024, "ü".encode() * 512,
]  # fmt: skip


def path_of(bucket: str, key: bytes, safe: str = "/") -> str:
    return f"/v1/buckets/{bucket}/objects/{quote(key, safe=safe)}"


@pytest.mark.parametrize("size", SIZES)
def test_bodies_around_every_size_boundary_are_read_back_whole(
    cluster: ClusterWorld, bucket: str, size: int
) -> None:
    """Goal: bodies of sizes around every boundary come back whole through other peers, with the ETag that a client
    computes."""
    body = os.urandom(size)
    etag = etag_of(body, CHUNK)
    put = cluster.call("PUT", path_of(bucket, b"k"), body, peer=0)
    assert put.status == 200
    assert put.json == {"key": "k", "size": size, "etag": etag}
    assert put.headers["etag"] == f'"{etag}"'
    for peer in (1, 2):
        got = cluster.call("GET", path_of(bucket, b"k"), peer=peer)
        assert (got.status, got.body == body) == (200, True)
        head = cluster.call("HEAD", path_of(bucket, b"k"), peer=peer)
        assert (head.status, head.body) == (200, b"")
        for name in ("etag", "content-length", "content-type", "last-modified", "accept-ranges"):
            assert got.headers[name] == head.headers[name]
        assert got.headers["content-length"] == str(size)
        assert got.headers["content-type"] == DEFAULT_TYPE
        assert got.headers["accept-ranges"] == "bytes"
        assert got.headers["x-request-id"] != head.headers["x-request-id"]


@pytest.mark.parametrize("size", [0, 1, INLINE_MAX, INLINE_MAX + 1, CHUNK, 5 * CHUNK + 1])
def test_a_body_without_a_content_length_is_stored(cluster: ClusterWorld, bucket: str, size: int) -> None:
    """Goal: a body without a Content-Length is stored like one with it."""
    body = os.urandom(size)

    def pieces() -> Iterator[bytes]:
        for at in range(0, size, 7001):
            yield body[at : at + 7001]

    put = cluster.call("PUT", path_of(bucket, b"k"), pieces(), peer=1)
    assert (put.status, put.json["size"], put.json["etag"]) == (200, size, etag_of(body, CHUNK))
    assert cluster.call("GET", path_of(bucket, b"k"), peer=2).body == body


def test_a_put_replaces_an_object_and_equal_objects_stay_independent(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: the last put replaces an object of any size. Objects with equal bytes are independent: deleting one keeps the
    others."""
    large, small = os.urandom(3 * CHUNK), b"small"
    for number, body in enumerate([large, small, b"", large, large, small]):
        assert cluster.call("PUT", path_of(bucket, b"k"), body, peer=number % 3).status == 200
        assert cluster.call("GET", path_of(bucket, b"k"), peer=(number + 1) % 3).body == body
    for peer in range(3):
        assert cluster.call("PUT", path_of(bucket, b"copy-%d" % peer), large, peer=peer).status == 200
    assert cluster.call("DELETE", path_of(bucket, b"copy-0")).status == 204
    for peer in (1, 2):
        assert cluster.call("GET", path_of(bucket, b"copy-%d" % peer)).body == large


def test_a_deleted_object_is_gone_on_every_peer_at_once(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a deleted object is gone at once on every peer, also from listings. Deleting it again is no error."""
    for body in (b"small", os.urandom(CHUNK)):
        assert cluster.call("PUT", path_of(bucket, b"k"), body).status == 200
        for peer in range(3):
            assert cluster.call("DELETE", path_of(bucket, b"k"), peer=peer).status == 204
            answer = cluster.call("GET", path_of(bucket, b"k"), peer=(peer + 1) % 3)
            assert (answer.status, answer.code) == (404, "NoSuchKey")
            assert cluster.call("HEAD", path_of(bucket, b"k"), peer=peer).status == 404
            assert cluster.call("GET", f"/v1/buckets/{bucket}/objects", peer=peer).json["objects"] == []


def test_keys_are_neither_normalised_nor_decoded_twice(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: keys are compared byte by byte: none is normalised, merged with another or decoded twice."""
    for number, key in enumerate(ODD_KEYS):
        put = cluster.call("PUT", path_of(bucket, key), b"%d" % number, peer=number % 3)
        assert (put.status, put.json["key"]) == (200, key.decode())
    for number, key in enumerate(ODD_KEYS):
        for safe in ("/", ""):
            got = cluster.call("GET", path_of(bucket, key, safe), peer=(number + 1) % 3)
            assert (got.status, got.body) == (200, b"%d" % number), key
    listed = cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"]
    assert [entry["key"].encode() for entry in listed] == sorted(ODD_KEYS)
    steps = f"/v1/buckets/{bucket}/objects/?key=.."  # browsers would resolve ".." in a path
    assert cluster.call("PUT", steps, b"x").json["key"] == ".."
    assert cluster.call("GET", path_of(bucket, b"..")).body == cluster.call("GET", steps, peer=1).body == b"x"
    assert cluster.call("DELETE", steps).status == 204
    for key in ODD_KEYS:
        assert cluster.call("DELETE", path_of(bucket, key)).status == 204
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"] == []


@settings(
    max_examples=examples(40),
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
    database=None,
)
@given(key=st.text(min_size=1, max_size=60))
def test_any_key_round_trips(cluster: ClusterWorld, bucket: str, key: str) -> None:
    """Goal: any text that UTF-8 can encode is a valid key."""
    raw = key.encode("utf-8", "surrogatepass")
    answer = cluster.call("PUT", path_of(bucket, raw), raw)
    if any("\ud800" <= c <= "\udfff" for c in key):
        assert answer.status == 400
        return
    assert (answer.status, answer.json["key"]) == (200, key)
    assert cluster.call("GET", path_of(bucket, raw, ""), peer=1).body == raw
    after = quote(raw[:-1].decode("utf-8", "ignore"), safe="")
    listed = cluster.call("GET", f"/v1/buckets/{bucket}/objects?limit=1000&prefix={after}", peer=2).json
    assert key in [entry["key"] for entry in listed["objects"]]


@pytest.mark.parametrize(
    ("raw", "code"),
    [
        ("", "InvalidArgument"),
        ("x" * 1025, "KeyTooLongError"),
        ("%C3%BC" * 513, "KeyTooLongError"),
        ("%ff", "InvalidArgument"),
        ("a%C3", "InvalidArgument"),
        ("%ED%A0%80", "InvalidArgument"),
        ("%zz", "InvalidURI"),
        ("%", "InvalidURI"),
        ("a%2", "InvalidURI"),
    ],
)
def test_an_invalid_key_is_refused_by_every_method(
    cluster: ClusterWorld, bucket: str, raw: str, code: str
) -> None:
    """Goal: an invalid key is refused by every method, and nothing is stored."""
    for method in ("PUT", "GET", "DELETE"):
        answer = cluster.call(method, f"/v1/buckets/{bucket}/objects/{raw}")
        assert (answer.status, answer.code) == (400, code)
    assert cluster.call("HEAD", f"/v1/buckets/{bucket}/objects/{raw}").status == 400
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"] == []


def test_a_path_that_is_not_percent_encoded_is_refused(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a path that is not percent-encoded is refused, and the message says to encode it."""
    with socket.create_connection(("127.0.0.1", cluster.place(0).api_port), 10) as connection:
        head = f"PUT /v1/buckets/{bucket}/objects/\u00e9 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"
        head += f"Authorization: {cluster.authorization}\r\nContent-Length: 1\r\n\r\nx"
        connection.sendall(head.encode())
        reply = b"".join(iter(lambda: connection.recv(65536), b""))
    assert b" 400 " in reply.partition(b"\r\n")[0]
    assert b"percent-encode" in reply


def test_metadata_and_content_type_are_returned_until_a_put_replaces_them(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: metadata and content type are returned with small and large objects, and the next put replaces them."""
    sent = {
        "Content-Type": "text/plain; charset=utf-8",
        "X-Atoll-Meta-Colour": "blue, or so",
        "x-atoll-meta-empty": "",
        "x-atoll-meta-name": "caf\u00e9".encode().decode("latin-1"),
        "x-atoll-meta-long": "m" * 1900,
        "Content-Encoding": "gzip",
    }
    for body in (b"not gzip at all", os.urandom(CHUNK + 1)):
        assert cluster.call("PUT", path_of(bucket, b"k"), body, sent).status == 200
        for method in ("GET", "HEAD"):
            got = cluster.call(method, path_of(bucket, b"k"), peer=1)
            assert got.headers["content-type"] == "text/plain; charset=utf-8"
            assert got.headers["x-atoll-meta-colour"] == "blue, or so"
            assert got.headers["x-atoll-meta-empty"] == ""
            assert got.headers["x-atoll-meta-long"] == "m" * 1900
            assert got.headers["x-atoll-meta-name"].encode("latin-1").decode() == "caf\u00e9"
        assert cluster.call("GET", path_of(bucket, b"k"), peer=2).body == body
    listed = cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"]
    assert listed[0]["content_type"] == "text/plain; charset=utf-8"
    assert cluster.call("PUT", path_of(bucket, b"k"), b"plain", {"Content-Type": ""}).status == 200
    got = cluster.call("GET", path_of(bucket, b"k"))
    assert got.headers["content-type"] == DEFAULT_TYPE
    assert not [name for name in got.headers if name.startswith("x-atoll-meta-")]


@pytest.mark.parametrize(
    ("headers", "code"),
    [
        ({"x-atoll-meta-a": "x" * 1500, "x-atoll-meta-b": "x" * 600}, "MetadataTooLarge"),
        ({"x-atoll-meta-": "x"}, "InvalidArgument"),
        ({"x-atoll-meta-a": "caf\xe9"}, "InvalidArgument"),
        ({"Content-Type": "caf\xe9"}, "InvalidArgument"),
        ({"Content-Type": "t" * 300}, "InvalidArgument"),
        ({"Content-Range": "bytes 0-0/2"}, "InvalidArgument"),
    ],
)
def test_a_put_with_invalid_headers_stores_nothing(
    cluster: ClusterWorld, bucket: str, headers: dict[str, str], code: str
) -> None:
    """Goal: headers that cannot be kept are refused, and nothing is stored."""
    answer = cluster.call("PUT", path_of(bucket, b"k"), b"x", headers)
    assert (answer.status, answer.code) == (400, code)
    assert cluster.call("GET", path_of(bucket, b"k")).status == 404


def test_a_listing_entry_has_the_size_etag_and_type_of_its_object(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: an entry of a listing has the size, ETag and content type of its object."""
    body = os.urandom(CHUNK + 5)
    put = cluster.call("PUT", path_of(bucket, b"dir/k"), body, {"Content-Type": "image/png"})
    entry = cluster.call("GET", f"/v1/buckets/{bucket}/objects", peer=1).json["objects"][0]
    assert re.fullmatch(r"20\d\d-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z", entry.pop("modified"))
    assert entry == {
        "key": "dir/k", "size": len(body), "etag": put.json["etag"], "content_type": "image/png",
    }  # fmt: skip


def test_an_oversized_body_gets_413_before_it_is_sent(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a body beyond the largest size gets 413 by its Content-Length, before the client sends it."""
    largest = 64 * (CHUNK // 32) * CHUNK
    with socket.create_connection(("127.0.0.1", cluster.place(0).api_port), 60) as connection:
        head = f"PUT {path_of(bucket, b'k')} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n"
        head += f"Authorization: {cluster.authorization}\r\nContent-Length: {largest + 1}\r\n\r\n"
        connection.sendall(head.encode())
        reply = connection.recv(65536)
    assert reply.startswith(b"HTTP/1.1 413 "), reply
    assert b"EntityTooLarge" in reply and str(largest).encode() in reply


@pytest.mark.parametrize("size", [10, INLINE_MAX + 1])
def test_a_write_that_is_sent_again_is_done_once(cluster: ClusterWorld, bucket: str, size: int) -> None:
    """Goal: a put or delete that arrives again with the same operation id is not repeated, so it does not undo later writes.
    A malformed operation id is refused."""
    bodies, path = [os.urandom(size) for _ in range(2)], path_of(bucket, b"again")
    first, deletion = ({"X-Atoll-Operation": one * 16} for one in "ab")
    assert cluster.call("PUT", path, bodies[0], first, peer=0).status == 200
    assert cluster.call("PUT", path, bodies[1], peer=0).status == 200
    late = cluster.call("PUT", path, bodies[0], first, peer=1)
    assert (late.status, late.json["etag"]) == (200, etag_of(bodies[0], CHUNK))
    assert cluster.call("GET", path, peer=2).body == bodies[1]
    assert cluster.call("DELETE", path, headers=deletion, peer=0).status == 204
    assert cluster.call("PUT", path, bodies[1], peer=2).status == 200
    assert cluster.call("DELETE", path, headers=deletion, peer=1).status == 204
    assert cluster.call("GET", path, peer=0).body == bodies[1]
    for wrong in ("", "a" * 15, "a" * 17, "g" * 16):
        assert cluster.call("PUT", path, b"", {"X-Atoll-Operation": wrong}).status == 400
