"""The sending side of a client's connection: whether it has room, and whether the client makes progress.

Progress is what the client's TCP acknowledges. The end of a write says too little: the kernel's buffer holds megabytes, and
takes more only when a third of it is empty.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from contextlib import suppress

from peer.base.system import TCP_NOTSENT_LOWAT
from peer.base.tcpinfo import tcp_info

WAKING_BYTES = 4096
"""Copied to the transport when the socket is full, because a transport reports room only if it has bytes to send."""
TLS_UNSEEN_BYTES = 64 * 1024
"""What the transport below TLS takes before it pauses. It keeps one more write, too, and reports neither."""
UNSENT_BYTES, PROVEN_BYTES = 256 * 1024, 2 * 1024 * 1024
"""The kernel queues only UNSENT_BYTES for a client until that has taken PROVEN_BYTES. Otherwise each one that reads nothing
would cost 4 MiB of reading, and of the memory that all sockets share."""
READING_S = 0.1
"""Time for a client to read what has arrived. Some systems discard it at a reset."""
INVALID_TLS_RECORD = b"\x17\x03\x03\x00\x20" + bytes(32)


class Outflow:
    """Belongs to one connection, whose protocol calls `pause`, `resume` and `lose`."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._socket = transport.get_extra_info("socket")
        self._is_encrypted = transport.get_extra_info("sslcontext") is not None
        self._is_direct = self._socket is not None and not self._is_encrypted
        self.has_room = True
        self._is_lost = False
        self._woken: asyncio.Future[None] | None = None
        self._offered_bytes = 0
        self._progress: tuple[int, float] | None = None  # acknowledged bytes, and since when

    def pause(self) -> None:
        self.has_room = False

    def resume(self) -> None:
        self.has_room, self._progress = True, None
        self._wake()

    def lose(self) -> None:
        self._is_lost = True
        self.resume()  # the next write raises

    def _wake(self) -> None:
        if self._woken is not None and not self._woken.done():
            self._woken.set_result(None)

    async def wait(self, limit_s: float) -> None:
        """Wait until there is room, or `limit_s` has passed."""
        loop = asyncio.get_running_loop()
        self._woken = loop.create_future()
        timer = loop.call_later(limit_s, self._wake)
        try:
            await self._woken
        finally:
            timer.cancel()

    async def drain(self, limit_s: float) -> None:
        """Wait until the client has had time to read all that was written, but at most `limit_s`."""
        for _ in range(int(limit_s / READING_S)):
            has_arrived = self.has_room and tcp_info(self._socket).is_delivered
            await self.wait(READING_S)
            if has_arrived or self._is_lost:
                return

    @property
    def is_proven(self) -> bool:
        """Whether the client has taken more than sockets hold for one that reads nothing."""
        return self._offered_bytes >= PROVEN_BYTES

    def begin_stream(self) -> None:
        """Prepare for `offer`. Until `end_stream`, any end of the connection is a reset, even that by a crash."""
        self._need_open()
        # With a limit of 0, TLS would not report room when the socket takes the bytes at once.
        self._transport.set_write_buffer_limits(high=1 if self._is_encrypted else 0, low=0)
        self._reset_on_close(True)
        if not self.is_proven:
            self._set(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_BYTES)

    def end_stream(self) -> None:
        self._reset_on_close(False)

    def offer(self, view: memoryview, tls_bytes: int) -> int:
        """Send the beginning of `view` without waiting, and return how many bytes were taken. No reference to it is kept
        (SEND-1). Needs `has_room`. TLS takes `tls_bytes`, whatever the socket does. Raises ConnectionError."""
        self._need_open()
        taken = 0
        if self._is_direct and not self._transport.get_write_buffer_size():
            with suppress(OSError):  # the socket is full, or the transport gets the same error below
                taken = os.write(self._socket.fileno(), view)
        # TLS needs a copy, too: it keeps what it is given for as long as OpenSSL waits for a message of the client.
        if rest := bytes(view[taken : taken + (WAKING_BYTES if self._is_direct else tls_bytes)]):
            self._transport.write(rest)
            taken += len(rest)
        if self._offered_bytes < PROVEN_BYTES <= self._offered_bytes + taken:
            self._set(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, 0)  # the system's default
        self._offered_bytes += taken
        return taken

    @property
    def waits(self) -> bool:
        """Whether the peer waits for the client to read: to send more, or to finish closing."""
        return not self._is_lost and (not self.has_room or self._transport.is_closing())

    def stalled_s(self, now_s: float) -> float:
        """For how long the peer has waited without progress. Counts from the first call, so it must be called regularly."""
        if not self.waits:
            return 0.0
        acknowledged = tcp_info(self._socket).acknowledged
        if self._progress is None or self._progress[0] != acknowledged:
            self._progress = acknowledged, now_s
        return now_s - self._progress[1]

    @property
    def queued_bytes(self) -> int:
        """About how much of the peer's memory waits for the socket."""
        queued = self._transport.get_write_buffer_size()
        return 2 * queued + TLS_UNSEEN_BYTES if self._is_encrypted else queued

    @property
    def is_delivered(self) -> bool:
        """Whether the client has all bytes, and only does not answer the end of TLS, as an idle one in a pool."""
        return self._transport.is_closing() and tcp_info(self._socket).is_delivered

    @property
    def is_sending(self) -> bool:
        """Whether written bytes have yet to reach the client, as far as the kernel tells."""
        info = tcp_info(self._socket)
        return not self.has_room or (info.acknowledged > 0 and not info.is_delivered)

    def break_tls(self) -> None:
        """Make the client's next read fail. The `ssl` module of Python 3.11 takes a reset for a normal end."""
        if self._is_encrypted:
            with suppress(OSError):
                self._need_open()
                os.write(self._socket.fileno(), INVALID_TLS_RECORD)

    def abort(self, *, reset: bool = True) -> None:
        """End the connection at once. Without a `reset`, some clients take that for the end of a complete body."""
        if not self._is_lost:
            self._reset_on_close(reset)
            self._transport.abort()
            self.lose()

    def _need_open(self) -> None:
        if self._is_lost or self._transport.is_closing():  # its descriptor may be another connection's by now
            raise ConnectionResetError("the connection to the client has ended")

    def _reset_on_close(self, yes: bool) -> None:
        self._set(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", yes, 0))

    def _set(self, level: int, option: int, value: int | bytes) -> None:
        if self._socket is not None and not self._is_lost:
            with suppress(OSError, ValueError):  # TLS reports the socket's end a moment later
                self._socket.setsockopt(level, option, value)
