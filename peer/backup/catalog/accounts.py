"""The area `.accounts`. A key is `TURN/KIND-ID`; its state has the fields of its rows, whatever they are.

A restore takes the turns in order, as the sweep removes a row whose owner is missing. Ids of given access keys may be
e-mail addresses, and so are in no name: their rows are grouped, by user or by shard.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

from peer.accounts import providers, records
from peer.accounts.intake import Intake
from peer.accounts.records import (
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
from peer.accounts.sealing import Sealer
from peer.accounts.signin.factors import TOTP
from peer.accounts.signin.proofs import APP, MARKING, RECOVERY, marking_of
from peer.accounts.signin.throttles import NETWORKS, SIGNED_IN
from peer.accounts.tables import SHARDS, Table
from peer.accounts.tenants import MADE_FOR
from peer.accounts.users import WANTED
from peer.backup.catalog.common import CatalogState, RowReader, rows_in, to_json, without
from peer.backup.items import NOTHING_NOTED, Item, Page
from peer.backup.target.names import ACCOUNTS
from peer.base.caches import remember
from peer.notifications import targets
from peer.objects.callers import ID_BYTES
from peer.objects.encryption.bucketkeys import KEYS_ID, Policy, policy_row
from peer.objects.heads import Bucket
from peer.replication.keys import PREFIX_BYTES, SYSTEM, Space
from peer.replication.replica import Replica
from ring.levels import ACCOUNTS_LEVEL, GIVEN_LEVEL, IDENTITY_LEVEL, SHARES_LEVEL

ENCRYPTION: Final = b"3/encryption"
NEEDED_LEVEL: Final = "level"
"""In the state of a row that earlier versions must not restore. They refuse a field that they do not know, whereas they
would keep and ignore an entry of `more`."""
USED_STEPS: Final = 20
"""The downloads of a link are rounded up to this many steps of its limit, so that few of them write a record."""
BUCKETS_KNOWN: Final = 10_000
_ALL_GIVEN: Final = b"-given"
_BY_SHARD: Final = Space(SYSTEM, b"", SHARDS, 0)

FindBucket = Callable[[str], Awaitable[Bucket | None]]


class Kind(NamedTuple):
    """A table that is carried. `prefix` begins its keys; the other fields are those of `Table`."""

    prefix: bytes
    space: int
    record: type[Any]
    first: int | None = ID_BYTES
    level: int = ACCOUNTS_LEVEL

    def table(self, replica: Replica) -> Table[Any]:
        return Table(replica, self.space, self.record, self.first, self.level)

    def key_of(self, column: bytes) -> bytes | None:
        """The key that carries the row with this key in the table; None for codes that expire."""
        if self is GIVEN_IDS:
            return self.prefix + b"%d" % _BY_SHARD.shard_of(column)
        if self is KEYS and column.startswith(GIVEN, ID_BYTES):
            return self.prefix + column[:ID_BYTES].hex().encode() + _ALL_GIVEN
        if self is PROOFS and column[ID_BYTES:-1] not in (APP.encode(), RECOVERY.encode()):
            return None
        return self.prefix + column.hex().encode()

    def is_group(self, key: bytes) -> bool:
        return self is GIVEN_IDS or key.endswith(_ALL_GIVEN)

    def sealed_about(self, column: bytes) -> bytes:
        if self is PROVIDERS:
            return providers.sealed_about(column.decode())
        return targets.sealed_about(column.decode()) if self is TARGETS else column


USERS: Final = Kind(b"1/user-", 3, User)
TENANTS: Final = Kind(b"2/tenant-", 2, Tenant)
KEYS: Final = Kind(b"3/key-", 5, AccessKey)
PROOFS: Final = Kind(b"3/proof-", 13, Proof)
TARGETS: Final = Kind(b"3/target-", targets.SPACE, targets.Target, None)
GIVEN_IDS: Final = Kind(b"3/given-", 17, Reference, None, GIVEN_LEVEL)
POLICIES: Final = Kind(b"3/policy-", 21, records.Policy, level=IDENTITY_LEVEL)
GROUPS: Final = Kind(b"3/group-", 22, records.Group, level=IDENTITY_LEVEL)
PROVIDERS: Final = Kind(b"3/provider-", providers.SPACE, providers.Provider, 0, IDENTITY_LEVEL)
SUBJECTS: Final = Kind(b"3/subject-", providers.SUBJECTS_SPACE, Reference, None, IDENTITY_LEVEL)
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
_BY_SPACE: Final = {kind.space.to_bytes(8, "big"): kind for kind in KINDS}


def kind_of(key: bytes) -> Kind | None:
    return next((kind for kind in KINDS if key.startswith(kind.prefix)), None)


def key_of_row(row: bytes) -> bytes | None:
    """The key that carries a row of the table SYSTEM."""
    space, column = row[3:11], row[PREFIX_BYTES:]
    if space == KEYS_ID:
        return None if any(column) else ENCRYPTION
    kind = _BY_SPACE.get(space)
    return None if kind is None else kind.key_of(column)


class AccountsArea:
    """An `Area`. `wanted`: the buckets whose links are carried; empty for all."""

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
        reading = RowReader(self._replica)
        await reading.settle(noted)
        state = await self._state(key, reading)
        return [] if state is None else [Item("", True, 0, reading.changed_us, state)]

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        kind, reading = kind_of(key), RowReader(self._replica)
        if kind is not None and not kind.is_group(key):
            for column in await self._columns(kind, key):
                current = await reading.row(kind.table(self._replica).row(column))
                if current.payload is None:
                    return reading.changed_us
        return self._replica.env.wall_us()  # such as a link whose bucket is gone

    async def scan(self, prefix: bytes = b"") -> AsyncIterator[tuple[bytes, Item]]:
        known: OrderedDict[str, Bucket | None] = OrderedDict()

        async def find(name: str) -> Bucket | None:
            if name not in known:
                return remember(known, name, await RowReader(self._replica).bucket(name), BUCKETS_KNOWN)
            return known[name]

        to_read = {ENCRYPTION}
        for kind in KINDS:
            async for column, payload in rows_in(self._replica, kind.table(self._replica).space):
                key = kind.key_of(column)
                if key is None or not key.startswith(prefix):
                    continue
                if kind.is_group(key):
                    to_read.add(key)
                elif (fields := await self._fields(kind, column, payload, find)) is not None:
                    yield (
                        key,
                        Item("", True, 0, self._replica.env.wall_us(), {"rows": {column.hex(): fields}}),
                    )
        for key in sorted(one for one in to_read if one.startswith(prefix)):
            for item in await self.read(key):
                yield key, item

    async def _state(self, key: bytes, reading: RowReader) -> CatalogState | None:
        if key == ENCRYPTION:
            payload = (await reading.row(policy_row(self._replica.epoch.partition_power))).payload
            return None if payload is None else to_json(without(Policy.decode(payload)._asdict(), "master"))
        kind, rows = kind_of(key), {}
        if kind is None:
            return None
        for column in await self._columns(kind, key):
            payload = (await reading.row(kind.table(self._replica).row(column))).payload
            if payload and (
                fields := await self._fields(kind, column, payload, RowReader(self._replica).bucket)
            ):
                rows[column.hex()] = fields
        return {"rows": rows} if rows else None

    async def _columns(self, kind: Kind, key: bytes) -> list[bytes]:
        """The keys in its table of the rows that a key carries."""
        space, id = kind.table(self._replica).space, key.removeprefix(kind.prefix).removesuffix(_ALL_GIVEN)
        try:
            if kind is GIVEN_IDS:
                prefix, shard = b"", int(id) % SHARDS
            else:
                prefix = bytes.fromhex(id.decode())
                if not kind.is_group(key):
                    return [prefix]
                prefix, shard = prefix + GIVEN, space.shard_of(prefix)
        except ValueError:
            return []  # somebody else's folder at the target
        return [column async for column, _ in rows_in(self._replica, space, prefix, shard)]

    async def _fields(
        self, kind: Kind, column: bytes, payload: bytes, find: FindBucket
    ) -> CatalogState | None:
        """What is carried of a row, with its secret opened; None for nothing."""
        record = _lasting(decode(kind.record, payload))
        if record is not None and self._plain:
            record = _without_secrets(record)
        if isinstance(record, Link):
            record = await self._portable(record, find)
        if record is None:
            return None
        fields = record._asdict()
        if "sealed" in fields:
            sealed = fields.pop("sealed")
            fields["secret"] = sealed and self._sealer.open(sealed, kind.sealed_about(column))
        if isinstance(record, Proof) and record.marks:
            fields[MARKING] = marking_of(record, self._sealer)
            fields["more"] = without(record.more, MARKING) or None
        if isinstance(record, User) and self._plain:
            del fields["password"]
        if needs_shares_level(record):
            fields[NEEDED_LEVEL] = SHARES_LEVEL
        carried: CatalogState = to_json(fields)
        return carried

    async def _portable(self, link: Link, find: FindBucket) -> Link | None:
        if self._wanted and link.bucket not in self._wanted:
            return None
        return await rebind_link(link, find, lambda bucket: bucket.id, portable_bucket_id)


def portable_bucket_id(bucket: Bucket) -> bytes:
    """Stands for the bucket's id in the state of a link, as a restored bucket has a new id."""
    return bucket.created_us.to_bytes(8, "big")


async def rebind_link(
    link: Link, find: FindBucket, old: Callable[[Bucket], bytes], new: Callable[[Bucket], bytes]
) -> Link | None:
    """The link with `new` ids of its buckets in place of `old` ones; None if its bucket is gone."""

    async def renamed(name: str, id: bytes) -> bytes:
        bucket = await find(name)
        return new(bucket) if bucket is not None and old(bucket) == id else b""

    if (moving := link.moving) is not None and moving.bucket:
        link = link.noting(moving._replace(bucket_id=await renamed(moving.bucket, moving.bucket_id)))
    id = await renamed(link.bucket, link.bucket_id)
    return link._replace(bucket_id=id) if id else None


def _lasting(record: Any) -> Any:
    """The record without what changes with every use; None if it is not finished."""
    if isinstance(record, User):
        more = without(record.more, NETWORKS, SIGNED_IN, WANTED, records.UNCONFIRMED) or None
        return None if record.state == NEW else record._replace(more=more)
    if isinstance(record, Tenant):
        state = ACTIVE if record.state == DELETING else record.state  # a deletion can still be refused
        return None if (record.more or {}).get(MADE_FOR) == NO_USER else record._replace(state=state)
    if isinstance(record, Proof):
        return record._replace(step=0, tries=0)
    if isinstance(record, Link) and record.receives:
        return Intake.of(record)._replace(holds=()).noted_in(record)
    if isinstance(record, Link):
        step = -(-record.most // USED_STEPS) or 1
        return record._replace(used=min(record.most, -(-record.used // step) * step), recent=())
    return record


def _without_secrets(record: Any) -> Any:
    if isinstance(record, User):
        return record._replace(factors=tuple(one for one in record.factors if one != TOTP))
    if isinstance(record, providers.Provider):
        return record._replace(sealed=b"")
    if isinstance(record, Link):  # a share has no token, but the key that binds one has a secret
        return record if record.to is not None and not record.narrowing.makers else None
    is_harmless = isinstance(record, Tenant | Reference | records.Policy | records.Group) or (
        isinstance(record, AccessKey) and record.is_revoked
    )
    return record if is_harmless else None
