"""Journal entries as rows of a table, and the filter of the log. Pure.

All words of a filter must match. `level:`, `kind:`, `peer:` and `code:` compare the beginning of that field with the values
that follow, separated by commas, of which one must match. Any other word may occur anywhere in the entry.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, time, timedelta

from tui.journal import Entry
from tui.page import matches
from tui.widgets.rows import Cell, Column

FIELDS: dict[str, Callable[[Entry], str]] = {
    "level": lambda entry: entry.level,
    "kind": lambda entry: entry.kind,
    "peer": lambda entry: entry.node,
    "code": lambda entry: entry.code,
}
EVERYTHING: Collection[str] = ()
LEVEL_CHOICES: Sequence[tuple[str, Collection[str]]] = (
    ("all levels", EVERYTHING),
    ("warnings and errors", ("warning", "error")),
    ("errors only", ("error",)),
)
"""The choices of the level key: a description, and the levels that are shown (empty: all)."""
MARKS = {"info": ("·", "."), "good": ("●", "+"), "warning": ("▲", "!"), "error": ("✗", "x")}


@dataclass(frozen=True, slots=True)
class LogRow:
    """`dated`: the entry is not from today, so its date is shown."""

    entry: Entry
    unicode: bool
    dated: bool


def matching(entries: Iterable[Entry], words: str, levels: Collection[str]) -> list[Entry]:
    """The entries of these `levels` (empty: of any level) that match every word of the filter."""
    if not words.strip() and not levels:
        return list(entries)
    named: list[tuple[Callable[[Entry], str], list[str]]] = []
    plain: list[str] = []
    for word in words.lower().split():
        name, colon, values = word.partition(":")
        if colon and name in FIELDS:
            named.append((FIELDS[name], values.split(",")))
        else:
            plain.append(word)
    anywhere = " ".join(plain)
    return [
        entry
        for entry in entries
        if (not levels or entry.level in levels)
        and all(any(field(entry).lower().startswith(value) for value in values) for field, values in named)
        and (
            not anywhere or matches(anywhere, entry.message, entry.node, entry.kind, entry.level, entry.code)
        )
    ]


def log_rows(entries: Iterable[Entry], now: datetime, *, unicode: bool) -> list[LogRow]:
    today = now.astimezone().date()
    begins, ends = (datetime.combine(day, time()).astimezone() for day in (today, today + timedelta(days=1)))
    return [LogRow(entry, unicode, not begins <= entry.at < ends) for entry in entries]


def moment_words(at: datetime, *, dated: bool) -> str:
    return at.astimezone().strftime("%b %d %H:%M:%S" if dated else "%H:%M:%S")


def log_columns(*, dated: bool) -> Sequence[Column[LogRow]]:
    """With `dated`, the time column is wide enough for a date."""
    return (
        Column("time", 15 if dated else 8, 0, lambda row: (moment_words(row.entry.at, dated=row.dated), "")),
        Column("", 1, 0, _mark),
        Column("level", 7, 3, lambda row: (row.entry.level, row.entry.colour)),
        Column("peer", 9, 1, lambda row: (row.entry.node, "bold")),
        Column("kind", 10, 2, lambda row: (row.entry.kind, "")),
        Column("what happened", 20, 0, lambda row: (row.entry.message, row.entry.colour), grows=True),
    )


def detail_words(entry: Entry | None) -> list[tuple[str, str]]:
    """An entry in full, as (text, style) parts."""
    if entry is None:
        return []
    when = entry.at.astimezone().strftime("%Y-%m-%d %H:%M:%S.%f %Z")
    code = f" ({entry.code})" if entry.code else ""
    return [
        (f"{when}  {entry.node}  {entry.kind}  {entry.level}{code}\n", "bold"),
        (entry.message, entry.colour),
    ]


def _mark(row: LogRow) -> Cell:
    marks = MARKS.get(row.entry.level, ("?", "?"))
    return marks[0] if row.unicode else marks[1], row.entry.colour
