"""The simulated disk of one peer, and its metadata rows: a crash loses what was not synced.

`SimDisk` is the machine's disk and outlives processes. `SimRows` is one process's open database. They behave as
`peer/storage/rows.py` asks (ROW-1 to ROW-6, ROW-8 and ROW-9): one writer commits everything queued in one transaction,
transactions are atomic and in order, readers see committed state only, and `done` runs on the loop a little after the commit
became visible. After a crash exactly the durable transactions remain, and perhaps the one in flight, which is then durable
but was never acknowledged.
"""

import random
from bisect import bisect_left, insort
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Any

from atoll.errors import AtollError, Full, ReadOnly, Unavailable
from peer.base.lanes import EVERY_KEY, Cold, Lane
from peer.replication import meta
from peer.replication.fragments.names import fragment_name
from peer.storage.records import Extent, has_sum, payload_name, unpack_trailer
from peer.storage.rows import LATER_TABLES, TABLES, Done, Key, Write
from peer.storage.sqlite_connections import FORMATS
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.motor import Motor
from tools.lab.sim.machine.story import Story

Undo = list[tuple[str, Key, bytes | None]]
Group = list[tuple[tuple[Write, ...], Done, int]]
"""Batches: (writes, done, least format of the database)."""


@dataclass
class DiskTraits:
    """Times in seconds, probabilities per transaction."""

    commit_s: float = 0.0015
    stall: float = 0.01
    stall_s: float = 0.2
    wake_s: float = 0.00005  # from queueing to the writer's start: batches queued meanwhile join the group
    notice_s: float = 0.0003  # at most, from visible to `done`
    cold: float = 0.0  # the share of reads that find the rows cold
    evicts: float = 0.1  # the share of cold rows that leave the cache again before they are used
    queue_soft: int = 4096  # batches
    queue_hard: int = 65536
    motor: Motor = field(default_factory=Motor)


def flipped(data: bytes, rng: random.Random) -> bytes:
    """The bytes with one random bit flipped, unless there are none."""
    damaged = bytearray(data)
    if damaged:
        damaged[rng.randrange(len(damaged))] ^= 1 << rng.randrange(8)
    return bytes(damaged)


class OrderedRows(dict[Any, bytes]):
    """One table: a dict whose keys, values and items are lists in key order."""

    def __init__(self, rows: dict[Any, bytes] | None = None) -> None:
        """Begin with a copy of `rows`, or empty."""
        super().__init__(rows or {})
        self._order = sorted(dict.keys(self))

    def __setitem__(self, key: Key, row: bytes) -> None:
        """Store a row, and insert a new key into the order."""
        if key not in self:
            insort(self._order, key)
        super().__setitem__(key, row)

    def __delitem__(self, key: Key) -> None:
        """Delete a row, and its key from the order."""
        super().__delitem__(key)
        del self._order[bisect_left(self._order, key)]

    def pop(self, key: Key, *default: Any) -> Any:
        """As `dict.pop`; also removes the key from the order."""
        if key in self:
            del self._order[bisect_left(self._order, key)]
        return super().pop(key, *default)

    def clear(self) -> None:
        """Delete all rows, and empty the order."""
        super().clear()
        self._order.clear()

    def __iter__(self) -> Iterator[Key]:
        """Iterate over the keys in ascending order."""
        return iter(self._order)

    def keys(self) -> list[Key]:  # type: ignore[override]
        """The keys in order. This is the table's own list, not a copy."""
        return self._order

    def values(self) -> list[bytes]:  # type: ignore[override]
        """The values in the order of their keys."""
        return [self[key] for key in self._order]

    def items(self) -> list[tuple[Key, bytes]]:  # type: ignore[override]
        """The rows in the order of their keys."""
        return [(key, self[key]) for key in self._order]

    def scan(self, start: Any, end: Any, limit: int) -> list[tuple[Key, bytes]]:
        """Up to `limit` rows with `start` <= key < `end`, in key order."""
        order = self._order
        first = bisect_left(order, start)
        if first == len(order) or order[first] >= end:
            return []
        return [(key, self[key]) for key in order[first : min(bisect_left(order, end, first), first + limit)]]


@dataclass
class SimDisk:
    """The contents of a disk. `lying` is a negative control: syncs are skipped, so a crash loses the last transactions."""

    tables: dict[str, Any] = field(default_factory=lambda: {name: OrderedRows() for name in TABLES})
    sequence: int = 0
    format: int = FORMATS[0]
    full: bool = False
    read_only: bool = False
    low: bool = False  # so full that `roomy` is False
    lying: bool = False
    unsynced: list[Undo] = field(default_factory=list)  # only of a lying disk, oldest first
    extents: dict[Extent, bytes] = field(default_factory=dict)  # chunk bytes that are synced (`extents`)
    newest_segment: int = 0
    sums: dict[Extent, bytes] = field(
        default_factory=dict
    )  # of the extents that are fragments: their headers
    at_floor: bool = False  # only the coder may append (SEG-11)
    saved: tuple[int, Any] | None = (
        None  # what a clean stop has left, after the `sequence` that it is valid for
    )

    def copy(self) -> SimDisk:
        """An independent copy of the rows and chunk bytes. Faults such as `full` and `lying` are not copied."""
        tables = {name: OrderedRows(table) for name, table in self.tables.items()}
        return SimDisk(
            tables, self.sequence, self.format, extents=dict(self.extents), newest_segment=self.newest_segment,
            sums=dict(self.sums), saved=self.saved,
        )  # fmt: skip

    def apply(self, group: Sequence[Write], least_format: int = 0) -> None:
        """Commit one transaction, and raise the database's format to at least `least_format`. The transaction is
        visible at once, and durable unless the disk is `lying`. `full` and `read_only` are not checked."""
        undo: Undo = []
        self.format = max(self.format, least_format)
        for name, key, value in group:
            table = self.tables[name]
            self.format = max(self.format, LATER_TABLES.get(name, 0))
            if self.lying:
                undo.append((name, key, table.get(key)))
            if key == EVERY_KEY:
                undo += [(name, each, row) for each, row in table.items()]
                table.clear()
            elif value is None:
                table.pop(key, None)
            else:
                table[key] = bytes(value)
        self.sequence += 1
        if self.lying:
            self.unsynced.append(undo)

    def lose_tail(self, rng: random.Random) -> int:
        """Power loss on a lying disk: undo a random number of the last transactions. Returns how many."""
        lost = rng.randint(0, len(self.unsynced))
        for undo in reversed(self.unsynced[len(self.unsynced) - lost :]):
            for name, key, value in reversed(undo):
                if value is None:
                    self.tables[name].pop(key, None)
                else:
                    self.tables[name][key] = value
            self.sequence -= 1
        self.unsynced.clear()
        return lost

    def name_in(self, extent: Extent) -> bytes | None:
        """The name that the bytes of an extent have now; None for a damaged fragment."""
        data = self.extents[extent]
        if extent not in self.sums:
            return payload_name(memoryview(data))
        name, k, index, _ = unpack_trailer(data)
        return fragment_name(k, index, name) if has_sum(data, self.sums[extent]) else None

    def kept(self, key: bytes) -> bytes | None:
        """The value under this key in the peer's meta table; None if there is none. Raises Corrupt."""
        stored = self.tables[meta.TABLE].get(key)
        return None if stored is None else meta.value_of(key, stored)

    def corrupt(self, rng: random.Random, table: str) -> Key | None:
        """Flip one bit in a random row of the table, unless its value is empty. Returns the key of the row; None if the
        table is empty."""
        rows = self.tables[table]
        if not rows:
            return None
        key = rows.keys()[rng.randrange(len(rows))]
        rows[key] = flipped(rows[key], rng)
        return key  # type: ignore[no-any-return]


class SimCache:
    """The `RowCache` of a simulated disk. With the trait `cold`, rows are cold at times, and a fetch takes as long as a seek
    or many."""

    def __init__(self, env: SimEnv, rng: random.Random, traits: DiskTraits) -> None:
        self._env, self._rng, self._traits = env, rng, traits

    @property
    def cold(self) -> bool:
        if self._traits.motor.may_sleep(self._env.loop.time()):
            return True
        return self._traits.cold > 0 and self._rng.random() < self._traits.cold

    def impatiently[T](self, read: Callable[[], T]) -> T:
        if self._traits.cold and self.cold and self._rng.random() < self._traits.evicts:
            raise Cold
        return read()

    def fetch(self, read: Callable[[], object], lane: Lane, done: Done) -> None:
        with suppress(Exception):  # as in a real thread
            read()
        motor = self._traits.motor
        spin_up_s = 0.0 if motor.cached else motor.wait_s(self._env.loop.time())
        self._env.call_later(spin_up_s + self._rng.choice((0.0001, 0.008, 0.05)), lambda: done(None))


class SimRows:
    """One process's open database (the Rows interface). It ends with its process; `crash` then decides about the running
    commit."""

    def __init__(
        self, disk: SimDisk, env: SimEnv, rng: random.Random, story: Story, traits: DiskTraits | None = None
    ) -> None:
        """Open the disk for the process `env`. `traits` sets the times of commits and the bounds of their queue."""
        self.disk = disk
        self.env = env
        self.rng = rng
        self.story = story
        self.traits = traits or DiskTraits()
        self.cache = SimCache(env, rng, self.traits)
        self.sequence = disk.sequence
        self.commits = 0
        self._queue: Group = []
        self._writing: Group = []
        self._refused: Group = []  # beyond the bound (ROW-8)
        self._busy = False
        self._gone = False

    @property
    def format(self) -> int:
        """The format version of the database (ROW-9)."""
        return self.disk.format

    @property
    def is_idle(self) -> bool:
        """Whether every commit has been called back."""
        return not (self._queue or self._writing) and self.sequence == self.disk.sequence

    @property
    def roomy(self) -> bool:
        """Whether the simulated disk is not marked `low`. Its being `full` does not count."""
        return not self.disk.low

    @property
    def read_only(self) -> bool:
        """Whether the disk is marked `read_only`, so that commits fail."""
        return self.disk.read_only

    @property
    def congested(self) -> bool:
        """Whether more than `queue_soft` batches are queued."""
        return len(self._queue) > self.traits.queue_soft

    def uncommitted(self, table: str) -> list[Key]:
        """The keys of this table in commits that are queued or being written. Batches that a saturated queue refused
        are left out."""
        batches = [*self._writing, *self._queue]
        return [key for writes, _, _ in batches for name, key, _ in writes if name == table]

    @property
    def saturated(self) -> bool:
        """Whether new commits are refused: `queue_hard` batches are queued, or earlier refusals are still to be
        reported."""
        return len(self._queue) >= self.traits.queue_hard or bool(self._refused)

    def get(self, table: str, key: Key) -> bytes | None:
        """The committed value of a row; None if there is none."""
        return self.disk.tables[table].get(key)  # type: ignore[no-any-return]

    def scan(self, table: str, start: Key, end: Key, limit: int) -> list[tuple[Key, bytes]]:
        """Up to `limit` committed rows (key, value) with `start` <= key < `end`, in key order."""
        return self.disk.tables[table].scan(start, end, limit)  # type: ignore[no-any-return]

    def heads(
        self, table: str, start: Key, end: Key, limit: int, head_bytes: int
    ) -> list[tuple[Key, bytes, int]]:
        """Up to `limit` rows with `start` <= key < `end`, each as (key, the first `head_bytes` of the value, the
        value's length)."""
        return [(k, v[:head_bytes], len(v)) for k, v in self.scan(table, start, end, limit)]

    def around(self, table: str, key: Key) -> list[tuple[Key, bytes]]:
        """The last row before `key` and the first from it on, as far as they exist."""
        rows = self.disk.tables[table]
        at = bisect_left(rows.keys(), key)
        return [(near, rows[near]) for near in rows.keys()[max(0, at - 1) : at + 1]]

    def last(self, table: str) -> Key | None:
        """The table's greatest key; None if it is empty."""
        rows = self.disk.tables[table]
        return rows.keys()[-1] if rows else None

    def commit(self, writes: Sequence[Write], done: Done, least_format: int = 0) -> None:
        """Queue the writes. Their commit raises the database's format to at least `least_format`. `done` later gets
        None, Full, ReadOnly, or Unavailable if the queue was saturated. An error also fails all commits queued behind.
        After `close` or a crash the call is ignored, and `done` never runs."""
        if self._gone or self.env.dead:
            return
        for name, key, _ in writes:
            assert name in self.disk.tables and isinstance(key, int if name == "side" else bytes), (name, key)
        (self._refused if self.saturated else self._queue).append((tuple(writes), done, least_format))
        if not self._busy:
            self._busy = True
            self.env.loop.call_later(self.traits.wake_s, self._next)

    def together(self) -> AbstractContextManager[object]:
        """The batches of one turn of the loop always share a transaction here."""
        return nullcontext()

    def close(self) -> None:
        """Commit the running and queued batches at once, even on a full or read-only disk, and call their callbacks.
        Batches that a saturated queue refused may get no callback. Later commits are ignored, as after a crash."""
        if not self._gone:
            group, self._writing, self._queue = [*self._writing, *self._queue], [], []
            self._gone = True
            if group:
                self._apply(group)
                self._succeed(group, self.disk.sequence)

    def crash(self) -> None:
        """The process was killed, or the power failed. A commit that was running becomes durable in half of the cases.
        A lying disk may also lose acknowledged commits. Call this after `env.kill()`. Does nothing after `close`."""
        if self._gone:
            return
        self._gone = True
        if self._writing and self.rng.random() < 0.5:
            self._apply(self._writing)
            self.story.fault("unacknowledged commit survived", self.env.name, "", quiet=True)
        elif self._writing or self._queue:
            self.story.fault("unsynced writes lost", self.env.name, "", quiet=True)
        if self.disk.lying:
            lost = self.disk.lose_tail(self.rng)
            self.story.fault("acknowledged commits lost", self.env.name, f"{lost} of a lying disk")

    # --- the writer ---

    def _apply(self, group: Group) -> None:
        """Apply all writes of the group to the disk, with the highest format that any batch needs."""
        writes = [write for batch, _, _ in group for write in batch]
        self.disk.apply(writes, max(least_format for _, _, least_format in group))

    def _next(self) -> None:
        """Begin the next commit, refuse the batches beyond the bound, or mark the writer idle."""
        if self._gone:
            return
        if self._queue:
            self._begin()
        elif self._refused:
            group, self._refused = self._refused, []
            self.story.fault("queue full", self.env.name, "", quiet=True)
            self._refuse(
                self.traits.notice_s, group, Unavailable("too many writes wait for the simulated disk")
            )
        else:
            self._busy = False

    def _begin(self) -> None:
        """Begin to commit everything that is queued. It takes a random time, and longer if the disk stalls."""
        self._writing, self._queue = self._queue, []
        duration_s = self.traits.commit_s * (0.4 + 1.2 * self.rng.random())
        if self.rng.random() < self.traits.stall:
            self.story.fault("slow disk", self.env.name, "", quiet=True)
            duration_s += self.traits.stall_s * self.rng.random()
        self.env.loop.call_later(self.traits.motor.wait_s(self.env.loop.time()) + duration_s, self._end)

    def _end(self) -> None:
        """End the running commit: apply it, schedule its callbacks and go on with the next. If the disk is full or
        read-only, refuse it and all commits behind it instead."""
        if self._gone:
            return
        group, self._writing = self._writing, []
        notice_s = self.traits.notice_s * self.rng.random()
        # ROW-5: the writer pauses until every caller that the failure concerns has been told.
        if self.disk.full:
            self.story.fault("disk full", self.env.name, "", quiet=True)
            self._refuse(notice_s, group, Full("the simulated disk is full"))
            return
        if self.disk.read_only:
            self._refuse(notice_s, group, ReadOnly("the simulated disk is read-only"))
            return
        self._apply(group)
        self.commits += 1
        sequence = self.disk.sequence
        self.env.loop.call_later(notice_s, self.env.post, lambda: self._succeed(group, sequence))
        self._next()

    def _refuse(self, notice_s: float, group: Group, error: AtollError) -> None:
        """After `notice_s`, fail this group and all commits behind it."""
        self.env.loop.call_later(notice_s, self.env.post, lambda: self._fail(group, error))

    def _succeed(self, group: Group, sequence: int) -> None:
        """Advance `sequence` and call back the commits of a group, which is durable now."""
        self.sequence = sequence
        for _, done, _ in group:
            done(None)

    def _fail(self, group: Group, error: AtollError) -> None:
        """Report the error to this group and to all commits behind it."""
        failed, self._queue, self._refused = [*group, *self._queue, *self._refused], [], []
        self._busy = False
        for _, done, _ in failed:
            done(error)
