"""Settings about what others may do in a bucket: its policy, and its public access block."""

from __future__ import annotations

import json

from aiohttp import web

from peer.access.policy import MAX_BYTES, check_actions, malformed, names_in
from peer.access.rules import (
    BLOCK,
    BLOCK_ACLS,
    BLOCK_POLICY,
    CANNED,
    IGNORE_ACLS,
    POLICY,
    PRINCIPALS,
    RESTRICT,
    blocks,
    obeys_acls,
    owner_of,
    read_policy,
)
from peer.errors import Invalid, NotFound
from peer.objects.heads import ACL
from peer.s3.answers import NO_CONTENT, xml_answer
from peer.s3.context import S3Call
from peer.s3.errors import S3Error
from peer.s3.xml import element
from peer.s3.xml import malformed as malformed_xml

CONFIRM = "x-amz-confirm-remove-self-bucket-access"
"""A header with which clients agree to lock themselves out. It has no effect, because no policy locks out the bucket's
tenant."""
SWITCHES = (BLOCK_ACLS, IGNORE_ACLS, BLOCK_POLICY, RESTRICT)


async def get(call: S3Call) -> web.StreamResponse:
    """GetBucketPolicy: the text as it was set."""
    _, rights = await call.objects.rights.judging(call.bucket, fresh=True)
    if POLICY not in rights:
        raise S3Error("NoSuchBucketPolicy", BucketName=call.bucket)
    return web.Response(text=rights[POLICY], content_type="application/json")


async def put(call: S3Call) -> web.StreamResponse:
    """PutBucketPolicy: replace the whole policy. Names of principals are resolved to ids now (`_id_of`). Under
    BlockPublicPolicy a public policy is refused."""
    text = await call.read_text(MAX_BYTES)
    principals = json.dumps({name: await _id_of(call, name) for name in sorted(names_in(text))})
    policy = read_policy(text, call.bucket, principals)
    check_actions(text)
    for statement in policy.statements:
        statement.check_applies(call.bucket)
    _, rights = await call.objects.rights.judging(call.bucket, fresh=True)
    if policy.is_public and BLOCK_POLICY in blocks(rights):
        raise S3Error(
            "AccessDenied", "The policy is public, and the bucket's BlockPublicPolicy prevents such policies."
        )
    await call.objects.rights.change(call.bucket, {POLICY: text, PRINCIPALS: principals})
    return web.Response(status=NO_CONTENT)


async def delete(call: S3Call) -> web.StreamResponse:
    """DeleteBucketPolicy."""
    await call.objects.rights.change(call.bucket, {POLICY: None, PRINCIPALS: None})
    return web.Response(status=NO_CONTENT)


async def _id_of(call: S3Call, name: str) -> str:
    """Return the id of a principal in a policy, as the gate names senders. It remains that of this tenant or
    user, even if another one gets the name later. Any 64 letters and digits count as a canonical id, and are returned
    unchecked. For any other name, raises S3Error if there is no such tenant or user."""
    if len(name) == 64 and name.isalnum():
        return name  # a canonical id
    account, _, path = name.removeprefix("arn:aws:iam::").partition(":")
    kind, _, user = path.partition("/")
    accounts, cluster = call.context.accounts, call.context.replica.epoch.cluster_id
    try:
        tenant = await accounts.tenants.find(account)
        if kind in ("", "root") and not user:
            return owner_of(cluster, tenant.id)
        found = await accounts.users.find(user)
        if kind == "user" and found.tenant == tenant.id:
            return f"{owner_of(cluster, tenant.id)}/{found.id.hex()}"
    except (NotFound, Invalid, UnicodeEncodeError):  # JSON can hold half of a character, which no name has
        pass
    raise malformed(f"Invalid principal in policy: {name[:80]}")


async def status(call: S3Call) -> web.StreamResponse:
    """GetBucketPolicyStatus: whether the bucket is public by its policy or its ACL. A policy or ACL does not count if
    the public access block or the object ownership disables it."""
    bucket, rights = await call.objects.rights.judging(call.bucket, fresh=True)
    by_policy = POLICY in rights and read_policy(rights[POLICY], bucket.name, rights[PRINCIPALS]).is_public
    by_acl = bool(CANNED[rights.get(ACL, "private")]) and obeys_acls(rights)
    public = by_acl or (by_policy and RESTRICT not in blocks(rights))
    return xml_answer("PolicyStatus", element("IsPublic", public))


# --- the public access block


async def get_block(call: S3Call) -> web.StreamResponse:
    """GetPublicAccessBlock."""
    _, rights = await call.objects.rights.judging(call.bucket, fresh=True)
    if BLOCK not in rights:
        raise S3Error("NoSuchPublicAccessBlockConfiguration", BucketName=call.bucket)
    switches = (element(name, name in blocks(rights)) for name in SWITCHES)
    return xml_answer("PublicAccessBlockConfiguration", *switches)


async def put_block(call: S3Call) -> web.StreamResponse:
    """PutPublicAccessBlock. A switch that the request leaves out is turned off."""
    asked = await call.read_xml("PublicAccessBlockConfiguration")
    asked.only(*SWITCHES)
    given = {name: (asked.get(name) or "false").lower() for name in SWITCHES}
    if not set(given.values()) <= {"true", "false"}:
        raise malformed_xml("each switch is true or false")
    on = " ".join(name for name, value in given.items() if value == "true")
    await call.objects.rights.change(call.bucket, {BLOCK: on})
    return web.Response()


async def delete_block(call: S3Call) -> web.StreamResponse:
    """DeletePublicAccessBlock."""
    await call.objects.rights.change(call.bucket, {BLOCK: None})
    return web.Response(status=NO_CONTENT)
