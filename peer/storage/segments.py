"""The life of a chunk's bytes: a state machine without I/O.

The caller reports events by method calls, and gets operations to execute: `Create`, `Seal`, `Punch` and `Remove` from
`operations`, `Sync` from `begin_sync`. `chunkfiles` executes them in threads; the simulator does so in other orders.
Every call is short and atomic: threads that share the machine hold one lock around each call.

An extent (the place of one record) goes

    allocated -> written -> synced -> named -> unnamed -> punched
        |           |         |                   ^
        +- failed --+---------+---- abandoned ----+

and a segment (one file) creating -> open -> sealing -> sealed -> removing. *Named* means that a durable row points to
the extent. A peer holds millions of named extents, so the state machine only counts them; the rows list them. An
unnamed extent is *dying* until its bytes are punched, which returns them to the file system.

Invariants, checked where they are cited:

 SEG-1  Records do not overlap: they start at a multiple of 4 KiB at their segment's end, which only grows,
     and lie inside the size with which it was created.
 SEG-2  Nothing is allocated in a segment before its creation (file, space and name) is durable.
 SEG-3  A sync covers the writes that had returned when it began, no others. None follows a failed one.
 SEG-4  Only what is synced becomes named. (The row may then be committed; the row decides existence.)
 SEG-5  A segment is sealed when each of its extents is synced, failed or abandoned, and is never written again.
 SEG-6  Only unnamed extents of sealed segments are punched: the removal of the row is durable by then.
 SEG-7  A pinned extent is not punched, and an unnamed one cannot be pinned.
 SEG-8  A segment is removed when nothing in it is named, pinned or in flight; and not while it is the newest.
 SEG-9  Ids are never reissued; the newest segment's file stays, so that the next start knows its id.
SEG-10  What no row names is punched only in segments of an earlier start whose adoption is complete.
SEG-11  Nothing is allocated or created below the free-space floor or beyond the peer's capacity. An append with
    `leeway` may pass both by that share of the floor, so that the coder can shrink a full cluster.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from atoll.errors import Full
from peer.base.buffers import PAGE_BYTES
from peer.storage.records import Extent, record_bytes

MIB = 1 << 20


@dataclass(frozen=True, slots=True)
class Limits:
    """Sizes in bytes. Segments grow from `smallest` to `largest` with what the peer holds."""

    floor: int = 1 << 30  # free space below which new chunks are refused
    capacity: int | None = None  # bytes of records beyond which they are refused, too
    smallest: int = 64 * MIB
    largest: int = 1024 * MIB
    least: int = 8 * MIB  # how small segments become when space is scarce; at least one full record
    punch_bytes: int = 32 * MIB  # extents are punched once so many bytes wait ...
    punch_count: int = 256  # ... or so many extents, or when asked to flush

    def passed_by(self, leeway: float) -> Limits:
        """These limits, moved by a share of the floor (SEG-11)."""
        more = int(self.floor * leeway)
        capacity = None if self.capacity is None else self.capacity + more
        return replace(self, floor=self.floor - more, capacity=capacity)


@dataclass(frozen=True, slots=True)
class Create:
    """Create the file, preallocate it, sync it and its directory; then `created` or `create_failed`."""

    segment: int
    size: int


@dataclass(frozen=True, slots=True)
class Sync:
    """fdatasync the segment; then `synced`. Covers writes numbered up to `upto`."""

    segment: int
    upto: int


@dataclass(frozen=True, slots=True)
class Seal:
    """Truncate the file to `size`, sync it, mark it as sealed; then `sealed`."""

    segment: int
    size: int


@dataclass(frozen=True, slots=True)
class Punch:
    """Return the ranges (offset, bytes) to the file system; then `punched` or `punch_failed`."""

    segment: int
    ranges: tuple[tuple[int, int], ...]
    extents: tuple[Extent, ...]


@dataclass(frozen=True, slots=True)
class Remove:
    """Unlink the file if it holds no data; then `removed`. If it does, keep it; then `remove_refused`."""

    segment: int


Operation = Create | Seal | Punch | Remove


@dataclass(frozen=True, slots=True)
class SegmentsStats:
    """Counts of this moment; live and dying bytes are of whole records. The free space is as of the last `space`."""

    segments: int
    live_count: int
    live_bytes: int
    dying_count: int
    dying_bytes: int
    pinned: int
    preallocated_bytes: int
    free_bytes: int
    room_bytes: int
    """How many bytes of records the disk holds when it reaches its floor."""


class Stage(Enum):
    """The state of an extent. A named extent has none: the machine only counts it."""

    ALLOCATED = "allocated"
    WRITTEN = "written"
    SYNCED = "synced"
    UNNAMED = "unnamed"
    PUNCHING = "punching"


class Phase(Enum):
    """The state of a segment's file."""

    CREATING = "creating"
    OPEN = "open"
    SEALING = "sealing"
    SEALED = "sealed"
    REMOVING = "removing"


@dataclass(slots=True)
class Segment:
    """What is known of one segment file."""

    id: int
    size: int
    phase: Phase
    end: int = 0  # where the next record starts; the file's size once it is sealed
    live_count: int = 0
    live_bytes: int = 0  # of whole records
    earlier: bool = False  # sealed by an earlier start
    adopted: bool = True  # False while a peer that lost its rows reads the segment to write new ones
    stages: dict[int, Stage] = field(default_factory=dict)  # by offset
    unsynced: dict[int, int] = field(default_factory=dict)  # written extents: offset -> number of the write
    writes: int = 0  # writes that returned so far; their numbers are 1, 2, ...
    writing: int = 0  # writes under way: extents allocated, neither written nor failed
    syncing: bool = False
    sync_failed: bool = False
    seal_wanted: bool = False
    pins: dict[int, int] = field(default_factory=dict)  # offset -> readers
    dying: dict[int, Extent] = field(default_factory=dict)  # unnamed, neither punched nor being punched
    dying_bytes: int = 0
    punching: int = 0
    not_empty: bool = False  # the file holds bytes that no event reported; scrub will find them


class InvariantError(AssertionError):
    """A caller or this state machine broke one of SEG-1 to SEG-11. It is a defect; do not handle it."""


def _require(condition: bool, invariant: str) -> None:
    """Raise InvariantError, which names the invariant, if the condition does not hold."""
    if not condition:
        raise InvariantError(invariant)


class Segments:
    """All segments of one peer. Not thread-safe: the caller holds a lock around each call."""

    def __init__(self, limits: Limits | None = None) -> None:
        """Begin without segments and without free space; `found` and `space` report them."""
        self.limits = limits or Limits()
        self.sparse = False  # segments take space only as they are written
        self.spared = range(0)  # segments whose dying extents are not punched yet
        self.kept = 0  # nor are those of the segments below this id
        self.all: dict[int, Segment] = {}
        self.newest = 0  # highest id ever seen (SEG-9)
        self._open: Segment | None = None
        self._next: Segment | None = None  # created in advance, so that no write waits for it
        self._ready: deque[Create | Seal] = deque()
        self._with_dying: set[int] = set()
        self._maybe_empty: set[int] = set()  # may have become removable since `operations`
        self._free_bytes = 0
        self._punching_bytes = 0
        self._held = 0  # bytes of records that are named, or may be soon
        # So that `stats` need not look at every segment:
        self._live_count = self._live_bytes = self._pinned = 0
        self._unsealed: dict[int, Segment] = {}
        self.counting = False  # rows of earlier starts are still to be reported by `found_named`
        self._uncounted = 0  # an estimate of the bytes that they name
        self._create_failed = False
        self.create_failures = 0  # since the start

    # --- start-up ---

    def found(self, segment: int, end: int, *, adopting: bool = False) -> None:
        """Add a segment file of an earlier start, which is cut off at `end`, or is about to be. `adopting`: this peer
        lost its rows, so records that no row names stay until `adopted` is called (SEG-10)."""
        _require(segment not in self.all and end % PAGE_BYTES == 0, "SEG-9: found twice, or not cut to pages")
        self.all[segment] = Segment(segment, end, Phase.SEALED, end, earlier=True, adopted=not adopting)
        self.newest = max(self.newest, segment)
        self._maybe_empty.add(segment)

    def found_named(self, extent: Extent) -> str | None:
        """Count a row that names `extent`, at start-up. If the extent's bytes cannot be there, return the reason and do
        not count it."""
        self.newest = max(self.newest, extent.segment)  # SEG-9, even when the file is gone
        why = self.lacks(extent)
        if why is None:
            size = extent.record_bytes
            self._count(self.all[extent.segment], 1, size)
            self._held += size
            self._uncounted = max(0, self._uncounted - size)
        return why

    def lacks(self, extent: Extent) -> str | None:
        """Why the bytes of an extent that a row names cannot be there; None if they can."""
        held = self.all.get(extent.segment)
        if held is None:
            return f"segment {extent.segment} is missing"
        if extent.offset % PAGE_BYTES or extent.end > held.end:
            return f"segment {extent.segment} ends at {held.end}, before the record's end {extent.end}"
        return None

    def count_later(self, newest: int, about_bytes: int) -> None:
        """Let `found_named` go on while chunks come and go, until `counted`. No segment is removed meanwhile. No row names a
        segment above `newest`."""
        self.newest = max(self.newest, newest)  # SEG-9
        self.counting, self._uncounted = True, about_bytes

    def counted(self, counts: Mapping[int, Sequence[int]] | None = None) -> bool:
        """End `count_later`: after the last `found_named`, or in place of all of them with an earlier start's `summary`.
        If a segment in that is missing or too short, return False and change nothing."""
        counts = counts or {}
        if any(at not in self.all or self.all[at].end < end for at, (_, _, end) in counts.items()):
            return False
        for at, (count, size, _) in counts.items():
            self._count(self.all[at], count, size)
            self._held += size
        self.counting, self._uncounted = False, 0
        self._maybe_empty.update(self.all)
        return True

    def summary(self) -> dict[int, tuple[int, int, int]] | None:
        """Count and bytes of the named extents, and the end, of each segment that has any; None while they are counted."""
        homes = (home for home in self.all.values() if home.live_count)
        return None if self.counting else {s.id: (s.live_count, s.live_bytes, s.end) for s in homes}

    # --- space ---

    def space(self, free_bytes: int) -> None:
        """Set the file system's free space, as measured now. After a failed `Create` this allows the next one."""
        self._free_bytes = free_bytes
        self._create_failed = False

    def no_room(self, need: int, free: int = 0, limits: Limits | None = None) -> str | None:
        """Return why a record of `need` bytes is refused (SEG-11), or None if it is not. It is refused if it would
        exceed the capacity, or if the free space is below the floor plus a margin of `free` bytes. `need` is not added
        to that margin."""
        limits = limits or self.limits
        if self._free_bytes < limits.floor + free:
            what = "is below" if self._free_bytes < limits.floor else "leaves no room for a segment above"
            return f"{self._free_bytes >> 20} MiB free {what} the floor of {limits.floor >> 20} MiB"
        held = self._held + self._uncounted
        if limits.capacity is not None and held + need > limits.capacity:
            return f"{held >> 20} MiB held, of a capacity of {limits.capacity >> 20} MiB (--capacity)"
        return None

    # --- appending ---

    def allocate(self, length: int, leeway: float = 0, summed: bool = False) -> Extent | None:
        """Allocate an extent for a payload of `length` bytes. Return None if a `Create` must end first; then call
        again. Raises Full if SEG-11 forbids it or no segment can be created; nothing has changed then. May queue a
        `Create` or a `Seal`: check `has_urgent` afterwards."""
        need = record_bytes(length, summed)
        _require(need <= self.limits.least, "SEG-1: a record larger than the smallest segment")
        limits = self.limits.passed_by(leeway) if leeway else self.limits
        if why := self.no_room(need, 0, limits):
            raise Full(why)
        if self._open is None or self._open.end + need > self._open.size:
            if self._next is None:
                self._create(need, limits)
                return None
            if self._next.phase is not Phase.OPEN:
                return None
            if self._open is not None:
                self._open.seal_wanted = True
                self._seal_if_quiet(self._open)
            self._open, self._next = self._next, None
        home = self._open
        _require(home.phase is Phase.OPEN, "SEG-2")
        _require(home.end % PAGE_BYTES == 0 and home.end + need <= home.size, "SEG-1")
        extent = Extent(home.id, home.end, length, summed)
        home.end += need
        home.stages[extent.offset] = Stage.ALLOCATED
        home.writing += 1
        self._held += need
        if self._next is None and home.size - home.end < home.size // 4 and not self._create_failed:
            self._create(0, self.limits)
        return extent

    def written(self, extent: Extent) -> None:
        """Mark the extent as waiting for a sync. Call it once the write of the whole record has returned."""
        home = self._advance(extent, Stage.ALLOCATED, Stage.WRITTEN, "SEG-3")
        home.writing -= 1
        home.writes += 1
        home.unsynced[extent.offset] = home.writes

    def failed(self, extent: Extent) -> None:
        """Queue the extent to be punched, because its write failed or was short. May queue the segment's `Seal`."""
        home = self._advance(extent, Stage.ALLOCATED, Stage.UNNAMED, "SEG-3")
        home.writing -= 1
        self._release(home, extent)
        self._seal_if_quiet(home)

    def is_synced(self, extent: Extent) -> bool:
        """True from the sync that covered the extent's write until the extent is named or abandoned."""
        return self.all[extent.segment].stages.get(extent.offset) is Stage.SYNCED

    def begin_sync(self, segment: int) -> Sync | None:
        """Return the `Sync` for the caller to execute, which covers the segment's writes that have returned; None while
        another sync of the segment runs."""
        home = self.all[segment]
        _require(not home.sync_failed, "SEG-3: a sync after a failed one")
        if home.syncing:
            return None
        home.syncing = True
        return Sync(segment, home.writes)

    def synced(self, sync: Sync) -> None:
        """Mark the writes that `sync` covers as synced. May queue the segment's `Seal`. Call it only after a sync
        without an error; after an error the process ends instead, or calls `sync_failed`."""
        home = self.all[sync.segment]
        _require(home.syncing, "SEG-3: a sync that never began")
        home.syncing = False
        for offset in [offset for offset, number in home.unsynced.items() if number <= sync.upto]:
            _require(home.stages[offset] is Stage.WRITTEN, "SEG-3")
            home.stages[offset] = Stage.SYNCED
            del home.unsynced[offset]
        self._seal_if_quiet(home)

    def sync_failed(self, sync: Sync) -> None:
        """Stop using a segment whose sync found no room. The kernel may have dropped any page that was not synced, so the
        caller must abandon all extents that are not. Earlier records are safe: they share no page with those."""
        home = self.all[sync.segment]
        home.syncing, home.sync_failed = False, True
        if home is self._open:
            self.seal_open()
        else:
            self._seal_if_quiet(home)

    # --- naming ---

    def named(self, extent: Extent) -> None:
        """Count a synced extent as live. Call it once the row that names it is durable."""
        home = self.all[extent.segment]
        _require(home.stages.get(extent.offset) is Stage.SYNCED, "SEG-4")
        del home.stages[extent.offset]
        self._count(home, 1, extent.record_bytes)

    def abandon(self, extent: Extent) -> None:
        """Queue a written or synced extent to be punched, because no row will name it: it is refused, its commit failed,
        or the peer holds the chunk already. May queue the segment's `Seal`."""
        home = self.all[extent.segment]
        stage = Stage.WRITTEN if home.unsynced.pop(extent.offset, 0) else Stage.SYNCED
        self._release(self._advance(extent, stage, Stage.UNNAMED, "SEG-4"), extent)
        self._seal_if_quiet(home)

    def unnamed(self, extent: Extent) -> None:
        """Queue a named extent to be punched; it can no longer be pinned. Call it once its row durably no longer names
        it."""
        home = self.all[extent.segment]
        _require(extent.offset not in home.stages, "SEG-6: unnamed, but not named")
        _require(home.live_count > 0 and extent.end <= home.end, "SEG-6: unnamed twice")
        self._count(home, -1, -extent.record_bytes)
        home.stages[extent.offset] = Stage.UNNAMED
        self._release(home, extent)

    # --- reading ---

    def pin(self, extent: Extent) -> bool:
        """Keep the extent from being punched until `unpin`, and return True. Return False if it is not synced yet, is
        dying, or lies in no segment. An extent that is punched already is not recognised; it reads as zeros."""
        home = self.all.get(extent.segment)
        if home is None or home.phase is Phase.REMOVING or extent.end > home.end:
            return False
        if home.stages.get(extent.offset) not in (None, Stage.SYNCED):
            return False  # SEG-7
        self._pinned += extent.offset not in home.pins
        home.pins[extent.offset] = home.pins.get(extent.offset, 0) + 1
        return True

    def unpin(self, extent: Extent) -> bool:
        """End one pin. Return True if it was the last pin of an extent that waits to be punched."""
        home = self.all[extent.segment]
        _require(home.pins.get(extent.offset, 0) > 0, "SEG-7: unpinned more often than pinned")
        home.pins[extent.offset] -= 1
        if home.pins[extent.offset]:
            return False
        del home.pins[extent.offset]
        self._pinned -= 1
        self._maybe_empty.add(home.id)
        return extent.offset in home.dying

    # --- adoption and strays ---

    def adopt(self, extent: Extent) -> None:
        """Count as live an extent whose row was lost, and whose record a scan has found. Call it in place of `named`,
        once the new row is durable and before `adopted` (SEG-10)."""
        home = self.all[extent.segment]
        _require(home.earlier and not home.adopted and extent.end <= home.end, "SEG-10: adopted out of turn")
        self._count(home, 1, extent.record_bytes)
        self._held += extent.record_bytes

    def adopted(self, segment: int) -> None:
        """End the segment's adoption, so that its strays may be punched and its file removed. Call it once every record
        that is to stay has a durable row."""
        self.all[segment].adopted = True
        self._maybe_empty.add(segment)

    def stray(self, extent: Extent) -> bool:
        """Report an extent that scrub found and no row names. Return True if it is now queued to be punched. Return
        False, and change nothing, if that is not allowed yet (SEG-10), or if it is pinned, is queued already, or lies
        in no known segment."""
        home = self.all.get(extent.segment)
        if home is None or not (home.earlier and home.adopted) or home.phase is not Phase.SEALED:
            return False  # SEG-10
        if extent.offset in home.stages or extent.offset in home.pins or extent.end > home.end:
            return False
        home.stages[extent.offset] = Stage.UNNAMED
        self._add_dying(home, extent)
        return True

    # --- operations and their ends ---

    def operations(self, *, flush: bool = False) -> list[Operation]:
        """Return the operations that may run now, each only once. Punches are returned only when `punch_due` or with
        `flush`. The caller must execute each one and report its end. May also seal the open segment early
        (`_seal_if_mostly_dying`)."""
        self._seal_if_mostly_dying()
        ready: list[Operation] = [self._ready.popleft() for _ in range(len(self._ready))]
        if flush or self.punch_due:
            ready += [punch for home in self._punchable() if (punch := self._punch(home)) is not None]
        for segment in sorted(self._maybe_empty):
            home = self.all.get(segment)
            if home is not None and self._removable(home):
                home.phase = Phase.REMOVING
                ready.append(Remove(home.id))
        self._maybe_empty.clear()
        return ready

    @property
    def punch_due(self) -> bool:
        """True when `punch_count` extents or `punch_bytes` bytes (`Limits`) wait to be punched in sealed segments,
        pinned ones included."""
        homes = self._punchable()
        count = sum(len(home.dying) for home in homes)
        dying = sum(home.dying_bytes for home in homes)
        return count >= self.limits.punch_count or dying >= self.limits.punch_bytes

    def created(self, segment: int) -> None:
        """Allow allocation in a new segment. Call it once its file, space and name are durable."""
        home = self.all[segment]
        _require(home.phase is Phase.CREATING, "SEG-2")
        home.phase = Phase.OPEN

    def create_failed(self, segment: int) -> None:
        """Forget a segment whose `Create` failed and left no file behind. Its id is not used again, and no segment is
        created before the next call of `space`."""
        _require(self._next is not None and self._next.id == segment, "SEG-2")
        del self.all[segment], self._unsealed[segment]
        self._next = None
        self._create_failed = True
        self.create_failures += 1

    def sealed(self, segment: int) -> None:
        """Mark the segment as sealed, so that its dying extents can be punched. Call it once its `Seal` has ended."""
        home = self.all[segment]
        _require(home.phase is Phase.SEALING, "SEG-5")
        home.phase = Phase.SEALED
        home.size = home.end
        del self._unsealed[segment]
        self._maybe_empty.add(segment)

    def punched(self, punch: Punch) -> None:
        """Forget the extents of a `Punch` that succeeded. Their segment may then be removable."""
        home = self.all[punch.segment]
        home.punching -= 1
        home.not_empty = False
        self._maybe_empty.add(home.id)
        for extent in punch.extents:
            _require(home.stages.pop(extent.offset, None) is Stage.PUNCHING, "SEG-6")
            self._punching_bytes -= extent.record_bytes

    def punch_failed(self, punch: Punch) -> None:
        """Queue the extents of a failed `Punch` again, for the next batch."""
        home = self.all[punch.segment]
        home.punching -= 1
        for extent in punch.extents:
            home.stages[extent.offset] = Stage.UNNAMED
            self._punching_bytes -= extent.record_bytes
            self._add_dying(home, extent)

    def removed(self, segment: int) -> None:
        """Forget a segment whose file has been removed. If a crash undoes the removal, the next start finds the empty
        file and removes it."""
        _require(self.all[segment].phase is Phase.REMOVING, "SEG-8")
        del self.all[segment]

    def remove_refused(self, segment: int) -> None:
        """Keep a segment whose file still holds data that no row names, left by a crash. It is removable again once
        scrub has reported such data (`stray`) and that is punched."""
        home = self.all[segment]
        home.phase = Phase.SEALED
        home.not_empty = True

    @property
    def has_urgent(self) -> bool:
        """True when a `Create` or a `Seal` is queued: `operations` should be asked for soon."""
        return bool(self._ready)

    @property
    def has_dying(self) -> bool:
        """True when sealed segments hold extents that wait to be punched, pinned ones included."""
        return bool(self._punchable())

    @property
    def open_has_dying(self) -> bool:
        """True when the open segment holds dying extents. They cannot be punched before it is sealed."""
        return self._open is not None and bool(self._open.dying)

    def seal_open(self) -> None:
        """Stop allocating in the open segment, if there is one, so that its dying extents can be punched. Its `Seal` is
        queued as soon as no write or sync of it is outstanding."""
        if self._open is not None:
            home, self._open = self._open, None
            home.seal_wanted = True
            self._seal_if_quiet(home)

    @property
    def stats(self) -> SegmentsStats:
        """The present counts of segments, extents and bytes, summed over all segments."""
        homes = [self.all[segment] for segment in self._with_dying]
        live, dying = self._live_bytes + self._uncounted, sum(s.dying_bytes for s in homes)
        preallocated = 0 if self.sparse else sum(s.size - s.end for s in self._unsealed.values())
        dying += self._punching_bytes
        return SegmentsStats(
            segments=len(self.all),
            live_count=self._live_count,
            live_bytes=live,
            dying_count=sum(len(s.dying) for s in homes),
            dying_bytes=dying,
            pinned=self._pinned,
            preallocated_bytes=preallocated,
            free_bytes=self._free_bytes,
            room_bytes=max(0, live + dying + preallocated + self._free_bytes - self.limits.floor),
        )

    # --- inside ---

    def _count(self, home: Segment, count: int, size: int) -> None:
        home.live_count += count
        home.live_bytes += size
        self._live_count += count
        self._live_bytes += size

    def _create(self, need: int, limits: Limits) -> None:
        """Queue the creation of a segment with room for `need` bytes. Raises Full if there is no room for one, or if a
        `Create` has failed since the last `space`. `need` 0 creates a segment in advance, and does nothing in these
        cases."""
        size = 0 if self._create_failed else segment_bytes(self._held, self._free_bytes, limits)
        if size < max(need, 1):
            if need:
                raise Full(f"{self._free_bytes >> 20} MiB free leave no room for another segment")
            return
        self._maybe_empty.add(self.newest)  # it was kept only as the newest (SEG-9)
        self.newest += 1  # SEG-9
        self._next = self.all[self.newest] = Segment(self.newest, size, Phase.CREATING)
        self._unsealed[self.newest] = self._next
        self._ready.append(Create(self.newest, size))

    def _advance(self, extent: Extent, before: Stage, after: Stage, invariant: str) -> Segment:
        """Move the extent from one stage to the next, and return its segment. Raises InvariantError if it is in another
        stage."""
        home = self.all[extent.segment]
        _require(home.stages.get(extent.offset) is before, f"{invariant}: {extent} is not {before.value}")
        home.stages[extent.offset] = after
        return home

    def _release(self, home: Segment, extent: Extent) -> None:
        """Count the extent as no longer held, and have it punched."""
        self._held -= extent.record_bytes
        self._add_dying(home, extent)

    def _add_dying(self, home: Segment, extent: Extent) -> None:
        """Queue an extent to be punched."""
        home.dying[extent.offset] = extent
        home.dying_bytes += extent.record_bytes
        self._with_dying.add(home.id)

    def _punchable(self) -> list[Segment]:
        """The sealed segments with extents that wait to be punched."""
        waiting = (s for s in sorted(self._with_dying) if s not in self.spared and s >= self.kept)
        return [self.all[s] for s in waiting if self.all[s].phase is Phase.SEALED]

    def _seal_if_mostly_dying(self) -> None:
        """Seal the open segment early if at least half of its used bytes, and at least `punch_bytes`, wait to be
        punched. So a peer with few writes frees space, too."""
        home = self._open
        if home and home.dying_bytes >= self.limits.punch_bytes and 2 * home.dying_bytes >= home.end:
            self.seal_open()

    def _seal_if_quiet(self, home: Segment) -> None:
        """Queue the seal of the segment if one is wanted and no write or sync of it is outstanding (SEG-5)."""
        if home.seal_wanted and not (home.writing or home.unsynced or home.syncing):
            home.seal_wanted = False
            home.phase = Phase.SEALING  # SEG-5
            self._ready.append(Seal(home.id, home.end))

    def _punch(self, home: Segment) -> Punch | None:
        """Mark the segment's dying extents that are not pinned as being punched, and return the operation for them;
        None if there are none."""
        extents = tuple(home.dying[o] for o in sorted(home.dying) if o not in home.pins)  # SEG-7
        if not extents:
            return None
        for extent in extents:
            _require(home.stages[extent.offset] is Stage.UNNAMED, "SEG-6")
            home.stages[extent.offset] = Stage.PUNCHING
            del home.dying[extent.offset]
            home.dying_bytes -= extent.record_bytes
            self._punching_bytes += extent.record_bytes
        home.punching += 1
        if not home.dying:
            self._with_dying.discard(home.id)
        return Punch(home.id, _ranges_of(extents), extents)

    def _removable(self, home: Segment) -> bool:
        """Whether the segment's file can be removed (SEG-8)."""
        return (
            home.phase is Phase.SEALED
            and home.adopted
            and not self.counting
            and home.id != self.newest  # SEG-8, SEG-9
            and not (home.live_count or home.stages or home.pins or home.punching or home.not_empty)
        )


def segment_bytes(held: int, free: int, limits: Limits) -> int:
    """Size of a new segment in bytes, if the peer holds `held` bytes and the disk has `free`; 0 if there is no room for
    one above the floor.

    It begins at `smallest`, and is doubled while it stays within `held` / 8 and `largest`. Then it is halved, down to
    `least`, while it exceeds an eighth of the free space above the floor.
    """
    size = limits.smallest
    while size * 2 <= min(held // 8, limits.largest):
        size *= 2
    while size > limits.least and size > (free - limits.floor) // 8:
        size //= 2
    return size if size >= limits.least and free - size >= limits.floor else 0


def _ranges_of(extents: Iterable[Extent]) -> tuple[tuple[int, int], ...]:
    """Return (offset, bytes) for the records, which are in the order of their offsets. Adjacent records are joined."""
    ranges: list[tuple[int, int]] = []
    for extent in extents:
        if ranges and sum(ranges[-1]) == extent.offset:
            ranges[-1] = (ranges[-1][0], ranges[-1][1] + extent.record_bytes)
        else:
            ranges.append((extent.offset, extent.record_bytes))
    return tuple(ranges)
