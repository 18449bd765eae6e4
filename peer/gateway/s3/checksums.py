"""The checksums that S3 stores for an object, and how they are computed from those of its parts.

Values are base64 everywhere, as clients send them. The name of an `Algorithm`, such as `crc32`, is used in heads, in
headers (`x-amz-checksum-crc32`) and, in capitals, in XML (`ChecksumCRC32`).
"""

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
from peer.gateway.http.digests import from_base64
from peer.gateway.s3.errors import S3Error

if TYPE_CHECKING:
    from awscrt import checksums as crc

HEADER_PREFIX = "x-amz-checksum-"
CONTROL_HEADERS = frozenset(HEADER_PREFIX + name for name in ("algorithm", "mode", "type"))
"""Headers that have the checksum prefix, but contain no checksum."""
FULL_OBJECT = "FULL_OBJECT"
COMPOSITE = "COMPOSITE"
_SLICE_BYTES = 256 * 1024
_LONG_CRC_BYTES = 8192
_CHECKSUM_SYNTAX = re.compile(r"[A-Za-z0-9+/]+={0,2}(-[0-9]+)?")


@cache
def _awscrt() -> ModuleType:
    """Imported on first use, because it takes 4 MiB."""
    return import_module("awscrt.checksums")


class Hasher(Protocol):
    """The part of hashlib's interface that is used here."""

    def update(self, data: bytes | memoryview, /) -> None:
        """Add the next piece of the input."""

    def digest(self) -> bytes:
        """Return the checksum as raw bytes."""


class Crc:
    """An incremental CRC."""

    def __init__(self, add: Callable[[bytes | memoryview, int], int], size: int) -> None:
        """`add(data, crc)` returns the CRC continued over `data`. `size` is the digest's length in bytes."""
        self._add = add
        self._size = size
        self._value = 0

    def update(self, data: bytes | memoryview, /) -> None:
        self._value = self._add(data, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._size, "big")


class XXHash:
    """Adapts one of awscrt's XXHash variants to `Hasher`."""

    def __init__(self, new: Callable[[], crc.XXHash]) -> None:
        self._hash = new()

    def update(self, data: bytes | memoryview, /) -> None:
        for at in range(0, len(data), _SLICE_BYTES):  # awscrt accepts no memoryview, so copy in slices
            self._hash.update(bytes(data[at : at + _SLICE_BYTES]))

    def digest(self) -> bytes:
        digest: bytes = self._hash.finalize()
        return digest


class Algorithm(NamedTuple):
    """One kind of checksum."""

    name: str
    size: int
    """The digest's length in bytes."""
    new: Callable[[], Hasher]
    combine: Callable[[int, int, int], int] | None = None
    """Computes the CRC of a concatenation from both CRCs and the second piece's length. None for hashes."""
    composite: bool = True
    """Whether a multipart object may have a checksum of its parts' checksums (COMPOSITE)."""

    @property
    def label(self) -> str:
        return self.name.upper()

    @property
    def header(self) -> str:
        return HEADER_PREFIX + self.name

    @property
    def element(self) -> str:
        return f"Checksum{self.label}"

    def type_of(self, requested: str | None) -> str:
        """Return a multipart object's checksum type, by default COMPOSITE if possible. Raises S3Error if unsupported."""
        default = COMPOSITE if self.composite else FULL_OBJECT
        kind = requested or default
        if kind not in (FULL_OBJECT, COMPOSITE):
            raise S3Error("InvalidRequest", "Value for x-amz-checksum-type header is invalid.")
        if (kind == COMPOSITE and not self.composite) or (kind == FULL_OBJECT and self.combine is None):
            raise S3Error(
                "InvalidRequest",
                f"The {kind} checksum type cannot be used with the {self.label} checksum algorithm.",
            )
        return kind

    def check_form(self, value: str) -> None:
        """Raise S3Error (InvalidRequest) if a client's checksum has characters that no checksum has."""
        if not _CHECKSUM_SYNTAX.fullmatch(value):
            raise S3Error("InvalidRequest", f"Value for {self.header} header is invalid.")

    def check(self, value: str) -> str:
        """Validate a client's checksum and return it in canonical base64. Raises S3Error if it is malformed."""
        self.check_form(value)
        digest = from_base64(value)
        if len(digest) != self.size:
            raise S3Error("BadDigest", f"Value for {self.header} is invalid.")
        return base64.b64encode(digest).decode()

    def of_parts(self, parts: Iterable[tuple[str, int]], kind: str) -> str:
        """Compute an object's checksum from its parts' (checksum, size). A COMPOSITE one ends in `-` and the part count."""
        if kind == COMPOSITE:
            values = [base64.b64decode(value) for value, _ in parts]
            hasher = self.new()
            hasher.update(b"".join(values))
            return f"{encoded(hasher)}-{len(values)}"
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
    add = zlib.crc32 if len(data) < _LONG_CRC_BYTES else fast_crc32() or _awscrt().crc32
    return add(data, value)


def _crc(name: str, size: int, *, composite: bool = True) -> Algorithm:
    return Algorithm(
        name,
        size,
        lambda: Crc(_crc32 if name == "crc32" else getattr(_awscrt(), name), size),
        lambda *values: getattr(_awscrt(), f"combine_{name}")(*values),
        composite,
    )


ALGORITHMS = {
    entry.name: entry
    for entry in (
        _crc("crc32", 4),
        _crc("crc32c", 4),
        _crc("crc64nvme", 8, composite=False),
        Algorithm("sha1", 20, lambda: hashlib.sha1(usedforsecurity=False)),
        Algorithm("sha256", 32, hashlib.sha256),
        Algorithm("sha512", 64, hashlib.sha512),
        Algorithm("md5", 16, lambda: hashlib.md5(usedforsecurity=False)),
        Algorithm("xxhash64", 8, lambda: XXHash(_awscrt().XXHash.new_xxhash64)),
        Algorithm("xxhash3", 8, lambda: XXHash(_awscrt().XXHash.new_xxhash3_64)),
        Algorithm("xxhash128", 16, lambda: XXHash(_awscrt().XXHash.new_xxhash3_128)),
    )
}
DEFAULT_ALGORITHM = "crc64nvme"
"""Computed if a client sends no checksum."""


def algorithm(name: str) -> Algorithm:
    """Look up an algorithm, ignoring case. Raises S3Error if it is unknown."""
    entry = ALGORITHMS.get(name.lower())
    if entry is not None:
        return entry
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
        if name.startswith(HEADER_PREFIX) and name not in CONTROL_HEADERS
    ]
