"""/v1/buckets/{bucket}/objects and /v1/buckets/{bucket}/objects/{key}."""

import re
from typing import Annotated, Any, Final

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from atoll.errors import invalid_argument
from peer.base.filetimes import MODE, MTIME, changed_us, mode_text
from peer.base.shapes import Count, Time, about
from peer.base.times import iso_decimal, iso_time
from peer.gateway.api.arguments import time_us
from peer.gateway.api.context import Call
from peer.gateway.api.data.authors import author_of, other_authors
from peer.gateway.api.data.previews import NO_PREVIEW, PreviewSize, answer_preview
from peer.gateway.api.declare import JSON, OPERATION, Answer, Header, Raw, Reply, route
from peer.gateway.api.errors import KeyProblem, error_fields
from peer.gateway.api.headers import (
    CACHING,
    CONDITIONS,
    CUT,
    DEFAULT_TYPE,
    DIGESTS,
    ETAG,
    GET_HEADERS,
    HEAD_HEADERS,
    METADATA_PREFIX,
    NEEDS_KEY,
    RANGE,
    RANGES,
    STORAGE_CLASS,
    STORED,
    TAGS,
    VALIDATORS,
    VERSION,
    tags_header,
    tags_of,
    version_header,
)
from peer.gateway.http.bodies import Body
from peer.gateway.http.conditions import write_conditions
from peer.gateway.http.digests import md5_in, sha256_in
from peer.gateway.http.dispositions import disposition_of
from peer.gateway.http.headers import UNTRUSTED, content_type_of, metadata_of, object_headers, sendable
from peer.gateway.http.sending import answer_object
from peer.identity.access.actions import Action
from peer.identity.access.facts import NO_PARAMS, Params
from peer.identity.access.gate import Permit
from peer.identity.access.public import is_public_object
from peer.objects import fields, listing
from peer.objects.classes import STANDARD, class_of
from peer.objects.heads import Attributes, Head
from peer.objects.metadata import split
from peer.objects.pages import MAX_LIMIT
from peer.objects.store import ObjectPut
from peer.services.rewind.past import Past

OBJECT: Final = "/v1/buckets/{bucket}/objects/{key}"
DURABLE: Final = "The object is stored durably on a majority of its owners."
BYTES: Final = {
    "*/*": {"description": "The object's bytes, with the Content-Type that was stored with them."}
}
_RESPONSE_HEADERS: Final = (*VALIDATORS, RANGES, *STORED, VERSION, CUT, STORAGE_CLASS)
_NOT_MODIFIED: Final = Answer(304, "The client's copy is current.", (*VALIDATORS, *CACHING))
_DELETED: Final = Header(
    VERSION.name, "The delete marker that now hides the object, or the version that was removed."
)
_MARKER: Final = Header("x-atoll-delete-marker", f"true if {VERSION.name} is a delete marker.", "^true$")
_OPERATION: Final = re.compile(OPERATION.pattern)

ETag = Annotated[str, about("The ETag, without quotes.", pattern=ETAG.pattern.replace('"', ""))]
VersionId = Annotated[
    str | None,
    about(
        "A version id, or `null` for the version that was stored without versioning. By default the current version."
    ),
]
Prefix = Annotated[bytes, about("List only object names that begin with this text.")]
Delimiter = Annotated[
    bytes,
    about(
        "Group the object names that contain this text after the prefix. Each group is listed as one common prefix,"
        " which ends with the first occurrence of the text."
    ),
]
After = Annotated[
    bytes, about("Continue after this object name or common prefix, which the previous page gives.")
]
Limit = Annotated[
    int, Meta(ge=0, le=MAX_LIMIT, description="The maximum number of entries and prefixes on a page.")
]


class Stored(Struct):
    key: str
    size: Count
    etag: ETag


class PresentName(Struct):
    bucket: str
    key: str


class MissingObject(Struct):
    key: str
    error: KeyProblem


class Object(Struct, gc=False):
    key: str
    size: Count
    etag: ETag
    modified: Time
    content_type: str
    changed: Time | UnsetType = UNSET
    """The file's own modification time, from the metadata entry mtime, s3cmd-attrs or mc-attrs. If it is absent, use
    `stored`, or
    else `modified`."""
    stored: Time | UnsetType = UNSET
    """When the object was stored under its first name. Only after a rename."""
    metadata: dict[str, str] | UnsetType = UNSET
    """The user metadata (x-atoll-meta-*), if it was asked for. Empty if the bucket's policy denies reading the object."""
    cut: str | UnsetType = UNSET
    """The rule by which the client cut the object into parts, as in the header x-atoll-cut."""
    needs_key: bool | UnsetType = UNSET
    """Present if the object is encrypted with SSE-C, so that only an S3 client with its key can read it."""
    public: bool | UnsetType = UNSET
    """Present if the object's own ACL lets others read it through the S3 port. The bucket's `public` shows what a policy
    allows."""
    version: str | UnsetType = UNSET
    """The id of the version. Only with `at`."""
    now: PresentName | UnsetType = UNSET
    """The name under which this version can be read now, if it was renamed since. Only with `at`."""
    added_by: str | UnsetType | None = UNSET
    """The user who stored this version, or null for the guest of a link. Only for a session, and only if that was somebody
    else."""


class Listing(Struct):
    """A page of objects."""

    objects: list[Object]
    prefixes: list[str]
    next: str | None
    """The `after` of the next page; null on the last page."""
    warnings: list[str] | UnsetType = UNSET
    """Why the page may differ from what the bucket held at that time. Only with `at`."""
    missing: list[MissingObject] | UnsetType = UNSET
    """Objects of that time whose version cannot be found, or now has a name that you may not list. Only with `at`."""


@route(
    f"PUT {OBJECT}", "put_object", Action.PutObject, by_handler=True, headers=[*CONDITIONS, OPERATION, *STORED, *DIGESTS],
    raw=Raw(f"The bytes. Content-Type is kept (256 bytes at most); by default it is {DEFAULT_TYPE}.", {"*/*": None}),
    answers=[Answer(200, DURABLE, [ETAG, VERSION, TAGS])], errors=[409, 412, 417],
)  # fmt: skip
async def put_object(call: Call, bucket: str, key: bytes) -> Reply[Stored]:
    """Store an object, replacing any object of that name.

    The earlier object is lost, unless the bucket keeps versions.
    """
    headers = call.request.headers
    if "Content-Range" in headers:
        raise invalid_argument("Content-Range: an object is replaced whole; send all of it")
    permit, put = await permitted_put(call, bucket, key, headers, call.request.content_length)
    with Body(call.request, call.context.transfers) as body:
        body.expect(md5_in(headers), sha256_in(headers))
        head = await permit.objects.write(bucket, key, body, put)
    sent = {"ETag": f'"{head.etag}"', "Content-Type": JSON} | version_header(head) | tags_header(head.tags)
    return Reply(Stored(key.decode(), head.size, head.etag), headers=sent)


async def permitted_put(
    call: Call, bucket: str, key: bytes, headers: Any, size: int | None
) -> tuple[Permit, ObjectPut]:
    """Read the headers of a put, and ask the gate for it."""
    content_type = content_type_of(headers, DEFAULT_TYPE)
    metadata = metadata_of(headers, METADATA_PREFIX)
    conditions = write_conditions(headers)
    operation = operation_of(headers)
    tags = tags_of(headers) if TAGS.name in headers else None
    permit = await call.need(Action.PutObject, bucket, key, None, Params(tags=tags) if tags else NO_PARAMS)
    conditions = conditions and await permit.guarded(conditions)
    return permit, ObjectPut(Attributes(content_type, metadata, tags), size, conditions, operation)


@route(
    f"GET {OBJECT}", "get_object", Action.GetObject, headers=GET_HEADERS, errors=[405, 412, NO_PREVIEW, 416, 500],
    answers=[
        Answer(200, "The whole object.", _RESPONSE_HEADERS, BYTES),
        Answer(206, "The bytes that Range asks for.", (*_RESPONSE_HEADERS, RANGE), BYTES), _NOT_MODIFIED,
    ],
)  # fmt: skip
@route(
    f"HEAD {OBJECT}", "head_object", Action.GetObject, id="headObject", summary=
        "Get the headers of an object without its bytes.",
    headers=HEAD_HEADERS, answers=[Answer(200, "The object's headers.", (*_RESPONSE_HEADERS, NEEDS_KEY)), _NOT_MODIFIED],
    errors=[405, 412, NO_PREVIEW],
)  # fmt: skip
async def get_object(
    call: Call, bucket: str, key: bytes, *, version: VersionId = None, preview: PreviewSize = None
) -> web.StreamResponse:
    """Download an object, or a range of its bytes.

    Every byte is checked against its hash before it is sent. If the answer cannot be finished, it ends short of its
    Content-Length.
    """
    request, permit = call.request, call.permit
    inline = request.method == "GET" or preview is not None
    found = await permit.objects.find(bucket, key, inline=inline, version=version)
    if preview is not None:
        return await answer_preview(call, permit, found, preview, facts=True)
    headers = await headers_for(permit, found.head)
    headers |= UNTRUSTED
    if (
        "%" in request.raw_path
        and "%" in request.raw_path.rpartition("/")[2]
        and (disposition := disposition_of(key))
    ):
        headers.setdefault("Content-Disposition", disposition)
    return await answer_object(call, found, headers)


async def headers_for(permit: Permit, head: Head) -> dict[str, str]:
    """The headers that describe an object to the holder of a permit to get it."""
    headers = object_headers(head, METADATA_PREFIX)
    if not head.is_null:
        headers |= version_header(head)
    if head.tags and await permit.allows(Action.GetObjectTagging):
        headers |= tags_header(head.tags)
    if head.more and fields.CUT.name in head.more:
        headers[CUT.name] = str(fields.CUT.of(head.more))
    if head.more and (storage_class := class_of(head.more)) != STANDARD:
        headers[STORAGE_CLASS.name] = storage_class
    if head.needs_key:
        headers[NEEDS_KEY.name] = "true"
    return headers


@route(
    f"DELETE {OBJECT}", "delete_object", Action.DeleteObject, headers=[*CONDITIONS, OPERATION],
    answers=[Answer(204, "The object was deleted, or did not exist.", [_DELETED, _MARKER])], errors=[409, 412],
)  # fmt: skip
async def delete_object(call: Call, bucket: str, key: bytes, *, version: VersionId = None) -> Reply[None]:
    """Delete an object. Deleting an object that does not exist is not an error.

    In a bucket that keeps versions, a delete marker hides the object. While versioning is suspended, the marker replaces
    the null version. With `version`, that version is removed permanently.
    """
    headers = call.request.headers
    deleted = await call.objects.delete(
        bucket, key, await call.permit.guarded(write_conditions(headers)), operation_of(headers), version
    )
    response_headers = {} if deleted.version is None else {_DELETED.name: sendable(deleted.version)}
    return Reply(None, headers=response_headers | ({_MARKER.name: "true"} if deleted.marker else {}))


@route("GET /v1/buckets/{bucket}/objects", "list_objects", Action.ListBucket, by_handler=True, errors=[409])
async def list_objects(
    call: Call, bucket: str, *, prefix: Prefix = b"", delimiter: Delimiter = b"", after: After = b"",
    limit: Limit = MAX_LIMIT, metadata: Annotated[bool, about("Include the user metadata of each object.")] = False,
    at: Annotated[str | None, about("List the objects as they were at this time, such as 2027-01-31T12:00:00Z.")] = None,
) -> Reply[Listing]:  # fmt: skip
    """List the objects of a bucket, a page at a time, in the byte order of their names.

    A page has every object of its range that existed throughout the request, and none that was absent throughout it.

    With `at`, the bucket must keep versions, and you need the right to list them. A page may then be empty although more
    follow.
    """
    if at is not None:
        past = Past(call, call.context.gate, call.context.replica, time_us(at, "at"), at)
        return Reply(await _listing_at(past, bucket, prefix, delimiter, after, limit, metadata))
    permit, page = await permitted_page(call, bucket, prefix, delimiter, after, limit)
    response = listing_of(page)
    authors = await other_authors(call, (head for _, head in page.objects)) if call.principal.session else {}
    for entry, (key, head) in zip(response.objects, page.objects, strict=True):
        if authors:
            entry.added_by = authors.get(author_of(head), UNSET)
        if head.more and fields.CUT.name in head.more:
            entry.cut = str(fields.CUT.of(head.more))
        if head.more and fields.ACL.name in head.more and is_public_object(permit.rights, bucket, head):
            entry.public = await permit.allows(Action.GetObjectAcl, key, head) or UNSET
        if metadata:
            readable = permit.allows_all or await permit.allows(Action.GetObject, key, head)
            entry.metadata = _listed_metadata(key, head, may_read=readable)
    return Reply(response, headers={"Content-Type": JSON})


async def _listing_at(
    past: Past, bucket: str, prefix: bytes, delimiter: bytes, after: bytes, limit: int, metadata: bool
) -> Listing:
    page = await past.listing(bucket, prefix, delimiter, after, limit)
    heads = [(key, version.head) for key, _, version in page.objects]
    response = listing_of(listing.Listing(heads, page.prefixes, page.next))
    for entry, (key, modified_us, (name, head)) in zip(response.objects, page.objects, strict=True):
        entry.version, entry.modified = head.version, iso_time(modified_us)
        if entry.stored == entry.modified:
            entry.stored = UNSET
        if name != (bucket, key):
            entry.now = PresentName(name.bucket, text_of(name.key))
        if metadata:
            entry.metadata = _listed_metadata(key, head, may_read=await past.may_read(name, head))
    response.warnings = past.warnings
    response.missing = [
        MissingObject(text_of(key), KeyProblem(**error_fields(error, {}))) for key, error in page.missing
    ]
    return response


def _listed_metadata(key: bytes, head: Head, *, may_read: bool) -> dict[str, str]:
    """Whoever lists a folder learns its mode, because a download of its files must keep it private."""
    if may_read:
        return split(head.metadata)[1]
    mode = head.folder_permissions(key)
    return {} if mode is None else {MODE: mode_text(mode, is_folder=True)}


async def permitted_page(
    call: Call, bucket: str, prefix: bytes, delimiter: bytes, after: bytes, limit: int = MAX_LIMIT
) -> tuple[Permit, listing.Listing]:
    """Check the permission to list, and return the permit and the page."""
    permit = await call.need(
        Action.ListBucket, bucket, params=Params(prefix=prefix, delimiter=delimiter, limit=limit)
    )
    return permit, await listing.list_objects(
        permit.objects,
        call.context.replica,
        bucket,
        prefix=prefix,
        delimiter=delimiter,
        after=after,
        limit=limit,
    )


def listing_of(page: listing.Listing) -> Listing:
    """Convert a page into the response, without the objects' `metadata` and `cut`."""
    objects = []
    for key, head in page.objects:
        stored = iso_time(head.modified_us)
        entry = Object(key.decode("utf-8", "replace"), head.size, head.etag, stored, head.content_type)
        if head.more and fields.ORIGIN.name in head.more and head.stored_us != head.modified_us:
            stored = entry.stored = iso_time(head.stored_us)
        if head.more and head.needs_key:
            entry.needs_key = True
        if metadata := head.metadata:
            changed = iso_decimal(metadata.get(MTIME, ""))
            if changed is None and (file_time_us := changed_us(metadata, -1)) != -1:
                changed = iso_time(file_time_us)
            if changed and changed != stored:
                entry.changed = changed
        objects.append(entry)
    return Listing(
        objects, [text_of(p) for p in page.prefixes], None if page.next is None else text_of(page.next)
    )


def text_of(key: bytes) -> str:
    return key.decode("utf-8", "replace")


def operation_of(headers: Any) -> bytes:
    """The idempotency key of a write: the 8 bytes in the header OPERATION; b"" without it."""
    value = headers.get(OPERATION.name)
    if value is None:
        return b""
    if not _OPERATION.fullmatch(value):
        raise invalid_argument(f"{OPERATION.name}: give 16 hex digits, drawn at random for each write")
    return bytes.fromhex(value)
