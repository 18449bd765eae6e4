"""Limits of users, tenants and buckets in requests and answers: {"bytes": 0, "objects": 0}; 0: no limit."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from peer.accounts import records
from peer.api.arguments import Fields
from peer.errors import Invalid

MOST: Final = 1 << 60


class Limits(Struct, frozen=True):
    """The most that may be held; 0: no limit. In a request, what is missing stays as it is."""

    bytes: Annotated[int, Meta(ge=0, le=MOST)] | UnsetType = UNSET
    objects: Annotated[int, Meta(ge=0, le=MOST)] | UnsetType = UNSET

    def over(self, now: records.Limits = records.UNLIMITED) -> records.Limits:
        """These limits, and those of `now` where none is given."""
        return records.Limits(
            now.bytes if self.bytes is UNSET else self.bytes,
            now.objects if self.objects is UNSET else self.objects,
        )


def limits_in(asked: Fields, now: records.Limits = records.UNLIMITED) -> records.Limits:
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
    return records.Limits(now.bytes if size is None else size, now.objects if objects is None else objects)


def limits_out(limits: records.Limits) -> dict[str, int]:
    """Limits as answers describe them."""
    return limits._asdict()
