"""Encrypts secrets that a peer must be able to read again. All peers derive the key from the cluster key.

So the rows of accounts, and copies of disks, reveal no secret without the cluster key. Passwords and the tokens of
sessions are never needed in clear, and are stored as hashes instead.
"""

from __future__ import annotations

import base64
import hmac
import os
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from peer.errors import Corrupt

LABEL: Final = b"atoll: secrets of accounts, AES-256-GCM, 1"
FORMAT: Final = b"\1"
NONCE_BYTES: Final = 12


def url_text(raw: bytes) -> str:
    """Bytes for an address or a header: base64url without padding."""
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


class Sealer:
    """Seals with AES-256-GCM, under a key that is derived from the cluster key."""

    def __init__(self, cluster_key: bytes) -> None:
        """Derive two keys from the cluster key: one for `seal` and `open`, one for `mark`."""
        self._cipher = AESGCM(HKDF(hashes.SHA256(), 32, salt=None, info=LABEL).derive(cluster_key))
        self.marking = HKDF(hashes.SHA256(), 32, salt=None, info=LABEL + b", marks").derive(cluster_key)

    def seal(self, secret: bytes, about: bytes) -> bytes:
        """Encrypt a secret. `about` names what it belongs to. `open` needs the same value, so a sealed secret cannot be
        moved to another record."""
        nonce = os.urandom(NONCE_BYTES)
        return FORMAT + nonce + self._cipher.encrypt(nonce, secret, about)

    def mark(self, code: str, about: bytes, marking: bytes = b"") -> bytes:
        """Return an HMAC of a code, which is stored in place of the code. Without the cluster key, codes cannot be tried
        against it. `marking`: that of another cluster."""
        return hmac.digest(marking or self.marking, about + b"\0" + code.encode(), "sha256")

    def open(self, sealed: bytes, about: bytes) -> bytes:
        """Decrypt a secret. Raises Corrupt if it was sealed with another key or another `about`, or was changed."""
        nonce, content = sealed[1 : 1 + NONCE_BYTES], sealed[1 + NONCE_BYTES :]
        try:
            if sealed[:1] != FORMAT or len(content) < 16:
                raise InvalidTag
            return self._cipher.decrypt(nonce, content, about)
        except InvalidTag:
            raise Corrupt("a sealed secret does not open with this cluster's key") from None
