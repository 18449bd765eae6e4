"""Policies of users, groups, access keys and temporary keys: the language of `policy`, without principals, for any bucket,
and with variables.

IDENTITY-1  What a variable stands for is plain text within one segment of a path: never a wildcard, never a slash.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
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
    Lacking,
    Pattern,
    PolicyError,
    Statement,
    check_json,
    malformed,
    written_conditions,
)
from peer.access.vocabulary import (
    ACTION,
    DENIABLE,
    KEY,
    LACKING,
    LEVEL,
    VARIABLE,
    WORKS,
    is_other_service,
    names,
    row_of,
)
from peer.base.denials import undenied_versions
from peer.errors import Invalid
from peer.objects.levels import Leveled, need
from peer.objects.names import check_bucket_name

MAX_SESSION_BYTES: Final = 4096
"""The longest policy of a temporary key, which each of its requests carries."""
OTHER_SERVICES: Final = frozenset(
    ("admin", "glue", "iam", "kms", "s3-object-lambda", "s3express", "s3tables", "s3vectors", "sts")
)
"""The services besides S3 that a policy may name below LEVEL."""
WARNINGS_MOST: Final = 3
_OF_NO_BUCKET: Final = frozenset(("s3:listallmybuckets",))
_WORKING, _DENIABLE = names(ACTION, WORKS), names(ACTION, DENIABLE)
_EARLIER: Final = names(ACTION, later=False)
_IN_BUCKET: Final = re.compile(r"arn:(?:aws[a-z-]*|\*):s3:::([^/].*)", re.DOTALL)
_NO_BUCKET: Final = re.compile(
    r"arn:[^:]*:s3:[^:]*:[^:]+:(accesspoint|access-grants|async-request|job|storage-lens)\b"
)
_FIELDS: Final = ("Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition")
_VARIABLE: Final = re.compile(r"\$\{([^}]*)(\}?)")
_TOKEN: Final = re.compile(r'("(?:[^"\\]|\\.)*")(\s*:)?|[{}]')


class Numbered(NamedTuple):
    """A statement, and how its author finds it."""

    number: int
    """Counted from 1."""
    sid: str
    statement: Statement


def check_policy(text: str, *, session: bool = False, new: bool = True) -> None:
    """Raise Invalid (MalformedPolicy) with the place of the first mistake. `session`: it is for a temporary key.
    `new`: see NAMES-3."""
    most = MAX_SESSION_BYTES if session else MAX_BYTES
    if (size := len(text.encode(errors="replace"))) > most:
        raise malformed(f"the policy has {size} bytes, and may have {most}")
    check_json(text)
    statements, places = read(text, "name"), _Places(text)
    if not new:
        return
    for one in statements:
        with places.at(one.number, "Action"):
            one.statement.check_obeyed()
    if not session:
        account_denials(text, "name", strict=True)


def need_level(epoch: Leveled, text: str, *, session: bool = False) -> None:
    """Raise unless all peers of the ring obey this valid policy alike (NAMES-2). It may also be a bucket's."""
    if epoch.format_level < LEVEL and any(_is_later(one, session) for one in _written(text)):
        need(epoch, LEVEL)


def _is_later(one: dict[str, Any], session: bool) -> bool:
    if not session and _denies_by_name(one):
        return True
    actions = [
        text for text in _values(one, "Action") if text.lower().partition(":")[0] not in OTHER_SERVICES
    ]
    if not all(_stands_for(text, _EARLIER) for text in actions):
        return True
    if not actions and "Action" in one:
        return False
    resources, conditions = _values(one, "Resource"), list(written_conditions(one.get("Condition") or {}))
    texts = [*resources, *(text for _, _, values in conditions for text in values)]
    rows = [row_of(VARIABLE, found[1]) for text in texts for found in _VARIABLE.finditer(text)]
    rows += [row_of(KEY, key) for _, key, _ in conditions]
    return (
        any(row is None or row.later for row in rows)
        or any(operator.startswith(("For", "Arn", "Binary")) for operator, _, _ in conditions)
        or not all(
            text == "*" or _IN_BUCKET.fullmatch(text) or _service_in(text) in OTHER_SERVICES
            for text in resources
        )
    )


def warning_about(text: str) -> str:
    """For a valid policy: which actions and resources can have no effect; "" if there are none."""
    lacks: list[str] = []
    statements = read(text, "${aws:username}", lacks)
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
    found += [*_unlisted(statements), *lacks, *undenied_versions(text)]
    more = [f"and {len(found) - WARNINGS_MOST} more"] if len(found) > WARNINGS_MOST else []
    return "; ".join(found[:WARNINGS_MOST] + more)


def _unlisted(statements: tuple[Numbered, ...]) -> Iterator[str]:
    """In MinIO, `s3:*` on `BUCKET/*` also lists the bucket."""
    lists = [
        one for one in statements if one.statement.effect == ALLOW and one.statement.names("s3:ListBucket")
    ]
    if not any(
        one.statement.other_resources or any("/" not in it.text for it in one.statement.resources)
        for one in lists
    ):
        for number, _, statement in lists[:1]:
            if statement.resources and not list(_lacking(statement, True)):
                bucket = statement.resources[0].text.partition("/")[0][:80].encode(errors="replace").decode()
                yield f"statement {number} allows no listing: add a resource such as {ARN}{bucket}"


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
        if actions.isdisjoint(_WORKING):
            continue
        if not actions.isdisjoint(ON_OBJECTS):
            if not has_objects and (actions <= ON_OBJECTS or not others_reach_objects):
                for_objects.append(name)
        elif not has_buckets and not actions <= _OF_NO_BUCKET:
            for_buckets.append(name)
    bucket = (texts[0].partition("/")[0][:80] if texts else "BUCKET").encode(errors="replace").decode()
    verb = "allows" if statement.effect == ALLOW else "denies"
    for some, kind, keys in ((for_objects, "object", "/*"), (for_buckets, "bucket", "")):
        if some:
            yield f"{verb} {_some_of(some)} for no {kind}: add a resource such as {ARN}{bucket}{keys}"


def _some_of(actions: list[str]) -> str:
    shown = ", ".join(one[:80] for one in actions[:5]) + (", ..." if len(actions) > 5 else "")
    return shown.encode(errors="replace").decode()


def read(text: str, name: str, lacks: list[str] | None = None) -> tuple[Numbered, ...]:
    """Return the statements about S3, with `name` for `${aws:username}`. Raises PolicyError. What allows nothing here is
    described in `lacks` (NAMES-1)."""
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
    found, notes = [], [] if lacks is None else lacks
    for number, one in enumerate(listed, 1):
        try:
            if (statement := _statement(one, name, number, places)) is not None:
                found.append(Numbered(number, one.get("Sid", ""), statement))
        except Lacking as error:
            if one["Effect"] == DENY:
                raise _not_obeyed(error) from None
            notes.append(f"statement {number} allows nothing: {str(error).partition(': ')[2].rstrip('.')}")
        allowed = (
            _values(one, "Action") if lacks is not None and one["Effect"] == ALLOW and "Action" in one else []
        )
        notes += (f"statement {number} {note}" for note in _idle(allowed))
    return tuple(found)


def _idle(allowed: Iterable[str]) -> Iterator[str]:
    """Why an Allow of some of these actions changes nothing."""
    idle = list(filter(_is_idle, allowed))
    if unknown := _some_of([one for one in idle if not _stands_for(one, _DENIABLE)]):
        yield f"allows nothing by {unknown}: no request here takes such an action"
    if free := _some_of([one for one in idle if _stands_for(one, _DENIABLE)]):
        yield f"adds no right by {free}: of these Atoll has only actions on one's own credentials, which need no Allow"


def account_denials(text: str, name: str, *, strict: bool = False) -> tuple[Numbered, ...]:
    """The statements of a readable policy that deny DENIABLE actions. One that names them holds whatever its resources
    are, since Atoll has no roles. `*` and NotAction need the resource `*`.

    Earlier versions stored such statements with any conditions. Unless `strict`, a Deny holds without those that
    cannot be judged."""
    found, places = [], _Places(text)
    for number, one in enumerate(_written(text), 1):
        resources = one.get("Resource")
        everywhere = "*" in (resources if isinstance(resources, list) else [resources])
        if not (_denies_by_name(one) or (everywhere and one["Effect"] == DENY)):
            continue
        actions = tuple(Pattern(text, re.IGNORECASE) for text in _values(one, "Action"))
        statement = Statement(
            DENY, frozenset(), True, actions, "NotAction" in one, (Pattern("*"),), False, ()
        )
        if not any(map(statement.names, _DENIABLE)):
            continue
        try:
            with places.at(number, "Condition"):
                statement = replace(statement, conditions=_conditions(one, name))
        except PolicyError as error:
            if strict:
                raise _not_obeyed(error) from None
        found.append(Numbered(number, one.get("Sid", ""), statement))
    return tuple(found)


def _written(text: str) -> list[dict[str, Any]]:
    """The statements of a valid policy."""
    listed = json.loads(text.removeprefix("\ufeff"))["Statement"]
    return [listed] if isinstance(listed, dict) else listed


def _stands_for(text: str, actions: frozenset[str]) -> bool:
    return text.lower() in actions or any(map(Pattern(text.lower()).matches, actions))


def _denies_by_name(one: dict[str, Any]) -> bool:
    named = _values(one, "Action") if one["Effect"] == DENY and "Action" in one else []
    return any(text != "*" and _stands_for(text, _DENIABLE) for text in named)


def _is_idle(action: str) -> bool:
    return action.lower() not in _DENIABLE and not _stands_for(action, _WORKING)


def _not_obeyed(error: PolicyError) -> PolicyError:
    return malformed(f"{str(error).rstrip('.')}, so this Deny could not be obeyed; write it without that")


class _Places:
    """The lines of the fields of a JSON object. Statement 0 is the document itself."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._offsets: dict[tuple[int, str], int] = {}
        number = depth = 0
        for token in _TOKEN.finditer(text):
            if token[0] == "{":
                depth += 1
                if depth == 2:
                    number += 1
                    self._offsets[number, ""] = token.start()
            elif token[0] == "}":
                depth -= 1
            elif token[2] and depth <= 2:
                self._offsets[number if depth == 2 else 0, json.loads(token[1])] = token.start()

    @contextmanager
    def at(self, number: int, field: str) -> Iterator[None]:
        """Put this place before the message of a PolicyError."""
        try:
            yield
        except PolicyError as error:
            offset = self._offsets.get((number, field), self._offsets.get((number, ""), 0))
            raise type(error)(
                str(self._error(offset, number, field, str(error))), code="MalformedPolicy"
            ) from None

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
        conditions = _conditions(one, name)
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
    if colon and is_other_service(service):
        return None
    if text != "*" and service != "s3":
        raise malformed(f"unknown action {text[:80]!r}; write one such as s3:GetObject")
    if not _stands_for(text, ACTIONS):
        raise malformed(f"S3 has no action {text[:80]!r}")
    return Pattern(text, re.IGNORECASE)


def _resource(text: str, name: str) -> Pattern | None:
    if text == "*":
        return Pattern(text)
    if _NO_BUCKET.match(text) or is_other_service(_service_in(text)):
        return None
    if found := _IN_BUCKET.fullmatch(re.sub(r"^(arn:[^:]*:s3):\*?:\*?:", r"\1:::", text)):
        return Pattern(_expanded(found[1], name, LITERAL))
    raise malformed(f"{text[:200]!r} is no resource; write arn:aws:s3:::BUCKET or arn:aws:s3:::BUCKET/KEY")


def _service_in(resource: str) -> str:
    found = re.match(r"arn:[^:]*:([^:]*):", resource)
    return found[1] if found else ""


def _conditions(one: dict[str, Any], name: str) -> tuple[Condition, ...]:
    told = one.get("Condition")
    return tuple(_condition(*each, name) for each in written_conditions({} if told is None else told))


def _condition(operator: str, key: str, wanted: tuple[str, ...], name: str) -> Condition:
    literal = LITERAL if "Like" in operator or "Arn" in operator else {}
    if key.lower() == COPY_SOURCE:
        literal = {ord(sign): quote(sign) for sign in "*?%"}
    slash = "/" if key.lower() in (USERNAME, "aws:userid") else "%2F"
    wanted = tuple(_expanded(text, name, literal, slash) for text in wanted)
    return Condition.parse(operator, key, wanted, of_identity=True)


def _expanded(text: str, name: str, literal: dict[int, str], slash: str = "%2F") -> str:
    """Replace variables and escapes. `literal` keeps their values from being read as wildcards (IDENTITY-1)."""

    def value_of(found: re.Match[str]) -> str:
        variable = found[1].partition(",")[0].strip()  # a default never counts: every sender has a name
        if not found[2] or (row := row_of(VARIABLE, variable)) is None:
            raise malformed(
                f"unknown variable {found[0][:80]!r}; there are ${{aws:username}}, ${{*}}, ${{?}} and ${{$}}"
            )
        if row.treatment == LACKING:
            raise Lacking(f"Atoll has no value for the variable {found[0][:80]}")
        return (name.replace("/", slash) if ":" in variable else variable).translate(literal)

    return _VARIABLE.sub(value_of, text)
