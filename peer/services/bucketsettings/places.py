"""Where the settings of buckets are stored. What a place holds is a stored format (docs/internals/formats.md)."""

import json
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from peer.objects.buckets import Buckets
from peer.objects.heads import Bucket
from peer.objects.lifecycle.rules import SETTING, Lifecycle
from peer.objects.store import Objects
from peer.services.bucketsettings.setting import Change

COPIED_MOST: Final = 32 << 10


class InRegister(NamedTuple):
    """Up to 256 KiB of bytes in a register of their own. For what requests for objects need not obey."""

    name: str

    async def read(self, objects: Objects, bucket: Bucket) -> bytes | None:
        return await objects.settings.of(bucket, self.name)

    async def write(self, change: Change, stored: bytes | None) -> None:
        await change.objects.settings.set(change.bucket.name, self.name, stored)


class InRights(NamedTuple):
    """A text among the bucket's rights, which every peer obeys once the change is answered (RIGHTS-2)."""

    name: str

    async def read(self, objects: Objects, bucket: Bucket) -> str | None:
        _, rights = await objects.rights.judging(bucket.name, cached=True)
        return rights.get(self.name)

    async def write(self, change: Change, stored: str | None) -> None:
        await change.objects.rights.change(change.bucket.name, {self.name: stored})


class InRightsWith(NamedTuple):
    """As `InRights`, with a second text that is derived from the first. Both are written, and the first is read."""

    name: str
    derived: str

    async def read(self, objects: Objects, bucket: Bucket) -> str | None:
        return await InRights(self.name).read(objects, bucket)

    async def write(self, change: Change, stored: tuple[str, str] | None) -> None:
        text, derived = stored or (None, None)
        await change.objects.rights.change(change.bucket.name, {self.name: text, self.derived: derived})


class InRecord(NamedTuple):
    """A small msgpack value in an optional field of the bucket's record, which every request has at hand.

    The write fails if the record has changed since the check. If it is `obeyed`, every peer acts by the new value once the
    change is answered (BUCKET-3).
    """

    name: str
    obeyed: bool = True

    async def read(self, objects: Objects, bucket: Bucket) -> Any:
        return (bucket.more or {}).get(self.name)

    async def write(self, change: Change, stored: Any) -> None:
        await change.objects.buckets.set_more(change.bucket, self.name, stored, obeyed=self.obeyed)


class InField(NamedTuple):
    """A fixed field of the bucket's record, and the method of `Buckets` that changes it."""

    name: str
    change: Callable[[Buckets, str, Any], Awaitable[Bucket]]

    async def read(self, objects: Objects, bucket: Bucket) -> Any:
        return getattr(bucket, self.name)

    async def write(self, change: Change, stored: Any) -> None:
        await self.change(change.objects.buckets, change.bucket.name, stored)


class ForUpkeep:
    """Lifecycle rules, in the register that `upkeep` reads.

    A copy is among the bucket's rights, which requests read anyway, so that answers can say when an object expires. There is
    none of rules longer than COPIED_MOST.
    """

    async def read(self, objects: Objects, bucket: Bucket) -> bytes | None:
        return await InRegister(SETTING).read(objects, bucket)

    async def write(self, change: Change, stored: Lifecycle | None) -> None:
        await InRegister(SETTING).write(change, None if stored is None else stored.encode())
        told = "" if stored is None else json.dumps(stored.to_map())
        await InRights(SETTING).write(change, told if 0 < len(told) <= COPIED_MOST else None)
