"""/v1/buckets/{bucket}/uploads, /v1/buckets/{bucket}/uploads/{key} and /v1/uploads: objects that arrive in parts."""

from functools import partial
from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from atoll.errors import NotFound, invalid_argument
from peer.base.shapes import Count, Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.data.copies import parse_user_metadata
from peer.gateway.api.data.objects import After, Delimiter, Limit, Prefix, Stored, text_of
from peer.gateway.api.declare import Answer, Later, Raw, Reply, route
from peer.gateway.api.headers import (
    CONDITIONS,
    CUT,
    DEFAULT_TYPE,
    DIGESTS,
    ETAG,
    METADATA_PREFIX,
    STORED,
    VERSION,
    cut_of,
    tags_of,
    version_header,
)
from peer.gateway.http.bodies import Body
from peer.gateway.http.conditions import parse_etags, write_conditions
from peer.gateway.http.digests import md5_in, sha256_in
from peer.gateway.http.headers import content_type_of, metadata_of
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.gate import Forbidden
from peer.objects.buckets import BucketClosed
from peer.objects.heads import Attributes
from peer.objects.metadata import split
from peer.objects.multipart import parts
from peer.objects.multipart.completion import RequestedPart
from peer.objects.multipart.parts import MAX_PARTS
from peer.objects.pages import MAX_LIMIT
from peer.objects.upload import Sealed

MAX_BODY_BYTES: Final = 2 << 20
"""Enough for a list of 10,000 parts."""
SHA256: Final = "sha256"
"""The name under which a part's SHA-256 is stored, as for S3 clients."""
MAX_BUCKETS_PER_PAGE: Final = 50
_PATH: Final = "/v1/buckets/{bucket}/uploads/{key}"

UploadId = Annotated[str, Meta(min_length=1, description="The upload's id.")]
AfterUpload = Annotated[str, about("With `after`: continue after this upload of that object name.")]


class Upload(Struct):
    key: str
    upload: str
    begun: Time


class NextUploads(Struct):
    after: str
    after_upload: str


class Uploads(Struct):
    """A page of uploads."""

    uploads: list[Upload]
    prefixes: list[str]
    next: NextUploads | None
    """The query parameters of the next page."""


class OwnUpload(Upload):
    bucket: str
    metadata: dict[str, str]
    """User metadata of the object."""


class NextOwnUploads(Struct):
    bucket: str
    after: str | UnsetType = UNSET
    after_upload: str | UnsetType = UNSET


class OwnUploads(Struct):
    """A page of uploads."""

    uploads: list[OwnUpload]
    next: NextOwnUploads | None
    """The query parameters of the next page."""


class NewUpload(Struct):
    key: str
    upload: str
    """The id of the new upload."""


class Part(Struct):
    number: int
    size: Count
    etag: str
    modified: Time
    sha256: str | UnsetType = UNSET
    """The part's SHA-256 in base64, if the part was sent with one."""


class Parts(Struct):
    """The properties that the object will have, and a page of its parts."""

    content_type: str
    headers: dict[str, str]
    """Cache-Control and the other stored headers, as they were given when the upload began."""
    metadata: dict[str, str]
    """User metadata."""
    tags: dict[str, str]
    parts: list[Part]
    next: int | None
    """The `after` of the next page."""


class WantedPart(Struct):
    number: int
    etag: str


class Completion(Struct):
    parts: Annotated[list[WantedPart], Meta(min_length=1, max_length=MAX_PARTS)] | None = None
    metadata: dict[str, str] | None = None
    """User metadata of the object, in place of the metadata with which the upload began."""


@route("GET /v1/uploads", "list_objects", Action.ListAllMyBuckets)
async def list_own_uploads(
    call: Call, *, bucket: Annotated[str, about("Begin in this bucket.")] = "", after: After = b"",
    after_upload: AfterUpload = "",
    limit: Annotated[int, Meta(ge=1, le=MAX_LIMIT, description="The maximum number of uploads on a page.")] = MAX_LIMIT,
) -> OwnUploads:  # fmt: skip
    """List your unfinished uploads in all buckets.

    The list goes bucket by bucket, and skips what the sender may not list. A page may be empty although more follow.
    """
    shows = call.permit.shows
    listed, next_bucket = await call.objects.buckets.list(bucket, MAX_BUCKETS_PER_PAGE, shows)
    names = [record.name for record in listed if record.name != next_bucket]
    if bucket and shows(bucket):
        names.insert(0, bucket)
    elif bucket:
        after, after_upload = b"", ""  # they are a position in the bucket that is skipped
    uploads: list[OwnUpload] = []
    for name in names:
        if len(uploads) == limit:
            return OwnUploads(uploads, NextOwnUploads(name))
        try:
            permit = await call.need(Action.ListOwnUploads, name)
            page = await permit.objects.multipart.uploads(
                name, after_key=after, after_upload=after_upload, limit=limit - len(uploads),
                user=call.principal.caller.user, shows=partial(shows, name),
            )  # fmt: skip
        except NotFound, Forbidden, BucketClosed:  # NotFound: the bucket was deleted meanwhile
            continue
        finally:
            after, after_upload = b"", ""
        uploads += [
            OwnUpload(text_of(item.key), item.id, iso_time(item.begun_us), name, split(item.metadata)[1])
            for item in page.uploads
        ]
        if page.next is not None:
            return OwnUploads(uploads, NextOwnUploads(name, text_of(page.next[0]), page.next[1]))
    return OwnUploads(uploads, None if next_bucket is None else NextOwnUploads(next_bucket))


@route(
    "GET /v1/buckets/{bucket}/uploads", "list_objects", Action.ListBucketMultipartUploads, by_handler=True, errors=[501]
)  # fmt: skip
async def list_uploads(
    call: Call, bucket: str, *, prefix: Prefix = b"", delimiter: Delimiter = b"", after: After = b"",
    after_upload: AfterUpload = "", limit: Limit = MAX_LIMIT,
) -> Uploads:  # fmt: skip
    """List the unfinished uploads of a bucket, by object name and then by age."""
    params = Params(prefix=prefix, delimiter=delimiter, limit=limit)
    permit = await call.need(Action.ListBucketMultipartUploads, bucket, params=params)
    page = await permit.objects.multipart.uploads(
        bucket, prefix=prefix, delimiter=delimiter, after_key=after, after_upload=after_upload, limit=limit,
        user=permit.only_uploads_of,
    )  # fmt: skip
    return Uploads(
        [Upload(text_of(upload.key), upload.id, iso_time(upload.begun_us)) for upload in page.uploads],
        [text_of(common) for common in page.prefixes],
        None if page.next is None else NextUploads(text_of(page.next[0]), page.next[1]),
    )


@route(
    f"POST {_PATH}", "complete_upload", Action.PutObject, by_handler=True, max_body_bytes=MAX_BODY_BYTES,
    headers=[*CONDITIONS, *STORED, CUT], errors=[409, 412],
    answers=[Answer(200, "The new upload, or the completed object with its ETag.", [VERSION])],
)  # fmt: skip
async def change_upload(
    call: Call, bucket: str, key: bytes, body: Later[Completion], *, upload: UploadId | None = None
) -> NewUpload | Reply[Stored]:
    """Begin an upload in parts, or complete one.

    Without `upload`, the request begins an upload. Its headers are those of a put, and describe the object.

    With `upload`, the parts that the body lists become the object; without a list, all parts do. Repeating that request
    gives the same answer, as long as the object is among the 100 newest versions of its name.
    """
    if upload is None:
        return await _begin(call, bucket, key)
    permit = await call.need(Action.PutObject, bucket, key, params=Params(upload=upload))
    completion = await body()
    head = await permit.objects.multipart.complete(
        bucket, key, upload, None if completion.parts is None else [_parse_part(part) for part in completion.parts],
        conditions=await permit.guarded(write_conditions(call.request.headers)),
        own=None if completion.metadata is None else parse_user_metadata(completion.metadata),
    )  # fmt: skip
    headers = {"ETag": f'"{head.etag}"'} | version_header(head)
    return Reply(Stored(key.decode(), head.size, head.etag), headers=headers)


async def _begin(call: Call, bucket: str, key: bytes) -> NewUpload:
    headers = call.request.headers
    content_type, metadata = content_type_of(headers, DEFAULT_TYPE), metadata_of(headers, METADATA_PREFIX)
    attributes = Attributes(content_type, metadata, tags_of(headers), cut_of(headers))
    permit = await call.need(Action.PutObject, bucket, key, params=Params(tags=attributes.tags))
    return NewUpload(key.decode(), await permit.objects.multipart.create(bucket, key, attributes))


def _parse_part(part: WantedPart) -> RequestedPart:
    etags = parse_etags(part.etag, "etag")
    if len(etags) != 1:
        raise invalid_argument("parts: an entry has one etag")
    (etag,) = etags
    return RequestedPart(part.number, etag)


@route(
    f"PUT {_PATH}", "put_part", Action.PutObject, by_handler=True, headers=DIGESTS,
    raw=Raw("The bytes of the part.", {"*/*": None}), errors=[409, 417],
    answers=[Answer(200, "The part is stored durably.", [ETAG._replace(text="The part's ETag, in quotes.")])],
)  # fmt: skip
async def put_part(
    call: Call, bucket: str, key: bytes, *, upload: UploadId,
    part: Annotated[int, Meta(ge=1, le=MAX_PARTS, description=
        "The number of the part. The object has its parts in this order."
    )],
) -> Reply[Part]:  # fmt: skip
    """Upload one part of an object.

    Parts may arrive in any order, at the same time, and through any peers. A part that is sent again replaces the earlier
    one. Its Content-Digest is kept.
    """
    permit = await call.need(Action.PutObject, bucket, key, params=Params(upload=upload))
    body = Body(call.request, call.context.transfers)
    try:
        sha256 = sha256_in(call.request.headers)
        body.expect(md5_in(call.request.headers), sha256)
        sealed = Sealed() if sha256 is None else Sealed(sums={SHA256: sha256.encoded})
        stored = await permit.objects.multipart.put_part(
            bucket, key, upload, part, body, size=body.size, seal=lambda: sealed
        )
    finally:
        body.done()
    return Reply(_part(stored), headers={"ETag": f'"{stored.etag}"'})


@route(f"GET {_PATH}", "get_bucket", Action.ListMultipartUploadParts, by_handler=True)
async def get_upload(
    call: Call, bucket: str, key: bytes, *, upload: UploadId,
    after: Annotated[int, Meta(ge=0, le=MAX_PARTS, description="Continue after the part with this number.")] = 0,
    limit: Limit = MAX_LIMIT,
) -> Parts:  # fmt: skip
    """Show an unfinished upload, with the parts that have arrived."""
    permit = await call.need(Action.ListMultipartUploadParts, bucket, key, params=Params(upload=upload))
    page = await permit.objects.multipart.parts(bucket, key, upload, after=after, limit=limit)
    record = page.upload
    headers, metadata = split(record.metadata)
    return Parts(
        record.content_type, headers, metadata, record.tags or {}, [_part(p) for p in page.parts], page.next
    )


def _part(part: parts.Part) -> Part:
    return Part(
        part.number, part.size, part.etag, iso_time(part.modified_us), (part.sums or {}).get(SHA256, UNSET)
    )


@route(f"DELETE {_PATH}", "delete_object", Action.AbortMultipartUpload, by_handler=True, errors=[409])
async def abort_upload(call: Call, bucket: str, key: bytes, *, upload: UploadId) -> None:
    """Abort an upload, and discard its parts."""
    permit = await call.need(Action.AbortMultipartUpload, bucket, key, params=Params(upload=upload))
    await permit.objects.multipart.abort(bucket, key, upload)
