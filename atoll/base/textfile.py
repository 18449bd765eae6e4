"""Reads text files that people write: options, profiles, keys, certificates.

Byte-order marks and Windows line ends, which some editors add, are removed. Another encoding than UTF-8 is an error, which
names the encoding and the line.
"""

from __future__ import annotations

import re
from pathlib import Path

from atoll.errors import Invalid

MAX_BYTES = 16 << 20
_MARKS = (
    (b"\xff\xfe\0\0", "UTF-32"),
    (b"\0\0\xfe\xff", "UTF-32"),
    (b"\xff\xfe", "UTF-16"),
    (b"\xfe\xff", "UTF-16"),
)
"""Byte-order marks of other encodings than UTF-8. Longer marks come first, because one begins with another."""
_MARK = b"\xef\xbb\xbf"


def read_text(path: Path) -> str:
    """The text of a file, its lines ending in `\\n`. Raises OSError, and Invalid for another encoding or over MAX_BYTES."""
    with path.open("rb") as file:
        content = file.read(MAX_BYTES + 1)
    if len(content) > MAX_BYTES:
        raise Invalid(f"{path} is too large; it may have {MAX_BYTES >> 20} MiB")
    return text_of(content, str(path))


def text_of(content: bytes, name: str) -> str:
    """Decode a file's content as UTF-8, without byte-order mark and with lines ending in `\\n`. Raises Invalid for
    another encoding, with `name` as the file's name."""
    plain = plain_bytes(content, name)
    try:
        return plain.decode()
    except UnicodeDecodeError as problem:
        byte = plain[problem.start]
        line = plain.count(b"\n", 0, problem.start) + 1
        likely = "Windows-1252" if byte < 0xA0 else "Latin-1"
        raise Invalid(
            f"{name}, line {line}: byte 0x{byte:02X} is not UTF-8; the file is saved as {likely} or in another code page,"
            " so save it as UTF-8"
        ) from None


def plain_bytes(content: bytes, name: str) -> bytes:
    """The content without byte-order mark, and with CRLF and CR replaced by LF. For formats such as PEM, whose syntax
    is ASCII.

    Raises Invalid for UTF-16 and UTF-32, with `name` as the file's name.
    """
    found = next((encoding for mark, encoding in _MARKS if content.startswith(mark)), None)
    if found is None and content[:2].count(0) == 1:
        found = "UTF-16"  # without a byte-order mark, every other byte of ASCII text is 0
    if found is not None:
        raise Invalid(f"{name} is saved as {found}, from line 1 on; save it as UTF-8")
    return content.removeprefix(_MARK).replace(b"\r\n", b"\n").replace(b"\r", b"\n")


def secret_warnings(secret: str, what: str) -> list[str]:
    """A warning for a password or other secret that probably has more in it than was meant."""
    if "\n" in secret:
        return [
            f"{what} has a line break, which counts as part of it; if you meant only the first line, remove the rest"
        ]
    if re.match(r"(export )?[A-Z_]*(SECRET|PASSWORD|KEY)[A-Z_]* *= *[^=]", secret):
        return [f"{what} begins with a name and =, which count as part of it; give the value alone"]
    return []
