"""Rights in a bucket: what its tenant allows to others, and what it denies to everybody.

They are a map of texts. Only the rooms above understand them (`peer.access.rules`). This
module stores the map, and makes sure that every peer obeys a change once it is answered.

RIGHTS-1  The map with one id never changes. It is stored in a setting that has the id in its name, and the bucket's record
    names the id. So a peer that knows the record may cache the map.
RIGHTS-2  A request is allowed by the map with one id, which `JUDGED` holds. If the request finds another id in the record
    before it ends, it is judged again or fails with BucketChanged. Owners refuse requests that act by an old record
    (BUCKET-3), so no peer acts by rights that were withdrawn.

A change writes the new map, then the record, and then removes the old map. If a peer dies in between, an unused map is left,
which is removed with the bucket.
"""

from __future__ import annotations

import json
from collections import OrderedDict
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from peer.base.caches import remember
from peer.errors import Unavailable
from peer.objects.buckets import RIGHTS, BucketChanged, Buckets, rights_id
from peer.objects.callers import JUDGED
from peer.objects.heads import Bucket
from peer.objects.levels import need
from peer.objects.settings import Settings
from peer.replication.replica import Replica
from ring.levels import RIGHTS_LEVEL

LEVEL: Final = RIGHTS_LEVEL  # released name
CACHED: Final = 1000
TRIES: Final = 8
NONE: Final[Mapping[str, str]] = {}


class Rights:
    """Reads and changes the rights in buckets; one for each peer."""

    def __init__(self, replica: Replica, buckets: Buckets, settings: Settings) -> None:
        self._replica = replica
        self._buckets = buckets
        self._settings = settings
        self._known: OrderedDict[str, Mapping[str, str]] = OrderedDict()

    def known(self, name: str) -> tuple[Bucket, Mapping[str, str]] | None:
        """Return a bucket of any tenant and the rights in it, from this peer's caches alone, which may be outdated;
        None if either is not cached."""
        bucket = self._buckets.known(name)
        if bucket is None:
            return None
        id = rights_id(bucket)
        rights = self._known.get(id) if id else NONE
        return None if rights is None else (bucket, rights)

    async def judging(self, name: str, *, fresh: bool = False) -> tuple[Bucket, Mapping[str, str]]:
        """Return a bucket and the rights by which requests in it are judged; {} if none are set. Raises as
        `Buckets.find`, so NotFound for a bucket of another tenant than the caller's. Raises Unavailable also if the
        rights keep changing. With `fresh`, the bucket's record is read again, not taken from the cache."""
        for tries in range(TRIES):
            bucket = await self._buckets.find(name, fresh=fresh or tries > 0)
            if (rights := await self.of(bucket)) is not None:
                return bucket, rights
        raise Unavailable(f"the rights in bucket {name!r} keep changing; try again")

    async def of(self, bucket: Bucket) -> Mapping[str, str] | None:
        """Return the rights that a record names; None if they were replaced since it was read."""
        if not (id := rights_id(bucket)):
            return NONE
        if (known := self._known.get(id)) is not None:
            return known
        content = await self._settings.of(bucket, _setting(id))
        return None if content is None else remember(self._known, id, json.loads(content), CACHED)

    async def change(self, name: str, changes: Mapping[str, str | None]) -> None:
        """Set these entries of a bucket's rights, such as its policy; None removes one, and the others stay. When this
        returns, every peer obeys the change. Raises NotFound,
        Invalid if the rights together exceed `settings.MOST_BYTES`, Unavailable, and 501 below format level 3. After
        Unavailable the change may have taken effect."""
        need(self._replica.epoch, RIGHTS_LEVEL)
        if (judged := (JUDGED.get() or {}).get(name)) is not None:
            judged.rights_id = None  # so that this request does not fail because of its own change
        for _ in range(TRIES):
            bucket, rights = await self.judging(name, fresh=True)
            merged = {part: text for part, text in ({**rights, **changes}).items() if text is not None}
            if merged == rights:
                return
            id = f"{self._replica.env.rng.getrandbits(64):016x}" if merged else ""
            if id:
                await self._settings.set(name, _setting(id), json.dumps(merged).encode())
            more = {**(bucket.more or {}), RIGHTS: id}
            if not id:
                del more[RIGHTS]
            changed = replace(bucket, more=more or None)
            try:
                await self._buckets.reconfigure(bucket, lambda _, changed=changed: changed)  # type: ignore[misc]
            except BucketChanged:
                continue  # another request changed a setting at the same time
            if former := rights_id(bucket):
                await self._settings.set(name, _setting(former), None)
            return
        raise Unavailable(f"the settings of bucket {name!r} keep changing; try again")


def _setting(id: str) -> str:
    """Return the name of the setting that holds the rights with this id."""
    return f"rights-{id}"
