"""Compresses single chunks with zstd, in buckets that ask for it.

A compressed chunk is one frame, which states its content size. The object's chunk list has both lengths (`layout`).
Encryption, hashing, replication and erasure coding see only the frame.

PACK-1  A frame is stored only if it is shorter than the chunk by an eighth. So it fits into the chunk's buffer.
PACK-2  Decompression allocates only the length in the chunk list, at most the chunk size, whatever the frame claims.
"""

from __future__ import annotations

import threading
from typing import Final

from zstandard import ZstdCompressor, ZstdDecompressor, ZstdError, frame_content_size

from atoll.errors import Corrupt

ZSTD_LEVEL: Final = 1
SAMPLES: Final = 8
SAMPLE_BYTES: Final = 2048


class _Contexts(threading.local):
    """zstd's contexts are not thread-safe, and slow to make."""

    def __init__(self) -> None:
        self.compressor = ZstdCompressor(level=ZSTD_LEVEL, write_content_size=True)
        self.decompressor = ZstdDecompressor()


_contexts = _Contexts()


def looks_compressible(chunk: memoryview) -> bool:
    """Whether samples from across the chunk shrink by an eighth. This is fast enough for the event loop."""
    step = max(SAMPLE_BYTES, -(-len(chunk) // SAMPLES))
    return (
        compress_chunk(b"".join(chunk[at : at + SAMPLE_BYTES] for at in range(0, len(chunk), step)))
        is not None
    )


def compress_chunk(plain: bytes | memoryview) -> bytes | None:
    """Compress to a frame. Return None if that saves less than an eighth (PACK-1)."""
    frame = _contexts.compressor.compress(plain)
    return frame if 8 * len(frame) <= 7 * len(plain) else None


def decompress_chunk(frame: bytes | memoryview, length: int, chunk_bytes: int) -> bytes:
    """Return the `length` plain bytes of a frame. Raises Corrupt if it holds anything else (PACK-2)."""
    try:
        # zstd allocates the size that the frame states, and fails if the content has another.
        if 0 < length <= chunk_bytes and frame_content_size(frame) == length:
            return _contexts.decompressor.decompress(frame, allow_extra_data=False)
    except ZstdError as error:
        raise Corrupt(f"a compressed chunk cannot be unpacked ({error})") from error
    raise Corrupt("a compressed chunk does not have the length that its object lists")
