"""Compresses single chunks with zstd, in buckets that ask for it.

A compressed chunk is one frame, which states its content size. The object's chunk list has both lengths (`layout`).
Encryption, hashing, replication and erasure coding see only the frame. Machines can have different versions of libzstd,
so the same plain bytes can give different frames: a frame is made once, and is afterwards only copied.

PACK-1  A frame is stored only if it is shorter than the chunk by an eighth. So it fits into the chunk's buffer.
PACK-2  Decompression yields at most the length in the chunk list, which is at most the chunk size. That length also
        bounds its buffers, whatever the frame claims.
"""

from __future__ import annotations

import threading
from compression.zstd import ZstdCompressor, ZstdDecompressor, ZstdError, get_frame_info
from typing import Final

from atoll.errors import Corrupt

ZSTD_LEVEL: Final = 1
SAMPLES: Final = 8
SAMPLE_BYTES: Final = 2048


class _PerThread(threading.local):
    """A compressor is slow to make, and compresses one chunk at a time."""

    def __init__(self) -> None:
        self.compressor = ZstdCompressor(level=ZSTD_LEVEL)


_per_thread = _PerThread()


def looks_compressible(chunk: memoryview) -> bool:
    """Whether samples from across the chunk shrink by an eighth. This is fast enough for the event loop."""
    step = max(SAMPLE_BYTES, -(-len(chunk) // SAMPLES))
    return (
        compress_chunk(b"".join(chunk[at : at + SAMPLE_BYTES] for at in range(0, len(chunk), step)))
        is not None
    )


def compress_chunk(plain: bytes | memoryview) -> bytes | None:
    """Compress to a frame. Return None if that saves less than an eighth (PACK-1)."""
    # zstd states the content size in a frame that it gets whole in one call.
    frame = _per_thread.compressor.compress(plain, ZstdCompressor.FLUSH_FRAME)
    return frame if 8 * len(frame) <= 7 * len(plain) else None


def decompress_chunk(frame: bytes | memoryview, length: int, chunk_bytes: int) -> bytes:
    """Return the `length` plain bytes of a frame. Raises Corrupt if it holds anything else (PACK-2)."""
    decompressor = ZstdDecompressor()  # it cannot be used for a second frame
    try:
        # zstd's window is no larger than the size that the frame states.
        if 0 < length <= chunk_bytes and get_frame_info(frame).decompressed_size == length:
            plain = decompressor.decompress(frame, max_length=length)
            if len(plain) == length and decompressor.eof and not decompressor.unused_data:
                return plain
    except ZstdError as error:
        raise Corrupt(f"a compressed chunk cannot be unpacked ({error})") from error
    raise Corrupt("a compressed chunk does not have the length that its object lists")
