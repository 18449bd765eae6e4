"""Bucket policies: JSON documents that allow others to do something in a bucket, or deny something to everybody.

    policy = Policy.parse(text, bucket, principals)
    asked = RequestedAction("s3:GetObject", "photos/a.jpg", sender, facts)
    policy.judge(asked)  # ALLOW, DENY, or None if no statement applies

A policy that contains something unknown, such as a condition key, is refused when it is set. It is never applied without
the unknown part.
"""

from __future__ import annotations

import base64
import ipaddress
import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final, NamedTuple
from urllib.parse import quote, unquote_to_bytes

from peer.access.vocabulary import ACTION, DENIABLE, KEY, LACKING, OF_BUCKET, OF_SENDER, WORKS, names, row_of
from peer.base.documents import BadDocument, parse_json
from peer.errors import Invalid
from ring.levels import RIGHTS_LEVEL, TLS_VERSION_LEVEL

ALLOW: Final = "Allow"
DENY: Final = "Deny"
MAX_BYTES: Final = 20 << 10
"""The longest policy, as in S3."""
ARN: Final = "arn:aws:s3:::"
VERSIONS: Final = ("2012-10-17", "2008-10-17")
EVERYBODY: Final = "*"
USERNAME: Final = "aws:username"
TLS_VERSION: Final = "s3:tlsversion"
LITERAL: Final = {ord("*"): "\ud800", ord("?"): "\ud801"}
"""For `str.translate`: how a Pattern spells a `*` or `?` that is no wildcard. No UTF-8 text has these surrogates."""
_UNQUOTED: Final = {ord(spelling): re.escape(chr(sign)) for sign, spelling in LITERAL.items()}
OBJECT_TAG: Final = "s3:existingobjecttag/"
REQUEST_TAG: Final = "s3:requestobjecttag/"
REQUEST_TAGS: Final = "s3:requestobjecttag"
"""How REQUEST_TAG and TAG_KEYS begin."""
TAG_KEYS: Final = "s3:requestobjecttagkeys"
OF_LOCK: Final = "s3:object-lock-"
OF_HEADERS: Final = (REQUEST_TAGS, OF_LOCK, "s3:x-amz-")
"""How the keys begin that say what a request stores."""
COPY_SOURCE: Final = "s3:x-amz-copy-source"
OF_LISTINGS: Final = frozenset(("s3:prefix", "s3:delimiter", "s3:max-keys"))
"""The keys for which only LISTINGS have a value."""
KEYS: Final = names(KEY, WORKS)
"""The keys that the conditions of all policies may have, in lower case."""
ACTIONS: Final = names(ACTION) - names(ACTION, DENIABLE)
"""The actions that a policy may name, in lower case: those of S3, and those that only MinIO has."""
_ON_OBJECT: Final = re.compile(
    "s3:(?!.*(bucketobjectlock|objectlambda))(.*object|replicate|initiatereplication|abortmultipart|listmultipart|bypassgovernance)"
)
ON_OBJECTS: Final = frozenset(filter(_ON_OBJECT.match, ACTIONS))
"""The actions whose resource is an object. That of the others is the bucket."""
LISTINGS: Final = frozenset(("s3:listbucket", "s3:listbucketversions", "s3:listbucketmultipartuploads"))

DELETE_CORS: Final = "s3:deletebucketcors"
"""MinIO's name for what AWS counts as s3:PutBucketCORS. No wildcard stands for it."""

Fact = Callable[[str], str | tuple[str, ...] | None]
"""Key of a condition in lower case -> its value or values for the request; None if it has none."""


class PolicyError(Invalid):
    """A policy is malformed, or uses what Atoll lacks. The message is S3's."""


class Lacking(PolicyError):
    """A policy has a condition key or variable that is valid at AWS or MinIO, and has no value here."""


class RequestedAction(NamedTuple):
    """One action that a request is about to take."""

    action: str
    """Such as `s3:GetObject`."""
    resource: str
    """BUCKET, or BUCKET/KEY."""
    sender: frozenset[str]
    """All ids by which a policy may name the sender: see `Policy.parse`. Empty for requests without a signature."""
    facts: Fact
    undecided: tuple[str, ...] = ()
    """The beginnings of keys whose conditions are judged at another step. Here they hold in an Allow, and not in a Deny."""


class Pattern:
    """A text in which `*` stands for any characters and `?` for one. The time of a match is proportional to the length of
    the other text."""

    def __init__(self, text: str, flags: int = re.DOTALL) -> None:
        """Compile the pattern `text`. `flags`: those of `re`, such as IGNORECASE."""
        self.text = text
        parts = re.split(r"\*+", text)
        self._parts = [
            re.compile("(?s:.)".join(map(re.escape, part.split("?"))).translate(_UNQUOTED), flags)
            for part in parts
        ]
        self._last = len(parts[-1])
        self._is_prefix = len(parts) == 2 and not parts[1]

    def matches(self, text: str) -> bool:
        """Whether the whole text matches the pattern."""
        if self._is_prefix:
            return self._parts[0].match(text) is not None
        first, *rest = self._parts
        if not rest:
            return first.fullmatch(text) is not None
        found = first.match(text)
        for part in rest[:-1]:
            if found is None:
                return False
            found = part.search(text, found.end())  # the first place leaves most room for the rest
        tail = len(text) - self._last
        return found is not None and tail >= found.end() and rest[-1].match(text, tail) is not None


# --- conditions


def _unix_time(text: str) -> float:
    """Seconds since 1970, from such a number or from an ISO 8601 date (UTC unless it has a zone). Raises ValueError for
    other text."""
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", text):
        return float(text)
    told = datetime.fromisoformat(text)
    return (told if told.tzinfo else told.replace(tzinfo=UTC)).timestamp()


def _within(found: str, network: str) -> bool:
    """Whether the IP address `found` is in the CIDR `network`. Raises ValueError if either is malformed."""
    return ipaddress.ip_address(found) in ipaddress.ip_network(network, strict=False)


def _truth(text: str) -> bool:
    """Parse `true` or `false`, ignoring case. Raises KeyError for any other text."""
    return {"true": True, "false": False}[text.lower()]


def spelled(source: str) -> str:
    """Return the source of a copy, or a pattern of such sources, in one spelling: percent-encoded as the AWS SDKs do it,
    without a leading slash."""
    return re.sub(
        "[^*?]+",
        lambda piece: quote(unquote_to_bytes(piece[0].encode(errors="surrogatepass")), safe="/="),
        source.removeprefix("/"),
    )


@lru_cache(1000)
def _pattern(text: str) -> Pattern:
    """The case-sensitive Pattern for `text`, cached."""
    return Pattern(text)


@lru_cache(2000)
def _actions_like(text: str) -> tuple[str, ...]:
    return tuple(filter(Pattern(text, re.IGNORECASE).matches, ACTIONS))


Test = Callable[[str, str], bool]
"""(value for the request, value in the policy) -> whether they match. Raises ValueError or KeyError if one of them is
malformed."""

TESTS: Final[dict[str, Test]] = {
    "StringEquals": lambda found, wanted: found == wanted,
    "StringEqualsIgnoreCase": lambda found, wanted: found.lower() == wanted.lower(),
    "StringLike": lambda found, wanted: _pattern(wanted).matches(found),
    "NumericEquals": lambda found, wanted: float(found) == float(wanted),
    "NumericLessThan": lambda found, wanted: float(found) < float(wanted),
    "NumericLessThanEquals": lambda found, wanted: float(found) <= float(wanted),
    "NumericGreaterThan": lambda found, wanted: float(found) > float(wanted),
    "NumericGreaterThanEquals": lambda found, wanted: float(found) >= float(wanted),
    "DateEquals": lambda found, wanted: _unix_time(found) == _unix_time(wanted),
    "DateLessThan": lambda found, wanted: _unix_time(found) < _unix_time(wanted),
    "DateLessThanEquals": lambda found, wanted: _unix_time(found) <= _unix_time(wanted),
    "DateGreaterThan": lambda found, wanted: _unix_time(found) > _unix_time(wanted),
    "DateGreaterThanEquals": lambda found, wanted: _unix_time(found) >= _unix_time(wanted),
    "Bool": lambda found, wanted: _truth(found) == _truth(wanted),
    "IpAddress": _within,
    "ArnEquals": lambda found, wanted: _pattern(wanted).matches(found),
    "ArnLike": lambda found, wanted: _pattern(wanted).matches(found),
    "BinaryEquals": lambda found, wanted: base64.b64decode(found) == base64.b64decode(wanted),
}
NEGATED: Final = {
    "StringNotEquals": "StringEquals",
    "StringNotEqualsIgnoreCase": "StringEqualsIgnoreCase",
    "StringNotLike": "StringLike",
    "NumericNotEquals": "NumericEquals",
    "DateNotEquals": "DateEquals",
    "NotIpAddress": "IpAddress",
    "ArnNotEquals": "ArnEquals",
    "ArnNotLike": "ArnLike",
}
SAMPLES: Final = {"Numeric": "0", "Date": "0", "Bool": "true", "IpAddress": "127.0.0.1", "NotIp": "127.0.0.1"}
"""Beginning of an operator -> a value that it can compare, to check the values in a policy."""
NULL: Final = "Null"
FOR_ALL, FOR_ANY = "ForAllValues", "ForAnyValue"


class Condition(NamedTuple):
    """One condition of a statement. It holds if one of the wanted values matches; with `negated`, if none does."""

    operator: str
    """A key of TESTS, or NULL."""
    negated: bool
    if_exists: bool
    """Whether it also holds if the request has no value for the key."""
    key: str
    wanted: tuple[str, ...]
    quantifier: str = ""
    """FOR_ALL or FOR_ANY: each of the request's values is judged on its own."""

    @staticmethod
    def parse(name: str, key: str, wanted: tuple[str, ...], *, of_identity: bool = False) -> Condition:
        """Read one condition. `name` is its operator as written, such as `StringNotLikeIfExists`. Raises PolicyError:
        NotImplemented for an unknown operator or key, or a policy variable; MalformedPolicy for an invalid value.
        `of_identity`: it may have the keys OF_SENDER, and its variables have been replaced."""
        quantifier, _, operator = name.removesuffix("IfExists").rpartition(":")
        base = NEGATED.get(operator, operator)
        lower = key.lower()
        if (base not in TESTS and operator != NULL) or quantifier not in ("", FOR_ALL, FOR_ANY):
            raise _unknown(f"the condition operator {name[:80]}")
        row = row_of(KEY, key)
        if row is None or row.treatment in (LACKING, OF_BUCKET if of_identity else OF_SENDER):
            raise _unknown(f"the condition key {key[:80]}", PolicyError if row is None else Lacking)
        if not of_identity and any("${" in value for value in wanted):
            raise _no_variables()
        sample = next((sample for start, sample in SAMPLES.items() if operator.startswith(start)), "")
        try:
            for value in wanted:
                _ = _truth(value) if operator == NULL else TESTS[base](sample, value)
        except (ValueError, KeyError):
            raise malformed(f"Invalid value in the condition {name[:80]} of {key[:80]}") from None
        tagged = lower.startswith((OBJECT_TAG, REQUEST_TAG))  # the names of tags are case-sensitive
        kept = lower.partition("/")[0] + "/" + key.partition("/")[2] if tagged else lower
        if lower == COPY_SOURCE and base.startswith("String"):
            wanted = tuple(map(spelled, wanted))
        return Condition(base, operator in NEGATED, name.endswith("IfExists"), kept, wanted, quantifier)

    def holds(self, facts: Fact) -> bool:
        """Whether the condition holds for a request. Null tests whether the request lacks a value for the key. If it
        lacks one, any other condition holds only if it is IfExists, FOR_ALL, or negated without a
        quantifier."""
        found = facts(self.key)
        values = (found,) if isinstance(found, str) else found or ()
        if self.operator == NULL:
            return any(_truth(value) == (not values) for value in self.wanted)
        if not values and self.if_exists:
            return True
        if self.quantifier:
            each = (self._fits(value) != self.negated for value in values)
            return all(each) if self.quantifier == FOR_ALL else any(each)
        return any(map(self._fits, values)) != self.negated

    def _fits(self, found: str) -> bool:
        try:
            return any(TESTS[self.operator](found, value) for value in self.wanted)
        except (ValueError, KeyError):  # a malformed value matches nothing
            return False

    @property
    def narrows(self) -> bool:
        """Whether it admits only senders from narrow networks. Then a statement for everybody does not make the policy
        public. A network is narrow if it is private, or no larger than /8 (IPv4) or /32 (IPv6)."""
        if (self.operator, self.key) != ("IpAddress", "aws:sourceip") or self.negated or self.if_exists:
            return False
        networks = [ipaddress.ip_network(value, strict=False) for value in self.wanted]
        return all(
            one.prefixlen >= 8 if one.version == 4 else one.prefixlen >= 32 or one.subnet_of(_UNIQUE_LOCAL)
            for one in networks
        )


_UNIQUE_LOCAL = ipaddress.IPv6Network("fc00::/7")
"""The private addresses of IPv6."""


# --- statements


@dataclass(frozen=True, slots=True)
class Statement:
    """One statement of a policy."""

    effect: str
    who: frozenset[str]
    """Ids of senders, or EVERYBODY."""
    others: bool
    """Whether it is about everybody except `who`."""
    actions: tuple[Pattern, ...]
    other_actions: bool
    resources: tuple[Pattern, ...]
    other_resources: bool
    conditions: tuple[Condition, ...]

    def covers(self, asked: RequestedAction) -> bool:
        """Whether the statement applies: its principals, actions, resources and all its conditions match."""
        named = EVERYBODY in self.who or not self.who.isdisjoint(asked.sender)
        return (
            named != self.others
            and self.names(asked.action)
            and self.reaches(asked.resource, asked.facts, asked.undecided)
        )

    def names(self, action: str) -> bool:
        """Whether it is about this action."""
        if action.lower() == DELETE_CORS:
            named = any(
                one.text.lower() == DELETE_CORS or one.matches("s3:PutBucketCORS") for one in self.actions
            )
            return named != self.other_actions
        return any(one.matches(action) for one in self.actions) != self.other_actions

    def is_on(self, resource: str) -> bool:
        """Whether it is about this resource."""
        for one in self.resources:
            if one.matches(resource):
                return not self.other_resources
        return self.other_resources

    def reaches(self, resource: str, facts: Fact, undecided: tuple[str, ...]) -> bool:
        """Whether its resources and all its conditions match. The arguments are those of RequestedAction."""
        return self.is_on(resource) and (
            not self.conditions
            or all(
                self.effect == ALLOW if one.key.startswith(undecided) else one.holds(facts)
                for one in self.conditions
            )
        )

    def check_obeyed(self) -> None:
        """Refuse a Deny of MinIO's s3:HeadBucket alone, which would have no effect (NAMES-1)."""
        heads = any(one.text.lower() == "s3:headbucket" for one in self.actions) and not self.other_actions
        if self.effect == DENY and heads and not self.names("s3:ListBucket"):
            raise malformed("a Deny of s3:HeadBucket has no effect: that request takes s3:ListBucket")

    def check_applies(self, bucket: str) -> None:
        """Refuse a statement that can never apply to one of its actions: it has no resource of the action's kind, or
        a condition that only listings can meet. Of the actions that a pattern or a NotAction stands for, one suffices."""
        on_bucket = self.is_on(bucket)
        on_objects = self.reaches_objects()
        unmet = self.needs_of_listings()
        for name, actions in self.named_actions().items():
            reached = {one for one in actions if (on_objects if one in ON_OBJECTS else on_bucket)}
            if not reached:
                wanted = f"{bucket}/*" if actions & ON_OBJECTS else bucket
                raise malformed(
                    f"Action does not apply to any resource(s) in statement: {name[:80]} needs one such as {ARN}{wanted}"
                )
            if unmet and reached.isdisjoint(LISTINGS):
                raise malformed(
                    "Conditions do not apply to combination of actions and resources in statement:"
                    f" {name[:80]} has no {unmet[0]}; name the keys in Resource"
                )

    def needs_of_listings(self) -> list[str]:
        """The keys of the conditions that only a listing can meet."""
        return [
            one.key for one in self.conditions if one.key in OF_LISTINGS and not one.holds(lambda _: None)
        ]

    def named_actions(self) -> dict[str, set[str]]:
        """Each action as it is written, or NotAction -> those of ACTIONS that it stands for."""
        named = {one.text: set(_actions_like(one.text)) for one in self.actions}
        return {"NotAction": set(ACTIONS).difference(*named.values())} if self.other_actions else named

    def reaches_objects(self) -> bool:
        """Whether its resources include objects. As NotResource: whether they leave any."""
        parts = [one.text.partition("/") for one in self.resources]
        keys = [key if slash else "*" if name.endswith("*") else "" for name, slash, key in parts]
        return not any(set(key) == {"*"} for key in keys) if self.other_resources else any(keys)

    @property
    def is_public(self) -> bool:
        """Whether the statement allows something to everybody, and has no condition that `narrows` it. Other conditions
        are ignored."""
        opens = self.effect == ALLOW and EVERYBODY in self.who
        return opens and not any(one.narrows for one in self.conditions)


class Policy:
    """A bucket's policy."""

    def __init__(self, statements: tuple[Statement, ...]) -> None:
        """Store the statements, and derive `is_public` and what the conditions ask for."""
        self.statements = statements
        self.is_public = any(one.is_public for one in statements)
        """Whether it allows something to everybody."""
        self.keys = frozenset(condition.key for one in statements for condition in one.conditions)
        self.asks_for_tags = any(key.startswith(OBJECT_TAG) for key in self.keys)
        """Whether a condition needs the tags of the object."""
        self.asks_for_headers = any(key.startswith(OF_HEADERS) for key in self.keys)
        """Whether a condition is about a header of S3."""
        self.level = TLS_VERSION_LEVEL if TLS_VERSION in self.keys else RIGHTS_LEVEL
        """The format level that it needs, besides that of `identity.need_level` (NAMES-2)."""

    @staticmethod
    def parse(text: str, bucket: str, principals: Mapping[str, str]) -> Policy:
        """Parse the policy of this bucket. `principals` maps each name from `names_in` to its id in
        `RequestedAction.sender`. Raises PolicyError if the policy is malformed or uses a feature that Atoll lacks. Whether
        its actions exist and can apply is left to `check_actions` and `Statement.check_applies`, for new policies only."""
        found = _document(text)
        return Policy(tuple(_statement(one, bucket, principals) for one in _statements(found)))

    def judge(self, asked: RequestedAction) -> str | None:
        """Return DENY if a statement denies the action, else ALLOW if one allows it, else None."""
        number = self.deciding(asked)
        return self.statements[number - 1].effect if number else None

    def deciding(self, asked: RequestedAction) -> int:
        """The number, from 1, of the first statement that denies the action, else of the first that allows it, else 0."""
        first = 0
        for number, one in enumerate(self.statements, 1):
            if one.covers(asked):
                if one.effect == DENY:
                    return number
                first = first or number
        return first


def check_json(text: str) -> None:
    """Raise PolicyError if the reader of documents refuses a new policy. Its syntax is left to the policy's parser."""
    try:
        parse_json(text.removeprefix("\ufeff"), "The policy")
    except BadDocument as error:
        if not isinstance(error.syntax, json.JSONDecodeError):
            raise malformed(str(error)) from None


def names_in(text: str) -> set[str]:
    """Return the principals in a policy, except `*`. Raises PolicyError."""
    return {name for one in _statements(_document(text)) for name in _principals(one)[0]} - {EVERYBODY}


def malformed(why: str) -> PolicyError:
    """The error (MalformedPolicy) with the message `why`."""
    return PolicyError(why, code="MalformedPolicy")


def _unknown(what: str, kind: type[PolicyError] = PolicyError) -> PolicyError:
    """The error (NotImplemented) for a feature of policies that Atoll lacks."""
    return kind(f"Atoll does not implement {what} in policies.", code="NotImplemented", status=501)


def _no_variables() -> PolicyError:
    why = "Atoll does not implement policy variables in a bucket's policy. Use them in the policy of a user or group."
    return PolicyError(why, code="NotImplemented", status=501)


def _document(text: str) -> dict[str, Any]:
    """Parse a policy's JSON. Raises PolicyError if it is too long or no object, or has an unknown field or version."""
    if len(text.encode()) > MAX_BYTES:
        raise malformed(f"Policies have up to {MAX_BYTES} bytes")
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        found = None
    if not isinstance(found, dict):
        raise malformed("Policies must be valid JSON and the first byte must be '{'")
    _only(found, "Version", "Id", "Statement")
    if found.get("Version", VERSIONS[0]) not in VERSIONS:
        raise malformed("The policy must contain a valid version string")
    return found


def _only(found: Mapping[str, Any], *names: str) -> None:
    """Raise PolicyError if `found` has a field other than these."""
    if unknown := found.keys() - set(names):
        raise malformed(f"Unknown field {min(unknown)[:80]}")


def check_actions(text: str) -> None:
    """Raise PolicyError if an action or action pattern in a policy matches none of ACTIONS. `text` must have passed
    `Policy.parse`. Only new policies are checked, so that older ones keep working."""
    for one in _statements(json.loads(text)):
        for action in _field_or_negation(one, "Action")[0]:
            if action.lower() not in ACTIONS and not _actions_like(action):
                raise malformed(f"Policy has invalid action: S3 has no {action[:80]}")


def denials_of(text: str) -> str:
    """Return a policy with only those statements of `text` that deny; "" if it has none."""
    document = json.loads(text)
    denying = [one for one in _statements(document) if one.get("Effect") == DENY]
    return (
        json.dumps(document | {"Statement": denying}, ensure_ascii=False, separators=(",", ":"))
        if denying
        else ""
    )


def _statements(document: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the statements of a policy as a list. Raises PolicyError if there is none, or if one has an unknown field."""
    listed = document.get("Statement")
    listed = [listed] if isinstance(listed, dict) else listed
    if not isinstance(listed, list) or not listed or not all(isinstance(one, dict) for one in listed):
        raise malformed("Missing required field Statement")
    for one in listed:
        _only(
            one, "Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource", "NotResource", "Condition"
        )  # fmt: skip
    return listed


def _statement(one: dict[str, Any], bucket: str, principals: Mapping[str, str]) -> Statement:
    """Parse one statement of the policy of `bucket`. `principals` maps names to ids. Raises PolicyError if it is malformed,
    names a resource in another bucket, or uses a feature that Atoll lacks."""
    effect = one.get("Effect")
    if effect not in (ALLOW, DENY):
        raise malformed("Invalid effect: it is Allow or Deny")
    who, others = _principals(one)
    if others and effect == ALLOW:
        raise malformed("Allow with NotPrincipal is not supported")
    actions, other_actions = _field_or_negation(one, "Action")
    if not all(action == "*" or re.fullmatch(r"s3:[A-Za-z*?]+", action, re.IGNORECASE) for action in actions):
        raise malformed("Policy has invalid action")
    resources, other_resources = _field_or_negation(one, "Resource")
    for resource in resources:
        if "${" in resource:
            raise _no_variables()
        if not resource.startswith(ARN) or not Pattern(_bucket_of(resource)).matches(bucket):
            raise malformed(f"Policy has invalid resource: {resource[:200]} is not in the bucket {bucket}")
    return Statement(
        effect,
        frozenset(principals.get(name, name) for name in who),
        others,
        tuple(Pattern(action, re.IGNORECASE) for action in actions),
        other_actions,
        tuple(Pattern(resource.removeprefix(ARN)) for resource in resources),
        other_resources,
        tuple(Condition.parse(*each) for each in written_conditions(one.get("Condition", {}))),
    )


def _bucket_of(resource: str) -> str:
    """The bucket in a resource's ARN; it may have wildcards."""
    return resource.removeprefix(ARN).partition("/")[0]


def _principals(one: dict[str, Any]) -> tuple[tuple[str, ...], bool]:
    """Return the principals of a statement as they are written, and whether it is about everybody except these
    (NotPrincipal). Raises PolicyError if they are missing, malformed, or of a kind other than AWS and CanonicalUser."""
    others = "NotPrincipal" in one
    if others == ("Principal" in one):
        raise malformed("Missing required field Principal")
    told = one["NotPrincipal" if others else "Principal"]
    if told == EVERYBODY:
        return (EVERYBODY,), others
    if not isinstance(told, dict) or not told:
        raise malformed("Invalid principal in policy")
    if unknown := told.keys() - {"AWS", "CanonicalUser"}:
        raise _unknown(f"principals of the kind {min(unknown)[:80]}")
    return tuple(name for some in told.values() for name in _texts(some, "principal")), others


def _field_or_negation(one: dict[str, Any], name: str) -> tuple[tuple[str, ...], bool]:
    """Return the values of a statement's field, such as Action, or of its negation (NotAction), and whether it is the
    negation. Raises PolicyError unless exactly one of the two is there, with valid values."""
    negated = f"Not{name}" in one
    if negated == (name in one):
        raise malformed(f"Missing required field {name}")
    return _texts(one[f"Not{name}" if negated else name], name.lower()), negated


def _texts(told: Any, what: str) -> tuple[str, ...]:
    """Return one string or a list of strings as a tuple. Raises PolicyError, which names the field `what`, for anything
    else, and for an empty list or string."""
    listed = told if isinstance(told, list) else [told]
    if not listed or not all(isinstance(text, str) and text for text in listed):
        raise malformed(f"Policy has invalid {what}")
    return tuple(listed)


def written_conditions(told: Any) -> Iterator[tuple[str, str, tuple[str, ...]]]:
    """Yield operator, key and values of each condition of a statement. Raises PolicyError."""
    if not isinstance(told, dict) or not all(isinstance(keys, dict) for keys in told.values()):
        raise malformed("Policy has invalid conditions")
    for operator, keys in told.items():
        for key, wanted in keys.items():
            listed = wanted if isinstance(wanted, list) else [wanted]
            if not listed or not all(isinstance(value, str | int | float | bool) for value in listed):
                raise malformed(f"Policy has invalid values of {key[:80]}")
            values = (str(value).lower() if isinstance(value, bool) else str(value) for value in listed)
            yield operator, key, tuple(values)
