"""Rows: an ordered key-value store with atomic, durable, first-in first-out commits.

All of a peer's metadata lives behind this interface, whose methods `peer.replication.env.RowStore` lists.
`sqlite.SqliteRows` implements it on a disk, the simulator in memory with crashes. Both pass
`tests/support/storage/contract.py`.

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

from collections.abc import Callable

from atoll.errors import AtollError
from ring.levels import CODES_LEVEL, NEEDS, SEEKS_LEVEL

Key = bytes | int
Write = tuple[str, Key, bytes | None]
"""(table, key, value). The value None deletes the row; the row need not exist. See also `lanes.EVERY_KEY`."""

Done = Callable[[AtollError | None], None]

FRAGMENT_TABLES = ("fragments", "fragment_refs")
FRAGMENTS_FORMAT = NEEDS[CODES_LEVEL].database
LATER_TABLES = {**dict.fromkeys(FRAGMENT_TABLES, FRAGMENTS_FORMAT), "keys": NEEDS[SEEKS_LEVEL].database}
"""A database of a lower format lacks such a table. It reads as empty, and a write to it needs this format (ROW-9)."""

BYTES_TABLES = ("rows", "chunks", "refs", "hints", "meta", *LATER_TABLES)
"""Tables ordered by a bytes key, compared as unsigned bytes. Values of some hundred bytes."""

INT_TABLES = ("side",)
"""Tables ordered by an integer key of up to 63 bits, for the bytes of small objects. Inserts cost least when keys only
grow."""

TABLES = BYTES_TABLES + INT_TABLES

UNREADABLE = "Unreadable"
"""The code of Corrupt for rows that the disk failed to read: they may still be intact."""
