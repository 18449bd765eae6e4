"""Reads, compares and writes each bucket setting. `setup` decides the order."""

import json
import re
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any, NamedTuple
from xml.etree import ElementTree

from atoll.base.documents import as_list
from atoll.errors import Invalid
from tools.importing.descriptions import CANNED, canned, grants_in
from tools.importing.marks import TAG
from tools.importing.places import Json, Place

Parts = list[Any]
"""The value of a setting: its rules, statements, tags, switches or grants; [] if it is not set."""


class Setting(NamedTuple):
    name: str
    operation: str
    """The name of boto3's operations, after get_ and put_."""
    parts: Callable[[Json], Parts]
    arguments: Callable[[Parts], Json]
    remover: str = ""
    """The operation that deletes the setting. If there is none, an empty value is written."""
    normal: Callable[[Any], Any] = lambda part: part
    """Maps equivalent parts to the same form."""

    def form(self, parts: Parts) -> list[str]:
        """The normal form of a value, by which values are compared."""
        return sorted({json.dumps(_sorted(self.normal(part)), sort_keys=True) for part in parts})

    def read(self, place: Place, bucket: str) -> tuple[Parts, Json]:
        """Return the value and the raw response."""
        try:
            answer = place.find(f"get_{self.operation}", bucket)
        except Invalid as error:
            if self is not SSE_C or error.status != 400:  # some stores answer unknown operations with 400
                raise
            answer = {}
        return (sorted(grants_in(answer, place)) if self is ACL else self.parts(answer)), answer


def _sorted(value: Any) -> Any:
    """The value with its lists sorted, its times as numbers, and without empty members."""
    if isinstance(value, dict):
        inner = {name: _sorted(item) for name, item in value.items()}
        return {name: item for name, item in inner.items() if item not in ([], {})}
    if isinstance(value, list):
        return sorted(map(_sorted, value), key=lambda item: json.dumps(item, sort_keys=True))
    return value.timestamp() if isinstance(value, datetime) else value


def _without(part: Json, *names: str) -> Json:
    return {name: value for name, value in part.items() if name not in names}


# --- lifecycle

_FILTER = {"Filter", "And", "Prefix", "Tag", "Key", "Value", "ObjectSizeGreaterThan", "ObjectSizeLessThan"}
_ACTIONS = {
    "Expiration": {"Days", "Date", "ExpiredObjectDeleteMarker"},
    "NoncurrentVersionExpiration": {"NoncurrentDays", "NewerNoncurrentVersions"},
    "AbortIncompleteMultipartUpload": {"DaysAfterInitiation"},
}


def _conditions(rule: Json) -> Json:
    """All conditions of a lifecycle rule that are not empty, as the members of And."""
    given = rule.get("Filter", {})
    conditions = _without(given, "And") | given.get("And", {})
    conditions["Prefix"] = conditions.get("Prefix") or given.get("Prefix") or rule.get("Prefix")
    conditions["Tags"] = conditions.get("Tags", []) + ([conditions.pop("Tag")] if "Tag" in conditions else [])
    return {name: value for name, value in conditions.items() if value not in (None, "", [])}


def _normal_rule(rule: Json) -> Json:
    """A lifecycle rule without its id, which Atoll makes up if it is missing, and with a flat filter."""
    parts = {"Filter": _conditions(rule)} | {name: rule.get(name, {}) for name in _ACTIONS}
    kept = {name: {field: item for field, item in part.items() if item} for name, part in parts.items()}
    return _without(rule, "ID", "Prefix") | kept


def usable_rules(rules: Parts, answer: Json, report: Callable[[str], None]) -> Parts:
    """The lifecycle rules without the actions that Atoll lacks. A rule with an unknown condition is left out, because
    it would expire more without it."""
    usable = []
    elements = (
        [node for node in ElementTree.fromstring(answer["Xml"]) if _tag(node) == "Rule"] if rules else []
    )
    for number, (rule, element) in enumerate(zip(rules, elements, strict=True), 1):
        name = f"rule {rule.get('ID') or number}"
        conditions = {_tag(node) for part in element if _tag(part) == "Filter" for node in part.iter()}
        if unknown := conditions - _FILTER:
            report(f"{name}: Atoll does not have the condition {min(unknown)}")
            continue
        for action in _unknown_actions(element):
            report(f"{action} of {name}: Atoll does not have it")
        actions = {action: rule[action] for action in _ACTIONS if any(rule.get(action, {}).values())}
        if actions:
            names = {field: rule[field] for field in ("ID", "Status") if field in rule}
            usable.append(names | _scope(rule) | actions)
    return usable


def _scope(rule: Json) -> Json:
    """A rule's conditions in a form that S3 takes. Ceph returns a prefix beside And, where it belongs inside."""
    prefix = {"Prefix": rule["Prefix"]} if "Prefix" in rule else {}
    given = rule.get("Filter", {})
    if len(prefix) + len(given) > 1:
        return {"Filter": {"And": _conditions(rule)}}
    return prefix or {"Filter": given}


def _unknown_actions(rule: ElementTree.Element) -> Iterator[str]:
    for part in rule:
        if _tag(part) in _ACTIONS:
            yield from (
                _tag(node) for node in part if _tag(node) not in _ACTIONS[_tag(part)] and _has_value(node)
            )
        elif _tag(part) not in ("ID", "Status", "Filter", "Prefix") and _has_value(part):
            yield _tag(part)


def _has_value(element: ElementTree.Element) -> bool:
    return "".join(element.itertext()).strip() not in ("", "false")


def _tag(element: ElementTree.Element) -> str:
    return element.tag.rpartition("}")[2]


def versioning_extras(answer: Json) -> list[str]:
    """What a response to GetBucketVersioning sets besides the status, such as MinIO's ExcludedPrefixes."""
    elements = ElementTree.fromstring(answer["Xml"]) if answer.get("Xml") else ()
    return sorted(
        {_tag(node) for node in elements if _has_value(node) and node.text != "Disabled"} - {"Status"}
    )


# --- policies


def _statements(answer: Json) -> Parts:
    try:
        statements = as_list(json.loads(answer.get("Policy") or "{}").get("Statement") or [])
        for statement in statements:
            _normal_statement(statement)
    except ValueError, AttributeError:
        raise Invalid("it is no policy of S3") from None
    return statements


def _normal_statement(statement: Json) -> Json:
    """A statement with lists for single values, and `*` as the principal if that means everybody."""
    normal: Json = {name: as_list(value) for name, value in _without(statement, "Sid", "Condition").items()}
    normal["Condition"] = {
        operator: {key: as_list(values) for key, values in keys.items()}
        for operator, keys in statement.get("Condition", {}).items()
    }
    return normal | ({"Principal": "*"} if is_for_everybody(statement) else {})


def is_for_everybody(statement: Json) -> bool:
    return statement.get("Principal") in ("*", {"AWS": "*"}, {"AWS": ["*"]})


def denies(statement: Json) -> bool:
    return statement.get("Effect") != "Allow"


def exempting(statement: Json, tenant: str) -> Json:
    """Exempt the tenant with this canonical id from a Deny for everybody. Other statements are unchanged."""
    if not denies(statement) or not is_for_everybody(statement):
        return statement
    return _without(statement, "Principal") | {"NotPrincipal": {"CanonicalUser": tenant}}


def renamed(statements: Parts, bucket: str, into: str) -> Parts:
    """Replace `bucket` by `into` in ARNs, but not in those of buckets whose names merely start with `bucket`."""
    pattern = rf'"arn:aws:s3:::{re.escape(bucket)}(?![\w.-])'
    result: Parts = json.loads(re.sub(pattern, lambda _: f'"arn:aws:s3:::{into}', json.dumps(statements)))
    return result


def _policy(statements: Parts) -> Json:
    document = {"Version": "2012-10-17", "Statement": statements}
    return {"Policy": json.dumps(document, separators=(",", ":"), ensure_ascii=False)}


# --- the table

DENYING_FLAGS = ("IgnorePublicAcls", "RestrictPublicBuckets")
"""The public access block flags that deny requests. The other two only reject new policies and ACLs."""
ENFORCED = {"ObjectOwnership": "BucketOwnerEnforced"}
_WEBSITE_FIELDS = ("IndexDocument", "ErrorDocument", "RedirectAllRequestsTo", "RoutingRules")

POLICY = Setting("policy", "bucket_policy", _statements, _policy, "delete_bucket_policy", _normal_statement)
BLOCK = Setting(
    "block",
    "public_access_block",
    lambda answer: [name for name, on in answer.get("PublicAccessBlockConfiguration", {}).items() if on],
    lambda parts: {"PublicAccessBlockConfiguration": dict.fromkeys(parts, True)},
    "delete_public_access_block",
)
OWNERSHIP = Setting(
    "ownership",
    "bucket_ownership_controls",
    # SeaweedFS answers with an empty rule if there is none.
    lambda answer: [
        rule for rule in answer.get("OwnershipControls", {}).get("Rules", ()) if any(rule.values())
    ],
    lambda parts: {"OwnershipControls": {"Rules": parts}},
    "delete_bucket_ownership_controls",
)
ACL = Setting("acl", "bucket_acl", lambda _: [], lambda parts: {"ACL": canned(frozenset(parts))})
LIFECYCLE = Setting(
    "lifecycle",
    "bucket_lifecycle_configuration",
    lambda answer: answer.get("Rules", []),
    lambda parts: {"LifecycleConfiguration": {"Rules": parts}},
    "delete_bucket_lifecycle",
    _normal_rule,
)
CORS = Setting(
    "cors",
    "bucket_cors",
    lambda answer: answer.get("CORSRules", []),
    lambda parts: {"CORSConfiguration": {"CORSRules": parts}},
    "delete_bucket_cors",
)
WEBSITE = Setting(
    "website",
    "bucket_website",
    lambda answer: [
        site for site in [{name: answer[name] for name in _WEBSITE_FIELDS if answer.get(name)}] if site
    ],
    lambda parts: {"WebsiteConfiguration": parts[0]},
    "delete_bucket_website",
    lambda site: site | {"RoutingRules": dict(enumerate(site.get("RoutingRules", ())))},  # order matters
)
TAGS = Setting(
    "tags",
    "bucket_tagging",
    lambda answer: [tag for tag in answer.get("TagSet", ()) if not tag["Key"].startswith(TAG)],
    lambda parts: {"Tagging": {"TagSet": parts}},
    "delete_bucket_tagging",
)
RETENTION = Setting(
    "retention",
    "object_lock_configuration",
    lambda answer: [rule for rule in [answer.get("ObjectLockConfiguration", {}).get("Rule")] if rule],
    lambda parts: {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"} | dict(zip(["Rule"], parts, strict=False))},
)  # fmt: skip
SSE_C = Setting(
    "sse-c",
    "bucket_encryption",
    lambda answer: [
        kind for kind in _encryption_field(answer, "BlockedEncryptionTypes").get("EncryptionType", ()) if kind == "SSE-C"
    ],
    lambda parts: {"ServerSideEncryptionConfiguration": {"Rules": [{"BlockedEncryptionTypes": {"EncryptionType": parts}}]}},
    "delete_bucket_encryption",
)  # fmt: skip
TITLES = {
    "block": "public access block",
    "ownership": "object ownership",
    "retention": "default retention",
    "sse-c": "block of SSE-C",
}


def _encryption_field(answer: Json, name: str) -> Json:
    """A member of the rule in a response to GetBucketEncryption; {} if it has none."""
    rules = answer.get("ServerSideEncryptionConfiguration", {}).get("Rules", ())
    return next((rule[name] for rule in rules if name in rule), {})


def usable_grants(grants: Parts) -> Parts:
    """Reduce the grants of a bucket ACL to those that a canned ACL can express."""
    return sorted(CANNED[canned(frozenset(grants))])


OTHERS = {
    "notifications": "get_bucket_notification_configuration",
    "encryption": "get_bucket_encryption",
    "replication": "get_bucket_replication",
    "logging": "get_bucket_logging",
    "requester pays": "get_bucket_request_payment",
    "acceleration": "get_bucket_accelerate_configuration",
    "inventories": "list_bucket_inventory_configurations",
    "analytics": "list_bucket_analytics_configurations",
    "metrics": "list_bucket_metrics_configurations",
    "intelligent tiering": "list_bucket_intelligent_tiering_configurations",
}
"""Settings that an import never sets, with the operations that read them."""
REMEDIES = {
    "notifications": "`atoll bucket notify {}` sets them",
    "encryption": "`atoll bucket set {} --encrypt` switches it on",
}


def is_set(answer: Json) -> bool:
    """Whether the response to one of OTHERS sets anything."""
    if "ServerSideEncryptionConfiguration" in answer:  # it may only block SSE-C
        return bool(_encryption_field(answer, "ApplyServerSideEncryptionByDefault"))
    if "ReplicationConfiguration" in answer:  # boto3 makes one of any answer with status 200
        return bool(answer["ReplicationConfiguration"].get("Rules"))
    fields = _without(answer, "ResponseMetadata", "IsTruncated", "RequestCharged")
    return any(value not in ([], "", None, "BucketOwner", "Suspended") for value in fields.values())
