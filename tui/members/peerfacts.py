"""Everything known about one peer, as lines: GET /v1/cluster/nodes/{id}, its workers, its part of the journal. Pure.

Fields that a newer peer reports and this version does not know are shown under their names in the API.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from rich.text import Text

from peer.base.words import progress_text
from tui.background.workers import look_of
from tui.clean import clean, printable
from tui.journal import Entry
from tui.model import DASH, age_words, epoch_words, share_words, size_words

if TYPE_CHECKING:
    from peer.reports.records import Worker

CELL = 38
"""Columns for one fact. As many facts stand side by side as there is room for."""
LABEL = 16
COUNT_LABEL = 26
ENTRIES = 12
NESTED_MOST = 200
"""Most counters shown of one group."""
Fact = tuple[str, str]
Fields = Mapping[str, object]

FACTS: Mapping[str, str] = {
    "state": "state",
    "ring": "on the ring",
    "whole": "has all copies",
    "flags": "flags",
    "last_heard_s": "last seen",
    "clock_skew_s": "clock ahead by",
    "incarnation": "incarnation",
    "boot": "starts",
    "version": "version",
    "epoch": "epoch",
    "zone": "zone",
    "used_bytes": "used",
    "capacity_bytes": "capacity",
    "share": "share",
    "owned_fair": "fair share",
    "partitions": "partitions",
    "seats": "seats",
    "peer_address": "peers",
    "api_url": "API",
    "s3_url": "S3",
    "id": "id",
}
"""Labels of the fields that every peer reports, by their names in the API, in the order of display."""
TITLES: Mapping[str, str] = {"name": "", "self": "", "host": "", "standing": "", "disk": ""}
"""Fields that the page shows elsewhere."""


def page_of(
    fields: Fields, workers: Iterable[Worker], entries: Sequence[Entry], load: Fields, width: int
) -> list[Text]:
    """The lines of a peer's page, laid out for `width` columns.

    `fields` is what the API reports about the peer; of each group of counters the first NESTED_MOST are shown.
    `entries` is its part of the journal; the last ENTRIES are shown. `load` is its part of the event `requests`.
    """
    facts = [(label, _words(name, fields[name])) for name, label in FACTS.items() if name in fields]
    lines = _columns(facts, width, LABEL)
    if isinstance(disk := fields.get("disk"), Mapping):
        told = [str(disk.get(name) or "") for name in ("path", "problem")]
        lines += [Text(), Text("Disk", style="bold"), *(Text(clean(words)) for words in told if words)]
    lines += _section("Clients, a second", _load(load), width)
    lines += _workers(workers)
    if entries:
        lines += [Text(), Text("Journal", style="bold")]
        lines += [
            Text.assemble((f"{one.clock} ", "bright_black"), (one.message, one.colour))
            for one in entries[-ENTRIES:]
        ]
    for name, value in fields.items():
        if name in FACTS or name in TITLES:
            continue
        lines += _section(_title(name), list(flattened(value))[:NESTED_MOST], width)
    return lines


def flattened(value: object, prefix: str = "") -> Iterator[Fact]:
    """Yield a tree of counters as (label, value). A label begins with `prefix` and the names of the counter's groups.
    Fields called "name" are left out. A `value` that is no mapping yields one pair."""
    if isinstance(value, Mapping):
        for name, inner in value.items():
            if isinstance(inner, Mapping):
                yield from flattened(inner, f"{prefix}{_title(str(name)).lower()} ")
            elif name != "name":
                yield prefix + _label(str(name)), _words(str(name), inner)
    else:
        yield prefix.strip(), _words(prefix, value)


def _words(name: str, value: object) -> str:
    """The value of the field `name` as text; a dash if it is None or empty. The name decides whether numbers are
    written as bytes, a duration, a percentage or an epoch."""
    if value is None or value == "":
        return DASH
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, list | tuple):
        if name == "epoch" and len(value) == 2 and all(isinstance(one, int) for one in value):
            return epoch_words((value[0], value[1]))
        return clean(", ".join(str(one) for one in value)) or DASH
    if isinstance(value, int | float):
        if name.endswith("_bytes") or name.startswith("bytes_"):
            return size_words(int(value))
        if name.endswith("_s"):
            return f"-{age_words(-value)}" if value <= -0.05 else age_words(value)
        if name in ("share", "owned_fair"):
            return share_words(float(value))
        return f"{value:,}" if isinstance(value, int) else f"{value:,.4g}"
    return printable(str(value))


def _label(name: str) -> str:
    """A field's name in words, without the ending "_bytes" or "_s"."""
    for unit in ("_bytes", "_s"):
        if name.endswith(unit):
            name = name.removesuffix(unit)
    return clean(name.replace("_", " "))


def _title(name: str) -> str:
    """A field name as a heading: "disk_space" becomes "Disk space"."""
    return clean(name.replace("_", " ").capitalize())


def _load(load: Fields) -> list[Fact]:
    """The peer's requests, errors and bytes a second, then its requests a second by kind, without the kinds at 0."""
    named = {"all": "requests", "errors": "errors", "bytes_in": "bytes in", "bytes_out": "bytes out"}
    facts = [(label, _words(name, load[name])) for name, label in named.items() if name in load]
    kinds = load.get("per_second")
    if isinstance(kinds, Mapping):
        facts += [(str(kind), _words("", count)) for kind, count in sorted(kinds.items()) if count]
    return facts


def _section(title: str, facts: Sequence[Fact], width: int) -> list[Text]:
    """A title, and below it the facts in columns; nothing if there are none."""
    if not facts:
        return []
    return [Text(), Text(title, style="bold"), *_columns(facts, width, COUNT_LABEL)]


def _columns(facts: Sequence[Fact], width: int, label: int) -> list[Text]:
    """Facts in columns, to be read downwards. A fact that is too long for a column has a line of its own at the end.
    `width` is that of the page and `label` that of a label, in characters."""
    long = [fact for fact in facts if label + len(fact[1]) >= CELL or len(fact[0]) >= label]
    short = [fact for fact in facts if fact not in long]
    across = max(1, width // CELL)
    rows = -(-len(short) // across)
    lines = []
    for row in range(rows):
        line = Text()
        for name, value in short[row::rows]:
            line.append(" " * (-len(line) % CELL))
            line.append(name.ljust(label), style="bright_black")
            line.append(value)
        lines.append(line)
    lines += [Text.assemble((f"{name.ljust(label)} ", "bright_black"), value) for name, value in long]
    return lines


def _workers(workers: Iterable[Worker]) -> list[Text]:
    """A heading, and one line for each worker of this peer; nothing if there are none."""
    listed = list(workers)
    if not listed:
        return []
    lines = [
        Text(),
        Text(
            f"{'Workers':<16}{'state':<9}{'queue':>9}{'oldest':>9}{'rate/s':>9}{'left':>9}{'done':>6}",
            style="bold",
        ),
    ]
    for one in listed:
        look = look_of(one["standing"])
        line = Text(clean(f"{one['worker']:<16}"[:40]))
        line.append(f"{look.word:<9}", style=look.colour)
        for name in ("queue", "oldest_s", "rate", "left_s"):
            value = None if name == "rate" and look.word == "idle" else one.get(name)
            line.append(f"{_words(name, value):>9}")
        line.append(f"{progress_text(one.get('part'), DASH):>6}")
        if why := one["last_error"]:
            line.append(f"  {clean(why)}", style="red")
        lines.append(line)
    return lines
