"""Multipart uploads: begin, store and copy parts, complete, abort, and list.

An upload may name a checksum algorithm for its object. The object's checksum is computed from those of the parts, so every
part uses that algorithm, and a part with another one is refused. If the upload names none, an algorithm common to all parts
is used.
"""

import base64
import re
from collections.abc import Sequence
from contextlib import aclosing
from typing import NamedTuple

from aiohttp import web

from atoll.base.etag import shown_etag
from atoll.errors import NotFound
from peer.gateway.http.ranges import Span
from peer.gateway.s3 import classes, customer
from peer.gateway.s3.answers import NO_CONTENT, NameEncoder, object_url, owner, time_of, xml_answer
from peer.gateway.s3.checksums import (
    ALGORITHMS,
    COMPOSITE,
    DEFAULT_ALGORITHM,
    FULL_OBJECT,
    HEADER_PREFIX,
    Algorithm,
    algorithm,
    named_by,
)
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.copies import SourceBody, find_source, source_of, source_version, sums_of_span
from peer.gateway.s3.errors import S3Error, bad_argument
from peer.gateway.s3.headers import (
    part_sums,
    sum_elements,
    sum_headers,
    sum_type,
    sums_of,
    type_and_metadata,
    write_conditions,
)
from peer.gateway.s3.listing import MAX_INT32, limit_of, prefix_elements
from peer.gateway.s3.objects import body_of, requested_fields
from peer.gateway.s3.subresources import acls, encryption, locks, tagging
from peer.gateway.s3.subresources.lifecycle import abort_headers, expiration
from peer.gateway.s3.subresources.versions import new_version
from peer.gateway.s3.xml import Node, Xml, element
from peer.identity.access.rules import SAME
from peer.objects import fields
from peer.objects.classes import class_of
from peer.objects.encryption.customer import CustomerKey, check
from peer.objects.heads import Attributes, Found, envelope_in
from peer.objects.multipart.completion import RequestedPart, UploadSeal
from peer.objects.multipart.parts import MAX_PARTS, Part, UploadRecord
from peer.objects.multipart.uploads import UnfinishedUpload
from peer.objects.upload import Sealed
from peer.objects.versions.locks import UNLOCKED, Lock, need_locks

MIN_PART_BYTES = 5 << 20
"""Applies to every part except the last."""
SIZE = "x-amz-mp-object-size"
RANGE = "x-amz-copy-source-range"


class Checksum(NamedTuple):
    """The checksum algorithm and type for a multipart object."""

    algorithm: Algorithm
    kind: str
    """FULL_OBJECT or COMPOSITE."""

    @staticmethod
    def from_headers(call: S3Call) -> Checksum | None:
        """Parse the request's headers; None if they name no algorithm. Raises S3Error."""
        name, kind = call.headers.get(f"{HEADER_PREFIX}algorithm"), call.headers.get(f"{HEADER_PREFIX}type")
        if not name:
            if kind:
                raise S3Error(
                    "InvalidRequest",
                    "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.",
                )
            return None
        chosen = algorithm(name)
        return Checksum(chosen, chosen.type_of(kind))

    @staticmethod
    def of(upload: UploadRecord | UnfinishedUpload) -> Checksum | None:
        stored = fields.CHECKSUM.of(upload.more)
        return None if stored is None else Checksum(ALGORITHMS[stored[0]], stored[1])

    def elements(self) -> list[Xml]:
        return [element("ChecksumAlgorithm", self.algorithm.label), element("ChecksumType", self.kind)]


async def begin(call: S3Call) -> web.StreamResponse:
    """CreateMultipartUpload."""
    content_type, metadata = type_and_metadata(call.headers)
    checksum = Checksum.from_headers(call)
    more = None if checksum is None else fields.CHECKSUM.into(None, (checksum.algorithm.name, checksum.kind))
    more = fields.ending_with(fields.merged(more, requested_fields(call), call.permit.begun_by()), fields.ACL)
    key = await customer.key_for_write(call)
    if (lock := locks.requested_lock(call)) != UNLOCKED:
        await call.objects.buckets.require(call.bucket, need_locks)
    attributes = Attributes(content_type, metadata, tagging.tags_of(call.headers), lock.into(more))
    await _check_conditions(call)
    upload = await call.objects.multipart.create(call.bucket, call.key, attributes, key)
    answer = xml_answer(
        "InitiateMultipartUploadResult",
        element("Bucket", call.bucket),
        element("Key", call.key.decode()),
        element("UploadId", upload),
    )
    answer.headers.update(await _encryption_headers(call) | abort_headers(call, upload))
    if checksum is not None:
        answer.headers[f"{HEADER_PREFIX}algorithm"] = checksum.algorithm.label
        answer.headers[f"{HEADER_PREFIX}type"] = checksum.kind
    return answer


async def _check_conditions(call: S3Call) -> None:
    """Check If-Match and If-None-Match when an upload begins, because the client may omit them on completion."""
    if (conditions := write_conditions(call.headers)) is None:
        return
    await call.permit.guarded(conditions)
    try:
        current = (await call.objects.find(call.bucket, call.key, inline=False)).head
    except NotFound:
        current = None
    if refusal := conditions.refusal(current):
        raise refusal


async def _encryption_headers(call: S3Call) -> dict[str, str]:
    """Return the answer's encryption headers. Call this before storing a part: if the bucket is encrypted in between,
    the part stays plain until completion, and the answer must not call it encrypted."""
    bucket, _ = await call.context.gate.look(call.bucket, cached=True)
    return customer.response_headers(call, bucket)


async def _upload_of(call: S3Call, key: CustomerKey | None) -> UploadRecord:
    """Read the record of the request's upload, and check the headers against it. Raises NotFound (NoSuchUpload)."""
    upload = await call.objects.multipart.find(call.bucket, call.key, call.query["uploadId"])
    await encryption.check_requested(call)
    check(envelope_in(upload.more), key)
    _check_resent_headers(call, upload)
    return upload


def _check_resent_headers(call: S3Call, upload: UploadRecord) -> None:
    """Raise S3Error if the tags, ACL, class or lock in the headers differ from the upload's. MinIO's clients resend them."""
    headers, lock, requested = call.headers, Lock.of(upload.more), locks.requested_lock(call)
    same = {
        tagging.HEADER: tagging.tags_of(headers) == upload.tags,
        acls.HEADER: headers.get(acls.HEADER) in ("private", *SAME)
        or acls.canned_acl(call) == fields.ACL.of(upload.more),
        classes.HEADER: classes.class_in(call) == class_of(upload.more),
        locks.MODE: requested.mode == lock.mode,
        locks.UNTIL: requested.until_us == lock.until_us,
        locks.HOLD: requested.held == lock.held,
    }
    for name, is_same in same.items():
        if name in headers and not is_same:
            message = f"{name} differs from what the upload began with; give it to CreateMultipartUpload."
            raise S3Error("InvalidArgument", message, ArgumentName=name)


# --- parts


async def put_part(call: S3Call) -> web.StreamResponse:
    """UploadPart: store the body as a part, replacing an earlier one of that number."""
    number, key = part_number(call), customer.key_of(call)
    upload = await _upload_of(call, key)
    checksum, encryption_headers = Checksum.of(upload), await _encryption_headers(call)
    body = body_of(call, None if checksum is None else checksum.algorithm)
    try:
        part = await call.objects.multipart.put_part(
            call.bucket,
            call.key,
            call.query["uploadId"],
            number,
            body,
            size=body.size,
            seal=body.seal,
            hash_chunk=None if key else body.hash_in_buffers(call.objects.chunk_bytes),
            customer=key,
            found=upload,
        )
    finally:
        body.done()
    return web.Response(headers={"ETag": f'"{part.etag}"'} | sum_headers(part.sums) | encryption_headers)


async def copy_part(call: S3Call) -> web.StreamResponse:
    """UploadPartCopy: store an object, or a range of it, as a part. Normally only the chunks that the range cuts are
    rewritten, though all of it may be read for a checksum. With SSE-C on either side, all is rewritten."""
    number, key = part_number(call), customer.key_of(call)
    source = source_of(call)
    found = await find_source(call, source)
    span = _copy_range(call, found.head.size)
    checksum, encryption_headers = Checksum.of(await _upload_of(call, key)), await _encryption_headers(call)
    multipart, target = call.objects.multipart, (call.bucket, call.key, call.query["uploadId"], number)
    if key is None and found.customer is None:
        digests = await _copied_part_digests(call, found, span, checksum)
        part = await multipart.copy_part(found, span.start, span.stop, *target, digests.sums, digests.etag)
    else:
        async with aclosing(SourceBody(call, found, span, checksum and checksum.algorithm)) as body:
            part = await multipart.put_part(
                *target, body, size=span.stop - span.start, seal=body.seal, customer=key
            )
    answer = xml_answer(
        "CopyPartResult",
        element("LastModified", time_of(part.modified_us)),
        element("ETag", f'"{part.etag}"'),
        *part_sums(part),
    )
    answer.headers.update(await source_version(call, source, found) | encryption_headers)
    return answer


async def _copied_part_digests(call: S3Call, found: Found, span: Span, checksum: Checksum | None) -> Sealed:
    """Return the ETag and checksum of a copied part. The ETag is its MD5 if the source has that, if the range is
    read for a checksum, or if it is smaller than MIN_PART_BYTES. Otherwise it is None, so that large copies read nothing."""
    head = found.head
    known: dict[str, str] = {}
    if span.stop - span.start == head.size:
        known = {name: value for name, value in sums_of(head).items() if sum_type(value) == FULL_OBJECT}
        if re.fullmatch("[0-9a-f]{32}", head.etag):
            known["md5"] = base64.b64encode(bytes.fromhex(head.etag)).decode()
    required = set() if checksum is None else {checksum.algorithm.name}
    if required - known.keys() or ("md5" not in known and span.stop - span.start < MIN_PART_BYTES):
        missing = (required | {"md5"}) - known.keys()
        known |= await sums_of_span(call, found, span, map(algorithm, missing))
    return Sealed(
        base64.b64decode(known.get("md5", "")).hex() or None, {name: known[name] for name in required} or None
    )


def part_number(call: S3Call) -> int:
    return call.number("partNumber", None, 1, MAX_PARTS)


def _copy_range(call: S3Call, size: int) -> Span:
    """Return the range to copy, by default everything. Raises S3Error if it is malformed or exceeds `size`."""
    given = call.headers.get(RANGE)
    if given is None:
        return Span(0, size, False)
    match = re.fullmatch(r"bytes=([0-9]{1,18})-([0-9]{1,18})", given)
    if match is None or int(match[1]) > int(match[2]):
        raise bad_argument(
            RANGE,
            given[:80],
            "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the zero-based"
            " offsets of the first and last bytes to copy",
        )
    start, stop = int(match[1]), int(match[2]) + 1
    if stop > size:
        raise S3Error("InvalidRange", f"Range specified is not valid for source object of size: {size}")
    return Span(start, stop, True)


async def list_parts(call: S3Call) -> web.StreamResponse:
    """ListParts. Only the checksums of parts need the client's key."""
    upload, key = call.query["uploadId"], customer.key_of(call)
    after, limit = call.number("part-number-marker", 0, 0, MAX_INT32), limit_of(call, "max-parts")
    page = await call.objects.multipart.parts(
        call.bucket, call.key, upload, after=min(after, MAX_PARTS), limit=limit
    )
    if key is not None:
        check(envelope_in(page.upload.more), key)
    checksum = Checksum.of(page.upload)
    listed = [
        element(
            "Part",
            element("PartNumber", part.number),
            element("LastModified", time_of(part.modified_us)),
            element("ETag", f'"{part.etag}"'),
            element("Size", part.size),
            *part_sums(part.opened(key)),
        )
        for part in page.parts
    ]
    answer = xml_answer(
        "ListPartsResult",
        element("Bucket", call.bucket),
        element("Key", call.key.decode()),
        element("UploadId", upload),
        owner(call, "Initiator"),
        owner(call),
        element("StorageClass", class_of(page.upload.more)),
        element("PartNumberMarker", after),
        element("NextPartNumberMarker", page.parts[-1].number if page.parts else 0),
        element("MaxParts", limit),
        element("IsTruncated", page.next is not None),
        *listed,
        *(checksum.elements() if checksum is not None else ()),
    )
    answer.headers.update(abort_headers(call, upload))
    return answer


async def list_uploads(call: S3Call) -> web.StreamResponse:
    """ListMultipartUploads: the unfinished uploads of a bucket."""
    names, query = NameEncoder(call), call.query
    key_marker, upload_marker = query.get("key-marker", ""), query.get("upload-id-marker", "")
    limit = limit_of(call, "max-uploads")
    page = await call.objects.multipart.uploads(
        call.bucket,
        prefix=query.get("prefix", "").encode(),
        delimiter=query.get("delimiter", "").encode(),
        after_key=key_marker.encode(),
        after_upload=upload_marker if key_marker else "",  # otherwise S3 ignores it
        limit=limit,
        user=call.permit.only_uploads_of,
    )
    next_key, next_upload = page.next or (None, None)
    delimiter = query.get("delimiter")
    listed = [
        element(
            "Upload",
            element("Key", names(upload.key)),
            element("UploadId", upload.id),
            owner(call, "Initiator"),
            owner(call),
            element("StorageClass", class_of(upload.more)),
            element("Initiated", time_of(upload.begun_us)),
            *(checksum.elements() if (checksum := Checksum.of(upload)) else ()),
        )
        for upload in page.uploads
    ]
    return xml_answer(
        "ListMultipartUploadsResult",
        element("Bucket", call.bucket),
        element("KeyMarker", names(key_marker)),
        element("UploadIdMarker", upload_marker),
        element("NextKeyMarker", names(next_key or "")),
        element("NextUploadIdMarker", next_upload or ""),
        element("Prefix", names(query.get("prefix", ""))),
        element("Delimiter", names(delimiter) if delimiter else None),
        element("MaxUploads", limit),
        element("EncodingType", names.encoding),
        element("IsTruncated", page.next is not None),
        *listed,
        *prefix_elements(names, page.prefixes),
    )


# --- completion and abort


async def complete(call: S3Call) -> web.StreamResponse:
    """CompleteMultipartUpload: make the object. A retry succeeds as long as the object of this upload can be found."""
    root = await call.read_xml("CompleteMultipartUpload", checked=False)
    root.only("Part")
    parts = [_parse_part(part) for part in root.all("Part")]
    if not parts:
        raise S3Error("MalformedXML")
    key = customer.key_of(call)
    await encryption.check_requested(call)
    head = await call.objects.multipart.complete(
        call.bucket,
        call.key,
        call.query["uploadId"],
        parts,
        conditions=await call.permit.guarded(write_conditions(call.headers)),
        least_bytes=MIN_PART_BYTES,
        seal=_completion_check(call, key),
        customer=key,
    )
    answer = xml_answer(
        "CompleteMultipartUploadResult",
        element("Location", object_url(call)),
        element("Bucket", call.bucket),
        element("Key", call.key.decode()),
        element("ETag", f'"{shown_etag(head.etag)}"'),
        *sum_elements(customer.with_sums(head, key)),
    )
    answer.headers.update(new_version(head) | customer.response_headers(call, head) | expiration(call, head))
    return answer


def _parse_part(part: Node) -> RequestedPart:
    names = {checksum.element: checksum.name for checksum in ALGORITHMS.values()}
    part.only("PartNumber", "ETag", *names)
    number = part.need("PartNumber").strip()
    if not re.fullmatch("[0-9]{1,9}", number):
        raise S3Error("MalformedXML")
    sums = {name: value for tag, name in names.items() if (value := part.get(tag))}
    return RequestedPart(int(number), part.need("ETag").strip().strip('"'), sums or None)


def _completion_check(call: S3Call, key: CustomerKey | None) -> UploadSeal:
    """Return the callback that checks the parts against the request's headers, and computes the object's checksum."""
    size = call.number(SIZE, -1, 0, 2**63 - 1)
    kind = call.headers.get(f"{HEADER_PREFIX}type")
    given = {checksum.name: call.headers[checksum.header] for checksum in named_by(call.headers)}
    for name, value in given.items():
        algorithm(name).check_form(value)

    def seal(upload: UploadRecord, parts: Sequence[Part]) -> Sealed:
        _check_resent_headers(call, upload)
        if given or Checksum.of(upload):  # as in S3, only a checksum needs the client's key
            check(envelope_in(upload.more), key)
        total = sum(part.size for part in parts)
        if size not in (-1, total):
            raise S3Error(
                "InvalidRequest",
                f"The provided 'x-amz-mp-object-size' header value {size} does not match what was computed: {total}",
            )
        sums = _sums_of_object(parts, Checksum.of(upload))
        if kind and any(sum_type(value) != kind for value in sums.values()):
            raise S3Error("BadDigest", f"The checksum of this upload is not of the type {kind[:80]}.")
        for name, value in given.items():
            computed = sums.get(name)
            if computed is None or value not in (computed, computed.partition("-")[0]):
                raise S3Error(
                    "BadDigest", f"The {name.upper()} you specified did not match the calculated checksum."
                )
        return Sealed(sums=sums)

    return seal


def _sums_of_object(parts: Sequence[Part], checksum: Checksum | None) -> dict[str, str]:
    """Return {algorithm: checksum}; {} if a part lacks the algorithm. Without `checksum`, pick one common to all parts."""
    common = set(ALGORITHMS).intersection(*(part.sums or {} for part in parts))
    if checksum is None:
        preferred = next((name for name in (DEFAULT_ALGORITHM, *sorted(common)) if name in common), None)
        if preferred is None:
            return {}
        chosen = ALGORITHMS[preferred]
        checksum = Checksum(chosen, COMPOSITE if chosen.combine is None else FULL_OBJECT)
    name = checksum.algorithm.name
    if name not in common:
        return {}
    values = [((part.sums or {})[name], part.size) for part in parts]
    return {name: checksum.algorithm.of_parts(values, checksum.kind)}


async def abort(call: S3Call) -> web.StreamResponse:
    """AbortMultipartUpload. Raises NotFound if the upload is unknown or finished."""
    await call.objects.multipart.abort(call.bucket, call.key, call.query["uploadId"])
    return web.Response(status=NO_CONTENT)
