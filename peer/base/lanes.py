"""How the event loop keeps from waiting for rows that are not cached. `peer.storage.rowcache` implements it.

COLD-1  A thread only fetches pages. Whatever is answered or decided is read again on the loop, in the turn that decides.
COLD-2  A `read` may run in a thread, be cut short, and run again. So it changes nothing, and iterates over nothing that
    the loop changes.
"""

from collections.abc import Callable
from enum import Enum
from typing import Protocol

from atoll.errors import AtollError

EVERY_KEY = b"\xff\xff\xff every key"
"""Deleting this key empties its table, also of rows that no search finds. Other writes of the transaction may survive."""


class Lane(Enum):
    """Who waits for a fetch. Each lane has threads of its own."""

    KEY = "key"  # a client, for a few rows
    LISTING = "listing"  # a client, for many
    BACKGROUND = "background"


class Cold(Exception):
    """A read on the event loop was cut short, because it waits for the disk. Fetch it, and read again."""


class RowCache(Protocol):
    @property
    def cold(self) -> bool:
        """Whether reads have lately waited for the disk. Then `fetch` before reading on the loop."""

    def impatiently[T](self, read: Callable[[], T]) -> T:
        """The result of `read`, on the loop. Raises Cold soon after it has first waited for the disk."""

    def fetch(
        self, read: Callable[[], object], lane: Lane, done: Callable[[AtollError | None], None]
    ) -> None:
        """Run `read` in a thread, and drop its result or error. Then call `done(None)` on the loop. If too many fetches
        wait, call `done` at once with Unavailable."""
