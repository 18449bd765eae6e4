"""Asks whether a write fits into the limits of its bucket, tenant and user, before it stores bytes.

`peer.accounts.quotas.enforcement` gives the answer. Deletions are never limited, nor is what this peer does by itself,
such as upkeep.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from types import TracebackType
from typing import Protocol

from peer.errors import Denied
from peer.objects.heads import Bucket
from peer.objects.upload import Body

MAKE_ROOM = "delete something, old versions and unfinished uploads too, or ask an operator for more"
_KEEP_VERSIONS = (
    "ask an operator for more, or go back in time (`atoll rewind`), which may use twice the quota"
)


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
    """Whoever copies an old version must not be advised to delete old versions: it may be the only copy."""
    try:
        yield
    except Denied as error:
        if version is None or MAKE_ROOM not in str(error):
            raise
        raise Denied(str(error).replace(MAKE_ROOM, _KEEP_VERSIONS), code=error.code) from None


def metered(body: Body, size: int | None, allowance: Allowance) -> Body:
    """Return `body`, wrapped if its length `size` is None and `allowance` has limits. Each read of a wrapped body
    reserves room for its piece, and raises as `Allowance.need`. A known `size` must be reserved by the caller."""
    return body if size is not None or allowance is UNLIMITED else Metered(body, allowance)
