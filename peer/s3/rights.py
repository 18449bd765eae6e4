"""What a sender may do in a bucket: by its tenant, the bucket's policy, and the ACLs of the bucket and of an object.

The bucket's tenant may do everything there, unless the policy denies it. Other tenants, and requests without a signature,
may do what the policy or an ACL allows them. `peer.objects.rights` stores the texts that are read here.

ACCESS-1  A request that is not allowed is answered with AccessDenied, whether its key exists or not. Only senders that
    may list the key learn that it is missing.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from peer.errors import NotFound
from peer.objects.buckets import rights_id
from peer.objects.callers import CALLER, JUDGED, Caller, acting_for, unrestricted
from peer.objects.heads import ACL, Bucket, Head
from peer.s3.context import S3Call, Where, owner_of
from peer.s3.errors import S3Error
from peer.s3.policy import DENY, OBJECT_TAG, REQUEST_TAG, Facts, Policy, RequestedAction
from peer.s3.tagging import tags_of

POLICY, PRINCIPALS, BLOCK, OWNERSHIP = "policy", "principals", "block", "ownership"
"""The texts of a bucket's rights, besides ACL: the policy as it was set; the principals in it, as JSON (name -> id); the
switches of its public access block that are on; its object ownership."""
BLOCK_ACLS, IGNORE_ACLS = "BlockPublicAcls", "IgnorePublicAcls"
BLOCK_POLICY, RESTRICT = "BlockPublicPolicy", "RestrictPublicBuckets"
ENFORCED: Final = "BucketOwnerEnforced"
"""The object ownership under which ACLs have no effect."""

CANNED: Final[dict[str, tuple[str, ...]]] = {
    "private": (),
    "public-read": ("READ",),
    "public-read-write": ("READ", "WRITE"),
    "authenticated-read": ("READ",),
}
"""ACL -> permissions for everybody except the owner. With `authenticated-read`, only signed requests have them."""
SIGNED_ONLY: Final = "authenticated-read"
BY_BUCKET_ACL: Final = {
    "ListBucket": "READ",
    "ListBucketVersions": "READ",
    "ListBucketMultipartUploads": "READ",
    "PutObject": "WRITE",
    "DeleteObject": "WRITE",
    "AbortMultipartUpload": "WRITE",
    "ListMultipartUploadParts": "WRITE",
}
"""Action -> the permission in a bucket's ACL that allows it."""
BY_OBJECT_ACL: Final = frozenset(("GetObject", "GetObjectVersion"))
LOCKING: Final = frozenset(("PutObjectRetention", "PutObjectLegalHold"))
"""Actions that no ACL allows, not even as a part of a put, because they keep the owner from deleting an object."""
ALSO = {
    "x-amz-acl": "PutObjectAcl",
    "x-amz-tagging": "PutObjectTagging",
    "x-amz-object-lock-mode": "PutObjectRetention",
    "x-amz-object-lock-legal-hold": "PutObjectLegalHold",
}
"""Header of a request that writes an object -> the action that it needs in addition."""
OF_POLICY: Final = frozenset(("GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy"))
"""Actions that no policy can deny to the bucket's own tenant, so that no policy locks it out."""
FROM_QUERY: Final = {
    "s3:prefix": "prefix",
    "s3:delimiter": "delimiter",
    "s3:max-keys": "max-keys",
}
FROM_HEADERS: Final = {"aws:referer": "Referer", "aws:useragent": "User-Agent"}


async def need(call: S3Call, name: str, *actions: str, key: bytes = b"", version: str | None = None) -> Where:
    """Return the bucket `name`, of any tenant, with its rights, if the sender may do all `actions` on `key` (b"": on
    the bucket). Raises S3Error (AccessDenied), NotFound, Unavailable. The grants of the access key are not checked.

    Actions are named as in S3, without `s3:`. The first one is the operation; an ACL that allows it also allows the
    others, except LOCKING. From now on, the request fails with BucketChanged if the bucket's rights change. `version`:
    of the object; None for the current one.
    """
    for fresh in (False, True):  # cached rights may be outdated, so they are never a reason to refuse
        where = await find_where(call, name, fresh=fresh)
        if _all_allowed(where) or all(
            [await may(call, where, action, key, actions[0], version=version) for action in actions]
        ):
            return where
    raise S3Error("AccessDenied")


async def enter(call: S3Call, *actions: str) -> None:
    """Check that the sender may do `actions` on the request's bucket and key, set `call.where`, and let the request act
    for the bucket's tenant. Raises S3Error (AccessDenied), NotFound, Unavailable. The grants of the access key are not
    checked."""
    call.where = await need(call, call.bucket, *actions, key=call.key, version=call.query.get("versionId"))
    act_there(call, call.where)


def enter_own(call: S3Call) -> bool:
    """The fast path of `enter`, for a sender that may do everything: the bucket is cached, is the sender's own and has
    no policy, and the access key has no grants. Then set `call.where`, and return True; from now on, the request fails
    if the bucket's rights change (JUDGED). Otherwise return False and change nothing."""
    known = call.context.objects.rights.known(call.bucket)
    if known is None or call.principal.grants is not None:
        return False
    where = _where(call, *known)
    if not _all_allowed(where):
        return False
    call.where = where
    JUDGED.set({call.bucket: rights_id(where.bucket)})
    return True


async def find_where(call: S3Call, name: str, *, fresh: bool) -> Where:
    """Return the bucket `name`, of any tenant, with its rights, without checking what the sender may do. Records the
    rights in JUDGED, if that is set, so that the request fails if they change. `fresh` bypasses the cache. Raises
    NotFound, Unavailable."""
    judged = JUDGED.get()
    if judged is not None:
        judged.pop(name, None)
    known = None if fresh else call.context.objects.rights.known(name)
    if known is None:
        with unrestricted():
            known = await call.context.objects.rights.judging(name, fresh=fresh)
    bucket, rights = known
    if judged is not None:
        judged[name] = rights_id(bucket)
    return _where(call, bucket, rights)


def _where(call: S3Call, bucket: Bucket, rights: Mapping[str, str]) -> Where:
    """Combine a bucket and its rights with whether its own tenant signed the request."""
    own = call.signed.access_key is not None and bucket.tenant == call.principal.caller.tenant
    return Where(bucket, rights, own)


def act_there(call: S3Call, where: Where) -> None:
    """Let the request act for the tenant of a bucket. Callers check first that the sender may do what it asks."""
    if not where.own:
        CALLER.set(Caller(where.bucket.tenant, call.principal.caller.user))


def _all_allowed(where: Where) -> bool:
    """Whether there is nothing to check: the bucket is the sender's own, and has no policy."""
    return where.own and POLICY not in where.rights


async def may(
    call: S3Call,
    where: Where,
    action: str,
    key: bytes = b"",
    part_of: str = "",
    *,
    name: bytes | None = None,
    version: str | None = None,
) -> bool:
    """Whether the sender may do `action` (without `s3:`) on `key`; b"" stands for the bucket. The grants of the access
    key are not checked.

    The policy decides first. If no statement applies, the bucket's tenant is allowed, and others need an ACL, which
    never allows LOCKING. There are two exceptions: the tenant may always get, put and delete the policy, and
    RestrictPublicBuckets with a public policy refuses all others.

    `part_of`: the operation to which the action belongs; the ACLs are checked for it instead. `name`: the value for
    `s3:prefix`, to ask whether the sender could list that key. `version`: None for the current one. May read the object's
    head, for its tags or its ACL. Raises S3Error if the policy asks for tags of the request that cannot be read.
    """
    bucket, rights, own = where.bucket, where.rights, where.own
    if own and action in OF_POLICY:
        return True
    said = None
    if POLICY in rights:
        policy = read_policy(rights[POLICY], bucket.name, rights.get(PRINCIPALS, "{}"))
        if not own and policy.is_public and RESTRICT in blocks(rights):
            return False
        head = await _head(call, where, key, version) if policy.asks_for_tags and key else None
        resource = f"{bucket.name}/{key.decode('utf-8', 'replace')}" if key else bucket.name
        said = policy.judge(
            RequestedAction(
                f"s3:{action}", resource, senders(call), _facts(call, action, head, name, version)
            )
        )
    if said is not None or own:
        return said != DENY
    return action not in LOCKING and await _by_acl(call, where, part_of or action, key, version)


async def hides(call: S3Call, where: Where | None, key: bytes) -> bool:
    """Whether the sender must not learn that `key` is missing in the bucket `where`: it is outside the bucket's tenant,
    and may not list the key (ACCESS-1). False without a bucket or a key."""
    return (
        where is not None
        and not where.own
        and bool(key)
        and not await may(call, where, "ListBucket", name=key)
    )


def blocks(rights: Mapping[str, str]) -> frozenset[str]:
    """The switches of the bucket's public access block that are on."""
    return frozenset(rights.get(BLOCK, "").split())


def senders(call: S3Call) -> frozenset[str]:
    """The ids by which a policy may name the sender: that of the tenant, and that of the user. Empty without a signature."""
    if call.signed.access_key is None:
        return frozenset()
    caller = call.principal.caller
    tenant = owner_of(call.context.replica.epoch.cluster_id, caller.tenant)
    return frozenset((tenant, f"{tenant}/{caller.user.hex()}"))


@lru_cache(1000)
def read_policy(text: str, bucket: str, principals: str) -> Policy:
    """Parse the policy `text` of a bucket. `principals`: the mapping for `Policy.parse`, as JSON. Raises S3Error if the
    policy is invalid."""
    return Policy.parse(text, bucket, json.loads(principals))


async def _head(call: S3Call, where: Where, key: bytes, version: str | None) -> Head | None:
    """Return the head of `key` in this version (None: the current one). Returns None if it is missing or a delete
    marker."""
    with acting_for(where.bucket.tenant):
        try:
            found = await call.context.objects.find(where.bucket.name, key, inline=False, version=version)
        except NotFound:
            return None
    return found.head


async def _by_acl(call: S3Call, where: Where, action: str, key: bytes, version: str | None) -> bool:
    """Whether an ACL allows `action` to a sender outside the bucket's tenant. The object's ACL decides on
    BY_OBJECT_ACL, the bucket's on other actions; neither counts unless `obeys_acls`. Reading a missing object is
    allowed if the sender may list its key, so that the answer is 404."""
    rights = where.rights
    if action in BY_OBJECT_ACL:
        head = await _head(call, where, key, version)
        if head is None:
            return await may(call, where, "ListBucket", name=key)
        acl, wanted = acl_of(head), "READ"
    else:
        acl, wanted = rights.get(ACL, "private"), BY_BUCKET_ACL.get(action, "")
    allowed = obeys_acls(rights) and wanted in CANNED[acl]
    return allowed and (acl != SIGNED_ONLY or call.signed.access_key is not None)


def obeys_acls(rights: Mapping[str, str]) -> bool:
    """Whether the ACLs of the bucket and of its objects have any effect."""
    return IGNORE_ACLS not in blocks(rights) and rights.get(OWNERSHIP) != ENFORCED


def acl_of(head: Head) -> str:
    """The ACL of an object: a key of CANNED; `private` if none or an unknown one is stored."""
    kept = (head.more or {}).get(ACL, "private")
    return kept if kept in CANNED else "private"


def _facts(call: S3Call, action: str, head: Head | None, name: bytes | None, version: str | None) -> Facts:
    """Return the function that gives the request's value for a condition key. `head` supplies the object's tags;
    `name`, if given, is the value of `s3:prefix`. For `s3:RequestObjectTag`, the function raises S3Error if the request
    is PutObjectTagging or the tags are malformed."""

    def fact(key: str) -> str | None:
        """The request's value for the condition key `key`; None if it has none."""
        if key.startswith(OBJECT_TAG):
            return None if head is None else (head.tags or {}).get(key[len(OBJECT_TAG) :])
        if key.startswith(REQUEST_TAG):
            if action == "PutObjectTagging" and "tagging" in call.query:  # the tags are in the unread body
                raise S3Error(
                    "NotImplemented", "Atoll does not implement s3:RequestObjectTag for PutObjectTagging."
                )
            return (tags_of(call.headers) or {}).get(key[len(REQUEST_TAG) :])
        if key == "s3:prefix" and name is not None:
            return name.decode("utf-8", "replace")
        if key == "s3:versionid":
            return version
        if key in FROM_QUERY:
            return call.query.get(FROM_QUERY[key])
        if key in FROM_HEADERS:
            return call.headers.get(FROM_HEADERS[key])
        if key == "aws:sourceip":
            return call.judged_by("aws:SourceIp").remote
        if key == "aws:securetransport":
            return str(call.judged_by("aws:SecureTransport").secure).lower()
        if key in ("aws:currenttime", "aws:epochtime"):
            return str(call.context.replica.env.wall_us() / 1e6)
        return call.headers.get(key.removeprefix("s3:"))

    return fact
