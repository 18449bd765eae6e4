"""POST /v1/buckets/{bucket}/copy and /move: copy and rename objects, usually without transferring their bytes."""

from typing import Any, Final

from msgspec import UNSET, Struct, UnsetType
from multidict import CIMultiDict

from atoll.errors import NotFound, invalid_argument
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import DURABLE, Stored, operation_of
from peer.gateway.api.declare import OPERATION, Answer, Reply, route
from peer.gateway.api.headers import CONDITIONS, DEFAULT_TYPE, ETAG, METADATA_PREFIX
from peer.gateway.http.conditions import parse_etags, write_conditions
from peer.gateway.http.headers import content_type_of, metadata_of
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.gate import Permit
from peer.identity.access.public import is_public_object
from peer.objects.allowance import copying_version
from peer.objects.conditions import Conditions
from peer.objects.copies import Changes
from peer.objects.encryption.blocking import refuse_if_blocked
from peer.objects.encryption.customer import STORED
from peer.objects.heads import Found, Head
from peer.objects.metadata import HEADERS, RESERVED_PREFIX, split
from peer.objects.names import check_key
from peer.objects.tags import check_tags
from peer.services.moves.files import FileMove

_ROUTE_OPTIONS: Final[dict[str, Any]] = {
    "by_handler": True,
    "headers": [*CONDITIONS, OPERATION],
    "answers": [Answer(200, DURABLE, [ETAG])],
    "errors": [409, 412],
}


class _Names(Struct):
    key: str
    """The name of the source object in this bucket."""
    to_bucket: str | None = None
    """The destination bucket; by default this bucket."""
    to_key: str | None = None
    """The name of the destination object; by default that of the source."""
    if_match: str | None = None
    """Proceed only if the source has this ETag, or one of these, as with If-Match."""


class Move(_Names):
    rename: bool = False
    """Keep the object's time and user, and remove the version from the old name, so that no extra space is needed."""


class Copy(_Names):
    version: str | None = None
    """Copy this version. By default the current object is copied."""
    content_type: str | None = None
    headers: dict[str, str] | None = None
    """Cache-Control, Content-Disposition, Content-Encoding, Content-Language, Expires and
    x-amz-website-redirect-location of the copy."""
    metadata: dict[str, str] | None = None
    """User metadata of the copy."""
    tags: dict[str, str] | None = None
    """Tags of the copy."""


class Copied(Stored):
    bucket: str
    version: str
    """The id of the new version; the string "null" if the bucket keeps no versions."""


class Moved(Copied):
    removed: bool
    """Whether the source was removed. A source that was replaced or changed in the meantime stays."""
    was_public: bool | UnsetType = UNSET
    """Present if the source's own ACL let others read it. The ACL does not move with the object."""


@route("POST /v1/buckets/{bucket}/copy", "copy_object", Action.PutObject, **_ROUTE_OPTIONS)
async def copy_object(call: Call, bucket: str, body: Copy) -> Reply[Copied]:
    """Copy an object of this bucket.

    The object's bytes are not transferred. Conditions in the headers apply to the destination. Whatever the body leaves out
    is taken from the source.
    """
    key, to_bucket, to_key = _names(body, bucket)
    call.source, call.subject = (bucket, key, body.version), (to_bucket, to_key, None)
    tags = None if body.tags is None else check_tags(body.tags) or {}
    has_new_metadata = body.headers is not None or body.metadata is not None
    params = Params(source=(bucket, key), replaces_metadata=has_new_metadata or body.content_type is not None)
    source = await call.need(Action.GetObject, bucket, key, body.version)
    await call.need(Action.PutObject, to_bucket, to_key, params=params._replace(tags_later=True))
    found = await _source(source, bucket, key, body.version, body.if_match)
    if tags is None:
        await source.need_tags(found.head)
    metadata = _metadata(found.head, body.headers, body.metadata) if has_new_metadata else None
    content_type = (
        None
        if body.content_type is None
        else content_type_of({"Content-Type": body.content_type}, DEFAULT_TYPE)
    )
    stored_tags = found.head.tags or {} if tags is None else tags
    params = params._replace(tags=stored_tags, copied=found.head)
    target = await call.need(Action.PutObject, to_bucket, to_key, params=params)
    if found.head.needs_key and (to_bucket, to_key) != (bucket, key):
        refuse_if_blocked(await target.objects.buckets.find(to_bucket))
    headers = call.request.headers
    conditions = await target.guarded(write_conditions(headers))
    with copying_version(body.version):
        head = await target.objects.copies.copy(
            found, to_bucket, to_key, Changes(content_type, metadata, tags), conditions=conditions,
            operation=operation_of(headers),
        )  # fmt: skip
    copied = Copied(to_key.decode(), head.size, head.etag, to_bucket, head.version)
    return Reply(copied, headers={"ETag": f'"{head.etag}"'})


@route("POST /v1/buckets/{bucket}/move", "copy_object", Action.PutObject, **_ROUTE_OPTIONS)
async def move_object(call: Call, bucket: str, body: Move) -> Reply[Moved]:
    """Move an object of this bucket to another name or bucket.

    The object is copied, and then the source is deleted if it is still the one that was copied. If the move is interrupted,
    both objects exist. Conditions in the headers apply to the destination. A retry with the same X-Atoll-Operation succeeds
    although the source is gone.

    With `rename`, the version is also removed from the old name. You need the right to do that, and a locked version is
    refused. To finish an interrupted rename, repeat the request with any X-Atoll-Operation; otherwise the cluster finishes
    it within an hour.

    A file that moves into or out of what is shared with you is copied and deleted, even with `rename`.
    """
    key, to_bucket, to_key = _names(body, bucket)
    call.source, call.subject = (bucket, key, None), (to_bucket, to_key, None)
    move = await FileMove.open(call, bucket, key, to_bucket, to_key)
    source, target = move.source, move.target
    headers = call.request.headers
    operation = operation_of(headers)
    found = None
    try:
        found = await _source(source, bucket, key, None, body.if_match)
        head, removed = await move.run(found, write_conditions(headers), operation, rename=body.rename)
    except NotFound:
        if found is not None and not body.rename:
            raise
        earlier = await _find_earlier_result(target, body, bucket, operation)
        if earlier is None:
            raise
        head, removed = earlier, True
    moved = Moved(to_key.decode(), head.size, head.etag, to_bucket, head.version, removed)
    if found is not None and is_public_object(source.rights, bucket, found.head):
        moved.was_public = True
    return Reply(moved, headers={"ETag": f'"{head.etag}"'})


async def _find_earlier_result(target: Permit, body: Move, bucket: str, operation: bytes) -> Head | None:
    """For a move whose source is gone, return the target's head if an earlier request has completed the move."""
    key, to_bucket, to_key = _names(body, bucket)
    head = await target.objects.renames.repeated(bucket, key, to_bucket, to_key) if body.rename else None
    if head is not None and not Conditions(parse_etags(body.if_match or "*", "if_match")).refusal(head):
        return head
    return await target.objects.copies.made_by(to_bucket, to_key, operation)


def _names(body: _Names, bucket: str) -> tuple[bytes, str, bytes]:
    """The source's key, and the target's bucket and key."""
    key = check_key(body.key.encode())
    if body.to_bucket is None and body.to_key is None:
        raise invalid_argument("give the target: to_key, to_bucket or both")
    return key, body.to_bucket or bucket, key if body.to_key is None else check_key(body.to_key.encode())


async def _source(
    permit: Permit, bucket: str, key: bytes, version: str | None, if_match: str | None
) -> Found:
    """Raises Conflict if the source's ETag does not match."""
    conditions = None if if_match is None else Conditions(parse_etags(if_match, "if_match"))
    found = await permit.objects.find(bucket, key, version=version, customer=STORED)
    if conditions is not None and (refusal := conditions.refusal(found.head)):
        raise refusal
    return found


def _metadata(source: Head, http: dict[str, str] | None, user: dict[str, str] | None) -> dict[str, str]:
    """`http` (the stored headers) and `user` each replace that part of the source's metadata, unless they are None."""
    old_headers, old_user = split(source.metadata)
    headers = CIMultiDict(old_headers if http is None else http)
    for name in headers:
        if RESERVED_PREFIX + name.lower() not in HEADERS:
            raise invalid_argument(
                f"headers: {name[:80]!r} cannot be stored; known here: {', '.join(HEADERS.values())}"
            )
    return _merge_metadata(headers, old_user if user is None else user)


def parse_user_metadata(user_metadata: dict[str, str]) -> dict[str, str]:
    """Validate user metadata from a JSON body as for a put. Raises Invalid."""
    return _merge_metadata(CIMultiDict(), user_metadata)


def _merge_metadata(headers: CIMultiDict[str], user_metadata: dict[str, str]) -> dict[str, str]:
    """Add the user metadata to `headers` in place, and return both as a put stores them."""
    for name, value in user_metadata.items():
        headers.add(METADATA_PREFIX + name, value)
    return metadata_of(headers, METADATA_PREFIX) or {}
