"""Presents the buckets' configuration to the backup as the area `.buckets`.

A key is a bucket's name. Its state is JSON with the bucket's record, its rights (policy, ACL and the like), and all other
settings as they are stored. So a new setting is backed up without a change here.

A restore leaves notes in the bucket's dictionary `more` and in its rights. Once it has finished, these are left out of
the state, so that a restored bucket has the same state as the original, and is not copied again.
"""

import dataclasses
import json
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Final

from atoll.errors import Unavailable
from peer.identity.access.rules import PRINCIPALS
from peer.objects.buckets import MAX_CHANGES, RIGHTS
from peer.objects.heads import CLOSED_FOR_RESTORE, Bucket, bucket_names
from peer.objects.lifecycle import rules
from peer.objects.settings import settings_space
from peer.objects.store import Objects
from peer.replication.replica import Replica
from peer.services.backup.catalog.common import (
    CatalogState,
    RowReader,
    catalog_item,
    rows_in,
    to_json,
    without,
)
from peer.services.backup.items import NOTHING_NOTED, Item, Page
from peer.services.backup.target.names import BUCKETS
from peer.services.backup.target.store import Retry
from peer.services.bucketsettings.places import InRegister
from peer.services.bucketsettings.table import SETTINGS

LOCAL_FIELDS: Final = ("id", "name", "generation", "state", "deleting_us", "gates", "key_number")
"""The fields of a bucket's record that are not backed up, because a restore sets them itself."""
RESTORING: Final = "restoring"
"""Key in `Bucket.more`: a restore has created the bucket, and has not finished it."""
RESTORED: Final = "restored"
"""Key in `Bucket.more`: the progress of a restore of the whole backup. It is 0 while that restore fills the bucket.
Afterwards it is the time up to which the backup was complete."""
FORMER: Final = "former principals"
"""Key in the rights of a restored bucket. Policies name tenants by canonical ids, which differ between clusters, so a
restore translates them. The value is the JSON of [translated principals, original cluster, original principals]."""
CLUSTER: Final = "principals of"
"""Key in the backed-up rights: the cluster whose canonical ids the principals use."""
RIGHTS_PREFIX: Final = "rights-"
"""Begins the names of the settings rows that store rights."""
_KNOWN_SETTINGS: Final = {
    rules.SETTING,
    *(setting.place.name for setting in SETTINGS if isinstance(setting.place, InRegister)),
}
"""The names of all known settings that have rows of their own."""


async def closed_buckets(replica: Replica) -> list[str]:
    """Return the buckets that are closed to clients because their restore is not finished."""
    rows = rows_in(replica, bucket_names(replica.epoch.partition_power))
    return [name.decode() async for name, payload in rows if Bucket.decode(payload).is_closed]


class BucketSettingsArea:
    """Implements `items.Area`. Each key has one null version, without content."""

    name = BUCKETS

    def __init__(self, replica: Replica, objects: Objects, covers: Callable[[Bucket], bool]) -> None:
        self._replica = replica
        self._rights = objects.rights
        self._covers = covers

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        return Page(await self.read(key, noted))

    async def read(self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED) -> list[Item]:
        """Return the bucket's state as one item, or nothing if the backup does not cover such a bucket."""
        reader, name = RowReader(self._replica), key.decode(errors="replace")
        await reader.settle(noted)
        for _ in range(MAX_CHANGES):
            bucket = await reader.bucket(name)
            if bucket is None or not self._covers(bucket):
                return []
            rights = await self._rights.of(bucket)
            if rights is None:
                continue  # the bucket's record points to rights that have been replaced since it was read
            state = self._build_state(bucket, rights, await self._read_settings(bucket, reader))
            return [catalog_item(state, reader.changed_us)]
        raise Unavailable(f"the rights in bucket {name!r} keep changing; try again")

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        """Return when the bucket's row last changed, which for a deleted bucket is the time of its deletion."""
        reader = RowReader(self._replica)
        await reader.bucket(key.decode(errors="replace"))
        return reader.changed_us

    async def scan(
        self, prefix: bytes = b"", retry: Retry | None = None
    ) -> AsyncIterator[tuple[bytes, Item]]:
        async for key, _ in rows_in(self._replica, bucket_names(self._replica.epoch.partition_power), prefix):
            for item in await self.read(key):
                yield key, item

    async def _read_settings(self, bucket: Bucket, reader: RowReader) -> dict[str, bytes]:
        """Return the bucket's settings by name, except for its rights.

        A setting's row is keyed by the bucket's id and the setting's name. Its value is the row's attachment, `side`."""
        space = settings_space(self._replica.epoch.partition_power)
        shard, settings = space.shard_of(bucket.id), {}
        rows = rows_in(self._replica, space, bucket.id, shard)
        existing = {row_key[len(bucket.id) :].decode() async for row_key, _ in rows}
        # Read absent settings, too. The reader tracks when its rows last changed, and a removal is such a change.
        for name in sorted(existing | _KNOWN_SETTINGS):
            if not name.startswith(RIGHTS_PREFIX):
                current = await reader.row(space.prefix(shard) + bucket.id + name.encode())
                if current.payload is not None:
                    settings[name] = current.side or b""
        return settings

    def _build_state(
        self, bucket: Bucket, rights: Mapping[str, str], settings: dict[str, bytes]
    ) -> CatalogState:
        exported_rights = without(rights, FORMER)
        if exported_rights.get(PRINCIPALS, "{}") != "{}":
            # If the principals are still as a restore translated them, export the original ones.
            translated, original_cluster, original = json.loads(rights.get(FORMER, "[null, null, null]"))
            if translated == exported_rights[PRINCIPALS]:
                exported_rights |= {CLUSTER: original_cluster, PRINCIPALS: original}
            else:
                exported_rights[CLUSTER] = self._replica.epoch.cluster_id
        more = without(bucket.more, RIGHTS, RESTORED, CLOSED_FOR_RESTORE)
        # A bucket is closed to clients while its restore still lacks objects. Only then does RESTORING stay in the state,
        # to warn whoever restores this backup that it holds an incomplete bucket.
        if not bucket.is_closed:
            more.pop(RESTORING, None)
        state: CatalogState = to_json(
            without(dataclasses.asdict(bucket), *LOCAL_FIELDS)
            | {"tenant": bucket.tenant.hex(), "encrypted": bucket.key_number != 0}
            | {"more": more, "rights": exported_rights, "settings": settings}
        )
        return state
