"""The answer of GET /v1/cluster/workers as rows: each worker summed over all peers, or peer by peer. Pure.

A sum is unknown if a peer did not report its part, since a missing value is not zero (VIEW-1).
"""

import json
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING

from peer.base.reports.work import SEVERITIES, kind_of, left_s
from peer.base.words import counted, progress_text, rate_text
from tui.clean import printable
from tui.model import DASH, Look, age_words, colour_of, size_words
from tui.page import matches
from tui.widgets.rows import Cell, Column

if TYPE_CHECKING:
    from peer.base.reports.records import Work, Worker, Workers, WorkStanding

GLYPHS = {"failing": "✗x", "paused": "◒=", "busy": "●*", "waiting": "◐~", "idle": "○-"}
SILENT = Look("no answer", "◌", "?", "yellow")
MAX_SILENT_NAMED = 8
"""How many of the peers that did not answer are named above the table."""
IDLE = "/"
"""The key of the row that stands for all idle workers."""


@cache
def descriptions() -> dict[str, dict[str, str]]:
    """Each worker's `title` and description (`says`), by its name. The table is the web UI's."""
    module = files("peer").joinpath("gateway/console/web/control/repair/work.js").read_text("utf-8")
    return dict(json.loads(module.partition("export const WORK =")[2].rstrip(";\n")))


def look_of(standing: WorkStanding) -> Look:
    word = standing["word"]
    glyphs = GLYPHS.get(word, "◌?")
    return Look(word, glyphs[0], glyphs[1], "" if word == "idle" else colour_of(standing["look"]))


def of_peer(repair: Workers | None, peer_id: str | None) -> list[Worker]:
    """The workers of one peer, or of all if `peer_id` is None."""
    return (
        [report for report in repair["workers"] if peer_id in (None, report["node"]["id"])] if repair else []
    )


def peers_in(repair: Workers) -> int:
    return len({report["node"]["id"] for report in repair["workers"]})


@dataclass(frozen=True, slots=True)
class Line:
    """A worker on all peers (`peer` is None) or on one. Without `worker`: an unreachable peer, or the idle workers."""

    worker: str
    reports: Sequence[Worker]
    peer: str | None = None
    peer_id: str | None = None
    unfolded: bool | None = None
    """None: the row cannot be unfolded."""
    unicode: bool = True
    reason: str = ""
    assessment: Work | None = None
    """The peers' assessment of the worker; None if `reports` has only some of its reports."""
    idle: Sequence[str] = ()

    @property
    def key(self) -> str:
        return f"{self.worker}/{self.peer_id or self.peer or ''}"

    @property
    def work(self) -> Work | None:
        return self.assessment or (kind_of(self.reports) if self.reports else None)


def lines_of(repair: Workers, unfolded: Collection[str], filter_text: str, *, unicode: bool) -> list[Line]:
    """The table's rows: the workers that have work, one row for the idle ones, and the peers that did not answer.
    A worker in `unfolded` is followed by its peers, and the row IDLE by its workers.

    With a filter (`filter_text`), only matching reports and peers are shown and summed, and all workers are unfolded."""
    groups: dict[str, list[Worker]] = {}
    for report in repair["workers"]:
        if matches(
            filter_text,
            report["worker"],
            report["node"]["name"],
            report["standing"]["word"],
            report["last_error"],
        ):
            groups.setdefault(report["worker"], []).append(report)
    kinds = {} if filter_text else {kind["worker"]: kind for kind in repair["kinds"]}
    states = {worker: (kinds.get(worker) or kind_of(reports))["word"] for worker, reports in groups.items()}
    idle = [worker for worker in groups if states[worker] == "idle" and not filter_text]

    def rows(worker: str) -> list[Line]:
        reports, is_open = groups[worker], bool(filter_text) or worker in unfolded
        peers = [
            Line(worker, [report], _peer(report), report["node"]["id"], unicode=unicode)
            for report in reports
            if is_open
        ]
        return [
            Line(worker, reports, unfolded=is_open, unicode=unicode, assessment=kinds.get(worker)),
            *peers,
        ]

    busy_first = sorted(groups, key=lambda worker: (states[worker] == "idle", states[worker] == "waiting"))
    lines = [line for worker in busy_first if worker not in idle for line in rows(worker)]
    if idle:
        lines.append(Line("", (), unfolded=IDLE in unfolded, unicode=unicode, idle=idle))
        # An unfolded worker stays when it falls idle, since somebody is watching it.
        lines += [line for worker in idle if IDLE in unfolded or worker in unfolded for line in rows(worker)]
    silent = [
        peer for peer in repair["failed"] if matches(filter_text, peer["node"], peer["message"], SILENT.word)
    ]
    return lines + [
        Line("", (), printable(peer["node"]), unicode=unicode, reason=printable(peer["message"]))
        for peer in silent
    ]


# --- over several peers


def total(values: Iterable[float | None]) -> float | None:
    """The sum; None if there are no values or one of them is unknown."""
    parts = list(values)
    return sum(value or 0 for value in parts) if parts and None not in parts else None


def _rate(reports: Iterable[Worker]) -> float | None:
    """Items a second. An idle worker counts as 0, because the rate that it reports is that of finished work."""
    return total(
        0 if report["standing"]["word"] == "idle" and "rate" in report else report.get("rate")
        for report in reports
    )


def oldest(reports: Iterable[Worker]) -> float | None:
    return max((age_s for report in reports if (age_s := report["oldest_s"]) is not None), default=None)


def summary(repair: Workers) -> list[tuple[str, str]]:
    """The line above the table, as (text, style) parts: the active workers, their queue and rate, and the time left."""
    reports, kinds = repair["workers"], repair["kinds"]
    if not reports and not repair["failed"]:
        return [("the background workers are not known yet", "dim")]
    parts = [(f"Background work on {counted(peers_in(repair), 'peer')}:", "bold")]
    active = [(look, group) for look, group in _by_state(reports) if look.word != "idle"]
    for look, group in active:
        count = len({report["worker"] for report in group})  # as in the table, a worker on many peers is one
        parts.append((f" {counted(count, 'worker')} {look.word},", look.colour))
    queue, rate = total(kind["queue"] for kind in kinds), _rate(reports)
    if queue == 0:
        return [*parts, (" nothing queued" if active else " nothing to do", "")]
    pace = f" at {rate_words(rate)}" if rate else ""
    parts.append(
        (
            f" {_count_text(queue)} item{'' if queue == 1 else 's'} to do{pace}, {_left_words(left_s(reports))}",
            "",
        )
    )
    return parts


def _by_state(reports: Iterable[Worker]) -> list[tuple[Look, list[Worker]]]:
    groups: dict[str, list[Worker]] = {word: [] for word in SEVERITIES}
    for report in reports:
        groups.setdefault(report["standing"]["word"], []).append(report)
    return [(look_of(group[0]["standing"]), group) for group in groups.values() if group]


def silent_words(repair: Workers) -> str:
    if not (silent := repair["failed"]):
        return ""
    names = printable(", ".join(peer["node"] for peer in silent[:MAX_SILENT_NAMED]))
    more = len(silent) - MAX_SILENT_NAMED
    also = f" and {more:,} more (below)" if more > 0 else ""
    return f"These figures leave out {names}{also}, which did not answer."


def detail_lines(line: Line | None) -> list[tuple[str, str]]:
    """The details of a row, as (text, style): its description, counters, errors in full, and what holds it back."""
    if line is None:
        return []
    if line.idle:
        verb = "hides" if line.unfolded else "lists"
        return [(f"{counted(len(line.idle), 'worker is', 'workers are')} idle. Enter {verb} them.", "")]
    if (work := line.work) is None:
        return [(f"{line.peer}: {line.reason}", "yellow")]
    done = total(report.get("done") for report in line.reports)
    where = line.peer or counted(len(line.reports), "peer")
    pace = f", now {rate_words(rate)}" if (rate := _rate(line.reports)) else ""
    pace += f", limit {limit}" if (limit := limits(line.reports)) else ""
    lines = [
        (
            f"{line.worker} on {where}: {_count_text(done)} done since the start{pace}{_counters(line.reports)}",
            "",
        )
    ]
    for report in line.reports:
        if report["last_error"]:
            prefix = "" if line.peer else f"{_peer(report)}: "
            style = "red" if report["state"] == "failing" else "dim"
            lines.append((f"{prefix}last error: {printable(report['last_error'])}", style))
    if work["held_by"] and work["word"] != "failing":  # else it repeats an error
        lines.append((printable(work["held_by"]), "yellow"))
    if description := descriptions().get(line.worker):
        # In a low terminal the description must not push an error out of view.
        lines.insert(
            len(lines) if len(lines) > 1 else 0, (f"{description['title']}. {description['says']}", "bold")
        )
    return lines


def _counters(reports: Sequence[Worker]) -> str:
    sums: Counter[str] = Counter()
    for report in reports:
        sums.update(report["detail"])
    return "".join(f", {name.replace('_', ' ')} {count:,}" for name, count in sums.items() if count)


# --- cells


def rate_words(rate: float | None) -> str:
    return DASH if rate is None else f"{rate_text(rate)}/s"


def limits(reports: Iterable[Worker]) -> str:
    """The configured rate limit; "" for none, and "varies" if the peers' limits differ."""
    rates = {report["per_second"] or 0.0 for report in reports}
    if rates <= {0.0}:
        return ""
    return f"{rates.pop():g}/s" if len(rates) == 1 else "varies"


def _moved(reports: Iterable[Worker]) -> str:
    moved = total(report.get("bytes") for report in reports)
    return size_words(None if moved is None else int(moved))


def _name(line: Line) -> Cell:
    if line.peer is not None:
        return f"{'  ' if line.worker else ''}{line.peer}", ""
    marks = ("▾", "▸") if line.unicode else ("-", "+")
    return (
        f"{marks[0] if line.unfolded else marks[1]} {line.worker or counted(len(line.idle), 'worker')}",
        "bold",
    )


def _purpose(line: Line) -> Cell:
    return ("" if line.peer else descriptions().get(line.worker, {}).get("title", "")), ""


def _state(line: Line) -> Cell:
    """The row's worst state. If only some of its peers are in that state, their number comes first: "2 failing"."""
    look = look_of(work) if (work := line.work) else SILENT
    if line.idle:
        look = look_of({"word": "idle", "look": "fine"})
    same = sum(report["standing"]["word"] == look.word for report in line.reports)
    count = f"{same} " if 1 <= same < len(line.reports) else ""
    return f"{look.sign(line.unicode)} {count}{look.word}", look.colour


def _error(line: Line) -> Cell:
    failing = next(
        (report for report in line.reports if report["last_error"] and report["state"] == "failing"), None
    )
    shown = failing or next((report for report in line.reports if report["last_error"]), None)
    if shown is None:
        return line.reason, ""
    prefix = "" if line.peer else f"{_peer(shown)}: "
    return prefix + printable(shown["last_error"]), "red" if failing else "dim"


def _reports_cell(text_of: Callable[[Sequence[Worker]], str]) -> Callable[[Line], Cell]:
    return lambda line: (text_of(line.reports) if line.reports else "" if line.idle else DASH, "")


def _work_cell(text_of: Callable[[Work], str]) -> Callable[[Line], Cell]:
    return lambda line: (text_of(work) if (work := line.work) else "" if line.idle else DASH, "")


def _left_words(seconds: float | None) -> str:
    return f"{age_words(seconds)} left" if seconds is not None else "time left not known"


WORKER_COLUMNS: Sequence[Column[Line]] = (
    Column("worker", 15, 0, _name),
    Column("what it does", 29, 1, _purpose),
    Column("state", 12, 0, _state),
    Column("queue", 7, 0, _work_cell(lambda work: _count_text(work["queue"])), right=True),
    Column("oldest", 6, 4, _reports_cell(lambda reports: age_words(oldest(reports))), right=True),
    Column("rate", 7, 2, _reports_cell(lambda reports: rate_words(_rate(reports) or None)), right=True),
    Column("limit", 7, 3, _reports_cell(limits), right=True),
    Column("moved", 8, 5, _reports_cell(_moved), right=True),
    Column("done", 4, 2, _work_cell(lambda work: progress_text(work["part"], DASH)), right=True),
    Column("left", 6, 1, _work_cell(lambda work: age_words(work["left_s"])), right=True),
    Column("last error", 20, 6, _error, grows=True),
)  # fmt: skip


# --- formats


def _count_text(number: float | None) -> str:
    return DASH if number is None else f"{number:,.0f}"


def _peer(worker: Worker) -> str:
    return printable(worker["node"]["name"] or worker["node"]["id"]) or DASH
