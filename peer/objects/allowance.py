"""Checks a write against the quotas of its bucket, tenant and user, before it stores bytes.

`peer.identity.accounts.quotas.enforcement` implements the check. Deletions are never limited, nor is a peer's own work,
such as upkeep.
"""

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
    """One request's quota reservation. It is held from before the body is read until the commit or the failure."""

    async def need(self, size: int, objects: int = 0) -> None:
        """Reserve quota for more bytes and objects, or raise Denied (QuotaExceeded)."""

    def __enter__(self) -> Allowance: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Release the reservation after an AtollError other than UnknownOutcome. Otherwise it counts as stored."""


class Quotas(Protocol):
    async def of(
        self, bucket: Bucket, user: bytes, *, only_bucket: bool = False, rewinds: bool = False
    ) -> Allowance | None:
        """Return None if no quota applies. `user` is b"" for no user."""


class Unlimited:
    async def need(self, size: int, objects: int = 0) -> None: ...

    def __enter__(self) -> Unlimited:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...


UNLIMITED = Unlimited()


class MeteredBody:
    """A body of unknown length that reserves quota as it is read."""

    def __init__(self, body: Body, allowance: Allowance) -> None:
        self._body = body
        self._allowance = allowance

    async def read(self, *, few: bool = False) -> bytes:
        piece = await self._body.read(few=few)
        await self._allowance.need(len(piece))
        return piece

    def holds_buffer(self, held: bool) -> None:
        self._body.holds_buffer(held)


@contextmanager
def copying_version(version: str | None) -> Iterator[None]:
    token = COPIES_VERSION.set(version is not None)
    try:
        yield
    finally:
        COPIES_VERSION.reset(token)


def metered(body: Body, size: int | None, allowance: Allowance) -> Body:
    """Meter a body of unknown length. If `size` is known, the caller must reserve it."""
    return body if size is not None or allowance is UNLIMITED else MeteredBody(body, allowance)
