"""Where the fragments of one chunk lie in memory while it is encoded or decoded.

    chunk's buffer    header | fragment 0 | ... | fragment k - 1        the chunk itself, and its padding
    parity buffer     header | this peer's own fragment | trailer, sums, to the next page | fragment k | fragment k + 1 ...

Transfers use these places directly. Only this peer's own fragment is laid out as a record, ready to be written to disk.
"""

from peer.base.buffers import PAGE_BYTES, Buffer
from peer.storage.records import TRAILER_BYTES, fragment_sum, pack_trailer, record_bytes


def _pages(size: int) -> int:
    return -(-size // PAGE_BYTES) * PAGE_BYTES


def parity_buffer_bytes(chunk_bytes: int) -> int:
    """The size of a parity buffer. The code 2+2 needs the most: one and a half chunks."""
    return _pages(3 * chunk_bytes // 2) + PAGE_BYTES


def data_place(chunk: Buffer, size: int, index: int) -> memoryview:
    """The place of a data fragment, if each has `size` bytes."""
    return chunk.payload()[index * size : (index + 1) * size]


def parity_place(parity: Buffer, size: int, number: int) -> memoryview:
    """The place of fragment k + `number`."""
    start = record_bytes(size + TRAILER_BYTES, summed=True) + number * size
    return parity.record[start : start + size]


def sum_of(
    fragment: memoryview, name: bytes, k: int, index: int, length: int, *, xxh3: bool = False
) -> bytes:
    """The checksum of a fragment, which also covers its trailer. Releases the GIL."""
    return fragment_sum(fragment, pack_trailer(name, k, index, length), xxh3=xxh3)
