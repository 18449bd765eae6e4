"""Access keys: let programs act for a user, at the HTTP API and at S3.

A peer makes a key's id and secret, or an operator gives them.

GIVEN-1  A given id belongs for good to the first user for whom it is claimed. Only then is the key's record written.
GIVEN-2  The record of a given key stays as long as its user, also when it is revoked or has expired. So one register
    decides between giving and revoking, and a revoked key never comes back.
"""

from __future__ import annotations

import hashlib
import re
import secrets
import string
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from peer.accounts.fresh import RecordCache
from peer.accounts.records import (
    GIVEN,
    KEY_BYTES,
    REVOKED,
    UNLOCK,
    UNNARROWED,
    AccessKey,
    Grant,
    Maker,
    Narrowing,
    Reference,
    has_policies,
    key_in,
    updated,
)
from peer.accounts.sealing import Sealer
from peer.accounts.tables import Page, Tables, in_batches
from peer.base.times import SECOND_US
from peer.base.words import is_one_line
from peer.errors import AtollError, Conflict, Denied, NotFound, invalid_argument
from peer.objects.levels import need
from peer.objects.names import check_bucket_name
from peer.replication.replica import Replica
from ring.levels import GIVEN_LEVEL, IDENTITY_LEVEL

MAX_USER_KEYS: Final = 100
MAX_ROWS: Final = 100_000
"""Records of one user, with those of revoked keys."""
MAX_GRANTS: Final = 50
MAX_PREFIX_BYTES: Final = 1024
MAX_LABEL_LENGTH: Final = 100
SECRET_CHARACTERS: Final = 40
_LETTERS: Final = string.ascii_letters + string.digits
ID: Final = re.compile("[A-Za-z0-9][A-Za-z0-9._+@~-]{2,127}")
"""The ids that can be given. Other characters separate the parts of Authorization headers and of paths."""
MIN_SECRET, MAX_SECRET = 8, 256
TEMPORARY: Final = "ATMP"
"""Begins the ids of temporary keys (`peer.accounts.temporary`)."""
_TEMPORARY_ID: Final = re.compile(f"{TEMPORARY}[A-Z2-7]{{24}}")


def is_temporary(access_key: str) -> bool:
    return access_key[:4] == TEMPORARY and _TEMPORARY_ID.fullmatch(access_key) is not None


def mark_of(secret: str) -> bytes:
    """A fingerprint that shows whether a key's secret has changed."""
    return hashlib.sha256(secret.encode()).digest()[:16]


def check_key(label: str, grants: Sequence[Grant] | None, unlock: bool | None) -> None:
    if len(label) > MAX_LABEL_LENGTH or not is_one_line(label):
        raise invalid_argument(
            f"a label is one line of up to {MAX_LABEL_LENGTH} characters, without control characters"
        )
    if grants is not None and not 1 <= len(grants) <= MAX_GRANTS:
        raise invalid_argument(f"a key can have 1 to {MAX_GRANTS} grants")
    if grants is None and unlock is False:
        raise invalid_argument("a key without grants may always unlock; give it grants")
    if grants is not None and unlock and not any(grant.write for grant in grants):
        raise invalid_argument("a key unlocks only where it may write; give it a grant to write")
    for grant in grants or ():
        if grant.bucket:
            check_bucket_name(grant.bucket)
        if len(grant.prefix.encode()) > MAX_PREFIX_BYTES:
            raise invalid_argument(f"a prefix has at most {MAX_PREFIX_BYTES} bytes")
        if not (grant.read or grant.write):
            raise invalid_argument("a grant allows something: set read, write or both to true")


def check_given(access_key: str, secret: str) -> None:
    """Validate a given key's id and secret. The error does not show the secret."""
    if is_temporary(access_key):
        raise invalid_argument(f"{access_key} has the form of a temporary key; choose another id")
    if not ID.fullmatch(access_key):
        raise invalid_argument(
            f"{access_key[:80]!r} cannot be an access key: use 3 to 128 of A-Z a-z 0-9 . _ - + @ ~, and begin with a"
            " letter or a digit"
        )
    if not (secret.isascii() and secret.isprintable() and secret == secret.strip()):
        raise invalid_argument("a secret key is one line of printable ASCII, without blanks at its ends")
    if not MIN_SECRET <= len(secret) <= MAX_SECRET:
        raise invalid_argument(
            f"a secret key has {MIN_SECRET} to {MAX_SECRET} characters; `openssl rand -hex 20` makes a good one"
        )


class Given(NamedTuple):
    """The desired state of a given key. None leaves a field of an existing key as it is."""

    id: str
    user: bytes
    secret: str
    label: str | None = None
    lifetime_s: float | None = None
    """Counted from the key's creation."""
    rights: tuple[Sequence[Grant] | None, bool | None] | None = None
    """`grants` and `unlock`, as for `AccessKeys.create`."""
    policies: tuple[str, ...] | None = None
    policy: str | None = None
    """The text of its own policy; "" for none."""
    tenant: bytes = b""
    """The tenant that `policies` belong to."""


class GivenKeyResult(NamedTuple):
    """A given key as stored, whether it is new, and which fields of an existing one have changed."""

    key: AccessKey
    is_new: bool
    changed: list[str]
    freed: bool = False
    """Whether it has lost its last policy."""


class Issued(NamedTuple):
    """A new access key with its secret, which is shown only once."""

    key: AccessKey
    secret: str


class AccessKeys:
    def __init__(self, replica: Replica, tables: Tables, sealer: Sealer) -> None:
        self._replica = replica
        self._env = replica.env
        self._tables = tables
        self._table = tables.keys
        self._sealer = sealer
        self.fresh = RecordCache(self._env, self._read)

    async def create(
        self, user: bytes, label: str = "", until_us: int = 0, grants: Sequence[Grant] | None = None, *,
        unlock: bool | None = None, narrowing: Narrowing = UNNARROWED,
    ) -> Issued:  # fmt: skip
        """`until_us`: 0 for no expiry. `grants`: None for all of the user's rights. Expired keys count towards the
        user's limit until the sweep removes them."""
        check_key(label, grants, unlock)
        if until_us and until_us <= self._env.wall_us():
            raise invalid_argument("the key would have expired already; give a time in the future")
        await self._check_room(user)
        number = secrets.token_bytes(KEY_BYTES)
        secret = "".join(secrets.choice(_LETTERS) for _ in range(SECRET_CHARACTERS))
        sealed = self._sealer.seal(secret.encode(), user + number)
        key = AccessKey(user, number, sealed, label, self._env.wall_us(), until_us)
        key = updated(key, _rights(grants, unlock) | narrowing.fields)
        stored = await self._table.change(user + number, lambda current: current or key)
        if stored != key:  # the number is taken, which happens once in 2^32
            return await self.create(user, label, until_us, grants, unlock=unlock, narrowing=narrowing)
        return Issued(key, secret)

    async def give(
        self, given: Given, *, replace: bool = False, plan: bool = False, latest_us: int = 0
    ) -> GivenKeyResult:
        """Make a key with this id and secret. A call that is repeated changes nothing.

        `replace`: change a key that exists and differs, instead of refusing. `plan`: only find the outcome. `latest_us`:
        when the sender's own key expires; a new key ends then at the latest, and one that lasts longer cannot be changed.
        """
        check_given(given.id, given.secret)
        check_key(given.label or "", *(given.rights or (None, None)))
        need(self._replica.epoch, IDENTITY_LEVEL if given.policies or given.policy else GIVEN_LEVEL)
        await self._check_id(given.id)
        number = GIVEN + given.id.encode()
        row, sealed = given.user + number, self._sealer.seal(given.secret.encode(), given.user + number)
        new = AccessKey(given.user, number, sealed, "", self._env.wall_us(), latest_us)

        def update(current: AccessKey | None) -> AccessKey | AtollError:
            if current is not None and current.is_revoked:
                return _revoked(given.id)
            wanted = _changed(current or new, given)
            if current is not None and self.secret_of(current) != given.secret:
                wanted = wanted._replace(sealed=sealed)
            if wanted != current and current is not None and not replace:
                return _taken(given.id, "exists, and differs; `atoll apply` can change it")
            if wanted != current and latest_us and not 0 < wanted.until_us <= latest_us:
                return Denied(
                    "your access key expires, and cannot give a key that expires later; sign in instead"
                )
            return wanted

        await self._check_owner(given, await self._tables.given.get(given.id.encode()))
        before = await self._table.get(row)
        if isinstance(stored := update(before), AtollError):
            raise stored
        if before is None:
            await self._check_room(given.user)
        if not plan and stored != before:
            claim = Reference(given.user)
            await self._check_owner(
                given, await self._tables.given.change(given.id.encode(), lambda current: current or claim)
            )
            stored = await self._table.change(row, update) or stored
            self.fresh.forget(row)
            if before is not None and self.secret_of(before) == self.secret_of(stored):
                before = before._replace(sealed=stored.sealed)  # it may have been sealed again meanwhile
            elif before is not None:
                await self._remove_made(before)
        if before is None:
            return GivenKeyResult(stored, True, [])
        return GivenKeyResult(
            stored, False, _differences(before, stored), has_policies(before) and not has_policies(stored)
        )

    async def of(self, user: bytes) -> list[AccessKey]:
        """The access keys of a user, including expired ones that the sweep has not removed."""
        return [key for key in await self._table.all(user, MAX_ROWS) if not key.is_revoked]

    async def get(self, access_key: str) -> AccessKey:
        """Return an access key by its public id, even if it has expired. Raises NotFound."""
        key = await self._find(access_key, self._read)
        if key is None:
            raise _no_key(access_key)
        return key

    async def cached(self, access_key: str) -> AccessKey | None:
        """As `get`, but as the key was a few seconds ago (FRESH-1); None if there is none."""
        return await self._find(access_key, self.fresh.get)

    async def page(self, start: bytes = b"", limit: int = 1000) -> Page[AccessKey]:
        """One page of the keys of all users, ordered by user id."""
        page = await self._table.page(b"", start, limit)
        return Page([key for key in page.records if not key.is_revoked], page.next)

    async def revoke(self, access_key: str) -> None:
        """End an access key of any user. A few seconds later no peer accepts it. Raises NotFound."""
        key = await self.get(access_key)
        tombstone = (
            AccessKey(key.user, key.number, b"", "", key.created_us, more={REVOKED: True})
            if key.is_given
            else None
        )
        await self._table.change(key.user + key.number, lambda _: tombstone)
        self.fresh.forget(key.user + key.number)
        await self._remove_made(key)

    async def _remove_made(self, key: AccessKey) -> None:
        """Delete the keys and links that this key made. On failure they stay listed, but no longer work (INHERIT-1)."""
        may_have_made = has_policies(key) or key.is_given  # a given key can lose its policies
        if not may_have_made or self._replica.epoch.format_level < IDENTITY_LEVEL:
            return
        with suppress(AtollError):
            maker = self.as_maker(key)
            keys, links = await self.of(key.user), await self._tables.links.all(key.user, MAX_ROWS)
            rows = [child.user + child.number for child in keys if maker in child.narrowing.makers]
            await in_batches(self._table.delete, rows)
            rows = [child.user + child.id for child in links if maker in child.narrowing.makers]
            await in_batches(self._tables.links.delete, rows)

    def as_maker(self, key: AccessKey) -> Maker:
        return Maker(key.number, mark_of(self.secret_of(key)))

    def secret_of(self, key: AccessKey) -> str:
        return self._sealer.open(key.sealed, key.user + key.number).decode()

    async def _read(self, row: bytes) -> AccessKey | None:
        key = await self._table.get(row)
        return None if key is None or key.is_revoked else key

    async def _find(
        self, access_key: str, read: Callable[[bytes], Awaitable[AccessKey | None]]
    ) -> AccessKey | None:
        """A given id from AWS looks like a generated one, so look for both kinds."""
        if (parts := key_in(access_key)) is not None and (key := await read(b"".join(parts))) is not None:
            return key
        owner = await self._tables.given.get(access_key.encode()) if ID.fullmatch(access_key) else None
        return None if owner is None else await read(owner.id + GIVEN + access_key.encode())

    async def _check_room(self, user: bytes) -> None:
        if len(await self.of(user)) >= MAX_USER_KEYS:
            raise Conflict(
                f"a user has at most {MAX_USER_KEYS} access keys; revoke one",
                code="TooManyKeys",
                status=409,
            )

    async def check_unused(self, access_key: str) -> None:
        """Raise Conflict if a user has this key, or had it."""
        await self._check_id(access_key)
        if await self._tables.given.get(access_key.encode()) is not None:
            raise _taken(access_key, "was given to a user; choose another one")

    async def _check_id(self, access_key: str) -> None:
        if access_key == self._replica.epoch.root_access_key:
            raise _taken(access_key, "is the root key; choose another one")
        if (parts := key_in(access_key)) is not None and await self._tables.users.get(parts[0]) is not None:
            raise _taken(access_key, "was made by this cluster, and cannot be given; choose another one")

    async def _check_owner(self, given: Given, owner: Reference | None) -> None:
        if owner is not None and owner.id != given.user:
            user = await self._tables.users.get(owner.id)
            key = await self._table.get(owner.id + GIVEN + given.id.encode())
            if user is None or (key is not None and key.is_revoked):
                raise _revoked(given.id)
            raise _taken(given.id, f"belongs to user {user.name!r}; choose another one")


def _changed(key: AccessKey, given: Given) -> AccessKey:
    if given.label is not None:
        key = key._replace(label=given.label)
    if given.lifetime_s is not None:
        key = key._replace(until_us=key.created_us + round(given.lifetime_s * SECOND_US))
    if given.rights is not None:
        key = updated(key, _rights(*given.rights))
    narrowing = key.narrowing
    if given.policies is not None:
        narrowing = narrowing._replace(policies=given.policies, tenant=given.tenant)
    if given.policy is not None:
        tenant = narrowing.tenant if narrowing.policies else given.tenant  # INHERIT-2
        narrowing = narrowing._replace(policy=given.policy, tenant=tenant)
    return updated(key, narrowing.fields)


def _rights(grants: Sequence[Grant] | None, unlock: bool | None) -> dict[str, Any]:
    return {"grants": None if grants is None else tuple(grants), UNLOCK: bool(unlock and grants)}


def _differences(old: AccessKey, new: AccessKey) -> list[str]:
    api_names = {
        "sealed": "secret_key",
        "label": "label",
        "until_us": "expires",
        "grants": "grants",
        "unlock": "unlock",
    }
    changed = [name for field, name in api_names.items() if getattr(old, field) != getattr(new, field)]
    before, after = old.narrowing, new.narrowing
    if before.policies != after.policies or (after.policies and before.tenant != after.tenant):
        changed.append("policies")
    return changed if before.policy == after.policy else [*changed, "policy"]


def _taken(access_key: str, why: str) -> Conflict:
    return Conflict(f"access key {access_key} {why}", code="KeyTaken", status=409)


def _revoked(access_key: str) -> Conflict:
    return Conflict(
        f"access key {access_key} was revoked, or its user deleted, and cannot be given again; choose another one",
        code="KeyRevoked",
        status=409,
    )


def _no_key(access_key: str) -> NotFound:
    return NotFound(
        f"there is no access key {access_key[:80]!r}; `atoll key list` shows yours", code="NoSuchAccessKey"
    )
