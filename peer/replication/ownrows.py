"""Reads this peer's own copies of rows, without messages, for workers that look for something to do.

A copy may be outdated. So it only shows what may have to be done, and the worker must read the register before it acts.
"""

from collections.abc import Iterator
from typing import Final

from atoll.errors import Corrupt
from peer.replication.env import RowStore, all_rows
from peer.replication.keys import partition_in, prefix_end
from peer.replication.replica import Replica
from peer.replication.value import payload_in

ROWS_A_PAGE: Final = 500


class OwnRows:
    """The copies on one peer's disk."""

    def __init__(self, replica: Replica, rows: RowStore) -> None:
        self._replica = replica
        self._rows = rows

    def is_mine(self, row: bytes) -> bool:
        """Whether this peer is the first owner of the row with this key, not counting owners that gossip believes dead.
        In a joint epoch only the new owners count. The result may be True on two peers at the same time."""
        owners = self._replica.epoch.table.owners(partition_in(row))
        return next(filter(self._replica.may_be_alive, owners), "") == self._replica.me

    def payload(self, row: bytes) -> bytes | None:
        """The payload of one row; None if it is missing, a tombstone or damaged."""
        stored = self._rows.get("rows", row)
        return None if stored is None else intact_payload(row, stored)

    def live(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (row key, payload) for the rows with this prefix, from the row key `start` on, without tombstones and
        damaged rows. `start` must be b"" or have the prefix. Rows that this peer still holds but no longer owns are
        included."""
        for key, stored in all_rows(self._rows, "rows", start or prefix, prefix_end(prefix), ROWS_A_PAGE):
            if (payload := intact_payload(key, stored)) is not None:
                yield key, payload


def intact_payload(key: bytes, stored: bytes) -> bytes | None:
    """The payload in a stored row; None for a tombstone or a damaged row, which scrub replaces."""
    try:
        return payload_in(key, stored)
    except Corrupt:
        return None
