"""Versions: whether a bucket keeps them, and which one a request is about."""

from aiohttp import web

from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, bad_argument
from peer.gateway.s3.xml import element, malformed
from peer.objects.heads import NEVER, NULL, Head, place_in
from peer.services.bucketsettings.table import Versioning

VERSION_ID = "x-amz-version-id"
DELETE_MARKER = "x-amz-delete-marker"
_STATUS = {"enabled": "Enabled", "suspended": "Suspended"}


def answer(value: Versioning) -> web.Response:
    """GetBucketVersioning. The answer is empty if versioning was never set. Terraform expects the MfaDelete that it sent."""
    status = _STATUS.get(value.versioning)
    return xml_answer(
        "VersioningConfiguration", element("Status", status), element("MfaDelete", status and "Disabled")
    )


async def read(call: S3Call) -> Versioning:
    """PutBucketVersioning. MFA Delete is refused (NotImplemented)."""
    root = await call.read_xml("VersioningConfiguration")
    root.only("Status", "MfaDelete")
    mfa = root.get("MfaDelete") or "Disabled"
    if mfa == "Enabled":
        raise S3Error("NotImplemented", "Atoll does not implement MFA Delete.")
    if mfa != "Disabled":
        raise malformed("MfaDelete is Enabled or Disabled")
    status = root.get("Status") or ""
    if status not in _STATUS.values():
        raise S3Error("IllegalVersioningConfigurationException")
    return Versioning(status.lower())


def version_of(call: S3Call) -> str | None:
    """The version id in a request; None for the current version. Raises S3Error."""
    return checked_version(call.query["versionId"]) if "versionId" in call.query else None


def checked_version(version: str) -> str:
    """Return a version id from a client. Raises S3Error if it is malformed; the version need not exist."""
    if version != NULL and place_in(version) is None:
        raise bad_argument("versionId", version[:80], "Invalid version id specified")
    return version


async def version_header(
    call: S3Call, version: str, name: str = "", header: str = VERSION_ID
) -> dict[str, str]:
    """Return `header` with this version; {} if the bucket (`name`, by default the request's) was never versioned."""
    # Bypass the permit: the work is done, so a change of rights must neither refuse nor restart the request.
    bucket, _ = await call.context.gate.look(name or call.bucket, cached=True)
    return {header: version} if bucket.versioning != NEVER else {}


def new_version(head: Head) -> dict[str, str]:
    """The header with the version that a request created; none for a null version."""
    return {} if head.is_null else {VERSION_ID: head.version}
