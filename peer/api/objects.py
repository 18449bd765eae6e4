"""/v1/buckets/{bucket}/objects and /v1/buckets/{bucket}/objects/{key}."""

from __future__ import annotations

import json
import re
from typing import Any

from aiohttp import web

from peer.api.arguments import truth
from peer.api.context import Call
from peer.api.tags import tags_header, tags_of
from peer.api.versions import deletion_headers, version_header
from peer.base.times import iso_time
from peer.errors import Invalid
from peer.http.bodies import Body
from peer.http.conditions import write_conditions
from peer.http.digests import md5_in, sha256_in
from peer.http.dispositions import disposition_of
from peer.http.headers import UNTRUSTED, content_type_of, metadata_of, object_headers
from peer.http.sending import answer_object
from peer.http.urls import parse_int
from peer.objects.heads import Head
from peer.objects.listing import list_objects
from peer.objects.metadata import split
from peer.objects.pages import MAX_LIMIT

DEFAULT_TYPE = "application/octet-stream"
METADATA_PREFIX = "x-atoll-meta-"
OPERATION = "X-Atoll-Operation"
CUT = "x-atoll-cut"
"""A header and an optional field of heads: the rule by which a client has cut an object into parts. With the rule,
clients can compute the ETag from the bytes. Peers store it, but do not use it."""
_quoted = json.JSONEncoder().encode
"""Text as `json.dumps` writes it, in a third of the time."""
_CUT = re.compile(r"[0-9a-z]{1,16}")
_OPERATION = re.compile(r"[0-9a-fA-F]{16}")


async def put_object(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Store the body as an object, if the conditions and checksums in the headers hold. An earlier object with this key
    is lost, unless the bucket's versioning keeps it as an old version."""
    call.only()
    request = call.request
    headers = request.headers
    if "Content-Range" in headers:
        raise Invalid("Content-Range: an object is replaced whole; send all of it", code="InvalidArgument")
    content_type = content_type_of(headers, DEFAULT_TYPE)
    metadata = metadata_of(headers, METADATA_PREFIX)
    conditions = write_conditions(headers)
    operation = operation_of(headers)
    tags = tags_of(headers)
    body = Body(request, call.context.transfers)
    try:
        body.expect(md5_in(headers), sha256_in(headers))
        head = await call.context.objects.put(
            bucket,
            key,
            body,
            size=body.size,
            content_type=content_type,
            metadata=metadata,
            conditions=conditions,
            operation=operation,
            tags=tags,
        )
    finally:
        body.done()
    answer = json.dumps({"key": key.decode(), "size": head.size, "etag": head.etag}).encode()
    told = {"ETag": f'"{head.etag}"', "Content-Type": "application/json"} | version_header(head)
    told |= tags_header(head.tags)
    return web.Response(body=answer, headers=told)


async def get_object(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Answer with an object, or its `version`; for HEAD with its headers. Conditions and ranges are handled by
    `answer_object`."""
    call.only("version")
    request, version = call.request, call.query.get("version")
    found = await call.context.objects.find(bucket, key, inline=request.method == "GET", version=version)
    head = found.head
    headers = object_headers(head, METADATA_PREFIX) | version_header(head) | tags_header(head.tags)
    headers |= _cut_header(head) | UNTRUSTED
    if "%" in request.raw_path.rpartition("/")[2] and (made := disposition_of(key)):
        headers.setdefault("Content-Disposition", made)
    return await answer_object(call, found, headers)


async def delete_object(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Delete an object; in a bucket that keeps versions, add a delete marker. While versioning is suspended, the marker
    replaces the null version, which is lost. With `version`, delete that version for good."""
    call.only("version")
    headers, version = call.request.headers, call.query.get("version")
    deleted = await call.context.objects.delete(
        bucket, key, write_conditions(headers), operation_of(headers), version
    )
    return web.Response(status=204, headers=deletion_headers(deleted))


async def list_bucket(call: Call, bucket: str) -> web.StreamResponse:
    """List a page of a bucket's objects, sorted by key. Keys that have the `delimiter` after the `prefix` are rolled up
    into `prefixes`. With `metadata=true`, the objects include their user metadata."""
    call.only("prefix", "delimiter", "after", "limit", "metadata")
    limit = parse_int(call.argument("limit", str(MAX_LIMIT)), "limit", 0, MAX_LIMIT)
    with_metadata = truth(call, "metadata")
    listing = await list_objects(
        call.context.objects,
        call.context.replica,
        bucket,
        prefix=call.argument("prefix").encode(),
        delimiter=call.argument("delimiter").encode(),
        after=call.argument("after").encode(),
        limit=limit,
    )
    rest = {
        "prefixes": [prefix.decode("utf-8", "replace") for prefix in listing.prefixes],
        "next": None if listing.next is None else listing.next.decode("utf-8", "replace"),
    }
    entries = ", ".join([_entry(key, head, with_metadata) for key, head in listing.objects])
    answer = f'{{"objects": [{entries}], {json.dumps(rest)[1:]}'
    return web.Response(body=answer.encode(), headers={"Content-Type": "application/json"})


def _entry(key: bytes, head: Head, with_metadata: bool) -> str:
    """An object on a page, as JSON. It is written without a dict for speed, because a page has a thousand objects."""
    more = ""
    if with_metadata:
        more = f', "metadata": {json.dumps(split(head.metadata)[1])}'
    if head.more and (cut := _cut_header(head)):
        more += f', "cut": {json.dumps(cut[CUT])}'
    return (
        f'{{"key": {_quoted(key.decode("utf-8", "replace"))}, "size": {head.size}, "etag": {_quoted(head.etag)},'
        f' "modified": "{iso_time(head.modified_us)}", "content_type": {_quoted(head.content_type)}{more}}}'
    )


def cut_of(headers: Any) -> dict[str, str] | None:
    """Return {CUT: rule} for the optional fields of a head (`more`); None without the header CUT. The rule is a short
    name for how the client has chosen the sizes of an object's parts. Raises Invalid."""
    given = headers.get(CUT)
    if given is None:
        return None
    if not _CUT.fullmatch(given):
        raise Invalid(f"{CUT}: give 1 to 16 letters and digits", code="InvalidArgument")
    return {CUT: given}


def _cut_header(head: Head) -> dict[str, str]:
    """The header CUT with the rule by which the object was cut into parts; {} if it has none."""
    cut = (head.more or {}).get(CUT)
    return {} if cut is None else {CUT: str(cut)}


def operation_of(headers: Any) -> bytes:
    """Return the idempotency key of a write: 8 bytes, sent in hex in the header OPERATION, which a client chooses
    at random and repeats in retries. b"" without the header. Raises Invalid."""
    given = headers.get(OPERATION)
    if given is None:
        return b""
    if not _OPERATION.fullmatch(given):
        raise Invalid(
            f"{OPERATION}: give 16 hex digits, drawn at random for each write", code="InvalidArgument"
        )
    return bytes.fromhex(given)
