"""/v1/buckets/{bucket}/versions, and the headers about an object's version in other answers."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from peer.api.context import Call
from peer.base.times import iso_time
from peer.http.urls import parse_int
from peer.objects.heads import Head
from peer.objects.pages import MAX_LIMIT
from peer.objects.store import Deleted
from peer.objects.versionlist import Listed

VERSION = "x-atoll-version"
MARKER = "x-atoll-delete-marker"


async def list_versions(call: Call, name: str) -> web.StreamResponse:
    """List a page of versions, sorted by key, newest first within a key, including delete markers."""
    call.only("prefix", "delimiter", "after", "after_version", "limit")
    page = await call.context.objects.versions(
        name,
        prefix=call.argument("prefix").encode(),
        delimiter=call.argument("delimiter").encode(),
        after_key=call.argument("after").encode(),
        after_version=call.argument("after_version"),
        limit=parse_int(call.argument("limit", str(MAX_LIMIT)), "limit", 0, MAX_LIMIT),
    )
    key, version = page.next or (None, "")
    answer = {
        "versions": [_entry(one) for one in page.entries],
        "prefixes": [prefix.decode("utf-8", "replace") for prefix in page.prefixes],
        "next": None if key is None else key.decode("utf-8", "replace"),
        "next_version": version or None,
    }
    return web.json_response(answer)


def _entry(listed: Listed) -> dict[str, Any]:
    """A version or delete marker as listings describe it."""
    head = listed.head
    return {
        "key": listed.key.decode("utf-8", "replace"),
        "version": head.version,
        "latest": listed.latest,
        "marker": head.is_marker,
        "moved": head.has_moved,
        "size": head.size,
        "etag": None if head.is_marker else head.etag,
        "modified": iso_time(head.modified_us),
        "content_type": None if head.is_marker else head.content_type,
    }


def version_header(head: Head) -> dict[str, str]:
    """The header with the version id of an object; none if it has no id, as in a bucket that keeps no versions."""
    return {} if head.is_null else {VERSION: head.version}


def deletion_headers(deleted: Deleted) -> dict[str, str]:
    """Headers about the delete marker that a deletion has made, or the version that it named, even if that did not
    exist; {} if there is neither."""
    headers = {} if deleted.version is None else {VERSION: deleted.version}
    return headers | ({MARKER: "true"} if deleted.marker else {})
