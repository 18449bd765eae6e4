"""File names in Content-Disposition: read for the files in a form, written for downloads."""

from __future__ import annotations

import re
import warnings
from urllib.parse import quote, unquote

from aiohttp.multipart import BadContentDispositionHeader, BadContentDispositionParam

# aiohttp reads this header, too, when it reads the parts of a form, and warns about forms of it that `names_in` knows.
warnings.filterwarnings("ignore", category=BadContentDispositionHeader)
warnings.filterwarnings("ignore", category=BadContentDispositionParam)

_PARAMETER = r'\s*([^\s=;"]+)\s*=\s*(?:"(%s)"|([^";]*))\s*(?:;\s*|$)'
_FORMS = tuple(re.compile(_PARAMETER % value, re.DOTALL) for value in (r'(?:[^"\\]|\\.)*', r'[^"]*'))
"""The two forms of a parameter: a backslash escapes the next character, as in RFC 9110, or it stands for itself, as browsers
write it."""
_ESCAPED = re.compile(r'(?:[^\\]|\\[\\"])*')
_EXTENDED = re.compile(r"utf-8'[^']*'(.*)", re.IGNORECASE | re.DOTALL)


def names_in(header: str) -> tuple[str, str]:
    """Return the name of a form's field and the name of its file; "" for either if it is missing, and for both if the
    header is malformed. A `filename*` in UTF-8 takes precedence over `filename`.

    Browsers and curl write a quote as %22, a line break as %0D and %0A, and everything else as it is. `curl --form-escape`
    and older programs put a backslash before quotes and backslashes. A value that fits both forms is read with escapes.
    """
    for form in _FORMS:
        found = _parameters(header, form)
        if found:
            extended = _EXTENDED.fullmatch(found.get("filename*", ""))
            name = (
                unquote(extended[1], errors="surrogateescape")
                if extended
                else _plain(found.get("filename", ""))
            )
            return _plain(found.get("name", "")), name
    return "", ""


def _parameters(header: str, form: re.Pattern[str]) -> dict[str, str]:
    """Return the parameters after the first semicolon, keyed by lower-case name; {} unless all match `form`."""
    found = {}
    at = header.find(";") + 1
    while 0 < at < len(header):
        match = form.match(header, at)
        if match is None:
            return {}
        found[match[1].lower()] = match[3] if match[2] is None else match[2]
        at = match.end()
    return found


def _plain(value: str) -> str:
    """Undo the escapes in the value of a parameter.

    %22, %0D and %0A are decoded, unless the value has a quote after a backslash. Backslash escapes are undone only if
    every backslash escapes a quote or a backslash.
    """
    if '\\"' not in value:
        value = re.sub("%(22|0[AaDd])", lambda match: chr(int(match[1], 16)), value)
    return re.sub(r'\\([\\"])', r"\1", value) if _ESCAPED.fullmatch(value) else value


def disposition_of(key: bytes) -> str:
    """Return an `inline` Content-Disposition whose file name is the last part of the key; "" if the key ends with a slash.

    Without it `curl -OJ` would take the percent-encoded name from the URL.
    """
    return disposition("inline", key.rpartition(b"/")[2].decode())


def disposition(kind: str, name: str) -> str:
    """Return a Content-Disposition of this kind (`inline` or `attachment`) with a file name; "" if `name` is empty."""
    plain = "".join("_" if ord(c) < 32 or ord(c) == 127 else c for c in name)
    quoted = plain.replace("\\", "\\\\").replace('"', '\\"')
    return f"{kind}; filename=\"{quoted}\"; filename*=UTF-8''{quote(name, safe='')}" if plain else ""
