"""Saves long listings in a temporary file, so that the steps before a restore share one pass over the backup's disk."""

import builtins
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from peer.services.backup.target.folder_walk import scratch_in
from peer.services.backup.target.recordings import BufferedScratch, Recording
from peer.services.backup.target.snapshots import read_serial
from peer.services.backup.target.store import Entry, Retry, Store

Page = list[Entry]
MIN_FILES = 1000
"""A shorter listing is cheap to repeat."""


class SavedListings:
    """A view of a `Store` that lists each bucket, or folder in one, only once. Without room, it lists again."""

    def __init__(self, store: Store, spool: Path | None) -> None:
        self._store = store
        self._scratch = BufferedScratch(scratch_in(spool))
        self._recordings: dict[str, Recording[Page]] = {}
        self._serial: tuple[str, int] | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    async def clear(self) -> None:
        self._recordings, self._serial = {}, None
        await self._scratch.clear()

    async def is_current(self) -> bool:
        """Whether there are listings, and the backup has got no claim since the first began."""
        return bool(self._recordings) and self._serial == await read_serial(self._store)

    def list(self, prefix: str, retry: Retry | None = None) -> AsyncIterator[Page]:
        if prefix.startswith(".") or prefix.endswith("@/"):  # marks, accounts, settings or a single key
            return self._store.list(prefix)
        if not prefix:
            return self._list_areas()
        return self._recordings[prefix].replay() if prefix in self._recordings else self._save(prefix)

    async def _list_areas(self) -> AsyncIterator[Page]:
        for area in await self._store.folders(""):
            async for page in self.list(area):
                yield page

    async def _save(self, prefix: str) -> AsyncIterator[Page]:
        self._serial = self._serial or await read_serial(self._store)
        recording = Recording(self._scratch, builtins.list[Page], lambda: self._store.list(prefix))
        files = 0
        async for page in self._store.list(prefix):
            files += len(page)
            await recording.add(page)
            yield page
        if files >= MIN_FILES:
            await recording.end()
            self._recordings[prefix] = recording
