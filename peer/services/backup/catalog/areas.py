"""Combines the two areas of one backup's catalog.

It also decides which buckets the backup covers, and maps a changed row to the key that must be copied again.
"""

from collections.abc import AsyncIterator, Collection, Mapping
from typing import Final

from peer.base.reports.backups import BEING_RESTORED
from peer.identity.accounts.sealing import Sealer
from peer.objects.encryption.bucketkeys import KEYS_ID
from peer.objects.heads import BUCKET_ID_BYTES, Bucket, bucket_names
from peer.objects.settings import SETTINGS_ID
from peer.objects.store import Objects
from peer.replication.keys import PREFIX_BYTES, SYSTEM, bucket_in
from peer.replication.replica import Replica
from peer.services.backup.catalog import accounts
from peer.services.backup.catalog.accounts import KINDS, AccountsArea
from peer.services.backup.catalog.buckets import RIGHTS_PREFIX, BucketSettingsArea, closed_buckets
from peer.services.backup.catalog.common import rows_in
from peer.services.backup.items import Area
from peer.services.backup.target.claims import MORE_ENCRYPTED, SECRETS, encrypted_bucket_phrase
from peer.services.backup.target.names import ACCOUNTS, BUCKETS

_BUCKET_RECORDS_ID: Final = bucket_names(0).bucket
BACKED_UP_SPACES: Final = {
    *(kind.space for kind in KINDS),
    *map(int.from_bytes, (_BUCKET_RECORDS_ID, SETTINGS_ID, KEYS_ID)),
}
"""Of the space KEYS_ID, only the encryption policy is backed up, and never an encryption key."""
MAX_NAMED_BUCKETS: Final = 20
_ID_MARKER: Final = b"\0"
"""Marks a reference as a bucket's id, not its name."""
_RIGHTS_PREFIX: Final = RIGHTS_PREFIX.encode()


def key_of_row(row: bytes) -> tuple[str, bytes] | None:
    """Given the key of a changed row, return the area and a reference to the key that must be copied again.

    Return None if the row is not part of the catalog. The reference is usually the key itself. But a setting's row has only
    the id of its bucket, and this function does no I/O, so `Catalog.key_of` must look up the name."""
    if row[0] != SYSTEM:
        return None
    space, record_key = bucket_in(row), row[PREFIX_BYTES:]
    if space == _BUCKET_RECORDS_ID:
        return BUCKETS, record_key
    if space == SETTINGS_ID:
        bucket_id, setting = record_key[:BUCKET_ID_BYTES], record_key[BUCKET_ID_BYTES:]
        if setting.startswith(_RIGHTS_PREFIX):
            return None  # a new policy or ACL takes effect only when the bucket's record is changed to point at it
        return BUCKETS, _ID_MARKER + bucket_id
    key = accounts.key_of_row(row)
    return None if key is None else (ACCOUNTS, key)


class Catalog:
    """`wanted` names the backup's buckets, and is empty for all."""

    def __init__(
        self, replica: Replica, objects: Objects, sealer: Sealer, *, plain: bool, wanted: Collection[str] = ()
    ) -> None:
        self._replica = replica
        self._plain = plain
        self._wanted = frozenset(wanted)
        self._names_by_id: dict[bytes, bytes] = {}
        self.areas: Mapping[str, Area] = {
            ACCOUNTS: AccountsArea(replica, sealer, plain=plain, wanted=self._wanted),
            BUCKETS: BucketSettingsArea(replica, objects, self.covers),
        }

    def covers(self, bucket: Bucket) -> bool:
        """A plain backup leaves out encrypted buckets, even if they are wanted."""
        is_encrypted = bucket.key_number != 0
        return self.wants(bucket.name) and not (self._plain and is_encrypted)

    async def key_of(self, area: str, reference: bytes) -> bytes | None:
        """Resolve a result of `key_of_row`. Return None for a setting of a bucket that no longer exists."""
        if area != BUCKETS or not reference.startswith(_ID_MARKER):
            return reference
        names = self._names_by_id
        if reference[1:] not in names:
            names = self._names_by_id = {bucket.id: bucket.name.encode() async for bucket in self.buckets()}
        return names.get(reference[1:])

    async def left_out(self) -> list[str]:
        """Return phrases for the operator that name what the backup lacks."""
        being_restored = list(filter(self.wants, await closed_buckets(self._replica)))
        phrases = [BEING_RESTORED + name for name in being_restored[:MAX_NAMED_BUCKETS]]
        return await self._left_out_if_plain() + phrases

    async def _left_out_if_plain(self) -> list[str]:
        if not self._plain:
            return []
        encrypted = [
            bucket.name async for bucket in self.buckets() if self.wants(bucket.name) and bucket.key_number
        ]
        rest = (
            [f"{len(encrypted) - MAX_NAMED_BUCKETS:,}{MORE_ENCRYPTED}"]
            if len(encrypted) > MAX_NAMED_BUCKETS
            else []
        )
        secrets = f"{SECRETS} (passwords, authenticator apps, access keys, share links, webhook targets)"
        return [secrets, *map(encrypted_bucket_phrase, encrypted[:MAX_NAMED_BUCKETS]), *rest]

    def wants(self, name: str) -> bool:
        return not self._wanted or name in self._wanted

    async def buckets(self) -> AsyncIterator[Bucket]:
        """Yield all buckets of the cluster, whether the backup covers them or not."""
        async for _, payload in rows_in(self._replica, bucket_names(self._replica.epoch.partition_power)):
            yield Bucket.decode(payload)
