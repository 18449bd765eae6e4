"""Gives a renamed version the content that the target has under a former name, so that no bytes are sent.

The ciphertext of age is not bound to a path, and a record's name has its content's size and hash, so this needs no key.

RENAMED-1  Only the content of a version that `Origin.former` names is reused, with the hash of that version's last record.
    So a check finds damage under the new name, too. While the target is known to be damaged, the source is read back first.
RENAMED-2  A repair uploads: its source may be the same damaged file.
RENAMED-3  The upload after a failed duplicate has another name. The duplicate may still arrive, with other ciphertext.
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
"""What a file adds to a listing. Beyond MIN_FILES, a former name is listed only while that is cheaper than the upload."""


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

    async def source_of(self, item: Item) -> Record | None:
        """The record of the item under its latest former name that was copied, even if it is superseded (RENAMED-1)."""
        if not item.size:
            return None
        for former in former_names_of(item.state):
            folder = await self._list(folder_of(former.bucket, former.key), item.size)
            if folder is None:
                return None
            for files in folder.slots.values():
                for file in reversed(files):
                    if isinstance(file, Record) and file.version == former.version:
                        return file if folder.is_intact(file) else None
        return None

    async def duplicate(self, source: Record, content: Content) -> SizeAndHash | None:
        """Return the size and hash of the new content, or None if it must be uploaded (RENAMED-3)."""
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

    async def _list(self, name: str, content_bytes: int) -> Folder | None:
        """None if the folder has too many files, or the target refuses it."""
        entries: list[Entry] = []
        pages = self._store.list(name)
        try:
            async for page in pages:
                entries += page
                if len(entries) > min(MAX_FILES, MIN_FILES + content_bytes // ENTRY_BYTES):
                    return None
        except TargetError as error:
            # Renaming a key is the remedy if the target fails for its name.
            if error.cause in ("unreachable", "throttled"):
                raise
            return None
        finally:
            await close_stream(pages)
        return Folder(name, entries)
