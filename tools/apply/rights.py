"""The policies and groups that users and keys will have once a file of `atoll apply` is applied.

APPLY-1  An entry that lifts somebody's last limit is applied after all others, and after these hold on every peer. So a
    limit can move between a key, its user and a group without a moment in which none holds.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from atoll.client.sync import Client
from atoll.errors import NotFound
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.names import folded
from peer.identity.accounts.providers import WHOLE_TENANT
from peer.identity.accounts.records import CONFINED, NARROWING, OPERATOR, OPERATORS_TENANT
from tools.apply.tables import heading
from tools.apply.wishes import KEYS, NOUN, POLICIES, USERS, Entry, Spec

KEY_LIMITS: Final = ("policies", "policy", "grants")


class Rights:
    """Caches the policies and groups of each tenant, so it sees them as they were before the file was applied."""

    def __init__(self, spec: Spec, client: Client) -> None:
        self._spec = spec
        self._client = client
        self._listed: dict[tuple[str, bytes], dict[str, Any]] = {}

    def stored(self, kind: str, tenant: str, name: str) -> Any:
        """A policy or group in the cluster, or None."""
        if (cache_key := (kind, folded(tenant))) not in self._listed:
            fetch: Callable[..., Sequence[Any]] = (
                self._client.policies if kind == POLICIES else self._client.groups
            )
            listed = get_or_none(lambda name: fetch(tenant=name), tenant) or ()
            self._listed[cache_key] = {info.name: info for info in listed}
        return self._listed[cache_key].get(name)

    def check(self, kind: str, tenant: str, names: Iterable[str]) -> None:
        """Raise NotFound unless the tenant has these policies or groups, or the file creates them there."""
        for name in names:
            if (kind == POLICIES and name in BUILT_IN) or self._declared(kind, tenant, name):
                continue
            if self.stored(kind, tenant, name) is None:
                other = self._spec.find(kind, name)
                advice = (
                    f"{other.heading} needs"
                    if other
                    else f"check the name, or add {heading(kind, name)} with"
                )
                raise NotFound(
                    f'there is no {NOUN[kind]} {name!r} in tenant {tenant}; {advice} tenant = "{tenant}"',
                    code=f"NoSuch{NOUN[kind].title()}",
                )

    def tenant_of(self, user: str) -> str:
        """The tenant that a user will be in."""
        entry = self._spec.find(USERS, user)
        values = {} if entry is None else entry.values
        if "tenant" in values:
            return str(values["tenant"])
        if (actual := get_or_none(self._client.user, user)) is None:
            return OPERATORS_TENANT.name if values.get("role") == OPERATOR else user
        demoted = actual.role == OPERATOR and values.get("role", OPERATOR) != OPERATOR
        return user if demoted and actual.tenant == OPERATORS_TENANT.name else actual.tenant

    def lifts(self, entry: Entry) -> bool:
        """Whether the entry removes a last limit (APPLY-1). A group's cannot: a group without policies allows nothing."""
        if entry.kind == USERS and CONFINED not in entry.values:
            return False  # USER-4
        limits = {USERS: NARROWING, KEYS: KEY_LIMITS}.get(entry.kind, ())
        given = [entry.values[name] for name in limits if name in entry.values]

        def withholds(limit: Any) -> bool:
            """A key cannot lose its last policy. It gets the one that allows everything instead."""
            return bool(limit) and not (entry.kind == KEYS and list(limit) == [WHOLE_TENANT])

        if not given or any(map(withholds, given)) or (entry.kind == KEYS and not self._spec.needs_policies):
            return False
        if entry.kind == USERS:
            actual: object = get_or_none(self._client.user, entry.name)
        else:
            keys = get_or_none(lambda name: self._client.access_keys(user=name), entry.values["user"]) or ()
            actual = next((info for info in keys if info.access_key == entry.name), None)
        had = {name for name in limits if withholds(getattr(actual, name, None))}
        return bool(had) and had <= entry.values.keys()

    def _declared(self, kind: str, tenant: str, name: str) -> Entry | None:
        entry = self._spec.find(kind, name)
        return entry if entry is not None and folded(entry.values["tenant"]) == folded(tenant) else None


def get_or_none[T](fetch: Callable[[str], T], name: str) -> T | None:
    try:
        return fetch(name)
    except NotFound:
        return None
