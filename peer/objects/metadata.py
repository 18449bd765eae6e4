"""The metadata map in an object's head: the user's own entries, and headers that describe the content.

The headers are in the same map, under reserved names, because peers of earlier releases refuse heads of another form. Those
peers show them as x-atoll-meta-atoll-http-NAME.
"""

from __future__ import annotations

from collections.abc import Mapping

RESERVED = "atoll-http-"
"""The prefix of reserved names. Clients may not choose such names for their own entries."""

REDIRECT = "x-amz-website-redirect-location"
"""The header that makes a website redirect requests for the object."""
HEADERS = {
    RESERVED + name.lower(): name
    for name in (
        "Cache-Control",
        "Content-Disposition",
        "Content-Encoding",
        "Content-Language",
        "Expires",
        REDIRECT,
    )
}


def split(metadata: Mapping[str, str] | None) -> tuple[dict[str, str], dict[str, str]]:
    """Split a metadata map into (HTTP headers, user metadata)."""
    headers, own = {}, {}
    for name, value in (metadata or {}).items():
        if name in HEADERS:
            headers[HEADERS[name]] = value
        else:
            own[name] = value
    return headers, own


def redirects(metadata: Mapping[str, str] | None) -> bool:
    """Whether the map has a website redirect, which needs CONTENT_LEVEL."""
    return metadata is not None and RESERVED + REDIRECT in metadata


def with_own(metadata: dict[str, str] | None, own: Mapping[str, str] | None) -> dict[str, str] | None:
    """Replace the user metadata by `own`, unless that is None. The headers stay."""
    if own is None:
        return metadata
    return {name: value for name, value in (metadata or {}).items() if name in HEADERS} | dict(own) or None
