"""A bucket's **rights**: its access settings, such as policy and ACL.

They are a map of strings, which `peer.identity.access.rules` interprets. This module stores the map, and makes sure that
every peer obeys a change once it is answered.

RIGHTS-1  The map with one id never changes. It is stored in a setting that has the id in its name, and the bucket's record
    names the id. So a peer that knows the record may cache the map.
RIGHTS-2  A request is allowed by the map with one id, which `JUDGED` holds. If the request finds another id in the record
    before it ends, it is judged again or fails with BucketChanged. Owners refuse requests that act by an old record
    (BUCKET-3), so no peer acts by rights that were withdrawn.

A change writes the new map, then the record, and then removes the old map. If a peer dies in between, an unused map is left,
which is removed with the bucket.
"""

import json
from collections import OrderedDict
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from atoll.errors import Unavailable
from peer.base.caches import remember
from peer.objects.buckets import MAX_CHANGES, RIGHTS, BucketChanged, Buckets, rights_id
from peer.objects.callers import JUDGED
from peer.objects.heads import Bucket
from peer.objects.settings import Settings
from peer.replication.replica import Replica

CACHE_SIZE: Final = 1000
NONE: Final[Mapping[str, str]] = {}


class Rights:
    def __init__(self, replica: Replica, buckets: Buckets, settings: Settings) -> None:
        self._replica = replica
        self._buckets = buckets
        self._settings = settings
        self._cache: OrderedDict[str, Mapping[str, str]] = OrderedDict()

    def known(self, name: str) -> tuple[Bucket, Mapping[str, str]] | None:
        """Return a bucket and its rights from the caches, which may be outdated. The tenant is not checked."""
        bucket = self._buckets.known(name)
        if bucket is None:
            return None
        id = rights_id(bucket)
        rights = self._cache.get(id) if id else NONE
        return None if rights is None else (bucket, rights)

    async def judging(self, name: str, *, cached: bool = False) -> tuple[Bucket, Mapping[str, str]]:
        """Look up a bucket as `Buckets.find` does, and return it with its rights."""
        for tries in range(MAX_CHANGES):
            bucket = await self._buckets.find(name, cached=cached and not tries)
            if (rights := await self.of(bucket)) is not None:
                return bucket, rights
        raise Unavailable(f"the rights in bucket {name!r} keep changing; try again")

    async def of(self, bucket: Bucket) -> Mapping[str, str] | None:
        """Return the rights that a record names; None if they were replaced since it was read."""
        if not (id := rights_id(bucket)):
            return NONE
        if (cached := self._cache.get(id)) is not None:
            return cached
        content = await self._settings.of(bucket, _setting_name(id))
        return None if content is None else remember(self._cache, id, json.loads(content), CACHE_SIZE)

    async def change(self, name: str, changes: Mapping[str, str | None]) -> None:
        """Set these entries of a bucket's rights; None removes one. When this returns, every peer obeys the change.
        After Unavailable it may have taken effect."""
        if (judged := (JUDGED.get() or {}).get(name)) is not None:
            judged.rights_id = None  # so that this request does not fail because of its own change
        for _ in range(MAX_CHANGES):
            bucket, rights = await self.judging(name)
            merged = {part: text for part, text in ({**rights, **changes}).items() if text is not None}
            if merged == rights:
                return
            id = f"{self._replica.env.rng.getrandbits(64):016x}" if merged else ""
            if id:
                await self._settings.set(name, _setting_name(id), json.dumps(merged).encode())
            more = {**(bucket.more or {}), RIGHTS: id}
            if not id:
                del more[RIGHTS]
            changed = replace(bucket, more=more or None)
            try:
                await self._buckets.reconfigure(bucket, lambda _, changed=changed: changed)  # type: ignore[misc]
            except BucketChanged:
                # Another request changed a setting at the same time.
                if id and rights_id(await self._buckets.find(name)) != id:
                    await self._settings.set(name, _setting_name(id), None)
                continue
            if former := rights_id(bucket):
                await self._settings.set(name, _setting_name(former), None)
            return
        raise Unavailable(f"the settings of bucket {name!r} keep changing; try again")


def _setting_name(id: str) -> str:
    return f"rights-{id}"
