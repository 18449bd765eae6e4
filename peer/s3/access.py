"""Tells the gate (`peer.access`) what an S3 request is about to do.

Keys in a body or a header (DeleteObjects, a form, the source of a copy) are asked for by their handlers.
"""

from __future__ import annotations

from contextlib import suppress

from multidict import istr

from peer.access.actions import Action
from peer.access.facts import NO_PARAMS, Params
from peer.access.gate import Forbidden
from peer.errors import Invalid
from peer.objects.versions.locks import Default
from peer.s3.context import S3Call
from peer.s3.errors import S3Error
from peer.s3.subresources import acls, encryption, locks, tagging

ALSO = {
    acls.HEADER: Action.PutObjectAcl,
    tagging.HEADER: Action.PutObjectTagging,
    locks.MODE: Action.PutObjectRetention,
    locks.HOLD: Action.PutObjectLegalHold,
}
"""Header of a request that writes an object -> the action that it needs in addition."""
_TELLING = tuple(map(istr, (*ALSO, encryption.HEADER, "x-amz-copy-source")))
"""A request with none of these headers and no query needs nothing but its action."""


async def enter(call: S3Call, action: Action) -> None:
    """Set `call.permit` for the action on the request's bucket and key."""
    gate, params, version = call.context.gate, NO_PARAMS, None
    writes = call.method not in ("GET", "HEAD")
    if call.query or (writes and any(map(call.headers.__contains__, _TELLING))):
        if writes and call.key and _needs_present_record(call):
            await gate.look(call.bucket, fresh=True)  # renews the cache
        params, version = _does(call, action), call.query.get("versionId")
    try:
        call.permit = await gate.permit(call.principal, action, call.bucket, call.key, version, call, params)
    except Forbidden as error:
        if error.status == 405:
            raise S3Error(error.code, str(error), Method=call.method) from None
        raise
    # An upload's body cannot be read twice, so it is judged again where it stands (GATE-2).
    call.permit.restarts = action is not Action.PutObject


def _does(call: S3Call, action: Action) -> Params:
    """What the request does, as far as its query and headers say it."""
    headers, query = call.headers, call.query
    if action is Action.PutObject:
        also = tuple(besides for header, besides in ALSO.items() if header in headers)
        copies = "x-amz-copy-source" in headers and headers.get("x-amz-tagging-directive") != "REPLACE"
        lock = None
        with suppress(S3Error, Invalid):  # which the handler raises, if the sender gets that far
            lock = locks.lock_in(call)
        return Params(tags_later=copies, upload=query.get("uploadId", ""), also=also, lock=lock)
    return Params(
        tags_later=action is Action.PutObjectTagging,
        upload=query.get("uploadId", ""),
        prefix=query["prefix"].encode("utf-8", "surrogateescape") if "prefix" in query else None,
        delimiter=b"/" if query.get("delimiter") == "/" else b"",  # policies find any other in the query
        also=(Action.GetObject,) if action is Action.GetObjectAttributes else (),
    )


def _needs_present_record(call: S3Call) -> bool:
    """Whether the bucket's cached record has to be read anew before a write of an object is judged.

    Most writes need not, because the object's owners notice an outdated record (RIGHTS-2). One with an ACL, a lock or
    encryption may never reach them, because the old record could refuse it.
    """
    headers = call.headers
    if "acl" in call.query or headers.get(acls.HEADER, "private") != "private":
        return True
    locked, encrypted = locks.MODE in headers or locks.HOLD in headers, encryption.HEADER in headers
    cached = call.context.gate.cached(call.bucket) if locked or encrypted else None
    return cached is not None and (
        (locked and Default.of(cached) is None) or (encrypted and not cached.key_number)
    )
