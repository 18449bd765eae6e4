"""The metadata map in an object's head: the user's own entries, and headers that describe the content.

The headers are in the same map, under reserved names, because peers of earlier releases reject heads with additional
fields. Those peers show them as x-atoll-meta-atoll-http-NAME.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping

RESERVED_PREFIX = "atoll-http-"
"""Clients may not use it in their own metadata."""

MD5 = "md5chksum"
"""The entry in which rclone and Atoll's clients state the MD5 of the content, in base64."""
_MD5_IN_BASE64 = re.compile("[A-Za-z0-9+/]{22}==")
_MD5_IN_HEX = re.compile("[0-9a-f]{32}")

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


def states_other_md5(metadata: Mapping[str, str], etag: str) -> bool:
    """Whether both the entry MD5 and the ETag have the form of an MD5, and they differ."""
    stated = metadata.get(MD5, "")
    if not _MD5_IN_BASE64.fullmatch(stated) or not _MD5_IN_HEX.fullmatch(etag):
        return False
    return base64.b64decode(stated).hex() != etag


def without_stale_md5(metadata: dict[str, str] | None, md5: str | None) -> dict[str, str] | None:
    """Drop the entry MD5 if the content's `md5` (hex) contradicts it. s3fs sends a file's old metadata with its new
    content, and rclone would then take the object for damaged, as it trusts the entry more than the ETag."""
    if metadata and md5 and states_other_md5(metadata, md5):
        return {name: value for name, value in metadata.items() if name != MD5}
    return metadata
