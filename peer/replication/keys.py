"""Row keys: table u8 | partition u16 | bucket id 8 bytes | shard u16 | key, big-endian.

(bucket id, shard) decides the partition. So a shard's gate and all its keys have the same owners. Each owner stores the
rows that a table has of a shard next to each other, in the order of their keys. The records of buckets are rows of a
reserved bucket id.

Old versions of an object, its multipart uploads and their parts are rows of other tables, in the shard of the object's
key. There one key has several rows. So the row key has the escaped key (`escaped`), followed by bytes that distinguish
its rows.
"""

import struct
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import NamedTuple

import mmh3

from ring.hashing import partition_of

SYSTEM = 1
GATE = 2
OBJECT = 3
HISTORY = 4
UPLOAD = 5
PART = 6

PREFIX_BYTES = 13
_PREFIX = struct.Struct(">BH8sH")


class Space(NamedTuple):
    """One table of one bucket, whose keys are divided into shards."""

    table: int
    bucket: bytes
    shards: int
    partition_power: int

    def shard_of(self, key: bytes) -> int:
        """The shard of a key. The formula must never change, as all peers must get the same result."""
        return int(mmh3.hash(key, 0x41746F6C, signed=False)) % self.shards

    def prefix(self, shard: int) -> bytes:
        """The 13 bytes with which all row keys of a shard begin."""
        return shard_prefix(self.table, self.bucket, shard, self.partition_power)

    def row_key(self, key: bytes, rest: bytes | None = None) -> bytes:
        """The row key of a key. In a table where a key has several rows, `rest` says which one."""
        prefix = shard_prefix(self.table, self.bucket, self.shard_of(key), self.partition_power)
        return prefix + (key if rest is None else escaped(key) + rest)


@lru_cache(maxsize=16_384)
def shard_prefix(table: int, bucket: bytes, shard: int, partition_power: int) -> bytes:
    """The 13 bytes with which the row keys of a shard begin."""
    placement = bucket + shard.to_bytes(2, "big")
    return _PREFIX.pack(table, partition_of(placement, partition_power), bucket, shard)


def partition_in(row_key: bytes) -> int:
    """The partition that a row key names."""
    return (row_key[1] << 8) | row_key[2]


def bucket_in(row_key: bytes) -> bytes:
    """The id of the bucket, or of the system's space, to which a row belongs."""
    return row_key[3:11]


def escaped(key: bytes) -> bytes:
    """Encode a key so that more bytes can follow it: 00 becomes 00 02, and 00 01 ends the key. The order of keys is
    preserved."""
    return first_column(key) + b"\0\1"


def first_column(key: bytes) -> bytes:
    """The escaped key without its end mark. With the shard's prefix before it, this is where a scan from `key` starts
    in a table in which a key has several rows."""
    return key.replace(b"\0", b"\0\2")


def unescaped(column: bytes) -> tuple[bytes, bytes]:
    """Split `escaped(key) + rest` into (key, rest). Raises ValueError if the end mark of the key is missing."""
    end = column.index(b"\0\1")
    return column[:end].replace(b"\0\2", b"\0"), column[end + 2 :]


def key_in(row_key: bytes) -> bytes:
    """The key of the object to which a row belongs."""
    column = row_key[PREFIX_BYTES:]
    return unescaped(column)[0] if row_key[0] > OBJECT and b"\0\1" in column else column


def gate_key_of(row_key: bytes) -> bytes:
    """The row key of the gate that guards a row. It has the same partition, bucket and shard, and nothing after them."""
    return b"\x02" + row_key[1:PREFIX_BYTES]


def prefix_end(prefix: bytes) -> bytes:
    """The least byte string greater than everything that begins with `prefix`; b"" if there is none."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1]) if stripped else b""


TABLES = (SYSTEM, GATE, OBJECT, HISTORY, UPLOAD, PART)
"""The tables of registers, in key order. A shard's gate comes before its rows."""


def scan_ranges[T](
    scan: Callable[[bytes, bytes, int], list[tuple[bytes, T]]],
    ranges: Sequence[tuple[bytes, bytes]],
    start: bytes,
    limit: int,
) -> tuple[list[tuple[bytes, T]], bytes | None]:
    """Read the next `limit` rows of some key ranges, which are ascending, from the key `start` on. Return them, and the
    key at which the next call begins; None if fewer than `limit` rows were left.

    `scan(from, to, limit)` reads the rows of one range, as (key, ...).
    """
    found: list[tuple[bytes, T]] = []
    for first, end in ranges:
        if start < end:
            found += scan(max(start, first), end, limit - len(found))
            if len(found) >= limit:
                return found, found[-1][0] + b"\0"
    return found, None


@lru_cache(maxsize=16)  # workers scan few partitions at a time, and an entry takes 1.5 KiB
def ranges_of(partition: int) -> tuple[tuple[bytes, bytes], ...]:
    """The key ranges of a partition's registers, ascending: (start, exclusive end) for each of TABLES."""
    place, after = partition.to_bytes(2, "big"), (partition + 1).to_bytes(3, "big")
    return tuple(
        (bytes((table,)) + place, bytes((table,)) + after[1:] if after[0] == 0 else bytes((table + 1,)))
        for table in TABLES
    )
