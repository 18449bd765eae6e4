"""Sealed rows of `meta` for what a peer would like to remember, but what is not worth a write of its own.

NOTE-1  A note is stored with the next commit that the peer makes anyway, and a clean stop makes one. So it neither wakes a
    disk nor keeps one awake, and a crash loses the notes since the last commit.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import msgpack

from atoll.errors import Corrupt
from peer.identity.accounts.sealing import Sealer
from peer.replication import meta
from peer.replication.env import RowStore, Write

SLOT_BYTES: Final = 2


class LocalNotes:
    """Numbered slots below `prefix`. A user bounds its notes by reusing slots. `defer` is `SqliteRows.defer`."""

    def __init__(self, prefix: bytes, rows: RowStore, defer: Callable[[Write], None], sealer: Sealer) -> None:
        self._prefix = prefix
        self._rows = rows
        self._defer = defer
        self._sealer = sealer

    def load(self) -> dict[int, Any]:
        """The stored values by slot, with None for one that no known cluster key opens."""
        values: dict[int, Any] = {}
        for key, sealed in meta.items(self._rows, self._prefix, 256**SLOT_BYTES):
            slot = int.from_bytes(key.removeprefix(self._prefix))
            values[slot] = None
            with suppress(Corrupt):
                values[slot] = msgpack.unpackb(self._sealer.open(sealed, key))
        return values

    def keep(self, slot: int, value: object) -> None:
        """Replace a slot's value, without waiting (NOTE-1)."""
        key = self._prefix + slot.to_bytes(SLOT_BYTES)
        packed = bytes(msgpack.packb(value, unicode_errors="backslashreplace"))
        self._defer(meta.write(key, self._sealer.seal(packed, key)))
