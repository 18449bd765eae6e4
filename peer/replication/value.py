"""The value of a register, and how an owner stores it.

- A **value** is `count u8 (bit 7: tombstone) | count x 8-byte operation ids, newest first | payload`. The ids let a
  coordinator whose accept was not answered find out whether its change was chosen. They are the value's **history**.
- From format level 16 on, a full history is followed by a **digest** of all ids that it has dropped, which counts as one
  more id. Ids alone do not show how two histories are related, because a client's late repeat enters a history anew.
- A **stored row** is `crc32 u32 | version u8 | ballot 20 | side id u64 | value`. The checksum also covers the key, so a
  row under the wrong key counts as damaged.
- A **side row** holds the bytes of a small object: `crc32 u32 | bytes`, with a checksum as above. Without it, a read
  repair could copy damaged bytes to other owners.
"""

import struct
import zlib
from typing import NamedTuple

import mmh3
import msgpack

from atoll.errors import Corrupt
from peer.replication.ballot import BALLOT_BYTES, NONE

OP_ID_BYTES = 8
OP_IDS_KEPT = 16
_HISTORY_BYTES = OP_IDS_KEPT * OP_ID_BYTES
_TOMBSTONE = 0x80
NEVER_WRITTEN = bytes((_TOMBSTONE,))
"""A tombstone without history. An identity change stores it if a majority holds nothing."""
REMOVING = bytes((0x94, 3))
"""The first bytes of a payload that marks a removal under way (`peer.objects.heads.Unsettled`): a msgpack array of four
that begins with 3. It is soon replaced."""
_EMPTY_HEAD, _FLAGS_AT, _MARKER = bytes((0x9F, 2, 0)), 9, 2
"""How a head of format 2 and size 0 begins (`peer.objects.heads`), which field has its flags, and that of a marker."""
_VERSION = 1
_HEADER = struct.Struct(">IB20sQ")
_checked = struct.Struct(">IB28xB").unpack_from  # checksum, version, first byte of the value
ROW_HEADER_BYTES = _HEADER.size
_CRC_BYTES = 4
BALLOT_SLICE = slice(5, 5 + BALLOT_BYTES)
KIND_SLICE, TOMBSTONES = slice(ROW_HEADER_BYTES, ROW_HEADER_BYTES + 1), bytes((_TOMBSTONE,))
"""A stored row is a tombstone if its slice KIND_SLICE is TOMBSTONES or greater. This is a fast test for loops over many
rows."""


class Accepted(NamedTuple):
    """An owner's accepted state of one register. `ballot` NONE means it never accepted anything."""

    ballot: bytes
    value: bytes
    side_id: int


NOTHING = Accepted(NONE, b"", 0)


def wrap(payload: bytes | None, previous: bytes, op_id: bytes, *, with_digest: bool = False) -> bytes:
    """Make a value with `payload`, or a tombstone if it is None. Its history is `op_id`, followed by the operation ids
    of the value `previous`, at most OP_IDS_KEPT in all. `with_digest` needs format level 16."""
    ids = op_id + without_payload(previous)[1:]
    ids, dropped = ids[:_HISTORY_BYTES], ids[_HISTORY_BYTES:]
    if with_digest and dropped:
        ids += _hash(dropped)  # the oldest id, and the previous digest
    count = len(ids) // OP_ID_BYTES
    if payload is None:
        return bytes((count | _TOMBSTONE,)) + ids
    return bytes((count,)) + ids + payload


def is_tombstone(value: bytes) -> bool:
    """Whether a value is a tombstone, NEVER_WRITTEN included. False for b"", the value of a register without a row."""
    return bool(value) and bool(value[0] & _TOMBSTONE)


def payload_of(value: bytes) -> bytes | None:
    """The payload, or None for a tombstone or a register never written."""
    if not value or value[0] & _TOMBSTONE:
        return None
    return value[1 + (value[0] & 0x1F) * OP_ID_BYTES :]


def is_marker(payload: bytes) -> bool:
    """Whether a payload is the head of a delete marker."""
    try:
        return payload.startswith(_EMPTY_HEAD) and bool(
            msgpack.unpackb(payload, raw=True)[_FLAGS_AT] & _MARKER
        )
    except ValueError, TypeError:  # whoever lists it decodes it, and says what is wrong
        return False


def newest_operation(value: bytes) -> bytes:
    """The id of the change that made this value; b"" for a register never written."""
    return value[1 : 1 + OP_ID_BYTES] if value and value[0] & 0x1F else b""


def names_operation(value: bytes, op_id: bytes, since: bytes = b"") -> bool | None:
    """Whether `op_id` is in the value's history; None if it may have been there and was dropped, as only OP_IDS_KEPT
    are kept.

    `since` is a value that was chosen before `op_id` was first proposed. If the history ends with two or more of its newest
    ids, and the digests agree, nothing later was dropped, so the result is not None. `since` may also be just the id of
    that value's operation. That is weaker, because a late repetition enters a history anew.
    """
    ids = _history(value)
    if op_id in ids:
        return True
    if len(ids) < OP_IDS_KEPT:
        return False
    if len(since) == OP_ID_BYTES:  # a value with an id is longer
        return False if since in ids else None
    earlier = _history(since)
    # Equal digests imply this overlap. It matters below format level 16.
    overlaps = any(ids[-kept:] == earlier[:kept] for kept in range(2, OP_IDS_KEPT + 1))
    return False if overlaps and _ends_within(value, since) else None


def reaches_back_to(value: bytes, base: bytes) -> bool:
    """Whether the history of `value` would still name an operation that was made on top of `base`, which need not have been
    chosen."""
    return len(_history(value)) < OP_IDS_KEPT or _ends_within(value, base) or _ends_within(base, value)


def _ends_within(value: bytes, other: bytes) -> bool:
    """Whether `value` has a full history, and the history of `other` also has its two oldest operations."""
    if len(_history(value)) < OP_IDS_KEPT:
        return False
    with_digest = bool(_digest(value) or _digest(other))
    oldest = _fingerprint_at(value, OP_IDS_KEPT - 2, with_digest)
    return any(_fingerprint_at(other, at, with_digest) == oldest for at in range(OP_IDS_KEPT - 1))


def last_operations(value: bytes, *, with_digest: bool = False) -> bytes:
    """The ids of the two newest operations, and optionally the digest of all earlier ones."""
    return _fingerprint_at(value, 0, with_digest)


def without_payload(value: bytes) -> bytes:
    """The start of a value, which is all that the functions on its history read."""
    return value[: 1 + (value[0] & 0x1F) * OP_ID_BYTES] if value else b""


def operations_since(value: bytes, last: bytes) -> list[bytes] | None:
    """The ids of the operations since a value with these `last_operations`; None if that is not in the history."""
    ids, with_digest = _history(value), len(last) > 2 * OP_ID_BYTES
    if not _digest(value) and b"".join(ids[-2:]) == last:
        # The first two operations have no digest, so two late repeats would pass for them.
        return ids[:-2]
    starts = range(min(len(ids) + 1, OP_IDS_KEPT - 1))
    return next((ids[:at] for at in starts if _fingerprint_at(value, at, with_digest) == last), None)


def _fingerprint_at(value: bytes, at: int, with_digest: bool) -> bytes:
    """Identify a position in the history by its two ids. If `with_digest`, or if the value has a digest, add the digest of
    all earlier ids. Without that, two late repeats in a row could pass for the originals."""
    ids, digest = _history(value), _digest(value)
    if with_digest or digest:
        for op_id in reversed(ids[at + 2 :]):
            digest = _hash(op_id + digest)
    return b"".join(ids[at : at + 2]) + digest


def _history(value: bytes) -> list[bytes]:
    ids = without_payload(value)[1 : 1 + _HISTORY_BYTES]
    return [ids[at : at + OP_ID_BYTES] for at in range(0, len(ids), OP_ID_BYTES)]


def _digest(value: bytes) -> bytes:
    return without_payload(value)[1 + _HISTORY_BYTES :]


def _hash(data: bytes) -> bytes:
    return (mmh3.mmh3_x64_128_uintdigest(data) >> 64).to_bytes(OP_ID_BYTES, "big")


def encode_row(key: bytes, ballot: bytes, side_id: int, value: bytes) -> bytes:
    """The stored row of a register, with a checksum that also covers `key`. `side_id` is the key of its inline bytes in
    the table `side`; 0 if it has none."""
    body = _HEADER.pack(0, _VERSION, ballot, side_id)[4:] + value
    return zlib.crc32(body, zlib.crc32(key)).to_bytes(4, "big") + body


def encode_side(key: bytes, side: bytes) -> bytes:
    """The stored side row for `side`, the bytes of a small object, with a checksum that also covers `key`."""
    return zlib.crc32(side, zlib.crc32(key)).to_bytes(_CRC_BYTES, "big") + side


def decode_side(key: bytes, stored: bytes) -> bytes:
    """The inline bytes in a stored side row. Raises Corrupt if its checksum disagrees."""
    side = stored[_CRC_BYTES:]
    if stored[:_CRC_BYTES] != zlib.crc32(side, zlib.crc32(key)).to_bytes(_CRC_BYTES, "big"):
        raise Corrupt(f"the inline value of the metadata row {key.hex()} does not match its checksum")
    return side


def without_tombstones(rows: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """These stored rows (key, row) without the tombstones. A tombstone whose checksum does not match stays, because the
    row may have been a value."""
    crc32 = zlib.crc32  # a listing passes thousands of rows here
    return [
        (key, row)
        for key, row in rows
        if row[KIND_SLICE] < TOMBSTONES
        or crc32(row[_CRC_BYTES:], crc32(key)).to_bytes(_CRC_BYTES, "big") != row[:_CRC_BYTES]
    ]


def decode_row(key: bytes, row: bytes | None) -> Accepted:
    """The accepted state in a stored row; NOTHING without a row. Raises Corrupt if it is too short, its checksum
    disagrees or its version is unknown."""
    if row is None:
        return NOTHING
    if len(row) < ROW_HEADER_BYTES:
        raise Corrupt(f"the metadata row {key.hex()} is {len(row)} bytes long, shorter than its header")
    crc, version, ballot, side_id = _HEADER.unpack_from(row)
    if zlib.crc32(memoryview(row)[4:], zlib.crc32(key)) != crc or version != _VERSION:
        raise Corrupt(f"the metadata row {key.hex()} does not match its checksum")
    return Accepted(ballot, row[ROW_HEADER_BYTES:], side_id)


def payload_in(key: bytes, row: bytes) -> bytes | None:
    """The payload in a stored row; None for a tombstone. Raises Corrupt. It is faster than `decode_row`, for loops over
    many rows."""
    crc, version, kind = _checked(row) if len(row) > ROW_HEADER_BYTES else (0, 0, 0)
    if version != _VERSION or crc != zlib.crc32(row[_CRC_BYTES:], zlib.crc32(key)):
        return payload_of(decode_row(key, row).value)  # says what is wrong
    return None if kind & _TOMBSTONE else row[ROW_HEADER_BYTES + 1 + (kind & 0x1F) * OP_ID_BYTES :]
