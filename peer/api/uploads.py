"""/v1/buckets/{bucket}/uploads, /v1/buckets/{bucket}/uploads/{key} and /v1/uploads: objects that arrive in parts.

A POST without `upload` begins an upload, with the headers of a put, and answers with its id. A POST with `upload`
completes that upload.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from aiohttp import web

from peer.accounts.principal import READ
from peer.api.arguments import Fields, read_json
from peer.api.context import Call
from peer.api.copies import own_metadata
from peer.api.objects import DEFAULT_TYPE, METADATA_PREFIX, cut_of
from peer.api.tags import tags_of
from peer.api.versions import version_header
from peer.base.times import iso_time
from peer.errors import Invalid, NotFound
from peer.http.bodies import Body
from peer.http.conditions import parse_etags, write_conditions
from peer.http.digests import md5_in, sha256_in
from peer.http.headers import content_type_of, metadata_of
from peer.http.urls import parse_int
from peer.objects.completion import RequestedPart
from peer.objects.metadata import split
from peer.objects.multipart import UnfinishedUpload
from peer.objects.pages import MAX_LIMIT
from peer.objects.parts import PARTS_MOST, Part
from peer.objects.upload import Sealed

JSON_BYTES = 2 << 20
"""Enough for a list of 10,000 parts."""
SHA256 = "sha256"
"""The name under which a part's SHA-256 is stored, as for S3 clients."""
BUCKETS_MOST = 50
"""Buckets that one request looks through for the sender's own uploads."""


async def own_uploads(call: Call) -> web.StreamResponse:
    """List the uploads that the sender's user has begun and not finished, bucket by bucket.

    A page ends after BUCKETS_MOST buckets, so it may be empty although more follow. Buckets and keys that the grants of
    an access key hide are skipped, and `next` never names them."""
    call.only("bucket", "after", "after_upload", "limit")
    limit = parse_int(call.argument("limit", str(MAX_LIMIT)), "limit", 1, MAX_LIMIT)
    objects, first = call.context.objects, call.argument("bucket")
    after_key, after_upload = call.argument("after").encode(), call.argument("after_upload")
    listed, rest = await objects.buckets.list(first, BUCKETS_MOST, call.principal.knows)
    names = [one.name for one in listed if one.name != rest]
    if first and call.principal.knows(first):
        names.insert(0, first)
    elif first:
        after_key, after_upload = b"", ""  # they are a position in the bucket that is skipped
    found: list[dict[str, Any]] = []
    following: dict[str, str] | None = None if rest is None else {"bucket": rest}
    for name in names:
        if len(found) == limit:
            following = {"bucket": name}
            break
        try:
            page = await objects.multipart.uploads(
                name, after_key=after_key, after_upload=after_upload, limit=limit - len(found),
                user=call.principal.caller.user, shows=partial(call.principal.may, READ, name),
            )  # fmt: skip
        except NotFound:
            continue  # deleted meanwhile
        finally:
            after_key, after_upload = b"", ""
        found += [{"bucket": name, **_begun(one), "metadata": split(one.metadata)[1]} for one in page.uploads]
        if page.next is not None:
            key, upload = page.next
            following = {"bucket": name, "after": key.decode("utf-8", "replace"), "after_upload": upload}
            break
    return web.json_response({"uploads": found, "next": following})


async def list_uploads(call: Call, bucket: str) -> web.StreamResponse:
    """List a page of a bucket's unfinished uploads, sorted by key, then by age."""
    call.only("prefix", "delimiter", "after", "after_upload", "limit")
    page = await call.context.objects.multipart.uploads(
        bucket,
        prefix=call.argument("prefix").encode(),
        delimiter=call.argument("delimiter").encode(),
        after_key=call.argument("after").encode(),
        after_upload=call.argument("after_upload"),
        limit=parse_int(call.argument("limit", str(MAX_LIMIT)), "limit", 0, MAX_LIMIT),
    )
    uploads = [_begun(one) for one in page.uploads]
    following = None
    if page.next is not None:
        following = {"after": page.next[0].decode("utf-8", "replace"), "after_upload": page.next[1]}
    prefixes = [prefix.decode("utf-8", "replace") for prefix in page.prefixes]
    return web.json_response({"uploads": uploads, "prefixes": prefixes, "next": following})


async def change_upload(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Begin an upload in parts. If the query names an `upload`, complete that one instead."""
    call.only("upload")
    return await (_complete if "upload" in call.query else _begin)(call, bucket, key)


async def _begin(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Begin an upload, and answer with its id."""
    headers = call.request.headers
    upload = await call.context.objects.multipart.begin(
        bucket,
        key,
        content_type=content_type_of(headers, DEFAULT_TYPE),
        metadata=metadata_of(headers, METADATA_PREFIX),
        tags=tags_of(headers),
        more=cut_of(headers),
    )
    return web.json_response({"key": key.decode(), "upload": upload})


async def put_part(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Store a part of an upload. It replaces an earlier one with the same number. Raises Conflict while the upload is
    being completed."""
    call.only("upload", "part")
    upload, number = _upload(call), parse_int(call.argument("part"), "part", 1, PARTS_MOST)
    body = Body(call.request, call.context.transfers)
    try:
        sha256 = sha256_in(call.request.headers)
        body.expect(md5_in(call.request.headers), sha256)
        sealed = Sealed() if sha256 is None else Sealed(sums={SHA256: sha256.encoded})
        part = await call.context.objects.multipart.put_part(
            bucket, key, upload, number, body, size=body.size, seal=lambda: sealed
        )
    finally:
        body.done()
    return web.json_response(_part_fields(part), headers={"ETag": f'"{part.etag}"'})


async def get_upload(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Answer with the settings of the future object, and a page of the parts that have arrived."""
    call.only("upload", "after", "limit")
    page = await call.context.objects.multipart.parts(
        bucket,
        key,
        _upload(call),
        after=parse_int(call.argument("after", "0"), "after", 0, PARTS_MOST),
        limit=parse_int(call.argument("limit", str(MAX_LIMIT)), "limit", 0, MAX_LIMIT),
    )
    record = page.upload
    headers, own = split(record.metadata)
    answer = {
        "content_type": record.content_type,
        "headers": headers,
        "metadata": own,
        "tags": record.tags or {},
        "parts": [_part_fields(part) for part in page.parts],
        "next": page.next,
    }
    return web.json_response(answer)


async def abort_upload(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Delete an upload; its parts are removed in the background. Raises Conflict while it is being completed."""
    call.only("upload")
    await call.context.objects.multipart.abort(bucket, key, _upload(call))
    return web.Response(status=204)


async def _complete(call: Call, bucket: str, key: bytes) -> web.StreamResponse:
    """Make an object of the parts that the body lists; of all parts if it has no list. The request's If-Match and
    If-None-Match apply. `metadata` in the body replaces the user metadata that the upload was begun with."""
    asked = Fields(await read_json(call, JSON_BYTES), "the body")
    listed, own = asked.objects("parts", PARTS_MOST), asked.texts("metadata")
    asked.end()
    wanted = None if listed is None else [_wanted(one) for one in listed]
    head = await call.context.objects.multipart.complete(
        bucket,
        key,
        _upload(call),
        wanted,
        conditions=write_conditions(call.request.headers),
        own=None if own is None else own_metadata(own),
    )
    answer = {"key": key.decode(), "size": head.size, "etag": head.etag}
    return web.json_response(answer, headers={"ETag": f'"{head.etag}"'} | version_header(head))


def _wanted(entry: Fields) -> RequestedPart:
    """Parse one entry of the list of parts in a request to complete an upload. Raises Invalid."""
    number, etag = entry.number("number"), entry.need("etag")
    entry.end()
    if number is None:
        raise Invalid("parts: a number is missing", code="InvalidArgument")
    tags = parse_etags(etag, "etag")
    if len(tags) != 1:
        raise Invalid("parts: an entry has one etag", code="InvalidArgument")
    (tag,) = tags
    return RequestedPart(number, tag)


def _upload(call: Call) -> str:
    """The id of the upload in the query. Raises Invalid if it is missing."""
    upload: str = call.argument("upload")
    if not upload:
        raise Invalid("name the upload: ?upload=ID", code="InvalidArgument")
    return upload


def _begun(one: UnfinishedUpload) -> dict[str, Any]:
    """An unfinished upload as listings describe it."""
    return {"key": one.key.decode("utf-8", "replace"), "upload": one.id, "begun": iso_time(one.begun_us)}


def _part_fields(part: Part) -> dict[str, Any]:
    """A part as answers describe it, with its SHA-256 if one was stored."""
    known = (part.sums or {}).get(SHA256)
    return {
        "number": part.number,
        "size": part.size,
        "etag": part.etag,
        "modified": iso_time(part.modified_us),
    } | ({} if known is None else {SHA256: known})
