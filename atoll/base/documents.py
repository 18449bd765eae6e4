"""The reader of the JSON and TOML that people write. `peer.gateway.s3.xml` does the same for XML.

It refuses a repeated key, of which a plain parser would keep only the last, and a document that is too large or nested too
deeply. What Atoll has stored is not read here: it has to open even if an earlier version accepted such a document.
A syntax error has the parser's message. That of a file also shows the line, except for what may be a secret, because errors
end up in logs.
"""

import json
import re
import tomllib
import unicodedata
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import accumulate
from typing import Any, Final

from atoll.base.display import escape_unprintable
from atoll.base.textfile import MAX_BYTES
from atoll.errors import AtollError, Invalid

MAX_DEPTH: Final = 32
MAX_VALUES: Final = 100_000
"""Twice the 50,000 names of an archive, the largest request."""
_TOKEN: Final = re.compile(r'("[^"]*")(\s*:)?|[{}]')
_TOML_NAME: Final = r"""(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')"""
_DEEP_TOML_KEY: Final = re.compile(
    rf"(?m)(?:^[ \t\[]*+|[{{,])(?:[ \t]*+{_TOML_NAME}[ \t]*+\.){{{MAX_DEPTH}}}"
)
MAX_SHOWN_CHARACTERS: Final = 120
_ENTRY_NAME: Final = re.compile(
    r"""(?mx) ^ (?:[^\S\n]|[{\[])*+
    (?: [^\w\s] [\w.:-]{1,40}+ [^\w\s] [^\S\n]*+ [:=]  # in quotes of any kind
      | [\w.-]{1,40}+ (?: [^\S\n]++ = | = (?=[^=\s]) ) )  # bare, but not base64 with its padding
    """
)
_MAY_BE_SECRET: Final = re.compile(r"(?i)secret|pass|pwd|token|key|auth|credential|alert|hook|command|://|@")
"""Addresses and commands count, because those for alerts often contain a token."""

type ParserError = json.JSONDecodeError | tomllib.TOMLDecodeError


class BadDocument(Invalid):
    """A document is refused. `syntax` is the parser's error, if that is the reason."""

    code = "MalformedJSON"
    syntax: ValueError | None = None


class RepeatedKey(BadDocument):
    """A JSON document is valid, except that one of its objects has a key twice."""


def parse_json(
    content: str | bytes, what: str, *, max_values: int = MAX_VALUES, show_line: bool = False
) -> Any:
    """Parse JSON, or raise BadDocument with a message that begins with `what`. `show_line` is for files, not requests."""
    _check_size(content, what)
    repeats = False

    def object_of(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        nonlocal repeats
        fields = dict(pairs)
        repeats |= len(fields) < len(pairs)
        return fields

    try:
        text = content if isinstance(content, str) else content.decode("utf-8-sig")
        masked = text.replace("\\\\", "__").replace('\\"', "__")  # now every quote begins or ends a string
        _check_shape(masked, what, max_values)
        document = json.loads(text, object_pairs_hook=object_of, parse_constant=_refuse_constant)
    except ValueError as error:
        raise _bad_syntax(f"{what} {_json_problem(error, show_line)}", error) from None
    if repeats:
        key, line = _first_repeat(text, masked)
        raise RepeatedKey(
            f"{what}, line {line}: the key {key[:80]!r} is given twice; merge the two, or remove one"
        )
    return document


def parse_toml(text: str, what: str) -> dict[str, Any]:
    """Parse TOML, or raise BadDocument with a message that begins with `what`."""
    _check_size(text, what)
    if _DEEP_TOML_KEY.search(text):  # it would cost tomllib the square of its length
        raise _too_deep(what)
    try:
        document = tomllib.loads(text)
    except RecursionError:
        raise _too_deep(what) from None
    except ValueError as error:
        place = (
            character_note(error) + _line_note(error) if isinstance(error, tomllib.TOMLDecodeError) else ""
        )
        raise _bad_syntax(f"{what} is not valid TOML: {error}{place}", error) from None
    level: list[Any] = [document]
    for _ in range(MAX_DEPTH):
        values = (value for outer in level for value in (outer.values() if type(outer) is dict else outer))
        level = [value for value in values if isinstance(value, dict | list)]
    if level:
        raise _too_deep(what)
    return document


def _check_size(content: str | bytes, what: str) -> None:
    if len(content) > MAX_BYTES:
        raise BadDocument(f"{what} is too large; it may have {MAX_BYTES >> 20} MiB")


def _check_shape(masked: str, what: str, max_values: int) -> None:
    max_quotes = 4 * max_values
    pieces = masked.split('"', max_quotes)
    syntax = "".join(pieces[::2])
    containers = max(syntax.count("[") + syntax.count("{"), syntax.count("]") + syntax.count("}"))
    if len(pieces) > max_quotes or containers + syntax.count(",") > max_values:
        raise BadDocument(f"{what} has too many values; it may have {max_values:,}")
    steps = (1 if bracket in "[{" else -1 for bracket in re.findall(r"[][{}]", syntax))
    if containers > MAX_DEPTH and max(accumulate(steps)) > MAX_DEPTH:
        raise _too_deep(what)


def _first_repeat(text: str, masked: str) -> tuple[str, int]:
    """The first repeated key of valid JSON, and its line."""
    within: list[set[str]] = []
    for token in _TOKEN.finditer(masked):
        if token[0] == "{":
            within.append(set())
        elif token[0] == "}":
            within.pop()
        elif token[2]:
            key = json.loads(text[token.start() : token.end(1)])
            if key in within[-1]:
                return key, text.count("\n", 0, token.start()) + 1
            within[-1].add(key)
    raise AssertionError("the parser has seen a repeated key")


def _json_problem(error: ValueError, show_line: bool) -> str:
    if not isinstance(error, json.JSONDecodeError):
        return f"is not JSON: {error}"
    if not error.doc.strip():
        return "is empty"
    is_meant_as_json = error.doc.lstrip().startswith(
        ("{", "[")
    )  # and is no password that was given by mistake
    place = character_note(error) + (_line_note(error) if show_line and is_meant_as_json else "")
    return f"is not JSON: line {error.lineno}, column {error.colno} ({error.msg}){place}"


def character_note(error: ParserError) -> str:
    """A clause that names the character at which the parser stopped, since it may look like another; "" for ASCII."""
    character = error.doc[error.pos : error.pos + 1]
    if character.isascii():
        return ""
    return f"; the character there is U+{ord(character):04X} {unicodedata.name(character, '')}".rstrip()


def _line_note(error: ParserError) -> str:
    """A clause that shows the line at which the parser stopped, or only its name if the value may be a secret."""
    line = error.doc.split("\n", error.lineno)[error.lineno - 1].strip(" \t\r")
    if not 0 < len(line) <= MAX_SHOWN_CHARACTERS:
        return ""
    if _MAY_BE_SECRET.search(error.doc) and ('"""' in error.doc or "'''" in error.doc):
        return ""  # within a string of several lines, it may only look like an entry
    if name := _ENTRY_NAME.match(line):
        if _MAY_BE_SECRET.search(line):
            return f"; the line begins with `{escape_unprintable(name[0])}`"
    elif _MAY_BE_SECRET.search(error.doc) or not _ENTRY_NAME.search(error.doc):
        return (
            ""  # it may continue a secret entry, or the file may be a bare password that was given by mistake
        )
    return f"; the line is `{escape_unprintable(line)}`"


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is no number")


def _too_deep(what: str) -> BadDocument:
    return BadDocument(f"{what} is nested too deeply; it may have {MAX_DEPTH} levels")


def _bad_syntax(message: str, error: ValueError) -> BadDocument:
    refusal = BadDocument(message)
    refusal.syntax = error
    return refusal


def as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


@contextmanager
def located(place: str) -> Iterator[None]:
    """Begin the message of an error with its place in a document. The error keeps its class and code."""
    try:
        yield
    except AtollError as error:
        error.args = (f"{place}: {error}",)
        raise


def read_each[Entry, Read](noun: str, entries: Iterable[Entry], read: Callable[[Entry], Read]) -> list[Read]:
    """Apply `read` to each entry of a list. An error begins with the entry's place, such as `rule 2`."""
    results = []
    for number, entry in enumerate(entries, 1):
        with located(f"{noun} {number}"):
            results.append(read(entry))
    return results
