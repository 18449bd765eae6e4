"""How many bytes and objects a row adds to the sums that owners keep (`peer.replication.registers.sums`).

Versions of objects and parts of unfinished uploads count with all their bytes. They are added to the sums of their
bucket and of the user who stored them. A version counts as an object, a part does not. Delete markers weigh nothing,
nor does a version in the head that history holds as well.

Rows other than plain heads also count under one of `detail_labels`, so that current and old versions can be told apart.

All these are plain bytes. What compression saves of them is summed apart, under `saved_label`.

The labels of one letter and `day_label` sum all buckets, so that the cluster's totals need no list of the buckets.
"""

from typing import Final

from atoll.errors import Corrupt
from peer.base.times import DAY_US
from peer.objects.fields import USER
from peer.objects.heads import INLINE, KEPT, Head, plain_size
from peer.objects.layout import saved_in
from peer.objects.multipart.parts import PartRecord
from peer.objects.store import INLINE_MAX
from peer.replication.ballot import BALLOT_BYTES, counter_of
from peer.replication.keys import HISTORY, OBJECT, PART, UPLOAD, bucket_in
from peer.replication.registers.sums import Sums, Weight
from peer.replication.value import REMOVING, payload_of

ALL_HEADS: Final = b"O"
"""Current versions that history does not hold."""
ALL_KEPT: Final = b"K"
"""Current versions that history holds as well."""
ALL_HISTORY: Final = b"H"
ALL_UPLOADS: Final = b"P"
"""The bytes of parts, and the number of unfinished uploads."""
ALL_SAVED: Final = b"Z"
ALL_INLINE: Final = b"I"
"""Versions whose bytes are in the database."""


def objects_here(sums: Sums | None, label: bytes) -> int:
    """Return how many objects with this label the peer has counted in its own rows so far."""
    return 0 if sums is None else sums.of([label], lambda owners: True)[0][1]


def bucket_label(bucket: bytes) -> bytes:
    """Return the label of the sums for a bucket, given by its id. A user's label is longer."""
    return bucket


def detail_labels(bucket: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the labels of a bucket's versions in history, of those among them that are current, and of its parts."""
    return b"h" + bucket, b"k" + bucket, b"p" + bucket


def saved_label(bucket: bytes) -> bytes:
    """Return the label of the bytes that compression saves in a bucket's versions and parts."""
    return b"z" + bucket


def user_label(user: bytes) -> bytes:
    return b"u" + user


def day_label(time_us: int) -> bytes:
    """Return the label of the share of ALL_UPLOADS that was begun on this day (UTC)."""
    return b"d" + (time_us // DAY_US).to_bytes(4, "big")


def weigh(row: bytes, value: bytes) -> Weight | None:
    """Return a row's usage; None if it has none or is unreadable. `value` is the whole register, not only the payload."""
    table = row[0]
    if table not in (OBJECT, HISTORY, UPLOAD, PART):
        return None
    payload = payload_of(value)
    if payload is None:
        return None
    bucket = bucket_in(row)
    if table in (OBJECT, HISTORY) and (size := plain_size(payload)) is not None:  # most heads
        return Weight((bucket, ALL_HEADS, ALL_INLINE) if size <= INLINE_MAX else (bucket, ALL_HEADS), size, 1)
    if payload.startswith(REMOVING):
        return None
    if table == UPLOAD:
        return Weight(_upload_labels(row), 0, 1)
    try:
        history, kept, parts = detail_labels(bucket)
        if table == PART:
            return _weight((bucket, parts, *_upload_labels(row[:-2])), PartRecord.decode(payload), 0)
        head = Head.decode(payload)
        if head.is_marker:
            return None
        if table == OBJECT and head.flags & KEPT:
            return Weight((kept, ALL_KEPT), head.size, 1)
        return _weight((bucket, ALL_HEADS) if table == OBJECT else (bucket, history, ALL_HISTORY), head, 1)
    except ValueError, TypeError, LookupError, Corrupt:
        return None


def _upload_labels(row: bytes) -> tuple[bytes, ...]:
    """`row` ends with the id of an upload, which is a ballot."""
    return ALL_UPLOADS, day_label(counter_of(row[-BALLOT_BYTES:]))


def _weight(labels: tuple[bytes, ...], record: Head | PartRecord, count: int) -> Weight:
    """The bucket's label must be first in `labels`."""
    user, saved = USER.of(record.more), saved_in(record.kind, record.names)
    also = Weight((saved_label(labels[0]), ALL_SAVED), saved, 0) if saved else None
    if record.kind == INLINE:
        labels = (*labels, ALL_INLINE)
    return Weight(labels if user is None else (*labels, user_label(user)), record.size, count, also)
