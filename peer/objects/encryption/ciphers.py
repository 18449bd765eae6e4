"""How the bytes of an encrypted bucket are encrypted.

Each bucket has a key of 32 bytes. For a chunk or a small object with the bytes P, these values are computed:

    salt          first 16 bytes of BLAKE3 keyed with K1, of BLAKE3(P)
    key of P      BLAKE3 keyed with K2, of the salt
    ciphertext    AES-256 in counter mode with the key of P, from counter 0

K1 and K2 are derived from the bucket's key. The salt stands beside the chunk's name in the object's head. The chunk is named
by the hash of its ciphertext, so owners, healing, scrub and garbage collection need no key.

CRYPT-1  **A keystream is never used for two different texts.** It depends on the salt alone, and the salt on the text. Two
    texts of a bucket have the same salt only if 128 bits of a keyed hash collide: with 2^40 chunks, 4 EiB of them, the
    chance is below 2^-48. A random nonce would be no safer, and equal chunks would be stored twice. Buckets share no keys.
CRYPT-2  Equal texts of one bucket have equal ciphertexts, so they are stored as one chunk. A person who reads the disks
    learns which texts are equal and how long they are, but nothing else of them (docs/internals/security.md).
CRYPT-3  The salt authenticates the text: `open` computes it again, and refuses text that does not match. So if a person with
    access to a disk changes the bytes, their name and the head, the result is still not accepted as the object.
"""

from __future__ import annotations

from typing import Final

from blake3 import blake3
from cryptography.hazmat.primitives.ciphers import Cipher, CipherContext
from cryptography.hazmat.primitives.ciphers.algorithms import AES256
from cryptography.hazmat.primitives.ciphers.modes import CTR

from peer.errors import Corrupt
from peer.replication.env import Work as Work
from peer.replication.env import here as here

KEY_BYTES: Final = 32
SALT_BYTES: Final = 16
SLICE_BYTES: Final = 64 * 1024
"""How many bytes are encrypted at a time. They fit into the processor's cache, and other threads can run in between."""
_SALTS: Final = "atoll encryption at rest 1: salts"
_TEXTS: Final = "atoll encryption at rest 1: keys of chunks"
_FIRST: Final = CTR(bytes(16))


class BucketCipher:
    """Encrypts and decrypts with one bucket's key."""

    def __init__(self, key: bytes) -> None:
        """Derive K1 and K2, for salts and for the keys of texts, from the bucket's `key`."""
        assert len(key) == KEY_BYTES
        self._salts = blake3(key, derive_key_context=_SALTS).digest()
        self._texts = blake3(key, derive_key_context=_TEXTS).digest()

    def seal(self, text: memoryview) -> tuple[bytes, bytes]:
        """Encrypt in place. Return the BLAKE3 of the plain bytes, for the object's ETag, and the salt."""
        digest = blake3(text).digest()
        salt = self._salt_of(digest)
        apply(self._keystream(salt), text)
        return digest, salt

    def open(self, sealed: memoryview, salt: bytes) -> None:
        """Decrypt in place. Raises Corrupt if the result does not match the salt (CRYPT-3)."""
        apply(self._keystream(salt), sealed)
        if self._salt_of(blake3(sealed).digest()) != salt:
            raise Corrupt("encrypted bytes cannot be decrypted with the key of their bucket")

    def sealed(self, text: bytes) -> tuple[bytes, bytes]:
        """Encrypt a few bytes. Return the ciphertext and the salt."""
        salt = self._salt_of(blake3(text).digest())
        return self._keystream(salt).update(text), salt

    def opened(self, sealed: bytes, salt: bytes) -> bytes:
        """Return the plain bytes of the ciphertext `sealed`. Raises Corrupt if the result does not match the salt."""
        text = self._keystream(salt).update(sealed)
        if self._salt_of(blake3(text).digest()) != salt:
            raise Corrupt("encrypted bytes cannot be decrypted with the key of their bucket")
        return text

    def _salt_of(self, digest: bytes) -> bytes:
        """Derive the salt by a keyed hash, so equal digests get equal salts."""
        return blake3(digest, key=self._salts).digest()[:SALT_BYTES]

    def _keystream(self, salt: bytes) -> CipherContext:
        """A new AES-256 stream whose key is derived from the salt. It both encrypts and decrypts."""
        return Cipher(AES256(blake3(salt, key=self._texts).digest()), _FIRST).encryptor()


def apply(keystream: CipherContext, data: memoryview) -> None:
    """Encrypt or decrypt `data` in place."""
    for at in range(0, len(data), SLICE_BYTES):
        some = data[at : at + SLICE_BYTES]
        some[:] = keystream.update(some)
