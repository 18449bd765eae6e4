"""Policies of users, groups, access keys and temporary keys: the language of `policy`, without principals, for any bucket,
and with variables.

IDENTITY-1  What a variable stands for is plain text within one segment of a path: never a wildcard, never a slash.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from peer.access.policy import (
    ACTIONS,
    ALLOW,
    ARN,
    COPY_SOURCE,
    DENY,
    EVERYBODY,
    LISTINGS,
    LITERAL,
    MAX_BYTES,
    ON_OBJECTS,
    USERNAME,
    VERSIONS,
    Condition,
    Pattern,
    PolicyError,
    Statement,
    malformed,
    written_conditions,
)
from peer.errors import Invalid
from peer.objects.names import check_bucket_name

MAX_SESSION_BYTES: Final = 4096
"""The longest policy of a temporary key, which each of its requests carries."""
OTHER_SERVICES: Final = frozenset(
    ("admin", "glue", "iam", "kms", "s3-object-lambda", "s3express", "s3tables", "s3vectors", "sts")
)
"""A policy may name their actions, to no effect. Any other service is taken for a slip."""
WARNINGS_MOST: Final = 3
_OF_NO_BUCKET: Final = frozenset(("s3:listallmybuckets",))
_FIELDS: Final = ("Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition")
_VARIABLE: Final = re.compile(r"\$\{([^}]*)(\}?)")
_TOKEN: Final = re.compile(r'("(?:[^"\\]|\\.)*")(\s*:)?|[{}]')


class Numbered(NamedTuple):
    """A statement, and how its author finds it."""

    number: int
    """Counted from 1."""
    sid: str
    statement: Statement


def check_policy(text: str, *, session: bool = False) -> None:
    """Raise Invalid (MalformedPolicy) with the place of the first mistake. `session`: it is for a temporary key."""
    most = MAX_SESSION_BYTES if session else MAX_BYTES
    if (size := len(text.encode(errors="replace"))) > most:
        raise malformed(f"the policy has {size} bytes, and may have {most}")
    read(text, "name")


def warning_about(text: str) -> str:
    """For a valid policy: which actions and resources can have no effect; "" if there are none."""
    statements = read(text, "${aws:username}")
    on_objects = {one.statement.effect for one in statements if one.statement.reaches_objects()}
    found = [
        f"statement {number} {lack}"
        for number, _, statement in statements
        for lack in (
            *_mistyped(statement),
            *_lacking(statement, statement.effect in on_objects),
            *_unmet(statement),
        )
    ]
    more = [f"and {len(found) - WARNINGS_MOST} more"] if len(found) > WARNINGS_MOST else []
    return "; ".join(found[:WARNINGS_MOST] + more)


def _mistyped(statement: Statement) -> Iterator[str]:
    for text in (one.text for one in statement.resources):
        shown = repr(ARN + text[:80].encode(errors="replace").decode())
        bucket = text.partition("/")[0]
        begin = re.split(r"[*?]|\$\{", bucket)[0]  # what follows a wildcard may be part of a key
        try:
            check_bucket_name(bucket if begin == bucket else f"{begin[:60]}any")
        except Invalid:
            yield f"has the resource {shown}, but no bucket can have such a name"
        else:
            if text != text.rstrip():
                yield f"has the resource {shown}, which matches only keys that end with a blank"


def _unmet(statement: Statement) -> Iterator[str]:
    if unmet := statement.needs_of_listings():
        lists = statement.other_resources or any("/" not in one.text for one in statement.resources)
        for name, actions in statement.named_actions().items():
            if actions.isdisjoint(LISTINGS) or not (lists or actions.isdisjoint(ON_OBJECTS)):
                yield f"never applies to {name[:80]}, as only a bucket's listing has {unmet[0]}: name the keys in Resource"


def _lacking(statement: Statement, others_reach_objects: bool) -> Iterator[str]:
    """A pattern such as `s3:*` is often meant for one kind of resource. So it lacks only objects, and only if no statement
    with the same effect has any."""
    if statement.other_resources:
        return
    texts = [one.text for one in statement.resources]
    has_buckets, has_objects = any("/" not in one for one in texts), statement.reaches_objects()
    for_objects, for_buckets = [], []
    for name, actions in statement.named_actions().items():
        if not actions.isdisjoint(ON_OBJECTS):
            if not has_objects and (actions <= ON_OBJECTS or not others_reach_objects):
                for_objects.append(name)
        elif not has_buckets and not actions <= _OF_NO_BUCKET:
            for_buckets.append(name)
    bucket = (texts[0].partition("/")[0][:80] if texts else "BUCKET").encode(errors="replace").decode()
    verb = "allows" if statement.effect == ALLOW else "denies"
    for names, kind, keys in ((for_objects, "object", "/*"), (for_buckets, "bucket", "")):
        if names:
            which = ", ".join(one[:80] for one in names[:5]) + (", ..." if len(names) > 5 else "")
            yield f"{verb} {which} for no {kind}: add a resource such as {ARN}{bucket}{keys}"


def read(text: str, name: str) -> tuple[Numbered, ...]:
    """Return the statements about S3, with `name` for `${aws:username}`. Raises PolicyError."""
    text = text.removeprefix("\ufeff")
    try:
        text.encode()
        document = json.loads(text)
    except json.JSONDecodeError as error:
        raise malformed(f"line {error.lineno}, column {error.colno}: no valid JSON: {error.msg}") from None
    except (ValueError, RecursionError):
        raise malformed("the policy is no valid JSON") from None
    if not isinstance(document, dict):
        raise malformed('line 1: a policy is a JSON object with the field "Statement"')
    places = _Places(text)
    for field, value in document.items():
        with places.at(0, field):
            if field not in ("Version", "Id", "ID", "Statement"):
                raise malformed("unknown field; a policy has Version, Id and Statement")
            if field == "Version" and value not in ("", *VERSIONS):
                raise malformed(f"unknown version; write {VERSIONS[0]}")
    listed = document.get("Statement")
    listed = [listed] if isinstance(listed, dict) else listed
    with places.at(0, "Statement"):
        if not isinstance(listed, list) or not listed or not all(isinstance(one, dict) for one in listed):
            raise malformed("must be a list of one or more objects")
    return tuple(
        Numbered(number, one.get("Sid", ""), statement)
        for number, one in enumerate(listed, 1)
        if (statement := _statement(one, name, number, places)) is not None
    )


class _Places:
    """The lines of the fields of a JSON object. Statement 0 is the document itself. Refuses a field that is given twice,
    since JSON would drop the first without a word."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._offsets: dict[tuple[int, str], int] = {}
        number, within = 0, list[set[str]]()
        for token in _TOKEN.finditer(text):
            if token[0] == "{":
                within.append(set())
                if len(within) == 2:
                    number += 1
                    self._offsets[number, ""] = token.start()
            elif token[0] == "}":
                within.pop()
            elif token[2]:
                field, place = json.loads(token[1]), number if len(within) > 1 else 0
                if field in within[-1]:
                    raise self._error(token.start(), place, field, "is given twice")
                within[-1].add(field)
                if len(within) <= 2:
                    self._offsets[place, field] = token.start()

    @contextmanager
    def at(self, number: int, field: str) -> Iterator[None]:
        """Put this place before the message of a PolicyError."""
        try:
            yield
        except PolicyError as error:
            offset = self._offsets.get((number, field), self._offsets.get((number, ""), 0))
            raise self._error(offset, number, field, str(error)) from None

    def _error(self, offset: int, number: int, field: str, why: str) -> PolicyError:
        line, statement = self._text.count("\n", 0, offset) + 1, f", statement {number}" if number else ""
        return malformed(f"line {line}{statement}, {field[:80]}: {why}".encode(errors="replace").decode())


def _statement(one: dict[str, Any], name: str, number: int, places: _Places) -> Statement | None:
    """None for a statement that is only about other services, whatever its resources and conditions."""
    for field, value in one.items():
        with places.at(number, field):
            if field in ("Principal", "NotPrincipal"):
                raise malformed("only a bucket's policy has principals; this one is about whoever has it")
            if field not in _FIELDS:
                raise malformed(f"unknown field; a statement has {', '.join(_FIELDS)}")
            if field == "Sid" and not (isinstance(value, str) and value.isprintable()):
                raise malformed("must be one line of text")
    with places.at(number, "Effect"):
        if (effect := one.get("Effect")) not in (ALLOW, DENY):
            raise malformed("must be Allow or Deny")
    with places.at(number, "NotAction" if (other_actions := "NotAction" in one) else "Action"):
        actions = tuple(filter(None, map(_action, _values(one, "Action"))))
    if not actions and not other_actions:
        return None
    with places.at(number, "NotResource" if (other_resources := "NotResource" in one) else "Resource"):
        resources = tuple(filter(None, (_resource(text, name) for text in _values(one, "Resource"))))
    with places.at(number, "Condition"):
        told = one.get("Condition")
        conditions = tuple(
            _condition(*each, name) for each in written_conditions({} if told is None else told)
        )
    everybody = frozenset((EVERYBODY,))
    return Statement(effect, everybody, False, actions, other_actions, resources, other_resources, conditions)


def _values(one: dict[str, Any], field: str) -> list[str]:
    """The values of a field or of its negation."""
    if (field in one) == (f"Not{field}" in one):
        raise malformed(f"a statement needs either {field} or Not{field}")
    told: Any = one.get(field, one.get(f"Not{field}"))
    listed = told if isinstance(told, list) else [told]
    if not listed or not all(isinstance(text, str) and text for text in listed):
        raise malformed("must be a text, or a list of one or more texts")
    return listed


def _action(text: str) -> Pattern | None:
    service, colon, _ = text.lower().partition(":")
    if colon and service in OTHER_SERVICES:
        return None
    pattern = Pattern(text, re.IGNORECASE)
    if text != "*" and service != "s3":
        raise malformed(f"unknown action {text[:80]!r}; write one such as s3:GetObject")
    if text.lower() not in ACTIONS and not any(map(pattern.matches, ACTIONS)):
        raise malformed(f"S3 has no action {text[:80]!r}")
    return pattern


def _resource(text: str, name: str) -> Pattern | None:
    if text == "*":
        return Pattern(text)
    if found := re.fullmatch(r"arn:(?:aws[a-z-]*|\*):s3:::([^/].*)", text, re.DOTALL):
        return Pattern(_expanded(found[1], name, LITERAL))
    if (found := re.match(r"arn:[^:]*:([^:]*):", text)) and found[1] in OTHER_SERVICES:
        return None
    raise malformed(f"{text[:200]!r} is no resource; write arn:aws:s3:::BUCKET or arn:aws:s3:::BUCKET/KEY")


def _condition(operator: str, key: str, wanted: tuple[str, ...], name: str) -> Condition:
    literal = LITERAL if "Like" in operator else {}
    if key.lower() == COPY_SOURCE:
        literal = {ord(sign): quote(sign) for sign in "*?%"}
    slash = "/" if key.lower() == USERNAME else "%2F"
    wanted = tuple(_expanded(text, name, literal, slash) for text in wanted)
    return Condition.parse(operator, key, wanted, of_identity=True)


def _expanded(text: str, name: str, literal: dict[int, str], slash: str = "%2F") -> str:
    """Replace variables and escapes. `literal` keeps their values from being read as wildcards (IDENTITY-1)."""
    values = {USERNAME: name.replace("/", slash), "*": "*", "?": "?", "$": "$"}

    def value_of(found: re.Match[str]) -> str:
        if not found[2] or found[1].lower() not in values:
            raise malformed(
                f"unknown variable {found[0][:80]!r}; there are ${{aws:username}}, ${{*}}, ${{?}} and ${{$}}"
            )
        return values[found[1].lower()].translate(literal)

    return _VARIABLE.sub(value_of, text)
