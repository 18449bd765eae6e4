"""Tags of objects and of buckets."""

from __future__ import annotations

from collections.abc import Iterable

from aiohttp import web

from peer.bucketsettings.table import TAGS_MOST, BucketTags
from peer.errors import Invalid
from peer.http.urls import parse_query
from peer.objects.tags import MAX_NAME_LENGTH as KEY_CHARACTERS
from peer.objects.tags import MAX_TAGS as MOST_OF_OBJECT
from peer.objects.tags import MAX_VALUE_LENGTH
from peer.s3.answers import NO_CONTENT, xml_answer
from peer.s3.auth.signature import Headers
from peer.s3.context import S3Call
from peer.s3.errors import S3Error, bad_argument
from peer.s3.subresources.versions import version_header, version_of
from peer.s3.xml import Node, Xml, element

HEADER = "x-amz-tagging"


async def get(call: S3Call) -> web.StreamResponse:
    """GetObjectTagging."""
    found = await call.objects.find(call.bucket, call.key, inline=False, version=version_of(call))
    answer = xml_answer("Tagging", tag_set(found.head.tags))
    answer.headers.update(await version_header(call, found.head.version))
    return answer


async def put(call: S3Call) -> web.StreamResponse:
    """PutObjectTagging: replace all tags of the object, or of the version that the request names."""
    tags = tags_in(await call.read_xml("Tagging"), MOST_OF_OBJECT)
    await call.stores(tags=tags or {})
    head = await call.objects.retag(call.bucket, call.key, tags, version_of(call))
    return web.Response(headers=await version_header(call, head.version))


async def delete(call: S3Call) -> web.StreamResponse:
    """DeleteObjectTagging."""
    head = await call.objects.retag(call.bucket, call.key, None, version_of(call))
    return web.Response(status=NO_CONTENT, headers=await version_header(call, head.version))


def answer(value: BucketTags) -> web.Response:
    """GetBucketTagging."""
    return xml_answer("Tagging", tag_set(value.tags))


async def read(call: S3Call) -> BucketTags:
    """PutBucketTagging."""
    return BucketTags(tags_in(await call.read_xml("Tagging"), TAGS_MOST) or {})


def tags_of(headers: Headers) -> dict[str, str] | None:
    """Return the tags in the headers of a write; None if there are none. Raises S3Error."""
    given = headers.get(HEADER)
    if not given:
        return None
    try:
        pairs = parse_query(given)
    except Invalid:
        raise bad_argument(
            HEADER,
            given[:80],
            "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag name"
            " duplicates.",
        ) from None
    return _checked(pairs.items(), MOST_OF_OBJECT)


def tags_in(tagging: Node, most: int) -> dict[str, str] | None:
    """Return the tags in a Tagging element; None if the list is empty. Raises Invalid or S3Error if it is malformed,
    and S3Error for more than `most` tags or for tags that `_checked` refuses."""
    tagging.only("TagSet")
    listed = tagging.one("TagSet")
    if listed is None:
        raise S3Error("MalformedXML")
    return listed_tags(listed, most)


def listed_tags(listed: Node, most: int) -> dict[str, str] | None:
    """Return the Tag elements in `listed` as tags; None if there are none. Raises as `tags_in`."""
    listed.only("Tag")
    pairs = []
    for tag in listed.all("Tag"):
        tag.only("Key", "Value")
        pairs.append((tag.need("Key"), tag.need("Value")))
    return _checked(pairs, most)


def tag_set(tags: dict[str, str] | None) -> Xml:
    """Tags as answers list them, in the order of their keys."""
    listed = sorted((tags or {}).items())
    return element("TagSet", *(element("Tag", element("Key", k), element("Value", v)) for k, v in listed))


def _checked(pairs: Iterable[tuple[str, str]], most: int) -> dict[str, str] | None:
    """Return the tags; None if there are none. Raises S3Error for more than `most` tags, a repeated or empty key, or
    too long a key or value."""
    found: dict[str, str] = {}
    for key, value in pairs:
        if key in found:
            raise S3Error("InvalidTag", "Cannot provide multiple Tags with the same key", TagKey=key)
        if not 1 <= len(key) <= KEY_CHARACTERS:
            raise S3Error("InvalidTag", "The TagKey you have provided is invalid", TagKey=key)
        if len(value) > MAX_VALUE_LENGTH:
            raise S3Error("InvalidTag", "The TagValue you have provided is invalid", TagKey=key)
        found[key] = value
    if len(found) > most:
        raise S3Error("InvalidTag", f"There cannot be more than {most} tags")
    return found or None
