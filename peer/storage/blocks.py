"""The sums of a record's blocks, by which a range of it is checked without reading the rest.

A sum has 8 bytes: a hash of the block, seeded with the block's offset in the payload, xor a key that is derived from the
record's name and, for a fragment, its trailer. The hash is XXH3 in a fragment whose own sum is, and otherwise MurmurHash3.

RANGE-1  A sum fits only the bytes at one offset of one record. So besides rot it finds blocks and sums that were written to,
    or read from, the wrong place. Anybody can compute it: it is no defence against a holder of the disk (CRYPT-3).
RANGE-2  A sum that does not fit condemns nothing. The whole record is then checked against its hash, which decides.

With blocks of 64 KiB, the two ends of a range and the page of the sums would add up to more than 128 KiB.
"""

from typing import Final

from blake3 import blake3
from mmh3 import mmh3_x64_128_utupledigest as _murmur
from xxhash import xxh3_64_intdigest

BLOCK_BYTES: Final = 32 * 1024
SUM_BYTES: Final = 8


def sums_bytes(length: int) -> int:
    """The size of the sums of a payload of `length` bytes."""
    return -(-length // BLOCK_BYTES) * SUM_BYTES


def blocks_of(wanted: range, length: int) -> range:
    """The bytes of the blocks that hold the `wanted` ones, in a payload of `length` bytes."""
    start = wanted.start - wanted.start % BLOCK_BYTES
    return range(start, min(length, wanted.stop + -wanted.stop % BLOCK_BYTES))


def sums_of(
    identity: bytes, data: memoryview, start: int = 0, step: int = BLOCK_BYTES, *, xxh3: bool = False
) -> bytes:
    """The sum of each `step` bytes of `data`, which lies at `start` in the payload of the record with this identity."""
    key = int.from_bytes(blake3(identity).digest(SUM_BYTES), "little")
    hashed = xxh3_64_intdigest if xxh3 else _murmur_64
    return b"".join(
        (hashed(data[at : at + step], start + at) ^ key).to_bytes(SUM_BYTES, "little")
        for at in range(0, len(data), step)
    )


def _murmur_64(block: memoryview, seed: int) -> int:
    return _murmur(block, seed)[0]
