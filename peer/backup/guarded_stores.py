"""How a peer reaches a target: behind the guard for outgoing requests (GUARD-1, GUARD-2)."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from peer.backup.target.escaping import EscapingStore
from peer.backup.target.opening import open_store
from peer.backup.target.store import Address, Credentials, Store
from peer.outgoing.guard import Resolver, check_target, guarded_socket


def guarded_store(
    address: Address,
    credentials: Credentials | None,
    local: bool,
    spool: Path | None = None,
    clock_us: Callable[[], int] | None = None,
) -> Store:
    sockets = partial(guarded_socket, local)
    store = open_store(
        address, credentials, sockets=sockets, resolver=Resolver, spool=spool, clock_us=clock_us
    )
    return EscapingStore(store, writes=True)


async def require_allowed_address(address: Address, local: bool) -> None:
    """Raise Invalid for an address that no target may have, without connecting to it."""
    await check_target(address.endpoint, local, Resolver())
