"""An entry of the table of bucket settings, and the one way in which both ports read and change it."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from msgspec import Struct

from peer.identity.access.actions import Action
from peer.identity.accounts.service import Accounts
from peer.objects.callers import begin_change
from peer.objects.heads import Bucket
from peer.objects.store import Objects
from peer.replication.replica import Replica
from peer.services.notifications.targets import Targets


class Parts(Protocol):
    """What checks use of a peer. The contexts of both ports have it."""

    accounts: Accounts
    replica: Replica
    targets: Targets


class Change(NamedTuple):
    """One change of a setting. `bucket`: the record as it was just read."""

    objects: Objects
    parts: Parts
    bucket: Bucket


class Place(Protocol):
    """Where a setting is stored (`places`). None stands for a setting that is not set."""

    async def read(self, objects: Objects, bucket: Bucket) -> Any: ...

    async def write(self, change: Change, stored: Any) -> None: ...


class Missing(NamedTuple):
    """The 404 for a setting that is not set: its code, and the end of "the bucket has no ..."."""

    code: str
    what: str


class OwnJson(NamedTuple):
    """For a setting whose value is not an instance of its `type`: from JSON to the value, and back."""

    parse: Callable[[dict[str, Any]], Any]
    show: Callable[[Any], dict[str, Any]]


@dataclass(frozen=True, kw_only=True, eq=False)
class Setting[T]:
    """One setting of buckets, whose value is a T."""

    name: str
    """The last part of its route, and what `atoll bucket setting` calls it."""
    type: type[Struct] | None
    """Its JSON, whose docstring also describes its routes. None if it has no routes of its own."""
    place: Place
    check: Callable[[T, Change], Awaitable[Any]]
    """Refuses a bad value. For a good one, returns what `place` stores."""
    load: Callable[[Any], T]
    """The value for what `place` stores. It is given None only if there is no `missing`."""
    get: Action
    put: Action
    delete: Action | None = None
    """None if it cannot be removed."""
    missing: Missing | None = None
    json: OwnJson | None = None
    conflict: str = ""
    """When a change is refused with 409, for the description."""
    audit: str = "bucket.change"
    """The kind of its rows in the audit log."""
    summary: Callable[[T, str], str] = lambda value, bucket: "set"
    """What the audit log says of a checked value, after the name. No secret and no name of a file or folder (AUDIT-4)."""

    async def read(self, objects: Objects, bucket: str) -> T | None:
        """Return the present value; None if it is not set."""
        stored = await self.place.read(objects, await objects.buckets.find(bucket))
        return None if stored is None and self.missing else self.load(stored)

    async def change(self, objects: Objects, parts: Parts, bucket: str, value: T | None) -> None:
        """Check and store a value; None removes the setting. After Unavailable the setting may have changed."""
        audited = begin_change(self.audit, bucket, self.name)
        await objects.buckets.update(bucket, lambda known: self.store(Change(objects, parts, known), value))
        audited.done = True
        audited.detail += " removed" if value is None else f" {self.summary(value, bucket)}"

    async def store(self, change: Change, value: T | None) -> None:
        """As `change`, for a caller that has made the value from `change.bucket`."""
        await self.place.write(change, None if value is None else await self.check(value, change))
