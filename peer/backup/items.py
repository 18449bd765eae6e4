"""What a backup copies: versions of keys in areas. An area is a bucket, or a part of the catalog."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Final, NamedTuple, Protocol

from peer.errors import Unavailable

NOTHING_NOTED: Final[Mapping[bytes, bytes]] = MappingProxyType({})


class Item(NamedTuple):
    """One version of a key."""

    version: str
    """Its place, as a version id; also for a null version. "" for a row of the catalog, which is null."""
    null: bool
    modified_us: int
    changed_us: int
    """When it got this state, or a later time."""
    state: dict[str, Any]
    """JSON. It has nothing that depends on how the cluster stores the version, so it is the same after a restore."""
    size: int | None = None
    """None if it has no content."""
    content: Callable[[], AsyncIterator[bytes]] | None = None
    """Reads the plain bytes. Raises Changed."""
    restored_us: int = 0
    """When a restore brought it here. Before that the key did not have it, whatever `modified_us` says (BACKUP-2)."""


@dataclass(frozen=True, slots=True)
class Page:
    """Some versions of a key, oldest first. The first page has the null version and the newest others."""

    items: list[Item]
    next: bytes | None = None
    changed_us: int = 0
    """When the key last changed, also by a removal; 0 if only its items tell."""

    def __iter__(self) -> Iterator[Any]:
        return iter((self.items, self.next))


class VersionChanged(Unavailable):
    """The version was removed or replaced before its content was read. Read the key again."""

    def __init__(self) -> None:
        super().__init__("the object was replaced or deleted while it was being read", code="ObjectReplaced")


class Area(Protocol):
    """Keys with versions."""

    @property
    def name(self) -> str: ...

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        """Return the key's versions from `start`, a `Page.next`; linearizable. `noted`: row key -> a ballot that some
        owner has accepted. Afterwards no value of that row up to that ballot can still be chosen unseen."""

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        """Return when a version that `page` did not find was removed, or a later time."""

    def scan(self, prefix: bytes = b"") -> AsyncIterator[tuple[bytes, Item]]:
        """Yield (key, version) as a listing does (P4). The versions of a key are adjacent."""


async def items_of(
    area: Area, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED
) -> AsyncIterator[Item]:
    """All versions that exist throughout, each once."""
    start: bytes | None = b""
    while start is not None:
        items, start = await area.page(key, noted, start)
        for item in items:
            yield item
