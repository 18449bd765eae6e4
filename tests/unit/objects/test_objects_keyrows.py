"""The reader of a key's rows."""

from typing import get_args

import pytest

from atoll.errors import Corrupt
from peer.objects.heads import CHUNKS, Bucket, Head, Unsettled, bucket_names
from peer.objects.keyrows import KEY_TABLES, HistoryRow, KeyRow, PartRow, UnsettledRow, read_row
from peer.objects.multipart.parts import OPEN, PartRecord, UploadRecord
from peer.objects.references import attempt_named
from peer.objects.versions.history import column_of
from peer.replication.keys import OBJECT, TABLES

BUCKET, KEY, UPLOAD = Bucket(b"bucket-1", "box", 0, 4, 1), b"a\0\1key", b"u" * 20
OLD, NEW = (Head(1, "e", 0, "x/y", None, bytes([n]) * 20, CHUNKS, b"n" * 32, flags=0) for n in (1, 2))
MARK = Unsettled(b"token", NEW.place, False)
HEAD_ROW = BUCKET.objects(8).row_key(KEY)
OLD_ROW, NEW_ROW = (BUCKET.history(8).row_key(KEY, column_of(one.place, False)) for one in (OLD, NEW))
UPLOAD_ROW, PART_ROW = BUCKET.uploads(8).row_key(KEY, UPLOAD), BUCKET.parts(8).row_key(KEY, UPLOAD + b"\0\1")
ROWS = [
    (HEAD_ROW, NEW.encode()),
    (HEAD_ROW, MARK.encode()),
    (OLD_ROW, OLD.encode()),
    (UPLOAD_ROW, UploadRecord(OPEN, b"", b"", b"", "x/y", None, None).encode()),
    (PART_ROW, PartRecord(1, "e", 0, b"p" * 20, CHUNKS, b"n" * 32).encode()),
]


def test_every_table_behind_a_gate_is_read_as_its_own_kind() -> None:
    found = [read_row(*row) for row in ROWS]
    assert tuple(map(type, found)) == get_args(KeyRow) and {one.key for one in found} == {KEY}
    assert {one.row[0] for one in found} == set(KEY_TABLES) == {table for table in TABLES if table >= OBJECT}
    assert isinstance(part := found[-1], PartRow) and (part.upload, part.upload_row) == (UPLOAD, UPLOAD_ROW)
    with pytest.raises(Corrupt):
        read_row(bucket_names(8).row_key(b"box"), BUCKET.encode())


def test_garbage_collection_learns_the_attempt_of_each_kind_or_that_it_cannot_tell() -> None:
    assert [attempt_named(*ROWS[at]) for at in (0, 2, 4)] == [NEW.attempt, OLD.attempt, b"p" * 20]
    for unknown in (ROWS[1], ROWS[3], (OLD_ROW, b"\x91\x09"), (PART_ROW, b"\x91\x09")):
        with pytest.raises(Corrupt):
            attempt_named(*unknown)


@pytest.mark.parametrize("head", [NEW, MARK])
def test_the_version_that_the_head_holds_or_has_removed_does_not_count_in_history(
    head: Head | Unsettled,
) -> None:
    rows = {HEAD_ROW: head.encode(), OLD_ROW: OLD.encode(), NEW_ROW: NEW.encode()}

    def payloads(start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        return sorted(row for row in rows.items() if start <= row[0] < end)

    old, new = HistoryRow(OLD_ROW, KEY, OLD), HistoryRow(NEW_ROW, KEY, NEW)
    assert new.is_overridden(payloads) and not old.is_overridden(payloads)
    assert UnsettledRow(HEAD_ROW, KEY, MARK).successor(payloads) == old
