"""How much a download reads and copies for a slow client, and what it gives to the transport."""

from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.base.tcpinfo import TcpInfo
from peer.gateway.http.bodies import MAX_QUEUED_BYTES, Transfers
from peer.gateway.http.limits import HttpLimits
from peer.gateway.http.outflow import Outflow
from peer.gateway.http.sending import (
    COPIES_BYTES,
    FULL_ROUND_BYTES,
    MIN_ROUND_BYTES,
    copy_bytes,
    next_round_bytes,
)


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
    assert copy_bytes(1000, 0, 2000) == 0


@pytest.mark.parametrize("extra", [{}, {"sslcontext": object()}], ids=["plain", "TLS"])
def test_a_transport_that_keeps_what_it_is_given_never_sees_a_reused_buffer(extra: dict[str, object]) -> None:
    """Goal: SEND-1. The TLS of asyncio and uvloop keeps its argument for as long as OpenSSL wants to read first."""
    kept: list[bytes | memoryview] = []
    transport = Mock(get_extra_info=extra.get, is_closing=lambda: False, write=kept.append)
    buffer = bytearray(b"mine")
    assert Outflow(transport).offer(memoryview(buffer), tls_bytes=4) == 4
    buffer[:] = b"your"
    assert b"".join(kept) == b"mine"


@pytest.mark.parametrize("for_zip", [False, True], ids=["crowd", "zip"])
@pytest.mark.parametrize(
    ("accepted_kib", "silent_s", "is_cut"),
    [(4, 4, False), (4, 6, True), (128, 9, False), (128, 11, True), (10**6, 19, False), (10**6, 21, True)],
)
def test_a_client_has_time_to_read_what_it_has_accepted_before_others_get_its_memory(
    monkeypatch: pytest.MonkeyPatch, for_zip: bool, accepted_kib: int, silent_s: int, is_cut: bool
) -> None:
    """At 15 KiB/s, a client needs 9 s to empty a receive buffer of 128 KiB. Its system acknowledges nothing meanwhile."""
    monkeypatch.setattr(
        "peer.gateway.http.outflow.tcp_info", lambda _: TcpInfo(acknowledged=accepted_kib * 1024)
    )
    monkeypatch.setattr("peer.gateway.http.bodies.time", Mock(monotonic=lambda: silent_s))
    transport = Mock(
        get_extra_info={}.get, is_closing=lambda: False, get_write_buffer_size=lambda: MAX_QUEUED_BYTES + 1
    )
    outflow, transfers = Outflow(transport), Transfers(Mock(), Mock(idle_bodies=0), HttpLimits())
    transfers.outflows = [outflow]
    outflow.pause()
    outflow.stalled_s(0)
    if for_zip:
        transfers.cut_if_stalled(outflow)
    else:
        transfers.cut_idle()
    assert transport.abort.called == is_cut
