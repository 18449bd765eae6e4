"""The counterpart of `load.Load` for large bodies: the same sources and parser, on blocking sockets and threads.

A put sends views of one shared block. A get receives into one small buffer again and again, like a client that discards the
body. Each thread holds the interpreter lock for only microseconds per megabyte.
"""

import asyncio
import socket
import struct
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from tools.lab.bench.bodies import STAMP
from tools.lab.bench.sources import MORE, Source
from tools.lab.bench.stats import Round
from tools.lab.bench.wire import MAX_HEAD_BYTES, Connection, Endpoint, Part

RECEIVE_BYTES = 1 << 20
CONNECT_S = 5.0


async def run_on_threads(
    sources: Sequence[Source], spread: Sequence[Sequence[Endpoint]], each: int, deadline_s: float
) -> Round:
    """Run one round, in which each source does up to `each` operations at the first of its endpoints in `spread`. The
    measured time ends with the last answer. `deadline_s` limits each wait of a socket, not a whole request."""
    clients = [_Client(source, ends[0], deadline_s) for source, ends in zip(sources, spread, strict=True)]
    loop = asyncio.get_running_loop()
    with ThreadPoolExecutor(len(clients), "bench-large") as pool:
        own, began = time.process_time(), time.perf_counter()
        try:
            await asyncio.gather(*(loop.run_in_executor(pool, client.run, each) for client in clients))
            total = Round(elapsed_s=time.perf_counter() - began, own_cpu_s=time.process_time() - own)
        finally:
            for client in clients:
                client.stopped = True
                client.close()
    for client in clients:
        total.add(client.round)
    return total


class _Client:
    """One connection to one peer, with one request at a time. After an error the next request opens a new one."""

    def __init__(self, source: Source, endpoint: Endpoint, deadline_s: float) -> None:
        self._source = source
        self._endpoint = endpoint
        self._deadline_s = deadline_s
        self._socket: socket.socket | None = None
        self._buffer = memoryview(bytearray(RECEIVE_BYTES))
        self.round = Round()
        self.stopped = False

    def run(self, operations: int) -> None:
        """Do so many operations, unless the source is empty or `stopped` is set. An OSError is counted, not raised."""
        for _ in range(operations):
            began, wrong, length = time.perf_counter(), MORE, 0
            try:
                while wrong == MORE:
                    if self.stopped or (parts := self._source.next(self._endpoint)) is None:
                        return
                    status, length, body = self._exchange(parts)
                    wrong = self._source.judge(status, length, body)
            except OSError as error:
                self.close()
                wrong = f"connection: {'deadline' if isinstance(error, (BlockingIOError, TimeoutError)) else error}"
            if wrong:
                self.round.errors[wrong] += 1
            else:
                self.round.latencies_s.append(time.perf_counter() - began)
                self.round.moved_bytes += self._source.weigh(length)[0]

    def _exchange(self, parts: Sequence[Part]) -> tuple[int, int, bytes]:
        """Send a request, and return what `Connection` reports of its answer. Raises OSError."""
        link, keep = self._link(), self._source.keep
        more = socket.MSG_MORE if self._endpoint.tls is None else 0
        for part in parts[:-1]:
            link.sendall(part, more if len(part) == STAMP else 0)
        link.sendall(parts[-1])
        answers: list[tuple[int, int, bytes]] = []
        parser = Connection(lambda *answer: answers.append(answer), _broken)
        parser.request((), keep=keep)
        while not answers:
            if left := parser.to_drop:
                self._drop(link, left)
                parser.dropped()
            elif data := link.recv(RECEIVE_BYTES if keep else MAX_HEAD_BYTES):
                parser.data_received(data)
            else:
                parser.connection_lost(None)
        self._source.head = parser.head
        return answers[0]

    def _drop(self, link: socket.socket, left: int) -> None:
        buffer, receive = self._buffer, link.recv_into
        while left:
            if not (got := receive(buffer, min(left, RECEIVE_BYTES))):
                raise ConnectionError("closed in the middle of a body")
            left -= got

    def close(self) -> None:
        """Close the connection; a request in progress fails. Safe to call from any thread."""
        link, self._socket = self._socket, None
        if link is not None:
            with suppress(OSError):
                socket.socket.shutdown(link, socket.SHUT_RDWR)  # closes the TCP connection under TLS
            link.close()

    def _link(self) -> socket.socket:
        """The open connection, or a new one. Raises OSError."""
        if self._socket is None:
            link = socket.create_connection((self._endpoint.host, self._endpoint.port), CONNECT_S)
            link.settimeout(None)
            # The kernel enforces the deadline: with a timeout of Python's, every call would need a poll first. One
            # microsecond is added, as zero would mean no deadline.
            limit = struct.pack("ll", int(self._deadline_s), int(self._deadline_s % 1 * 1e6) + 1)
            link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, limit)
            link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, limit)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._endpoint.tls is not None:
                link = self._endpoint.tls.wrap_socket(link, server_hostname=self._endpoint.host)
            self._socket = link
        return self._socket


def _broken(reason: str) -> None:
    raise ConnectionError(reason)
