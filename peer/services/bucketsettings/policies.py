"""What a new policy of a bucket has to pass. `peer.identity.access.policy` has the language."""

import json

from msgspec import Struct

from atoll.base.documents import located
from atoll.errors import Denied, Invalid, NotFound
from peer.base.words import counted
from peer.identity.access.gate import need_grantable
from peer.identity.access.layers import opened_by
from peer.identity.access.policy import Policy, check_actions, check_json, malformed, names_in
from peer.identity.access.rules import BLOCK_POLICY, blocks, owner_of, read_policy
from peer.services.bucketsettings.setting import Change, Parts


class BucketPolicy(Struct):
    """The bucket policy, which says what others may do in the bucket, and what nobody may."""

    policy: str
    """A policy in S3's JSON, as a string of up to 20 KiB. The text is returned as it was set."""


async def check(wanted: BucketPolicy, change: Change) -> tuple[str, str]:
    """Return the policy's text, and the ids of its principals as JSON. Under BlockPublicPolicy a public one is refused."""
    text, bucket = wanted.policy, change.bucket.name
    check_json(text)
    principals = json.dumps({name: await _id_of(change.parts, name) for name in sorted(names_in(text))})
    policy = checked(text, bucket, principals)
    await need_grantable(bucket, opened_by(policy, bucket))
    _, rights = await change.objects.rights.judging(bucket, cached=True)
    if policy.is_public and BLOCK_POLICY in blocks(rights):
        raise Denied("the policy is public, and the bucket's BlockPublicPolicy prevents such policies")
    return text, principals


def summary(new: BucketPolicy, bucket: str) -> str:
    """How much of the bucket is public. Folders are counted, not named (AUDIT-4)."""
    statements = checked(new.policy, bucket).statements
    public = [statement for statement in statements if statement.is_public]
    if not public:
        return f"set to {counted(len(statements), 'statement')}, without public access"
    paths = {glob.text.partition("/")[2] for statement in public for glob in statement.resources} - {""}
    if not paths or "*" in paths or any(statement.other_resources for statement in public):
        return "set, with public access"
    noun = "folder" if all(path.endswith("/*") for path in paths) else "path"
    return f"set, with public access to {counted(len(paths), noun)}"


def checked(text: str, bucket: str, principals: str | None = None, *, new: bool = True) -> Policy:
    """Return the policy, or raise Invalid. Without `principals`, every name counts as one."""
    policy = read_policy(text, bucket, principals or json.dumps({name: name for name in names_in(text)}))
    check_actions(text)
    for number, statement in enumerate(policy.statements, 1):
        with located(f"Statement {number}"):
            if new:  # NAMES-3
                statement.check_obeyed()
            statement.check_applies(bucket)
    return policy


async def _id_of(parts: Parts, name: str) -> str:
    """Return the id of a principal, which remains that of this tenant or user even if another one gets the name later.
    Any 64 letters and digits count as a canonical id, and are returned unchecked."""
    if len(name) == 64 and name.isalnum():
        return name
    account, _, path = name.removeprefix("arn:aws:iam::").partition(":")
    kind, _, user = path.partition("/")
    accounts, cluster = parts.accounts, parts.replica.epoch.cluster_id
    try:
        tenant = await accounts.tenants.find(account)
        if kind in ("", "root") and not user:
            return owner_of(cluster, tenant.id)
        found = await accounts.users.find(user)
        if kind == "user" and found.tenant == tenant.id:
            return f"{owner_of(cluster, tenant.id)}/{found.id.hex()}"
    except NotFound, Invalid, UnicodeEncodeError:  # JSON can hold half of a character, which no name has
        pass
    raise malformed(
        f"Invalid principal in policy: {name[:80]}; name one that exists, as arn:aws:iam::TENANT:user/NAME or TENANT"
    )
