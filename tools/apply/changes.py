"""Compares the entries of a file with a cluster, and makes the changes. Nothing is deleted.

Other machines may do the same at the same time. So every change is idempotent, and an entry is compared again after a
conflict.
"""

import json
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final, NamedTuple

from atoll.client.methods.people import GivenKey, TenantInfo, UserInfo
from atoll.client.model import BucketInfo
from atoll.client.sync import Client
from atoll.errors import Conflict, Denied, Invalid, NotFound, Unavailable
from peer.base.denials import policy_warnings
from peer.identity.access.identity import check_policy, warning_about
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.names import folded
from peer.identity.accounts.records import (
    ACTIVE,
    CONFINED,
    DISABLED,
    NARROWING,
    NEW,
    OPERATOR,
    OPERATORS_TENANT,
)
from peer.services.bucketsettings import policies
from peer.services.bucketsettings.table import (
    BLOCK,
    COMPRESSION,
    ENCRYPTION,
    LIFECYCLE,
    LOCK,
    NOTIFICATIONS,
    POLICY,
    VERSIONING,
)
from tools.apply.providers import FIELDS
from tools.apply.rights import Rights, get_or_none
from tools.apply.settings import DOCUMENTS, Ambiguous, Public, WithWarnings, unpublishes
from tools.apply.tables import error_context, heading
from tools.apply.wishes import BUCKETS, GROUPS, KEYS, POLICIES, PROVIDERS, TENANTS, USERS, Entry, Spec
from tools.cli.data.aws_forms import Json
from tools.cli.data.bucket_settings import encryption_ends_backup
from tools.cli.data.lifecycle_words import deletions, deletions_if_suspended
from tools.cli.data.public_access import (
    ACLS_STAY,
    block_to_close,
    public_place,
    statements_of,
    unpublished,
    with_public,
    with_statements,
)
from tools.clikit.output import size_text
from tools.clikit.prefixes import check_granted, check_place, is_bare

RETRY_DELAYS_S: Final = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2)
"""The delays between attempts to apply one entry."""
_LIMITS: Final = ("max_bytes", "max_objects")
_LABELS: Final = {
    "max_bytes": "quota",
    "max_objects": "quota-objects",
    "secret_key": "secret",
    "grants": "rights",
}
_LONG_AGO: Final = datetime.fromtimestamp(0, UTC)


class Change(NamedTuple):
    """One difference, and the request that fixes it. Without `make`, it is only a warning."""

    text: str
    make: Callable[[], object] | None = None


OnChange = Callable[[Entry, Change], None]


class Comparison:
    def __init__(self, spec: Spec, client: Client) -> None:
        self._spec = spec
        self._client = client
        self._rights = Rights(spec, client)
        self._first_deferred: Entry | None = None

    def plans(self, entries: Sequence[Entry]) -> list[tuple[Entry, list[Change]]]:
        """Return the entries in the order in which to apply them, each with the changes that it will need by then."""
        early: list[tuple[Entry, list[Change]]] = []
        late: list[tuple[Entry, list[Change]]] = []
        for entry in entries:
            changes = self._plan(entry)
            lifts = any(change.make for change in changes) and self._rights.lifts(entry)
            (late if lifts else early).append((entry, changes))
        self._first_deferred = late[0][0] if early and late else None
        return early + late

    def _plan(self, entry: Entry) -> list[Change]:
        with error_context(f"{self._spec.source}: {entry.heading}"):
            return self._changes(entry)

    def apply(self, entry: Entry, on_change: OnChange) -> None:
        def attempt() -> None:
            for change in self._changes(entry):
                if change.make is not None:
                    change.make()
                on_change(entry, change)

        if entry is self._first_deferred:
            time.sleep(TTL_S)  # APPLY-1
        with error_context(f"{self._spec.source}: {entry.heading}"):
            for pause_s in RETRY_DELAYS_S:
                try:
                    return attempt()
                except Conflict, Unavailable:
                    time.sleep(pause_s)
                except Denied:  # perhaps by the policy or block that another machine has just set
                    break
            attempt()

    def _changes(self, entry: Entry) -> list[Change]:
        compare = {
            TENANTS: self._tenant, POLICIES: self._policy, GROUPS: self._group, USERS: self._user,
            PROVIDERS: self._provider, BUCKETS: self._bucket, KEYS: self._key,
        }[entry.kind]  # fmt: skip
        changes = list(compare(entry))
        if changes and self._rights.lifts(entry):
            whose = "its user may" if entry.kind == KEYS else "its role allows in its tenant"
            changes.append(Change(f"loses its last limit, and may do all that {whose}"))
        text = entry.values.get("text" if entry.kind == POLICIES else "policy")
        if changes and entry.kind in (POLICIES, KEYS) and text and (warning := warning_about(text)):
            changes.append(Change(warning))
        return [*changes, *map(Change, entry.warnings)]

    def _tenant(self, entry: Entry) -> Iterator[Change]:
        client, wanted = self._client, _settings(entry)
        actual = get_or_none(client.tenant, entry.name)
        if actual is None:
            yield Change(_creation(wanted), partial(client.create_tenant, entry.name, **wanted))
            actual = TenantInfo(entry.name, ACTIVE, _LONG_AGO, **wanted)
        yield from _diff(actual, wanted | _state(entry), partial(client.change_tenant, entry.name))

    def _policy(self, entry: Entry) -> Iterator[Change]:
        tenant, text = self._tenant_name(entry.values["tenant"], before_users=True), entry.values["text"]
        actual = self._rights.stored(POLICIES, tenant, entry.name)
        if actual is None or json.loads(actual.text.removeprefix("\ufeff")) != json.loads(text):
            check_policy(text)
            summary = _creation({"tenant": tenant}) if actual is None else "changed"
            yield Change(summary, partial(self._client.set_policy, entry.name, text, tenant=tenant))

    def _group(self, entry: Entry) -> Iterator[Change]:
        tenant, wanted = (
            self._tenant_name(entry.values["tenant"], before_users=True),
            _picked(entry, "policies"),
        )
        self._rights.check(POLICIES, tenant, wanted["policies"])
        change = partial(self._client.set_group, entry.name, tenant=tenant)
        if (actual := self._rights.stored(GROUPS, tenant, entry.name)) is None:
            yield Change(_creation({"tenant": tenant} | wanted), partial(change, **wanted))
        else:
            yield from _diff(actual, wanted, change)

    def _user(self, entry: Entry) -> Iterator[Change]:
        client, wanted = self._client, _settings(entry)
        if "tenant" in wanted:
            wanted["tenant"] = self._tenant_name(wanted["tenant"])
        # Read the tenant first, because a new user is written before its own tenant.
        namesake = get_or_none(client.tenant, entry.name)
        actual = get_or_none(client.user, entry.name)
        for pause_s in RETRY_DELAYS_S:
            if actual is not None and actual.state == NEW:  # another machine may be creating it
                time.sleep(pause_s)
                actual = get_or_none(client.user, entry.name)
        if actual is not None and actual.sso and entry.values != {"enabled": False}:  # OIDC-3
            raise _refusal(
                f"user {actual.name} signs in through a provider, where anybody may have chosen this name; give it"
                " rights by the provider's rules, or use another name"
            )
        moves = self._check_rights(entry, actual)
        if actual is None:
            wanted = {name: value for name, value in wanted.items() if value or name not in NARROWING}
            needs_own = "tenant" not in wanted and wanted.get("role") != OPERATOR
            if needs_own and self._spec.find(TENANTS, entry.name) is not None:
                wanted["tenant"] = self._tenant_name(entry.name)
            elif needs_own and namesake is not None:
                raise _refusal(
                    f"there is a tenant of this name already; add {heading(TENANTS, entry.name)} to share its buckets,"
                    " or give the user another `tenant`"
                )
            yield Change(
                _creation(wanted), partial(client.create_user, entry.name, password=entry.secret, **wanted)
            )
            if entry.values.get("enabled") is False:
                yield Change("disabled", partial(client.change_user, entry.name, state=DISABLED))
            return
        if actual.state == NEW:
            if actual.email and actual.password:  # as after a registration, which anybody may have made
                raise _refusal(
                    f"user {actual.name} has not confirmed the address {actual.email}; `atoll user enable` or"
                    " `atoll user delete` decides whether this account is meant"
                )
            limits = _picked(entry, "tenant", *NARROWING) if wanted.keys() & NARROWING else {}
            yield Change("creation finished", partial(client.change_user, entry.name, state=ACTIVE, **limits))
        state = {} if actual.state == NEW and entry.values.get("enabled") else _state(entry)
        again = _picked(entry, POLICIES, GROUPS) if moves else {}  # resolve the names in the new tenant
        remaining = wanted.get(POLICIES, actual.policies) or wanted.get(GROUPS, actual.groups)
        if (actual.policies or actual.groups) and not remaining:
            again[CONFINED] = wanted.setdefault(CONFINED, True)  # USER-4; also sent if it does not differ
        yield from _diff(actual, wanted | state, partial(client.change_user, entry.name, **again))

    def _check_rights(self, entry: Entry, actual: UserInfo | None) -> bool:
        """Check the user's policies and groups. Return whether a user with such limits moves to another tenant."""
        if not (entry.values.keys() & NARROWING or (actual and (actual.policies or actual.groups))):
            return False
        tenant = self._rights.tenant_of(entry.name)
        for kind in (POLICIES, GROUPS):
            self._rights.check(kind, tenant, entry.values.get(kind, ()))
        if actual is None or folded(actual.tenant) == folded(tenant):
            return False
        for kind, names in ((POLICIES, set(actual.policies) - BUILT_IN.keys()), (GROUPS, actual.groups)):
            if names and kind not in entry.values:
                raise _refusal(
                    f"the user's {kind} stay in tenant {actual.tenant}; add {kind} = [...] for {tenant}"
                )
        keys = [key for key in self._spec.entries if key.kind == KEYS and key.values.get(POLICIES)]
        if any(folded(key.values["user"]) == folded(entry.name) for key in keys) and self._rights.lifts(
            entry
        ):
            raise _refusal(
                "move the user with confined = true, and lift that once the keys have their policies"
            )
        return True

    def _provider(self, entry: Entry) -> Iterator[Change]:
        listed = get_or_none(lambda _: self._client.providers(), entry.name) or ()
        actual = next((item for item in listed if item["name"] == entry.name), {})
        wanted = {name: actual[name] for name in FIELDS if name in actual} | dict(entry.values)
        put = partial(self._client.set_provider, entry.name, **wanted, secret=entry.secret)
        trial_rules = []  # the peer validates the rules; tenants that do not exist yet get a placeholder
        for rule in entry.values.get("rules", ()):
            tenant = self._tenant_name(rule["tenant"]) if "tenant" in rule else None
            if tenant is not None:
                self._rights.check(POLICIES, tenant, rule.get("policies", ()))
            is_new = tenant is not None and get_or_none(self._client.tenant, tenant) is None
            trial_rules.append(rule | {"tenant": OPERATORS_TENANT.name} if is_new else rule)
        if trial_rules == entry.values.get("rules", []):
            planned = put(plan=True)
            changes = planned["changes"]
        else:
            planned = put(plan=True, rules=trial_rules)
            changes = list(dict.fromkeys([*planned["changes"], "rules"]))
        if "warning" in planned:
            yield Change(planned["warning"])
        if not actual:
            yield Change(_creation(_picked(entry, "issuer")), put)
        elif changes:
            yield Change(f"{', '.join(item.replace('_', '-') for item in changes)} changed", put)

    def _tenant_name(self, name: str, *, before_users: bool = False) -> str:
        """Resolve a tenant that exists, or that the file creates. `before_users` excludes those created with a user."""
        if (actual := get_or_none(self._client.tenant, name)) is not None:
            return actual.name
        if (entry := self._spec.find(TENANTS, name)) is not None:
            return entry.name
        user = None if before_users else self._spec.find(USERS, name)
        if user is not None and "tenant" not in user.values and user.values.get("role") != OPERATOR:
            known = get_or_none(self._client.user, name)
            if known is None or known.state == NEW or folded(known.tenant) == folded(name):
                return user.name
        raise NotFound(
            f"there is no tenant {name!r}; check the name, or add {heading(TENANTS, name)}",
            code="NoSuchTenant",
        )

    def _bucket(self, entry: Entry) -> Iterator[Change]:
        client, name, values = self._client, entry.name, entry.values
        tenant = self._tenant_name(values["tenant"]) if "tenant" in values else None
        actual = get_or_none(client.bucket, name)
        if actual is not None:
            self._check_owner(actual, tenant)
            if values.get("encrypt") and encryption_ends_backup(client, actual):
                raise _refusal(
                    "encrypt: only a plain backup copies the bucket, and would leave it out; add an encrypted backup, or"
                    f" run `atoll bucket set {name} --encrypt`"
                )
        is_new = actual is None
        if actual is None:
            create = partial(client.create_bucket, name, shards=values.get("shards"), tenant=tenant)
            yield Change(_creation(_picked(entry, "tenant", "shards")), create)
            actual = BucketInfo(name, _LONG_AGO, values.get("shards", 0))
        if values.get("shards", actual.shards) != actual.shards:
            raise _refusal(f"the bucket has {actual.shards} shards, which cannot be changed; remove `shards`")
        put = partial(client.set_bucket_setting, name, tenant=tenant)
        yield from self._protection(actual, values, put)
        if (compress := values.get("compress", actual.compressed)) != actual.compressed:
            words = "compressed" if compress else "no longer compressed"
            yield Change(words, partial(put, COMPRESSION.name, {"compressed": compress}))
        yield from _diff(actual, _picked(entry, "title"), partial(client.rename_bucket, name, tenant=tenant))
        yield from _diff(actual, _picked(entry, *_LIMITS), partial(client.change_bucket, name))

        def present(setting: str) -> Json | None:
            return (
                None if is_new else get_or_none(partial(client.bucket_setting, name, tenant=tenant), setting)
            )

        if actual.versioning == "enabled" and values.get(VERSIONING.name) is False:
            # Rules that change are described by `_documents`.
            rules = present(LIFECYCLE.name)
            if rules and _normalised(values.get(LIFECYCLE.name, rules)) == _normalised(rules):
                yield from map(Change, deletions_if_suspended(rules))
        yield from self._documents(actual, values, present, put)

    def _documents(
        self,
        actual: BucketInfo,
        values: Mapping[str, Any],
        present: Callable[[str], Json | None],
        put: Callable[[str, Json | None], object],
    ) -> Iterator[Change]:
        """The changes of the settings that are documents. `present` reads one from the bucket, and `put` writes it."""
        name = actual.name
        if values.get("public") is False and _is_public_by_short_form(name, former := present(POLICY.name)):
            closed = with_statements(former, statements_of(former, "Deny"))
            yield Change("no longer public by its policy", partial(put, POLICY.name, closed))
            block = values[BLOCK.name] if BLOCK.name in values else present(BLOCK.name)
            if switches := block_to_close(actual, block):
                table = ", ".join(f"{switch} = true" for switch in switches)
                yield Change(f"{ACLS_STAY}, write `{BLOCK.name} = {{ {table} }}`")
        if unpublishes(values) and (closed := unpublished(former := present(POLICY.name), name)) != former:
            yield Change("no longer lets everybody read all objects", partial(put, POLICY.name, closed))
        if isinstance(public := values.get(POLICY.name), Public):
            values = {**values, POLICY.name: self._public_policy(name, public.place, present(POLICY.name))}
        # The policy may deny the other changes, and the block may refuse the policy.
        blocks = (values.get(BLOCK.name) or {}).get("block_public_policy")
        last = [POLICY.name, BLOCK.name] if blocks else [BLOCK.name, POLICY.name]
        for setting in [*(item for item in DOCUMENTS if item not in last), *last]:
            if setting not in values:
                continue
            differs = _normalised(former := present(setting)) != _normalised(wanted := values[setting])
            if isinstance(wanted, Ambiguous):
                if differs:
                    raise Invalid(f"{setting}: {wanted.problem}")
                yield Change(f"{setting}: {wanted.problem}. The bucket has this setting already")
            elif differs:
                if setting == NOTIFICATIONS.name:
                    self._check_targets(wanted)
                elif setting == POLICY.name and wanted:
                    policies.checked(wanted["policy"], name)
                verb = "removed" if _normalised(wanted) is None else "set"
                yield Change(f"{setting} {verb}", partial(put, setting, wanted))
                if setting == POLICY.name and wanted:
                    yield from map(Change, policy_warnings(former, wanted))
                if setting == LIFECYCLE.name and wanted:
                    versioned = values.get(VERSIONING.name, actual.versioning == "enabled")
                    yield from map(Change, deletions(wanted, versioned))
            if isinstance(wanted, WithWarnings):
                yield from map(Change, wanted.warnings)

    def _public_policy(self, bucket: str, place: str, former: Json | None) -> Json | None:
        # Earlier versions took a bare word for a prefix. What they have applied stays.
        if is_bare(place) and public_place(former, bucket) in (place, f"{place}*"):
            return former
        with error_context("public"):
            check_place(self._client, bucket, place)
        return with_public(former, bucket, place)

    def _check_owner(self, actual: BucketInfo, tenant: str | None) -> None:
        if tenant is None:
            ours = get_or_none(partial(self._client.bucket_setting, actual.name), VERSIONING.name) is not None
        else:
            ours = folded(actual.tenant) == folded(tenant)
        if not ours:
            move = f"`atoll bucket set {actual.name} --tenant {tenant or OPERATORS_TENANT.name}`"
            raise Conflict(
                f'the bucket belongs to another tenant; write tenant = "{actual.tenant}" if that is meant, or move it'
                f" with {move}",
                code="BucketAlreadyExists",
                status=409,
            )

    def _protection(
        self, actual: BucketInfo, values: Mapping[str, Any], put: Callable[[str, Json], None]
    ) -> Iterator[Change]:
        if values.get("encrypt") and not actual.encrypted:
            self._check_master_key()
            yield Change("encrypted", partial(put, ENCRYPTION.name, {"encrypted": True}))
        if values.get("encrypt") is False and actual.encrypted:
            yield Change("stays encrypted, as that cannot be undone")
        keep, lock = values.get(VERSIONING.name), values.get(LOCK.name)
        if actual.lock is not None and (keep is False or lock is False):
            raise _refusal("the bucket has object lock, which cannot be undone, and needs versioning")
        if keep is not None and keep != (actual.versioning == "enabled"):
            state = "enabled" if keep else "suspended"
            yield Change(f"versioning {state}", partial(put, VERSIONING.name, {"versioning": state}))
        if lock is True and actual.lock is None:
            yield Change("lock enabled", partial(put, LOCK.name, {}))
        elif isinstance(lock, Mapping) and lock != actual.lock:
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

    def _key(self, entry: Entry) -> Iterator[Change]:
        values, user = entry.values, entry.values["user"]
        if values.get("policies") and (self._spec.find(USERS, user) or get_or_none(self._client.user, user)):
            self._rights.check(POLICIES, self._rights.tenant_of(user), values["policies"])
        give = partial(
            self._client.give_access_key, entry.name, str(entry.secret), user=user, label=values.get("label"),
            lifetime_s=values.get("life"), grants=values.get("grants"), unlock=values.get("unlock", False), replace=True,
            **_picked(entry, "policies", "policy"),
        )  # fmt: skip
        try:
            planned = _plan_key(give)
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
            if self._spec.find(USERS, user) is None:
                raise NotFound(
                    f"there is no user {user!r}; check the name, or add {heading(USERS, user)}",
                    code=error.code,
                ) from None
            check_granted(entry.places)
            yield Change(_creation({"user": user}), give)
        else:
            if planned.new or "grants" in planned.changed:
                check_granted(entry.places)
            if planned.new:
                yield Change(_creation({"user": user}), give)
            elif planned.changed:
                fields = ", ".join(_LABELS.get(name, name) for name in planned.changed)
                ended = f", which ends: {', '.join(planned.ended)}" if planned.ended else ""
                yield Change(f"{fields} changed{ended}", give)
        yield from self._foreign_grants(entry)

    def _foreign_grants(self, key: Entry) -> Iterator[Change]:
        """Warn of grants that have no effect, because the file puts the user and the bucket in different tenants."""
        if (user := self._spec.find(USERS, key.values["user"])) is None:
            return
        default = OPERATORS_TENANT.name if user.values.get("role") == OPERATOR else user.name
        known = None if "tenant" in user.values else get_or_none(self._client.user, user.name)
        tenant = user.values.get("tenant") or (known and known.tenant) or default
        for name in dict.fromkeys(grant.bucket for grant in key.values.get("grants", ()) if grant.bucket):
            bucket = self._spec.find(BUCKETS, name)
            if bucket is None or bucket.values.get(POLICY.name):
                continue
            if folded(bucket.values.get("tenant", OPERATORS_TENANT.name)) != folded(tenant):
                yield Change(
                    f'cannot use bucket {name}, which is another tenant\'s; it needs tenant = "{tenant}"'
                )


def _plan_key(give: Callable[..., GivenKey]) -> GivenKey:
    """Plan the write of a key, even if an earlier entry has yet to create one of its policies."""
    try:
        return give(plan=True)
    except NotFound as error:
        if error.code != "NoSuchPolicy":
            raise
    planned = give(plan=True, policies=None)
    return replace(planned, changed=(*planned.changed, "policies"))


def _picked(entry: Entry, *names: str) -> dict[str, Any]:
    return {name: entry.values[name] for name in names if name in entry.values}


def _settings(entry: Entry) -> dict[str, Any]:
    return {name: value for name, value in entry.values.items() if name != "enabled"}


def _state(entry: Entry) -> dict[str, str]:
    return {"state": ACTIVE if entry.values["enabled"] else DISABLED} if "enabled" in entry.values else {}


def _diff(actual: object, wanted: Mapping[str, Any], change: Callable[..., object]) -> Iterator[Change]:
    if differing := {
        name: value for name, value in wanted.items() if not _same(getattr(actual, name), value)
    }:
        text = ", ".join(
            f"{_LABELS.get(name, name)} {_shown(name, getattr(actual, name))} -> {_shown(name, value)}"
            for name, value in differing.items()
        )
        # A change of role can move the user unless the tenant is named, so send all fields.
        yield Change(text, partial(change, **(wanted if "role" in differing else differing)))


def _same(actual: Any, wanted: Any) -> bool:
    """Lists are compared as sets."""
    return set(actual) == set(wanted) if isinstance(wanted, list) else bool(actual == wanted)


def _creation(values: Mapping[str, Any]) -> str:
    return ", ".join(
        ["created", *(f"{_LABELS.get(name, name)} {_shown(name, value)}" for name, value in values.items())]
    )


def _shown(name: str, value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if not value:
        return "none"
    if isinstance(value, list | tuple):
        return f"[{', '.join(value)}]"
    return size_text(value) if name == "max_bytes" else str(value)


def _normalised(document: Json | None) -> Any:
    if document is not None and "policy" in document:
        return json.loads(document["policy"])
    return None if document == {"rules": []} else document


def _is_public_by_short_form(bucket: str, document: Json | None) -> bool:
    """Whether the policy is public. Refuses one with several statements, unless `public` has made it."""
    if document is None or not (policy := policies.checked(document["policy"], bucket, new=False)).is_public:
        return False
    if len(policy.statements) > 1 and public_place(document, bucket) is None:
        raise _refusal(
            "public: the bucket's policy is public, and says more; give the whole `policy` instead"
        )
    return True


def _refusal(why: str) -> Conflict:
    return Conflict(why, code="CannotApply", status=409)
