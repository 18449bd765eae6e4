"""ACLs: who besides the owner may use a bucket or read an object. Atoll has the canned ACLs of S3. Grants to single
accounts need a bucket policy.

A bucket and every object in it belong to the bucket's tenant, whichever user uploads the object.
"""

import re
from collections.abc import Mapping

from aiohttp import web

from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, bad_argument
from peer.gateway.s3.subresources.versions import version_header, version_of
from peer.gateway.s3.xml import MAX_BYTES, Node, Xml, element, malformed, read
from peer.identity.access.rules import (
    BLOCK_ACLS,
    CANNED,
    ENFORCED,
    OWNER_ALONE,
    OWNERSHIP,
    SAME,
    SIGNED_ONLY,
    acl_of,
    blocks,
)
from peer.services.bucketsettings.table import ACL

HEADER = "x-amz-acl"
OWNERSHIP_HEADER = "x-amz-object-ownership"
OWNERSHIPS = ("BucketOwnerPreferred", "ObjectWriter", ENFORCED)
FOR_SERVICES = ("log-delivery-write", "aws-exec-read")
"""ACLs that grant access only to AWS services, and so count as private here."""
_INSTANCE = "http://www.w3.org/2001/XMLSchema-instance"
_CANONICAL = re.compile("[0-9a-f]{64}")
_GROUPS = "http://acs.amazonaws.com/groups/global/"
EVERYBODY, SIGNED = f"{_GROUPS}AllUsers", f"{_GROUPS}AuthenticatedUsers"


# --- parsing


def canned_acl(call: S3Call) -> str:
    """Return the canned ACL in `x-amz-acl`; "" if there is none or a private one (SAME included), which is not stored.
    Raises S3Error if the ACL is unknown, or if the bucket's object ownership or public access block forbids it.
    Under BucketOwnerEnforced a new object may name a private ACL, but `?acl` takes only OWNER_ALONE."""
    given = call.headers.get(HEADER)
    if given is None:
        return ""
    acl = "private" if given in FOR_SERVICES else SAME.get(given, given)
    if acl not in CANNED:
        raise bad_argument(HEADER, given[:80])
    if "acl" in call.query and given != OWNER_ALONE and call.permit.rights.get(OWNERSHIP) == ENFORCED:
        raise S3Error("AccessControlListNotSupported")
    return _allowed(call, acl)


def _allowed(call: S3Call, acl: str) -> str:
    """Return "" for `private`, else `acl`. Raises S3Error if the bucket forbids public ACLs."""
    if acl == "private":
        return ""
    _need_public_acls(call.permit.rights)
    call.permit.check_rights = _need_public_acls
    return acl


def _need_public_acls(rights: Mapping[str, str]) -> None:
    if rights.get(OWNERSHIP) == ENFORCED:
        raise S3Error("AccessControlListNotSupported")
    if BLOCK_ACLS in blocks(rights):
        raise S3Error(
            "AccessDenied", "The ACL is public, and the bucket's BlockPublicAcls prevents such ACLs."
        )


async def _requested_acl(call: S3Call) -> str:
    """Return the canned ACL in the headers or the XML; "" if private. Policies see an XML ACL as if it were the header."""
    if HEADER not in call.headers:
        root = await call.read_xml("AccessControlPolicy")
    elif call.request.body_exists and (text := await call.read_text(MAX_BYTES)):
        root = read(text.encode(), "AccessControlPolicy")
    else:
        return canned_acl(call)
    root.only("Owner", "AccessControlList")
    root.one("Owner")  # ignored, but not twice
    listed = root.one("AccessControlList")
    if listed is None:
        raise malformed("AccessControlPolicy lacks AccessControlList")
    listed.only("Grant")
    grants = {_parse_grant(grant) for grant in listed.all("Grant")}
    for acl in CANNED:
        if grants == {(_group(acl), permission) for permission in CANNED[acl]} | {
            (call.owner, "FULL_CONTROL")
        }:
            if HEADER in call.headers and (canned_acl(call) or "private") != acl:
                raise S3Error("InvalidRequest", f"{HEADER} and the body name different ACLs; send only one.")
            await call.authorize_storing(acl=acl)
            return _allowed(call, acl)
    raise S3Error(
        "NotImplemented", "Atoll implements only canned ACLs; use a bucket policy for other grants."
    )


def _parse_grant(grant: Node) -> tuple[str | None, str | None]:
    """Return a Grant's grantee (canonical id or group URI) and permission. E-mail addresses are refused."""
    grant.only("Grantee", "Permission")
    grantee = grant.one("Grantee")
    if grantee is None:
        return None, grant.get("Permission")
    grantee.only("ID", "URI", "EmailAddress")
    if grantee.get("EmailAddress") is not None:
        raise S3Error("UnresolvableGrantByEmailAddress")
    identity = grantee.get("ID")
    if identity is not None and not _CANONICAL.fullmatch(identity):
        raise bad_argument("CanonicalUser/ID", identity[:80], "Invalid id")
    return identity or grantee.get("URI"), grant.get("Permission")


# --- responses


def _group(acl: str) -> str:
    """The URI of the group to which a canned ACL gives its permissions."""
    return SIGNED if acl == SIGNED_ONLY else EVERYBODY


async def _acl_answer(call: S3Call, acl: str) -> web.Response:
    """List the grants of a canned ACL. Unlike other responses, this has the owner's DisplayName, which clients show."""
    tenant = None
    if call.permit.bucket is not None:
        tenant = await call.context.accounts.tenants.fresh.get(call.permit.bucket.tenant)
    owner = element("ID", call.owner), element("DisplayName", "" if tenant is None else tenant.name)
    grants = [_grant_element("Group", element("URI", _group(acl)), permission) for permission in CANNED[acl]]
    grants.append(_grant_element("CanonicalUser", Xml("".join(owner)), "FULL_CONTROL"))
    return xml_answer("AccessControlPolicy", element("Owner", *owner), element("AccessControlList", *grants))


def _grant_element(kind: str, grantee: Xml, permission: str) -> Xml:
    attributes = {"xmlns:xsi": _INSTANCE, "xsi:type": kind}
    return element(
        "Grant", element("Grantee", grantee, attributes=attributes), element("Permission", permission)
    )


# --- operations


async def get(call: S3Call) -> web.StreamResponse:
    """GetBucketAcl."""
    return await _acl_answer(call, await ACL.read(call.objects, call.bucket) or "private")


async def put(call: S3Call) -> web.StreamResponse:
    """PutBucketAcl, only for grants that equal a canned ACL."""
    await ACL.change(call.objects, call.context, call.bucket, await _requested_acl(call) or None)
    return web.Response()


async def get_of_object(call: S3Call) -> web.StreamResponse:
    """GetObjectAcl."""
    found = await call.objects.find(call.bucket, call.key, inline=False, version=version_of(call))
    answer = await _acl_answer(call, acl_of(found.head))
    answer.headers.update(await version_header(call, found.head.version))
    return answer


async def put_of_object(call: S3Call) -> web.StreamResponse:
    """PutObjectAcl, only for grants that equal a canned ACL."""
    acl = await _requested_acl(call)
    head = await call.objects.set_acl(call.bucket, call.key, acl, version_of(call))
    return web.Response(headers=await version_header(call, head.version))


def answer_ownership(ownership: str) -> web.Response:
    """GetBucketOwnershipControls."""
    return xml_answer("OwnershipControls", element("Rule", element("ObjectOwnership", ownership)))


async def read_ownership(call: S3Call) -> str:
    """PutBucketOwnershipControls."""
    root = await call.read_xml("OwnershipControls")
    root.only("Rule")
    if (rule := root.one("Rule")) is not None:
        rule.only("ObjectOwnership")
    return checked_ownership(None if rule is None else rule.get("ObjectOwnership"))


def checked_ownership(name: str | None) -> str:
    if name not in OWNERSHIPS:
        raise malformed(f"ObjectOwnership is one of {', '.join(OWNERSHIPS)}")
    return name
