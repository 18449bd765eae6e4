"""Values and stored rows: the history of operation ids, tombstones, checksums, and rows of earlier versions."""

from collections.abc import Iterable

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from atoll.errors import Corrupt
from peer.replication.value import (
    BALLOT_SLICE,
    NEVER_WRITTEN,
    NOTHING,
    OP_IDS_KEPT,
    Accepted,
    decode_row,
    encode_row,
    last_operations,
    names_operation,
    newest_operation,
    operations_since,
    payload_in,
    payload_of,
    reaches_back_to,
    wrap,
)
from tests.support.effort import examples
from tests.support.replication.world import ballot_at

PAYLOADS = st.none() | st.binary(max_size=60)
OP_IDS = st.binary(min_size=8, max_size=8)
BALLOTS = st.binary(min_size=20, max_size=20)


@given(st.lists(st.tuples(PAYLOADS, OP_IDS), min_size=1, max_size=40))
@settings(deadline=None, max_examples=examples(100))
def test_a_value_remembers_its_last_sixteen_operations(changes: list[tuple[bytes | None, bytes]]) -> None:
    """Goal: a value keeps its payload and the newest 16 operation ids. For an id that may have been dropped the answer is
    None, not False."""
    value = b""
    for payload, op_id in changes:
        value = wrap(payload, value, op_id)
        assert payload_of(value) == payload
    history = [op_id for _, op_id in changes]
    for op_id in history[-OP_IDS_KEPT:]:
        assert names_operation(value, op_id) is True
    unheard = b"unheard!"
    if unheard not in history:
        assert names_operation(value, unheard) is (False if len(history) < OP_IDS_KEPT else None)
        assert names_operation(value, unheard, since=history[-1]) is False
        assert names_operation(value, unheard, since=b"dropped!") in (False, None)


def _after(value: bytes, numbers: Iterable[int]) -> bytes:
    for number in numbers:
        value = wrap(b"", value, b"%08d" % number)
    return value


@given(st.integers(0, 20), st.integers(0, 20))
def test_an_operation_is_certainly_absent_while_two_ids_of_the_earlier_value_remain(earlier, later) -> None:
    since = _after(b"", range(earlier))
    is_certain = earlier + later < OP_IDS_KEPT or later <= OP_IDS_KEPT - 2
    found = names_operation(_after(since, range(100, 100 + later)), b"unheard!", since)
    assert found is (False if is_certain else None)


@pytest.mark.parametrize("repeated", [[15], [0, 1], [6, 7], [0, 15], [15, 14]])
def test_late_repetitions_do_not_hide_that_an_operation_was_dropped(repeated: list[int]) -> None:
    since = _after(b"", range(OP_IDS_KEPT))
    dropped = _after(since, [99, *range(100, 100 + OP_IDS_KEPT), *repeated])
    for later in range(OP_IDS_KEPT):
        assert names_operation(_after(dropped, range(200, 200 + later)), b"%08d" % 99, since) is None


@given(st.integers(0, 20), st.integers(0, 40), st.integers(0, 40))
@settings(deadline=None, max_examples=examples(300))
def test_a_value_tells_the_operations_since_an_earlier_one(earlier: int, later: int, repeated: int) -> None:
    """The newest operation of the earlier value comes again as number `repeated`, if the history has dropped it by then."""
    value = b""
    for number in range(earlier):
        value = wrap(b"payload", value, b"old %04d" % number)
    last, newest, since = last_operations(value), newest_operation(value), []
    for number in range(later):
        is_repeated = number == repeated and newest and not names_operation(value, newest)
        since.insert(0, newest if is_repeated else b"new %04d" % number)
        value = wrap(b"payload", value, since[0])
    assert operations_since(value, last) == (since if later < OP_IDS_KEPT - 1 else None)


def _with_digest(value: bytes, op_ids: Iterable[bytes]) -> bytes:
    for op_id in op_ids:
        value = wrap(b"payload", value, op_id, with_digest=True)
    return value


REPEATED_IDS = st.sampled_from([bytes(8), b"repeated"])
"""So few that histories often look alike."""
REPEATS = st.integers(0, 40).flatmap(lambda count: st.lists(REPEATED_IDS, min_size=count, max_size=count))


@given(REPEATS, REPEATS)
@settings(deadline=None, max_examples=examples(200))
@example([bytes(8)] * 2, [bytes(8)] * 2)
def test_with_a_digest_no_repeats_hide_a_dropped_operation(earlier: list[bytes], later: list[bytes]) -> None:
    base = _with_digest(b"", earlier)
    made = _with_digest(base, [b"this one", *later])
    is_kept = len(later) < OP_IDS_KEPT
    assert names_operation(made, b"this one", base) is (True if is_kept else None)
    assert is_kept or not reaches_back_to(made, base)
    since = operations_since(made, last_operations(base, with_digest=True))
    assert since == ([*reversed(later), b"this one"] if len(later) < OP_IDS_KEPT - 2 else None)
    assert payload_of(made) == payload_in(b"key", encode_row(b"key", ballot_at(1), 0, made)) == b"payload"


@given(REPEATS, st.lists(OP_IDS, max_size=3), st.lists(OP_IDS, max_size=OP_IDS_KEPT - 2), st.booleans())
@settings(deadline=None, max_examples=examples(200))
def test_a_digest_still_shows_that_an_operation_is_absent(earlier, unchosen, later, is_upgraded) -> None:
    """The base may never have been chosen, and the earlier operations may date from a lower format level."""
    common = _after(b"", range(len(earlier))) if is_upgraded else _with_digest(b"", earlier)
    value = _with_digest(common, later)
    assert reaches_back_to(value, _with_digest(common, unchosen))
    assert names_operation(value, b"this one", common) is False
    assert operations_since(value, last_operations(common, with_digest=True)) == later[::-1]


def test_the_digest_is_a_stored_format() -> None:
    value = _with_digest(b"", (b"%08d" % number for number in range(18)))
    ids = b"".join(b"%08d" % number for number in range(17, 1, -1))
    assert value == bytes([17]) + ids + bytes.fromhex("334dd27bba40ea6d") + b"payload"


@pytest.mark.parametrize("count", [1, 15, 16, 17, 40])
def test_exactly_sixteen_operations_are_remembered(count: int) -> None:
    """Goal: the 16 newest ids are in the value, the one before them is not."""
    ids = [b"op %05d" % number for number in range(count)]
    value = b""
    for op_id in ids:
        value = wrap(b"payload", value, op_id)
    remembered = [op_id for op_id in ids if names_operation(value, op_id)]
    assert remembered == ids[-16:]
    assert newest_operation(value) == ids[-1]
    assert len(value) == 1 + 8 * len(remembered) + len(b"payload")


def test_an_unwritten_register_has_no_payload_and_no_history() -> None:
    """Goal: a register that was never written has no payload and certainly no operation."""
    for value in (b"", NEVER_WRITTEN):
        assert payload_of(value) is None
        assert names_operation(value, b"whatever") is False
        assert newest_operation(value) == b""
        assert payload_of(wrap(b"new", value, b"op-id-01")) == b"new"
    assert decode_row(b"key", None) == NOTHING


def test_an_empty_payload_is_not_a_tombstone() -> None:
    """Goal: an empty payload is a value, a tombstone is none, and both keep the history."""
    empty = wrap(b"", b"", b"op-id-01")
    gone = wrap(None, empty, b"op-id-02")
    assert payload_of(empty) == b""
    assert payload_of(gone) is None
    assert names_operation(gone, b"op-id-01") is True


@given(st.binary(max_size=40), BALLOTS, st.integers(0, 2**63 - 1), st.binary(max_size=80))
@settings(deadline=None, max_examples=examples(100))
def test_an_encoded_row_decodes_to_the_same_ballot_and_value(
    key: bytes, ballot: bytes, side_id: int, value: bytes
) -> None:
    """Goal: a row decodes to what was encoded, with its ballot where scans expect it."""
    row = encode_row(key, ballot, side_id, value)
    assert decode_row(key, row) == Accepted(ballot, value, side_id)
    assert row[BALLOT_SLICE] == ballot


@given(st.binary(min_size=1, max_size=20), st.binary(max_size=40), st.data())
@settings(deadline=None, max_examples=examples(200))
def test_any_flipped_bit_and_any_cut_is_noticed(key: bytes, value: bytes, data: st.DataObject) -> None:
    """Goal: a row with a flipped bit or a missing end raises Corrupt."""
    row = bytearray(encode_row(key, ballot_at(9), 0, value))
    bit = data.draw(st.integers(0, len(row) * 8 - 1))
    cut = data.draw(st.integers(0, len(row) - 1))
    with pytest.raises(Corrupt):
        decode_row(key, bytes(row[:cut]))
    row[bit // 8] ^= 1 << bit % 8
    with pytest.raises(Corrupt):
        decode_row(key, bytes(row))


def test_a_row_under_another_key_is_corrupt() -> None:
    """Goal: a row that is stored under another key raises Corrupt."""
    row = encode_row(b"mine", ballot_at(9), 0, wrap(b"x", b"", b"op-id-01"))
    with pytest.raises(Corrupt, match="does not match its checksum"):
        decode_row(b"yours", row)


def test_rows_of_format_1_stay_readable() -> None:
    """Goal: rows in format 1 stay readable. A change of the format needs a new version number, not a change of this test."""
    row = bytes.fromhex(
        "520cac6701000000000000002a0000000000000001000000010000000000000007016f702d69642d303168656c6c6f"
    )
    accepted = decode_row(b"key", row)
    assert accepted == Accepted(ballot_at(42), wrap(b"hello", b"", b"op-id-01"), 7)
    assert payload_of(accepted.value) == b"hello"


@given(PAYLOADS, BALLOTS, st.integers(0, 2**64 - 1), st.integers(0, 90), st.integers(0, 255))
@settings(deadline=None, max_examples=examples(200))
def test_reading_only_the_payload_agrees_with_decoding_the_whole_row(
    payload: bytes | None, ballot: bytes, side_id: int, at: int, flip: int
) -> None:
    """Goal: `payload_in` returns the same payload as decoding the whole row, and raises Corrupt for the same damage."""
    row = encode_row(b"key", ballot, side_id, wrap(payload, b"", b"op-id-01"))
    assert payload_in(b"key", row) == payload
    odd = bytearray(row)
    odd[at % len(row)] ^= flip
    for damaged in (bytes(odd), row[:at]):
        if damaged != row:
            with pytest.raises(Corrupt):
                payload_in(b"key", damaged)
