"""Copies a bucket's settings from the source, as far as Atoll supports them."""

from __future__ import annotations

import re
from typing import NamedTuple

from peer.errors import AtollError
from tools.importing.places import Json, Place
from tools.importing.plan import count, is_there


class Setting(NamedTuple):
    """A setting: the field of the response that has its value, and the argument that sets it."""

    name: str
    """The name in boto3's operations, after get_bucket_ and put_bucket_."""
    field: str
    argument: str = ""
    """The argument that wraps the field; "" if the field itself is the argument."""


SETTINGS = (
    Setting("lifecycle_configuration", "Rules", "LifecycleConfiguration"),
    Setting("cors", "CORSRules", "CORSConfiguration"),
    Setting("tagging", "TagSet", "Tagging"),
    Setting("policy", "Policy"),
)


class Prepared(NamedTuple):
    """How a bucket is copied."""

    versions: bool
    """Copy old versions and delete markers, too."""
    locks: bool
    """Copy retention and legal holds, too."""
    left: list[str]
    """What cannot be copied, with the reasons."""


def prepare(source: Place, target: Place, bucket: str, into: str, *, versions: bool | None) -> Prepared:
    """Create the target bucket `into` if it is missing. Returns whether old versions and locks are to be copied, and
    which of them the target bucket cannot keep.

    `versions`: whether to copy old versions; None: if the source has ever kept them. If they are to be copied, a new
    bucket gets object lock if the source has it, and a new or empty unversioned bucket gets versioning. Raises
    AtollError.
    """
    kept = _asked(source, "get_bucket_versioning", bucket).get("Status")
    versions = bool(kept) if versions is None else versions
    locks = _asked(source, "get_object_lock_configuration", bucket).get("ObjectLockConfiguration")
    exists = is_there(target, into)
    if not exists:
        target.ask("create_bucket", Bucket=into, ObjectLockEnabledForBucket=versions and locks is not None)
    left = []
    if versions and not _asked(target, "get_bucket_versioning", into).get("Status"):
        if exists and count(target, into, "").objects:
            left.append(
                f"old versions: {into} keeps none; `atoll bucket versioning {into} --enable` changes that"
            )
            versions = False
        else:  # the bucket is new, or an interrupted run created it
            status = {"Status": "Enabled"}
            target.ask("put_bucket_versioning", Bucket=into, VersioningConfiguration=status)
    if locks is None or "ObjectLockConfiguration" in _asked(target, "get_object_lock_configuration", into):
        return Prepared(versions, locks is not None, left)
    left.append(f"retention and legal holds: {into} has no object lock")
    return Prepared(versions, False, left)


def take_retention(source: Place, target: Place, bucket: str, into: str) -> list[str]:
    """Set the source's default retention at the target, unless the target has one. Call it after the objects are copied:
    the default would lock those that have no retention at the source. Returns what could not be copied, with the reasons."""
    try:
        wanted = _asked(source, "get_object_lock_configuration", bucket).get("ObjectLockConfiguration", {})
        known = _asked(target, "get_object_lock_configuration", into).get("ObjectLockConfiguration", {})
        if "Rule" in wanted and "Rule" not in known:
            target.ask("put_object_lock_configuration", Bucket=into, ObjectLockConfiguration=wanted)
    except AtollError as error:
        return [f"default retention: {error}"]
    return []


def take_settings(source: Place, target: Place, bucket: str, into: str) -> list[str]:
    """Copy the bucket's lifecycle rules, CORS rules, tags and policy, each only if the target has none. The policy is
    rewritten to name `into`. Returns what was not copied: settings that failed, with the reasons, and ACL grants."""
    left = _granted(source, bucket)
    for name, field, argument in SETTINGS:
        try:
            value = _asked(source, f"get_bucket_{name}", bucket).get(field)
            if not value or _asked(target, f"get_bucket_{name}", into).get(field):
                continue
            if name == "policy":
                value = _renamed(value, bucket, into)
            asked: Json = {argument: {field: value}} if argument else {field: value}
            target.ask(f"put_bucket_{name}", Bucket=into, **asked)
        except AtollError as error:
            left.append(f"{name.replace('_', ' ')}: {error}")
    return left


def _renamed(policy: str, bucket: str, into: str) -> str:
    """The policy's JSON with `into` in each ARN of `bucket`. ARNs of buckets whose names only begin with `bucket` stay."""
    return re.sub(rf'"arn:aws:s3:::{re.escape(bucket)}(?![\w.-])', lambda _: f'"arn:aws:s3:::{into}', policy)


def _granted(source: Place, bucket: str) -> list[str]:
    """The grants in the bucket's ACL to others than its owner, for the report: ACLs are not copied. If the ACL cannot
    be read, the only entry is that error."""
    try:
        acl = _asked(source, "get_bucket_acl", bucket)
    except AtollError as error:
        return [f"acl: {error}"]
    others = {
        f"{one['Permission']} for {who}"
        for one in acl.get("Grants", ())
        if (who := _grantee(one["Grantee"])) not in ("", acl.get("Owner", {}).get("ID"))
    }
    return [f"acl: {access}" for access in sorted(others)]


def _grantee(grantee: Json) -> str:
    """A user's id or e-mail address, or the name of a group such as AllUsers."""
    return str(grantee.get("ID") or grantee.get("EmailAddress") or grantee.get("URI", "").rpartition("/")[2])


def _asked(source: Place, operation: str, bucket: str) -> Json:
    """Read a bucket's setting with `operation`; `source` may be either store. Returns {} if the bucket has no such
    setting or the store does not support the operation. Raises AtollError, also if the bucket is missing."""
    try:
        answer: Json = source.ask(operation, Bucket=bucket)
    except AtollError as error:
        if error.code == "NoSuchBucket" or (
            error.status != 404 and error.code not in ("NotImplemented", "MethodNotAllowed")
        ):
            raise
        return {}
    return answer
