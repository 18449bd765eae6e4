"""Access keys: let programs act for a user, at the HTTP API and at S3.

A peer makes a key's id and secret, or an operator gives them.

GIVEN-1  A given id belongs for good to the first user for whom it is claimed. Only then is the key's record written.
GIVEN-2  The record of a given key stays as long as its user, also when it is revoked or has expired. So one register
    decides between giving and revoking, and a revoked key never comes back.
REVOKE-1  The keys, links and shares that a key made for its own user are deleted with it, and so is what those keys made.
    A key is stopped first and deleted last, so a revocation that fails half way can be repeated.
REVOKE-2  A revocation stops a key, and then lists what it made. A request stores what it makes, and then reads its key.
    So one of the two sees the other, although the caches accept a revoked key for a few seconds.
"""

import hashlib
import re
import secrets
import string
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

from atoll.errors import AtollError, Conflict, Denied, NotFound, Unavailable, invalid_argument
from peer.base.times import SECOND_US
from peer.base.words import is_one_line
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import (
    GIVEN,
    KEY_BYTES,
    MADE_WITH,
    REVOKED,
    SECRET_MARK,
    UNLOCK,
    UNNARROWED,
    AccessKey,
    Grant,
    Issuer,
    Link,
    Maker,
    Narrowing,
    Reference,
    has_policies,
    key_in,
    updated,
)
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.tables import Page, Tables, in_batches
from peer.objects.names import check_bucket_name
from peer.replication.replica import Replica

MAX_USER_KEYS: Final = 100
MAX_ROWS: Final = 100_000
"""Records of one user, with those of revoked keys."""
STOPPED_SINCE_S: Final = 3600
"""A key is stopped by an expiry this far in the past, so that peers with a slow clock refuse it, too."""
MAX_GRANTS: Final = 50
MAX_PREFIX_BYTES: Final = 1024
MAX_LABEL_LENGTH: Final = 100
SECRET_CHARACTERS: Final = 40
MARK_BYTES: Final = 16
_LETTERS: Final = string.ascii_letters + string.digits
ID: Final = re.compile("[A-Za-z0-9][A-Za-z0-9._+@~-]{2,127}")
"""The ids that can be given. Other characters separate the parts of Authorization headers and of paths."""
MIN_SECRET, MAX_SECRET = 8, 256
TEMPORARY: Final = "ATMP"
"""Begins the ids of temporary keys (`peer.identity.accounts.temporary`)."""
_TEMPORARY_ID: Final = re.compile(f"{TEMPORARY}[A-Z2-7]{{24}}")


def is_temporary(access_key: str) -> bool:
    return access_key[:4] == TEMPORARY and _TEMPORARY_ID.fullmatch(access_key) is not None


def mark_of(secret: str) -> bytes:
    """A fingerprint that shows whether a key's secret has changed. It confirms a guess, so do not store that of a secret
    which somebody chose."""
    return hashlib.sha256(secret.encode()).digest()[:MARK_BYTES]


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
    sender: bytes = b""
    """The number of the key that gives it, if that is a key of the same user."""


class GivenKeyResult(NamedTuple):
    """A given key as stored, whether it is new, and which fields of an existing one have changed."""

    key: AccessKey
    is_new: bool
    changed: list[str]


class Issued(NamedTuple):
    """A new access key with its secret, which is shown only once."""

    key: AccessKey
    secret: str


class Made(NamedTuple):
    """What ends with an access key (REVOKE-1). A key comes after the key that made it."""

    keys: list[AccessKey]
    links: list[Link]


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
        await self._check_id(given.id)
        number = GIVEN + given.id.encode()
        row, sealed = given.user + number, self._sealer.seal(given.secret.encode(), given.user + number)
        new = AccessKey(given.user, number, sealed, "", self._env.wall_us(), latest_us)
        new_mark = secrets.token_bytes(MARK_BYTES)
        new = updated(new, {MADE_WITH: given.sender, SECRET_MARK: new_mark})

        def update(current: AccessKey | None) -> AccessKey | AtollError:
            if current is not None and current.is_revoked:
                return _revoked(given.id)
            wanted = _changed(current or new, given)
            if current is not None and self.secret_of(current) != given.secret:
                wanted = updated(wanted._replace(sealed=sealed), {SECRET_MARK: new_mark})
            if wanted != current and current is not None and not replace:
                return _taken(given.id, "exists, and differs; `atoll apply` can change it")
            if has_policies(current) and not has_policies(wanted):
                return invalid_argument(
                    f"without its last policy, access key {given.id} could do all that its user may; revoke the key, or"
                    " give it the policy readwrite if that is meant"
                )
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
            if before is not None and self.secret_of(before) != given.secret:
                # Also before the change: a request that is repeated after it no longer sees that the secret is new.
                await self._remove_made(before, given.sender, keeps_given=True)
            stored = await self._table.change(row, update) or stored
            self.fresh.forget(row)
            if before is not None and self.secret_of(before) == self.secret_of(stored):
                before = before._replace(sealed=stored.sealed)  # it may have been sealed again meanwhile
            elif before is not None:
                await self._remove_made(before, given.sender, keeps_given=True)
        if before is None:
            return GivenKeyResult(stored, True, [])
        return GivenKeyResult(stored, False, _differences(before, stored))

    async def of(self, user: bytes) -> list[AccessKey]:
        """The access keys of a user, including expired ones that the sweep has not removed."""
        return [key for key in await self._table.all(user, MAX_ROWS) if not key.is_revoked]

    async def get(self, access_key: str) -> AccessKey:
        """Return an access key by its public id, even if it has expired. Raises NotFound."""
        key = await self._find(access_key, self._read)
        if key is None:
            raise no_key(access_key)
        return key

    async def cached(self, access_key: str) -> AccessKey | None:
        """As `get`, but as the key was a few seconds ago (FRESH-1); None if there is none."""
        return await self._find(access_key, self.fresh.get)

    async def page(self, start: bytes = b"", limit: int = 1000) -> Page[AccessKey]:
        """One page of the keys of all users, ordered by user id."""
        page = await self._table.page(b"", start, limit)
        return Page([key for key in page.records if not key.is_revoked], page.next)

    async def revoke(self, access_key: str, sender: bytes = b"") -> None:
        """End an access key of any user, and what it made, except for that user's key with the number `sender`. A few
        seconds later no peer accepts them. Raises NotFound."""
        key = await self.get(access_key)
        await self._stop(key)
        try:
            await self._remove_made(key, sender)
        except Unavailable as error:
            raise Unavailable(
                f"access key {key.id} is stopped, but what it made may still work; revoke it again: {error}"
            ) from error
        await self._delete(key)

    async def made_with(self, key: AccessKey, sender: bytes = b"", *, keeps_given: bool = False) -> Made:
        """What `revoke` ends besides the key. `keeps_given`: what a new secret ends. Given keys outlast that, because
        the file that has the new secret may have them, too."""
        others = [
            other
            for other in await self.of(key.user)
            if other.number not in (key.number, sender) and not (keeps_given and other.is_given)
        ]
        ending = [key]
        for maker in ending:  # the loop also visits the keys that it appends
            ending += [other for other in others if _maker_of(other) == maker.number]
        numbers = {maker.number for maker in ending}
        links = await self._tables.links.all(key.user, MAX_ROWS)
        return Made(ending[1:], [link for link in links if _maker_of(link) in numbers])

    async def confirm_made(self, record: AccessKey | Link, sender: Principal) -> None:
        """Delete a new key or link, and raise Denied, if the key that made it has ended meanwhile (REVOKE-2)."""
        if not record.narrowing.made_with:
            return
        self.fresh.forget(record.user + record.narrowing.made_with)
        if await self.has_ended(sender.issuer):
            await self._delete(record)
            raise Denied("your access key has ended; use another key", code="InvalidCredentials")

    async def has_ended(self, issuer: Issuer | None) -> bool:
        """Whether the key was revoked, has expired or has a new secret, as of a few seconds ago (FRESH-1)."""
        if issuer is None:
            return False
        key = await self.fresh.get(issuer.user + issuer.key.number)
        return (
            key is None or 0 < key.until_us <= self._env.wall_us() or not self.has_mark(key, issuer.key.mark)
        )

    async def _remove_made(self, key: AccessKey, sender: bytes, *, keeps_given: bool = False) -> None:
        made = await self.made_with(key, keeps_given=keeps_given)
        if any(child.number == sender for child in made.keys):
            # The sender takes the key's place. Otherwise it would escape a revocation of the key that made that one.
            heir = {MADE_WITH: key.narrowing.made_with}
            await self._table.change(key.user + sender, lambda current: current and updated(current, heir))
            made = await self.made_with(key, sender, keeps_given=keeps_given)
        stopped: set[bytes] = set()
        while running := [child for child in made.keys if child.number not in stopped]:
            await in_batches(self._stop, running)
            stopped |= {child.number for child in running}
            made = await self.made_with(key, sender, keeps_given=keeps_given)  # REVOKE-2
        await in_batches(self._delete, made.links)
        for child in reversed(made.keys):
            await self._delete(child)

    async def _stop(self, key: AccessKey) -> None:
        row, until_us = key.user + key.number, self._env.wall_us() - STOPPED_SINCE_S * SECOND_US
        await self._table.change(row, lambda current: current and current._replace(until_us=until_us))
        self.fresh.forget(row)

    async def _delete(self, record: AccessKey | Link) -> None:
        if isinstance(record, Link):
            return await self._tables.links.delete(record.user + record.id)
        tombstone = AccessKey(record.user, record.number, b"", "", record.created_us, more={REVOKED: True})
        row = record.user + record.number
        await self._table.change(row, lambda _: tombstone if record.is_given else None)
        self.fresh.forget(row)

    def as_maker(self, key: AccessKey) -> Maker:
        """A given secret may be guessable, so its mark is not derived from it."""
        if key.is_given:
            return Maker(key.number, (key.more or {}).get(SECRET_MARK, bytes(MARK_BYTES)))
        return Maker(key.number, mark_of(self.secret_of(key)))

    def has_mark(self, key: AccessKey, mark: bytes) -> bool:
        """Whether the key still has the secret of this mark. Rows from 0.36 have `mark_of` for given keys, too."""
        return mark in (self.as_maker(key).mark, mark_of(self.secret_of(key)))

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
            # A revocation deletes the row of such a key. Only a restore that left the key out marks it as revoked.
            key = await self._table.get(b"".join(parts))
            if key is None or not key.is_revoked:
                raise _taken(access_key, "was made by this cluster, and cannot be given; choose another one")

    async def _check_owner(self, given: Given, owner: Reference | None) -> None:
        if owner is not None and owner.id != given.user:
            user = await self._tables.users.get(owner.id)
            key = await self._table.get(owner.id + GIVEN + given.id.encode())
            if user is None or (key is not None and key.is_revoked):
                raise _revoked(given.id)
            raise _taken(given.id, f"belongs to user {user.name!r}; choose another one")


def _maker_of(record: AccessKey | Link) -> bytes:
    narrowing = record.narrowing
    return narrowing.makers[0].number if narrowing.makers else narrowing.made_with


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


def no_key(access_key: str) -> NotFound:
    return NotFound(
        f"there is no access key {access_key[:80]!r}, or it was revoked; `atoll key list` shows yours, and with --all"
        " operators see everybody's",
        code="NoSuchAccessKey",
    )
