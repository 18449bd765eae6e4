"""Listening sockets: accepts their connections on the event loop, and explains why one cannot be opened."""

import asyncio
import errno
import logging
import os
import socket
from collections.abc import Callable
from typing import Any

from atoll.errors import StartupError
from peer.base.failures import caught

log = logging.getLogger(__name__)

EXHAUSTED_PAUSE_S = 0.2
"""The pause after a failed accept. Most likely the file descriptors are used up, and some must be closed first."""


class Acceptor:
    """Calls `accepted(socket, address)` for each connection, until it is closed. A failed accept is tried again. An
    exception of `accepted` is reported, and closes that connection.

    It avoids `loop.sock_accept`, which leaks the new socket if it is cancelled just after the accept."""

    def __init__(
        self, listening: socket.socket, name: object, accepted: Callable[[socket.socket, Any], None]
    ) -> None:
        """`listening` must be non-blocking. `name` names the port in the log."""
        self._loop = asyncio.get_running_loop()
        self._listening, self._name, self._accepted = listening, name, accepted
        self._pause: asyncio.TimerHandle | None = None
        self._watch()

    def close(self) -> None:
        """Accept no more connections. Call it before the listening socket is closed."""
        if self._pause is not None:
            self._pause.cancel()
        self._loop.remove_reader(self._listening.fileno())

    def _watch(self) -> None:
        self._loop.add_reader(self._listening.fileno(), self._accept)

    def _accept(self) -> None:
        try:
            sock, address = self._listening.accept()
        except BlockingIOError, ConnectionAbortedError:  # the waiting connection is gone
            return
        except OSError as error:
            log.error("cannot accept on %s: %s", self._name, error.strerror)
            self._loop.remove_reader(self._listening.fileno())
            self._pause = self._loop.call_later(EXHAUSTED_PAUSE_S, self._watch)
            return
        try:
            sock.setblocking(False)
            self._accepted(sock, address)
        except Exception as error:  # noqa: BLE001 - the port must stay open
            caught(f"a connection to {self._name} failed", error, fault=True)
            sock.close()


def unusable_port(error: OSError, host: str, port: int, use: str, option: str) -> StartupError:
    """The error for a port that cannot be bound. `option` is the command-line option that sets the port."""
    why = os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror or error
    remedy = _remedy(error, host, port, option)
    return StartupError(f"port {port} on {host} cannot be used for {use} ({why}): {remedy}")


def _remedy(error: OSError, host: str, port: int, option: str) -> str:
    if error.errno == errno.EADDRNOTAVAIL:
        return f"{host} is not an address of this machine; give one of its addresses with --host"
    if error.errno == errno.EACCES:
        return f"ports below 1024 need privileges; choose another with {option}"
    return f"stop the program or peer that has it (`ss -lntup 'sport = :{port}'` names it), or choose another with {option}"


def resolve(host: str) -> None:
    """Raise StartupError if `host` is no address or name that this machine can resolve."""
    try:
        socket.getaddrinfo(host, None)
    except (OSError, UnicodeError) as error:
        why = getattr(error, "strerror", None) or error
        raise StartupError(f"--host {host}: {why}; give an address of this machine") from None
