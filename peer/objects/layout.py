"""The layout of an object: which of its bytes lie in which chunk.

A head lists the object's chunks itself, or names manifests: chunks that list chunks. Each of these lists is a `Run`.
The form of a list depends on the `kind` of the head (`heads`):

    CHUNKS, MANIFEST           names; every chunk has the full size except the object's last one
    PIECES, PIECE_MANIFESTS    entries of name, length u32, salt 16; for chunks of any size, and for encrypted ones
    PACKED, PACKED_MANIFESTS   entries of name, length u32, stored length u32, salt 16; a chunk whose stored length is the
                               smaller one is compressed (`compression`)

The top bit of a length marks a chunk that is encrypted with tags (`ciphers`). No length counts the tags.

LAYOUT-1  Every manifest of an object is full except the last one. So the number of a chunk tells which manifest lists it.

All code that needs an object's bytes or the names of its chunks uses this module. `runs_of` and `Run` read no chunk, so the
tools that work on stopped peers' disks use them, too. A running peer reads with `Pieces` and writes with `Lists`.
"""

import struct
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, NamedTuple, Protocol

from atoll.errors import Corrupt, Invalid
from peer.objects import fields
from peer.objects.encryption.ciphers import BucketCipher, tagged_bytes
from peer.objects.heads import (
    CHUNKS,
    CHUNKS_IN_HEAD,
    INLINE,
    MANIFEST,
    NAME_BYTES,
    PACKED,
    PACKED_MANIFESTS,
    PIECE_MANIFESTS,
    PIECES,
    Head,
)
from peer.replication.chunks.rows import split_names

PIECES_IN_HEAD = 40
MANIFESTS_IN_HEAD = 64
PIECE = struct.Struct(">32sI16s")
COVERED = struct.Struct(">32sQ")
"""Name of a manifest, and the number of the object's bytes that are in its chunks."""
PACKED_PIECE = struct.Struct(">32sII16s")
PACKED_COVERED = struct.Struct(">32sQQ")
"""As COVERED, and the stored length of those bytes."""
NO_SALT = bytes(16)
_TAGGED_BIT = 1 << 31
RECENT_BYTES = 8 << 20


class ListFormat(NamedTuple):
    """The list format that two kinds share, one for lists in the head and one for manifests. Entries begin with a name."""

    in_head: int
    in_manifests: int
    entry_bytes: int
    manifest_entry_bytes: int
    max_in_head: int
    max_manifests: int


_EQUAL = ListFormat(CHUNKS, MANIFEST, NAME_BYTES, NAME_BYTES, CHUNKS_IN_HEAD, MANIFESTS_IN_HEAD)
_SIZED = ListFormat(PIECES, PIECE_MANIFESTS, PIECE.size, COVERED.size, PIECES_IN_HEAD, MANIFESTS_IN_HEAD)
# With twice the manifests, compression does not lower the size of the largest object.
_PACKED = ListFormat(
    PACKED, PACKED_MANIFESTS, PACKED_PIECE.size, PACKED_COVERED.size, PIECES_IN_HEAD, 2 * MANIFESTS_IN_HEAD
)
_FORMATS = {kind: form for form in (_EQUAL, _SIZED, _PACKED) for kind in (form.in_head, form.in_manifests)}


def _format_of(kind: int) -> ListFormat:
    if kind not in _FORMATS:
        raise Corrupt("an object's head has a kind that this version does not know; upgrade this peer")
    return _FORMATS[kind]


def is_sized(kind: int) -> bool:
    return _FORMATS.get(kind) is _SIZED


def is_packed(kind: int) -> bool:
    """Whether the chunks of this kind may be compressed. They may also have any size."""
    return _FORMATS.get(kind) is _PACKED


class StoredContent(Protocol):
    """A head or a part's record. `heads` explains `kind` and `names`."""

    @property
    def size(self) -> int: ...

    @property
    def kind(self) -> int: ...

    @property
    def names(self) -> bytes: ...


class Piece(NamedTuple):
    """One chunk of an object. `start` and `stop` are offsets in the object."""

    number: int
    name: bytes
    start: int
    length: int
    salt: bytes = NO_SALT
    saved: int = 0
    """Bytes saved by compression; 0 if the chunk is not compressed."""
    tagged: bool = False

    @property
    def stored(self) -> int:
        return tagged_bytes(self.length - self.saved) if self.tagged else self.length - self.saved

    def decrypt(self, cipher: BucketCipher | None, chunk: memoryview) -> int:
        """Decrypt the chunk in place, if there is a cipher, and return its new length. Raises Corrupt (CRYPT-3)."""
        if cipher is None:
            if self.tagged:
                raise Corrupt("an object's head lists an encrypted chunk, but names no key")
            return len(chunk)
        if not self.tagged:
            cipher.open(chunk, self.salt)
            return len(chunk)
        length = self.length - self.saved
        cipher.open_blocks(chunk, self.salt, length, range(length), self.saved > 0)
        return length

    @property
    def stop(self) -> int:
        return self.start + self.length


class Run(NamedTuple):
    """Consecutive chunks of an object in one list: in the head, or in a manifest."""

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
    packed: bool = False
    """Whether the list has stored lengths, too."""

    @property
    def stop(self) -> int:
        return self.start + self.size

    def pieces(self, listed: bytes, start: int = 0, first: int = 0) -> Iterator[Piece]:
        """Yield the chunks from byte `start` and chunk number `first` on. `listed`: the manifest, or else `self.listed`."""
        if self.chunk_bytes:
            return self._equal(listed, max((start - self.start) // self.chunk_bytes, first - self.first, 0))
        return self._sized(listed, start, first)

    def _equal(self, listed: bytes, skipped: int) -> Iterator[Piece]:
        for at in range(skipped, -(-self.size // self.chunk_bytes)):
            name = listed[at * NAME_BYTES : (at + 1) * NAME_BYTES]
            if len(name) != NAME_BYTES:
                raise Corrupt("an object's head names fewer chunks than its size needs")
            offset = at * self.chunk_bytes
            yield Piece(self.first + at, name, self.start + offset, min(self.chunk_bytes, self.size - offset))

    def _sized(self, listed: bytes, start: int, first: int) -> Iterator[Piece]:
        layout, offset = PACKED_PIECE if self.packed else PIECE, self.start
        for number, entry in enumerate(_entries(layout, listed), self.first):
            length = entry[1] & ~_TAGGED_BIT
            if offset + length > start and number >= first:
                stored = entry[2] if self.packed else length
                if stored > length:
                    raise Corrupt("a chunk of an object is listed as longer than its content")
                yield Piece(number, entry[0], offset, length, entry[-1], length - stored, entry[1] != length)
            offset += length
        if offset != self.stop:
            raise Corrupt("the chunks of an object do not add up to the size in its head")


def _entries(layout: struct.Struct, listed: bytes) -> Iterator[tuple[Any, ...]]:
    if len(listed) % layout.size:
        raise Corrupt("a list of an object's chunks ends within an entry")
    return layout.iter_unpack(listed)


def runs_of(head: StoredContent, chunk_bytes: int) -> list[Run]:
    """Return an object's chunk lists in order; none if it is empty or inline."""
    if head.kind == INLINE or not head.size:
        return []
    form = _format_of(head.kind)
    equal, packed = chunk_bytes if form is _EQUAL else 0, form is _PACKED
    if head.kind == form.in_head:
        return [Run(0, head.size, 0, b"", head.names, equal, packed)]
    capacity = in_manifest(head.kind, chunk_bytes)
    runs, start = [], 0
    for at, (name, size) in enumerate(_manifests(head, chunk_bytes)):
        runs.append(Run(start, size, at * capacity, name, b"", equal, packed))
        start += size
    if start != head.size:
        raise Corrupt("the manifests of an object do not add up to the size in its head")
    return runs


def _manifests(head: StoredContent, chunk_bytes: int) -> list[tuple[bytes, int]]:
    """Return each manifest's name and the number of bytes that it covers."""
    if len(head.names) % _format_of(head.kind).manifest_entry_bytes:
        raise Corrupt("an object's head ends within the name of a manifest")
    if head.kind == MANIFEST:
        covers = in_manifest(MANIFEST, chunk_bytes) * chunk_bytes
        starts = range(0, head.size, covers)
        return [
            (name, min(covers, head.size - start))
            for name, start in zip(split_names(head.names), starts, strict=False)
        ]
    layout = COVERED if head.kind == PIECE_MANIFESTS else PACKED_COVERED
    return [entry[:2] for entry in layout.iter_unpack(head.names)]


def saved_in(kind: int, names: bytes) -> int:
    """Return the bytes saved by compression, without reading any manifest."""
    if not is_packed(kind):
        return 0
    if kind == PACKED:
        return sum((entry[1] & ~_TAGGED_BIT) - entry[2] for entry in _entries(PACKED_PIECE, names))
    return sum(entry[1] - entry[2] for entry in _entries(PACKED_COVERED, names))


def in_manifest(kind: int, chunk_bytes: int) -> int:
    """Return how many chunks a full manifest lists, in an object of this kind (LAYOUT-1)."""
    return chunk_bytes // _format_of(kind).entry_bytes


class Pieces:
    """Walks over the chunks of an object on a running peer. It keeps one list of chunks in memory at a time."""

    def __init__(
        self, load: Callable[[bytes], Awaitable[bytes]], head: StoredContent, chunk_bytes: int,
        start: int = 0, first: int = 0,
    ) -> None:  # fmt: skip
        """Begin at the object's byte `start` and at chunk number `first`."""
        self._load = load
        self._start, self._first = start, first
        self._runs = [run for run in runs_of(head, chunk_bytes) if run.stop > start]
        while len(self._runs) > 1 and self._runs[1].first <= first:
            del self._runs[0]
        self._pieces: Iterator[Piece] = iter(())

    async def next(self) -> Piece | None:
        while (piece := next(self._pieces, None)) is None:
            if not self._runs:
                return None
            run = self._runs.pop(0)
            listed = await self._load(run.manifest) if run.manifest else run.listed
            self._pieces = run.pieces(listed, self._start, self._first)
        return piece


class ManifestCache:
    """An LRU cache of manifests for range reads. It needs no invalidation, because a manifest's name is its hash."""

    def __init__(self, load: Callable[[bytes], Awaitable[bytes]]) -> None:
        self._load = load
        self._cache: OrderedDict[bytes, bytes] = OrderedDict()
        self._bytes = 0

    async def load(self, name: bytes) -> bytes:
        listed = self._cache.get(name) or await self._load(name)
        self._bytes += len(listed) - len(self._cache.pop(name, b""))
        self._cache[name] = listed
        while self._bytes > RECENT_BYTES:
            self._bytes -= len(self._cache.popitem(last=False)[1])
        return listed


class Lists:
    """Collects the chunks of an object, in order, into the lists of its head. Full lists become manifests."""

    def __init__(
        self, store: Callable[[bytes], Awaitable[bytes]], chunk_bytes: int, *, sized: bool = False, packed: bool = False
    ) -> None:  # fmt: skip
        """`sized`: the chunks may have any size, and may be encrypted. `packed`: they may also be compressed."""
        self._store = store
        self._chunk_bytes = chunk_bytes
        self._form = _PACKED if packed else _SIZED if sized else _EQUAL
        self._listed = bytearray()
        self._covered = self._saved = 0
        self._manifests = bytearray()

    async def add(
        self, name: bytes, length: int, salt: bytes = NO_SALT, saved: int = 0, tagged: bool = False
    ) -> None:
        """Add the next `Piece`. Without `sized` or `packed`, all chunks but the last must have the full size."""
        assert not saved or self._form is _PACKED
        self._listed += self._entry(name, length | _TAGGED_BIT * tagged, length - saved, salt)
        self._covered += length
        self._saved += saved
        if len(self._listed) + self._form.entry_bytes > self._chunk_bytes:
            await self._end_manifest()

    def _entry(self, name: bytes, length: int, stored: int, salt: bytes) -> bytes:
        if self._form is _PACKED:
            return PACKED_PIECE.pack(name, length, stored, salt)
        return PIECE.pack(name, length, salt) if self._form is _SIZED else name

    async def end(self) -> tuple[int, bytes]:
        """Store the last manifest, if one is needed. Return the head's `kind` and `names`."""
        if self._form is _PACKED and not self._saved and not self._manifests:
            self._unpack_list()
        form = self._form
        if not self._manifests and len(self._listed) <= form.max_in_head * form.entry_bytes:
            return form.in_head, bytes(self._listed)
        if self._listed:
            await self._end_manifest()
        return form.in_manifests, bytes(self._manifests)

    def _unpack_list(self) -> None:
        """No chunk was compressed, so use the shortest form that holds the list."""
        entries = list(PACKED_PIECE.iter_unpack(self._listed))
        is_full = all(entry[1] == self._chunk_bytes for entry in entries[:-1])
        self._form = _EQUAL if is_full and all(entry[3] == NO_SALT for entry in entries) else _SIZED
        self._listed = bytearray().join(self._entry(*entry) for entry in entries)

    async def _end_manifest(self) -> None:
        form = self._form
        if len(self._manifests) >= form.max_manifests * form.manifest_entry_bytes:
            raise too_large(largest(self._chunk_bytes, form.in_manifests))
        name = await self._store(bytes(self._listed))
        if form is _PACKED:
            self._manifests += PACKED_COVERED.pack(name, self._covered, self._covered - self._saved)
        else:
            self._manifests += COVERED.pack(name, self._covered) if form is _SIZED else name
        self._listed.clear()  # only now: if the manifest cannot be stored, `names` must return what it lists
        self._covered = self._saved = 0

    def names(self) -> list[tuple[bytes, int]]:
        """Return what becomes garbage if no head is accepted, in the form of `named_in`: the manifests so far, and the
        chunks since the last one, but only as many as a head can list."""
        form = self._form
        loose = bytes(self._listed[: form.max_in_head * form.entry_bytes])
        return [
            (_names(bytes(self._manifests), form.manifest_entry_bytes), form.in_manifests),
            (_names(loose, form.entry_bytes), 0),
        ]


def largest(chunk_bytes: int, kind: int = MANIFEST) -> int:
    return _format_of(kind).max_manifests * in_manifest(kind, chunk_bytes) * chunk_bytes


def too_large(limit: int) -> Invalid:
    return Invalid(
        f"an object of this cluster has at most {limit} bytes; split the data into several objects",
        code="EntityTooLarge",
        status=413,
    )


# --- names alone, for references


def named_in(head: Head) -> list[tuple[bytes, int]]:
    """Return the chunks that a head names directly: `names_in_head`, and a second group for its list of parts."""
    parts = fields.PART_LISTS.of(head.more)
    return [names_in_head(head), (parts, 0)] if parts else [names_in_head(head)]


def names_in_head(head: StoredContent) -> tuple[bytes, int]:
    """Return the concatenated names in a head, and its kind if they are manifests, else 0."""
    if head.kind == INLINE:
        return head.names, 0
    form = _format_of(head.kind)
    if head.kind == form.in_head:
        return _names(head.names, form.entry_bytes), 0
    return _names(head.names, form.manifest_entry_bytes), head.kind


def names_in_manifest(kind: int, manifest: bytes) -> bytes:
    return _names(manifest, _format_of(kind).entry_bytes)


def _names(listed: bytes, entry_bytes: int) -> bytes:
    if entry_bytes == NAME_BYTES:
        return listed
    if len(listed) % entry_bytes:
        raise Corrupt("a list of an object's chunks ends within an entry")
    return b"".join(listed[at : at + NAME_BYTES] for at in range(0, len(listed), entry_bytes))
