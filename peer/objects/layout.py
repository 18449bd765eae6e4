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

from __future__ import annotations

import struct
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, NamedTuple, Protocol

from peer.errors import Corrupt, Invalid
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
"""Name, length and salt of a chunk."""
COVERED = struct.Struct(">32sQ")
"""Name of a manifest, and the number of the object's bytes that are in its chunks."""
PACKED_PIECE = struct.Struct(">32sII16s")
"""Name, length, stored length and salt of a chunk."""
PACKED_COVERED = struct.Struct(">32sQQ")
"""As COVERED, and the stored length of those bytes."""
NO_SALT = bytes(16)
_TAGGED_BIT = 1 << 31
RECENT_BYTES = 8 << 20
PART_LISTS = fields.PART_LISTS.name  # released name


class Form(NamedTuple):
    """How a pair of kinds lists chunks. Every entry begins with a name."""

    in_head: int
    in_manifests: int
    entry_bytes: int
    manifest_entry_bytes: int
    most_in_head: int
    most_manifests: int


_EQUAL = Form(CHUNKS, MANIFEST, NAME_BYTES, NAME_BYTES, CHUNKS_IN_HEAD, MANIFESTS_IN_HEAD)
_SIZED = Form(PIECES, PIECE_MANIFESTS, PIECE.size, COVERED.size, PIECES_IN_HEAD, MANIFESTS_IN_HEAD)
# With twice the manifests, compression does not lower the size of the largest object.
_PACKED = Form(
    PACKED, PACKED_MANIFESTS, PACKED_PIECE.size, PACKED_COVERED.size, PIECES_IN_HEAD, 2 * MANIFESTS_IN_HEAD
)
_FORMS = {kind: form for form in (_EQUAL, _SIZED, _PACKED) for kind in (form.in_head, form.in_manifests)}


def _form_of(kind: int) -> Form:
    if kind not in _FORMS:
        raise Corrupt("an object's head has a kind that this version does not know; upgrade this peer")
    return _FORMS[kind]


def is_sized(kind: int) -> bool:
    """Whether this is PIECES or PIECE_MANIFESTS."""
    return _FORMS.get(kind) is _SIZED


def is_packed(kind: int) -> bool:
    """Whether the chunks of this kind may be compressed. They may also have any size."""
    return _FORMS.get(kind) is _PACKED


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
    saved: int = 0
    """How much shorter than `length` it is once compressed; 0 if it is not."""
    tagged: bool = False

    @property
    def stored(self) -> int:
        """The length of the chunk that `name` names."""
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
    packed: bool = False
    """Whether the list has stored lengths, too."""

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
    """Return the lists of an object's chunks, in order; none if it is empty, or its bytes lie beside its head.
    `chunk_bytes`: the cluster's chunk size. Raises Corrupt for a head that contradicts itself."""
    if head.kind == INLINE or not head.size:
        return []
    form = _form_of(head.kind)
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
    """Return the name of each manifest, and how many bytes it covers. Raises Corrupt."""
    if len(head.names) % _form_of(head.kind).manifest_entry_bytes:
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
    """Return by how many bytes compression has shortened an object or part. Reads no manifest. Raises Corrupt."""
    if not is_packed(kind):
        return 0
    if kind == PACKED:
        return sum((entry[1] & ~_TAGGED_BIT) - entry[2] for entry in _entries(PACKED_PIECE, names))
    return sum(entry[1] - entry[2] for entry in _entries(PACKED_COVERED, names))


def in_manifest(kind: int, chunk_bytes: int) -> int:
    """Return how many chunks a full manifest lists, in an object of this kind (LAYOUT-1)."""
    return chunk_bytes // _form_of(kind).entry_bytes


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
        self, store: Callable[[bytes], Awaitable[bytes]], chunk_bytes: int, *, sized: bool = False, packed: bool = False
    ) -> None:  # fmt: skip
        """`store(data)` stores a manifest as a chunk and returns its name. `sized`: the chunks may have any size, and may be
        encrypted. `packed`: they may also be compressed."""
        self._store = store
        self._chunk_bytes = chunk_bytes
        self._form = _PACKED if packed else _SIZED if sized else _EQUAL
        self._listed = bytearray()
        self._covered = self._saved = 0
        self._manifests = bytearray()

    async def add(
        self, name: bytes, length: int, salt: bytes = NO_SALT, saved: int = 0, tagged: bool = False
    ) -> None:
        """Add the next chunk, as `Piece` describes it. Without `sized` or `packed`, only the name is listed, so all chunks
        but the last must have the full size. A list that becomes full is stored as a manifest. Raises as `store`, and
        Invalid (EntityTooLarge)."""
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
        """Store the last list as a manifest, unless the head can list all chunks itself. Return `kind` and `names` for
        the head. Raises as `add`."""
        if self._form is _PACKED and not self._saved and not self._manifests:
            self._unpack_list()
        form = self._form
        if not self._manifests and len(self._listed) <= form.most_in_head * form.entry_bytes:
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
        """Store the present list as a manifest, and begin a new one. Raises as `add`."""
        form = self._form
        if len(self._manifests) >= form.most_manifests * form.manifest_entry_bytes:
            raise too_large(largest(self._chunk_bytes, form.in_manifests))
        name = await self._store(bytes(self._listed))
        if form is _PACKED:
            self._manifests += PACKED_COVERED.pack(name, self._covered, self._covered - self._saved)
        else:
            self._manifests += COVERED.pack(name, self._covered) if form is _SIZED else name
        self._listed.clear()  # only now: if the manifest cannot be stored, `names` must return what it lists
        self._covered = self._saved = 0

    def names(self) -> list[tuple[bytes, int]]:
        """Return what garbage collection must look at if no head is accepted, as two groups (concatenated names, kind).
        The first has the manifests stored so far. The second, of kind 0, has the chunks added since the last manifest,
        but only as many as a head can list."""
        form = self._form
        loose = bytes(self._listed[: form.most_in_head * form.entry_bytes])
        return [
            (_names(bytes(self._manifests), form.manifest_entry_bytes), form.in_manifests),
            (_names(loose, form.entry_bytes), 0),
        ]


def largest(chunk_bytes: int, kind: int = MANIFEST) -> int:
    """Return the size of the largest object of this kind: the bytes that are listed by as many manifests as a head can
    name."""
    return _form_of(kind).most_manifests * in_manifest(kind, chunk_bytes) * chunk_bytes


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
    parts = fields.PART_LISTS.of(head.more)
    return [names_in_head(head), (parts, 0)] if parts else [names_in_head(head)]


def names_in_head(head: StoredContent) -> tuple[bytes, int]:
    """Return the names of the chunks that hold an object's bytes, or of their manifests; and the head's kind if they are
    manifests, else 0."""
    if head.kind == INLINE:
        return head.names, 0
    form = _form_of(head.kind)
    if head.kind == form.in_head:
        return _names(head.names, form.entry_bytes), 0
    return _names(head.names, form.manifest_entry_bytes), head.kind


def names_in_manifest(kind: int, manifest: bytes) -> bytes:
    """Return the names of the chunks that a manifest lists, 32 bytes each. `kind`: that of the head. Raises Corrupt."""
    return _names(manifest, _form_of(kind).entry_bytes)


def _names(listed: bytes, entry_bytes: int) -> bytes:
    if entry_bytes == NAME_BYTES:
        return listed
    if len(listed) % entry_bytes:
        raise Corrupt("a list of an object's chunks ends within an entry")
    return b"".join(listed[at : at + NAME_BYTES] for at in range(0, len(listed), entry_bytes))
