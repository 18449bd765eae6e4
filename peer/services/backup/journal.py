"""A bounded log, in memory, of the rows that this peer has recently committed.

An entry is a row's key with the consensus ballot of the write. If a leader falls behind or the peer crashes, the next pull
reports a gap.

JOURNAL-3  A clean stop saves the journal. The next start continues it if the database is unchanged (SUMMARY-1), and notes
    every commit from the first. A snapshot of the disk can be started many times, with different commits each time. So each
    start takes a new id, and a cursor with an earlier id is valid only up to where that run ended.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from peer.replication.ballot import BALLOT_BYTES
from peer.replication.env import Env

PAGE: Final = 500
ENTRY_BYTES: Final = 48
"""The memory overhead of an entry."""
MAX_EARLIER_RUNS: Final = 100
"""After more restarts than this without a claim, there is a gap."""


class Cursor(NamedTuple):
    """A journal's id, and the number of entries already read from it. The default matches no journal."""

    journal: int = 0
    number: int = 0


class PullResult(NamedTuple):
    entries: list[bytes] | None
    """None for a gap: the journal does not reach back to the cursor. `next` is then the journal's end."""
    next: Cursor
    end: int


class SavedJournal(NamedTuple):
    ends: Mapping[int, int]
    """By id, the number at which each run ended, oldest first. Numbers continue from run to run."""
    entries: Sequence[bytes]


class Journal:
    """It is off until `pull` or `resume`. Callers note rows only from then on, so a cluster without backups pays nothing."""

    def __init__(self, env: Env, max_bytes: int) -> None:
        self._env = env
        self._max_bytes = max_bytes
        self._entries: deque[bytes] = deque()
        self._bytes = 0
        self._end = 0
        self._earlier_ends: dict[int, int] = {}
        self.id = 0
        """Identifies one run of the journal; 0 while the journal is off."""

    def note(self, row: bytes, ballot: bytes) -> None:
        entry = ballot + row
        self._entries.append(entry)
        self._end += 1
        self._bytes += len(entry) + ENTRY_BYTES
        while self._bytes > self._max_bytes:
            self._bytes -= len(self._entries.popleft()) + ENTRY_BYTES

    def pull(self, cursor: Cursor) -> PullResult:
        self.id = self.id or self._new_id()
        unread = self._end - cursor.number
        run_end = self._end if cursor.journal == self.id else self._earlier_ends.get(cursor.journal, -1)
        if cursor.number > run_end or unread > len(self._entries):
            return PullResult(None, Cursor(self.id, self._end), self._end)
        # Walk the deque from its newest end, because the cursor is usually close to it.
        entries = list(islice(reversed(self._entries), max(0, unread - PAGE), unread))[::-1]
        return PullResult(entries, Cursor(self.id, cursor.number + len(entries)), self._end)

    def stop(self) -> None:
        self._entries.clear()
        self._earlier_ends.clear()
        self.id = self._bytes = 0

    def summary(self) -> SavedJournal | None:
        """Call this after the last commit. None if the journal is off."""
        if not self.id:
            return None
        ends = [*self._earlier_ends.items(), (self.id, self._end)]
        return SavedJournal(dict(ends[-MAX_EARLIER_RUNS:]), list(self._entries))

    def resume(self, saved: SavedJournal) -> None:
        """Call this before the first commit and the first pull."""
        self.id = self._new_id()
        self._earlier_ends = dict(saved.ends)
        self._end = max(saved.ends.values())
        self._entries = deque(saved.entries)
        self._bytes = sum(map(len, saved.entries)) + ENTRY_BYTES * len(saved.entries)

    def _new_id(self) -> int:
        return self._env.rng.getrandbits(62) + 1


def split_entry(entry: bytes) -> tuple[bytes, bytes]:
    """Return (row key, ballot)."""
    return entry[BALLOT_BYTES:], entry[:BALLOT_BYTES]
