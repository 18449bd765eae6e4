"""The index of keys: one entry for each row of objects, history and uploads, ordered by key across the shards.

Rows are ordered by shard first, so the next key of a bucket takes a seek in each shard. In the index it takes one.

    key     table u8 | bucket id 8 bytes | the row key after its shard's prefix (the *column*)
    entry   ballot 20 | kind u8 | shard u16 | crc32 u32 of the key and these bytes

INDEX-1  The index is derived and local. The rows are authoritative: no entry is copied to another peer or into a row.
INDEX-2  Once it is maintained (`kept`), each commit that writes or deletes a row does the same to its entry. This begins
    at format level 7, when software that does not maintain it can no longer open the database.
INDEX-3  It is used only while it is `ready`: a pass (`healing.indexing`) has compared all of it with the rows, and no
    damage has been seen since that pass began.
INDEX-4  A pass writes no entry whose row another commit has written since the pass last waited for the queue of commits.
    If such an entry was wrong, the pass compares it again.
INDEX-5  A flipped bit in a key leaves its entry out of order. Such an entry cuts ranges short, misdirects searches and
    writes, and cannot be deleted. So each read also checks the adjacent entries, and a corrupt one clears the whole table.
INDEX-6  A cached answer was read while no commit of a row was queued, and is dropped when one in the range that it
    covers is queued.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple
from zlib import crc32

import msgpack

from peer.replication import messages, meta
from peer.replication.ballot import BALLOT_BYTES
from peer.replication.env import RowStore, Write
from peer.replication.keys import OBJECT, PREFIX_BYTES, UPLOAD
from peer.replication.value import REMOVING, is_marker, payload_of

log = logging.getLogger(__name__)

INDEX_TABLE = "keys"
GONE, MARKER, LIVE, UNCLEAR = range(4)
"""Kinds of entries: a tombstone; a delete marker; any other value; a row that must be read as a register, because it is
damaged or a removal is under way."""
KIND_AT = BALLOT_BYTES
BALLOT_IN_ENTRY, SHARD_IN_ENTRY = slice(KIND_AT), slice(KIND_AT + 1, KIND_AT + 3)
SPACE_BYTES = 9
"""Length of the key's prefix that names its table and bucket."""
SHARD_IN_ROW_KEY = slice(PREFIX_BYTES - 2, PREFIX_BYTES)
NO_BALLOT = b"\xff" * BALLOT_BYTES
"""Stands for the unknown ballot of an UNCLEAR entry. It sorts above all real ballots."""
INTACT = 0x2144DF1C
"""The crc32 of any bytes that are followed by their own crc32 in little-endian order."""
MAX_ANSWERS, MAX_ANSWERS_BYTES = 64, 1 << 20  # limits of the answer cache
_STATE = b"index"


def index_key(row_key: bytes) -> bytes:
    return row_key[:1] + row_key[3:11] + row_key[PREFIX_BYTES:]


def kind_of(value: bytes) -> int:
    payload = payload_of(value)
    if payload is None:
        return GONE
    return UNCLEAR if payload.startswith(REMOVING) else MARKER if is_marker(payload) else LIVE


def entry_of(row_key: bytes, ballot: bytes, kind: int) -> tuple[bytes, bytes]:
    """The index key and the entry of a row."""
    key, body = index_key(row_key), ballot + bytes((kind,)) + row_key[SHARD_IN_ROW_KEY]
    return key, body + crc32(key + body).to_bytes(4, "little")


def read_entries(rows: RowStore, start: bytes, stop: bytes, limit: int) -> list[tuple[bytes, bytes]] | None:
    """Scan the index. Return None if an entry in the range or next to it fails its checksum (INDEX-5)."""
    entries, adjacent = rows.scan(INDEX_TABLE, start, stop, limit), rows.around(INDEX_TABLE, start)
    if 0 < len(entries) < limit:
        adjacent += rows.around(INDEX_TABLE, entries[-1][0] + b"\0")
    return entries if {crc32(key + entry) for key, entry in entries + adjacent} <= {INTACT} else None


class CachedAnswer(NamedTuple):
    """An answer to a listing. It depends on the keys in the range [start, stop)."""

    ask: messages.Seek
    answer: messages.SeekOk
    start: bytes
    stop: bytes
    size_bytes: int


class Index:
    """The state of this peer's index, and the writes that maintain it."""

    def __init__(self, rows: RowStore) -> None:
        stored = meta.load(rows, _STATE)
        self.kept = stored is not None
        state: tuple[bool, bytes | None] = msgpack.unpackb(stored) if stored else (False, b"")
        self.ready, self.cursor = state
        """`cursor` is the key at which a pass continues; None if none is due."""
        self.passes = 0
        """How many passes were requested since the start."""
        self.rotten = False
        """Whether the next pass must first clear the table, as a corrupt entry may be out of order (INDEX-5)."""
        self.on_due: list[Callable[[], None]] = []
        self._touched: set[bytes] | None = None
        self.answers: list[CachedAnswer] = []
        """Cached answers, oldest first. A commit in the range of one drops it (INDEX-6)."""
        self.changes = 0
        """Grows whenever an answer may become outdated, also one that a thread is still reading."""

    def drop_answers(self) -> None:
        self.changes += 1
        self.answers.clear()

    def cache(self, answer: CachedAnswer) -> None:
        """Add an answer, and evict the oldest ones if the cache is full."""
        self.answers = [*self.answers, answer][-MAX_ANSWERS:]
        while sum(cached.size_bytes for cached in self.answers) > MAX_ANSWERS_BYTES:
            del self.answers[0]

    def keep(self) -> None:
        """Maintain the index with every commit from now on (INDEX-2)."""
        if not self.kept:
            self.kept = True
            for listener in self.on_due:
                listener()

    def writes(self, row_key: bytes, ballot: bytes = b"", value: bytes | None = None) -> list[Write]:
        """The index writes to add to the commit of a row. Omit `ballot` and `value` if the row is deleted."""
        if not (self.kept and OBJECT <= row_key[0] <= UPLOAD):
            return []
        key, entry = (
            (index_key(row_key), None) if value is None else entry_of(row_key, ballot, kind_of(value))
        )
        if self._touched is not None:
            self._touched.add(key)
        self.changes += 1
        if self.answers:
            self.answers = [cached for cached in self.answers if not cached.start <= key < cached.stop]
        return [(INDEX_TABLE, key, entry)]

    def check(self) -> None:
        """Ask for a pass, unless one is due or under way."""
        if self.cursor is None:
            self._begin_pass()

    def found_damaged(self, *, rotten: bool = False) -> None:
        """Stop using the index until a whole pass has repaired it (INDEX-3). `rotten` means that a checksum failed."""
        if self.ready or (rotten and not self.rotten):
            log.warning("the index of keys is damaged on this disk; it is made anew from the rows")
            self.ready, self.rotten = False, rotten
            self._begin_pass()

    def _begin_pass(self) -> None:
        self.cursor = b""
        self.passes += 1
        self.drop_answers()
        for listener in self.on_due:
            listener()

    @contextmanager
    def watching(self) -> Iterator[set[bytes]]:
        """Collect the index keys that commits write meanwhile, so that a pass does not overwrite them (INDEX-4)."""
        self._touched = set()
        try:
            yield self._touched
        finally:
            self._touched = None

    def state_at(self, cursor: bytes | None) -> Write:
        """The write that stores the progress of a pass. A `cursor` of None means that it has finished."""
        return meta.write(_STATE, msgpack.packb([self.ready or cursor is None, cursor]))
