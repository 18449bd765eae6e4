"""Shrinks the status reports that peers poll from each other, by compressing each against the previous one. Pure.

A report is packed with msgpack, and compressed with its *base*, the report that the requester already has, as zlib's
dictionary. This is lossless, and 6 KB shrink to about 200 bytes if only clocks and counters have changed.
"""

import zlib
from typing import Final, cast

import msgpack
from blake3 import blake3

from atoll.errors import ProtocolError
from peer.base.reports.report import Report

MAX_REPORT_BYTES: Final = 4 << 20
MAX_BASES: Final = 64
"""A requester whose base has been evicted gets a report that is compressed without a dictionary."""


def digest_of(packed: bytes) -> bytes:
    return blake3(packed).digest(8)


class Encoder:
    """Remembers the reports that it sent last, by digest, as bases for the next ones."""

    def __init__(self) -> None:
        self._sent: dict[bytes, bytes] = {}

    def encode(self, report: Report, base_digest: bytes) -> bytes:
        """`base_digest` is the `digest_of` the packed report that the requester has."""
        packed = msgpack.packb(report)
        compressor = zlib.compressobj(zdict=self._sent.pop(base_digest, b""))
        self._sent[digest_of(packed)] = packed
        if len(self._sent) > MAX_BASES:
            del self._sent[next(iter(self._sent))]
        return compressor.compress(packed) + compressor.flush()


def decode(delta: bytes, base: bytes) -> tuple[Report, bytes]:
    """Return the report and its packed form, which is the next `base`. Raises ProtocolError."""
    decompressor = zlib.decompressobj(zdict=base)
    try:
        packed = decompressor.decompress(delta, MAX_REPORT_BYTES)
        return cast(Report, msgpack.unpackb(packed, strict_map_key=False)), packed
    except (zlib.error, ValueError) as error:
        raise ProtocolError(f"a report cannot be unpacked: {error}") from None
