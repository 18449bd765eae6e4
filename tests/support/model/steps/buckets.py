"""Steps that create, delete and hand over buckets, and change their settings."""

import json
from typing import Literal

from tests.support.model.reference import LOCK_DAYS, RULED, Bucket, Sender
from tests.support.model.run import Run, judge, need
from tests.support.model.steps import step

Switch = Literal["on", "off"]
AES256 = (
    b"<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
    b"</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
)


def _set(
    run: Run, bucket: Bucket, who: Sender, setting: str, value: dict | None, *, possible: bool = True
) -> bool:
    answer = run.api(who, "DELETE" if value is None else "PUT", f"/v1/buckets/{bucket.name}/{setting}", value)
    allowed = run.ref.allows(who, "manage", bucket) or (who is run.root and setting == "policy")
    return judge(answer, allowed and possible)


@step(buckets=5, tenants=3)
def create_bucket(run: Run, bucket_name: str, user: str, way: Literal["api", "s3"]):
    who, known = need(run.ref.senders.get(user)), run.ref.buckets.get(bucket_name)
    bucket = Bucket(bucket_name, who.user.tenant)
    need(not known or known.tenant != bucket.tenant)
    if way == "api":
        answer = run.api(who, "PUT", f"/v1/buckets/{bucket_name}", {"shards": 2})
    else:
        answer = run.s3(who, "PUT", f"/{bucket_name}")
    if judge(answer, not known and run.ref.allows(who, "manage", bucket)):
        run.ref.buckets[bucket_name] = bucket


@step(buckets=1)
def delete_bucket(run: Run, bucket: Bucket, who: Sender, way: Literal["api", "s3"]):
    answer = getattr(run, way)(
        who, "DELETE", f"/v1/buckets/{bucket.name}" if way == "api" else f"/{bucket.name}"
    )
    implied = [one.implied for versions in bucket.keys.values() for one in versions]
    is_empty = False if False in implied else None if None in implied else True
    if judge(answer, run.ref.allows(who, "manage", bucket) and is_empty):
        del run.ref.buckets[bucket.name]


@step(buckets=1, quotas=1, locks=1)
def empty_bucket(run: Run, bucket: Bucket):
    """Removes all versions that are not locked."""
    clerk = run.ref.clerks[bucket.tenant]
    if bucket.policy == "deny_delete":
        policy(run, bucket, clerk, "none")
    ran = run.cli(clerk, "rm", "-rfy", "--versions", bucket.name)
    for versions in bucket.keys.values():
        versions[:] = filter(run.ref.is_locked, versions)
    judge(ran, not bucket.versions())


@step(buckets=2)
def destroy_bucket(run: Run, bucket: Bucket):
    empty_bucket(run, bucket)
    delete_bucket(run, bucket, run.ref.clerks[bucket.tenant], "api")


@step(buckets=2, tenants=2)
def hand_over(run: Run, bucket: Bucket, tenant: str):
    need(bucket.tenant != run.ref.tenants[tenant])
    run.operate(
        "PATCH", f"/v1/buckets/{bucket.name}", {"tenant": tenant}, tenant=run.ref.tenant_name(bucket.tenant)
    )
    bucket.tenant = run.ref.tenants[tenant]


@step(versions=3, shares=1)
def versioning(run: Run, bucket: Bucket, who: Sender):
    """Enables it, or suspends it."""
    state = "suspended" if bucket.versioning == "enabled" else "enabled"
    if _set(run, bucket, who, "versioning", {"versioning": state}, possible=bucket.lock == "off"):
        bucket.versioning = state


@step(locks=2)
def lock_bucket(run: Run, bucket: Bucket, who: Sender, how: Literal["on", "default"]):
    value = {"mode": "compliance", "days": LOCK_DAYS} if how == "default" else {}
    if _set(run, bucket, who, "lock", value, possible=bucket.versioning == "enabled"):
        bucket.lock = how


@step(lifecycle=5)
def lifecycle(run: Run, bucket: Bucket, who: Sender, rule: Literal["expire", "expire_old", "none"]):
    value = None if rule == "none" else {"rules": [{"filter": {"prefix": RULED}, rule: {"days": 1}}]}
    if _set(run, bucket, who, "lifecycle", value):
        bucket.lifecycle = rule


@step(encryption=3)
def encrypt(run: Run, bucket: Bucket, who: Sender, way: Literal["api", "s3"]):
    if way == "api":
        answer = run.api(who, "PUT", f"/v1/buckets/{bucket.name}/encryption", {"encrypted": True})
    else:
        answer = run.s3(who, "PUT", f"/{bucket.name}", AES256, encryption="")
    if judge(answer, run.ref.allows(who, "manage", bucket)):
        bucket.encrypted = True


@step(encryption=2)
def compress(run: Run, bucket: Bucket, who: Sender, switch: Switch):
    _set(run, bucket, who, "compression", {"compressed": switch == "on"})


@step(quotas=5, rewinds=2)
def quota(run: Run, bucket: Bucket, of: Literal["bucket", "tenant"], objects: Literal["0", "3", "5"]):
    tenant, limits = run.ref.tenant_name(need(bucket.tenant)), {"limits": {"objects": int(objects)}}
    if of == "bucket":
        run.operate("PATCH", f"/v1/buckets/{bucket.name}", limits, tenant=tenant)
        bucket.quota = int(objects)
    else:
        run.operate("PATCH", f"/v1/tenants/{tenant}", limits)
        run.ref.tenant_quotas[bucket.tenant] = int(objects)


@step(quotas=1, rewinds=5)
def leave_room(run: Run, bucket: Bucket, objects: Literal["0", "1", "3", "4"]):
    """A quota just above what the bucket holds."""
    quota(run, bucket, "bucket", str(len(bucket.versions()) + int(objects)))


@step(policies=6, public=2)
def policy(
    run: Run,
    bucket: Bucket,
    who: Sender,
    kind: Literal["public", "guest_user", "deny_read", "deny_delete", "none"],
):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    statement["Resource"], principal = f"arn:aws:s3:::{bucket.name}/{RULED}*", None
    if kind == "guest_user":
        ben = need(run.ref.senders.get("ben")).user
        statement["Principal"] = {"AWS": f"arn:aws:iam::{run.ref.tenant_name(ben.tenant)}:user/ben"}
        principal = ben.tenant, ben.id
    elif kind.startswith("deny"):
        actions = "s3:GetObject*" if kind == "deny_read" else ["s3:DeleteObject", "s3:DeleteObjectVersion"]
        statement |= {
            "Effect": "Deny",
            "Action": actions,
            "Condition": {"StringNotEquals": {"aws:UserAgent": "clerk"}},
        }
    value = (
        None
        if kind == "none"
        else {"policy": json.dumps({"Version": "2012-10-17", "Statement": [statement]})}
    )
    if _set(run, bucket, who, "policy", value):
        bucket.policy, bucket.principal = kind, principal


@step(public=4)
def acl(run: Run, bucket: Bucket, key: str, who: Sender):
    """Makes an object public, or private again."""
    version = need(bucket.current(key))
    headers = {"x-amz-acl": "private" if version.public else "public-read"}
    answer = run.s3(who, "PUT", f"/{bucket.name}/{key}", headers=headers, acl="")
    if judge(answer, run.ref.allows(who, "label", bucket, key) and (None if who.grant else True)):
        version.public = not version.public


@step(public=2)
def block_public(run: Run, bucket: Bucket, who: Sender):
    value = None if bucket.blocks_public else {"ignore_public_acls": True, "restrict_public_buckets": True}
    if _set(run, bucket, who, "public-access-block", value):
        bucket.blocks_public = not bucket.blocks_public


@step(public=2)
def website(run: Run, bucket: Bucket, who: Sender):
    if _set(run, bucket, who, "website", None if bucket.website else {"index": "xenon", "error": "applebox"}):
        bucket.website = not bucket.website
