"""Objects that are encrypted with a customer-provided key (SSE-C), which no peer stores.

The body is encrypted before it is cut into chunks, and keeps its length. So the layers below hold an ordinary object, whose
ETag is that of the ciphertext. Each object, or each part of one, has an **envelope**:

    envelope      nonce 16 | IV 12 | AES-256-GCM of its checksums as JSON, with the key HMAC-SHA256(key, "sums" | nonce)
    ciphertext    AES-256 in counter mode from counter 0, with the key HMAC-SHA256(key, "data" | nonce)

SSEC-1  Nonces are random, and a body that is sent again gets a new one. So no keystream is used for two texts.
SSEC-2  Nothing stored is the key, its MD5, or a hash of the plain bytes. A key is right if it opens the envelope.
SSEC-3  The bytes of such an object are handed out only to a caller that brings its key, or that asks for `STORED` bytes.
"""

import hmac
import json
import os
from bisect import bisect_right
from collections.abc import Sequence
from enum import Enum
from itertools import accumulate
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, CipherContext
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.ciphers.algorithms import AES256
from cryptography.hazmat.primitives.ciphers.modes import CTR

from atoll.errors import Invalid, KeyNeeded, invalid_argument
from peer.objects.encryption.ciphers import KEY_BYTES, apply

NONCE_BYTES: Final = 16
_IV_BYTES: Final = 12
_BLOCK_BYTES: Final = 16


class CustomerKey:
    """The key that a client sends with a request. Its repr does not show it."""

    __slots__ = ("_key",)

    def __init__(self, key: bytes) -> None:
        assert len(key) == KEY_BYTES
        self._key = key

    def derive(self, label: bytes, nonce: bytes = b"") -> bytes:
        return hmac.digest(self._key, label + nonce, "sha256")

    def envelope(self, sums: dict[str, str] | None = None, nonce: bytes = b"") -> bytes:
        """Return an envelope with these checksums; without `nonce`, with a new one."""
        nonce, iv = nonce or os.urandom(NONCE_BYTES), os.urandom(_IV_BYTES)
        text = json.dumps(sums or {}, separators=(",", ":")).encode()
        return nonce + iv + AESGCM(self.derive(b"sums", nonce)).encrypt(iv, text, None)

    def resealed(self, envelope: bytes, sums: dict[str, str] | None) -> bytes:
        """Return an envelope for the same ciphertext, with other checksums."""
        return self.envelope(sums, envelope[:NONCE_BYTES])

    def sums(self, envelope: bytes) -> dict[str, str] | None:
        """Return the checksums in an envelope; None if it was made with another key."""
        nonce, rest = envelope[:NONCE_BYTES], envelope[NONCE_BYTES:]
        try:
            text = AESGCM(self.derive(b"sums", nonce)).decrypt(rest[:_IV_BYTES], rest[_IV_BYTES:], None)
        except InvalidTag, ValueError:
            return None
        return dict(json.loads(text))

    def stream(self, envelope: bytes, at: int = 0) -> CipherContext:
        """Return the keystream of an object or part from its byte `at` on. It both encrypts and decrypts."""
        block, skipped = divmod(at, _BLOCK_BYTES)
        key = AES256(self.derive(b"data", envelope[:NONCE_BYTES]))
        stream = Cipher(key, CTR(block.to_bytes(_BLOCK_BYTES, "big"))).encryptor()
        stream.update(bytes(skipped))
        return stream


class AsStored(Enum):
    STORED = "stored"


STORED: Final = AsStored.STORED
"""In place of a key: the caller wants the bytes as they are stored, and keeps the envelopes with them."""
type Access = CustomerKey | AsStored | None


def check(envelope: bytes, access: Access) -> None:
    """Raise if the key is missing, wrong or needless for an object or upload with this envelope (SSEC-3)."""
    if access is None and envelope:
        raise KeyNeeded(
            "the object is encrypted with a key of its client (SSE-C), which Atoll does not keep; only an S3 request"
            " that brings this key can use it"
        )
    if isinstance(access, CustomerKey):
        if not envelope:
            raise Invalid("the object is not encrypted with a key of its client (SSE-C); leave the key out")
        if access.sums(envelope) is None:
            raise invalid_argument("the object is encrypted with another key (SSE-C)")


class Keystream:
    """Decrypts any range of one object."""

    def __init__(self, key: CustomerKey, parts: Sequence[tuple[int, bytes]]) -> None:
        """`parts`: size and envelope of each part, or of the object if it was stored whole."""
        self._key = key
        self._envelopes = [envelope for _, envelope in parts]
        self._starts = list(accumulate((size for size, _ in parts), initial=0))

    def apply(self, data: memoryview, at: int) -> None:
        """Decrypt in place the bytes that begin at the object's offset `at`."""
        while data:
            part = bisect_right(self._starts, at) - 1
            size = self._starts[part + 1] - at
            apply(self._key.stream(self._envelopes[part], at - self._starts[part]), data[:size])
            data, at = data[size:], at + size
