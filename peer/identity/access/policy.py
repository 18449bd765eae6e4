"""Bucket policies: JSON documents that allow others to do something in a bucket, or deny something to everybody.

    policy = Policy.parse(text, bucket, principals)
    asked = RequestedAction("s3:GetObject", "photos/a.jpg", sender, facts)
    policy.judge(asked)  # ALLOW, DENY, or None if no statement applies

A policy that contains something unknown, such as a condition key, is refused when it is set. It is never applied without
the unknown part.
"""

import base64
import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property, partial
from ipaddress import IPv6Network, ip_address, ip_network
from operator import eq, ge, gt, le, lt
from typing import Any, Final, NamedTuple
from urllib.parse import quote, unquote_to_bytes

from atoll.base.documents import BadDocument, character_note, parse_json, read_each
from atoll.errors import Invalid
from peer.identity.access.vocabulary import (
    ACTION,
    DENIABLE,
    KEY,
    LACKING,
    OF_BUCKET,
    OF_SENDER,
    WORKS,
    names,
    row_of,
)

ALLOW: Final = "Allow"
DENY: Final = "Deny"
MAX_BYTES: Final = 20 << 10
"""The longest policy, as in S3."""
ARN: Final = "arn:aws:s3:::"
VERSIONS: Final = ("2012-10-17", "2008-10-17")
EVERYBODY: Final = "*"
USERNAME: Final = "aws:username"
LITERAL: Final = {ord("*"): "\ud800", ord("?"): "\ud801"}
"""For `str.translate`: how a Pattern spells a `*` or `?` that is no wildcard. No UTF-8 text has these surrogates."""
_UNQUOTED: Final = {ord(spelling): re.escape(chr(sign)) for sign, spelling in LITERAL.items()}
OBJECT_TAG: Final = "s3:existingobjecttag/"
REQUEST_TAG: Final = "s3:requestobjecttag/"
REQUEST_TAGS: Final = "s3:requestobjecttag"
"""The common prefix of REQUEST_TAG and TAG_KEYS."""
TAG_KEYS: Final = "s3:requestobjecttagkeys"
LOCK_KEY_PREFIX: Final = "s3:object-lock-"
HEADER_KEYS: Final = (REQUEST_TAGS, LOCK_KEY_PREFIX, "s3:x-amz-")
"""Prefixes of the keys that describe what a request stores."""
COPY_SOURCE: Final = "s3:x-amz-copy-source"
LISTING_KEYS: Final = frozenset(("s3:prefix", "s3:delimiter", "s3:max-keys"))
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
    """A policy is malformed, or uses what Atoll lacks."""


class Lacking(PolicyError):
    """A policy has a condition key or variable that is valid at AWS or MinIO, and has no value here."""


class RequestedAction(NamedTuple):
    action: str
    """Such as `s3:GetObject`."""
    resource: str
    """BUCKET, or BUCKET/KEY."""
    sender: frozenset[str]
    """All ids by which a policy may name the sender: see `Policy.parse`. Empty for requests without a signature."""
    facts: Fact
    undecided: tuple[str, ...] = ()
    """Prefixes of keys whose conditions are evaluated at another step. Here they hold in an Allow, and not in a Deny."""


class Pattern:
    """A glob in which `*` matches any characters and `?` one. Matching takes time linear in the input."""

    def __init__(self, text: str, flags: int = re.DOTALL) -> None:
        self.text = text
        parts = re.split(r"\*+", text)
        self._parts = [
            re.compile("(?s:.)".join(map(re.escape, part.split("?"))).translate(_UNQUOTED), flags)
            for part in parts
        ]
        self._last = len(parts[-1])
        self._is_prefix = len(parts) == 2 and not parts[1]

    @cached_property
    def bucket(self) -> Pattern:
        """The part of a resource before its first slash."""
        return Pattern(self.text.partition("/")[0])

    @cached_property
    def actions(self) -> frozenset[str]:
        """Those of ACTIONS that it matches."""
        return frozenset(filter(self.matches, ACTIONS))

    def may_match_in(self, bucket: str) -> bool:
        """Whether a resource may match a key of the bucket. A `*` also spans the slash after the bucket's name."""
        first, *rest = self.bucket._parts
        return (first.match(bucket) if rest else first.fullmatch(bucket)) is not None

    def matches(self, text: str) -> bool:
        if self._is_prefix:
            return self._parts[0].match(text) is not None
        first, *rest = self._parts
        if not rest:
            return first.fullmatch(text) is not None
        match = first.match(text)
        for part in rest[:-1]:
            if match is None:
                return False
            match = part.search(text, match.end())  # the earliest match leaves most room for the rest
        tail = len(text) - self._last
        return match is not None and tail >= match.end() and rest[-1].match(text, tail) is not None


# --- conditions


def _unix_time(text: str) -> float:
    """Parse Unix seconds or an ISO 8601 date, by default in UTC."""
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", text):
        return float(text)
    date = datetime.fromisoformat(text)
    return (date if date.tzinfo else date.replace(tzinfo=UTC)).timestamp()


def _parse_bool(text: str) -> bool:
    return {"true": True, "false": False}[text.lower()]


def spelled(source: str) -> str:
    """Normalise a copy source, or a pattern of them: percent-encoded as by the AWS SDKs, without a leading slash."""
    return re.sub(
        "[^*?]+",
        lambda piece: quote(unquote_to_bytes(piece[0].encode(errors="surrogatepass")), safe="/="),
        source.removeprefix("/"),
    )


class Test(NamedTuple):
    """An operator of conditions. Its parsers raise ValueError or KeyError for a malformed value."""

    parse_actual: Callable[[str], Any]
    parse_wanted: Callable[[str], Any]
    matches: Callable[[Any, Any], bool]
    """(request's value, policy's value), both parsed."""


_LIKE: Final = Test(str, Pattern, lambda actual, wanted: wanted.matches(actual))
_ORDERS: Final = {
    "Equals": eq,
    "LessThan": lt,
    "LessThanEquals": le,
    "GreaterThan": gt,
    "GreaterThanEquals": ge,
}
TESTS: Final[dict[str, Test]] = {
    "StringEquals": Test(str, str, eq),
    "StringEqualsIgnoreCase": Test(str.lower, str.lower, eq),
    "StringLike": _LIKE,
    **{f"Numeric{name}": Test(float, float, compare) for name, compare in _ORDERS.items()},
    **{f"Date{name}": Test(_unix_time, _unix_time, compare) for name, compare in _ORDERS.items()},
    "Bool": Test(_parse_bool, _parse_bool, eq),
    "IpAddress": Test(ip_address, partial(ip_network, strict=False), lambda actual, wanted: actual in wanted),
    "ArnEquals": _LIKE,
    "ArnLike": _LIKE,
    "BinaryEquals": Test(base64.b64decode, base64.b64decode, eq),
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
FORMS: Final = {
    "Numeric": "a number",
    "Date": "a time as in 2027-01-31T12:00:00Z, or Unix seconds",
    "IpAddress": "an address or network, as in 192.0.2.0/24",
    "Binary": "base64",
    "": "true or false",  # Bool and Null; the other operators take any text
}
"""Operator prefix -> the accepted form of its values."""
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
    parsed: tuple[Any, ...]
    """`wanted`, as the operator compares it."""
    quantifier: str = ""
    """FOR_ALL or FOR_ANY: each of the request's values is judged on its own."""

    @staticmethod
    def parse(name: str, key: str, wanted: tuple[str, ...], *, of_identity: bool = False) -> Condition:
        """`name`: the operator as written, such as `StringNotLikeIfExists`. `of_identity`: the condition is in an
        identity policy, so OF_SENDER keys are allowed, and variables have been replaced."""
        quantifier, _, operator = name.removesuffix("IfExists").rpartition(":")
        base = NEGATED.get(operator, operator)
        lower = key.lower()
        if (base not in TESTS and operator != NULL) or quantifier not in ("", FOR_ALL, FOR_ANY):
            raise _unsupported(f"the condition operator {name[:80]}")
        row = row_of(KEY, key)
        if row is None or row.treatment in (LACKING, OF_BUCKET if of_identity else OF_SENDER):
            raise _unsupported(f"the condition key {key[:80]}", PolicyError if row is None else Lacking)
        if not of_identity and any("${" in value for value in wanted):
            raise _no_variables()
        if lower == COPY_SOURCE and base.startswith("String"):
            wanted = tuple(map(spelled, wanted))
        parse, parsed = _parse_bool if operator == NULL else TESTS[base].parse_wanted, []
        try:
            for value in wanted:
                parsed.append(parse(value))
        except ValueError, KeyError:
            form = next(FORMS[start] for start in FORMS if base.startswith(start))
            raise malformed(
                f"Invalid value in the condition {name[:80]} of {key[:80]}: write {form}, not {value[:80]!r}"
            ) from None
        tagged = lower.startswith((OBJECT_TAG, REQUEST_TAG))  # the names of tags are case-sensitive
        kept = lower.partition("/")[0] + "/" + key.partition("/")[2] if tagged else lower
        if_exists = name.endswith("IfExists")
        return Condition(base, operator in NEGATED, if_exists, kept, wanted, tuple(parsed), quantifier)

    def holds(self, facts: Fact) -> bool:
        """Null tests whether the request lacks a value for the key. If it does, any other condition holds only if it is
        IfExists, FOR_ALL, or negated without a quantifier."""
        actual = facts(self.key)
        values = (actual,) if isinstance(actual, str) else actual or ()
        if self.operator == NULL:
            return (not values) in self.parsed
        if not values and self.if_exists:
            return True
        if self.quantifier:
            each = (self._matches(value) != self.negated for value in values)
            return all(each) if self.quantifier == FOR_ALL else any(each)
        return any(map(self._matches, values)) != self.negated

    def _matches(self, actual: str) -> bool:
        test = TESTS[self.operator]
        try:
            return any(map(partial(test.matches, test.parse_actual(actual)), self.parsed))
        except ValueError, KeyError:  # a malformed value matches nothing
            return False

    @property
    def narrows(self) -> bool:
        """Whether it admits only senders from narrow networks. Then a statement for everybody does not make the policy
        public. A network is narrow if it is private, or no larger than /8 (IPv4) or /32 (IPv6)."""
        if (self.operator, self.key) != ("IpAddress", "aws:sourceip") or self.negated or self.if_exists:
            return False
        return all(
            net.prefixlen >= 8 if net.version == 4 else net.prefixlen >= 32 or net.subnet_of(_UNIQUE_LOCAL)
            for net in self.parsed
        )


_UNIQUE_LOCAL = IPv6Network("fc00::/7")
"""The private addresses of IPv6."""


# --- statements


@dataclass(frozen=True, slots=True)
class Statement:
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
        return (
            self.is_about(asked.sender)
            and self.names(asked.action)
            and self.reaches(asked.resource, asked.facts, asked.undecided)
        )

    def is_about(self, sender: frozenset[str]) -> bool:
        return (EVERYBODY in self.who or not self.who.isdisjoint(sender)) != self.others

    def names(self, action: str) -> bool:
        """Whether the statement applies to this action."""
        if action.lower() == DELETE_CORS:
            named = any(
                glob.text.lower() == DELETE_CORS or glob.matches("s3:PutBucketCORS") for glob in self.actions
            )
            return named != self.other_actions
        return any(glob.matches(action) for glob in self.actions) != self.other_actions

    def is_on(self, resource: str) -> bool:
        for glob in self.resources:
            if glob.matches(resource):
                return not self.other_resources
        return self.other_resources

    def reaches(self, resource: str, facts: Fact, undecided: tuple[str, ...]) -> bool:
        return self.is_on(resource) and (
            not self.conditions
            or all(
                self.effect == ALLOW if cond.key.startswith(undecided) else cond.holds(facts)
                for cond in self.conditions
            )
        )

    def check_obeyed(self) -> None:
        """Refuse a Deny of MinIO's s3:HeadBucket alone, which would have no effect (NAMES-1)."""
        heads = any(glob.text.lower() == "s3:headbucket" for glob in self.actions) and not self.other_actions
        if self.effect == DENY and heads and not self.names("s3:ListBucket"):
            raise malformed("a Deny of s3:HeadBucket has no effect: that request takes s3:ListBucket")

    def check_applies(self, bucket: str) -> None:
        """Refuse a statement that can never apply to one of its actions: it has no resource of the action's kind, or
        a condition that only listings can meet. Of the actions that a pattern or a NotAction stands for, one suffices."""
        on_bucket = self.is_on(bucket)
        on_objects = self.reaches_objects()
        unmet = self.needs_of_listings()
        for name, actions in self.named_actions().items():
            reached = {action for action in actions if (on_objects if action in ON_OBJECTS else on_bucket)}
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
            cond.key
            for cond in self.conditions
            if cond.key in LISTING_KEYS and not cond.holds(lambda _: None)
        ]

    def named_actions(self) -> dict[str, set[str]]:
        """Each action as it is written, or NotAction -> those of ACTIONS that it stands for."""
        named = {glob.text: set(glob.actions) for glob in self.actions}
        return {"NotAction": set(ACTIONS).difference(*named.values())} if self.other_actions else named

    def reaches_objects(self) -> bool:
        """Whether its resources include objects. As NotResource: whether they leave any."""
        parts = [glob.text.partition("/") for glob in self.resources]
        keys = [key if slash else "*" if name.endswith("*") else "" for name, slash, key in parts]
        return not any(set(key) == {"*"} for key in keys) if self.other_resources else any(keys)

    @property
    def is_public(self) -> bool:
        """Whether the statement allows something to everybody. Only a condition that `narrows` it makes it private."""
        opens = self.effect == ALLOW and EVERYBODY in self.who
        return opens and not any(cond.narrows for cond in self.conditions)


class Policy:
    def __init__(self, statements: tuple[Statement, ...]) -> None:
        self.statements = statements
        self.is_public = any(stmt.is_public for stmt in statements)
        self.keys = frozenset(condition.key for stmt in statements for condition in stmt.conditions)
        self.needs_tags = any(key.startswith(OBJECT_TAG) for key in self.keys)
        self.needs_headers = any(key.startswith(HEADER_KEYS) for key in self.keys)
        """Whether a condition is about a header of S3."""

    @staticmethod
    def parse(text: str, bucket: str, principals: Mapping[str, str]) -> Policy:
        """`principals` maps each name from `names_in` to its id in `RequestedAction.sender`. Raises PolicyError.
        Whether actions exist and can apply is left to `check_actions` and `Statement.check_applies` (new policies)."""
        listed = _statements(_document(text))
        return Policy(tuple(read_each("Statement", listed, lambda raw: _statement(raw, bucket, principals))))

    def judge(self, asked: RequestedAction) -> str | None:
        """Return DENY if a statement denies the action, else ALLOW if one allows it, else None."""
        number = self.deciding(asked)
        return self.statements[number - 1].effect if number else None

    def deciding(self, asked: RequestedAction) -> int:
        """The number, from 1, of the first statement that denies the action, else of the first that allows it, else 0."""
        first = 0
        for number, stmt in enumerate(self.statements, 1):
            if stmt.covers(asked):
                if stmt.effect == DENY:
                    return number
                first = first or number
        return first


def check_json(text: str) -> None:
    """Raise PolicyError if `parse_json` refuses a new policy. Syntax errors are left to the policy's parser."""
    try:
        parse_json(text.removeprefix("\ufeff"), "The policy")
    except BadDocument as error:
        if not isinstance(error.syntax, json.JSONDecodeError):
            raise malformed(str(error)) from None


def names_in(text: str) -> set[str]:
    """Return the principals in a policy, except `*`. Raises PolicyError."""
    principals = read_each("Statement", _statements(_document(text)), _principals)
    return {name for named, _ in principals for name in named} - {EVERYBODY}


def malformed(why: str) -> PolicyError:
    return PolicyError(why, code="MalformedPolicy")


def _unsupported(what: str, kind: type[PolicyError] = PolicyError) -> PolicyError:
    return kind(f"Atoll does not implement {what} in policies.", code="NotImplemented", status=501)


def _no_variables() -> PolicyError:
    why = "Atoll does not implement policy variables in a bucket's policy. Use them in the policy of a user or group."
    return PolicyError(why, code="NotImplemented", status=501)


def _document(text: str) -> dict[str, Any]:
    if len(text.encode()) > MAX_BYTES:
        raise malformed(f"Policies have up to {MAX_BYTES} bytes")
    try:
        document = json.loads(text)
    except json.JSONDecodeError as error:
        place = f"line {error.lineno}, column {error.colno}"
        raise malformed(f"No valid JSON in {place}: {error.msg}{character_note(error)}") from None
    except ValueError, RecursionError:
        document = None
    if not isinstance(document, dict):
        raise malformed("A policy is a JSON object with the field Statement")
    _check_fields(document, "Version", "Id", "Statement")
    if document.get("Version", VERSIONS[0]) not in VERSIONS:
        raise malformed(f'Version names no valid version of the policy language; write "{VERSIONS[0]}"')
    return document


def _check_fields(document: Mapping[str, Any], *names: str) -> None:
    if unknown := document.keys() - set(names):
        raise malformed(f"Unknown field {min(unknown)[:80]}; known here: {', '.join(names)}")


def check_actions(text: str) -> None:
    """Reject unknown actions in a policy that parses. Only new policies are checked, so that older ones keep working."""
    for number, raw in enumerate(_statements(json.loads(text)), 1):
        for action in _field_or_negation(raw, "Action")[0]:
            if action.lower() not in ACTIONS and not any(
                map(Pattern(action, re.IGNORECASE).matches, ACTIONS)
            ):
                raise malformed(f"Statement {number}: Policy has invalid action: S3 has no {action[:80]}")


def denials_of(text: str) -> str:
    """Return a policy with only those statements of `text` that deny; "" if it has none."""
    document = json.loads(text)
    denying = [raw for raw in _statements(document) if raw.get("Effect") == DENY]
    return (
        json.dumps(document | {"Statement": denying}, ensure_ascii=False, separators=(",", ":"))
        if denying
        else ""
    )


def _statements(document: dict[str, Any]) -> list[dict[str, Any]]:
    listed = document.get("Statement")
    listed = [listed] if isinstance(listed, dict) else listed
    if not isinstance(listed, list) or not listed or not all(isinstance(raw, dict) for raw in listed):
        raise malformed("The field Statement must be a list of one or more objects")
    known = (
        "Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource", "NotResource", "Condition"
    )  # fmt: skip
    read_each("Statement", listed, lambda raw: _check_fields(raw, *known))
    return listed


def _statement(raw: dict[str, Any], bucket: str, principals: Mapping[str, str]) -> Statement:
    effect = raw.get("Effect")
    if effect not in (ALLOW, DENY):
        raise malformed("Invalid effect: it is Allow or Deny")
    who, others = _principals(raw)
    if others and effect == ALLOW:
        raise malformed("Allow with NotPrincipal is not supported")
    actions, other_actions = _field_or_negation(raw, "Action")
    for action in actions:
        if action != "*" and not re.fullmatch(r"s3:[A-Za-z*?]+", action, re.IGNORECASE):
            raise malformed(f"Policy has invalid action {action[:80]!r}; write one such as s3:GetObject")
    resources, other_resources = _field_or_negation(raw, "Resource")
    for resource in resources:
        if "${" in resource:
            raise _no_variables()
        if not resource.startswith(ARN) or not Pattern(_bucket_of(resource)).matches(bucket):
            raise malformed(
                f"Policy has invalid resource: {resource[:200]} is not in the bucket {bucket};"
                f" write one such as {ARN}{bucket}/*"
            )
    return Statement(
        effect,
        frozenset(principals.get(name, name) for name in who),
        others,
        tuple(Pattern(action, re.IGNORECASE) for action in actions),
        other_actions,
        tuple(Pattern(resource.removeprefix(ARN)) for resource in resources),
        other_resources,
        tuple(Condition.parse(*each) for each in written_conditions(raw.get("Condition", {}))),
    )


def _bucket_of(resource: str) -> str:
    return resource.removeprefix(ARN).partition("/")[0]


def _principals(raw: dict[str, Any]) -> tuple[tuple[str, ...], bool]:
    """Return the principals as written, and whether they are negated (NotPrincipal)."""
    others = "NotPrincipal" in raw
    if others == ("Principal" in raw):
        raise malformed("Give either the field Principal or NotPrincipal")
    value = raw["NotPrincipal" if others else "Principal"]
    if value == EVERYBODY:
        return (EVERYBODY,), others
    if not isinstance(value, dict) or not value:
        raise malformed('Invalid principal in policy; write "*" or {"AWS": "arn:aws:iam::TENANT:user/NAME"}')
    if unknown := value.keys() - {"AWS", "CanonicalUser"}:
        raise _unsupported(f"principals of the kind {min(unknown)[:80]}")
    return tuple(name for some in value.values() for name in _strings(some, "principal")), others


def _field_or_negation(raw: dict[str, Any], name: str) -> tuple[tuple[str, ...], bool]:
    """Return the values of a field such as Action or of its negation (NotAction), and whether it is the negation."""
    negated = f"Not{name}" in raw
    if negated == (name in raw):
        raise malformed(f"Give either the field {name} or Not{name}")
    return _strings(raw[f"Not{name}" if negated else name], name.lower()), negated


def _strings(value: Any, what: str) -> tuple[str, ...]:
    listed = value if isinstance(value, list) else [value]
    if not listed or not all(isinstance(text, str) and text for text in listed):
        raise malformed(f"Policy has invalid {what}; write a text, or a list of one or more texts")
    return tuple(listed)


def written_conditions(block: Any) -> Iterator[tuple[str, str, tuple[str, ...]]]:
    """Yield operator, key and values of each condition of a statement. Raises PolicyError."""
    if not isinstance(block, dict) or not all(isinstance(keys, dict) for keys in block.values()):
        raise malformed('Policy has invalid conditions; write Condition as {"OPERATOR": {"KEY": "VALUE"}}')
    for operator, keys in block.items():
        for key, wanted in keys.items():
            listed = wanted if isinstance(wanted, list) else [wanted]
            if not listed or not all(isinstance(value, str | int | float | bool) for value in listed):
                raise malformed(f"Policy has invalid values of {key[:80]}; write a text, or a list of texts")
            values = (str(value).lower() if isinstance(value, bool) else str(value) for value in listed)
            yield operator, key, tuple(values)
