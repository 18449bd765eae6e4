"""Finds the holder of the access key that signed a request."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from peer.accounts.credentials import Holder
from peer.http.context import Call
from peer.s3.context import S3Context
from peer.s3.signature import SecretOf

T = TypeVar("T")


class _NotCached(Exception):
    """The record of an access key is not cached, so its owners have to be asked first."""

    def __init__(self, access_key: str) -> None:
        super().__init__(access_key)
        self.access_key = access_key


async def known_sender(call: Call[S3Context], check: Callable[[SecretOf], T]) -> T:
    """Check a signature, and let the call act for the holder of its access key. `check` gets a function from access
    keys to secrets, and may be called twice; its result is returned. If it asks for no secret, as for an unsigned
    request, the call's sender is unchanged. Raises what `check` raises, and Unavailable."""
    credentials = call.context.accounts.credentials
    holder: Holder | None = None
    asked = False

    def secret_of(access_key: str) -> str | None:
        """The secret of an access key; None if the key cannot be used. Raises _NotCached if its record must first be
        fetched from the peers that store it."""
        nonlocal holder
        if not asked:
            holder = credentials.known(access_key)
            if holder is None:
                raise _NotCached(access_key)
        return None if holder is None else holder.secret

    try:
        result = check(secret_of)
    except _NotCached as unknown:
        asked, holder = True, await credentials.of_key(unknown.access_key)
        result = check(secret_of)
    if holder is not None:
        call.act_for(holder.principal)
    return result
