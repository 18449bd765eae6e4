"""Request and response bodies, and the timeouts for stalled clients.

A peer has few buffers for chunks. A stalled upload that holds a buffer makes other requests wait. So `Transfers` looks for
such clients several times a second (`server.SWEEP_S`). Downloads release their buffers on their own (`sending`).

Until a body gets a buffer, it is collected in memory. That needs a place in the peer's budget (`peer.base.client_budget`),
which a stalled client loses in the same way.
"""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Collection, Hashable, Iterator, Sequence
from typing import Self

from aiohttp import ClientError, HttpVersion11, web
from aiohttp.http_exceptions import HttpProcessingError

from atoll.errors import Invalid
from peer.base.client_budget import FREE_BYTES
from peer.base.turns import Lane, Shortage
from peer.gateway.http.accounting import STREAMED_BYTES, Requests
from peer.gateway.http.digests import Digest
from peer.gateway.http.limits import HttpLimits
from peer.gateway.http.outflow import Outflow
from peer.gateway.http.protocol import inflow_of, outflow_of
from peer.objects.callers import CALLER
from peer.objects.store import Objects
from peer.objects.upload import GATHER_BYTES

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
"""A user with several uploads below this rate may lose one, if their buffers block other requests."""
MIN_STEADY_BYTES_S = 4096
"""Any body below this rate may be aborted, if its buffer or its place blocks other requests."""
MAX_PATIENCE = 3
"""After so many times `pressed_body_s`, even a user's only slow upload may have to give way."""
BURST_SHARE = 0.2
"""For this share of `pressed_body_s`, a body delivers what had piled up, which says nothing about its rate."""
PROBE_BYTES, PROBE_STEPS, PROBE_STEP_S = 64 * 1024, 20, 0.01
"""While places are short, a body counts as fast if so many bytes arrive within so many steps."""
MAX_QUEUED_BYTES = 48 * 1024 * 1024
"""The limit on the answers that a port's connections hold while waiting for their clients to read."""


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
        self._cut_s = -math.inf  # when an upload last lost its buffer

    def cut_idle(self) -> None:
        """Abort the connections whose client has kept the peer waiting for more than `idle_body_s`.

        Also abort the bodies that waste a place or a buffer that others wait for (`Body.wastes`, BUDGET-3).
        Above MAX_QUEUED_BYTES, abort the readers that have stalled longest, provided that they have stopped reading.
        """
        limits = self.limits
        queued_bytes, bodies = 0, []
        for waited_s, client in sorted(self._waiting_clients(), key=lambda pair: pair[0]):
            if waited_s > limits.idle_body_s:
                self._cut(client, f"no byte of the body came for {limits.idle_body_s:g} s")
            elif isinstance(client, Outflow):
                queued_bytes += (own_bytes := client.queued_bytes)
                if own_bytes and queued_bytes > MAX_QUEUED_BYTES:
                    self.cut_if_stalled(client)
            else:
                bodies.append(client)
        if holders := [body for body in bodies if body.has_place]:
            self._free_places(holders)
        if holders := [body for body in bodies if body.has_buffer]:
            self._free_buffers(holders)

    def _free_places(self, holders: Sequence[Body]) -> None:
        shortage = inflow_of(holders[0]._request).budget.bodies.shortage()
        for body in holders:
            if body.wastes(shortage, self.limits.pressed_body_s):
                self._cut(body, "the body came too slowly while other requests waited for its memory")

    def _free_buffers(self, holders: Sequence[Body]) -> None:
        shortage, limit_s = self._objects.uploads.shortage(), self.limits.pressed_body_s
        has_just_cut = time.monotonic() < self._cut_s + limit_s
        wasting = [body for body in holders if body.wastes(shortage, limit_s)]
        if has_just_cut and shortage.waited_s > limit_s:
            # The buffers that were just freed may have gone to more of a stalled crowd, which must be cleared quickly.
            wasting = [body for body in holders if body in wasting or body.never_began(limit_s / 5)]
        if not wasting and not has_just_cut:
            wasting = _slow_to_cut(holders, shortage, limit_s)
        for body in wasting:
            self._cut_s = time.monotonic()
            self._cut(body, "the body came too slowly while other requests waited for its buffer")

    def cut_if_stalled(self, outflow: Outflow) -> bool:
        """Abort a download whose memory another request needs, if it has stopped reading (`Outflow.stalls`)."""
        if stalls := outflow.stalls(time.monotonic(), self.limits.pressed_body_s):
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


def _slow_to_cut(holders: Sequence[Body], shortage: Shortage, limit_s: float) -> list[Body]:
    """The slow uploads that give way to blocked requests: one of a user with several, or in the end the slower half."""
    if shortage.blocked_s <= limit_s:
        return []
    slow = [body for body in holders if body.is_below(MIN_UPLOAD_BYTES_S, limit_s)]
    if chosen := _one_of_many(slow):
        return chosen
    if shortage.waited_s <= MAX_PATIENCE * limit_s:
        return []
    slow.sort(key=lambda body: body.bytes_per_s)
    return slow[: math.ceil(len(slow) / 2)]


def _one_of_many(slow: Sequence[Body]) -> list[Body]:
    """Of the user with the most slow uploads, the one that has least in its buffer. A user's only one is spared."""
    counts = Counter(body.caller for body in slow)
    several = [body for body in slow if counts[body.caller] > 1]
    return sorted(several, key=lambda body: (-counts[body.caller], body._held_bytes))[:1]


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

    Code that bypasses `read` must call `begin_wait` before it waits for the client, and `end_wait` afterwards. If it
    collects what it reads, it must first call `make_room` whenever `needs_place`.
    """

    __slots__ = (
        "_cut_reason", "_digests", "_held_bytes", "_held_s", "_left", "_owes_100", "_place_user",
        "_waiting_since_s", "caller", "collects_bytes", "has_buffer", "size",
    )  # fmt: skip

    def __init__(
        self, request: web.BaseRequest, transfers: Transfers, collects_bytes: int = GATHER_BYTES
    ) -> None:
        """`collects_bytes`: the most that the reader keeps in memory. The default fits an upload."""
        super().__init__(request, transfers)
        self.size = request.content_length
        self._left = self.size
        self.caller: Hashable = None  # known once it has had a buffer
        self._cut_reason = ""
        self._waiting_since_s = math.inf
        self.has_buffer = False  # whether it is filling a pool buffer, which only an abort can free
        self.collects_bytes = collects_bytes  # 0 once the upload has had a buffer
        self._place_user: Hashable = None  # in whose turn it has got its place; None without one
        self._held_bytes = 0  # received since it got its buffer or its place, but for the first burst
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
        """Record whether the upload is filling a buffer, and restart the rate measurement for `is_below`."""
        self.has_buffer = yes
        self._held_bytes, self._held_s = 0, 0.0
        if yes:
            self.collects_bytes, self.caller = 0, CALLER.get()
            if self._place_user is not None:
                self._place_user = None
                inflow_of(self._request).release()

    @property
    def needs_place(self) -> bool:
        """A body that has arrived completely needs none: waiting would save no memory."""
        content = self._request.content
        if content.is_eof() or not self.collects_bytes or self._place_user is not None:
            return False
        return content.total_raw_bytes > FREE_BYTES

    async def make_room(self) -> None:
        """Wait for a place, which lasts until the upload gets a buffer or the handler returns. Raises Unavailable."""
        size = min(self.size or self.collects_bytes, self.collects_bytes)
        inflow = inflow_of(self._request)
        is_fast = not inflow.budget.bodies.has_room(size) and await self._proves_fast()
        user = Lane(CALLER.get(), is_fast, is_large=size >= GATHER_BYTES)
        await inflow.admit_body(user, size)
        self._place_user, self._held_bytes, self._held_s = user, 0, 0.0

    async def _proves_fast(self) -> bool:
        """Watch the connection fill with what it may read without a place (BUDGET-1). In a crowd, that is too little."""
        content, (_, unread_bytes) = self._request.content, self._request.content.get_read_buffer_limits()
        if min(unread_bytes, inflow_of(self._request).budget.read_bytes) < PROBE_BYTES:
            return False
        for _ in range(PROBE_STEPS):
            if content.is_eof() or content.total_raw_bytes >= PROBE_BYTES:
                return True
            await asyncio.sleep(PROBE_STEP_S)
        return False

    @property
    def has_place(self) -> bool:
        return self._place_user is not None

    def wastes(self, shortage: Shortage, limit_s: float) -> bool:
        """Whether it has been silent for `limit_s` while others wait, or trickles while they are blocked."""
        if self.waited_s() > limit_s and shortage.waited_s > limit_s / 2:
            return True
        return shortage.blocked_s > limit_s and self.is_below(MIN_STEADY_BYTES_S, limit_s)

    def begin_wait(self) -> None:
        """Start the stall timer."""
        self._waiting_since_s = time.monotonic()

    def waited_s(self) -> float:
        """Seconds on the stall timer; 0 or less if it is stopped."""
        return time.monotonic() - self._waiting_since_s

    def cut(self, reason: str) -> None:
        """Abort the connection of a stalled client. The body's reader raises an error with this reason."""
        self._cut_reason = reason
        if self._place_user is not None:
            inflow_of(self._request).budget.bodies.note_wasted(self._place_user)
        self.abort()

    def end_wait(self, count: int = 0) -> None:
        """Count received bytes, and stop the stall timer."""
        if self.has_buffer or self._place_user is not None:
            self._held_s += max(0.0, self.waited_s())
            if self._held_s >= self._burst_s:
                self._held_bytes += count
        if self._place_user is not None:
            inflow_of(self._request).budget.bodies.note_progress()
        self._transfers.requests.body_bytes_in += count
        self._waiting_since_s = math.inf

    def is_below(self, bytes_s: int, limit_s: float) -> bool:
        """Whether it has kept the peer waiting for `limit_s` in total with its buffer or place, at a lower rate."""
        return self._held_s + max(0.0, self.waited_s()) > limit_s and self.bytes_per_s < bytes_s

    @property
    def bytes_per_s(self) -> float:
        measured_s = self._held_s + max(0.0, self.waited_s()) - self._burst_s
        return self._held_bytes / measured_s if measured_s > 0 else math.inf

    @property
    def _burst_s(self) -> float:
        return BURST_SHARE * self._transfers.limits.pressed_body_s

    def never_began(self, limit_s: float) -> bool:
        """Whether it has been silent for `limit_s`, and has delivered only what had piled up before it got its buffer."""
        return self._held_s < limit_s < self.waited_s()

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
        if self.needs_place:
            await self.make_room()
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
