"""Which objects have a preview. The peer and the child both read this table."""

import re
import struct
from collections.abc import Mapping
from importlib.util import find_spec
from typing import Final, Literal, NamedTuple

from atoll.base.mediatypes import type_by_name

Size = Literal["small", "large"]
SIZES: Final[tuple[Size, ...]] = ("small", "large")
REQUEST: Final = struct.Struct("!BB?I")
"""To the child: index in KINDS, index in SIZES, whether the object is gzipped, and its length. The object follows."""
PART: Final = struct.Struct("!QI")
"""The offset and length of a part of a video (`excerpts`)."""
ANSWER: Final = struct.Struct("!BI")
"""From the child: the outcome, and the length of what follows: a line of facts, which may be empty, and the preview."""
FACTS: Final = re.compile(rb"\d{1,9}x\d{1,9}( \d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)?")
MADE, UNREADABLE, TOO_LARGE, STOPPED, UNSUPPORTED, IS_HEIF, DECODER_FAILED = range(7)
"""After STOPPED the child ends, because its worker may have left a part of the object unread. With DECODER_FAILED
comes the text of the error in place of a preview."""
PREVIEW_BYTES: Final = 8 << 20


class TooLarge(Exception):
    """Raised by a kind's `make` for content beyond its limits."""


class Unsupported(Exception):
    """Raised by a kind's `make` for a codec that it does not decode."""


class IsHeif(Exception):
    """Raised by `pictures.make` for a HEIC file under another type."""


class Kind(NamedTuple):
    module: str
    """Has `make(data: bytes, size: Size) -> bytes`, and may have `facts(data: bytes) -> bytes`. A worker cannot open
    files, so the module imports all at its top."""
    types: frozenset[str]
    """The objects' types, as `type_of` gives them."""
    sizes: tuple[Size, ...]
    most_bytes: int
    made: Mapping[bytes, str]
    """How a preview begins -> its Content-Type."""
    needs_media: bool = False
    """Whether its decoder comes with the optional extra `media`."""

    def is_installed(self) -> bool:
        """Not cached, so that an installation needs no restart."""
        return not self.needs_media or find_spec("av") is not None


_PICTURE: Final = {b"\xff\xd8": "image/jpeg", b"RIFF": "image/webp"}
HEIF: Final = Kind(
    "peer.gateway.console.previews.heif",
    frozenset(("image/heic", "image/heif")),
    SIZES,
    64 << 20,
    _PICTURE,
    needs_media=True,
)
VIDEO: Final = Kind(
    "peer.gateway.console.previews.videos",
    frozenset(
        f"video/{one}"
        for one in ("mp4", "quicktime", "x-m4v", "3gpp", "3gpp2", "webm", "matroska", "x-matroska")
    ),
    SIZES,
    1 << 63,  # only an excerpt is read
    _PICTURE,
    needs_media=True,
)
KINDS: Final = (
    Kind(
        "peer.gateway.console.previews.pictures",
        frozenset(f"image/{one}" for one in ("jpeg", "jpg", "png", "gif", "webp", "avif", "bmp", "tiff")),
        SIZES,
        64 << 20,
        _PICTURE,
    ),
    Kind(
        "peer.gateway.console.previews.markdown",
        frozenset(("text/markdown", "text/x-markdown")),
        ("large",),
        1 << 20,
        {b"[": "application/json"},
    ),
    HEIF,
    VIDEO,
)

UNKNOWN: Final = frozenset(
    ("", "application/octet-stream", "binary/octet-stream", "application/x-www-form-urlencoded")
)
"""What clients send if they are not told a type."""
_SHOWN_ENDINGS: Final = frozenset((
    "jpeg", "jpg", "png", "gif", "webp", "avif", "bmp", "tiff", "tif", "heic", "heif", "hif", "svg", "pdf",
    "mp3", "m4a", "ogg", "oga", "opus", "flac", "wav", "aac", "mp4", "m4v", "webm", "mov", "ogv", "mkv", "3gp", "3g2",
))  # fmt: skip
"""Only these get a type by their name. Guests name files, too, so HTML must not be among them."""
_OFTEN_MISTYPED: Final = ("heic", "heif", "hif", "3gp", "3g2")
"""Clients that do not know HEIF give it all kinds of types, and some take 3GP for audio."""


def type_of(name: str, content_type: str) -> str:
    """The type as which a file is shown, without parameters: the stored one, or by the name if that says nothing."""
    stored = content_type.partition(";")[0].strip().lower()
    _, dot, ending = name.rpartition(".")
    if not dot or ending.lower() not in _SHOWN_ENDINGS:
        return stored
    is_mistyped = ending.lower() in _OFTEN_MISTYPED and not any(stored in kind.types for kind in KINDS)
    return (type_by_name(name) or stored) if stored in UNKNOWN or is_mistyped else stored


def kind_for(name: str, content_type: str, size: Size) -> Kind | None:
    """The kind that makes a file's preview of this size. It refuses files above its `most_bytes`."""
    is_markdown = name.lower().endswith((".md", ".markdown"))  # clients give these many types
    shown = "text/markdown" if is_markdown else type_of(name, content_type)
    return next((kind for kind in KINDS if shown in kind.types and size in kind.sizes), None)
