"""A new root key, and what DIR/root.json says while there is none."""

import secrets
from typing import Final

ROOT_OFF: Final = "(off)"
"""Both fields of that file. No key can have this id."""
SEALED = "sealed"
"""The entry of DIR/root.json and DIR/peer.json that holds their secrets in an encrypted cluster."""


def new_root_key() -> tuple[str, str]:
    """A random access key and secret."""
    return "AK" + secrets.token_hex(9).upper(), secrets.token_hex(20)
