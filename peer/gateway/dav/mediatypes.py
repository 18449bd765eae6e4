"""Media types by the extensions of files. Most WebDAV clients send none, or the same one for every file."""

from __future__ import annotations

from functools import cache
from mimetypes import MimeTypes
from typing import Final

from peer.gateway.api.headers import DEFAULT_TYPE

_CORRECTIONS: Final = {
    ".3g2": "video/3gpp2",
    ".3gp": "video/3gpp",
    ".hif": "image/heif",
    ".m4v": "video/mp4",
    ".mkv": "video/x-matroska",
}
"""The types that Python lacks, takes for audio, or calls by another name."""


@cache
def _types() -> dict[str, str]:
    """Python's own table, not the machine's. It is built on first use, because `MimeTypes` loads the machine's, too."""
    return MimeTypes().types_map[True] | _CORRECTIONS


def type_by_name(key: bytes) -> str | None:
    _, dot, extension = key.rpartition(b".")
    return _types().get((dot + extension).decode(errors="replace").lower())


def shown_type(key: bytes, stored: str) -> str:
    """The stored type, unless that is the default of a client that gave none."""
    is_default = stored in ("", DEFAULT_TYPE, "binary/octet-stream")
    return (type_by_name(key) or DEFAULT_TYPE) if is_default else stored
