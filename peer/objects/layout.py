"""The layout of an object: which of its bytes lie in which chunk.

A head lists the object's chunks itself, or names manifests: chunks that list chunks. Each of these lists is a `Run`.
The form of a list depends on the `kind` of the head (`heads`):

    CHUNKS, MANIFEST           names; every chunk has the full size except the object's last one
    PIECES, PIECE_MANIFESTS    entries of name, length u32, salt 16; for chunks of any size, and for encrypted ones

LAYOUT-1  Every manifest of an object is full except the last one. So the number of a chunk tells which manifest lists it.

All code that needs an object's bytes or the names of its chunks uses this module. `runs_of` and `Run` read no chunk, so the
tools that work on stopped peers' disks use them, too. A running peer reads with `Pieces` and writes with `Lists`.
"""

from __future__ import annotations

import struct
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple, Protocol

from peer.errors import Corrupt, Invalid
from peer.objects.heads import (
    CHUNKS,
    CHUNKS_IN_HEAD,
    INLINE,
    MANIFEST,
    NAME_BYTES,
    PIECE_MANIFESTS,
    PIECES,
    Head,
)
from peer.replication.chunks.rows import split_names

PIECES_IN_HEAD = 40
MANIFESTS_IN_HEAD = 64
PIECE = struct.Struct(">32sI16s")
"""Name, length and salt of a chunk."""
COVERED = struct.Struct(">32sQ")
"""Name of a manifest, and the number of the object's bytes that are in its chunks."""
NO_SALT = bytes(16)
RECENT_BYTES = 8 << 20


PART_LISTS = "part_lists"
"""The optional field of a head that names the chunks which hold the list of its upload's parts
(`peer.objects.multipart.parts`)."""


class StoredContent(Protocol):
    """A record that says where bytes lie: the head of an object, or the record of a part."""

    @property
    def size(self) -> int:
        """The length of the object or part, in bytes."""

    @property
    def kind(self) -> int:
        """Where the bytes lie, and so which form `names` has: INLINE, CHUNKS or another kind of `heads`."""

    @property
    def names(self) -> bytes:
        """The encoded list of the chunks, or of their manifests."""


class Piece(NamedTuple):
    """One chunk of an object. `start` and `stop` are offsets in the object."""

    number: int
    name: bytes
    start: int
    length: int
    salt: bytes = NO_SALT

    @property
    def stop(self) -> int:
        """The offset in the object just after this chunk."""
        return self.start + self.length


class Run(NamedTuple):
    """Consecutive chunks of an object that stand in one list: in the head, or in a manifest."""

    start: int
    size: int
    """Bytes of the object that these chunks hold, from the offset `start` on."""
    first: int
    """Number of the first chunk."""
    manifest: bytes
    """Name of the chunk that holds the list; b"" if the list is `listed`."""
    listed: bytes
    chunk_bytes: int
    """The size of every chunk except the object's last one; 0 if the list has the sizes."""

    @property
    def stop(self) -> int:
        """The offset in the object just after these chunks."""
        return self.start + self.size

    def pieces(self, listed: bytes, start: int = 0, first: int = 0) -> Iterator[Piece]:
        """Yield this run's chunks, except those that end before the object's byte `start` or have a number below
        `first`. `listed`: the content of the run's manifest, or `self.listed` if it has none. The iterator raises
        Corrupt when it finds that the list is too short, or that its sizes do not add up to the run's."""
        if self.chunk_bytes:
            return self._equal(listed, max((start - self.start) // self.chunk_bytes, first - self.first, 0))
        return self._sized(listed, start, first)

    def _equal(self, listed: bytes, skipped: int) -> Iterator[Piece]:
        """Yield chunks from a list of names, except the first `skipped`. Raises Corrupt if there are too few."""
        for at in range(skipped, -(-self.size // self.chunk_bytes)):
            name = listed[at * NAME_BYTES : (at + 1) * NAME_BYTES]
            if len(name) != NAME_BYTES:
                raise Corrupt("an object's head names fewer chunks than its size needs")
            offset = at * self.chunk_bytes
            yield Piece(self.first + at, name, self.start + offset, min(self.chunk_bytes, self.size - offset))

    def _sized(self, listed: bytes, start: int, first: int) -> Iterator[Piece]:
        """Yield chunks from a list of entries with sizes. Skip those that end before the object's byte `start` or have
        a number below `first`. Raises Corrupt if the list ends within an entry, or, after the last chunk, if the sizes
        do not add up to the run's."""
        if len(listed) % PIECE.size:
            raise Corrupt("a list of an object's chunks ends within an entry")
        offset = self.start
        for number, (name, length, salt) in enumerate(PIECE.iter_unpack(listed), self.first):
            if offset + length > start and number >= first:
                yield Piece(number, name, offset, length, salt)
            offset += length
        if offset != self.stop:
            raise Corrupt("the chunks of an object do not add up to the size in its head")


def runs_of(head: StoredContent, chunk_bytes: int) -> list[Run]:
    """Return the lists of an object's chunks, in order; none if it is empty, or its bytes lie beside its head.
    `chunk_bytes`: the cluster's chunk size. Raises Corrupt for a head that contradicts itself."""
    if head.kind == INLINE or not head.size:
        return []
    equal = 0 if head.kind in (PIECES, PIECE_MANIFESTS) else chunk_bytes
    manifests = _manifests(head, chunk_bytes)
    if manifests is None:
        return [Run(0, head.size, 0, b"", head.names, equal)]
    capacity = in_manifest(head.kind, chunk_bytes)
    runs, start = [], 0
    for at, (name, size) in enumerate(manifests):
        runs.append(Run(start, size, at * capacity, name, b"", equal))
        start += size
    if start != head.size:
        raise Corrupt("the manifests of an object do not add up to the size in its head")
    return runs


def _manifests(head: StoredContent, chunk_bytes: int) -> list[tuple[bytes, int]] | None:
    """Return the name of each manifest, and how many bytes it covers; None if the head lists chunks. Raises Corrupt."""
    if head.kind not in (MANIFEST, PIECE_MANIFESTS):
        return None
    if len(head.names) % (NAME_BYTES if head.kind == MANIFEST else COVERED.size):
        raise Corrupt("an object's head ends within the name of a manifest")
    if head.kind == MANIFEST:
        covers = in_manifest(MANIFEST, chunk_bytes) * chunk_bytes
        starts = range(0, head.size, covers)
        return [
            (name, min(covers, head.size - start))
            for name, start in zip(split_names(head.names), starts, strict=False)
        ]
    return list(COVERED.iter_unpack(head.names))


def in_manifest(kind: int, chunk_bytes: int) -> int:
    """Return how many chunks a full manifest lists, in an object of this kind (LAYOUT-1)."""
    return chunk_bytes // (NAME_BYTES if kind == MANIFEST else PIECE.size)


class Pieces:
    """Walks over the chunks of an object on a running peer. It keeps one list of chunks in memory at a time."""

    def __init__(
        self, load: Callable[[bytes], Awaitable[bytes]], head: StoredContent, chunk_bytes: int,
        start: int = 0, first: int = 0,
    ) -> None:  # fmt: skip
        """`load(name)` reads a chunk. Chunks that end before the object's byte `start`, or have a number below `first`,
        are skipped. Raises as `runs_of`."""
        self._load = load
        self._start, self._first = start, first
        self._runs = [run for run in runs_of(head, chunk_bytes) if run.stop > start]
        while len(self._runs) > 1 and self._runs[1].first <= first:
            del self._runs[0]
        self._here: Iterator[Piece] = iter(())

    async def next(self) -> Piece | None:
        """Return the next chunk, None after the last one. Raises Corrupt, and what `load` raises."""
        while (piece := next(self._here, None)) is None:
            if not self._runs:
                return None
            run = self._runs.pop(0)
            listed = await self._load(run.manifest) if run.manifest else run.listed
            self._here = run.pieces(listed, self._start, self._first)
        return piece


class RecentManifests:
    """The manifests that were used last, up to RECENT_BYTES, so that each range of a large object need not read its list
    again. A manifest never changes, as its name is its hash."""

    def __init__(self, load: Callable[[bytes], Awaitable[bytes]]) -> None:
        self._load = load
        self._kept: OrderedDict[bytes, bytes] = OrderedDict()
        self._bytes = 0

    async def load(self, name: bytes) -> bytes:
        """Return the content of a manifest. Raises as `load` of the constructor."""
        listed = self._kept.get(name) or await self._load(name)
        self._bytes += len(listed) - len(self._kept.pop(name, b""))
        self._kept[name] = listed
        while self._bytes > RECENT_BYTES:
            self._bytes -= len(self._kept.popitem(last=False)[1])
        return listed


class Lists:
    """Collects the chunks of an object, in order, into the lists of its head. Full lists become manifests."""

    def __init__(
        self, store: Callable[[bytes], Awaitable[bytes]], chunk_bytes: int, *, sized: bool = False
    ) -> None:
        """`store(data)` stores a manifest as a chunk and returns its name. `sized`: the chunks may have any size, and may be
        encrypted."""
        self._store = store
        self._sized = sized
        self._chunk_bytes = chunk_bytes
        self._most = (PIECES_IN_HEAD * PIECE.size) if sized else (CHUNKS_IN_HEAD * NAME_BYTES)
        self._manifest = PIECE_MANIFESTS if sized else MANIFEST
        self._full = in_manifest(self._manifest, chunk_bytes) * (PIECE.size if sized else NAME_BYTES)
        self._listed = bytearray()
        self._covered = 0
        self._manifests = bytearray()
        self._count = 0

    async def add(self, name: bytes, length: int, salt: bytes = NO_SALT) -> None:
        """Add the next chunk, with its salt if it is encrypted. Without `sized`, only the name is listed, so all chunks
        but the last must have the full size. A list that becomes full is stored as a manifest. Raises as `store`, and
        Invalid (EntityTooLarge)."""
        self._listed += PIECE.pack(name, length, salt) if self._sized else name
        self._covered += length
        if len(self._listed) >= self._full:
            await self._end_manifest()

    async def end(self) -> tuple[int, bytes]:
        """Store the last list as a manifest, unless the head can list all chunks itself. Return `kind` and `names` for
        the head. Raises as `add`."""
        if not self._manifests and len(self._listed) <= self._most:
            return PIECES if self._sized else CHUNKS, bytes(self._listed)
        if self._listed:
            await self._end_manifest()
        return self._manifest, bytes(self._manifests)

    async def _end_manifest(self) -> None:
        """Store the present list as a manifest, and begin a new one. Raises as `add`."""
        if self._count >= MANIFESTS_IN_HEAD:
            raise too_large(largest(self._chunk_bytes, self._manifest))
        name = await self._store(bytes(self._listed))
        self._manifests += COVERED.pack(name, self._covered) if self._sized else name
        self._count += 1
        self._listed.clear()  # only now: if the manifest cannot be stored, `names` must return what it lists
        self._covered = 0

    def names(self) -> list[tuple[bytes, int]]:
        """Return what garbage collection must look at if no head is accepted, as two groups (concatenated names, kind).
        The first has the manifests stored so far. The second, of kind 0, has the chunks added since the last manifest,
        but only as many as a head can list."""
        manifests = Head(0, "", 0, "", None, b"", self._manifest, bytes(self._manifests))
        loose = Head(
            0, "", 0, "", None, b"", PIECES if self._sized else CHUNKS, bytes(self._listed[: self._most])
        )
        return [names_in_head(manifests), names_in_head(loose)]


def largest(chunk_bytes: int, kind: int = MANIFEST) -> int:
    """Return the size of the largest object of this kind: the bytes that are listed by as many manifests as a head can
    name."""
    return MANIFESTS_IN_HEAD * in_manifest(kind, chunk_bytes) * chunk_bytes


def too_large(most: int) -> Invalid:
    """The error (413) for an object above the limit of `most` bytes."""
    return Invalid(
        f"an object of this cluster has at most {most} bytes; split the data into several objects",
        code="EntityTooLarge",
        status=413,
    )


# --- names alone, for references


def named_in(head: Head) -> list[tuple[bytes, int]]:
    """Return the names of the chunks that a head names directly, as groups (concatenated names, kind). The kind is the
    head's if the chunks are manifests, otherwise 0. Chunks that hold the object's list of parts are a second group."""
    parts: bytes = (head.more or {}).get(PART_LISTS, b"")
    return [names_in_head(head), (parts, 0)] if parts else [names_in_head(head)]


def names_in_head(head: StoredContent) -> tuple[bytes, int]:
    """Return the names of the chunks that hold an object's bytes, or of their manifests; and the head's kind if they are
    manifests, else 0."""
    if head.kind == PIECES:
        return b"".join(name for name, _, _ in PIECE.iter_unpack(head.names)), 0
    if head.kind == PIECE_MANIFESTS:
        return b"".join(name for name, _ in COVERED.iter_unpack(head.names)), PIECE_MANIFESTS
    return head.names, MANIFEST if head.kind == MANIFEST else 0


def names_in_manifest(kind: int, manifest: bytes) -> bytes:
    """Return the names of the chunks that a manifest lists, 32 bytes each. `kind`: that of the head. Raises Corrupt."""
    if kind == MANIFEST:
        return manifest
    if len(manifest) % PIECE.size:
        raise Corrupt("a manifest ends within an entry")
    return b"".join(name for name, _, _ in PIECE.iter_unpack(manifest))
