"""GetObjectAttributes: facts about an object, without its content and metadata."""

from __future__ import annotations

from aiohttp import web

from peer.base.etag import shown_etag
from peer.http.headers import http_time
from peer.objects.classes import class_of
from peer.objects.encryption.customer import CustomerKey, check
from peer.objects.heads import Head
from peer.objects.store import DeleteMarker
from peer.s3 import customer
from peer.s3.answers import xml_answer
from peer.s3.context import S3Call
from peer.s3.errors import S3Error
from peer.s3.headers import part_sums, sum_elements
from peer.s3.listing import MOST, limit_of
from peer.s3.objects import marker_answer
from peer.s3.subresources.versions import version_header, version_of
from peer.s3.xml import Xml, element

ASKED = "x-amz-object-attributes"
LIMIT, MARKER = "x-amz-max-parts", "x-amz-part-number-marker"
ATTRIBUTES = ("ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize")


async def get(call: S3Call) -> web.StreamResponse:
    """GetObjectAttributes: those that the header ASKED names, as far as the object has them. Raises S3Error if it names
    none, or an unknown one."""
    asked = {name.strip() for line in call.headers.getall(ASKED, ()) for name in line.split(",")}
    if not asked or not asked <= set(ATTRIBUTES):
        raise S3Error("InvalidArgument", "Invalid attribute name specified.", ArgumentName=ASKED)
    key = customer.key_of(call)
    try:
        found = await call.objects.find(call.bucket, call.key, inline=False, version=version_of(call))
    except DeleteMarker as marker:
        return marker_answer(call, marker)
    check(found.head.envelope, key)
    head = customer.with_sums(found.head, key)
    sums = sum_elements(head)
    told = {
        "ETag": element("ETag", shown_etag(head.etag)),
        "Checksum": element("Checksum", *sums) if sums else None,
        "ObjectParts": await _parts(call, head, key) if "ObjectParts" in asked else None,
        "StorageClass": element("StorageClass", class_of(head.more)),
        "ObjectSize": element("ObjectSize", head.size),
    }
    wanted = [one for name, one in told.items() if name in asked and one is not None]
    answer = xml_answer("GetObjectAttributesResponse", *wanted)
    answer.headers["Last-Modified"] = http_time(head.modified_us)
    answer.headers.update(await version_header(call, head.version))
    return answer


async def _parts(call: S3Call, head: Head, key: CustomerKey | None) -> Xml | None:
    """Return the ObjectParts element with the page of parts that the request selects (MARKER, LIMIT); None if the
    object was not uploaded in parts."""
    parts = await call.objects.multipart.parts_of(head)
    if not parts:
        return None
    after, limit = call.number(MARKER, 0, 0, MOST), limit_of(call, LIMIT)
    behind = [part for part in parts if part.number > after]
    shown = [part.opened(key) for part in behind[:limit]]
    return element(
        "ObjectParts",
        element("PartsCount", len(parts)),
        element("PartNumberMarker", after),
        element("NextPartNumberMarker", shown[-1].number if shown else 0),
        element("MaxParts", limit),
        element("IsTruncated", len(behind) > len(shown)),
        *(
            element("Part", element("PartNumber", part.number), element("Size", part.size), *part_sums(part))
            for part in shown
        ),
    )
