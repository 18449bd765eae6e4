"""A bounded log, in memory, of the rows that this peer has recently committed.

The leader of a backup polls every peer's journal to learn which keys have changed. An entry is a row's key with the
consensus ballot of the write. If a leader falls behind or the peer restarts, the next pull reports a gap.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Final, NamedTuple

from peer.replication.ballot import BALLOT_BYTES
from peer.replication.env import Env

PAGE: Final = 500
"""The most entries that one pull returns."""
ENTRY_BYTES: Final = 48
"""The memory overhead of an entry."""


class Cursor(NamedTuple):
    """A journal's id, and the number of entries already read from it. The default matches no journal."""

    journal: int = 0
    number: int = 0


class PullResult(NamedTuple):
    entries: list[bytes] | None
    """None for a gap: the journal does not reach back to the cursor. `next` is then the journal's end."""
    next: Cursor
    end: int


class Journal:
    """It gets an id at the first `pull`. Callers note rows only from then on, so a cluster without backups pays nothing."""

    def __init__(self, env: Env, max_bytes: int) -> None:
        self._env = env
        self._max_bytes = max_bytes
        self._entries: deque[bytes] = deque()
        self._bytes = 0
        self._end = 0
        self.id = 0
        """Changes whenever entries may have been missed; 0 while the journal is off."""

    def note(self, row: bytes, ballot: bytes) -> None:
        entry = ballot + row
        self._entries.append(entry)
        self._end += 1
        self._bytes += len(entry) + ENTRY_BYTES
        while self._bytes > self._max_bytes:
            self._bytes -= len(self._entries.popleft()) + ENTRY_BYTES

    def pull(self, cursor: Cursor) -> PullResult:
        self.id = self.id or self._env.rng.getrandbits(62) + 1
        unread = self._end - cursor.number
        if cursor.journal != self.id or not 0 <= unread <= len(self._entries):
            return PullResult(None, Cursor(self.id, self._end), self._end)
        # Walk the deque from its newest end, because the cursor is usually close to it.
        entries = list(islice(reversed(self._entries), max(0, unread - PAGE), unread))[::-1]
        return PullResult(entries, Cursor(self.id, cursor.number + len(entries)), self._end)

    def stop(self) -> None:
        self._entries.clear()
        self.id = self._bytes = 0


def split_entry(entry: bytes) -> tuple[bytes, bytes]:
    """Return (row key, ballot)."""
    return entry[BALLOT_BYTES:], entry[:BALLOT_BYTES]
