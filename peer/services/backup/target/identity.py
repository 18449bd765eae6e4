"""Reads the **identity** of a target: a text that changes if the target is exchanged for a copy (EXCHANGE-1)."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from peer.services.backup.target.control import ROOT
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.marks import MARKER
from peer.services.backup.target.records import close_stream
from peer.services.backup.target.store import Address, Store


def identity_reader(
    address: Address, store: Store, identify_file: Callable[[Path], str]
) -> Callable[[], Awaitable[str]]:
    if address.folder:
        return partial(FolderStore(address.folder).examine, lambda root: identify_file(root / MARKER))
    return partial(_marker_time, store)


async def _marker_time(store: Store) -> str:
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
