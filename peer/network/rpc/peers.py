"""All call links of this process: one connection per pair of peers, dialled on demand.

DIAL-1  Of several links with a peer, new calls use the newest one that was dialled by the member with the lower id.
    Both sides choose alike. The other links send GOODBYE and close when idle. So two peers that dial each other at the
    same moment keep one connection and lose no call.
DIAL-2  Calls made while a dial is under way wait for it, up to a bound and to their deadlines. After a failed dial,
    calls fail at once with the dial's error until the back-off is over.
DIAL-3  A link from another boot of the same peer means that its former process is gone. Calls to that process fail.
"""

import asyncio
import contextvars
import random
import socket
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, ProtocolError, Refused, Unavailable
from peer.base.failures import caught
from peer.base.requestid import CURRENT
from peer.base.tasks import cancel_all
from peer.network.rpc.frames import again
from peer.network.rpc.hello import OUTDATED, Hello, Keys, Session, outdated
from peer.network.rpc.link import Done, Handle, Link, Message, Waiter, fail, finish
from peer.network.rpc.sockets import Measured, NotListening, connect, tell_round_trip
from peer.network.rpc.stats import Stats

SWEEP_INTERVAL_S: Final = 0.05  # deadlines are checked this often
DIAL_TIMEOUT_S: Final = 3.0
REDIAL: Final = Backoff(0.1, 3.0, jitter=(0.5, 1.0))
MAX_WAITING: Final = 512  # calls waiting for one peer's dial
MAX_LINKS: Final = 1024  # of all peers together
CLOSE_TIMEOUT_S: Final = 2.0  # for sending what is still queued when the process ends


class _Route:
    """The links with one peer, and the calls that wait for a link."""

    __slots__ = ("dialling", "error", "failures", "link", "links", "retry_at", "waiting")

    def __init__(self) -> None:
        self.link: Link | None = None  # carries new calls (DIAL-1)
        self.links: list[Link] = []  # every live one, oldest first
        self.waiting: deque[tuple[Message, float, Done, str]] = deque()
        self.dialling: asyncio.Task[None] | None = None
        self.failures = 0
        self.retry_at = 0.0
        self.error: AtollError | None = None


class Peers:
    """Calls to other peers, and requests from them. Use it only on the event loop on which it was made.

    `handle(sender_id, body, reply)` gets inbound requests; `reply(tuple or AtollError)` may be called then or later, once.
    `address_of(member_id)` returns where to dial, None if that is not known.
    """

    def __init__(
        self,
        hello: Callable[[], Hello],
        keys: Keys,
        handle: Handle,
        address_of: Callable[[str], tuple[str, int] | None],
        *,
        stats: Stats | None = None,
        jitter: Callable[[], float] = random.random,
        measured: Measured | None = None,
    ) -> None:
        """`hello()` returns this peer's hello. `jitter()`, from 0 to 1, varies the
        back-off."""
        self.handle = handle
        self.stats = stats or Stats()
        self._hello = hello
        self._keys = keys
        self._address_of = address_of
        self._jitter = jitter
        self._measured = measured
        self._loop = asyncio.get_running_loop()
        self._routes: dict[str, _Route] = {}
        self._links: set[Link] = set()
        self._sweeper: asyncio.TimerHandle | None = None
        self._sweep_due = 0.0
        self._closing = False

    # -- calls

    def call(self, member_id: str, message: Message, deadline_s: float, done: Done) -> None:
        """Send `message`; `done` gets the reply, or an AtollError within about `deadline_s` from now.

        After Unavailable (no connection, reset, deadline, overload) the peer may or may not have acted on the request.
        `done` is called exactly once, on the loop thread, after this has returned. It runs with the client's request id
        (`requestid`) that was set when the call was made, so that messages which it sends carry the same id.
        """
        request_id = CURRENT.get()
        route = self._routes.get(member_id)
        if route is not None and (link := route.link) is not None and not link.dead:
            link.call(message, self._loop.time() + deadline_s, done, request_id)
        else:
            self._wait(member_id, message, self._loop.time() + deadline_s, done, request_id)

    def is_linked(self, member_id: str) -> bool:
        route = self._routes.get(member_id)
        return route is not None and route.link is not None and not route.link.dead

    def _wait(self, member_id: str, message: Message, deadline: float, done: Done, request_id: str) -> None:
        """Queue a call until there is a link, and dial the peer unless a dial is under way. Fail the call instead
        during the back-off (DIAL-2), beyond MAX_WAITING, or at shutdown. `deadline` is in loop time."""
        error: AtollError | None = None
        route = self._routes.get(member_id)
        if route is None:
            route = self._routes[member_id] = _Route()
        if self._closing:
            error = Unavailable("this peer is shutting down")
        elif route.dialling is None and route.error is not None and self._loop.time() < route.retry_at:
            error = again(route.error)
        elif len(route.waiting) >= MAX_WAITING:
            self.stats.calls_overloaded += 1
            error = Unavailable(f"peer {member_id} has too many calls waiting for a connection")
        if error is not None:
            self._loop.call_soon(finish, done, error, request_id)
            return
        route.waiting.append((message, deadline, done, request_id))
        self.watch()
        if route.dialling is None:
            # An empty context: the link outlives the client's request that opened it, and handles messages in this
            # context.
            dial = self._dial(member_id, route)
            route.dialling = self._loop.create_task(
                dial, name=f"dial {member_id}", context=contextvars.Context()
            )

    async def call_address(self, host: str, port: int, message: Message, deadline_s: float) -> list[Any]:
        """Call whichever peer answers at an address, and return its reply; for joining. A link that was dialled to that
        address is reused. `deadline_s` counts from now, and includes up to DIAL_TIMEOUT_S for opening a connection.
        Raises the AtollError that `done` of `call` would get.

        Refused with code Self means that the address is this peer's own.
        """
        deadline = self._loop.time() + deadline_s
        found = (self._for_new_calls(n) for n in self._links if n.address == (host, port) and not n.dead)
        link = next(filter(None, found), None)
        if link is None:
            opened = await self._open_to((host, port), "", min(DIAL_TIMEOUT_S, deadline_s))
            link = self._for_new_calls(opened) or opened  # DIAL-1 may have retired it at once
        answer: asyncio.Future[list[Any] | AtollError] = self._loop.create_future()
        if self._is_anonymous(link):  # closed after its last call, also if the caller was cancelled
            answer.add_done_callback(lambda _: None if link.pending else link.close(None))
        link.call(message, deadline, answer.set_result)
        result = await asyncio.shield(answer)
        if isinstance(result, AtollError):
            raise result
        return result

    def _for_new_calls(self, link: Link) -> Link | None:
        """`link` itself, or if it is retired (LINK-4), the link that carries new calls to the same peer; None if there is
        no such link."""
        if not link.retired:
            return link
        route = self._routes.get(link.peer_id)
        return None if route is None or route.link is None or route.link.dead else route.link

    async def answers(self, host: str, port: int, member_id: str, timeout_s: float) -> bool | None:
        """Dial an address, and return whether this member answers there, even if only to refuse as busy or outdated.
        False: nothing listens there, or something else does: another member, a peer of another cluster or ring, a
        program that answers in another protocol. None: the address was unreachable or silent, or closed the connection,
        so the member may be there, frozen or cut off. A link that this opens stays open."""
        try:
            await self._open_to((host, port), member_id, timeout_s)
        except Refused as error:
            if member_id == self._hello().member_id and error.code in ("SameMember", "Self"):
                return True  # a process that runs as the same member as this one
            return error.code in ("Busy", OUTDATED)  # checked last, so it is this member
        except NotListening, ProtocolError:
            return False
        except AtollError:
            return None
        return True

    # -- links

    async def _dial(self, member_id: str, route: _Route) -> None:
        """Open a link to a peer. If that fails, begin the back-off, and fail the waiting calls unless the peer has
        opened a link meanwhile."""
        try:
            address = self._address_of(member_id)
            if address is None:
                raise Unavailable(f"no address is known for peer {member_id}")
            await self._open_to(address, member_id, DIAL_TIMEOUT_S)
        except Exception as e:  # noqa: BLE001 - the waiting calls must fail, whatever it is
            if not isinstance(e, AtollError):
                caught(f"dialling peer {member_id} failed", e)
                e = Unavailable(f"dialling peer {member_id} failed inside this peer; its log says why")
            route.retry_at = self._loop.time() + REDIAL.spread(REDIAL.pause_s(route.failures), self._jitter)
            route.failures += 1
            route.error = e
            if route.link is None:  # else the peer has dialled this one, and the waiting calls use that link
                self._fail_waiting(route, e)
        finally:
            route.dialling = None

    async def _open_to(self, address: tuple[str, int], wanted: str, timeout_s: float) -> Link:
        """Dial an address, and return the new link, which may be closed already (`_adopt`). `wanted` is the member id
        that must answer there, "" for any. Raises Refused, ProtocolError or Unavailable."""
        self.stats.dials += 1
        try:
            sock, session = await connect(
                address,
                keys=self._keys(),
                hello=self._hello,
                kind="calls",
                wanted=wanted,
                timeout_s=timeout_s,
            )
            return await self._adopt(sock, session, address)
        except AtollError:
            self.stats.dial_failures += 1
            raise

    def refusal(self) -> AtollError | None:
        """The error with which another call connection would be refused now; None if it would be accepted."""
        if self._closing or len(self._links) >= MAX_LINKS:
            return Refused("this peer takes no more connections now", code="Busy")
        return None

    async def accept(self, sock: socket.socket, session: Session) -> None:
        """Take over an inbound connection of kind calls. Raises Unavailable if it has broken."""
        await self._adopt(sock, session, None)

    async def _adopt(self, sock: socket.socket, session: Session, address: tuple[str, int] | None) -> Link:
        """Make a link of an open connection. `address` is the one that was dialled; None for an inbound connection. The
        link is returned closed if this peer is shutting down or the other one is outdated. Raises Unavailable if the
        connection has broken."""
        tell_round_trip(sock, session, self._measured)
        link = Link(session, self, self._loop, address)
        try:
            await self._loop.connect_accepted_socket(lambda: link, sock)
        except BaseException as e:
            link.connection_lost(None)  # if this is cancelled, uvloop closes an open link without telling it
            sock.close()
            if isinstance(e, OSError):
                raise Unavailable(f"the connection with {session.where} broke: {e}") from None
            raise
        if self._closing:
            link.abort(Unavailable("this peer is shutting down"))
        self.part_with_outdated()  # the least level may have risen since the hello
        return link

    def part_with_outdated(self) -> None:
        """Cut the links with peers below this peer's `Hello.least_level`, and those whose key is no longer accepted. Call
        it when either has changed."""
        least_level = self._hello().least_level
        for link in [link for link in self._links if link.session.theirs.wire_level < least_level]:
            link.abort(outdated(f"peer {link.peer_id or link.session.where}"))
        keys = self._keys()
        for link in [link for link in self._links if link.session.key not in keys]:
            link.abort(
                Unavailable(f"the cluster key of the connection with {link.session.where} was replaced")
            )

    def retire_links(self, keys: Sequence[bytes]) -> None:
        """Let the calls end that are under way on links with these keys, and dial anew for further ones."""
        for route in self._routes.values():
            for link in [link for link in route.links if link.session.key in keys]:
                link.retire()
            self._choose(route)

    @staticmethod
    def _is_anonymous(link: Link) -> bool:
        """Whether one of the two sides has no member id yet, so that the link serves only `call_address`."""
        return not link.peer_id or not link.session.mine.member_id

    def opened(self, link: Link) -> None:
        """Called when a link is open: choose the link for new calls, and send the calls that waited. Also ends the
        back-off, and aborts links with another boot of that peer (DIAL-3). An anonymous link is only registered."""
        self._links.add(link)
        self.stats.links = len(self._links)
        if self._is_anonymous(link):
            return
        route = self._routes.setdefault(link.peer_id, _Route())
        for old in list(route.links):
            if old.session.theirs.boot != link.session.theirs.boot:  # DIAL-3
                route.links.remove(old)
                old.abort(Unavailable(f"peer {link.peer_id} restarted"))
        route.links.append(link)
        route.failures = 0
        route.error = None
        self._choose(route)
        waiting, route.waiting = route.waiting, deque()
        for message, deadline, done, request_id in waiting:
            (route.link or link).call(message, deadline, done, request_id)

    def _choose(self, route: _Route) -> None:
        """Choose the link for new calls, and retire the others. It is the newest one that the member with the lower id
        dialled (DIAL-1), or else the newest one. Closed and retired links do not count."""
        live = [n for n in route.links if not n.dead and not n.retired]
        preferred = [n for n in live if n.dialler == min(n.peer_id, n.session.mine.member_id)] or live
        route.link = preferred[-1] if preferred else None
        for link in live:
            if link is not route.link:
                link.retire()

    def lost(self, link: Link) -> None:
        """Called when a link has closed: forget it, and choose another one if it carried new calls."""
        self._links.discard(link)
        self.stats.links = len(self._links)
        route = self._routes.get(link.peer_id)
        if route is None or link not in route.links:
            return
        route.links.remove(link)
        if route.link is link:
            self._choose(route)
        if not route.links and not route.waiting and route.dialling is None:
            self._routes.pop(link.peer_id)

    def heard_of(self, member_id: str) -> None:
        """Called when gossip finds the peer alive again: the next call dials at once, without waiting for the back-off."""
        route = self._routes.get(member_id)
        if route is not None:
            route.retry_at = 0.0
            route.failures = 0

    # -- deadlines

    def watch(self) -> None:
        """Check deadlines every SWEEP_INTERVAL_S for as long as a call is pending."""
        if self._sweeper is None:
            self._sweep_due = self._loop.time() + SWEEP_INTERVAL_S
            self._sweeper = self._loop.call_later(SWEEP_INTERVAL_S, self._sweep)

    def _sweep(self) -> None:
        """Fail the calls whose deadline has passed, and repeat this while any call is pending.

        If this check itself is more than one interval late, it fails only the calls whose deadline had passed when it
        was scheduled. The sockets were read since then, while replies to the other calls may still wait there.
        """
        self._sweeper = None
        now = self._loop.time()
        if now - self._sweep_due > SWEEP_INTERVAL_S:
            now = self._sweep_due - SWEEP_INTERVAL_S
        try:
            for link in list(self._links):
                if link.pending:
                    link.expire(now)
            for member_id, route in list(self._routes.items()):
                if route.waiting:
                    self._expire_waiting(member_id, route, now)
        finally:
            if any(link.pending for link in self._links) or any(one.waiting for one in self._routes.values()):
                self.watch()

    def _expire_waiting(self, member_id: str, route: _Route, now: float) -> None:
        """Fail the calls to one peer whose deadline passed while they waited for a connection."""
        kept: deque[tuple[Message, float, Done, str]] = deque()
        late: list[Waiter] = []
        for waiting in route.waiting:
            if waiting[1] <= now:
                late.append(waiting[2:])
            else:
                kept.append(waiting)
        route.waiting = kept
        self.stats.calls_timed_out += len(late)
        fail(late, Unavailable(f"no connection to peer {member_id} in time"), self._loop)

    def _fail_waiting(self, route: _Route, error: AtollError) -> None:
        """Fail all calls that wait for a connection to one peer."""
        waiting, route.waiting = route.waiting, deque()
        fail((one[2:] for one in waiting), error, self._loop)

    # -- the end

    def in_flight(self) -> int:
        """The number of calls that are neither answered nor failed, including those that wait for a connection."""
        return sum(len(n.pending) for n in self._links) + sum(len(r.waiting) for r in self._routes.values())

    async def close(self) -> None:
        """Write what is queued, close every link, and fail the calls in flight. What is not written within
        CLOSE_TIMEOUT_S is dropped. Later calls fail. Idempotent."""
        self._closing = True
        error = Unavailable("this peer is shutting down")
        tasks = [r.dialling for r in self._routes.values() if r.dialling is not None]
        await cancel_all(*tasks)
        for route in self._routes.values():
            self._fail_waiting(route, error)
        links = list(self._links)
        for link in links:
            link.close(error)
        if links:
            await asyncio.wait([n.closed for n in links], timeout=CLOSE_TIMEOUT_S)
        left = list(self._links)
        for link in left:
            link.abort(error)
        if left:
            await asyncio.wait([link.closed for link in left], timeout=CLOSE_TIMEOUT_S)
        if self._sweeper is not None:
            self._sweeper.cancel()
            self._sweeper = None
        await asyncio.sleep(0)  # let the failed calls' `done` run
