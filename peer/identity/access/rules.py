"""Reads a bucket's rights, which `peer.objects.rights` stores as a map of strings."""

import hashlib
import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from peer.identity.access.actions import Action, Needs
from peer.identity.access.policy import ALLOW, Policy
from peer.objects import fields
from peer.objects.callers import Caller
from peer.objects.heads import ACL, Head

POLICY, PRINCIPALS, BLOCK, OWNERSHIP = "policy", "principals", "block", "ownership"
"""The entries of a bucket's rights, besides ACL: the policy as it was set; the principals in it, as JSON (name -> id);
the switches of its public access block that are on; its object ownership."""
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
"""ACL -> permissions for everybody except the owner."""
SIGNED_ONLY: Final = "authenticated-read"
OWNER_ALONE: Final = "bucket-owner-full-control"
SAME: Final = {OWNER_ALONE: "private", "bucket-owner-read": "private"}
"""ACLs that change nothing, because objects belong to the owner of the bucket."""


def _policy_names(*needs: Needs) -> frozenset[str]:
    actions = [action for action in Action if action.has_rules and action.rule.needs in needs]
    return frozenset(action.policy_name(version) for action in actions for version in (None, ""))


_READING: Final = _policy_names(Needs.READ_KEY, Needs.READ_PREFIX, Needs.READ_ALL)
_WRITING: Final = _policy_names(Needs.WRITE_KEY, Needs.PUBLISH_KEY, Needs.UNLOCK_KEY)


@lru_cache(1000)
def owner_of(cluster_id: str, tenant: bytes) -> str:
    """The canonical id of a tenant: 64 hex digits, the same on every peer."""
    return hashlib.sha256(f"{tenant.hex() or 'root'} of {cluster_id}".encode()).hexdigest()


@lru_cache(1000)
def read_policy(text: str, bucket: str, principals: str) -> Policy:
    """`principals`: the mapping for `Policy.parse`, as JSON."""
    return Policy.parse(text, bucket, json.loads(principals))


def policy_in(rights: Mapping[str, str], bucket: str) -> Policy | None:
    return read_policy(rights[POLICY], bucket, rights.get(PRINCIPALS, "{}")) if POLICY in rights else None


def blocks(rights: Mapping[str, str]) -> frozenset[str]:
    """The switches of the bucket's public access block that are on."""
    return frozenset(rights.get(BLOCK, "").split())


def obeys_acls(rights: Mapping[str, str]) -> bool:
    return IGNORE_ACLS not in blocks(rights) and rights.get(OWNERSHIP) != ENFORCED


def may_admit(rights: Mapping[str, str], bucket: str, sender: frozenset[str], *, write: bool) -> bool:
    """Whether the bucket's ACL or policy could let a sender of another tenant read, or write. Resources, conditions,
    Deny statements and the ACLs of objects are ignored. `sender` is as in `RequestedAction`."""
    if obeys_acls(rights) and ("WRITE" if write else "READ") in CANNED[rights.get(ACL, "private")]:
        return True
    policy = policy_in(rights, bucket)
    names = _WRITING if write else _READING
    return policy is not None and any(
        statement.effect == ALLOW and statement.is_about(sender) and any(map(statement.names, names))
        for statement in policy.statements
    )


def principal_ids(cluster_id: str, caller: Caller) -> frozenset[str]:
    """The ids by which a bucket's policy may name a signed request's sender."""
    tenant = owner_of(cluster_id, caller.tenant)
    return frozenset((tenant, f"{tenant}/{caller.user.hex()}"))


def acl_of(head: Head) -> str:
    """The ACL of an object: a key of CANNED; `private` if none or an unknown one is stored."""
    stored = fields.ACL.of(head.more)
    return stored if stored in CANNED else "private"
