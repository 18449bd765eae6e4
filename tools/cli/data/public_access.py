"""The one statement by which `--public`, `--publish` and `public` in a file open a bucket. Pure functions.

A *place* is what the user typed: "" for all objects, `site/` for a folder, `site*` for a prefix, or one object's name.
Policies are given and returned as the setting, {"policy": TEXT}, or None if the bucket has none.
"""

import json

from atoll.base.documents import as_list
from atoll.client.model import BucketInfo
from tools.cli.data.aws_forms import Json

VERSION = "2012-10-17"
ACLS_STAY = "objects with a public ACL stay public; to close those too"


def public_statement(bucket: str, place: str) -> Json:
    pattern = f"{place}*" if not place or place.endswith("/") else place
    return {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/{pattern}",
    }


def statements_of(policy: Json | None, effect: str | None = None) -> list[Json]:
    return [item for item in as_list(_document(policy)["Statement"]) if effect in (None, item["Effect"])]


def with_statements(policy: Json | None, statements: list[Json]) -> Json | None:
    document = {**_document(policy), "Statement": statements}
    return {"policy": json.dumps(document, separators=(",", ":"))} if statements else None


def with_public(policy: Json | None, bucket: str, place: str) -> Json | None:
    """The policy that opens only `place`. Its Deny statements stay."""
    if statements_of(policy, "Allow") == [public_statement(bucket, place)]:
        return policy
    return with_statements(policy, [*statements_of(policy, "Deny"), public_statement(bucket, place)])


def unpublished(policy: Json | None, bucket: str) -> Json | None:
    """The policy without the statement of `--publish`; `policy` itself if it has none."""
    others = [item for item in statements_of(policy) if item != public_statement(bucket, "")]
    return policy if others == statements_of(policy) else with_statements(policy, others)


def public_place(policy: Json | None, bucket: str) -> str | None:
    """The place for which `with_public` makes exactly this policy, if there is one."""
    allows = statements_of(policy, "Allow")
    pattern = str(allows[0].get("Resource")).partition("/")[2] if allows else ""
    places = (pattern.removesuffix("*"), pattern)
    return next((place for place in places if allows == [public_statement(bucket, place)]), None)


def block_to_close(bucket: BucketInfo, block: Json | None) -> list[str]:
    """The switches that the public access block needs so that ACLs open nothing, with those that are on already. [] if
    ACLs have no effect."""
    switches = [name for name, is_on in (block or {}).items() if is_on]
    if "ignore_public_acls" in switches or bucket.ownership == "BucketOwnerEnforced":
        return []
    return [*switches, "ignore_public_acls"]


def _document(policy: Json | None) -> Json:
    if not policy:
        return {"Version": VERSION, "Statement": []}
    document: Json = json.loads(policy["policy"].removeprefix("\ufeff"))
    return document
