"""Clients for large bodies: blocking sockets on threads, with few Python calls per megabyte.

A put sends views of one shared block. A get receives into one small buffer again and again, like a client that discards the
body. Each thread holds the interpreter lock for only microseconds per megabyte.
"""

from __future__ import annotations

import base64
import hashlib
import http.client
import re
import socket
import struct
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from urllib.parse import quote

from tools.lab.bench.bodies import Bodies
from tools.lab.bench.sources import Heads, S3Heads
from tools.lab.bench.stats import Round
from tools.lab.bench.wire import MAX_HEAD_BYTES, Endpoint, Part, length_in

RECEIVE_BYTES = 1 << 20
CONNECT_S = 5.0
UPLOAD = re.compile(rb"<UploadId>([^<]+)<")


class _RefusedError(Exception):
    """One request of an operation failed. The message is what `LargeLoad` counts."""


class LargeClient:
    """One connection to one peer, with one request at a time. An OSError closes the connection and is raised; the next
    request opens a new one. `deadline_s` limits each wait of the socket, not a whole request."""

    def __init__(self, endpoint: Endpoint, heads: Heads, bodies: Bodies, deadline_s: float) -> None:
        """`heads` makes the heads of requests, `bodies` their bodies. The connection is opened by the first request."""
        self._endpoint = endpoint
        self._heads = heads
        self._bodies = bodies
        self._deadline_s = deadline_s
        self._socket: socket.socket | None = None
        self._buffer = memoryview(bytearray(RECEIVE_BYTES))

    def put(self, name: str, size: int) -> str:
        """Store one object. Returns "", or what was wrong with the response. Raises OSError if the connection fails or
        a wait exceeds the deadline."""
        link = self._link()
        try:
            link.sendall(self._heads.of_object("PUT", name, self._endpoint, size))
            more = socket.MSG_MORE if self._endpoint.tls is None else 0
            for stamp, rest in self._bodies.pieces(name, size):
                link.sendall(stamp, more)
                link.sendall(rest)
            status, length, have = self._head(link)
            self._drop_body(link, length - have)
        except OSError:
            self.close()
            raise
        return "" if status == 200 else f"status {status}"

    def get(self, name: str, size: int, *, verify: bool = False) -> str:
        """Read one object. Returns "", or what was wrong with the response. `verify`: keep the body and compare every
        byte. Raises OSError if the connection fails or a wait exceeds the deadline."""
        link = self._link()
        try:
            link.sendall(self._heads.of_object("GET", name, self._endpoint))
            status, length, have = self._head(link)
            if status == 200 and length == size and verify:
                return self._compare(link, name, size, have)
            self._drop_body(link, length - have)
        except OSError:
            self.close()
            raise
        if status != 200:
            return f"status {status}"
        return "" if length == size else "wrong length"

    def put_in_parts(self, name: str, size: int, parts: int) -> str:
        """Store one object by a multipart upload through the S3 port. `size` must divide into `parts` of whole pieces."""
        begun = UPLOAD.search(self._s3("POST", f"/{name}", "uploads=", [])[1])
        if begun is None:
            return "no upload"
        upload, listed = f"uploadId={quote(begun[1], safe='')}", ""
        body = [half for piece in self._bodies.pieces(name, size) for half in piece]
        each = len(body) // parts
        for number in range(1, parts + 1):
            part = body[(number - 1) * each : number * each]
            etag, _ = self._s3("PUT", f"/{name}", f"partNumber={number}&{upload}", part)
            listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
        self._s3(
            "POST",
            f"/{name}",
            upload,
            [f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()],
        )
        return ""

    def delete(self, names: Sequence[str]) -> str:
        """Delete up to 1,000 objects with one request to the S3 port."""
        body = f"<Delete>{''.join(f'<Object><Key>{name}</Key></Object>' for name in names)}</Delete>".encode()
        md5 = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
        _, answer = self._s3("POST", "", "delete=", [body], f"Content-MD5: {md5}\r\n")
        return "" if answer.count(b"<Deleted>") == len(names) else "wrong number of keys"

    def _s3(
        self, method: str, path: str, query: str, body: Sequence[Part], more: str = ""
    ) -> tuple[str, bytes]:
        """Send a request for `path` below the bucket. Returns the ETag and the body of the answer, which may be
        chunked. Raises _RefusedError, or OSError as `put`."""
        heads, link = self._heads, self._link()
        assert isinstance(heads, S3Heads)
        head = heads.signed(
            method, f"/{heads.bucket}{path}", query, self._endpoint, sum(map(len, body)), more
        )
        try:
            for part in (head, *body):
                link.sendall(part)
            with http.client.HTTPResponse(link) as answer:
                answer.begin()
                text = answer.read() or b""
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise ConnectionError(type(error).__name__) from None
        if answer.status != 200 or b"<Error>" in text:
            raise _RefusedError(f"status {answer.status}" if answer.status != 200 else "error in the answer")
        return answer.getheader("ETag", ""), text

    def close(self) -> None:
        """Close the connection; a request in progress fails. Safe to call from any thread."""
        link, self._socket = self._socket, None
        if link is not None:
            try:
                socket.socket.shutdown(link, socket.SHUT_RDWR)  # closes the TCP connection under TLS
            except OSError:
                pass
            link.close()

    def _link(self) -> socket.socket:
        """The open connection, or a new one. Raises OSError."""
        if self._socket is None:
            link = socket.create_connection((self._endpoint.host, self._endpoint.port), CONNECT_S)
            link.settimeout(None)
            # The kernel enforces the deadline: with a timeout of Python's, every call would need a poll first. One
            # microsecond is added, as zero would mean no deadline.
            limit = struct.pack("ll", int(self._deadline_s), int(self._deadline_s % 1 * 1e6) + 1)
            link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, limit)
            link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, limit)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._endpoint.tls is not None:
                link = self._endpoint.tls.wrap_socket(link, server_hostname=self._endpoint.host)
            self._socket = link
        return self._socket

    def _head(self, link: socket.socket) -> tuple[int, int, int]:
        """Read the response's head. Returns the status, the Content-Length, and how many bytes of the body were read
        with it; those are at the beginning of the buffer. Raises ConnectionError if the peer closes first, or if the
        head is too long, is not HTTP, has no length, or has a malformed status or length."""
        got = b""
        while (end := got.find(b"\r\n\r\n")) < 0:
            data = link.recv(MAX_HEAD_BYTES)
            if not data:
                raise ConnectionError("closed by the peer")
            got += data
            if len(got) > 2 * MAX_HEAD_BYTES:
                raise ConnectionError("an endless answer head")
        head, rest = got[:end].lower(), got[end + 4 :]
        at = head.find(b"\r\ncontent-length:")
        if not head.startswith(b"http/1.") or at < 0:
            raise ConnectionError("an answer without a length")
        status, length = head[9:12], length_in(head[at + 17 :].split(b"\r\n", 1)[0])
        if not status.isdigit() or length is None:
            raise ConnectionError("an answer with a malformed status or length")
        self._buffer[: len(rest)] = rest
        return int(status), length, len(rest)

    def _drop_body(self, link: socket.socket, left: int) -> None:
        """Receive the rest of a body, `left` bytes, and discard it. Raises ConnectionError if the other side closes
        first."""
        buffer, receive = self._buffer, link.recv_into
        while left > 0:
            got = receive(buffer, min(left, RECEIVE_BYTES))
            if not got:
                raise ConnectionError("closed in the middle of a body")
            left -= got

    def _compare(self, link: socket.socket, name: str, size: int, have: int) -> str:
        """Read the rest of the body. Returns "" if it is the object's body, otherwise "wrong bytes". `have`: bytes of
        it that are in the buffer already. Raises ConnectionError if the peer closes first."""
        body = memoryview(bytearray(size))
        body[:have] = self._buffer[:have]
        while have < size:
            got = link.recv_into(body[have:])
            if not got:
                raise ConnectionError("closed in the middle of a body")
            have += got
        return "" if self._bodies.matches(name, size, body) else "wrong bytes"


Act = Callable[[LargeClient, str], str]


class LargeLoad:
    """Several clients, each on a thread with its own list of names. `run` blocks, so call it on a thread. `stop` may be
    called from any thread."""

    def __init__(self, clients: Sequence[LargeClient]) -> None:
        self._clients = clients
        self._stopped = threading.Event()

    def run(self, act: Act, names: Sequence[Sequence[str]], size: int) -> Round:
        """Call `act` for every name: client i takes `names[i]`. All start together; the measured time ends with the
        last response.

        `act` returns "" or what went wrong. Each success counts as `size` bytes moved. An OSError is counted, not
        raised.
        """
        start = threading.Barrier(len(self._clients) + 1)
        with ThreadPoolExecutor(len(self._clients), "bench-large") as pool:
            works = [
                pool.submit(self._one, client, act, mine, size, start)
                for client, mine in zip(self._clients, names, strict=True)
            ]
            own = time.process_time()
            start.wait()
            began = time.perf_counter()
            wait(works)
            total = Round(elapsed_s=time.perf_counter() - began, own_cpu_s=time.process_time() - own)
        for work in works:
            total.add(work.result())
        return total

    def stop(self) -> None:
        """Close all connections, which fails the requests in progress. The remaining names are skipped."""
        self._stopped.set()
        for client in self._clients:
            client.close()

    def _one(
        self, client: LargeClient, act: Act, names: Sequence[str], size: int, start: threading.Barrier
    ) -> Round:
        """Wait at the barrier `start`, then call `act` for one client's names, until `stop` is called. Returns its
        latencies, bytes and errors."""
        mine = Round()
        start.wait()
        for name in names:
            if self._stopped.is_set():
                break
            began = time.perf_counter()
            try:
                wrong = act(client, name)
            except _RefusedError as error:
                wrong = str(error)
            except OSError as error:
                wrong = f"connection: {'deadline' if isinstance(error, (BlockingIOError, TimeoutError)) else error}"
            if wrong:
                mine.errors[wrong] += 1
            else:
                mine.latencies_s.append(time.perf_counter() - began)
                mine.moved_bytes += size
        return mine
