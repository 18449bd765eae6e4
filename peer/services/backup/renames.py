"""Avoids uploading a renamed object again: the target duplicates the content file that it has under the former name.

Encrypted content is not bound to its path, so duplicating it needs no private key.

A renamed version remembers its former names, each as a bucket, a key and a version id.

RENAMED-1  Only the content of such a former version is reused. The new record repeats the hash from the old record, so if
    the old file was damaged, a check finds that in the duplicate, too. While the target is known to be damaged, the old
    file is read back first.
RENAMED-2  A repair always uploads, because its source may be the same damaged file.
RENAMED-3  After a failed duplication, the upload uses another file name. Otherwise the duplicate could arrive late and
    overwrite the upload, whose ciphertext and hash are different.
"""

import logging
from collections.abc import Awaitable, Callable
from typing import Final

from peer.services.backup.items import Item
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.listings import MAX_FILES
from peer.services.backup.target.names import Content, Names, Record, SizeAndHash
from peer.services.backup.target.records import close_stream
from peer.services.backup.target.store import Entry, Store, TargetError
from peer.services.backup.version_states import former_names_of

log = logging.getLogger("peer.backup.renames")

# The files of a former name are listed only as long as that is cheaper than the upload.
ALWAYS_LISTED_FILES: Final = 1000
ENTRY_BYTES: Final = 500
"""The cost of listing one further file."""


class RenamedContents:
    def __init__(
        self,
        store: Store,
        names: Names,
        read_back: Callable[[Record, str], Awaitable[object]],
        is_damaged: Callable[[], Awaitable[bool]] | None,
    ) -> None:
        self._store = store
        self._names = names
        self._read_back = read_back
        self._is_damaged = is_damaged
        self._has_warned = False

    async def find_source(self, item: Item) -> Record | None:
        """Return the record of the item's latest former version that the target has; None if there is no usable one.

        It does not matter that the target may have marked that version as deleted."""
        if not item.size:
            return None
        for former in former_names_of(item.state):
            folder = await self._list_folder(self._names.folder_of(former.bucket, former.key), item.size)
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
            if not self._has_warned:  # log only the first fallback to an upload
                log.warning("a renamed object is sent to its backup again, as others may be: %r", str(error))
            self._has_warned = True
            return None
        return source.content_sent

    async def _list_folder(self, name: str, content_bytes: int) -> Folder | None:
        """Return None if the folder has too many files, or the target refuses to list it."""
        max_entries = min(MAX_FILES, ALWAYS_LISTED_FILES + content_bytes // ENTRY_BYTES)
        entries: list[Entry] = []
        pages = self._store.list(name)
        try:
            async for page in pages:
                entries += page
                if len(entries) > max_entries:
                    return None
        except TargetError as error:
            if error.cause in ("unreachable", "throttled"):
                raise  # temporary, so the key is tried again
            # Users rename a key when the target cannot handle its name. That failure must not block the new name, too.
            return None
        finally:
            await close_stream(pages)
        return Folder(name, entries)
