"""Objects: put, get, head, delete."""

from aiohttp import hdrs, web

from atoll.base.etag import shown_etag
from atoll.errors import Invalid, KeyNeeded
from peer.gateway.http.conditions import failed_condition, read_status
from peer.gateway.http.errors import RangeNotSatisfiable
from peer.gateway.http.headers import header_of, http_time, object_headers, sendable
from peer.gateway.http.ranges import Span, parse_range
from peer.gateway.http.sending import HEADERS_304, send_object
from peer.gateway.s3 import classes, customer
from peer.gateway.s3.answers import NO_CONTENT
from peer.gateway.s3.checksums import HEADER_PREFIX, Algorithm
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import REQUEST_ID, S3Error, bad_argument, error_response
from peer.gateway.s3.headers import METADATA, checksums, sum_headers, type_and_metadata, write_conditions
from peer.gateway.s3.payload import S3Body
from peer.gateway.s3.retries import operation_id
from peer.gateway.s3.subresources import encryption
from peer.gateway.s3.subresources.acls import canned_acl
from peer.gateway.s3.subresources.lifecycle import EXPIRATION, expiration
from peer.gateway.s3.subresources.locks import headers_of, may_bypass, requested_lock
from peer.gateway.s3.subresources.tagging import tags_of
from peer.gateway.s3.subresources.versions import DELETE_MARKER, VERSION_ID, new_version, version_of
from peer.identity.access.actions import Action
from peer.objects import fields
from peer.objects.classes import STANDARD, class_of, labelled
from peer.objects.encryption.customer import CustomerKey, check
from peer.objects.fields import More
from peer.objects.heads import NEVER, Attributes, Head
from peer.objects.multipart.parts import MAX_PARTS
from peer.objects.notifications import POST, PUT
from peer.objects.store import DeleteMarker, ObjectPut
from peer.objects.versions.locks import UNLOCKED, need_locks

MAX_PUT_BYTES = 5 << 30
"""Larger objects must be uploaded in parts."""
UNPACK = "x-amz-meta-snowball-auto-extract"
OVERRIDES = {
    "response-content-type": "Content-Type",
    "response-content-language": "Content-Language",
    "response-expires": "Expires",
    "response-cache-control": "Cache-Control",
    "response-content-disposition": "Content-Disposition",
    "response-content-encoding": "Content-Encoding",
}
"""Query parameter of a GET -> the header of its answer that it replaces."""
RESTRICTED_HEADERS = {
    "x-amz-object-lock-mode": Action.GetObjectRetention,
    "x-amz-object-lock-retain-until-date": Action.GetObjectRetention,
    "x-amz-object-lock-legal-hold": Action.GetObjectLegalHold,
    "x-amz-tagging-count": Action.GetObjectTagging,
}
"""Response header of a read -> the action that the sender needs to see it."""


async def put(call: S3Call) -> web.StreamResponse:
    """PutObject."""
    if call.headers.get(UNPACK) == "true":
        message = f"Atoll does not unpack archives, as {UNPACK} asks of MinIO. Upload the files one by one."
        raise S3Error("NotImplemented", message, Header=UNPACK)
    body, span = body_of(call), call.headers.get(hdrs.CONTENT_RANGE)
    if span is not None and (body.size is None or span != f"bytes 0-{body.size - 1}/{body.size}"):
        body.done()
        message = (
            "A put replaces the whole object. Send all of it without Content-Range, or upload it in parts."
        )
        raise bad_argument("Content-Range", span[:80], message)
    return await store(call, body)


async def store(call: S3Call, body: S3Body) -> web.Response:
    """Store an object with the settings in the request's headers, and return the answer of PutObject. Always calls
    `body.done`. Raises S3Error, Invalid, and what `Objects.write` raises."""
    headers = call.headers
    try:
        key = await customer.key_for_write(call)
        content_type, metadata = type_and_metadata(headers)
        if (lock := requested_lock(call)) != UNLOCKED:
            await call.objects.buckets.require(call.bucket, need_locks)
        put = ObjectPut(
            conditions=await call.permit.guarded(write_conditions(headers)),
            operation=operation_id(call, key),
            attributes=Attributes(
                content_type, metadata, tags_of(headers), lock.into(requested_fields(call))
            ),
            size=body.size,
            how=POST if call.method == "POST" else PUT,
            seal=body.seal,
            hash_chunk=None if key else body.hash_in_buffers(call.objects.chunk_bytes),
            customer=key,
        )
        head = await call.objects.write(call.bucket, call.key, body, put)
    finally:
        body.done()
    result = (
        {"ETag": f'"{shown_etag(head.etag)}"'} | checksums(customer.with_sums(head, key)) | new_version(head)
    )
    return web.Response(headers=result | customer.response_headers(call, head) | expiration(call, head))


def requested_fields(call: S3Call) -> More | None:
    """The optional fields, besides the lock, that the headers of a put, form, copy or upload in parts ask for."""
    acl = canned_acl(call)
    return fields.ACL.into(labelled(classes.class_in(call)), acl)


def body_of(call: S3Call, required: Algorithm | None = None) -> S3Body:
    """Return the unread body of PutObject or UploadPart; the caller must call its `done`. Raises S3Error if the request
    has neither Content-Length nor Transfer-Encoding, if it announces more than MAX_PUT_BYTES, or if `S3Body` does."""
    headers = call.request.headers
    if "Content-Length" not in headers and "Transfer-Encoding" not in headers:
        raise S3Error("MissingContentLength")
    body = S3Body(call, call.signed, MAX_PUT_BYTES, required=required)
    if body.size is not None and body.size > MAX_PUT_BYTES:
        body.done()
        raise S3Error("EntityTooLarge", ProposedSize=body.size, MaxSizeAllowed=MAX_PUT_BYTES)
    return body


async def get(call: S3Call) -> web.StreamResponse:
    """GetObject and HeadObject."""
    headers, query = call.headers, call.query
    is_get = call.method == "GET"
    if encryption.HEADER in headers:
        raise S3Error("InvalidRequest", f"{encryption.HEADER} is only for writes.")
    version = version_of(call) if query else None
    key = customer.key_of(call)
    try:
        found = await call.objects.find(call.bucket, call.key, inline=is_get, version=version, customer=key)
    except DeleteMarker as marker:
        return marker_answer(call, marker)
    except KeyNeeded:
        if "partNumber" in query:  # S3 reports a missing part first
            found = await call.objects.find(call.bucket, call.key, inline=False, version=version)
            await _requested_part(call, found.head, None)
        raise
    head = found.head
    if head.more and not is_get:
        check(head.envelope, key)
    head = customer.with_sums(head, key)
    etag = shown_etag(head.etag)
    out_headers = _response_headers(call, head, etag)
    if (head.tags or head.more) and not call.permit.allows_all:
        for header in RESTRICTED_HEADERS.keys() & out_headers.keys():
            if not await call.permit.allows(RESTRICTED_HEADERS[header], head=head):
                del out_headers[header]
    if version is not None and EXPIRATION in out_headers and not await _is_current(call, head):
        del out_headers[EXPIRATION]
    status = read_status(headers, etag, head.modified_us)
    if status == 304:
        return web.Response(
            status=304, headers={name: out_headers[name] for name in HEADERS_304 if name in out_headers}
        )
    if status == 412:
        raise S3Error("PreconditionFailed", Condition=failed_condition(headers, status))
    start, stop, partial = 0, head.size, False
    if "partNumber" in query:
        (start, stop, partial), part_headers = await _requested_part(call, head, key)
        out_headers |= part_headers
    elif hdrs.RANGE in headers:
        start, stop, partial = _requested_range(call, head.size, out_headers["ETag"])
    if query:
        out_headers |= {
            header: _checked_override(call, name) for name, header in OVERRIDES.items() if name in query
        }
    if partial:
        status, out_headers["Content-Range"] = 206, f"bytes {start}-{stop - 1}/{head.size}"
    elif head.more and headers.get("x-amz-checksum-mode", "").upper() == "ENABLED":
        out_headers |= checksums(head)
    if not is_get:
        out_headers["Content-Length"] = str(stop - start)
        return web.Response(status=status, headers=out_headers)
    if found.inline is not None:
        return web.Response(status=status, body=found.inline[start:stop], headers=out_headers)
    out_headers[REQUEST_ID] = call.id  # the server cannot add it once streaming has begun
    return await send_object(call, found, start, stop, status, out_headers)


async def _is_current(call: S3Call, head: Head) -> bool:
    objects = call.objects
    current = await objects.in_bucket(call.bucket, lambda bucket: objects.current(bucket, call.key))
    return current is not None and current.attempt == head.attempt


def _response_headers(call: S3Call, head: Head, etag: str) -> dict[str, str]:
    """Return the response headers that describe an object. `etag` is in the form that S3 shows."""
    permit = call.permit
    assert permit.bucket is not None, "the operation has a bucket"
    headers = object_headers(head, METADATA)
    headers["ETag"] = f'"{etag}"'
    if head.tags:
        headers["x-amz-tagging-count"] = str(len(head.tags))
    # Most objects have none of the following, so these checks save three calls per read.
    if head.key_number or head.more:
        headers |= customer.response_headers(call, head)
    if head.more:
        headers |= headers_of(head)
        if (storage_class := class_of(head.more)) != STANDARD:
            headers[classes.HEADER] = storage_class
    if permit.rights:  # they include a copy of the lifecycle rules
        headers |= expiration(call, head)
    # The record in the permit may be outdated. If it is, reading the head has cached a newer one.
    if (permit.objects.buckets.known(call.bucket) or permit.bucket).versioning != NEVER:
        headers[VERSION_ID] = head.version
    return headers


def _checked_override(call: S3Call, name: str) -> str:
    value = call.query[name]
    if value != sendable(value):
        raise bad_argument(name, value[:80], "Header value has characters that no header may have")
    return value


def marker_answer(call: S3Call, marker: DeleteMarker) -> web.StreamResponse:
    """Return the answer to a read that found a delete marker: 404 NoSuchKey, or 405 if the request names a version."""
    headers = {DELETE_MARKER: "true", VERSION_ID: marker.head.version}
    error = S3Error("NoSuchKey", Key=call.key.decode())
    if "versionId" in call.query:
        error = S3Error("MethodNotAllowed", Method=call.method, ResourceType="DeleteMarker")
        headers |= {"Allow": "DELETE", "Last-Modified": http_time(marker.head.modified_us)}
    answer = error_response(error, call.id, call.method)
    answer.headers.update(headers)
    return answer


def _requested_range(call: S3Call, size: int, etag: str) -> Span:
    """Return the requested range. A malformed Range selects the whole object, as does a stale If-Range."""
    header = header_of(call.headers, "Range")
    if header is None or call.headers.get("If-Range", etag) != etag:
        return Span(0, size, False)
    try:
        return parse_range(header, size)
    except RangeNotSatisfiable:
        raise
    except Invalid:
        return Span(0, size, False)


async def _requested_part(call: S3Call, head: Head, key: CustomerKey | None) -> tuple[Span, dict[str, str]]:
    """Return the byte range and headers for `partNumber`, which counts positions from 1. A plain object has one part."""
    number = call.number("partNumber", None, 1, MAX_PARTS)
    if "Range" in call.headers:
        raise S3Error("InvalidRequest", "Cannot specify both Range header and partNumber query parameter")
    parts = await call.objects.multipart.parts_of(head)
    if number > max(1, len(parts)):
        raise S3Error(
            "InvalidPart",
            "The requested partnumber is not satisfiable",
            PartNumberRequested=number,
            ActualPartCount=max(1, len(parts)),
        )
    if not parts:
        return Span(0, head.size, head.size > 0), {}
    part = parts[number - 1].opened(key)
    start = sum(before.size for before in parts[: number - 1])
    headers = {"x-amz-mp-parts-count": str(len(parts))}
    if part.sums:
        headers |= sum_headers(part.sums)
        headers |= {name: kind for name, kind in checksums(head).items() if name == f"{HEADER_PREFIX}type"}
    return Span(start, start + part.size, part.size > 0), headers


async def delete(call: S3Call) -> web.StreamResponse:
    """DeleteObject. With `versionId`, remove that version for good. Without it, a bucket that keeps versions gets a
    delete marker, and a missing key is no error."""
    deleted = await call.objects.delete(
        call.bucket,
        call.key,
        await call.permit.guarded(write_conditions(call.headers, deletes=True)),
        operation_id(call),
        version_of(call),
        bypass=await may_bypass(call, call.permit),
    )
    headers = {DELETE_MARKER: "true"} if deleted.marker else {}
    if deleted.version is not None:
        headers[VERSION_ID] = deleted.version
    return web.Response(status=NO_CONTENT, headers=headers)
