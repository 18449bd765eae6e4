"""Records of objects and buckets: they decode to what was encoded, and records of earlier versions stay readable."""

from collections.abc import Callable

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Corrupt
from peer.objects.heads import (
    ACTIVE,
    CHUNKS,
    DELETE_MARKER,
    DELETING,
    ENABLED,
    INLINE,
    KEPT,
    MANIFEST,
    NEVER,
    NULL_VERSION,
    PIECES,
    SUSPENDED,
    Bucket,
    Head,
    Unsettled,
    bucket_names,
    decode_head,
    fields_in,
    place_in,
)
from peer.replication.registers.acceptor import needs_room
from tests.support.effort import examples

INT = st.integers(0, 2**63 - 1)
TEXT = st.text(max_size=30)
HEADS = st.builds(
    Head, INT, TEXT, INT, TEXT, st.none() | st.dictionaries(TEXT, TEXT, max_size=3), st.binary(max_size=20),
    st.sampled_from([INLINE, CHUNKS, MANIFEST, PIECES]), st.binary(max_size=96),
    st.sampled_from([NULL_VERSION, 0, KEPT, DELETE_MARKER | NULL_VERSION]),
    st.none() | st.dictionaries(TEXT, TEXT, max_size=3), st.binary(max_size=20), st.integers(0, 9), st.binary(max_size=16),
    st.none() | st.dictionaries(TEXT, TEXT | INT, max_size=2),
)  # fmt: skip
BUCKETS = st.builds(
    Bucket, st.binary(min_size=8, max_size=8), TEXT, INT, st.integers(1, 1024), INT,
    st.sampled_from([ACTIVE, DELETING]), INT, st.sampled_from([NEVER, ENABLED, SUSPENDED]), INT, st.binary(max_size=8),
    st.integers(0, 9), st.none() | st.dictionaries(TEXT, TEXT, max_size=2),
)  # fmt: skip

# What version 1 has written since the first release. These bytes lie on disks: never change them.
INLINE_HEAD = bytes.fromhex(
    "990105d92230313233343536373839616263646566303132333435363738396162636465662d31cf00060a2418202240aa746578742f706c"
    "61696e81a6636f6c6f7572a4626c7565c414000102030405060708090a0b0c0d0e0f1011121300c400"
)
CHUNKED_HEAD = bytes.fromhex(
    "9901ce00895440d92266656463626139383736353433323130666564636261393837363534333231302d33cf00060a24181e4000b8617070"
    "6c69636174696f6e2f6f637465742d73747265616dc0c414000000000000000000000000000000000000000001c460"
) + bytes(range(96))
DELETING_BUCKET = bytes.fromhex(
    "9801c4088000000000000000a670686f746f73cf00060a2418202240400302cf00060a24182d823f"
)


def test_heads_of_format_1_keep_their_encoding() -> None:
    """Goal: heads written by version 1 decode to the right fields and encode to the same bytes."""
    inline = Head.decode(INLINE_HEAD)
    assert inline == Head(
        5, "0123456789abcdef0123456789abcdef-1", 1_700_000_000_123_456, "text/plain", {"colour": "blue"},
        bytes(range(20)), INLINE, b"",
    )  # fmt: skip
    chunked = Head.decode(CHUNKED_HEAD)
    assert chunked == Head(
        9_000_000, "fedcba9876543210fedcba9876543210-3", 1_700_000_000_000_000, "application/octet-stream", None,
        bytes(20), CHUNKS, bytes(range(96)),
    )  # fmt: skip
    assert (inline.encode(), chunked.encode()) == (INLINE_HEAD, CHUNKED_HEAD)


def test_bucket_records_of_format_1_keep_their_encoding() -> None:
    """Goal: a bucket's record written by version 1 decodes to the right fields and encodes to the same bytes."""
    bucket = Bucket.decode(DELETING_BUCKET)
    assert bucket == Bucket(
        b"\x80" + bytes(7), "photos", 1_700_000_000_123_456, 64, 3, DELETING, 1_700_000_000_999_999
    )
    assert bucket.encode() == DELETING_BUCKET


@settings(max_examples=examples(100), deadline=None)
@given(HEADS, BUCKETS)
def test_heads_and_bucket_records_decode_to_what_was_encoded(head: Head, bucket: Bucket) -> None:
    """Goal: decoding returns the record that was encoded."""
    assert Head.decode(head.encode()) == head
    assert Bucket.decode(bucket.encode()) == bucket


VERSION = bytes.fromhex(
    "9f0205d92230313233343536373839616263646566303132333435363738396162636465662d31cf00060a2418202240aa746578742f706c61696e"
    "c0c414000102030405060708090a0b0c0d0e0f1011121300c4000081a4796561"
    "72a432303236c40000c40081a473756d7381a56372633332a84141414141413d3d"
)
UNSETTLED = bytes.fromhex("9403c41401" + "00" * 19 + "c41402" + "00" * 19 + "c3")


def test_heads_of_format_2_keep_their_encoding_and_version_id() -> None:
    """Goal: the bytes of a head with a version id never change, and the id gives the version's place."""
    version = Head(
        5, "0123456789abcdef0123456789abcdef-1", 1_700_000_000_123_456, "text/plain", None, bytes(range(20)), INLINE, b"",
        0, {"year": "2026"}, more={"sums": {"crc32": "AAAAAA=="}},
    )  # fmt: skip
    assert version.encode() == VERSION and decode_head(VERSION) == version
    assert len(version.version) == 32
    assert place_in(version.version.upper()) == version.place == bytes([*range(12, 20), *range(12)])
    assert place_in("null") is None and place_in("!" * 32) is None


def test_an_unsettled_head_keeps_its_encoding_and_is_accepted_on_a_full_disk() -> None:
    """Goal: the bytes of a removal's mark never change. The mark is so short that a full disk accepts it, and it does not
    decode as a head."""
    mark = Unsettled(b"\1" + bytes(19), b"\2" + bytes(19), True)
    assert mark.encode() == UNSETTLED and decode_head(UNSETTLED) == mark
    row = Bucket.decode(DELETING_BUCKET).objects(12).row_key(b"key")
    assert needs_room(row, INLINE_HEAD) and not needs_room(row, UNSETTLED)
    for broken in (UNSETTLED[:-1], UNSETTLED[:-1] + b"\0"):
        with pytest.raises(Corrupt):
            decode_head(broken)
    with pytest.raises(Corrupt):
        Head.decode(UNSETTLED)


@settings(max_examples=examples(200), deadline=None)
@given(st.binary(max_size=60))
def test_random_bytes_raise_corrupt_when_decoded(data: bytes) -> None:
    """Goal: bytes that are not a record raise Corrupt and no other error."""
    for kind in (Head, Bucket):
        with pytest.raises(Corrupt):
            kind.decode(data)


def test_typed_decoding_reads_what_plain_decoding_reads_and_refuses_what_it_refuses() -> None:
    """Goal: unknown optional fields stay byte for byte, and a changed or missing byte has the same effect."""
    later = {"later": [1.5, None, {"a": b"b"}, msgpack.ExtType(7, b"x")]}
    full = Head.decode(INLINE_HEAD)._replace(more=later).encode()
    assert Head.decode(full).encode() == full

    def outcome(decode: Callable[[bytes], object], payload: bytes) -> str:
        try:
            return repr(decode(payload))
        except Corrupt:
            return "corrupt"

    def plainly(payload: bytes) -> Head:
        return Head(*fields_in(payload, (9, 15), "a head"))

    for good in (INLINE_HEAD, VERSION):
        for at in range(len(good)):
            for byte in (b"", b"\0", b"\x90", b"\xa0", b"\xc0", b"\xc1", b"\xc3", b"\xc4", b"\xff"):
                changed = good[:at] + byte + good[at + 1 :]
                assert outcome(Head.decode, changed) == outcome(plainly, changed), changed


def test_unknown_versions_are_refused() -> None:
    """Goal: a record in a later format raises Corrupt, with the advice to upgrade."""
    fields = msgpack.unpackb(INLINE_HEAD)
    for changed in ([2, *fields[1:]], [*fields, 0], fields[:-1]):
        with pytest.raises(Corrupt, match="upgrade"):
            Head.decode(msgpack.packb(changed))


def test_row_keys_of_buckets_and_objects_never_change() -> None:
    """Goal: the row keys of buckets and objects never change. A change would lose the data of existing clusters."""
    assert bucket_names(12).row_key(b"photos").hex() == "0103f70000000000000001000e70686f746f73"
    space = Bucket.decode(DELETING_BUCKET).objects(12)
    assert space.row_key(b"a/b").hex() == "030f4880000000000000000038612f62"
    assert {space.shard_of(b"%d" % i) for i in range(2000)} == set(range(64))
