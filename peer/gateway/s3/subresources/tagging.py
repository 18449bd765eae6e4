"""Tags of objects and of buckets."""

from collections.abc import Iterable

from aiohttp import web

from atoll.errors import Invalid
from peer.gateway.http.urls import parse_query
from peer.gateway.s3.answers import NO_CONTENT, xml_answer
from peer.gateway.s3.auth.signature import Headers
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, bad_argument
from peer.gateway.s3.subresources.versions import version_header, version_of
from peer.gateway.s3.xml import Node, Xml, element
from peer.objects.tags import MAX_NAME_LENGTH, MAX_TAGS, MAX_VALUE_LENGTH
from peer.services.bucketsettings.table import TAGS_MOST, BucketTags

HEADER = "x-amz-tagging"


async def get(call: S3Call) -> web.StreamResponse:
    """GetObjectTagging."""
    found = await call.objects.find(call.bucket, call.key, inline=False, version=version_of(call))
    answer = xml_answer("Tagging", tag_set(found.head.tags))
    answer.headers.update(await version_header(call, found.head.version))
    return answer


async def put(call: S3Call) -> web.StreamResponse:
    """PutObjectTagging: replace all tags of the object, or of the version that the request names."""
    tags = tags_in(await call.read_xml("Tagging"), MAX_TAGS)
    await call.authorize_storing(tags=tags or {})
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
    return _validated_tags(pairs.items(), MAX_TAGS)


def tags_in(tagging: Node, max_tags: int) -> dict[str, str] | None:
    """Parse a Tagging element; None if it has no tags. Raises Invalid or S3Error for bad or too many tags."""
    tagging.only("TagSet")
    listed = tagging.one("TagSet")
    if listed is None:
        raise S3Error("MalformedXML")
    return listed_tags(listed, max_tags)


def listed_tags(listed: Node, max_tags: int) -> dict[str, str] | None:
    """Like `tags_in`, for an element that directly contains the Tag elements."""
    listed.only("Tag")
    pairs = []
    for tag in listed.all("Tag"):
        tag.only("Key", "Value")
        pairs.append((tag.need("Key"), tag.need("Value")))
    return _validated_tags(pairs, max_tags)


def tag_set(tags: dict[str, str] | None) -> Xml:
    listed = sorted((tags or {}).items())
    return element("TagSet", *(element("Tag", element("Key", k), element("Value", v)) for k, v in listed))


def _validated_tags(pairs: Iterable[tuple[str, str]], max_tags: int) -> dict[str, str] | None:
    tags: dict[str, str] = {}
    for key, value in pairs:
        if key in tags:
            raise S3Error("InvalidTag", "Cannot provide multiple Tags with the same key", TagKey=key)
        if not 1 <= len(key) <= MAX_NAME_LENGTH:
            raise S3Error("InvalidTag", "The TagKey you have provided is invalid", TagKey=key)
        if len(value) > MAX_VALUE_LENGTH:
            raise S3Error("InvalidTag", "The TagValue you have provided is invalid", TagKey=key)
        tags[key] = value
    if len(tags) > max_tags:
        raise S3Error("InvalidTag", f"There cannot be more than {max_tags} tags")
    return tags or None
