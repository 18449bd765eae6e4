"""Background workers as rows of a table: each worker over all peers, and unfolded peer by peer. Pure: from GET
/v1/cluster/workers.

A sum is unknown if one peer did not report its part (VIEW-1).
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING

from peer.base.words import counted, progress_text, rate_text
from peer.status.verdict.work import LOOKS, kind_of, left_s
from tui.clean import printable
from tui.model import DASH, Look, age_words, colour_of, size_words
from tui.page import matches
from tui.widgets.rows import Cell, Column

if TYPE_CHECKING:
    from peer.reports.records import Work, Worker, Workers, WorkStanding

GLYPHS = {"failing": "✗x", "paused": "◒=", "busy": "●*", "waiting": "◐~", "idle": "○-"}
SILENT = Look("no answer", "◌", "?", "yellow")
SILENT_MOST = 8
"""Most peers without an answer that are named above the table."""
IDLE = "/"
"""The key of the row that stands for all idle workers."""


@cache
def descriptions() -> dict[str, dict[str, str]]:
    """By the name of a worker, its `title` and a sentence (`says`). The table is the web UI's."""
    module = files("peer").joinpath("console/web/control/repair/work.js").read_text("utf-8")
    return dict(json.loads(module.partition("export const WORK =")[2].rstrip(";\n")))


def look_of(standing: WorkStanding) -> Look:
    word = standing["word"]
    glyphs = GLYPHS.get(word, "◌?")
    return Look(word, glyphs[0], glyphs[1], "" if word == "idle" else colour_of(standing["look"]))


def of_peer(repair: Workers | None, peer_id: str | None) -> list[Worker]:
    """The workers of one peer, or of all if `peer_id` is None."""
    return [one for one in repair["workers"] if peer_id in (None, one["node"]["id"])] if repair else []


def peers_in(repair: Workers) -> int:
    """The number of peers that reported a worker."""
    return len({one["node"]["id"] for one in repair["workers"]})


@dataclass(frozen=True, slots=True)
class Line:
    """A row: a worker over all peers (`peer` is None), a worker on one peer, or (`worker` is "") a peer that did not
    answer, or the `idle` workers."""

    worker: str
    reports: Sequence[Worker]
    peer: str | None = None
    peer_id: str | None = None
    unfolded: bool | None = None
    """None: the row cannot be unfolded."""
    unicode: bool = True
    why: str = ""
    judged: Work | None = None
    """How the peers judge the reports; None if these are only some of a worker's."""
    idle: Sequence[str] = ()

    @property
    def key(self) -> str:
        """The line's identity in the table: "worker/peer", where either part may be empty."""
        return f"{self.worker}/{self.peer_id or self.peer or ''}"

    @property
    def work(self) -> Work | None:
        return self.judged or (kind_of(self.reports) if self.reports else None)


def lines_of(repair: Workers, unfolded: Collection[str], words: str, *, unicode: bool) -> list[Line]:
    """The table's rows: the workers that have work, one row for the idle ones, and the peers that did not answer.
    A worker in `unfolded` is followed by its peers, and the row IDLE by its workers.

    With a filter (`words`), only matching reports and peers are shown and summed, and all workers are unfolded."""
    groups: dict[str, list[Worker]] = {}
    for one in repair["workers"]:
        if matches(words, one["worker"], one["node"]["name"], one["standing"]["word"], one["last_error"]):
            groups.setdefault(one["worker"], []).append(one)
    kinds = {} if words else {kind["worker"]: kind for kind in repair["kinds"]}
    states = {worker: (kinds.get(worker) or kind_of(reports))["word"] for worker, reports in groups.items()}
    idle = [worker for worker in groups if states[worker] == "idle" and not words]

    def rows(worker: str) -> list[Line]:
        reports, is_open = groups[worker], bool(words) or worker in unfolded
        peers = [
            Line(worker, [one], _peer(one), one["node"]["id"], unicode=unicode) for one in reports if is_open
        ]
        return [Line(worker, reports, unfolded=is_open, unicode=unicode, judged=kinds.get(worker)), *peers]

    busy_first = sorted(groups, key=lambda worker: (states[worker] == "idle", states[worker] == "waiting"))
    lines = [line for worker in busy_first if worker not in idle for line in rows(worker)]
    if idle:
        lines.append(Line("", (), unfolded=IDLE in unfolded, unicode=unicode, idle=idle))
        # An unfolded worker stays when it falls idle, since somebody is watching it.
        lines += [line for worker in idle if IDLE in unfolded or worker in unfolded for line in rows(worker)]
    silent = [one for one in repair["failed"] if matches(words, one["node"], one["message"], SILENT.word)]
    return lines + [
        Line("", (), printable(one["node"]), unicode=unicode, why=printable(one["message"])) for one in silent
    ]


# --- over several peers


def total(values: Iterable[float | None]) -> float | None:
    """The sum; None if there are no values or one of them is unknown."""
    known = list(values)
    return sum(value or 0 for value in known) if known and None not in known else None


def _rate(reports: Iterable[Worker]) -> float | None:
    """Items a second. The rate that an idle worker reports is that of work which has ended."""
    return total(
        0 if one["standing"]["word"] == "idle" and "rate" in one else one.get("rate") for one in reports
    )


def oldest(reports: Iterable[Worker]) -> float | None:
    """Seconds that the oldest item now in these queues has waited; None if none was reported."""
    return max((age_s for one in reports if (age_s := one["oldest_s"]) is not None), default=None)


def summary(repair: Workers) -> list[tuple[str, str]]:
    """The line above the table, as parts (words, style): how many workers are not idle, their total queue and
    rate, and the time left."""
    reports, kinds = repair["workers"], repair["kinds"]
    if not reports and not repair["failed"]:
        return [("the background workers are not known yet", "bright_black")]
    parts = [(f"Background work on {counted(peers_in(repair), 'peer')}:", "bold")]
    active = [(look, ones) for look, ones in _by_look(reports) if look.word != "idle"]
    for look, ones in active:
        count = len({one["worker"] for one in ones})  # as in the table, a worker on many peers is one
        parts.append((f" {counted(count, 'worker')} {look.word},", look.colour))
    queue, rate = total(kind["queue"] for kind in kinds), _rate(reports)
    if queue == 0:
        return [*parts, (" nothing queued" if active else " nothing to do", "")]
    pace = f" at {rate_words(rate)}" if rate else ""
    parts.append(
        (f" {_many(queue)} item{'' if queue == 1 else 's'} to do{pace}, {_left_words(left_s(reports))}", "")
    )
    return parts


def in_short(repair: Workers | None) -> tuple[str, str]:
    """What repair is doing, as one line and its style; a dash if that was not reported."""
    if repair is None or not repair["workers"]:
        return DASH, "bright_black"
    active = [pair for pair in _by_look(repair["workers"]) if pair[0].word not in ("idle", "waiting")]
    words = [
        f"{printable(', '.join(sorted({one['worker'] for one in ones})))} {look.word}"
        for look, ones in active
    ]
    if (left := left_s(one for _, ones in active for one in ones)) is not None:
        words.insert(0, _left_words(left))
    return "; ".join(words) or "idle", active[0][0].colour if active else ""


def _by_look(reports: Iterable[Worker]) -> list[tuple[Look, list[Worker]]]:
    """The workers by how they are doing, the worst first."""
    found: dict[str, list[Worker]] = {word: [] for word in LOOKS}
    for one in reports:
        found.setdefault(one["standing"]["word"], []).append(one)
    return [(look_of(ones[0]["standing"]), ones) for ones in found.values() if ones]


def silent_words(repair: Workers) -> str:
    """How many peers did not answer, with the names of the first SILENT_MOST; "" if all did."""
    if not (silent := repair["failed"]):
        return ""
    names = printable(", ".join(one["node"] for one in silent[:SILENT_MOST]))
    more = len(silent) - SILENT_MOST
    also = f" and {more:,} more (below)" if more > 0 else ""
    return f"Not known of {counted(len(silent), 'peer')} that did not answer: {names}{also}"


def detail_lines(line: Line | None) -> list[tuple[str, str]]:
    """What the row has no room for, in (words, style): the worker's counters, each peer's last error in full, and what
    holds it back. For a peer that did not answer: the reason."""
    if line is None:
        return []
    if line.idle:
        return [(f"These have nothing to do. Enter {'hides' if line.unfolded else 'lists'} them.", "")]
    if (work := line.work) is None:
        return [(f"{line.peer}: {line.why}", "yellow")]
    done = total(one.get("done") for one in line.reports)
    where = line.peer or counted(len(line.reports), "peer")
    pace = f", now {rate_words(rate)}" if (rate := _rate(line.reports)) else ""
    pace += f", limit {limit}/s" if (limit := limits(line.reports)) else ""
    lines = [
        (f"{line.worker} on {where}: {_many(done)} done since the start{pace}{_counters(line.reports)}", "")
    ]
    for one in line.reports:
        if one["last_error"]:
            whose = "" if line.peer else f"{_peer(one)}: "
            style = "red" if one["state"] == "failing" else "bright_black"
            lines.append((f"{whose}last error: {printable(one['last_error'])}", style))
    if work["held_by"] and work["word"] != "failing":  # else it repeats an error
        lines.append((printable(work["held_by"]), "yellow"))
    if about := descriptions().get(line.worker):
        # In a low terminal the description must not push an error out of view.
        lines.insert(len(lines) if len(lines) > 1 else 0, (f"{about['title']}. {about['says']}", "bold"))
    return lines


def _counters(reports: Sequence[Worker]) -> str:
    """The workers' own counters, summed by name, as the end of a sentence: ", passes 3, removed 12"."""
    sums: Counter[str] = Counter()
    for one in reports:
        sums.update(one["detail"])
    return "".join(f", {name.replace('_', ' ')} {count:,}" for name, count in sums.items())


# --- cells


def rate_words(rate: float | None) -> str:
    """A rate as text, such as "1,200/s" or "0.25/s"; a dash for None."""
    return DASH if rate is None else f"{rate_text(rate)}/s"


def limits(reports: Iterable[Worker]) -> str:
    """The configured limit of the rate, "" for none. If the peers' limits differ: a range such as "5-20", or "none-20"
    if some have no limit."""
    found = {one["per_second"] or 0.0 for one in reports}
    if found <= {0.0}:
        return ""
    low, high = (f"{value:g}" if value else "none" for value in (min(found), max(found)))
    return high if low == high else f"{low}-{high}"


def _moved(reports: Iterable[Worker]) -> str:
    moved = total(one.get("bytes") for one in reports)
    return size_words(None if moved is None else int(moved))


def _name(line: Line) -> Cell:
    """The name cell: the peer's name on a peer's line, else the worker's name after a fold marker."""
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
    """The state cell: the row's worst state. If only some of its peers are in that state, their number comes first: "2
    failing"."""
    look = look_of(work) if (work := line.work) else SILENT
    if line.idle:
        look = look_of({"word": "idle", "look": "fine"})
    same = sum(one["standing"]["word"] == look.word for one in line.reports)
    count = f"{same} " if 1 <= same < len(line.reports) else ""
    return f"{look.sign(line.unicode)} {count}{look.word}", look.colour


def _error(line: Line) -> Cell:
    """The cell with the row's last error; that of a failing peer is preferred. For a peer that did not answer, it has
    the reason."""
    failing = next((one for one in line.reports if one["last_error"] and one["state"] == "failing"), None)
    shown = failing or next((one for one in line.reports if one["last_error"]), None)
    if shown is None:
        return line.why, ""
    whose = "" if line.peer else f"{_peer(shown)}: "
    return whose + printable(shown["last_error"]), "red" if failing else "bright_black"


def _of_ones(words: Callable[[Sequence[Worker]], str]) -> Callable[[Line], Cell]:
    """A column's cell from a function that turns a row's reports into words. A row without reports gets a dash."""
    return lambda line: (words(line.reports) if line.reports else "" if line.idle else DASH, "")


def _of_work(words: Callable[[Work], str]) -> Callable[[Line], Cell]:
    return lambda line: (words(work) if (work := line.work) else "" if line.idle else DASH, "")


def _left_words(seconds: float | None) -> str:
    """The time left in words, such as "3 min left"; "time left not known" for None."""
    return f"{age_words(seconds)} left" if seconds is not None else "time left not known"


WORKER_COLUMNS: Sequence[Column[Line]] = (
    Column("worker", 15, 0, _name),
    Column("what it does", 29, 1, _purpose),
    Column("state", 12, 0, _state),
    Column("queue", 7, 0, _of_work(lambda work: _many(work["queue"])), right=True),
    Column("oldest", 6, 4, _of_ones(lambda reports: age_words(oldest(reports))), right=True),
    Column("rate", 7, 2, _of_ones(lambda reports: rate_words(_rate(reports) or None)), right=True),
    Column("limit/s", 7, 3, _of_ones(limits), right=True),
    Column("moved", 8, 5, _of_ones(_moved), right=True),
    Column("done", 4, 2, _of_work(lambda work: progress_text(work["part"], DASH)), right=True),
    Column("left", 6, 1, _of_work(lambda work: age_words(work["left_s"])), right=True),
    Column("last error", 20, 6, _error, grows=True),
)  # fmt: skip


# --- words


def _many(number: float | None) -> str:
    """The number rounded, with thousands separators; a dash for None."""
    return DASH if number is None else f"{number:,.0f}"


def _peer(worker: Worker) -> str:
    return printable(worker["node"]["name"] or worker["node"]["id"]) or DASH
