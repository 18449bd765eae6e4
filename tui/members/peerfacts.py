"""What is known about one peer beyond its `summary`, as lines: GET /v1/cluster/nodes/{id}, and its workers. Pure.

Fields that a newer peer reports and this version does not know are shown under their names in the API.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from rich.text import Text

from peer.base.words import progress_text
from tui.background.workers import look_of
from tui.clean import clean, printable
from tui.members.summary import ADDRESSES
from tui.model import DASH, age_words, share_words, size_words

if TYPE_CHECKING:
    from peer.base.reports.records import Worker

CELL = 38
"""The width of one fact. As many as fit are shown side by side."""
LABEL = 16
COUNT_LABEL = 26
MAX_COUNTERS = 200
"""How many counters of one group are shown."""
Fact = tuple[str, str]
Fields = Mapping[str, object]

FACTS: Mapping[str, str] = {
    "ring": "on the ring",
    "whole": "has all copies",
    "flags": "flags",
    "last_heard_s": "last seen",
    "clock_skew_s": "clock ahead by",
    "boot": "starts",
    "version": "version",
    "zone": "zone",
    "capacity_bytes": "capacity",
    "owned_fair": "fair share",
    "partitions": "partitions",
    "seats": "seats",
    "id": "id",
}
"""Labels of the fields that every peer reports, by their names in the API, in the order of display."""
SHOWN_ELSEWHERE = frozenset(
    {
        "name",
        "self",
        "host",
        "state",
        "standing",
        "disk",
        "used_bytes",
        "free_bytes",
        "share",
        "epoch",
        "incarnation",
    }
).union(ADDRESSES.values())


def page_of(fields: Fields, workers: Iterable[Worker], width: int) -> list[Text]:
    """The lines of a peer's page, laid out for `width` columns. `fields` is the API's record of the peer."""
    facts = [(label, _value_text(name, fields[name])) for name, label in FACTS.items() if name in fields]
    lines = _columns(facts, width, LABEL)
    lines += _workers(workers)
    for name, value in fields.items():
        if name in FACTS or name in SHOWN_ELSEWHERE:
            continue
        lines += _section(_title(name), list(flattened(value))[:MAX_COUNTERS], width)
    return lines


def flattened(value: object, prefix: str = "") -> Iterator[Fact]:
    """Yield a tree of counters as (label, value). A label begins with the names of the counter's groups."""
    if isinstance(value, Mapping):
        for name, inner in value.items():
            if isinstance(inner, Mapping):
                yield from flattened(inner, f"{prefix}{_title(str(name)).lower()} ")
            elif name != "name":
                yield prefix + _label(str(name)), _value_text(str(name), inner)
    else:
        yield prefix.strip(), _value_text(prefix, value)


def _value_text(name: str, value: object) -> str:
    """Format a field's value. Its name decides whether a number is a size, a duration or a percentage."""
    if value is None or value == "":
        return DASH
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, list | tuple):
        return clean(", ".join(str(item) for item in value)) or DASH
    if isinstance(value, int | float):
        if name.endswith("_bytes") or name.startswith("bytes_"):
            return size_words(int(value))
        if name.endswith("_s"):
            return f"-{age_words(-value)}" if value <= -0.05 else age_words(abs(value))
        if name in ("share", "owned_fair"):
            return share_words(float(value))
        return f"{value:,}" if isinstance(value, int) else f"{value:,.4g}"
    return printable(str(value))


def _label(name: str) -> str:
    for unit in ("_bytes", "_s"):
        if name.endswith(unit):
            name = name.removesuffix(unit)
    return clean(name.replace("_", " "))


def _title(name: str) -> str:
    return clean(name.replace("_", " ").capitalize())


def _section(title: str, facts: Sequence[Fact], width: int) -> list[Text]:
    if not facts:
        return []
    return [Text(), Text(title, style="bold"), *_columns(facts, width, COUNT_LABEL)]


def _columns(facts: Sequence[Fact], width: int, label_width: int) -> list[Text]:
    """Facts in columns, to be read downwards. A fact that is too long for a column gets its own line at the end."""
    long = [fact for fact in facts if label_width + len(fact[1]) >= CELL or len(fact[0]) >= label_width]
    short = [fact for fact in facts if fact not in long]
    across = max(1, (width + 1) // CELL)  # the last column needs no gap
    rows = -(-len(short) // across)
    lines = []
    for row in range(rows):
        line = Text()
        for name, value in short[row::rows]:
            line.append(" " * (-len(line) % CELL))
            line.append(name.ljust(label_width), style="bright_black")
            line.append(value)
        lines.append(line)
    lines += [Text.assemble((f"{name.ljust(label_width)} ", "bright_black"), value) for name, value in long]
    return lines


def _workers(workers: Iterable[Worker]) -> list[Text]:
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
    for worker in listed:
        look = look_of(worker["standing"])
        line = Text(clean(f"{worker['worker']:<16}"[:40]))
        line.append(f"{look.word:<9}", style=look.colour)
        for name in ("queue", "oldest_s", "rate", "left_s"):
            value = None if name == "rate" and look.word == "idle" else worker.get(name)
            line.append(f"{_value_text(name, value):>9}")
        line.append(f"{progress_text(worker.get('part'), DASH):>6}")
        if error := worker["last_error"]:
            line.append(f"  {clean(error)}", style="red")
        lines.append(line)
    return lines
