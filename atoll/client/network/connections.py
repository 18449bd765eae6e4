"""Blocking HTTP/1.1 connections to several peers, which are kept open and reused. Thread-safe.

They use http.client of the standard library. It is imported in a fifth of the time that aiohttp takes, which matters to
the command line, and it sends a path exactly as given, so that keys are not changed. This module adds reuse of
connections, answers that arrive while the body is still being sent, and errors that say whether the peer may have seen
the request.
"""

import http.client
import math
import os
import select
import socket
import ssl
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, BinaryIO
from urllib.parse import urlsplit

from atoll.client.content.bodies import BodyError, Bytes, Source
from atoll.client.forks import in_child
from atoll.client.network.pacing import Pacing
from atoll.client.network.slots import Slots, most_connections
from atoll.client.protocol.attempts import AttemptError, Fate
from atoll.client.protocol.pulse import MAX_SPIN_UP_S, Waiting
from atoll.client.protocol.wire import STREAM_SILENCE_S, Request
from atoll.client.trust import refusal, trust

IDLE_S = 10.0
"""A connection that was idle for longer is not used again: if the server closes it at that moment, the answer is lost."""
IDLE_PER_PEER = 32
MAX_HEAD_BYTES = 65_536
"""The longest line that http.client accepts, and so the most bytes of all headers together (`_Response`)."""
MAX_ANSWER_BYTES = 64 * 1024 * 1024
"""The longest answer that is read into memory. The ring with 65,536 partitions has about 2 MB."""
PIECE_BYTES = 64 * 1024
"""The most of such an answer that is read at once. Each piece shows that the peer is not silent."""
MAX_UNSENT_BYTES = 256 * 1024
"""The most that the kernel queues beyond what is in flight. While it sends its queue, the peer seems silent."""

_NOTSENT_LOWAT: int | None = getattr(socket, "TCP_NOTSENT_LOWAT", 25 if sys.platform == "linux" else None)
"""Some builds of Python lack the name, and Windows lacks the option."""
_BROKEN = (OSError, http.client.HTTPException)


class _Response(http.client.HTTPResponse):
    """A response with any number of headers. http.client refuses more than 100 header lines, but an object may have more
    metadata. So it gets all header lines at once, as if they were one line."""

    def begin(self) -> None:
        """Read the status line and the headers, without http.client's limit of 100 headers."""
        file, lines = self.fp, _lines(self.fp)
        joined: Any = SimpleNamespace(readline=lambda limit: next(lines), close=file.close)
        self.fp = joined
        try:
            super().begin()
        finally:
            self.fp = file


def _lines(file: BinaryIO) -> Iterator[bytes]:
    """Read the head of an answer, and yield it as three items: the status line, all header lines joined, and the empty
    line. Goes on with the next head, because 100 Continue may come first."""
    while True:
        yield file.readline(MAX_HEAD_BYTES + 1)
        headers = b""
        while (line := file.readline(MAX_HEAD_BYTES + 1)) not in (b"\r\n", b"\n", b""):
            headers += line
            if len(headers) > MAX_HEAD_BYTES:
                break  # http.client raises the error for it
        yield headers
        yield line


class Answer:
    """The head of an answer, and its body as a stream. Read the body to its end, or call `close`; the garbage collector
    does so, too. Either calls `release(reusable)` once, which gives the connection back."""

    _release: Callable[[bool], None] | None = None

    def __init__(
        self, response: http.client.HTTPResponse, waiting: Waiting, release: Callable[[bool], None],
        pacing: Pacing | None = None,
    ) -> None:  # fmt: skip
        """`waiting` watches the peer while the body is read. The names in `headers` are in lower case."""
        self.status = response.status
        self.headers = {name.lower(): _text(value) for name, value in response.getheaders()}
        self._response = response
        self._waiting = waiting
        self._release = release
        self._pacing = pacing
        self._process = os.getpid()

    def __del__(self) -> None:
        """Close the connection, unless it was released already."""
        if self._release is not None:
            self.close()

    def read(self, limit: int = MAX_ANSWER_BYTES) -> bytes:
        """Return the whole body, and release the connection. Raises AttemptError if it is cut off, or has `limit` bytes
        or more."""
        self._waiting.expect()
        try:
            body = b"".join(self._pieces(limit))
            cut = bool(self._response.length) and len(body) < limit
        except _BROKEN as problem:
            self.close()
            raise AttemptError(Fate.LOST, problem) from problem
        if cut or len(body) == limit:
            self.close()
            raise AttemptError(Fate.LOST, ConnectionError("the answer was cut off"))
        self._end()
        return body

    def _pieces(self, left: int) -> Iterator[bytes]:
        piece_bytes = PIECE_BYTES if self._pacing is None else self._pacing.piece_bytes
        while left and (piece := self._response.read(min(left, piece_bytes))):
            left -= len(piece)
            _note_moved(len(piece), self._waiting, self._pacing)
            self._waiting.expect()
            yield piece

    def read_into(self, room: memoryview) -> int:
        """Read the next bytes of the body into `room`. Returns their number, 0 at the end. The connection is released
        after the last byte. Raises AttemptError if it breaks, or if it was opened before this process was forked."""
        self._waiting.expect()
        try:
            if self._process != os.getpid():
                raise ConnectionError("the connection belongs to the process from which this one was forked")
            got = self._response.readinto(room if self._pacing is None else room[: self._pacing.piece_bytes])
            if not got and self._response.length:
                raise ConnectionError(f"the answer ended {self._response.length} bytes early")
        except _BROKEN as problem:
            self.close()
            raise AttemptError(Fate.LOST, self._waiting.reason(problem)) from problem
        _note_moved(got, self._waiting, self._pacing)
        if not got or self._response.isclosed():
            self._end()
        return got

    def _end(self) -> None:
        """Give the connection back after the end of the body."""
        if self._release is not None:
            release, self._release = self._release, None
            release(self._response.isclosed() and not self._response.will_close)

    def close(self) -> None:
        """Drop the rest of the body, and close the connection unless it was released already. Idempotent."""
        if self._release is not None:
            release, self._release = self._release, None
            release(False)
        self._response.close()


class Connections:
    """The open connections of one client."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        """`tls`: the context for https. With None, `trust` makes one when it is first needed."""
        self._tls = tls
        self._lock = threading.Lock()
        self._idle: dict[str, deque[tuple[http.client.HTTPConnection, float]]] = {}
        self._busy: dict[http.client.HTTPConnection, bool] = {}  # whether it has a slot
        self._most = most_connections()
        self._slots = Slots(self._most)
        self._closed = threading.Event()
        self._pacing: Pacing | None = None
        in_child(self, Connections._begin_anew)

    def limit(self, bytes_per_s: int) -> None:
        """Limit the bytes of all bodies and answers together. Call this before the first request."""
        self._pacing = Pacing(bytes_per_s, self._closed.wait)

    def _begin_anew(self) -> None:
        """Forget all connections after a fork: they belong to the parent process, so only this process's copies of the
        sockets are closed."""
        inherited = [*(one for kept in self._idle.values() for one, _ in kept), *self._busy]
        self._lock, self._idle, self._busy = threading.Lock(), {}, {}
        self._slots = Slots(self._most)
        for connection in inherited:
            if connection.sock is not None:
                # `connection.close()` would wait for a thread that was reading from it, and does not exist in this process.
                with suppress(OSError):  # a thread of the parent was closing it
                    os.close(connection.sock.detach())

    def send(
        self, url: str, request: Request, headers: dict[str, str], body: Source | None, waiting: Waiting,
        connect_s: float,
    ) -> Answer:  # fmt: skip
        """Send one request to the peer at `url`, and wait for the head of its answer.

        If the client has too many connections, it first waits for a free one; if all are stuck, it opens one more
        (`Slots.take`). `waiting` watches the peer meanwhile, and may give the request up. `connect_s` is the deadline
        for making a connection.

        Raises AttemptError, which says whether the peer may have seen the request, and BodyError if reading `body`
        failed. In that case the peer gets a body that is cut off, and discards it. Raises RuntimeError if the client is
        closed, and Invalid if the file in ATOLL_CA_FILE is needed but cannot be used.
        """
        end_turn = self._take_turn(waiting) if request.is_transfer or body is not None else _nothing
        slot_taken = False
        try:
            slot_taken = self._slots.take(waiting)
            connection = self._take(url, slot_taken=slot_taken)
        except BaseException:
            end_turn()
            if slot_taken:
                self._slots.give()
            raise

        def release(reusable: bool) -> None:
            self._give(url, connection, reusable=reusable)
            end_turn()

        waiting.give_up = lambda: _shut(connection)
        try:
            if connection.sock is None:
                self._connect(url, connection, connect_s)
            response = self._exchange(connection, request, headers, body, waiting)
        except BaseException as error:
            release(False)
            if isinstance(error, AttemptError) and isinstance(error.cause, TimeoutError):
                self._close_idle(url)
            raise
        return Answer(response, waiting, release, self._pacing)

    def _take_turn(self, waiting: Waiting) -> Callable[[], None]:
        """Wait until the limit allows another transfer, and return the function that ends its turn."""
        if self._pacing is not None and self._pacing.transfers.take(waiting):
            return self._pacing.transfers.give
        return _nothing

    def _close_idle(self, url: str) -> None:
        """They may lead to a frozen peer of that machine, while a new connection reaches one that runs."""
        with self._lock:
            idle = self._idle.pop(url, ())
        for connection, _ in idle:
            connection.close()

    def _exchange(
        self,
        connection: http.client.HTTPConnection,
        request: Request,
        headers: dict[str, str],
        body: Source | None,
        waiting: Waiting,
    ) -> http.client.HTTPResponse:
        """Send the request on this connection, and read the head of the answer, which may come before the whole body
        was sent. Raises AttemptError (Fate.LOST), and BodyError if reading `body` fails."""
        try:
            connection.sock.settimeout(request.silence_s + MAX_SPIN_UP_S)
            waiting.silence_s = request.silence_s
            connection.putrequest(request.method, request.path, skip_accept_encoding=True)
            for name, value in headers.items():
                connection.putheader(name, value.encode())
            if body is not None:
                self._send_body(connection, body, waiting)
            else:
                if request.method in ("PUT", "POST", "PATCH"):
                    connection.putheader("Content-Length", str(len(request.body or b"")))
                connection.endheaders()
                self._send_bytes(connection, request.body or b"", waiting)
            waiting.expect()
            response = connection.getresponse()
            waiting.silence_s = math.inf
            waiting.rest()
            if connection.sock is not None:
                connection.sock.settimeout(STREAM_SILENCE_S)
            return response
        except _BROKEN as problem:
            # A peer can refuse a request and close the connection while the body is sent. Its answer may have arrived.
            early = _early_answer(connection) if isinstance(problem, ConnectionError) else None
            if early is not None:
                return early
            raise AttemptError(Fate.LOST, waiting.reason(problem)) from problem

    def _connect(self, url: str, connection: http.client.HTTPConnection, timeout_s: float) -> None:
        """Connect to the peer. Raises AttemptError if that fails."""
        try:
            connection.timeout = timeout_s
            connection.connect()
            if _NOTSENT_LOWAT is not None:
                with suppress(OSError):
                    connection.sock.setsockopt(socket.IPPROTO_TCP, _NOTSENT_LOWAT, MAX_UNSENT_BYTES)
        except _BROKEN as problem:
            raise AttemptError(Fate.NOT_SENT, refusal(problem, url, self._tls) or problem) from problem

    def _send_body(self, connection: http.client.HTTPConnection, body: Source, waiting: Waiting) -> None:
        """Send the rest of the head, then the body, chunked if its size is unknown. Without TLS, stops if an answer
        arrives before the end, and marks the connection as not reusable. Raises BodyError if reading `body` fails."""
        chunked = body.size is None
        if chunked:
            connection.putheader("Transfer-Encoding", "chunked")
        else:
            connection.putheader("Content-Length", str(body.size))
        connection.endheaders()
        # With TLS a readable socket does not mean an answer, because TLS sends records of its own.
        watched = not isinstance(connection, http.client.HTTPSConnection)
        blocks = body.blocks()
        while True:
            try:
                block = next(blocks, None)
            except Exception as problem:
                raise BodyError(problem) from problem
            if block is None:
                break
            if watched and _readable(connection):
                connection.auto_open = 0  # marks the connection: it must not be reused after half a body
                return
            waiting.expect()
            if chunked:
                connection.sock.sendall(b"%x\r\n" % len(block))
                self._send_bytes(connection, block, waiting)
                connection.sock.sendall(b"\r\n")
            else:
                self._send_bytes(connection, block, waiting)
            waiting.rest()
        if chunked:
            connection.sock.sendall(b"0\r\n\r\n")

    def _send_bytes(self, connection: http.client.HTTPConnection, data: Bytes, waiting: Waiting) -> None:
        """Unlike with `sendall`, the limit on silence begins again whenever the socket takes something."""
        view, pacing = memoryview(data), self._pacing
        while view:
            sent = connection.sock.send(view if pacing is None else view[: pacing.piece_bytes])
            view = view[sent:]
            if pacing is not None:
                _note_moved(sent, waiting, pacing)
            waiting.expect()

    def _take(self, url: str, *, slot_taken: bool) -> http.client.HTTPConnection:
        """Return an idle connection to the peer, or a new one that is not connected yet, and count it as busy. Closes
        stale ones on the way. `slot_taken`: whether the caller holds a slot, which `_give` then returns. Raises
        RuntimeError if the client is closed."""
        with self._lock:
            if self._closed.is_set():
                raise RuntimeError("this client is closed")
            idle = self._idle.get(url)
            while idle:
                connection, since = idle.pop()
                if time.monotonic() - since < IDLE_S and not _readable(connection):
                    self._busy[connection] = slot_taken
                    return connection
                connection.close()
            self._make_room()
            connection = self.unconnected(url)
            self._busy[connection] = slot_taken
            return connection

    def _make_room(self) -> None:
        """If the client has as many connections as it may, close the one that was idle for longest, if any is idle. The
        caller holds the lock."""
        kept = [idle for idle in self._idle.values() if idle]
        if kept and len(self._busy) + sum(map(len, kept)) >= self._most:
            min(kept, key=lambda idle: idle[0][1]).popleft()[0].close()

    def unconnected(self, url: str) -> http.client.HTTPConnection:
        """A new connection to the peer that is not connected yet, and is not one of this object's connections. For
        https without a TLS context, raises Invalid if the file in ATOLL_CA_FILE cannot be used."""
        parts = urlsplit(url)
        assert parts.hostname is not None
        connection: http.client.HTTPConnection
        if parts.scheme == "https":
            if self._tls is None:
                self._tls = trust()
            connection = http.client.HTTPSConnection(parts.hostname, parts.port, context=self._tls)
        else:
            connection = http.client.HTTPConnection(parts.hostname, parts.port)
        connection.response_class = _Response
        return connection

    def _give(self, url: str, connection: http.client.HTTPConnection, *, reusable: bool) -> None:
        """Release a busy connection and its slot. It goes back to the pool if it is `reusable`, its request was sent
        whole and the pool has room; else it is closed. Takes no lock unless `reusable` (`PeerBook.abandoned` says
        why)."""
        slot_taken = False
        try:
            if reusable and connection.auto_open:
                with self._lock:
                    slot_taken = self._busy.pop(connection, False)
                    idle = self._idle.setdefault(url, deque())
                    if not self._closed.is_set() and len(idle) < IDLE_PER_PEER:
                        idle.append((connection, time.monotonic()))
                        return
            slot_taken = self._busy.pop(connection, slot_taken)
            connection.close()
        finally:
            if slot_taken:
                self._slots.give()

    def close(self) -> None:
        """Close all connections for good. Requests under way in other threads fail, and later ones raise RuntimeError."""
        with self._lock:
            self._closed.set()
            idle = [connection for kept in self._idle.values() for connection, _ in kept]
            busy = list(self._busy)
            self._idle.clear()
        self._slots.give()  # wakes a waiting request, which finds the client closed and returns the slot for the next one
        if self._pacing is not None:
            self._pacing.transfers.give()
        for connection in idle:
            connection.close()
        for connection in busy:
            _shut(connection)


def _nothing() -> None:
    pass


def _note_moved(size: int, waiting: Waiting, pacing: Pacing | None) -> None:
    """Stop the request's waiting time first, as a pause for the limit is not the peer's silence."""
    waiting.rest()
    if pacing is not None:
        pacing.pay(size)


def _text(value: str) -> str:
    """A header's value as text. Peers send UTF-8, but http.client decodes it as Latin-1. A value that is not UTF-8, such as
    a proxy's, stays as it is."""
    try:
        return value if value.isascii() else value.encode("latin-1").decode()
    except UnicodeDecodeError:
        return value


def _shut(connection: http.client.HTTPConnection) -> None:
    """Shut the connection's socket down, which wakes the thread that waits on it. That thread closes it."""
    sock = connection.sock
    if sock is not None:
        try:
            # Shut the socket down, not the TLS layer: after that the other thread would read TLS records as if they were the
            # bytes of an object.
            socket.socket.shutdown(sock, socket.SHUT_RDWR)
        except OSError:
            pass  # it is closed already


def _readable(connection: http.client.HTTPConnection) -> bool:
    """Whether there is something to read. On an idle connection that means that the peer has closed it. True if it has
    no socket. Does not wait."""
    if connection.sock is None:
        return True
    if not hasattr(select, "poll"):
        return bool(select.select([connection.sock], [], [], 0)[0])
    watch = select.poll()
    watch.register(connection.sock, select.POLLIN)
    return bool(watch.poll(0))


def _early_answer(connection: http.client.HTTPConnection) -> http.client.HTTPResponse | None:
    """The answer of a peer that stopped reading the request's body; None if none has arrived. After an answer the
    connection is marked as not reusable."""
    if connection.sock is None or not _readable(connection):
        return None
    try:
        connection.auto_open = 0
        return connection.getresponse()
    except (*_BROKEN, ValueError):
        return None
