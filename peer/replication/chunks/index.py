"""The index of where a peer's chunks are on its disk. `store` and `damage` share it."""

from collections.abc import Callable, Sequence
from typing import Protocol

from atoll.errors import AtollError, Corrupt
from peer.base.buffers import Buffer
from peer.replication.chunks.rows import LIVE, LOST, Tables, chunk_key, decode_chunk_row
from peer.replication.chunks.unsynced import Ended
from peer.replication.env import Ring, RowStore, Write
from peer.storage.records import Extent

_COUNTS = ("stored", "referenced", "quarantined", "duplicates", "lost", "dropped", "removed", "removed_bytes")


class Disk(Protocol):
    """One peer's chunk files, as the event loop uses them. Nothing blocks, and every `done` runs on the loop.
    `peer.storage.chunkfiles` describes `named`, `abandon` and `unnamed`."""

    def name_of(self, buffer: Buffer, length: int, done: Callable[[bytes], None]) -> None:
        """Pass the payload's hash, which is the chunk's name, to `done`, possibly before this returns."""

    def append(
        self, buffer: Buffer, length: int, name: bytes, done: Callable[[Extent | AtollError], None], *,
        leeway: float = 0, sync: bool = True,
    ) -> None:  # fmt: skip
        """Write the payload; `done` gets its extent once it is synced, or an error. `named` or `abandon` must follow
        for the extent. A fragment's `name` is followed by its checksum. `leeway` is the share of the free-space floor that
        may be used (SEG-11). Without `sync`, `done` is called after the write, and `Disk.sync` must precede `named`."""

    def sync(self, extents: Sequence[Extent], done: Ended) -> None:
        """Sync written extents. `done` is called after this has returned; with an error only if the process is ending."""

    def read(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None]
    ) -> None:
        """Read the chunk into `buffer` and check it against `name`. `done` gets its length, or an error."""

    def read_range(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None], wanted: range
    ) -> None:  # fmt: skip
        """Like `read`, but only the `wanted` bytes of the payload, and a fragment's trailer, must be read and checked."""

    def read_unverified(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None]
    ) -> None:
        """Like `read`, but a fragment's bytes need not be checked."""

    def peek(self, extent: Extent, name: bytes, buffer: Buffer, wanted: range | None) -> bool:
        """Read and verify a small copy, or a small range of one, if that needs no disk. Return whether it did."""

    @property
    def is_cold(self) -> bool:
        """Whether large reads miss the page cache at present."""

    def named(self, extent: Extent) -> None:
        """Note that the row that names the extent is durable."""

    def abandon(self, extent: Extent) -> None:
        """Note that no row will name this appended extent, so its space can be freed."""

    def unnamed(self, extent: Extent) -> None:
        """Note that the row no longer names the extent, durably. Its space is freed once no reader needs it."""


class ChunkIndex:
    """The state and extent of each chunk. Puts wait while a commit has the chunk's row locked (CHUNK-2, CHUNK-7)."""

    def __init__(self, rows: RowStore, ring: Ring, tables: Tables) -> None:
        self.tables = tables
        self.name_end = tables.name_end
        """A reference's key is the chunk's key, of this length, followed by the attempt."""
        self.on_change: list[Callable[[bytes], None]] = []
        """Called with a chunk's key when the chunk is stored again or quarantined, or when references to it are
        deleted and `before_drop` is not called. `Damage.lost` and `found_again` do not call it."""
        self.on_write: list[Callable[[str, bytes], None]] = []
        """Called after a commit with a row whose status as garbage may have changed: a reference that was written, or a
        chunk that lost a reference, was adopted or was deleted."""
        self.on_touch: list[Callable[[bytes, bool], None]] = []
        """Called with (chunk key, whether it gained a reference) after a commit that wrote or dropped references."""
        self.before_change: list[Callable[[bytes], None]] = []
        """Called with a chunk's key before a commit is queued that replaces or deletes its row. May raise like `find`."""
        self.beside_chunk: list[Callable[[Extent], list[Write]]] = []
        """Each returns further writes for the commit of a row that names this new extent. May raise like `find`."""
        self.is_gone: Callable[[Extent], bool] | None = None
        """Whether an extent's bytes are known to be missing, so that its chunk is lost. If None, the rows alone decide."""
        self.damaged = 0
        """The number of chunks whose bytes are lost or quarantined on this peer and have not been stored again."""
        self.held_bytes = 0
        """The total payload size of the extents that this store's rows name. Too low until startup has counted them."""
        self.counts = dict.fromkeys(_COUNTS, 0)
        self.changes = 0
        """Grows with each commit that adds or deletes references, or adds a chunk."""
        self._rows = rows
        self._ring = ring
        self._committing: dict[bytes, list[Callable[[], None]]] = {}
        """Callbacks that wait for the commit of a chunk's row, by chunk name."""
        self._releasing: dict[bytes, Extent] = {}
        """The extent to release after that commit, by chunk name."""

    def note_change(self, key: bytes) -> None:
        for listener in self.on_change:
            listener(key)

    def announce_change(self, key: bytes) -> None:
        """May raise like `find`."""
        for listener in self.before_change:
            listener(key)

    def note_write(self, table: str, key: bytes) -> None:
        for listener in self.on_write:
            listener(table, key)

    def note_touch(self, key: bytes, has_gained: bool) -> None:
        for listener in self.on_touch:
            listener(key, has_gained)

    def writes_beside(self, extent: Extent) -> list[Write]:
        return [write for source in self.beside_chunk for write in source(extent)]

    def find(self, name: bytes) -> Extent | None:
        """The extent that a chunk's durable row names; None if this peer does not hold the chunk, its row fails its
        checksum, or its bytes are lost or quarantined. Raises Corrupt or Unavailable if the rows cannot be read."""
        state, extent = self.state_of(name)
        return extent if state == LIVE else None

    def key_of(self, name: bytes) -> bytes:
        return chunk_key(name, self._ring.epoch.partition_power)

    def state_of(self, name: bytes) -> tuple[int, Extent | None]:
        """The (state, extent) in a chunk's row; (0, None) if there is no row or it fails its checksum. Raises Corrupt
        or Unavailable if the rows cannot be read."""
        key = self.key_of(name)
        return self._state(key, self._rows.get(self.tables.chunks, key))

    def _state(self, key: bytes, row: bytes | None) -> tuple[int, Extent | None]:
        if row is None:
            return 0, None
        try:
            state, extent = decode_chunk_row(key, row)
        except Corrupt:
            return 0, None
        is_gone = self.is_gone
        return LOST if is_gone is not None and is_gone(extent) else state, extent

    def _live(self, chunks: list[bytes]) -> set[bytes]:
        """Return those of these ascending keys whose chunks are live. One scan is twice as fast as a lookup per key."""
        if not chunks:
            return set()
        rows = dict(self._rows.scan(self.tables.chunks, chunks[0], chunks[-1] + b"\0", 2 * len(chunks)))
        return {  # rows without references may have ended the scan early
            key
            for key in chunks
            if self._state(key, rows.get(key) or self._rows.get(self.tables.chunks, key))[0] == LIVE
        }

    def is_locked(self, name: bytes) -> bool:
        return name in self._committing

    def lock(self, name: bytes, releasing: Extent | None = None) -> None:
        """Lock a chunk's row before its commit is queued. `releasing` is the extent to release afterwards (CHUNK-5)."""
        self._committing[name] = []
        if releasing is not None:
            self._releasing[name] = releasing

    def unlock(self, name: bytes) -> None:
        self._releasing.pop(name, None)
        for resume in self._committing.pop(name, ()):
            resume()
