"""Compares the entries of a file with a cluster, and makes the changes. Nothing is deleted.

Other machines may do the same at the same time. So every change can be made twice, and an entry is compared anew after a
conflict.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from peer.accounts.names import folded
from peer.accounts.records import ACTIVE, DISABLED, FOUNDERS, NEW, OPERATOR
from peer.bucketsettings import policies
from peer.bucketsettings.table import BLOCK, ENCRYPTION, LOCK, NOTIFICATIONS, POLICY, VERSIONING
from peer.client.model import BucketInfo
from peer.client.people import TenantInfo, UserInfo
from peer.client.sync import Client
from peer.errors import AtollError, Conflict, Denied, NotFound, Unavailable, UnknownArgument
from tools.cli.apply_settings import DOCUMENTS
from tools.cli.apply_toml import about, heading
from tools.cli.apply_wishes import BUCKETS, KEYS, TENANTS, USERS, Wish, Wishes
from tools.cli.aws_forms import Json
from tools.cli.output import size_text

PAUSES_S: Final = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2)
"""Between the attempts at one entry."""
_LIMITS: Final = ("max_bytes", "max_objects")
_WORDS: Final = {
    "max_bytes": "quota",
    "max_objects": "quota-objects",
    "secret_key": "secret",
    "grants": "rights",
}
_LONG_AGO: Final = datetime.fromtimestamp(0, UTC)
T = TypeVar("T")


class Change(NamedTuple):
    """One difference, and the request that ends it. Without `make`, a warning about something that stays."""

    text: str
    make: Callable[[], object] | None = None


Tell = Callable[[Wish, Change], None]


class Comparison:
    """The entries of `wishes` and one cluster."""

    def __init__(self, wishes: Wishes, client: Client) -> None:
        self._wishes = wishes
        self._client = client

    def plan(self, wish: Wish) -> list[Change]:
        """The changes that an entry needs, supposing that the entries before it are applied. Raises what the cluster is
        known to refuse."""
        with about(f"{self._wishes.source}: {wish.place}"):
            return self._changes(wish)

    def apply(self, wish: Wish, tell: Tell) -> None:
        """Make the changes that an entry needs, and tell each when it is made."""

        def attempt() -> None:
            for change in self._changes(wish):
                if change.make is not None:
                    change.make()
                tell(wish, change)

        with about(f"{self._wishes.source}: {wish.place}"):
            for pause_s in PAUSES_S:
                try:
                    return attempt()
                except (Conflict, Unavailable):
                    time.sleep(pause_s)
                except Denied:  # perhaps by the policy or block that another machine has just set
                    break
            attempt()

    def _changes(self, wish: Wish) -> list[Change]:
        compare = {TENANTS: self._tenant, USERS: self._user, BUCKETS: self._bucket, KEYS: self._key}[
            wish.kind
        ]
        try:
            return list(compare(wish))
        except UnknownArgument as error:
            advice = "this peer is of an earlier version; upgrade all peers first"
            raise AtollError(f"{error}; {advice}", code="NotImplemented", status=501) from None

    def _tenant(self, wish: Wish) -> Iterator[Change]:
        client, limits = self._client, _picked(wish, *_LIMITS)
        found = _found(client.tenant, wish.name)
        if found is None:
            yield Change(_creation(limits), partial(client.create_tenant, wish.name, **limits))
            found = TenantInfo(wish.name, ACTIVE, _LONG_AGO, **limits)
        yield from _fields(found, limits | _state(wish), partial(client.change_tenant, wish.name))

    def _user(self, wish: Wish) -> Iterator[Change]:
        client, wanted = self._client, _picked(wish, "email", "phone", "role", "tenant", *_LIMITS)
        if "tenant" in wanted:
            wanted["tenant"] = self._tenant_name(wanted["tenant"])
        # The tenant first, because a user is written before its own tenant.
        namesake = _found(client.tenant, wish.name)
        found = _found(client.user, wish.name)
        for pause_s in PAUSES_S:
            if found is not None and found.state == NEW:  # another machine may be creating it
                time.sleep(pause_s)
                found = _found(client.user, wish.name)
        if found is None:
            needs_own = "tenant" not in wanted and wanted.get("role") != OPERATOR
            if needs_own and self._wishes.find(TENANTS, wish.name) is not None:
                wanted["tenant"] = self._tenant_name(wish.name)
            elif needs_own and namesake is not None:
                raise _refusal(
                    f"there is a tenant of this name already; add {heading(TENANTS, wish.name)} to share its buckets,"
                    " or give the user another `tenant`"
                )
            yield Change(
                _creation(wanted), partial(client.create_user, wish.name, password=wish.secret, **wanted)
            )
            if wish.values.get("enabled") is False:
                yield Change("disabled", partial(client.change_user, wish.name, state=DISABLED))
            return
        if found.state == NEW:
            if found.email and found.password:  # as after a registration, which anybody may have made
                raise _refusal(
                    f"user {found.name} has not confirmed the address {found.email}; `atoll user enable` or"
                    " `atoll user delete` decides whether this account is meant"
                )
            yield Change("creation finished", partial(client.change_user, wish.name, state=ACTIVE))
        state = {} if found.state == NEW and wish.values.get("enabled") else _state(wish)
        yield from _fields(found, wanted | state, partial(client.change_user, wish.name))

    def _tenant_name(self, name: str) -> str:
        """The name of a tenant that exists, or that an entry creates."""
        if (found := _found(self._client.tenant, name)) is not None:
            return found.name
        if (wish := self._wishes.find(TENANTS, name)) is not None:
            return wish.name
        user = self._wishes.find(USERS, name)
        if user is not None and "tenant" not in user.values and user.values.get("role") != OPERATOR:
            known = _found(self._client.user, name)
            if known is None or known.state == NEW or folded(known.tenant) == folded(name):
                return user.name
        raise NotFound(
            f"there is no tenant {name!r}; check the name, or add {heading(TENANTS, name)}",
            code="NoSuchTenant",
        )

    def _bucket(self, wish: Wish) -> Iterator[Change]:
        client, name, values = self._client, wish.name, wish.values
        tenant = self._tenant_name(values["tenant"]) if "tenant" in values else None
        found = _found(client.bucket, name)
        if found is not None:
            self._check_owner(found, tenant)
        is_new = found is None
        if found is None:
            create = partial(client.create_bucket, name, shards=values.get("shards"), tenant=tenant)
            yield Change(_creation(_picked(wish, "tenant", "shards")), create)
            found = BucketInfo(name, _LONG_AGO, values.get("shards", 0))
        if values.get("shards", found.shards) != found.shards:
            raise _refusal(f"the bucket has {found.shards} shards, which cannot be changed; remove `shards`")
        put = partial(client.set_bucket_setting, name, tenant=tenant)
        yield from self._protection(found, values, put)
        yield from _fields(found, _picked(wish, "title"), partial(client.rename_bucket, name, tenant=tenant))
        yield from _fields(found, _picked(wish, *_LIMITS), partial(client.change_bucket, name))

        def present(setting: str) -> Json | None:
            return None if is_new else _found(partial(client.bucket_setting, name, tenant=tenant), setting)

        if values.get("public") is False and _is_public_by_short_form(name, present(POLICY.name)):
            yield Change("no longer public", partial(put, POLICY.name, None))
        # The policy may deny the other changes, and the block may refuse the policy.
        blocks = (values.get(BLOCK.name) or {}).get("block_public_policy")
        last = [POLICY.name, BLOCK.name] if blocks else [BLOCK.name, POLICY.name]
        for setting in [*(one for one in DOCUMENTS if one not in last), *last]:
            if setting in values and _plain(present(setting)) != _plain(wanted := values[setting]):
                if setting == NOTIFICATIONS.name:
                    self._check_targets(wanted)
                verb = "removed" if _plain(wanted) is None else "set"
                yield Change(f"{setting} {verb}", partial(put, setting, wanted))

    def _check_owner(self, found: BucketInfo, tenant: str | None) -> None:
        if tenant is None:
            ours = _found(partial(self._client.bucket_setting, found.name), VERSIONING.name) is not None
        else:
            ours = folded(found.tenant) == folded(tenant)
        if not ours:
            move = f"`atoll bucket set {found.name} --tenant {tenant or FOUNDERS.name}`"
            raise Conflict(
                f'the bucket belongs to another tenant; write tenant = "{found.tenant}" if that is meant, or move it'
                f" with {move}",
                code="BucketAlreadyExists",
                status=409,
            )

    def _protection(
        self, found: BucketInfo, values: Mapping[str, Any], put: Callable[[str, Json], None]
    ) -> Iterator[Change]:
        """Encryption, versioning and lock."""
        if values.get("encrypt") and not found.encrypted:
            self._check_master_key()
            yield Change("encrypted", partial(put, ENCRYPTION.name, {"encrypted": True}))
        if values.get("encrypt") is False and found.encrypted:
            yield Change("stays encrypted, as that cannot be undone")
        keep, lock = values.get(VERSIONING.name), values.get(LOCK.name)
        if found.lock is not None and (keep is False or lock is False):
            raise _refusal("the bucket has object lock, which cannot be undone, and needs versioning")
        if keep is not None and keep != (found.versioning == "enabled"):
            state = "enabled" if keep else "suspended"
            yield Change(f"versioning {state}", partial(put, VERSIONING.name, {"versioning": state}))
        if lock is True and found.lock is None:
            yield Change("lock enabled", partial(put, LOCK.name, {}))
        elif isinstance(lock, Mapping) and lock != found.lock:
            yield Change("lock set", partial(put, LOCK.name, lock))

    def _check_master_key(self) -> None:
        with suppress(Denied):  # only operators may ask
            if not any(node.get("masters") for node in self._client.encryption()["nodes"]):
                raise _refusal("encrypt: no peer has a master key; start them with --encryption-key-file")

    def _check_targets(self, rules: Json) -> None:
        known = {target.name for target in self._client.targets()}
        for rule in rules["rules"]:
            if rule["target"] not in known:
                raise NotFound(f"there is no webhook {rule['target']!r}; `atoll target create` allows one")

    def _key(self, wish: Wish) -> Iterator[Change]:
        values, user = wish.values, wish.values["user"]
        give = partial(
            self._client.give_access_key, wish.name, str(wish.secret), user=user, label=values.get("label"),
            lifetime_s=values.get("life"), grants=values.get("grants"), unlock=values.get("unlock", False), replace=True,
        )  # fmt: skip
        try:
            planned = give(plan=True)
        except Conflict as error:
            if error.code != "KeyRevoked":
                raise
            yield Change(
                "was revoked, or its user deleted, and stays so; give the program a key of another name"
            )
            return
        except NotFound as error:
            if error.code != "NoSuchUser":
                raise
            if self._wishes.find(USERS, user) is None:
                raise NotFound(
                    f"there is no user {user!r}; check the name, or add {heading(USERS, user)}",
                    code=error.code,
                ) from None
            yield Change(_creation({"user": user}), give)
        else:
            if planned.new:
                yield Change(_creation({"user": user}), give)
            elif planned.changed:
                yield Change(f"{', '.join(_WORDS.get(one, one) for one in planned.changed)} changed", give)
        yield from self._foreign_grants(wish)

    def _foreign_grants(self, key: Wish) -> Iterator[Change]:
        """Warnings about grants that give nothing, as the file puts user and bucket into different tenants."""
        if (user := self._wishes.find(USERS, key.values["user"])) is None:
            return
        default = FOUNDERS.name if user.values.get("role") == OPERATOR else user.name
        known = None if "tenant" in user.values else _found(self._client.user, user.name)
        tenant = user.values.get("tenant") or (known and known.tenant) or default
        for name in dict.fromkeys(grant.bucket for grant in key.values.get("grants", ()) if grant.bucket):
            bucket = self._wishes.find(BUCKETS, name)
            if bucket is None or bucket.values.get(POLICY.name):
                continue
            if folded(bucket.values.get("tenant", FOUNDERS.name)) != folded(tenant):
                yield Change(
                    f'cannot use bucket {name}, which is another tenant\'s; it needs tenant = "{tenant}"'
                )


def _found(ask: Callable[[str], T], name: str) -> T | None:
    try:
        return ask(name)
    except NotFound as error:
        if error.code == "NoSuchPath":
            raise UnknownArgument(str(error)) from None
        return None


def _picked(wish: Wish, *names: str) -> dict[str, Any]:
    return {name: wish.values[name] for name in names if name in wish.values}


def _state(wish: Wish) -> dict[str, str]:
    return {"state": ACTIVE if wish.values["enabled"] else DISABLED} if "enabled" in wish.values else {}


def _fields(
    found: TenantInfo | UserInfo | BucketInfo, wanted: Mapping[str, Any], change: Callable[..., object]
) -> Iterator[Change]:
    if differing := {name: value for name, value in wanted.items() if getattr(found, name) != value}:
        text = ", ".join(
            f"{_WORDS.get(name, name)} {_shown(name, getattr(found, name))} -> {_shown(name, value)}"
            for name, value in differing.items()
        )
        # With another role, a user whose tenant is not named may be moved.
        yield Change(text, partial(change, **(wanted if "role" in differing else differing)))


def _creation(values: Mapping[str, Any]) -> str:
    return ", ".join(
        ["created", *(f"{_WORDS.get(name, name)} {_shown(name, one)}" for name, one in values.items())]
    )


def _shown(name: str, value: Any) -> str:
    if not value:
        return "none"
    return size_text(value) if name == "max_bytes" else str(value)


def _plain(document: Json | None) -> Any:
    """A setting in the form in which it is compared: a policy parsed, and no rules as None."""
    if document is not None and "policy" in document:
        return json.loads(document["policy"])
    return None if document == {"rules": []} else document


def _is_public_by_short_form(bucket: str, document: Json | None) -> bool:
    """Whether the policy is public. One with several statements is refused, as its removal would also end the others."""
    if document is None or not (policy := policies.checked(document["policy"], bucket)).is_public:
        return False
    if len(policy.statements) > 1:
        raise _refusal(
            "public: the bucket's policy is public, and says more; give the whole `policy` instead"
        )
    return True


def _refusal(why: str) -> Conflict:
    return Conflict(why, code="CannotApply", status=409)
