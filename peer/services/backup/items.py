"""The interface through which a backup reads the cluster.

The copier knows only areas and their **items**, the versions of a key, so it treats objects and accounts alike.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Final, NamedTuple, Protocol

from atoll.errors import Unavailable
from peer.services.backup.target.store import Retry

NOTHING_NOTED: Final[Mapping[bytes, bytes]] = MappingProxyType({})


class Item(NamedTuple):
    version: str
    """An id that sorts by age. Even a null version has one. Only the catalog's items have none, and use ""."""
    null: bool
    """Whether this is S3's null version, which a put replaces. A key of the catalog has only a null version."""
    modified_us: int
    changed_us: int
    """When the version got this state, for example by new tags. Never too early, or a restore could show it too soon."""
    state: dict[str, Any]
    """The metadata as JSON. It omits how the cluster stores the version, so it is the same after a restore."""
    size: int | None = None
    """None if the version has no content."""
    content: Callable[[], AsyncIterator[bytes]] | None = None
    """Streams the plain bytes. May raise VersionChanged."""
    restored_us: int = 0
    """For a version that a restore has brought back: when that happened, which is after `modified_us`. Otherwise 0."""


@dataclass(frozen=True, slots=True)
class Page:
    """Some versions of a key, from old to new. The first page has the newest versions, so that they are copied first.

    The null version is on the first page, whatever its age."""

    items: list[Item]
    next: bytes | None = None
    """Where the next page starts; None for the last page."""
    changed_us: int = 0
    """When the key last changed, removals included; 0 if only the times of the items are known."""

    def __iter__(self) -> Iterator[Any]:
        """Allow `items, next = page`."""
        return iter((self.items, self.next))


class VersionChanged(Unavailable):
    """The version was removed or replaced before its content was read. The caller should read the key again."""

    def __init__(self) -> None:
        super().__init__("the object was replaced or deleted while it was being read", code="ObjectReplaced")


class Area(Protocol):
    @property
    def name(self) -> str: ...

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        """Read a key's versions linearizably, once the `noted` writes are decided. `start` is the previous page's `next`."""

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        """Return when a version that `page` did not find was removed, or a later time."""

    def scan(self, prefix: bytes = b"", retry: Retry | None = None) -> AsyncIterator[tuple[bytes, Item]]:
        """Yield (key, version), with the versions of a key adjacent. Like a bucket listing, this is not a snapshot.

        The catalog's areas are small, and ignore `retry`."""


async def items_of(
    area: Area, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED
) -> AsyncIterator[Item]:
    """Yield a key's versions from all pages. Each version that exists throughout the call is yielded once."""
    start: bytes | None = b""
    while start is not None:
        items, start = await area.page(key, noted, start)
        for item in items:
            yield item
