"""How the bytes of an encrypted bucket are encrypted.

Each bucket has a key of 32 bytes. For a chunk or a small object with the bytes P, these values are computed:

    salt          first 16 bytes of BLAKE3 keyed with K1, of BLAKE3(P)
    key of P      BLAKE3 keyed with K2, of the salt
    ciphertext    AES-256 in counter mode with the key of P, from counter 0

From format level 15 on, chunks are **tagged** instead, so that a range needs only its blocks. The salt is the same, and:

    key of P      BLAKE3 keyed with K3, of the salt and of whether P is a compressed chunk
    ciphertext    AES-256-GCM of each 64 KiB; the nonce has the block's number and whether it is the last one

That is STREAM (Hoang, Reyhanitabar, Rogaway and Vizár, 2015), laid out as in age. The length of P is associated data.

K1 to K3 are derived from the bucket's key. The salt is stored beside the chunk's name in the object's head. The chunk
is named by the hash of its ciphertext, so owners, healing, scrub and garbage collection need no key.

CRYPT-1  **A keystream is never used for two different texts.** Its key depends on the salt, and the salt on the text. Two
    texts of a bucket have the same salt only if 128 bits of a keyed hash collide: with 2^40 chunks, 4 EiB of them, the
    chance is below 2^-48. A random nonce would be no safer, and equal chunks would be stored twice. Buckets share no keys.
CRYPT-2  Equal texts of one bucket have equal ciphertexts, so they are stored as one chunk; or as two, if only one is
    tagged. A person who reads the disks learns which texts are equal and how long they are, but nothing else of them.
CRYPT-3  The salt authenticates the text: `open` computes it again, and refuses text that does not match. So if a person with
    access to a disk changes the bytes, their name and the head, the result is still not accepted as the object.
    A tagged block is accepted only with its salt, at its position, and in a text of its length.
    Heads themselves are not authenticated (docs/internals/security.md).
"""

from typing import Final

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, CipherContext
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.ciphers.algorithms import AES256
from cryptography.hazmat.primitives.ciphers.modes import CTR

from atoll.errors import Corrupt

KEY_BYTES: Final = 32
SALT_BYTES: Final = 16
SLICE_BYTES: Final = 64 * 1024
"""How many bytes are encrypted at a time. They fit into the processor's cache, and other threads can run in between."""
BLOCK_BYTES: Final = 64 * 1024
TAG_BYTES: Final = 16
_TAGGED_BLOCK_BYTES: Final = BLOCK_BYTES + TAG_BYTES
_SALTS: Final = "atoll encryption at rest 1: salts"
_TEXTS: Final = "atoll encryption at rest 1: keys of chunks"
_TAGGED: Final = "atoll encryption at rest 2: keys of tagged chunks"
_FIRST: Final = CTR(bytes(16))


class BucketCipher:
    def __init__(self, key: bytes) -> None:
        assert len(key) == KEY_BYTES
        self._salts = blake3(key, derive_key_context=_SALTS).digest()
        self._texts = blake3(key, derive_key_context=_TEXTS).digest()
        self._tagged = blake3(key, derive_key_context=_TAGGED).digest()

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
        text = self._keystream(salt).update(sealed)
        if self._salt_of(blake3(text).digest()) != salt:
            raise Corrupt("encrypted bytes cannot be decrypted with the key of their bucket")
        return text

    def seal_blocks(self, buffer: memoryview, length: int, compressed: bool = False) -> tuple[bytes, bytes]:
        """Encrypt in place, and return the BLAKE3 of the plain bytes, for the object's ETag, and the salt. `buffer` has
        `tagged_bytes(length)` bytes, and begins with the plaintext."""
        text = buffer[:length]
        digest = blake3(text).digest()
        salt = self._salt_of(digest)
        aead, aad = self._aead(salt, compressed), length.to_bytes(4)
        for at in reversed(range(0, length, BLOCK_BYTES)):  # backwards, because the tags shift each block
            block = aead.encrypt(_nonce(at, length), text[at : at + BLOCK_BYTES], aad)
            offset = tagged_bytes(at)
            buffer[offset : offset + len(block)] = block
        return digest, salt

    def open_blocks(
        self, sealed: memoryview, salt: bytes, length: int, blocks: range, compressed: bool = False
    ) -> None:
        """Decrypt the `blocks` of a text of `length` bytes, as `blocks_for` names them, to the start of `sealed`.
        Raises Corrupt unless `sealed` is exactly these blocks (CRYPT-3)."""
        if not blocks or len(sealed) != tagged_bytes(len(blocks)):
            raise Corrupt("an encrypted chunk does not have the length that its object lists")
        aead, aad = self._aead(salt, compressed), length.to_bytes(4)
        try:
            for at in range(0, len(blocks), BLOCK_BYTES):
                offset, nonce = tagged_bytes(at), _nonce(blocks.start + at, length)
                block = aead.decrypt(nonce, sealed[offset : offset + _TAGGED_BLOCK_BYTES], aad)
                sealed[at : at + len(block)] = block
        except InvalidTag:
            raise Corrupt("encrypted bytes cannot be decrypted with the key of their bucket") from None

    def _aead(self, salt: bytes, compressed: bool) -> AESGCM:
        """`compressed` goes into the key, as the salt omits it. As associated data it would give one nonce two tags."""
        return AESGCM(blake3(salt + bytes((compressed,)), key=self._tagged).digest())

    def _salt_of(self, digest: bytes) -> bytes:
        return blake3(digest, key=self._salts).digest()[:SALT_BYTES]

    def _keystream(self, salt: bytes) -> CipherContext:
        return Cipher(AES256(blake3(salt, key=self._texts).digest()), _FIRST).encryptor()


def tagged_bytes(length: int) -> int:
    """The size of `length` bytes with their tags. For the offset of a block, that is where the block is stored."""
    return length + -(-length // BLOCK_BYTES) * TAG_BYTES


def blocks_for(wanted: range, length: int) -> range:
    """Widen `wanted` to block boundaries, within a plaintext of `length` bytes."""
    first, end = wanted.start // BLOCK_BYTES, -(-wanted.stop // BLOCK_BYTES)
    return range(first * BLOCK_BYTES, min(length, end * BLOCK_BYTES))


def _nonce(offset: int, length: int) -> bytes:
    return (offset // BLOCK_BYTES << 8 | (offset + BLOCK_BYTES >= length)).to_bytes(12)


def apply(keystream: CipherContext, data: memoryview) -> None:
    """Encrypt or decrypt `data` in place."""
    for at in range(0, len(data), SLICE_BYTES):
        piece = data[at : at + SLICE_BYTES]
        piece[:] = keystream.update(piece)
