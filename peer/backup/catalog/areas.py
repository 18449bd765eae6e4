"""The areas `.accounts` and `.buckets` as one backup sees them, and the rows that change them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Mapping
from typing import Final

from peer.accounts.sealing import Sealer
from peer.backup.catalog import accounts
from peer.backup.catalog.accounts import KINDS, AccountsArea
from peer.backup.catalog.buckets import OF_RIGHTS, BucketsArea, closed_buckets
from peer.backup.catalog.common import rows_in
from peer.backup.items import Area
from peer.backup.target.marks import encrypted_bucket_phrase
from peer.backup.target.names import ACCOUNTS, BUCKETS
from peer.objects.encryption.bucketkeys import KEYS_ID
from peer.objects.heads import BUCKET_ID_BYTES, Bucket, bucket_names
from peer.objects.settings import SETTINGS_ID
from peer.objects.store import Objects
from peer.replication.keys import PREFIX_BYTES, SYSTEM
from peer.replication.replica import Replica
from peer.reports.backups import BEING_RESTORED

_RECORDS_ID: Final = bucket_names(0).bucket
CARRIED: Final = {*(kind.space for kind in KINDS), *map(int.from_bytes, (_RECORDS_ID, SETTINGS_ID, KEYS_ID))}
"""The system spaces that are carried; of the keys of buckets only the policy."""
NAMED_MOST: Final = 20
_BY_ID: Final = b"\0"
_OF_RIGHTS: Final = OF_RIGHTS.encode()


def key_of_row(row: bytes) -> tuple[str, bytes] | None:
    """The area that a change of this row touches, and what `Catalog.key_of` makes its key of; None for other rows."""
    if row[0] != SYSTEM:
        return None
    space, id_end = row[3:11], PREFIX_BYTES + BUCKET_ID_BYTES
    if space == _RECORDS_ID:
        return BUCKETS, row[PREFIX_BYTES:]
    if space == SETTINGS_ID:  # new rights count once the record names them
        return None if row.startswith(_OF_RIGHTS, id_end) else (BUCKETS, _BY_ID + row[PREFIX_BYTES:id_end])
    key = accounts.key_of_row(row)
    return None if key is None else (ACCOUNTS, key)


class Catalog:
    """The accounts and buckets as one backup sees them. `wanted`: the names of its buckets; empty for all."""

    def __init__(
        self, replica: Replica, objects: Objects, sealer: Sealer, *, plain: bool, wanted: Collection[str] = ()
    ) -> None:
        self._replica = replica
        self._plain = plain
        self._wanted = frozenset(wanted)
        self._names: dict[bytes, bytes] = {}
        self.areas: Mapping[str, Area] = {
            ACCOUNTS: AccountsArea(replica, sealer, plain=plain, wanted=self._wanted),
            BUCKETS: BucketsArea(replica, objects, self.covers),
        }

    def covers(self, bucket: Bucket) -> bool:
        return self.wants(bucket.name) and not (self._plain and bucket.key_number)

    async def key_of(self, area: str, touched: bytes) -> bytes | None:
        """The key for a result of `key_of_row`; None for a setting of a bucket that is gone."""
        if area != BUCKETS or not touched.startswith(_BY_ID):
            return touched
        names = self._names
        if touched[1:] not in names:
            names = self._names = {bucket.id: bucket.name.encode() async for bucket in self.buckets()}
        return names.get(touched[1:])

    async def left_out(self) -> list[str]:
        """What is missing, in words."""
        closed = list(filter(self.wants, await closed_buckets(self._replica)))
        unfinished = [BEING_RESTORED + name for name in closed[:NAMED_MOST]]
        return await self._left_out_if_plain() + unfinished

    async def _left_out_if_plain(self) -> list[str]:
        if not self._plain:
            return []
        names = [
            bucket.name async for bucket in self.buckets() if self.wants(bucket.name) and bucket.key_number
        ]
        more = [f"{len(names) - NAMED_MOST:,} more encrypted buckets"] if len(names) > NAMED_MOST else []
        secrets = "the secrets of accounts (passwords, authenticator apps, access keys, share links, webhook targets)"
        return [secrets, *map(encrypted_bucket_phrase, names[:NAMED_MOST]), *more]

    def wants(self, name: str) -> bool:
        return not self._wanted or name in self._wanted

    async def buckets(self) -> AsyncIterator[Bucket]:
        """All of the cluster, covered or not."""
        async for _, payload in rows_in(self._replica, bucket_names(self._replica.epoch.partition_power)):
            yield Bucket.decode(payload)
