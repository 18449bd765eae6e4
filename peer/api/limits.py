"""Limits of users, tenants and buckets in requests and answers."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from peer.accounts import records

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
