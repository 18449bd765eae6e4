"""Documents the headers about objects, and parses and formats Atoll's own."""

import re
from typing import Any, Final
from urllib.parse import quote, urlencode

from atoll.errors import invalid_argument
from peer.gateway.api.declare import Header
from peer.gateway.http.urls import parse_query
from peer.objects import fields, heads
from peer.objects.fields import More
from peer.objects.heads import Head
from peer.objects.metadata import REDIRECT
from peer.objects.tags import check_tags

DEFAULT_TYPE: Final = "application/octet-stream"
METADATA_PREFIX: Final = "x-atoll-meta-"

# --- headers that are stored and returned with an object

CACHING: Final = (
    Header("Cache-Control", "How caches may keep the object. Stored with the object."),
    Header("Expires", "When caches must ask again. Stored with the object."),
)
DISPOSITION: Final = Header(
    "Content-Disposition",
    "How browsers show or name the object. Stored with the object. If none is stored and the object's name needs"
    " percent-encoding in a URL, the last part of the name is sent as the file name.",
)
CONTENT: Final = (
    DISPOSITION,
    Header(
        "Content-Encoding",
        "How the bytes are compressed, such as gzip. The bytes are sent as they were stored.",
    ),
    Header("Content-Language", "The language of the object's readers. Stored with the object."),
)
TAGS: Final = Header(
    "x-atoll-tags", "The object's tags: up to 10 as NAME=VALUE, percent-encoded and joined by &."
)
STORED: Final = (
    *CACHING,
    *CONTENT,
    Header(
        REDIRECT,
        "The path or URL to which the bucket's website redirects visitors of the object. Stored with the object.",
    ),
    Header(f"{METADATA_PREFIX}*", "User metadata, a header for each entry."),
    TAGS,
)
CUT: Final = Header(
    heads.CUT,
    "The rule by which the client cuts the object into parts, given when the upload begins. Peers only store it, so"
    " that clients can compute the ETag from the bytes.",
    "^[0-9a-z]{1,16}$",
)
STORAGE_CLASS: Final = Header(
    "x-atoll-storage-class", "The label that an S3 client gave the object, unless that is STANDARD."
)
NEEDS_KEY: Final = Header(
    "x-atoll-needs-key",
    "Present if the object is encrypted with SSE-C. Only S3 clients with its key can read it, so a GET is refused here"
    " with CustomerKeyNeeded.",
    "^true$",
)

# --- request headers

CONDITIONS: Final = (
    Header(
        "If-Match", "Proceed only if the object's ETag is one of these or, with `*`, if the object exists."
    ),
    Header(
        "If-None-Match",
        "Proceed only if the object's ETag is none of these or, with `*`, if the object does not exist.",
    ),
)
HEAD_HEADERS: Final = (
    *CONDITIONS,
    Header(
        "If-Modified-Since",
        "Send the object only if it was stored after this time. Ignored if If-None-Match is given.",
    ),
    Header(
        "If-Unmodified-Since",
        "Proceed only if the object was not stored after this time. Ignored if If-Match is given.",
    ),
)
GET_HEADERS: Final = (
    Header(
        "Range",
        "The bytes to send: `bytes=0-99`, `bytes=100-` or `bytes=-50`. A request for several ranges gets the whole"
        " object.",
    ),
    Header(
        "If-Range",
        "An ETag. If the object has a different one, Range is ignored and the whole object is sent.",
    ),
    *HEAD_HEADERS,
)
DIGESTS: Final = (
    Header("Content-MD5", "The MD5 of the body, in base64. A body that does not match is refused."),
    Header(
        "Content-Digest",
        "The SHA-256 of the body, as `sha-256=:BASE64:` (RFC 9530). A body that does not match is refused.",
    ),
)

# --- response headers

ETAG: Final = Header(
    "ETag",
    "The object's ETag, in quotes: 32 hex digits, a hyphen, and the number of chunks or parts. After a put through S3"
    " it is only the MD5.",
    '^"[0-9a-f]{32}(-[0-9]+)?"$',
)
VALIDATORS: Final = (ETAG, Header("Last-Modified", "When the object was stored."))
RANGES: Final = Header("Accept-Ranges", "`bytes`, or `none` for a preview.", "^(bytes|none)$")
RANGE: Final = Header(
    "Content-Range", "The range that is sent, as `bytes FIRST-LAST/SIZE`.", "^bytes [0-9]+-[0-9]+/[0-9]+$"
)
VERSION: Final = Header(
    "x-atoll-version", "The object's version id, in a bucket that keeps versions.", "^[0-9a-v]{32}$"
)


def tags_of(headers: Any) -> dict[str, str] | None:
    return check_tags(parse_query(headers.get(TAGS.name, "")))


def cut_of(headers: Any) -> More | None:
    """Parse the header CUT into the optional field of a head."""
    value = headers.get(CUT.name)
    if value is None:
        return None
    if not re.fullmatch(CUT.pattern, value):
        raise invalid_argument(f"{CUT.name}: give 1 to 16 letters and digits")
    return fields.CUT.into(None, value)


def tags_header(tags: dict[str, str] | None) -> dict[str, str]:
    return {TAGS.name: urlencode(tags, quote_via=quote)} if tags else {}


def version_header(head: Head) -> dict[str, str]:
    """Empty for an object without a version id, as in a bucket that keeps no versions."""
    return {} if head.is_null else {VERSION.name: head.version}


# --- errors

REFUSAL: Final = Header(
    "x-atoll-refusal", "The error's message, percent-encoded. Only for HEAD, whose answer has no body."
)
REFUSAL_BYTES: Final = 800
"""Even percent-encoded, this many bytes fit into nginx's 4 KiB for response headers."""


def refusal_header(message: str) -> str:
    return quote(message.encode(errors="replace")[:REFUSAL_BYTES], safe=" '`(),:;/")
