"""Which rights an operation needs. `peer.s3.rights` decides whether the sender has them.

Keys in a body or a header (DeleteObjects, the source of a copy) are checked by their handlers.
"""

from __future__ import annotations

from peer.accounts.principal import READ, WRITE
from peer.objects.callers import JUDGED
from peer.objects.locks import Default
from peer.s3 import acls, encryption, locks
from peer.s3.context import S3Call
from peer.s3.errors import S3Error
from peer.s3.objects import OVERRIDES
from peer.s3.rights import ALSO, OF_POLICY, enter, enter_own, find_where
from peer.s3.routes import Operation

OF_VERSIONS = frozenset(
    ("GetObject", "DeleteObject", "GetObjectAcl", "PutObjectAcl", "GetObjectAttributes")
) | frozenset(f"{verb}ObjectTagging" for verb in ("Get", "Put", "Delete"))
"""Actions that have another name if the request names a version."""


async def check_access(call: S3Call, operation: Operation) -> None:
    """Check that the sender may use the operation, set `call.where`, and let the request act for the bucket's tenant.
    Raises S3Error or Denied if it may not, and NotFound if the bucket is missing.

    ListBuckets and CreateBucket need a signature, and leave `call.where` None. For an operation without an action
    (PostObject, DeleteObjects), this only looks up the bucket (`find_where`): the handler must check the rights.
    """
    principal, action = call.principal, operation.action
    signed = call.signed.access_key is not None
    if not call.bucket or action == "CreateBucket":
        if not signed:
            raise S3Error("AccessDenied")
        if call.bucket:
            principal.need(WRITE, call.bucket)
        return
    if action and call.method not in ("GET", "HEAD") and _needs_present_record(call):
        await find_where(call, call.bucket, fresh=True)  # renews the cache
    if action and enter_own(call):
        return
    JUDGED.set({})
    if not action:
        call.where = await find_where(call, call.bucket, fresh=True)
        return
    if signed and principal.grants is not None:
        _check_key(call, operation)
    where = await enter(call, *_actions(call, action))
    if action in OF_POLICY and not where.own:
        raise S3Error(
            "MethodNotAllowed", "Only the bucket's own tenant may use its policy.", Method=call.method
        )
    if not signed and not call.query.keys().isdisjoint(OVERRIDES):
        raise S3Error(
            "InvalidRequest", "Request specific response headers cannot be used for anonymous GET requests."
        )


def _actions(call: S3Call, action: str) -> list[str]:
    """All actions that a request needs for the `action` of its operation. An ACL is asked for the first."""
    actions = ["GetObject", action] if action == "GetObjectAttributes" else [action]
    if action in OF_VERSIONS and "versionId" in call.query:
        return [one.replace("Object", "ObjectVersion") for one in actions]
    if action == "PutObject":
        actions += [besides for header, besides in ALSO.items() if header in call.headers]
    return actions


def _needs_present_record(call: S3Call) -> bool:
    """Whether the bucket's cached record has to be read anew before a write is judged; False if none is cached.

    Most writes need not, because the object's owners notice an outdated record (RIGHTS-2). Two kinds may never reach these
    owners: a change of the bucket itself, and a write with an ACL, a lock or encryption, which the old record could refuse.
    """
    headers, cached = call.headers, call.context.objects.buckets.known(call.bucket)
    if cached is None:
        return False  # it is read anyway
    if not call.key or "acl" in call.query or headers.get(acls.HEADER, "private") != "private":
        return True
    if (locks.MODE in headers or locks.HOLD in headers) and Default.of(cached) is None:
        return True
    return encryption.HEADER in headers and not cached.key_number


def _check_key(call: S3Call, operation: Operation) -> None:
    """Raise Denied unless the grants of the sender's access key allow the operation."""
    principal = call.principal
    action = READ if call.method in ("GET", "HEAD") else WRITE
    if call.key:
        principal.need(action, call.bucket, call.key)
        if operation.action == "PutObjectAcl":  # a key that can publish an object can read it
            principal.need(READ, call.bucket, call.key)
    elif action == READ and ("prefix" in operation.takes):
        principal.need(READ, call.bucket, call.query.get("prefix", "").encode("utf-8", "surrogateescape"))
    elif action == WRITE and operation.action not in ("PutObject", "DeleteObject"):
        principal.need_whole(call.bucket)
    elif action == WRITE or operation.counted != "bucket" or not principal.knows(call.bucket):
        principal.need(action, call.bucket)
