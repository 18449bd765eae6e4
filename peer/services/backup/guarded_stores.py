"""Opens a backup's target such that it cannot connect to forbidden addresses (GUARD-1, GUARD-2).

Cloud metadata addresses are always forbidden. Loopback and link-local addresses are allowed only with `local`.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from peer.network.outgoing.guard import Resolver, check_target, guarded_socket
from peer.services.backup.target.escaping import EscapingStore
from peer.services.backup.target.opening import open_store
from peer.services.backup.target.store import Address, Credentials, Store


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
    # This wrapper escapes the file names that some S3 stores would hide from listings.
    return EscapingStore(store, writes=True)


async def require_allowed_address(address: Address, local: bool) -> None:
    """Raise Invalid if the address is forbidden. This resolves its name, but does not connect."""
    await check_target(address.endpoint, local, Resolver())
