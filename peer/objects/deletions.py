"""Deletes many objects in one call."""

from collections.abc import Awaitable, Sequence
from typing import NamedTuple

from atoll.errors import AtollError
from peer.objects.conditions import Conditions
from peer.objects.fanout import Fanout
from peer.objects.store import Deleted, Objects


class Deletion(NamedTuple):
    key: bytes
    version: str | None = None
    conditions: Conditions | None = None
    bypass: bool = False
    batch: str = ""


class Deletions:
    """Deletes many objects at a time for the requests of one port."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self.fanout = Fanout(objects.uploads.env.now)

    async def run(
        self, bucket: str, items: Sequence[Deletion], operation: bytes = b""
    ) -> list[Deleted | AtollError]:
        """Delete these objects, and return their results in order (`Fanout.run`)."""

        def delete(at: int) -> Awaitable[Deleted]:
            key, version, conditions, bypass, batch = items[at]
            return self._objects.delete(
                bucket, key, conditions, operation, version, bypass=bypass, batch=batch
            )

        keys = [item.key for item in items]
        return await self.fanout.run(keys, delete, lambda: self._objects.buckets.find(bucket))
