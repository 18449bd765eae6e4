"""Asks whether a write fits into the limits of its bucket, tenant and user, before it stores bytes.

`peer.accounts.quotas.enforcement` gives the answer. Deletions are never limited, nor is what this peer does by itself,
such as upkeep.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import TracebackType
from typing import Protocol

from peer.objects.heads import Bucket
from peer.objects.upload import Body

COPIES_VERSION: ContextVar[bool] = ContextVar("copies_version", default=False)
"""Whether this request copies an old version. That may be the only copy, so a quota error must not advise deleting it."""


class Allowance(Protocol):
    """What one request may store. The request enters it before it reads the bytes, and leaves it once the head or part is
    accepted, or the request has failed."""

    async def need(self, size: int, objects: int = 0) -> None:
        """Reserve room for `size` more bytes and `objects` more objects. Raises Denied (QuotaExceeded), NotFound if the
        bucket turns out to be gone, Unavailable."""

    def __enter__(self) -> Allowance:
        """Return this allowance. Nothing is reserved before `need`."""

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """End the reservations. After an AtollError other than UnknownOutcome they are given back; otherwise they count
        as stored."""


class Quotas(Protocol):
    """The limits of buckets, tenants and users."""

    async def of(
        self, bucket: Bucket, user: bytes, *, only_bucket: bool = False, rewinds: bool = False
    ) -> Allowance | None:
        """Return the allowance for a request of this user in a bucket; None if nothing limits it. `user`: b"" for none."""


class Unlimited:
    """The allowance if there are no limits."""

    async def need(self, size: int, objects: int = 0) -> None:
        """Return: there is always room."""

    def __enter__(self) -> Unlimited:
        """Return this allowance."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Do nothing, as nothing was reserved."""


UNLIMITED = Unlimited()


class Metered:
    """A body of unknown length. Each piece that is read must fit into the allowance."""

    def __init__(self, body: Body, allowance: Allowance) -> None:
        self._body = body
        self._allowance = allowance

    async def read(self, *, few: bool = False) -> bytes:
        """Return the next bytes after reserving quota for them. Raises as `Body.read` and `Allowance.need`."""
        piece = await self._body.read(few=few)
        await self._allowance.need(len(piece))
        return piece

    def holds_buffer(self, yes: bool) -> None:
        """Tell the wrapped body whether the upload is filling a buffer from now on."""
        self._body.holds_buffer(yes)


@contextmanager
def copying_version(version: str | None) -> Iterator[None]:
    """Set COPIES_VERSION within the block if the source of a copy names a `version`."""
    token = COPIES_VERSION.set(version is not None)
    try:
        yield
    finally:
        COPIES_VERSION.reset(token)


def metered(body: Body, size: int | None, allowance: Allowance) -> Body:
    """Return `body`, wrapped if its length `size` is None and `allowance` has limits. Each read of a wrapped body
    reserves room for its piece, and raises as `Allowance.need`. A known `size` must be reserved by the caller."""
    return body if size is not None or allowance is UNLIMITED else Metered(body, allowance)
