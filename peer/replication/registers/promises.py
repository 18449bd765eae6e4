"""Promises, kept in memory under one durable bound.

A Paxos acceptor must never forget a promise. Writing each to disk would cost a put two fsyncs, so only one number is
durable: H, the greatest ballot counter this peer may have promised.

BOUND-1  No ballot with counter > H is promised before H is durable.
BOUND-2  After a restart every key counts as promised at H: no promise made before the crash can be broken.
BOUND-3  An entry that leaves memory raises `floor` to its promise; keys without an entry count as promised there.
BOUND-4  An accept is a promise, too. If its ballot is above H, its commit also stores a new H. Otherwise only the
    accepted row would record the promise after a restart, and that row may be damaged.

H runs about two seconds ahead of the clock and is extended in the background, so a put rarely waits for it.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from atoll.errors import AtollError
from peer.replication import meta
from peer.replication.ballot import NONE, ceiling, counter_of
from peer.replication.env import RowStore, Write
from peer.replication.registers.sums import UNKNOWN, Weight

AHEAD_US = 2_000_000
"""How far H is set above the ballot that needs it, in the microseconds of ballot counters."""
ENTRIES_KEPT = 16_384
_BOUND_KEY = b"bound"
_MAX_COUNTER = 2**64 - 1


@dataclass(slots=True)
class Entry:
    """One register in memory: the promised ballot, and the ballot, side row and weight of the accepted value. The
    accept may not be durable yet."""

    promised: bytes
    ballot: bytes
    side_id: int
    weight: Weight | None = UNKNOWN
    replaced: bytes | None = None
    """The ballot that the row's last commit replaced. It lets a read prove a value chosen without a repair (REG-5)."""


class Promises:
    """All promises of one owner. A register without an entry in memory counts as promised at the ballot `floor`, which
    is unrelated to the purge floor."""

    def __init__(self, rows: RowStore) -> None:
        """Load H; every key counts as promised there (BOUND-2). Raises Corrupt if its row is damaged."""
        self._rows = rows
        self._entries: OrderedDict[bytes, Entry] = OrderedDict()
        stored = meta.load(rows, _BOUND_KEY)
        self._durable = self._requested = int.from_bytes(stored, "big") if stored else 0
        self.floor = ceiling(self._durable) if stored else NONE
        self._waiting: list[Callable[[AtollError | None], None]] = []
        self.extensions = 0

    def get(self, key: bytes) -> Entry | None:
        return self._entries.get(key)

    def remember(self, key: bytes, entry: Entry) -> None:
        """Keep `entry`. If that evicts the oldest one, `floor` rises to its promise (BOUND-3)."""
        entries = self._entries
        entries[key] = entry
        if len(entries) > ENTRIES_KEPT:
            _, evicted = entries.popitem(last=False)
            if evicted.promised > self.floor:
                self.floor = evicted.promised

    def forget(self, key: bytes, promised: bytes) -> None:
        """Remove the key's entry, and keep its promise by raising `floor` to at least `promised` (BOUND-3)."""
        self._entries.pop(key, None)
        self.floor = max(self.floor, promised)

    def drop(self, key: bytes) -> None:
        """Remove the entry of a key whose row is deleted (`Acceptor.discard`), and give up its promise."""
        self._entries.pop(key, None)

    def may_promise(self, ballot: bytes, resume: Callable[[AtollError | None], None]) -> bool:
        """Whether the durable bound H covers the ballot, as it must before a promise (BOUND-1).

        If not, raise H and call `resume` when the next commit of H has ended. That H may still be too low, so the caller
        must ask again. If H barely covers the ballot, it is raised in the background, and `resume` is not called.
        """
        counter = counter_of(ballot)
        if counter <= self._durable:
            if counter + AHEAD_US // 2 > self._requested:
                self._extend(counter)
            return True
        self._waiting.append(resume)
        self._extend(counter)
        return False

    def covers(self, ballot: bytes) -> bool:
        """Whether the durable H is at or above this ballot, so that it is refused after a restart, too (BOUND-2)."""
        return counter_of(ballot) <= self._durable

    def cover(self, ballot: bytes) -> Write | None:
        """Return the write that raises H above the ballot of an accept (BOUND-4), or None if none is needed.

        The caller adds it to the commit of the accept, and passes it to `settled` afterwards. A queued H that covers the
        ballot is enough: it commits first, or both commits fail.
        """
        counter = counter_of(ballot)
        if counter <= self._requested:
            return None
        return self._raise_above(counter)

    def settled(self, bound: Write, error: AtollError | None) -> None:
        """Record that the commit with `bound` has ended, and resume all messages that wait for a higher H."""
        if error is None:
            assert bound[2] is not None
            self._durable = max(self._durable, int.from_bytes(meta.value_of(_BOUND_KEY, bound[2]), "big"))
        else:
            self._requested = self._durable
        waiting, self._waiting = self._waiting, []
        for resume in waiting:
            resume(error)

    def _extend(self, counter: int) -> None:
        """Queue the commit of a higher H, unless the requested one is still AHEAD_US / 2 above `counter`."""
        if counter <= self._requested - AHEAD_US // 2:
            return
        bound = self._raise_above(counter)
        self._rows.commit([bound], partial(self.settled, bound))

    def _raise_above(self, counter: int) -> Write:
        self._requested = min(max(counter + AHEAD_US, self._requested), _MAX_COUNTER)
        self.extensions += 1
        return meta.write(_BOUND_KEY, self._requested.to_bytes(8, "big"))
