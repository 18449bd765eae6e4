"""The rows that this peer has committed lately, in memory, for the leaders of backups."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Final, NamedTuple

from peer.replication.ballot import BALLOT_BYTES
from peer.replication.env import Env

PAGE: Final = 500
ENTRY_BYTES: Final = 48
"""What an entry takes in memory besides its bytes."""


class Cursor(NamedTuple):
    """A place in a journal. The default is in none."""

    journal: int = 0
    number: int = 0


class Pulled(NamedTuple):
    entries: list[bytes] | None
    """None if the journal does not reach back to the cursor. Then `next` is its end."""
    next: Cursor
    end: int


class Journal:
    """Keeps nothing before the first `pull`, so a cluster without a backup has none."""

    def __init__(self, env: Env, most_bytes: int) -> None:
        self._env = env
        self._most_bytes = most_bytes
        self._entries: deque[bytes] = deque()
        self._bytes = 0
        self._end = 0
        self.id = 0
        """New whenever entries may have been missed; 0 while none are kept."""

    def note(self, row: bytes, ballot: bytes) -> None:
        entry = ballot + row
        self._entries.append(entry)
        self._end += 1
        self._bytes += len(entry) + ENTRY_BYTES
        while self._bytes > self._most_bytes:
            self._bytes -= len(self._entries.popleft()) + ENTRY_BYTES

    def pull(self, cursor: Cursor) -> Pulled:
        """The next PAGE entries."""
        self.id = self.id or self._env.rng.getrandbits(62) + 1
        behind = self._end - cursor.number
        if cursor.journal != self.id or not 0 <= behind <= len(self._entries):
            return Pulled(None, Cursor(self.id, self._end), self._end)
        entries = list(islice(reversed(self._entries), max(0, behind - PAGE), behind))[::-1]
        return Pulled(entries, Cursor(self.id, cursor.number + len(entries)), self._end)

    def stop(self) -> None:
        self._entries.clear()
        self.id = self._bytes = 0


def split_entry(entry: bytes) -> tuple[bytes, bytes]:
    """(row key, ballot)"""
    return entry[BALLOT_BYTES:], entry[:BALLOT_BYTES]
