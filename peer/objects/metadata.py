"""The metadata map in an object's head: the user's own entries, and headers that describe the content.

The headers are in the same map, under reserved names such as atoll-http-expires.
"""

from collections.abc import Mapping

RESERVED_PREFIX = "atoll-http-"
"""Clients may not use it in their own metadata."""

REDIRECT = "x-amz-website-redirect-location"
HEADERS = {
    RESERVED_PREFIX + name.lower(): name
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
    headers, user = {}, {}
    for name, value in (metadata or {}).items():
        if name in HEADERS:
            headers[HEADERS[name]] = value
        else:
            user[name] = value
    return headers, user


def with_user_metadata(
    metadata: dict[str, str] | None, user: Mapping[str, str] | None
) -> dict[str, str] | None:
    """Replace the user metadata by `user`, unless that is None. The headers stay."""
    if user is None:
        return metadata
    return {name: value for name, value in (metadata or {}).items() if name in HEADERS} | dict(user) or None
