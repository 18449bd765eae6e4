"""Who added the objects of a listing."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from atoll.errors import Unavailable
from peer.gateway.api.context import Call
from peer.identity.accounts.tables import in_batches
from peer.objects import fields
from peer.objects.heads import Head

LOOKUP_TIMEOUT_S: Final = 2.0


def author_of(head: Head) -> bytes:
    return fields.AUTHOR.of(head.more) or fields.USER.of(head.more) or b""


async def other_authors(call: Call, heads: Iterable[Head]) -> dict[bytes, str | None]:
    """Id -> name of each author except the sender; None for guests. Names that cannot be read in time are left out."""
    names: dict[bytes, str | None] = {}

    async def read(author: bytes) -> None:
        if author == fields.GUEST:
            names[author] = None
        elif user := await call.context.accounts.users.fresh.get(author):
            names[author] = user.name

    with suppress(Unavailable, TimeoutError):
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            await in_batches(read, list(set(map(author_of, heads)) - {b"", call.principal.caller.user}))
    return names
