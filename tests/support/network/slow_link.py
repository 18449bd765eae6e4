"""A relay that stands for a slow link: all its connections share one rate in each direction. Needs no privileges."""

import asyncio
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

PIECE_BYTES = 4096


@dataclass
class Direction:
    bytes_per_s: float
    moved: int = 0
    booked_s: float = 0.0

    async def pump(self, source: socket.socket, target: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while piece := await loop.sock_recv(source, PIECE_BYTES):
            self.booked_s = max(self.booked_s, loop.time() - 0.02) + len(piece) / self.bytes_per_s
            await asyncio.sleep(self.booked_s - loop.time())
            self.moved += len(piece)
            await loop.sock_sendall(target, piece)
        raise EOFError


@dataclass
class SlowLink:
    url: str
    up: Direction
    down: Direction


def _small_socket() -> socket.socket:
    """A large buffer would hide the link's rate from the sender."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setblocking(False)
    return sock


@contextmanager
def slow_link(url: str, bytes_per_s: float) -> Iterator[SlowLink]:
    """Relay to the port of `url` on this machine, within a `with` block."""
    loop, target, stopped = asyncio.new_event_loop(), urlsplit(url), asyncio.Event()

    async def relay(client: socket.socket) -> None:
        with client, _small_socket() as peer, suppress(OSError, EOFError):
            await loop.sock_connect(peer, ("127.0.0.1", target.port))
            async with asyncio.TaskGroup() as pumps:
                pumps.create_task(link.up.pump(client, peer))
                pumps.create_task(link.down.pump(peer, client))

    async def accept(group: asyncio.TaskGroup) -> None:
        while True:
            group.create_task(relay((await loop.sock_accept(listener))[0]))

    async def serve() -> None:
        with suppress(EOFError):
            async with asyncio.TaskGroup() as group:
                group.create_task(accept(group))
                await stopped.wait()
                raise EOFError  # cancels the group

    with _small_socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(512)
        address = f"{target.scheme}://127.0.0.1:{listener.getsockname()[1]}"
        link = SlowLink(address, Direction(bytes_per_s), Direction(bytes_per_s))
        thread = threading.Thread(target=loop.run_until_complete, args=(serve(),))
        thread.start()
        try:
            yield link
        finally:
            loop.call_soon_threadsafe(stopped.set)
            thread.join()
            loop.close()
