"""The events of the journals as rows of a table, and the filter of the log. Pure.

All words of a filter must match. `level:`, `kind:`, `peer:` and `code:` compare the beginning of that field with the values
that follow, separated by commas, of which one must match. Any other word may occur anywhere in the entry. `peer:` matches
any witness.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, time, timedelta

from peer.base.words import listed
from tui.journal import Entry
from tui.model import natural
from tui.page import matches
from tui.widgets.newest import FoldedEntry
from tui.widgets.rows import Cell, Column

FIELDS: dict[str, Callable[[FoldedEntry], Collection[str]]] = {
    "level": lambda event: [event.entry.level],
    "kind": lambda event: [event.entry.kind],
    "peer": lambda event: event.nodes,
    "code": lambda event: [event.entry.code],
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
    """An event: the first entry about it, and all peers that wrote one. `dated`: it is not from today."""

    entry: Entry
    witnesses: Sequence[str]
    unicode: bool
    dated: bool

    @property
    def text(self) -> str:
        """One line for the clipboard."""
        return replace(self.entry, node=",".join(self.witnesses)).text


def matching(events: Iterable[FoldedEntry], words: str, levels: Collection[str]) -> list[FoldedEntry]:
    """The events of these `levels` (empty: of any level) that match every word of the filter."""
    kept = [event for event in events if not levels or event.entry.level in levels]
    for word in words.lower().split():
        kept = [event for event in kept if _matches_word(event, word)]
    return kept


def _matches_word(event: FoldedEntry, word: str) -> bool:
    name, colon, values = word.partition(":")
    if colon and name in FIELDS:
        beginnings = tuple(values.split(","))
        return any(text.lower().startswith(beginnings) for text in FIELDS[name](event))
    entry = event.entry
    return matches(word, entry.message, entry.kind, entry.level, entry.code, *event.nodes)


def log_rows(events: Iterable[FoldedEntry], now: datetime, *, unicode: bool) -> list[LogRow]:
    today = now.astimezone().date()
    begins, ends = (datetime.combine(day, time()).astimezone() for day in (today, today + timedelta(days=1)))
    return [
        LogRow(event.entry, sorted(event.nodes, key=natural), unicode, not begins <= event.entry.at < ends)
        for event in events
    ]


def moment_words(at: datetime, *, dated: bool) -> str:
    return at.astimezone().strftime("%b %d %H:%M:%S" if dated else "%H:%M:%S")


def log_columns(*, dated: bool) -> Sequence[Column[LogRow]]:
    """With `dated`, the time column is wide enough for a date."""
    return (
        Column("time", 15 if dated else 8, 0, lambda row: (moment_words(row.entry.at, dated=row.dated), "")),
        Column("", 1, 0, _mark),
        Column("seen by", 9, 1, _seen_by),
        Column("what happened", 20, 0, lambda row: (row.entry.plain_message, row.entry.colour), grows=True),
    )


def detail_words(row: LogRow | None) -> list[tuple[str, str]]:
    """An event in full, as (text, style) parts."""
    if row is None:
        return []
    entry = row.entry
    when = entry.at.astimezone().strftime("%Y-%m-%d %H:%M:%S.%f %Z")
    code = f" ({entry.code})" if entry.code else ""
    return [
        (f"{when}  {entry.kind}  {entry.level}{code}\n", "bright_black"),
        (entry.message, entry.colour),
        ("\nseen by ", "bright_black"),
        (listed(row.witnesses), ""),
    ]


def _seen_by(row: LogRow) -> Cell:
    return (row.entry.node if len(row.witnesses) == 1 else f"{len(row.witnesses)} peers"), "bold"


def _mark(row: LogRow) -> Cell:
    marks = MARKS.get(row.entry.level, ("?", "?"))
    return marks[0] if row.unicode else marks[1], row.entry.colour
