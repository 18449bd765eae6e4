"""Policies and groups: records, and the operations of both clients. No I/O."""

import unicodedata
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, ClassVar
from urllib.parse import quote

from atoll.client.methods.operations import Operation
from atoll.client.model import Record
from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call, Steps, Trace, every, remove, send
from atoll.errors import invalid_argument


@dataclass(frozen=True, slots=True)
class PolicyInfo(Record):
    """A policy, which narrows what users, groups and access keys of its tenant may do."""

    name: str
    tenant: str
    text: str
    """The policy's JSON, as it was given."""
    built_in: bool = False
    created: datetime | None = None
    new: bool | None = field(default=None, compare=False)
    """Whether `set_policy` created the policy. None from other methods, and if the answer was lost."""
    warning: str = ""
    """From `set_policy`: a warning that parts of the policy have no effect."""

    _READ_ONLY = ("new", "warning")
    _CALLED: ClassVar = {"text": "policy"}


@dataclass(frozen=True, slots=True)
class GroupInfo(Record):
    """Users of one tenant who share policies."""

    name: str
    tenant: str
    policies: tuple[str, ...]
    created: datetime
    members: tuple[str, ...] | None = None
    """The names of at most 1,000 members. Only the result of `groups` has them."""
    new: bool | None = field(default=None, compare=False)
    """Whether `set_group` created the group. None from other methods, and if the answer was lost."""
    warning: str = ""

    _IF_SET = ("members",)
    _READ_ONLY = ("new", "warning")


@dataclass(frozen=True, slots=True)
class DecidingStatement(Record):
    """A statement that allows or denies a request. `of` says whose policy has it: "user", "key" or "session"."""

    of: str
    policy: str
    via: str
    statement: int
    sid: str
    effect: str


@dataclass(frozen=True, slots=True)
class AccessCheck(Record):
    """The result of `check_access_key`."""

    allowed: bool
    reason: str
    statements: tuple[DecidingStatement, ...]


class PolicyOperations:
    """What a client can do with policies and groups. They are those of your tenant, unless an operator names another.

    If another tenant has a policy or group of the name in question, an operator must give `tenant`, or gets Invalid.
    """

    @Operation
    def policies(
        self, *, tenant: str | None = None, looking_for: str | None = None
    ) -> Steps[Sequence[PolicyInfo]]:
        """List the policies of your tenant: the built-in ones, then the others by name. Operators can name another
        `tenant`. They must do so if another tenant has the policy that they are `looking_for`."""
        asked = {"tenant": tenant, "name": looking_for}
        return (yield from every("/v1/policies", "policies", "policies", PolicyInfo.from_json, **asked))

    @Operation
    def set_policy(self, name: str, text: str, *, tenant: str | None = None) -> Call[PolicyInfo]:
        """Create a policy, or replace its text. For operators. If the text has a mistake, raises Invalid, whose message
        says where. Raises Conflict if a built-in policy has this name. Without `tenant`, raises Invalid if another tenant
        has a policy of this name."""
        body = {"policy": wire.text("a policy", text)}
        return _set("policies", name, tenant, f"set policy {name}", body, PolicyInfo.from_json)

    @Operation
    def delete_policy(self, name: str, *, tenant: str | None = None) -> Call[None]:
        """Remove a policy. For operators. If the policy is in use, raises Conflict, whose message says where."""
        return remove(
            path_of("policies", name, tenant), f"delete policy {name}", _listed("policies", name, tenant)
        )

    @Operation
    def check_access_key(
        self, access_key: str, action: str, bucket: str = "", key: str = ""
    ) -> Call[AccessCheck]:
        """Check whether one of your access keys may take an action such as `s3:GetObject`. The result also gives the
        reason. The action itself is not carried out. Operators can check any access key. For a listing, `key` is the
        prefix."""
        body = {
            "action": wire.text("an action", action),
            "bucket": wire.text("a bucket", bucket),
            "key": wire.text("a key", key),
        }
        path = f"{path_of('keys', access_key)}/check"
        return send(
            "POST", path, f"check access key {access_key}", body, AccessCheck.from_json, wire.Repeat.FREELY
        )

    @Operation
    def groups(
        self, *, tenant: str | None = None, looking_for: str | None = None
    ) -> Steps[Sequence[GroupInfo]]:
        """List the groups of your tenant, or of another `tenant`, sorted by name. For operators. `looking_for` is as in
        `policies`."""
        asked = {"tenant": tenant, "name": looking_for}
        return (yield from every("/v1/groups", "groups", "groups", GroupInfo.from_json, **asked))

    @Operation
    def set_group(
        self, name: str, policies: Iterable[str] = (), *, tenant: str | None = None
    ) -> Call[GroupInfo]:
        """Create a group, or replace its policies. Add users to it with `change_user`. For operators. Without `tenant`,
        raises Invalid if another tenant has a group of this name."""
        body = {"policies": names(policies)}
        return _set("groups", name, tenant, f"set group {name}", body, GroupInfo.from_json)

    @Operation
    def delete_group(self, name: str, *, tenant: str | None = None) -> Call[None]:
        """Remove a group. For operators. Raises Conflict while it has members."""
        return remove(
            path_of("groups", name, tenant), f"delete group {name}", _listed("groups", name, tenant)
        )


def names(given: Iterable[str] | None) -> list[str] | None:
    """Names of policies or groups, as peers keep them."""
    if isinstance(given, str):
        raise invalid_argument(f"policies and groups are lists of names, as in [{given[:80]!r}]")
    return None if given is None else sorted({wire.text("a name", name) for name in given})


def path_of(kind: str, name: str, tenant: str | None = None) -> str:
    """The path of a record whose name needs a letter or digit."""
    if not wire.text("a name", name).strip(" ."):
        raise invalid_argument("a name has at least one letter or digit")
    return f"/v1/{kind}/{quote(name, safe='')}" + wire.query({"tenant": tenant})


def _set[T](
    kind: str,
    name: str,
    tenant: str | None,
    what: str,
    body: Mapping[str, Any],
    parse: Callable[[Mapping[str, Any]], T],
) -> Call[T]:
    def read(answer: Mapping[str, Any]) -> T:
        """After a lost answer this gets the list."""
        return parse(answer if "name" in answer else _entry(answer[kind], name) or {})

    return send("PUT", path_of(kind, name, tenant), what, body, read, trace=_listed(kind, name, tenant, body))


def _entry(entries: Iterable[Mapping[str, Any]], name: str) -> Mapping[str, Any] | None:
    return next((one for one in entries if one["name"] == unicodedata.normalize("NFC", name)), None)


def _listed(kind: str, name: str, tenant: str | None, fields: Mapping[str, Any] | None = None) -> Trace:
    """Finds out whether the record has these fields; with None, whether it is gone."""

    def shows(answer: Mapping[str, Any] | None) -> bool:
        if answer is None:
            return False
        found = _entry(answer[kind], name)
        return found is None if fields is None else found is not None and found == {**found, **fields}

    return Trace(f"/v1/{kind}" + wire.query({"tenant": tenant}), shows)
