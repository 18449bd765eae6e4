"""On whose behalf work is done, and which buckets it finds.

By default it finds none. The gate (`peer.access.gate`) sets `CALLER` and `JUDGED` for a request, and the tasks that the
request starts inherit them. Workers say that they act `as_system`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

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
    """False for a web identity: `user` is its id, but names no record."""


ROOT: Final = Caller()
NOBODY: Final = Caller(b"nobody")
"""A caller that finds no bucket."""
SYSTEM: Final = Caller()
"""This peer itself, which finds all buckets and has no quotas. It equals ROOT, so compare with `is`."""
CALLER: Final[ContextVar[Caller]] = ContextVar("caller", default=NOBODY)
PAYER: Final[ContextVar[bytes | None]] = ContextVar("payer", default=None)
"""The maker of the share that has allowed the request's last write; None if no share has."""
ADDRESS: Final[ContextVar[str]] = ContextVar("address", default="")
"""The IP address of the client whose request is handled; "" for this peer itself."""


@dataclass(slots=True, eq=False)
class Judged:
    """What a bucket's record must say for a request to find it: the `tenant`, and the id of the rights that allowed the
    request (RIGHTS-2). None stands for any."""

    tenant: bytes | None
    rights_id: str | None
    confirm: Callable[[Bucket], None] | None = None
    """Raises if the request depends on anything else that a record no longer says."""
    lone_keys: tuple[bytes, ...] = ()
    """A listing with one of these as its prefix shows no longer key. One of their folder shows only them."""

    @property
    def lists_below(self) -> bool:
        """Whether the right to list a folder surely includes the folders in it."""
        return True

    async def judge_again(self) -> None:
        """Called when the bucket has other rights. The request goes on if this takes over their id."""


JUDGED: Final[ContextVar[dict[str, Judged] | None]] = ContextVar("judged", default=None)
"""By name, the only buckets that this request finds. None: those of the caller's tenant."""


def depend_on(name: str, check: Callable[[Bucket], None]) -> None:
    """Have `check` see each record of this bucket that the request finds under its latest permit. It raises to refuse."""
    judged = (JUDGED.get() or {})[name]
    earlier = judged.confirm

    def confirm(bucket: Bucket) -> None:
        if earlier is not None:
            earlier(bucket)
        check(bucket)

    judged.confirm = confirm


def user() -> bytes:
    """Return the user who sends this request; b"" for the root key, for unsigned requests and for this peer itself."""
    return CALLER.get().user


def payer() -> bytes:
    """Return the user for whom this request stores data: its sender, or the maker of a share (PEOPLE-6)."""
    maker = PAYER.get()
    return user() if maker is None or CALLER.get() is SYSTEM else maker


def author() -> bytes:
    """Return the sender of this request if another user pays for what it stores; else b""."""
    return b"" if payer() == user() else user()


class _Acting:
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
    """The permit of the system: within a `with` block, act as SYSTEM. A test of layers lists who may."""
    return _Acting(SYSTEM)


def acting_for(tenant: bytes) -> AbstractContextManager[None]:
    """Within a `with` block, find the buckets of this tenant. The user stays the same. No rights are checked here."""
    return _Acting(Caller(tenant, user(), CALLER.get().has_record))
