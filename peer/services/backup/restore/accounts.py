"""Restores account records from a backup: users, tenants, keys, links, groups, policies, providers and webhook targets.

The backup stores each account under a name (`key`), as a JSON object (`state`) with one or more rows of one table. `Kind`
describes that table. A row's id within its table is called its `column`. This module encrypts ("seals") the records'
secrets for this cluster, writes the rows, and rebuilds the indexes of names and e-mail addresses.
With few exceptions, a row that the cluster already has is kept. The caller decides when accounts may be written.
"""

from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from atoll.errors import Conflict
from peer.identity.accounts import tenants, users
from peer.identity.accounts.named_records import name_key
from peer.identity.accounts.names import MAX_CHARACTERS, Index, folded
from peer.identity.accounts.providers import LAPSE_FROM, Provider
from peer.identity.accounts.records import (
    ROOT_USER,
    AccessKey,
    Group,
    Link,
    Policy,
    Proof,
    Reference,
    Tenant,
    User,
    updated,
)
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.signin.proofs import MARKING
from peer.identity.accounts.tables import Table
from peer.objects.callers import OPERATORS
from peer.objects.encryption.masters import MissingMaster
from peer.objects.store import Objects
from peer.replication.replica import Replica
from peer.services.backup.catalog.accounts import (
    ENCRYPTION,
    NEEDED_LEVEL,
    SUBJECTS,
    Kind,
    kind_of,
    portable_bucket_id,
    rebind_link,
)
from peer.services.backup.catalog.common import (
    CatalogState,
    RowReader,
    check_types,
    from_json,
    reject_malformed,
)
from peer.services.backup.restore.steps import Outcome
from peer.services.notifications.targets import Target
from ring.levels import READS as MAX_READABLE_LEVEL

MAX_RENAME_ATTEMPTS: Final = 100
NO_PASSWORD: Final = (
    "a plain backup has no passwords and authenticator apps: its users cannot sign in until they get a password"
    " (`atoll user link NAME --invite`)"
)


class AccountsRestore:
    def __init__(
        self,
        replica: Replica,
        objects: Objects,
        accounts: Accounts,
        require_master_keys: Callable[[], Awaitable[object]],
    ) -> None:
        self._replica = replica
        self._encryption_keys = objects.keys
        self._tables = accounts.tables
        self._sealer = accounts.sealer
        self._links = accounts.links
        self._require_master_keys = require_master_keys

    async def restore(self, key: bytes, state: CatalogState, *, dry: bool) -> Outcome:
        """Restore all rows of one key, and return the worst of their outcomes."""
        description = f"the account {key.decode(errors='replace')[:80]!r}"
        if key == ENCRYPTION:  # this one key holds a setting of the cluster instead of rows
            with reject_malformed(description):
                encrypts_new_buckets = check_types(state["new_buckets"], bool)
            return await self._restore_encryption_policy(encrypts_new_buckets, dry)
        with reject_malformed(description):
            kind, rows = kind_of(key), state["rows"]
            records = dict(self._decode_row(kind, key, *row) for row in rows.items())
            first_row = rows[min(rows)]  # a user's only row; `min` raises if there is none
        assert kind is not None  # or `_decode_row` would have raised
        outcomes = [await self._restore_row(kind, column, record, dry) for column, record in records.items()]
        notes = [outcome.why for outcome in outcomes if outcome.why]
        if kind.record is User and "password" not in first_row:
            notes.append(NO_PASSWORD)
        worst = min(
            (outcome.outcome for outcome in outcomes), key=("left", "missing", "restored", "there").index
        )
        return Outcome(worst, "; ".join(notes))

    def _decode_row(
        self, kind: Kind | None, key: bytes, column_hex: str, saved: CatalogState
    ) -> tuple[bytes, Any]:
        """Return a row's column and record. Raise ValueError if it is malformed, or too new for this version."""
        column, fields = bytes.fromhex(column_hex), from_json(saved)
        if kind is None or kind.key_of(column) != key or fields.pop(NEEDED_LEVEL, 0) > MAX_READABLE_LEVEL:
            raise ValueError
        if "secret" in fields:
            secret = fields.pop("secret")
            # The associated data binds the sealed secret to its row. An empty secret stays empty.
            fields["sealed"] = secret and self._sealer.seal(secret, kind.sealed_about(column))
        if MARKING in fields:  # the HMAC key of recovery codes
            fields["more"] = (fields["more"] or {}) | {
                MARKING: self._sealer.seal(fields.pop(MARKING), column)
            }
        if kind.record is User:
            fields.setdefault("password", "")
        record = check_types(kind.record(**fields), kind.record)
        if column != _expected_column(record, column):
            raise ValueError
        return column, record

    async def _restore_encryption_policy(self, encrypts_new_buckets: bool, dry: bool) -> Outcome:
        policy = await self._encryption_keys.policy()
        if policy is not None and policy.new_buckets == encrypts_new_buckets:
            return Outcome("there")
        try:
            await self._require_master_keys()
        except MissingMaster, Conflict:
            warning = (
                "new buckets will not be encrypted, as a master key is missing; see `atoll encryption on`"
            )
            return Outcome("left", warning) if encrypts_new_buckets else Outcome("there")
        if not dry:
            await self._encryption_keys.set_policy(encrypts_new_buckets)
        return Outcome("missing" if dry else "restored")

    async def _restore_row(self, kind: Kind, column: bytes, record: Any, dry: bool) -> Outcome:
        table = kind.table(self._replica)
        existing = await table.get(column)
        if dry:
            return Outcome("missing" if existing is None else "there")
        is_new = existing is None
        if is_new and isinstance(record, Link):
            bucket_name, record = record.bucket, await self._attach_to_restored_bucket(record)
            if record is None:
                return Outcome(
                    "left", f"a link or share leads into bucket {bucket_name!r}, which was not restored"
                )
        if isinstance(record, User) and record.sso:  # a backup does not know when people signed in last
            record = updated(record, {LAPSE_FROM: self._replica.env.wall_us()})
        is_credential = isinstance(record, AccessKey | Proof | Link)
        if is_new and is_credential and (refusal := await self._admit_credential(record)):
            return Outcome("left", refusal)

        overwrites = await self._should_overwrite(kind, record)
        # A new link must also be entered in the indexes by which it is found, before and after its row is written.
        async with self._links.indexing(record) if is_new and isinstance(record, Link) else nullcontext():
            stored = await table.change(
                column, lambda current: record if current is None or overwrites else current
            )

        if conflict := _describe_conflict(record, stored):  # the cluster's own row has stayed
            return Outcome("left", conflict)
        if is_new and _lacks_sign_in_secret(record):
            return Outcome(
                "restored",
                f"provider {record.name!r} has no secret; if it needs one: `atoll provider set --secret-file`",
            )
        notes = []
        if isinstance(stored, User | Tenant) and not overwrites:
            notes = await self._index_names(stored)
        return Outcome("there" if stored == existing else "restored", "; ".join(notes))

    async def _attach_to_restored_bucket(self, link: Link) -> Link | None:
        """A restored bucket has a new id. Return the link with that id, or None if the bucket was not restored."""
        return await rebind_link(
            link, RowReader(self._replica).bucket, portable_bucket_id, lambda bucket: bucket.id
        )

    async def _should_overwrite(self, kind: Kind, record: Any) -> bool:
        if kind is SUBJECTS:
            # This row maps a single sign-on identity to a user. If the person has already signed in to this cluster,
            # they got a new user. Point the row back at their restored user (`record.id`).
            return await self._tables.users.get(record.id) is not None
        return isinstance(record, Tenant) and record.id == OPERATORS  # every cluster starts with this tenant

    async def _admit_credential(self, record: AccessKey | Proof | Link) -> str:
        """Return why a key, second factor or link cannot be restored, or "" if it can.

        If a person chose the key's id (`is_given`), this also reserves that id for the key's user."""
        if record.user != ROOT_USER and await self._tables.users.get(record.user) is None:
            return "a key, link or second factor belongs to a user who was deleted"
        if not (isinstance(record, AccessKey) and record.is_given):
            return ""
        if record.id == self._replica.epoch.root_access_key:
            return f"access key {record.id} is this cluster's root key"
        reservation = Reference(record.user)  # GIVEN-1
        owner = await self._tables.given.change(record.id.encode(), lambda current: current or reservation)
        is_reserved = owner is not None and owner.id == record.user
        return "" if is_reserved else f"access key {record.id} was given to another user of this cluster"

    async def _index_names(self, record: User | Tenant) -> list[str]:
        """Enter the record's name and e-mail address in the indexes, and return notes for the user.

        The restored record wins a conflict. The other one, such as a new cluster's first operator, is renamed or loses
        its address."""
        tables, notes = self._tables, []
        table: Table[Any] = tables.users if isinstance(record, User) else tables.tenants
        index_prefix = users.KIND if isinstance(record, User) else tenants.KIND
        names = Index(tables.names, partial(_has_name, table, "name"), index_prefix)
        if other := await _conflicting_record(names, table, record.name, record):
            new_name = await _rename(names, table, other)
            noun = type(record).__name__.lower()
            notes.append(
                f"{other.name!r} is a {noun} of the backup; the one that this cluster had is now called {new_name!r}"
            )
        await _reserve_name(names, record.name, record)
        if isinstance(record, User) and record.email:
            emails = Index(tables.emails, partial(_has_name, table, "email"))
            if other := await _conflicting_record(emails, table, record.email, record):
                await table.change(other.id, lambda current: current and current._replace(email=""))
                notes.append(
                    f"the e-mail address of user {other.name!r} now belongs to the restored {record.name!r}"
                )
            await _reserve_name(emails, record.email, record)
        return notes


def _describe_conflict(record: Any, stored: Any) -> str:
    """Return a message if the cluster has kept a different record of the same name, and "" otherwise."""
    if stored is None:
        return ""
    if isinstance(record, Target) and stored.created_us != record.created_us:
        return f"this cluster has its own webhook target {record.name!r}, which stays"
    if isinstance(record, Provider) and stored.created_us != record.created_us:
        return f"this cluster has its own provider {record.name!r}, which stays"
    if isinstance(record, Policy | Group) and stored[:3] != record[:3]:  # tenant, name and content
        label = f"{type(record).__name__.lower()} {record.name!r}"
        return f"this cluster has another {label}, which stays, and also binds restored users and keys"
    return ""


def _lacks_sign_in_secret(record: Any) -> bool:
    """People sign in through a provider that has a label. An unencrypted backup omits its secret."""
    return isinstance(record, Provider) and bool(record.label) and not record.sealed


def _expected_column(record: Any, default: bytes) -> bytes:
    """Return the key under which the record belongs in its table, or `default` if its fields do not determine that."""
    if isinstance(record, User | Tenant):
        return record.id
    if isinstance(record, AccessKey):
        return record.user + record.number
    if isinstance(record, Link):
        return record.user + record.id
    if isinstance(record, Policy | Group):
        return name_key(record.tenant, record.name)
    if isinstance(record, Target | Provider):
        return record.name.encode()
    return record.key if isinstance(record, Proof) else default


async def _conflicting_record(index: Index, table: Table[Any], name: str, record: User | Tenant) -> Any:
    """Return the other record that has this name or e-mail address, if there is one."""
    owner = await index.owner(name)
    if owner is None or owner == record.id or not await index.holds(folded(name), owner):
        return None
    return await table.get(owner)


async def _rename(names: Index, table: Table[Any], other: User | Tenant) -> str:
    """Give `other` the first free name of "NAME-new", "NAME-new2" and so on, and return it."""
    # Normally a record is written before its index entry (NAME-1). Here the index can come first: after a crash in
    # between, the record still has its old name, which still signs in.
    for number in range(1, MAX_RENAME_ATTEMPTS):
        # Six characters leave space for "-new99".
        name = f"{other.name[: MAX_CHARACTERS - 6]}-new{number if number > 1 else ''}"
        if await names.claim(name, other.id):
            break
    else:
        raise _name_taken(other.name)
    await table.change(other.id, lambda current: current and current._replace(name=name))
    return name


async def _reserve_name(index: Index, name: str, record: User | Tenant) -> None:
    if not await index.claim(name, record.id):
        raise _name_taken(record.name)


async def _has_name(table: Table[Any], field: str, name: bytes, id: bytes) -> bool:
    record = await table.get(id)
    return record is not None and folded(getattr(record, field)) == name


def _name_taken(name: str) -> Conflict:
    return Conflict(
        f"the name or address of {name!r} was taken meanwhile; restore again", code="NameTaken", status=409
    )
