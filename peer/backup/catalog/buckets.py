"""The area `.buckets`. A key is a bucket's name; its state has the record, the rights and all other settings as they
are stored, so a new setting is carried without a change here."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Final

from peer.access.rules import PRINCIPALS
from peer.backup.catalog.common import CatalogState, RowReader, rows_in, to_json, without
from peer.backup.items import NOTHING_NOTED, Item, Page
from peer.backup.target.names import BUCKETS
from peer.bucketsettings.places import InRegister
from peer.bucketsettings.table import SETTINGS
from peer.errors import Unavailable
from peer.objects.buckets import RIGHTS
from peer.objects.heads import CLOSED_FOR_RESTORE, Bucket, bucket_names
from peer.objects.lifecycle import rules
from peer.objects.rights import TRIES
from peer.objects.settings import settings_space
from peer.objects.store import Objects
from peer.replication.replica import Replica

LOCAL: Final = ("id", "name", "generation", "state", "deleting_us", "gates", "key_number")
"""The fields of a bucket's record that a restore sets anew."""
RESTORING: Final = "restoring"
"""The optional field of a bucket that a restore has made, until it has all its settings. A state has it if the
bucket was closed, and so lacked objects."""
RESTORED: Final = "restored"
"""The optional field of a bucket that a restore of everything has completed: the backup's claim at that time.
0 if it has only made the bucket."""
FORMER: Final = "former principals"
"""Among the rights of a restored bucket, as JSON: [its principals, the cluster and principals that they were made of]."""
CLUSTER: Final = "principals of"
"""Among the rights in a state: the cluster whose canonical ids the principals are."""
OF_RIGHTS: Final = "rights-"
_USUAL: Final = {
    rules.SETTING,
    *(one.place.name for one in SETTINGS if isinstance(one.place, InRegister)),
}
"""Read even if they are not listed: a tombstone says when the setting was removed."""


async def closed_buckets(replica: Replica) -> list[str]:
    rows = rows_in(replica, bucket_names(replica.epoch.partition_power))
    return [name.decode() async for name, payload in rows if Bucket.decode(payload).is_closed]


class BucketsArea:
    """An `Area`."""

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
        reading, name = RowReader(self._replica), key.decode(errors="replace")
        await reading.settle(noted)
        for _ in range(TRIES):
            bucket = await reading.bucket(name)
            if bucket is None or not self._covers(bucket):
                return []
            if (rights := await self._rights.of(bucket)) is not None:
                state = self._state(bucket, rights, await self._settings(bucket, reading))
                return [Item("", True, 0, reading.changed_us, state)]
        raise Unavailable(f"the rights in bucket {name!r} keep changing; try again")

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        reading = RowReader(self._replica)
        await reading.bucket(key.decode(errors="replace"))
        return reading.changed_us

    async def scan(self, prefix: bytes = b"") -> AsyncIterator[tuple[bytes, Item]]:
        async for key, _ in rows_in(self._replica, bucket_names(self._replica.epoch.partition_power), prefix):
            for item in await self.read(key):
                yield key, item

    async def _settings(self, bucket: Bucket, reading: RowReader) -> dict[str, bytes]:
        space = settings_space(self._replica.epoch.partition_power)
        shard, found = space.shard_of(bucket.id), {}
        rows = rows_in(self._replica, space, bucket.id, shard)
        for name in sorted({column[len(bucket.id) :].decode() async for column, _ in rows} | _USUAL):
            if not name.startswith(OF_RIGHTS):
                current = await reading.row(space.prefix(shard) + bucket.id + name.encode())
                if current.payload is not None:
                    found[name] = current.side or b""
        return found

    def _state(self, bucket: Bucket, rights: Mapping[str, str], settings: dict[str, bytes]) -> CatalogState:
        texts = without(rights, FORMER)
        if texts.get(PRINCIPALS, "{}") != "{}":
            translated, cluster, former = json.loads(rights.get(FORMER, "[null, null, null]"))
            is_restored = translated == texts[PRINCIPALS]
            texts |= (
                {CLUSTER: cluster, PRINCIPALS: former}
                if is_restored
                else {CLUSTER: self._replica.epoch.cluster_id}
            )
        more = without(bucket.more, RIGHTS, RESTORED, CLOSED_FOR_RESTORE if bucket.is_closed else RESTORING)
        state: CatalogState = to_json(
            without(dataclasses.asdict(bucket), *LOCAL)
            | {"tenant": bucket.tenant.hex(), "encrypted": bucket.key_number != 0}
            | {"more": more, "rights": texts, "settings": settings}
        )
        return state
