"""Accepts the connections of a listening socket, on the event loop."""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
from collections.abc import Callable
from typing import Any, NoReturn

log = logging.getLogger(__name__)

EXHAUSTED_PAUSE_S = 0.2
"""The pause after a failed accept. Most likely the file descriptors are used up, and some must be closed first."""


async def accept(
    listening: socket.socket, name: object, accepted: Callable[[socket.socket, Any], None]
) -> NoReturn:
    """Call `accepted(socket, address)` for each connection, until cancelled. `name` names the port in the log. A failed
    accept is tried again, and raises nothing. An exception of `accepted` ends the loop."""
    loop = asyncio.get_running_loop()
    while True:
        try:
            sock, address = await loop.sock_accept(listening)
        except OSError as error:
            if error.errno != errno.ECONNABORTED:  # the other side had closed it before it was accepted
                log.error("cannot accept on %s: %s", name, error.strerror)
                await asyncio.sleep(EXHAUSTED_PAUSE_S)
            continue
        accepted(sock, address)
