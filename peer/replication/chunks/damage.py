"""Marks one peer's chunks as damaged or lost, and restores those whose bytes are found again.

CHUNK-3  A damaged chunk is quarantined only if its row, read again, still names the damaged extent.
"""

import contextlib
import logging
from collections.abc import Callable, Iterable
from functools import partial

from atoll.errors import AtollError, Corrupt, Unavailable
from peer.base.buffers import Lease
from peer.replication.chunks.index import ChunkIndex, Disk
from peer.replication.chunks.rows import COPIES, FRAGMENTS, LIVE, LOST, QUARANTINED, encode_chunk_row
from peer.replication.chunks.unsynced import Ended
from peer.replication.env import RowStore, Write
from peer.storage.records import Extent, described, sum_in

log = logging.getLogger("peer.replication.chunks.store")  # operators may filter by this name
_REMEDY = {COPIES: "another owner's copy is fetched", FRAGMENTS: "it is rebuilt from the others"}


class Damage:
    """Changes the rows of chunks, never their references. If the rows cannot be read, `quarantine`, `adopt` and `lost`
    raise Corrupt or Unavailable, and do not call `done`."""

    def __init__(self, index: ChunkIndex, rows: RowStore, disk: Disk) -> None:
        self._index, self._rows, self._disk = index, rows, disk

    def quarantine(self, name: bytes, extent: Extent, done: Callable[[], None] = lambda: None) -> None:
        """Mark a chunk as quarantined, because a read found the bytes in `extent` damaged. Does nothing if its row is
        being committed, is not LIVE, or names another extent by now (CHUNK-3). `done` is called in any case."""
        if self._index.is_locked(name) or self._index.find(name) != extent:
            return done()
        self._index.counts["quarantined"] += 1
        log.warning("%s is damaged on this disk; %s", described(name), _REMEDY[self._index.tables])
        return self._change_state(name, QUARANTINED, extent, lambda _: done())

    def unquarantine(self, name: bytes, extent: Extent, done: Ended) -> None:
        """Mark a quarantined chunk as live again, because its bytes in `extent` were verified. Does nothing if its row is
        being committed or has changed."""
        if self._index.is_locked(name) or self._index.state_of(name) != (QUARANTINED, extent):
            return done(None)
        return self._change_state(name, LIVE, extent, done)

    def _change_state(self, name: bytes, state: int, extent: Extent, done: Ended) -> None:
        key = self._index.key_of(name)
        self._index.announce_change(key)
        # Puts must wait until this is durable, or they would count damaged bytes as a copy (CHUNK-2).
        self._index.lock(name)

        def committed(error: AtollError | None) -> None:
            if error is None:
                self._index.damaged += 1 if state == QUARANTINED else -1
            self._index.note_change(key)
            self._index.unlock(name)
            done(error)

        self._rows.commit([self._row(key, state, extent)], committed)

    def rewrite(self, name: bytes, extent: Extent, lease: Lease, done: Callable[[], None]) -> None:
        """Take over `lease`, which has the verified record from `extent`, and replace that record with one that has correct
        block checksums (RANGE-2). Nothing changes if that fails or the row has changed meanwhile. Then `done` is called."""
        key = self._index.key_of(name)

        def appended(_: Lease, new: Extent | AtollError) -> None:
            if isinstance(new, AtollError):
                return done()
            with contextlib.suppress(Corrupt, Unavailable):
                if not self._index.is_locked(name) and self._index.find(name) == extent:
                    self._index.announce_change(key)
                    writes = [*self._index.writes_beside(new), self._row(key, LIVE, new)]
                    self._index.lock(name, extent)
                    return self._rows.commit(writes, partial(committed, new))
            self._disk.abandon(new)
            return done()

        def committed(new: Extent, error: AtollError | None) -> None:
            if error is None:
                self._disk.named(new)
                self._disk.unnamed(extent)  # only now that the row is replaced durably (CHUNK-5)
            else:
                self._disk.abandon(new)
            self._index.unlock(name)
            done()

        checksum = sum_in(lease.buffer) if self._index.tables is FRAGMENTS else b""
        self._disk.append(lease.buffer, extent.length, name + checksum, lease.until(appended))

    def adopt(self, name: bytes, extent: Extent, done: Callable[[bool | AtollError], None]) -> None:
        """Add a row for a verified record that was found in a segment. `done` gets True when the row is durable, False
        if the chunk has a row already or a commit of its row is under way, or an error. A row that is damaged or says
        that the bytes are lost is replaced."""
        state = self._index.state_of(name)[0]
        if self._index.is_locked(name) or state not in (0, LOST):
            return done(False)
        key = self._index.key_of(name)
        self._index.lock(name)

        def committed(error: AtollError | None) -> None:
            self._index.changes += 1
            self._index.note_write(self._index.tables.chunks, key)
            self._index.held_bytes += extent.length if error is None else 0
            if error is None and state == LOST:
                self._index.damaged -= 1
                self._index.note_change(key)
            done(True if error is None else error)
            self._index.unlock(name)

        return self._rows.commit([self._row(key, LIVE, extent)], committed)

    def found_damaged(self) -> None:
        """Count a chunk that is marked as lost or quarantined. Called at startup for each such row."""
        self._index.damaged += 1

    def found_again(self, extents: Iterable[tuple[bytes, Extent]], done: Ended) -> None:
        """Mark these (name, extent) pairs as live again, after an earlier startup missed their bytes, for example because
        a disk was not mounted. The bytes are verified only when they are read."""
        keys = [(self._index.key_of(name), extent) for name, extent in extents]

        def committed(error: AtollError | None) -> None:
            if error is None:
                self._index.damaged -= len(keys)
            done(error)

        self._rows.commit([self._row(key, LIVE, at) for key, at in keys], committed)

    def lost(self, extents: Iterable[tuple[bytes, Extent]], done: Ended) -> None:
        """Mark these (name, extent) pairs as lost, because their bytes were missing at startup. Once that is durable, no
        reference can be added until the bytes are stored again. There are no extents to release."""
        writes: list[Write] = []
        live = 0
        for name, extent in extents:
            key = self._index.key_of(name)
            live += self._index.state_of(name)[0] == LIVE
            writes.append(self._row(key, LOST, extent))

        def committed(error: AtollError | None) -> None:
            if error is None:
                self._index.damaged += live
                self._index.counts["lost"] += len(writes)
            done(error)

        self._rows.commit(writes, committed)

    def _row(self, key: bytes, state: int, extent: Extent) -> Write:
        return self._index.tables.chunks, key, encode_chunk_row(key, state, extent)
