"""Reads the **identity** of a target: a text that differs for a copy of it, in which the marker was written anew."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from peer.backup.target.folder_store import FolderStore
from peer.backup.target.marks import MARKER, ROOT
from peer.backup.target.records import close_stream
from peer.backup.target.store import Store


async def folder_identity(folder: FolderStore, identify_file: Callable[[Path], str]) -> str:
    return await folder.examine(lambda root: identify_file(root / MARKER))


async def store_identity(store: Store) -> str:
    """Return when an S3 store received the marker. That takes one request, as the marker sorts first."""
    pages = store.list(ROOT)
    try:
        async for page in pages:
            for entry in page:
                if entry.name == MARKER:
                    return str(entry.modified_us)
    finally:
        await close_stream(pages)
    return "unlisted"
