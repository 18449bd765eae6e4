"""Epochs from which views of the ring are made."""

from base64 import b64decode
from typing import Any

from ring.changes import drained, joint_of
from ring.placement import place
from tests.support.ring_samples import POWER, epoch, members

PEERS = tuple(members(5))
FINAL = epoch(members=PEERS, table=place(None, PEERS, 3, POWER))
JOINT = joint_of(FINAL, drained(FINAL, PEERS[0].id))


def pending_in(told: dict[str, Any]) -> set[int]:
    """The partitions that are set in the bitmap."""
    bits, partitions = b64decode(told["pending"]), 1 << told["partition_power"]
    assert len(bits) == partitions // 8
    return {partition for partition in range(partitions) if bits[partition >> 3] >> (partition & 7) & 1}
