"""Decodes paths and queries. Percent-encoding is decoded exactly once, and nothing is normalized."""

import re
from urllib.parse import unquote_to_bytes

from atoll.errors import Invalid, invalid_argument

_SECRETS = re.compile(
    r"(^/(?:s|v1/shares)/|[?&](?:X-Amz-Signature|X-Amz-Security-Token|Signature|signed|WebIdentityToken)=)[^/?&]+"
    r"|(-customer-key(?:-md5)?=)[^&]+",
    re.IGNORECASE,
)
_BAD_PERCENT = re.compile(rb"%(?![0-9A-Fa-f]{2})")


def decode_segment(raw: str) -> bytes:
    """Decode the percent-encoding of a path segment or key, once. Raises Invalid for a % without two hex digits."""
    encoded = raw.encode("utf-8", "surrogateescape")
    if "%" not in raw:
        return encoded
    bad = _BAD_PERCENT.search(encoded)
    if bad is not None:
        shown = encoded[bad.start() : bad.start() + 3].decode("ascii", "replace")
        raise Invalid(f"{shown!r} is no percent-encoding; write a plain % as %25", code="InvalidURI")
    return unquote_to_bytes(encoded)


def decode_name(raw: str) -> str:
    """Decode a bucket or peer name like `decode_segment`. Invalid UTF-8 yields a name that cannot exist."""
    if "%" not in raw and raw.isascii():
        return raw
    return decode_segment(raw).decode("utf-8", "replace")


def without_secrets(raw: str) -> str:
    """Redact share tokens, signatures, session tokens and SSE-C keys in a path and query, for the log."""
    return _SECRETS.sub(r"\1\2...", raw)


def parse_query(raw: str) -> dict[str, str]:
    """Parse a query; `+` stands for a space. Raises Invalid if a parameter is repeated, badly encoded or not UTF-8."""
    parameters: dict[str, str] = {}
    for part in filter(None, raw.split("&")):
        name, _, value = part.partition("=")
        try:
            name, value = (decode_segment(text.replace("+", " ")).decode() for text in (name, value))
        except UnicodeDecodeError:
            raise invalid_argument("the query is not UTF-8; encode it as UTF-8") from None
        if name in parameters:
            raise invalid_argument(f"the query names {name[:80]!r} twice")
        parameters[name] = value
    return parameters


def parse_int(text: str, what: str, minimum: int, maximum: int) -> int:
    """Parse up to 18 decimal digits. Raises Invalid, which names `what`, unless the value is in the inclusive range."""
    if not (text.isascii() and text.isdigit() and len(text) <= 18) or not minimum <= int(text) <= maximum:
        raise invalid_argument(f"{what} must be a number from {minimum} to {maximum}, not {text[:80]!r}")
    return int(text)
