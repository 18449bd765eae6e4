"""DeleteObjects: up to a thousand keys in one request."""

from aiohttp import web

from atoll.errors import AtollError, Unavailable
from peer.gateway.http.conditions import without_gzip
from peer.gateway.http.urls import parse_int
from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, translated
from peer.gateway.s3.headers import as_stored
from peer.gateway.s3.retries import operation_id
from peer.gateway.s3.subresources.locks import asks_bypass
from peer.gateway.s3.subresources.versions import checked_version
from peer.gateway.s3.xml import Node, Xml, element, malformed
from peer.identity.access.restarts import delete_allowed
from peer.objects.conditions import Conditions
from peer.objects.deletions import Deletion
from peer.objects.store import Deleted

MAX_KEYS = 1000


async def delete_objects(call: S3Call) -> web.StreamResponse:
    """DeleteObjects. The answer has a result for each key; with Quiet, only for those that failed. Raises Denied, and
    deletes nothing, if the grants of the access key do not cover every key.

    If any key fails with Unavailable, the whole request does (503), because clients retry requests but not single
    keys. Other keys may have been deleted by then.
    """
    root = await call.read_xml("Delete")
    call.to_delete = [  # for the access log, also if the request is refused below
        (call.bucket, (entry.get("Key") or "").encode(), entry.get("VersionId"))
        for entry in root.all("Object")[:MAX_KEYS]
    ]
    root.only("Object", "Quiet")
    quiet = (root.get("Quiet") or "").lower() == "true"
    deletions = [_parse_deletion(entry, asks_bypass(call)) for entry in root.all("Object")]
    if not 1 <= len(deletions) <= MAX_KEYS:
        raise S3Error("MalformedXML")
    results = await delete_allowed(
        call.context.gate, call.principal, call.bucket, deletions, call, operation_id(call)
    )
    call.deleted = results
    for result in results:
        if isinstance(result, Unavailable):
            raise result
    elements = (
        _result_element(deletion, result, quiet) for deletion, result in zip(deletions, results, strict=True)
    )
    return xml_answer("DeleteResult", *(xml for xml in elements if xml is not None))


def _parse_deletion(entry: Node, bypass: bool = False) -> Deletion:
    """Parse an Object element. An empty condition is an error, since ignoring it could delete too much (HARMLESS-2)."""
    entry.only("Key", "VersionId", "ETag", "Size")
    key, version, etag, size = entry.need("Key"), entry.get("VersionId"), entry.get("ETag"), entry.get("Size")
    if etag == "":
        raise malformed(f"the ETag of {key[:80]!r} is empty; give one, or leave the element out")
    conditions = None
    if etag is not None or size is not None:
        conditions = Conditions(
            as_stored([without_gzip(etag.strip('"'))] if etag else []),
            size=None if size is None else parse_int(size, "Size", 0, 2**63 - 1),
            sees_markers=True,
        )
    return Deletion(
        key.encode(), None if version is None else checked_version(version), conditions, bypass=bypass
    )


def _result_element(deletion: Deletion, result: Deleted | AtollError, quiet: bool) -> Xml | None:
    key = element("Key", deletion.key.decode())
    version = element("VersionId", deletion.version)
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
