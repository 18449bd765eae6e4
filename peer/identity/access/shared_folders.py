"""Gives a shared folder a marker, and deletes that marker again with the folder's last file.

A folder's share id is on its marker. If no client has stored one, sharing stores an *implied* marker. Many programs leave
markers behind when they delete a folder, and the next folder of that name would then inherit the id.

GUEST-9  One file below an implied marker, its *witness*, has a share id. The request that deletes a file with a share id
    gives the markers above it a new witness, or deletes those that have no file left. So other deletions cost nothing. If
    that request fails halfway, the link's next use or the sweep makes up for it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from contextvars import ContextVar
from typing import Final

from atoll.errors import AtollError, Conflict, NotFound
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.conditions import Conditions
from peer.objects.heads import Attributes, Head
from peer.objects.listing import list_objects
from peer.objects.store import ObjectPut, Objects
from peer.objects.upload import BytesBody
from peer.replication.replica import Replica

SAMPLE_SIZE: Final = 1000
"""A folder is recognised by this many of its first objects."""
DEADLINE_S: Final = 10.0
TRIES: Final = 8
KEEPS_FOLDERS: Final = ContextVar("keeps_folders", default=False)
"""Whether the running request stores a marker of its own for a folder that it empties, as WebDAV does."""
_IMPLIED_MARKER: Final = ObjectPut(
    Attributes("application/octet-stream", more=fields.IMPLIED.into(None, True)),
    size=0,
    conditions=Conditions(if_none_match=frozenset("*")),
    silent=True,
)


class SharedFolders:
    """All methods but `after_deletion` need a caller that may see the bucket."""

    def __init__(self, objects: Objects, replica: Replica) -> None:
        self._objects = objects
        self._replica = replica

    async def imply(self, bucket: str, folder: bytes) -> None:
        with suppress(Conflict):  # a client has just stored a marker
            await self._objects.write(bucket, folder, BytesBody(), _IMPLIED_MARKER)

    async def files(self, bucket: str, folder: bytes, limit: int, after: bytes = b"") -> dict[bytes, Head]:
        """Some objects of a folder, preferably from `after` on, and without implied markers. Empty only if it has none.
        It looks twice, because a listing can miss a file that is being renamed."""
        for start in (after, b"", b"") if after else (b"", b""):
            position: bytes | None = start
            while position is not None:
                page = await list_objects(
                    self._objects, self._replica, bucket, prefix=folder, delimiter=b"", after=position, limit=limit
                )  # fmt: skip
                if files := {key: head for key, head in page.objects if not head.is_implied}:
                    return files
                position = page.next
        return {}

    async def watch(self, bucket: str, folder: bytes, marker: Head, after: bytes = b"") -> bool:
        """Give an implied marker a witness, unless it has one. Return False if the folder has no file."""
        for _ in range(TRIES):
            if not (files := await self.files(bucket, folder, SAMPLE_SIZE, after)):
                return False
            if any(head.share_id for head in files.values()):
                break
            # Programs delete in order, so the last file lasts longest.
            after = max(files, key=lambda key: (not key.endswith(b"/"), key))
            with suppress(NotFound):
                await self._objects.set_share_id(bucket, after, None, marker.share_id)
                break
        return True

    async def drop(self, bucket: str, folder: bytes, marker: Head, *, for_good: bool = False) -> None:
        version = marker.version if for_good else None
        await self._objects.delete(bucket, folder, Conditions(judged=marker), version=version)

    async def after_deletion(self, bucket: str, key: bytes, for_good: bool) -> None:
        """Called when an object with a share id was deleted (GUEST-9). `for_good`: its version was removed."""
        folders = [key[: at + 1] for at in reversed(range(len(key) - 1)) if key[at] == ord("/")]
        with as_system(), suppress(AtollError, TimeoutError):
            async with asyncio.timeout(DEADLINE_S):
                for folder in folders:
                    with suppress(Conflict, NotFound):  # it has no marker, or another request was first
                        marker = (await self._objects.find(bucket, folder, inline=False)).head
                        is_empty = marker.is_implied and not await self.watch(bucket, folder, marker, key)
                        if is_empty and not KEEPS_FOLDERS.get():
                            await self.drop(bucket, folder, marker, for_good=for_good)
