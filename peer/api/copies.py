"""POST /v1/buckets/{bucket}/copy and /move: copy and rename objects, as a rule without moving their bytes."""

from __future__ import annotations

from aiohttp import web
from multidict import CIMultiDict

from peer.accounts.principal import READ, WRITE
from peer.api.arguments import Fields, read_json
from peer.api.context import Call
from peer.api.objects import DEFAULT_TYPE, METADATA_PREFIX, operation_of
from peer.errors import Invalid, NotFound
from peer.http.conditions import parse_etags, write_conditions
from peer.http.headers import content_type_of, metadata_of
from peer.objects.conditions import Conditions
from peer.objects.copies import Changes, Moved
from peer.objects.heads import Found, Head
from peer.objects.metadata import HEADERS, RESERVED, split
from peer.objects.names import check_key
from peer.objects.tags import check_tags


async def copy_object(call: Call, bucket: str) -> web.StreamResponse:
    """Copy an object of this bucket, or one of its versions, to the bucket and key that the body names. The body can
    replace the content type, tags, stored headers and metadata. Conditions in the request's headers apply to the
    target."""
    call.only()
    asked = Fields(await read_json(call), "the body")
    source, version, to_bucket, to_key = _names(asked, bucket)
    call.principal.need(READ, bucket, source)
    call.principal.need(WRITE, to_bucket, to_key)
    content_type, tags = asked.text("content_type"), asked.texts("tags")
    if tags is not None:
        tags = check_tags(tags) or {}
    described, own = asked.texts("headers"), asked.texts("metadata")
    found = await _found(call, bucket, source, asked, version)
    metadata = None if described is None and own is None else _metadata(found.head, described, own)
    if content_type is not None:
        content_type = content_type_of({"Content-Type": content_type}, DEFAULT_TYPE)
    changes = Changes(content_type, metadata, tags)
    headers = call.request.headers
    head = await call.context.objects.copies.copy(
        found,
        to_bucket,
        to_key,
        changes,
        conditions=write_conditions(headers),
        operation=operation_of(headers),
    )
    return web.json_response(_copy_fields(to_bucket, to_key, head), headers={"ETag": f'"{head.etag}"'})


async def move_object(call: Call, bucket: str) -> web.StreamResponse:
    """Copy an object of this bucket, then delete it here unless it has changed since. In a bucket that keeps versions,
    the deletion adds a delete marker. Conditions in the headers apply to the target.

    A retry with the same operation id succeeds although the source is gone, if the target exists and still remembers
    that id (`Copies.made_by`).
    """
    call.only()
    asked = Fields(await read_json(call), "the body")
    source, _, to_bucket, to_key = _names(asked, bucket, versions=False)
    call.principal.need(READ, bucket, source)
    call.principal.need(WRITE, bucket, source)
    call.principal.need(WRITE, to_bucket, to_key)
    headers = call.request.headers
    operation, copies = operation_of(headers), call.context.objects.copies
    try:
        found = await _found(call, bucket, source, asked, None)
    except NotFound:
        head = await copies.made_by(to_bucket, to_key, operation)
        if head is None:
            raise
        moved = Moved(head, True)
    else:
        moved = await copies.move(
            found, to_bucket, to_key, conditions=write_conditions(headers), operation=operation
        )
    answer = _copy_fields(to_bucket, to_key, moved.head) | {"removed": moved.removed}
    return web.json_response(answer, headers={"ETag": f'"{moved.head.etag}"'})


def _names(asked: Fields, bucket: str, *, versions: bool = True) -> tuple[bytes, str | None, str, bytes]:
    """Read (source key, source version, target bucket, target key) from the body. The target's bucket or key defaults
    to the source's; Invalid is raised if both are missing. Without `versions`, no version is read."""
    key = check_key(asked.need("key").encode())
    version = asked.text("version") if versions else None
    to_bucket, to_key = asked.text("to_bucket"), asked.text("to_key")
    if to_bucket is None and to_key is None:
        raise Invalid("give the target: to_key, to_bucket or both", code="InvalidArgument")
    return key, version, to_bucket or bucket, key if to_key is None else check_key(to_key.encode())


async def _found(call: Call, bucket: str, key: bytes, asked: Fields, version: str | None) -> Found:
    """Look up the source of a copy. Call it after all fields of `asked` except `if_match` were read: any other that is
    left raises Invalid. Raises NotFound, and Conflict if the source's ETag does not match `if_match`."""
    if_match = asked.text("if_match")
    asked.end()
    wanted = None if if_match is None else Conditions(parse_etags(if_match, "if_match"))
    found = await call.context.objects.find(bucket, key, version=version)
    if wanted is not None and (refusal := wanted.refusal(found.head)):
        raise refusal
    return found


def _metadata(source: Head, described: dict[str, str] | None, own: dict[str, str] | None) -> dict[str, str]:
    """Return the metadata for a copy. `described` replaces all stored HTTP headers of the source, and `own` all its
    user metadata; None keeps that part. They are checked like those of a put. Raises Invalid."""
    old_headers, old_own = split(source.metadata)
    headers = CIMultiDict(old_headers if described is None else described)
    for name in headers:
        if RESERVED + name.lower() not in HEADERS:
            raise Invalid(
                f"headers: {name[:80]!r} cannot be stored; known here: {', '.join(HEADERS.values())}",
                code="InvalidArgument",
            )
    return _kept(headers, old_own if own is None else own)


def own_metadata(own: dict[str, str]) -> dict[str, str]:
    """Return the user's metadata from a JSON body, checked like those of a put. Raises Invalid."""
    return _kept(CIMultiDict(), own)


def _kept(headers: CIMultiDict[str], own: dict[str, str]) -> dict[str, str]:
    """Add the user metadata `own` to `headers`, in place, and return both as a put stores them. Raises Invalid."""
    for name, value in own.items():
        headers.add(METADATA_PREFIX + name, value)
    return metadata_of(headers, METADATA_PREFIX) or {}


def _copy_fields(bucket: str, key: bytes, head: Head) -> dict[str, object]:
    """The JSON that describes the new object in the answer to a copy or a move."""
    return {
        "bucket": bucket,
        "key": key.decode(),
        "size": head.size,
        "etag": head.etag,
        "version": head.version,
    }
