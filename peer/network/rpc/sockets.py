"""Opens connections: runs the state machine of `hello` on a socket, on the loop or in a thread."""

import asyncio
import socket
from collections.abc import Callable, Sequence

from atoll.base.addresses import address_text
from atoll.errors import AtollError, ProtocolError, Refused, Unavailable
from peer.base import system
from peer.base.roundtrips import FAR_S, MAX_GRACE_S, QUEUE_S
from peer.base.tcpinfo import tcp_info
from peer.network.rpc.hello import Hello, Session, Steps, dial
from peer.network.rpc.resolver import resolve

KEEPALIVE_IDLE_S = 10
KEEPALIVE_INTERVAL_S = 3
KEEPALIVE_COUNT = 3
UNACKED_MS = 15_000  # unacknowledged bytes end the connection after this time: the other machine has vanished

UNIX_BUFFER_BYTES = 2 << 20  # Linux doubles it
RECEIVE_BYTES = 256 << 10  # the most that one call asks for: Python allocates that much

HANDSHAKE_TRIPS = 4  # with one to spare for a lost packet

Measured = Callable[[str, int, float], None]
"""Takes a member, its boot, and a round trip to it in seconds."""


def tune(sock: socket.socket) -> None:
    """Switch off the Nagle delay, and detect a machine that has vanished within about 20 s. Let a Unix socket hold a chunk,
    as far as the system allows, so that its ends seldom wake each other."""
    if sock.family == socket.AF_UNIX:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, UNIX_BUFFER_BYTES)
        return
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_COUNT)
    sock.setsockopt(socket.IPPROTO_TCP, system.TCP_USER_TIMEOUT, UNACKED_MS)


def grace_s(sock: socket.socket) -> float:
    """How long the present queues of a link, and a packet that is sent again, may delay an answer; 0 on a LAN."""
    times = tcp_info(sock)
    return min(3 * times.present_s + 4 * times.deviation_s, MAX_GRACE_S) if times.least_s > FAR_S else 0.0


def tell_round_trip(sock: socket.socket, session: Session, measured: Measured | None) -> None:
    if measured is not None and session.theirs.member_id and (time_s := tcp_info(sock).least_s):
        measured(session.theirs.member_id, session.theirs.boot, time_s)


def allow_for_line(timeout: asyncio.Timeout, sock: socket.socket) -> None:
    """Extend the time for a handshake by its round trips, each as long as that which opened the connection."""
    if (when := timeout.when()) is not None and not timeout.expired():
        timeout.reschedule(when + HANDSHAKE_TRIPS * min(tcp_info(sock).least_s, QUEUE_S))


class Unreachable(Unavailable):
    """No connection could be opened. `brief` stands for the message where several peers are named."""

    brief = "out of reach"


class NotListening(Unreachable):
    """The machine answered that nothing listens at that address."""

    brief = "not running"


def unreachable(where: str, error: OSError) -> Unavailable:
    """The error for a peer that cannot be reached: NotListening if the connection was refused, else Unavailable. If the
    connection was still being opened, no request was sent, so a retry is safe."""
    kind = NotListening if isinstance(error, ConnectionRefusedError) else Unreachable
    return kind(f"cannot reach the peer at {where}: {error.strerror or error}")


def hung_up(where: str) -> Unavailable:
    """The error for a connection that the other side closed during the handshake."""
    return Unavailable(f"{where} closed the connection while it was being opened")


async def receive_exactly(sock: socket.socket, size: int) -> bytes:
    """Receive exactly `size` bytes from a non-blocking socket. Raises EOFError if the connection ends before."""
    loop = asyncio.get_running_loop()
    parts = bytearray()
    while len(parts) < size:
        part = await loop.sock_recv(sock, min(size - len(parts), RECEIVE_BYTES))
        if not part:
            raise EOFError
        parts += part
    return bytes(parts)


async def run_steps(sock: socket.socket, steps: Steps) -> Session:
    """Run a handshake (`hello.dial` or `hello.answer`) on a non-blocking socket. Reads exactly the bytes that the steps
    ask for.

    Raises what the steps raise, OSError, or EOFError if the other side closed the connection.
    """
    loop = asyncio.get_running_loop()
    try:
        step = next(steps)
        while True:
            if isinstance(step, bytes):
                await loop.sock_sendall(sock, step)
                step = next(steps)
                continue
            step = steps.send(await receive_exactly(sock, step))
    except StopIteration as end:
        session: Session = end.value
        return session
    finally:
        steps.close()


def run_steps_blocking(sock: socket.socket, steps: Steps) -> Session:
    """Run a handshake on a blocking socket that has SO_RCVTIMEO and SO_SNDTIMEO set. Raises what the steps raise,
    OSError (BlockingIOError after a timeout), or EOFError if fewer bytes came than a step asked for."""
    try:
        step = next(steps)
        while True:
            if isinstance(step, bytes):
                sock.sendall(step)
                step = next(steps)
                continue
            parts = sock.recv(step, socket.MSG_WAITALL)
            if len(parts) < step:
                raise EOFError
            step = steps.send(parts)
    except StopIteration as end:
        session: Session = end.value
        return session
    finally:
        steps.close()


async def connect(
    address: tuple[str, int],
    *,
    keys: Sequence[bytes],
    hello: Callable[[], Hello],
    kind: str,
    wanted: str,
    timeout_s: float,
) -> tuple[socket.socket, Session]:
    """Dial `address`, and open a connection of `kind` (`hello.KINDS`) to the member `wanted`, or to any if it is "".
    The caller must close the socket. Names are resolved at each call. If a key is refused, the next of `keys` is tried.

    Raises Refused, ProtocolError or Unavailable. `timeout_s` covers look-up, connection and handshake, to which a slow
    link adds its round trips.
    """
    where = address_text(*address)

    async def open_with(key: bytes, timeout: asyncio.Timeout) -> tuple[socket.socket, Session]:
        sock = await _connect(address, where)
        try:
            tune(sock)
            allow_for_line(timeout, sock)
            return sock, await run_steps(sock, dial(key, hello(), kind, wanted, where))
        except BaseException:
            sock.close()
            raise

    try:
        async with asyncio.timeout(timeout_s) as timeout:
            for key in keys[:-1]:
                try:
                    return await open_with(key, timeout)
                except Refused as e:
                    if e.code != "WrongKey":
                        raise
            return await open_with(keys[-1], timeout)
    except AtollError:
        raise
    except TimeoutError:
        raise Unavailable(f"the peer at {where} did not answer within {timeout_s:g} s") from None
    except EOFError:
        raise hung_up(where) from None
    except OSError as e:
        raise unreachable(where, e) from None


async def _connect(address: tuple[str, int], where: str) -> socket.socket:
    """Resolve the host, try its addresses in turn, and return the first socket that connects, non-blocking. Raises
    Unavailable if the name cannot be resolved, else the OSError of the last attempt."""
    loop = asyncio.get_running_loop()
    try:
        found = await resolve(*address, socket.SOCK_STREAM)
    except OSError as e:
        raise Unavailable(f"cannot resolve the peer address {where}: {e.strerror or e}") from None
    for number, (family, _, _, _, target) in enumerate(found, 1):
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.setblocking(False)
            await loop.sock_connect(sock, target)
            return sock
        except OSError:
            sock.close()
            if number == len(found):  # kept in a variable, the error would form a cycle with this frame
                raise
        except BaseException:
            sock.close()
            raise
    raise ProtocolError(f"the peer address {where} has no network address")
