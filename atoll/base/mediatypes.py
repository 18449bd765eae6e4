"""Media types by the extensions of files."""

from functools import cache
from mimetypes import MimeTypes
from typing import Final

CORRECTIONS: Final = {
    # Python lacks these, takes them for audio, or has names that browsers do not know.
    ".3g2": "video/3gpp2", ".3gp": "video/3gpp", ".hif": "image/heif", ".m4v": "video/mp4", ".mkv": "video/x-matroska",
    ".oga": "audio/ogg", ".opus": "audio/ogg", ".wav": "audio/wav",
    # The tables of some systems have these wrong, and websites need them.
    ".js": "text/javascript", ".mjs": "text/javascript", ".wasm": "application/wasm", ".woff": "font/woff",
    ".woff2": "font/woff2", ".ttf": "font/ttf", ".otf": "font/otf", ".webp": "image/webp", ".avif": "image/avif",
}  # fmt: skip


def type_by_name(name: str) -> str | None:
    """The type in Python's own table, which unlike the machine's is the same on all peers."""
    _, dot, extension = name.rpartition(".")
    return _types().get(dot + extension.lower())


@cache
def _types() -> dict[str, str]:
    """Built on first use, because `MimeTypes` loads the machine's table, too."""
    return MimeTypes().types_map[True] | CORRECTIONS
