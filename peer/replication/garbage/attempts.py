"""Attempts: each put that stores chunks has one. Its state tells whether the put may still succeed.

An attempt is (member, boot, number) and is never issued twice. It is **open** until its coordinator has ended the
change that would name the attempt in a head. Then it is **over**: the coordinator sends no further accept with a value
that names it anew.

Numbers come from the clock that issues ballots. The same fields in the order (number, member, boot) are a **place**,
which can be compared with ballots. The versions of an object are ordered by their places.

A reference row names the attempt that stored the chunk, and a head names the attempt that stored its chunks. If an
attempt is over and no head names it, its references are garbage.

ATTEMPT-1  Only the coordinator that issued an attempt can say that it is over. Open attempts are in memory only, so all
    attempts of an earlier start of the same member are over: that process is gone.
ATTEMPT-2  A member that is not in the ring coordinates nothing, so all its attempts are over. In a joint epoch the old
    members are still in the ring: they coordinate, and the change may be aborted.
ATTEMPT-3  Accepts of an attempt that is over may still be in flight. Only an identity change of the register shows
    whether one of them was chosen. It must begin after the attempt is over, so that its ballot is above all of theirs.

If a coordinator does not answer, the chunks that it stored are kept. It is asked again until it answers or is no longer
in the ring. A register that records each closed attempt would not help: only the same coordinator could tell when that
register may be deleted.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import contextmanager

from peer.replication import messages
from peer.replication.ballot import NONE, BallotClock, counter_of
from peer.replication.env import Reply
from peer.replication.messages import OK

ATTEMPT_BYTES = 20
ASKED_MOST = 1_000
OPEN, OVER, UNKNOWN = 1, 2, 0
_ATTEMPT = struct.Struct(">8sIQ")


def coordinator_of(attempt: bytes) -> str:
    """The member id of the coordinator that issued an attempt; "" for bytes that are no attempt."""
    return attempt[:8].hex() if len(attempt) == ATTEMPT_BYTES else ""


def place_of(attempt: bytes) -> bytes:
    """The attempt's fields in the order of a ballot: (number, member, boot), 20 bytes. Such places order the versions
    of an object, and can be compared with ballots."""
    return attempt[12:] + attempt[:12]


class Attempts:
    """Issues this process's attempts. Only the open ones are kept, in memory; there are at most as many as requests in
    flight."""

    def __init__(self, me: str, boot: int, clock: BallotClock) -> None:
        """`clock` is the one that issues the ballots of this member and boot."""
        self._me = bytes.fromhex(me)
        self._boot = boot
        self._clock = clock
        self._issued = 0
        self._open: set[int] = set()

    @contextmanager
    def one(self, above: bytes = NONE) -> Iterator[bytes]:
        """Issue an attempt whose place is above the ballot `above`. It is open until the `with` block ends."""
        number = self._issued = counter_of(self._clock.next(above))
        self._open.add(number)
        try:
            yield _ATTEMPT.pack(self._me, self._boot, number)
        finally:
            self._open.discard(number)

    def state(self, attempt: bytes) -> int:
        """OPEN or OVER; UNKNOWN for attempts of other members and of later starts (ATTEMPT-1), and for those that are
        malformed or not issued yet."""
        if len(attempt) != ATTEMPT_BYTES:
            return UNKNOWN
        member, boot, number = _ATTEMPT.unpack(attempt)
        if member != self._me or boot > self._boot or (boot == self._boot and number > self._issued):
            return UNKNOWN
        return OPEN if boot == self._boot and number in self._open else OVER

    def on_ask(self, message: messages.Attempts, reply: Reply) -> None:
        """(ATTEMPTS, tag, [attempt]) -> OK, [OPEN | OVER | UNKNOWN]."""
        reply((OK, [self.state(attempt) for attempt in message.attempts[:ASKED_MOST]]))
