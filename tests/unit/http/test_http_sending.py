"""How much a download reads and copies for a slow client."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from peer.http.sending import COPIES_BYTES, FULL_ROUND_BYTES, MIN_ROUND_BYTES, copy_bytes, next_round_bytes


@given(st.lists(st.integers(0, 64 << 20), min_size=1))
def test_rounds_ask_for_little_more_than_the_client_takes(takes: list[int]) -> None:
    asked = FULL_ROUND_BYTES
    for taken in takes:
        sent = min(asked, taken)
        later = next_round_bytes(asked, sent)
        assert max(sent, MIN_ROUND_BYTES) <= later <= max(2 * sent, MIN_ROUND_BYTES)
        assert (later > asked) == (sent == asked), "rounds grow for a client that keeps up, and only for it"
        asked = later


@given(st.lists(st.integers(0, 2 * FULL_ROUND_BYTES), min_size=1, max_size=8))
def test_copies_are_bounded_in_total_however_many_downloads_arrive(sent: list[int]) -> None:
    copied = 0
    for transfers, sent_bytes in enumerate(sent * 200, 1):
        allowed = copy_bytes(sent_bytes, copied, transfers)
        assert 0 <= allowed <= COPIES_BYTES // transfers
        copied += allowed
    assert copied <= COPIES_BYTES


def test_a_short_round_is_filled_up_while_there_is_room() -> None:
    assert copy_bytes(1000, 0, 1) == FULL_ROUND_BYTES - 1000
    assert copy_bytes(FULL_ROUND_BYTES, 0, 1) == 0
