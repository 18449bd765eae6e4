"""What a chunk, or a fragment of one, looks like on disk.

A record starts at a multiple of 4 KiB: a header of 64 bytes, the payload, zeros to the next multiple. In a **summed** record
the sums of the payload's blocks (`blocks`) stand among these zeros, GAP_BYTES behind the payload.

    offset  bytes
         0      8  magic
         8      2  format: 1 a chunk, 2 a fragment
        10      2  1 if the record is summed, else 0
        12      4  length of the payload
        16     32  hash of the payload: the name of a chunk, the sum of a fragment
        48      8  format 1: zero. Format 2: where the record lies, as segment u32 and page u32
        56      8  BLAKE3 of the 56 bytes before, cut to 8

The payload of format 2 is the fragment and a trailer: chunk name 32 | k u8 | index u8 | chunk length u32.
A name is a BLAKE3. A sum is that, too, or 16 zeros and an XXH3-128; so each sum tells how it is checked.

All integers are little-endian. The headers make a segment readable without rows.

A record's **name** is that of its chunk (32 bytes), or of its fragment (k | index | chunk name, 34 bytes). Only the header's
format marks a fragment: a client may upload a chunk whose bytes are the payload of one. And as anybody can compute
a sum, a scan believes a fragment only where its header says that it lies, and so not within a client's damaged chunk.
"""

import struct
from dataclasses import dataclass
from typing import NamedTuple

from blake3 import blake3
from xxhash import xxh3_128

from peer.base.buffers import HEADER_BYTES, PAGE_BYTES, Buffer
from peer.base.erasure import fragment_bytes
from peer.storage.blocks import BLOCK_BYTES, SUM_BYTES, sums_bytes, sums_of

MAGIC = b"ATOLLCHK"
FORMAT = 1
FRAGMENT_FORMAT = 2
NAME_BYTES = 32
FRAGMENT_NAME_BYTES = 34
GAP_BYTES = 1024
"""A chunk may be encoded from the buffer from which its copy is being written. Its last fragment then ends with up to so
many zeros behind the payload, so the sums must not lie there."""

_HEADER = struct.Struct("<8sHHI32s8s")
_XXH3 = bytes(16)
_SUMMED = b"\1\0"
_SUMMED_BIT = 1 << 31  # of the length in an encoded extent
_PLACE = struct.Struct("<II")
_EXTENT = struct.Struct("<IQI")
EXTENT_BYTES = _EXTENT.size
_TRAILER = struct.Struct("<32sBBI")
TRAILER_BYTES = _TRAILER.size


class Trailer(NamedTuple):
    """Which fragment a payload is. `name` and `length` are those of the whole chunk."""

    name: bytes
    k: int
    seat: int
    length: int


@dataclass(frozen=True, slots=True, order=True)
class Extent:
    """Where a record lies: segment id, byte offset of its header, and the length of its payload."""

    segment: int
    offset: int
    length: int
    summed: bool = False

    @property
    def record_bytes(self) -> int:
        """Bytes the record occupies, header, sums and padding included."""
        return record_bytes(self.length, self.summed)

    @property
    def end(self) -> int:
        """Offset of the first byte behind the record."""
        return self.offset + record_bytes(self.length, self.summed)

    def encode(self) -> bytes:
        """Encode as the EXTENT_BYTES (16) that rows store."""
        return _EXTENT.pack(self.segment, self.offset, self.length | _SUMMED_BIT * self.summed)

    @staticmethod
    def decode(data: bytes) -> Extent:
        """Decode what `encode` returned. Raises ValueError for a wrong length, or an offset that is no multiple of
        4 KiB."""
        if len(data) != EXTENT_BYTES:
            raise ValueError(f"an extent has {EXTENT_BYTES} bytes, not {len(data)}")
        segment, offset, length = _EXTENT.unpack(data)
        if offset % PAGE_BYTES:
            raise ValueError(f"extent at {offset}, which is not a multiple of {PAGE_BYTES}")
        return Extent(segment, offset, length & ~_SUMMED_BIT, length >= _SUMMED_BIT)


def record_bytes(length: int, summed: bool = False) -> int:
    """Bytes of a record whose payload has `length` bytes."""
    used = HEADER_BYTES + length + (GAP_BYTES + sums_bytes(length) if summed else 0)
    return -(-used // PAGE_BYTES) * PAGE_BYTES


def extent_of(header: bytes | memoryview, segment: int, offset: int, size: int) -> Extent | None:
    """The extent that a header at this place claims; None if the header is not intact, or the payload would end behind the
    file's `size`. A record whose sums were cut off counts as one without."""
    found = any_header(header)
    if found is None or offset + HEADER_BYTES + found[2] > size:
        return None
    fits = offset + record_bytes(found[2], summed=True) < size + PAGE_BYTES
    return Extent(segment, offset, found[2], fits and header[10:12] == _SUMMED)


def pack_header(name: bytes, length: int, at: Extent | None = None) -> bytes:
    """The 64 bytes in front of a payload. `name` is that of a chunk, or that of a fragment followed by its sum.
    A scan finds a fragment only `at` its extent, which also says whether the record is summed."""
    assert len(name) in (NAME_BYTES, FRAGMENT_NAME_BYTES + NAME_BYTES)
    fmt = FORMAT if len(name) == NAME_BYTES else FRAGMENT_FORMAT
    place = b"" if fmt == FORMAT or at is None else _place(at)
    head = _HEADER.pack(MAGIC, fmt, at is not None and at.summed, length, name[-NAME_BYTES:], place)
    return head + blake3(head).digest(8)


def any_header(data: bytes | memoryview) -> tuple[int, bytes, int] | None:
    """Return (format, hash, payload length), or None if these 64 bytes are not an intact header of a known format."""
    head = bytes(data[: _HEADER.size])
    if head[:8] != MAGIC or bytes(data[_HEADER.size : HEADER_BYTES]) != blake3(head).digest(8):
        return None
    _, fmt, _, length, name, _ = _HEADER.unpack(head)
    known = fmt == FORMAT or (fmt == FRAGMENT_FORMAT and length >= TRAILER_BYTES)
    return (fmt, name, length) if known else None


def verified_name(record: memoryview, length: int) -> bytes | None:
    """The name of the record that begins `record`; None unless it is intact and its payload has `length` bytes."""
    header, payload = any_header(record[:HEADER_BYTES]), record[HEADER_BYTES : HEADER_BYTES + length]
    if header is None or header[2] != length or len(payload) != length:
        return None
    if header[0] == FORMAT:
        return header[1] if payload_name(payload) == header[1] else None
    if not has_sum(payload, header[1]):
        return None
    name, k, index, _ = unpack_trailer(payload)
    return bytes((k, index)) + name


def claimed_name(record: memoryview, length: int) -> bytes | None:
    """As `verified_name` for a fragment, but by its header and trailer alone: its sum is not checked."""
    header = any_header(record[:HEADER_BYTES])
    if header is None or (header[0], header[2]) != (FRAGMENT_FORMAT, length):
        return None
    name, k, index, whole = unpack_trailer(record[: HEADER_BYTES + length])
    return bytes((k, index)) + name if k and fragment_bytes(whole, k) == length - TRAILER_BYTES else None


def found_name(record: memoryview, at: Extent) -> bytes | None:
    """As `verified_name`, for a record that a scan has met, and for which no row vouches."""
    name = verified_name(record, at.length)
    return name if name is None or len(name) == NAME_BYTES or record[48:56] == _place(at) else None


def _place(at: Extent) -> bytes:
    return _PLACE.pack(at.segment, at.offset // PAGE_BYTES)


def sum_in(buffer: Buffer) -> bytes:
    """The sum of the fragment whose record was read into `buffer`."""
    return bytes(buffer.record[16 : 16 + NAME_BYTES])


def pack_trailer(name: bytes, k: int, index: int, length: int) -> bytes:
    """The bytes behind fragment `index` of the chunk with this name and length."""
    return _TRAILER.pack(name, k, index, length)


def unpack_trailer(payload: bytes | memoryview) -> Trailer:
    """The trailer at the end of a fragment's payload."""
    return Trailer(*_TRAILER.unpack(payload[-TRAILER_BYTES:]))


def fragment_sum(fragment: bytes | memoryview, trailer: bytes, *, xxh3: bool = False) -> bytes:
    """The sum of a fragment whose trailer lies elsewhere. `xxh3` needs format level 15."""
    if not xxh3:
        return blake3(fragment).update(trailer).digest()
    hasher = xxh3_128(fragment)
    hasher.update(trailer)
    return _XXH3 + hasher.digest()


def has_sum(payload: bytes | memoryview, total: bytes, trailer: bytes = b"") -> bool:
    """Whether a fragment has this sum, of either kind. Its trailer is given, or ends `payload`."""
    return fragment_sum(payload, trailer, xxh3=total.startswith(_XXH3)) == total


def described(name: bytes) -> str:
    """A record's name, for messages."""
    if len(name) == NAME_BYTES:
        return f"chunk {name.hex()}"
    return f"fragment {name[1]} (k = {name[0]}) of chunk {name[2:].hex()}"


def lay_out(record: memoryview, name: bytes, length: int, at: Extent | None = None) -> memoryview:
    """Write the header, the sums and the padding around a payload that is already in `record`. Return the part of `record`
    to write to disk. `name` and `at` as in `pack_header`."""
    summed = at is not None and at.summed
    total, end = record_bytes(length, summed), HEADER_BYTES + length
    tail = b""
    if summed:
        xxh3 = name.startswith(_XXH3, FRAGMENT_NAME_BYTES)
        tail = bytes(GAP_BYTES) + _sums(record, name[:FRAGMENT_NAME_BYTES], length, range(length), xxh3)
    record[:HEADER_BYTES] = pack_header(name, length, at)
    record[end:total] = tail.ljust(total - end, b"\0")
    return record[:total]


def parts_for(blocks: range, name: bytes, length: int) -> tuple[slice, slice]:
    """The two parts of a summed record that `sums_fit` needs: the blocks, and a fragment's trailer and the sums."""
    end = HEADER_BYTES + length
    tail = end - TRAILER_BYTES if len(name) > NAME_BYTES else end + GAP_BYTES
    data = slice(HEADER_BYTES + blocks.start, HEADER_BYTES + blocks.stop)
    return data, slice(tail, end + GAP_BYTES + sums_bytes(length))


def sums_fit(record: memoryview, name: bytes, length: int, blocks: range) -> bool:
    """Whether these whole blocks of a summed record, and a fragment's trailer, are what was written (RANGE-1)."""
    at = HEADER_BYTES + length + GAP_BYTES + blocks.start // BLOCK_BYTES * SUM_BYTES
    stored = record[at : at + sums_bytes(len(blocks))]
    kinds = (False,) if len(name) == NAME_BYTES else (True, False)  # the header would tell, but cost a seek
    return any(stored == _sums(record, name, length, blocks, xxh3) for xxh3 in kinds)


def range_sum(name: bytes, length: int, data: memoryview, wanted: range) -> bytes:
    """The one sum with which the `wanted` bytes of a record travel to another peer. `length` is that of the chunk."""
    return sums_of(name + b"%d" % length, data, wanted.start, len(wanted))


def _sums(record: memoryview, name: bytes, length: int, blocks: range, xxh3: bool) -> bytes:
    payload = record[HEADER_BYTES : HEADER_BYTES + length]
    trailer = bytes(payload[-TRAILER_BYTES:]) if len(name) > NAME_BYTES else b""
    return sums_of(name + trailer, payload[blocks.start : blocks.stop], blocks.start, xxh3=xxh3)


def payload_name(payload: memoryview) -> bytes:
    """Return the BLAKE3 hash that names a chunk. Releases the interpreter lock unless the payload is small."""
    return blake3(payload).digest()
