"""A chunk store on simulated files: the real state machine of segments, its operations executed in any order.

It does what `peer/storage/chunkfiles.py` does with threads: write, sync, report to the machine, execute what it asks for.
Every operation ends in a callback on the loop. `unsafe` removes one rule at a time, to show that the order matters.
"""

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial

from atoll.errors import Corrupt, Full, NotFound
from peer.base.buffers import HEADER_BYTES, PAGE_BYTES
from peer.storage.records import (
    Extent,
    any_header,
    found_name,
    pack_header,
    payload_name,
    record_bytes,
    verified_name,
)
from peer.storage.segments import Create, Limits, Operation, Punch, Remove, Seal, Segments, Sync
from tools.lab.sim.chunks.files import SimFiles

KIB = 1024
LIMITS = Limits(
    floor=0, smallest=256 * KIB, largest=256 * KIB, least=256 * KIB, punch_bytes=64 * KIB, punch_count=8
)
FREE_BYTES = 1 << 40
Named = Callable[[Extent | Full], None]


def file_name(segment: int) -> str:
    """The name of a segment's file: its id, padded with zeros to eight digits."""
    return f"{segment:08d}"


class SimChunkFiles:
    """One process's chunk store on one machine's files."""

    def __init__(
        self,
        files: SimFiles,
        named: Iterable[tuple[bytes, Extent]] = (),
        *,
        adopting: bool = False,
        unsafe: frozenset[str] = frozenset(),
        limits: Limits = LIMITS,
    ) -> None:
        """Recover from the files, and truncate each after its last data. `named` has (chunk name, extent) of every row;
        those that the state machine rejects go into `lost`, with the reason. `adopting`: the rows were lost, so records
        without a row must be kept."""
        self.files = files
        self.unsafe = unsafe
        self.machine = Segments(limits)
        self.machine.space(FREE_BYTES)
        self.lost: list[tuple[bytes, Extent, str]] = []
        self.running = 0  # operations under way
        self._waiting: deque[tuple[bytes, Named, bytes]] = deque()  # appends that wait for a new segment
        self._written: dict[Extent, Named] = {}
        for name in files.names():
            segment, end = int(name), self._data_end(name)
            self.machine.found(segment, end, adopting=adopting)
            files.cut(name, end)
        for chunk, extent in named:
            reason = self.machine.found_named(extent)
            if reason is not None:
                self.lost.append((chunk, extent, reason))

    # --- what a peer calls ---

    def append(self, payload: bytes, done: Named, fragment: bytes = b"") -> None:
        """Store a record. Calls `done` with its extent once a sync covers it, or with Full, perhaps before this
        returns. `fragment`: the name of the fragment whose payload this is."""
        try:
            extent = self.machine.allocate(len(payload))
        except Full as error:
            done(error)
            return
        if extent is None:
            self._waiting.append((payload, done, fragment))
        else:
            self._write(extent, payload, done, fragment)
        self.pump()

    def read(self, extent: Extent, name: bytes) -> bytes:
        """The payload of a record. Raises NotFound if the extent cannot be pinned, Corrupt if it does not hold that
        chunk."""
        if not self.machine.pin(extent):
            raise NotFound(f"{extent} is gone")
        try:
            return self.read_pinned(extent, name)
        finally:
            self.machine.unpin(extent)

    def read_pinned(self, extent: Extent, name: bytes) -> bytes:
        """The payload of a record whose extent the caller has pinned. Raises Corrupt if the extent does not hold that
        chunk, FileNotFoundError if its segment was removed."""
        record = self.files.read(file_name(extent.segment), extent.offset, extent.record_bytes)
        if verified_name(memoryview(record), extent.length) != name:
            raise Corrupt(f"{extent} does not hold chunk {name.hex()[:8]}")
        return record[HEADER_BYTES : HEADER_BYTES + extent.length]

    def scan(self, segment: int) -> list[tuple[bytes, Extent]]:
        """The name and extent of every intact record of a segment, found without the rows, in the order of the file."""
        name, found, offset = file_name(segment), [], 0
        length = self.files.length(name)
        while offset < length:
            header = any_header(self.files.read(name, offset, HEADER_BYTES))
            step = PAGE_BYTES
            if header is not None and offset + record_bytes(header[2]) <= length:
                extent = Extent(segment, offset, header[2])
                if named := found_name(
                    memoryview(self.files.read(name, offset, extent.record_bytes)), extent
                ):
                    found.append((named, extent))
                    step = extent.record_bytes
            offset += step
        return found

    def pump(self, *, flush: bool = False) -> None:
        """Begin the operations that the state machine returns. They end in any order. With `flush` pending punches do
        not wait for a full batch."""
        for operation in self.machine.operations(flush=flush):
            self.running += 1
            self._execute(operation)

    # --- appending ---

    def _write(self, extent: Extent, payload: bytes, done: Named, fragment: bytes) -> None:
        """Begin to write and then sync the record; `done` gets the extent afterwards. Negative controls sync too early
        or not at all."""
        record = pack_header(fragment + payload_name(memoryview(payload)), len(payload), extent) + payload
        record += bytes(extent.record_bytes - len(record))
        file = file_name(extent.segment)
        if "sync_before_write_returned" in self.unsafe:
            both = [2]

            def half(_: Exception | None) -> None:
                """The write or the sync has ended. After both, report the extent as synced."""
                both[0] -= 1
                if not both[0]:
                    self._pretend_synced(extent, done)

            self.files.write(file, extent.offset, record, half)
            self.files.sync(file, half)
        else:
            self.files.write(file, extent.offset, record, lambda _: self._returned(extent, done))

    def _returned(self, extent: Extent, done: Named) -> None:
        """The bytes of a chunk were written: sync their segment. A negative control reports them as synced at once."""
        if "row_before_sync" in self.unsafe:
            self._pretend_synced(extent, done)
            return
        self.machine.written(extent)
        self._written[extent] = done
        self._sync(extent.segment)

    def _pretend_synced(self, extent: Extent, done: Named) -> None:
        """For negative controls: tell the state machine that the extent is synced, although no sync covered it, and
        call `done`."""
        self.machine.written(extent)
        sync = self.machine.begin_sync(extent.segment)
        assert sync is not None
        self.machine.synced(sync)
        done(extent)
        self.pump()

    def _sync(self, segment: int) -> None:
        """Begin a sync of the segment, unless one is running."""
        sync = self.machine.begin_sync(segment)
        if sync is not None:
            self.files.sync(file_name(segment), partial(self._synced, sync))

    def _synced(self, sync: Sync, error: Exception | None) -> None:
        """A sync has ended: call `done` for the appends that it covers, and begin another sync if written records of
        the segment remain."""
        assert error is None
        self.machine.synced(sync)
        here = [extent for extent in self._written if extent.segment == sync.segment]
        covered = [extent for extent in here if self.machine.is_synced(extent)]
        for extent in covered:
            self._written.pop(extent)(extent)
        if len(covered) < len(here):
            self._sync(sync.segment)
        self.pump()

    # --- what the machine asks for ---

    def _execute(self, operation: Operation) -> None:
        """Begin one operation of the state machine, and report its end to it. A Remove is refused if the file still
        holds data."""
        name = file_name(operation.segment)
        match operation:
            case Create(segment, size):
                create, sync = partial(self.files.create, name, size), partial(self.files.sync, name)
                self._steps([create, sync, self.files.sync_directory], lambda: self._created(segment))
            case Seal(segment, size):
                self._steps([partial(self.files.truncate, name, size)], lambda: self.machine.sealed(segment))
            case Punch(_, ranges, _):
                punches = [partial(self.files.punch, name, offset, size) for offset, size in ranges]
                self._steps([*punches], lambda: self.machine.punched(operation))
            case Remove(segment) if self._data_end(name):
                self._steps([], lambda: self.machine.remove_refused(segment))
            case Remove(segment):
                self._steps([partial(self.files.remove, name)], lambda: self.machine.removed(segment))

    def _steps(self, steps: list[Callable[..., None]], end: Callable[[], None]) -> None:
        """Run the steps of one operation in order; each takes a callback. Then decrement `running`, call `end` and
        `pump`."""

        def next_step(error: Exception | None) -> None:
            """Begin the next step, or end the operation after the last. The previous step must not have failed."""
            assert error is None
            if steps:
                steps.pop(0)(next_step)
            else:
                self.running -= 1
                end()
                self.pump()

        next_step(None)

    def _created(self, segment: int) -> None:
        """A new segment is ready: append the chunks that waited for it."""
        self.machine.created(segment)
        waiting, self._waiting = self._waiting, deque()
        for append in waiting:
            self.append(*append)

    def _data_end(self, name: str) -> int:
        """The offset in bytes at which the file's last block that is not all zeros ends; 0 if there is none."""
        end = self.files.length(name)
        while end and not any(self.files.read(name, end - PAGE_BYTES, PAGE_BYTES)):
            end -= PAGE_BYTES
        return end
