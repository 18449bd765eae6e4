"""Records, in which members describe themselves, and their encoding."""

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.errors import Malformed
from gossip.record import INCARNATION_MAX, RECORD_BYTES, Record, decode_record, encode_record
from tests.support.effort import examples
from tests.support.network.gossip_strategies import junk, largest_record, record, records


@settings(deadline=None, max_examples=examples(150))
@given(records)
def test_an_encoded_record_decodes_to_an_equal_one(original: Record) -> None:
    """Goal: encoding a record loses nothing, and every record fits into a datagram beside a ping."""
    raw = encode_record(original)
    assert decode_record(raw) == original
    assert len(raw) < 700


def test_a_record_with_every_field_at_its_limit_is_below_the_size_limit() -> None:
    """Goal: a record with every field at its limit stays below RECORD_BYTES."""
    raw = encode_record(largest_record(1, incarnation=INCARNATION_MAX))
    assert 600 < len(raw) < 700
    assert len(raw) < RECORD_BYTES


@pytest.mark.parametrize(
    "wrong",
    [
        {"id": "zz"},
        {"id": "ABCDEF0123456789"},
        {"name": ""},
        {"name": "ü" * 40},
        {"host": "h" * 254},
        {"peer_port": 0},
        {"s3_port": 65536},
        {"api_port": True},
        {"boot": -1},
        {"incarnation": INCARNATION_MAX + 1},
        {"version": ""},
        {"format_level": 1.0},
        {"epoch": (1,)},
        {"epoch": (0, 2**63)},
        {"flags": frozenset("abcdefghi")},
        {"flags": frozenset({"f" * 25})},
    ],
)
def test_creating_a_record_with_an_invalid_field_raises_value_error(wrong: dict[str, object]) -> None:
    """Goal: a record with an invalid field raises ValueError when it is created."""
    with pytest.raises(ValueError):
        record(1, **wrong)


def test_records_of_format_level_1_are_decoded_and_encoded_unchanged() -> None:
    """Goal: a record of format level 1 is still decoded, and encoded in the same way."""
    raw = bytes.fromhex(
        "9dc40800000000000000ffa6706565722d31a831302e302e302e31cd1cea"
        "cd1ce8cd1ce90305a5302e312e3001020791a8647261696e696e67"
    )
    expected = record(
        1, id="00000000000000ff", boot=3, incarnation=5, epoch=(2, 7), flags=frozenset({"draining"})
    )
    expected = Record(**{**_facts(expected), "host": "10.0.0.1"})
    assert decode_record(raw) == expected
    assert encode_record(expected) == raw


def _facts(of: Record) -> dict[str, object]:
    return {name: getattr(of, name) for name in Record.__slots__}


def test_fields_of_later_versions_are_ignored() -> None:
    """Goal: additional fields of a later version are ignored."""
    fields = msgpack.unpackb(encode_record(record(4)))
    assert decode_record(msgpack.packb([*fields, {"disks": 3}, "more"])) == record(4)


@settings(deadline=None, max_examples=examples(150))
@given(st.one_of(st.binary(max_size=80), junk.map(msgpack.packb)))
def test_invalid_bytes_raise_malformed(raw: bytes) -> None:
    """Goal: invalid bytes always raise Malformed."""
    with pytest.raises(Malformed):
        decode_record(raw)


@settings(deadline=None, max_examples=examples(150))
@given(junk, st.integers(0, 12))
def test_a_record_with_an_arbitrary_field_decodes_or_raises_malformed(value: object, place: int) -> None:
    """Goal: a record with an arbitrary value in one field is decoded or raises Malformed."""
    good = msgpack.unpackb(encode_record(record(4)))
    good[place] = value
    try:
        assert isinstance(decode_record(msgpack.packb(good)), Record)
    except Malformed:
        pass


def test_a_record_above_the_size_limit_raises_malformed() -> None:
    """Goal: a record above RECORD_BYTES raises Malformed, although later versions may add fields."""
    fields = msgpack.unpackb(encode_record(record(4)))
    with pytest.raises(Malformed):
        decode_record(msgpack.packb([*fields, b"x" * RECORD_BYTES]))
