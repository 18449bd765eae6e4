"""Finds users and tenants by a part of their names, in the order of names, however many there are.

Only the index of names is read, and the records of those that match. Callers have to check that the owner's record still
has the name, because otherwise the entry of the index does not count (ACCOUNT-2).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from peer.accounts.names import Index, folded
from peer.base.words import plain

ROWS_A_READ: Final = 500
READ_MOST: Final = 10_000
"""Names that are read for one page."""


class Hit(NamedTuple):
    """The id of an owner, and the matching name as `names.folded` returns it."""

    id: bytes
    name: bytes


class Hits(NamedTuple):
    """`next`: the start of the next page, None at the end. A page may be empty although there is a next one."""

    found: list[Hit]
    next: bytes | None


def searched(name: bytes) -> bytes:
    """A `folded` name without its accents."""
    return name if name.isascii() else plain(name.decode()).encode()


async def find(indexes: Sequence[Index], text: str, start: bytes, limit: int) -> Hits:
    """Return up to `limit` hits for names that contain `text`, regardless of capitals and accents, index by index.
    There may be fewer although more follow, because one call stops after about READ_MOST names. The caller must check that
    each owner still has the name. `start`: b"" at the beginning, else `next` of the page before. Raises Unavailable."""
    wanted = searched(folded(text.strip()))
    found: list[Hit] = []
    number, at = (start[0], start[1:]) if start else (0, b"")
    read = 0
    while number < len(indexes) and read < READ_MOST and len(found) < limit:
        table, _, prefix = indexes[number]
        entries, following = await table.entries(prefix, at, ROWS_A_READ if wanted else limit - len(found))
        read += len(entries)
        for key, reference in entries:
            if wanted in searched(key[len(prefix) :]):
                found.append(Hit(reference.id, key[len(prefix) :]))
                if len(found) == limit:
                    return Hits(found, bytes([number]) + key + b"\0")
        number, at = (number + 1, b"") if following is None else (number, following)
    return Hits(found, None if number >= len(indexes) else bytes([number]) + at)
