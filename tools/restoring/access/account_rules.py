"""Decides what a restore to an earlier time brings back of each row of the accounts (CATALOG-4). Pure functions.

A row that has changed since stays out, unless the rule of its kind says otherwise. Some rows must come back, because
buckets belong to a tenant, and a policy may deny something. Then it is their users who lose the access.

The later rows may be forged. So they only take access away, and nothing is copied from them.
"""

import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from tools.restoring.access.account_rows import (
    Row,
    changed_fields,
    fields_of,
    has_given_id,
    id_in,
    row_name,
    with_optional,
)

ACTIVE, DISABLED = "active", "disabled"
_ROLES = ("user", "viewer", "operator")
"""From the lowest to the highest."""
_SIGN_IN_FIELDS = frozenset(("password", "email", "phone", "factors", "must reset"))
_LINK_PLACE = frozenset(("bucket", "bucket_id", "key"))
"""A link follows its files when they are renamed."""
_MAX_RECEIVED_FILES = 10_000
_LEFT_OUT_KEY = {"secret": {"$hex": ""}, "until_us": 0, "more": {"revoked": True}}
"""Turns a generated access key into a revoked row without a secret, so that an operator can give its id again."""

type Later = Sequence[Row | None]
"""What a row has been since the restored time."""
DELETED = None
UNREADABLE: Row = {}
"""It differs from any row in every field."""


class Account(NamedTuple):
    """One row through time."""

    kind: str
    then: Row | None
    """None if it was created after the restored time."""
    later: Later


class Outcome(NamedTuple):
    row: Row | None
    """What is restored, if anything."""
    withheld: Sequence[str] = ()
    """Phrases that tell the operator what is left out."""


@dataclass
class _Changes:
    """The later changes that concern other rows than their own."""

    rules: dict[tuple[str, str, str], str] = field(default_factory=dict)
    """By (kind, tenant, name) of a policy or group: the changed policy or group that affects it."""
    user_names: dict[str, str] = field(default_factory=dict)
    """By id, for messages."""
    deleted_tenants: set[str] = field(default_factory=set)
    second_factors: set[str] = field(default_factory=set)
    """The users whose authenticator app or recovery codes were added, replaced or removed."""
    restricted_issuers: set[str] = field(default_factory=set)
    """Issuers through which somebody got an account later, and was then restricted. A sign-in would make a fresh one."""

    def name_of(self, key_or_link: Row) -> str:
        user = self.user_names.get(id_in(key_or_link["user"]))
        return row_name(key_or_link) + (f", of user {user}" if user else "")

    def in_rules(self, tenant: object, **names_by_kind: Sequence[str]) -> list[str]:
        keys = [(kind, id_in(tenant), name) for kind, names in names_by_kind.items() for name in names]
        return sorted({self.rules[key] for key in keys if key in self.rules})


def narrow_accounts(accounts: Sequence[Account]) -> Iterator[Outcome]:
    """Yield an outcome for each account, in order. Links that have not changed need not be given."""
    changes = _changes_in(accounts)
    for kind, then, later in accounts:
        if then is None:
            yield Outcome(None)
        else:
            yield _RULES.get(kind, _left_out_if_changed)(kind, then, later, changes)


def _changes_in(accounts: Sequence[Account]) -> _Changes:
    changes = _Changes()
    for kind, then, later in sorted(accounts, key=lambda one: one.kind == "group"):  # groups name policies
        if kind == "proof" and _is_replaced(then, later):
            changes.second_factors |= {id_in(row.get("user")) for row in (then, *later) if row}
        elif then and kind == "user":
            changes.user_names[id_in(then["id"])] = then["name"]
        elif then and kind == "tenant" and DELETED in later:
            changes.deleted_tenants.add(id_in(then["id"]))
        elif then and kind in ("policy", "group"):
            own = [f"{kind} {then['name']}"] if _has_changed(then, later) else []
            if causes := own + changes.in_rules(then["tenant"], policy=then.get("policies", ())):
                changes.rules[kind, id_in(then["tenant"]), then["name"]] = causes[0]
    changes.restricted_issuers = set(_restricted_issuers(accounts))
    return changes


def _restricted_issuers(accounts: Sequence[Account]) -> Iterator[str]:
    rows = [(kind, fields_of(row)) for kind, then, later in accounts if then is None for row in later if row]
    disabled_tenants = {id_in(row.get("id")) for kind, row in rows if kind == "tenant" and _is_disabled(row)}
    for kind, user in rows:
        if kind == "user" and isinstance(identity := user.get("sso"), list) and identity:
            was_limited = any(user.get(name) for name in ("overruled", "groups", "confined"))
            if was_limited or _is_disabled(user) or id_in(user.get("tenant")) in disabled_tenants:
                yield str(identity[0])


def _is_disabled(fields: Row) -> bool:
    """A user whom no rule of a provider matched is "unmapped", and a later sign-in enables such a user."""
    return fields.get("state") != ACTIVE and not fields.get("unmapped")


def _has_changed(then: Row, later: Later, *ignored: str) -> bool:
    return any(row is None or changed_fields(then, row).difference(ignored) for row in later)


def _expires_sooner(then: Row, later: Later) -> bool:
    times_us = [row.get("until_us") for row in later if row]
    return any(
        not isinstance(until_us, int) or 0 < until_us < (then["until_us"] or float("inf"))
        for until_us in times_us
    )


def _is_replaced(then: Row | None, later: Later) -> bool:
    """Whether a second factor has changed. The use of a recovery code only removes its mark."""
    if then is None or _has_changed(then, later, "marks"):
        return True
    marks = [row.get("marks") for row in later if row]
    return any(
        not isinstance(kept, list) or any(mark not in then["marks"] for mark in kept) for kept in marks
    )


# --- the rules, by kind


def _left_out_if_changed(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    if _has_changed(then, later):
        noun = "webhook target" if kind == "target" else kind
        return Outcome(None, [f"{noun} {then.get('name', '')}"])
    return Outcome(then)


def _index_entry(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    """It reserves an id or a provider's subject for a user. Without it, somebody could get that anew."""
    return Outcome(then)


def _policy_or_group(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    """Policies cannot be intersected, and leaving one out would lift its Deny."""
    if _has_changed(then, later):
        return Outcome(then, [f"the later changes of {kind} {then['name']}, which comes back as it was"])
    return Outcome(then)


def _tenant(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    """A deleted tenant had lost its users, who come back disabled. The operators' tenant is never disabled."""
    existing = [row for row in later if row is not None]
    if then["state"] == ACTIVE and id_in(then["id"]) and _has_changed(then, existing):
        return Outcome(
            then | {"state": DISABLED}, [f"all access of tenant {then['name']}, which stays disabled"]
        )
    return Outcome(then)


def _provider(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    name = f"provider {then['name']}"
    if _has_changed(then, later):
        return Outcome(None, [name])
    for _group, _subject, tenant, tenant_name, _role, policies in then["table"]:
        if tenant is not None and id_in(tenant) in changes.deleted_tenants:
            return Outcome(None, [f"{name}, because tenant {tenant_name} was deleted"])
        if tenant is not None and (causes := changes.in_rules(tenant, policy=policies)):
            return Outcome(None, [f"{name}, because {causes[0]} was changed"])
    if then["issuer"] in changes.restricted_issuers:
        return Outcome(None, [f"{name}, because somebody who first signed in later was disabled or limited"])
    return Outcome(then)


def _proof(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    """The outcome of its user names the loss."""
    if _is_replaced(then, later):
        return Outcome(None)
    unused = [mark for mark in then["marks"] if all(row and mark in row["marks"] for row in later)]
    return Outcome(then | {"marks": unused})


def _key(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    fields = fields_of(then)
    if fields.get("revoked"):  # it is no key, but says whether its id can be given
        return Outcome(then)
    placeholder = None if has_given_id(then) else then | _LEFT_OUT_KEY
    if _has_changed(then, later, "label", "until_us") or _expires_sooner(then, later):
        return Outcome(placeholder, [changes.name_of(then)])
    if causes := changes.in_rules(fields.get("made in"), policy=fields.get("policies", ())):
        return Outcome(placeholder, [f"{changes.name_of(then)}, because {causes[0]} was changed"])
    return Outcome(then)


def _link(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    """Later downloads and uploads count against its limits."""
    ended = Outcome(None, [changes.name_of(then)])
    if _has_changed(then, later, "until_us", "used", "receive", *_LINK_PLACE) or _expires_sooner(then, later):
        return ended
    link = then | {
        "used": _highest_count(then["used"], [row.get("used") for row in later if row], then["most"])
    }
    intakes = [fields_of(row).get("receive") for row in later if row]
    if (intake := fields_of(then).get("receive")) is None:
        return ended if any(intakes) else Outcome(link)
    max_bytes, size, files, *rest = intake
    counters = [one for one in intakes if isinstance(one, list) and len(one) > 2 and one[0] == max_bytes]
    if len(counters) < len(intakes):
        return ended
    size = _highest_count(size, [one[1] for one in counters], max_bytes)
    files = _highest_count(files, [one[2] for one in counters], _MAX_RECEIVED_FILES)
    return Outcome(with_optional(link, {"receive": [max_bytes, size, files, *rest]}))


def _highest_count(then: int, later: Sequence[object], limit: int) -> int:
    return max([then, *(min(count, limit) if isinstance(count, int) else limit for count in later)])


def _user(kind: str, then: Row, later: Later, changes: _Changes) -> Outcome:
    """A user always comes back, as the owner of files, and of names that policies and shares refer to."""
    user, withheld = then, []
    for narrow in (_lower_role, _disable, _end_sign_in):
        narrowed, phrase = narrow(user, later, changes)
        if narrowed != user:
            user = narrowed
            withheld.append(phrase)
    return Outcome(user, withheld)


def _lower_role(user: Row, later: Later, changes: _Changes) -> tuple[Row, str]:
    rows = [fields_of(row) for row in later if row]
    role = next(role for role in _ROLES if role == user["role"] or role in [row.get("role") for row in rows])
    lowered = user | {"role": role}
    # `overruled` records the rights that a provider gave before an operator lowered them. Without it, the next sign-in
    # would raise the role again.
    for tenant in (None, user["tenant"]):
        given = [tenant, user["role"], fields_of(user).get("policies", [])]
        if role != user["role"] and given in [row.get("overruled") for row in rows]:
            lowered = with_optional(lowered, {"overruled": given})
    return lowered, f"the role {user['role']} of user {user['name']}, who keeps the role {role}"


def _disable(user: Row, later: Later, changes: _Changes) -> tuple[Row, str]:
    """A disabled user's keys and links do not work."""
    fields = fields_of(user)
    # A lapse begins anew with each restore, and is the provider's.
    ignored = ("state", "unmapped", "role", "lapse_s", *_SIGN_IN_FIELDS)
    was_disabled = any(
        row and row.get("state") != ACTIVE and changed_fields(user, row) & {"state", "unmapped"}
        for row in later
    )
    causes = changes.in_rules(
        user["tenant"], policy=fields.get("policies", ()), group=fields.get("groups", ())
    )
    if not (was_disabled or causes or _has_changed(user, later, *ignored)):
        return user, ""
    changed = {name for row in later if row for name in changed_fields(user, row)}
    reasons = {
        "the user was deleted": DELETED in later,
        "the user was disabled": was_disabled,
        "the user moved to another tenant": "tenant" in changed,
        "the user got other policies or groups": bool(changed & {"policies", "groups", "confined"}),
    } | {f"{cause} was changed": True for cause in causes}
    because = " and ".join(reason for reason, holds in reasons.items() if holds) or "the user was changed"
    return (
        with_optional(user, {"unmapped": False}) | {"state": DISABLED},
        f"all access of user {user['name']}, who comes back disabled because {because}",
    )


def _end_sign_in(user: Row, later: Later, changes: _Changes) -> tuple[Row, str]:
    """The user's keys and links go on working, as they do after a new password."""
    changed = {name for row in later if row is not None for name in changed_fields(user, row)}
    has_other_factors = "factors" in changed or id_in(user["id"]) in changes.second_factors
    if "sso" in fields_of(user) or not (changed & _SIGN_IN_FIELDS or has_other_factors):
        return user, ""
    # A plain backup has no password field. `factors` stays, so the user needs a second factor until an operator resets it.
    cleared = {name: "" for name in ("password", *changed & {"email", "phone"}) if name in user}
    lost = [
        noun for name, noun in (("email", "e-mail address"), ("phone", "phone number")) if name in changed
    ]
    name = shlex.quote(user["name"])
    commands = [f"`atoll user link {name} --invite`"]
    if user["factors"] and (has_other_factors or lost):
        commands.insert(0, f"`atoll user set {name} --reset-factors`")
        lost.append("second factors")
    when = "once enabled, " if user["state"] == DISABLED else ""
    return (
        with_optional(user | cleared, {"must reset": True}),
        f"the {' and '.join(['password', *lost])} of user {user['name']}, who can sign in {when}after "
        + " and ".join(commands),
    )


_RULES: dict[str, Callable[[str, Row, Later, _Changes], Outcome]] = {
    "user": _user,
    "tenant": _tenant,
    "key": _key,
    "link": _link,
    "proof": _proof,
    "provider": _provider,
    "policy": _policy_or_group,
    "group": _policy_or_group,
    "given": _index_entry,
    "subject": _index_entry,
}
