"""From a placement key to its partition, by MurmurHash3."""

import mmh3

MIN_PARTITION_POWER = 8
MAX_PARTITION_POWER = 16
DEFAULT_PARTITION_POWER = 12

POSITION_BITS = 64
"""The circle has 2**64 positions, the upper half of the 128-bit hash. That is far finer than partitions."""


def partition_of(placement_key: bytes, partition_power: int) -> int:
    """The partition of a key: the top `partition_power` bits of its 128-bit MurmurHash3 (x64, seed 0)."""
    return int(mmh3.mmh3_x64_128_uintdigest(placement_key)) >> (128 - partition_power)


def position_of(token: bytes) -> int:
    """The position of a token on the circle: the top 64 bits of its 128-bit MurmurHash3."""
    return int(mmh3.mmh3_x64_128_uintdigest(token)) >> (128 - POSITION_BITS)


def partition_start(partition: int, partition_power: int) -> int:
    return partition << (POSITION_BITS - partition_power)


def check_partition_power(partition_power: object) -> None:
    if type(partition_power) is not int or not MIN_PARTITION_POWER <= partition_power <= MAX_PARTITION_POWER:
        raise ValueError(
            f"a partition power is {MIN_PARTITION_POWER} to {MAX_PARTITION_POWER}, not {partition_power!r}"
        )
