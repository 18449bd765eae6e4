"""The records of accounts, as versioned msgpack arrays: [1, fields in their order ...].

The last field is a map of further fields, or nil. Fields in it that this version does not know are kept. Times are
microseconds since 1970; 0 as `until_us` means never. `peer.identity.accounts.tables` says under which keys the records are
stored.
"""

import base64
import binascii
import hashlib
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgpack

from peer.objects.callers import ID_BYTES, OPERATORS
from peer.objects.heads import LIMITS, Bucket, fields_in

ACTIVE, NEW, DISABLED = "active", "new", "disabled"
"""States of users and tenants. NEW: a user's names are not all claimed yet, or its e-mail address is unconfirmed."""
DELETING = "deleting"
"""State of a tenant that is being deleted. It takes no more users and buckets (TENANT-1)."""
USER, VIEWER, OPERATOR = "user", "viewer", "operator"
"""Roles. A VIEWER may also see the state of the cluster, but not change it. Earlier versions treat it as a USER."""
ROLES: Final = (USER, VIEWER, OPERATOR)
READ, WRITE = "read", "write"
UNLOCK: Final = "unlock"
"""The optional field of an access key with grants that may lift legal holds and bypass governance where it may write."""
REVOKED: Final = "revoked"
"""The optional field of a given access key that was revoked. Its record stays, so that it cannot be given again."""
MOVING: Final = "moving"
"""The optional field of a share link that holds a `Moving`."""
SHARE_ID: Final = "shared"
"""The optional field of a share link with the id of its file or folder (`peer.identity.access.share_ids`)."""
CONFIRMED: Final = "confirmed"
"""The optional field of a share link with a time. Files that have had their names since then belong to the link's folder.
For a file's link, any value means that its share id has been checked."""
TO, EDIT = "to", "edit"
"""The optional fields that make a `Link` a share with people: its `Recipient`, and whether that may change files."""
RECEIVE: Final = "receive"
"""The optional field of a link that receives files and shows nothing (`peer.identity.accounts.intake`)."""
SHARES_LEVEL_FIELDS: Final = (TO, RECEIVE)
"""The optional fields of a `Link` that versions below format level 9 must not see, as they would ignore them."""
POLICIES, GROUPS, CONFINED = "policies", "groups", "confined"
"""Optional fields of a user; `peer.identity.accounts.schema` describes them."""
NARROWING: Final = (POLICIES, GROUPS, CONFINED)
"""With any of these, a user may only do what policies allow."""
SSO: Final = "sso"
"""The optional field of a user who signs in through a provider: [issuer, subject]."""
UNMAPPED: Final = "unmapped"
"""The optional field of such a user who is DISABLED only until a rule of the provider matches again."""
MUST_RESET: Final = "must reset"
"""The optional field of a user whose password a restore has left out. Only an operator can let this user choose another."""
SEEN: Final = "seen"
"""The optional field of a user with the marks of the shares and received files that it has looked at."""
UNCONFIRMED: Final = "unconfirmed"
"""The optional field of a user with the address that it was last asked to confirm. It is only shown to that user."""
POLICY, MAKERS, MADE_IN, MADE_WITH = "policy", "makers", "made in", "made with"
"""With POLICIES, the optional fields of a key or link that hold its `Narrowing`."""
SECRET_MARK: Final = "secret mark"
"""The optional field of a given key: random bytes that stand for its present secret. Keys from 0.36 lack it."""
ISSUER: Final = "issuer"
"""The optional field of a proof or session that holds its `Issuer`."""
ACTING_KEY: Final = "key"
DETAIL: Final = "detail"
"""The optional field of a row of the audit log."""
KEY_BYTES: Final = 4
GIVEN: Final = b"given\0"
"""How the `number` of a given access key begins. Its public id follows."""
NO_USER: Final = bytes(ID_BYTES)
ROOT_USER: Final = NO_USER
"""Stands for the root key in rows that belong to a user. The root key belongs to no user."""
TOKEN_BYTES: Final = 32


class Limits(NamedTuple):
    """The most bytes and objects that a bucket, tenant or user may hold; 0: no limit."""

    bytes: int = 0
    objects: int = 0


UNLIMITED: Final = Limits()


def limits_of(bucket: Bucket) -> Limits:
    limits = None if bucket.more is None else bucket.more.get(LIMITS)
    return UNLIMITED if limits is None else Limits(*limits)


class Tenant(NamedTuple):
    """Owns buckets. Its users share them."""

    id: bytes
    name: str
    created_us: int
    state: str = ACTIVE
    limits: Limits = UNLIMITED
    more: dict[str, Any] | None = None


class User(NamedTuple):
    """Somebody who can sign in. A higher `generation` ends all earlier sessions, for example after a new password."""

    id: bytes
    name: str
    email: str
    phone: str
    password: str
    """Its Argon2id hash, "" if none is set."""
    role: str
    tenant: bytes
    created_us: int
    state: str = NEW
    generation: int = 0
    factors: tuple[str, ...] = ()
    """Kinds of second factors. Signing in needs a code of one of them."""
    limits: Limits = UNLIMITED
    more: dict[str, Any] | None = None

    @property
    def policies(self) -> tuple[str, ...]:
        return tuple((self.more or {}).get(POLICIES, ()))

    @property
    def groups(self) -> tuple[str, ...]:
        return tuple((self.more or {}).get(GROUPS, ()))

    @property
    def sso(self) -> bool:
        """Whether the user signs in through a provider, and so has no password."""
        return SSO in (self.more or {})

    @property
    def is_limited(self) -> bool:
        """Whether the user may only do what policies allow. Its role then gives it no rights."""
        return self.more is not None and any(map(self.more.get, NARROWING))


class Policy(NamedTuple):
    """Narrows what users, groups and access keys of a tenant may do. `text` is JSON, as it was given."""

    tenant: bytes
    name: str
    text: str
    created_us: int
    more: dict[str, Any] | None = None


class Group(NamedTuple):
    """Gives its policies to the users who name it."""

    tenant: bytes
    name: str
    policies: tuple[str, ...]
    created_us: int
    more: dict[str, Any] | None = None


class Maker(NamedTuple):
    """An access key of the same user that has made a key or link, with the secret that it had then."""

    number: bytes
    mark: bytes


class Issuer(NamedTuple):
    """The access key, of any user, that has made a sign-in link or an invitation (SIGNIN-3)."""

    user: bytes
    key: Maker

    @classmethod
    def of(cls, record: Proof | Session) -> Issuer | None:
        fields = value_of(record, ISSUER)
        return None if fields is None else cls(fields[0], Maker(*fields[1]))


class Narrowing(NamedTuple):
    """What limits a key or link: its own policies, by name and as a text, and its makers (INHERIT-1)."""

    policies: tuple[str, ...] = ()
    policy: str = ""
    makers: tuple[Maker, ...] = ()
    """The key that made it, then the one that made that, and so on."""
    tenant: bytes = b""
    """The tenant that `policies` belong to (INHERIT-2)."""
    made_with: bytes = b""
    """The number of the user's key that made it. Unlike `makers`, it limits nothing until that key is revoked (REVOKE-1)."""

    @classmethod
    def of(cls, more: dict[str, Any] | None) -> Narrowing:
        more = more or {}
        makers = tuple(Maker(*item) for item in more.get(MAKERS, ()))
        policies, policy = tuple(more.get(POLICIES, ())), more.get(POLICY, "")
        return cls(policies, policy, makers, more.get(MADE_IN, b""), more.get(MADE_WITH, b""))

    @property
    def fields(self) -> dict[str, Any]:
        """The optional fields of a record with this narrowing."""
        return {
            POLICIES: self.policies,
            POLICY: self.policy,
            MAKERS: [list(item) for item in self.makers],
            MADE_IN: self.tenant if self.policies or self.policy else b"",
            MADE_WITH: self.made_with,
        }


UNNARROWED: Final = Narrowing()


def value_of(record: Any, name: str) -> Any:
    """A field of a record, wherever it is stored; None for a further field that the record lacks."""
    return getattr(record, name) if hasattr(record, name) else (record.more or {}).get(name)


def updated[R: tuple[Any, ...]](record: R, fields: Mapping[str, Any]) -> R:
    """The record with these fields. Those that its array lacks are in `more`, unless they are empty."""
    named: Any = record
    own, more = {}, dict(named.more or {})
    for name, value in fields.items():
        if name in named._fields:
            own[name] = value
        elif value:
            more[name] = list(value) if isinstance(value, tuple) else value  # as it is decoded
        else:
            more.pop(name, None)
    changed: R = named._replace(**own, more=more or None)
    return changed


def differing(record: Any, fields: Mapping[str, Any]) -> dict[str, Any]:
    """The fields whose values differ from the record's. Writing only these preserves concurrent changes to the others."""
    return {name: value for name, value in fields.items() if value != value_of(record, name)}


class Reference(NamedTuple):
    """The owner of a name or an e-mail address. It counts only while the owner's record has the name as well."""

    id: bytes
    more: dict[str, Any] | None = None


class Grant(NamedTuple):
    """Allows reading, writing or both below `prefix`. An empty `bucket` means all buckets of the tenant."""

    bucket: str
    prefix: str
    read: bool
    write: bool


class AccessKey(NamedTuple):
    """Lets programs act for a user, within `grants`; None: with all rights of the user."""

    user: bytes
    number: bytes
    sealed: bytes
    """The secret, sealed (`peer.identity.accounts.sealing`). It is needed in clear to check the signatures of S3
    requests."""
    label: str
    created_us: int
    until_us: int = 0
    grants: tuple[Grant, ...] | None = None
    more: dict[str, Any] | None = None

    @property
    def is_given(self) -> bool:
        return self.number.startswith(GIVEN)

    @property
    def is_revoked(self) -> bool:
        return bool(self.more and self.more.get(REVOKED))

    @property
    def id(self) -> str:
        """The public id: as it was given, or else 20 characters which contain the key of the row."""
        if self.is_given:
            return self.number.removeprefix(GIVEN).decode()
        return base64.b32encode(self.user + self.number).decode().rstrip("=")

    @property
    def narrowing(self) -> Narrowing:
        return Narrowing.of(self.more)

    @property
    def made_by(self) -> str:
        """The id of the key that has made it, if that binds it (INHERIT-1)."""
        makers = self.narrowing.makers
        return self._replace(number=makers[0].number).id if makers else ""

    @property
    def unlock(self) -> bool:
        """Whether it may lift legal holds and bypass governance. A key without grants always may."""
        return self.grants is None or bool(self.more and self.more.get(UNLOCK))


class Session(NamedTuple):
    """A user who has signed in. It is void once the user has another generation."""

    user: bytes
    id: bytes
    """The first 16 bytes of the SHA-256 of its token."""
    generation: int
    created_us: int
    until_us: int
    used_us: int
    client: str = ""
    """The User-Agent and the network of the request that began it."""
    more: dict[str, Any] | None = None


class Proof(NamedTuple):
    """A one-time code, a TOTP secret or a set of recovery codes (`peer.identity.accounts.signin.proofs`)."""

    user: bytes
    kind: str
    id: bytes
    """Tells several rows of one kind apart; b"" if a user has only one of the kind."""
    marks: tuple[bytes, ...] = ()
    """HMACs of the accepted codes."""
    sealed: bytes = b""
    """The secret of an authenticator app, sealed."""
    until_us: int = 0
    tries: int = 0
    """How many codes were tried so far."""
    step: int = 0
    """The time step of the last accepted code of an authenticator app."""
    generation: int = 0
    """The user's generation when the row was made."""
    about: str = ""
    """The kinds of factors that a sign-in accepts, or the e-mail address that is to be confirmed."""
    more: dict[str, Any] | None = None

    @property
    def key(self) -> bytes:
        return self.user + self.kind.encode() + b"\0" + self.id


class Tries(NamedTuple):
    """How often something was tried. The count is void from `until_us` on (`peer.identity.accounts.signin.throttles`)."""

    number: int
    until_us: int
    more: dict[str, Any] | None = None


class Audited(NamedTuple):
    """A row of the audit log (`peer.identity.accounts.audit`)."""

    time_us: int
    kind: str
    who: str
    user: bytes
    """The id of the user who did it; b"" for the root key, and for requests without credentials."""
    about: str
    network: str
    result: str
    more: dict[str, Any] | None = None

    @property
    def access_key(self) -> str:
        """The access key that the user acted with; "" if none."""
        return str((self.more or {}).get(ACTING_KEY, ""))

    @property
    def detail(self) -> str:
        """What exactly was changed, in words; "" if the kind says it all."""
        return str((self.more or {}).get(DETAIL, ""))


class Download(NamedTuple):
    """A download that counts against the limit of a share link."""

    id: bytes
    """Random for each request. If the change that counts the download runs twice, it counts once."""
    mark: bytes
    """A hash of the object's version and the client's network. A request with the same hash can resume this download."""
    at_us: int


class Moving(NamedTuple):
    """An announced move or deletion of a link's files (GUEST-5)."""

    since_us: int
    first: bytes
    """The key of the first of them."""
    bucket: str = ""
    """With the next two, where they go; "" if the link cannot follow."""
    bucket_id: bytes = b""
    key: bytes = b""
    until_us: int | None = None
    """Set once the files are gone: the link's original expiry, which applies again if they are restored."""
    stopped: bool = False
    """The client has stopped half way, so the new name may be in use as another folder."""

    @property
    def has_ended(self) -> bool:
        return self.until_us is not None


class Recipient(NamedTuple):
    """With whom something is shared: a user, or else a group."""

    user: bytes = b""
    tenant: bytes = b""
    group: str = ""
    created_us: int = 0
    """The group's creation time, so that a new group of the same name inherits nothing."""

    @classmethod
    def of_group(cls, group: Group) -> Recipient:
        return cls(b"", group.tenant, group.name, group.created_us)

    @property
    def id(self) -> bytes:
        """The recipient's key in the index of recipients."""
        return self.user or hashlib.sha256(msgpack.packb(self)).digest()[:ID_BYTES]


class Link(NamedTuple):
    """A share link (`links`). With `to` it is a share with people, which has no token (`shares`)."""

    user: bytes
    """ROOT_USER if the root key made it."""
    id: bytes
    """The first 16 bytes of the SHA-256 of its token. For a share with people: `user`, and 8 random bytes."""
    sealed: bytes
    """The token, sealed, so that its user can be shown the link again."""
    bucket: str
    bucket_id: bytes
    """If the bucket is deleted and another one created under its name, the link does not open the new one."""
    key: bytes
    """The object's key, or the prefix."""
    is_prefix: bool
    version: str
    """"" for the version that is current when the link is used."""
    created_us: int
    until_us: int = 0
    password: str = ""
    """Its Argon2id hash, "" if none is needed."""
    most: int = 0
    """The download limit; 0: none."""
    used: int = 0
    """Downloads so far. Without a limit, the number is not exact (GUEST-4)."""
    recent: tuple[Download, ...] = ()
    """Downloads that can still be continued (GUEST-3)."""
    more: dict[str, Any] | None = None

    @property
    def narrowing(self) -> Narrowing:
        return Narrowing.of(self.more)

    @property
    def to(self) -> Recipient | None:
        fields = self.more.get(TO) if self.more else None
        return None if fields is None else Recipient(*fields[: len(Recipient._fields)])

    @property
    def edit(self) -> bool:
        return bool(self.more and self.more.get(EDIT))

    @property
    def share_id(self) -> bytes:
        return bytes((self.more or {}).get(SHARE_ID, b""))

    @property
    def confirmed_us(self) -> int:
        return int((self.more or {}).get(CONFIRMED, 0))

    @property
    def receives(self) -> bool:
        return RECEIVE in (self.more or ())

    def has_expired(self, now_us: int) -> bool:
        return 0 < self.until_us <= now_us

    @property
    def moving(self) -> Moving | None:
        fields = self.more.get(MOVING) if self.more else None
        return None if fields is None else Moving(*fields[: len(Moving._fields)])

    @property
    def lost_files(self) -> bool:
        """Whether it has ended because its files are gone."""
        return self.moving is not None and self.moving.has_ended

    @property
    def is_partial(self) -> bool:
        """Whether its folder may lack files, because a move or deletion has begun and is not done."""
        return self.is_prefix and self.moving is not None and not self.lost_files

    def noting(self, moving: Moving | None) -> Link:
        return updated(self, {MOVING: moving})

    def ended(self, now_us: int) -> Link:
        """The link once its files are gone. It also expires, which is what the sweep goes by."""
        assert self.moving is not None
        noted = self.noting(self.moving._replace(until_us=self.until_us))
        return noted._replace(until_us=min(self.until_us or now_us, now_us))

    def revived(self) -> Link:
        assert self.moving is not None
        return self.noting(None)._replace(until_us=self.moving.until_us or 0)


def has_policies(record: object) -> bool:
    if isinstance(record, AccessKey | Link):
        return any(name in (record.more or {}) for name in (POLICIES, POLICY, MAKERS))
    return isinstance(record, User) and record.is_limited


def needs_shares_level(record: object) -> bool:
    return isinstance(record, Link) and any(name in (record.more or {}) for name in SHARES_LEVEL_FIELDS)


class Applied(NamedTuple):
    """What the cluster has applied of files (`peer.identity.accounts.applied`). Files, names and contents are HMACs."""

    files: tuple[tuple[bytes, int], ...] = ()
    """Each with its number, the oldest first."""
    entries: tuple[tuple[bytes, bytes, int], ...] = ()
    """Name, content, and the number of the newest file that has it."""
    more: dict[str, Any] | None = None


def encode(record: tuple[Any, ...]) -> bytes:
    return bytes(msgpack.packb((1, *record)))


def decode[R: tuple[Any, ...]](kind: type[R], payload: bytes) -> R:
    """Raises Corrupt for an unknown format or a wrong number of fields. Their types are not checked."""
    names: tuple[str, ...] = kind._fields  # type: ignore[attr-defined]
    fields = fields_in(payload, (len(names) + 1,), f"the record of a {kind.__name__.lower()}")
    parts = _PARTS.get(kind, {})
    return kind(*[_frozen(field, parts.get(name)) for name, field in zip(names, fields, strict=True)])


_PARTS: Final[dict[type, dict[str, Any]]] = {
    Tenant: {"limits": lambda field: Limits(*field)},
    User: {"limits": lambda field: Limits(*field)},
    AccessKey: {"grants": lambda field: tuple(Grant(*item) for item in field)},
    Link: {"recent": lambda field: tuple(Download(*item) for item in field)},
    Applied: dict.fromkeys(("files", "entries"), lambda field: tuple(map(tuple, field))),
}
"""Fields that are records or lists of records, and how each is made from its array."""


def _frozen(field: Any, part: Any) -> Any:
    """Convert a decoded list with `part`, or else to a tuple. Other values stay as they are."""
    if not isinstance(field, list):
        return field
    return part(field) if part is not None else tuple(field)


def key_in(access_key: str) -> tuple[bytes, bytes] | None:
    """Return (user, number) from the public id of an access key that a peer made; None if the text is no such id."""
    if len(access_key) != 20:
        return None
    try:
        raw = base64.b32decode(access_key + "====")
    except binascii.Error, ValueError:
        return None
    return raw[:ID_BYTES], raw[ID_BYTES:]


OPERATORS_TENANT: Final = Tenant(OPERATORS, "operators", 0)
"""The operators' tenant. It has no row until it is given limits."""
