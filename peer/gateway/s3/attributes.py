"""GetObjectAttributes: an object's ETag, checksum, parts, storage class and size."""

from aiohttp import web

from atoll.base.etag import shown_etag
from peer.gateway.http.headers import http_time
from peer.gateway.s3 import customer
from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.headers import part_sums, sum_elements
from peer.gateway.s3.listing import MAX_INT32, limit_of
from peer.gateway.s3.objects import marker_answer
from peer.gateway.s3.subresources.versions import version_header, version_of
from peer.gateway.s3.xml import Xml, element
from peer.objects.classes import class_of
from peer.objects.encryption.customer import CustomerKey, check
from peer.objects.heads import Head
from peer.objects.store import DeleteMarker

HEADER = "x-amz-object-attributes"
LIMIT, MARKER = "x-amz-max-parts", "x-amz-part-number-marker"
ATTRIBUTES = ("ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize")


async def get(call: S3Call) -> web.StreamResponse:
    """GetObjectAttributes. Raises S3Error if the header names no attribute, or an unknown one."""
    requested = {name.strip() for line in call.headers.getall(HEADER, ()) for name in line.split(",")}
    if not requested or not requested <= set(ATTRIBUTES):
        raise S3Error("InvalidArgument", "Invalid attribute name specified.", ArgumentName=HEADER)
    key = customer.key_of(call)
    try:
        found = await call.objects.find(call.bucket, call.key, inline=False, version=version_of(call))
    except DeleteMarker as marker:
        return marker_answer(call, marker)
    check(found.head.envelope, key)
    head = customer.with_sums(found.head, key)
    sums = sum_elements(head)
    elements = {
        "ETag": element("ETag", shown_etag(head.etag)),
        "Checksum": element("Checksum", *sums) if sums else None,
        "ObjectParts": await _parts(call, head, key) if "ObjectParts" in requested else None,
        "StorageClass": element("StorageClass", class_of(head.more)),
        "ObjectSize": element("ObjectSize", head.size),
    }
    selected = [xml for name, xml in elements.items() if name in requested and xml is not None]
    answer = xml_answer("GetObjectAttributesResponse", *selected)
    answer.headers["Last-Modified"] = http_time(head.modified_us)
    answer.headers.update(await version_header(call, head.version))
    return answer


async def _parts(call: S3Call, head: Head, key: CustomerKey | None) -> Xml | None:
    """Return the requested page of ObjectParts; None unless the object is multipart."""
    parts = await call.objects.multipart.parts_of(head)
    if not parts:
        return None
    after, limit = call.number(MARKER, 0, 0, MAX_INT32), limit_of(call, LIMIT)
    remaining = [part for part in parts if part.number > after]
    page = [part.opened(key) for part in remaining[:limit]]
    return element(
        "ObjectParts",
        element("PartsCount", len(parts)),
        element("PartNumberMarker", after),
        element("NextPartNumberMarker", page[-1].number if page else 0),
        element("MaxParts", limit),
        element("IsTruncated", len(remaining) > len(page)),
        *(
            element("Part", element("PartNumber", part.number), element("Size", part.size), *part_sums(part))
            for part in page
        ),
    )
