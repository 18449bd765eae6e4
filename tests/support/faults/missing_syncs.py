"""Negative controls of real disks: a process that leaves out one kind of sync."""

from __future__ import annotations

from functools import partial
from unittest.mock import patch

from peer.storage import segmentdir, sqlite
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.sqlite_connections import SqliteOptions


def leave_out(sync: str) -> None:
    """From now on this process does not sync each "row", "data" or "directory". Rows must have the default options."""
    replaced = {
        "row": patch.object(sqlite, "SqliteOptions", partial(SqliteOptions, synchronous="OFF")),
        "data": patch.object(ChunkFiles, "_fdatasync", lambda *_: None),
        "directory": patch.object(segmentdir, "sync_directory", lambda _: None),
    }
    replaced[sync].start()
