"""Background workers as rows of a table: each worker over all peers, and unfolded peer by peer. Pure: from GET
/v1/cluster/workers.

A sum is unknown if one peer did not report its part (VIEW-1). The time left is unknown if one of the peers makes no
progress.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from tui.clean import clean
from tui.fields import Json, as_float, as_int, as_line, as_mapping, as_mappings
from tui.model import DASH, Look, age_words, size_words
from tui.page import matches
from tui.rows import Cell, Column

STATES: Mapping[str, Look] = {
    "failing": Look("failing", "✗", "x", "red"),
    "paused": Look("paused", "◒", "=", "yellow"),
    "unknown": Look("unknown", "◌", "?", "yellow"),
    "busy": Look("busy", "●", "*", "green"),
    "idle": Look("idle", "○", "-", ""),
}
"""The worst first. A worker over several peers shows the worst of its states."""
SILENT = Look("no answer", "◌", "?", "yellow")
SILENT_MOST = 8
"""Most peers without an answer that are named above the table."""


@dataclass(frozen=True, slots=True)
class WorkerReport:
    """One worker of one peer, as reported; None is unknown. Rates are in items a second. `rate` is the measured one,
    `per_second` the configured limit."""

    worker: str
    peer_id: str
    peer: str
    state: str
    queue: int | None
    oldest_s: float | None
    done: int | None
    rate: float | None
    bytes: int | None
    left_s: float | None
    per_second: float | None
    last_error: str
    detail: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Repair:
    """`reports`: each worker of each peer that answered. `silent`: the peers that did not answer, each with the reason."""

    reports: tuple[WorkerReport, ...] = ()
    silent: tuple[tuple[str, str], ...] = ()

    @property
    def peers(self) -> int:
        """The number of peers that reported a worker."""
        return len({one.peer_id for one in self.reports})

    def of(self, worker: str) -> tuple[WorkerReport, ...]:
        """The reports of all peers about this worker."""
        return tuple(one for one in self.reports if one.worker == worker)


@dataclass(frozen=True, slots=True)
class Line:
    """A row: a worker over all peers (`peer` is None), a worker on one peer, or (`worker` is "") a peer that did not
    answer."""

    worker: str
    reports: tuple[WorkerReport, ...]
    peer: str | None = None
    peer_id: str | None = None
    unfolded: bool | None = None
    """None: the row cannot be unfolded."""
    unicode: bool = True
    why: str = ""

    @property
    def key(self) -> str:
        """The line's identity in the table: "worker/peer", where either part may be empty."""
        return f"{self.worker}/{self.peer_id or self.peer or ''}"

    @property
    def look(self) -> Look:
        """How the worst state among the line's reports is drawn; SILENT for a line without a worker."""
        return STATES[worst(self.reports)] if self.worker else SILENT


def repair_of(answer: Json | None) -> Repair:
    """Parse the answer of GET /v1/cluster/workers, or of a command to workers. Invalid entries are left out, invalid
    values become unknown."""
    answer = as_mapping(answer)
    reports = [_report(entry) for entry in as_mappings(answer.get("workers"))]
    silent = [
        (_words(entry.get("node")), _words(entry.get("message")))
        for entry in as_mappings(answer.get("failed"))
    ]
    return Repair(tuple(one for one in reports if one.worker), tuple(silent))


def _report(entry: Json) -> WorkerReport:
    """Parse the entry of one worker on one peer. Invalid values become unknown; invalid counters are left out."""
    node = as_mapping(entry.get("node"))
    state = _words(entry.get("state"))
    return WorkerReport(
        worker=_words(entry.get("worker")),
        peer_id=_words(node.get("id")),
        peer=_words(node.get("name")) or _words(node.get("id")) or DASH,
        state=state if state in STATES else "unknown",
        queue=as_int(entry.get("queue")),
        oldest_s=as_float(entry.get("oldest_s")),
        done=as_int(entry.get("done")),
        rate=as_float(entry.get("rate")),
        bytes=as_int(entry.get("bytes")),
        left_s=as_float(entry.get("left_s")),
        per_second=as_float(entry.get("per_second")),
        last_error=_words(entry.get("last_error")),
        detail={
            str(name): count
            for name, count in as_mapping(entry.get("detail")).items()
            if isinstance(count, int)
        },
    )


def lines_of(repair: Repair, unfolded: Collection[str], words: str, *, unicode: bool) -> list[Line]:
    """The table's rows: each worker, followed by its peers if it is in `unfolded`; then the peers that did not answer.
    With a filter (`words`), only matching reports and peers are shown and summed, and all workers are unfolded."""
    groups: dict[str, list[WorkerReport]] = {}
    for one in repair.reports:
        if matches(words, one.worker, one.peer, one.state, one.last_error):
            groups.setdefault(one.worker, []).append(one)
    lines: list[Line] = []
    for worker, reports in groups.items():
        is_open = bool(words) or worker in unfolded
        lines.append(Line(worker, tuple(reports), unfolded=is_open, unicode=unicode))
        if is_open:
            lines += [Line(worker, (one,), one.peer, one.peer_id, unicode=unicode) for one in reports]
    silent = [(peer, why) for peer, why in repair.silent if matches(words, peer, why, SILENT.word)]
    return lines + [Line("", (), peer, unicode=unicode, why=why) for peer, why in silent]


# --- over several peers


def worst(reports: Iterable[WorkerReport]) -> str:
    """The worst state among the reports, in the order of STATES; "unknown" if there are none."""
    states = {one.state for one in reports}
    return next((state for state in STATES if state in states), "unknown")


def total(values: Iterable[float | None]) -> float | None:
    """The sum; None if there are no values or one of them is unknown."""
    known = list(values)
    return sum(value or 0 for value in known) if known and None not in known else None


def oldest(reports: Iterable[WorkerReport]) -> float | None:
    """Seconds that the oldest item now in these queues has waited; None if none was reported."""
    return max((one.oldest_s for one in reports if one.oldest_s is not None), default=None)


def left(reports: Iterable[WorkerReport]) -> float | None:
    """Estimated seconds until all these queues are empty. Unknown queues are ignored. None if no queue is left, or if a
    worker with a queue has no estimate, as while it makes no progress."""
    waiting = [one.left_s for one in reports if one.queue]
    return max((value or 0.0 for value in waiting), default=None) if None not in waiting else None


def summary(repair: Repair) -> list[tuple[str, str]]:
    """The line above the table, as parts (words, style): how many workers are in each state, their total queue and
    rate, and the time left."""
    if not repair.reports and not repair.silent:
        return [("the background workers are not known yet", "bright_black")]
    workers = len({one.worker for one in repair.reports})
    parts = [(f"{_count(workers, 'worker')} on {_count(repair.peers, 'peer')}:", "bold")]
    for state, look in STATES.items():
        count = sum(one.state == state for one in repair.reports)
        if count:
            parts.append((f" {count:,} {look.word}", look.colour))
    queue, rate = total(one.queue for one in repair.reports), total(one.rate for one in repair.reports)
    ending = f", {_left_words(left(repair.reports))}" if queue != 0 else ""
    parts.append((f"; {_many(queue)} waiting, {rate_words(rate)}{ending}", ""))
    return parts


def silent_words(repair: Repair) -> str:
    """How many peers did not answer, with the names of the first SILENT_MOST; "" if all did."""
    if not repair.silent:
        return ""
    names = ", ".join(peer for peer, _ in repair.silent[:SILENT_MOST])
    more = len(repair.silent) - SILENT_MOST
    also = f" and {more:,} more (below)" if more > 0 else ""
    return f"Not known of {_count(len(repair.silent), 'peer')} that did not answer: {names}{also}"


def detail_lines(line: Line | None) -> list[tuple[str, str]]:
    """What the row has no room for, in (words, style): the worker's counters, and each peer's last error in full. For a
    peer that did not answer: the reason."""
    if line is None:
        return []
    if not line.worker:
        return [(f"{line.peer}: {line.why}", "yellow")]
    done = total(one.done for one in line.reports)
    where = line.peer or _count(len(line.reports), "peer")
    lines = [(f"{line.worker} on {where}: {_many(done)} done since the start{_counters(line.reports)}", "")]
    for one in line.reports:
        if one.last_error:
            whose = "" if line.peer else f"{one.peer}: "
            style = "red" if one.state == "failing" else "bright_black"
            lines.append((f"{whose}last error: {one.last_error}", style))
    return lines


def _counters(reports: Sequence[WorkerReport]) -> str:
    """The workers' own counters, summed by name, as the end of a sentence: ", passes 3, removed 12"."""
    sums: dict[str, int] = {}
    for one in reports:
        for name, count in one.detail.items():
            sums[name] = sums.get(name, 0) + count
    return "".join(f", {name.replace('_', ' ')} {count:,}" for name, count in sums.items())


# --- cells


def rate_words(rate: float | None) -> str:
    """A rate as text, such as "1,200/s" or "0.25/s"; a dash for None."""
    if rate is None:
        return DASH
    return f"{rate:,.0f}/s" if rate >= 99.5 else f"{rate:.3g}/s"


def limits(reports: Iterable[WorkerReport]) -> str:
    """The configured limit of the rate, "" for none. If the peers' limits differ: a range such as "5-20", or "none-20"
    if some have no limit."""
    found = {one.per_second or 0.0 for one in reports}
    if found <= {0.0}:
        return ""
    low, high = (f"{value:g}" if value else "none" for value in (min(found), max(found)))
    return high if low == high else f"{low}-{high}"


def _name(line: Line) -> Cell:
    """The name cell: the peer's name on a peer's line, else the worker's name after a fold marker."""
    if line.peer is not None:
        return f"{'  ' if line.worker else ''}{line.peer}", ""
    marks = ("▾", "▸") if line.unicode else ("-", "+")
    return f"{marks[0] if line.unfolded else marks[1]} {line.worker}", "bold"


def _state(line: Line) -> Cell:
    """The state cell: the row's worst state. If only some of its peers are in that state, their number comes first: "2
    failing"."""
    look = line.look
    glyph = look.glyph if line.unicode else look.plain
    same = sum(one.state == look.word for one in line.reports)
    count = f"{same} " if 1 <= same < len(line.reports) else ""
    return f"{glyph} {count}{look.word}", look.colour


def _error(line: Line) -> Cell:
    """The cell with the row's last error; that of a failing peer is preferred. For a peer that did not answer, it has
    the reason."""
    failing = next((one for one in line.reports if one.last_error and one.state == "failing"), None)
    shown = failing or next((one for one in line.reports if one.last_error), None)
    if shown is None:
        return clean(line.why), ""
    whose = "" if line.peer else f"{shown.peer}: "
    return whose + shown.last_error, "red" if failing else "bright_black"


def _of_ones(words: Callable[[Sequence[WorkerReport]], str]) -> Callable[[Line], Cell]:
    """A column's cell from a function that turns a row's reports into words. A row without reports gets a dash."""
    return lambda line: (words(line.reports) if line.reports else DASH, "")


def _left_words(left_s: float | None) -> str:
    """The time left in words, such as "3 min left"; "time left not known" for None."""
    return f"{age_words(left_s)} left" if left_s is not None else "time left not known"


WORKER_COLUMNS: Sequence[Column[Line]] = (
    Column("worker", 16, 0, _name),
    Column("state", 12, 0, _state),
    Column("queue", 7, 0, _of_ones(lambda reports: _many(total(one.queue for one in reports))), right=True),
    Column("oldest", 6, 4, _of_ones(lambda reports: age_words(oldest(reports))), right=True),
    Column("rate", 7, 2, _of_ones(lambda reports: rate_words(total(one.rate for one in reports))), right=True),
    Column("most/s", 7, 3, _of_ones(limits), right=True),
    Column("moved", 8, 5, _of_ones(lambda reports: size_words(_int(total(one.bytes for one in reports)))), right=True),
    Column("left", 6, 1, _of_ones(lambda reports: age_words(left(reports))), right=True),
    Column("last error", 20, 6, _error, grows=True),
)  # fmt: skip


# --- words


def _count(number: int, what: str) -> str:
    """The number with its noun: "1 peer", "2 peers"."""
    return f"{number:,} {what}{'' if number == 1 else 's'}"


def _many(number: float | None) -> str:
    """The number rounded, with thousands separators; a dash for None."""
    return DASH if number is None else f"{number:,.0f}"


def _int(number: float | None) -> int | None:
    """The number without its fraction; None stays None."""
    return None if number is None else int(number)


def _words(value: object) -> str:
    """A string as one printable line; "" for any other value."""
    return clean(as_line(value)) if isinstance(value, str) else ""
