"""Reads a bucket's rights, which `peer.objects.rights` stores as a map of strings."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from peer.identity.access.policy import Policy
from peer.objects import fields
from peer.objects.heads import Head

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


def acl_of(head: Head) -> str:
    """The ACL of an object: a key of CANNED; `private` if none or an unknown one is stored."""
    stored = fields.ACL.of(head.more)
    return stored if stored in CANNED else "private"
