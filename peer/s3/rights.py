"""What a sender may do in a bucket: by its tenant, the bucket's policy, and the ACLs of the bucket and of an object.

The bucket's tenant may do everything there, unless the policy denies it. Other tenants, and requests without a signature,
may do what the policy or an ACL allows them. `peer.objects.rights` stores the texts that are read here.

ACCESS-1  A request that is not allowed is answered with AccessDenied, whether its key exists or not. Only senders that
    may list the key learn that it is missing.
ACCESS-2  A bucket's ACL lets others add objects. It lets them replace or delete only the objects that their user has stored,
    and reach only the uploads that they have begun. The commit judges the object that it replaces (`guarded`).
ACCESS-3  A condition is judged by what the request does, never by a header or parameter that is then ignored. If only the
    handler learns what is stored, it has the request judged again (`need_stored`).
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Final, NamedTuple

from peer.errors import NotFound
from peer.http.urls import parse_query
from peer.objects.buckets import rights_id
from peer.objects.callers import CALLER, JUDGED, Caller, acting_for, unrestricted
from peer.objects.conditions import Conditions
from peer.objects.heads import ACL, Bucket, Head
from peer.objects.parts import UploadRecord
from peer.s3.context import S3Call, Where, owner_of
from peer.s3.errors import S3Error
from peer.s3.policy import COPY_SOURCE, DENY, OBJECT_TAG, REQUEST_TAG, Facts, Policy, RequestedAction, spelled
from peer.s3.signature import UNSIGNED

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
"""Actions that no policy can deny to the bucket's own tenant, so that no policy locks it out. No policy gives them to
others, either."""
FROM_QUERY: Final = {
    "s3:prefix": "prefix",
    "s3:delimiter": "delimiter",
    "s3:max-keys": "max-keys",
}
FROM_HEADERS: Final = {"aws:referer": "Referer", "aws:useragent": "User-Agent"}
ACL_KEY: Final = "s3:x-amz-acl"
SETS_ACL: Final = frozenset(("PutObject", "PutObjectAcl", "PutObjectVersionAcl", "PutBucketAcl"))
SETS_TAGS: Final = frozenset(("PutObjectTagging", "PutObjectVersionTagging"))
OF_UPLOADS: Final = ("s3:x-amz-server-side-encryption", "s3:x-amz-storage-class")
"""How the condition keys begin whose headers a part cannot have, and which change nothing in what is stored."""
NO_SIGNATURE: Final = "unsigned"
"""The optional field of an upload that was begun without a signature. Like those of the root key, it names no user."""
SHOWN_BY: Final = {
    "x-amz-object-lock-mode": "GetObjectRetention",
    "x-amz-object-lock-retain-until-date": "GetObjectRetention",
    "x-amz-object-lock-legal-hold": "GetObjectLegalHold",
    "x-amz-tagging-count": "GetObjectTagging",
}
"""Header of the answer to a read -> the action without which it is left out."""


class Stored(NamedTuple):
    """What a request stores, as far as its headers do not say it; None: they do."""

    tags: Mapping[str, str] | None = None
    acl: str | None = None


AS_SENT: Final = Stored()


async def need(
    call: S3Call,
    name: str,
    *actions: str,
    key: bytes = b"",
    version: str | None = None,
    stored: Stored = AS_SENT,
) -> Where:
    """Return the bucket `name`, of any tenant, with its rights, if the sender may do all `actions` on `key` (b"": on
    the bucket). Raises S3Error (AccessDenied), NotFound, Unavailable. The grants of the access key are not checked.

    Actions are named as in S3, without `s3:`. The first one is the operation; an ACL that allows it also allows the
    others, except LOCKING. From now on, the request fails with BucketChanged if the bucket's rights change. `version`:
    of the object; None for the current one.
    """
    for fresh in (False, True):  # cached rights may be outdated, so they are never a reason to refuse
        where = await find_where(call, name, fresh=fresh)
        if _all_allowed(where) or all(
            [
                await may(call, where, action, key, actions[0], version=version, stored=stored)
                for action in actions
            ]
        ):
            return where
    raise S3Error("AccessDenied")


async def enter(call: S3Call, *actions: str, stored: Stored = AS_SENT) -> Where:
    """Check that the sender may do `actions` on the request's bucket and key, set and return `call.where`, and let the
    request act for the bucket's tenant. Raises S3Error (AccessDenied), NotFound, Unavailable. The grants of the access key
    are not checked."""
    version = call.query.get("versionId")
    call.where = where = await need(call, call.bucket, *actions, key=call.key, version=version, stored=stored)
    where.actions = actions
    act_there(call, where)
    return where


async def need_stored(call: S3Call, stored: Stored) -> None:
    """Judge an admitted request again, by what it is about to store (ACCESS-3). Raises as `enter`. Tags that a copy takes
    from its source need no Allow of PutObjectTagging, but obey a Deny."""
    assert call.where is not None, "the request was admitted"
    if POLICY in call.where.rights:
        where = await enter(call, *call.where.actions, stored=stored)
        copied = stored.tags and where.actions[0] == "PutObject"
        if (
            copied
            and await _said(call, where, "PutObjectTagging", call.key, "PutObject", stored=stored) == DENY
        ):
            raise S3Error("AccessDenied")


def guarded(call: S3Call, key: bytes, conditions: Conditions | None) -> Conditions | None:
    """Return the conditions for an admitted write or deletion of `key`: the client's, and that of ACCESS-2."""
    if call.where is None or key not in call.where.by_acl:
        return conditions
    return replace(conditions or Conditions(), user=call.principal.caller.user)


def begun_by(call: S3Call) -> dict[str, bool]:
    """The optional fields by which a new upload in parts is known as the sender's, besides its user."""
    return {NO_SIGNATURE: True} if call.signed.access_key is None else {}


async def withhold(call: S3Call, where: Where, told: dict[str, str], version: str | None) -> None:
    """Remove those headers of SHOWN_BY from the answer to a read that the sender may not see."""
    for header in SHOWN_BY.keys() & told.keys():
        action = SHOWN_BY[header]
        if version is not None and action == "GetObjectTagging":
            action = "GetObjectVersionTagging"
        if not await may(call, where, action, call.key, version=version):
            del told[header]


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
    stored: Stored = AS_SENT,
) -> bool:
    """Whether the sender may do `action` (without `s3:`) on `key`; b"" stands for the bucket. The grants of the access
    key are not checked.

    The policy decides first. If no statement applies, the bucket's tenant is allowed, and others need an ACL, which
    never allows LOCKING. There are two exceptions: the tenant may always get, put and delete the policy, and
    RestrictPublicBuckets with a public policy refuses all others.

    `part_of`: the operation to which the action belongs; the ACLs are checked for it instead. `name`: the value for
    `s3:prefix`, to ask whether the sender could list that key. `version`: None for the current one. May read the object's
    head, for its tags or its ACL, and the record of the request's upload. Adds `key` to `where.by_acl` if only the ACL
    allows a write. Raises Invalid if the policy asks for tags of the request, and they are malformed.
    """
    if where.own and action in OF_POLICY:
        return True
    operation = part_of or action
    said = await _said(call, where, action, key, operation, name=name, version=version, stored=stored)
    if said is not None or where.own:
        return said != DENY
    if action in LOCKING or not await _by_acl(call, where, operation, key, version):
        return False
    if action in ("PutObject", "DeleteObject"):
        where.by_acl |= {key}
    return True


async def _said(
    call: S3Call, where: Where, action: str, key: bytes, operation: str, *,
    name: bytes | None = None, version: str | None = None, stored: Stored = AS_SENT,
) -> str | None:  # fmt: skip
    """What the bucket's policy says: ALLOW, DENY, or None if no statement applies. The arguments are those of `may`."""
    bucket, rights = where.bucket, where.rights
    if POLICY not in rights:
        return None
    policy = read_policy(rights[POLICY], bucket.name, rights.get(PRINCIPALS, "{}"))
    if not where.own and policy.is_public and RESTRICT in blocks(rights):
        return DENY
    head = await _head(call, where, key, version) if policy.asks_for_tags and key else None
    undecided: tuple[str, ...] = ()
    if policy.asks_for_headers and operation == "PutObject" and "uploadId" in call.query:
        stored, undecided = _of_upload(call, await _upload(call, where))
    elif stored.tags is None and (
        operation in SETS_TAGS or (operation == "PutObject" and _copies_tags(call))
    ):
        undecided = (REQUEST_TAG,)  # the handler reads them, and calls `need_stored`
    resource = f"{bucket.name}/{key.decode('utf-8', 'replace')}" if key else bucket.name
    facts = _facts(call, operation, head, name, version, stored)
    return policy.judge(RequestedAction(f"s3:{action}", resource, senders(call), facts, undecided))


def _copies_tags(call: S3Call) -> bool:
    """Whether the request is a CopyObject that takes its tags from the source."""
    return "x-amz-copy-source" in call.headers and call.headers.get("x-amz-tagging-directive") != "REPLACE"


def _of_upload(call: S3Call, upload: UploadRecord | None) -> tuple[Stored, tuple[str, ...]]:
    """Return what a part or the completion of `upload` stores, and the condition keys that only its beginning decides. An
    upload does not keep by which name it was made private. Without an upload nothing is stored."""
    if upload is None:
        return AS_SENT, (*OF_UPLOADS, ACL_KEY, REQUEST_TAG)
    acl = (upload.more or {}).get(ACL)
    decided = acl is not None or not _has_begun(call, upload)
    return Stored(upload.tags or {}, acl), OF_UPLOADS if decided else (*OF_UPLOADS, ACL_KEY)


async def _upload(call: S3Call, where: Where) -> UploadRecord | None:
    """Return the record of the upload in parts that the request names; None if it is missing."""
    with acting_for(where.bucket.tenant):
        try:
            return await call.context.objects.multipart.find(call.bucket, call.key, call.query["uploadId"])
        except NotFound:
            return None


def _has_begun(call: S3Call, upload: UploadRecord) -> bool:
    """Whether the sender has begun this upload. All senders without a signature count as one."""
    unsigned = NO_SIGNATURE in (upload.more or {})
    return upload.user == call.principal.caller.user and unsigned == (call.signed.access_key is None)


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
    if allowed and wanted == "WRITE" and "uploadId" in call.query:  # ACCESS-2
        upload = await _upload(call, where)
        allowed = upload is None or _has_begun(call, upload)
    return allowed and (acl != SIGNED_ONLY or call.signed.access_key is not None)


def obeys_acls(rights: Mapping[str, str]) -> bool:
    """Whether the ACLs of the bucket and of its objects have any effect."""
    return IGNORE_ACLS not in blocks(rights) and rights.get(OWNERSHIP) != ENFORCED


def acl_of(head: Head) -> str:
    """The ACL of an object: a key of CANNED; `private` if none or an unknown one is stored."""
    kept = (head.more or {}).get(ACL, "private")
    return kept if kept in CANNED else "private"


def _facts(
    call: S3Call, operation: str, head: Head | None, name: bytes | None, version: str | None, stored: Stored
) -> Facts:
    """Return the function that gives the request's value for a condition key. `head` supplies the object's tags;
    `name`, if given, is the value of `s3:prefix`. For `s3:RequestObjectTag`, the function raises Invalid if the tags
    are malformed."""

    def fact(key: str) -> str | None:
        """The request's value for the condition key `key`; None if it has none."""
        if key.startswith(OBJECT_TAG):
            return None if head is None else (head.tags or {}).get(key[len(OBJECT_TAG) :])
        if key.startswith(REQUEST_TAG):
            tags = stored.tags
            if tags is None and operation == "PutObject":
                tags = parse_query(call.headers.get("x-amz-tagging", ""))
            return (tags or {}).get(key[len(REQUEST_TAG) :])
        if key == "s3:prefix" and name is not None:
            return name.decode("utf-8", "replace")
        if key == "s3:versionid":
            return version
        if key in FROM_QUERY:
            return call.query.get(FROM_QUERY[key])
        if key in FROM_HEADERS:
            return call.request.headers.get(FROM_HEADERS[key])  # `call.headers` has the fields of a form
        if key == "aws:sourceip":
            return call.judged_by("aws:SourceIp").remote
        if key == "aws:securetransport":
            return str(call.judged_by("aws:SecureTransport").secure).lower()
        if key in ("aws:currenttime", "aws:epochtime"):
            return str(call.context.replica.env.wall_us() / 1e6)
        return _header_fact(call, key, operation, stored)

    return fact


def _header_fact(call: S3Call, key: str, operation: str, stored: Stored) -> str | None:
    """The request's value for the condition key of an `x-amz-` header; None if `operation` ignores it (ACCESS-3)."""
    given = call.headers.get(key.removeprefix("s3:"))
    if key == ACL_KEY:
        return (stored.acl or given) if operation in SETS_ACL else None
    if key == COPY_SOURCE:
        return given and spelled(given.replace("*", "%2A"))
    if key == "s3:x-amz-content-sha256":
        payload = call.signed.payload
        return given if payload.sha256 or payload.chunked else given and UNSIGNED
    return given if operation == "PutObject" else None
