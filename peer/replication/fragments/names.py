"""The name of a fragment: k u8 | index u8 | the name of its chunk. So the rows of one seat lie together."""

from ring.code import MAX_DATA, MAX_PARITY

COPY = (1, 0)
"""Stands for a whole copy among (k, index) pairs."""
ALL_SEATS = tuple((k, index) for k in range(2, MAX_DATA + 1) for index in range(k + min(k, MAX_PARITY)))
"""The (k, index) of the fragments of all codes."""


def fragment_name(k: int, index: int, chunk_name: bytes) -> bytes:
    """The name under which `ChunkStore.fragments` keeps a fragment."""
    return bytes((k, index)) + chunk_name


def split_fragment(name: bytes) -> tuple[int, int, bytes]:
    """Split a fragment's name into (k, index, chunk name)."""
    return name[0], name[1], name[2:]
