"""Which of a kit's backups is read. Pure.

No state is dropped for its date, because the reader's own clock may be the wrong one. But a date in the future does not
make a backup the newest either.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from peer.backup.target.marks import Claim, encrypted_bucket
from tools.restoring.doubts import Doubt, Kind

LATE_US = 15 * 60_000_000
"""Backups that run are less far apart than this."""


class Candidate(NamedTuple):
    place: str
    claim: Claim | None
    """Its last claim that is not dated in the future."""
    future_us: int = 0
    """The date of a further claim that may have been written later; 0 if there is none."""
    writer: str = ""
    """The cluster that writes it. After a takeover, a later claim does not mean that it has all that the others have."""


class Choice(NamedTuple):
    best: Candidate
    doubts: list[Doubt]


def choose(candidates: Sequence[Candidate], bucket: str | None = None) -> Choice:
    """The newest of those that copy the bucket, or for None everything."""
    best = max(candidates, key=lambda one: (_has(one, bucket), _time_us(one), one.future_us))
    doubts = []
    for other in (one for one in candidates if one is not best):
        may_have = bucket is None or other.claim is None or _has(other, bucket)
        if may_have and other.future_us:
            doubts.append(Doubt(Kind.OTHER_IN_FUTURE, [other.future_us], [best.place, other.place]))
        elif may_have and other.writer != best.writer:
            doubts.append(Doubt(Kind.OTHER_WRITER, names=[best.place, other.place]))
        elif bucket is None and (_time_us(other) > _time_us(best) + LATE_US or _has_further(other, best)):
            doubts.append(Doubt(Kind.OTHER_HAS_MORE, names=[other.place]))
    return Choice(best, doubts)


def _has_further(other: Candidate, best: Candidate) -> bool:
    """Whether it may have a bucket that `best` lacks."""
    if other.claim is None or best.claim is None or _has(best, None):
        return False
    if other.claim.buckets:
        return any(_has(other, name) and not _has(best, name) for name in other.claim.buckets)
    return bool(best.claim.buckets or set(best.claim.left_out) - set(other.claim.left_out))


def _time_us(candidate: Candidate) -> int:
    return candidate.claim.time_us if candidate.claim else 0


def _has(candidate: Candidate, bucket: str | None) -> bool:
    if (claim := candidate.claim) is None:
        return False
    if bucket is None:
        return not (claim.buckets or claim.left_out)
    return (not claim.buckets or bucket in claim.buckets) and encrypted_bucket(bucket) not in claim.left_out
