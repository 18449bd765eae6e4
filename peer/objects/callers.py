"""On whose behalf a request is handled, and which buckets it may see.

A surface sets `CALLER` for each request before it uses a bucket, and the tasks that the request starts inherit it.
`Buckets.find` does not find a bucket of another tenant, wherever the bucket's name came from.
"""

from __future__ import annotations

from contextlib import AbstractContextManager
from contextvars import ContextVar, Token
from dataclasses import dataclass
from typing import Final

ID_BYTES: Final = 8
"""The length of the ids of tenants and users."""
OPERATORS: Final = b""
"""The operators' tenant. It owns the buckets of the root key, and all that were created before there were tenants."""


@dataclass(frozen=True, slots=True)
class Caller:
    """A tenant and one of its users; `user` is b"" for the root key."""

    tenant: bytes = OPERATORS
    user: bytes = b""


ROOT: Final = Caller()
NOBODY: Final = Caller(b"nobody")
"""A caller that sees no bucket."""
CALLER: Final[ContextVar[Caller | None]] = ContextVar("caller", default=None)
"""The caller of this request. None stands for this peer itself, whose workers see all buckets."""
ADDRESS: Final[ContextVar[str]] = ContextVar("address", default="")
"""The IP address of the client whose request is handled; "" for this peer itself."""


def user() -> bytes:
    """Return the user for whom this request stores data; b"" for the root key, for unsigned requests and for this peer
    itself."""
    caller = CALLER.get()
    return b"" if caller is None else caller.user


class _Acting:
    """Sets another caller within a `with` block. It is a class because a generator takes three times as long, and every
    request to the S3 port enters one."""

    __slots__ = ("_caller", "_token")

    def __init__(self, caller: Caller | None) -> None:
        self._caller = caller
        self._token: Token[Caller | None]

    def __enter__(self) -> None:
        """Set CALLER to the other caller."""
        self._token = CALLER.set(self._caller)

    def __exit__(self, *_: object) -> None:
        """Restore the previous CALLER."""
        CALLER.reset(self._token)


def unrestricted() -> AbstractContextManager[None]:
    """Within a `with` block, see the buckets of all tenants. For what operators do with buckets, never for access to
    the objects in them. The block counts as this peer's own work: it has no user and no quotas."""
    return _Acting(None)


JUDGED: Final[ContextVar[dict[str, str] | None]] = ContextVar("judged", default=None)
"""By the name of a bucket: the id of the rights that allowed this request (`peer.objects.rights`, RIGHTS-2)."""


def acting_for(tenant: bytes) -> AbstractContextManager[None]:
    """Within a `with` block, see the buckets of this tenant in place of the caller's own. The user stays the same. No
    rights are checked here: check first that the request may do so."""
    return _Acting(Caller(tenant, user()))
