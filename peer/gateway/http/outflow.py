"""The sending side of a client's connection: backpressure, and whether the client makes progress.

Progress is measured by TCP acknowledgements. Completed writes are too coarse: the kernel's buffer holds megabytes, and
accepts more only when a third of it is empty.
"""

import asyncio
import os
import socket
import struct
from contextlib import suppress

from peer.base.system import TCP_NOTSENT_LOWAT
from peer.base.tcpinfo import tcp_info

WAKING_BYTES = 4096
"""Copied to the transport when the socket is full. A transport only reports writability while it has bytes to send."""
TLS_HIDDEN_BYTES = 64 * 1024
"""The most that the transport below TLS buffers before it pauses. It holds one more write, too, and reports neither."""
UNSENT_BYTES, PROVEN_BYTES = 256 * 1024, 2 * 1024 * 1024
"""The kernel queues only UNSENT_BYTES for a client until it has accepted PROVEN_BYTES. Otherwise a client that never reads
would cost 4 MiB of disk reads, and as much of the memory that all sockets share."""
MIN_CLIENT_READ_BYTES, MAX_CLIENT_STEP_BYTES = 64 * 1024, 256 * 1024
"""What a client must read in each `limit_s` of `stalls`, and the most that it may read without acknowledging anything.
Without that maximum, a client that has once accepted much could hold memory for long."""
READ_GRACE_S = 0.1
"""Time for a client to read what has arrived. Some systems discard it at a reset."""
INVALID_TLS_RECORD = b"\x17\x03\x03\x00\x20" + bytes(32)


class Outflow:
    """Flow control for one connection, whose protocol calls `pause`, `resume` and `lose`."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._socket = transport.get_extra_info("socket")
        self._is_encrypted = transport.get_extra_info("sslcontext") is not None
        self._is_direct = self._socket is not None and not self._is_encrypted
        self.has_room = True
        self._is_lost = False
        self._wakeup: asyncio.Future[None] | None = None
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
        if self._wakeup is not None and not self._wakeup.done():
            self._wakeup.set_result(None)

    async def wait(self, limit_s: float) -> None:
        """Wait until there is room, or `limit_s` has passed."""
        loop = asyncio.get_running_loop()
        self._wakeup = loop.create_future()
        timer = loop.call_later(limit_s, self._wake)
        try:
            await self._wakeup
        finally:
            timer.cancel()

    async def drain(self, limit_s: float) -> None:
        """Wait until the client has had time to read all that was written, but at most `limit_s`."""
        for _ in range(int(limit_s / READ_GRACE_S)):
            has_arrived = self.has_room and tcp_info(self._socket).is_delivered
            await self.wait(READ_GRACE_S)
            if has_arrived or self._is_lost:
                return

    async def wait_until_sent(self, limit_s: float) -> None:
        """Wait until all that was written has reached the client, but at most about `limit_s`. The kernel does not
        report that, so this looks less and less often."""
        waited_s = 0.0
        while self.is_sending and not self._is_lost and waited_s < limit_s:
            await asyncio.sleep(pause_s := min(1.0, max(0.005, waited_s / 2)))
            waited_s += pause_s

    @property
    def is_proven(self) -> bool:
        """Whether the client has accepted more than socket buffers hold, which proves that it reads."""
        return self._offered_bytes >= PROVEN_BYTES

    def begin_stream(self) -> None:
        """Prepare for `offer`. Until `end_stream`, closing the connection resets it, even if the process crashes."""
        self._check_open()
        # With a limit of 0, TLS would not report room when the socket takes the bytes at once.
        self._transport.set_write_buffer_limits(high=1 if self._is_encrypted else 0, low=0)
        self._reset_on_close(True)
        if not self.is_proven:
            self._set_option(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_BYTES)

    def end_stream(self) -> None:
        self._reset_on_close(False)

    def offer(self, view: memoryview, tls_bytes: int) -> int:
        """Send what fits of `view` without blocking (with TLS, `tls_bytes`), and return the count. Requires `has_room`.
        Keeps no reference to `view`, so its buffer can be reused (SEND-1). Raises ConnectionError."""
        self._check_open()
        taken = 0
        if self._is_direct and not self._transport.get_write_buffer_size():
            with suppress(OSError):  # the socket is full, or the transport gets the same error below
                taken = os.write(self._socket.fileno(), view)
        # TLS needs a copy, too: it retains its input while OpenSSL waits for a message from the client.
        if rest := bytes(view[taken : taken + (WAKING_BYTES if self._is_direct else tls_bytes)]):
            self._transport.write(rest)
            taken += len(rest)
        if self._offered_bytes < PROVEN_BYTES <= self._offered_bytes + taken:
            self._set_option(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, 0)  # the system's default
        self._offered_bytes += taken
        return taken

    @property
    def waits(self) -> bool:
        """Whether the peer waits for the client to read: to send more, or to finish closing."""
        return not self._is_lost and (not self.has_room or self._transport.is_closing())

    def stalled_s(self, now_s: float) -> float:
        """Seconds spent waiting without progress. The first call starts the timer, so poll this regularly."""
        if not self.waits:
            return 0.0
        acknowledged = tcp_info(self._socket).acknowledged
        if self._progress is None or self._progress[0] != acknowledged:
            self._progress = acknowledged, now_s
        return now_s - self._progress[1]

    def stalls(self, now_s: float, limit_s: float) -> bool:
        """Whether the client has stopped reading, judged after one to four times `limit_s` without progress. Its system
        acknowledges nothing while it empties its receive buffer, so it gets time to read what it has accepted."""
        if (stalled_s := self.stalled_s(now_s)) <= limit_s or self._progress is None:
            return False
        acknowledged, _ = self._progress
        return stalled_s > limit_s * min(acknowledged, MAX_CLIENT_STEP_BYTES) / MIN_CLIENT_READ_BYTES

    @property
    def queued_bytes(self) -> int:
        """Estimate the bytes that this process has buffered for the socket."""
        queued = self._transport.get_write_buffer_size()
        return 2 * queued + TLS_HIDDEN_BYTES if self._is_encrypted else queued

    @property
    def is_delivered(self) -> bool:
        """Whether the connection is closing with all bytes delivered. Idle pooled clients ignore the TLS shutdown."""
        return self._transport.is_closing() and tcp_info(self._socket).is_delivered

    @property
    def is_sending(self) -> bool:
        """Whether written bytes have yet to reach the client, as far as the kernel tells."""
        info = tcp_info(self._socket)
        return not self.has_room or (info.acknowledged > 0 and not info.is_delivered)

    def break_tls(self) -> None:
        """Make the client's next read fail. Clients on Python 3.11 treat a reset as a normal EOF."""
        if self._is_encrypted:
            with suppress(OSError):
                self._check_open()
                os.write(self._socket.fileno(), INVALID_TLS_RECORD)

    def abort(self, *, reset: bool = True) -> None:
        """Close the connection at once. Without `reset`, some clients mistake that for the end of a complete body."""
        if not self._is_lost:
            self._reset_on_close(reset)
            self._transport.abort()
            self.lose()

    def _check_open(self) -> None:
        if self._is_lost or self._transport.is_closing():  # the descriptor may have been reused by now
            raise ConnectionResetError("the connection to the client has ended")

    def _reset_on_close(self, enabled: bool) -> None:
        self._set_option(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", enabled, 0))

    def _set_option(self, level: int, option: int, value: int | bytes) -> None:
        if self._socket is not None and not self._is_lost:
            with suppress(OSError, ValueError):  # TLS reports the socket's end a moment later
                self._socket.setsockopt(level, option, value)
