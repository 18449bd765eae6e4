"""The gossip port: one UDP socket. Every datagram is encrypted. One that does not authenticate is dropped and counted.

The socket is non-blocking and has no asyncio transport, because `Membership` reads all that has arrived before it
handles a timer.
"""

import asyncio
import ipaddress
import socket
import time
from collections import Counter
from collections.abc import Callable
from typing import Final

from atoll.errors import StartupError
from gossip.codec import DATAGRAM_BYTES, unpack
from gossip.errors import Malformed, Stranger
from gossip.keyring import Keyring
from gossip.messages import Packet
from peer.base.tasks import cancel_all
from peer.network.rpc import resolver
from peer.network.rpc.resolver import resolve

Address = tuple[str, int]

# How long a resolved name is used. A container that has moved is found again after this time.
NAME_TTL_S: Final = 30.0
NAMES_MOST: Final = 16_384
RESOLVING_MOST: Final = 32
# Receive buffer for datagrams that arrive while the loop is busy. The kernel may give less.
SOCKET_BYTES: Final = 2 * 1024 * 1024


class Datagrams:
    """`receive(packet, source)` is called for each datagram of this cluster, by `drain`.

    `counters` counts packets, bytes and, by reason, what was dropped. Errors of the network are counted, never raised.
    """

    def __init__(self, keyring: Keyring, receive: Callable[[Packet, Address], None]) -> None:
        """`keyring` encrypts and decrypts the datagrams. There is no socket until `open`."""
        self.keyring = keyring
        self.counters: Counter[str] = Counter()
        self._receive = receive
        self._socket: socket.socket | None = None
        self._names: dict[Address, tuple[Address, float]] = {}
        self._resolving: dict[Address, asyncio.Task[None]] = {}

    async def open(self, host: str, port: int, readable: Callable[[], None]) -> int:
        """Bind the port and return it. `readable` is called whenever there are datagrams to `drain`.

        Raises StartupError if the address cannot be bound.
        """
        loop = asyncio.get_running_loop()
        try:
            found = await loop.getaddrinfo(
                host, port, type=socket.SOCK_DGRAM, flags=socket.AI_PASSIVE | socket.AI_NUMERICSERV
            )
            family, _, _, _, address = found[0]
            bound = socket.socket(family, socket.SOCK_DGRAM)
        except OSError as error:
            raise StartupError(f"cannot listen on {host}: {error}. Check --host.") from error
        try:
            bound.setblocking(False)
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BYTES)
            bound.bind(address)
        except OSError as error:
            bound.close()
            raise StartupError(
                f"cannot listen on UDP port {port} of {host}: {error.strerror}. Another peer may be running "
                "there; choose another --peer-port."
            ) from error
        self._socket = bound
        loop.add_reader(bound, readable)
        return int(bound.getsockname()[1])

    async def close(self) -> None:
        """Close the socket, and cancel the look-ups of names."""
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None
        await cancel_all(*self._resolving.values())

    def drain(self, most: int) -> int:
        """Read up to `most` datagrams without waiting, and pass the valid ones to `receive`. Returns the number of
        reads, including dropped datagrams and errors."""
        for count in range(most):
            if self._socket is None:
                return count
            try:
                data, source = self._socket.recvfrom(DATAGRAM_BYTES + 1)
            except BlockingIOError, InterruptedError:
                return count
            except OSError:
                self.counters["receive_errors"] += 1
                continue
            self._accept(data, (source[0], source[1]))
        return most

    def _accept(self, data: bytes, source: Address) -> None:
        """Decrypt a datagram and pass its packet to `receive`. One that is foreign or malformed is dropped and counted."""
        self.counters["packets_in"] += 1
        self.counters["bytes_in"] += len(data)
        try:
            if len(data) > DATAGRAM_BYTES:
                raise Stranger("longer than any datagram of ours")
            packet = unpack(self.keyring.open(data))
        except Stranger:
            self.counters["strangers"] += 1
        except Malformed:
            self.counters["malformed"] += 1
        else:
            self._receive(packet, source)

    def send(self, address: Address, body: bytes) -> None:
        """Encrypt and send one datagram. It is dropped and counted if the socket is full or closed, there is no route,
        or the host's name is not resolved yet."""
        target = self._resolved((resolver.shortcut(*address), address[1]))
        if target is None or self._socket is None:
            self.counters["send_drops"] += 1
            return
        sealed = self.keyring.seal(body)
        assert len(sealed) <= DATAGRAM_BYTES
        try:
            self._socket.sendto(sealed, target)
        except OSError:
            self.counters["send_drops"] += 1
            return
        self.counters["packets_out"] += 1
        self.counters["bytes_out"] += len(sealed)

    def renew(self, address: Address) -> None:
        """Expire the cached look-up of a host name. The next datagram to it starts a new look-up, but still goes to the
        old address. Call it when a member's state has changed: it may have moved."""
        known = self._names.get(address)
        if known is not None and known[0] != address:
            self._names[address] = known[0], 0.0

    def _resolved(self, address: Address) -> Address | None:
        """The numeric address for sending. For a new or expired name, start a look-up in the background unless
        RESOLVING_MOST are running, and return the last known address; None if there is none yet."""
        known = self._names.get(address)
        if known is not None and (known[1] > time.monotonic() or address in self._resolving):
            return known[0]
        if known is None and self._is_numeric(address[0]):
            self._remember(address, address, float("inf"))
            return address
        if address not in self._resolving and len(self._resolving) < RESOLVING_MOST:
            task = asyncio.get_running_loop().create_task(self._resolve(address), name="resolve a member")
            self._resolving[address] = task
        return known[0] if known is not None else None

    def _is_numeric(self, host: str) -> bool:
        """Whether the host is an IP address of the socket's family."""
        if self._socket is None:
            return False
        try:
            version = ipaddress.ip_address(host).version
        except ValueError:
            return False
        return (version == 6) == (self._socket.family == socket.AF_INET6)

    async def _resolve(self, address: Address) -> None:
        """Resolve the name in an address, and remember the result for NAME_TTL_S. A failure is counted, and the former
        result stays."""
        assert self._socket is not None
        try:
            family = self._socket.family
            flags = socket.AI_V4MAPPED if family == socket.AF_INET6 else 0
            found = await resolve(*address, socket.SOCK_DGRAM, family, flags)
            numeric = found[0][4]
            self._remember(address, (str(numeric[0]), int(numeric[1])), time.monotonic() + NAME_TTL_S)
        except OSError:
            self.counters["unresolved"] += 1
        finally:
            del self._resolving[address]

    def _remember(self, address: Address, numeric: Address, until: float) -> None:
        """Cache `numeric` for `address` until the monotonic time `until`. A full cache drops its oldest entry."""
        if len(self._names) >= NAMES_MOST:
            del self._names[next(iter(self._names))]
        self._names[address] = numeric, until
