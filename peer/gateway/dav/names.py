"""File names for the segments of keys. A segment of a folder ends with its slash.

A segment that is no file name is listed under an alias, `~CHECKSUM~text`, where `=XX` stands for a character.

DAVNAME-1  Different segments have different names, and each name leads back to its segment. The checksum keeps the names
    that people choose from being read as aliases.
"""

import hashlib
import re
from typing import Final
from unicodedata import normalize
from urllib.parse import quote

MAX_NAME: Final = 255
"""In UTF-16 units, as on Windows. An alias also fits into as many bytes."""
_ESCAPED: Final = re.compile(rb'[\x00-\x1f"*:<>?\\|=]|[. ]\Z')
_NOT_ON_WINDOWS: Final = re.compile(
    rb'[\x00-\x1f"*:<>?\\|]|[. ]\Z|\A(?:con|prn|aux|nul|com[1-9]|lpt[1-9])(?:\.|\Z)', re.IGNORECASE
)
_ALIAS: Final = re.compile(rb"~[0-9a-f]{8}~(.*)")
_SHORTENED: Final = re.compile(rb"~[0-9a-f]{24}~(.{61,192})~(?:\.\w+)?")
_EXTENSION: Final = re.compile(rb"\.\w{1,10}\Z")


def name_of(segment: bytes, *, windows: bool = False, in_bytes: bool = False) -> bytes:
    """The name under which a segment is listed."""
    name = segment.removesuffix(b"/")
    needs_alias = (
        name in (b"", b".", b"..")
        or b"\0" in name
        or (len(name) > MAX_NAME and (in_bytes or len(name.decode().encode("utf-16-le")) > 2 * MAX_NAME))
        or (windows and _NOT_ON_WINDOWS.search(name))
        or segment_of(name) != name
    )
    return alias_of(segment) if needs_alias else name


def alias_of(segment: bytes) -> bytes:
    """A name that is valid on every system, and keeps the extension. One that would be too long is shortened."""
    name, checksum = segment.removesuffix(b"/"), hashlib.sha256(segment).hexdigest().encode()
    alias = b"~%s~%s" % (checksum[:8], _escape(name))
    if len(alias) <= MAX_NAME:
        return alias
    start = name[:64].decode(errors="ignore").encode()
    return b"~%s~%s~%s" % (checksum[:24], _escape(start), b"".join(_EXTENSION.findall(name)))


def segment_of(name: bytes) -> bytes:
    """The segment that an alias stands for. Other names, and shortened aliases, are returned as they are."""
    if match := _ALIAS.fullmatch(name):
        segments = [_unescape(text) + slash for text in forms_of(match[1]) for slash in (b"", b"/")]
        return next((segment for segment in segments if alias_of(segment) in forms_of(name)), name)
    return name


def start_of(name: bytes) -> bytes | None:
    """How the segment begins, if this may be a shortened alias. Only a listing can find the rest."""
    match = _SHORTENED.fullmatch(name)
    return _unescape(match[1]) if match else None


def forms_of(name: bytes) -> list[bytes]:
    """The Unicode forms in which a name may be stored, its own first."""
    if name.isascii():
        return [name]
    text = name.decode()
    return list(dict.fromkeys([name, normalize("NFC", text).encode(), normalize("NFD", text).encode()]))


def quoted(name: bytes) -> str:
    """A name within an href. gvfs compares hrefs with its own spelling, which leaves these characters alone."""
    return quote(name, safe="!$&'()*,=:@")


def _escape(text: bytes) -> bytes:
    return _ESCAPED.sub(lambda match: b"=%02X" % match[0][0], text)


def _unescape(text: bytes) -> bytes:
    return re.sub(rb"=([0-7][0-9A-F])", lambda match: bytes([int(match[1], 16)]), text)
