"""Asks the kernel for the round trips of a TCP connection, and for the bytes that have moved over it."""

from __future__ import annotations

import socket
import struct
from typing import Final, NamedTuple

_FIELDS: Final = struct.Struct("=68x2I44x2Q12xI")
"""tcpi_rtt, tcpi_rttvar, tcpi_bytes_acked, tcpi_bytes_received and tcpi_min_rtt of Linux' `struct tcp_info`."""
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


def tcp_info(sock: socket.socket) -> TcpInfo:
    """All zeros if the socket is closed, or not TCP."""
    try:
        raw = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _FIELDS.size)
    except OSError:
        return TcpInfo()
    present_us, deviation_us, acknowledged, received, least_us = _FIELDS.unpack(
        raw.ljust(_FIELDS.size, b"\0")
    )
    least_s = 0.0 if least_us == _NOT_MEASURED else least_us / 1e6
    return TcpInfo(present_us / 1e6, deviation_us / 1e6, least_s, acknowledged, received)
