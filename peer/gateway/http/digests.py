"""Hashes that clients send with a body: Content-MD5 (RFC 1864), SHA-256 in Content-Digest (RFC 9530), and OC-Checksum."""

import base64
import hashlib
import re
from collections.abc import Mapping
from typing import Final

from atoll.errors import Invalid

MD5: Final = "Content-MD5"
SHA256: Final = "Content-Digest"
OWNCLOUD: Final = "OC-Checksum"
_HEX_DIGITS: Final = {"md5": 32, "sha1": 40, "sha256": 64}
_SHA256 = re.compile(r"(?:^|,)\s*sha-256\s*=\s*:([^:]*):\s*(?:[;,]|$)")


class Digest:
    """A hash that a body must have. `header` names the header that gave it."""

    __slots__ = ("_expected", "_hash", "header")

    def __init__(self, header: str, encoded: str, algorithm: str = "") -> None:
        """Raises Invalid unless `encoded` is a base64 hash. Without `algorithm`, `header` (MD5 or SHA256) selects it."""
        self.header = header
        self._hash = hashlib.new(algorithm or ("md5" if header == MD5 else "sha256"), usedforsecurity=False)
        self._expected = from_base64(encoded)
        size = self._hash.digest_size
        if len(self._expected) != size:
            raise Invalid(
                f"{header}: {encoded[:80]!r} is not the base64 of its hash, which has {-(-size // 3) * 4} characters",
                code="InvalidDigest",
            )

    @property
    def encoded(self) -> str:
        """The hash that the client sent, in base64."""
        return base64.b64encode(self._expected).decode()

    def update(self, piece: bytes) -> None:
        self._hash.update(piece)

    def check(self) -> None:
        """Compare the hashes at the end of the body. Raises Invalid (BadDigest) if they differ."""
        if self._hash.digest() != self._expected:
            raise Invalid(
                f"the body does not have the hash in {self.header}; send it again", code="BadDigest"
            )


def from_base64(text: str, altchars: bytes | None = None) -> bytes:
    """Decode base64 from a client; b"" if it is malformed."""
    try:
        return base64.b64decode(text, altchars, validate=True)
    except ValueError:
        return b""


def md5_in(headers: Mapping[str, str]) -> Digest | None:
    """Return the hash in Content-MD5, or None without that header. Raises Invalid if it is malformed."""
    given = headers.get(MD5)
    return None if given is None else Digest(MD5, given)


def sha256_in(headers: Mapping[str, str]) -> Digest | None:
    """Return the SHA-256 in Content-Digest, or None; other algorithms are ignored. Raises Invalid if it is malformed."""
    given = headers.get(SHA256)
    if given is None:
        return None
    match = _SHA256.search(given)
    if match is None and "sha-256" in given:
        raise Invalid(f"{SHA256}: {given[:80]!r} is malformed; write sha-256=:BASE64:", code="InvalidDigest")
    return None if match is None else Digest(SHA256, match[1])


def owncloud_in(headers: Mapping[str, str]) -> Digest | None:
    """Return the first hash in OC-Checksum, as in SHA1:HEX; None without one, or for an unknown algorithm."""
    algorithm, _, given = headers.get(OWNCLOUD, "").lower().partition(" ")[0].partition(":")
    if (digits := _HEX_DIGITS.get(algorithm)) is None:
        return None
    if not re.fullmatch(f"[0-9a-f]{{{digits}}}", given):
        raise Invalid(f"{OWNCLOUD}: give {digits} hex digits, not {given[:80]!r}", code="InvalidDigest")
    return Digest(OWNCLOUD, base64.b64encode(bytes.fromhex(given)).decode(), algorithm)
