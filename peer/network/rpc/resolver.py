"""Resolves host names, each in a thread of its own and with a deadline.

The event loop has few threads for `getaddrinfo`, and a call cannot be cancelled. So one name server that does not
answer would delay the look-up of all other names. Nothing is cached: the next call finds a name's new address.
"""

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, Final

LOOKUP_S: Final = 3.0
"""Long enough for a second query to a name server; a dial may take as long."""
LOOKUPS_MOST: Final = 64
"""Most names that are looked up at one time. Gossip uses up to half of them (`datagrams`)."""

Found = list[tuple[Any, Any, int, str, tuple[Any, ...]]]
"""What `socket.getaddrinfo` returns; never empty."""

lookup: Callable[..., Found] = socket.getaddrinfo
"""The function that asks the system. Tests replace it to define names."""
shortcut: Callable[[str, int], str] = lambda host, port: host  # noqa: E731
"""The host to call for an address. `atoll serve` replaces it, so that its peers call each other at loopback."""

_running: dict[tuple[Any, ...], Future[Found]] = {}
_lock = threading.Lock()


async def resolve(host: str, port: int, kind: int, family: int = 0, flags: int = 0) -> Found:
    """The addresses of a host name or IP address. Raises OSError if it is malformed, unknown, or not resolved within
    LOOKUP_S, or if LOOKUPS_MOST other look-ups are running. `kind` (the socket type), `family` and `flags` are those of
    `socket.getaddrinfo`."""
    query = shortcut(host, port), port, family, kind, 0, flags
    with _explained():
        if found := _address(query):
            return found
        async with asyncio.timeout(LOOKUP_S):
            return await asyncio.wrap_future(_begin(query))


def resolve_blocking(host: str, port: int, kind: int) -> Found:
    """The addresses of a host name or IP address, for sockets of the type `kind`. Blocks for up to LOOKUP_S. Raises
    OSError if the name is malformed, unknown, or not resolved by then, or if LOOKUPS_MOST other look-ups are
    running."""
    query = shortcut(host, port), port, 0, kind, 0, 0
    with _explained():
        return _address(query) or _begin(query).result(LOOKUP_S)


def _address(query: tuple[Any, ...]) -> Found:
    """The result of `getaddrinfo(*query)` if the host is an IP address; [] if it is a name, or on an error. Asks no
    name server."""
    host, port, family, kind, protocol, flags = query
    try:
        return socket.getaddrinfo(host, port, family, kind, protocol, flags | socket.AI_NUMERICHOST)
    except OSError, UnicodeError:
        return []


@contextmanager
def _explained() -> Iterator[None]:
    """Turn a timeout or a malformed name into the OSError that `resolve` raises."""
    try:
        yield
    except TimeoutError:
        raise socket.gaierror(
            socket.EAI_AGAIN, f"no answer from a name server within {LOOKUP_S:g} s"
        ) from None
    except UnicodeError:
        raise socket.gaierror(socket.EAI_NONAME, "not a host name") from None


def _begin(query: tuple[Any, ...]) -> Future[Found]:
    """Start a look-up in a thread, and return its future. A running look-up of the same query is shared. Raises OSError
    if LOOKUPS_MOST others are running."""
    with _lock:
        found = _running.get(query)
        if found is not None:
            return found
        if len(_running) >= LOOKUPS_MOST:
            raise socket.gaierror(socket.EAI_AGAIN, "too many names are being looked up")
        found = _running[query] = Future()
        found.set_running_or_notify_cancel()  # so that a cancelled caller does not cancel it for the others
    threading.Thread(target=_run, args=(query, found), name="resolve", daemon=True).start()
    return found


def _run(query: tuple[Any, ...], answer: Future[Found]) -> None:
    """The thread of one look-up: ask the system, and give `answer` the result or the error."""
    try:
        found = lookup(*query)
        error: Exception | None = None
    except Exception as problem:  # noqa: BLE001 - the waiting callers get it
        error = problem
    with _lock:
        del _running[query]
    if error is None:
        answer.set_result(found)
    else:
        answer.set_exception(error)
