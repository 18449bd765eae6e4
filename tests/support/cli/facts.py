"""Judges whether a command's JSON has all that its table shows.

The table is split into facts: times, numbers with their units, and words. Each must be a value of the JSON, in one of the
forms in which commands show values. Only words that the command's source spells out need not be. As "yes" or "-" is such a
word, each title of a column or line must also name a field.
"""

import ast
import inspect
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from functools import cache
from importlib import import_module
from typing import Any

import click

from atoll.base import display
from peer.base import words
from peer.base.bandwidths import bandwidth_text
from tools.clikit.output import size_text, time_text

_FACT = re.compile(
    r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ|\d+(?:,\d{3})*(?:\.\d+)?(?:(?: ?%| (?:[KMGTPk]i?)?B| s| min| h| d)(?!\w)|(?![^\W_]))"
    r"|[^\W_]+"
)
_TIME_IN_PROSE = re.compile(r"[A-Z][a-z]{2} ([\d-]{10} [\d:]{8}) UTC(?:, [^,;]+? ago)?")
_TITLED = re.compile(r" *([a-z][a-z_. -]*?)  +\S")
_NUMBER_FORMS = (
    str, "{:,}".format, "{:g}".format, "{:.4g}".format, "{:.1f}".format, lambda share: f"{100 * share:.0f} %",
    size_text, display.size_text, bandwidth_text, words.used_text, words.rate_text, words.share_text, words.seconds_text,
    words.progress_text,
)  # fmt: skip


def gaps(text: str, document: Any, wording: Iterable[str] = (), fields: Mapping[str, str] = {}) -> list[str]:
    """What `text` shows and `document` lacks. `wording`: words that state no fact. `fields`: for each title that
    does not name its field, the names that the field may have.

    If `document` is a list of records, all of a table's row must be found in one of them.
    """
    allowed = {*wording, "yes", "no", "none", "never"}
    names = set(_field_names(document))
    lines = [line for line in click.unstyle(text).splitlines() if line.strip()]
    header = next((at for at, line in enumerate(lines) if _is_header(line)), None)
    first_row = 0 if header is None else header + 1
    everything = set(_shown(document))
    records = [everything]
    if isinstance(document, list):
        everything.add(str(len(document)))
        if document and (header is not None or len(document) == len(lines) > 1):
            records = [set(_shown(record)) for record in document]
    lacking = []
    for at, line in enumerate(lines):
        titles: list[str] = []
        titled, is_above_table = _TITLED.match(line), header is None or at < header
        if _is_header(line):
            titles, line = re.split(r"  +", line.strip().lower()), ""
        elif (
            is_above_table and titled and not facts_in(titled[1]) <= everything - names
        ):  # else it is a value
            line = line[titled.end(1) :]
            titles = [] if line.strip() == "none" else [titled[1]]  # an empty field may be left out
        if document != []:
            lacking += [f"title {title!r}" for title in titles if not _is_named(title, names, fields)]
        facts = facts_in(line) - allowed
        unknown = min((facts - known for known in (records if at >= first_row else [everything])), key=len)
        lacking += [f"{fact!r} in {line.strip()!r}" for fact in sorted(unknown)]
    return lacking


def facts_in(text: str) -> set[str]:
    return {fact.lower() for fact in _FACT.findall(_TIME_IN_PROSE.sub(r"\1Z", text))}


@cache
def wording_of(module: str) -> frozenset[str]:
    """The words in a module's strings, except in docstrings and help."""
    tree = ast.parse(inspect.getsource(import_module(module)))
    for node in ast.walk(tree):
        if isinstance(node, ast.Expr | ast.keyword) and isinstance(node.value, ast.Constant):
            node.value.value = None
    texts = [node.value for node in ast.walk(tree) if isinstance(node, ast.Constant)]
    return frozenset(
        word for text in texts if isinstance(text, str) for word in facts_in(text) if not word.isdigit()
    )


def _is_header(line: str) -> bool:
    return "  " in line and re.fullmatch(r"[A-Z ,/]+", line) is not None


def _is_named(title: str, names: set[str], fields: Mapping[str, str]) -> bool:
    singulars = {name.removesuffix("s") for name in names}
    return any(facts_in(name) <= names | singulars for name in (title, *fields.get(title, "").split()))


def _field_names(value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from facts_in(name)
            yield from _field_names(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from _field_names(inner)


def _shown(value: Any) -> Iterator[str]:
    """The facts in all forms in which a command may show this value."""
    if isinstance(value, dict):
        if value.keys() >= {"generation", "number"}:
            yield f"{value['generation']}.{value['number']}"
        for name, inner in value.items():
            if name == "epoch" and isinstance(inner, list):
                yield ".".join(map(str, inner))
            if name.endswith("_s") and isinstance(inner, int | float):
                yield f"{inner / 86_400:g}"  # days
            yield from facts_in(name)
            yield from _shown(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from _shown(inner)
    elif isinstance(value, str):
        yield from facts_in(value)
        with suppress(ValueError):
            yield time_text(datetime.fromisoformat(value)).lower()
    elif value is None or isinstance(value, bool):
        yield json.dumps(value)
    else:
        for form in _NUMBER_FORMS:
            yield from facts_in(form(value))
