"""Listings of a bucket: its objects, as ListObjects and ListObjectsV2 return them, and its versions."""

from collections.abc import Iterable
from functools import lru_cache

from aiohttp import web

from atoll.base.etag import shown_etag
from peer.gateway.s3.answers import NameEncoder, owner, position_of, time_of, token_of, xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.headers import sum_type
from peer.gateway.s3.xml import Xml, element
from peer.objects import fields
from peer.objects.classes import class_of
from peer.objects.heads import Head
from peer.objects.listing import Listing, list_objects
from peer.objects.pages import MAX_LIMIT
from peer.objects.versions.listing import Listed

MAX_INT32 = 2**31 - 1
"""The largest page size or part marker that clients may send. A page still has at most MAX_LIMIT entries."""


async def list_v1(call: S3Call) -> web.StreamResponse:
    """ListObjects."""
    names, marker = NameEncoder(call), call.query.get("marker", "")
    limit = limit_of(call)
    page = await _list_page(call, marker.encode(), limit)
    # Without a delimiter, S3 sends no marker: the client continues after the last key, if there is one.
    next_marker = page.next if call.query.get("delimiter") or not page.objects else None
    markers = (
        element("Marker", names(marker)),
        element("NextMarker", None if next_marker is None else names(next_marker)),
    )
    summary = _page_summary(call, names, markers, limit, truncated=page.next is not None)
    return xml_answer("ListBucketResult", *summary, *_entries(call, names, page, with_owner=True))


async def list_v2(call: S3Call) -> web.StreamResponse:
    """ListObjectsV2."""
    names, query = NameEncoder(call), call.query
    token, start_after = query.get("continuation-token"), query.get("start-after")
    limit = limit_of(call)
    after = position_of(token) if token else _listed_as(call, start_after or "").encode()
    page = await _list_page(call, after, limit)
    markers = (
        element("ContinuationToken", token),
        element("NextContinuationToken", None if page.next is None else token_of(page.next)),
        element("StartAfter", names(start_after) if start_after else None),
        element("KeyCount", len(page.objects) + len(page.prefixes)),
    )
    summary = _page_summary(call, names, markers, limit, truncated=page.next is not None)
    entries = _entries(call, names, page, with_owner=call.flag("fetch-owner"))
    return xml_answer("ListBucketResult", *summary, *entries)


def _listed_as(call: S3Call, key: str) -> str:
    """Return the key's common prefix, or else the key. `start-after` skips that whole prefix. Tokens and markers do not,
    because a page may end inside a folder that it has not listed."""
    prefix, delimiter = call.argument("prefix"), call.argument("delimiter")
    at = key.find(delimiter, len(prefix)) if delimiter and key.startswith(prefix) else -1
    return key if at < 0 else key[: at + len(delimiter)]


def _page_summary(
    call: S3Call, names: NameEncoder, markers: Iterable[Xml], limit: int, *, truncated: bool
) -> list[Xml]:
    """The elements before a page's entries. `markers` are those that depend on the kind of listing."""
    delimiter = call.query.get("delimiter")
    return [
        element("Name", call.bucket),
        element("Prefix", names(call.query.get("prefix", ""))),
        *markers,
        element("MaxKeys", limit),
        element("Delimiter", names(delimiter) if delimiter else None),
        element("EncodingType", names.encoding),
        element("IsTruncated", truncated),
    ]


def limit_of(call: S3Call, name: str = "max-keys") -> int:
    """Parse the page size in a parameter or header. MAX_LIMIT is the default and the cap. Raises S3Error."""
    return min(call.number(name, MAX_LIMIT, 0, MAX_INT32), MAX_LIMIT)


async def _list_page(call: S3Call, after: bytes, limit: int) -> Listing:
    return await list_objects(
        call.objects,
        call.context.replica,
        call.bucket,
        prefix=call.query.get("prefix", "").encode(),
        delimiter=call.query.get("delimiter", "").encode(),
        after=after,
        limit=limit,
    )


def _entries(call: S3Call, names: NameEncoder, page: Listing, *, with_owner: bool) -> list[Xml]:
    """The Contents and CommonPrefixes elements of a page."""
    owner_xml = owner(call) if with_owner else ""
    keys = names.as_xml([key for key, _ in page.objects])
    contents = [
        f"<Contents><Key>{key}</Key>{object_elements(head)}{owner_xml}</Contents>"
        for key, (_, head) in zip(keys, page.objects, strict=True)
    ]
    return [Xml("".join(contents)), *prefix_elements(names, page.prefixes)]


def object_elements(head: Head) -> str:
    """The elements that describe an object in a listing, except its key, as XML. They are formatted directly, because
    calling `element` for a thousand objects took half the time of a listing. ETags need no escapes."""
    sums, end = "", "</Size><StorageClass>STANDARD</StorageClass>"
    if more := head.more:
        if stored_sums := fields.SUMS.of(more):
            names = tuple(stored_sums)
            sums = _sum_elements(names, sum_type(stored_sums[names[0]]))
        if fields.CLASS.name in more:
            end = f"</Size><StorageClass>{class_of(more)}</StorageClass>"
    return (
        f"<LastModified>{time_of(head.modified_us)}</LastModified><ETag>&quot;{shown_etag(head.etag)}&quot;</ETag>"
        f"{sums}<Size>{head.size}{end}"
    )


@lru_cache(100)
def _sum_elements(names: tuple[str, ...], kind: str) -> str:
    return "".join(
        [*(element("ChecksumAlgorithm", name.upper()) for name in names), element("ChecksumType", kind)]
    )


def prefix_elements(names: NameEncoder, prefixes: list[bytes]) -> list[Xml]:
    return [element("CommonPrefixes", element("Prefix", names(prefix))) for prefix in prefixes]


async def list_versions(call: S3Call) -> web.StreamResponse:
    """ListObjectVersions."""
    names, query = NameEncoder(call), call.query
    key_marker, version_marker = query.get("key-marker", ""), query.get("version-id-marker", "")
    limit = limit_of(call)
    if version_marker and not key_marker:
        raise S3Error("InvalidArgument", "A version-id marker cannot be specified without a key marker.")
    page = await call.objects.versions(
        call.bucket,
        prefix=query.get("prefix", "").encode(),
        delimiter=query.get("delimiter", "").encode(),
        after_key=key_marker.encode(),
        after_version=version_marker,
        limit=limit,
    )
    next_key, next_version = page.next or (None, None)
    markers = (
        element("KeyMarker", names(key_marker)),
        element("VersionIdMarker", version_marker),
        element("NextKeyMarker", None if next_key is None else names(next_key)),
        element("NextVersionIdMarker", next_version or None),
    )
    summary = _page_summary(call, names, markers, limit, truncated=page.next is not None)
    entries = [_version_element(call, names, entry) for entry in page.entries]
    return xml_answer("ListVersionsResult", *summary, *entries, *prefix_elements(names, page.prefixes))


def _version_element(call: S3Call, names: NameEncoder, listed: Listed) -> Xml:
    head = listed.head
    identity = (
        element("Key", names(listed.key)),
        element("VersionId", head.version),
        element("IsLatest", listed.latest),
    )
    if head.is_marker:
        return element(
            "DeleteMarker", *identity, element("LastModified", time_of(head.modified_us)), owner(call)
        )
    return element("Version", *identity, Xml(object_elements(head)), owner(call))
