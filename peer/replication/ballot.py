"""Ballots: they order the proposals of all coordinators.

A ballot is 20 bytes, (counter u64, member id 8 bytes, boot u32), big-endian, so that comparing bytes compares ballots.
`NONE` (b"") is below all. The counter is a hybrid clock in microseconds: max(wall clock, highest seen + 1). A wrong
clock costs retries, never correctness.

BALLOT-1  A ballot is never issued twice: the counters of one (member, boot) only rise, and every start has a new boot
    number.
"""

import struct

from peer.base.jobs.env import Env

NONE = b""
BALLOT_BYTES = 20
COUNTER_BYTES = 8
_COUNTER = struct.Struct(">Q")
_LAST = b"\xff" * 12
_MAX_COUNTER = 2**64 - 1


def counter_of(ballot: bytes) -> int:
    """The counter of a ballot; 0 for NONE."""
    return int.from_bytes(ballot[:COUNTER_BYTES], "big")


def ceiling(counter: int) -> bytes:
    """The greatest ballot with this counter."""
    return _COUNTER.pack(counter) + _LAST


def is_ceiling(ballot: bytes) -> bool:
    """Whether `ceiling` made this ballot. No coordinator proposes such a ballot: it stands for all promises that an
    owner may have made before it restarted."""
    return ballot.endswith(_LAST)


def after(ballot: bytes) -> bytes:
    """The least ballot above this one; the greatest possible ballot is returned as it is. An owner that promises the
    result no longer accepts lower ballots."""
    number = int.from_bytes(ballot, "big") + 1
    return min(number, (1 << 8 * BALLOT_BYTES) - 1).to_bytes(BALLOT_BYTES, "big")


class BallotClock:
    """Issues ballots for one start of this peer. Each is greater than all earlier ones, and than every `above` so far."""

    def __init__(self, env: Env, member_id: str, boot: int) -> None:
        """`member_id`: 16 hex digits. `boot`: the number of this start of the peer (BALLOT-1)."""
        self._env = env
        self._tail = bytes.fromhex(member_id) + boot.to_bytes(4, "big")
        assert len(self._tail) == 12, "a member id is 8 bytes"
        self._last = 0

    def next(self, above: bytes = NONE) -> bytes:
        """Issue a ballot that is greater than `above` and than all that this clock has issued before."""
        counter = self._env.wall_us()
        floor = int.from_bytes(above[:COUNTER_BYTES], "big")
        if counter <= floor:
            counter = floor + 1
        if counter <= self._last:
            counter = self._last + 1
        assert counter <= _MAX_COUNTER
        self._last = counter
        return _COUNTER.pack(counter) + self._tail
