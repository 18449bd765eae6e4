"""Negative controls of real disks: a process that leaves out one kind of sync."""

import os
from functools import partialmethod
from pathlib import Path
from unittest.mock import patch

from peer.replication.chunks import unsynced
from peer.replication.chunks.receipts import Receipt
from peer.storage import segmentdir
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.sqlite_connections import SqliteOptions
from tools.dev.layout import peer_environment


def leave_out(sync: str) -> None:
    """From now on this process does not sync each "row", "data" or "directory".
    With "window" it counts written chunks as durable (CONFIRM-3)."""
    replaced = {
        "row": patch.object(
            SqliteOptions, "__init__", partialmethod(SqliteOptions.__init__, synchronous="OFF")
        ),
        "data": patch.object(ChunkFiles, "_fdatasync", lambda *_: None),
        "directory": patch.object(segmentdir, "sync_directory", lambda _: None),
        "window": patch.object(
            Receipt, "took", lambda self, member, slot: self.durable.update({member: slot})
        ),
    }
    replaced[sync].start()
    if sync == "window":
        unsynced.MAX_WAIT_S = 600.0  # or a slow machine flushes by itself


def without_sync(sync: str, directory: Path) -> dict[str, str]:
    """The environment of a peer that leaves out this kind of sync."""
    (directory / "sitecustomize.py").write_text(
        f"from tests.support.faults.missing_syncs import leave_out\nleave_out({sync!r})"
    )
    return {"PYTHONPATH": os.pathsep.join((peer_environment()["PYTHONPATH"], str(directory)))}
