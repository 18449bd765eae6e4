"""The interface through which a backup reads the cluster.

An **area** is a set of keys with versions: either a bucket, or a part of the catalog (accounts, bucket settings). An
**item** is one version of a key. The copier knows only these types, so it treats objects and accounts alike.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Final, NamedTuple, Protocol

from peer.errors import Unavailable

NOTHING_NOTED: Final[Mapping[bytes, bytes]] = MappingProxyType({})
"""The default for the argument `noted` of `Area.page`."""


class Item(NamedTuple):
    version: str
    """A version id that sorts by age. Null versions have one, too, except for keys of the catalog, which have ""."""
    null: bool
    """Whether this is S3's null version, which a put replaces. Keys of the catalog have only a null version."""
    modified_us: int
    changed_us: int
    """When the version got this state, for example by new tags. It may be too late, but never too early."""
    state: dict[str, Any]
    """The metadata as JSON. It omits how the cluster stores the version, so it is the same after a restore."""
    size: int | None = None
    """None if the version has no content."""
    content: Callable[[], AsyncIterator[bytes]] | None = None
    """Streams the plain bytes. May raise VersionChanged."""
    restored_us: int = 0
    """When a restore wrote the version. The key lacked it until then, even if `modified_us` is earlier (BACKUP-2)."""


@dataclass(frozen=True, slots=True)
class Page:
    """Some versions of a key, oldest first. The first page has the null version and the newest of the others."""

    items: list[Item]
    next: bytes | None = None
    """Where the next page starts; None for the last page."""
    changed_us: int = 0
    """When the key last changed, removals included; 0 if only the times of the items are known."""

    def __iter__(self) -> Iterator[Any]:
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
        """Read a key's versions linearizably. `start` is the `next` of the previous page.

        `noted` maps row keys to the consensus ballots of writes that a journal has noted. Such a write may be accepted by
        one owner and not decided yet. The read forces a decision, so the write cannot take effect later, unseen."""

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        """Return when a version that `page` did not find was removed, or a later time."""

    def scan(self, prefix: bytes = b"") -> AsyncIterator[tuple[bytes, Item]]:
        """Yield (key, version), with the consistency of a bucket listing (P4). The versions of a key are adjacent."""


async def items_of(
    area: Area, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED
) -> AsyncIterator[Item]:
    """Yield a key's versions from all pages. Each version that exists throughout the call is yielded once."""
    start: bytes | None = b""
    while start is not None:
        items, start = await area.page(key, noted, start)
        for item in items:
            yield item
