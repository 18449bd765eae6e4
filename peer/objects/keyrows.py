"""The one reader of the rows that a key can have: its head, its history, its multipart uploads, and their parts.

Code that walks over rows calls `read_row`, and matches the result exhaustively (`assert_never`). So the type checker
finds a caller that forgets versions or parts, and every caller that a new kind of row concerns.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import islice

from atoll.errors import Corrupt
from peer.objects.heads import Head, Unsettled, decode_head
from peer.objects.multipart.parts import PartRecord, UploadRecord
from peer.objects.versions.history import column_of
from peer.replication.ballot import BALLOT_BYTES
from peer.replication.keys import HISTORY, OBJECT, PART, PREFIX_BYTES, UPLOAD, escaped, prefix_end, unescaped

KEY_TABLES = (OBJECT, HISTORY, UPLOAD, PART)
"""The tables that hold rows of keys, in the order of their row keys."""

Payloads = Callable[[bytes, bytes], Iterable[tuple[bytes, bytes | None]]]
"""(start, end) -> (row key, newest payload) of the registers in that range, in key order; None for a tombstone."""


@dataclass(frozen=True, slots=True)
class _Row:
    row: bytes
    key: bytes


@dataclass(frozen=True, slots=True)
class HeadRow(_Row):
    """The current version, which may be a delete marker."""

    head: Head


@dataclass(frozen=True, slots=True)
class UnsettledRow(_Row):
    mark: Unsettled

    def successor(self, payloads: Payloads) -> HistoryRow | None:
        """The version that becomes current when the head is settled, which may be a delete marker."""
        prefix = history_prefix(self.row)
        removed = prefix + column_of(self.mark.gone, self.mark.null)
        versions = (
            HistoryRow(row, self.key, Head.decode(payload))
            for row, payload in payloads(prefix, prefix_end(prefix))
            if payload is not None and row != removed
        )
        # The null version sorts first whatever its age; the others follow, newest first.
        return max(islice(versions, 2), key=lambda version: version.head.place, default=None)


@dataclass(frozen=True, slots=True)
class HistoryRow(_Row):
    """An old version, a delete marker, or a copy of the current version."""

    head: Head

    @property
    def prefix(self) -> bytes:
        return self.row[:PREFIX_BYTES] + escaped(self.key)

    def is_overridden(self, payloads: Payloads) -> bool:
        """Whether the head supersedes this row, by holding or removing its version. The row's chunks may then be gone."""
        first = head_row_of(self.row)
        payload = dict(payloads(first, first + b"\0")).get(first)
        if payload is None:
            return False
        head = decode_head(payload)
        place, null = (head.gone, head.null) if isinstance(head, Unsettled) else (head.place, head.is_null)
        return self.row == self.prefix + column_of(place, null)


@dataclass(frozen=True, slots=True)
class _MultipartRow(_Row):
    upload: bytes
    payload: bytes

    @property
    def prefix(self) -> bytes:
        return self.row[:PREFIX_BYTES] + escaped(self.key) + self.upload


@dataclass(frozen=True, slots=True)
class UploadRow(_MultipartRow):
    """An unfinished multipart upload. It names no chunks."""

    def record(self) -> UploadRecord:
        return UploadRecord.decode(self.payload)


@dataclass(frozen=True, slots=True)
class PartRow(_MultipartRow):
    """One part of an upload. It may outlast the upload's row."""

    def record(self) -> PartRecord:
        return PartRecord.decode(self.payload)

    @property
    def upload_row(self) -> bytes:
        return bytes((UPLOAD,)) + self.prefix[1:]


KeyRow = HeadRow | UnsettledRow | HistoryRow | UploadRow | PartRow


def read_row(row: bytes, payload: bytes) -> KeyRow:
    table, column = row[0], row[PREFIX_BYTES:]
    if table == OBJECT:
        head = decode_head(payload)
        return HeadRow(row, column, head) if isinstance(head, Head) else UnsettledRow(row, column, head)
    if table not in KEY_TABLES:
        raise Corrupt(f"the row {row.hex()} belongs to no key")
    key, rest = unescaped(column)
    if table == HISTORY:
        return HistoryRow(row, key, Head.decode(payload))
    kind = UploadRow if table == UPLOAD else PartRow
    return kind(row, key, rest[:BALLOT_BYTES], payload)


def history_prefix(head_row: bytes) -> bytes:
    return bytes((HISTORY,)) + head_row[1:PREFIX_BYTES] + escaped(head_row[PREFIX_BYTES:])


def head_row_of(history_row: bytes) -> bytes:
    return bytes((OBJECT,)) + history_row[1:PREFIX_BYTES] + unescaped(history_row[PREFIX_BYTES:])[0]
