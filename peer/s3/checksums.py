"""The checksums that S3 stores for an object, and how they are computed from those of its parts.

Values are base64 everywhere, as clients send them. The name of an `Algorithm`, such as `crc32`, is used in heads, in
headers (`x-amz-checksum-crc32`) and, in capitals, in XML (`ChecksumCRC32`).
"""

from __future__ import annotations

import base64
import hashlib
import re
import zlib
from collections.abc import Callable, Iterable
from functools import cache
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, NamedTuple, Protocol

from peer.base.isal import fast_crc32
from peer.http.digests import from_base64
from peer.s3.errors import S3Error

if TYPE_CHECKING:
    from awscrt import checksums as crc

HEADER_PREFIX = "x-amz-checksum-"
NO_CHECKSUMS = frozenset(HEADER_PREFIX + name for name in ("algorithm", "mode", "type"))
"""Headers that begin like that of a checksum, but contain none."""
FULL_OBJECT = "FULL_OBJECT"
COMPOSITE = "COMPOSITE"
_COPIED_BYTES = 256 * 1024
_LONG_CRC_BYTES = 8192
_WRITTEN = re.compile(r"[A-Za-z0-9+/]+={0,2}(-[0-9]+)?")


@cache
def _library() -> ModuleType:
    """Loaded at the first use, as it takes 4 MiB."""
    return import_module("awscrt.checksums")


class Hasher(Protocol):
    """Has the methods of hashlib's hashers."""

    def update(self, data: bytes | memoryview, /) -> None:
        """Add the next piece of the input."""

    def digest(self) -> bytes:
        """Return the checksum of all pieces, as raw bytes."""


class Crc:
    """A CRC of bytes that arrive piece by piece."""

    def __init__(self, add: Callable[[bytes | memoryview, int], int], size: int) -> None:
        """`add(data, crc)` returns the CRC continued over `data`. `size`: the bytes of a digest."""
        self._add = add
        self._size = size
        self._value = 0

    def update(self, data: bytes | memoryview, /) -> None:
        """Continue the CRC over `data`."""
        self._value = self._add(data, self._value)

    def digest(self) -> bytes:
        """Return the CRC so far, as big-endian bytes."""
        return self._value.to_bytes(self._size, "big")


class XXHash:
    """One of the XXHash family."""

    def __init__(self, new: Callable[[], crc.XXHash]) -> None:
        """`new` makes the awscrt hasher of the wanted variant."""
        self._hash = new()

    def update(self, data: bytes | memoryview, /) -> None:
        """Continue the hash over `data`."""
        for at in range(0, len(data), _COPIED_BYTES):  # it accepts no views, so they are copied in pieces
            self._hash.update(bytes(data[at : at + _COPIED_BYTES]))

    def digest(self) -> bytes:
        """Return the hash so far, as raw bytes."""
        digest: bytes = self._hash.finalize()
        return digest


class Algorithm(NamedTuple):
    """One kind of checksum."""

    name: str
    size: int
    """Bytes of a value."""
    new: Callable[[], Hasher]
    combine: Callable[[int, int, int], int] | None = None
    """Computes the checksum of two joined pieces from that of each, and the length of the second one. Hashes have no such
    function."""
    composite: bool = True
    """Whether an object in parts may have a checksum of its parts' checksums (COMPOSITE)."""

    @property
    def label(self) -> str:
        """The algorithm's name in capitals, for XML and for headers that name an algorithm."""
        return self.name.upper()

    @property
    def header(self) -> str:
        """The name of the header with such a checksum, such as `x-amz-checksum-crc32`."""
        return HEADER_PREFIX + self.name

    @property
    def element(self) -> str:
        """The name of the XML element with such a checksum, such as `ChecksumCRC32`."""
        return f"Checksum{self.label}"

    def type_of(self, asked: str | None) -> str:
        """Return FULL_OBJECT or COMPOSITE for an object in parts: the type that the client `asked` for, by default
        COMPOSITE if the algorithm allows it. Raises S3Error for a type that the algorithm does not have."""
        usual = COMPOSITE if self.composite else FULL_OBJECT
        wanted = asked or usual
        if wanted not in (FULL_OBJECT, COMPOSITE):
            raise S3Error("InvalidRequest", "Value for x-amz-checksum-type header is invalid.")
        if (wanted == COMPOSITE and not self.composite) or (wanted == FULL_OBJECT and self.combine is None):
            raise S3Error(
                "InvalidRequest",
                f"The {wanted} checksum type cannot be used with the {self.label} checksum algorithm.",
            )
        return wanted

    def check_form(self, value: str) -> None:
        """Raise S3Error (InvalidRequest) if a client's checksum has characters that no checksum has."""
        if not _WRITTEN.fullmatch(value):
            raise S3Error("InvalidRequest", f"Value for {self.header} header is invalid.")

    def check(self, value: str) -> str:
        """Return a client's checksum in canonical base64; nothing is compared. Raises as `check_form`, and S3Error
        (BadDigest) unless it is the base64 of `size` bytes."""
        self.check_form(value)
        digest = from_base64(value)
        if len(digest) != self.size:
            raise S3Error("BadDigest", f"Value for {self.header} is invalid.")
        return base64.b64encode(digest).decode()

    def of_parts(self, parts: Iterable[tuple[str, int]], kind: str) -> str:
        """Return the checksum of an object, from those of its parts and their sizes, in order. `kind`: FULL_OBJECT or
        COMPOSITE. A COMPOSITE checksum ends with `-` and the number of parts."""
        if kind == COMPOSITE:
            values = [base64.b64decode(value) for value, _ in parts]
            whole = self.new()
            whole.update(b"".join(values))
            return f"{encoded(whole)}-{len(values)}"
        assert self.combine is not None, "type_of was asked"
        total = 0
        for value, size in parts:
            total = self.combine(total, int.from_bytes(base64.b64decode(value), "big"), size)
        return base64.b64encode(total.to_bytes(self.size, "big")).decode()


def encoded(hasher: Hasher) -> str:
    """Return the hasher's digest in base64."""
    return base64.b64encode(hasher.digest()).decode()


def _crc32(data: bytes | memoryview, value: int) -> int:
    """The default checksum of AWS's clients. On x86, awscrt computes it by tables, six times slower than ISA-L."""
    add = zlib.crc32 if len(data) < _LONG_CRC_BYTES else fast_crc32() or _library().crc32
    return add(data, value)


def _crc(name: str, size: int, *, composite: bool = True) -> Algorithm:
    return Algorithm(
        name,
        size,
        lambda: Crc(_crc32 if name == "crc32" else getattr(_library(), name), size),
        lambda *values: getattr(_library(), f"combine_{name}")(*values),
        composite,
    )


ALGORITHMS = {
    found.name: found
    for found in (
        _crc("crc32", 4),
        _crc("crc32c", 4),
        _crc("crc64nvme", 8, composite=False),
        Algorithm("sha1", 20, lambda: hashlib.sha1(usedforsecurity=False)),
        Algorithm("sha256", 32, hashlib.sha256),
        Algorithm("sha512", 64, hashlib.sha512),
        Algorithm("md5", 16, lambda: hashlib.md5(usedforsecurity=False)),
        Algorithm("xxhash64", 8, lambda: XXHash(_library().XXHash.new_xxhash64)),
        Algorithm("xxhash3", 8, lambda: XXHash(_library().XXHash.new_xxhash3_64)),
        Algorithm("xxhash128", 16, lambda: XXHash(_library().XXHash.new_xxhash3_128)),
    )
}
USUAL = "crc64nvme"
"""Computed if a client sends no checksum."""


def algorithm(name: str) -> Algorithm:
    """Return the algorithm with this name, regardless of capitals. Raises S3Error if there is none."""
    found = ALGORITHMS.get(name.lower())
    if found is not None:
        return found
    raise S3Error(
        "InvalidRequest",
        "Checksum algorithm provided is unsupported. Please try again with any of the valid types:"
        f" [{', '.join(known.label for known in ALGORITHMS.values())}]",
    )


def named_by(headers: Iterable[str]) -> list[Algorithm]:
    """Return the algorithms whose headers are among these names. Raises S3Error for an algorithm that S3 does not have."""
    return [
        algorithm(name[len(HEADER_PREFIX) :])
        for name in map(str.lower, headers)
        if name.startswith(HEADER_PREFIX) and name not in NO_CHECKSUMS
    ]
