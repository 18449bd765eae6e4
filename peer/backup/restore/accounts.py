"""Takes the states of `.accounts` back in: seals their secrets anew, and rebuilds the indexes of names."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from peer.accounts import tenants, users
from peer.accounts.names import MOST_CHARACTERS, Index, folded
from peer.accounts.providers import LAPSE, Provider
from peer.accounts.records import (
    ROOT_USER,
    AccessKey,
    Group,
    Link,
    Policy,
    Proof,
    Reference,
    Tenant,
    User,
)
from peer.accounts.service import Accounts
from peer.accounts.shelf import row_of
from peer.accounts.signin.proofs import MARKING
from peer.accounts.tables import Table, level_of
from peer.backup.catalog.accounts import (
    ENCRYPTION,
    NEEDED_LEVEL,
    SUBJECTS,
    Kind,
    kind_of,
    portable_bucket_id,
    rebind_link,
)
from peer.backup.catalog.common import CatalogState, RowReader, check_types, from_json, reject_malformed
from peer.backup.restore.steps import Outcome
from peer.errors import Conflict
from peer.notifications.targets import Target
from peer.objects.callers import OPERATORS
from peer.objects.encryption.masters import MissingMaster
from peer.objects.levels import need
from peer.objects.store import Objects
from peer.replication.replica import Replica
from ring.levels import LAPSE_LEVEL, READS

NAMES_TRIED: Final = 100
NO_PASSWORD: Final = (
    "a plain backup has no passwords and authenticator apps: its users cannot sign in until they get a password"
    " (`atoll user link NAME --invite`)"
)


class AccountsRestore:
    """See `CatalogRestore`."""

    def __init__(
        self, replica: Replica, objects: Objects, accounts: Accounts, need_masters: Callable[[], Awaitable[object]]
    ) -> None:  # fmt: skip
        self._replica = replica
        self._keys = objects.keys
        self._tables = accounts.tables
        self._sealer = accounts.sealer
        self._links = accounts.links
        self._need_masters = need_masters

    async def put(self, key: bytes, state: CatalogState, *, dry: bool) -> Outcome:
        with reject_malformed(f"the account {key.decode(errors='replace')[:80]!r}"):
            if key == ENCRYPTION:
                kind, new_buckets = None, check_types(state["new_buckets"], bool)
            else:
                kind = kind_of(key)
                rows = dict(self._row(kind, key, *row) for row in state["rows"].items())
                lacks_password = "password" not in state["rows"][min(state["rows"])]
        if kind is None:
            return await self._policy(new_buckets, dry)
        outcomes = [await self._put(kind, column, record, dry) for column, record in rows.items()]
        notes = [one.why for one in outcomes if one.why]
        notes += [NO_PASSWORD] if kind.record is User and lacks_password else []
        worst = min((one.outcome for one in outcomes), key=("left", "missing", "restored", "there").index)
        return Outcome(worst, "; ".join(notes))

    def _row(self, kind: Kind | None, key: bytes, named: str, carried: CatalogState) -> tuple[bytes, Any]:
        """The inverse of `AccountsArea._fields`."""
        column, fields = bytes.fromhex(named), from_json(carried)
        if kind is None or kind.key_of(column) != key or fields.pop(NEEDED_LEVEL, 0) > READS:
            raise ValueError
        if "secret" in fields:
            secret = fields.pop("secret")
            fields["sealed"] = secret and self._sealer.seal(secret, kind.sealed_about(column))
        if MARKING in fields:
            fields["more"] = (fields["more"] or {}) | {
                MARKING: self._sealer.seal(fields.pop(MARKING), column)
            }
        if kind.record is User:
            fields.setdefault("password", "")
        record = check_types(kind.record(**fields), kind.record)
        if column != _column_of(record, column):
            raise ValueError
        return column, record

    async def _policy(self, new_buckets: bool, dry: bool) -> Outcome:
        policy = await self._keys.policy()
        if policy is not None and policy.new_buckets == new_buckets:
            return Outcome("there")
        try:
            await self._need_masters()
        except (MissingMaster, Conflict):
            lost = "new buckets will not be encrypted, as a master key is missing; see `atoll encryption on`"
            return Outcome("left", lost) if new_buckets else Outcome("there")
        if not dry:
            await self._keys.set_policy(new_buckets)
        return Outcome("missing" if dry else "restored")

    async def _put(self, kind: Kind, column: bytes, record: Any, dry: bool) -> Outcome:
        # Also if dry, so that a restore can ask before it begins.
        need(self._replica.epoch, max(kind.level, level_of(record)))
        if isinstance(record, User | Provider) and LAPSE in (record.more or {}):
            need(self._replica.epoch, LAPSE_LEVEL)
        table = kind.table(self._replica)
        before = await table.get(column)
        if dry:
            return Outcome("missing" if before is None else "there")
        if before is None and isinstance(record, AccessKey | Proof | Link):
            if isinstance(record, Link):
                find, name = RowReader(self._replica).bucket, record.bucket
                if (
                    record := await rebind_link(record, find, portable_bucket_id, lambda bucket: bucket.id)
                ) is None:
                    return Outcome(
                        "left", f"a link or share leads into bucket {name!r}, which was not restored"
                    )
            if why := await self._refusal(record):
                return Outcome("left", why)
        replaces = isinstance(record, Tenant) and record.id == OPERATORS  # every cluster has this one
        if kind is SUBJECTS:  # who has signed in here before the restore returns to the former account
            replaces = await self._tables.users.get(record.id) is not None
        async with (
            self._links.entering(record) if before is None and isinstance(record, Link) else nullcontext()
        ):
            stands = await table.change(column, lambda now: record if now is None or replaces else now)
        if isinstance(record, Target) and stands is not None and stands.created_us != record.created_us:
            return Outcome("left", f"this cluster has its own webhook target {record.name!r}, which stays")
        if isinstance(record, Provider) and stands is not None and stands.created_us != record.created_us:
            return Outcome("left", f"this cluster has its own provider {record.name!r}, which stays")
        if isinstance(record, Provider) and before is None and record.label and not record.sealed:
            lacks = (
                f"provider {record.name!r} has no secret; if it needs one: `atoll provider set --secret-file`"
            )
            return Outcome("restored", lacks)
        if isinstance(record, Policy | Group) and stands is not None and stands[:3] != record[:3]:
            what = f"{type(record).__name__.lower()} {record.name!r}"
            return Outcome(
                "left",
                f"this cluster has another {what}, which stays, and also binds restored users and keys",
            )
        notes = await self._index(stands) if isinstance(stands, User | Tenant) and not replaces else []
        return Outcome("there" if stands == before else "restored", "; ".join(notes))

    async def _refusal(self, record: AccessKey | Proof | Link) -> str:
        if record.user != ROOT_USER and await self._tables.users.get(record.user) is None:
            return "a key, link or second factor belongs to a user who was deleted"
        if not (isinstance(record, AccessKey) and record.is_given):
            return ""
        if record.id == self._replica.epoch.root_access_key:
            return f"access key {record.id} is this cluster's root key"
        mine = Reference(record.user)
        owner = await self._tables.given.change(record.id.encode(), lambda now: now or mine)  # GIVEN-1
        is_mine = owner is not None and owner.id == record.user
        return "" if is_mine else f"access key {record.id} was given to another user of this cluster"

    async def _index(self, record: User | Tenant) -> list[str]:
        """Claim the record's names. Whoever has one of them gives way, such as a new cluster's first operator."""
        tables, notes = self._tables, []
        table: Table[Any] = tables.users if isinstance(record, User) else tables.tenants
        word = users.KIND if isinstance(record, User) else tenants.KIND
        names = Index(tables.names, partial(_has, table, "name"), word)
        if other := await _holder(names, table, record.name, record):
            name = await _rename(names, table, other)
            what = type(record).__name__.lower()
            notes.append(
                f"{other.name!r} is a {what} of the backup; the one that this cluster had is now called {name!r}"
            )
        await _claim(names, record.name, record)
        if isinstance(record, User) and record.email:
            emails = Index(tables.emails, partial(_has, table, "email"))
            if other := await _holder(emails, table, record.email, record):
                await table.change(other.id, lambda now: now and now._replace(email=""))
                notes.append(
                    f"the e-mail address of user {other.name!r} now belongs to the restored {record.name!r}"
                )
            await _claim(emails, record.email, record)
        return notes


def _column_of(record: Any, other: bytes) -> bytes:
    """The key that a record belongs under; `other` if the record does not say."""
    if isinstance(record, User | Tenant):
        return record.id
    if isinstance(record, AccessKey | Link):
        return record[0] + record[1]
    if isinstance(record, Policy | Group):
        return row_of(record.tenant, record.name)
    if isinstance(record, Target | Provider):
        return record.name.encode()
    return record.key if isinstance(record, Proof) else other


async def _holder(index: Index, table: Table[Any], name: str, record: User | Tenant) -> Any:
    """The other record that has this one's name or address, if any."""
    owner = await index.owner(name)
    if owner is None or owner == record.id or not await index.holds(folded(name), owner):
        return None
    return await table.get(owner)


async def _rename(names: Index, table: Table[Any], other: User | Tenant) -> str:
    # The name is claimed first, against NAME-1: after a crash between the two, the old one still signs in.
    for number in range(1, NAMES_TRIED):
        name = f"{other.name[: MOST_CHARACTERS - 6]}-new{number if number > 1 else ''}"
        if await names.claim(name, other.id):
            break
    else:
        raise _taken(other.name)
    await table.change(other.id, lambda now: now and now._replace(name=name))
    return name


async def _claim(index: Index, name: str, record: User | Tenant) -> None:
    if not await index.claim(name, record.id):
        raise _taken(record.name)


async def _has(table: Table[Any], field: str, name: bytes, id: bytes) -> bool:
    found = await table.get(id)
    return found is not None and folded(getattr(found, field)) == name


def _taken(name: str) -> Conflict:
    return Conflict(
        f"the name or address of {name!r} was taken meanwhile; restore again", code="NameTaken", status=409
    )
