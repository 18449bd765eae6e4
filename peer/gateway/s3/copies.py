"""CopyObject: copies an object, or replaces its metadata."""

from collections.abc import Iterable
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

from aiohttp import web
from multidict import CIMultiDict

from atoll.base.etag import shown_etag
from atoll.errors import AtollError, Invalid, KeyNeeded, NotFound
from peer.gateway.http.conditions import failed_condition
from peer.gateway.http.ranges import Span
from peer.gateway.http.urls import decode_segment
from peer.gateway.s3 import classes, customer
from peer.gateway.s3.answers import time_of, xml_answer
from peer.gateway.s3.checksums import DEFAULT_ALGORITHM, FULL_OBJECT, Algorithm, Hasher, algorithm, encoded
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, bad_argument, locate
from peer.gateway.s3.headers import (
    read_conditions,
    sum_elements,
    sum_type,
    sums_of,
    type_and_metadata,
    write_conditions,
)
from peer.gateway.s3.objects import requested_fields
from peer.gateway.s3.retries import operation_id
from peer.gateway.s3.subresources import encryption
from peer.gateway.s3.subresources.lifecycle import expiration
from peer.gateway.s3.subresources.locks import requested_lock
from peer.gateway.s3.subresources.tagging import tags_of
from peer.gateway.s3.subresources.versions import VERSION_ID, checked_version, new_version, version_header
from peer.gateway.s3.xml import element
from peer.identity.access.actions import Action
from peer.objects.allowance import copying_version
from peer.objects.classes import STANDARD
from peer.objects.copies import Changes
from peer.objects.encryption.customer import CustomerKey
from peer.objects.fields import By
from peer.objects.heads import Found, Head
from peer.objects.metadata import REDIRECT, RESERVED_PREFIX
from peer.objects.notifications import COPY
from peer.objects.store import DeleteMarker, ObjectPut
from peer.objects.upload import Sealed

SOURCE = "x-amz-copy-source"
MAX_COPY_BYTES = 5 << 30
"""Larger objects must be copied part by part."""
CONDITIONS = {
    f"{SOURCE}-if-match": "If-Match",
    f"{SOURCE}-if-none-match": "If-None-Match",
    f"{SOURCE}-if-modified-since": "If-Modified-Since",
    f"{SOURCE}-if-unmodified-since": "If-Unmodified-Since",
}
"""Condition on the source of a copy -> the header that means the same for a GET."""
EXPECTED_OWNER = "x-amz-source-expected-bucket-owner"
HEADERS = (SOURCE, EXPECTED_OWNER, *CONDITIONS, *map(str.lower, customer.SOURCE_HEADERS))


class Source(NamedTuple):
    """The object from which a request copies."""

    bucket: str
    key: bytes
    version: str | None


def source_of(call: S3Call) -> Source:
    """Parse the header `x-amz-copy-source`, which must be present. Raises S3Error if it is malformed."""
    path, has_version, version = call.headers[SOURCE].partition("?versionId=")
    try:
        # Slashes may be encoded, too.
        bucket, _, key = decode_segment(path).removeprefix(b"/").partition(b"/")
        source = Source(
            bucket.decode("utf-8", "replace"), key, checked_version(version) if has_version else None
        )
    except Invalid:
        source = Source("", b"", None)
    if not source.bucket or not source.key:
        raise bad_argument(
            SOURCE,
            call.headers[SOURCE][:80],
            "Copy Source must mention the source bucket and key: sourcebucket/sourcekey",
        )
    return source


async def find_source(call: S3Call, source: Source, *, with_tags: bool = False) -> Found:
    """Authorize and look up the object to copy. Raises Denied, NotFound or Unavailable, and S3Error for a failed condition
    or a named delete marker. A missing object is AccessDenied for a sender of another tenant that may not list it, so
    that it cannot probe for keys (ACCESS-1)."""
    try:
        return await _find_source(call, source, with_tags)
    except AtollError as error:
        locate(error, source.bucket, source.key, source.version)
        raise


async def _find_source(call: S3Call, source: Source, with_tags: bool) -> Found:
    call.source = source.bucket, source.key, source.version
    permit = await call.need(Action.GetObject, source.bucket, source.key, source.version)
    assert permit.bucket is not None, "the action is about a bucket"
    owner = call.id_of(permit.bucket.tenant)
    if call.headers.get(EXPECTED_OWNER, owner) != owner:
        raise S3Error("AccessDenied")
    key = customer.key_of(call, customer.SOURCE_HEADERS)
    try:
        found = await permit.objects.find(source.bucket, source.key, version=source.version, customer=key)
    except NotFound as error:
        if isinstance(error, DeleteMarker) and source.version is not None:
            raise S3Error(
                "InvalidRequest",
                "The source of a copy request may not specifically refer to a delete marker by version id.",
            ) from None
        if await permit.hides_missing():
            raise S3Error("AccessDenied") from None
        raise
    except KeyNeeded:
        message = f"the copy source is encrypted with a key of its client (SSE-C); send it in {customer.SOURCE_HEADERS[1]}"
        raise KeyNeeded(message) from None
    for name in CONDITIONS:
        if call.headers.get(name) == "":  # a write never ignores a condition, even an empty one (HARMLESS-2)
            raise bad_argument(name, "", f"{name} is empty; give a value, or leave the header out.")
    conditions = CIMultiDict(
        {name: call.headers[header] for header, name in CONDITIONS.items() if header in call.headers}
    )
    if conditions and (status := read_conditions(conditions, found.head)) != 200:
        raise S3Error("PreconditionFailed", Condition=f"{SOURCE}-{failed_condition(conditions, status)}")
    if with_tags:
        await permit.need_tags(found.head)
    return found


async def copy(call: S3Call) -> web.StreamResponse:
    """CopyObject, of at most MAX_COPY_BYTES bytes. A copy onto itself must name a version, replace metadata or tags, or
    set a lock, an ACL other than `private`, the encryption, the storage class or a checksum algorithm. For a checksum
    that the source lacks, the whole source is read."""
    source = source_of(call)
    changes = _changes(call)
    name = call.headers.get("x-amz-checksum-algorithm")
    checksum = algorithm(name) if name else None
    onto_itself = source == (call.bucket, call.key, None)
    key = await customer.key_for_write(call)
    has_sse_c = key is not None or customer.SOURCE_HEADERS[0] in call.headers
    changes_storage = has_sse_c or encryption.HEADER in call.headers or classes.HEADER in call.headers
    if (
        onto_itself
        and changes == Changes(storage_class=STANDARD)
        and REDIRECT not in call.headers
        and not changes_storage
        and checksum is None
    ):
        raise S3Error(
            "InvalidRequest",
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's"
            " metadata, storage class, website redirect location or encryption attributes.",
        )
    try:
        found = await find_source(call, source, with_tags=changes.tags is None)
    except Invalid:  # an earlier attempt, whose response was lost, may have changed the SSE-C key
        earlier_copy = (
            onto_itself
            and has_sse_c
            and await call.objects.copies.made_by(*source[:2], operation_id(call, key))
        )
        if not earlier_copy:
            raise
        return _answer(call, earlier_copy, key)
    if changes.tags is None:
        await call.authorize_storing(tags=found.head.tags or {})
    await encryption.check_requested(call)
    if changes.metadata is None:
        changes = changes._replace(metadata=_with_requested_redirect(call, found.head))
    if found.head.size > MAX_COPY_BYTES:
        raise S3Error(
            "InvalidRequest",
            f"The specified copy source is larger than the maximum allowable size for a copy source: {MAX_COPY_BYTES}",
        )
    keeps_key = key.sums(found.head.envelope) is not None if key else not has_sse_c
    with copying_version(source.version):
        head = await (_copy_by_reference if keeps_key else _copy_by_rewriting)(
            call, found, changes, checksum, key
        )
    answer = _answer(call, head, key)
    answer.headers.update(await source_version(call, source, found))
    return answer


async def _copy_by_reference(
    call: S3Call, found: Found, changes: Changes, checksum: Algorithm | None, key: CustomerKey | None
) -> Head:
    """Copy without rewriting the data. Source and copy have the same SSE-C key, or both have none."""
    if checksum is not None and checksum.name not in sums_of(customer.with_sums(found.head, key)):
        sums = await sums_of_span(call, found, Span(0, found.head.size, False), {checksum})
        if key is None:
            changes = changes._replace(sums=sums)
        else:
            changes = changes._replace(envelope=key.resealed(found.head.envelope, sums))
    conditions = await call.permit.guarded(write_conditions(call.headers))
    return await call.objects.copies.copy(
        found, call.bucket, call.key, changes, conditions=conditions, operation=operation_id(call, key)
    )


async def _copy_by_rewriting(
    call: S3Call, found: Found, changes: Changes, checksum: Algorithm | None, key: CustomerKey | None
) -> Head:
    """Copy by rewriting the data, to add, change or remove an SSE-C key."""
    source = found.head
    async with aclosing(SourceBody(call, found, Span(0, source.size, False), checksum)) as body:
        attributes = changes._replace(by=By.REENCRYPTION).applied_to(source)
        conditions = await call.permit.guarded(write_conditions(call.headers))
        put = ObjectPut(
            attributes, source.size, conditions, operation_id(call, key), COPY, body.seal, customer=key
        )
        return await call.objects.write(call.bucket, call.key, body, put)


def _answer(call: S3Call, head: Head, key: CustomerKey | None) -> web.Response:
    answer = xml_answer(
        "CopyObjectResult",
        element("LastModified", time_of(head.modified_us)),
        element("ETag", f'"{shown_etag(head.etag)}"'),
        *sum_elements(customer.with_sums(head, key)),
    )
    answer.headers.update(new_version(head) | customer.response_headers(call, head) | expiration(call, head))
    return answer


class SourceBody:
    """A range of an object, as the body of a put or part. Always call `aclose`."""

    def __init__(self, call: S3Call, found: Found, span: Span, checksum: Algorithm | None) -> None:
        """`checksum` is the algorithm for `seal`; by default the source's."""
        key = found.customer if isinstance(found.customer, CustomerKey) else None
        sums = sums_of(customer.with_sums(found.head, key))
        checksum = checksum or algorithm(next(iter(sums), DEFAULT_ALGORITHM))
        stored = sums.get(checksum.name) if span.stop - span.start == found.head.size else None
        # Reuse the stored checksum, so that a client can still detect if the source's bytes were corrupted.
        self._stored_sum = stored if stored and sum_type(stored) == FULL_OBJECT else None
        self._name, self._sum, self._md5 = checksum.name, checksum.new(), algorithm("md5").new()
        self._work = call.objects.uploads.work
        self._pieces = call.objects.read(found, span.start, span.stop, ahead=False)

    async def read(self, *, few: bool = False) -> bytes:
        if (lease := await anext(self._pieces, None)) is None:
            return b""
        with lease:  # release it at once, because the upload needs buffers from the same pool
            piece = bytes(lease.data)
        await self._work(len(piece), partial(_update_all, (self._sum, self._md5), memoryview(piece)))
        return piece

    def holds_buffer(self, yes: bool) -> None:
        """Do nothing: no client can stall this body."""

    def seal(self) -> Sealed:
        return Sealed(self._md5.digest().hex(), {self._name: self._stored_sum or encoded(self._sum)})

    async def aclose(self) -> None:
        await self._pieces.aclose()


async def sums_of_span(
    call: S3Call, found: Found, span: Span, algorithms: Iterable[Algorithm]
) -> dict[str, str]:
    """Read a range of an object, and return {algorithm: checksum}. Raises whatever `Objects.read` raises."""
    objects, hashers = call.objects, {checksum.name: checksum.new() for checksum in algorithms}
    async with aclosing(objects.read(found, span.start, span.stop)) as pieces:
        async for piece in pieces:
            await objects.uploads.work(piece.length, partial(_update_all, hashers.values(), piece.data))
    return {name: encoded(hasher) for name, hasher in hashers.items()}


def _update_all(hashers: Iterable[Hasher], view: memoryview) -> None:
    for hasher in hashers:
        hasher.update(view)


async def source_version(call: S3Call, source: Source, found: Found) -> dict[str, str]:
    """The header with the version that was copied; {} if the source bucket never kept versions."""
    headers = await version_header(call, found.head.version, source.bucket)
    return {"x-amz-copy-source-version-id": headers[VERSION_ID]} if headers else {}


def _changes(call: S3Call) -> Changes:
    """Return the request's overrides: ACL, lock and class always; type, metadata and tags if REPLACE is directed."""
    content_type = metadata = tags = None
    if _has_replace_directive(call, "metadata"):
        content_type, given = type_and_metadata(call.headers)
        metadata = given or {}
    if _has_replace_directive(call, "tagging"):
        tags = tags_of(call.headers) or {}
    more, lock = requested_fields(call), requested_lock(call)
    return Changes(content_type, metadata, tags, storage_class=classes.class_in(call), more=lock.into(more))


def _with_requested_redirect(call: S3Call, source: Head) -> dict[str, str]:
    """Return the source's metadata with the request's website redirect. S3 never copies the source's redirect."""
    kept = {
        name: value for name, value in (source.metadata or {}).items() if name != RESERVED_PREFIX + REDIRECT
    }
    _, given = type_and_metadata(CIMultiDict({REDIRECT: call.headers.get(REDIRECT, "")}))
    return kept | (given or {})


def _has_replace_directive(call: S3Call, subject: str) -> bool:
    name = f"x-amz-{subject}-directive"
    directive = call.headers.get(name) or "COPY"
    if directive not in ("COPY", "REPLACE"):
        raise bad_argument(name, directive[:80], f"Unknown {subject} directive.")
    return directive == "REPLACE"
