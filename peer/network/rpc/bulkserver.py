"""The receiving end of bulk transfers, with one thread for each of a bounded number of inbound connections.

A payload is received into a buffer of the replica pool. The buffer is given back before the answer is sent. So no
thread holds the buffer of a received payload while it waits for a send, and peers that all send to each other cannot
deadlock.
"""

import asyncio
import logging
import socket
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Final

from atoll.errors import AtollError, ProtocolError, Refused, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.base.failures import caught
from peer.base.requestid import CURRENT
from peer.network.rpc import frames
from peer.network.rpc.bulksocket import FRAGMENT_KINDS, LEND, LONGEST_S, BulkSocket
from peer.network.rpc.hello import Session
from peer.network.rpc.stats import Stats

Answer = tuple[tuple[Any, ...], Lease | None]
Lender = Callable[
    [str, list[Any]], AbstractContextManager[tuple[tuple[Any, ...], tuple[int, int, int] | None]]
]
"""Gives the reply to a request LEND, and (descriptor, offset, length) of its payload, if any."""
Handler = Callable[[str, list[Any], Lease | None], Answer]

MAX_CONNECTIONS: Final = 96
FRAGMENT_CONNECTIONS: Final = 384  # from the first fragment on; six from each of 64 peers
IDLE_S: Final = 60.0  # longer than clients keep an idle connection
STALL_S: Final = 15.0  # a transfer is given up when none of its bytes has moved for this long
BUFFER_WAIT_S: Final = 5.0
SEALS: Final = 4  # sealed answers being sent at once
FAR_SEALS: Final = 12  # likewise to far peers, whose slow links must not keep buffers from other readers
OPENED: Final = 2  # payloads being decrypted at once
TRIM_S: Final = 5.0
JOIN_S: Final = 5.0

log = logging.getLogger("peer.rpc.bulkserver")


class BulkServer:
    """Serves `handler(sender_id, header, payload) -> (reply, payload)`.

    The handler runs in the connection's thread and may block. It may take over the request's payload, and it hands on
    that of the reply, at most a chunk. If the handler raises an AtollError, the calling peer gets that error.
    """

    def __init__(
        self,
        handler: Handler,
        buffers: BufferPool,
        *,
        is_far: Callable[[str], bool],
        stats: Stats | None = None,
        lend: Lender | None = None,
    ) -> None:
        """`buffers` lends the memory for received payloads. The pools for sealing and decrypting are this server's own."""
        self.stats = stats or Stats()
        self.seals = BufferPool(SEALS, name="seal", chunk_bytes=buffers.chunk_bytes)
        self._far_seals = BufferPool(FAR_SEALS, name="far seal", chunk_bytes=buffers.chunk_bytes)
        self.is_far = is_far
        self._opened = BufferPool(OPENED, name="opened", chunk_bytes=buffers.chunk_bytes)
        self._handler = handler
        self._lend = lend
        self._buffers = buffers
        self._lock = threading.Lock()  # protects `_open` and the counters that threads change
        self._open: dict[BulkSocket, threading.Thread] = {}
        self._closing = False
        self._has_fragments = False
        self._trimmer: asyncio.TimerHandle | None = None

    def refusal(self) -> AtollError | None:
        """The error with which another connection would be refused now; None if it would be accepted."""
        if self._closing or len(self._open) >= (
            FRAGMENT_CONNECTIONS if self._has_fragments else MAX_CONNECTIONS
        ):
            return Refused("this peer takes no more bulk connections now", code="Busy")
        return None

    async def accept(self, sock: socket.socket, session: Session) -> None:
        """Serve an inbound connection in a thread of its own, which closes the socket. Raises Refused if there are too
        many connections, or if this server is closing."""
        if refused := self.refusal():  # several may have passed the check in their hellos
            sock.close()
            raise refused
        sock.setblocking(True)
        connection = BulkSocket(sock, session)
        thread = threading.Thread(
            target=self._serve, args=(connection,), name=f"bulk from {connection.peer_id}", daemon=True
        )
        with self._lock:
            self._open[connection] = thread
            self.stats.bulk_connections = len(self._open)
        thread.start()
        if self._trimmer is None:
            self._trim()

    def _trim(self) -> None:
        """Give unused buffers back to the system. Repeated every TRIM_S while a peer is connected."""
        again = bool(self._open) and not self._closing
        self._trimmer = asyncio.get_running_loop().call_later(TRIM_S, self._trim) if again else None
        self.seals.trim()
        self._far_seals.trim()
        self._opened.trim()

    def _serve(self, connection: BulkSocket) -> None:
        """The thread of one connection: serve transfers until it ends or fails, then close it. Errors are not raised."""
        try:
            while self._serve_one(connection):
                pass
        except ProtocolError as e:
            with self._lock:
                self.stats.malformed += 1
            log.warning("closing the bulk connection with %s: %s", connection.where, e)
        except (OSError, EOFError, AtollError) as e:
            if not self._closing:
                log.info("a bulk connection with %s ended: %s", connection.where, e or type(e).__name__)
        except Exception as e:  # noqa: BLE001 - it is reported there
            caught(f"a bulk connection with {connection.where} failed", e)
        finally:
            connection.close()
            with self._lock:
                self._open.pop(connection, None)
                self.stats.bulk_connections = len(self._open)

    def _serve_one(self, connection: BulkSocket) -> bool:
        """Wait for a transfer and answer it. Return False when the other side has closed the connection or this server
        closes. Raises what `BulkSocket` raises, also after IDLE_S without a transfer, and Unavailable if no buffer
        becomes free in time."""
        connection.limit(IDLE_S)
        received = connection.receive()
        if received is None:
            return False
        header, size = received
        if type(header) is not list:
            raise ProtocolError("a bulk request is not a list")
        CURRENT.set(connection.request_id)  # only for this thread, until the next transfer
        connection.limit(STALL_S, LONGEST_S)
        if header and header[0] in FRAGMENT_KINDS:
            self._has_fragments = True
        if self._lend is not None and header[:1] == [LEND] and not size and connection.is_private:
            self._serve_file(connection, self._lend, header)
        else:
            self._serve_sealed(connection, header, size)
        with self._lock:
            self.stats.bulk_served += 1
            self.stats.bulk_served_in += connection.received
            self.stats.bulk_served_out += connection.sent
        connection.received = connection.sent = 0
        return not self._closing

    def _serve_sealed(self, connection: BulkSocket, header: list[Any], size: int) -> None:
        with self._buffers.take_blocking(BUFFER_WAIT_S) if size else nullcontext() as lease:
            if lease is not None:
                connection.receive_payload(lease.buffer, size, self._opened)
                lease.select(size)
            reply, payload = self._answer(connection.peer_id, header, lease)
        if payload is None:
            connection.send(reply, None, self.seals)
            return
        with payload:
            seals = self._far_seals if self.is_far(connection.peer_id) else self.seals
            connection.send(reply, payload.data, seals, on_sealed=payload.release)

    def _serve_file(self, connection: BulkSocket, lend: Lender, header: list[Any]) -> None:
        with lend(connection.peer_id, header) as (reply, part):
            if part is None:
                connection.send((True, reply), None, self.seals)
            else:
                connection.send_file((True, reply), *part)

    def _answer(self, sender: str, header: list[Any], lease: Lease | None) -> Answer:
        """Call the handler, and return ((True, reply), payload), or ((False, description of its error), None)."""
        try:
            reply, payload = self._handler(sender, header, lease)
            return (True, reply), payload
        except AtollError as e:
            return (False, frames.describe(e)), None
        except Exception as e:  # noqa: BLE001 - it is reported there
            caught(f"a bulk request from peer {sender} failed", e)
            error = Unavailable("the peer failed while handling the transfer")
            return (False, frames.describe(error)), None

    def keep_only(self, keys: Sequence[bytes]) -> None:
        """End the connections that were opened with any other cluster key."""
        with self._lock:
            others = [connection for connection in self._open if connection.key not in keys]
        for connection in others:
            connection.shut()

    async def close(self) -> None:
        """End every connection, refuse further ones, and wait up to JOIN_S for each thread. Idempotent."""
        self._closing = True
        if self._trimmer is not None:
            self._trimmer.cancel()
            self._trimmer = None
        with self._lock:
            threads = list(self._open.items())
        for connection, _ in threads:
            connection.shut()
        for _, thread in threads:
            await asyncio.to_thread(thread.join, JOIN_S)
