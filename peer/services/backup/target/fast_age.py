"""The age format (age-encryption.org/v1) for one X25519 key, with OpenSSL's primitives.

This exists for speed: the pyrage library needs a thread for each stream, and over twice the CPU to decrypt a small file.
pyrage still handles SSH keys, decrypts large files, and says what is wrong with a file.
"""

import base64
import hmac
import secrets
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

CHUNK_BYTES: Final = 64 << 10
_VERSION: Final = b"age-encryption.org/v1"
_HEADER_BYTES, _NONCE_BYTES, _TAG_BYTES = 168, 16, 16
_SHARE, _WRAPPED_KEY = slice(32, 75), slice(76, 119)
"""Where a header for one X25519 key has these values, in base64."""
_FROM_BECH32: Final = str.maketrans("qpzry9x8gf2tvdw0s3jn54khce6mua7l", "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567")


def key_of(recipient: str) -> X25519PublicKey:
    """Decode a recipient (`age1...`) that pyrage has already validated."""
    return X25519PublicKey.from_public_bytes(_from_bech32(recipient))


class AgeWriter:
    """Encrypts one file with a fresh key. The file is the concatenated output of all `write` calls and of `finish`."""

    def __init__(self, recipient: X25519PublicKey) -> None:
        file_key, nonce = secrets.token_bytes(16), secrets.token_bytes(_NONCE_BYTES)
        self._cipher = ChaCha20Poly1305(_derive(file_key, nonce, b"payload"))
        ephemeral = X25519PrivateKey.generate()
        share = ephemeral.public_key().public_bytes_raw()
        secret = ephemeral.exchange(recipient)  # raises for a point of low order
        wrapped = _wrapping_cipher(secret, share, recipient).encrypt(bytes(12), file_key, None)
        self._sealed = [_header(share, wrapped, file_key), nonce]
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
        nonce = _chunk_nonce(self._chunk_count, is_last=is_last)
        self._chunk_count += 1
        self._sealed.append(self._cipher.encrypt(nonce, chunk, None))

    def _take_output(self) -> bytes:
        sealed, self._sealed = self._sealed, []
        return b"".join(sealed)


class AgeReader:
    """Decrypts small files with one identity (`AGE-SECRET-KEY-1...`) that pyrage has already validated."""

    def __init__(self, identity: str) -> None:
        self._private = X25519PrivateKey.from_private_bytes(_from_bech32(identity))
        self._public = self._private.public_key()

    def open(self, data: bytes) -> bytes | None:
        """Return None unless `data` is an intact file of one chunk, for this key alone."""
        if len(data) > _HEADER_BYTES + _NONCE_BYTES + CHUNK_BYTES + _TAG_BYTES:
            return None
        header, payload = data[:_HEADER_BYTES], data[_HEADER_BYTES:]
        nonce, chunk = payload[:_NONCE_BYTES], payload[_NONCE_BYTES:]
        try:
            share, wrapped = (base64.b64decode(header[place] + b"=") for place in (_SHARE, _WRAPPED_KEY))
            secret = self._private.exchange(X25519PublicKey.from_public_bytes(share))
            file_key = _wrapping_cipher(secret, share, self._public).decrypt(bytes(12), wrapped, None)
            # This checks the header's MAC, and also its syntax, byte for byte.
            if not hmac.compare_digest(header, _header(share, wrapped, file_key)):
                return None
            cipher = ChaCha20Poly1305(_derive(file_key, nonce, b"payload"))
            return cipher.decrypt(_chunk_nonce(0, is_last=True), chunk, None)
        except ValueError, InvalidTag:
            return None


def _chunk_nonce(number: int, *, is_last: bool) -> bytes:
    return number.to_bytes(11, "big") + bytes([is_last])


def _wrapping_cipher(secret: bytes, share: bytes, recipient: X25519PublicKey) -> ChaCha20Poly1305:
    return ChaCha20Poly1305(_derive(secret, share + recipient.public_bytes_raw(), _VERSION + b"/X25519"))


def _header(share: bytes, wrapped: bytes, file_key: bytes) -> bytes:
    header = b"%b\n-> X25519 %b\n%b\n---" % (_VERSION, _base64(share), _base64(wrapped))
    return b"%b %b\n" % (header, _base64(hmac.digest(_derive(file_key, b"", b"header"), header, "sha256")))


def _derive(secret: bytes, salt: bytes, purpose: bytes) -> bytes:
    return HKDF(SHA256(), 32, salt, purpose).derive(secret)


def _base64(data: bytes) -> bytes:
    return base64.b64encode(data).rstrip(b"=")


def _from_bech32(key: str) -> bytes:
    """Decode a key of 32 bytes, without checking its checksum again."""
    digits = key.lower().rpartition("1")[2][:-6].translate(_FROM_BECH32)
    return base64.b32decode(digits + "====")
