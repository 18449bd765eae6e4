"""Sends a report as its difference from one that the asker already has. Pure.

A report is packed with msgpack and compressed with the earlier one as zlib's dictionary. So nothing is left out, and of
six kilobytes some two hundred bytes remain if only clocks and counters have changed.
"""

from __future__ import annotations

import zlib
from typing import Final, cast

import msgpack
from blake3 import blake3

from peer.errors import ProtocolError
from peer.reports.report import Report

MAX_REPORT_BYTES: Final = 4 << 20
MAX_BASES: Final = 64
"""An asker whose report has been dropped gets a whole one."""


def digest_of(packed: bytes) -> bytes:
    return blake3(packed).digest(8)


class Encoder:
    """Keeps the reports that were sent last."""

    def __init__(self) -> None:
        self._sent: dict[bytes, bytes] = {}

    def encode(self, report: Report, known: bytes) -> bytes:
        """`known` is the name of the asker's packed report."""
        packed = msgpack.packb(report)
        compressor = zlib.compressobj(zdict=self._sent.pop(known, b""))
        self._sent[digest_of(packed)] = packed
        if len(self._sent) > MAX_BASES:
            del self._sent[next(iter(self._sent))]
        return compressor.compress(packed) + compressor.flush()


def decode(delta: bytes, base: bytes) -> tuple[Report, bytes]:
    """The report, and its packed form, which is the next `base`. Raises ProtocolError."""
    decompressor = zlib.decompressobj(zdict=base)
    try:
        packed = decompressor.decompress(delta, MAX_REPORT_BYTES)
        return cast(Report, msgpack.unpackb(packed, strict_map_key=False)), packed
    except (zlib.error, ValueError) as error:
        raise ProtocolError(f"a report cannot be unpacked: {error}") from None
