"""Asks the kernel for the round trips and packet size of a TCP connection, and for the bytes that have moved over it."""

from __future__ import annotations

import socket
import struct
from typing import Final, NamedTuple

_FIELDS: Final = struct.Struct("=16xI48x2I8xI32x2Q12xI")
"""tcpi_snd_mss, tcpi_rtt, tcpi_rttvar, tcpi_advmss, tcpi_bytes_acked, tcpi_bytes_received and tcpi_min_rtt of Linux'
`struct tcp_info`."""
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


def tcp_info(sock: socket.socket) -> TcpInfo:
    """All zeros if the socket is closed, or not TCP."""
    try:
        raw = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _FIELDS.size)
    except OSError:
        return TcpInfo()
    mss, present_us, deviation_us, offered_mss, acknowledged, received, least_us = _FIELDS.unpack(
        raw.ljust(_FIELDS.size, b"\0")
    )
    least_s = 0.0 if least_us == _NOT_MEASURED else least_us / 1e6
    return TcpInfo(
        present_us / 1e6, deviation_us / 1e6, least_s, acknowledged, received, max(mss, offered_mss)
    )
