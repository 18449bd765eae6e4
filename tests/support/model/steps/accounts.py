"""Steps that change users, groups, keys and tenants. What is deleted comes back as a namesake."""

import re
from typing import Literal

from tests.support.model import sight
from tests.support.model.reference import USERS, Bucket, Grant, Sender, new_id
from tests.support.model.run import Run, judge, need
from tests.support.model.steps import step
from tests.support.model.steps.buckets import destroy_bucket


def _change(run: Run, user: str, **fields):
    run.operate("PATCH", f"/v1/users/{user}", fields | {"confined": False})
    return run.ref.senders[user].user


def _end_shares_with(run: Run, recipient: int) -> None:
    for share in run.ref.shares:
        share.revoked |= share.to == recipient


def _delete_user(run: Run, name: str) -> None:
    user = run.ref.senders[name].user
    run.operate("DELETE", f"/v1/users/{name}")
    user.enabled = False
    run.ref.retire(name)
    _end_shares_with(run, user.id)


def _delete_group(run: Run, tenant: str) -> None:
    if group := run.ref.groups.pop(run.ref.tenants[tenant], None):
        for name in [name for name in USERS if run.ref.senders[name].user.group == group]:
            _change(run, name, groups=[]).group = None
        run.operate("DELETE", "/v1/groups/kids", tenant=tenant)
        _end_shares_with(run, group)


@step(users=3)
def replace_user(run: Run, user: str, tenant: str):
    _delete_user(run, user)
    run.create_user(user, tenant)


@step(users=4)
def switch_user(run: Run, user: str):
    """Disables her, or enables her again."""
    enabled = not run.ref.senders[user].user.enabled
    _change(run, user, state="active" if enabled else "disabled").enabled = enabled


@step(users=2, tenants=2)
def move_user(run: Run, user: str, tenant: str):
    moved = _change(run, user, tenant=tenant, policies=[], groups=[])
    moved.tenant, moved.policy, moved.group = run.ref.tenants[tenant], "none", None


@step(policies=3)
def restrict_user(run: Run, user: str, policy: Literal["readonly", "undeleting", "none"]):
    _change(run, user, policies=[] if policy == "none" else [policy]).policy = policy


@step(users=2, shares=1)
def join_group(run: Run, user: str):
    """She joins her tenant's group, or leaves it."""
    member, groups = run.ref.senders[user].user, run.ref.groups
    if member.tenant not in groups:
        run.operate(
            "PUT", "/v1/groups/kids", {"policies": ["readwrite"]}, tenant=run.ref.tenant_name(member.tenant)
        )
        groups[member.tenant] = new_id()
    _change(run, user, groups=[] if member.group else ["kids"])
    member.group = None if member.group else groups[member.tenant]


@step(users=1)
def delete_group(run: Run, tenant: str):
    need(run.ref.groups.get(run.ref.tenants[tenant]))
    _delete_group(run, tenant)


@step(keys=5)
def limit_key(run: Run, bucket: Bucket, folder: str, user: str, right: Literal["write", "read"]):
    sender = run.ref.senders[user]
    need(run.ref.works(sender) and sender.user.tenant == bucket.tenant)
    grant = Grant(bucket.name, folder, right == "write")
    credentials = run.new_key(
        user, grants=[{"bucket": bucket.name, "prefix": folder, "read": True, "write": grant.write}]
    )
    run.ref.senders["limited"] = Sender(sender.user, credentials, grant)


@step(keys=2)
def replace_key(run: Run, user: str):
    sender = run.ref.senders[user]
    need(run.ref.works(sender))
    run.operate("DELETE", f"/v1/keys/{sender.credentials[0]}")
    for share in run.ref.shares:
        share.revoked |= share.made_with == sender.credentials
    run.ref.retire(user)
    run.ref.senders[user] = Sender(sender.user, run.new_key(user))


@step(keys=3)
def temporary_key(run: Run, of: Literal["ann", "ben", "limited"]):
    parent = need(run.ref.senders.get(of))
    form = {"content-type": "application/x-www-form-urlencoded"}
    body = b"Action=AssumeRole&Version=2011-06-15&RoleArn=arn:aws:iam::0:role/any&RoleSessionName=model"
    if judge(answer := run.s3(parent, "POST", "/", body, form), run.ref.works(parent)):
        names = "AccessKeyId", "SecretAccessKey", "SessionToken"
        credentials = tuple(re.search(f"<{name}>(.*?)<", answer.body.decode())[1] for name in names)
        run.ref.senders["temporary"] = Sender(
            parent.user, credentials, parent.grant, parent=parent, day=run.ref.day
        )


@step(tenants=1)
def pause_tenant(run: Run, tenant: str):
    """Only within this step, because it stops the tenant's clerk, too."""
    run.operate("PATCH", f"/v1/tenants/{tenant}", {"state": "disabled"})
    run.last_pause = len(run.states)
    run.ref.disabled_tenants = {run.ref.tenants[tenant]}
    sight.check(run, [sight.api_objects, sight.s3_objects])
    run.operate("PATCH", f"/v1/tenants/{tenant}", {"state": "active"})
    run.ref.disabled_tenants = set()


@step(tenants=1)
def replace_tenant(run: Run, tenant: str):
    ref, id = run.ref, run.ref.tenants[tenant]
    buckets = [one for one in ref.buckets.values() if one.tenant == id]
    need(not any(ref.is_locked(version) for one in buckets for _, version in one.versions()))
    for bucket in buckets:
        destroy_bucket(run, bucket)
    _delete_group(run, tenant)
    members = [name for name in USERS if ref.senders[name].user.tenant == id]
    for name in members:
        _delete_user(run, name)
    run.operate("DELETE", f"/v1/users/clerk-{tenant}")
    run.operate("DELETE", "/v1/policies/undeleting", tenant=tenant)
    run.operate("DELETE", f"/v1/tenants/{tenant}")
    run.create_tenant(tenant)
    for name in members:
        run.create_user(name, tenant)
