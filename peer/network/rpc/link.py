"""One call connection between two peers. It carries many requests at a time, both ways, with few system calls.

All messages of one turn of the event loop are sealed together and written at once. Requests use callbacks, not tasks:
`handle(sender, body, reply)` on the receiving side, `done(result)` on the calling side. `Peers` checks the deadlines of
all calls together, so a call has no timer.

    LINK-1  `done` is called exactly once for every call, on the loop thread, never before `call` returned.
    LINK-2  When the connection is lost, every call in flight fails at once.
    LINK-3  A request is answered at most once, and only over the connection on which it came.
    LINK-4  A link that another one replaces is closed only when both sides have sent GOODBYE ("I send no more
        requests") and no request is open in either direction. So replacing a link loses no call.
    LINK-5  Calls in flight, unanswered requests and queued bytes are bounded. Beyond the bounds calls fail at once
        (Unavailable), and a peer that sends requests but reads no replies is disconnected.
    LINK-6  On a link to a far machine, deadlines are extended by the time that its queues take at present (`grace_s`),
        unless the owner forbids it.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final, Protocol, cast

from atoll.errors import AtollError, Invalid, ProtocolError, Unavailable
from peer.base.failures import caught
from peer.base.requestid import CURRENT, id_in_message
from peer.network.rpc import frames
from peer.network.rpc.frames import FAILED, GOODBYE, REPLY, REQUEST
from peer.network.rpc.hello import Session
from peer.network.rpc.sockets import grace_s
from peer.network.rpc.stats import Stats

Message = tuple[Any, ...]
Done = Callable[["list[Any] | AtollError"], None]
Reply = Callable[["Message | AtollError"], None]
Handle = Callable[[str, "list[Any]", Reply], None]
Waiter = tuple[Done, str]
"""The callback that waits for a reply, and the id of the client's request it belongs to."""

MAX_IN_FLIGHT: Final = 4096  # calls without a reply, per link
MAX_OWED: Final = 4096  # requests received but not answered yet, per link
HIGH_WATER_BYTES: Final = 4 << 20  # more bytes than this wait to be sent: new calls fail at once
LOW_WATER_BYTES: Final = 1 << 20
HARD_LIMIT_BYTES: Final = 32 << 20  # more than this, replies included: the connection is cut
RETIRED_MOST_S: Final = 60.0  # then a replaced link is closed even if replies are missing

log = logging.getLogger("peer.rpc.link")


class Owner(Protocol):
    """What a link uses of `Peers`."""

    stats: Stats
    handle: Handle

    def opened(self, link: Link) -> None:
        """Called when a link is open and can carry calls."""

    def lost(self, link: Link) -> None:
        """Called when a link has closed."""

    def watch(self) -> None:
        """A call is pending: check deadlines from now on."""


class Link(asyncio.Protocol):
    """One call connection. `Peers` creates it once the hellos are exchanged. `address` is the one that this side
    dialled; None for an inbound connection."""

    def __init__(
        self, session: Session, owner: Owner, loop: asyncio.AbstractEventLoop, address: tuple[str, int] | None
    ) -> None:
        self.session = session
        self.peer_id = session.theirs.member_id
        self.address = address  # as dialled; None for inbound
        self.closed: asyncio.Future[None] = loop.create_future()
        self.dead = False
        self.pending: dict[int, tuple[float, Done, str]] = {}  # by id: deadline (loop time), and the waiter
        self._owner = owner
        self._stats = owner.stats
        self._loop = loop
        self._send_cipher = session.send
        self._reader = frames.Reader(session.receive)
        self._transport: asyncio.Transport | None = None
        self._out: list[bytes] = []
        self._queued_bytes = 0
        self._paused = False
        self._next_id = 0
        self._unanswered = 0  # requests sent minus replies received, late ones included
        self._owed: set[int] = set()
        self._we_said_goodbye = False
        self._they_said_goodbye = False
        self._overdue: asyncio.TimerHandle | None = None

    # -- calls

    def call(self, body: Message, deadline: float, done: Done, request_id: str = "") -> None:
        """Send a request. `done` gets the reply or an error (LINK-1): Unavailable at the `deadline`, which is in loop
        time, or if the link is closed or overloaded; Invalid if no frame can carry the body. `request_id` names the
        client's request for which the call is made."""
        if (
            self.dead
            or self._paused
            or self._queued_bytes > HIGH_WATER_BYTES
            or len(self.pending) >= MAX_IN_FLIGHT
        ):
            return self._reject(done, request_id)
        try:
            if request_id:
                packed = pack_message((REQUEST, self._next_id, body, request_id))
            else:
                packed = pack_message((REQUEST, self._next_id, body))
        except Invalid as e:
            self._loop.call_soon(finish, done, e, request_id)
            return None
        self.pending[self._next_id] = (deadline, done, request_id)
        self._next_id += 1
        self._unanswered += 1
        self._stats.calls += 1
        self._owner.watch()
        self._send(packed)
        return None

    def _reject(self, done: Done, request_id: str) -> None:
        """Fail a call that cannot be sent, because the link is closed or overloaded."""
        if self.dead:
            error = Unavailable(f"the connection to peer {self.peer_id} was lost")
        else:
            self._stats.calls_overloaded += 1
            error = Unavailable(f"peer {self.peer_id} has too many calls waiting")
        self._loop.call_soon(finish, done, error, request_id)

    def expire(self, now: float) -> None:
        """Fail the calls whose deadline has passed. `now` is loop time. Their requests still count as open until the
        replies come (LINK-4)."""
        late = [i for i, (deadline, _, _) in self.pending.items() if deadline <= now]
        if (
            late
            and self._transport is not None
            and (grace := grace_s(self._transport.get_extra_info("socket")))
        ):
            late = [i for i in late if self.pending[i][0] + grace <= now]
        for call_id in late:
            _, done, request_id = self.pending.pop(call_id)
            self._stats.calls_timed_out += 1
            finish(done, Unavailable(f"peer {self.peer_id} did not answer in time"), request_id)
        if late:
            self._close_if_idle()

    # -- out

    def _send(self, packed: bytes) -> None:
        """Queue a packed message. All messages of this turn of the loop are sent together."""
        if not self._out:
            self._loop.call_soon(self._flush)
        self._out.append(packed)
        self._queued_bytes += len(packed)

    def _flush(self) -> None:
        """Send what is queued. Cut the connection instead if more than HARD_LIMIT_BYTES would then be unsent."""
        out = self._out
        transport = self._transport
        if not out or transport is None:
            return
        size = self._queued_bytes
        self._out = []
        self._queued_bytes = 0
        if self.dead:
            return
        if transport.get_write_buffer_size() + size > HARD_LIMIT_BYTES:
            self.abort(Unavailable(f"peer {self.peer_id} does not read what it is sent"))
            return
        if size <= frames.FRAME_TARGET_BYTES and len(out) < frames.MAX_ITEMS:
            data = frames.seal(self._send_cipher, frames.join(out))
        else:
            data = b"".join(frames.seal(self._send_cipher, frames.join(b)) for b in frames.batches(out))
        self._stats.bytes_out += len(data)
        self._stats.writes += 1
        transport.write(data)

    def pause_writing(self) -> None:
        """Called by asyncio when the write buffer is full. New calls are rejected until `resume_writing`."""
        self._paused = True

    def resume_writing(self) -> None:
        """Called by asyncio when the write buffer has drained. New calls are accepted again."""
        self._paused = False

    # -- in

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Take the transport, limit its write buffer, and tell the owner that the link is open."""
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=HIGH_WATER_BYTES, low=LOW_WATER_BYTES)
        self._owner.opened(self)

    def data_received(self, data: bytes) -> None:
        """Handle the messages in received bytes. Close the connection if they break the protocol."""
        self._stats.bytes_in += len(data)
        try:
            for plain in self._reader.feed(data):
                for message in frames.split(plain):
                    self._receive(message)
                    if self.dead:
                        return
        except AtollError as e:
            self._stats.malformed += 1
            CURRENT.set("")
            log.warning("closing the connection with %s: %s", self.session.where, e)
            self.abort(Unavailable(f"peer {self.peer_id} broke the protocol: {e}"))

    def _receive(self, message: Any) -> None:
        """Handle one request, reply, failure report or GOODBYE. Raises ProtocolError if it is malformed."""
        request_id = ""
        if type(message) is list and len(message) == 3:
            kind, call_id, body = message
        elif type(message) is list and len(message) == 4 and message[0] == REQUEST:
            kind, call_id, body, request_id = message
            request_id = id_in_message(request_id)
        else:
            raise ProtocolError("a message is not [kind, id, body]")
        if type(call_id) is not int:
            raise ProtocolError("a message's id is no number")
        if kind == REPLY:
            if type(body) is not list:
                raise ProtocolError("a reply is not a list")
            self._answered(call_id, body)
        elif kind == REQUEST:
            self._request(call_id, body, request_id)
        elif kind == FAILED:
            self._answered(call_id, frames.restore(body))
        elif kind == GOODBYE:
            self._they_said_goodbye = True
            self._close_if_idle()
        else:
            raise ProtocolError(f"a message of unknown kind {kind!r}"[:80])

    def _answered(self, call_id: int, result: list[Any] | AtollError) -> None:
        """Pass a reply, or an error, to the call that waits for it. It is dropped if the call has timed out already.
        Close the link if both sides have retired it and it is now idle. Raises ProtocolError for an id that was never
        sent."""
        if not 0 <= call_id < self._next_id:
            raise ProtocolError("a reply to a request never sent")
        self._unanswered -= 1
        waiting = self.pending.pop(call_id, None)
        if waiting is not None:  # else it comes after its deadline
            finish(waiting[1], result, waiting[2])
        if self._we_said_goodbye:
            self._close_if_idle()

    def _request(self, call_id: int, body: Any, request_id: str) -> None:
        """Pass a request to the handler. An AtollError that it raises is sent as the answer, any other exception as
        Unavailable. If MAX_OWED requests are open already, answer Unavailable and do not call the handler. Raises
        ProtocolError for a malformed request, or the id of an open one."""
        if type(body) is not list or call_id in self._owed:
            raise ProtocolError("a request is not a list, or reuses the id of an open one")
        self._stats.requests += 1
        if len(self._owed) >= MAX_OWED:
            error = Unavailable("this peer has too many requests waiting")
            self._send(frames.pack((FAILED, call_id, frames.describe(error))))
            return
        self._owed.add(call_id)
        CURRENT.set(request_id)  # until the next message, which sets its own
        try:
            self._owner.handle(self.peer_id, body, partial(self._reply, call_id))
        except AtollError as e:
            self._reply(call_id, e)
        except Exception as error:  # noqa: BLE001 - it is reported there
            caught(f"a request from peer {self.peer_id} failed", error)
            self._reply(call_id, Unavailable("the peer failed while handling the request"))

    def _reply(self, call_id: int, body: Message | AtollError) -> None:
        """Answer a request (LINK-3). Does nothing if the connection is closed or the request has been answered. A reply
        that is too large or cannot be packed is sent as ProtocolError. Closes the link if both sides have retired it
        and it is now idle."""
        if self.dead or call_id not in self._owed:
            return
        self._owed.discard(call_id)
        if isinstance(body, AtollError):
            packed = frames.pack((FAILED, call_id, frames.describe(body)))
        else:
            try:
                packed = pack_message((REPLY, call_id, body))
            except Invalid as e:
                log.error("a reply to peer %s was not sent: %s", self.peer_id, e)
                error = ProtocolError(f"the reply cannot be sent: {e}", code="ReplyNotSent")
                packed = frames.pack((FAILED, call_id, frames.describe(error)))
        self._send(packed)
        if self._we_said_goodbye:
            self._close_if_idle()

    # -- the end

    @property
    def dialler(self) -> str:
        """The member id of the side that opened the connection."""
        return self.session.mine.member_id if self.session.dialled else self.peer_id

    @property
    def retired(self) -> bool:
        """Whether this side has sent GOODBYE, so that `Peers` no longer chooses this link for calls."""
        return self._we_said_goodbye

    def retire(self) -> None:
        """Send GOODBYE, because another link carries new calls. The link closes once the other side has sent GOODBYE,
        too, and all requests are answered (LINK-4). After both GOODBYEs it waits at most RETIRED_MOST_S for replies."""
        if not self._we_said_goodbye and not self.dead:
            self._we_said_goodbye = True
            self._send(frames.pack((GOODBYE, 0, None)))
            self._overdue = self._loop.call_later(RETIRED_MOST_S, self._retired_for_long)
            self._close_if_idle()

    def _retired_for_long(self) -> None:
        """Called RETIRED_MOST_S after `retire`. If the other side has sent GOODBYE, too, some reply never came: close
        the link. Otherwise wait as long again."""
        if self._they_said_goodbye:
            self.close(None)
        else:  # the other side still uses it, having no other
            self._overdue = self._loop.call_later(RETIRED_MOST_S, self._retired_for_long)

    def _close_if_idle(self) -> None:
        """Close the link if both sides have sent GOODBYE and nothing is open (LINK-4)."""
        if (
            self._we_said_goodbye
            and self._they_said_goodbye
            and not self.pending
            and not self._owed
            and not self._unanswered
        ):
            self.close(None)

    def close(self, why: AtollError | None) -> None:
        """Write what is queued, then close. Calls in flight fail with `why`, or with Unavailable if it is None."""
        if self.dead:
            return
        self._flush()
        self._die(why)
        if self._transport is not None:
            self._transport.close()

    def abort(self, why: AtollError) -> None:
        """Close without writing what is queued. Calls in flight fail with `why`."""
        self._die(why)
        if self._transport is not None:
            self._transport.abort()

    def connection_lost(self, exc: BaseException | None) -> None:
        """Fail the calls in flight (LINK-2), and tell the owner that the link is closed."""
        self._die(None)
        if self._overdue is not None:
            self._overdue.cancel()
        if not self.closed.done():
            self.closed.set_result(None)
        self._owner.lost(self)

    def _die(self, why: AtollError | None) -> None:
        """Mark the link as closed, drop the queued messages, and fail the calls in flight with `why`, or with
        Unavailable if it is None. Only the first call has an effect. The transport is not closed here."""
        if self.dead:
            return
        self.dead = True
        self._out.clear()
        self._owed.clear()
        pending, self.pending = self.pending, {}
        if not pending:
            return
        self._stats.calls_lost += len(pending)
        error = why or Unavailable(f"the connection to peer {self.peer_id} was lost")
        fail(((done, request_id) for _, done, request_id in pending.values()), error, self._loop)


def pack_message(message: Message) -> bytes:
    """Pack one message for a frame. Raises Invalid if the body is too large, or holds a type that msgpack lacks."""
    try:
        packed = frames.pack(message)
    except (TypeError, ValueError, OverflowError) as e:
        raise Invalid(f"a message cannot be packed: {e}") from None
    if len(packed) > frames.MAX_MESSAGE_BYTES:
        raise Invalid(f"a message of {len(packed)} bytes; peers take up to {frames.MAX_MESSAGE_BYTES}")
    return packed


def finish(done: Done, result: list[Any] | AtollError, request_id: str) -> None:
    """Make `request_id` the current request id, which it stays, and call `done(result)`. An exception of `done` is
    logged."""
    CURRENT.set(request_id)
    try:
        done(result)
    except Exception as error:  # noqa: BLE001 - it is reported there
        caught("a call's completion failed", error)


def fail(waiters: Iterable[Waiter], error: AtollError, loop: asyncio.AbstractEventLoop) -> None:
    """Fail every waiting call, each with its own copy of the error, once the current callback has returned (LINK-1)."""
    for done, request_id in waiters:
        loop.call_soon(finish, done, frames.again(error), request_id)
