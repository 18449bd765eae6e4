"""Encrypts secrets that a peer must be able to read again. All peers derive the key from the cluster key.

So the rows of accounts, and copies of disks, reveal no secret without the cluster key. Passwords and the tokens of
sessions are never needed in clear, and are stored as hashes instead.
"""

import base64
import hmac
import os
from collections.abc import Sequence
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from atoll.errors import Corrupt
from ring.epoch import KEY_FINGERPRINT_BYTES

LABEL: Final = b"atoll: secrets of accounts, AES-256-GCM, 1"
FORMAT: Final = b"\1"
NONCE_BYTES: Final = 12


def url_text(raw: bytes) -> str:
    """Bytes for an address or a header: base64url without padding."""
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


def fingerprint_of(cluster_key: bytes) -> bytes:
    """A few bytes that identify a cluster key, and reveal nothing else about it."""
    return _derived(cluster_key, b", fingerprint")[:KEY_FINGERPRINT_BYTES]


def _derived(cluster_key: bytes, purpose: bytes = b"") -> bytes:
    return HKDF(hashes.SHA256(), 32, salt=None, info=LABEL + purpose).derive(cluster_key)


class Sealer:
    """Seals with AES-256-GCM, under a key that is derived from the cluster key."""

    def __init__(self, cluster_key: bytes) -> None:
        self.use(cluster_key, ())

    def use(self, cluster_key: bytes, former: Sequence[bytes]) -> None:
        """Derive the keys for `seal` and `mark` from this cluster key. `former`: those before it, the oldest first."""
        self.fingerprint = fingerprint_of(cluster_key)
        self._ciphers = [AESGCM(_derived(key)) for key in (cluster_key, *reversed(former))]
        self.marking = _derived(cluster_key, b", marks")
        self.first_marking = _derived(former[0], b", marks") if former else self.marking
        """The HMAC key for stored marks that name none of their own. They cannot be recomputed, so it never changes."""

    def seal(self, secret: bytes, about: bytes) -> bytes:
        """Encrypt a secret. `about` is the associated data, so that a sealed secret cannot be moved to another record."""
        nonce = os.urandom(NONCE_BYTES)
        return FORMAT + nonce + self._ciphers[0].encrypt(nonce, secret, about)

    def mark(self, code: str, about: bytes, marking: bytes = b"") -> bytes:
        """Return an HMAC to store in place of a code, so that guessing offline needs the cluster key. `marking`: the
        HMAC key of another cluster or an earlier cluster key. Without it, a key rotation invalidates the mark."""
        return hmac.digest(marking or self.marking, about + b"\0" + code.encode(), "sha256")

    def lasting_mark(self, text: str, about: bytes) -> bytes:
        """A `mark` that stays the same when the cluster key is replaced."""
        return self.mark(text, about, self.first_marking)

    def open(self, sealed: bytes, about: bytes) -> bytes:
        """Decrypt a stored secret with the current or a former key (CKEY-2). Raises Corrupt if authentication fails."""
        return _decrypt(self._ciphers, sealed, about)

    def open_token(self, sealed: bytes, about: bytes) -> bytes:
        """Like `open`, for what a client sends. Former keys are not accepted: whoever has one could forge tokens."""
        return _decrypt(self._ciphers[:1], sealed, about)

    def resealed(self, sealed: bytes, about: bytes) -> bytes:
        """The secret, sealed with the key in use; `sealed` itself if it is. Raises as `open`."""
        try:
            self.open_token(sealed, about)
        except Corrupt:
            return self.seal(self.open(sealed, about), about)
        return sealed


def _decrypt(ciphers: Sequence[AESGCM], sealed: bytes, about: bytes) -> bytes:
    nonce, content = sealed[1 : 1 + NONCE_BYTES], sealed[1 + NONCE_BYTES :]
    if sealed[:1] == FORMAT and len(content) >= 16:
        for cipher in ciphers:
            try:
                return cipher.decrypt(nonce, content, about)
            except InvalidTag:
                continue
    raise Corrupt("a sealed secret does not open with this cluster's key")
