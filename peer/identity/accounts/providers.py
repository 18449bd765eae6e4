"""Stores OpenID Connect providers, and the rules that map their subjects to rights. `peer.identity.oidc` talks to them.

PROVIDER-1  Whom no rule matches gets nothing. A rule names its tenant by id, so a later tenant of the same name gets nobody.
PROVIDER-2  A person who has not signed in for the provider's `lapse_s` counts as disabled until the next sign-in. The
    people have `lapse_s` in their own records, too, so that no key revives while their provider is gone or not yet restored.
PROVIDER-3  A provider with a label and without a chosen `lapse_s` has the default. That begins once LAPSE_FROM is stored,
    which counts as a sign-in of all its people. So nobody's keys stop at an upgrade from a version without a default.
"""

import hashlib
import json
from collections.abc import Collection, Sequence
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from atoll.errors import Conflict, NotFound
from peer.base.times import SECOND_US
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.records import OPERATOR, ROLES, SSO, USER, Reference, User
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.signin.throttles import signed_in_us
from peer.identity.accounts.tables import Table
from peer.replication.replica import Replica

SPACE: Final = 23
SUBJECTS_SPACE: Final = 24
MAX_PROVIDERS: Final = 32
WHOLE_TENANT: Final = "readwrite"
LAPSE: Final = "lapse_s"
"""The optional field of a provider, and of a user whose provider is gone (PROVIDER-2)."""
LAPSE_FROM: Final = "lapse from"
"""The optional field of a provider or user with a time that counts as a sign-in: that of an upgrade or a restore."""
DEFAULT_LAPSE_S: Final = 30 * 86_400
_ALL: Final = b"providers"


class Rule(NamedTuple):
    """Matches if both patterns do; "" is no condition, and `*` in a pattern stands for any text."""

    group: str = ""
    subject: str = ""
    tenant: bytes | None = None
    """None: each person has a tenant of its own."""
    tenant_name: str = ""
    role: str = USER
    policies: tuple[str, ...] = ()

    def matches(self, subject: str, groups: Collection[str]) -> bool:
        """Ignores a leading `/`, which Keycloak adds, in both the group and the pattern."""
        group = self.group.removeprefix("/")
        in_group = not self.group or any(_like(name.removeprefix("/"), group) for name in groups)
        return in_group and (not self.subject or _like(subject, self.subject))


class Rights(NamedTuple):
    """What the rules give. No `policies`: the whole tenant."""

    tenant: bytes | None
    role: str
    policies: tuple[str, ...]


def rights_of(rules: Sequence[Rule], subject: str, groups: Collection[str]) -> Rights | None:
    """The highest role of the matching rules, and the tenant of the first, with the policies of all for that tenant."""
    matching = [rule for rule in rules if rule.matches(subject, groups)]
    if not matching:
        return None
    highest = max(matching, key=lambda rule: ROLES.index(rule.role))
    if highest.role == OPERATOR:
        return Rights(highest.tenant, OPERATOR, ())
    lists = [rule.policies for rule in matching if rule.tenant == matching[0].tenant]
    # Beside others, a rule without policies becomes one that allows everything, so that their Denies still bind.
    policies = {name for names in lists for name in names or [WHOLE_TENANT]} if any(lists) else set()
    return Rights(matching[0].tenant, highest.role, tuple(sorted(policies)))


def _like(text: str, pattern: str) -> bool:
    return fnmatchcase(text, pattern.replace("[", "[[]").replace("?", "[?]"))


class Provider(NamedTuple):
    """An issuer of tokens. With a `label`, people sign in through it; with `audiences`, its tokens are web identities."""

    name: str
    issuer: str
    client_id: str = ""
    sealed: bytes = b""
    """The client's secret; b"" for a public client."""
    audiences: tuple[str, ...] = ()
    scopes: tuple[str, ...] = ()
    """(): the usual ones that the provider offers."""
    name_claim: str = "preferred_username"
    groups_claim: str = "groups"
    label: str = ""
    ca: str = ""
    """Certificates as PEM, which are trusted in place of the system's."""
    local: bool = False
    """Whether it may be reached by plain HTTP, and at a loopback or link-local address."""
    table: tuple[tuple[str, str, bytes | None, str, str, tuple[str, ...]], ...] = ()
    """The fields of each of its `rules`."""
    created_us: int = 0
    mark: bytes = b""
    """Changes whenever a token could be given other rights (`marked`)."""
    more: dict[str, Any] | None = None

    @property
    def rules(self) -> tuple[Rule, ...]:
        rules = (Rule(*fields) for fields in self.table)
        return tuple(rule._replace(policies=tuple(rule.policies)) for rule in rules)

    @property
    def lapse_s(self) -> int:
        """For how long a sign-in keeps a person's sessions, keys and links working; 0: for ever."""
        return int((self.more or {}).get(LAPSE, DEFAULT_LAPSE_S if self.label else 0))

    @property
    def has_chosen_lapse(self) -> bool:
        return LAPSE in (self.more or {})

    @property
    def awaits_lapse(self) -> bool:
        """Whether it has the default lapse, and that has not begun (PROVIDER-3)."""
        return bool(self.label) and not self.has_chosen_lapse and LAPSE_FROM not in (self.more or {})

    def with_lapse(self, lapse_s: int) -> Provider:
        """Unlike `updated`, this also stores a 0."""
        return self._replace(more=(self.more or {}) | {LAPSE: lapse_s})

    def with_lapse_begun(self, from_us: int) -> Provider:
        return self._replace(more=(self.more or {}) | {LAPSE_FROM: from_us}) if self.awaits_lapse else self

    def signs_in(self, user: User) -> bool:
        return bool(self.label) and user.sso and (user.more or {})[SSO][0] == self.issuer

    def marked(self) -> Provider:
        inputs = [self.issuer, self.audiences, self.groups_claim, self.rules, self.created_us]
        return self._replace(
            mark=hashlib.sha256(json.dumps(inputs, default=bytes.hex).encode()).digest()[:16]
        )


class WebIdentity(NamedTuple):
    """The bearer of a provider's token. It has no user, and is never an operator."""

    provider: str
    mark: bytes
    subject: str
    name: str
    """`PROVIDER:SUBJECT`. No user can have it, and it has no `/`, so it is safe as `${aws:username}`."""
    tenant: bytes
    policies: tuple[str, ...]
    """(): the whole tenant."""


def lapse_from_us(*records: User | Provider) -> int:
    return max(int((record.more or {}).get(LAPSE_FROM, 0)) for record in records)


def sealed_about(name: str) -> bytes:
    return b"provider\0" + name.encode()


def subject_key(issuer: str, subject: str) -> bytes:
    return hashlib.sha256(json.dumps([issuer, subject]).encode()).digest()


class Providers:
    """All providers are in one shard, and are cached together."""

    def __init__(self, replica: Replica, sealer: Sealer) -> None:
        self._replica = replica
        self._sealer = sealer
        self.table = Table(replica, SPACE, Provider, 0)
        self.subjects = Table(replica, SUBJECTS_SPACE, Reference, None)
        """The user of each issuer and subject."""
        self.fresh = RecordCache(replica.env, self._by_name)
        self.last: Sequence[Provider] = ()
        """The result of the last read, however old."""

    async def all(self) -> list[Provider]:
        """The providers as they are now, in the order of their names."""
        self.last = providers = await self.table.all(b"", 2 * MAX_PROVIDERS)
        return providers

    async def _by_name(self, _: bytes) -> dict[str, Provider]:
        return {entry.name: entry for entry in await self.all()}

    async def cached(self) -> list[Provider]:
        """The providers as they were a few seconds ago (FRESH-1)."""
        return list((await self.fresh.get(_ALL) or {}).values())

    def known(self, name: str) -> Provider | None:
        """A provider from the cache; None if `get` has to be asked."""
        return (self.fresh.known(_ALL) or {}).get(name)

    async def get(self, name: str) -> Provider | None:
        """A provider as it was a few seconds ago; a new one is found at once."""
        cached = (await self.fresh.get(_ALL) or {}).get(name)
        return cached or next((entry for entry in await self.all() if entry.name == name), None)

    async def lapses_us(self, user: User, sources: list[tuple[RecordCache[Any], bytes, Any]]) -> int:
        """When a user's last sign-in lapses (PROVIDER-2); 0: never. Adds the records that it used to `sources`."""
        if not user.sso:
            return 0
        providers = await self.fresh.get(_ALL) or {}
        sources.append((self.fresh, _ALL, providers))
        provider = next((entry for entry in providers.values() if entry.signs_in(user)), None)
        if provider is None:
            lapse_s, from_us = int((user.more or {}).get(LAPSE, 0)), lapse_from_us(user)
        else:
            lapse_s, from_us = 0 if provider.awaits_lapse else provider.lapse_s, lapse_from_us(user, provider)
        return max(signed_in_us(user), from_us) + lapse_s * SECOND_US if lapse_s else 0

    async def begin_lapse(self, provider: Provider) -> None:
        now_us = self._replica.env.wall_us()
        await self.table.change(
            provider.name.encode(), lambda current: current and current.with_lapse_begun(now_us)
        )

    def seal(self, name: str, secret: str) -> bytes:
        return self._sealer.seal(secret.encode(), sealed_about(name)) if secret else b""

    def secret_of(self, provider: Provider) -> str:
        sealed = provider.sealed
        return self._sealer.open(sealed, sealed_about(provider.name)).decode() if sealed else ""

    async def put(self, provider: Provider) -> None:
        """Store a provider that was checked. Raises Conflict if there are too many others."""
        if sum(entry.name != provider.name for entry in await self.all()) >= MAX_PROVIDERS:
            raise Conflict(
                f"there are {MAX_PROVIDERS} providers; delete one first", code="TooManyProviders", status=409
            )
        await self.table.change(provider.name.encode(), lambda _: provider)
        self.fresh.forget(_ALL)

    async def delete(self, name: str) -> None:
        """Delete a provider. Its people keep their accounts."""
        if all(entry.name != name for entry in await self.all()):
            raise NotFound(
                f"there is no provider {name[:80]!r}; `atoll provider list` shows all", code="NoSuchProvider"
            )
        await self.table.delete(name.encode())
        self.fresh.forget(_ALL)
