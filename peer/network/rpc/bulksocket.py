"""One bulk connection: a blocking socket that carries one transfer after another. One thread at a time uses it.

    transfer = u32 length | sealed [payload bytes, body] or [payload bytes, body, client's request id]
               and, if there is a payload, the payload, sealed as one message

On a private connection between siblings the payload is not sealed (SIBLING-2), and may come straight from a file.

A chunk costs a handful of Python calls, and the long ones release the interpreter lock. The sender seals into a pooled
buffer and calls sendmsg once. The receiver calls recv_into once, with MSG_WAITALL, decrypts into a second pooled
buffer, and swaps the memory of the two.

Time is bounded by SO_RCVTIMEO and SO_SNDTIMEO, because `settimeout` would make the socket non-blocking and end
MSG_WAITALL early. Any thread may `shut` the connection, which wakes the thread that is blocked in it. Any thread may
ask the kernel how many bytes have moved (`flow`), because the blocking calls return only at the end of a transfer.
"""

import contextlib
import os
import socket
import struct
import threading
import time
from collections.abc import Callable
from typing import Any, Final

import msgpack

from atoll.errors import Invalid, ProtocolError
from peer.base.buffers import TAGS_BYTES, Buffer, BufferPool
from peer.base.requestid import id_in_message
from peer.base.tcpinfo import TcpInfo, tcp_info
from peer.network.rpc import frames
from peer.network.rpc.hello import Session
from peer.network.rpc.noise import TAG_BYTES

LONGEST_S: Final = 300.0
"""The limit for a whole transfer, waiting included, however slow the link. Four transfers of 4 MiB at once need 56 KB/s."""
LEND: Final = "lend"
"""The kind of request that a sibling answers by `send_file`."""
FRAGMENT_KINDS: Final = ("put-fragment", "write-fragment", "get-fragment", "get-range")
"""A chunk needs up to twelve of these transfers, so the first one raises the bounds on threads and connections."""
MAX_HEADER_BYTES: Final = 64 << 10
STEP_BYTES: Final = 512 << 10
SEAL_WAIT_S: Final = 60.0
OPEN_WAIT_S: Final = 60.0  # far longer than one decryption, for which a buffer is lent
_TIMEVAL: Final = struct.Struct("ll")


def limit_io(sock: socket.socket, timeout_s: float) -> None:
    """Set a timeout for every blocking call on the socket. A call that exceeds it raises BlockingIOError, or returns
    early if it has moved some bytes."""
    timeval = _TIMEVAL.pack(int(timeout_s), int(timeout_s % 1 * 1e6) + 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeval)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, timeval)


class BulkSocket:
    """One bulk connection. Its methods raise OSError (BlockingIOError if it is too slow), EOFError or ProtocolError;
    close it then."""

    __slots__ = (
        "_limit_s",
        "_lock",
        "_session",
        "_sock",
        "_whole_s",
        "is_private",
        "key",
        "peer_id",
        "received",
        "request_id",
        "sent",
        "used",
        "where",
    )

    def __init__(self, sock: socket.socket, session: Session) -> None:
        """Take over a blocking socket after its handshake. Call `limit` before the first transfer."""
        self._sock = sock
        self._session = session
        self._limit_s = self._whole_s = 0.0
        self.is_private = sock.family == socket.AF_UNIX
        self._lock = threading.Lock()
        self.key = session.key
        self.peer_id = session.theirs.member_id
        self.where = session.where
        self.request_id = ""  # the client's request for which the last received transfer was made
        self.used = 0.0  # loop time of the last transfer; kept by the client
        self.sent = 0
        self.received = 0

    def limit(self, timeout_s: float, whole_s: float = 0.0) -> None:
        """Set the timeouts: `timeout_s` for each blocking call, and `whole_s` for a whole payload (0: twice the first).
        `timeout_s` is raised to the next higher whole second, so that the socket's option seldom changes."""
        limit_s = float(int(timeout_s) + 1)
        self._whole_s = whole_s or 2 * limit_s
        if limit_s != self._limit_s:
            limit_io(self._sock, limit_s)
            self._limit_s = limit_s

    def flow(self) -> TcpInfo:
        """From any thread. The kernel counts no bytes for a private connection, so its completed calls count."""
        if self.is_private:
            return TcpInfo(acknowledged=self.sent, received=self.received)
        with self._lock:
            return tcp_info(self._sock)

    def shut(self) -> None:
        """Shut the connection down in both directions, which wakes a thread that is blocked in it. From any thread."""
        # The lock keeps the descriptor from being closed, and reused for another connection, during the call.
        with self._lock, contextlib.suppress(OSError):
            self._sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the socket. To wake a thread that is blocked in it, use `shut`."""
        with self._lock:
            self._sock.close()

    def stale(self) -> bool:
        """Whether an idle connection is unusable: the other side has closed it, or sent bytes that were not asked for."""
        try:
            self._sock.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        except OSError:
            pass
        return True

    def send(
        self,
        body: object,
        payload: memoryview | None,
        seals: BufferPool,
        request_id: str = "",
        on_sealed: Callable[[], None] = lambda: None,
    ) -> None:
        """Send one transfer: `body` in its header, then `payload`, if any. `seals` lends the memory for the sealed
        payload while it is being sent; `payload` is not used after `on_sealed`. Raises Invalid if the transfer is too large
        or cannot be packed, Unavailable if `seals` has no free buffer in time."""
        size = 0 if payload is None else len(payload)
        try:
            packed = msgpack.packb((size, body, request_id) if request_id else (size, body))
        except (TypeError, ValueError, OverflowError) as e:
            raise Invalid(f"a bulk header cannot be packed: {e}") from None
        if len(packed) + TAG_BYTES > MAX_HEADER_BYTES or size > seals.chunk_bytes + TAGS_BYTES:
            raise Invalid(f"a bulk transfer of {len(packed)} + {size} bytes is too large")
        head = frames.seal(self._session.send, packed)
        self.sent += len(head)
        if payload is None or not size:
            self._sock.sendall(head)
            return
        if self.is_private:
            self._send_both(head, payload)
            return
        with seals.take_blocking(min(self._limit_s, SEAL_WAIT_S)) as seal:
            n = self._session.send.seal_into(payload, seal.buffer.record)
            on_sealed()
            with seal.buffer.record[:n] as sealed:
                self._send_both(head, sealed)

    def _send_both(self, head: bytes, payload: memoryview) -> None:
        until_s = time.monotonic() + self._whole_s
        gone = self._sock.sendmsg((head, payload))
        if gone < len(head) + len(payload):  # a signal interrupted it, or the other side reads slowly
            self._send_rest(memoryview(head)[gone:], until_s)
            self._send_rest(payload[max(0, gone - len(head)) :], until_s)
        self.sent += len(payload)

    def send_file(self, body: object, fd: int, offset: int, size: int) -> None:
        """Send one transfer whose payload is a part of a file, unsealed and without a copy. Only if `is_private`."""
        assert self.is_private, "SIBLING-2"
        head = frames.seal(self._session.send, msgpack.packb((size, body)))
        self._sock.sendall(head)
        until_s, end = time.monotonic() + self._whole_s, offset + size
        while offset < end:
            if time.monotonic() > until_s:
                raise BlockingIOError("too slow")
            gone = os.sendfile(self._sock.fileno(), fd, offset, end - offset)
            if not gone:
                raise EOFError("the file ends too early")
            offset += gone
        self.sent += len(head) + size

    def _send_rest(self, view: memoryview, until_s: float) -> None:
        """Send all of `view`. Raises BlockingIOError once the monotonic clock has passed `until_s`. A receiver that
        reads a little before each timeout must not keep the seal's buffer for ever."""
        while view:
            if time.monotonic() > until_s:
                raise BlockingIOError("too slow")
            view = view[self._sock.send(view) :]

    def receive(self) -> tuple[Any, int] | None:
        """Wait for a transfer, and return its body and the size of the payload that follows. None if the other side has
        closed the connection between two transfers. Sets `request_id`. If the size is not 0, call `receive_payload`
        next."""
        prefix = self._sock.recv(frames.LENGTH_BYTES, socket.MSG_WAITALL)
        if not prefix:
            return None
        if len(prefix) < frames.LENGTH_BYTES:
            raise EOFError
        size: int = frames.LENGTH.unpack(prefix)[0]
        if not TAG_BYTES <= size <= MAX_HEADER_BYTES:
            raise ProtocolError(f"a bulk header claims {size} bytes; the limit is {MAX_HEADER_BYTES}")
        head = bytearray(size)
        with memoryview(head) as view:
            self._fill(view)
        self.received += frames.LENGTH_BYTES + size
        header = frames.unpack(self._session.receive.open(head))
        if (
            type(header) is not list
            or not 2 <= len(header) <= 3
            or type(header[0]) is not int
            or header[0] < 0
        ):
            raise ProtocolError("a bulk header is not [payload bytes, body]")
        self.request_id = id_in_message(header[2]) if len(header) == 3 else ""
        return header[1], header[0]

    def receive_payload(self, into: Buffer, size: int, opened: BufferPool) -> None:
        """Receive the payload of `size` bytes into `into`. This replaces the memory of `into`, so a view of it that was
        taken before does not show the payload. Raises ProtocolError if the payload does not fit or does not
        authenticate, Unavailable if `opened` has no free buffer in time.

        The library decrypts from one buffer into another. `opened` lends the second one only during decryption, so that
        a slow sender does not occupy it.
        """
        if size > into.capacity + TAGS_BYTES:
            raise ProtocolError(f"a payload of {size} bytes; the buffer holds {into.capacity}")
        if self.is_private:
            with into.payload(size) as view:
                self._receive_plain(view)
            return
        with into.payload(size + TAG_BYTES) as view:
            self._fill(view)
            with opened.take_blocking(OPEN_WAIT_S) as plain:
                self._session.receive.open_into(view, plain.buffer.payload())
                into.swap(plain.buffer)
        self.received += size + TAG_BYTES

    def receive_view(self, into: memoryview, size: int, sealed: BufferPool) -> None:
        """As `receive_payload`, into the start of a view. `sealed` lends a buffer for as long as the bytes arrive."""
        if size > min(len(into), sealed.chunk_bytes):
            raise ProtocolError(f"a payload of {size} bytes; there is room for {len(into)}")
        if self.is_private:
            self._receive_plain(into[:size])
            return
        with sealed.take_blocking(OPEN_WAIT_S) as lease:
            self._fill(lease.select(size + TAG_BYTES))
            self._session.receive.open_into(lease.data, into)
        self.received += size + TAG_BYTES

    def _receive_plain(self, view: memoryview) -> None:
        """A reply is received in steps, so that `flow` shows the progress of a sibling's slow disk (BULK-4)."""
        step = STEP_BYTES if self._session.dialled else len(view)
        for start in range(0, len(view), step):
            with view[start : start + step] as part:
                self._fill(part)
                self.received += len(part)

    def _fill(self, view: memoryview) -> None:
        """Fill the view with received bytes, normally in one system call. Raises EOFError if the connection ends first,
        BlockingIOError if a timeout of `limit` passes."""
        until_s = time.monotonic() + self._whole_s
        got = self._sock.recv_into(view, 0, socket.MSG_WAITALL)
        if got == len(view):
            return
        while got < len(view):
            more = self._sock.recv_into(view[got:], 0, socket.MSG_WAITALL)
            if not more:
                raise EOFError
            got += more
            if got < len(view) and time.monotonic() > until_s:
                raise BlockingIOError("too slow")
