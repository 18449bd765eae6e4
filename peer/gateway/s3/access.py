"""Authorizes S3 requests: describes each one to the gate (`peer.identity.access`), and gets its permit.

Handlers authorize the keys that come in a body or a header: DeleteObjects, forms, and the source of a copy.
"""

from contextlib import suppress

from multidict import istr

from atoll.errors import Invalid
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.subresources import acls, locks, tagging
from peer.identity.access.actions import Action
from peer.identity.access.facts import NO_PARAMS, Params
from peer.identity.access.gate import Forbidden

EXTRA_ACTIONS = {
    acls.HEADER: Action.PutObjectAcl,
    tagging.HEADER: Action.PutObjectTagging,
    locks.MODE: Action.PutObjectRetention,
    locks.HOLD: Action.PutObjectLegalHold,
}
"""Header of an object write -> the additional action that it requires."""
_RELEVANT_HEADERS = tuple(map(istr, (*EXTRA_ACTIONS, "x-amz-copy-source")))
"""The headers that affect authorization. Without these and a query, the action alone describes a request."""


async def authorize(call: S3Call, action: Action) -> None:
    """Set `call.permit` for the action on the request's bucket and key."""
    gate, params, version = call.context.gate, NO_PARAMS, None
    writes = call.method not in ("GET", "HEAD")
    if call.query or (writes and any(map(call.headers.__contains__, _RELEVANT_HEADERS))):
        if (
            writes
            and call.key
            and ("acl" in call.query or call.headers.get(acls.HEADER, "private") != "private")
        ):
            await gate.look(
                call.bucket
            )  # the handler may refuse an ACL by the permit's rights, before it asks owners
        params, version = _params_of(call, action), call.query.get("versionId")
    try:
        call.permit = await gate.permit(call.principal, action, call.bucket, call.key, version, call, params)
    except Forbidden as error:
        if error.status == 405:
            raise S3Error(error.code, str(error), Method=call.method) from None
        raise
    # New rights restart a request (GATE-2). An upload cannot reread its body, so it is re-authorized in place.
    call.permit.restarts = action is not Action.PutObject


def _params_of(call: S3Call, action: Action) -> Params:
    """Collect what authorization needs from the request's query and headers."""
    headers, query = call.headers, call.query
    if action is Action.PutObject:
        extra_actions = tuple(extra for header, extra in EXTRA_ACTIONS.items() if header in headers)
        copies = "x-amz-copy-source" in headers and headers.get("x-amz-tagging-directive") != "REPLACE"
        lock = None
        with suppress(S3Error, Invalid):  # the handler raises this later, if the request is authorized
            lock = locks.requested_lock(call)
        return Params(tags_later=copies, upload=query.get("uploadId", ""), also=extra_actions, lock=lock)
    return Params(
        tags_later=action is Action.PutObjectTagging,
        upload=query.get("uploadId", ""),
        prefix=query["prefix"].encode("utf-8", "surrogateescape") if "prefix" in query else None,
        delimiter=b"/" if query.get("delimiter") == "/" else b"",  # policies read others from the query
        also=(Action.GetObject,) if action is Action.GetObjectAttributes else (),
    )
