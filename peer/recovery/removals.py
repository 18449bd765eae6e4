"""Reads the versions of a key as a peer would see them after finishing an interrupted removal (VERSION-5), without
writing anything."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice

from peer.objects.heads import Head, Unsettled
from peer.objects.history import column_of
from peer.objects.naming import history_prefix
from peer.replication.keys import prefix_end

Payloads = Callable[[bytes, bytes], Iterable[tuple[bytes, bytes | None]]]
"""(start, end) -> (row key, newest payload) of the registers in that range, in key order; None for a tombstone."""


def overridden_row(head_row: bytes, head: Head | Unsettled) -> bytes:
    """Return the key of the row of history that does not count while the row `head_row` holds `head`. That is the row
    of the head's own version, or of the removed one if the head is unsettled. Chunks that only this row names may be
    gone."""
    place, null = (head.gone, head.null) if isinstance(head, Unsettled) else (head.place, head.is_null)
    return history_prefix(head_row) + column_of(place, null)


def successor(head_row: bytes, mark: Unsettled, payloads: Payloads) -> tuple[bytes, Head] | None:
    """Return the row key in history and the head of the object that becomes current when `mark`, the unsettled head in
    `head_row`, is settled. Return None if no version remains, or if the newest is a delete marker. Raises Corrupt."""
    prefix, removed = history_prefix(head_row), overridden_row(head_row, mark)
    versions = (
        (row, Head.decode(payload))
        for row, payload in payloads(prefix, prefix_end(prefix))
        if payload is not None and row != removed
    )
    # The null version sorts first whatever its age; the others follow, newest first.
    newest = max(islice(versions, 2), key=lambda version: version[1].place, default=None)
    return None if newest is None or newest[1].is_marker else newest
