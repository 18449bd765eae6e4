"""/v1/buckets/{bucket}/tags/{key}, and the header that gives tags to a new object."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote, urlencode

from aiohttp import web

from peer.api.arguments import Fields, read_json
from peer.api.context import Call
from peer.errors import Invalid
from peer.http.urls import parse_query
from peer.objects.heads import Head
from peer.objects.tags import check_tags

TAGS = "x-atoll-tags"


async def get_tags(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Answer with the tags of an object, or of the `version` in the query."""
    call.only("version")
    found = await call.context.objects.find(bucket, key, inline=False, version=call.query.get("version"))
    return _answer(found.head)


async def set_tags(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Replace all tags of an object, or of the `version` in the query, and answer with the new tags."""
    call.only("version")
    asked = Fields(await read_json(call), "the body")
    tags = asked.texts("tags")
    asked.end()
    if tags is None:
        raise Invalid('give the tags, as in {"tags": {"colour": "red"}}', code="InvalidArgument")
    return _answer(await _retag(call, bucket, key, check_tags(tags)))


async def delete_tags(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Remove all tags of an object, or of the `version` in the query."""
    call.only("version")
    await _retag(call, bucket, key, None)
    return web.Response(status=204)


async def _retag(call: Call, bucket: str, key: bytes, tags: dict[str, str] | None) -> Head:
    """Replace the tags of the object, or of the `version` in the query, and return its head. None removes them."""
    return await call.context.objects.retag(bucket, key, tags, call.query.get("version"))


def _answer(head: Head) -> web.Response:
    """The JSON response with the object's tags."""
    return web.json_response({"tags": head.tags or {}})


def tags_of(headers: Any) -> dict[str, str] | None:
    """Return the tags in the headers of a write; None if there are none. Raises Invalid."""
    return check_tags(parse_query(headers.get(TAGS, "")))


def tags_header(tags: dict[str, str] | None) -> dict[str, str]:
    """The header with the tags of an object; none if it has no tags."""
    return {TAGS: urlencode(tags, quote_via=quote)} if tags else {}
