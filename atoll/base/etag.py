"""The ETag of bytes stored through the object API. Peers and clients compute it with this code.

    chunk digest   = BLAKE3(chunk), 32 bytes, for each run of `chunk_bytes` bytes of the body
    ETag           = first 32 hex digits of BLAKE3(digest 1 | digest 2 | ...) + "-" + number of chunks
    empty body     = the same without any digest: BLAKE3 of nothing, then "-0"

The digests are also the names of the chunks, so a peer that has stored the chunks need not read the body again. Clients can
tell by the `-n` that the ETag is no MD5 of the body. An object made of parts has another ETag: `etag_of_parts`.
"""

import re
from collections.abc import Iterable, Sequence
from hashlib import md5

from blake3 import blake3

DEFAULT_CHUNK_BYTES = 4 * 1024 * 1024
"""The chunk size of a cluster unless its founder chose another one. GET /v1/cluster tells what a cluster uses."""

_FORM = re.compile(r"[0-9a-f]{32}-(0|[1-9][0-9]*)")


def etag_of_digests(digests: Iterable[bytes]) -> str:
    """The ETag, without quotes, of the body whose chunks have these BLAKE3 digests (32 bytes each), in this order.
    Raises ValueError for digests of another length."""
    names = blake3()
    count = 0
    for digest in digests:
        if len(digest) != 32:
            raise ValueError(f"a chunk digest has 32 bytes, not {len(digest)}")
        names.update(digest)
        count += 1
    return f"{names.hexdigest()[:32]}-{count}"


def etag_of(data: bytes | bytearray | memoryview, chunk_bytes: int = DEFAULT_CHUNK_BYTES) -> str:
    """The ETag, without quotes, of a whole body."""
    if isinstance(data, bytes) and 0 < len(data) <= chunk_bytes:  # as in every put and get of a small object
        return f"{blake3(blake3(data).digest()).hexdigest(16)}-1"
    hasher = EtagHasher(chunk_bytes)
    hasher.update(data)
    return hasher.etag()


def chunks_in(etag: str) -> int | None:
    """The number of chunks of the body with this ETag (without quotes); None if the ETag has another form."""
    match = _FORM.fullmatch(etag)
    return int(match.group(1)) if match else None


def etag_of_parts(etags: Sequence[str]) -> str:
    """The ETag of an object made of parts with these ETags: MD5 over the first 32 hex digits of each, as bytes.

    The number of parts follows with a leading zero, so that clients do not take it for a number of chunks.
    """
    whole = md5(usedforsecurity=False)
    for etag in etags:
        whole.update(bytes.fromhex(etag[:32]))
    return f"{whole.hexdigest()}-0{len(etags)}"


class EtagHasher:
    """Computes the ETag of a body from pieces of any size, in memory that does not grow with the body."""

    __slots__ = ("_chunk", "_chunk_bytes", "_count", "_names", "_room", "size")

    def __init__(self, chunk_bytes: int = DEFAULT_CHUNK_BYTES) -> None:
        """`chunk_bytes` is the cluster's chunk size. Raises ValueError unless it is positive."""
        if chunk_bytes < 1:
            raise ValueError(f"chunk_bytes must be positive, not {chunk_bytes}")
        self._chunk_bytes = chunk_bytes
        self._names = blake3()
        self._chunk = blake3()
        self._room = chunk_bytes  # bytes missing in the present chunk
        self._count = 0
        self.size = 0
        """Bytes seen so far."""

    def update(self, data: bytes | bytearray | memoryview) -> None:
        """Take the next bytes of the body."""
        view = memoryview(data).cast("B")
        self.size += len(view)
        while len(view) >= self._room:
            self._chunk.update(view[: self._room])
            view = view[self._room :]
            self._names.update(self._chunk.digest())
            self._count += 1
            self._chunk.reset()
            self._room = self._chunk_bytes
        if view:
            self._chunk.update(view)
            self._room -= len(view)

    def etag(self) -> str:
        """The ETag, without quotes, of everything seen so far; more may follow."""
        if self._room == self._chunk_bytes:
            return f"{self._names.hexdigest()[:32]}-{self._count}"
        names = self._names.copy()
        names.update(self._chunk.digest())
        return f"{names.hexdigest()[:32]}-{self._count + 1}"


def shown_etag(etag: str) -> str:
    """The ETag as S3 shows it: `-3` for an object in three parts, which is stored as `-03`. Other ETags are unchanged."""
    return re.sub("-0([0-9]+)$", r"-\1", etag) if "-0" in etag else etag
