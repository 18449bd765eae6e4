"""Rewrites a policy of MinIO so that it means in Atoll what it meant there.

The language is the same, but MinIO evaluates it differently. It checks other actions (MINIO_ACTION), and it matches the
resource of a bucket request as `BUCKET/`, so that `BUCKET/*` also covers the bucket.

IMPORT-8  A rewritten policy allows no request that the original refuses. An Allow that cannot be kept is dropped, and a
    Deny is widened.
"""

import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from atoll.errors import Invalid
from peer.identity.access.identity import can_apply, check_policy
from peer.identity.access.policy import (
    ALLOW,
    ARN,
    DENY,
    ON_OBJECTS,
    USERNAME,
    Condition,
    Pattern,
    malformed,
    written_conditions,
)
from peer.identity.access.vocabulary import ACTION, DENIABLE, TABLE

Json = dict[str, Any]
OnDifference = Callable[[str], None]

_SAME_IN_MINIO: Final = """
    AbortMultipartUpload BypassGovernanceRetention CreateBucket DeleteBucket DeleteBucketPolicy DeleteObject
    DeleteObjectTagging GetBucketLocation GetBucketNotification GetBucketObjectLockConfiguration GetBucketPolicy
    GetBucketPolicyStatus GetBucketTagging GetBucketVersioning GetEncryptionConfiguration GetLifecycleConfiguration
    GetObject GetObjectAttributes GetObjectLegalHold GetObjectRetention GetObjectTagging GetObjectVersionAttributes
    GetReplicationConfiguration ListAllMyBuckets ListBucket ListBucketMultipartUploads ListBucketVersions
    ListMultipartUploadParts PutBucketNotification PutBucketObjectLockConfiguration PutBucketPolicy PutBucketTagging
    PutBucketVersioning PutEncryptionConfiguration PutLifecycleConfiguration PutObject PutObjectLegalHold
    PutObjectRetention PutObjectTagging PutReplicationConfiguration
"""
_AS_BUCKET_POLICY: Final = """
    GetAccelerateConfiguration GetBucketAcl GetBucketLogging GetBucketOwnershipControls GetBucketPublicAccessBlock
    GetBucketRequestPayment GetBucketWebsite GetObjectAcl GetObjectVersionAcl PutBucketAcl PutBucketOwnershipControls
    PutBucketPublicAccessBlock PutObjectAcl PutObjectVersionAcl
"""
MINIO_ACTION: Final = (
    {name: name for name in _SAME_IN_MINIO.split()}
    | {name: f"{name[:3]}BucketPolicy" for name in _AS_BUCKET_POLICY.split()}
    | {f"{verb}ObjectVersionTagging": f"{verb}ObjectTagging" for verb in ("Get", "Put", "Delete")}
    | {f"{verb}ObjectVersion": f"{verb}Object" for verb in ("Get", "Delete")}
    | {f"{verb}BucketCORS": f"{verb}BucketCors" for verb in ("Get", "Put")}
)
"""Action in Atoll -> the action that MinIO checks for the same request."""
OBJECT_ACLS: Final = frozenset(name for name in MINIO_ACTION if re.fullmatch(".*Object.*Acl", name))
"""Object actions that MinIO checks against the bucket."""
LIST_ALL: Final = "ListAllMyBuckets"
UNSUPPORTED: Final = re.compile(
    "s3:(Listen|Replicate|ResetBucketReplication|RestoreObject|PutObjectFanOut|ForceDelete)"
)
ACCOUNT_ACTIONS: Final = [
    name
    for row in TABLE
    if (row.kind, row.treatment) == (ACTION, DENIABLE)
    for name in row.names.split()
    if not name.startswith("iam:")
]
"""MinIO's actions that a user may take unless they are denied."""
USERNAME_VAR: Final = "${aws:username}"

_STRING: Final = "String(Not)?(Equals(IgnoreCase)?|Like)"
PORTABLE_OPERATORS: Final = {
    "aws:sourceip": "(Not)?IpAddress",
    "aws:securetransport": "Bool",
    "aws:currenttime": "Date(Less|Greater)Than(Equals)?",
    "aws:epochtime": "Numeric(Less|Greater)Than(Equals)?",
    "s3:max-keys": "Numeric(Equals|(Less|Greater)Than(Equals)?)",
    **dict.fromkeys(("aws:username", "aws:referer", "aws:useragent"), _STRING),
    **dict.fromkeys(("s3:prefix", "s3:delimiter", "s3:x-amz-server-side-encryption"), f"{_STRING}|Null"),
}
"""Condition key -> the operators that both stores evaluate in the same way."""
NEVER_MISSING: Final = ("aws:referer", "aws:useragent")
"""If the header is missing, MinIO compares an empty string."""
DENY_ALL: Final = json.dumps({"Statement": [{"Effect": DENY, "Action": "s3:*", "Resource": f"{ARN}*"}]})


def rewrite_policy(policy: Json, report: OnDifference) -> str:
    """Return the policy for Atoll, or "" if no statement remains. Calls `report` for each difference.

    Raises Invalid if the policy is malformed or too long: a Deny could be lost, so it must not grant anything.
    """
    listed = policy.get("Statement") or []
    if not isinstance(listed, list) or not all(isinstance(statement, dict) for statement in listed):
        raise malformed("its statements are no list of objects")
    kept: list[Json] = []
    for number, statement in enumerate(listed, 1):
        differences: list[str] = []
        kept += _Statement(statement, differences.append).rewrite()
        for text in differences:
            report(f"left out of statement {number}: {text}")
    if text := _policy_json(kept):
        check_policy(text)
    return text


def for_user(text: str, name: str) -> str:
    """Substitute `name` for the user name in a rewritten policy; "" if no statement remains. `name` must not contain a
    wildcard, a slash, `$` or a character that JSON escapes."""
    kept: list[Json] = []
    for statement in json.loads(text.replace(USERNAME_VAR, name))["Statement"]:
        others: Json = {}
        for operator, key, values in written_conditions(statement.pop("Condition", {})):
            if key.lower() != USERNAME:
                others.setdefault(operator, {})[key] = values
            elif not Condition.parse(operator, key, values, of_identity=True).holds(lambda _: name):
                break
        else:
            kept.append(statement | ({"Condition": others} if others else {}))
    return _policy_json(kept)


def depends_on_name(text: str) -> bool:
    return USERNAME in text.lower()


def _policy_json(kept: list[Json]) -> str:
    if not kept:
        return ""
    return json.dumps({"Version": "2012-10-17", "Statement": kept}, separators=(",", ":"), ensure_ascii=False)


def _values(statement: Json, field: str) -> tuple[list[str], bool]:
    """The values of `field` or of its Not form (such as NotAction), and whether it was the Not form."""
    plain, negated = statement.get(field), statement.get(f"Not{field}")
    listed = negated or plain or []
    listed = [listed] if isinstance(listed, str) else listed
    if (
        (plain and negated)
        or not isinstance(listed, list)
        or not all(isinstance(value, str) for value in listed)
    ):
        raise malformed(f"a statement has an invalid {field}")
    return listed, bool(negated)


def bucket_patterns(resource: str) -> list[str]:
    """Patterns for the buckets that a MinIO resource covers. It covers BUCKET if it equals that, or matches `BUCKET/`."""
    stem = resource.rstrip("*")
    patterns = [f"{stem}*"] if stem != resource else [] if re.search("[*?]", stem) else [stem]
    patterns += [stem[:-1]] if stem.endswith(("/", "?")) else []
    return [pattern for pattern in patterns if pattern and "/" not in pattern]


def _is_simple(resource: str) -> bool:
    """Whether the bucket part has no wildcard, except for a star that ends the resource."""
    return re.fullmatch(r"[^*?/]*\*?|[^*?/]+/.*", resource, re.DOTALL) is not None


class _Statement:
    def __init__(self, given: Json, report: OnDifference) -> None:
        fields = {"Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition"}
        if given.keys() - fields or given.get("Effect") not in (ALLOW, DENY):
            raise malformed("a statement has an unknown field or effect")
        self._original = given
        self._report = report
        self.denies = given["Effect"] == DENY
        self._actions, self._not_action = _values(given, "Action")
        if not self._actions:
            raise malformed("a statement has no action")
        self._patterns = [Pattern(value) for value in self._actions]
        resources, self._not_resource = _values(given, "Resource")
        self.resources = [
            value.removeprefix(ARN).replace("${aws:userid}", USERNAME_VAR)
            for value in resources
            if value == "*" or value.startswith(ARN)
        ]
        self._may_widen = self.denies != self._not_resource
        """Whether matching more resources can only reduce access (IMPORT-8)."""

    def names(self, action: str) -> bool:
        """Whether MinIO applies the statement to this action."""
        implied = action == "GetObject" and "s3:GetObjectVersion" in self._actions
        return (implied or any(glob.matches(f"s3:{action}") for glob in self._patterns)) != self._not_action

    def rewrite(self) -> list[Json]:
        actions = self._atoll_actions()
        denied = self._account_actions(self._actions) if self.denies and not self._not_action else []
        conditions = self._conditions() if actions or denied else None
        if conditions is None:
            return []
        common = {name: self._original[name] for name in ("Sid", "Effect") if self._original.get(name)}
        condition = {"Condition": conditions} if conditions else {}
        statements = [common | {"Action": denied, "Resource": ["*"]} | condition] if denied else []
        for group, resources in self._grouped(actions):
            if group and (resources or self._not_resource):
                field = "NotResource" if resources and self._not_resource else "Resource"
                where = {field: [ARN + resource for resource in resources or ["*"]]}
                rest = common | where | condition
                # Atoll refuses a Deny with an action to which it can never apply.
                kept = {
                    name for name in group if not self.denies or can_apply(rest | {"Action": f"s3:{name}"})
                }
                if kept:
                    statements.append(common | _action_field(kept) | where | condition)
        return statements

    @staticmethod
    def _account_actions(actions: list[str]) -> list[str]:
        return [
            name for name in ACCOUNT_ACTIONS if any(Pattern(pattern).matches(name) for pattern in actions)
        ]

    def _atoll_actions(self) -> set[str]:
        actions = {atoll for atoll, minio in MINIO_ACTION.items() if self.names(minio)}
        lists = self.names("ListBucket"), self.names("ListBucketVersions")
        if any(lists):  # MinIO lists versions if either is allowed
            actions.add("ListBucketVersions")
        if self.denies:
            actions |= {"DeleteObjectVersion"} if self.names("DeleteObjectVersion") else set()
            actions |= {"GetObjectVersionAttributes"} if self.names("GetObjectVersion") else set()
            if any(lists) and not all(lists):
                self._report(
                    "listing versions, which this Deny refuses here even if another action allows it"
                )
            if "GetObject" in actions and "GetObjectVersionAttributes" not in actions:
                self._report("attributes of versions, which a Deny of s3:GetObject also refuses here")
            if "GetObject" in actions and not (
                "PutObjectAcl" in actions and all(map(bucket_patterns, self.resources))
            ):
                self._report("setting an object's ACL, which a Deny of s3:GetObject also refuses here")
            if "PutObjectTagging" in actions and "PutObject" not in actions:
                self._report("uploads with tags, which this Deny also refuses here")
        elif "GetObjectVersionAttributes" in actions and not self.names("GetObjectVersion"):
            actions.remove("GetObjectVersionAttributes")
            self._report("s3:GetObjectVersionAttributes without s3:GetObjectVersion")
        if not self._not_action:
            ignored = [
                name for name in self._actions if not name.startswith(("s3:", "*")) or UNSUPPORTED.match(name)
            ]
            ignored = [name for name in ignored if not (self.denies and self._account_actions([name]))]
            if ignored:
                self._report(f"{', '.join(sorted(ignored))}, which policies of Atoll do not govern")
        return actions

    def _conditions(self) -> Json | None:
        """The conditions that can be kept; None if the statement is dropped."""
        kept: Json = {}
        for operator, key, given in written_conditions(self._original.get("Condition") or {}):
            values = [value.replace("${aws:userid}", USERNAME_VAR) for value in given]
            if _is_portable(operator, key.lower(), values):
                kept.setdefault(operator, {})[key] = values
            elif self.denies:
                self._report(f"the condition {operator} of {key}; the Deny holds without it")
            else:
                self._report(f"the condition {operator} of {key}; the Allow is dropped")
                return None
        return kept

    def _known_resources(self) -> Iterator[str]:
        for pattern in self.resources:
            known, unknown, _ = pattern.replace(USERNAME_VAR, "\0").partition("${")
            if not unknown:
                yield pattern
                continue
            self._report(
                f"the variable in {pattern}; the {'Deny is widened' if self.denies else 'Allow is narrowed'}"
            )
            if self._may_widen:
                yield known.replace("\0", USERNAME_VAR) + "*"

    def _grouped(self, actions: set[str]) -> list[tuple[set[str], list[str]]]:
        """The actions, in as few groups as possible, each with its resources."""
        objects = set(self._known_resources())
        buckets = {name for glob in objects for name in bucket_patterns(glob)}
        if self._may_widen:  # for MinIO the key `a/` is also `a`
            objects |= {f"{glob}/" for glob in objects if re.fullmatch("[^*?]+/[^*?]*[^*?/]", glob)}
        bucket_contents = {
            glob if glob.endswith("*") else f"{glob}/*"
            for glob in buckets
            if self._may_widen or _is_simple(glob)
        }
        if actions & OBJECT_ACLS and not all(map(_is_simple, buckets)):
            self._report("ACLs of objects, in buckets that are named with a wildcard before the end")
        can_merge = all(map(_is_simple, objects))  # bucket and object patterns can share one list
        groups: dict[frozenset[str], set[str]] = {}
        for action in sorted(actions):
            if action == LIST_ALL:
                if any(Pattern(glob).matches("/") for glob in objects) == self._not_resource:
                    continue
                resources = set() if self._not_resource else {"*"}
            elif action in OBJECT_ACLS:
                resources = bucket_contents | buckets if can_merge else bucket_contents
            elif can_merge:
                resources = objects | buckets
            else:
                resources = objects if f"s3:{action.lower()}" in ON_OBJECTS else buckets
            groups.setdefault(frozenset(resources), set()).add(action)
        return [(group, sorted(resources)) for resources, group in groups.items()]


def _action_field(actions: set[str]) -> Json:
    """The Action field, or the shorter NotAction if only actions that get a separate statement are missing."""
    missing = MINIO_ACTION.keys() - actions
    field, names = ("NotAction", missing) if missing <= {LIST_ALL, *OBJECT_ACLS} else ("Action", actions)
    return {field: [f"s3:{name}" for name in sorted(names)]} if names else {"Action": ["s3:*"]}


def _is_portable(operator: str, key: str, values: list[str]) -> bool:
    if key not in PORTABLE_OPERATORS or not re.fullmatch(PORTABLE_OPERATORS[key], operator):
        return False
    if key in NEVER_MISSING and not all(value.strip("*") for value in values):
        return False
    try:
        Condition.parse(
            operator, key, tuple(value.replace(USERNAME_VAR, "name") for value in values), of_identity=True
        )
    except Invalid:
        return False
    return not any("${" in value.replace(USERNAME_VAR, "") for value in values)
