"""Limits of users, tenants and buckets in requests and answers: {"bytes": 0, "objects": 0}; 0: no limit."""

from __future__ import annotations

from typing import Final

from peer.accounts.records import UNLIMITED, Limits
from peer.api.arguments import Fields
from peer.errors import Invalid

MOST: Final = 1 << 60


def limits_in(asked: Fields, now: Limits = UNLIMITED) -> Limits:
    """Return the limits in the field `limits` of a request. A limit that is not given there stays as in `now`. Raises
    Invalid."""
    wanted = asked.fields("limits")
    if wanted is None:
        return now
    size, objects = wanted.number("bytes"), wanted.number("objects")
    wanted.end()
    for value in (size, objects):
        if value is not None and not 0 <= value <= MOST:
            raise Invalid(f"a limit is a number from 0 (none) to {MOST}, not {value}", code="InvalidArgument")
    return Limits(now.bytes if size is None else size, now.objects if objects is None else objects)


def limits_out(limits: Limits) -> dict[str, int]:
    """Limits as answers describe them."""
    return limits._asdict()
