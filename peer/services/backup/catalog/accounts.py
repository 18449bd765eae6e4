"""Presents users, tenants, access keys, links and the like to the backup as the keys of an area named `.accounts`.

A key has the form `PHASE/KIND-ID`, such as `1/user-0a1b...`. Its state is JSON with all fields of its rows, so a new field
is backed up without a change here. A restore goes through the phases in order, so that owners come first: the cluster's
cleanup would delete a row whose owner is missing.

In this file, `key` is a key in the backup, and `column` is a row's key within its table. The columns of a user's rows begin
with the user's id. A `Link` is a share link, or a share with named people.

Most keys hold one row. The exception is **given** access keys, whose ids a person has chosen. Each has two rows: its record
in KEYS, and an entry in the index GIVEN_IDS. Such an id may be an e-mail address, and must not appear in a file name at the
target. So these rows are grouped: the records by user, and the index entries by shard. Each group is one key.
"""

from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

from peer.base.caches import remember
from peer.identity.accounts import providers, records
from peer.identity.accounts.intake import Intake
from peer.identity.accounts.records import (
    ACTIVE,
    DELETING,
    GIVEN,
    NEW,
    NO_USER,
    AccessKey,
    Link,
    Proof,
    Reference,
    Tenant,
    User,
    decode,
    needs_shares_level,
)
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.signin.factors import TOTP
from peer.identity.accounts.signin.proofs import APP, MARKING, RECOVERY, marking_of
from peer.identity.accounts.signin.throttles import NETWORKS, SIGNED_IN
from peer.identity.accounts.tables import SHARDS, Table
from peer.identity.accounts.tenants import MADE_FOR
from peer.identity.accounts.users import WANTED
from peer.objects.callers import ID_BYTES
from peer.objects.encryption.bucketkeys import KEYS_ID, Policy, policy_row
from peer.objects.heads import Bucket
from peer.replication.keys import PREFIX_BYTES, SYSTEM, Space, bucket_in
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
from peer.services.backup.target.names import ACCOUNTS
from peer.services.backup.target.store import Retry
from peer.services.notifications import targets
from ring.levels import SHARES_LEVEL

ENCRYPTION: Final = b"3/encryption"
"""The key that holds the cluster's policy for encrypting new buckets."""
NEEDED_LEVEL: Final = "level"
"""An extra field in the state of a row that earlier versions of Atoll must not restore. It works because they
refuse a state with an unknown field. An unknown entry of `more` would not stop them."""
DOWNLOAD_STEPS: Final = 20
"""A link's download count is rounded up to one of this many steps of its limit, so that few downloads cause a new copy."""
MAX_CACHED_BUCKETS: Final = 10_000
_GIVEN_SUFFIX: Final = b"-given"
_SHARDING: Final = Space(SYSTEM, b"", SHARDS, 0)
"""Used only to compute which shard of GIVEN_IDS has an id."""

FindBucket = Callable[[str], Awaitable[Bucket | None]]


class Kind(NamedTuple):
    """A table that is backed up. `prefix` begins its keys in the backup; the other fields are the arguments of `Table`."""

    prefix: bytes
    space: int
    """The table's number."""
    record: type[Any]
    first: int | None = ID_BYTES
    """How many leading bytes of a column decide its shard; None for all."""

    def table(self, replica: Replica) -> Table[Any]:
        return Table(replica, self.space, self.record, self.first)

    def key_of(self, column: bytes) -> bytes | None:
        """Return the key that holds a row; None for the rows of PROOFS that are short-lived sign-in codes, not backed up."""
        if self is GIVEN_IDS:
            return self.prefix + b"%d" % _SHARDING.shard_of(column)
        if self is KEYS and column.startswith(GIVEN, ID_BYTES):
            return self.prefix + column[:ID_BYTES].hex().encode() + _GIVEN_SUFFIX
        # The column of an authenticator app or of recovery codes is the user's id, the kind of proof, and a zero byte.
        if self is PROOFS and column[ID_BYTES:-1] not in (APP.encode(), RECOVERY.encode()):
            return None
        return self.prefix + column.hex().encode()

    def is_group(self, key: bytes) -> bool:
        return self is GIVEN_IDS or key.endswith(_GIVEN_SUFFIX)

    def sealed_about(self, column: bytes) -> bytes:
        """Return the associated data with which a row's secret is encrypted."""
        if self is PROVIDERS:
            return providers.sealed_about(column.decode())
        return targets.sealed_about(column.decode()) if self is TARGETS else column


USERS: Final = Kind(b"1/user-", 3, User)
TENANTS: Final = Kind(b"2/tenant-", 2, Tenant)
KEYS: Final = Kind(b"3/key-", 5, AccessKey)
PROOFS: Final = Kind(b"3/proof-", 13, Proof)  # second factors: authenticator apps and recovery codes
TARGETS: Final = Kind(b"3/target-", targets.SPACE, targets.Target, first=None)  # of webhooks
GIVEN_IDS: Final = Kind(b"3/given-", 17, Reference, first=None)
POLICIES: Final = Kind(b"3/policy-", 21, records.Policy)
GROUPS: Final = Kind(b"3/group-", 22, records.Group)
# Single sign-on: the identity providers, and which user belongs to each of their subjects.
PROVIDERS: Final = Kind(b"3/provider-", providers.SPACE, providers.Provider, first=0)
SUBJECTS: Final = Kind(b"3/subject-", providers.SUBJECTS_SPACE, Reference, first=None)
LINKS: Final = Kind(b"4/link-", 7, Link)
KINDS: Final = (
    USERS,
    TENANTS,
    KEYS,
    PROOFS,
    TARGETS,
    GIVEN_IDS,
    POLICIES,
    GROUPS,
    PROVIDERS,
    SUBJECTS,
    LINKS,
)
_KIND_BY_SPACE: Final = {kind.space.to_bytes(8, "big"): kind for kind in KINDS}


def kind_of(key: bytes) -> Kind | None:
    return next((kind for kind in KINDS if key.startswith(kind.prefix)), None)


def key_of_row(system_row: bytes) -> bytes | None:
    """Return the key that holds a row of the table SYSTEM, or None if the row is not part of this area."""
    space, column = bucket_in(system_row), system_row[PREFIX_BYTES:]
    if space == KEYS_ID:  # the column of zeros is the encryption policy; the others hold encryption keys
        return None if any(column) else ENCRYPTION
    kind = _KIND_BY_SPACE.get(space)
    return None if kind is None else kind.key_of(column)


class AccountsArea:
    """Implements `items.Area`. A `plain` (unencrypted) backup gets no secrets. Links are limited to the `wanted` buckets,
    unless that is empty."""

    name = ACCOUNTS

    def __init__(
        self, replica: Replica, sealer: Sealer, *, plain: bool, wanted: Collection[str] = ()
    ) -> None:
        self._replica = replica
        self._sealer = sealer
        self._plain = plain
        self._wanted = wanted

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        return Page(await self.read(key, noted))

    async def read(self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED) -> list[Item]:
        reader = RowReader(self._replica)
        await reader.settle(noted)
        state = await self._read_state(key, reader)
        return [] if state is None else [catalog_item(state, reader.changed_us)]

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        """Return when a key's row was deleted, or the current time if that is unknown."""
        kind, reader = kind_of(key), RowReader(self._replica)
        if kind is not None and not kind.is_group(key):
            for column in await self._columns_of(kind, key):
                current = await reader.row(kind.table(self._replica).row(column))
                if current.payload is None:
                    return reader.changed_us
        return self._replica.env.wall_us()  # for example, a link still exists, but its bucket was deleted

    async def scan(
        self, prefix: bytes = b"", retry: Retry | None = None
    ) -> AsyncIterator[tuple[bytes, Item]]:
        buckets: OrderedDict[str, Bucket | None] = OrderedDict()

        async def find_bucket(name: str) -> Bucket | None:
            if name not in buckets:
                return remember(
                    buckets, name, await RowReader(self._replica).bucket(name), MAX_CACHED_BUCKETS
                )
            return buckets[name]

        read_separately = {ENCRYPTION}
        for kind in KINDS:
            async for column, payload in rows_in(self._replica, kind.table(self._replica).space):
                key = kind.key_of(column)
                if key is None or not key.startswith(prefix):
                    continue
                if kind.is_group(key):
                    read_separately.add(key)
                elif (fields := await self._export_row(kind, column, payload, find_bucket)) is not None:
                    yield key, catalog_item({"rows": {column.hex(): fields}}, self._replica.env.wall_us())
        for key in sorted(key for key in read_separately if key.startswith(prefix)):
            for item in await self.read(key):
                yield key, item

    async def _read_state(self, key: bytes, reader: RowReader) -> CatalogState | None:
        if key == ENCRYPTION:
            payload = (await reader.row(policy_row(self._replica.epoch.partition_power))).payload
            return None if payload is None else to_json(without(Policy.decode(payload)._asdict(), "master"))
        kind, rows = kind_of(key), {}
        if kind is None:
            return None
        for column in await self._columns_of(kind, key):
            payload = (await reader.row(kind.table(self._replica).row(column))).payload
            if payload and (
                fields := await self._export_row(kind, column, payload, RowReader(self._replica).bucket)
            ):
                rows[column.hex()] = fields
        return {"rows": rows} if rows else None

    async def _columns_of(self, kind: Kind, key: bytes) -> list[bytes]:
        """The reverse of `Kind.key_of`. For a group, this scans the table."""
        space, id = kind.table(self._replica).space, key.removeprefix(kind.prefix).removesuffix(_GIVEN_SUFFIX)
        try:
            if kind is GIVEN_IDS:
                prefix, shard = b"", int(id) % SHARDS
            else:
                prefix = bytes.fromhex(id.decode())
                if not kind.is_group(key):
                    return [prefix]
                prefix, shard = prefix + GIVEN, space.shard_of(prefix)
        except ValueError:
            return []  # the key comes from a folder at the target that Atoll did not write
        return [column async for column, _ in rows_in(self._replica, space, prefix, shard)]

    async def _export_row(
        self, kind: Kind, column: bytes, payload: bytes, find_bucket: FindBucket
    ) -> CatalogState | None:
        """Return the JSON for a row, or None if the row is not backed up.

        Secrets are decrypted, because the cluster that restores them will have another key."""
        record = _without_volatile_fields(decode(kind.record, payload))
        if record is not None and self._plain:
            record = _without_secrets(record)
        if isinstance(record, Link):
            record = await self._portable_link(record, find_bucket)
        if record is None:
            return None
        fields = record._asdict()
        if "sealed" in fields:
            sealed = fields.pop("sealed")
            fields["secret"] = sealed and self._sealer.open(sealed, kind.sealed_about(column))
        if isinstance(record, Proof) and record.marks:
            # The `marks` are HMACs of recovery codes. Another cluster needs their key, the marking, to verify a code.
            fields[MARKING] = marking_of(record, self._sealer)
            fields["more"] = without(record.more, MARKING) or None
        if isinstance(record, User) and self._plain:
            del fields["password"]
        if needs_shares_level(record):
            fields[NEEDED_LEVEL] = SHARES_LEVEL
        exported: CatalogState = to_json(fields)
        return exported

    async def _portable_link(self, link: Link, find_bucket: FindBucket) -> Link | None:
        if self._wanted and link.bucket not in self._wanted:
            return None
        return await rebind_link(link, find_bucket, lambda bucket: bucket.id, portable_bucket_id)


def portable_bucket_id(bucket: Bucket) -> bytes:
    """A restored bucket has a new id but its old creation time. So links in a backup identify their bucket by that time."""
    return bucket.created_us.to_bytes(8, "big")


async def rebind_link(
    link: Link, find_bucket: FindBucket, old_id: Callable[[Bucket], bytes], new_id: Callable[[Bucket], bytes]
) -> Link | None:
    """Translate the bucket ids in a link from one kind of id to another. Return None if its bucket no longer exists."""

    async def translate(name: str, id: bytes) -> bytes:
        bucket = await find_bucket(name)
        return new_id(bucket) if bucket is not None and old_id(bucket) == id else b""

    if (moving := link.moving) is not None and moving.bucket:  # its files are being moved to another bucket
        moving = moving._replace(bucket_id=await translate(moving.bucket, moving.bucket_id))
        link = link.noting(moving)  # stores it in the link
    id = await translate(link.bucket, link.bucket_id)
    return link._replace(bucket_id=id) if id else None


def _without_volatile_fields(record: Any) -> Any:
    """Clear the fields that change with every use. Return None for a user or tenant that is still being created."""
    if isinstance(record, User):
        more = (
            without(record.more, NETWORKS, SIGNED_IN, providers.LAPSE_FROM, WANTED, records.UNCONFIRMED)
            or None
        )
        return None if record.state == NEW else record._replace(more=more)
    if isinstance(record, Tenant):
        state = ACTIVE if record.state == DELETING else record.state  # the deletion may still be refused
        is_being_created = (record.more or {}).get(MADE_FOR) == NO_USER
        return None if is_being_created else record._replace(state=state)
    if isinstance(record, Proof):
        return record._replace(step=0, tries=0)
    if isinstance(record, Link) and record.receives:
        # An upload link: drop the space that running uploads have reserved.
        upload_counters = Intake.of(record)._replace(holds=())
        return upload_counters.noted_in(record)
    if isinstance(record, Link):
        downloads, max_downloads = record.used, record.most
        step = _divide_rounding_up(max_downloads, DOWNLOAD_STEPS) or 1
        rounded_downloads = _divide_rounding_up(downloads, step) * step
        return record._replace(used=min(max_downloads, rounded_downloads), recent=())
    return record


def _divide_rounding_up(dividend: int, divisor: int) -> int:
    return -(-dividend // divisor)


def _without_secrets(record: Any) -> Any:
    """Return what a plain backup may hold of a record, or None if the record is useless without its secret."""
    if isinstance(record, User):
        return record._replace(factors=tuple(factor for factor in record.factors if factor != TOTP))
    if isinstance(record, providers.Provider):
        return record._replace(sealed=b"")
    if isinstance(record, Link):
        has_secret_token = record.to is None  # a share with named people has none
        # A link that was made with a restricted access key depends on that key, which a plain backup leaves out.
        depends_on_access_key = bool(record.narrowing.makers)
        return None if has_secret_token or depends_on_access_key else record
    is_harmless = isinstance(record, Tenant | Reference | records.Policy | records.Group) or (
        isinstance(record, AccessKey) and record.is_revoked
    )
    return record if is_harmless else None
