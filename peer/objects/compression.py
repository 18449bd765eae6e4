"""Compresses single chunks with zstd, in buckets that ask for it.

A compressed chunk is one frame, which states its content size. The object's chunk list has both lengths (`layout`).
Encryption, hashing, replication and erasure coding see only the frame. Machines can have different versions of libzstd,
so the same plain bytes can give different frames: a frame is made once, and is afterwards only copied.

PACK-1  A frame is stored only if it is shorter than the chunk by an eighth. So it fits into the chunk's buffer.
PACK-2  Decompression yields at most the length in the chunk list, which is at most the chunk size. That length also
        bounds its buffers, whatever the frame claims.
"""

import threading
from compression.zstd import ZstdCompressor, ZstdDecompressor, ZstdError, get_frame_info
from typing import Final

from atoll.errors import Corrupt

ZSTD_LEVEL: Final = 1
SAMPLES: Final = 8
SAMPLE_BYTES: Final = 2048
STEP_BYTES: Final = (32 + 64 + 256) << 10
"""How much one call decompresses: the first three of the growing blocks in which Python collects the output. A whole chunk
in one call costs a get about 50 % more CPU, for fresh memory. Smaller steps take the interpreter lock more often."""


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


def decompress_chunk(frame: bytes | memoryview, length: int, buffer: memoryview) -> memoryview:
    """Write the `length` plain bytes of a frame to the start of a chunk's `buffer`, and return them. The frame may lie in
    that buffer. Raises Corrupt if it holds anything else (PACK-2)."""
    decompressor, done = ZstdDecompressor(), 0  # a decompressor serves only one frame
    try:
        # zstd's window is no larger than the size that the frame states.
        if 0 < length <= len(buffer) and get_frame_info(frame).decompressed_size == length:
            while step := decompressor.decompress(frame, min(STEP_BYTES, length - done)):
                frame = b""  # the decompressor has copied the rest, so the buffer is free
                buffer[done : done + len(step)] = step
                done += len(step)
                if decompressor.eof:
                    break
    except ZstdError as error:
        raise Corrupt(f"a compressed chunk cannot be unpacked ({error})") from error
    if done != length or not decompressor.eof or decompressor.unused_data:
        raise Corrupt("a compressed chunk does not have the length that its object lists")
    return buffer[:length]
