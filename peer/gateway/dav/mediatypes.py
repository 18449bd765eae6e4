"""Media types by the extensions of files. Most WebDAV clients send none, or the same one for every file."""

from atoll.base.mediatypes import type_by_name
from peer.gateway.api.headers import DEFAULT_TYPE


def type_by_key(key: bytes) -> str | None:
    return type_by_name(key.decode(errors="replace"))


def shown_type(key: bytes, stored: str) -> str:
    """The stored type, unless that is the default of a client that gave none."""
    is_default = stored in ("", DEFAULT_TYPE, "binary/octet-stream")
    return (type_by_key(key) or DEFAULT_TYPE) if is_default else stored
