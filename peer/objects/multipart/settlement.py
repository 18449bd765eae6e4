"""Settles a try to complete an upload, whose peer may have died, may be stalled, or may still be at work.

COMPLETE-2  A try that may not have made the object is cancelled. A cancellation changes the head's register: it leaves the
    value as it is, but adds an operation of its own to the history. A try that finds this operation makes no object.
COMPLETE-4  If the head's history may have dropped the try, or may have been purged since it began, nobody can tell whether
    it has made an object that is gone by now. The upload then ends, as if it had.

A peer that works at a try renews the upload's row every RENEW_S. Parts and upkeep leave the try alone until no peer has done
so for STALE_S. Settling is safe at any time, so clocks do not decide what is stored.
"""

import contextlib
from enum import Enum, auto
from typing import Final

from blake3 import blake3

from atoll.errors import AtollError
from peer.objects.multipart.parts import OPEN, UploadRecord, UploadRows
from peer.replication.ballot import NONE, counter_of
from peer.replication.env import Env
from peer.replication.registers.coordinator import Current

RENEW_S: Final = 20.0
STALE_S: Final = 60.0


class Outcome(Enum):
    """Whether a try has made the object. In no case does it make one later."""

    MADE = auto()
    UNMADE = auto()
    UNKNOWN = auto()


def is_stale(record: UploadRecord, env: Env) -> bool:
    """Whether a try is abandoned. A far-future renewal counts too, or a wrong clock would block the upload."""
    return abs(env.wall_us() - counter_of(record.renewed)) > STALE_S * 1e6


def completion_id(upload: bytes, tried: bytes) -> bytes:
    return blake3(upload + tried).digest()[:8]


def cancellation_id(upload: bytes, tried: bytes) -> bytes:
    return blake3(upload + tried + b"cancel").digest()[:8]


async def settle(rows: UploadRows, record: UploadRecord) -> Outcome:
    """End the try in `record`. The upload is open again if the try is UNMADE, and is removed otherwise.

    Other requests may have moved on from that try, so read the row again to learn the upload's state.
    """
    operation = completion_id(rows.upload, record.tried)
    before = await rows.read_head()
    outcome = _shown_by(before, operation, record.since, record.tried)
    if outcome is not Outcome.MADE:
        await rows.touch_head(cancellation_id(rows.upload, record.tried), above=record.tried)
    if outcome is Outcome.UNMADE:  # unless it came between the reading and the cancellation
        outcome = _shown_by(await rows.read_head(), operation, before.value, before.under)
    while (now := await rows.read()) is not None and now.is_same_try(record):
        await rows.swap(now, now._replace(state=OPEN) if outcome is Outcome.UNMADE else None)
    if now is None:
        with contextlib.suppress(AtollError):  # upkeep removes what is left
            await rows.drop_parts()
    return outcome


def _shown_by(head: Current, operation: bytes, since: bytes, above: bytes) -> Outcome:
    """Judge an operation that can only have been made after the value `since`, under a ballot above `above`."""
    is_named = head.names(operation, since)
    if is_named:
        return Outcome.MADE
    # The floor rises for the whole partition. A head that is older than the operation cannot have lost it.
    may_be_purged = head.floor >= above and not NONE < head.ballot < above
    return Outcome.UNKNOWN if is_named is None or may_be_purged else Outcome.UNMADE
