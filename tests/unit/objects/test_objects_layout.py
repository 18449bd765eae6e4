"""Which chunk holds which bytes of an object, for each kind of head."""

import asyncio
import random
from dataclasses import dataclass

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Corrupt
from peer.objects.heads import (
    CHUNKS,
    CHUNKS_IN_HEAD,
    INLINE,
    MANIFEST,
    PACKED,
    PACKED_MANIFESTS,
    PIECE_MANIFESTS,
    PIECES,
    Head,
)
from peer.objects.layout import (
    COVERED,
    NO_SALT,
    PACKED_PIECE,
    PIECE,
    PIECES_IN_HEAD,
    RECENT_BYTES,
    Lists,
    ManifestCache,
    Piece,
    Pieces,
    in_manifest,
    is_packed,
    largest,
    names_in_head,
    names_in_manifest,
    saved_in,
)
from peer.replication.chunks.rows import split_names
from tests.support.effort import examples

CHUNK = 256  # 8 names or 4 pieces to a manifest
CONTENT = random.Random(14).randbytes(CHUNK * CHUNKS_IN_HEAD * 8)


@dataclass
class Object:
    """A stored object: its head, its chunks and manifests by name, and the lengths of its chunks."""

    head: Head
    kept: dict[bytes, bytes]
    lengths: list[int]

    @property
    def content(self) -> bytes:
        return CONTENT[: self.head.size]

    async def load(self, name: bytes) -> bytes:
        return self.kept[name]

    def pieces(self, start: int = 0, first: int = 0) -> list[Piece]:
        """The pieces of the object from `start` on, found by way of its chunk `first`."""

        async def walk() -> list[Piece]:
            pieces, found = Pieces(self.load, self.head, CHUNK, start, first), []
            while piece := await pieces.next():
                found.append(piece)
            return found

        return asyncio.run(walk())


def stored(lengths: list[int], *, sized: bool) -> Object:
    """Store the beginning of CONTENT in chunks of these lengths. With `sized` the lists hold the lengths, too."""
    kept: dict[bytes, bytes] = {}

    def keep(data: bytes) -> bytes:
        name = blake3(data).digest()
        kept[name] = data
        return name

    entries, at = [], 0
    for length in lengths:
        name = keep(CONTENT[at : at + length])
        entries.append(PIECE.pack(name, length, bytes(16)) if sized else name)
        at += length
    kind = PIECES if sized else CHUNKS
    if len(entries) > (PIECES_IN_HEAD if sized else CHUNKS_IN_HEAD):
        kind = PIECE_MANIFESTS if sized else MANIFEST
        capacity = in_manifest(kind, CHUNK)
        manifests = []
        for first in range(0, len(entries), capacity):
            name = keep(b"".join(entries[first : first + capacity]))
            covered = sum(lengths[first : first + capacity])
            manifests.append(COVERED.pack(name, covered) if sized else name)
        entries = manifests
    head = Head(at, "etag", 0, "x/y", None, b"", kind, b"".join(entries))
    return Object(head, kept, lengths)


@st.composite
def objects(draw: st.DrawFn) -> Object:
    """An object whose chunks are all full but the last, or one whose chunks have any sizes."""
    if draw(st.booleans()):
        count = draw(st.integers(1, 3 * CHUNKS_IN_HEAD))
        return stored([CHUNK] * (count - 1) + [draw(st.integers(1, CHUNK))], sized=False)
    return stored(draw(st.lists(st.integers(1, CHUNK), min_size=1, max_size=150)), sized=True)


@settings(max_examples=examples(150), deadline=None)
@given(objects(), st.data())
def test_reading_from_any_byte_yields_the_remaining_chunks_in_order(one: Object, data: st.DataObject) -> None:
    """Goal: reading from any byte returns all chunks from the one that holds it to the last one, in order, without gaps,
    each with its number."""
    start = data.draw(st.integers(0, one.head.size - 1))
    pieces = one.pieces(start)
    assert pieces[0].start <= start < pieces[0].stop and pieces[-1].stop == one.head.size
    assert [piece.length for piece in pieces] == one.lengths[pieces[0].number :]
    assert [piece.number for piece in pieces] == list(range(pieces[0].number, len(one.lengths)))
    assert [piece.start for piece in pieces[1:]] == [piece.stop for piece in pieces[:-1]]
    read = b"".join(one.kept[piece.name] for piece in pieces)
    assert read == one.content[pieces[0].start :]


@settings(max_examples=examples(100), deadline=None)
@given(objects(), st.data())
def test_reading_from_any_chunk_number_yields_the_remaining_chunks(one: Object, data: st.DataObject) -> None:
    """Goal: reading from any chunk number returns the chunks from there on, and none after the last number."""
    first = data.draw(st.integers(0, len(one.lengths)))
    assert one.pieces(first=first) == one.pieces()[first:]


@settings(max_examples=examples(100), deadline=None)
@given(objects())
def test_the_head_and_its_manifests_name_every_stored_chunk(one: Object) -> None:
    """Goal: the names in the head and its manifests cover every stored chunk and manifest, so that references can be added
    to or dropped from all of them."""
    packed, kind = names_in_head(one.head)
    names = set(split_names(packed))
    if kind:
        names |= {
            listed
            for name in split_names(packed)
            for listed in split_names(names_in_manifest(kind, one.kept[name]))
        }
    assert names == set(one.kept)


@pytest.mark.parametrize("sized", [False, True], ids=["equal", "sized"])
@pytest.mark.parametrize("count", [3, 100], ids=["in the head", "in manifests"])
def test_a_head_whose_chunk_list_is_truncated_raises_corrupt(sized: bool, count: int) -> None:
    """Goal: if an object's lists end before its size, reading it raises Corrupt instead of returning a part as the whole."""
    one = stored([CHUNK] * count, sized=sized)
    entry = {CHUNKS: 32, MANIFEST: 32, PIECES: PIECE.size, PIECE_MANIFESTS: COVERED.size}[one.head.kind]
    for names in (one.head.names[:-entry], one.head.names[:-1]):
        with pytest.raises(Corrupt):
            Object(one.head._replace(names=names), one.kept, []).pieces()


def listed(entries: list[tuple[int, bytes, int]], **form: bool) -> tuple[Object, list[bytes]]:
    """Let `Lists` list chunks of these (length, salt, saved). Return the object, and the names of the chunks."""
    kept: dict[bytes, bytes] = {}
    names = [blake3(b"%d" % at).digest() for at in range(len(entries))]

    async def store(data: bytes) -> bytes:
        assert len(data) <= CHUNK
        kept[blake3(data).digest()] = data
        return blake3(data).digest()

    async def write() -> tuple[int, bytes]:
        lists = Lists(store, CHUNK, **form)
        for name, entry in zip(names, entries, strict=True):
            await lists.add(name, *entry)
        return await lists.end()

    lengths = [length for length, _, _ in entries]
    return Object(
        Head(sum(lengths), "etag", 0, "x/y", None, b"", *asyncio.run(write())), kept, lengths
    ), names


_ENTRIES = st.tuples(
    st.sampled_from([CHUNK, 9]), st.sampled_from([NO_SALT, b"s" * 16]), st.sampled_from([0, 0, 1, 8])
)


@settings(max_examples=examples(150), deadline=None)
@given(st.lists(_ENTRIES, min_size=1, max_size=30))
def test_lists_with_compressed_chunks_keep_every_entry_and_name(
    entries: list[tuple[int, bytes, int]],
) -> None:
    one, names = listed(entries, packed=True)
    assert [(piece.length, piece.salt, piece.saved) for piece in one.pieces()] == entries
    assert [piece.name for piece in one.pieces()] == names
    assert saved_in(one.head.kind, one.head.names) == sum(saved for _, _, saved in entries)
    named, kind = names_in_head(one.head)
    if kind:
        assert split_names(named) == list(one.kept)
        named = b"".join(names_in_manifest(kind, manifest) for manifest in one.kept.values())
    assert split_names(named) == names


@pytest.mark.parametrize(
    ("first", "kind"),
    [
        ((CHUNK, NO_SALT, 0), CHUNKS),
        ((9, NO_SALT, 0), PIECES),
        ((CHUNK, b"s" * 16, 0), PIECES),
        ((CHUNK, NO_SALT, 99), PACKED),
    ],
)
def test_only_a_compressed_chunk_needs_the_new_kind(first: tuple[int, bytes, int], kind: int) -> None:
    assert listed([first, (5, NO_SALT, 0)], packed=True)[0].head.kind == kind
    assert is_packed(kind) == (kind == PACKED)


@pytest.mark.parametrize("chunk_bytes", [64 << 10, 4 << 20])
def test_compression_does_not_lower_the_largest_size(chunk_bytes: int) -> None:
    assert largest(chunk_bytes, PACKED_MANIFESTS) >= largest(chunk_bytes)


@pytest.mark.parametrize(
    ("kind", "names"),
    [
        (PACKED, PACKED_PIECE.pack(bytes(32), 9, 10, NO_SALT)),
        (PACKED, bytes(55)),
        (PACKED_MANIFESTS, bytes(47)),
        (7, bytes(32)),
    ],
    ids=["longer than its content", "cut entry", "cut manifest", "unknown kind"],
)
def test_a_malformed_list_raises_corrupt(kind: int, names: bytes) -> None:
    with pytest.raises(Corrupt):
        Object(Head(9, "etag", 0, "x/y", None, b"", kind, names), {}, []).pieces()


def test_inline_bytes_have_no_chunks() -> None:
    one = Object(Head(5, "etag", 0, "x/y", None, b"", INLINE, b""), {}, [])
    assert one.pieces() == [] and names_in_head(one.head) == (b"", 0)


def test_recent_manifests_are_loaded_once_and_the_least_used_gives_way() -> None:
    loaded: list[bytes] = []

    async def load(name: bytes) -> bytes:
        loaded.append(name)
        await asyncio.sleep(0)
        return name * (RECENT_BYTES // 2)

    async def use() -> None:
        recent = ManifestCache(load)
        await asyncio.gather(recent.load(b"a"), recent.load(b"a"))
        for name in (b"b", b"a", b"c", b"a", b"b"):
            assert (await recent.load(name))[:1] == name

    asyncio.run(use())
    assert loaded == [b"a", b"a", b"b", b"c", b"b"]
