"""Rewrites a policy of MinIO so that it means in Atoll what it meant there.

The language is the same, but MinIO reads it in its own way. It asks for other actions (ASKS_FOR), and it matches the
resource of a request about a bucket as `BUCKET/`, so that `BUCKET/*` is also about the bucket.

IMPORT-8  A rewritten policy allows no request that the original refuses. An Allow that cannot be kept is dropped, and a
    Deny is widened.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from peer.access.identity import check_policy
from peer.access.policy import (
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
from peer.access.vocabulary import ACTION, DENIABLE, TABLE
from peer.errors import Invalid

Json = dict[str, Any]
Left = Callable[[str], None]

_SAME: Final = """
    AbortMultipartUpload BypassGovernanceRetention CreateBucket DeleteBucket DeleteBucketPolicy DeleteObject
    DeleteObjectTagging GetBucketLocation GetBucketNotification GetBucketObjectLockConfiguration GetBucketPolicy
    GetBucketPolicyStatus GetBucketTagging GetBucketVersioning GetEncryptionConfiguration GetLifecycleConfiguration
    GetObject GetObjectAttributes GetObjectLegalHold GetObjectRetention GetObjectTagging GetObjectVersionAttributes
    GetReplicationConfiguration ListAllMyBuckets ListBucket ListBucketMultipartUploads ListBucketVersions
    ListMultipartUploadParts PutBucketNotification PutBucketObjectLockConfiguration PutBucketPolicy PutBucketTagging
    PutBucketVersioning PutEncryptionConfiguration PutLifecycleConfiguration PutObject PutObjectLegalHold
    PutObjectRetention PutObjectTagging PutReplicationConfiguration
"""
_LIKE_THE_POLICY: Final = """
    GetAccelerateConfiguration GetBucketAcl GetBucketLogging GetBucketOwnershipControls GetBucketPublicAccessBlock
    GetBucketRequestPayment GetBucketWebsite GetObjectAcl GetObjectVersionAcl PutBucketAcl PutBucketOwnershipControls
    PutBucketPublicAccessBlock PutObjectAcl PutObjectVersionAcl
"""
ASKS_FOR: Final = (
    {name: name for name in _SAME.split()}
    | {name: f"{name[:3]}BucketPolicy" for name in _LIKE_THE_POLICY.split()}
    | {f"{verb}ObjectVersionTagging": f"{verb}ObjectTagging" for verb in ("Get", "Put", "Delete")}
    | {f"{verb}ObjectVersion": f"{verb}Object" for verb in ("Get", "Delete")}
    | {f"{verb}BucketCORS": f"{verb}BucketCors" for verb in ("Get", "Put")}
)
"""Action in Atoll -> the action that MinIO asks for in the same request."""
OBJECT_ACLS: Final = frozenset(name for name in ASKS_FOR if re.fullmatch(".*Object.*Acl", name))
"""Actions on an object that MinIO judges by its bucket."""
ALL_BUCKETS: Final = "ListAllMyBuckets"
LACKING: Final = re.compile(
    "s3:(Listen|Replicate|ResetBucketReplication|RestoreObject|PutObjectFanOut|ForceDelete)"
)
OF_ACCOUNT: Final = [
    name
    for row in TABLE
    if (row.kind, row.treatment) == (ACTION, DENIABLE)
    for name in row.names.split()
    if not name.startswith("iam:")
]
"""MinIO's actions that a user may take unless they are denied."""
NAME: Final = "${aws:username}"

_TEXTS: Final = "String(Not)?(Equals(IgnoreCase)?|Like)"
OPERATORS: Final = {
    "aws:sourceip": "(Not)?IpAddress",
    "aws:securetransport": "Bool",
    "aws:currenttime": "Date(Less|Greater)Than(Equals)?",
    "aws:epochtime": "Numeric(Less|Greater)Than(Equals)?",
    "s3:max-keys": "Numeric(Equals|(Less|Greater)Than(Equals)?)",
    **dict.fromkeys(("aws:username", "aws:referer", "aws:useragent"), _TEXTS),
    **dict.fromkeys(("s3:prefix", "s3:delimiter", "s3:x-amz-server-side-encryption"), f"{_TEXTS}|Null"),
}
"""Condition key -> the operators with which both stores judge it alike."""
NEVER_MISSING: Final = ("aws:referer", "aws:useragent")
"""Without the header, MinIO compares an empty text."""
NOTHING: Final = json.dumps({"Statement": [{"Effect": DENY, "Action": "s3:*", "Resource": f"{ARN}*"}]})


def rewritten(policy: Json, left: Left) -> str:
    """The policy for Atoll; "" if no statement remains. `left` gets each difference. Raises Invalid if nobody should get
    anything by it, because what it denies is unknown or too long."""
    listed = policy.get("Statement") or []
    if not isinstance(listed, list) or not all(isinstance(one, dict) for one in listed):
        raise malformed("its statements are no list of objects")
    kept: list[Json] = []
    for number, one in enumerate(listed, 1):
        differences: list[str] = []
        kept += _Statement(one, differences.append).rewritten()
        for text in differences:
            left(f"left out of statement {number}: {text}")
    if text := _text(kept):
        check_policy(text)
    return text


def for_user(text: str, name: str) -> str:
    """A rewritten policy with the meaning that it has for the user `name`, whatever its holder is called; "" if no
    statement remains. The name has no wildcard, slash, `$` or sign that JSON escapes."""
    kept: list[Json] = []
    for one in json.loads(text.replace(NAME, name))["Statement"]:
        others: Json = {}
        for operator, key, values in written_conditions(one.pop("Condition", {})):
            if key.lower() != USERNAME:
                others.setdefault(operator, {})[key] = values
            elif not Condition.parse(operator, key, values, of_identity=True).holds(lambda _: name):
                break
        else:
            kept.append(one | ({"Condition": others} if others else {}))
    return _text(kept)


def depends_on_name(text: str) -> bool:
    return USERNAME in text.lower()


def _text(kept: list[Json]) -> str:
    if not kept:
        return ""
    return json.dumps({"Version": "2012-10-17", "Statement": kept}, separators=(",", ":"), ensure_ascii=False)


def _values(statement: Json, field: str) -> tuple[list[str], bool]:
    """The values of a field or of its negation, and whether it is the negation."""
    plain, negated = statement.get(field), statement.get(f"Not{field}")
    listed = negated or plain or []
    listed = [listed] if isinstance(listed, str) else listed
    if (plain and negated) or not isinstance(listed, list) or not all(isinstance(one, str) for one in listed):
        raise malformed(f"a statement has an invalid {field}")
    return listed, bool(negated)


def buckets_in(resource: str) -> list[str]:
    """Patterns for the names of the buckets that MinIO's pattern is about: it equals BUCKET, or matches `BUCKET/`."""
    stem = resource.rstrip("*")
    found = [f"{stem}*"] if stem != resource else [] if re.search("[*?]", stem) else [stem]
    found += [stem[:-1]] if stem.endswith(("/", "?")) else []
    return [one for one in found if one and "/" not in one]


def _is_plain(resource: str) -> bool:
    """Whether its bucket has no wildcard, except for a star at the very end."""
    return re.fullmatch(r"[^*?/]*\*?|[^*?/]+/.*", resource, re.DOTALL) is not None


class _Statement:
    def __init__(self, given: Json, left: Left) -> None:
        fields = {"Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition"}
        if given.keys() - fields or given.get("Effect") not in (ALLOW, DENY):
            raise malformed("a statement has an unknown field or effect")
        self._given = given
        self._left = left
        self.denies = given["Effect"] == DENY
        self._actions, self._other_actions = _values(given, "Action")
        if not self._actions:
            raise malformed("a statement has no action")
        self._patterns = [Pattern(one) for one in self._actions]
        resources, self._other_resources = _values(given, "Resource")
        self.resources = [
            one.removeprefix(ARN).replace("${aws:userid}", NAME)
            for one in resources
            if one == "*" or one.startswith(ARN)
        ]
        self._more_is_safe = self.denies != self._other_resources
        """Whether its resources may match too much."""

    def names(self, action: str) -> bool:
        """Whether MinIO finds this action in the statement."""
        implied = action == "GetObject" and "s3:GetObjectVersion" in self._actions
        return (implied or any(one.matches(f"s3:{action}") for one in self._patterns)) != self._other_actions

    def rewritten(self) -> list[Json]:
        actions = self._actions_here()
        of_account = self._of_account(self._actions) if self.denies and not self._other_actions else []
        conditions = self._conditions() if actions or of_account else None
        if conditions is None:
            return []
        head = {name: self._given[name] for name in ("Sid", "Effect") if self._given.get(name)}
        tail = {"Condition": conditions} if conditions else {}
        found = [head | {"Action": of_account, "Resource": ["*"]} | tail] if of_account else []
        for some, resources in self._grouped(actions):
            if some and (resources or self._other_resources):
                field = "NotResource" if resources and self._other_resources else "Resource"
                where = {field: [ARN + one for one in resources or ["*"]]}
                found.append(head | _listed(some) | where | tail)
        return found

    @staticmethod
    def _of_account(actions: list[str]) -> list[str]:
        return [name for name in OF_ACCOUNT if any(Pattern(one).matches(name) for one in actions)]

    def _actions_here(self) -> set[str]:
        found = {here for here, there in ASKS_FOR.items() if self.names(there)}
        lists = self.names("ListBucket"), self.names("ListBucketVersions")
        if any(lists):  # MinIO lists versions if either is allowed
            found.add("ListBucketVersions")
        if self.denies:
            found |= {"DeleteObjectVersion"} if self.names("DeleteObjectVersion") else set()
            found |= {"GetObjectVersionAttributes"} if self.names("GetObjectVersion") else set()
            if any(lists) and not all(lists):
                self._left("listing versions, which this Deny refuses here even if another action allows it")
            if "GetObject" in found and "GetObjectVersionAttributes" not in found:
                self._left("attributes of versions, which a Deny of s3:GetObject also refuses here")
            if "GetObject" in found and not (
                "PutObjectAcl" in found and all(map(buckets_in, self.resources))
            ):
                self._left("setting an object's ACL, which a Deny of s3:GetObject also refuses here")
            if "PutObjectTagging" in found and "PutObject" not in found:
                self._left("uploads with tags, which this Deny also refuses here")
        elif "GetObjectVersionAttributes" in found and not self.names("GetObjectVersion"):
            found.remove("GetObjectVersionAttributes")
            self._left("s3:GetObjectVersionAttributes without s3:GetObjectVersion")
        if not self._other_actions:
            lacking = [one for one in self._actions if not one.startswith(("s3:", "*")) or LACKING.match(one)]
            lacking = [one for one in lacking if not (self.denies and self._of_account([one]))]
            if lacking:
                self._left(f"{', '.join(sorted(lacking))}, which policies of Atoll do not govern")
        return found

    def _conditions(self) -> Json | None:
        """The conditions that can be kept; None if the statement is dropped."""
        kept: Json = {}
        for operator, key, given in written_conditions(self._given.get("Condition") or {}):
            values = [one.replace("${aws:userid}", NAME) for one in given]
            if _is_alike(operator, key.lower(), values):
                kept.setdefault(operator, {})[key] = values
            elif self.denies:
                self._left(f"the condition {operator} of {key}; the Deny holds without it")
            else:
                self._left(f"the condition {operator} of {key}; the Allow is dropped")
                return None
        return kept

    def _known_resources(self) -> Iterator[str]:
        for one in self.resources:
            known, unknown, _ = one.replace(NAME, "\0").partition("${")
            if not unknown:
                yield one
                continue
            self._left(
                f"the variable in {one}; the {'Deny is widened' if self.denies else 'Allow is narrowed'}"
            )
            if self._more_is_safe:
                yield known.replace("\0", NAME) + "*"

    def _grouped(self, actions: set[str]) -> list[tuple[set[str], list[str]]]:
        """The actions, in as few groups as possible, each with its resources."""
        objects = set(self._known_resources())
        buckets = {name for one in objects for name in buckets_in(one)}
        if self._more_is_safe:  # for MinIO the key `a/` is also `a`
            objects |= {f"{one}/" for one in objects if re.fullmatch("[^*?]+/[^*?]*[^*?/]", one)}
        whole = {
            one if one.endswith("*") else f"{one}/*"
            for one in buckets
            if self._more_is_safe or _is_plain(one)
        }
        if actions & OBJECT_ACLS and not all(map(_is_plain, buckets)):
            self._left("ACLs of objects, in buckets that are named with a wildcard before the end")
        together = all(map(_is_plain, objects))  # then no pattern for one kind matches more of the other
        groups: dict[frozenset[str], set[str]] = {}
        for action in sorted(actions):
            if action == ALL_BUCKETS:
                if any(Pattern(one).matches("/") for one in objects) == self._other_resources:
                    continue
                resources = set() if self._other_resources else {"*"}
            elif action in OBJECT_ACLS:
                resources = whole | buckets if together else whole
            elif together:
                resources = objects | buckets
            else:
                resources = objects if f"s3:{action.lower()}" in ON_OBJECTS else buckets
            groups.setdefault(frozenset(resources), set()).add(action)
        return [(some, sorted(resources)) for resources, some in groups.items()]


def _listed(actions: set[str]) -> Json:
    """The field for these actions. If only those are missing that have a statement of their own, it is short."""
    missing = ASKS_FOR.keys() - actions
    field, names = ("NotAction", missing) if missing <= {ALL_BUCKETS, *OBJECT_ACLS} else ("Action", actions)
    return {field: [f"s3:{one}" for one in sorted(names)]} if names else {"Action": ["s3:*"]}


def _is_alike(operator: str, key: str, values: list[str]) -> bool:
    if key not in OPERATORS or not re.fullmatch(OPERATORS[key], operator):
        return False
    if key in NEVER_MISSING and not all(one.strip("*") for one in values):
        return False
    try:
        Condition.parse(operator, key, tuple(one.replace(NAME, "name") for one in values), of_identity=True)
    except Invalid:
        return False
    return not any("${" in one.replace(NAME, "") for one in values)
