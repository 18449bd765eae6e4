"""The identity of the current caller, and the buckets that it can see.

By default it sees none. `peer.identity.access.gate` sets `CALLER` and `JUDGED` for a request, and the request's tasks
inherit them. Background workers use `as_system`.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from atoll.errors import AtollError

if TYPE_CHECKING:
    from peer.objects.heads import Bucket

ID_BYTES: Final = 8
"""The length of the ids of tenants and users."""
OPERATORS: Final = b""
"""The operators' tenant. It owns the buckets of the root key, and all that were created before there were tenants."""


@dataclass(frozen=True, slots=True)
class Caller:
    """A tenant and one of its users; `user` is b"" for the root key."""

    tenant: bytes = OPERATORS
    user: bytes = b""
    has_record: bool = True
    """False for a web identity, which has a user id but no user record."""
    is_root: bool = field(default=False, compare=False)


ROOT: Final = Caller(is_root=True)
NOBODY: Final = Caller(b"nobody")
"""A caller that sees no bucket."""
SYSTEM: Final = Caller()
"""This peer itself, which sees all buckets and has no quotas. It equals ROOT, so compare with `is`."""
CALLER: Final[ContextVar[Caller]] = ContextVar("caller", default=NOBODY)
PAYER: Final[ContextVar[bytes | None]] = ContextVar("payer", default=None)
"""The user who created the share that authorized the request's last write; None if no share was involved."""
ADDRESS: Final[ContextVar[str]] = ContextVar("address", default="")
"""The IP address of the client whose request is handled; "" for this peer itself."""


@dataclass(slots=True, eq=False)
class Judged:
    """The conditions under which a request was authorized in a bucket. `Buckets.find` checks the record's tenant and
    rights id against them (RIGHTS-2). None matches any value."""

    tenant: bytes | None
    rights_id: str | None
    confirm: Callable[[Bucket], None] | None = None
    """A further check of the bucket's record, which raises to refuse the request."""
    lone_keys: tuple[bytes, ...] = ()
    """Individually shared files. Listing with one as the prefix returns only that key; listing their folder, only these."""

    @property
    def lists_below(self) -> bool:
        """Whether permission to list a folder is certain to cover its subfolders."""
        return True

    def refuses(self, bucket: Bucket) -> bool:
        try:
            if self.confirm is not None:
                self.confirm(bucket)
        except AtollError:
            return True
        return False

    async def judge_again(self) -> None:
        """Authorize the request again after the bucket's rights changed. It continues only if this updates `rights_id`."""


JUDGED: Final[ContextVar[dict[str, Judged] | None]] = ContextVar("judged", default=None)
"""The only buckets that this request can see, by name. None means all buckets of the caller's tenant."""


def depend_on(name: str, check: Callable[[Bucket], None]) -> None:
    """Run `check` whenever the request looks up this bucket under its latest permit. `check` raises to refuse."""
    judged = (JUDGED.get() or {})[name]
    earlier = judged.confirm

    def confirm(bucket: Bucket) -> None:
        if earlier is not None:
            earlier(bucket)
        check(bucket)

    judged.confirm = confirm


@dataclass(slots=True)
class BucketChange:
    """A creation, a deletion or a change of a setting, as a row of the audit log names it (AUDIT-4)."""

    kind: str
    bucket: str
    detail: str = ""
    done: bool = False


BUCKET_CHANGES: Final[ContextVar[list[BucketChange] | None]] = ContextVar("bucket changes", default=None)
"""What this request has begun to do to buckets. The server writes it to the audit log. None outside of requests."""


def begin_change(kind: str, bucket: str, detail: str = "") -> BucketChange:
    """Note a change before it is tried, because one that fails may still take effect. The caller sets `done`."""
    change = BucketChange(kind, bucket, detail)
    if (changes := BUCKET_CHANGES.get()) is not None:
        changes.append(change)
    return change


def user() -> bytes:
    """Return the user who sends this request; b"" for the root key, for unsigned requests and for this peer itself."""
    return CALLER.get().user


def payer() -> bytes:
    """Return the user whose quota is charged: the sender, or the creator of the share that it uses (PEOPLE-6)."""
    maker = PAYER.get()
    return user() if maker is None or CALLER.get() is SYSTEM else maker


def author() -> bytes:
    """Return the sender of this request if another user pays for what it stores; else b""."""
    return b"" if payer() == user() else user()


class _CallerScope:
    """Sets another caller within a `with` block. It is a class because a generator takes three times as long."""

    __slots__ = ("_caller", "_tokens")

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    def __enter__(self) -> None:
        self._tokens = CALLER.set(self._caller), JUDGED.set(None)

    def __exit__(self, *_: object) -> None:
        CALLER.reset(self._tokens[0])
        JUDGED.reset(self._tokens[1])


def as_system() -> AbstractContextManager[None]:
    """Act as SYSTEM within a `with` block. tests/repo/test_layers.py lists the modules that may call this."""
    return _CallerScope(SYSTEM)


def acting_for(tenant: bytes) -> AbstractContextManager[None]:
    """Within a `with` block, see the buckets of this tenant. The user stays the same. No rights are checked here."""
    return _CallerScope(replace(CALLER.get(), tenant=tenant))
