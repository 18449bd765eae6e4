"""Gossip over TCP: each connection carries one sealed request and one sealed answer.

For push/pull state exchanges and the TCP fallback probe, which are rare and too large for a datagram.
"""

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable
from typing import Final

from atoll.base.addresses import address_text
from atoll.errors import AtollError, Invalid, ProtocolError, Refused, Unavailable
from peer.base.failures import caught
from peer.base.tasks import cancel_all
from peer.base.tcpinfo import tcp_info
from peer.network.rpc import frames
from peer.network.rpc.hello import Hello, Keys, Session
from peer.network.rpc.noise import TAG_BYTES
from peer.network.rpc.sockets import Measured, connect, receive_exactly, tell_round_trip, unreachable
from peer.network.rpc.stats import Stats

Payload = bytes | Callable[[int], bytes]
"""A function is called once the connection is open, with the number of bytes that fill one of its packets."""

MAX_EXCHANGE_BYTES: Final = 4 << 20  # the state of some ten thousand members
SERVE_TIMEOUT_S: Final = 10.0
MAX_SERVED: Final = 64  # at once

log = logging.getLogger("peer.rpc.exchange")


class Exchange:
    """Makes exchanges with other peers, and serves theirs: `handler(payload)` returns the answer, on the event loop."""

    def __init__(
        self,
        hello: Callable[[], Hello],
        keys: Keys,
        handler: Callable[[bytes], Awaitable[bytes]],
        *,
        stats: Stats | None = None,
        measured: Measured | None = None,
    ) -> None:
        """`hello()` returns this peer's hello."""
        self.stats = stats or Stats()
        self._hello = hello
        self._keys = keys
        self._handler = handler
        self._measured = measured
        self._serving: set[asyncio.Task[None]] = set()
        self._closing = False

    async def __call__(self, address: tuple[str, int], payload: Payload, deadline_s: float) -> bytes:
        """Send `payload` to whichever peer is at `address`, and return its answer within `deadline_s` seconds from now.
        Raises Refused, ProtocolError or Unavailable, and Invalid for a payload that is too large."""
        if not callable(payload) and len(payload) > MAX_EXCHANGE_BYTES:
            raise Invalid(f"an exchange of {len(payload)} bytes; the limit is {MAX_EXCHANGE_BYTES}")
        self.stats.exchanges += 1
        where = address_text(*address)
        try:
            async with asyncio.timeout(deadline_s):
                sock, session = await connect(
                    address,
                    keys=self._keys(),
                    hello=self._hello,
                    kind="gossip",
                    wanted="",
                    timeout_s=deadline_s,
                )
                with sock:
                    request = payload(tcp_info(sock).segment_bytes) if callable(payload) else payload
                    await _write(sock, session, request)
                    answer = await _read(sock, session)
                    tell_round_trip(sock, session, self._measured)
                    return answer
        except TimeoutError:
            raise Unavailable(f"the peer at {where} did not answer within {deadline_s:g} s") from None
        except EOFError:
            raise Unavailable(f"the peer at {where} closed the connection instead of answering") from None
        except OSError as e:
            raise unreachable(where, e) from None

    def refusal(self) -> AtollError | None:
        """The error with which another exchange would be refused now; None if it would be served."""
        if self._closing or len(self._serving) >= MAX_SERVED:
            return Refused("this peer serves no more exchanges now", code="Busy")
        return None

    async def accept(self, sock: socket.socket, session: Session) -> None:
        """Serve one inbound exchange in a task of its own, and then close the connection."""
        task = asyncio.create_task(self._serve(sock, session), name="gossip exchange")
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)
        task.add_done_callback(lambda _: sock.close())  # also if it is cancelled before it begins

    async def _serve(self, sock: socket.socket, session: Session) -> None:
        """Answer one exchange within SERVE_TIMEOUT_S. Errors are logged."""
        try:
            async with asyncio.timeout(SERVE_TIMEOUT_S):
                payload = await _read(sock, session)
                await _write(sock, session, await self._handler(payload))
                self.stats.exchanges_served += 1
                await asyncio.get_running_loop().sock_recv(sock, 1)  # the caller closes first
                tell_round_trip(sock, session, self._measured)
        except ProtocolError as e:
            self.stats.malformed += 1
            log.warning("a gossip exchange with %s failed: %s", session.where, e)
        except (AtollError, TimeoutError, EOFError, OSError) as e:
            log.info("a gossip exchange with %s failed: %s", session.where, e or type(e).__name__)
        except Exception as e:  # noqa: BLE001 - it is reported there
            caught(f"a gossip exchange with {session.where} failed", e)

    async def close(self) -> None:
        """Drop the exchanges that are being served, and refuse further ones. Idempotent."""
        self._closing = True
        await cancel_all(*self._serving)


async def _write(sock: socket.socket, session: Session, payload: bytes) -> None:
    """Seal and send one message."""
    await asyncio.get_running_loop().sock_sendall(sock, frames.seal(session.send, payload))


async def _read(sock: socket.socket, session: Session) -> bytes:
    """Receive and decrypt one message. Raises ProtocolError if its length is out of bounds or it does not authenticate,
    EOFError if the connection ends first."""
    size: int = frames.LENGTH.unpack(await receive_exactly(sock, frames.LENGTH_BYTES))[0]
    if not TAG_BYTES <= size <= MAX_EXCHANGE_BYTES + TAG_BYTES:
        raise ProtocolError(f"an exchange claims {size} bytes; the limit is {MAX_EXCHANGE_BYTES}")
    return session.receive.open(await receive_exactly(sock, size))
