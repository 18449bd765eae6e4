"""Private connections between the peers of one `atoll serve`.

The dialler makes a pair of Unix sockets, and passes one of them to the sibling's inbox, a socket that all peers have
inherited from the supervisor. Handshake and hello follow as on the peer port.

SIBLING-1  None of these sockets has an address, so no other process can connect to one, and no file is left behind.
SIBLING-2  Each end decides by the family of its own socket that payloads need no cipher. No message can ask for that.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence

from peer.base.machine import Board


class Siblings:
    """The inboxes of a machine (`peer.base.machine.inboxes`), as the peer in `slot` uses them."""

    def __init__(self, board: Board, inboxes: Sequence[socket.socket], slot: int, member_id: str) -> None:
        self._board = board
        self._inboxes = inboxes
        self._slot = slot
        self._member_id = member_id

    def listen(self, accepted: Callable[[socket.socket], None]) -> None:
        """Pass each connection from a sibling to `accepted`, on the loop."""
        asyncio.get_running_loop().add_reader(self._inboxes[self._slot].fileno(), self._receive, accepted)
        self._board.listeners[self._slot] = int(self._member_id, 16)

    def close(self) -> None:
        """Accept no more connections. The inbox stays open for the next peer in this slot."""
        self._board.listeners[self._slot] = 0
        asyncio.get_running_loop().remove_reader(self._inboxes[self._slot].fileno())

    def connect(self, member_id: str) -> socket.socket | None:
        """A blocking socket to this member; None unless it is a sibling whose inbox has room. From any thread."""
        try:
            slot = self._board.listeners.tolist().index(int(member_id, 16))
            ours, theirs = socket.socketpair()
        except ValueError, OSError:
            return None
        with theirs:
            try:
                socket.send_fds(self._inboxes[slot ^ 1], [b"\0"], [theirs.fileno()])
            except OSError:
                ours.close()
                return None
        return ours

    def _receive(self, accepted: Callable[[socket.socket], None]) -> None:
        try:
            _, descriptors, _, _ = socket.recv_fds(self._inboxes[self._slot], 1, 1)
        except BlockingIOError:
            return
        for descriptor in descriptors:  # none if this process has too many open files
            sock = socket.socket(fileno=descriptor)
            sock.set_inheritable(False)
            accepted(sock)
