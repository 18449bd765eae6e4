"""Chunk files of simulated peers: what `peer.runtime` does with threads, on virtual time.

The bytes are on the machine (`SimDisk.extents`) and outlive processes. In one way this is harsher than real segments:
bytes whose row was removed are freed as soon as no reader uses them.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from blake3 import blake3

from atoll.errors import AtollError, Corrupt, Full, NotFound
from peer.base.buffers import Buffer
from peer.replication.fragments.names import fragment_name
from peer.storage.records import (
    FRAGMENT_NAME_BYTES,
    NAME_BYTES,
    TRAILER_BYTES,
    Extent,
    has_sum,
    lay_out,
    unpack_trailer,
)
from tools.lab.sim.machine.machines import Machine

APPEND_S, READ_S, NAME_S = 0.002, 0.001, 0.0005


def spoil_around(wanted: range, name: bytes, payload: memoryview) -> None:
    """Overwrite what the read of a range need not deliver."""
    data = payload[:-TRAILER_BYTES] if len(name) > NAME_BYTES else payload
    for part in (data[: wanted.start], data[wanted.stop :]):
        part[:] = b"\xee" * len(part)


class SimExtents:
    """The chunk files of one process, on its machine's disk (the `Disk` that replication asks for)."""

    def __init__(self, machine: Machine) -> None:
        """Begins a new segment for this process."""
        assert machine.env is not None
        self._machine = machine
        self._env = machine.env
        self._disk = machine.disk
        self._disk.newest_segment += 1
        self._segment = self._disk.newest_segment
        self._next = 0
        self._named: set[Extent] = set()
        self._pins: Counter[Extent] = Counter()
        self._dying: set[Extent] = set()
        self._unsynced: dict[Extent, tuple[bytes, bytes]] = {}  # name and bytes, which a crash loses

    def open(self, named: Iterable[Extent]) -> None:
        """Note extents that committed rows refer to."""
        self._named.update(named)

    is_cold = False

    def peek(self, extent: Extent, name: bytes, buffer: Buffer, wanted: range | None) -> bool:
        """There is no page cache, so each read takes the disk's time."""
        return False

    def name_of(self, buffer: Buffer, length: int, done: Callable[[bytes], None]) -> None:
        """Call `done` later with the BLAKE3 hash of the first `length` bytes of the buffer's payload."""
        self._later(NAME_S, lambda: done(blake3(buffer.payload(length)).digest()), needs_disk=False)

    def append(
        self, buffer: Buffer, length: int, name: bytes, done: Callable[[Extent | AtollError], None], *,
        leeway: float = 0, sync: bool = True,
    ) -> None:  # fmt: skip
        """Store the chunk after a delay; `done` gets its extent, or Full. Leave `buffer` unchanged until then. `name`
        must be the chunk's hash, or a fragment's name and sum."""

        def act() -> None:
            """Store the buffer's bytes in a new extent and pass that to `done`; pass Full if the disk is full."""
            if self._disk.full or (self._disk.at_floor and not leeway):
                return done(Full("the simulated disk is full"))
            data = bytes(buffer.payload(length))
            assert has_sum(data, name[-NAME_BYTES:]), "the buffer was reused before its bytes were written"
            self._next += 1
            extent = Extent(self._segment, self._next << 16, length)
            self._unsynced[extent] = name, data
            if sync:
                self._persist(extent)
            return done(extent)

        self._later(APPEND_S, act)

    def sync(self, extents: Sequence[Extent], done: Callable[[AtollError | None], None]) -> None:
        """Move written extents to the machine's disk, after a delay."""

        def act() -> None:
            for extent in extents:
                self._persist(extent)
            done(None)

        self._later(APPEND_S, act)

    def _persist(self, extent: Extent) -> None:
        name, self._disk.extents[extent] = self._unsynced.pop(extent)
        if len(name) > NAME_BYTES:
            self._disk.sums[extent] = name[-NAME_BYTES:]
            assert self._disk.name_in(extent) == name[:FRAGMENT_NAME_BYTES], "the trailer of another fragment"

    def read(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None], *,
        verify: bool = True,
    ) -> None:  # fmt: skip
        """Read the chunk into `buffer`. `done` gets its length, NotFound, or Corrupt if its hash is not `name`."""
        if extent not in self._disk.extents or extent in self._dying:
            return self._later(0.0, lambda: done(NotFound(f"{extent} is gone")))
        self._pins[extent] += 1

        def act() -> None:
            """Unpin the extent, which frees it if it was released, and deliver its bytes or Corrupt."""
            data, found = self._disk.extents[extent], self._disk.name_in(extent)
            if not verify and extent in self._disk.sums:
                chunk, k, index, _ = unpack_trailer(data)
                found = fragment_name(k, index, chunk)
            header = name + self._disk.sums.get(extent, b"")
            self._pins[extent] -= 1
            self._punch(extent)
            if found != name:
                return done(Corrupt(f"{extent} does not hold the chunk"))
            buffer.payload(len(data))[:] = data
            lay_out(buffer.record, header, len(data))
            return done(len(data))

        self._later(READ_S, act)

    def named(self, extent: Extent) -> None:
        """A committed row refers to the extent from now on."""
        assert extent in self._disk.extents, "CHUNK-1: named, but not there"
        self._named.add(extent)

    def abandon(self, extent: Extent) -> None:
        """Free an appended extent that never got a row."""
        assert extent not in self._named, "abandoned, but named"
        if self._unsynced.pop(extent, None) is None:
            self._release(extent)

    def unnamed(self, extent: Extent) -> None:
        """The extent's row was removed: free its bytes once no read uses them."""
        assert extent in self._named, "CHUNK-5: released twice"
        self._named.discard(extent)
        self._release(extent)

    verify = read

    def read_range(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None], wanted: range
    ) -> None:  # fmt: skip
        """As `read`, but all other bytes than the `wanted` ones and a fragment's trailer are spoiled."""

        def read(result: int | AtollError) -> None:
            if isinstance(result, int):
                spoil_around(wanted, name, buffer.payload(result))
            done(result)

        self.read(extent, name, buffer, read)

    def read_unverified(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None]
    ) -> None:
        """As `read`, but of a fragment only the trailer is checked."""
        self.read(extent, name, buffer, done, verify=False)

    def waste(self, done: Callable[[dict[int, int] | AtollError], None]) -> None:
        """Report 1 MiB for every segment of an earlier process that contains bytes without a row."""
        found = {extent.segment: 1 << 20 for extent in self._strays()}
        self._later(READ_S, lambda: done(found))

    def reclaim(
        self, segment: int, buffer: Buffer, named: Callable[[bytes, Extent], bool],
        done: Callable[[int | AtollError], None],
    ) -> None:  # fmt: skip
        """Free the segment's stray extents, except those for which `named(chunk name, extent)` is true. `done` gets the
        number freed."""

        def act() -> None:
            """Release the segment's strays for which `named` is false, and pass their number to `done`."""
            # Real segments do not know which records are named, so fragments depend on `named` alone (FRAG-8).
            fragments = (self._disk.sums.keys() & self._disk.extents.keys()) - self._dying
            found = self._records(segment, sorted({*self._strays(), *fragments}))
            strays = [extent for name, extent in found if not named(name, extent)]
            # A rotten copy is freed under the name that its bytes have now; a rotten fragment has none.
            strays += [
                one for one in self._strays() if one.segment == segment and self._disk.name_in(one) is None
            ]
            for extent in strays:
                self._release(extent)
            done(len(strays))

        self._later(READ_S, act)

    def segments(self) -> list[int]:
        """The segments of earlier processes that still hold bytes, in ascending order."""
        return sorted({extent.segment for extent in self._disk.extents if extent.segment < self._segment})

    def scan(self, segment: int, buffer: Buffer) -> Iterator[tuple[bytes, Extent]]:
        """(name, extent) for each record of the segment that no row names. Empty for this process's own
        segment."""
        yield from self._records(segment, self._strays())

    def _records(self, segment: int, extents: list[Extent]) -> list[tuple[bytes, Extent]]:
        found = [(self._disk.name_in(extent), extent) for extent in extents if extent.segment == segment]
        return [(name, extent) for name, extent in found if name is not None]

    def read_records(
        self, records: Iterator[tuple[bytes, Extent]], most: int,
        done: Callable[[list[tuple[bytes, Extent]] | AtollError], None],
    ) -> None:  # fmt: skip
        """Call `done` with the next records of a `scan`, at most `most`; with an empty list at its end."""
        self._later(READ_S, lambda: done(list(islice(records, most))))

    def adopt(self, extent: Extent) -> None:
        """Record that a row refers to the extent, so that it does not count as a stray."""
        self._named.add(extent)

    def adopted(self, segment: int) -> None:
        """Nothing to do: simulated segments keep no state of adoption. Strays stay until `reclaim`."""

    def _strays(self) -> list[Extent]:
        """Bytes of earlier processes that no row names and that are not released yet. They remain, for example, if a
        crash comes after the bytes were written and before the row was."""
        found = self._disk.extents.keys() - self._named - self._dying
        return sorted(extent for extent in found if extent.segment < self._segment)

    def _release(self, extent: Extent) -> None:
        """Free the bytes of an extent as soon as it is not pinned."""
        self._dying.add(extent)
        self._punch(extent)

    def _punch(self, extent: Extent) -> None:
        """Free the bytes of a released extent if it is not pinned."""
        if extent in self._dying and not self._pins[extent]:
            self._dying.discard(extent)
            self._disk.extents.pop(extent, None)
            self._disk.sums.pop(extent, None)

    def _later(self, delay_s: float, act: Callable[[], None], *, needs_disk: bool = True) -> None:
        """Run `act` after 0.5 to 1.5 times `delay_s`, once the disk spins."""
        spin_up_s = self._machine.traits.motor.wait_s(self._env.loop.time()) if needs_disk else 0.0
        self._env.call_later(spin_up_s + delay_s * (0.5 + self._machine.rng.random()), act)
