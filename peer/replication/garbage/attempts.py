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
ATTEMPT-4  A peer whose join is aborted and repeated is out of the ring for one epoch, which it may never receive. The
    others may then collect its chunks (ATTEMPT-2). So it ends its open attempts unless it knows that it was in every
    epoch. Each change that names stored chunks for the first time checks its attempt (`Attempts.while_open`).

If a coordinator does not answer, the chunks that it stored are kept. It is asked again until it answers or is no longer
in the ring. A register that records each closed attempt would not help: only the same coordinator could tell when that
register may be deleted.
"""

import math
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from atoll.errors import AtollError, Unavailable
from peer.replication import messages
from peer.replication.ballot import NONE, BallotClock, counter_of
from peer.replication.env import Reply
from peer.replication.messages import Items
from peer.replication.registers.coordinator import Assign, Current, Judge, Keep
from ring.epoch import Epoch

ATTEMPT_BYTES = 20
MAX_ASKED = 1_000
MAX_LISTED = 256
OPEN, OVER, UNKNOWN = 1, 2, 0
_ATTEMPT = struct.Struct(">8sIQ")


def coordinator_of(attempt: bytes) -> str:
    """The member id of the coordinator that issued an attempt; "" for bytes that are no attempt."""
    return attempt[:8].hex() if len(attempt) == ATTEMPT_BYTES else ""


def place_of(attempt: bytes) -> bytes:
    """The attempt's fields in the order of a ballot: (number, member, boot), 20 bytes. Such places order the versions
    of an object, and can be compared with ballots."""
    return attempt[12:] + attempt[:12]


def _aborted() -> Unavailable:
    return Unavailable(
        "the join of this peer may have been interrupted during the write, so nothing was changed; try again"
    )


class Attempts:
    """Issues this process's attempts, and keeps the open ones in memory: at most one for each request in flight."""

    def __init__(self, me: str, boot: int, clock: BallotClock) -> None:
        """`clock` is the one that issues the ballots of this member and boot."""
        self._me = bytes.fromhex(me)
        self._boot = boot
        self._clock = clock
        self._issued = 0
        self._open: set[int] = set()
        self._at_end: dict[bytes, Callable[[], None]] = {}
        self._kept_until: float = -1
        """The highest tag of an epoch that can follow the present one without ending the open attempts."""

    def ring_changed(self, epoch: Epoch, tag: int) -> None:
        """Note that `epoch`, which has this `tag`, is in force from now on. End all open attempts if this peer may have
        been out of the ring in an epoch since they were issued (ATTEMPT-4)."""
        me = self._me.hex()
        if tag > self._kept_until:
            self._open.clear()
        joined = epoch.previous_members if epoch.kind == "joint" else epoch.members
        if any(member.id == me for member in joined):
            self._kept_until = math.inf  # once removed, it returns only under a new id
        elif epoch.member(me) is not None:
            self._kept_until = tag + 1
        else:
            self._kept_until = -1

    @contextmanager
    def one(self, above: bytes = NONE) -> Iterator[bytes]:
        """Issue an attempt, the unique id of one put. While it is open, the chunks stored under it are not collected. It
        is open until the `with` block ends, or `ring_changed` ends it. Its place, which orders the versions of an object,
        is above the ballot `above`."""
        number = self._issued = counter_of(self._clock.next(above))
        self._open.add(number)
        attempt = _ATTEMPT.pack(self._me, self._boot, number)
        try:
            yield attempt
        finally:
            self._open.discard(number)
            if callback := self._at_end.pop(attempt, None):
                callback()

    def at_end(self, attempt: bytes, callback: Callable[[], None]) -> None:
        """If this attempt is open, call `callback` when its `with` block ends. It replaces an earlier callback."""
        if self.state(attempt) == OPEN:
            self._at_end[attempt] = callback

    def while_open(self, attempt: bytes, judge: Judge) -> Judge:
        """Wrap `judge` so that it refuses to store a value, with Unavailable, unless `attempt` is still open (ATTEMPT-4).
        An `attempt` of b"" is for values that name no new chunks, and is not checked."""

        def guarded(current: Current) -> Assign | type[Keep] | AtollError:
            decision = judge(current)
            return _aborted() if isinstance(decision, Assign) and self.state(attempt) != OPEN else decision

        return guarded if attempt else judge

    def need_open(self, attempt: bytes) -> None:
        """Raise Unavailable unless `attempt` is open (ATTEMPT-4). Call it before the attempt's chunks are used for
        another attempt: if they were collected, reading them would report lost data."""
        if self.state(attempt) != OPEN:
            raise _aborted()

    def state(self, attempt: bytes) -> int:
        """Whether an attempt is OPEN or OVER. Those of this member's earlier starts are OVER (ATTEMPT-1). UNKNOWN for
        an attempt that is malformed, not issued yet, or from another member or a later start."""
        if len(attempt) != ATTEMPT_BYTES:
            return UNKNOWN
        member, boot, number = _ATTEMPT.unpack(attempt)
        if member != self._me or boot > self._boot or (boot == self._boot and number > self._issued):
            return UNKNOWN
        return OPEN if boot == self._boot and number in self._open else OVER

    def on_list(self, message: messages.OpenAttempts, reply: Reply[Items[bytes]]) -> None:
        with self.one():  # so that the list reaches up to now
            numbers = sorted(self._open)[:MAX_LISTED]
        reply(Items([_ATTEMPT.pack(self._me, self._boot, number) for number in numbers]))

    def on_ask(self, message: messages.Attempts, reply: Reply[Items[int]]) -> None:
        reply(Items([self.state(attempt) for attempt in message.attempts[:MAX_ASKED]]))
