"""Bodies of objects: cheap to send, different in every chunk, verifiable without a hash.

All bodies share one block of random bytes. The first `STAMP` bytes of every `piece` are replaced by the object's name and
the piece's number. So no two chunks are equal, which the cluster would store only once and make the figures too good, and a
reader can verify every piece.
"""

import random

STAMP = 64
PIECE = 1 << 20


class Bodies:
    """The bodies of one run. They consist of pieces of `piece` bytes: 1 MiB, or the cluster's `chunk_bytes` if that is
    less. So every chunk has a stamp."""

    def __init__(self, seed: str, chunk_bytes: int = 4 << 20) -> None:
        """Make the shared block of random bytes from `seed`, which also begins every stamp."""
        self._seed = seed
        self.piece = min(PIECE, chunk_bytes)
        self._block = memoryview(random.Random(seed).randbytes(self.piece))

    def stamp(self, name: str, number: int) -> bytes:
        """The `STAMP` bytes at the beginning of piece `number` of the object `name`. They are unique as long as the
        seed, the number and the name fit into them."""
        return f"{self._seed} {number} {name}".encode()[:STAMP].ljust(STAMP, b".")

    def small(self, name: str, size: int) -> bytes:
        """The whole body of the object `name`. `size` must be at most `piece`."""
        assert size <= self.piece
        return (self.stamp(name, 0) + self._block[STAMP:size])[:size]

    def parts(self, name: str, size: int) -> list[bytes | memoryview]:
        """A body of any size: for each piece its stamp, then the rest, which is a view of the shared block."""
        parts: list[bytes | memoryview] = []
        for number, start in enumerate(range(0, size, self.piece)):
            length = min(self.piece, size - start)
            parts += (self.stamp(name, number)[:length], self._block[min(STAMP, length) : length])
        return parts

    def span(self, name: str, start: int, length: int) -> bytes:
        """`length` bytes of the object `name` from `start` on, which must lie within the object."""
        first, skip = divmod(start, self.piece)
        numbers = range(first, (start + length - 1) // self.piece + 1)
        return b"".join(self.stamp(name, one) + self._block[STAMP:] for one in numbers)[skip : skip + length]

    def matches(self, name: str, size: int, body: bytes | memoryview) -> bool:
        """Whether `body` is the body of this object, byte for byte."""
        if len(body) != size:
            return False
        view, start = memoryview(body), 0
        for part in self.parts(name, size):
            if view[start : start + len(part)] != part:
                return False
            start += len(part)
        return True
