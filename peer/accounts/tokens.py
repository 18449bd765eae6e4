"""Tokens of sessions and share links: a user's id and random bytes, as text. Rows are keyed by a hash of it."""

from __future__ import annotations

import base64
import binascii
import hashlib
from typing import Final

from peer.objects.callers import ID_BYTES

HASH_BYTES: Final = 16


def row_of(secret: bytes) -> bytes:
    """Return the key of the session or link that has these bytes as its token."""
    return secret[:ID_BYTES] + hashlib.sha256(secret).digest()[:HASH_BYTES]


def row_of_token(token: str, secret_bytes: int) -> bytes | None:
    """The row key for a token with `secret_bytes` random bytes; None if it is malformed. Nothing is looked up."""
    if len(token) != -(-(ID_BYTES + secret_bytes) * 4 // 3):
        return None
    try:
        secret = base64.b64decode(token + "=" * (-len(token) % 4), b"-_", validate=True)
    except (binascii.Error, ValueError):
        return None
    return row_of(secret)
