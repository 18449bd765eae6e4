"""DeleteObjects: up to a thousand keys in one request."""

from __future__ import annotations

from collections.abc import Iterator

from aiohttp import web

from peer.accounts.principal import WRITE
from peer.errors import AtollError, Unavailable
from peer.objects.conditions import Conditions
from peer.objects.deletions import Deletion
from peer.objects.store import Deleted
from peer.s3.answers import xml_answer
from peer.s3.context import S3Call, Where
from peer.s3.errors import S3Error, translated
from peer.s3.headers import as_stored
from peer.s3.locks import may_bypass
from peer.s3.retries import operation_id
from peer.s3.rights import act_there, guarded, may
from peer.s3.versions import checked
from peer.s3.xml import Node, Xml, element

MOST = 1000


async def delete_objects(call: S3Call) -> web.StreamResponse:
    """DeleteObjects. The answer has a result for each key; with Quiet, only for those that failed. Raises Denied, and
    deletes nothing, if the grants of the access key do not cover every key.

    If any key fails with Unavailable, the whole request does (503), because clients repeat requests but not single
    keys. Other keys may have been deleted by then.
    """
    asked = await call.read_xml("Delete")
    asked.only("Object", "Quiet")
    quiet = (asked.get("Quiet") or "").lower() == "true"
    unwanted = [_unwanted(entry) for entry in asked.all("Object")]
    if not 1 <= len(unwanted) <= MOST:
        raise S3Error("MalformedXML")
    assert call.where is not None, "the request names a bucket"
    allowed = [await _may_delete(call, call.where, one) for one in unwanted]
    done: Iterator[Deleted | AtollError] = iter(())
    if any(allowed):
        act_there(call, call.where)
        wanted = [
            one._replace(
                conditions=guarded(call, one.key, one.conditions),
                bypass=await may_bypass(call, one.key, one.version),
            )
            for one, yes in zip(unwanted, allowed, strict=True)
            if yes
        ]
        done = iter(await call.context.deletions.run(call.bucket, wanted, operation_id(call)))
    results = [next(done) if yes else S3Error("AccessDenied") for yes in allowed]
    for result in results:
        if isinstance(result, Unavailable):
            raise result
    told = (_result(one, result, quiet) for one, result in zip(unwanted, results, strict=True))
    return xml_answer("DeleteResult", *(one for one in told if one is not None))


async def _may_delete(call: S3Call, where: Where, unwanted: Deletion) -> bool:
    """Whether the sender may delete this key. Raises Denied if the grants of the access key do not cover it."""
    if call.signed.access_key is not None:
        call.principal.need(WRITE, call.bucket, unwanted.key)
    action = "DeleteObject" if unwanted.version is None else "DeleteObjectVersion"
    return await may(call, where, action, unwanted.key, version=unwanted.version)


def _unwanted(entry: Node) -> Deletion:
    """Parse an Object element: the key to delete, with an optional version and an optional ETag that it must have.
    Raises Invalid or S3Error if it is malformed."""
    entry.only("Key", "VersionId", "ETag")
    version, etag = entry.get("VersionId"), entry.get("ETag")
    return Deletion(
        entry.need("Key").encode(),
        checked(version) if version else None,
        Conditions(as_stored((etag.strip('"'),))) if etag else None,
    )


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
