"""Reads and type-checks TOML tables. Errors say where in the file the mistake is."""

import difflib
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from atoll.base.documents import BadDocument, located, parse_toml
from atoll.base.textfile import read_text
from atoll.errors import Invalid
from tools.clikit.session import read_secret


def read_toml(path: Path) -> dict[str, Any]:
    try:
        return parse_toml(read_text(path), str(path))
    except OSError as cause:
        raise Invalid(f"{path} cannot be read: {cause.strerror}") from None
    except BadDocument as error:
        raise Invalid(str(error)) from None


def suggestion(word: str, known: Iterable[str]) -> str:
    known = list(known)
    near = difflib.get_close_matches(word.lower(), known, 1)
    return f"did you mean {near[0]}?" if near else f"known here: {', '.join(known)}"


def heading(kind: str, name: str) -> str:
    """An entry's heading, as it is written in the file."""
    return f"[{kind}.{name}]" if re.fullmatch(r"[A-Za-z0-9_-]+", name) else f'[{kind}."{name}"]'


@contextmanager
def error_context(location: str) -> Iterator[None]:
    """Prefix the message of any error with `location`. An AtollError keeps its class and code."""
    try:
        with located(location):
            yield
    except click.UsageError as cause:
        raise Invalid(f"{location}: {cause.message}") from None


class Table:
    """The keys of one entry, each of which is in `known`. `_` in a key counts as `-`."""

    def __init__(self, kind: str, name: str, given: Any, known: Iterable[str], folder: Path) -> None:
        if not isinstance(given, dict):
            raise Invalid(
                f"this is a value, not a table; write {heading(kind, name)} on a line, and its keys below"
            )
        self._folder = folder
        self.values: dict[str, Any] = {}
        self._written: dict[str, str] = {}
        known = list(known)
        for written, value in given.items():
            key = written.replace("_", "-")
            if key in self.values:
                raise Invalid(f"{key} is given twice")
            if key in ("tenant", "user") and value == "":
                raise Invalid(f"{key} is empty; give a name")
            if key not in known:
                raise Invalid(_unknown_key_message(kind, name, written, value, known))
            self.values[key] = value
            self._written[key] = written

    def options(self, options: Mapping[str, click.Option]) -> dict[str, Any]:
        """Convert the keys that are command options. The result is keyed by parameter name."""
        parsed = {}
        for key, option in options.items():
            if key in self.values:
                with error_context(self._written[key]):
                    parsed[str(option.name)] = converted(option, self.values[key])
        return parsed

    def at_most_one(self, *keys: str) -> None:
        if len(given := [key for key in keys if key in self.values]) > 1:
            raise Invalid(f"{' and '.join(given)} exclude each other; keep one")

    def path(self, key: str) -> Path:
        """The file that a key names, relative to the TOML file."""
        if not (path := as_text(self.values[key])).isprintable() or not path:
            raise Invalid("give the path of a file")
        return self._folder / os.path.expanduser(path)

    def secret(self, word: str) -> str | None:
        """The text in the file `WORD-file`, or in the variable `WORD-env`; None if neither is given."""
        self.at_most_one(file := f"{word}-file", variable := f"{word}-env")
        if file in self.values:
            with error_context(self._written[file]):
                return read_secret(str(self.path(file)))
        if variable not in self.values:
            return None
        with error_context(self._written[variable]):
            name = as_text(self.values[variable])
            if value := os.environ.get(name, "").strip():
                return value
            if re.fullmatch("[A-Z_][A-Z0-9_]*", name):
                raise Invalid(f"the variable {name} is empty or not set")
            raise Invalid("no such variable is set; give its name, such as LOKI_SECRET, without $")


def _unknown_key_message(kind: str, name: str, key: str, value: Any, known: list[str]) -> str:
    if f"{(word := key.removesuffix('-key').removesuffix('_key'))}-env" in known:
        return f"a {word} does not belong in this file; name its place with {word}-file or {word}-env"
    if isinstance(value, dict) and not difflib.get_close_matches(key, known, 1, 0.75):
        parts = [name, key]
        while (
            len(value) == 1 and (inner := next(iter(value))) not in known and isinstance(value[inner], dict)
        ):
            parts.append(inner)
            value = value[inner]
        return f"{key} is unknown; a name with dots needs quotes, as in {heading(kind, '.'.join(parts))}"
    return f"{key} is unknown; {suggestion(key.replace('_', '-'), known)}"


def converted(option: click.Option, value: Any) -> Any:
    """Convert a TOML value as click would convert this option."""
    if option.is_flag:
        return as_flag(value)
    if option.multiple:
        return [as_text(item) for item in (value if isinstance(value, list) else [value])]
    if option.type is click.STRING:
        return as_text(value)
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if type(value) not in (str, int):
        raise Invalid(f"give a text or a whole number, not {type_name(value)}")
    text = str(value).strip()
    return option.type.convert(text.lower() if text.isalpha() else text, None, None)


def as_flag(value: Any) -> bool:
    if not isinstance(value, bool):
        raise Invalid(f"give true or false, without quotes, not {type_name(value)}")
    return value


def as_text(value: Any) -> str:
    if not isinstance(value, str):
        raise Invalid(f"give a text in quotes, not {type_name(value)}")
    return value


def type_name(value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    kinds = {str: "a text", int: "a number", float: "a fraction", list: "a list", dict: "a table"}
    return kinds.get(type(value), "a date or time")
