"""Identity policies (of users, groups and keys): the language of `policy`, with variables and without principals.

IDENTITY-1  What a variable stands for is plain text within one segment of a path: never a wildcard, never a slash.
"""

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from atoll.base.documents import character_note
from atoll.errors import Invalid
from peer.base.denials import undenied_versions
from peer.identity.access.policy import (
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
from peer.identity.access.vocabulary import (
    ACTION,
    DENIABLE,
    LACKING,
    VARIABLE,
    WORKS,
    is_other_service,
    names,
    row_of,
)
from peer.objects.names import check_bucket_name

MAX_SESSION_BYTES: Final = 4096
"""The longest policy of a temporary key, which each of its requests carries."""
MAX_WARNINGS: Final = 3
_BUCKETLESS_ACTIONS: Final = frozenset(("s3:listallmybuckets",))
_WORKING, _DENIABLE = names(ACTION, WORKS), names(ACTION, DENIABLE)
_IN_BUCKET: Final = re.compile(r"arn:(?:aws[a-z-]*|\*):s3:::([^/].*)", re.DOTALL)
_NO_BUCKET: Final = re.compile(
    r"arn:[^:]*:s3:[^:]*:[^:]+:(accesspoint|access-grants|async-request|job|storage-lens)\b"
)
_FIELDS: Final = ("Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition")
_VARIABLE: Final = re.compile(r"\$\{([^}]*)(\}?)")
_TOKEN: Final = re.compile(r'("(?:[^"\\]|\\.)*")(\s*:)?|[{}]')


class Numbered(NamedTuple):
    number: int
    """Counted from 1."""
    sid: str
    statement: Statement


def check_policy(text: str, *, session: bool = False, new: bool = True) -> None:
    """Raise MalformedPolicy with the position of the first mistake. `session`: for a temporary key. `new`: see NAMES-3."""
    limit = MAX_SESSION_BYTES if session else MAX_BYTES
    if (size := len(text.encode(errors="replace"))) > limit:
        raise malformed(f"the policy has {size} bytes, and may have {limit}")
    check_json(text)
    statements, locator = read(text, "name"), _Locator(text)
    if not new:
        return
    for stmt in statements:
        with locator.at(stmt.number, "Action"):
            stmt.statement.check_obeyed()
    # The author of such a Deny or exclusion would count on a protection that is not there.
    idle = [(stmt, lack) for stmt, lack in _idle_parts(statements) if stmt.statement.effect == DENY]
    idle += [
        (stmt, lack)
        for stmt in statements
        if stmt.statement.other_resources
        for lack in _typo_warnings(stmt.statement)
    ]
    for stmt, lack in idle:
        with locator.at(stmt.number, "Resource"):
            raise malformed(f"this statement {lack}")
    if not session:
        account_denials(text, "name", strict=True)


def warning_about(text: str) -> str:
    """For a valid policy: which actions and resources can have no effect; "" if there are none."""
    lacks: list[str] = []
    statements = read(text, "${aws:username}", lacks)
    warnings = [f"statement {stmt.number} {lack}" for stmt, lack in _idle_parts(statements)]
    warnings += [*_listing_warnings(statements), *lacks, *undenied_versions(text)]
    more = [f"and {len(warnings) - MAX_WARNINGS} more"] if len(warnings) > MAX_WARNINGS else []
    return "; ".join(warnings[:MAX_WARNINGS] + more)


def _idle_parts(statements: tuple[Numbered, ...]) -> Iterator[tuple[Numbered, str]]:
    """Describe each resource and action that can have no effect in its statement."""
    on_objects = {stmt.statement.effect for stmt in statements if stmt.statement.reaches_objects()}
    for stmt in statements:
        for lack in (
            *_typo_warnings(stmt.statement),
            *_resource_warnings(stmt.statement, stmt.statement.effect in on_objects),
            *_condition_warnings(stmt.statement),
        ):
            yield stmt, lack


def can_apply(raw: dict[str, Any]) -> bool:
    """Whether the resources and conditions of a statement fit each of its actions."""
    statements = [stmt.statement for stmt in read(json.dumps({"Statement": raw}), "name")]
    return not any(
        any(_resource_warnings(stmt, False)) or any(_condition_warnings(stmt)) for stmt in statements
    )


def _listing_warnings(statements: tuple[Numbered, ...]) -> Iterator[str]:
    """In MinIO, `s3:*` on `BUCKET/*` also lists the bucket."""
    lists = [
        stmt
        for stmt in statements
        if stmt.statement.effect == ALLOW and stmt.statement.names("s3:ListBucket")
    ]
    if not any(
        stmt.statement.other_resources or any("/" not in it.text for it in stmt.statement.resources)
        for stmt in lists
    ):
        for number, _, statement in lists[:1]:
            if statement.resources and not list(_resource_warnings(statement, True)):
                bucket = statement.resources[0].text.partition("/")[0][:80].encode(errors="replace").decode()
                yield f"statement {number} allows no listing: add a resource such as {ARN}{bucket}"


def _typo_warnings(statement: Statement) -> Iterator[str]:
    for text in (resource.text for resource in statement.resources):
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


def _condition_warnings(statement: Statement) -> Iterator[str]:
    if unmet := statement.needs_of_listings():
        lists = statement.other_resources or any("/" not in resource.text for resource in statement.resources)
        for name, actions in statement.named_actions().items():
            if actions.isdisjoint(LISTINGS) or not (lists or actions.isdisjoint(ON_OBJECTS)):
                yield f"never applies to {name[:80]}, as only a bucket's listing has {unmet[0]}: name the keys in Resource"


def _resource_warnings(statement: Statement, others_reach_objects: bool) -> Iterator[str]:
    """Warn of actions without a resource of their kind. A pattern such as `s3:*` is often meant for one kind only, so
    it is reported only for objects, and only if no statement with the same effect covers any."""
    if statement.other_resources:
        return
    texts = [resource.text for resource in statement.resources]
    has_buckets, has_objects = any("/" not in resource for resource in texts), statement.reaches_objects()
    for_objects, for_buckets = [], []
    for name, actions in statement.named_actions().items():
        if actions.isdisjoint(_WORKING):
            continue
        if not actions.isdisjoint(ON_OBJECTS):
            if not has_objects and (actions <= ON_OBJECTS or not others_reach_objects):
                for_objects.append(name)
        elif not has_buckets and not actions <= _BUCKETLESS_ACTIONS:
            for_buckets.append(name)
    bucket = (texts[0].partition("/")[0][:80] if texts else "BUCKET").encode(errors="replace").decode()
    verb = "allows" if statement.effect == ALLOW else "denies"
    for some, kind, keys in ((for_objects, "object", "/*"), (for_buckets, "bucket", "")):
        if some:
            yield f"{verb} {_summary(some)} for no {kind}: add a resource such as {ARN}{bucket}{keys}"


def _summary(actions: list[str]) -> str:
    shown = ", ".join(name[:80] for name in actions[:5]) + (", ..." if len(actions) > 5 else "")
    return shown.encode(errors="replace").decode()


def read(text: str, name: str, lacks: list[str] | None = None) -> tuple[Numbered, ...]:
    """Parse the statements about S3, with `name` for `${aws:username}`. Appends a warning to `lacks` for each Allow of
    something unsupported (NAMES-1). Raises PolicyError."""
    text = text.removeprefix("\ufeff")
    try:
        text.encode()
        document = json.loads(text)
    except json.JSONDecodeError as error:
        place = f"line {error.lineno}, column {error.colno}"
        raise malformed(f"{place}: no valid JSON: {error.msg}{character_note(error)}") from None
    except ValueError, RecursionError:
        raise malformed("the policy is no valid JSON") from None
    if not isinstance(document, dict):
        raise malformed('line 1: a policy is a JSON object with the field "Statement"')
    locator = _Locator(text)
    for field, value in document.items():
        with locator.at(0, field):
            if field not in ("Version", "Id", "ID", "Statement"):
                raise malformed("unknown field; a policy has Version, Id and Statement")
            if field == "Version" and value not in ("", *VERSIONS):
                raise malformed(f"unknown version; write {VERSIONS[0]}")
    listed = document.get("Statement")
    listed = [listed] if isinstance(listed, dict) else listed
    with locator.at(0, "Statement"):
        if not isinstance(listed, list) or not listed or not all(isinstance(raw, dict) for raw in listed):
            raise malformed("must be a list of one or more objects")
    parsed, notes = [], [] if lacks is None else lacks
    for number, raw in enumerate(listed, 1):
        try:
            if (statement := _statement(raw, name, number, locator)) is not None:
                parsed.append(Numbered(number, raw.get("Sid", ""), statement))
        except Lacking as error:
            if raw["Effect"] == DENY:
                raise _unenforceable(error) from None
            notes.append(f"statement {number} allows nothing: {str(error).partition(': ')[2].rstrip('.')}")
        allowed = (
            _values(raw, "Action") if lacks is not None and raw["Effect"] == ALLOW and "Action" in raw else []
        )
        notes += (f"statement {number} {note}" for note in _no_op_warnings(allowed))
    return tuple(parsed)


def _no_op_warnings(allowed: Iterable[str]) -> Iterator[str]:
    idle = list(filter(_is_no_op, allowed))
    if unknown := _summary([name for name in idle if not _matches_any(name, _DENIABLE)]):
        yield f"allows nothing by {unknown}: no request here takes such an action"
    if free := _summary([name for name in idle if _matches_any(name, _DENIABLE)]):
        yield f"adds no right by {free}: of these Atoll has only actions on one's own credentials, which need no Allow"


def account_denials(text: str, name: str, *, strict: bool = False) -> tuple[Numbered, ...]:
    """The statements of a readable policy that deny DENIABLE actions. One that names them holds whatever its resources
    are, since Atoll has no roles. `*` and NotAction need the resource `*`.

    Earlier versions stored such statements with any conditions. Unless `strict`, a Deny whose conditions cannot be
    parsed applies unconditionally.
    """
    parsed, locator = [], _Locator(text)
    for number, raw in enumerate(_raw_statements(text), 1):
        resources = raw.get("Resource")
        everywhere = "*" in (resources if isinstance(resources, list) else [resources])
        if not (_denies_by_name(raw) or (everywhere and raw["Effect"] == DENY)):
            continue
        actions = tuple(Pattern(text, re.IGNORECASE) for text in _values(raw, "Action"))
        statement = Statement(
            DENY, frozenset(), True, actions, "NotAction" in raw, (Pattern("*"),), False, ()
        )
        if not any(map(statement.names, _DENIABLE)):
            continue
        try:
            with locator.at(number, "Condition"):
                statement = replace(statement, conditions=_conditions(raw, name))
        except PolicyError as error:
            if strict:
                raise _unenforceable(error) from None
        parsed.append(Numbered(number, raw.get("Sid", ""), statement))
    return tuple(parsed)


def _raw_statements(text: str) -> list[dict[str, Any]]:
    listed = json.loads(text.removeprefix("\ufeff"))["Statement"]
    return [listed] if isinstance(listed, dict) else listed


def _matches_any(text: str, actions: frozenset[str]) -> bool:
    return text.lower() in actions or any(map(Pattern(text.lower()).matches, actions))


def _denies_by_name(raw: dict[str, Any]) -> bool:
    named = _values(raw, "Action") if raw["Effect"] == DENY and "Action" in raw else []
    return any(text != "*" and _matches_any(text, _DENIABLE) for text in named)


def _is_no_op(action: str) -> bool:
    return action.lower() not in _DENIABLE and not _matches_any(action, _WORKING)


def _unenforceable(error: PolicyError) -> PolicyError:
    return malformed(f"{str(error).rstrip('.')}, so this Deny could not be obeyed; write it without that")


class _Locator:
    """Locates the fields of a policy in its text, for error messages. Statement 0 is the document itself."""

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
        """Prefix the message of a PolicyError with this field's position."""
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


def _statement(raw: dict[str, Any], name: str, number: int, locator: _Locator) -> Statement | None:
    """None for a statement that is only about other services, whatever its resources and conditions."""
    for field, value in raw.items():
        with locator.at(number, field):
            if field in ("Principal", "NotPrincipal"):
                raise malformed("only a bucket's policy has principals; this one is about whoever has it")
            if field not in _FIELDS:
                raise malformed(f"unknown field; a statement has {', '.join(_FIELDS)}")
            if field == "Sid" and not (isinstance(value, str) and value.isprintable()):
                raise malformed("must be one line of text")
    with locator.at(number, "Effect"):
        if (effect := raw.get("Effect")) not in (ALLOW, DENY):
            raise malformed("must be Allow or Deny")
    with locator.at(number, "NotAction" if (other_actions := "NotAction" in raw) else "Action"):
        actions = tuple(filter(None, map(_action, _values(raw, "Action"))))
    if not actions and not other_actions:
        return None
    with locator.at(number, "NotResource" if (other_resources := "NotResource" in raw) else "Resource"):
        resources = tuple(filter(None, (_resource(text, name) for text in _values(raw, "Resource"))))
    with locator.at(number, "Condition"):
        conditions = _conditions(raw, name)
    everybody = frozenset((EVERYBODY,))
    return Statement(effect, everybody, False, actions, other_actions, resources, other_resources, conditions)


def _values(raw: dict[str, Any], field: str) -> list[str]:
    """The values of a field or of its negation."""
    if (field in raw) == (f"Not{field}" in raw):
        raise malformed(f"a statement needs either {field} or Not{field}")
    value: Any = raw.get(field, raw.get(f"Not{field}"))
    listed = value if isinstance(value, list) else [value]
    if not listed or not all(isinstance(text, str) and text for text in listed):
        raise malformed("must be a text, or a list of one or more texts")
    return listed


def _action(text: str) -> Pattern | None:
    service, colon, _ = text.lower().partition(":")
    if colon and is_other_service(service):
        return None
    if text != "*" and service != "s3":
        raise malformed(f"unknown action {text[:80]!r}; write one such as s3:GetObject")
    if not _matches_any(text, ACTIONS):
        raise malformed(f"S3 has no action {text[:80]!r}")
    return Pattern(text, re.IGNORECASE)


def _resource(text: str, name: str) -> Pattern | None:
    if text == "*":
        return Pattern(text)
    if _NO_BUCKET.match(text) or is_other_service(_service_in(text)):
        return None
    if match := _IN_BUCKET.fullmatch(re.sub(r"^(arn:[^:]*:s3):\*?:\*?:", r"\1:::", text)):
        return Pattern(_expanded(match[1], name, LITERAL))
    raise malformed(f"{text[:200]!r} is no resource; write arn:aws:s3:::BUCKET or arn:aws:s3:::BUCKET/KEY")


def _service_in(resource: str) -> str:
    match = re.match(r"arn:[^:]*:([^:]*):", resource)
    return match[1] if match else ""


def _conditions(raw: dict[str, Any], name: str) -> tuple[Condition, ...]:
    value = raw.get("Condition")
    return tuple(_condition(*each, name) for each in written_conditions({} if value is None else value))


def _condition(operator: str, key: str, wanted: tuple[str, ...], name: str) -> Condition:
    literal = LITERAL if "Like" in operator or "Arn" in operator else {}
    if key.lower() == COPY_SOURCE:
        literal = {ord(sign): quote(sign) for sign in "*?%"}
    slash = "/" if key.lower() in (USERNAME, "aws:userid") else "%2F"
    wanted = tuple(_expanded(text, name, literal, slash) for text in wanted)
    return Condition.parse(operator, key, wanted, of_identity=True)


def _expanded(text: str, name: str, literal: dict[int, str], slash: str = "%2F") -> str:
    """Replace variables and escapes. `literal` keeps their values from being read as wildcards (IDENTITY-1)."""

    def value_of(match: re.Match[str]) -> str:
        variable = match[1].partition(",")[0].strip()  # a default never counts: every sender has a name
        if not match[2] or (row := row_of(VARIABLE, variable)) is None:
            raise malformed(
                f"unknown variable {match[0][:80]!r}; there are ${{aws:username}}, ${{*}}, ${{?}} and ${{$}}"
            )
        if row.treatment == LACKING:
            raise Lacking(f"Atoll has no value for the variable {match[0][:80]}")
        return (name.replace("/", slash) if ":" in variable else variable).translate(literal)

    return _VARIABLE.sub(value_of, text)
