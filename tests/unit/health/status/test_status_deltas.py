"""A report arrives whole, whichever answers are lost, and is small if little has changed."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import ProtocolError
from peer.health.status.deltas import MAX_BASES, Encoder, decode, digest_of

REPORTS = st.dictionaries(st.text(max_size=3), st.none() | st.binary() | st.lists(st.integers(0, 9)))


@given(st.lists(st.tuples(st.integers(0, 2), REPORTS, st.sampled_from(["arrives", "lost", "restarted"]))))
def test_each_asker_gets_the_present_report(polls) -> None:
    encoder, bases = Encoder(), [b""] * 3
    for asker, report, fate in polls:
        encoder = Encoder() if fate == "restarted" else encoder
        delta = encoder.encode(report, digest_of(bases[asker]))
        if fate != "lost":
            got, bases[asker] = decode(delta, bases[asker])
            assert got == report


def test_an_unchanged_report_is_tiny_and_the_bases_are_bounded() -> None:
    encoder, report = Encoder(), {"fixed": random.randbytes(6000), "clock": 0}
    _, base = decode(encoder.encode(report, digest_of(b"")), b"")
    delta = encoder.encode(report | {"clock": 1}, digest_of(base))
    assert len(delta) < 100
    with pytest.raises(ProtocolError):
        decode(delta, b"another report")
    for clock in range(2 * MAX_BASES):
        encoder.encode(report | {"clock": clock}, digest_of(b""))
    assert len(encoder._sent) == MAX_BASES
