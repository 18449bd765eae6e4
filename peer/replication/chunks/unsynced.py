"""The records that `ChunkStore.write` has written and that are not durable yet, and their flushes.

WRITE-1  A written record promises nothing. It has no row, so no read, probe or comparison sees it, and a crash loses it.
WRITE-2  A flush syncs each segment once, then commits the rows of all its records in one transaction (CHUNK-1), in
    whichever epoch is in force by then.
WRITE-3  A flush begins on request, after MAX_WAIT_S, or when MAX_BYTES or MAX_RECORDS have accumulated. While twice as
    much is not durable, further writers wait for their sync.
WRITE-4  A peer with records from an earlier epoch reports neither that its fragments are in place, nor that it may leave.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from atoll.errors import AtollError
from peer.replication.chunks.timings import FLUSH_AFTER_S as MAX_WAIT_S
from peer.replication.env import Cancellable, Env, RowStore
from peer.storage.records import Extent

MAX_BYTES = 128 << 20
"""A hard disk writes this much in the time of about twenty flushes with their commits."""
MAX_RECORDS = 256

Ended = Callable[[AtollError | None], None]
"""Called when a change has ended: with None if it is durable, else with the error; then nothing has changed."""


@dataclass(frozen=True, slots=True)
class UnsyncedRecord:
    """A record, written under the epoch `tag`. `commit` is called once it is synced, and `done` with the outcome."""

    name: bytes
    attempt: bytes
    extent: Extent
    tag: int
    commit: Callable[[Ended], None]
    done: Ended


@dataclass(eq=False, slots=True)
class _Flush:
    records: list[UnsyncedRecord] = field(default_factory=list)
    held_back: list[Callable[[], None]] = field(default_factory=list)  # called after the sync
    waiting: list[Callable[[], None]] = field(default_factory=list)  # called after the commit
    size: int = 0
    ended: int = 0  # number of records whose commit has ended

    @property
    def fullness(self) -> float:
        return max(self.size / MAX_BYTES, len(self.records) / MAX_RECORDS)


class Unsynced:
    """The written copies and fragments of one peer. Flushes may overlap; the disk lets them share syncs and commits."""

    def __init__(self, env: Env, rows: RowStore, sync: Callable[[Sequence[Extent], Ended], None]) -> None:
        self._env = env
        self._rows = rows
        self._sync = sync
        self._flushes = [_Flush()]  # the last one has not begun
        self._timer: Cancellable | None = None

    def __iter__(self) -> Iterator[UnsyncedRecord]:
        return iter([record for flush in tuple(self._flushes) for record in flush.records])

    def add(self, record: UnsyncedRecord, admitted: Callable[[], None]) -> None:
        """Add a record to the next flush, and call `admitted` at once, or after the sync if the disk is behind (WRITE-3)."""
        is_behind = sum(flush.fullness for flush in self._flushes) >= 2
        flush = self._flushes[-1]
        flush.records.append(record)
        flush.size += record.extent.length
        if is_behind or flush.fullness >= 1:
            self._begin()
        elif self._timer is None:
            self._timer = self._env.call_later(MAX_WAIT_S, self._begin)
        flush.held_back.append(admitted) if is_behind else admitted()

    def flush(self, done: Callable[[], None], attempt: bytes = b"") -> None:
        """Call `done`, possibly at once, when all records so far, or those of `attempt`, are durable or have failed."""

        def matches(record: UnsyncedRecord) -> bool:
            return attempt in (b"", record.attempt)

        if any(map(matches, self._flushes[-1].records)):
            self._begin()
        self.after(matches, done)

    def after(self, matches: Callable[[UnsyncedRecord], bool], then: Callable[[], None]) -> None:
        """Call `then` when the matching records have been flushed. Does not start a flush."""
        self._after([flush for flush in self._flushes if any(map(matches, flush.records))], then)

    def _after(self, flushes: list[_Flush], then: Callable[[], None]) -> None:
        unfinished = [flush for flush in flushes if flush.ended < len(flush.records)]
        unfinished[-1].waiting.append(partial(self._after, unfinished, then)) if unfinished else then()

    def _begin(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        flush, self._timer = self._flushes[-1], None
        self._flushes.append(_Flush())
        self._sync([record.extent for record in flush.records], partial(self._synced, flush))

    def _synced(self, flush: _Flush, error: AtollError | None) -> None:
        for admitted in flush.held_back:
            self._call(admitted)
        with self._rows.together():
            for record in flush.records:
                ended = partial(self._ended, flush, record)
                try:
                    record.commit(ended) if error is None else ended(error)
                except AtollError as closing:
                    ended(closing)

    def _ended(self, flush: _Flush, record: UnsyncedRecord, error: AtollError | None) -> None:
        self._call(partial(record.done, error))
        flush.ended += 1
        if flush.ended == len(flush.records):
            self._flushes.remove(flush)
            for then in flush.waiting:
                self._call(then)

    def _call(self, callback: Callable[[], None]) -> None:
        try:
            callback()
        except Exception as error:  # noqa: BLE001 - or the flush would never end
            self._env.failed("the completion of a write", error)
