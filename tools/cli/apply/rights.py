"""The policies and groups that users and keys will have once a file of `atoll apply` is applied.

APPLY-1  An entry that lifts somebody's last limit is applied after all others, and after these hold on every peer. So a
    limit can move between a key, its user and a group without a moment in which none holds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, TypeVar

from peer.accounts.builtin import BUILT_IN
from peer.accounts.names import folded
from peer.accounts.records import NARROWING, OPERATOR, OPERATORS_TENANT
from peer.client.sync import Client
from peer.errors import NotFound, UnknownArgument
from tools.cli.apply.tables import heading
from tools.cli.apply.wishes import KEYS, ONE, POLICIES, USERS, Wish, Wishes

OF_KEYS: Final = ("policies", "policy", "grants")
T = TypeVar("T")


class Rights:
    """Reads the policies and groups of each tenant once, so it knows them as they were before the file."""

    def __init__(self, wishes: Wishes, client: Client) -> None:
        self._wishes = wishes
        self._client = client
        self._listed: dict[tuple[str, bytes], dict[str, Any]] = {}

    def stored(self, kind: str, tenant: str, name: str) -> Any:
        """A policy or group in the cluster, or None."""
        if (place := (kind, folded(tenant))) not in self._listed:
            ask: Callable[..., Sequence[Any]] = (
                self._client.policies if kind == POLICIES else self._client.groups
            )
            listed = found_by(lambda name: ask(tenant=name), tenant) or ()
            self._listed[place] = {one.name: one for one in listed}
        return self._listed[place].get(name)

    def check(self, kind: str, tenant: str, names: Iterable[str]) -> None:
        """Raise NotFound unless the tenant has these policies or groups, or the file gives them to it."""
        for name in names:
            if (kind == POLICIES and name in BUILT_IN) or self._wished(kind, tenant, name):
                continue
            if self.stored(kind, tenant, name) is None:
                other = self._wishes.find(kind, name)
                advice = (
                    f"{other.place} needs" if other else f"check the name, or add {heading(kind, name)} with"
                )
                raise NotFound(
                    f'there is no {ONE[kind]} {name!r} in tenant {tenant}; {advice} tenant = "{tenant}"',
                    code=f"NoSuch{ONE[kind].title()}",
                )

    def tenant_of(self, user: str) -> str:
        """The tenant that a user will be in."""
        wish = self._wishes.find(USERS, user)
        values = {} if wish is None else wish.values
        if "tenant" in values:
            return str(values["tenant"])
        if (found := found_by(self._client.user, user)) is None:
            return OPERATORS_TENANT.name if values.get("role") == OPERATOR else user
        demoted = found.role == OPERATOR and values.get("role", OPERATOR) != OPERATOR
        return user if demoted and found.tenant == OPERATORS_TENANT.name else found.tenant

    def lifts(self, wish: Wish) -> bool:
        """Whether an entry lifts a last limit (APPLY-1). A group cannot: one without policies allows nothing."""
        limits = {USERS: NARROWING, KEYS: OF_KEYS}.get(wish.kind, ())
        given = [wish.values[name] for name in limits if name in wish.values]
        if not given or any(given) or (wish.kind == KEYS and not self._wishes.needs_policies):
            return False
        if wish.kind == USERS:
            found: object = found_by(self._client.user, wish.name)
        else:
            keys = found_by(lambda name: self._client.access_keys(user=name), wish.values["user"]) or ()
            found = next((one for one in keys if one.access_key == wish.name), None)
        had = {name for name in limits if getattr(found, name, None)}
        return bool(had) and had <= wish.values.keys()

    def _wished(self, kind: str, tenant: str, name: str) -> Wish | None:
        wish = self._wishes.find(kind, name)
        return wish if wish is not None and folded(wish.values["tenant"]) == folded(tenant) else None


def found_by(ask: Callable[[str], T], name: str) -> T | None:
    """The record of this name, or None. Raises UnknownArgument if the peer lacks the route."""
    try:
        return ask(name)
    except NotFound as error:
        if error.code == "NoSuchPath":
            raise UnknownArgument(str(error)) from None
        return None
