"""Request and response bodies, and the timeouts for stalled clients.

A peer has few buffers for chunks. A stalled upload that holds a buffer makes other requests wait. So `Transfers` looks for
such clients several times a second (`server.SWEEP_S`). Downloads release their buffers on their own (`sending`).
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Collection, Iterator
from typing import Self

from aiohttp import ClientError, HttpVersion11, web
from aiohttp.http_exceptions import HttpProcessingError

from peer.errors import Invalid
from peer.http.accounting import STREAMED_BYTES, Requests
from peer.http.digests import Digest
from peer.http.limits import HttpLimits
from peer.http.outflow import Outflow
from peer.http.protocol import outflow_of
from peer.objects.store import Objects

BODY_ERRORS = (
    ConnectionError,
    ClientError,
    HttpProcessingError,
    web.RequestPayloadError,
    asyncio.IncompleteReadError,
    EOFError,
)
"""What reading a request's body may raise because of the client: it disconnected, or sent a malformed body."""
FEW_BYTES = 4096
MIN_UPLOAD_BYTES_S = 64 * 1024
"""An upload slower than this may be aborted if it holds a buffer that other requests wait for."""
MAX_QUEUED_BYTES = 48 * 1024 * 1024
"""The limit on memory outside the buffer pool that a port's connections hold while waiting for their clients."""


class Transfers:
    """All bodies that are being transferred on one port, in both directions."""

    def __init__(self, objects: Objects, requests: Requests, limits: HttpLimits) -> None:
        self.active: dict[Transfer, None] = {}
        self.outflows: Collection[Outflow] = ()
        """The sending sides of all the port's connections, so that every kind of answer is watched."""
        self.copied_bytes = 0
        """Bytes that downloads have copied out of pool buffers. The total is capped (SEND-3)."""
        self.requests = requests
        self._objects = objects
        self.limits = limits

    def cut_idle(self) -> None:
        """Abort the connections whose client has kept the peer waiting for more than `idle_body_s`.

        While requests wait for buffers, also abort uploads that hold a buffer and stall for `pressed_body_s`. That timeout
        drops to a fifth once the shortage has lasted `pressed_body_s`, so that many stalled clients are cleared quickly.
        Above MAX_QUEUED_BYTES, abort the clients that have stalled longest, provided that is over `pressed_body_s`.
        """
        limits = self.limits
        starved_s = self._objects.uploads.starved_s if self.active else None
        pressed_s = limits.pressed_body_s
        if starved_s is not None and starved_s > pressed_s:
            pressed_s /= 5
        queued_bytes = 0
        for waited_s, client in sorted(self._waiting_clients(), key=lambda pair: pair[0]):
            queued_bytes += (own_bytes := client.queued_bytes)
            if waited_s > limits.idle_body_s:
                self._cut(client, f"no byte of the body came for {limits.idle_body_s:g} s")
            elif own_bytes and queued_bytes > MAX_QUEUED_BYTES and waited_s > limits.pressed_body_s:
                self._cut(client, "the body stalled while too many others did")
            elif (
                starved_s is not None
                and isinstance(client, Body)
                and client.has_buffer
                and client.stalls(pressed_s)
            ):
                self._cut(client, "the body came too slowly while other requests waited for its buffer")

    def cut_if_stalled(self, outflow: Outflow) -> bool:
        """Abort a download whose memory another request needs, if it has stalled for `pressed_body_s`."""
        if stalls := outflow.stalled_s(time.monotonic()) > self.limits.pressed_body_s:
            self._cut(outflow)
        return stalls

    def _waiting_clients(self) -> Iterator[tuple[float, Body | Outflow]]:
        now_s = time.monotonic()
        yield from ((body.waited_s(), body) for body in self.active if isinstance(body, Body))
        yield from ((outflow.stalled_s(now_s), outflow) for outflow in self.outflows if outflow.waits)

    def _cut(self, client: Body | Outflow, reason: str = "") -> None:
        if isinstance(client, Outflow) and client.is_delivered:
            client.abort(reset=False)
            return
        self.requests.idle_bodies += 1
        if isinstance(client, Body):
            client.cut(reason)
        else:
            client.abort()


class Transfer:
    """One body in transfer, from its creation until `done`."""

    __slots__ = ("_request", "_transfers")

    def __init__(self, request: web.BaseRequest, transfers: Transfers) -> None:
        self._request = request
        self._transfers = transfers
        transfers.active[self] = None

    def abort(self) -> None:
        """Reset the connection. Once an answer has begun, only this tells the client that it is incomplete."""
        outflow_of(self._request).abort()

    def done(self) -> None:
        """Stop watching for stalls, because the body is complete or abandoned. Does not release a buffer."""
        self._transfers.active.pop(self, None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.done()

    async def send(self, response: web.StreamResponse, piece: bytes) -> None:
        """Write part of a response whose headers are sent, and count it as traffic."""
        await response.write(piece)
        self.count_sent(len(piece))

    def count_sent(self, count: int) -> None:
        self._transfers.requests.body_bytes_out += count
        STREAMED_BYTES.set(STREAMED_BYTES.get() + count)


class Body(Transfer):
    """A request body. Checks its length and the client's hashes, and answers `Expect: 100-continue` before the first read.

    Code that bypasses `read` must call `begin_wait` before it waits for the client, and `end_wait` afterwards.
    """

    __slots__ = (
        "_collected_bytes", "_cut_reason", "_digests", "_held_bytes", "_held_s", "_left", "_owes_100",
        "_waiting_since_s", "has_buffer", "size",
    )  # fmt: skip

    def __init__(self, request: web.BaseRequest, transfers: Transfers) -> None:
        super().__init__(request, transfers)
        self.size = request.content_length
        self._left = self.size
        self._cut_reason = ""
        self._waiting_since_s = math.inf
        self.has_buffer = False  # whether it is filling a pool buffer, which only an abort can free
        self._collected_bytes: int | None = 0  # received before it first needed a buffer; None afterwards
        self._held_bytes = 0  # received since the upload began to fill a buffer
        self._held_s = 0.0  # how long the peer has waited for the client since then
        self._owes_100 = request.headers.get("Expect", "").lower() == "100-continue"
        self._digests: list[Digest] = []

    def expect(self, *digests: Digest | None) -> None:
        """Check these hashes at the end of the body, where `read` raises Invalid (BadDigest) if one differs. If
        Content-Length is 0, check them now. A second call replaces the first."""
        self._digests = [digest for digest in digests if digest is not None]
        if self.size == 0:  # an empty body is never read
            self._check_digests()

    def _check_digests(self) -> None:
        for digest in self._digests:
            digest.check()

    def holds_buffer(self, yes: bool) -> None:
        """Record whether the upload is filling a buffer, and restart the rate measurement for `stalls`."""
        self.has_buffer = yes
        self._held_bytes, self._held_s = 0, 0.0
        if yes:
            self._collected_bytes = None

    @property
    def queued_bytes(self) -> int:
        """Estimate the memory outside the pool that this body holds while the peer waits for the client."""
        if self._collected_bytes is None or self._waiting_since_s == math.inf:
            return 0
        return min(self._collected_bytes, self._transfers.limits.json_bytes)

    def begin_wait(self) -> None:
        """Start the stall timer."""
        self._waiting_since_s = time.monotonic()

    def waited_s(self) -> float:
        """Seconds on the stall timer; 0 or less if it is stopped."""
        return time.monotonic() - self._waiting_since_s

    def cut(self, reason: str) -> None:
        """Abort the connection of a stalled client. The body's reader raises an error with this reason."""
        self._cut_reason = reason
        self.abort()

    def end_wait(self, count: int = 0) -> None:
        """Count received bytes, and stop the stall timer."""
        if self.has_buffer:
            self._held_s += max(0.0, self.waited_s())
            self._held_bytes += count
        if self._collected_bytes is not None:
            self._collected_bytes += count
        self._transfers.requests.body_bytes_in += count
        self._waiting_since_s = math.inf

    def stalls(self, limit_s: float) -> bool:
        """Whether no byte arrived for `limit_s`, or the upload has waited that long in total, below MIN_UPLOAD_BYTES_S."""
        waited_s = max(0.0, self.waited_s())
        held_s = self._held_s + waited_s
        return waited_s > limit_s or (held_s > limit_s and self._held_bytes < held_s * MIN_UPLOAD_BYTES_S)

    def send_continue(self) -> None:
        """Send `100 Continue` if the client expects it. Call this after all checks that do not need the body."""
        if self._owes_100 and self._request.transport is not None and self._request.version >= HttpVersion11:
            self._request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        self._owes_100 = False

    async def read(self, *, few: bool = False) -> bytes:
        """Return the next bytes, b"" at the end. Raises Invalid if the client disconnected or stalled, or if the body
        is malformed or does not have the length or the hashes that were announced.

        With `few`, return at most 4 KiB: for callers that only want to know whether more follows.
        """
        if self._owes_100 and self.size != 0:
            self.send_continue()
        self.begin_wait()
        try:
            content = self._request.content
            piece = await (content.read(FEW_BYTES) if few else content.readany())
        except BODY_ERRORS as error:
            raise self._read_error(error) from error
        self.end_wait(len(piece))
        if self._left is not None:
            self._left -= len(piece)
            if not piece and self._left > 0:
                raise Invalid(
                    f"the body ended {self._left} bytes short of its Content-Length; nothing was stored",
                    code="IncompleteBody",
                )
        if self._digests:
            for digest in self._digests:
                digest.update(piece)
            if not piece or self._left == 0:
                self._check_digests()
        return piece

    def _read_error(self, error: BaseException) -> Invalid:
        """Convert one of BODY_ERRORS, caused by a truncated or malformed body, to Invalid (IncompleteBody)."""
        if isinstance(error, ConnectionError):
            short = f", {self._left} bytes short of its Content-Length" if self._left else ""
            reason = self._cut_reason or f"the connection ended before the body did{short}"
        else:
            detail = " ".join(str(error).split())[:200]
            reason = f"the body is not valid HTTP/1.1 ({detail}); check its Content-Length or its chunks"
        return Invalid(f"{reason}; nothing was stored", code="IncompleteBody")
