"""The headers that describe an object: read from a put, written for a get."""

import email.utils
import re
from functools import lru_cache
from typing import Any

from atoll.errors import Invalid, invalid_argument
from peer.base.times import LAST_SECOND
from peer.objects.heads import Head
from peer.objects.metadata import HEADERS, REDIRECT, RESERVED_PREFIX, split

MAX_METADATA_BYTES = 2048
"""The limit for the user's own metadata. The headers that describe the content, such as Content-Encoding, have the same."""
MAX_TYPE_BYTES = 256
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
"""Characters that no header may have. A value can have them if it came in JSON or in the query of a presigned URL."""
_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")


def header_of(headers: Any, name: str) -> str | None:
    """Return a header's lines joined with commas; None if it is missing."""
    if name not in headers:
        return None
    return ", ".join(headers.getall(name))


def cookie_of(headers: Any, name: str) -> str:
    """Return the value of a cookie; "" if there is none. Only semicolons separate cookies, as in browsers. aiohttp would
    also accept a name after a space inside a value, which a neighbouring host could inject."""
    pairs = (cookie.strip(" ").partition("=") for cookie in ";".join(headers.getall("Cookie", ())).split(";"))
    return next((value for cookie_name, _, value in pairs if cookie_name == name), "")


def content_type_of(headers: Any, default: str) -> str:
    """Return the Content-Type to store; `default` if it is missing or empty. Raises Invalid if it is too long, is not
    UTF-8, or has characters that no header may have."""
    value: str = headers.get("Content-Type", "") or default
    if len(_validated_bytes("Content-Type", value)) > MAX_TYPE_BYTES:
        raise invalid_argument(f"Content-Type may have {MAX_TYPE_BYTES} bytes; shorten it")
    return value


def metadata_of(headers: Any, prefix: str) -> dict[str, str] | None:
    """Return the metadata to store in an object's head (`peer.objects.metadata`), from the headers of a put; None if
    they have none.

    The metadata has two parts: the user's metadata, and the headers that describe the content. The user's headers begin
    with `prefix`; the rest of the name is stored in lower case. Repeated headers are joined with commas. Raises Invalid
    if either part takes more than 2 KiB, if a name is reserved, or if a name or value could not be sent as a header.
    """
    if prefix not in " ".join(headers).lower() and not any(map(headers.__contains__, HEADERS.values())):
        return None  # the usual case, detected without a Python loop
    metadata: dict[str, str] = {}
    for name, value in headers.items():
        lower = name.lower()
        if lower.startswith(prefix):
            key = lower[len(prefix) :]
            metadata[key] = f"{metadata[key]}, {value}" if key in metadata else value
    total = sum(len(key) + len(_validated_bytes(prefix + key, value)) for key, value in metadata.items())
    if total > MAX_METADATA_BYTES:
        raise Invalid(
            f"user metadata has {total} bytes, and the limit is {MAX_METADATA_BYTES}; put the rest into the object",
            code="MetadataTooLarge",
        ).with_details(Size=total, MaxSizeAllowed=MAX_METADATA_BYTES)
    for key in metadata:
        if not key:
            raise invalid_argument(f"the header {prefix} needs a name after its last dash")
        if not _TOKEN.fullmatch(key):
            raise invalid_argument(f"metadata: {key[:80]!r} cannot be the name of a header")
        if key.startswith(RESERVED_PREFIX):
            raise invalid_argument(
                f"{prefix}{key[:80]} is a reserved name; send the header {key[len(RESERVED_PREFIX) :][:80]} itself"
            )
    return metadata | _content_headers(headers) or None


def _content_headers(headers: Any) -> dict[str, str]:
    """Return Content-Encoding and the like, by their stored names. Raises Invalid if they are too long or malformed."""
    stored = {
        key: value for key, name in HEADERS.items() if name in headers and (value := header_of(headers, name))
    }
    if not stored:
        return stored
    if not stored.get(RESERVED_PREFIX + REDIRECT, "/").startswith(("/", "http://", "https://")):
        raise Invalid(
            f"the header {REDIRECT} must begin with /, http:// or https://", code="InvalidRedirectLocation"
        )
    total = sum(len(_validated_bytes(HEADERS[key], value)) for key, value in stored.items())
    if total > MAX_METADATA_BYTES:
        raise Invalid(
            f"{', '.join(HEADERS[key] for key in stored)} take {total} bytes; shorten them to {MAX_METADATA_BYTES}",
            code="MetadataTooLarge",
        ).with_details(Size=total, MaxSizeAllowed=MAX_METADATA_BYTES)
    return stored


def _validated_bytes(name: str, value: str) -> bytes:
    if not value.isprintable() and _CONTROL.search(value):
        raise invalid_argument(f"{name[:80]}: a value must not have control characters")
    try:
        return value.encode()
    except UnicodeEncodeError:
        raise invalid_argument(f"the header {name[:80]} is not UTF-8; encode it as UTF-8") from None


UNTRUSTED = {"Content-Security-Policy": "sandbox", "X-Content-Type-Options": "nosniff"}
"""Headers for serving user content from an origin where browsers hold credentials. They keep its scripts from running."""


def http_time(us: int) -> str:
    """Format microseconds since 1970 as in Last-Modified (RFC 9110). A time after LAST_SECOND is shown as that limit."""
    return _http_second(us // 1_000_000)


@lru_cache(4096)
def _http_second(second: int) -> str:
    """Cached, because objects that are read together were often stored within the same few seconds."""
    return email.utils.formatdate(min(second, LAST_SECOND), usegmt=True)


def sendable(value: str) -> str:
    """Replace the characters that headers must not contain (ASCII control characters except tab) with spaces."""
    return value if value.isprintable() else _CONTROL.sub(" ", value)


def object_headers(head: Head, prefix: str) -> dict[str, str]:
    """Return an object's response headers, except length and version. User metadata gets `prefix`."""
    headers = {
        "ETag": f'"{head.etag}"',
        "Last-Modified": http_time(head.modified_us),
        "Content-Type": sendable(head.content_type),
        "Accept-Ranges": "bytes",
    }
    if head.metadata:
        content_headers, user_metadata = split(head.metadata)
        headers |= {name: sendable(value) for name, value in content_headers.items()}
        headers |= {prefix + name: sendable(value) for name, value in user_metadata.items()}
    return headers
