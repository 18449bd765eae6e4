"""One address for several peers, because the suite knows only one. Each request goes to the next peer, also on a connection
that is kept alive. Bytes are passed on unchanged, so that signatures hold and malformed requests stay malformed."""

import re
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import cycle

HOST = "127.0.0.1"
IDLE_S = 120.0
REQUEST_LINE = re.compile(rb"[A-Z]+ /\S* HTTP/1\.[01]\r\n")
"""Marks a new request. That is enough, because the suite's clients send one only when they have the previous answer."""


@contextmanager
def relay(ports: Sequence[int], watch: Callable[[bytes], None] = lambda data: None) -> Iterator[int]:
    """Relay requests to these ports in turn, within a `with` block. Yields the relay's port.

    `watch` sees the bytes of both directions before they are passed on.
    """
    turns = cycle(ports)

    class Connection(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):
                _pass_on(self.request, turns, watch)

    with socketserver.ThreadingTCPServer((HOST, 0), Connection) as server:
        server.daemon_threads = True
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def _pass_on(client: socket.socket, turns: Iterator[int], watch: Callable[[bytes], None]) -> None:
    """Pass bytes in both directions until one side closes its connection, or both are silent for IDLE_S."""
    peer = None
    try:
        while ready := select.select([peer, client] if peer else [client], [], [], IDLE_S)[0]:
            source = ready[0]
            if not (data := source.recv(1 << 18)):
                return
            if peer is None or (source is client and REQUEST_LINE.match(data)):
                if peer is not None:
                    peer.close()
                peer = socket.create_connection((HOST, next(turns)), IDLE_S)
                for one in (peer, client):
                    one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            watch(data)
            (peer if source is client else client).sendall(data)
    finally:
        if peer is not None:
            peer.close()
