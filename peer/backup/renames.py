"""Avoids uploading a renamed object again: the target duplicates the content file that it has under the former name.

At the target, each version has a content file with its bytes, and a record file whose name includes the content's size
and hash. Encrypted content is not bound to its path, so duplicating it needs no private key.

RENAMED-1  Content is reused only from a version that the object lists among its former names (`Origin.former`), and keeps
    the hash from that version's last record. So a check finds damage under the new name, too. While the target is known to
    be damaged, the source is read back first.
RENAMED-2  A repair always uploads, because its source may be the same damaged file.
RENAMED-3  After a failed duplication, the upload uses another file name. The duplicate may still arrive, and its ciphertext
    would differ.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import Final

from peer.backup.items import Item
from peer.backup.target.folders import Folder
from peer.backup.target.listings import MAX_FILES
from peer.backup.target.names import Content, Record, SizeAndHash, folder_of
from peer.backup.target.records import close_stream
from peer.backup.target.store import Entry, Store, TargetError
from peer.backup.version_states import former_names_of

log = logging.getLogger(__name__)

MIN_FILES: Final = 1000
ENTRY_BYTES: Final = 500
"""The size of one file's entry in a listing. Beyond MIN_FILES files, the former name's folder is listed only as long as
that is cheaper than the upload."""


class RenamedContents:
    def __init__(
        self,
        store: Store,
        read_back: Callable[[Record, str], Awaitable[object]],
        is_damaged: Callable[[], Awaitable[bool]] | None,
    ) -> None:
        self._store = store
        self._read_back = read_back
        self._is_damaged = is_damaged
        self._has_warned = False

    async def find_source(self, item: Item) -> Record | None:
        """Return the item's record under the latest former name that was copied, even if it is deleted there (RENAMED-1)."""
        if not item.size:
            return None
        for former in former_names_of(item.state):
            folder = await self._list_folder(folder_of(former.bucket, former.key), item.size)
            if folder is None:
                return None
            for files in folder.slots.values():
                for file in reversed(files):
                    if isinstance(file, Record) and file.version == former.version:
                        return file if folder.is_intact(file) else None
        return None

    async def duplicate(self, source: Record, content: Content) -> SizeAndHash | None:
        """Duplicate the source's content as `content`. Return None if the caller must upload instead (RENAMED-3)."""
        if source.content is None or source.content_sent is None:
            return None
        try:
            if self._is_damaged is not None and await self._is_damaged():
                await self._read_back(source, source.content.name)
            await self._store.duplicate(source.content.name, content.name, source.content_sent.size)
        except TargetError as error:
            if not self._has_warned:
                log.warning("a renamed object is sent to its backup again, as others may be: %r", str(error))
            self._has_warned = True
            return None
        return source.content_sent

    async def _list_folder(self, name: str, content_bytes: int) -> Folder | None:
        """Return None if the folder has too many files, or the target refuses to list it."""
        entries: list[Entry] = []
        pages = self._store.list(name)
        try:
            async for page in pages:
                entries += page
                if len(entries) > min(MAX_FILES, MIN_FILES + content_bytes // ENTRY_BYTES):
                    return None
        except TargetError as error:
            # Users rename a key if the target fails on its name, so such a failure must not block the new name.
            if error.cause in ("unreachable", "throttled"):
                raise
            return None
        finally:
            await close_stream(pages)
        return Folder(name, entries)
