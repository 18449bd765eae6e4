"""Tokens of sessions and links: a user id and random bytes, in base64. Row keys contain only the id and a hash."""

import base64
import binascii
import hashlib
from typing import Final

from peer.objects.callers import ID_BYTES

HASH_BYTES: Final = 16


def secret_row_key(secret: bytes) -> bytes:
    return secret[:ID_BYTES] + hashlib.sha256(secret).digest()[:HASH_BYTES]


def token_row_key(token: str, secret_bytes: int) -> bytes | None:
    """The row key for a token with `secret_bytes` random bytes; None if it is malformed. Nothing is looked up."""
    if len(token) != -(-(ID_BYTES + secret_bytes) * 4 // 3):
        return None
    try:
        secret = base64.b64decode(token + "=" * (-len(token) % 4), b"-_", validate=True)
    except binascii.Error, ValueError:
        return None
    return secret_row_key(secret)
