"""Asks the kernel for the round trips and packet size of a TCP connection, and for the bytes that have moved over it."""

import socket
import struct
from typing import Final, NamedTuple

_FIELDS: Final = struct.Struct("=16xI4xI40x2I8xI32x2Q8x2I")
"""Of Linux' `struct tcp_info`: snd_mss, unacked, rtt, rttvar, advmss, bytes_acked, bytes_received, notsent_bytes and
min_rtt."""
_NOT_MEASURED: Final = 0xFFFF_FFFF


class TcpInfo(NamedTuple):
    """0 stands for what the kernel does not tell: the bytes before Linux 4.1, and `least_s` before 4.6."""

    present_s: float = 0.0
    """The present round trip, queues included."""
    deviation_s: float = 0.0
    least_s: float = 0.0
    """The shortest round trip so far."""
    acknowledged: int = 0
    received: int = 0
    segment_bytes: int = 0
    """So many bytes fill a packet in either direction: the larger of the MSS in use and the one offered to the other end."""
    is_delivered: bool = False
    """Whether the other end has acknowledged all that was written."""


def tcp_info(sock: socket.socket) -> TcpInfo:
    """All zeros if the socket is closed, or not TCP."""
    try:
        raw = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _FIELDS.size)
    except OSError, ValueError:  # uvloop raises ValueError for a closed socket
        return TcpInfo()
    mss, in_flight, present_us, deviation_us, offered_mss, acknowledged, received, unsent, least_us = (
        _FIELDS.unpack(raw.ljust(_FIELDS.size, b"\0"))
    )
    return TcpInfo(
        present_s=present_us / 1e6,
        deviation_s=deviation_us / 1e6,
        least_s=0.0 if least_us == _NOT_MEASURED else least_us / 1e6,
        acknowledged=acknowledged,
        received=received,
        segment_bytes=max(mss, offered_mss),
        is_delivered=len(raw) == _FIELDS.size and not in_flight and not unsent,
    )
