"""Noise_NNpsk0_25519_AESGCM_SHA256: the handshake that opens every connection to the peer port.

    -> psk, e        48 bytes + payload
    <- e, ee         48 bytes + payload

Both sides prove that they hold the cluster key (the pre-shared key) and agree on two fresh AES-256-GCM keys, one per
direction. Ephemeral keys give forward secrecy: recorded traffic cannot be decrypted with a cluster key that is stolen
later. A caller without the key cannot make a first message that the responder accepts, and learns only that it was
refused. The first message can be replayed, so the responder acts on nothing before a sealed message under the split
keys has arrived (`hello`).

Source: The Noise Protocol Framework, revision 34, sections 5 (processing rules), 9 (pre-shared keys) and
12 (AESGCM: 32 zero bits, then the counter, big-endian). No I/O here.
"""

import hashlib
import hmac
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from atoll.errors import ProtocolError

PROTOCOL: Final = b"Noise_NNpsk0_25519_AESGCM_SHA256"  # exactly one hash long: it is the first h and ck
TAG_BYTES: Final = 16
KEY_BYTES: Final = 32
FIRST_MESSAGE_BYTES: Final = KEY_BYTES + TAG_BYTES
LAST_NONCE: Final = 2**64 - 2  # 2^64 - 1 is reserved by the specification

Bytes = bytes | bytearray | memoryview


class SealError(ProtocolError):
    """Received bytes do not authenticate under this key at this place in the stream. The connection must be closed."""


class Cipher:
    """One direction of an established connection: an AES-256-GCM key and a counter of messages.

    NOISE-1  A nonce is never used twice. The counter only grows, and is raised before a message is sealed. The
        connection ends before the counter could wrap.
    """

    __slots__ = ("_aead", "_decrypt", "_encrypt", "nonce")

    def __init__(self, key: bytes) -> None:
        """`key` has KEY_BYTES bytes. The counter begins at 0."""
        assert len(key) == KEY_BYTES
        self._aead = AESGCM(key)
        self._encrypt = self._aead.encrypt
        self._decrypt = self._aead.decrypt
        self.nonce = 0

    def _next(self) -> bytes:
        """Return the next nonce, and advance the counter. Raises ProtocolError when all nonces are used up."""
        nonce = self.nonce
        if nonce > LAST_NONCE:  # NOISE-1
            raise ProtocolError("this connection has used up its nonces and must be opened anew")
        self.nonce = nonce + 1
        return nonce.to_bytes(12, "big")

    def seal(self, plain: Bytes, associated: bytes | None = None) -> bytes:
        """Encrypt and authenticate `plain`. The result is TAG_BYTES longer. Advances the nonce; raises ProtocolError if
        none is left."""
        return self._encrypt(self._next(), plain, associated)

    def open(self, sealed: Bytes, associated: bytes | None = None) -> bytes:
        """Decrypt the next message, and advance the nonce. Raises SealError if it does not authenticate."""
        try:
            return self._decrypt(self._next(), sealed, associated)
        except InvalidTag:
            raise SealError("a message on the peer port did not authenticate") from None

    def seal_into(self, plain: memoryview, out: memoryview) -> int:
        """Seal into `out`, and return the sealed length. `out` must be at least TAG_BYTES longer than `plain` and share
        no memory with it.

        Advances the nonce; raises ProtocolError if none is left. Releases the interpreter lock while it works.
        """
        n = len(plain) + TAG_BYTES
        return self._aead.encrypt_into(self._next(), plain, None, out[:n])

    def open_into(self, sealed: memoryview, out: memoryview) -> int:
        """Decrypt the next message into `out`, advance the nonce, and return the plain length. `out` must share no
        memory with `sealed`.

        Raises SealError if it does not authenticate; `out` then holds garbage. Releases the interpreter lock while it
        works.
        """
        n = len(sealed) - TAG_BYTES
        if n < 0:
            raise SealError("a sealed message is shorter than its tag")
        try:
            return self._aead.decrypt_into(self._next(), sealed, None, out[:n])
        except InvalidTag:
            raise SealError("a payload on the peer port did not authenticate") from None


class Handshake:
    """One side of the handshake. The initiator writes, then reads; the responder reads, then writes.

    `ephemeral` (32 private bytes) is for test vectors only. After the handshake `hash` identifies the session.
    """

    def __init__(
        self, *, initiator: bool, key: bytes, prologue: bytes, ephemeral: bytes | None = None
    ) -> None:
        """Begin a handshake with the cluster `key` and a `prologue` that both sides share. Raises ValueError if the key
        does not have KEY_BYTES bytes."""
        if len(key) != KEY_BYTES:
            raise ValueError(f"a cluster key has {KEY_BYTES} bytes, this one {len(key)}")
        self._initiator = initiator
        self._ephemeral = (
            X25519PrivateKey.from_private_bytes(ephemeral) if ephemeral else X25519PrivateKey.generate()
        )
        self._chaining_key = PROTOCOL
        self.hash = PROTOCOL
        self._cipher: Cipher | None = None
        self._mix_hash(prologue)
        self._mix_key_and_hash(key)  # psk0: before the first message's own tokens

    def write_first(self, payload: bytes = b"") -> bytes:
        """The initiator's message, with the tokens psk and e."""
        assert self._initiator
        return self._write_ephemeral() + self._seal(payload)

    def read_first(self, message: Bytes) -> bytes:
        """The responder reads the initiator's message, and gets its payload. Raises SealError if the other side has
        another key or prologue, ProtocolError if the message is too short."""
        assert not self._initiator
        return self._open(self._read_ephemeral(message))

    def write_second(self, payload: bytes = b"") -> bytes:
        """The responder's message, with the tokens e and ee. Raises ProtocolError if the initiator's key is
        degenerate."""
        assert not self._initiator
        public = self._write_ephemeral()
        self._mix_dh()
        return public + self._seal(payload)

    def read_second(self, message: Bytes) -> bytes:
        """The initiator reads the responder's message, and gets its payload. Raises SealError if it does not
        authenticate, ProtocolError if it is too short or its key is degenerate."""
        assert self._initiator
        rest = self._read_ephemeral(message)
        self._mix_dh()
        return self._open(rest)

    def split(self) -> tuple[Cipher, Cipher]:
        """The ciphers (send, receive) for this side. Do not use the handshake afterwards."""
        first, second = _hkdf(self._chaining_key, b"", 2)
        self._chaining_key = b""
        if self._initiator:
            return Cipher(first), Cipher(second)
        return Cipher(second), Cipher(first)

    # -- the symmetric state, section 5.2

    def _mix_hash(self, data: Bytes) -> None:
        """Noise's MixHash: add `data` to the transcript's `hash`."""
        self.hash = hashlib.sha256(self.hash + data).digest()

    def _mix_key(self, material: bytes) -> None:
        """Noise's MixKey: mix `material` into the chaining key, and derive a new cipher for payloads."""
        self._chaining_key, key = _hkdf(self._chaining_key, material, 2)
        self._cipher = Cipher(key)

    def _mix_key_and_hash(self, material: bytes) -> None:
        """Noise's MixKeyAndHash: mix the pre-shared key into the chaining key and `hash`, and derive a new cipher."""
        self._chaining_key, mixed, key = _hkdf(self._chaining_key, material, 3)
        self._mix_hash(mixed)
        self._cipher = Cipher(key)

    def _seal(self, plain: bytes) -> bytes:
        """Noise's EncryptAndHash: encrypt with `hash` as associated data, then add the ciphertext to `hash`."""
        assert self._cipher is not None
        sealed = self._cipher.seal(plain, self.hash)
        self._mix_hash(sealed)
        return sealed

    def _open(self, sealed: Bytes) -> bytes:
        """Noise's DecryptAndHash: decrypt with `hash` as associated data, then add the ciphertext to `hash`. Raises
        SealError."""
        assert self._cipher is not None
        plain = self._cipher.open(sealed, self.hash)
        self._mix_hash(sealed)
        return plain

    # -- tokens; with a pre-shared key, each e is also mixed into the key, section 9.2

    def _write_ephemeral(self) -> bytes:
        """The token e, when writing: mix this side's public key into hash and key, and return it."""
        public = self._ephemeral.public_key().public_bytes_raw()
        self._mix_hash(public)
        self._mix_key(public)
        return public

    def _read_ephemeral(self, message: Bytes) -> Bytes:
        """The token e, when reading: store the other side's public key, mix it into hash and key, and return the rest
        of the message. Raises ProtocolError if the message is too short."""
        if len(message) < FIRST_MESSAGE_BYTES:
            raise ProtocolError("a handshake message is too short")
        public = bytes(message[:KEY_BYTES])
        self._remote = X25519PublicKey.from_public_bytes(public)
        self._mix_hash(public)
        self._mix_key(public)
        return message[KEY_BYTES:]

    def _mix_dh(self) -> None:
        """The token ee: mix the shared secret of both ephemeral keys into the key. Raises ProtocolError for a
        degenerate key."""
        try:
            shared = self._ephemeral.exchange(self._remote)
        except ValueError:  # a low-order point: anyone could compute the shared secret
            raise ProtocolError("the other side sent a degenerate handshake key") from None
        self._mix_key(shared)


def _hkdf(chaining_key: bytes, material: bytes, outputs: int) -> list[bytes]:
    """Derive `outputs` keys of 32 bytes each (HKDF, section 4.3 of the Noise specification)."""
    secret = hmac.digest(chaining_key, material, "sha256")
    found: list[bytes] = []
    block = b""
    for counter in range(1, outputs + 1):
        block = hmac.digest(secret, block + bytes((counter,)), "sha256")
        found.append(block)
    return found
