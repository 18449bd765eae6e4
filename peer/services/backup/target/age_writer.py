"""Encrypts a file in the age format (age-encryption.org/v1) to one X25519 public key, with OpenSSL's primitives.

This exists for speed: the pyrage library needs about four times the CPU, and a thread for each stream. pyrage still does
all decryption, and the encryption to SSH keys.
"""

from __future__ import annotations

import base64
import hmac
import secrets
from typing import Final

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

CHUNK_BYTES: Final = 64 << 10
_VERSION: Final = b"age-encryption.org/v1"
_FROM_BECH32: Final = str.maketrans("qpzry9x8gf2tvdw0s3jn54khce6mua7l", "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567")


def key_of(recipient: str) -> X25519PublicKey:
    """Decode a recipient (`age1...`) that pyrage has already validated. Its Bech32 checksum is not checked again."""
    digits = recipient.removeprefix("age1")[:-6].translate(_FROM_BECH32)
    return X25519PublicKey.from_public_bytes(base64.b32decode(digits + "===="))


class AgeWriter:
    """Encrypts one file with a fresh key. The file is the concatenated output of all `write` calls and of `finish`."""

    def __init__(self, recipient: X25519PublicKey) -> None:
        file_key, nonce = secrets.token_bytes(16), secrets.token_bytes(16)
        self._cipher = ChaCha20Poly1305(_derive(file_key, nonce, b"payload"))
        self._sealed = [_header(recipient, file_key), nonce]
        self._chunk_count = 0
        self._pending = b""
        """Up to a full chunk is held back: the last chunk is flagged, and may be empty only in an empty file."""

    def write(self, data: bytes | memoryview) -> bytes:
        free_bytes = CHUNK_BYTES - len(self._pending)
        chunk: bytes | memoryview = self._pending + data[:free_bytes]
        for offset in range(free_bytes, len(data), CHUNK_BYTES):
            self._seal(chunk, is_last=False)
            chunk = data[offset : offset + CHUNK_BYTES]
        self._pending = bytes(chunk)
        return self._take_output()

    def finish(self) -> bytes:
        self._seal(self._pending, is_last=True)
        return self._take_output()

    def _seal(self, chunk: bytes | memoryview, *, is_last: bool) -> None:
        nonce = self._chunk_count.to_bytes(11, "big") + bytes([is_last])
        self._chunk_count += 1
        self._sealed.append(self._cipher.encrypt(nonce, chunk, None))

    def _take_output(self) -> bytes:
        sealed, self._sealed = self._sealed, []
        return b"".join(sealed)


def _header(recipient: X25519PublicKey, file_key: bytes) -> bytes:
    ephemeral = X25519PrivateKey.generate()
    share = ephemeral.public_key().public_bytes_raw()
    secret = ephemeral.exchange(recipient)  # raises for a point of low order
    wrapping_key = _derive(secret, share + recipient.public_bytes_raw(), _VERSION + b"/X25519")
    wrapped = ChaCha20Poly1305(wrapping_key).encrypt(bytes(12), file_key, None)
    header = b"%b\n-> X25519 %b\n%b\n---" % (_VERSION, _base64(share), _base64(wrapped))
    return b"%b %b\n" % (header, _base64(hmac.digest(_derive(file_key, b"", b"header"), header, "sha256")))


def _derive(secret: bytes, salt: bytes, purpose: bytes) -> bytes:
    return HKDF(SHA256(), 32, salt, purpose).derive(secret)


def _base64(data: bytes) -> bytes:
    return base64.b64encode(data).rstrip(b"=")
