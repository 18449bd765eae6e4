"""The sums of a record's blocks, by which a range of it is checked without reading the rest.

A sum has 8 bytes: the first half of the MurmurHash3 (x64, 128 bits) of the block, seeded with the block's offset in the
payload, xor a key that is derived from the record's name and, for a fragment, its trailer.

RANGE-1  A sum fits only the bytes at one offset of one record. So besides rot it finds blocks and sums that were written to,
    or read from, the wrong place. Anybody can compute it: it is no defence against a holder of the disk (CRYPT-3).
RANGE-2  A sum that does not fit condemns nothing. The whole record is then checked against its BLAKE3, which decides.

MurmurHash3 takes half the time of BLAKE3, and is computed for every copy of every put. With blocks of 64 KiB, the two ends
of a range and the page of the sums would add up to more than 128 KiB.
"""

from __future__ import annotations

from typing import Final

from blake3 import blake3
from mmh3 import mmh3_x64_128_utupledigest as _murmur

BLOCK_BYTES: Final = 32 * 1024
SUM_BYTES: Final = 8


def sums_bytes(length: int) -> int:
    """The size of the sums of a payload of `length` bytes."""
    return -(-length // BLOCK_BYTES) * SUM_BYTES


def blocks_of(wanted: range, length: int) -> range:
    """The bytes of the blocks that hold the `wanted` ones, in a payload of `length` bytes."""
    start = wanted.start - wanted.start % BLOCK_BYTES
    return range(start, min(length, wanted.stop + -wanted.stop % BLOCK_BYTES))


def sums_of(identity: bytes, data: memoryview, start: int = 0, step: int = BLOCK_BYTES) -> bytes:
    """The sum of each `step` bytes of `data`, which lies at `start` in the payload of the record with this identity."""
    key = int.from_bytes(blake3(identity).digest(SUM_BYTES), "little")
    return b"".join(
        (_murmur(data[at : at + step], start + at)[0] ^ key).to_bytes(SUM_BYTES, "little")
        for at in range(0, len(data), step)
    )
