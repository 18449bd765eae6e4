"""The peer port: accepts connections, identifies the other side, and passes each connection to the service of its kind.

Until handshake and hello are done, a connection is a *stranger*. It has STRANGER_TIMEOUT_S for them. There are at most
MAX_STRANGERS; further ones are closed at once, and counted. Handshake and hello run on the event loop and read exactly
the bytes they need, so that the socket still holds every byte for its next owner.
"""

import asyncio
import errno
import logging
import socket
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Any, Final, Protocol

from atoll.base.addresses import address_text
from atoll.errors import AtollError, Refused, StartupError
from peer.base.accepting import Acceptor
from peer.base.failures import Failures
from peer.base.tasks import cancel_all
from peer.network.rpc.hello import Hello, Keys, Session, WrongKeyError, answer
from peer.network.rpc.siblings import Siblings
from peer.network.rpc.sockets import allow_for_line, run_steps, tune
from peer.network.rpc.stats import Stats

STRANGER_TIMEOUT_S: Final = 5.0
MAX_STRANGERS: Final = 64
BACKLOG: Final = 256

log = logging.getLogger("peer.rpc.listener")

SEARCHING: Final = ("Self", "WrongMember")
"""Codes of refusals that a peer gets while it looks for a missing member at an address where another member runs now."""


class Service(Protocol):
    """The service for one kind of connection."""

    def refusal(self) -> AtollError | None:
        """The error with which another connection would be refused now; None if it would be accepted."""

    async def accept(self, sock: socket.socket, session: Session) -> None:
        """Take over the non-blocking socket. The service must close it, also if this raises."""


class Listener:
    """The peer port of a process. `services` has a service for each kind of connection: "calls", "bulk", "gossip"."""

    def __init__(
        self,
        hello: Callable[[], Hello],
        keys: Keys,
        services: Mapping[str, Service],
        *,
        stats: Stats | None = None,
        siblings: Siblings | None = None,
    ) -> None:
        """`hello()` returns this peer's hello. The port is not opened before `start`."""
        self.stats = stats or Stats()
        self._hello = hello
        self._keys = keys
        self._services = services
        self._siblings = siblings
        self._port = ExitStack()
        self._tasks: set[asyncio.Task[None]] = set()
        self._strangers: set[socket.socket] = set()
        self._refusals = Failures()

    async def start(self, host: str, port: int) -> int:
        """Listen, and return the port, which the system chooses if `port` is 0. Raises StartupError, with the remedy.

        `host` is an address, or a name, of which the first address is used: gossip's datagrams must arrive at the same one.
        """
        where = address_text(host, port)
        try:
            found = await asyncio.get_running_loop().getaddrinfo(
                host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
            )
            family, _, _, _, address = found[0]
            sock = socket.create_server(address[:2], family=family, backlog=BACKLOG, reuse_port=False)
        except OSError as e:
            if e.errno == errno.EADDRINUSE:
                raise StartupError(
                    f"the peer port {where} is in use: stop the other process or choose another --peer-port"
                ) from None
            raise StartupError(f"cannot listen on the peer port {where}: {e.strerror or e}") from None
        self._port.enter_context(sock)
        sock.setblocking(False)
        if self._siblings is not None:
            self._siblings.listen(self._accepted)
        self._port.callback(Acceptor(sock, "the peer port", self._accepted).close)
        return int(sock.getsockname()[1])

    def _accepted(self, sock: socket.socket, address: tuple[Any, ...] = ()) -> None:
        """Identify the other side of a new connection in a task of its own. Close the connection instead if
        MAX_STRANGERS others are still unidentified. A private connection has no `address`."""
        if len(self._strangers) >= MAX_STRANGERS:
            self.stats.strangers_dropped += 1
            sock.close()
            return
        sock.setblocking(False)
        self._strangers.add(sock)  # here, because more connections may be accepted before the task begins
        self.stats.strangers = len(self._strangers)
        where = address_text(*address[:2]) if address else "a peer of this machine"
        task = asyncio.create_task(self._serve(sock, where), name="peer port stranger")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, sock: socket.socket, where: str) -> None:
        """Identify the other side, which then no longer counts as a stranger. Refuse the connection, or pass it to the
        service of its kind."""
        try:
            session = await self._identify(sock, where)
        except BaseException:
            sock.close()
            raise
        finally:
            self._strangers.remove(sock)
            self.stats.strangers = len(self._strangers)
        if session is None:
            sock.close()
            return
        self.stats.accepted += 1
        try:
            await self._services[session.kind].accept(sock, session)
        except AtollError as e:
            log.info("a connection from %s ended at once: %s", where, e)

    async def _identify(self, sock: socket.socket, where: str) -> Session | None:
        """Run handshake and hello. None if the connection was refused or failed; a timeout is counted, and a refusal or
        a protocol error is counted and logged."""
        try:
            async with asyncio.timeout(STRANGER_TIMEOUT_S) as timeout:
                tune(sock)
                allow_for_line(timeout, sock)
                session = await run_steps(sock, answer(self._keys(), self._hello, self._refusal_of, where))
                return session if session.key in self._keys() else None  # it may have been replaced meanwhile
        except TimeoutError:
            self.stats.strangers_timed_out += 1
        except WrongKeyError as e:
            self.stats.wrong_key += 1
            self._log(logging.WARNING, where, "wrong key", f"refused on the peer port: {e}")
        except Refused as e:
            self.stats.refuse(e.code)
            # Peers look for missing ones at former addresses, also while a peer joins: that is no fault.
            level = logging.INFO if e.code in SEARCHING else logging.WARNING
            self._log(level, where, e.code, f"refused {where} on the peer port: {e}")
        except AtollError as e:
            self.stats.malformed += 1
            self._log(logging.WARNING, where, "malformed", f"dropped on the peer port: {e}")
        except EOFError, OSError:
            pass  # the other side closed the connection; a port scan looks like this
        return None

    def _log(self, level: int, where: str, kind: str, text: str) -> None:
        """Log a refusal once a minute at most for each host and kind, as a refused peer dials several times a second."""
        host = where.rpartition(":")[0] or where
        if times := self._refusals.count_refusal(host, kind):
            log.log(level, "%s%s", text, f" ({times} times so far)" if times > 1 else "")

    def _refusal_of(self, kind: str, theirs: Hello) -> AtollError | None:
        """Why a connection of this kind is refused; None if it is not."""
        service = self._services.get(kind)
        if service is None:
            return Refused(f"this peer serves no connections of kind {kind}", code="NoSuchKind")
        return service.refusal()

    async def close(self) -> None:
        """Stop accepting, and drop connections that are not identified yet. Those passed to a service stay open.
        Idempotent."""
        if self._siblings is not None:
            self._siblings.close()
        self._port.close()
        await cancel_all(*self._tasks)
        while self._strangers:  # their tasks were cancelled before they began
            self._strangers.pop().close()
        self.stats.strangers = 0
