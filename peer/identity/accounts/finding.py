"""Substring search for users and tenants, in name order.

Only the index of names is read, and the records of those that match. Callers have to check that the owner's record still
has the name, because otherwise the entry of the index does not count (ACCOUNT-2).
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from peer.base.words import plain
from peer.identity.accounts.names import Index, folded

ROWS_PER_READ: Final = 500
MAX_SCANNED: Final = 10_000
"""Names that are read for one page."""


class Hit(NamedTuple):
    """The id of an owner, and the matching name as `names.folded` returns it."""

    id: bytes
    name: bytes


class Hits(NamedTuple):
    """`next`: the start of the next page, None at the end."""

    found: list[Hit]
    next: bytes | None


def unaccented(name: bytes) -> bytes:
    return name if name.isascii() else plain(name.decode()).encode()


async def find(indexes: Sequence[Index], text: str, start: bytes, limit: int) -> Hits:
    """Search each index in turn for `text`, ignoring case and accents. `start`: b"" or the previous page's `next`."""
    wanted = unaccented(folded(text.strip()))
    hits: list[Hit] = []
    number, at = (start[0], start[1:]) if start else (0, b"")
    read = 0
    while number < len(indexes) and read < MAX_SCANNED and len(hits) < limit:
        table, _, prefix = indexes[number]
        entries, cursor = await table.entries(prefix, at, ROWS_PER_READ if wanted else limit - len(hits))
        read += len(entries)
        for key, reference in entries:
            if wanted in unaccented(key[len(prefix) :]):
                hits.append(Hit(reference.id, key[len(prefix) :]))
                if len(hits) == limit:
                    return Hits(hits, bytes([number]) + key + b"\0")
        number, at = (number + 1, b"") if cursor is None else (number, cursor)
    return Hits(hits, None if number >= len(indexes) else bytes([number]) + at)
