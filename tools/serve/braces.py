"""Expands the braces that no shell has expanded: `{1..4}`, MinIO's `{1...4}`, `{01..12}`, `{b..e}` and `{x,y}`."""

import os
import re
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import click

MOST = 1000
_GROUP = re.compile(
    r"\{(?:([0-9]{1,9})\.{2,3}([0-9]{1,9})|([a-z])\.{2,3}([a-z])|([^{}]*,[^{}]*))\}",
)


def words(text: str) -> list[str]:
    """What `text` stands for, in the order of bash."""
    found = list(islice(_expanded(text), MOST + 1))
    if len(found) > MOST:
        raise click.UsageError(f"{text} stands for more than {MOST} names; give a smaller range")
    return found


def paths(path: Path) -> list[Path]:
    """What `path` stands for. A part that exists as it is written stays; without braces no disk is touched."""
    if not _GROUP.search(str(path)):
        return [path]
    kept = next(
        (one for one in (path, *path.parents) if _GROUP.search(one.name) and os.path.lexists(one)), None
    )
    if kept is None:
        return [*map(Path, words(str(path)))]
    return [kept / rest for rest in words(str(path.relative_to(kept)))]


def _expanded(text: str) -> Iterator[str]:
    group = _GROUP.search(text)
    if group is None:
        yield text
        return
    for choice in _choices(group):
        for rest in _expanded(text[group.end() :]):
            yield text[: group.start()] + choice + rest


def _choices(group: re.Match[str]) -> Iterator[str]:
    first, last, first_letter, last_letter, listed = group.groups()
    if listed:
        return iter(listed.split(","))
    if first_letter:
        return map(chr, _through(ord(first_letter), ord(last_letter)))
    padded = any(len(end) > 1 and end.startswith("0") for end in (first, last))
    width = max(len(first), len(last)) if padded else 0
    return (str(number).zfill(width) for number in _through(int(first), int(last)))


def _through(first: int, last: int) -> range:
    return range(first, last + 1) if first <= last else range(first, last - 1, -1)
