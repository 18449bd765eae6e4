"""How garbage collection finds the attempts and chunks that are named by the records of objects and parts."""

from typing import assert_never

from atoll.errors import Corrupt
from peer.objects.encryption.bucketkeys import KeyRecord, chunk_in
from peer.objects.heads import INLINE
from peer.objects.keyrows import (
    HeadRow,
    HistoryRow,
    PartRow,
    UnsettledRow,
    UploadRow,
    head_row_of,
    history_prefix,
    read_row,
)
from peer.objects.layout import names_in_head, names_in_manifest
from peer.objects.versions.history import NULL_COLUMN, column_of
from peer.replication.chunks.rows import split_names
from peer.replication.garbage.attempt_state import Naming
from peer.replication.garbage.attempts import place_of
from peer.replication.keys import HISTORY, OBJECT, PART, SYSTEM


def attempt_named(row: bytes, payload: bytes) -> bytes:
    """Return the attempt that holds the chunks of the object, part or bucket key in this row."""
    if row[0] == SYSTEM:
        return KeyRecord.decode(payload).attempt
    match parsed := read_row(row, payload):
        case HeadRow() | HistoryRow():
            return parsed.head.holder
        case PartRow():
            return parsed.record().attempt
        case UnsettledRow() | UploadRow():
            raise Corrupt("this row does not say which attempt holds the chunks")
        case _:
            assert_never(parsed)


def first_chunk(row: bytes, payload: bytes) -> tuple[bytes, bytes] | None:
    """Return (name of the first chunk, attempt) for a row of any table; None if it names no chunk."""
    if row[0] == SYSTEM and (name := chunk_in(row, payload)):
        return name, KeyRecord.decode(payload).attempt
    match read_row(row, payload) if row[0] in (OBJECT, HISTORY, PART) else None:
        case HeadRow(head=head) | HistoryRow(head=head) if head.kind != INLINE:
            names, attempt = names_in_head(head)[0], head.holder
        case PartRow() as part if (record := part.record()).kind != INLINE:
            names, attempt = names_in_head(record)[0], record.attempt
        case _:
            return None
    return (split_names(names)[0], attempt) if names else None


def rows_naming(back: bytes, attempt: bytes) -> list[bytes]:
    """Return the history rows whose versions may hold the chunks of this attempt."""
    if back[0] == HISTORY:
        return [back]
    if back[0] != OBJECT:
        return []
    prefix = history_prefix(back)
    return [prefix + column_of(place_of(attempt), False), prefix + NULL_COLUMN]


def first_row(back: bytes) -> bytes:
    """Return the row that garbage collection reads first. A version in history may also be current (VERSION-8)."""
    return head_row_of(back) if back[0] == HISTORY else back


NAMING = Naming(attempt_named, rows_naming, names_in_manifest, first_row, first_chunk)
