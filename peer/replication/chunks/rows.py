"""How the rows of chunks, and of references to them, are encoded. Each has a checksum that also covers its key.

chunks: key partition u16 | name 32;            crc32 u32 | version u8 | state u8 | extent 16
refs:   key partition u16 | name 32 | attempt;  crc32 u32 | back pointer, the row key of the head that names the attempt

The tables `fragments` and `fragment_refs` have the same rows. There a name has 34 bytes: k u8 | index u8 | chunk name.

FRAG-8  Copies and fragments share the segments. So any check for extents in use must read the rows of both kinds, or
    it would punch holes into fragments.
"""

import contextlib
import zlib
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from atoll.errors import Corrupt
from peer.replication.env import RowStore, all_rows
from peer.storage.records import FRAGMENT_NAME_BYTES, NAME_BYTES, Extent
from ring.hashing import partition_of

LIVE, QUARANTINED, LOST = 1, 2, 3
ROWS_PER_PAGE = 2000
NAME_END = 34
"""A reference's key is the chunk's key, of this length, followed by the attempt."""
KEYS_END = b"\xff" * 80
"""Greater than the key of every chunk, fragment and reference."""
_ROW_VERSION = 1


class Tables(NamedTuple):
    """The tables for one kind of record, and the length of a record's row key."""

    chunks: str
    refs: str
    name_end: int


COPIES = Tables("chunks", "refs", NAME_END)
FRAGMENTS = Tables("fragments", "fragment_refs", 2 + FRAGMENT_NAME_BYTES)
BOTH = (COPIES, FRAGMENTS)


def tables_of(name: bytes) -> Tables:
    return COPIES if len(name) == NAME_BYTES else FRAGMENTS


def chunk_key(name: bytes, partition_power: int) -> bytes:
    """Row key of a chunk or a fragment: the chunk's partition u16, name."""
    return partition_of(name[-NAME_BYTES:], partition_power).to_bytes(2, "big") + name


class RowKey(NamedTuple):
    """A position in a pass over both stores. The rows of fragments follow those of copies."""

    in_fragments: bool
    key: bytes

    def part_before(self, partition_power: int, copy_bytes: int, fragment_bytes: int) -> float:
        """Estimate the fraction of all bytes that lies before this row. Keys begin with a hash, so they are uniform."""
        part = min(1.0, int.from_bytes(self.key[:2]) / (1 << partition_power))
        copies = 1.0 - fragment_bytes / max(1, copy_bytes + fragment_bytes)
        return copies + part * (1.0 - copies) if self.in_fragments else part * copies


END = RowKey(True, KEYS_END)


def copy_key(key: bytes, tables: Tables) -> bytes:
    """Convert the key of a record or reference in `tables` to the key that a copy would have: without k and index."""
    return key[:2] + key[tables.name_end - NAME_BYTES :]


def split_names(names: bytes) -> list[bytes]:
    return [names[start : start + NAME_BYTES] for start in range(0, len(names), NAME_BYTES)]


def chunk_partition(key: bytes) -> int:
    """The partition of a chunk or a reference, by its row key."""
    return (key[0] << 8) | key[1]


def encode_chunk_row(key: bytes, state: int, extent: Extent) -> bytes:
    body = bytes((_ROW_VERSION, state)) + extent.encode()
    return zlib.crc32(body, zlib.crc32(key)).to_bytes(4, "big") + body


def decode_chunk_row(key: bytes, row: bytes) -> tuple[int, Extent]:
    """Return (state, extent). Raises Corrupt if the row has a wrong checksum, length or version."""
    if (
        len(row) != 22
        or zlib.crc32(row[4:], zlib.crc32(key)).to_bytes(4, "big") != row[:4]
        or row[4] != _ROW_VERSION
    ):
        raise Corrupt(f"the row of chunk {key[2:].hex()} does not match its checksum")
    return row[5], Extent.decode(row[6:])


def encode_reference(key: bytes, back: bytes) -> bytes:
    """The row of a reference. `back` is the row key of the head that names, or will name, the reference's attempt."""
    return zlib.crc32(back, zlib.crc32(key)).to_bytes(4, "big") + back


def decode_reference(key: bytes, row: bytes) -> bytes:
    """The back pointer in the row of a reference. Raises Corrupt if the checksum does not match."""
    if zlib.crc32(row[4:], zlib.crc32(key)).to_bytes(4, "big") != row[:4]:
        raise Corrupt(f"the reference {key.hex()} does not match its checksum")
    return row[4:]


def named_extents(
    rows: RowStore, damaged: Callable[[], None] = lambda: None, lost: Callable[[bytes], None] | None = None,
    kinds: Sequence[Tables] = BOTH,
) -> Iterator[tuple[bytes, Extent]]:  # fmt: skip
    """Yield (name, extent) for every live or quarantined chunk and fragment (FRAG-8). Rows that fail their checksum are
    skipped. Reads the rows in pages.

    `damaged` is called for each chunk that is marked as lost or quarantined. `lost`, if it is given, is called with the
    name of each lost chunk; then these chunks are yielded, too, because their bytes may be there again.
    """
    tables = (all_rows(rows, kind.chunks, b"", KEYS_END, ROWS_PER_PAGE) for kind in kinds)
    for key, row in chain.from_iterable(tables):
        with contextlib.suppress(Corrupt):
            state, extent = decode_chunk_row(key, row)
            if state != LIVE:
                damaged()
            if state == LOST and lost is not None:
                lost(key[2:])
            if state != LOST or lost is not None:
                yield key[2:], extent
