"""File names in Content-Disposition: read for the files in a form, written for downloads."""

import re
import warnings
from urllib.parse import quote, unquote

from aiohttp.multipart import BadContentDispositionHeader, BadContentDispositionParam

# aiohttp also parses this header in forms, and warns about variants that `names_in` accepts.
warnings.filterwarnings("ignore", category=BadContentDispositionHeader)
warnings.filterwarnings("ignore", category=BadContentDispositionParam)

_PARAMETER = r'\s*([^\s=;"]+)\s*=\s*(?:"(%s)"|([^";]*))\s*(?:;\s*|$)'
_QUOTING_STYLES = tuple(re.compile(_PARAMETER % value, re.DOTALL) for value in (r'(?:[^"\\]|\\.)*', r'[^"]*'))
"""The two quoting styles: a backslash escapes the next character (RFC 9110), or is literal (browsers)."""
_ESCAPED = re.compile(r'(?:[^\\]|\\[\\"])*')
_EXTENDED = re.compile(r"utf-8'[^']*'(.*)", re.IGNORECASE | re.DOTALL)


def names_in(header: str) -> tuple[str, str]:
    """Return the name of a form's field and the name of its file; "" for either if it is missing, and for both if the
    header is malformed. A `filename*` in UTF-8 takes precedence over `filename`.

    Browsers and curl write a quote as %22, a line break as %0D and %0A, and everything else as it is. `curl --form-escape`
    and older programs put a backslash before quotes and backslashes. A value that fits both styles is read with escapes.
    """
    for style in _QUOTING_STYLES:
        parameters = _parameters(header, style)
        if parameters:
            extended = _EXTENDED.fullmatch(parameters.get("filename*", ""))
            name = (
                unquote(extended[1], errors="surrogateescape")
                if extended
                else _unescape(parameters.get("filename", ""))
            )
            return _unescape(parameters.get("name", "")), name
    return "", ""


def _parameters(header: str, style: re.Pattern[str]) -> dict[str, str]:
    """Return the parameters after the first semicolon, keyed by lower-case name; {} unless all match `style`."""
    parameters = {}
    at = header.find(";") + 1
    while 0 < at < len(header):
        match = style.match(header, at)
        if match is None:
            return {}
        parameters[match[1].lower()] = match[3] if match[2] is None else match[2]
        at = match.end()
    return parameters


def _unescape(value: str) -> str:
    """Decode %22, %0D and %0A unless quotes are backslash-escaped, and backslash escapes if all of them are valid."""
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
