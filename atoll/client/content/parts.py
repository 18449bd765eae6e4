"""The sizes of the parts in which a large object is uploaded. The same bytes always give the same parts. No I/O.

The size of a part depends on its number alone, not on the object's size. So a stream of unknown length has the same
parts as a file with the same bytes, an interrupted upload can be recognised by its parts, and the ETag of the object
can be computed from its bytes.
"""

from collections.abc import Iterator
from typing import NamedTuple

from atoll.base.etag import EtagHasher, etag_of_parts
from atoll.client.content.bodies import Bytes
from atoll.errors import Invalid

MIB = 1024 * 1024
SIZES = ((5000, 32 * MIB), (3000, 256 * MIB), (2000, 2304 * MIB))
"""Pairs of a number of parts and the size of each in bytes: 10,000 parts in all, for objects up to 5.2 TiB. The first
parts are small, so that little is sent again after an interruption, and a stream needs little memory."""
RULE = "a1"
"""The name of this table of sizes, which is stored with an object. If the sizes change, the name must change, too."""
PARTS_FROM_BYTES = 64 * MIB
"""Objects up to this size are stored with one request."""


class Cut(NamedTuple):
    """Number, position in the object and size of a part. An object's last part may be shorter."""

    number: int
    start: int
    size: int


def worth_parts(size: int | None) -> bool:
    """Whether a body of this size should be sent in parts. True for None, an unknown size."""
    return size is None or size > PARTS_FROM_BYTES


def part_bytes(number: int) -> int:
    """The size in bytes of the part of this number, counted from 1. An object's last part may be shorter. Raises
    Invalid for a number that no part has."""
    return next(cut.size for cut in cuts() if cut.number == number)


def cuts() -> Iterator[Cut]:
    """All parts that an object can have. Raises Invalid after the last one."""
    number = start = 0
    for count, size in SIZES:
        for _ in range(count):
            number += 1
            yield Cut(number, start, size)
            start += size
    raise Invalid(f"an object has at most {start:,} bytes", code="EntityTooLarge")


def cuts_of(size: int) -> Iterator[Cut]:
    """The parts of an object of `size` bytes; none for 0. Raises Invalid after the last part in SIZES if bytes are
    left."""
    left = size
    for cut in cuts() if size else ():
        yield cut._replace(size=min(cut.size, left))
        left -= cut.size
        if left <= 0:
            return


class PartsHasher:
    """Computes, from an object's bytes, the ETag that it has if it was uploaded in parts of the sizes in SIZES."""

    def __init__(self, chunk_bytes: int) -> None:
        """`chunk_bytes`: the cluster's chunk size, on which the ETag of each part depends."""
        self._chunk_bytes = chunk_bytes
        self._cuts = cuts()
        self._etags: list[str] = []
        self._room = next(self._cuts).size  # bytes missing in the present part
        self._part = EtagHasher(chunk_bytes)

    def update(self, data: Bytes) -> None:
        """Hash the next bytes of the object. Raises Invalid if they go beyond the last part in SIZES."""
        view = memoryview(data).cast("B")
        while view:
            if not self._room:
                self._etags.append(self._part.etag())
                self._part, self._room = EtagHasher(self._chunk_bytes), next(self._cuts).size
            taken = view[: self._room]
            self._part.update(taken)
            self._room -= len(taken)
            view = view[len(taken) :]

    def etag(self) -> str:
        """The ETag of everything seen so far; more may follow."""
        return etag_of_parts([*self._etags, self._part.etag()])
