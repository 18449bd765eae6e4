"""Faulty clients on raw sockets: short bodies, lost connections, bytes that are not HTTP. None of them changes anything."""

import json
import os
import socket
import struct
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

CHUNK = 64 * 1024  # of the shared cluster
WAIT_S = 20.0


def connect(cluster: ClusterWorld, peer: int = 0, receive_bytes: int = 0) -> socket.socket:
    """A raw connection to a peer's API. `receive_bytes` limits the receive buffer."""
    connection = socket.socket()
    if receive_bytes:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
    connection.settimeout(WAIT_S)
    connection.connect(("127.0.0.1", cluster.place(peer).api_port))
    return connection


def head_of(cluster: ClusterWorld, method: str, path: str, *headers: str) -> bytes:
    """The head of a request with valid credentials."""
    lines = [f"{method} {path} HTTP/1.1", "Host: x", f"Authorization: {cluster.authorization}", *headers]
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


def answer_of(connection: socket.socket) -> tuple[int, dict[str, Any]]:
    """Read until the server closes; return the status and JSON of its one answer."""
    reply = b"".join(iter(lambda: connection.recv(65536), b""))
    head, _, body = reply.partition(b"\r\n\r\n")
    return int(head.split()[1]), json.loads(body)


def vanish(connection: socket.socket) -> None:
    """Close the connection with a reset."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def buffers_are_back(cluster: ClusterWorld) -> None:
    """Wait until no peer has lent a buffer, and no request waits for one."""

    def back() -> bool:
        for peer in range(3):
            node = cluster.call("GET", "/v1/cluster/nodes/self", peer=peer).json
            if any(pool["lent"] or pool["waiting"] for pool in node["buffers"].values()):
                return False
        return True

    wait_until(back, "buffers are not given back")


def nothing_stored(cluster: ClusterWorld, bucket: str) -> None:
    """Check that the bucket is empty, through two peers."""
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects", peer=1).json["objects"] == []
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects/k", peer=2).status == 404


# --- bodies that end too early


@pytest.mark.parametrize(
    ("said", "sent"), [(10, 0), (10, 9), (CHUNK, 10), (5 * CHUNK, 4 * CHUNK), (5 * CHUNK, 5 * CHUNK - 1)]
)
def test_a_body_shorter_than_its_content_length_stores_nothing(
    cluster: ClusterWorld, bucket: str, said: int, sent: int
) -> None:
    """Goal: a body shorter than its Content-Length gets 400 IncompleteBody, and nothing is stored."""
    with connect(cluster) as connection:
        connection.sendall(
            head_of(cluster, "PUT", f"/v1/buckets/{bucket}/objects/k", f"Content-Length: {said}")
        )
        connection.sendall(os.urandom(sent))
        connection.shutdown(socket.SHUT_WR)
        status, error = answer_of(connection)
    assert (status, error["error"]["code"]) == (400, "IncompleteBody")
    assert "Content-Length" in error["error"]["message"] and "nothing was stored" in error["error"]["message"]
    nothing_stored(cluster, bucket)
    buffers_are_back(cluster)


@pytest.mark.parametrize(
    "body",
    [b"", b"5\r\nhel", b"5\r\nhello\r\n", b"zz\r\nhello\r\n0\r\n\r\n", b"5\r\nhelloworld\r\n0\r\n\r\n", b"-1\r\n\r\n",
     b"10000\r\n" + b"x" * 65536 + b"\r\nnot a size\r\n", b"ffffffffffffffffff\r\n"],
)  # fmt: skip
def test_a_truncated_or_malformed_chunked_body_stores_nothing(
    cluster: ClusterWorld, bucket: str, body: bytes
) -> None:
    """Goal: a chunked body that is cut off or malformed gets 400, and nothing is stored."""
    with connect(cluster) as connection:
        chunked = "Transfer-Encoding: chunked"
        connection.sendall(head_of(cluster, "PUT", f"/v1/buckets/{bucket}/objects/k", chunked) + body)
        connection.shutdown(socket.SHUT_WR)
        status, error = answer_of(connection)
    assert (status, error["error"]["code"]) in ((400, "IncompleteBody"), (400, "BadRequest"))
    nothing_stored(cluster, bucket)
    buffers_are_back(cluster)


@pytest.mark.parametrize("port", ["api", "s3"])
@pytest.mark.parametrize(
    ("sent", "rest"), [(5, b"zz\r\n"), (3 * CHUNK, b"-1\r\n"), (5, b"2\r\ntoo long\r\n")]
)
def test_a_malformed_chunk_in_mid_upload_is_refused_while_the_client_waits(
    cluster: ClusterWorld, bucket: str, port: str, sent: int, rest: bytes
) -> None:
    """Goal: the client gets its 400 although it keeps the connection open, and the handler has begun to read."""
    more = "Transfer-Encoding: chunked", "Expect: 100-continue"
    head, place = head_of(cluster, "PUT", f"/v1/buckets/{bucket}/objects/k", *more), cluster.place(0)
    if port == "s3":
        signer = boto(cluster, signature_version="s3v4")
        url = urlsplit(signer.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"}))
        head = "\r\n".join(
            [f"PUT {url.path}?{url.query} HTTP/1.1", f"Host: {url.netloc}", *more, "", ""]
        ).encode()
    address = "127.0.0.1", place.port if port == "s3" else place.api_port
    with socket.create_connection(address, WAIT_S) as connection:
        connection.sendall(head)
        assert connection.recv(4096) == b"HTTP/1.1 100 Continue\r\n\r\n"
        connection.sendall(b"%x\r\n%b\r\n%b" % (sent, b"x" * sent, rest))
        reply = b"".join(iter(lambda: connection.recv(65536), b""))
    assert (
        reply.startswith(b"HTTP/1.1 400") and reply.count(b"HTTP/1.1 400") == 1 and b"IncompleteBody" in reply
    )
    nothing_stored(cluster, bucket)
    buffers_are_back(cluster)


@pytest.mark.parametrize(
    "coding", ["gzip, chunked", "gzip", "identity", "chunked\r\nTransfer-Encoding: chunked"]
)
def test_a_body_in_an_unknown_transfer_coding_is_refused(
    cluster: ClusterWorld, bucket: str, coding: str
) -> None:
    """Goal (RFC 9112, 6.1): a body in an unknown transfer coding is refused, and not stored as if it were plain."""
    with connect(cluster) as connection:
        head = head_of(cluster, "PUT", f"/v1/buckets/{bucket}/objects/k", f"Transfer-Encoding: {coding}")
        connection.sendall(head + b"5\r\nhello\r\n0\r\n\r\n")
        connection.shutdown(socket.SHUT_WR)
        status, error = answer_of(connection)
    assert (status, error["error"]["code"]) in ((501, "NotImplemented"), (400, "BadRequest"))
    assert status == 501 or coding != "gzip, chunked"
    nothing_stored(cluster, bucket)


@pytest.mark.parametrize("leave", [vanish, socket.socket.close], ids=["reset", "close"])
def test_disconnected_uploads_store_nothing_and_free_their_buffers(
    cluster: ClusterWorld, bucket: str, leave: Callable[[socket.socket], None]
) -> None:
    """Goal: uploads whose clients disconnect store nothing, and the peers get all buffers back."""
    path = f"/v1/buckets/{bucket}/objects/k"
    for sent in (0, 100, 300_000, 10 * CHUNK + 5):
        connections = []
        for peer in range(10):
            connection = connect(cluster, peer % 3)
            connection.sendall(head_of(cluster, "PUT", path, f"Content-Length: {40 * CHUNK}"))
            connection.sendall(os.urandom(sent))
            connections.append(connection)
        for connection in connections:
            leave(connection)
    buffers_are_back(cluster)
    nothing_stored(cluster, bucket)
    assert cluster.call("PUT", path, b"x" * (3 * CHUNK)).status == 200


@pytest.mark.slow
def test_stalled_downloads_block_no_others_and_free_their_buffers_on_disconnect(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: clients that stop reading do not keep others from downloading, and their buffers come back when they
    disconnect."""
    path = f"/v1/buckets/{bucket}/objects/k"
    body = os.urandom(160 * CHUNK)
    assert cluster.call("PUT", path, body).status == 200
    connections = []
    for peer in range(9):
        connection = connect(cluster, peer % 3, receive_bytes=8192)
        connection.sendall(head_of(cluster, "GET", path))
        assert connection.recv(1000).startswith(b"HTTP/1.1 200 OK\r\n")
        connections.append(connection)
    with ThreadPoolExecutor(3) as pool:  # other clients get the right bytes while these read nothing
        for got in pool.map(lambda peer: cluster.call("GET", path, peer=peer), (0, 1, 2)):
            assert got.status == 200 and got.body == body
    slow = connections.pop()
    for connection in connections:
        vanish(connection)
    received = b""
    while len(received) < len(body) - 2000:
        part = slow.recv(65536)
        assert part, "cut off"
        received += part
    assert received in body
    slow.close()
    buffers_are_back(cluster)


# --- what is not HTTP


GARBAGE = {
    "words": b"hello there\r\n\r\n",
    "binary": bytes(range(256)),
    "zeros": b"\0" * 1000,
    "tls": bytes.fromhex("1603010200010001fc0303") + b"\x11" * 200,
    "http2": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "version": b"GET /health HTTP/9.9\r\nHost: x\r\n\r\n",
    "negative length": b"PUT /v1/buckets/abc HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n",
    "no length": b"PUT /v1/buckets/abc HTTP/1.1\r\nHost: x\r\nContent-Length: ten\r\n\r\n",
    "two lengths": b"PUT /v1/buckets/abc HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
    "two framings": (
        b"PUT /v1/buckets/abc HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"
    ),
    "bad header": b"GET /health HTTP/1.1\r\nHost: x\r\nno colon\r\n\r\n",
    "bad name": b"GET /health HTTP/1.1\r\nHost: x\r\nna me: x\r\n\r\n",
    "control": b"GET /health HTTP/1.1\r\nHost: x\r\nname: a\0b\r\n\r\n",
}  # fmt: skip


@pytest.mark.parametrize("what", GARBAGE)
def test_bytes_that_are_not_http_get_a_400_in_json(cluster: ClusterWorld, what: str) -> None:
    """Goal: bytes that are not HTTP get a 400 in the API's own form, and the connection is closed."""
    with connect(cluster) as connection:
        connection.sendall(GARBAGE[what])
        connection.shutdown(socket.SHUT_WR)
        status, error = answer_of(connection)
    assert (status, error["error"]["code"]) == (400, "BadRequest")
    assert error["error"]["message"] and error["error"]["request_id"]


@pytest.mark.parametrize(
    "request_head",
    [
        b"GET /health HTTP/1.1\r\nHost: x\r\nlong: " + b"x" * 70_000 + b"\r\n\r\n",
        b"GET /" + b"x" * 70_000 + b" HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /health HTTP/1.1\r\nHost: x\r\n" + b"".join(b"h%d: x\r\n" % i for i in range(5000)) + b"\r\n",
    ],
    ids=["header", "line", "headers"],
)
def test_an_oversized_request_line_header_or_header_count_is_refused(
    cluster: ClusterWorld, request_head: bytes
) -> None:
    """Goal: a request line, a header or a number of headers beyond the bounds is refused with 400 or 431."""
    with connect(cluster) as connection:
        connection.sendall(request_head)
        connection.shutdown(socket.SHUT_WR)
        status, error = answer_of(connection)
    assert status in (400, 431)
    assert error["error"]["code"] in ("BadRequest", "RequestHeaderFieldsTooLarge")


def test_headers_that_are_too_large_together_get_431(cluster: ClusterWorld) -> None:
    """Goal: the headers of a request together are bounded, although each is short enough and they are few."""
    with connect(cluster) as connection:
        connection.sendall(
            b"GET /health HTTP/1.1\r\nHost: x\r\n" + b"".join(b"h: %s\r\n" % (b"x" * 8000) for _ in range(17))
        )
        status, error = answer_of(connection)
    assert (status, error["error"]["code"]) == (431, "RequestHeaderFieldsTooLarge")
    assert "131072 bytes" in error["error"]["message"]


def test_a_listing_with_the_longest_parameters_fits_the_request_line(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a listing whose prefix, position and delimiter are as long as allowed fits into the request line."""
    key = "%C3%BC" * 512
    answer = cluster.call(
        "GET", f"/v1/buckets/{bucket}/objects?prefix={key}&after={key}&delimiter={key}&limit=1000"
    )
    assert (answer.status, answer.json["objects"]) == (200, [])


# --- connections


def test_the_body_of_a_refused_request_is_not_parsed_as_a_request(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: the body of a refused request is not parsed as the next request."""
    hidden = head_of(cluster, "DELETE", f"/v1/buckets/{bucket}")
    with connect(cluster) as connection:
        refused = head_of(
            cluster, "PUT", "/v1/buckets/missing-one/objects/k", f"Content-Length: {len(hidden)}"
        )
        connection.sendall(refused + hidden)
        connection.shutdown(socket.SHUT_WR)
        status, error = answer_of(connection)
    assert (status, error["error"]["code"]) == (404, "NoSuchBucket")
    assert cluster.call("GET", f"/v1/buckets/{bucket}").status == 200


def test_pipelined_requests_are_answered_after_a_half_close(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: requests sent at once are answered in order, although the client has then closed its sending side."""
    path = f"/v1/buckets/{bucket}/objects/k"
    with connect(cluster) as connection:
        sent = head_of(cluster, "PUT", path, "Content-Length: 5") + b"hello"
        connection.sendall(sent + head_of(cluster, "GET", path) + head_of(cluster, "DELETE", path))
        connection.shutdown(socket.SHUT_WR)
        reply = b"".join(iter(lambda: connection.recv(65536), b""))
    assert reply.startswith(b"HTTP/1.1 200 OK")
    assert reply.count(b"HTTP/1.1 200 OK") == 2 and reply.count(b"HTTP/1.1 204 No Content") == 1
    assert b"hello" in reply
    nothing_stored(cluster, bucket)


def test_a_request_sent_one_byte_at_a_time_is_served(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a request that arrives one byte at a time is served."""
    with connect(cluster) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sent = head_of(
            cluster, "PUT", f"/v1/buckets/{bucket}/objects/k", "Content-Length: 40", "Connection: close"
        )
        for byte in sent + b"x" * 40:
            connection.sendall(bytes([byte]))
        status, stored = answer_of(connection)
    assert (status, stored["size"]) == (200, 40)


def test_an_unknown_expect_header_gets_417(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: an unknown value of Expect gets 417."""
    answer = cluster.call("PUT", f"/v1/buckets/{bucket}/objects/k", b"x", {"Expect": "200-ok"})
    assert (answer.status, answer.code) == (417, "ExpectationFailed")
    nothing_stored(cluster, bucket)


def test_a_client_that_offers_a_protocol_upgrade_is_served_over_http_1(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a client that offers to switch to another protocol is served over HTTP/1.1."""
    upgrade = {
        "Connection": "Upgrade, HTTP2-Settings",
        "Upgrade": "h2c",
        "HTTP2-Settings": "AAMAAABkAARAAAAAAAIAAAAA",
    }
    path = f"/v1/buckets/{bucket}/objects/k"
    assert cluster.call("PUT", path, b"hello", upgrade).status == 200
    assert cluster.call("GET", path, headers=upgrade).body == b"hello"
    assert cluster.call("GET", path).body == b"hello"


def test_the_bad_input_above_left_no_lent_buffer_and_no_traceback(cluster: ClusterWorld) -> None:
    """Goal: after all tests above, no buffer is missing and no peer has logged a traceback."""
    buffers_are_back(cluster)
    for peer in range(3):
        text = cluster.place(peer).log.read_text()
        assert "Traceback" not in text, text[max(0, text.index("Traceback") - 500) :][:3000]
        assert "never retrieved" not in text
