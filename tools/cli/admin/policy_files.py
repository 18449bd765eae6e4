"""Reads a policy as people save it, and shows a mistake with its line."""

import json
import re
import textwrap
import unicodedata
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from atoll.base.display import escape_unprintable
from atoll.base.documents import MAX_SHOWN_CHARACTERS, BadDocument, parse_json
from atoll.base.uncoded import POLICY_LINE
from atoll.errors import AtollError, Invalid
from tools.clikit.user_files import name_of, read_json_text

FILE_BYTES: Final = 1 << 20
_WRAPPERS: Final = (
    *("policyInfo", "policyJSON", "Policy", "policy"),  # mc admin policy info, atoll policy show -o json
    *("PolicyVersion", "Document", "PolicyDocument"),  # aws iam get-policy-version, get-user-policy
)


class Document(NamedTuple):
    """A policy's text, and where it is from."""

    text: str
    source: str
    lines_before: int | None = 0
    """Lines of the source before the text. None if the source has the text encoded, so that lines do not correspond."""

    @contextmanager
    def located(self) -> Iterator[None]:
        """Add the source, and the line itself, to an error that names a line of the text."""
        try:
            yield
        except AtollError as error:
            if match := POLICY_LINE.search(str(error)):
                number = int(match[1])
                message = str(error).replace(match[0], f"line {number + (self.lines_before or 0)}", 1)
                source = self.source if self.lines_before is not None else f"the policy inside {self.source}"
                error.args = (f"{source}: {message}{_quote_line(self.text, number)}",)
            raise


def read_policy(name: str) -> Document:
    """The policy in a file, or in stdin for `-`. Only its JSON is checked."""
    return policy_in(read_json_text(name, FILE_BYTES), name_of(name))


def policy_in(text: str, source: str) -> Document:
    """The policy in a JSON text, without what `mc` and `aws` print around it."""
    before: int | None = 0
    parsed = _parsed(text, source)
    while "Statement" not in parsed and (
        name := next((n for n in _WRAPPERS if _is_inner(parsed.get(n))), None)
    ):
        if isinstance(inner := parsed[name], str):
            text, before = inner if inner.lstrip().startswith("{") else unquote(inner), None
        else:
            start, end = _span(text, inner)
            before = None if before is None else before + text.count("\n", 0, start)
            first, newline, rest = text[start:end].partition("\n")
            text = first + newline + textwrap.dedent(rest)
        parsed = _parsed(text, f"the policy inside {source}")
    return Document(text.rstrip(), source, before)


def names_in(given: Sequence[str]) -> list[str]:
    """The names of policies or groups in the values of an option, which may have commas. "" names none."""
    parts = unicodedata.normalize("NFC", ",".join(given)).split(",")
    return list(dict.fromkeys(filter(None, map(str.strip, parts))))


def _is_inner(value: Any) -> bool:
    return isinstance(value, dict) or (isinstance(value, str) and value.lstrip().startswith(("{", "%7B")))


def _span(text: str, inner: dict[str, Any]) -> tuple[int, int]:
    """The start and end of the JSON of `inner` in `text`."""
    for start in (match.end() for match in re.finditer(r'"\s*:\s*(?={)', text)):
        with suppress(ValueError):
            value, end = json.JSONDecoder().raw_decode(text, start)
            if value == inner:
                return start, end
    raise AssertionError("it was parsed from this text")


def _parsed(text: str, source: str) -> dict[str, Any]:
    try:
        parsed = parse_json(text, source)
    except BadDocument as error:
        if not isinstance(problem := error.syntax, json.JSONDecodeError):
            raise
        raise Invalid(f"{error}{_quote_line(text, problem.lineno)}") from None
    if not isinstance(parsed, dict):
        raise Invalid(f'{source} holds no policy, which begins as in {{"Statement": [')
    return parsed


def _quote_line(text: str, number: int) -> str:
    """A policy is quoted in full, but another kind of file may hold a secret."""
    line = "".join(text.split("\n")[number - 1 : number]).strip()
    return (
        f"\n    {escape_unprintable(line)}"
        if 1 < len(line) <= MAX_SHOWN_CHARACTERS and "Statement" in text
        else ""
    )
