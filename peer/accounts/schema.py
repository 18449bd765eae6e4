"""The fields of users, tenants, access keys and groups, as requests and answers have them.

Other code finds a field by its name. `requested` takes it from a request, `records.updated` stores it, and `shown` puts it
into an answer. `atoll apply` takes USER_FIELDS and TENANT_FIELDS, and a backup carries whole records. The docstrings of the
Structs are for /openapi.json.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Annotated, Any, Final, Literal, TypeAlias, TypeVar

from msgspec import UNSET, Meta, Struct, UnsetType, convert, structs

from peer.accounts import records
from peer.accounts.keys import ID, MAX_GRANTS, MAX_SECRET, MIN_SECRET
from peer.accounts.named_records import MAX_ATTACHED
from peer.accounts.names import check_email, check_phone
from peer.accounts.records import ACTIVE, DELETING, DISABLED, NEW, ROLES, USER
from peer.base.shapes import Time, about
from peer.base.times import iso_time

MAX_LIMIT: Final = 1 << 60
MAX_LIFETIME_S: Final = 100 * 366 * 86_400
CHECKS: Final[Mapping[str, Callable[[Any], Any]]] = {"email": check_email, "phone": check_phone}
"""Validators for fields whose type is not enough. Each returns the value to store, or raises Invalid."""

S = TypeVar("S", bound=Struct)
Role: TypeAlias = Annotated[str, about(enum=ROLES)]
NewName: TypeAlias = Annotated[
    str,
    about(
        "Letters, digits, and . - _ or blanks between them. Capitals do not count.", minLength=1, maxLength=64
    ),
]
NewPassword: TypeAlias = Annotated[str, about(minLength=8, maxLength=1024)]
Factors: TypeAlias = Annotated[
    list[str], about("Kinds of second factors, of which one is needed to sign in.")
]
Names: TypeAlias = Annotated[list[str], about(maxItems=MAX_ATTACHED)]
Text: TypeAlias = Annotated[
    str, about("A policy in IAM's language, without principals: its JSON, as a text.")
]


class Limits(Struct, frozen=True):
    """The most that may be held; 0: no limit. In a request, what is missing stays as it is."""

    bytes: Annotated[int, Meta(ge=0, le=MAX_LIMIT)] | UnsetType = UNSET
    objects: Annotated[int, Meta(ge=0, le=MAX_LIMIT)] | UnsetType = UNSET

    def over(self, current: records.Limits = records.UNLIMITED) -> records.Limits:
        """These limits, and those of `current` where none is given."""
        return records.Limits(
            current.bytes if self.bytes is UNSET else self.bytes,
            current.objects if self.objects is UNSET else self.objects,
        )


# --- users


class Used(Struct):
    """What a user has stored in all buckets, with old versions and unfinished uploads."""

    __module__ = "peer.api.accounts.users"  # /openapi.json tells it from another Used by this released name
    bytes: int
    objects: int


class User(Struct):
    """A user."""

    name: str
    email: str
    phone: str
    role: Role
    tenant: str
    """Whose buckets the user shares."""
    state: Annotated[str, about(enum=[NEW, ACTIVE, DISABLED])]
    """new: the e-mail address is not confirmed yet."""
    created: Time
    signed_in: Time | None
    """The last time, to a minute; null: never."""
    limits: Limits
    password: bool
    """Whether there is one."""
    sso: bool
    """Whether the user signs in through a provider, whose rules set tenant, role and policies each time."""
    factors: Factors
    used: Used | UnsetType = UNSET
    """Only in lists; missing while it cannot be counted."""
    policies: list[str] | UnsetType = UNSET
    """Missing if there are none, like the next two. With any of the three, the user may only do what a policy allows."""
    groups: list[str] | UnsetType = UNSET
    confined: bool | UnsetType = UNSET
    lapsed: bool | UnsetType = UNSET
    """Only if true: the last sign-in is older than the provider's lapse, so no session or key works until the next."""
    warning: str | UnsetType = UNSET
    """After a change: that no policy limits the user any more, or that a provider's rules will undo it.
    After a creation: that an earlier tenant of this name has buckets."""
    earlier_tenant: str | UnsetType = UNSET
    """With that warning, the latest such tenant."""


class UserToCreate(Struct):
    name: NewName
    tenant: str | None = None
    """Without it a user gets a new tenant, and an operator belongs to the operators'."""
    email: str = ""
    phone: str = ""
    password: NewPassword | None = None
    """Without one the user cannot sign in, but access keys work."""
    role: Role = USER
    limits: Limits = Limits()
    policies: Names = []
    """With policies or groups, the user may only do what one of their policies allows, and its role gives no rights."""
    groups: Names = []
    confined: bool = False
    """Without policies and groups the user may do nothing, instead of everything in its tenant."""


class UserChange(Struct):
    email: str | None = None
    phone: str | None = None
    role: Role | None = None
    state: Literal["active", "disabled"] | None = None
    tenant: str | None = None
    """The buckets stay in the former tenant, which is deleted if it was made for this user and is empty."""
    limits: Limits = Limits()
    reset_factors: bool = False
    """Remove the second factors of a user who has lost them."""
    end_sessions: bool = False
    """Sign the user out everywhere. Access keys go on."""
    policies: Names | None = None
    """All that the user is to have, like `groups`. A user who moves to another tenant needs both anew."""
    groups: Names | None = None
    confined: bool | None = None


# --- tenants


class Tenant(Struct):
    """A tenant."""

    name: str
    state: Annotated[str, about(enum=[ACTIVE, DISABLED, DELETING])]
    created: Time
    limits: Limits


class TenantToCreate(Struct):
    name: NewName
    limits: Limits = Limits()


class TenantChange(Struct):
    state: Annotated[str, about(enum=[ACTIVE, DISABLED])] | None = None
    limits: Limits = Limits()


# --- access keys


class Grant(Struct):
    """What an access key allows: to read keys, to write them, or both."""

    bucket: str | None = None
    """null: all buckets of the tenant."""
    prefix: str = ""
    """What the keys begin with."""
    read: bool = False
    write: bool = False


class AccessKey(Struct, kw_only=True):
    """An access key, without its secret."""

    access_key: Annotated[str, about(pattern=f"^{ID.pattern}$")]
    """20 characters of A-Z and 2-7, unless it was given."""
    user: str
    label: str
    created: Time
    expires: Time | None
    grants: list[Grant] | None
    """null: whatever the user may."""
    unlock: bool
    """Whether it may lift legal holds and bypass governance where it may write."""
    policies: list[str] | UnsetType = UNSET
    """One of these or `policy` must allow what it does. Missing if it has none, like the next two."""
    policy: str | UnsetType = UNSET
    """The text of a policy of its own."""
    made_by: str | UnsetType = UNSET
    """The key with policies that made it. It has the present limits of that key as well, and ends with it."""
    lapsed: bool | UnsetType = UNSET
    """Only in lists, and only if true: the key does not work until its user signs in again."""


class IssuedKey(AccessKey):
    """A new access key."""

    secret_key: str
    """Told only here."""
    warning: str | UnsetType = UNSET
    """That actions in its policy have no effect."""


class KeyToCreate(Struct):
    user: str = ""
    """For operators: whose key it is to be."""
    label: Annotated[str, about(maxLength=100)] = ""
    expires: Annotated[str, about(format="date-time")] | None = None
    """With a time zone. Without it the key does not expire; one that is made by a key which does expires with that."""
    grants: Annotated[list[Grant], Meta(min_length=1, max_length=MAX_GRANTS)] | None = None
    """All that the key allows. Without it: whatever the user may."""
    unlock: bool | None = None
    """Lets a key with grants lift legal holds and bypass governance where it may write. Other keys always may."""
    policies: Names = []
    """Narrow the key to what one of these, or `policy`, allows. A key with policies that makes it binds it, too."""
    policy: Text | None = None


class KeyToGive(Struct):
    user: str
    secret_key: Annotated[str, about("Printable ASCII.", minLength=MIN_SECRET, maxLength=MAX_SECRET)]
    label: Annotated[str, about(maxLength=100)] | None = None
    lifetime_s: Annotated[float, Meta(ge=1, le=MAX_LIFETIME_S)] | None = None
    """Counted from the key's creation."""
    grants: Annotated[list[Grant], Meta(min_length=1, max_length=MAX_GRANTS)] | UnsetType | None = UNSET
    """All that the key allows. null: whatever the user may, as for a new key without it."""
    unlock: bool | None = None
    """With `grants`: lets the key lift legal holds and bypass governance where it may write."""
    policies: Names | None = None
    """Narrow the key to what one of these, or `policy`, allows."""
    policy: str | None = None
    """The text of a policy of its own; empty for none."""
    replace: bool = False
    """Change a key that exists and differs. What the body leaves out stays as it is."""
    plan: bool = False
    """Change nothing, and answer what would be."""


class GivenKey(AccessKey):
    """A key that was given."""

    new: bool
    changed: list[str]
    """The fields in which a key that existed was changed."""
    warning: str | UnsetType = UNSET
    """That the key has lost its last policy, or that actions in its own have no effect."""


# --- groups


class Group(Struct):
    """Users who share policies."""

    name: str
    tenant: str
    policies: list[str]
    created: Time
    members: list[str] | UnsetType = UNSET
    """Only in lists; at most 1,000."""
    new: bool | UnsetType = UNSET
    """Only when it is set, like the next."""
    warning: str | UnsetType = UNSET
    """That another tenant's may have been meant."""


class GroupToSet(Struct):
    policies: Names = []
    """Without any, being a member allows nothing."""


# --- what derives from these


def _settable(create: type[Struct], change: type[Struct]) -> tuple[str, ...]:
    return tuple(name for name in change.__struct_fields__ if name in create.__struct_fields__)


USER_FIELDS: Final = _settable(UserToCreate, UserChange)
"""The fields that can be set both at creation and later."""
TENANT_FIELDS: Final = _settable(TenantToCreate, TenantChange)


def checked(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: CHECKS[name](value) if name in CHECKS else value for name, value in fields.items()}


def requested(
    body: Struct, names: Iterable[str], limits: records.Limits = records.UNLIMITED
) -> dict[str, Any]:
    """Those of the named fields that a request gives, as they are stored. `limits`: the present ones."""
    given = checked({name: value for name in names if (value := getattr(body, name)) is not None})
    return given | {name: value.over(limits) for name, value in given.items() if isinstance(value, Limits)}


def shown(kind: type[S], record: Any, **own: Any) -> S:
    """Build a response of type `kind` from `own` and the record's fields of the same names.

    Their types are checked, so a field that means something else in the record, such as a password's hash, is never sent.
    """
    values = {"created": iso_time(record.created_us), **own}
    for name, required in _fields(kind):
        if name not in values and ((value := records.value_of(record, name)) or required):
            values[name] = Limits(*value) if isinstance(value, records.Limits) else value
    return convert({name: value for name, value in values.items() if value is not UNSET}, kind)


@cache
def _fields(kind: type[Struct]) -> list[tuple[str, bool]]:
    return [(field.name, field.required) for field in structs.fields(kind)]
