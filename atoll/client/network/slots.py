"""Limits the open connections of a client. Requests wait until one is free."""

import queue
import sys
from contextlib import suppress

from atoll.client.protocol.pulse import Waiting

if sys.platform != "win32":
    import resource

MOST = 1024
"""The most connections of one client."""
OF_FILES = 3
"""A client uses at most one in this many of the files that the process may open. An upload or download often has a file
open as well as its connection, and the rest is left to the program."""


def most_connections(most: int = MOST) -> int:
    """The most connections that a client in this process should have open: `most`, or fewer if the process may open few
    files."""
    if sys.platform == "win32":
        return most  # sockets do not count as files there
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return most if files == resource.RLIM_INFINITY else max(1, min(most, files // OF_FILES))


class Slots:
    """One slot for each connection that a blocking client may have open.

    Thread-safe. The garbage collector may call `give` at any moment, in any thread.
    """

    def __init__(self, most: int) -> None:
        """Begin with `most` free slots."""
        self._free: queue.SimpleQueue[None] = queue.SimpleQueue()
        for _ in range(most):
            self._free.put(None)

    def take(self, waiting: Waiting) -> bool:
        """Wait for a free slot, take it and return True; the caller must `give` it back.

        Returns False without a slot if, for STUCK_S, none came free and no peer sent or took anything. That means that
        unread downloads hold all slots, so the caller opens one more connection.
        """
        with suppress(queue.Empty):
            self._free.get_nowait()
            return True
        waiting.queue()
        try:
            while (left_s := waiting.queue_left_s()) > 0:
                with suppress(queue.Empty):
                    self._free.get(timeout=left_s)
                    return True
            return False
        finally:
            waiting.unqueue()

    def give(self) -> None:
        """Return a slot."""
        self._free.put(None)
