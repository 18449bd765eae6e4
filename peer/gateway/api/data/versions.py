"""/v1/buckets/{bucket}/versions."""

from collections.abc import Iterable
from typing import Annotated

from msgspec import UNSET, Struct, UnsetType

from peer.base.shapes import Count, Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import After, Delimiter, ETag, Limit, Prefix, text_of
from peer.gateway.api.declare import route
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.gate import Visibility
from peer.objects import fields
from peer.objects.heads import Destination, FormerName
from peer.objects.pages import MAX_LIMIT
from peer.objects.versions.listing import Listed


class OtherName(Struct):
    """A name that an object had before a rename, or got from one."""

    bucket: str
    key: str
    version: str
    """The id of the version under that name. For a former name, send it as `after_version` to list the older versions."""
    has_older: bool | UnsetType = UNSET
    """For a former name: whether the older versions there belong to this object."""


class Version(Struct):
    key: str
    version: str
    """The id of the version; `null` for the one that was stored without versioning."""
    latest: bool
    """Whether this is the newest version, which a read of the object finds."""
    marker: bool
    """Whether this is a delete marker, which records that the object was deleted."""
    moved: bool
    """Whether a move has left this delete marker, so that the object exists under another name."""
    size: Count
    etag: ETag | None
    modified: Time
    content_type: str | None
    moved_to: OtherName | None
    """Where the object went, if a rename has left this delete marker."""
    moved_from: list[OtherName]
    """Up to 8 earlier names of this version, the latest first. Here and in `moved_to`, names that you may not list are left
    out."""
    batch: str | UnsetType = UNSET
    """The label that a delete marker was given when its object was deleted with others."""
    passed: bool | UnsetType = UNSET
    """True on a delete marker if the object had been renamed to this name, and has left it again. The older versions then
    belong to the deleted or replaced object that had the name before. Without `moved`, a rewind has undone the rename, and
    the next older version is still the renamed object."""


class Versions(Struct):
    """A page of versions."""

    versions: list[Version]
    prefixes: list[str]
    next: str | None
    """The `after` of the next page; null on the last page."""
    next_version: str | None
    """The `after_version` of the next page."""


@route("GET /v1/buckets/{bucket}/versions", "list_objects", Action.ListBucketVersions, by_handler=True)
async def list_versions(
    call: Call, bucket: str, *, prefix: Prefix = b"", delimiter: Delimiter = b"", after: After = b"",
    after_version: Annotated[str, about("With `after`: continue after this version of that object.")] = "",
    limit: Limit = MAX_LIMIT,
) -> Versions:  # fmt: skip
    """List the versions and delete markers of a bucket, a page at a time.

    The list is sorted by object name, and the versions of one object come newest first.
    """
    params = Params(prefix=prefix, delimiter=delimiter, limit=limit)
    permit = await call.need(Action.ListBucketVersions, bucket, params=params)
    page = await permit.objects.versions(
        bucket, prefix=prefix, delimiter=delimiter, after_key=after, after_version=after_version, limit=limit
    )
    key, version = page.next or (None, "")
    visibility = Visibility(call.context.gate, call.principal, call)
    versions = [await _version(entry, visibility) for entry in page.entries]
    prefixes = [text_of(common) for common in page.prefixes]
    return Versions(versions, prefixes, None if key is None else text_of(key), version or None)


def _other_name(name: FormerName | Destination) -> OtherName:
    has_older = name.has_older if isinstance(name, FormerName) else UNSET
    return OtherName(name.bucket, text_of(name.key), name.version, has_older)


async def _version(listed: Listed, visibility: Visibility) -> Version:
    head = listed.head

    async def visible(names: Iterable[FormerName | Destination]) -> list[OtherName]:
        return [_other_name(name) for name in names if await visibility.has(name.bucket, name.key)]

    destination, origin = head.destination, head.origin
    moved_to = await visible([destination]) if destination else []
    etag, content_type = (None, None) if head.is_marker else (head.etag, head.content_type)
    return Version(
        text_of(listed.key), head.version, listed.latest, head.is_marker, head.has_moved, head.size, etag,
        iso_time(head.modified_us), content_type, moved_to[0] if moved_to else None,
        await visible(origin.former) if origin else [], fields.BATCH.of(head.more) or UNSET, head.has_passed or UNSET,
    )  # fmt: skip
