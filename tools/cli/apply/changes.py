"""Compares the entries of a file with a cluster, and makes the changes. Nothing is deleted.

Other machines may do the same at the same time. So every change can be made twice, and an entry is compared anew after a
conflict.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

from peer.access.identity import check_policy, warning_about
from peer.accounts.builtin import BUILT_IN
from peer.accounts.fresh import TRUSTED_S
from peer.accounts.names import folded
from peer.accounts.records import ACTIVE, DISABLED, NARROWING, NEW, OPERATOR, OPERATORS_TENANT
from peer.base.denials import policy_warnings
from peer.bucketsettings import policies
from peer.bucketsettings.table import (
    BLOCK,
    COMPRESSION,
    ENCRYPTION,
    LIFECYCLE,
    LOCK,
    NOTIFICATIONS,
    POLICY,
    VERSIONING,
)
from peer.client.methods.people import GivenKey, TenantInfo, UserInfo
from peer.client.model import BucketInfo
from peer.client.sync import Client
from peer.errors import AtollError, Conflict, Denied, Invalid, NotFound, Unavailable, UnknownArgument
from peer.objects.levels import need
from ring.levels import IDENTITY_LEVEL
from tools.cli.apply.providers import FIELDS
from tools.cli.apply.rights import Rights, found_by
from tools.cli.apply.settings import DOCUMENTS, Ambiguous, Doubtful
from tools.cli.apply.tables import about, heading
from tools.cli.apply.wishes import BUCKETS, GROUPS, KEYS, POLICIES, PROVIDERS, TENANTS, USERS, Wish, Wishes
from tools.cli.data.aws_forms import Json
from tools.cli.data.lifecycle_words import deletions
from tools.clikit.output import size_text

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


class Change(NamedTuple):
    """One difference, and the request that ends it. Without `make`, a warning."""

    text: str
    make: Callable[[], object] | None = None


Tell = Callable[[Wish, Change], None]


class Comparison:
    """The entries of `wishes` and one cluster."""

    def __init__(self, wishes: Wishes, client: Client) -> None:
        self._wishes = wishes
        self._client = client
        self._rights = Rights(wishes, client)
        self._waits: Wish | None = None

    def plans(self, entries: Sequence[Wish]) -> list[tuple[Wish, list[Change]]]:
        """The entries in the order in which to apply them, each with the changes that it needs once those before it are
        applied. Raises what the cluster is known to refuse."""
        if entries and self._wishes.needs_policies:
            with about(self._wishes.source):
                need(SimpleNamespace(format_level=self._client.ring().get("format_level", 0)), IDENTITY_LEVEL)
        early: list[tuple[Wish, list[Change]]] = []
        late: list[tuple[Wish, list[Change]]] = []
        for wish in entries:
            changes = self._plan(wish)
            lifts = any(change.make for change in changes) and self._rights.lifts(wish)
            (late if lifts else early).append((wish, changes))
        self._waits = late[0][0] if early and late else None
        return early + late

    def _plan(self, wish: Wish) -> list[Change]:
        with about(f"{self._wishes.source}: {wish.place}"):
            return self._changes(wish)

    def apply(self, wish: Wish, tell: Tell) -> None:
        """Make the changes that an entry needs, and tell each when it is made."""

        def attempt() -> None:
            for change in self._changes(wish):
                if change.make is not None:
                    change.make()
                tell(wish, change)

        if wish is self._waits:
            time.sleep(TRUSTED_S)  # APPLY-1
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
        compare = {
            TENANTS: self._tenant, POLICIES: self._policy, GROUPS: self._group, USERS: self._user,
            PROVIDERS: self._provider, BUCKETS: self._bucket, KEYS: self._key,
        }[wish.kind]  # fmt: skip
        try:
            changes = list(compare(wish))
            if changes and self._rights.lifts(wish):
                whose = "its user may" if wish.kind == KEYS else "its role allows in its tenant"
                changes.append(Change(f"loses its last limit, and may do all that {whose}"))
            text = wish.values.get("text" if wish.kind == POLICIES else "policy")
            if changes and wish.kind in (POLICIES, KEYS) and text and (warning := warning_about(text)):
                changes.append(Change(warning))
            return changes
        except UnknownArgument as error:
            advice = "this peer is of an earlier version; upgrade all peers first"
            raise AtollError(f"{error}; {advice}", code="NotImplemented", status=501) from None

    def _tenant(self, wish: Wish) -> Iterator[Change]:
        client, wanted = self._client, _settings(wish)
        found = found_by(client.tenant, wish.name)
        if found is None:
            yield Change(_creation(wanted), partial(client.create_tenant, wish.name, **wanted))
            found = TenantInfo(wish.name, ACTIVE, _LONG_AGO, **wanted)
        yield from _fields(found, wanted | _state(wish), partial(client.change_tenant, wish.name))

    def _policy(self, wish: Wish) -> Iterator[Change]:
        tenant, text = self._tenant_name(wish.values["tenant"], before_users=True), wish.values["text"]
        found = self._rights.stored(POLICIES, tenant, wish.name)
        if found is None or json.loads(found.text.removeprefix("\ufeff")) != json.loads(text):
            check_policy(text)
            said = _creation({"tenant": tenant}) if found is None else "changed"
            yield Change(said, partial(self._client.set_policy, wish.name, text, tenant=tenant))

    def _group(self, wish: Wish) -> Iterator[Change]:
        tenant, wanted = (
            self._tenant_name(wish.values["tenant"], before_users=True),
            _picked(wish, "policies"),
        )
        self._rights.check(POLICIES, tenant, wanted["policies"])
        change = partial(self._client.set_group, wish.name, tenant=tenant)
        if (found := self._rights.stored(GROUPS, tenant, wish.name)) is None:
            yield Change(_creation({"tenant": tenant} | wanted), partial(change, **wanted))
        else:
            yield from _fields(found, wanted, change)

    def _user(self, wish: Wish) -> Iterator[Change]:
        client, wanted = self._client, _settings(wish)
        if "tenant" in wanted:
            wanted["tenant"] = self._tenant_name(wanted["tenant"])
        # The tenant first, because a user is written before its own tenant.
        namesake = found_by(client.tenant, wish.name)
        found = found_by(client.user, wish.name)
        for pause_s in PAUSES_S:
            if found is not None and found.state == NEW:  # another machine may be creating it
                time.sleep(pause_s)
                found = found_by(client.user, wish.name)
        if found is not None and found.sso and wish.values != {"enabled": False}:  # OIDC-3
            raise _refusal(
                f"user {found.name} signs in through a provider, where anybody may have chosen this name; give it"
                " rights by the provider's rules, or use another name"
            )
        moves = self._check_rights(wish, found)
        if found is None:
            wanted = {name: value for name, value in wanted.items() if value or name not in NARROWING}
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
            limits = _picked(wish, "tenant", *NARROWING) if wanted.keys() & NARROWING else {}
            yield Change("creation finished", partial(client.change_user, wish.name, state=ACTIVE, **limits))
        state = {} if found.state == NEW and wish.values.get("enabled") else _state(wish)
        again = _picked(wish, POLICIES, GROUPS) if moves else {}  # the same names, of another tenant
        yield from _fields(found, wanted | state, partial(client.change_user, wish.name, **again))

    def _check_rights(self, wish: Wish, found: UserInfo | None) -> bool:
        """Check the policies and groups of a user. Return whether the user takes some to another tenant."""
        if not (wish.values.keys() & NARROWING or (found and (found.policies or found.groups))):
            return False
        tenant = self._rights.tenant_of(wish.name)
        for kind in (POLICIES, GROUPS):
            self._rights.check(kind, tenant, wish.values.get(kind, ()))
        if found is None or folded(found.tenant) == folded(tenant):
            return False
        for kind, names in ((POLICIES, set(found.policies) - BUILT_IN.keys()), (GROUPS, found.groups)):
            if names and kind not in wish.values:
                raise _refusal(
                    f"the user's {kind} stay in tenant {found.tenant}; add {kind} = [...] for {tenant}"
                )
        keys = [one for one in self._wishes.entries if one.kind == KEYS and one.values.get(POLICIES)]
        if any(folded(one.values["user"]) == folded(wish.name) for one in keys) and self._rights.lifts(wish):
            raise _refusal(
                "move the user with confined = true, and lift that once the keys have their policies"
            )
        return True

    def _provider(self, wish: Wish) -> Iterator[Change]:
        listed = found_by(lambda _: self._client.providers(), wish.name) or ()
        found = next((one for one in listed if one["name"] == wish.name), {})
        wanted = {name: found[name] for name in FIELDS if name in found} | dict(wish.values)
        put = partial(self._client.set_provider, wish.name, **wanted, secret=wish.secret)
        tried = []  # the peer judges the rules, with a stand-in for each tenant that is yet to be created
        for rule in wish.values.get("rules", ()):
            tenant = self._tenant_name(rule["tenant"]) if "tenant" in rule else None
            if tenant is not None:
                self._rights.check(POLICIES, tenant, rule.get("policies", ()))
            is_new = tenant is not None and found_by(self._client.tenant, tenant) is None
            tried.append(rule | {"tenant": OPERATORS_TENANT.name} if is_new else rule)
        if tried == wish.values.get("rules", []):
            planned = put(plan=True)
            changes = planned["changes"]
        else:
            planned = put(plan=True, rules=tried)
            changes = list(dict.fromkeys([*planned["changes"], "rules"]))
        if "warning" in planned:
            yield Change(planned["warning"])
        if not found:
            yield Change(_creation(_picked(wish, "issuer")), put)
        elif changes:
            yield Change(f"{', '.join(one.replace('_', '-') for one in changes)} changed", put)

    def _tenant_name(self, name: str, *, before_users: bool = False) -> str:
        """The name of a tenant that exists, or that an entry creates. `before_users`: not the entry of a user."""
        if (found := found_by(self._client.tenant, name)) is not None:
            return found.name
        if (wish := self._wishes.find(TENANTS, name)) is not None:
            return wish.name
        user = None if before_users else self._wishes.find(USERS, name)
        if user is not None and "tenant" not in user.values and user.values.get("role") != OPERATOR:
            known = found_by(self._client.user, name)
            if known is None or known.state == NEW or folded(known.tenant) == folded(name):
                return user.name
        raise NotFound(
            f"there is no tenant {name!r}; check the name, or add {heading(TENANTS, name)}",
            code="NoSuchTenant",
        )

    def _bucket(self, wish: Wish) -> Iterator[Change]:
        client, name, values = self._client, wish.name, wish.values
        tenant = self._tenant_name(values["tenant"]) if "tenant" in values else None
        found = found_by(client.bucket, name)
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
        if (compress := values.get("compress", found.compressed)) != found.compressed:
            words = "compressed" if compress else "no longer compressed"
            yield Change(words, partial(put, COMPRESSION.name, {"compressed": compress}))
        yield from _fields(found, _picked(wish, "title"), partial(client.rename_bucket, name, tenant=tenant))
        yield from _fields(found, _picked(wish, *_LIMITS), partial(client.change_bucket, name))

        def present(setting: str) -> Json | None:
            return None if is_new else found_by(partial(client.bucket_setting, name, tenant=tenant), setting)

        if values.get("public") is False and _is_public_by_short_form(name, present(POLICY.name)):
            yield Change("no longer public", partial(put, POLICY.name, None))
        # The policy may deny the other changes, and the block may refuse the policy.
        blocks = (values.get(BLOCK.name) or {}).get("block_public_policy")
        last = [POLICY.name, BLOCK.name] if blocks else [BLOCK.name, POLICY.name]
        for setting in [*(one for one in DOCUMENTS if one not in last), *last]:
            if setting not in values:
                continue
            differs = _plain(former := present(setting)) != _plain(wanted := values[setting])
            if isinstance(wanted, Ambiguous):
                if differs:
                    raise Invalid(f"{setting}: {wanted.problem}")
                yield Change(f"{setting}: {wanted.problem}. Only the last one is in force")
            elif differs:
                if setting == NOTIFICATIONS.name:
                    self._check_targets(wanted)
                elif setting == POLICY.name and wanted:
                    policies.checked(wanted["policy"], name)
                verb = "removed" if _plain(wanted) is None else "set"
                yield Change(f"{setting} {verb}", partial(put, setting, wanted))
                if setting == POLICY.name and wanted:
                    yield from map(Change, policy_warnings(former, wanted))
                if setting == LIFECYCLE.name and wanted:
                    versioned = values.get(VERSIONING.name, found.versioning == "enabled")
                    yield from map(Change, deletions(wanted, versioned))
            if isinstance(wanted, Doubtful):
                yield from map(Change, wanted.warnings)

    def _check_owner(self, found: BucketInfo, tenant: str | None) -> None:
        if tenant is None:
            ours = found_by(partial(self._client.bucket_setting, found.name), VERSIONING.name) is not None
        else:
            ours = folded(found.tenant) == folded(tenant)
        if not ours:
            move = f"`atoll bucket set {found.name} --tenant {tenant or OPERATORS_TENANT.name}`"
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
        if values.get("policies") and (self._wishes.find(USERS, user) or found_by(self._client.user, user)):
            self._rights.check(POLICIES, self._rights.tenant_of(user), values["policies"])
        give = partial(
            self._client.give_access_key, wish.name, str(wish.secret), user=user, label=values.get("label"),
            lifetime_s=values.get("life"), grants=values.get("grants"), unlock=values.get("unlock", False), replace=True,
            **_picked(wish, "policies", "policy"),
        )  # fmt: skip
        try:
            planned = _planned(give)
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
        default = OPERATORS_TENANT.name if user.values.get("role") == OPERATOR else user.name
        known = None if "tenant" in user.values else found_by(self._client.user, user.name)
        tenant = user.values.get("tenant") or (known and known.tenant) or default
        for name in dict.fromkeys(grant.bucket for grant in key.values.get("grants", ()) if grant.bucket):
            bucket = self._wishes.find(BUCKETS, name)
            if bucket is None or bucket.values.get(POLICY.name):
                continue
            if folded(bucket.values.get("tenant", OPERATORS_TENANT.name)) != folded(tenant):
                yield Change(
                    f'cannot use bucket {name}, which is another tenant\'s; it needs tenant = "{tenant}"'
                )


def _planned(give: Callable[..., GivenKey]) -> GivenKey:
    """What giving a key would change, also if an earlier entry has yet to create one of its policies."""
    try:
        return give(plan=True)
    except NotFound as error:
        if error.code != "NoSuchPolicy":
            raise
    planned = give(plan=True, policies=None)
    return replace(planned, changed=(*planned.changed, "policies"))


def _picked(wish: Wish, *names: str) -> dict[str, Any]:
    return {name: wish.values[name] for name in names if name in wish.values}


def _settings(wish: Wish) -> dict[str, Any]:
    """What the entry of a user or tenant gives besides its state."""
    return {name: value for name, value in wish.values.items() if name != "enabled"}


def _state(wish: Wish) -> dict[str, str]:
    return {"state": ACTIVE if wish.values["enabled"] else DISABLED} if "enabled" in wish.values else {}


def _fields(found: object, wanted: Mapping[str, Any], change: Callable[..., object]) -> Iterator[Change]:
    if differing := {name: value for name, value in wanted.items() if not _same(getattr(found, name), value)}:
        text = ", ".join(
            f"{_WORDS.get(name, name)} {_shown(name, getattr(found, name))} -> {_shown(name, value)}"
            for name, value in differing.items()
        )
        # With another role, a user whose tenant is not named may be moved.
        yield Change(text, partial(change, **(wanted if "role" in differing else differing)))


def _same(found: Any, wanted: Any) -> bool:
    """In lists of names, the order does not count."""
    return set(found) == set(wanted) if isinstance(wanted, list) else bool(found == wanted)


def _creation(values: Mapping[str, Any]) -> str:
    return ", ".join(
        ["created", *(f"{_WORDS.get(name, name)} {_shown(name, one)}" for name, one in values.items())]
    )


def _shown(name: str, value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if not value:
        return "none"
    if isinstance(value, list | tuple):
        return f"[{', '.join(value)}]"
    return size_text(value) if name == "max_bytes" else str(value)


def _plain(document: Json | None) -> Any:
    """A setting in the form in which it is compared: a policy parsed, and no rules as None."""
    if document is not None and "policy" in document:
        return json.loads(document["policy"])
    return None if document == {"rules": []} else document


def _is_public_by_short_form(bucket: str, document: Json | None) -> bool:
    """Whether the policy is public. One with several statements is refused, as its removal would also end the others."""
    if document is None or not (policy := policies.checked(document["policy"], bucket, new=False)).is_public:
        return False
    if len(policy.statements) > 1:
        raise _refusal(
            "public: the bucket's policy is public, and says more; give the whole `policy` instead"
        )
    return True


def _refusal(why: str) -> Conflict:
    return Conflict(why, code="CannotApply", status=409)
