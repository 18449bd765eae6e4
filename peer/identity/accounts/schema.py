"""The fields of users, tenants, access keys and groups, as requests and answers have them.

Other code finds a field by its name. `requested` takes it from a request, `records.updated` stores it, and `shown` puts it
into an answer. `atoll apply` takes USER_FIELDS and TENANT_FIELDS, and a backup carries whole records. The docstrings of the
Structs are for /openapi.json.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, convert, structs

from peer.base.shapes import NOT_NULL, Time, about
from peer.base.times import iso_time
from peer.identity.accounts import records
from peer.identity.accounts.keys import ID, MAX_GRANTS, MAX_SECRET, MIN_SECRET
from peer.identity.accounts.named_records import MAX_ATTACHED
from peer.identity.accounts.names import check_email, check_phone
from peer.identity.accounts.records import ACTIVE, DELETING, DISABLED, NEW, ROLES, USER

MAX_LIMIT: Final = 1 << 60
MAX_LIFETIME_S: Final = 100 * 366 * 86_400
CHECKS: Final[Mapping[str, Callable[[Any], Any]]] = {"email": check_email, "phone": check_phone}
"""Validators for fields whose type is not enough. Each returns the value to store, or raises Invalid."""

Role = Annotated[str, about(enum=ROLES)]
NewName = Annotated[
    str,
    about(
        "Letters and digits, with dots, hyphens, underscores or spaces between them. Case is ignored.",
        minLength=1,
        maxLength=64,
    ),
]
NewPassword = Annotated[str, about(minLength=8, maxLength=1024)]
Factors = Annotated[
    list[str],
    about("The kinds of the user's second factors. If there are any, one of them is needed to sign in."),
]
Names = Annotated[list[str], about(maxItems=MAX_ATTACHED)]
Text = Annotated[str, about("An IAM policy without principals, as a string that contains its JSON.")]


class Limits(Struct, frozen=True):
    """Quotas. 0 means no limit. A field that a request leaves out stays as it is."""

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

    bytes: int
    objects: int


class User(Struct):
    """A user account."""

    name: str
    email: str
    phone: str
    role: Role
    tenant: str
    """The tenant whose buckets the user shares."""
    state: Annotated[str, about(enum=[NEW, ACTIVE, DISABLED])]
    """The state of the account. `new` means that the e-mail address is not confirmed yet."""
    created: Time
    signed_in: Time | None
    """The time of the last sign-in, to the minute; null if there was none."""
    limits: Limits
    password: bool
    """Whether the user has a password."""
    sso: bool
    """Whether the user signs in through a provider. The provider's rules set the tenant, role and policies at each
    sign-in."""
    factors: Factors
    used: Used | UnsetType = UNSET
    """The user's usage. Only in lists, and absent while it cannot be counted."""
    invited: bool | UnsetType = UNSET
    """Present, and true, while an invitation waits for the user to choose a password. Only in lists."""
    policies: list[str] | UnsetType = UNSET
    """The user's policies; absent if there are none. A user with `policies`, `groups` or `confined` may only do what a
    policy allows."""
    groups: list[str] | UnsetType = UNSET
    confined: bool | UnsetType = UNSET
    lapsed: bool | UnsetType = UNSET
    """Present, and true, if the last sign-in is older than the provider's `lapse_s`. The user's sessions and access keys
    then stop working until the next sign-in."""
    warning: str | UnsetType = UNSET
    """After a change, a note that it holds only until a provider's rules give the user other rights, or that the user's
    links and shares have stopped working. After a creation, a warning that an earlier tenant of this name has buckets."""
    earlier_tenant: str | UnsetType = UNSET
    """The latest earlier tenant of this name that has buckets, if `warning` is about one."""


class UserToCreate(Struct):
    name: NewName
    tenant: str | None = None
    """The user's tenant. By default a user gets a new tenant, and an operator joins the tenant of the operators."""
    email: str = ""
    phone: str = ""
    password: NewPassword | None = None
    """A user without a password cannot sign in, but can use access keys."""
    role: Role = USER
    limits: Limits = Limits()
    policies: Names = []
    """A user with policies or groups may only do what one of the policies allows. The role then gives no rights."""
    groups: Names = []
    confined: bool = False
    """If true, a user without policies and groups may do nothing, instead of everything in the tenant."""
    reuse_name: bool = False
    """Confirms that the user may have the name of a deleted one, and so all that policies allow by that name, such as a home
    folder."""


class UserChange(Struct):
    email: str | None = None
    phone: str | None = None
    role: Role | None = None
    state: Literal["active", "disabled"] | None = None
    tenant: str | None = None
    """Move the user to this tenant. The buckets stay in the former tenant, which is deleted if it was made for this user
    and is empty."""
    limits: Limits = Limits()
    reset_factors: bool = False
    """Remove the second factors of a user who has lost them."""
    end_sessions: bool = False
    """Sign the user out everywhere. Access keys stay valid."""
    policies: Names | None = None
    """Replaces all of the user's policies, as `groups` replaces the groups. Give both again when you move a user to another
    tenant."""
    groups: Names | None = None
    confined: bool | None = None
    """A user who loses the last policy and group becomes confined, unless this is false."""


# --- tenants


class Tenant(Struct):
    """A tenant, which owns buckets. Its users share them."""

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
    """A permission of an access key: to read objects, to write them, or both."""

    bucket: str | None = None
    """The bucket; null for all buckets of the tenant."""
    prefix: Annotated[str, NOT_NULL] = ""
    """The grant covers the objects whose names begin with this text."""
    read: bool = False
    write: bool = False


class AccessKey(Struct, kw_only=True):
    """An access key, without its secret."""

    access_key: Annotated[str, about(pattern=f"^{ID.pattern}$")]
    """The id of the access key: 20 characters of A-Z and 2-7, unless an operator has chosen it."""
    user: str
    label: str
    created: Time
    expires: Time | None
    grants: list[Grant] | None
    """Everything that the access key allows; null if it has all of its user's rights."""
    unlock: bool
    """Whether the access key may lift legal holds and bypass governance retention where it may write."""
    policies: list[str] | UnsetType = UNSET
    """One of these policies, or `policy`, must allow each request of the access key. Absent if there are none."""
    policy: str | UnsetType = UNSET
    """The text of the access key's own policy; absent if it has none."""
    made_by: str | UnsetType = UNSET
    """The access key with policies that created this one, if any. This key has the current limits of that key too, and ends
    with it."""
    lapsed: bool | UnsetType = UNSET
    """Present, and true, if the access key does not work until its user signs in again. Only in lists."""
    last_used: Annotated[str, about(format="date")] | UnsetType = UNSET
    """The last day (UTC) on which the access key is known to have been used; absent if none is known. Only in lists."""
    last_used_exact: bool | UnsetType = UNSET
    """True if a later use is ruled out. Without `last_used`, the access key was then never used. False while a peer does
    not answer, or if records are missing, as after a crash. Only in lists."""
    unused_since: Annotated[str, about(format="date")] | UnsetType = UNSET
    """If `last_used_exact` is false: the first day from which a use is ruled out, if there is one. Only in lists."""


class IssuedKey(AccessKey):
    """A new access key."""

    secret_key: str
    """The secret key. No later answer contains it."""
    warning: str | UnsetType = UNSET
    """A warning that some actions in the access key's policy have no effect."""


class BucketKey(IssuedKey):
    """A new access key that may read and write in one bucket."""

    earlier: list[str] = []
    """The user's other access keys for this bucket alone, the oldest first. They stay valid."""
    made_with: str | UnsetType = UNSET
    """The access key whose revocation also ends this one, if any."""


class KeyToCreate(Struct):
    user: str = ""
    """For operators: the user who gets the access key."""
    label: Annotated[str, about(maxLength=100)] = ""
    expires: Annotated[str, about(format="date-time")] | None = None
    """When the access key expires, with a time zone. By default it never does, unless the key that creates it expires: then
    both expire together."""
    grants: Annotated[list[Grant], Meta(min_length=1, max_length=MAX_GRANTS)] | None = None
    """Everything that the access key allows. By default it has all of its user's rights."""
    unlock: bool | None = None
    """Lets an access key with grants lift legal holds and bypass governance retention where it may write. Keys without
    grants always may."""
    policies: Names = []
    """Limit the access key to what one of these policies, or `policy`, allows. If a key with policies creates it, the
    limits of that key apply too."""
    policy: Text | None = None


class KeyToGive(Struct):
    user: str
    secret_key: Annotated[str, about("Printable ASCII.", minLength=MIN_SECRET, maxLength=MAX_SECRET)]
    label: Annotated[str, about(maxLength=100)] | None = None
    lifetime_s: Annotated[float, Meta(ge=1, le=MAX_LIFETIME_S)] | None = None
    """Seconds until the access key expires, counted from its creation."""
    grants: Annotated[list[Grant], Meta(min_length=1, max_length=MAX_GRANTS)] | UnsetType | None = UNSET
    """Everything that the access key allows. With null it has all of its user's rights, as does a new key without this
    field."""
    unlock: bool | None = None
    """Lets an access key with `grants` lift legal holds and bypass governance retention where it may write."""
    policies: Names | None = None
    """Limit the access key to what one of these policies, or `policy`, allows."""
    policy: str | None = None
    """The text of the access key's own policy; empty for none. A request that removes a key's last policy is refused."""
    replace: bool = False
    """Change the access key if it exists and differs. Fields that the request leaves out stay as they are."""
    plan: bool = False
    """Change nothing, and only report what the result would be."""


class GivenKey(AccessKey):
    """An access key whose id and secret an operator has chosen."""

    new: bool
    changed: list[str]
    """The fields that were changed, if the access key existed already."""
    ended: list[str] | UnsetType = UNSET
    """With `plan`: describes the links, shares and access keys that would end with the old secret, if there are any."""
    warning: str | UnsetType = UNSET
    """A warning that some actions in the access key's own policy have no effect."""


# --- groups


class Group(Struct):
    """Users who share policies."""

    name: str
    tenant: str
    policies: list[str]
    created: Time
    members: list[str] | UnsetType = UNSET
    """The names of at most 1,000 members. Only in lists."""
    new: bool | UnsetType = UNSET
    """Whether the group was created. Only in the answer to PUT."""
    warning: str | UnsetType = UNSET
    """Never set by this version."""


class GroupToSet(Struct):
    policies: Names = []
    """The policies of the group. Membership of a group without policies allows nothing."""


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


def shown[S: Struct](kind: type[S], record: Any, **own: Any) -> S:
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
