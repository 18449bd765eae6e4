"""Rows: an ordered key-value store with atomic, durable, first-in first-out commits.

All of a peer's metadata lives behind this interface. `sqlite.SqliteRows` implements it on a disk, the
simulator in memory with crashes. Both pass `tests/support/storage_contract.py`.

What a caller may rely on:

 ROW-1  A batch is atomic: after a crash all of its writes are there or none is.
 ROW-2  Batches take effect in the order of the calls to `commit`, and `done` is called in that order.
 ROW-3  After `done(None)` the batch survives power loss.
 ROW-4  `get`, `scan` and `last` show committed state only: never a batch that may still fail.
 ROW-5  No batch commits on top of one that failed: every batch queued when the failure is reported fails with the same
     error. So nothing that was computed from the failed batch is ever committed.
 ROW-6  `sequence` grows with every commit and never falls, also not in a restart, unless an older copy replaced the
     database. So a peer whose `sequence` fell knows that it has lost rows.
 ROW-7  An I/O error after which a commit may or may not be on disk, such as a failed fsync, ends the process. The
     commit is not retried: only a restart shows what the disk holds.
 ROW-8  The queue is bounded. A batch beyond the bound fails with `Unavailable`, as others fail on a full disk: `done`
     gets the error, in the order of the commits (ROW-2, ROW-5). `commit` does not raise it, because callers have
     changed their state in memory before.
 ROW-9  If a batch needs a newer format of the database, the same transaction raises the format. The format never falls.
     Software that does not know the format refuses to open the database.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

from peer.base.lanes import RowCache
from peer.errors import AtollError

Key = bytes | int
Write = tuple[str, Key, bytes | None]
"""(table, key, value). The value None deletes the row; the row need not exist. See also `lanes.EVERY_KEY`."""

Done = Callable[[AtollError | None], None]

FRAGMENT_TABLES = ("fragments", "fragment_refs")
FRAGMENTS_FORMAT = 7
LATER_TABLES = {**dict.fromkeys(FRAGMENT_TABLES, FRAGMENTS_FORMAT), "keys": 9}
"""A database of a lower format lacks such a table. It reads as empty, and a write to it needs this format (ROW-9)."""

BYTES_TABLES = ("rows", "chunks", "refs", "hints", "meta", *LATER_TABLES)
"""Tables ordered by a bytes key, compared as unsigned bytes. Values of some hundred bytes."""

INT_TABLES = ("side",)
"""Tables ordered by an integer key of up to 63 bits, for the bytes of small objects. Inserts cost least when keys only
grow."""

TABLES = BYTES_TABLES + INT_TABLES

UNREADABLE = "Unreadable"
"""The code of Corrupt for rows that the disk failed to read: they may still be intact."""


class Rows(Protocol):
    """The rows of one peer. ROW-1 to ROW-9 at the top of the module hold for it."""

    @property
    def sequence(self) -> int:
        """Number of the newest durable transaction whose `done` callbacks have been called, or are about to be; 0 in a
        new store. Several batches may share a transaction. It survives a restart (ROW-6)."""
        ...

    @property
    def format(self) -> int:
        """The format of the database (ROW-9)."""
        ...

    @property
    def congested(self) -> bool:
        """True while so much is queued that new requests should be turned away."""
        ...

    @property
    def saturated(self) -> bool:
        """True while the queue of commits is full: another batch would fail with `Unavailable` (ROW-8)."""
        ...

    @property
    def roomy(self) -> bool:
        """False while the disk is so full that only commits which free space, or keep the peer going, should be queued.

        `commit` does not enforce it, because only callers know which writes make the peer hold more.
        """
        ...

    @property
    def read_only(self) -> bool:
        """True while the disk refuses writes: what is committed can be read, and commits fail with `ReadOnly`."""
        ...

    @property
    def cache(self) -> RowCache:
        """Keeps reads that wait for the disk off the event loop."""
        ...

    def get(self, table: str, key: Key) -> bytes | None:
        """The committed value, or None. Raises `Corrupt` for damage or a read error of the disk, and `Unavailable` if
        the store cannot read now or is closed."""
        ...

    def scan(self, table: str, start: Key, end: Key, limit: int) -> list[tuple[Key, bytes]]:
        """At most `limit` rows with start <= key < end in key order, from one snapshot. Raises as `get`."""
        ...

    def heads(
        self, table: str, start: Key, end: Key, limit: int, head_bytes: int
    ) -> list[tuple[Key, bytes, int]]:
        """As `scan`, but each row is (key, first `head_bytes` of the value, length of the whole value in bytes)."""
        ...

    def around(self, table: str, key: Key) -> list[tuple[Key, bytes]]:
        """The rows between which a search for `key` ends, as far as they exist. Raises as `get`."""
        ...

    def last(self, table: str) -> Key | None:
        """The greatest committed key of the table, or None when it is empty. Raises as `get`."""
        ...

    def commit(self, writes: Sequence[Write], done: Done, least_format: int = 0) -> None:
        """Queue an atomic batch; from any thread. The commit raises the database's format to `least_format` if it is
        lower (ROW-9).

        `done` is called on the loop thread, never from within this call: with None once the batch is durable, with
        `Full` if the disk had no room, with `ReadOnly` if it takes no writes, with `Unavailable` if too much is queued.
        After an error nothing has changed. If a batch writes a key several times, the last write counts. A well-formed
        batch raises only after `close`, or after a failure that ended all commits. Batches that wait during such a
        failure get no call of `done`.
        """
        ...

    def close(self) -> None:
        """Commit or fail what is queued, call its callbacks, release everything. Later commits raise."""
        ...
