"""Objects on a simulated cluster."""

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

from peer.objects.heads import Found
from peer.objects.store import Objects
from peer.services.bucketsettings.setting import Setting
from tests.support.bare_parts import bare_objects
from tests.support.replication.chunks import Store


class Body:
    """A request body that has arrived completely."""

    def __init__(self, content: bytes) -> None:
        self._content = content

    async def read(self, *, few: bool = False) -> bytes:
        content, self._content = self._content, b""
        return content

    def holds_buffer(self, yes: bool) -> None:
        """Do nothing: the body has arrived, so no buffer waits for a client."""


def objects_of(store: Store) -> Objects:
    return bare_objects(store.peer.replica, store.chunks, store.pool)


async def put(objects: Objects, key: bytes, content: bytes) -> None:
    await objects.put("bucket", key, Body(content), size=len(content), content_type="text/plain")


async def configure[T](objects: Objects, setting: Setting[T], value: T, replica: Any = None) -> None:
    """Change a setting of "bucket". Every target of notifications counts as allowed."""
    parts: Any = SimpleNamespace(replica=replica or objects._replica, targets=AsyncMock())
    await setting.change(objects, parts, "bucket", value)


MANIFESTED = b"".join(b"%07d " % number for number in range(65 * 64 * 1024 // 8 + 1))
"""More chunks of 64 KiB than a head can name."""


async def whole(objects: Objects, found: Found) -> AsyncIterator[bytes]:
    async for piece in objects.read(found, 0, found.head.size):
        yield bytes(piece.data)
