"""A new root key, and what DIR/root.json and DIR/peer.json have in place of secrets."""

import secrets
from typing import Final

ROOT_OFF: Final = "(off)"
"""Both fields of DIR/root.json while there is no root key. No key can have this id."""
SEALED: Final = "sealed"
"""The entry of DIR/root.json and DIR/peer.json that holds their secrets in an encrypted cluster."""
SECRET_URLS: Final = ("alert", "code_hook", "smtp")
"""The options that may hold a URL with a secret."""
FOUNDING: Final = "founding"
"""The entry of DIR/peer.json with the options that only create a cluster (`peer.runtime.founding`)."""
ROOT_KEY: Final = "the root key"
"""In that entry, the hash of a given root key. It would confirm a guessed secret, so the entry is then sealed."""


def new_root_key() -> tuple[str, str]:
    """A random access key and secret."""
    return "AK" + secrets.token_hex(9).upper(), secrets.token_hex(20)
