"""How much a download reads and copies for a slow client, and what it gives to the transport."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.http.outflow import Outflow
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


@pytest.mark.parametrize("extra", [{}, {"sslcontext": object()}], ids=["plain", "TLS"])
def test_a_transport_that_keeps_what_it_is_given_never_sees_a_reused_buffer(extra: dict[str, object]) -> None:
    """Goal: SEND-1. The TLS of asyncio and uvloop keeps its argument for as long as OpenSSL wants to read first."""
    kept: list[bytes | memoryview] = []
    transport = Mock(get_extra_info=extra.get, is_closing=lambda: False, write=kept.append)
    buffer = bytearray(b"mine")
    assert Outflow(transport).offer(memoryview(buffer), tls_bytes=4) == 4
    buffer[:] = b"your"
    assert b"".join(kept) == b"mine"
