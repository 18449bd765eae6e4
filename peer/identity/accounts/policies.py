"""Stores the policies of tenants, and builds the layers of users, keys and links. `peer.identity.access` parses them.

INHERIT-1  A key or link that a key with policies has made refers to that key and its makers. Each use takes their present
    limits, and it ends when one of them is revoked, expires or gets another secret (FRESH-1).
INHERIT-2  The names in a key mean the policies of the tenant in which it was made. Once its user is in another
    tenant they are missing, even if that tenant has policies of the same names.
"""

from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Any, Final

from atoll.errors import Conflict, Denied, invalid_argument
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.groups import Groups
from peer.identity.accounts.named_records import NamedRecords, R, name_key
from peer.identity.accounts.principal import Layer, NamedPolicy, Principal
from peer.identity.accounts.providers import WHOLE_TENANT, Providers
from peer.identity.accounts.records import AccessKey, Link, Narrowing, Policy, User
from peer.identity.accounts.tables import Tables, in_batches
from peer.identity.accounts.tenants import Tenants
from peer.replication.env import Env

MAX_MAKERS: Final = 6
OWN: Final = "(own)"
"""The name of a key's inline policy. No stored policy can have it."""

type Sources = list[tuple[RecordCache[Any], bytes, Any]]
"""(cache, row key, record) for each record that a cached result depends on; the record is None if it was missing."""


def are_current(sources: Sources) -> bool:
    """Whether the caches still have these records."""
    return all(record is not None and fresh.known(row) == record for fresh, row, record in sources)


def narrowing(maker: Principal, tenant: bytes, policies: tuple[str, ...] = (), text: str = "") -> Narrowing:
    """What limits a new key or link for a user of `tenant`."""
    if maker.temporary:
        raise Denied("a temporary key makes no keys and links, which could outlast it; use another key")
    if len(maker.makers) > MAX_MAKERS:
        raise invalid_argument(
            f"at most {MAX_MAKERS} keys in a row can make one another; use an earlier one, or sign in"
        )
    return Narrowing(policies, text, maker.makers, tenant, maker.made_with(maker.caller.user))


def is_within(record: AccessKey | Link, sender: Principal) -> bool:
    """Whether the sender may manage its user's key or link. A key with policies manages only itself and its descendants."""
    if not sender.makers or any(maker.number == sender.makers[0].number for maker in record.narrowing.makers):
        return True
    return isinstance(record, AccessKey) and record.id == sender.access_key


def need_within(record: AccessKey | Link, sender: Principal) -> None:
    if not is_within(record, sender):
        what = "link" if isinstance(record, Link) else "key"
        raise Denied(f"a policy limits your access key, and it has not made this {what}; sign in instead")


class Policies(NamedRecords[Policy]):
    noun, plural = "policy", "policies"

    def __init__(
        self, env: Env, tables: Tables, tenants: Tenants, groups: Groups, providers: Providers
    ) -> None:
        super().__init__(env, tables.policies, tenants)
        self._keys = tables.keys
        self._groups = groups
        self._providers = providers

    async def set(self, tenant: bytes, name: str, text: str) -> Policy:
        """Create or change a policy, whose text the caller has checked."""
        new = Policy(tenant, self._check_own(name), text, self._env.wall_us())
        return await self._put(new, lambda current: current._replace(text=text))

    async def delete(self, tenant: bytes, name: str) -> None:
        await super().delete(tenant, self._check_own(name))

    async def layer(self, tenant: bytes, names: Sequence[str], sources: Sources | None = None) -> Layer:
        """The layer of a user with these policies. Appends the records that it reads to `sources`."""
        return Layer("user", await self._named(tenant, names, [] if sources is None else sources))

    async def limits(
        self, user: User, keys: Sequence[AccessKey] = (), sources: Sources | None = None
    ) -> tuple[Layer, ...]:
        """The layers of a user and of these keys, from the caches (FRESH-1). Appends what it reads to `sources`."""
        sources = [] if sources is None else sources
        layers = [await self._of_user(user, sources)] if user.is_limited else []
        for narrowed in (key.narrowing for key in keys):
            tenant = user.tenant if narrowed.tenant == user.tenant else None  # INHERIT-2
            own = (NamedPolicy(OWN, narrowed.policy),) if narrowed.policy else ()
            if named := await self._named(tenant, narrowed.policies, sources) + own:
                layers.append(Layer("key", named))
        if len(keys) > 1 and not any(layer.of == "key" for layer in layers):
            # The maker has lost its policies. That must not give operator rights to the keys that it made earlier.
            layers.append(Layer("key", await self._named(None, [WHOLE_TENANT], sources)))
        return tuple(layers)

    async def _of_user(self, user: User, sources: Sources) -> Layer:
        named = await self._named(user.tenant, user.policies, sources)
        groups = await _read(self._groups.fresh, user.tenant, user.groups, sources)
        shared = _stored(name for group in groups.values() if group for name in group.policies)
        await _read(self.fresh, user.tenant, shared, [])  # prefetch for all groups at once
        for name, group in groups.items():
            via = f"group {name}"
            if group is None:
                named += (NamedPolicy(name, "", via),)
            else:
                named += await self._named(user.tenant, group.policies, sources, via)
        return Layer("user", named)

    async def _named(
        self, tenant: bytes | None, names: Sequence[str], sources: Sources, via: str = ""
    ) -> tuple[NamedPolicy, ...]:
        records = {} if tenant is None else await _read(self.fresh, tenant, _stored(names), sources)
        texts = {name: policy.text for name, policy in records.items() if policy is not None}
        return tuple(NamedPolicy(name, BUILT_IN.get(name) or texts.get(name, ""), via) for name in names)

    def _check_own(self, name: str) -> str:
        if name.lower() in BUILT_IN:
            raise Conflict(
                f"policy {name.lower()!r} is built in, and stays as it is; choose another name",
                code="BuiltIn",
                status=409,
            )
        return self.check_name(name)

    def _is_built_in(self, name: str) -> bool:
        return name in BUILT_IN

    async def _uses(self, tenant: bytes, name: str) -> AsyncIterator[str]:
        for group in await self._groups.of(tenant):
            if name in group.policies:
                yield f"group {group.name!r}"
        users = {}
        async for user in self._groups.users(tenant):
            users[user.id] = user.name
            if name in user.policies:
                yield f"user {user.name!r}"
        async for key in self._keys.each():
            narrowed = key.narrowing
            if key.user in users and narrowed.tenant == tenant and name in narrowed.policies:
                yield f"access key {key.id} of {users[key.user]!r}"
        for provider in await self._providers.all():
            if any(rule.tenant == tenant and name in rule.policies for rule in provider.rules):
                yield f"provider {provider.name!r}"


def _stored(names: Iterable[str]) -> list[str]:
    return [name for name in dict.fromkeys(names) if name not in BUILT_IN]


async def _read(
    fresh: RecordCache[R], tenant: bytes, names: Sequence[str], sources: Sources
) -> dict[str, R | None]:
    rows = [name_key(tenant, name) for name in names]
    records = [fresh.known(row) for row in rows]
    if None in records:
        records = await in_batches(fresh.get, rows)
    sources += [(fresh, row, record) for row, record in zip(rows, records, strict=True)]
    return dict(zip(names, records, strict=True))
