"""CopyObject: copies an object, or gives it other metadata."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

from aiohttp import web
from multidict import CIMultiDict

from peer.access.actions import Action
from peer.base.etag import shown_etag
from peer.errors import AtollError, Invalid, KeyNeeded, NotFound
from peer.http.conditions import failed_condition
from peer.http.ranges import Span
from peer.http.urls import decode_segment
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
from peer.s3 import classes, customer
from peer.s3.answers import time_of, xml_answer
from peer.s3.checksums import FULL_OBJECT, USUAL, Algorithm, Hasher, algorithm, encoded
from peer.s3.context import S3Call
from peer.s3.errors import S3Error, bad_argument, locate
from peer.s3.headers import described, read_conditions, sum_elements, sum_type, sums_of, write_conditions
from peer.s3.objects import requested_fields
from peer.s3.retries import operation_id
from peer.s3.subresources import encryption
from peer.s3.subresources.lifecycle import expiration
from peer.s3.subresources.locks import lock_in
from peer.s3.subresources.tagging import tags_of
from peer.s3.subresources.versions import VERSION_ID, checked, new_version, version_header
from peer.s3.xml import element

SOURCE = "x-amz-copy-source"
LARGEST_COPY = 5 << 30
"""The largest object, in bytes, that one request copies. Larger ones are copied part by part."""
CONDITIONS = {
    f"{SOURCE}-if-match": "If-Match",
    f"{SOURCE}-if-none-match": "If-None-Match",
    f"{SOURCE}-if-modified-since": "If-Modified-Since",
    f"{SOURCE}-if-unmodified-since": "If-Unmodified-Since",
}
"""Condition on the source of a copy -> the header that means the same for a GET."""
EXPECTED_OWNER = "x-amz-source-expected-bucket-owner"
HEADERS = (SOURCE, EXPECTED_OWNER, *CONDITIONS, *map(str.lower, customer.OF_SOURCE))


class Source(NamedTuple):
    """The object from which a request copies."""

    bucket: str
    key: bytes
    version: str | None


def source_of(call: S3Call) -> Source:
    """Parse the header `x-amz-copy-source`, which must be present. Raises S3Error if it is malformed."""
    path, has_version, version = call.headers[SOURCE].partition("?versionId=")
    try:
        bucket, _, key = (
            decode_segment(path).removeprefix(b"/").partition(b"/")
        )  # slashes may be encoded, too
        named = Source(bucket.decode("utf-8", "replace"), key, checked(version) if has_version else None)
    except Invalid:
        named = Source("", b"", None)
    if not named.bucket or not named.key:
        raise bad_argument(
            SOURCE,
            call.headers[SOURCE][:80],
            "Copy Source must mention the source bucket and key: sourcebucket/sourcekey",
        )
    return named


async def find_source(call: S3Call, named: Source, *, with_tags: bool = False) -> Found:
    """Return the object to copy. Raises Denied or S3Error if the sender may not read it; S3Error if a condition on the
    source fails, or if the named version is a delete marker; NotFound, Unavailable. A missing object is AccessDenied
    for a sender outside the bucket's tenant that may not list it (ACCESS-1)."""
    try:
        return await _find_source(call, named, with_tags)
    except AtollError as error:
        locate(error, named.bucket, named.key, named.version)
        raise


async def _find_source(call: S3Call, named: Source, with_tags: bool) -> Found:
    call.source = named.bucket, named.key, named.version
    permit = await call.need(Action.GetObject, named.bucket, named.key, named.version)
    assert permit.bucket is not None, "the action is about a bucket"
    owner = call.id_of(permit.bucket.tenant)
    if call.headers.get(EXPECTED_OWNER, owner) != owner:
        raise S3Error("AccessDenied")
    key = customer.key_of(call, customer.OF_SOURCE)
    try:
        found = await permit.objects.find(named.bucket, named.key, version=named.version, customer=key)
    except NotFound as error:
        if isinstance(error, DeleteMarker) and named.version is not None:
            raise S3Error(
                "InvalidRequest",
                "The source of a copy request may not specifically refer to a delete marker by version id.",
            ) from None
        if await permit.hides_missing():
            raise S3Error("AccessDenied") from None
        raise
    except KeyNeeded:
        message = f"the copy source is encrypted with a key of its client (SSE-C); send it in {customer.OF_SOURCE[1]}"
        raise KeyNeeded(message) from None
    for name in CONDITIONS:
        if call.headers.get(name) == "":  # HARMLESS-2
            raise bad_argument(name, "", f"{name} is empty; give a value, or leave the header out.")
    wanted = CIMultiDict(
        {name: call.headers[given] for given, name in CONDITIONS.items() if given in call.headers}
    )
    if wanted and (status := read_conditions(wanted, found.head)) != 200:
        raise S3Error("PreconditionFailed", Condition=f"{SOURCE}-{failed_condition(wanted, status)}")
    if with_tags:
        await permit.need_tags(found.head)
    return found


async def copy(call: S3Call) -> web.StreamResponse:
    """CopyObject, of at most LARGEST_COPY bytes. A copy onto itself must name a version, replace metadata or tags, or
    set a lock, an ACL other than `private`, the encryption, the storage class or a checksum algorithm. For a checksum
    that the source lacks, the whole source is read."""
    named = source_of(call)
    changes = _changes(call)
    name = call.headers.get("x-amz-checksum-algorithm")
    wanted = algorithm(name) if name else None
    itself = named == (call.bucket, call.key, None)
    key = await customer.key_of_new(call)
    keyed = key is not None or customer.OF_SOURCE[0] in call.headers
    stored_anew = keyed or encryption.HEADER in call.headers or classes.HEADER in call.headers
    if (
        itself
        and changes == Changes(storage_class=STANDARD)
        and REDIRECT not in call.headers
        and not stored_anew
        and wanted is None
    ):
        raise S3Error(
            "InvalidRequest",
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's"
            " metadata, storage class, website redirect location or encryption attributes.",
        )
    try:
        found = await find_source(call, named, with_tags=changes.tags is None)
    except Invalid:  # an earlier try, whose answer was lost, may have changed the key
        made = itself and keyed and await call.objects.copies.made_by(*named[:2], operation_id(call, key))
        if not made:
            raise
        return _answer(call, made, key)
    if changes.tags is None:
        await call.stores(tags=found.head.tags or {})
    await encryption.confirm(call)
    if changes.metadata is None:
        changes = changes._replace(metadata=_with_own_redirect(call, found.head))
    if found.head.size > LARGEST_COPY:
        raise S3Error(
            "InvalidRequest",
            f"The specified copy source is larger than the maximum allowable size for a copy source: {LARGEST_COPY}",
        )
    keeps_key = key.sums(found.head.envelope) is not None if key else not keyed
    with copying_version(named.version):
        head = await (_by_reference if keeps_key else _stored_again)(call, found, changes, wanted, key)
    answer = _answer(call, head, key)
    answer.headers.update(await source_version(call, named, found))
    return answer


async def _by_reference(
    call: S3Call, found: Found, changes: Changes, wanted: Algorithm | None, key: CustomerKey | None
) -> Head:
    """Make a copy that has the client's key of its source, or like it none."""
    if wanted is not None and wanted.name not in sums_of(customer.with_sums(found.head, key)):
        sums = await sums_of_span(call, found, Span(0, found.head.size, False), {wanted})
        if key is None:
            changes = changes._replace(sums=sums)
        else:
            changes = changes._replace(envelope=key.resealed(found.head.envelope, sums))
    conditions = await call.permit.guarded(write_conditions(call.headers))
    return await call.objects.copies.copy(
        found, call.bucket, call.key, changes, conditions=conditions, operation=operation_id(call, key)
    )


async def _stored_again(
    call: S3Call, found: Found, changes: Changes, wanted: Algorithm | None, key: CustomerKey | None
) -> Head:
    """Make a copy that gets, changes or loses a key of the client."""
    source = found.head
    async with aclosing(SourceBody(call, found, Span(0, source.size, False), wanted)) as body:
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
    answer.headers.update(new_version(head) | customer.told(call, head) | expiration(call, head))
    return answer


class SourceBody:
    """A range of an object, as the body of a put or part. Always call `aclose`."""

    def __init__(self, call: S3Call, found: Found, span: Span, wanted: Algorithm | None) -> None:
        """`wanted`: the checksum for `seal`; by default of the source's algorithm."""
        key = found.customer if isinstance(found.customer, CustomerKey) else None
        sums = sums_of(customer.with_sums(found.head, key))
        wanted = wanted or algorithm(next(iter(sums), USUAL))
        known = sums.get(wanted.name) if span.stop - span.start == found.head.size else None
        # A checksum is carried over, not computed again, so that it still shows if the source's bytes were changed.
        self._known = known if known and sum_type(known) == FULL_OBJECT else None
        self._name, self._sum, self._md5 = wanted.name, wanted.new(), algorithm("md5").new()
        self._work = call.objects.uploads.work
        self._pieces = call.objects.read(found, span.start, span.stop, ahead=False)

    async def read(self, *, few: bool = False) -> bytes:
        if (lease := await anext(self._pieces, None)) is None:
            return b""
        with lease:  # given back at once, because the upload needs buffers of the same pool
            piece = bytes(lease.data)
        await self._work(len(piece), partial(_update, (self._sum, self._md5), memoryview(piece)))
        return piece

    def holds_buffer(self, yes: bool) -> None:
        """Do nothing: no client can stall this body."""

    def seal(self) -> Sealed:
        return Sealed(self._md5.digest().hex(), {self._name: self._known or encoded(self._sum)})

    async def aclose(self) -> None:
        await self._pieces.aclose()


async def sums_of_span(call: S3Call, found: Found, span: Span, wanted: Iterable[Algorithm]) -> dict[str, str]:
    """Read a range of an object, and return {algorithm: checksum}. Raises as `Objects.read`."""
    objects, hashers = call.objects, {one.name: one.new() for one in wanted}
    async with aclosing(objects.read(found, span.start, span.stop)) as pieces:
        async for piece in pieces:
            await objects.uploads.work(piece.length, partial(_update, hashers.values(), piece.data))
    return {name: encoded(hasher) for name, hasher in hashers.items()}


def _update(hashers: Iterable[Hasher], view: memoryview) -> None:
    """Feed `view` to all hashers."""
    for hasher in hashers:
        hasher.update(view)


async def source_version(call: S3Call, named: Source, found: Found) -> dict[str, str]:
    """The header with the version that was copied; {} if the source bucket never kept versions."""
    told = await version_header(call, found.head.version, named.bucket)
    return {"x-amz-copy-source-version-id": told[VERSION_ID]} if told else {}


def _changes(call: S3Call) -> Changes:
    """Return what the copy gets from the request instead of the source: always ACL, lock and storage class; content
    type, metadata and tags if their directive is REPLACE. Raises S3Error or Invalid for a header that is malformed or
    not allowed."""
    content_type = metadata = tags = None
    if _replaces(call, "metadata"):
        content_type, given = described(call.headers)
        metadata = given or {}
    if _replaces(call, "tagging"):
        tags = tags_of(call.headers) or {}
    more, lock = requested_fields(call), lock_in(call)
    return Changes(content_type, metadata, tags, storage_class=classes.class_in(call), more=lock.into(more))


def _with_own_redirect(call: S3Call, source: Head) -> dict[str, str]:
    """The source's metadata with the request's website redirect, as S3 never copies that of the source."""
    kept = {
        name: value for name, value in (source.metadata or {}).items() if name != RESERVED_PREFIX + REDIRECT
    }
    _, given = described(CIMultiDict({REDIRECT: call.headers.get(REDIRECT, "")}))
    return kept | (given or {})


def _replaces(call: S3Call, what: str) -> bool:
    """Whether the request's directive for `what`, "metadata" or "tagging", is REPLACE. The default is COPY. Raises
    S3Error for any other value."""
    name = f"x-amz-{what}-directive"
    directive = call.headers.get(name) or "COPY"
    if directive not in ("COPY", "REPLACE"):
        raise bad_argument(name, directive[:80], f"Unknown {what} directive.")
    return directive == "REPLACE"
