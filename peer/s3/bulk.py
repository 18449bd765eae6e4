"""DeleteObjects: up to a thousand keys in one request."""

from __future__ import annotations

from aiohttp import web

from peer.access.restarts import delete_allowed
from peer.errors import AtollError, Unavailable
from peer.http.conditions import without_gzip
from peer.http.urls import parse_int
from peer.objects.conditions import Conditions
from peer.objects.deletions import Deletion
from peer.objects.store import Deleted
from peer.s3.answers import xml_answer
from peer.s3.context import S3Call
from peer.s3.errors import S3Error, translated
from peer.s3.headers import as_stored
from peer.s3.retries import operation_id
from peer.s3.subresources.locks import asks_bypass
from peer.s3.subresources.versions import checked
from peer.s3.xml import Node, Xml, element, malformed

MOST = 1000


async def delete_objects(call: S3Call) -> web.StreamResponse:
    """DeleteObjects. The answer has a result for each key; with Quiet, only for those that failed. Raises Denied, and
    deletes nothing, if the grants of the access key do not cover every key.

    If any key fails with Unavailable, the whole request does (503), because clients repeat requests but not single
    keys. Other keys may have been deleted by then.
    """
    asked = await call.read_xml("Delete")
    call.to_delete = [
        (call.bucket, (one.get("Key") or "").encode(), one.get("VersionId"))
        for one in asked.all("Object")[:MOST]
    ]
    asked.only("Object", "Quiet")
    quiet = (asked.get("Quiet") or "").lower() == "true"
    unwanted = [_unwanted(entry, asks_bypass(call)) for entry in asked.all("Object")]
    if not 1 <= len(unwanted) <= MOST:
        raise S3Error("MalformedXML")
    results = await delete_allowed(
        call.context.gate, call.principal, call.bucket, unwanted, call, operation_id(call)
    )
    call.deleted = results
    for result in results:
        if isinstance(result, Unavailable):
            raise result
    told = (_result(one, result, quiet) for one, result in zip(unwanted, results, strict=True))
    return xml_answer("DeleteResult", *(one for one in told if one is not None))


def _unwanted(entry: Node, bypass: bool = False) -> Deletion:
    """Parse an Object element: the key to delete, and optionally its version and the ETag and size that it must have.
    Raises Invalid or S3Error if one of them is malformed or empty (HARMLESS-2)."""
    entry.only("Key", "VersionId", "ETag", "Size")
    key, version, etag, size = entry.need("Key"), entry.get("VersionId"), entry.get("ETag"), entry.get("Size")
    if etag == "":
        raise malformed(f"the ETag of {key[:80]!r} is empty; give one, or leave the element out")
    conditions = None
    if etag is not None or size is not None:
        conditions = Conditions(
            as_stored([without_gzip(etag.strip('"'))] if etag else []),
            size=None if size is None else parse_int(size, "Size", 0, 2**63 - 1),
        )
    return Deletion(key.encode(), None if version is None else checked(version), conditions, bypass=bypass)


def _result(unwanted: Deletion, result: Deleted | AtollError, quiet: bool) -> Xml | None:
    """The result for one key; None if it was deleted and the client wants only errors (`quiet`)."""
    key = element("Key", unwanted.key.decode())
    version = element("VersionId", unwanted.version)
    if isinstance(result, AtollError):
        error = translated(result)
        return element("Error", key, version, element("Code", error.code), element("Message", str(error)))
    if quiet:
        return None
    marker = result.version if result.marker else None
    return element(
        "Deleted",
        key,
        version,
        element("DeleteMarker", result.marker or None),
        element("DeleteMarkerVersionId", marker),
    )
